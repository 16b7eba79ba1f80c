//! Observes a cluster through its agents, their logs, and its data disk.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
pub use quorate::api::report::Status;
use quorate::config::Cluster;

use crate::machines::{ANSWER_WITHIN, BOOT_WITHIN, Machines};
use crate::vm::lab::Lab;
use crate::{wait, writes};

/// The timeout for nodes to boot and form a view, on a busy host. A node that fails for the fourth time is kept out for
/// a minute of it.
pub const TOGETHER_WITHIN: Duration = Duration::from_secs(180);

/// The message that the agent logs before it resets the machine.
pub const RESETS: &str = "self-fence: ";
/// The kernel's words when a GFS2 with `errors=panic` meets an error (`gfs2_withdraw` in fs/gfs2/util.c).
pub const GFS2_PANICS: &str = "panic requested";
/// The first message of an agent that is the init of its machine.
pub const BOOTS: &str = "running as PID 1";
/// The message of every agent that has chosen its incarnation.
const STARTS: &str = "Started as incarnation";

/// A node that does not reply within this time is still booting. The command is lost then, and has to be repeated.
const GLANCE_WITHIN: Duration = Duration::from_secs(3);

/// Machines, VMs by default, and the configuration of their cluster.
pub struct Watch<'a, M = Lab> {
    pub lab: &'a M,
    pub cluster: Cluster,
}

/// The length of each console log at some moment.
pub type Marks = BTreeMap<u8, u64>;
/// Members and their incarnations.
pub type Members = BTreeMap<u8, u32>;

impl<'a, M: Machines> Watch<'a, M> {
    pub fn new(lab: &'a M, cluster: Cluster) -> Self {
        Self { lab, cluster }
    }

    /// The ids of all nodes.
    pub fn ids(&self) -> Vec<u8> {
        self.lab.ids()
    }

    /// All nodes except for these.
    pub fn but(&self, gone: &[u8]) -> Vec<u8> {
        self.ids().into_iter().filter(|id| !gone.contains(id)).collect()
    }

    /// The votes of this many nodes and the quorum disk.
    pub fn votes(&self, nodes: usize) -> u32 {
        nodes as u32 + self.cluster.qdisk.as_ref().map_or(0, |qdisk| u32::from(qdisk.votes))
    }

    /// How long a fence waits for writes that the target does not abort.
    pub fn drain(&self) -> Duration {
        Duration::from_millis(self.cluster.fencing.queued_writes_ms.into())
    }

    /// The status of a node.
    pub fn status(&self, id: u8) -> Result<Status> {
        self.status_within(id, ANSWER_WITHIN)
    }

    fn status_within(&self, id: u8, within: Duration) -> Result<Status> {
        Ok(serde_json::from_value(self.lab.report(id, "status", within)?)?)
    }

    /// The coordinator of the view that a node is in.
    pub fn coordinator(&self, asked: u8) -> Result<u8> {
        let report = self.lab.report(asked, "view", ANSWER_WITHIN)?;
        let id = report["view"]["coordinator"].as_u64().context("the view has no coordinator")?;
        Ok(id.try_into()?)
    }

    /// Waits until the only node that was out is a member again. After a few failures the coordinator would keep it out
    /// for minutes, so this admits it.
    pub fn readmit(&self, id: u8) -> Result<()> {
        let admit = || -> Result<bool> {
            let coordinator = self.coordinator(self.but(&[id])[0])?;
            let status = self.status(coordinator)?;
            if status.health.reasons.iter().any(|reason| reason.kind == "kept-out") {
                self.answer(coordinator, &format!("admit {id}\nyes"))?;
            }
            Ok(status.nodes as usize == self.ids().len())
        };
        // A node that is booting does not answer.
        wait::until(&format!("node {id} to join"), TOGETHER_WITHIN, || Ok(admit().unwrap_or(false).then_some(())))
    }

    /// The latest entry of `fences` for a node, as the coordinator of the others has it.
    pub fn last_fence(&self, id: u8) -> Result<serde_json::Value> {
        let report = self.lab.report(self.coordinator(self.but(&[id])[0])?, "fences", ANSWER_WITHIN)?;
        let rows = report["fences"].as_array().into_iter().flatten().filter(|row| row["node"] == id);
        let last = rows.min_by_key(|row| row["ms_ago"].as_u64());
        last.cloned().with_context(|| format!("no fence of node {id} in {report}"))
    }

    /// The reply of a node to a command, with wrapped lines joined.
    pub fn answer(&self, id: u8, command: &str) -> Result<String> {
        Ok(self.lab.command(id, command, ANSWER_WITHIN)?.replace("\n    ", " "))
    }

    /// Waits until the reply of a node to a command contains this text. Returns the matching line.
    pub fn answers(&self, id: u8, command: &str, text: &str, within: Duration) -> Result<String> {
        let mut last = String::new();
        let found = wait::until(&format!("`{text}` in the reply of node {id} to `{command}`"), within, || {
            last = self.answer(id, command)?;
            Ok(last.lines().find(|line| line.contains(text)).map(str::to_owned))
        });
        found.with_context(|| format!("the last reply was\n{last}"))
    }

    /// A table of the votes as a node sees them, similar to that of clustat.
    pub fn votes_table(&self, asked: u8) -> Result<String> {
        let status = self.status(asked)?;
        let nodes = self.lab.report(asked, "nodes", ANSWER_WITHIN)?;
        let votes = self.lab.report(asked, "votes", ANSWER_WITHIN)?;
        let rows = |report: &serde_json::Value, key: &str| report[key].as_array().cloned().unwrap_or_default();
        let counts = rows(&votes, "votes");
        let mut table = format!(
            "Expected votes: {}  Total votes: {}  Quorum: {}{}\n ID  Name     Votes  Counted  Status",
            status.expected_votes,
            status.total_votes,
            status.quorum,
            if status.quorate { "" } else { "  Activity blocked" }
        );
        for row in rows(&nodes, "nodes") {
            let counted = counts.iter().any(|count| count["id"] == row["id"] && count["counted"] == true);
            table += &format!(
                "\n{:>3}  {:<8} {:>5}  {:<7}  {}",
                row["id"].to_string(),
                row["name"].as_str().unwrap_or("?"),
                row["votes"].to_string(),
                if counted { "yes" } else { "no" },
                row["status"].as_str().unwrap_or("?")
            );
        }
        Ok(table)
    }

    /// Waits until each of these nodes has been running for this time by its own clock. Determines how long a fault
    /// lasts.
    pub fn lasts(&self, ids: &[u8], time: Duration) -> Result<()> {
        let mut until = Marks::new();
        for &id in ids {
            until.insert(id, self.status(id)?.uptime_ms + time.as_millis() as u64);
        }
        // The uptime of a node that was reset starts from 0 and does not get there in time.
        wait::until(&format!("nodes {ids:?} to keep running for {time:?}"), time + ANSWER_WITHIN, || {
            for (&id, &end) in &until {
                if self.status(id)?.uptime_ms < end {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })
    }

    /// Fails if any node except for these has been reset since the marks.
    pub fn check_no_reset_except(&self, losers: &[u8], marks: &Marks) -> Result<()> {
        for id in self.but(losers) {
            let printed = self.printed(id, marks)?;
            let reset = printed.lines().find(|line| line.contains(RESETS) || line.contains(BOOTS));
            ensure!(reset.is_none(), "NEEDLESS RESET of node {id}: {}", plain(reset.unwrap_or("")));
        }
        Ok(())
    }

    /// Fails if a view without any member of this side was activated since the marks.
    pub fn one_side(&self, winners: &[u8], marks: &Marks) -> Result<()> {
        self.check_activations_are_recognized()?;
        for (node, names) in self.activations(marks)? {
            let winner = winners.iter().any(|id| names.split(", ").any(|name| name == self.names(&[*id])));
            ensure!(winner, "TWO SIDES: node {node} reports an active view of {names}");
        }
        Ok(())
    }

    /// Fails if any view was activated since the marks.
    pub fn check_no_activation(&self, marks: &Marks) -> Result<()> {
        self.check_activations_are_recognized()?;
        let activations = self.activations(marks)?;
        ensure!(activations.is_empty(), "a view was activated: {activations:?}");
        Ok(())
    }

    /// Activations are read from the consoles, the only record that outlasts a reset. If their message were reworded,
    /// a search for a wrong one would find nothing, and pass. But every cluster has logged its first one.
    fn check_activations_are_recognized(&self) -> Result<()> {
        ensure!(!self.activations(&Marks::new())?.is_empty(), "no console shows an activation; was it reworded?");
        Ok(())
    }

    /// The members of the view that a node is in; `None` before its first view.
    fn members(&self, id: u8) -> Result<Option<Members>> {
        let report = self.lab.report(id, "view", ANSWER_WITHIN)?;
        let Some(members) = report["view"]["members"].as_array() else { return Ok(None) };
        let pair = |member: &serde_json::Value| -> Option<(u8, u32)> {
            Some((member["id"].as_u64()?.try_into().ok()?, member["incarnation"].as_u64()?.try_into().ok()?))
        };
        Ok(Some(members.iter().filter_map(pair).collect()))
    }

    /// Waits until exactly these nodes are in one active view, with all their votes and open gates.
    pub fn together(&self, ids: &[u8]) -> Result<Members> {
        let mut last = String::new();
        let found = wait::until(&format!("an active view of nodes {ids:?}"), TOGETHER_WITHIN, || {
            let mut views = Vec::new();
            for &id in ids {
                let Ok(status) = self.status_within(id, GLANCE_WITHIN) else {
                    last = format!("node {id} does not respond");
                    return Ok(None);
                };
                let settled = status.nodes as usize == ids.len()
                    && status.total_votes == self.votes(ids.len())
                    && status.quorate
                    && status.phase.as_deref() == Some("active")
                    && status.gate_open.is_some();
                if !settled {
                    last = format!("node {id}: {status:?}");
                    return Ok(None);
                }
                views.push(status.view);
            }
            views.dedup();
            if views.len() > 1 {
                last = format!("views differ: {views:?}");
                return Ok(None);
            }
            let members = self.members(ids[0])?.context("an active view has members")?;
            Ok(members.keys().eq(ids.iter()).then_some(members))
        });
        found.with_context(|| last)
    }

    /// The current lengths of the console logs.
    pub fn marks(&self) -> Marks {
        self.ids().into_iter().map(|id| (id, self.lab.log_length(id))).collect()
    }

    /// The console output of a node since the marks, with wrapped lines joined.
    pub fn printed(&self, id: u8, marks: &Marks) -> Result<String> {
        let start = marks.get(&id).copied().unwrap_or(0);
        Ok(self.lab.log_since(id, start)?.replace("\n    ", " "))
    }

    /// Waits for this text on the console of a node. Returns the matching line, once that has ended.
    pub fn wait_for_line(&self, id: u8, text: &str, marks: &Marks, within: Duration) -> Result<String> {
        wait::until(&format!("`{text}` on the console of node {id}"), within, || {
            let printed = self.printed(id, marks)?;
            let (whole, _) = printed.rsplit_once('\n').unwrap_or_default();
            Ok(whole.lines().find(|line| line.contains(text)).map(plain))
        })
    }

    /// Waits until one of these nodes reports an active view of exactly these members. Returns the time since `since`,
    /// and the line.
    pub fn wait_active(
        &self,
        ids: &[u8],
        marks: &Marks,
        since: Instant,
        within: Duration,
    ) -> Result<(Duration, String)> {
        let expected = format!("is active: {}.", self.names(ids));
        wait::until(&format!("`{expected}`"), within, || {
            for &id in ids {
                let printed = self.printed(id, marks)?;
                if let Some(line) = printed.lines().find(|line| line.contains(&expected)) {
                    return Ok(Some((since.elapsed(), format!("node {id}: {}", plain(line)))));
                }
            }
            Ok(None)
        })
    }

    /// The members of every active view that was reported since the marks, with the reporting node.
    pub fn activations(&self, marks: &Marks) -> Result<Vec<(u8, String)>> {
        let mut found = Vec::new();
        for id in self.ids() {
            for line in self.printed(id, marks)?.lines() {
                // A line without a full stop is incomplete, and will be read again later.
                let names = line.split_once("is active: ").and_then(|(_, names)| names.trim_end().strip_suffix('.'));
                if let Some(names) = names {
                    found.push((id, names.to_owned()));
                }
            }
        }
        Ok(found)
    }

    /// The names of these nodes, as in `my-vm1, my-vm2`.
    pub fn names(&self, ids: &[u8]) -> String {
        let name = |id: &u8| self.cluster.nodes.iter().find(|node| node.id.get() == *id).map(|node| node.name.as_str());
        ids.iter().filter_map(name).collect::<Vec<_>>().join(", ")
    }

    /// The keys on the data disk by node.
    pub fn keys(&self) -> Result<BTreeMap<u8, u64>> {
        let keys = self.lab.keys()?.into_iter().filter(|key| self.is_ours(*key));
        Ok(keys.map(|key| ((key & 0xff) as u8, key)).collect())
    }

    /// Checks that exactly these incarnations have keys.
    pub fn keys_of(&self, members: &Members) -> Result<()> {
        let wanted: BTreeMap<u8, u64> =
            members.iter().map(|(&id, &incarnation)| (id, self.key(id, incarnation))).collect();
        let found = self.keys()?;
        ensure!(found == wanted, "the keys on the disk are {found:#x?}, expected {wanted:#x?}");
        Ok(())
    }

    /// The key of a node: incarnation, cluster id, node id.
    pub fn key(&self, id: u8, incarnation: u32) -> u64 {
        u64::from(incarnation) << 32 | u64::from(self.cluster.id.0) << 16 | u64::from(id)
    }

    fn is_ours(&self, key: u64) -> bool {
        key >> 16 & 0xffff == u64::from(self.cluster.id.0)
    }

    /// The node that holds the reservation. Fails if the type is not ours.
    pub fn holder(&self) -> Result<u8> {
        let key = self.lab.holder()?;
        ensure!(self.is_ours(key), "the reservation has the key {key:#x}, which is not of this cluster");
        Ok((key & 0xff) as u8)
    }

    /// The keys and the reservation, as text.
    pub fn listing(&self) -> Result<String> {
        let keys: String = self.lab.keys()?.iter().map(|key| format!("\n  {key:#x}")).collect();
        Ok(format!("keys:{keys}\nWrite Exclusive, registrants only: {:#x}", self.lab.holder()?))
    }

    /// Waits until a node has been reset since the marks, and its agent has started again. Returns the cause.
    pub fn rebooted(&self, id: u8, marks: &Marks) -> Result<String> {
        wait::until(&format!("node {id} to reset and boot"), BOOT_WITHIN, || {
            self.lab.boot_if_reset(id)?;
            let printed = self.printed(id, marks)?;
            let Some((before, _)) = printed.split_once(BOOTS).or(printed.split_once(STARTS)) else { return Ok(None) };
            let cause = before.lines().find_map(|line| line.split_once(RESETS));
            Ok(Some(cause.map_or("its watchdog was not fed", |(_, cause)| cause.trim()).to_owned()))
        })
    }

    /// Waits until the workload of each of these nodes has written again.
    pub fn writing(&self, members: &Members) -> Result<()> {
        for (&id, incarnation) in members {
            let count = || Ok::<_, anyhow::Error>(writes::highest(self.lab.data_file(), id)?.get(incarnation).copied());
            let before = count()?;
            wait::until(&format!("the workload on node {id} to write"), ANSWER_WITHIN, || {
                Ok((count()? > before).then_some(()))
            })?;
        }
        Ok(())
    }

    /// Lets the workloads of these members, which are about to be fenced, write without a pause.
    pub fn hurry(&self, ids: &[u8], members: &Members) -> Result<()> {
        ids.iter().try_for_each(|id| writes::hurry(self.lab.data_file(), *id, members[id]))
    }

    /// The largest resident memory and the highest use of an arena among these agents, in KiB.
    pub fn memory(&self, ids: &[u8]) -> Result<(u64, u64)> {
        let mut most = (0, 0);
        for &id in ids {
            let memory = self.status(id)?.memory;
            let Some(resident) = memory.resident else { bail!("node {id} does not report its resident memory") };
            ensure!(memory.high_water <= memory.arena, "node {id} has exceeded its arena");
            most = (most.0.max(resident.div_ceil(1024)), most.1.max(memory.high_water.div_ceil(1024)));
        }
        Ok(most)
    }
}

/// A console line without prompt and control characters.
pub fn plain(line: &str) -> String {
    let line = line.rsplit_once("\u{1b}[K").map_or(line, |(_, line)| line);
    line.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prompt_and_control_characters_are_removed() {
        assert_eq!(plain("my-vm1> \u{1b}[K[ 1.2] quorate: Has quorum."), "[ 1.2] quorate: Has quorum.");
    }
}

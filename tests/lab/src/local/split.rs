//! A split of the network into parts that all reach the disks, and its required outcome: one part survives intact, all
//! other nodes are evicted and reset, and no view with other members was activated anywhere.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::cluster::{Cluster, list};
use super::evidence::Evidence;
use super::status::View;

/// A split in progress.
pub struct Split {
    parts: Vec<Vec<u8>>,
    /// The active view before the split.
    before: View,
    since: Instant,
    /// For each node, the length of its log and its incarnation at the start of the split.
    marks: Vec<usize>,
    incarnations: Vec<u32>,
}

/// The outcome of a split.
pub struct Outcome {
    pub winners: Vec<u8>,
    pub losers: Vec<u8>,
    pub view: View,
    /// The time from the split to the active view of the winners, with the losers' keys removed.
    pub took: Duration,
    evidence: Vec<Evidence>,
}

impl Split {
    /// Cuts all links between nodes of different parts. The parts together must be all nodes, in one active view.
    pub fn begin(cluster: &mut Cluster, parts: &[Vec<u8>]) -> Result<Split> {
        let ids = cluster.ids();
        let marks = ids.iter().map(|&id| cluster.agent(id).log_text().len()).collect();
        let incarnations = ids.iter().map(|&id| Ok(cluster.status(id)?.incarnation)).collect::<Result<_>>()?;
        let before = cluster.is_active(&ids)?.context("the nodes are no longer in one active view")?;
        let since = Instant::now();
        parts.iter().for_each(|part| cluster.split(part));
        Ok(Split { parts: parts.to_vec(), before, since, marks, incarnations })
    }

    /// The time since the start of the split.
    pub fn elapsed(&self) -> Duration {
        self.since.elapsed()
    }

    /// The incarnation of a node at the start of the split.
    pub fn incarnation(&self, id: u8) -> u32 {
        self.incarnations[usize::from(id) - 1]
    }

    /// Waits for the active view of one part.
    pub fn outcome(&self, cluster: &mut Cluster) -> Result<Outcome> {
        let (index, view) = cluster.wait_for("one partition to activate a view", |cluster| {
            for (index, part) in self.parts.iter().enumerate() {
                if let Some(view) = cluster.is_active(part)? {
                    return Ok(Some((index, view)));
                }
            }
            self.one_part_is_whole(cluster)?;
            Ok(None)
        })?;
        let took = self.elapsed();
        let winners = self.parts[index].clone();
        let losers: Vec<u8> = cluster.ids().into_iter().filter(|id| !winners.contains(id)).collect();
        let evidence =
            losers.iter().map(|&id| Evidence::take(cluster, id, self.incarnation(id))).collect::<Result<_>>()?;
        Ok(Outcome { winners, losers, view, took, evidence })
    }

    /// Fails if every part has lost a node, because then none can survive intact.
    fn one_part_is_whole(&self, cluster: &mut Cluster) -> Result<()> {
        let mut reset = Vec::new();
        for id in cluster.ids() {
            if cluster.agent(id).ended()?.is_some() {
                reset.push(id);
            }
        }
        let whole = self.parts.iter().any(|part| part.iter().all(|id| !reset.contains(id)));
        ensure!(whole, "NEEDLESS RESETS: nodes {} were reset, so no side can survive intact", list(&reset));
        Ok(())
    }

    /// Checks that every log line about an active view since the split names only winners. Each activation is in some
    /// log, so none can be missed. A node that boots finds the view before the split in its own slot and logs it again;
    /// that line is ignored. Returns the number of lines.
    pub fn one_side_only(&self, cluster: &mut Cluster, outcome: &Outcome) -> Result<usize> {
        let winners: Vec<String> = outcome.winners.iter().map(|id| format!("my-vm{id}")).collect();
        let mut lines = 0;
        for id in cluster.ids() {
            let text = cluster.agent(id).log_text().split_off(self.marks[usize::from(id) - 1]);
            let active = text.lines().filter_map(active_view);
            for (_, members) in active.filter(|(view, _)| view.parse() != Ok(self.before.number)) {
                let stranger = members.iter().find(|name| winners.iter().all(|winner| winner != *name));
                ensure!(
                    stranger.is_none(),
                    "TWO SIDES: node {id} saw a view of {members:?} activated during the split"
                );
                lines += 1;
            }
        }
        ensure!(lines >= winners.len(), "only {lines} log lines mention the active view");
        Ok(lines)
    }

    /// Checks that the surviving nodes still have their incarnations.
    pub fn check_winners_not_reset(&self, cluster: &mut Cluster, outcome: &Outcome) -> Result<()> {
        for &id in &outcome.winners {
            cluster.agent(id).check_on()?;
            let incarnation = cluster.status(id)?.incarnation;
            ensure!(incarnation == self.incarnation(id), "node {id} of the surviving side was reset");
        }
        Ok(())
    }
}

impl Outcome {
    /// Waits until all losers have reset.
    pub fn losers_reset(&self, cluster: &mut Cluster) -> Result<()> {
        self.losers.iter().try_for_each(|&id| cluster.self_fenced(id).map(drop))
    }

    /// Checks that no evicted incarnation wrote after the activation. Returns the number of the last write of each.
    pub fn last_writes(&self, cluster: &Cluster) -> Result<Vec<(u8, u64)>> {
        self.evidence.iter().map(|evidence| Ok((evidence.node, evidence.check(cluster)?))).collect()
    }

    pub fn coordinator(&self) -> Result<u8> {
        self.view.coordinator.context("the active view has no coordinator")
    }
}

/// The number and the members in a log line about an active view.
fn active_view(line: &str) -> Option<(&str, Vec<&str>)> {
    let (before, members) = line.split_once(" is active: ")?;
    let (_, view) = before.rsplit_once("View ")?;
    Some((view, members.trim_end_matches('.').split(", ").collect()))
}

#[cfg(test)]
mod tests {
    use super::active_view;

    #[test]
    fn an_active_view_is_parsed_from_its_line() {
        let line = "[  12.345] quorate: View 7 is active: my-vm1, my-vm12.";
        assert_eq!(active_view(line), Some(("7", vec!["my-vm1", "my-vm12"])));
        assert_eq!(active_view("[  12.345] quorate: View 7 is committed: my-vm1."), None);
    }
}

//! The cluster with its file system: the running workers, their acknowledged records, and the kernels' messages about
//! journals.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use quorate_guest::check::{Highest, Report, Writer};
use quorate_guest::line::{ACKNOWLEDGED, Command, KERNEL, Lock, READY};
use quorate_lab::story::Story;
use quorate_lab::vm::line::{Asked, Line};
use quorate_lab::wait;
use quorate_lab::watch::{Marks, Watch};

use super::{DATA_BYTES, FILE_SYSTEM};
use crate::vm::qdisk;
use crate::vm::run::Run;

/// The timeout from a fault to the replayed journal, the continued work, and mounts that had to wait.
pub const RECOVERED_WITHIN: Duration = Duration::from_secs(90);
/// The timeout from a boot to the mounted file system on a busy host.
const MOUNTED_WITHIN: Duration = Duration::from_secs(180);
/// The timeout for reading all records of all files on a busy host.
const CHECKED_WITHIN: Duration = Duration::from_secs(120);
/// The pause after each record. It limits the load, so that five emulated nodes leave enough of the host to their
/// agents.
const PAUSE_MS: u64 = 20;

/// The cluster, and the state of its file system.
pub struct Stage<'a> {
    pub watch: &'a Watch<'a>,
    pub minutes: u32,
    pub rounds: u32,
    pub seed: u64,
    lock: Lock,
    directory: String,
    /// The run of each node's current worker.
    incarnations: RefCell<BTreeMap<u8, u64>>,
    /// The device and options with which each node has mounted the file system, for mounting it again.
    devices: RefCell<BTreeMap<u8, (String, String)>>,
}

/// The progress of a worker that died with its node. There must be no later record.
#[derive(Clone, Copy, Debug)]
pub struct LastRecord {
    writer: Writer,
    highest: Highest,
}

impl<'a> Stage<'a> {
    /// The stage of a cluster whose configuration or workload mounts one file system.
    pub fn new(watch: &'a Watch<'a>, run: &Run) -> Result<Self> {
        let directory = watch.cluster.mounts.first().map_or("/storage", |mount| mount.directory.as_str());
        Ok(Self {
            watch,
            minutes: run.minutes,
            rounds: run.rounds,
            seed: run.seed,
            lock: run.lock,
            directory: directory.into(),
            incarnations: RefCell::default(),
            devices: RefCell::default(),
        })
    }

    pub fn ids(&self) -> Vec<u8> {
        self.watch.ids()
    }

    /// The mount point of the file system.
    pub fn directory(&self) -> &str {
        &self.directory
    }

    pub fn line(&self, id: u8) -> Result<&Line> {
        self.watch.lab.node(id)?.line()
    }

    /// Sends a command to a guest and waits for the reply.
    pub fn ask(&self, id: u8, command: &Command) -> Result<String> {
        self.line(id)?.ask(command, RECOVERED_WITHIN).with_context(|| format!("node {id}"))
    }

    /// Runs a program in a guest.
    pub fn program(&self, id: u8, command_line: &str) -> Result<String> {
        let command = Command::parse(&format!("run {command_line}")).map_err(|error| anyhow!(error))?;
        self.ask(id, &command)
    }

    /// The paths of the data disk and of the quorum disk on a node, which are told apart by their sizes.
    pub fn disks(&self, id: u8) -> Result<[&'static str; 2]> {
        let sectors = self.ask(id, &Command::Read { file: "/sys/block/sda/size".into() })?;
        let is_data = sectors.trim().parse() == Ok(DATA_BYTES / 512);
        Ok(if is_data { ["/dev/sda", "/dev/sdb"] } else { ["/dev/sdb", "/dev/sda"] })
    }

    /// The current lengths of the guests' serial logs.
    pub fn marks(&self) -> Result<Marks> {
        self.ids().into_iter().map(|id| Ok((id, self.line(id)?.length()))).collect()
    }

    /// Waits until these nodes have booted since the marks, are in the cluster with all other members, and have mounted
    /// the file system.
    pub fn mounted(&self, ids: &[u8], marks: &Marks) -> Result<()> {
        for &id in ids {
            self.ready(id, marks)?;
            let mounts = self.ask(id, &Command::Read { file: "/proc/mounts".into() })?;
            let mount = mounts.lines().find(|line| line.split(' ').nth(1) == Some(self.directory()));
            let mount =
                mount.with_context(|| format!("node {id} has nothing mounted on {}:\n{mounts}", self.directory))?;
            let fields: Vec<&str> = mount.split(' ').collect();
            ensure!(fields[2] == "gfs2", "node {id} has mounted the wrong file system: {mount}");
            // Options that need not be given again.
            let options = fields[3].split(',').filter(|option| *option != "rw" && *option != "rgrplvb");
            let options = options.collect::<Vec<_>>().join(",");
            self.devices.borrow_mut().insert(id, (fields[0].to_owned(), options));
        }
        Ok(())
    }

    /// Waits until the guest tool of a node has started since the marks. It starts after the mounts of the
    /// configuration.
    pub fn ready(&self, id: u8, marks: &Marks) -> Result<()> {
        let start = marks.get(&id).copied().unwrap_or(0);
        let line = self.line(id)?.wait_for_line(&format!("* {READY} "), start, MOUNTED_WITHIN);
        line.with_context(|| format!("node {id} has not started its workload")).map(drop)
    }

    /// Starts a worker on each of these nodes without one, and waits until all have had a record acknowledged.
    pub fn work(&self, ids: &[u8]) -> Result<()> {
        for &node in ids {
            if !self.incarnations.borrow().contains_key(&node) {
                let (directory, lock) = (self.directory.clone(), self.lock);
                let incarnation = self.ask(node, &Command::Work { directory, node, lock, pause_ms: PAUSE_MS })?;
                self.incarnations.borrow_mut().insert(node, hexadecimal(&incarnation)?);
            }
        }
        self.works_on(ids)
    }

    /// Waits until each of these workers has another record acknowledged.
    pub fn works_on(&self, ids: &[u8]) -> Result<()> {
        let marks = self.marks()?;
        for &id in ids {
            let expected = format!("* {ACKNOWLEDGED} {:x} ", self.incarnation(id)?);
            let line = self.line(id)?.wait_for_line(&expected, marks[&id], RECOVERED_WITHIN);
            line.with_context(|| format!("node {id} has stopped working"))?;
        }
        Ok(())
    }

    fn incarnation(&self, id: u8) -> Result<u64> {
        self.incarnations.borrow().get(&id).copied().with_context(|| format!("node {id} has no worker"))
    }

    /// Forgets the workers that died with these nodes.
    pub fn forget_workers(&self, ids: &[u8]) {
        self.incarnations.borrow_mut().retain(|id, _| !ids.contains(id));
    }

    /// Stops the workers of these nodes.
    pub fn rest(&self, ids: &[u8]) -> Result<()> {
        let requests = ids.iter().filter(|id| self.incarnations.borrow().contains_key(id));
        let requests =
            requests.map(|&id| Ok((id, self.line(id)?.send(&Command::Stop)?))).collect::<Result<Vec<_>>>()?;
        for (id, asked) in requests {
            self.line(id)?.answer(&asked, RECOVERED_WITHIN).with_context(|| format!("node {id}"))?;
            self.forget_workers(&[id]);
        }
        Ok(())
    }

    /// The records that a node finds on the file system.
    pub fn check(&self, id: u8) -> Result<Report> {
        let asked = self.line(id)?.send(&Command::Check { directory: self.directory.clone() })?;
        self.checked(id, &asked)
    }

    fn checked(&self, id: u8, asked: &Asked) -> Result<Report> {
        let printed = self.line(id)?.answer(asked, CHECKED_WITHIN).with_context(|| format!("node {id}"))?;
        let report: Report = printed.parse().map_err(|_| anyhow!("invalid report: {printed}"))?;
        ensure!(report.anomalies == 0, "DAMAGED RECORDS, as node {id} reads them: {report}");
        Ok(report)
    }

    /// The highest record of every worker that was acknowledged to the harness.
    fn acknowledged(&self) -> Result<BTreeMap<Writer, u64>> {
        let mut highest = BTreeMap::new();
        for node in self.ids() {
            for (incarnation, counter) in self.line(node)?.since(0)?.iter().filter_map(|line| acknowledgement(line)) {
                highest.insert(Writer { node, incarnation }, counter);
            }
        }
        Ok(highest)
    }

    /// Stops all workers, and reads all files on each of these nodes. All must see the same, with every record once and
    /// in order, and with all acknowledged records.
    pub fn verify(&self, story: &Story, ids: &[u8]) -> Result<Report> {
        self.rest(ids)?;
        let asked = ids.iter().map(|&id| {
            let asked = self.line(id)?.send(&Command::Check { directory: self.directory.clone() })?;
            Ok((id, asked))
        });
        let asked = asked.collect::<Result<Vec<_>>>()?;
        let reports = asked.iter().map(|(id, asked)| self.checked(*id, asked)).collect::<Result<Vec<_>>>()?;
        let (first, others) = reports.split_first().context("there is a node")?;
        for (id, other) in ids[1..].iter().zip(others) {
            ensure!(other == first, "nodes {} and {id} read different files: {first} and {other}", ids[0]);
        }
        let acknowledged = self.acknowledged()?;
        ensure!(!acknowledged.is_empty(), "no record was ever acknowledged");
        for (writer, counter) in &acknowledged {
            let Highest { own, shared } = first.writers.get(writer).copied().unwrap_or_default();
            ensure!(
                own >= *counter && shared >= *counter,
                "LOST RECORDS of {writer:?}: {counter} records were acknowledged, but its own file has {own} and the \
                 shared one {shared}"
            );
        }
        story.saw(format_args!(
            "{} records of {} workers, the same on nodes {ids:?}: each once, intact and in order; all {} acknowledged \
             ones are present",
            first.records,
            first.writers.len(),
            acknowledged.values().sum::<u64>()
        ));
        Ok(first.clone())
    }

    /// The progress of the workers of these nodes, as read on another node. The workers have ended.
    pub fn last_records(&self, of: &[u8], asked: u8) -> Result<Vec<LastRecord>> {
        let report = self.check(asked)?;
        let last = of.iter().map(|&node| {
            let writer = Writer { node, incarnation: self.incarnation(node)? };
            Ok(LastRecord { writer, highest: report.writers.get(&writer).copied().unwrap_or_default() })
        });
        let last = last.collect::<Result<Vec<_>>>()?;
        self.forget_workers(of);
        Ok(last)
    }

    /// The number of a node's journal.
    pub fn journal(&self, id: u8) -> Result<u32> {
        let file = format!("/sys/fs/gfs2/{}:{FILE_SYSTEM}/lock_module/jid", self.watch.cluster.name);
        let text = self.ask(id, &Command::Read { file })?;
        text.trim().parse().with_context(|| format!("`{text}` is not a journal number"))
    }

    /// Waits until one of these nodes has replayed a journal since the marks and completed the recovery. Returns the
    /// time and the kernel's messages.
    pub fn replayed(&self, by: &[u8], journal: u32, marks: &Marks, since: Instant) -> Result<(Duration, String)> {
        let replayed = format!("jid={journal}: Journal replayed");
        wait::until(&format!("`{replayed}` in the kernel's log of one of {by:?}"), RECOVERED_WITHIN, || {
            for &id in by {
                let printed = self.kernel(id, marks)?;
                let Some(place) = printed.iter().position(|line| line.contains(&replayed)) else { continue };
                let ends = |line: &String| line.contains("recover generation") && line.ends_with(" done");
                let Some(end) = printed[place..].iter().position(ends) else { continue };
                let about = format!("jid={journal}: ");
                let story = printed[..=place + end].iter().filter(|line| {
                    line.contains(&about) || line.contains("recover generation") || line.contains(": dlm_recover ")
                });
                let story: Vec<&str> = story.map(String::as_str).collect();
                return Ok(Some((since.elapsed(), format!("the kernel of node {id}:\n{}", story.join("\n")))));
            }
            Ok(None)
        })
    }

    /// The messages of a node's kernel since the marks.
    pub fn kernel(&self, id: u8, marks: &Marks) -> Result<Vec<String>> {
        let start = marks.get(&id).copied().unwrap_or(0);
        let prefix = format!("* {KERNEL} ");
        let lines = self.line(id)?.since(start)?;
        Ok(lines.iter().filter_map(|line| Some(line.strip_prefix(&prefix)?.to_owned())).collect())
    }

    /// The number of lines with these words in all kernel logs since the first boot.
    pub fn count_kernel_lines(&self, text: &str) -> Result<usize> {
        let count = |id| Ok(self.kernel(id, &Marks::new())?.iter().filter(|line| line.contains(text)).count());
        self.ids().into_iter().map(count).sum()
    }

    /// Waits for a message of a node's kernel.
    pub fn wait_for_kernel_line(&self, id: u8, text: &str, marks: &Marks) -> Result<String> {
        wait::until(&format!("`{text}` in the kernel's log of node {id}"), RECOVERED_WITHIN, || {
            Ok(self.kernel(id, marks)?.into_iter().find(|line| line.contains(text)))
        })
    }

    /// Starts to mount the file system again. The reply arrives when it is mounted.
    pub fn begin_mount(&self, id: u8) -> Result<Asked> {
        let known = self.devices.borrow().get(&id).cloned();
        let (device, options) = known.with_context(|| format!("node {id} has never mounted"))?;
        self.line(id)?.send(&Command::Mount { device, directory: self.directory.clone(), kind: "gfs2".into(), options })
    }

    /// Starts to unmount. The reply arrives when it is unmounted.
    pub fn begin_unmount(&self, id: u8) -> Result<Asked> {
        self.line(id)?.send(&Command::Umount { directory: self.directory.clone() })
    }

    /// Stops all workers, and changes the mounts so that only these nodes have the file system mounted.
    pub fn mount_on(&self, wanted: &[u8]) -> Result<()> {
        self.rest(&self.ids())?;
        for id in self.ids() {
            let mounts = self.ask(id, &Command::Read { file: "/proc/mounts".into() })?;
            let has = mounts.lines().any(|line| line.split(' ').nth(1) == Some(self.directory()));
            match (has, wanted.contains(&id)) {
                (true, false) => self.done(id, &self.begin_unmount(id)?)?,
                (false, true) => self.done(id, &self.begin_mount(id)?)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Stops the workers of these nodes and unmounts on all of them at the same time.
    pub fn unmount(&self, ids: &[u8]) -> Result<()> {
        self.rest(ids)?;
        let requests = ids.iter().map(|&id| Ok((id, self.begin_unmount(id)?))).collect::<Result<Vec<_>>>()?;
        requests.iter().try_for_each(|(id, asked)| self.done(*id, asked))
    }

    /// Waits until a node has completed a command, possibly after a recovery.
    pub fn done(&self, id: u8, asked: &Asked) -> Result<()> {
        self.line(id)?.answer(asked, RECOVERED_WITHIN).with_context(|| format!("node {id}")).map(drop)
    }

    /// Cleans up after a failed trial: ends all faults and boots all nodes again, because their kernels may be stuck.
    pub fn calm(&self) -> Result<()> {
        qdisk::calm(self.watch)?;
        let marks = self.marks()?;
        for (_, node) in self.watch.lab.nodes() {
            node.kill();
        }
        self.forget_workers(&self.ids());
        self.watch.lab.boot_nodes()?;
        self.watch.together(&self.ids())?;
        self.mounted(&self.ids(), &marks)?;
        self.work(&self.ids())
    }

    /// Prints the last lines of every guest except for acknowledgements, for diagnosis.
    pub fn show_ends(&self) {
        for (id, node) in self.watch.lab.nodes() {
            let Ok(line) = node.line() else { continue };
            let lines = line.since(0).unwrap_or_default();
            let lines: Vec<&String> = lines.iter().filter(|line| acknowledgement(line).is_none()).collect();
            eprintln!("---- node {id}, tail of {}", line.log().display());
            lines[lines.len().saturating_sub(30)..].iter().for_each(|line| eprintln!("{line}"));
        }
    }
}

impl LastRecord {
    /// Fails if that worker has written a later record.
    pub fn check(&self, report: &Report) -> Result<()> {
        let now = report.writers.get(&self.writer).copied().unwrap_or_default();
        ensure!(
            now == self.highest,
            "LATE WRITE: {:?} had written {:?} when it was fenced, and has {now:?} now",
            self.writer,
            self.highest
        );
        Ok(())
    }
}

/// The run and the counter in an acknowledgement.
fn acknowledgement(line: &str) -> Option<(u64, u64)> {
    let rest = line.strip_prefix("* ")?.strip_prefix(ACKNOWLEDGED)?.strip_prefix(' ')?;
    let (incarnation, counter) = rest.split_once(' ')?;
    Some((u64::from_str_radix(incarnation, 16).ok()?, counter.parse().ok()?))
}

fn hexadecimal(text: &str) -> Result<u64> {
    u64::from_str_radix(text, 16).with_context(|| format!("`{text}` is not the id of a worker's run"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_acknowledgements_are_ignored() {
        assert_eq!(acknowledgement("* acknowledged ab 17"), Some((0xab, 17)));
        for line in ["* acknowledged ab", "* acknowledged ab ", "3 ok ab 17", "* kernel [1] acknowledged ab 17"] {
            assert_eq!(acknowledgement(line), None, "{line}");
        }
    }

    #[test]
    fn a_record_after_the_fence_is_a_late_write() {
        let writer = Writer { node: 3, incarnation: 7 };
        let last = LastRecord { writer, highest: Highest { own: 5, shared: 4 } };
        let mut report = Report::default();
        report.writers.insert(writer, Highest { own: 5, shared: 4 });
        last.check(&report).unwrap();
        report.writers.insert(writer, Highest { own: 5, shared: 5 });
        assert!(last.check(&report).unwrap_err().to_string().starts_with("LATE WRITE"));
    }
}

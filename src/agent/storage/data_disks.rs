//! The data disks of this machine, as the core has them: three threads for each.

use std::io;
use std::sync::Arc;
use std::task::Context;

use super::binding::{Binding, Recorded};
use super::devices;
use super::disks::{PrDone, PrJob, PrThread, Wwid, start_target};
use super::multipath::Multipath;
use super::reader::{Pace, Reader};
use super::withdrawer::{Disk, Request, Withdrawer};
use crate::base::limits::DATA_DISKS_MAX;
use crate::base::{DiskSet, NodeId, Text};
use crate::cluster::Node;
use crate::cluster::event::{DiskRole, Op, Reads};
use crate::config::Cluster;
use crate::config::wwid::{self, GivenUp};
use crate::drv::disk::claim::Claim;
use crate::scsi::paths::PathCount;
use crate::ui::snapshot::DiskInfo;

/// The disks, by their indices.
pub struct DataDisks {
    /// Each disk's entry in `DiskList`, and its thread. One whose thread could not be started does not answer.
    threads: [Option<(u32, Option<PrThread>)>; DATA_DISKS_MAX],
    /// A disk has a reader exactly if it has the other thread.
    readers: [Option<Reader>; DATA_DISKS_MAX],
    /// An entry outlasts its disk, for the event log.
    infos: [DiskInfo; DATA_DISKS_MAX],
    present: DiskSet,
    active: DiskSet,
    /// The disk on which this agent has registered. A name may lead to another one later.
    wwids: [Option<Wwid>; DATA_DISKS_MAX],
    /// Shared with the thread of each disk.
    recorded: [Option<Recorded>; DATA_DISKS_MAX],
    /// The version of the configuration that `recorded` and `given_up` are of.
    version: u32,
    given_up: GivenUp,
    /// Cuts off the disks in `given_up`. Its indices are those of that list.
    refuser: Withdrawer,
    /// The claims on the disks of an earlier agent in this boot. They last until the gate opens.
    inherited: Vec<Arc<Claim>>,
    /// For the disks that are removed, and for those that are cut off. That ends the hang of a removal on a dead disk.
    withdrawers: [Withdrawer; 2],
}

impl DataDisks {
    /// No disk yet. `inherited`: the claims of `gate::check_boot`.
    pub fn new(inherited: Vec<Claim>) -> Box<DataDisks> {
        Box::new(DataDisks {
            threads: [const { None }; _],
            readers: [const { None }; _],
            infos: core::array::from_fn(|_| DiskInfo::default()),
            present: DiskSet::EMPTY,
            active: DiskSet::EMPTY,
            wwids: [const { None }; _],
            recorded: [const { None }; _],
            version: 0,
            given_up: GivenUp::default(),
            refuser: Withdrawer::new(true),
            inherited: inherited.into_iter().map(Arc::new).collect(),
            withdrawers: [Withdrawer::new(false), Withdrawer::new(true)],
        })
    }

    /// Starts and ends threads, so that each disk of the core has one. True if other disks are active than before.
    pub fn follow(&mut self, node: &Node, cluster: &Cluster, emulate: Option<&str>) -> bool {
        let (mut present, mut active) = (DiskSet::EMPTY, DiskSet::EMPTY);
        for (index, checksum, role) in node.data_disks() {
            present.set(index, true);
            active.set(index, role == DiskRole::Active);
            if self.threads[index].as_ref().is_none_or(|(known, _)| *known != checksum) {
                let name = cluster.device(index).unwrap_or_default();
                let recorded = self.recorded[index].insert(Recorded::default());
                recorded.set(recorded_wwid(cluster, index));
                let started = start(index, name, recorded.clone(), cluster, node.id(), emulate);
                let started = started.inspect_err(|error| log::error!("data disk {name}: no thread: {error}"));
                let (thread, reader) = started.ok().unzip();
                self.readers[index] = reader;
                self.threads[index] = Some((checksum, thread));
                self.infos[index] = DiskInfo { device: name.try_into().unwrap_or_default(), ..DiskInfo::default() };
                self.wwids[index] = None;
                self.active.set(index, false);
            }
        }
        for index in std::mem::replace(&mut self.present, present).without(present).iter() {
            (self.threads[index], self.infos[index].paths) = (None, PathCount::default());
            self.readers[index] = None;
        }
        if std::mem::replace(&mut self.version, cluster.version) != cluster.version {
            self.follow_wwids(cluster);
        }
        std::mem::replace(&mut self.active, active) != active
    }

    fn follow_wwids(&mut self, cluster: &Cluster) {
        for (index, disk) in cluster.disks().filter(|(index, disk)| self.infos[*index].device == disk.device) {
            self.recorded[index].iter().for_each(|recorded| recorded.set(disk.recorded_wwid()));
        }
        for wwid in cluster.given_up_wwids().iter().filter(|wwid| !self.given_up.0.contains(wwid)) {
            log::info!("disk {wwid} was given up; its block devices are deleted whenever they appear");
        }
        self.given_up = cluster.given_up.clone().unwrap_or_default();
    }

    /// The WWID of the disk with this index, if this agent has registered on it. It is empty if the disk has none.
    pub fn wwid(&self, index: usize) -> Option<&str> {
        self.wwids[index].as_deref().filter(|_| self.present.contains(index)).map(|name| name.trim_prefix("wwid:"))
    }

    /// The indices in `given_up` of the disks that have to be cut off. A disk that the core still has is left to it.
    fn refused(&self) -> DiskSet {
        let is_in_core = |wwid: &str| {
            let is_it = |index| self.wwid(index).or(wwid::in_name(&self.infos[index].device)) == Some(wwid);
            self.present.iter().any(is_it)
        };
        (0..self.given_up.0.len()).filter(|at| !is_in_core(&self.given_up.0[*at])).collect()
    }

    /// Lets the system use the disks that are not withdrawn.
    pub fn release(&mut self) {
        self.inherited.clear();
    }

    /// True until `release`, if an earlier agent in this boot has left.
    pub fn has_inherited_claims(&self) -> bool {
        !self.inherited.is_empty()
    }

    fn thread(&self, index: usize) -> Option<&PrThread> {
        self.threads.get(index)?.as_ref()?.1.as_ref()
    }

    /// Gives a command to the thread of a disk. `None` if it has no thread, and false if that is busy.
    pub fn submit(&self, index: usize, job: PrJob) -> Option<bool> {
        self.thread(index).map(|thread| thread.submit(job).is_ok())
    }

    /// Gives an `Action::Flush` to the reader of a disk. The core asks only a disk that has answered, and so has one.
    pub fn flush(&mut self, index: usize, op: Op) {
        self.readers[index].iter_mut().for_each(|reader| reader.flush(op));
    }

    /// Drives the reader of a disk. Returns the operation of a flush that has ended, and whether it has succeeded.
    pub fn turn_reader(&mut self, now_ms: u64, index: usize, has_left: bool) -> Option<(Op, bool)> {
        self.readers[index].as_mut()?.turn(now_ms, self.active.contains(index) && !has_left)
    }

    /// How the active disks answer reads. `mounted`: those below a cluster file system.
    pub fn reads(&self, now_ms: u64, timeout_ms: u32, mounted: DiskSet) -> Reads {
        let mut reads = Reads::default();
        for index in self.active.iter() {
            let pace = self.readers[index].as_ref().map_or(Pace::Stalled, |reader| reader.pace(now_ms, timeout_ms));
            reads.are_late |= pace != Pace::Punctual;
            reads.stalled.set(index, pace == Pace::Stalled);
        }
        reads.is_blocking = !reads.stalled.intersection(mounted).is_empty();
        reads
    }

    /// The indices that may have a result.
    pub fn indices(&self) -> DiskSet {
        self.present
    }

    /// The result of a disk's command, if it has returned.
    pub fn collect(&mut self, index: usize) -> Option<PrDone> {
        let mut done = self.thread(index)?.collect()?;
        (self.infos[index].paths, self.infos[index].outage) = (done.paths, done.outage);
        self.infos[index].is_on_iscsi |= done.is_on_iscsi;
        self.wwids[index] = done.registered_on.take().or(self.wwids[index].take());
        Some(done)
    }

    /// Has a thread a result? If not, they wake the task when they have.
    pub fn poll(&self, cx: &mut Context<'_>) -> bool {
        let threads = self.present.iter().filter_map(|index| self.thread(index));
        let withdrawn = self.withdrawers.iter().chain([&self.refuser]).any(|withdrawer| withdrawer.poll(cx));
        let was_read = self.readers.iter().flatten().any(|reader| reader.poll(cx));
        threads.fold(withdrawn || was_read, |ready, thread| thread.poll_done(cx).is_ready() || ready)
    }

    /// The device, paths and user of each disk, by its index.
    pub fn infos(&self) -> &[DiskInfo] {
        &self.infos
    }

    /// The disks that may be used.
    pub fn active(&self) -> DiskSet {
        self.active
    }

    /// The indices and the device names of the active disks.
    pub fn active_names(&self) -> impl Iterator<Item = (usize, &str)> {
        self.active.iter().map(|index| (index, self.infos[index].device.as_str()))
    }

    /// Withdraws the disks that the core names, and gives the others back. Returns news for `Event::Withdrawn`.
    pub fn withdraw(&mut self, now_ms: u64, node: &Node, is_emulated: bool) -> Option<DiskSet> {
        let (config, wanted) = (node.configs_of(node.id()).0, node.withdrawals());
        if is_emulated {
            return Some(wanted.disks).filter(|disks| *disks != node.withdrawn());
        }
        let given_up = |index| Disk { index, name: format!("wwid:{}", self.given_up.0[index]), wwid: None };
        let request = Request { config, disks: self.refused() };
        self.refuser.turn(now_ms, request, given_up, &self.inherited);
        let shares = [wanted.disks.without(wanted.cut_off), wanted.cut_off];
        let (mut withdrawn, mut is_news) = (DiskSet::EMPTY, false);
        for (withdrawer, disks) in self.withdrawers.iter_mut().zip(shares) {
            let disk = |index: usize| Disk {
                index,
                name: self.infos[index].device.as_str().into(),
                wwid: self.wwids[index].clone().filter(|name| !name.is_empty()),
            };
            let results = withdrawer.turn(now_ms, Request { config, disks }, disk, &self.inherited);
            is_news |= results.is_some();
            for (index, result) in results.into_iter().flatten() {
                let (info, user) = (&mut self.infos[index], result.err().map(Text::written));
                if let Some(user) = user.filter(|_| user != info.user) {
                    log::warn!("data disk {} cannot be removed yet: {user}", info.device);
                }
                info.user = user;
            }
            withdrawn = withdrawn.union(withdrawer.withdrawn());
        }
        Some(withdrawn).filter(|disks| is_news && *disks != node.withdrawn())
    }
}

fn recorded_wwid(cluster: &Cluster, index: usize) -> Option<&str> {
    cluster.disks().find(|(own, _)| *own == index)?.1.recorded_wwid()
}

fn start(
    index: usize,
    name: &str,
    recorded: Recorded,
    cluster: &Cluster,
    node: NodeId,
    emulate: Option<&str>,
) -> io::Result<(PrThread, Reader)> {
    let multipath = emulate.is_none().then(|| Multipath::new(name, index, cluster.timing.io_timeout_ms));
    let binding = Binding::new(name, recorded, emulate.map(|dir| devices::emulated_path(dir, name)));
    let thread = start_target(index, devices::target_opener(name, index, node, emulate), multipath, binding)?;
    Ok((thread, Reader::start(name, emulate.is_some())?))
}

#[cfg(test)]
impl DataDisks {
    /// Gives the first disk this thread.
    pub fn pretend(&mut self, thread: PrThread) {
        self.threads[0] = Some((1, Some(thread)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_given_up_disk_is_cut_off_once_the_core_has_let_go_of_it() {
        let mut disks = DataDisks::new(Vec::new());
        disks.given_up.0.extend(["naa.60", "naa.61", "naa.62"].map(|wwid| wwid.try_into().unwrap()));
        disks.infos[0].device = "wwid:naa.60-part1".try_into().unwrap();
        disks.wwids[1] = "wwid:naa.61".try_into().ok();
        disks.present = [0, 1].into_iter().collect();
        assert_eq!(disks.refused(), DiskSet::of(2));
        disks.present = DiskSet::EMPTY;
        assert_eq!(disks.refused(), (0..3).collect());
    }

    #[test]
    fn a_stalled_disk_blocks_other_nodes_only_below_a_cluster_file_system() {
        // A disk without a reader has stalled.
        let mut disks = DataDisks::new(Vec::new());
        disks.active.set(0, true);
        for (mounted_index, is_blocking) in [(0, true), (1, false)] {
            let mut mounted = DiskSet::EMPTY;
            mounted.set(mounted_index, true);
            let reads = disks.reads(0, 5000, mounted);
            assert_eq!((reads.stalled, reads.is_blocking), (disks.active, is_blocking));
        }
    }
}

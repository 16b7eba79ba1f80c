//! The data disks of this machine, as the core has them: a thread for each, and the withdrawal of those that go.

use std::io;
use std::task::Context;

use super::devices;
use super::disks::{PrDone, PrJob, PrThread, start_target};
use super::multipath::Multipath;
use crate::agent::worker::Worker;
use crate::base::limits::DATA_DISKS_MAX;
use crate::base::{ConfigStamp, DiskSet, NodeId};
use crate::cluster::Node;
use crate::cluster::event::{DiskRole, Withdrawals};
use crate::config::Cluster;
use crate::drv::disk::claim::{self, Claim};
use crate::drv::os::boot::DeviceName;
use crate::scsi::paths::PathCount;
use crate::ui::snapshot::DiskInfo;

/// Interval between attempts to withdraw a disk, and between looks for one that has come back as another device.
const WITHDRAW_MS: u64 = 1_000;

/// The disks, by their indices.
pub struct DataDisks {
    /// Each disk's entry in `DiskList`, and its thread. One whose thread could not be started does not answer.
    threads: [Option<(u32, Option<PrThread>)>; DATA_DISKS_MAX],
    /// An entry outlasts its disk, for the event log.
    infos: [DiskInfo; DATA_DISKS_MAX],
    present: DiskSet,
    active: DiskSet,
    /// The claims on the disks of an earlier agent in this boot. They last until the gate opens.
    inherited: Vec<Claim>,
    /// Started when it is first needed.
    withdrawer: Option<Worker<Job, Done>>,
    /// The last job that the withdrawer was given, and when.
    last_request: Request,
    last_request_ms: u64,
}

/// The disks to withdraw, and the configuration whose indices they have.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct Request {
    config: ConfigStamp,
    withdrawals: Withdrawals,
}

struct Job {
    request: Request,
    names: Vec<(usize, String)>,
    /// The kernel would refuse a second claim on these disks.
    inherited: Vec<Claim>,
}

struct Done {
    request: Request,
    /// For each disk, why it is not withdrawn.
    results: Vec<(usize, Result<(), String>)>,
}

impl DataDisks {
    /// No disk yet. `inherited`: the claims of `gate::check_boot`.
    pub fn new(inherited: Vec<Claim>) -> Box<DataDisks> {
        Box::new(DataDisks {
            threads: [const { None }; _],
            infos: core::array::from_fn(|_| DiskInfo::default()),
            present: DiskSet::EMPTY,
            active: DiskSet::EMPTY,
            inherited,
            withdrawer: None,
            last_request: Request::default(),
            last_request_ms: 0,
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
                let started = start(index, name, cluster, node.id(), emulate);
                let thread = started.inspect_err(|error| log::error!("data disk {name}: no thread: {error}")).ok();
                self.threads[index] = Some((checksum, thread));
                self.infos[index] = DiskInfo { device: name.try_into().unwrap_or_default(), ..DiskInfo::default() };
                self.active.set(index, false);
            }
        }
        for index in std::mem::replace(&mut self.present, present).without(present).iter() {
            (self.threads[index], self.infos[index].paths) = (None, PathCount::default());
        }
        std::mem::replace(&mut self.active, active) != active
    }

    /// Lets the system use the disks that are not withdrawn.
    pub fn release(&mut self) {
        self.inherited.clear();
    }

    fn thread(&self, index: usize) -> Option<&PrThread> {
        self.threads.get(index)?.as_ref()?.1.as_ref()
    }

    /// Gives a command to the thread of a disk. `None` if it has no thread, and false if that is busy.
    pub fn submit(&self, index: usize, job: PrJob) -> Option<bool> {
        self.thread(index).map(|thread| thread.submit(job).is_ok())
    }

    /// The indices that may have a result.
    pub fn indices(&self) -> DiskSet {
        self.present
    }

    /// The result of a disk's command, if it has returned.
    pub fn collect(&mut self, index: usize) -> Option<PrDone> {
        self.thread(index)?.collect().inspect(|done| self.infos[index].paths = done.paths)
    }

    /// Has a thread a result? If not, they wake the task when they have.
    pub fn poll(&self, cx: &mut Context<'_>) -> bool {
        let threads = self.present.iter().filter_map(|index| self.thread(index));
        let withdrawn = self.withdrawer.as_ref().is_some_and(|worker| worker.poll_done(cx).is_ready());
        threads.fold(withdrawn, |ready, thread| thread.poll_done(cx).is_ready() || ready)
    }

    /// The device, paths and user of each disk, by its index.
    pub fn infos(&self) -> &[DiskInfo] {
        &self.infos
    }

    /// The disks that may be used.
    pub fn active(&self) -> DiskSet {
        self.active
    }

    /// The device names of the active disks.
    pub fn active_names(&self) -> impl Iterator<Item = &str> {
        self.active.iter().map(|index| self.infos[index].device.as_str())
    }

    /// Withdraws the disks that the core names, and gives the others back. Returns news for `Event::Withdrawn`.
    pub fn withdraw(&mut self, now_ms: u64, node: &Node, is_emulated: bool) -> Option<DiskSet> {
        let wanted = Request { config: node.configs_of(node.id()).0, withdrawals: node.withdrawals() };
        let (last, last_ms) = (self.last_request, self.last_request_ms);
        if is_emulated {
            return Some(wanted.withdrawals.disks).filter(|disks| *disks != node.withdrawn());
        }
        let done = self.withdrawer.as_ref().and_then(Worker::collect).filter(|done| done.request == wanted);
        let is_unfinished = !node.withdrawn().union(wanted.withdrawals.disks).is_empty();
        let is_new = wanted != last && !(wanted.withdrawals.disks.is_empty() && last.withdrawals.disks.is_empty());
        if is_new || (is_unfinished && now_ms >= last_ms + WITHDRAW_MS) {
            self.ask(wanted, now_ms);
        }
        let mut withdrawn = DiskSet::EMPTY;
        for (index, result) in done?.results {
            withdrawn.set(index, result.is_ok());
            let (info, user) = (&mut self.infos[index], result.err().map(crate::base::Text::written));
            if let Some(user) = user.filter(|_| user != info.user) {
                log::warn!("data disk {} cannot go yet: {user}", info.device);
            }
            info.user = user;
        }
        Some(withdrawn).filter(|disks| *disks != node.withdrawn())
    }

    fn ask(&mut self, request: Request, now_ms: u64) {
        if self.withdrawer.is_none() {
            let mut claims = Vec::new();
            let started = Worker::start_ordinary("withdraw", move |job| withdraw(job, &mut claims));
            self.withdrawer = started.inspect_err(|error| log::error!("cannot withdraw a data disk: {error}")).ok();
        }
        let names =
            request.withdrawals.disks.iter().map(|index| (index, self.infos[index].device.as_str().into())).collect();
        let job = Job { request, names, inherited: self.inherited.clone() };
        if self.withdrawer.as_ref().is_none_or(|worker| worker.submit(job).is_ok()) {
            (self.last_request, self.last_request_ms) = (request, now_ms);
        }
    }
}

fn start(index: usize, name: &str, cluster: &Cluster, node: NodeId, emulate: Option<&str>) -> io::Result<PrThread> {
    let multipath = emulate.is_none().then(|| Multipath::new(name, cluster.timing.io_timeout_ms));
    start_target(index, devices::target_opener(cluster, name, node, emulate), multipath)
}

/// Runs on the withdrawer's thread, which keeps the claims on the devices that the names lead to now.
fn withdraw(Job { request, names, inherited }: Job, claims: &mut Vec<Claim>) -> Done {
    let before = [std::mem::take(claims), inherited].concat();
    let mut one = |index: usize, name: &str| {
        let found = claim::find_also_without_paths(name).map_err(|error| error.to_string());
        let Some(device) = found? else { return Ok(()) };
        // Any other kind of name may lead to a healthy disk by now.
        let is_dead = || matches!(DeviceName::of(name), DeviceName::Wwid(..)) || claim::is_offline(&device);
        if !(request.withdrawals.cut_off.contains(index) && is_dead() && claim::cut_off(&device)) {
            let held = before.iter().find(|claim| claim.is_on(&device)).cloned();
            claims.push(held.map_or_else(|| claim::claim(&device), Ok)?);
        }
        Ok(())
    };
    Done { request, results: names.iter().map(|(index, name)| (*index, one(*index, name))).collect() }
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
    use std::fs::{self, File};
    use std::os::unix::fs::{OpenOptionsExt, symlink};
    use std::path::Path;

    use super::*;
    use crate::drv::disk::claim::tests::{claim_soon, loop_device};

    /// Needs root for its loop devices.
    #[test]
    fn a_withdrawal_takes_over_an_inherited_claim_and_follows_the_name() {
        let [(first, _first), (second, _second)] = ["withdraw-1", "withdraw-2"].map(loop_device);
        let name = std::env::temp_dir().join(format!("quorate-withdrawn-{}", std::process::id()));
        let mount = |device: &Path| File::options().read(true).custom_flags(libc::O_EXCL).open(device);
        let mut claims = Vec::new();
        let mut is_withdrawn = |device: &Path, inherited| {
            symlink(device, &name).unwrap();
            let job = Job { request: Request::default(), names: vec![(0, name.display().to_string())], inherited };
            let done = withdraw(job, &mut claims);
            fs::remove_file(&name).unwrap();
            done.results[0].1.is_ok()
        };
        assert!(is_withdrawn(&first, vec![claim_soon(&first)]) && is_withdrawn(&first, Vec::new()));
        assert!(mount(&first).is_err());
        let _mounted = mount(&second).unwrap();
        assert!(!is_withdrawn(&second, Vec::new()), "the disk has come back as another device");
    }
}

//! Mounts the configured file systems one after the other once the gate is open. mount(2) may block until the cluster
//! agrees, so each call is made in a separate process whose reports the main loop reads.

use std::io;

use rustix::process::Pid;

use crate::agent::storage::devices::emulated_path;
use crate::base::limits::{MOUNTS_MAX, NAME_BYTES_MAX};
use crate::config::{Cluster, Mount};
use crate::drv::mount::helper::{Helper, Received, Task};
use crate::drv::mount::{Fault, MountTable, Report, Wanted};
use crate::drv::os::process;
use crate::ui::messages::Age;
use crate::ui::messages::mounts::Trouble;
use crate::ui::{MountInfo, MountState, MountWait};

/// Delay before a failed mount is retried. Doubled after each failure.
const RETRY_MS: u64 = 2_000;
/// Longest such delay.
const RETRY_MS_MAX: u64 = 16_000;
/// Delay before a failed unmount is retried.
const UNMOUNT_RETRY_MS: u64 = 1_000;
/// Time before the first log line about a slow mount, and between further lines.
const LOG_MS: (u64, u64) = (2_000, 10_000);

/// The mounts of this node.
pub struct Mounts {
    known: Known,
    /// Device and directory to use for each mount. In emulation they are below the directory of the emulated disks.
    wanted: Vec<(String, String)>,
    plan: Plan,
    helper: Option<Running>,
    /// The kernel's mount table; `None` if no mounts are configured.
    table: Option<MountTable>,
    /// Reread the mount table even if it has not changed.
    reread: bool,
}

/// The relevant parts of the configuration.
struct Known {
    mounts: heapless::Vec<Mount, MOUNTS_MAX>,
    /// The cluster name, for hints in error messages.
    cluster: heapless::String<NAME_BYTES_MAX>,
}

impl Known {
    fn of(cluster: &Cluster) -> Known {
        Known { mounts: cluster.mounts.clone(), cluster: cluster.name.clone() }
    }
}

/// A running helper process.
struct Running {
    helper: Helper,
    index: usize,
    /// The helper is unmounting rather than mounting.
    unmounts: bool,
    /// Its final report has arrived.
    over: bool,
    log_ms: u64,
}

impl Mounts {
    /// Mounts nothing yet. With `by_hand`, only tracks manual mounts.
    pub fn new(cluster: &Cluster, emulate: Option<&str>, by_hand: bool, now_ms: u64) -> io::Result<Mounts> {
        let place = |name: &str| match emulate {
            Some(dir) => emulated_path(dir, name).display().to_string(),
            None => name.to_owned(),
        };
        let wanted = cluster.mounts.iter().map(|mount| (place(&mount.device), place(&mount.directory))).collect();
        let table = if cluster.mounts.is_empty() { None } else { Some(MountTable::open()?) };
        let plan = Plan::new(cluster.mounts.len(), by_hand, now_ms);
        Ok(Mounts { known: Known::of(cluster), wanted, plan, helper: None, table, reread: true })
    }

    /// State of the mounts, for the status.
    pub fn info(&self) -> &[MountInfo] {
        &self.plan.info
    }

    /// True if everything is mounted, so that the workload may start.
    pub fn are_there(&self) -> bool {
        self.plan.info.iter().all(|mount| matches!(mount.state, MountState::Mounted { .. }))
    }

    /// Starts mounting after the gate has opened.
    pub fn open(&mut self, now_ms: u64) {
        self.plan.open(now_ms);
    }

    /// Unmounts everything in reverse order. Failed attempts are repeated.
    pub fn close(&mut self, now_ms: u64) {
        // Kill a helper that may wait forever for a device. A mount that the kernel has begun will complete and then be
        // unmounted.
        if let Some(running) = self.helper.as_mut().filter(|running| !running.unmounts && !running.over) {
            let waits = self.plan.info.get(running.index).map(|mount| mount.state);
            if waits == Some(MountState::Waiting(MountWait::Device)) {
                running.helper.end();
            }
        }
        self.plan.close(now_ms);
    }

    /// Mounts everything again.
    pub fn reopen(&mut self, now_ms: u64) {
        self.plan.reopen(now_ms);
    }

    /// True if nothing is mounted or being mounted.
    pub fn are_gone(&self) -> bool {
        let there = |mount: &MountInfo| matches!(mount.state, MountState::Mounted { .. } | MountState::Mounting);
        self.helper.is_none() && !self.plan.info.iter().any(there)
    }

    /// True if this child is a helper process.
    pub fn has_child(&self, pid: Pid) -> bool {
        self.helper.as_ref().is_some_and(|running| pid_of(&running.helper) == Some(pid))
    }

    /// Processes the helper's reports, and starts the next helper.
    pub fn turn(&mut self, now_ms: u64) {
        while let Some(running) = self.helper.as_mut().filter(|running| !running.over) {
            let report = match running.helper.listen() {
                Received::Nothing => break,
                Received::Report(report) => report,
                Received::End => Report::Failed(Fault::Lost),
            };
            running.over = matches!(report, Report::Done { .. } | Report::Failed(_));
            let index = running.index;
            if running.unmounts {
                self.plan.unmount_reported(index, report, now_ms, &self.known);
            } else {
                self.plan.mount_reported(index, report, now_ms, &self.known);
            }
        }
        self.reap();
        self.log_slow(now_ms);
        if self.helper.is_some() {
            return;
        }
        if let Some(index) = self.plan.due(now_ms) {
            self.start(index, now_ms);
        } else if let Some(index) = self.plan.due_unmount(now_ms) {
            self.unmount(index, now_ms);
        }
    }

    /// Checks the kernel's mount table if it has changed, because an admin may mount and unmount too.
    pub fn poll_table(&mut self, now_ms: u64) {
        let Some(table) = &self.table else { return };
        if !table.has_changed() && !self.reread {
            return;
        }
        let mut there = [false; MOUNTS_MAX];
        let read = table.each(&mut |line| {
            for ((there, (_, directory)), mount) in there.iter_mut().zip(&self.wanted).zip(&self.known.mounts) {
                *there |= line.is_on(directory) && line.kind == mount.kind;
            }
        });
        // The mount that the helper is working on is evaluated after the helper ends.
        let busy = self.helper.as_ref().map(|running| running.index);
        self.reread = read.is_err() || busy.is_some();
        if read.is_ok() {
            let known = self.known.mounts.iter().enumerate().zip(there).filter(|((index, _), _)| Some(*index) != busy);
            known.for_each(|((index, mount), there)| self.plan.table_read(index, there, now_ms, mount));
        }
    }

    fn start(&mut self, index: usize, now_ms: u64) {
        let (Some(mount), Some((device, directory))) = (self.known.mounts.get(index), self.wanted.get(index)) else {
            return;
        };
        let wanted = Wanted { device, directory, kind: &mount.kind, options: &mount.options };
        match Helper::start(Task::Mount(wanted), Some(std::process::id())) {
            Ok(helper) => {
                self.plan.mount_reported(index, Report::WaitingForDevice, now_ms, &self.known);
                let log_ms = now_ms + LOG_MS.0;
                self.helper = Some(Running { helper, index, unmounts: false, over: false, log_ms });
            }
            Err(fault) => self.plan.mount_reported(index, Report::Failed(fault), now_ms, &self.known),
        }
    }

    fn unmount(&mut self, index: usize, now_ms: u64) {
        let Some((_, directory)) = self.wanted.get(index) else { return };
        match Helper::start(Task::Unmount(directory), Some(std::process::id())) {
            Ok(helper) => {
                let log_ms = now_ms + LOG_MS.0;
                self.helper = Some(Running { helper, index, unmounts: true, over: false, log_ms });
            }
            Err(fault) => self.plan.unmount_reported(index, Report::Failed(fault), now_ms, &self.known),
        }
    }

    /// Logs periodically what a slow mount is waiting for.
    fn log_slow(&mut self, now_ms: u64) {
        let Some(running) = self.helper.as_mut().filter(|running| !running.over && now_ms >= running.log_ms) else {
            return;
        };
        running.log_ms = now_ms + LOG_MS.1;
        let (Some(mount), Some(info)) = (self.known.mounts.get(running.index), self.plan.info.get(running.index))
        else {
            return;
        };
        let (directory, age) = (&mount.directory, Age(now_ms.saturating_sub(info.since_ms)));
        match info.state {
            _ if running.unmounts => {
                log::info!("mount {directory}: still unmounting; `fs lockspaces` shows what the DLM is waiting for");
            }
            MountState::Mounting => {
                log::info!(
                    "mount {directory}: still mounting after {age}; `fs lockspaces` shows what the DLM is waiting for"
                );
            }
            _ => log::info!("mount {directory}: device {} not found after {age}; still waiting", mount.device),
        }
    }

    /// Reaps a helper that is finished. Only then can another be started.
    fn reap(&mut self) {
        let pid = self.helper.as_ref().filter(|running| running.over).and_then(|running| pid_of(&running.helper));
        if let Some(pid) = pid.filter(|pid| process::has_ended(*pid)) {
            let _ = process::reap(pid);
            self.helper = None;
        }
    }
}

fn pid_of(helper: &Helper) -> Option<Pid> {
    i32::try_from(helper.pid()).ok().and_then(Pid::from_raw)
}

/// Decides what to mount and unmount next. Pure: it gets reports, the contents of the mount table and the time.
struct Plan {
    info: heapless::Vec<MountInfo, MOUNTS_MAX>,
    /// The configured directory appears in the mount table. A path through a symbolic link is listed under another
    /// name, so we cannot tell whether it is still mounted.
    listed: [bool; MOUNTS_MAX],
    open: bool,
    by_hand: bool,
    /// The node is leaving: unmount everything.
    closing: bool,
    /// Consecutive failures of the current mount.
    refusals: u32,
    /// Earliest time of the next attempt.
    retry_ms: u64,
    /// The error that was logged last.
    reported: Option<Fault>,
}

impl Plan {
    fn new(count: usize, by_hand: bool, now_ms: u64) -> Plan {
        let wait = if by_hand { MountWait::Hand } else { MountWait::Gate };
        let info = MountInfo { state: MountState::Waiting(wait), since_ms: now_ms };
        Plan {
            info: core::iter::repeat_n(info, count).collect(),
            listed: [false; MOUNTS_MAX],
            open: false,
            by_hand,
            closing: false,
            refusals: 0,
            retry_ms: 0,
            reported: None,
        }
    }

    fn open(&mut self, now_ms: u64) {
        self.open = true;
        for index in 0..self.info.len() {
            if !self.by_hand && self.info[index].state == MountState::Waiting(MountWait::Gate) {
                self.set(index, MountState::Waiting(MountWait::Turn), now_ms);
            }
        }
    }

    /// The mount to attempt now: the first one that is not mounted, except those that an admin has unmounted.
    fn due(&self, now_ms: u64) -> Option<usize> {
        if !self.open || self.by_hand || self.closing || now_ms < self.retry_ms {
            return None;
        }
        let settled = |mount: &MountInfo| matches!(mount.state, MountState::Mounted { .. } | MountState::Unmounted);
        self.info.iter().position(|mount| !settled(mount))
    }

    fn close(&mut self, now_ms: u64) {
        if !self.closing {
            (self.closing, self.refusals, self.retry_ms, self.reported) = (true, 0, now_ms, None);
        }
    }

    fn reopen(&mut self, now_ms: u64) {
        if core::mem::take(&mut self.closing) {
            (self.refusals, self.retry_ms, self.reported) = (0, now_ms, None);
        }
    }

    /// The mount to unmount now: the last mounted one.
    fn due_unmount(&self, now_ms: u64) -> Option<usize> {
        let due = self.closing && now_ms >= self.retry_ms;
        let there = |mount: &MountInfo| matches!(mount.state, MountState::Mounted { .. });
        self.info.iter().rposition(there).filter(|_| due)
    }

    /// Processes a report about an unmount.
    fn unmount_reported(&mut self, index: usize, report: Report, now_ms: u64, known: &Known) {
        let Some(directory) = known.mounts.get(index).map(|mount| &mount.directory) else { return };
        match report {
            Report::WaitingForDevice | Report::WaitingForKernel => {}
            Report::Done { took_ms, .. } => {
                log::info!("mount {directory}: unmounted in {}", Age(took_ms.into()));
                self.set(index, MountState::Waiting(MountWait::Gate), now_ms);
                (self.listed[index], self.reported) = (false, None);
            }
            Report::Failed(fault) => {
                self.retry_ms = now_ms + UNMOUNT_RETRY_MS;
                if self.reported != Some(fault) {
                    self.reported = Some(fault);
                    log::error!(
                        "mount {directory}: cannot unmount, it may be in use; `quorate umount {directory}` shows by \
                         whom; retrying every second"
                    );
                }
            }
        }
    }

    /// Processes a report about a mount.
    fn mount_reported(&mut self, index: usize, report: Report, now_ms: u64, known: &Known) {
        let Some(mount) = known.mounts.get(index) else { return };
        let Mount { device, directory, kind, .. } = mount;
        match report {
            Report::WaitingForDevice => self.set(index, MountState::Waiting(MountWait::Device), now_ms),
            Report::WaitingForKernel => {
                self.set(index, MountState::Mounting, now_ms);
                if self.reported.is_none() {
                    log::info!("mount {directory}: mounting {device} as {kind}");
                }
            }
            Report::Done { took_ms, listed } => {
                self.done(index, Some(took_ms), now_ms);
                self.listed[index] = listed;
                log::info!("mount {directory}: mounted in {}", Age(took_ms.into()));
            }
            Report::Failed(fault) => {
                self.set(index, MountState::Failed(fault), now_ms);
                let pause_ms = RETRY_MS.checked_shl(self.refusals).unwrap_or(RETRY_MS_MAX).min(RETRY_MS_MAX);
                self.retry_ms = now_ms + pause_ms;
                self.refusals = (self.refusals + 1).min(8);
                if self.reported != Some(fault) {
                    self.reported = Some(fault);
                    let trouble = Trouble { fault, kind, cluster: &known.cluster };
                    log::error!("mount {directory}: {device}: {trouble}; retrying every few seconds");
                }
            }
        }
    }

    /// Called after each read of the mount table. `there`: it contains the file system.
    fn table_read(&mut self, index: usize, there: bool, now_ms: u64, mount: &Mount) {
        let mounted = matches!(self.info[index].state, MountState::Mounted { .. });
        let directory = &mount.directory;
        match (mounted, there) {
            (true, false) if self.listed[index] => {
                log::warn!(
                    "mount {directory}: unmounted by another process; run `quorate mount {directory}` to mount it again"
                );
                let state = if self.by_hand { MountState::Waiting(MountWait::Hand) } else { MountState::Unmounted };
                self.set(index, state, now_ms);
            }
            (false, true) => {
                log::info!("mount {directory}: mounted by another process");
                self.done(index, None, now_ms);
            }
            _ => {}
        }
        self.listed[index] = there;
    }

    fn done(&mut self, index: usize, took_ms: Option<u32>, now_ms: u64) {
        self.set(index, MountState::Mounted { took_ms }, now_ms);
        (self.refusals, self.retry_ms, self.reported) = (0, 0, None);
    }

    fn set(&mut self, index: usize, state: MountState, now_ms: u64) {
        if let Some(info) = self.info.get_mut(index).filter(|info| info.state != state) {
            *info = MountInfo { state, since_ms: now_ms };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::build::Loopback;

    const DEVICE: MountState = MountState::Waiting(MountWait::Device);
    const TURN: MountState = MountState::Waiting(MountWait::Turn);

    fn known() -> Known {
        let plan = Loopback { name: "a", id: 1, nodes: 1, first_port: 1, key: [7; 32], data: "data.img", qdisk: None };
        let mut cluster = plan.cluster().unwrap();
        for directory in ["/storage", "/storage/logs"] {
            let kind = "gfs2".try_into().unwrap();
            let (device, directory) = ("lun:0".try_into().unwrap(), directory.try_into().unwrap());
            cluster.mounts.push(Mount { device, directory, kind, options: Default::default() }).unwrap();
        }
        Known::of(&cluster)
    }

    fn states(plan: &Plan) -> [MountState; 2] {
        [plan.info[0].state, plan.info[1].state]
    }

    #[test]
    fn mounts_follow_their_order_and_refusals_are_retried_later() {
        let (known, mut plan) = (known(), Plan::new(2, false, 0));
        assert_eq!(plan.due(1), None, "the gate is closed");
        plan.open(10);
        assert_eq!((plan.due(10), states(&plan)), (Some(0), [TURN, TURN]));
        let mut now_ms = 10;
        for pause_ms in [2_000, 4_000, 8_000, 16_000, 16_000] {
            plan.mount_reported(0, Report::WaitingForDevice, now_ms, &known);
            assert_eq!(states(&plan), [DEVICE, TURN]);
            plan.mount_reported(0, Report::WaitingForKernel, now_ms, &known);
            plan.mount_reported(0, Report::Failed(Fault::Kernel(19)), now_ms, &known);
            assert_eq!(plan.due(now_ms + pause_ms - 1), None);
            assert_eq!(plan.due(now_ms + pause_ms), Some(0), "the second mount must wait for the first");
            now_ms += pause_ms;
        }
        plan.mount_reported(0, Report::Done { took_ms: 7, listed: true }, now_ms, &known);
        assert_eq!(states(&plan), [MountState::Mounted { took_ms: Some(7) }, TURN]);
        assert_eq!(plan.due(now_ms), Some(1), "and without delay");
        plan.mount_reported(1, Report::Done { took_ms: 8, listed: true }, now_ms, &known);
        assert_eq!(plan.due(now_ms), None);
    }

    #[test]
    fn a_manual_unmount_is_not_undone() {
        let (known, mut plan) = (known(), Plan::new(2, false, 0));
        let see = |plan: &mut Plan, index: usize, there| plan.table_read(index, there, 50, &known.mounts[index]);
        plan.open(10);
        let done = |listed| Report::Done { took_ms: 7, listed };
        plan.mount_reported(0, done(false), 20, &known);
        see(&mut plan, 0, false);
        assert_eq!(
            states(&plan),
            [MountState::Mounted { took_ms: Some(7) }, TURN],
            "the mount table has another name for it"
        );
        plan.mount_reported(0, done(true), 20, &known);
        see(&mut plan, 0, false);
        assert_eq!((states(&plan), plan.due(60)), ([MountState::Unmounted, TURN], Some(1)));
        see(&mut plan, 0, true);
        see(&mut plan, 1, true);
        assert_eq!((states(&plan), plan.due(60)), ([MountState::Mounted { took_ms: None }; 2], None));
    }

    #[test]
    fn without_workload_mounts_are_only_observed() {
        let (known, mut plan) = (known(), Plan::new(2, true, 0));
        plan.open(10);
        assert_eq!((plan.due(10), states(&plan)), (None, [MountState::Waiting(MountWait::Hand); 2]));
        plan.table_read(0, true, 20, &known.mounts[0]);
        assert_eq!(plan.info[0], MountInfo { state: MountState::Mounted { took_ms: None }, since_ms: 20 });
        plan.table_read(0, false, 30, &known.mounts[0]);
        assert!(!plan.info[0].state.is_due());
    }
}

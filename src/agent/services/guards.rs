//! Starts the keeper of the guards, tells it what to guard, and takes its reports (see `crate::resource::guard`). Only
//! the agent's start waits for it.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, socketpair};
use rustix::process::Pid;

use crate::agent::workload::gate;
use crate::base::ServiceId;
use crate::base::guards::Flaws;
use crate::base::limits::SERVICES_MAX;
use crate::cluster::services::spec::ServiceSpec;
use crate::drv::os::{clock, process, program};
use crate::resource::guard::wishes::{Claims, Guarded, Phase, Status, Wishes};
use crate::resource::guard::{client, requests};

/// The least time between two starts of a keeper.
const RESTART_MS: u64 = 500;
/// Interval between rounds that nothing has asked for. A keeper that has ended none of so many is replaced.
const ROUND_EVERY_MS: u64 = 10_000;
const ROUNDS_MISSED_MAX: u8 = 3;
/// The agent's start waits this long for the first guards, and for the names that udev is still making. Its watchdog
/// runs already.
const FIRST_ROUND_MS: u64 = 6_000;
const UDEV_MS: u64 = 3_000;
/// Interval between rounds while it waits for udev.
const UDEV_EVERY: Duration = Duration::from_millis(50);

/// The agent's side of the keeper.
pub struct Guards {
    directory: PathBuf,
    wishes: Wishes,
    /// The keeper has these wishes.
    are_sent: bool,
    /// The connection to the keeper, while one runs.
    socket: Option<OwnedFd>,
    keeper: Option<Pid>,
    started_ms: Option<u64>,
    /// When to ask for the next round.
    round_ms: u64,
    rounds_missed: u8,
    /// Its last report; `None` until the present keeper has made one.
    status: Option<Status>,
    /// No keeper has looked yet for what the services of an earlier configuration have left on the root disk.
    may_have_leftovers: bool,
}

impl Guards {
    /// `records`: see `Wishes::records`.
    pub fn new(agent_socket: &Path, records: PathBuf, is_emulated: bool) -> Guards {
        Guards {
            directory: client::directory_of(agent_socket),
            wishes: Wishes { records, is_emulated, ..Wishes::default() },
            are_sent: false,
            socket: None,
            keeper: None,
            started_ms: None,
            round_ms: 0,
            rounds_missed: 0,
            status: None,
            may_have_leftovers: !is_emulated && !process::is_init(),
        }
    }

    /// The keeper's directory, if this service has devices.
    pub fn directory_for(&self, service: ServiceId) -> Option<PathBuf> {
        self.wishes.services.iter().any(|it| it.id == service).then(|| self.directory.clone())
    }

    /// Replaces all wishes but the released services.
    pub fn wish(&mut self, services: Vec<Guarded>, data: Vec<String>, withdrawn: Vec<String>, phase: Phase) {
        let wishes = &mut self.wishes;
        (wishes.services, wishes.data, wishes.withdrawn, wishes.phase) = (services, data, withdrawn, phase);
        self.ask_for_a_round();
    }

    fn ask_for_a_round(&mut self) {
        self.wishes.number += 1;
        self.are_sent = false;
    }

    /// Names the services whose guards the core has released.
    pub fn release(&mut self, services: impl Iterator<Item = ServiceId> + Clone) {
        if !services.clone().eq(self.wishes.released.iter().copied()) {
            self.wishes.released = services.collect();
            self.are_sent = false;
        }
    }

    /// Takes the keeper's reports, starts one if need be, and sends the wishes.
    pub fn turn(&mut self, now_ms: u64) {
        self.take_reports();
        self.keep_rounds_going(now_ms);
        let Wishes { services, phase, .. } = &self.wishes;
        let is_needed = !phase.has_left && (!services.is_empty() || (self.may_have_leftovers && phase.is_up));
        if self.socket.is_none() && is_needed && self.started_ms.is_none_or(|at_ms| now_ms >= at_ms + RESTART_MS) {
            self.started_ms = Some(now_ms);
            self.may_have_leftovers &= !phase.is_up;
            // The health tells of a failure, and the next turns try again.
            (self.socket, self.keeper) = self.start().ok().unzip();
            (self.round_ms, self.rounds_missed) = (now_ms + ROUND_EVERY_MS, 0);
            self.are_sent = false;
        }
        if let (Some(socket), false) = (&self.socket, self.are_sent) {
            self.are_sent = requests::send(socket.as_fd(), &self.wishes).is_ok();
        }
    }

    fn keep_rounds_going(&mut self, now_ms: u64) {
        if self.socket.is_none() || now_ms < self.round_ms {
            return;
        }
        self.round_ms = now_ms + ROUND_EVERY_MS;
        self.rounds_missed += 1;
        self.ask_for_a_round();
        if self.rounds_missed > ROUNDS_MISSED_MAX {
            // Its end of the socket is open, so the process id is still its own.
            self.keeper.take().into_iter().for_each(program::kill_group_of);
            (self.socket, self.status) = (None, None);
        }
    }

    fn take_reports(&mut self) {
        while let Some(socket) = &self.socket {
            match requests::receive(socket.as_fd(), RecvFlags::DONTWAIT) {
                Ok(Some(status)) => {
                    let before = self.status.replace(status).map(|it| it.number);
                    if before != self.status.as_ref().map(|it| it.number) {
                        self.rounds_missed = 0;
                    }
                }
                Ok(None) => return,
                Err(_) => (self.socket, self.status) = (None, None),
            }
        }
    }

    /// The loop reaps it like an orphan.
    fn start(&self) -> io::Result<(OwnedFd, Pid)> {
        let (socket, theirs) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        let mut command = gate::this_binary("child");
        // systemd spares a process with such a name when it leaves the initramfs.
        command.arg0("@quorate").args(["--", "guard-devices"]).arg(&self.directory).process_group(0);
        let keeper = process::spawn_with_priority(command.stdin(theirs).stdout(Stdio::null()).stderr(Stdio::null()))?;
        Ok((socket, Pid::from_child(&keeper)))
    }

    /// Rule X3: blocks until the devices that this machine has are guarded, or for as long as the start can wait.
    pub fn await_first_round(&mut self) {
        let begun_ms = clock::boottime_ms();
        loop {
            let now_ms = clock::boottime_ms();
            self.turn(now_ms);
            let awaits_udev = self.status.as_ref().is_some_and(|it| it.awaits_udev) && now_ms < begun_ms + UDEV_MS;
            if self.wishes.services.is_empty() || now_ms >= begun_ms + FIRST_ROUND_MS {
                return;
            }
            if self.has_answered() && !awaits_udev {
                return;
            }
            let woken = poll(self.descriptor().as_mut_slice(), Timespec::try_from(UDEV_EVERY).ok().as_ref());
            if woken == Ok(0) && self.has_answered() {
                self.ask_for_a_round();
            }
        }
    }

    fn has_answered(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.number == self.wishes.number)
    }

    /// True once no claim of the keeper is in the way of a shutdown, or of a command that restarts the agent.
    pub fn have_dropped_claims(&self) -> bool {
        self.socket.is_none() || (self.wishes.phase.claims != Claims::Kept && self.has_answered())
    }

    /// True if no keeper runs. That of a node that has left lifts its guards, and ends.
    pub fn have_ended(&self) -> bool {
        self.socket.is_none()
    }

    /// The flaws in the guards of each of these services.
    pub fn flaws(&self, services: &[ServiceSpec]) -> [Flaws; SERVICES_MAX] {
        std::array::from_fn(|index| services.get(index).map(|spec| self.flaws_of(spec.id)).unwrap_or_default())
    }

    fn flaws_of(&self, service: ServiceId) -> Flaws {
        let reported = self.status.iter().flat_map(|status| &status.services).find(|(id, _)| *id == service);
        let has_devices = self.wishes.services.iter().any(|it| it.id == service);
        let is_wanted = has_devices && !self.wishes.released.contains(&service) && !self.wishes.phase.has_left;
        let flaws = reported.map_or(Flaws { is_unguarded: true, ..Flaws::default() }, |(_, flaws)| *flaws);
        Flaws { is_unguarded: flaws.is_unguarded && is_wanted, ..flaws }
    }

    /// The condition of poll(2) for a report, or for the keeper's end.
    pub fn descriptor(&self) -> Option<PollFd<'_>> {
        self.socket.as_ref().map(|socket| PollFd::new(socket, PollFlags::IN))
    }
}

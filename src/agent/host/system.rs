//! Tracks whether the operating system can run services.

use std::fmt::Write;
use std::path::Path;

use crate::api::State;
use crate::cluster::event::System;
use crate::drv::os::{process, root};
use crate::resource::unit;
use crate::ui::reply::{Outcome, STOP_REFUSED, outcome};

/// Time that `system down` gives the cluster to record the stops, in addition to the time for the stops themselves.
const RECORD_MS: u64 = 10_000;

/// The state of the operating system, as far as its init has told the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Host {
    /// The agent was started early, and has not seen the real root yet.
    Initramfs,
    /// systemd will run `quorate system up`.
    Booting,
    /// It has done so, or there is no systemd.
    Up,
    /// `quorate system down` was run at this time.
    Down(u64),
}

impl Host {
    /// The state when the agent starts. `early`: it may be in the initramfs of a distribution.
    pub fn new(emulated: bool, early: bool) -> Host {
        if emulated || process::is_init() {
            Host::Up
        } else if unit::has_systemd() {
            Host::Booting
        } else if early {
            Host::Initramfs
        } else {
            Host::Up
        }
    }

    /// The state for the core.
    pub fn system(&mut self) -> System {
        if *self == Host::Initramfs && root::is_initramfs().is_ok_and(|inside| !inside) {
            // systemd may not be running yet.
            *self = if Path::new("/usr/lib/systemd/systemd").exists() { Host::Booting } else { Host::Up };
        }
        match self {
            Host::Initramfs | Host::Booting => System::Booting,
            Host::Up => System::Up,
            Host::Down(_) => System::ShuttingDown,
        }
    }

    /// Is the real root still to come? An initramfs can have a systemd of its own, and a real root can be a tmpfs.
    pub fn is_in_initramfs(self) -> bool {
        matches!(self, Host::Initramfs | Host::Booting) && root::is_initramfs().unwrap_or(false)
    }

    /// Carries out `system down`, which the client repeats while it is `Waiting`.
    pub fn down(&mut self, now_ms: u64, stopped: bool, is_refused: bool, stop_ms: u64, out: &mut dyn Write) -> Outcome {
        let since_ms = if let Host::Down(since_ms) = *self { since_ms } else { now_ms };
        *self = Host::Down(since_ms);
        if stopped {
            return Ok(State::Done);
        }
        let state = if now_ms - since_ms < stop_ms + RECORD_MS { State::Waiting } else { State::Failed };
        let why = if is_refused { STOP_REFUSED } else { "a service has not stopped; see `quorate service list`" };
        outcome(state, why, out)
    }
}

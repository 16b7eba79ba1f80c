//! Tracks whether the operating system can run services.

use std::fmt::{self, Write};
use std::path::Path;

use crate::api::Exit;
use crate::api::socket::head;
use crate::cluster::event::System;
use crate::drv::{process, root};
use crate::resource::unit;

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
            *self = if Path::new("/lib/systemd/systemd").exists() { Host::Booting } else { Host::Up };
        }
        match self {
            Host::Initramfs | Host::Booting => System::Booting,
            Host::Up => System::Up,
            Host::Down(_) => System::ShuttingDown,
        }
    }

    /// Carries out and answers `system up`.
    pub fn up(&mut self, out: &mut dyn Write) -> fmt::Result {
        *self = Host::Up;
        head(Exit::Ok, out)
    }

    /// Carries out and answers `system down`, which the client repeats while the answer is `No`.
    pub fn down(&mut self, now_ms: u64, stopped: bool, stop_ms: u64, out: &mut dyn Write) -> fmt::Result {
        let since_ms = if let Host::Down(since_ms) = *self { since_ms } else { now_ms };
        *self = Host::Down(since_ms);
        if stopped {
            return head(Exit::Ok, out);
        }
        head(if now_ms - since_ms < stop_ms + RECORD_MS { Exit::No } else { Exit::Timeout }, out)?;
        out.write_str("a service has not stopped; see `quorate services`\n")
    }
}

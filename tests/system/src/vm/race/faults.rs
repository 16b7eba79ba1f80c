//! The faults of the race, and their repair.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use quorate_lab::vm::lab::Lab;
use serde_json::json;

use crate::vm::transcript;

/// A little less than the pause that all stacks are to tolerate.
const STUTTER: Duration = Duration::from_millis(2800);

#[derive(Clone, Copy, PartialEq)]
pub enum Fault {
    /// Shows that no stack is faster only because it tolerates less.
    Stutter,
    Move,
    Pause,
    PowerLoss,
    Cable,
    ColdStart,
}

const FAULTS: [(&str, Fault); 6] = [
    ("stutter", Fault::Stutter),
    ("move", Fault::Move),
    ("pause", Fault::Pause),
    ("power-loss", Fault::PowerLoss),
    ("cable", Fault::Cable),
    ("cold-start", Fault::ColdStart),
];

/// The faults with these names, or all if there is no name.
pub fn choose(names: &[String]) -> Result<Vec<(&'static str, Fault)>> {
    let known = FAULTS.map(|(name, _)| name);
    if let Some(odd) = names.iter().find(|name| !known.contains(&name.as_str())) {
        bail!("the race has no fault `{odd}`; its faults are {}", known.join(", "));
    }
    Ok(FAULTS.into_iter().filter(|(name, _)| names.is_empty() || names.iter().any(|it| it == name)).collect())
}

impl Fault {
    /// Whether the node that it hits is to be fenced.
    pub fn has_victim(self) -> bool {
        matches!(self, Fault::Pause | Fault::PowerLoss | Fault::Cable)
    }

    /// Returns the time at which the fault began. A move returns when the old owner has stopped.
    pub fn inject(self, lab: &Lab, id: u8) -> Result<Instant> {
        let (node, since) = (lab.node(id)?, Instant::now());
        match self {
            Fault::Stutter => {
                node.pause()?;
                std::thread::sleep(STUTTER);
                node.resume()?;
            }
            Fault::Move => {
                transcript::run_on(lab, [id].into_iter(), &format!("race move node{}", id % 3 + 1), |_| ())?;
            }
            Fault::Pause => node.pause()?,
            Fault::PowerLoss => node.kill(),
            Fault::Cable => {
                node.set_link(false)?;
                // A victim that booted after its reset would take the host's processors from the takeover.
                node.qmp("set-action", json!({"reboot": "shutdown", "shutdown": "pause"}))?;
            }
            Fault::ColdStart => {
                lab.nodes().for_each(|(_, node)| node.kill());
                lab.boot_nodes()?;
            }
        }
        Ok(since)
    }

    /// fence_scsi leaves the restart of its victim to the administrator, so all stacks get that help.
    pub fn repair(self, lab: &Lab, id: u8) -> Result<()> {
        if !self.has_victim() {
            return Ok(());
        }
        lab.node(id)?.kill();
        lab.node(id)?.boot()
    }
}

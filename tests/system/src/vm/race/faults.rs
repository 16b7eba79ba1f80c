//! The faults of the race, and their repair.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use quorate_lab::vm::lab::{Lab, Which};
use quorate_lab::vm::node::Node;
use quorate_lab::vm::relay::Path;
use serde_json::json;

use super::stack::Load;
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
    /// The path to the target goes silent.
    Storage,
}

const FAULTS: [(&str, Fault); 7] = [
    ("stutter", Fault::Stutter),
    ("move", Fault::Move),
    ("pause", Fault::Pause),
    ("power-loss", Fault::PowerLoss),
    ("cable", Fault::Cable),
    ("cold-start", Fault::ColdStart),
    ("storage", Fault::Storage),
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
        matches!(self, Fault::Pause | Fault::PowerLoss | Fault::Cable | Fault::Storage)
    }

    /// Whether the race plays it under this load.
    pub fn suits(self, load: Load) -> bool {
        match self {
            Fault::PowerLoss => true,
            Fault::Storage => load == Load::Gfs2,
            _ => load == Load::Web,
        }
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
                keep_down(node)?;
            }
            Fault::Storage => {
                lab.set_path(&[id], Which::Data, Path::Unplugged)?;
                keep_down(node)?;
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
        // Nothing that the path has held may reach the target.
        lab.set_path(&[id], Which::Data, Path::Cut)?;
        lab.set_path(&[id], Which::Data, Path::Good)?;
        lab.node(id)?.boot()
    }
}

/// A victim that booted after its reset would take the host's processors from the takeover.
fn keep_down(node: &Node) -> Result<()> {
    node.qmp("set-action", json!({"reboot": "shutdown", "shutdown": "pause"})).map(drop)
}

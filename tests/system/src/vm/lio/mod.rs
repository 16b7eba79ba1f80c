//! Faults that are particular to LIO, most of them with three nodes.

pub mod evidence;
pub mod fence_time;
pub mod queued;
pub mod restart;
mod victim;

use anyhow::{Result, ensure};
use quorate::config::{TIMING, Timing};
use quorate_lab::config::Config;
use quorate_lab::vm::lab::{Lab, Which};
use quorate_lab::vm::relay::Path;
use quorate_lab::vm::target::Kind;

use super::Run;

const NODES: u8 = 3;
const DISKS: [Which; 2] = [Which::Data, Which::Qdisk];

/// Changes the state of these nodes' paths to both disks.
fn set_paths(lab: &Lab, nodes: &[u8], path: Path) -> Result<()> {
    DISKS.iter().try_for_each(|disk| lab.set_path(nodes, *disk, path))
}

/// The configuration has the shipped timing, so that the figures are those that a user would see. It only waits longer
/// for emulated nodes to boot.
fn config(run: &Run) -> Result<Config> {
    config_of(run, NODES)
}

fn config_of(run: &Run, nodes: u8) -> Result<Config> {
    ensure!(run.target == Kind::Lio, "this scenario is about LIO; leave out --target");
    let config = Config::for_lab_with("five-node", &Timing { join_wait_ms: 15_000, ..TIMING })?.first_nodes(nodes);
    Ok(config.with_queued_writes_ms(run.queued_writes_ms))
}

//! Services that fail over between two nodes, as a client outside the cluster sees them.

mod fault;
pub mod postgres;
pub mod short;
mod stage;
pub mod web;

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use anyhow::Result;
use quorate_lab::config::Config;
use quorate_lab::story::Story;
use quorate_lab::vm::distro::Tree;
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::watch::Watch;
use xtask::board::Board;
use xtask::paths::RunDir;

use super::Run;

const BOARD: &str = "debian";
/// The cluster of all runs with Debian.
const CONFIG: &str = "two-node-web";
const NODES: [u8; 2] = [1, 2];
/// The address that moves with the service.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 50);
const DATA_BYTES: u64 = 512 << 20;
/// The timeout for a takeover, a boot or a command, under emulation on a busy host.
const DONE_WITHIN: Duration = Duration::from_secs(240);

/// The node that is not this one.
fn other(id: u8) -> u8 {
    3 - id
}

/// Boots two nodes with a Debian that `install` has adapted. The scenario gets the way to the service's TCP port.
fn on_debian(
    run: &Run,
    story: &mut Story,
    config: Config,
    port: u16,
    install: impl FnOnce(&Tree, &Config, &Board) -> Result<()>,
    scenario: impl FnOnce(&mut Story, Watch<'_>, SocketAddr) -> Result<()>,
) -> Result<()> {
    let (config, given_up) = run.target.suit(config);
    given_up.iter().for_each(|what| println!("with {what}"));
    let (cluster, files) = (config.cluster()?, RunDir::create()?);
    let installed = story.step("install Debian", |_| {
        let tree = Tree::with_servers(&files)?;
        install(&tree, &config, &Board::for_qemu(BOARD)?)?;
        tree.into_disk(&files).map(Some)
    })?;
    let options = LabOptions { board: BOARD.into(), data_bytes: DATA_BYTES, installed, ..run.options(2, Some(config)) };
    play(run, Lab::start(&options)?, port, |lab, entrance| scenario(story, Watch::new(lab, cluster), entrance))
}

fn play(run: &Run, mut lab: Lab, port: u16, scenario: impl FnOnce(&Lab, SocketAddr) -> Result<()>) -> Result<()> {
    let gateway = lab.gateway([SocketAddrV4::new(ADDRESS, port)])?;
    let done = lab.run(|lab| scenario(lab, gateway.entrances[0]));
    println!("the service is at {}", gateway.entrances[0]);
    run.finish(&mut lab, done)
}

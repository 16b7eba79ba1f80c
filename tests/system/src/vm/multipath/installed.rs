//! Two nodes with Debian and multipathd as it is installed. As on Fibre Channel, both paths exist in the initramfs
//! already, where there is no map. `steps.txt` has the commands.

use anyhow::Result;
use quorate_lab::config::Config;
use quorate_lab::story::Story;
use quorate_lab::vm::distro::Tree;
use quorate_lab::vm::lab::{Lab, LabOptions};
use xtask::board::Board;
use xtask::paths::RunDir;

use crate::vm::{Run, transcript};

const BOARD: &str = "debian";
/// Systems that boot under emulation are paused for seconds.
const TIMING: &str = "[timing]\nmax_pause_ms = 8800\nheartbeat_ms = 200\njoin_wait_ms = 15000\n";
const ALIAS: &str = "multipaths {
    multipath {
        wwid  36001405aedaa00000000000000000000
        alias shared
    }
}
";

pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let config = Config::load_with_services("two-node", TIMING)?.with_data_device("/dev/mapper/shared");
    let files = RunDir::create()?;
    let installed = Some(story.step("install Debian and the package", |_| {
        let tree =
            Tree::with_second_shell(&run.suite, "multipath", &transcript::installing("multipath-tools"), &files)?;
        tree.add_file("etc/multipath.conf", 0o644, ALIAS)?;
        tree.add_agent(&config, &Board::for_qemu(BOARD)?)?;
        tree.into_disk(&files)
    })?);
    let options = run.options(2, Some(config.clone()));
    let lab = Lab::prepare(&LabOptions { board: BOARD.into(), two_paths: true, installed, ..options })?;
    lab.format_qdisk(&config)?;
    transcript::run(run, story, lab, include_str!("steps.txt"))
}

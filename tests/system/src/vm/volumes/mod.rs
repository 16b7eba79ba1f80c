//! Three nodes with Debian share a volume group, with GFS2 and OCFS2 on it, and do everyday work through faults.
//! `steps.txt` has the commands.

use anyhow::Result;
use quorate_lab::config::Config;
use quorate_lab::story::Story;
use quorate_lab::vm::distro::{Installed, Tree};
use quorate_lab::vm::lab::{Lab, LabOptions};
use xtask::board::Board;
use xtask::paths::RunDir;

use super::{Run, transcript};

const BOARD: &str = "debian";
const DATA_BYTES: u64 = 512 << 20;
/// Three busy systems under emulation are paused for seconds.
const MORE_CONFIG: &str = r#"
[timing]
heartbeat_ms = 1000
max_pause_ms = 10000
disk_interval_ms = 3000
io_timeout_ms = 30000
fence_timeout_ms = 60000
join_wait_ms = 19000

[[mount]]
device = "/dev/shared/mail"
directory = "/mail"
type = "ocfs2"
"#;

pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let config = run.target.suit(Config::load_with_services("three-node-no-qdisk", MORE_CONFIG)?).0;
    let files = RunDir::create()?;
    let installed = Some(story.step("install Debian and the package", |_| install(&run.suite, &config, &files))?);
    let options = run.options(3, Some(config));
    let lab = Lab::prepare(&LabOptions { board: BOARD.into(), data_bytes: DATA_BYTES, installed, ..options })?;
    transcript::run(run, story, lab, include_str!("steps.txt"))
}

fn install(suite: &str, config: &Config, files: &RunDir) -> Result<Installed> {
    let tree = Tree::with_second_shell(
        suite,
        "volumes",
        &transcript::installing("lvm2-lockd ocfs2-tools quota sqlite3"),
        files,
    )?;
    tree.add_file("usr/local/bin/work", 0o755, include_str!("work.py"))?;
    tree.add_agent(config, &Board::for_qemu(BOARD)?)?;
    tree.into_disk(files)
}

//! Three nodes with Debian share a volume group, with GFS2 and OCFS2 on it, and do everyday work through faults.
//! `steps.txt` has the commands.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;

use super::Run;
use super::shell;
use super::story::Story;
use crate::board::Board;
use crate::config::Config;
use crate::distro::{Installed, Tree};
use crate::lab::{Lab, LabOptions};
use crate::paths::{self, RunDir};

const BOARD: &str = "debian";
const FOLDER: &str = "xtask/src/scenario/volumes";
const DATA_BYTES: u64 = 512 << 20;
/// The timeout for one line, which may include a boot.
const DONE_WITHIN: Duration = Duration::from_secs(600);
/// Three busy systems under emulation stand still for seconds.
const MORE_CONFIG: &str = r#"
[timing]
heartbeat_ms = 1000
suspect = 12
disk_interval_ms = 3000
io_timeout_ms = 30000
fence_timeout_ms = 60000
join_wait_ms = 15000

[[mount]]
device = "/dev/shared/mail"
directory = "/mail"
type = "ocfs2"
"#;

pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let config = Config::load_with_services("three-node-no-qdisk", MORE_CONFIG)?.suited_to(run.target).0;
    let files = RunDir::create()?;
    let installed = Some(story.step("install Debian and the package", |_| install(&config, &files))?);
    let options = run.options(3, Some(config));
    let mut lab = Lab::prepare(&LabOptions { board: BOARD.into(), data_bytes: DATA_BYTES, installed, ..options })?;
    let done = lab.run(|lab| {
        read("steps.txt")?.split("\n== ").skip(1).try_for_each(|step| {
            let mut lines = step.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
            story.step(lines.next().unwrap_or_default(), |story| lines.try_for_each(|line| play(story, lab, line)))
        })
    });
    println!("consoles and disks: {}", lab.files().display());
    if run.keep {
        if let Err(error) = &done {
            println!("{error:#}");
        }
        crate::control::serve(&mut lab)?;
    }
    done
}

fn read(name: &str) -> Result<String> {
    Ok(fs::read_to_string(paths::workspace().join(FOLDER).join(name))?)
}

fn install(config: &Config, files: &RunDir) -> Result<Installed> {
    let tree = Tree::with_second_shell("volumes", &read("packages.sh")?, files)?;
    tree.add_file("usr/local/bin/work", 0o755, read("work.py")?)?;
    tree.add_agent(config, &Board::for_qemu(BOARD)?)?;
    tree.into_disk(files)
}

fn play(story: &Story, lab: &Lab, line: &str) -> Result<()> {
    let (nodes, rest) = line.split_at(line.find(|c: char| !c.is_ascii_digit()).unwrap_or(0));
    let (how, command) =
        rest.split_once(' ').filter(|_| !nodes.is_empty()).with_context(|| format!("bad line `{line}`"))?;
    let mut ids = nodes.bytes().map(|digit| digit - b'0');
    story.did(format_args!("node{line}"));
    match (how, command) {
        (":", "boot") => ids.try_for_each(|id| lab.node(id)?.boot()),
        (":", "kill") => ids.try_for_each(|id| lab.node(id).map(|node| node.kill())),
        (":", "pause") => ids.try_for_each(|id| lab.node(id)?.pause()),
        (":", "resume") => ids.try_for_each(|id| lab.node(id)?.resume()),
        ("?", _) => ids.try_for_each(|id| shell::wait_for(&shell::socket(lab, id), command, DONE_WITHIN)),
        ("#", _) => run_on(story, lab, ids, command),
        _ => bail!("bad line `{line}`"),
    }
}

/// Runs a command on these nodes at the same time. It must succeed on all.
fn run_on(story: &Story, lab: &Lab, ids: impl Iterator<Item = u8>, command: &str) -> Result<()> {
    std::thread::scope(|scope| {
        let start = |id| {
            let socket = shell::socket(lab, id);
            (id, scope.spawn(move || shell::run(&socket, command, DONE_WITHIN)))
        };
        for (id, thread) in ids.map(start).collect::<Vec<_>>() {
            let (succeeded, said) = thread.join().expect("a shell does not panic")?;
            story.saw(said);
            ensure!(succeeded, "`{command}` failed on node {id}");
        }
        Ok(())
    })
}

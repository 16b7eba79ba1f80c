//! Tests `demo --play` through pipes.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use xtask::build;

/// Typed lines, and the beginnings of lines that must follow them.
const SCRIPT: [(&str, &[&str]); 6] = [
    ("kill 5\nwait", &["my-vm5 is switched off", "* ", "Members: 1, 2, 3, 4."]),
    ("cut 3\nwait", &["my-vm3 has reset itself", "Members: 1, 2, 4."]),
    ("heal\nstart 3 my-vm5\nwait", &["Members: 1, 2, 3, 4, 5."]),
    ("pause 1\nwait", &["This is now the console of my-vm2", "Members: 2, 3, 4, 5."]),
    ("resume 1\nwait", &["my-vm1 has reset itself"]),
    ("node 4\nnodes", &["my-vm4> nodes", "  4 my-vm4"]),
];

/// Plays the script, and then interrupts a second demo.
pub fn run() -> Result<()> {
    let shown = play(Some(&SCRIPT.map(|(typed, _)| format!("{typed}\n")).concat()))?;
    let mut lines = shown.lines();
    for (typed, expected) in SCRIPT {
        for start in expected {
            ensure!(lines.any(|line| line.starts_with(start)), "no line begins with {start:?} after {typed:?}");
        }
    }
    ensure!(!shown.contains(['\r', '\x1b']), "the output to a pipe has control characters");
    play(None).map(drop)
}

/// Types a script or, without one, sends SIGINT. Checks that the demo cleans up, and returns its output.
fn play(script: Option<&str>) -> Result<String> {
    let mut demo = build::lab_program("quorate-lab")?;
    let mut demo = demo.args(["demo", "--play"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut output = BufReader::new(demo.stdout.take().context("no pipe from the demo")?);
    let mut shown = String::new();
    while !shown.contains("Try `status`") && output.read_line(&mut shown)? > 0 {}
    match script {
        Some(script) => demo.stdin.take().context("no pipe to the demo")?.write_all(script.as_bytes())?,
        None => kill_process(Pid::from_child(&demo), Signal::INT)?,
    }
    output.read_to_string(&mut shown)?;
    print!("{shown}");
    let status = demo.wait()?;
    ensure!(status.success(), "the demo ended with {status}");
    let files =
        shown.lines().find_map(|line| line.strip_prefix("Files: ")).context("the demo did not name its files")?;
    ensure!(!Path::new(files).exists(), "the demo left {files} behind");
    Ok(shown)
}

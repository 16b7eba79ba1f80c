//! Plays a file of commands on nodes with Debian.
//!
//! `== ` begins a step and `#` a comment. Any other line begins with the ids of its nodes, and goes on with:
//!
//! - `#` and a shell command, which must succeed on all of them;
//! - `=` and one that must also print the same on all;
//! - `?` and a shell command that is repeated until it succeeds;
//! - `>` and a text that their consoles must have shown since the transcript began;
//! - `:` and an action of the hypervisor, or `reboot`, which returns when the shell is back.
//!
//! `0#` runs a command on the machine of the target, and `0:` one of `cargo xtask vm ctl`.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_lab::story::Story;
use quorate_lab::vm::lab::{Lab, Which};
use quorate_lab::vm::{console, control, shell};

use super::Run;

/// The timeout for one line, which may include a boot, or a whole `quorate setup`.
const DONE_WITHIN: Duration = Duration::from_secs(900);

/// The script that adds these packages to the smallest system.
pub fn installing(packages: &str) -> String {
    format!("packages='{packages}'\n{}", include_str!("packages.sh"))
}

/// Stops at the first line that fails.
pub fn run(run: &Run, story: &mut Story, mut lab: Lab, text: &str) -> Result<()> {
    let done = lab.run(|lab| steps(story, lab, text));
    run.finish(&mut lab, done)
}

/// Plays a transcript in a lab that goes on afterwards.
pub fn steps(story: &mut Story, lab: &Lab, text: &str) -> Result<()> {
    let marks: Vec<u64> = (1..=u8::MAX).map_while(|id| Some(lab.node(id).ok()?.console().length())).collect();
    text.split("\n== ").skip(1).try_for_each(|step| {
        let mut lines = step.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        story.step(lines.next().unwrap_or_default(), |story| lines.try_for_each(|line| play(story, lab, &marks, line)))
    })
}

/// `marks`: the length of each console's log when the transcript began.
fn play(story: &Story, lab: &Lab, marks: &[u64], line: &str) -> Result<()> {
    let (nodes, rest) = line.split_at(line.find(|c: char| !c.is_ascii_digit()).unwrap_or(0));
    let (how, command) =
        rest.split_once(' ').filter(|_| !nodes.is_empty()).with_context(|| format!("bad line `{line}`"))?;
    let mut ids = nodes.bytes().map(|digit| digit - b'0');
    story.did(format_args!("node{line}"));
    match (how, command) {
        (":", _) if nodes == "0" => control::obey(lab, &command.split(' ').collect::<Vec<_>>()).map(drop),
        (":", "boot") => ids.try_for_each(|id| lab.node(id)?.boot()),
        (":", "kill") => ids.try_for_each(|id| lab.node(id).map(|node| node.kill())),
        (":", "pause") => ids.try_for_each(|id| lab.node(id)?.pause()),
        (":", "resume") => ids.try_for_each(|id| lab.node(id)?.resume()),
        (":", "reboot") => reboot(story, lab, ids),
        (":", "cut" | "mend") => ids.try_for_each(|id| lab.node(id)?.set_link(command == "mend")),
        (":", "unplug") => ids.try_for_each(|id| lab.unplug_disk(id, Which::Data)),
        (":", "plug") => ids.try_for_each(|id| lab.plug_disk(id, Which::Data)),
        (">", _) => ids.try_for_each(|id| {
            let printed = console::text(&lab.node(id)?.console().since(marks[usize::from(id) - 1])?);
            let found = printed.lines().find(|line| line.contains(command));
            found.map(|line| story.saw(line)).with_context(|| format!("node {id} has not printed `{command}`"))
        }),
        ("?", _) => wait_on(lab, ids, command),
        ("#", _) if nodes == "0" => lab.lio()?.shell(command),
        ("#", _) => run_on(lab, ids, command, |printed| story.saw(printed)).map(drop),
        ("=", _) => {
            let printed = run_on(lab, ids, command, |printed| story.saw(printed))?;
            ensure!(printed.iter().all(|text| *text == printed[0]), "`{command}` differs between the nodes");
            Ok(())
        }
        _ => bail!("bad line `{line}`"),
    }
}

/// Reboots these nodes, and waits until their shells are back.
pub fn reboot(story: &Story, lab: &Lab, ids: impl Iterator<Item = u8> + Clone) -> Result<()> {
    // The delay lets the shell answer first.
    let command = "touch /run/old-boot; systemd-run -q --on-active=1 --timer-property=AccuracySec=1ms systemctl reboot";
    run_on(lab, ids.clone(), command, |printed| story.saw(printed))?;
    wait_on(lab, ids, "[ ! -e /run/old-boot ]")
}

/// Repeats a command on these nodes at the same time, until it has succeeded on each.
pub fn wait_on(lab: &Lab, ids: impl Iterator<Item = u8>, command: &str) -> Result<()> {
    std::thread::scope(|scope| {
        let start = |id| {
            let socket = shell::socket(lab, id);
            scope.spawn(move || shell::wait_for(&socket, command, DONE_WITHIN))
        };
        let threads: Vec<_> = ids.map(start).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("a shell does not panic"))
    })
}

/// Runs a command on these nodes at the same time. It must succeed on all. Returns their outputs.
pub fn run_on(lab: &Lab, ids: impl Iterator<Item = u8>, command: &str, show: impl Fn(&str)) -> Result<Vec<String>> {
    std::thread::scope(|scope| {
        let start = |id| {
            let socket = shell::socket(lab, id);
            (id, scope.spawn(move || shell::run(&socket, command, DONE_WITHIN)))
        };
        let mut outputs = Vec::new();
        for (id, thread) in ids.map(start).collect::<Vec<_>>() {
            let (succeeded, printed) = thread.join().expect("a shell does not panic")?;
            show(&printed);
            ensure!(succeeded, "`{command}` failed on node {id}: {}", printed.lines().last().unwrap_or_default());
            outputs.push(printed);
        }
        Ok(outputs)
    })
}

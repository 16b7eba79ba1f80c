//! Carries out the steps of a plan.

use std::time::{Duration, Instant};

use super::hosts::Hosts;
use super::outages;
use super::plan::Goal;
use super::report::Report;
use super::source::SOURCE;
use super::step::{Action, Plan, Problem, Step};
use super::storage::Storage;
use crate::cli::disk::check_disk;
use crate::cli::tasks;

const STEP_TIMEOUT_S: u64 = 1800;
const REBOOT_TIMEOUT: Duration = Duration::from_secs(900);
/// The number of last lines of a failed command that are shown.
const COMPLAINT_LINES: usize = 8;

/// Runs the steps in order, up to the first that fails.
pub(super) fn steps(steps: &[Step], hosts: &Hosts, goal: &mut Goal, report: &Report) -> Result<(), String> {
    let last_format = steps.iter().rposition(Step::formats);
    for (at, step) in steps.iter().enumerate() {
        report.step(steps, at, "running");
        let mut done = match &step.action {
            Action::CheckDisk(disk) => test_disk(disk, hosts, goal, report),
            Action::Format(_) => expect_format(Some(step), hosts, goal).and_then(|()| commands(step, hosts, goal)),
            Action::Reboot => {
                commands(step, hosts, goal).and_then(|()| await_reboot(step.commands[0].0, hosts, report))
            }
            Action::LengthenTimeouts if let Some(text) = outages::why_not_to_wait(&*goal.source.cluster()?) => {
                report.problem(&Problem { fatal: false, text });
                Ok(())
            }
            _ => commands(step, hosts, goal),
        };
        // Blank copies of a disk look like one shared disk until one of them is written to.
        if last_format == Some(at) {
            done = done.and_then(|()| expect_format(None, hosts, goal));
        }
        report.step(steps, at, if done.is_ok() { "done" } else { "failed" });
        done?;
    }
    Ok(())
}

fn commands(step: &Step, hosts: &Hosts, goal: &Goal) -> Result<(), String> {
    // Half a file system would look like unknown data to the next run, so formatting outlives this process.
    let trap = if step.formats() { "trap '' HUP INT PIPE; " } else { "" };
    let input = match &step.action {
        Action::Send(path) => std::fs::read(path).map_err(|error| format!("{path}: {error}"))?,
        Action::SendSource => goal.source.0.clone().into_bytes(),
        Action::SendOwnSource => goal.own_source.as_ref().unwrap_or(&goal.source).0.clone().into_bytes(),
        _ => Vec::new(),
    };
    let outcomes = tasks::all(step.commands.iter().map(async |(at, command)| {
        let script = format!("{trap}set -e; umask 022; exec >&2; export DEBIAN_FRONTEND=noninteractive\n{command}");
        hosts.links[*at].run_with(&script, &input, STEP_TIMEOUT_S).await
    }));
    let mut failures = Vec::new();
    for ((at, _), outcome) in step.commands.iter().zip(outcomes) {
        let Err(why) = outcome else { continue };
        let lines: Vec<&str> = why.lines().collect();
        // They may fill 80 columns already, so they are not indented.
        let last = lines[lines.len().saturating_sub(COMPLAINT_LINES)..].join("\n");
        failures.push(format!("\"{}\" failed on {}:\n{last}", step.text, hosts.surveys[*at].name()));
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

/// Plans the disks again from their present state, and checks that `expected` is the next step that overwrites one.
/// Hours may have passed at the question, and another machine may have used the disk since.
fn expect_format(expected: Option<&Step>, hosts: &Hosts, goal: &Goal) -> Result<(), String> {
    let (machines, mut plan) = (hosts.disks_now()?, Plan::default());
    Storage { machines: &machines, choices: &goal.choices, nodes: machines.len(), is_new: false }.plan(&mut plan);
    match plan.problems.into_iter().rfind(|problem| problem.fatal) {
        Some(problem) => Err(problem.text),
        None if plan.steps.iter().find(|step| step.formats()) == expected => Ok(()),
        None => Err("The disks are not as the plan expects. Make sure that nobody else works on them.".into()),
    }
}

/// Tests the reservations, and puts the settings that the disk needs into a new configuration.
fn test_disk(disk: &str, hosts: &Hosts, goal: &mut Goal, report: &Report) -> Result<(), String> {
    let result = check_disk::check(disk, &hosts.links[1], false).map_err(|(_, why)| why)?;
    let verdict = result.verdict();
    if !result.usable() {
        return Err(format!(
            "{verdict} Use another disk, or see `quorate check-disk {disk} --with {}` for the [fencing] that this one \
             allows. `quorate config new` writes a file to put that in.",
            hosts.links[1].name()
        ));
    }
    let mut table = String::new();
    for (setting, reason) in result.settings() {
        if goal.source.0.lines().any(|line| line.trim_start().starts_with(setting)) {
            continue;
        }
        let text = format!("This disk needs {setting} ({reason}).");
        if !goal.is_new {
            return Err(format!("{text} Write that under [fencing] in {SOURCE}."));
        }
        table += &format!("{setting} # {reason}\n");
        report.problem(&Problem { fatal: false, text: format!("{text} It is now in the configuration.") });
    }
    if !table.is_empty() {
        goal.source.0 += &format!("\n# As found by `quorate check-disk`.\n[fencing]\n{table}");
    }
    Ok(())
}

/// Waits until another machine has booted and its agent answers. It may lack quorum until the next one has booted too.
fn await_reboot(at: usize, hosts: &Hosts, report: &Report) -> Result<(), String> {
    if at == 0 {
        return Ok(());
    }
    let (link, machine, start) = (&hosts.links[at], &hosts.surveys[at], Instant::now());
    report.print(&format!("    waiting for {}", machine.name()));
    let script = "quorate stats >/dev/null && cat /proc/sys/kernel/random/boot_id";
    loop {
        let login = smol::block_on(link.log_in()).map_err(String::from);
        let why = match login.and_then(|_| smol::block_on(link.run(script, 60))) {
            Ok(boot) if !boot.contains(machine.one("boot")) => return Ok(()),
            Ok(_) => "It has not gone down.".into(),
            Err(why) => why,
        };
        if start.elapsed() > REBOOT_TIMEOUT {
            return Err(format!("{} is not back with a running agent. Look at its console. {why}", machine.name()));
        }
        std::thread::sleep(Duration::from_secs(3));
    }
}

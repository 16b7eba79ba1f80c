//! Carries out the steps of a plan.

use std::time::{Duration, Instant};

use super::disk_test::check::check;
use super::disk_test::trials::Evidence;
use super::report::Report;
use super::rolling::{Round, Task};
use crate::admin::change::outcome::{self, Aftermath, Outcome};
use crate::admin::change::texts::Parcel;
use crate::admin::machines::hosts::Hosts;
use crate::admin::machines::step::{Action, Plan, Problem, Step};
use crate::admin::machines::survey::Survey;
use crate::admin::machines::{lock, package, tasks};
use crate::admin::prepare::goal::Goal;
use crate::admin::prepare::storage::Storage;
use crate::admin::prepare::volumes::{self, NewFileSystem, Volumes};
use crate::admin::prepare::{disk_tests, outages};
use crate::admin::text::source::SOURCE;
use crate::config::Cluster;

const STEP_TIMEOUT_S: u64 = 1800;
/// A year.
const NO_LIMIT_S: u64 = 365 * 86_400;
/// The interval of the lines that say that a step still runs.
const PROGRESS: Duration = Duration::from_secs(10);
const REBOOT_TIMEOUT: Duration = Duration::from_secs(900);
/// The number of last lines of a failed command that are shown.
const COMPLAINT_LINES: usize = 8;

/// Runs the steps in order, up to the first that fails. The error has its index.
pub(crate) fn steps(steps: &[Step], hosts: &Hosts, goal: &mut Goal, report: &Report) -> Result<(), (usize, String)> {
    let last_format = steps.iter().rposition(Step::formats);
    for (at, step) in steps.iter().enumerate() {
        report.step(steps, at, "running");
        let mut done = one(step, hosts, goal, report);
        // Blank copies of a disk look like one shared disk until one of them is written to.
        if last_format == Some(at) {
            done = done.and_then(|()| expect_format(None, hosts, goal));
        }
        report.step(steps, at, if done.is_ok() { "done" } else { "failed" });
        done.map_err(|why| (at, why))?;
    }
    Ok(())
}

/// After a change has failed, gives the machines the configuration that is active now, and nothing else.
pub(crate) fn tidy_up(undo: &[Step], hosts: &Hosts, wanted: &mut Goal, report: &Report) -> Result<Outcome, String> {
    let Aftermath { outcome, mut goal, plan } = outcome::examine(hosts, wanted)?;
    if matches!(outcome, Outcome::Unwell | Outcome::TakenBack) {
        wanted.settled_version = goal.cluster.as_ref().map(|active| active.version);
    }
    let undo = if outcome == Outcome::Refused { undo } else { &[] };
    for step in undo.iter().chain(&plan.steps) {
        report.progress(&step.text);
        one(step, hosts, &mut goal, report)?;
    }
    Ok(outcome)
}

fn one(step: &Step, hosts: &Hosts, goal: &mut Goal, report: &Report) -> Result<(), String> {
    let run = |goal: &Goal| commands(step, hosts, goal, report).map(drop);
    match &step.action {
        Action::CheckDisk { disk, is_blank } => test_disk(disk, *is_blank, hosts, goal, report),
        Action::Format(_) => expect_format(Some(step), hosts, goal).and_then(|()| run(goal)),
        Action::Reboot => run(goal).and_then(|()| await_reboot(step.commands[0].0, hosts, report)),
        Action::LengthenTimeouts if let Some(text) = outages::why_not_to_wait(&*goal.source.cluster()?) => {
            report.problem(&Problem { fatal: false, text });
            Ok(())
        }
        Action::Propose => {
            run(goal)?;
            goal.settled_version = goal.cluster.as_ref().map(|cluster| cluster.version);
            Ok(())
        }
        Action::Watch => watch(step, hosts, report),
        Action::Compare => compare(step, &commands(step, hosts, goal, report)?, &hosts.surveys),
        Action::Restart => restarts(step, hosts, goal)?.run(report).map_err(|(_, why)| why),
        Action::CreateFileSystem => create_file_system(hosts, goal, report),
        _ => run(goal),
    }
}

/// Returns the standard output of each command. It is empty unless the step compares.
fn commands(step: &Step, hosts: &Hosts, goal: &Goal, report: &Report) -> Result<Vec<String>, String> {
    let input = match &step.action {
        Action::Send(path) => package::read(path)?,
        Action::SendSource => goal.source.0.clone().into_bytes(),
        Action::SendParcel => Parcel::of(goal)?.to_json().into_bytes(),
        Action::Examine | Action::Propose => goal.compiled()?,
        _ => Vec::new(),
    };
    let reported = std::cell::Cell::new(Instant::now());
    let outcomes = tasks::all(step.commands.iter().map(async |(at, command)| {
        let script = lock::with_whole_input(script_of(step, command), input.len());
        smol::future::or(hosts.links[*at].run_with(&script, &input, STEP_TIMEOUT_S), async {
            loop {
                smol::Timer::after(PROGRESS).await;
                if reported.get().elapsed() >= PROGRESS {
                    reported.set(Instant::now());
                    report.progress(&format!("still working on {}", hosts.surveys[*at].name()));
                }
            }
        })
        .await
    }));
    let (mut outputs, mut failures) = (Vec::new(), Vec::new());
    for ((at, _), outcome) in step.commands.iter().zip(outcomes) {
        match outcome {
            Ok(output) => outputs.push(output),
            Err(why) => failures.push(complaint(step, &hosts.surveys[*at], &why)),
        }
    }
    if failures.is_empty() { Ok(outputs) } else { Err(failures.join("\n")) }
}

fn script_of(step: &Step, command: &str) -> String {
    let output = if matches!(step.action, Action::Compare | Action::Watch) { "" } else { "exec >&2; " };
    // Half a file system would look like unknown data to the next run, so formatting outlives this process.
    let finishes = step.formats() || matches!(step.action, Action::Finish | Action::Watch);
    lock::as_step(&format!("set -e; umask 022; {output}export DEBIAN_FRONTEND=noninteractive\n{command}"), finishes)
}

fn complaint(step: &Step, machine: &Survey, why: &str) -> String {
    let lines: Vec<&str> = why.lines().collect();
    // They may fill 80 columns already, so they are not indented.
    let last = lines[lines.len().saturating_sub(COMPLAINT_LINES)..].join("\n");
    format!("\"{}\" failed on {}:\n{last}", step.text, machine.name())
}

fn watch(step: &Step, hosts: &Hosts, report: &Report) -> Result<(), String> {
    let (at, command) = &step.commands[0];
    let outcome = smol::block_on(async {
        let mut dialogue = hosts.links[*at].start(&script_of(step, command)).await?;
        while let Ok(line) = dialogue.receive(NO_LIMIT_S).await {
            report.progress(&line);
        }
        dialogue.finish(NO_LIMIT_S).await?.checked()
    });
    outcome.map(drop).map_err(|why| complaint(step, &hosts.surveys[*at], &why))
}

fn compare(step: &Step, outputs: &[String], machines: &[Survey]) -> Result<(), String> {
    if outputs.iter().all(|output| !output.trim().is_empty() && *output == outputs[0]) {
        return Ok(());
    }
    let told = |((at, _), output): (&(usize, String), &String)| {
        format!("{} sees {}", machines[*at].name(), output.split_whitespace().collect::<Vec<_>>().join(" "))
    };
    let sizes: Vec<String> = step.commands.iter().zip(outputs).map(told).collect();
    Err(format!("The sizes in bytes differ: {}. Nothing grows until they are the same.", sizes.join("; ")))
}

/// The restarts of a step, or the reason why they cannot begin.
pub(crate) fn restarts<'a>(step: &Step, hosts: &'a Hosts, goal: &'a Goal) -> Result<Round<'a>, String> {
    let machines = step.commands.iter().map(|(at, _)| &hosts.links[*at]).collect();
    let cluster = goal.cluster.as_deref().ok_or("There is no valid configuration.")?;
    Round::plan(cluster, machines, Task { is_off: goal.is_off.clone(), ..Task::default() }).map_err(|(_, why)| why)
}

/// Makes the GFS2 of a cluster that has just formed.
fn create_file_system(hosts: &Hosts, goal: &mut Goal, report: &Report) -> Result<(), String> {
    let (machines, cluster) = (hosts.everything_now(volumes::FACTS)?, goal.source.cluster()?);
    if machines.len() < cluster.nodes.len() {
        return Err("A node does not answer. Start it, or use `quorate fs create` with --is-off.".into());
    }
    let directory = goal.choices.gfs2.as_deref().unwrap_or_default();
    let new = NewFileSystem { directory, disks: &[0], group: goal.choices.shared_group(), bytes: None };
    let mut plan = Plan::default();
    Volumes { machines: &machines, cluster: &cluster }.create(&new, &mut plan)?;
    if let Some(problem) = plan.problems.into_iter().find(|problem| problem.fatal) {
        return Err(problem.text);
    }
    for step in &plan.steps {
        report.progress(&step.text);
        one(step, hosts, goal, report)?;
    }
    Ok(())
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

/// Would fences on this new disk end on evidence, which the operator has only chosen for other storage?
fn would_lose_timer(own: &Survey, running: &Cluster, disk: &str) -> bool {
    running.fencing.evidence && is_new_model(own, running.data.iter().map(|data| data.device.as_str()), disk)
}

fn is_new_model<'a>(own: &Survey, mut known: impl Iterator<Item = &'a str>, disk: &str) -> bool {
    let model = |name: &str| own.about("model", own.disk(name));
    known.all(|name| model(name) != model(disk))
}

/// Tests the reservations, and puts the settings that the disk needs into a new configuration.
fn test_disk(disk: &str, is_blank: bool, hosts: &Hosts, goal: &mut Goal, report: &Report) -> Result<(), String> {
    let result = check(disk, &hosts.links[1], !is_blank).map_err(|(_, why)| why)?;
    // After a write to a disk, udev reads its partitions again, and their devices vanish meanwhile.
    tasks::all(hosts.links[..2].iter().map(async |link| link.run("udevadm settle --timeout 30", 60).await));
    let verdict = result.verdict();
    if !result.usable() {
        return Err(format!(
            "{verdict} Use another disk, or see `quorate disk test {disk} --with {}` for the [fencing] settings that \
             this disk needs. `quorate config new` writes a file for those settings.",
            hosts.links[1].name()
        ));
    }
    if result.found.is_changed_lio
        && goal.base.as_ref().is_some_and(|(_, base)| would_lose_timer(&hosts.surveys[0], base, disk))
    {
        return Err(
            "This disk's maker has changed LIO, and nobody has measured whether fencing.evidence is safe there. \
                    Run `quorate cluster evidence off` before you add it, and read guide/storage.md."
                .into(),
        );
    }
    let mut lines = Vec::new();
    for (setting, reason) in result.settings() {
        if disk_tests::has_setting(&goal.source, setting) {
            continue;
        }
        let text = format!("This disk needs {setting} ({reason}).");
        if !goal.is_new {
            return Err(format!("{text} Write that under [fencing] in {SOURCE}."));
        }
        lines.push(format!("{setting} # {reason}"));
        report.problem(&Problem { fatal: false, text: format!("{text} It is now in the configuration.") });
    }
    disk_tests::add_settings(&lines, &mut goal.source);
    goal.disks_with_evidence.extend(result.offers_evidence().then(|| disk.into()));
    // An operator's file is left alone: a playbook that copies it again would turn the setting off.
    let has_evidence =
        goal.is_new && disk_tests::add_evidence(&hosts.surveys, &goal.disks_with_evidence, &mut goal.source);
    let is_on = goal.cluster.as_ref().is_some_and(|cluster| cluster.fencing.evidence);
    if has_evidence {
        report.say("progress", "Fences on this storage end on evidence: fencing.evidence is now in the configuration.");
    } else if goal.base.is_none() && result.found.evidence != Evidence::None && !(is_on && result.offers_evidence()) {
        report.say("progress", &result.queued_writes());
    }
    if has_evidence || !lines.is_empty() {
        goal.cluster = Some(goal.source.cluster()?);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evidence_is_chosen_only_for_the_models_that_the_cluster_has() {
        let facts = "disk sda naa.1\nlun sda 0\nmodel sda QNAP\ndisk sdb naa.2\nlun sdb 2\nmodel sdb QNAP\n\
                     disk sdc naa.3\nlun sdc 3\nmodel sdc SYNOLOGY";
        let own = Survey::parse("", facts);
        assert!(!is_new_model(&own, ["lun:0"].into_iter(), "lun:2"));
        assert!(is_new_model(&own, ["lun:0", "lun:2"].into_iter(), "lun:3"));
    }

    #[test]
    fn sizes_must_be_told_and_be_the_same() {
        let machines = ["name n1", "name n2"].map(|facts| Survey::parse("", facts));
        let mut plan = Plan::default();
        plan.on_all(&machines, "", Action::Compare, "");
        let compare = |sizes: [&str; 2]| compare(&plan.steps[0], &sizes.map(String::from), &machines);
        assert_eq!(compare(["10\n", "10\n"]), Ok(()));
        assert!(compare(["20\n", "10\n"]).is_err_and(|why| why.contains("n1 sees 20; n2 sees 10")));
        assert!(compare(["", ""]).is_err());
    }
}

//! `quorate setup` and `quorate config new`.
//!
//! A run surveys the machines without changing them (`hosts`, `survey`, `probe`), derives problems and steps from that
//! (`plan`), and carries out the steps (`run`). It keeps no state but the configuration itself.

mod amend;
mod checks;
mod dlm_guard;
mod hosts;
mod numbering;
mod options;
mod outages;
mod owners;
mod plan;
mod ports;
mod probe;
mod propose;
mod removal;
mod report;
mod run;
mod source;
mod step;
mod storage;
mod survey;
mod system;

use std::fs::{self, File};
use std::io::IsTerminal;
use std::path::Path;

use super::config::{self, Loaded, differences, preview};
use super::tasks;
use super::term::{confirm, print_error};
use crate::api::Exit;
use crate::api::report::ConfigStatus;
use crate::api::{Client, Failure};
use crate::drv::os::lock_file;
use hosts::Hosts;
use report::{Report, ask};

pub use options::{SetupCommand, Start};
pub use plan::{Goal, Origin, decide};
pub(super) use ports::serve as serve_ports;
pub use report::script;
pub use source::{SOURCE, Source};
pub use step::{Action, Format, Plan, Problem, Step};
pub use survey::Survey;

const LOCK: &str = "/run/quorate-setup.lock";
/// The time limit of a question to an agent.
const ANSWER_S: u64 = 60;
const UNCHANGED: &str = "Nothing was changed.";

impl SetupCommand {
    /// Runs the command on the standard streams.
    pub fn run(mut self) -> Exit {
        let (report, mut goal) = (Report { json: self.json }, Goal::default());
        let (exit, text) = self.set_up(&report, &mut goal).unwrap_or_else(|(exit, text)| {
            if !self.json {
                print_error(format_args!("quorate setup: {text}"));
                return (exit, String::new());
            }
            report.problem(&Problem { fatal: true, text });
            (exit, UNCHANGED.into())
        });
        if !text.is_empty() {
            report.done(exit == Exit::Ok, &text, goal.cluster.is_some().then_some(&goal.source));
        }
        exit
    }

    /// Returns the exit code and the last words. An error means that no plan could be made.
    fn set_up(&mut self, report: &Report, goal: &mut Goal) -> Result<(Exit, String), Failure> {
        self.check_options()?;
        let _lock = if self.dry_run { None } else { Some(lock()?) };
        let mut plan = Plan::default();
        let (origin, hosts) = self.survey(&mut plan)?;
        let machines = &hosts.surveys;
        report.machines(machines);
        // A person needs the list before the questions, and a program needs it with the choices.
        if !self.json && matches!(origin, Origin::Keys(_)) {
            report.candidates(machines, &goal.choices);
        }
        let answer =
            |question: &str, proposal: &str| if self.asks() { ask(question, proposal) } else { proposal.into() };
        *goal = decide(self, machines, &origin, &answer, &mut plan);
        if self.json {
            report.candidates(machines, &goal.choices);
        }
        if self.output.is_none() {
            goal.choices.directory().into_iter().for_each(|directory| hosts.check_mount_point(directory, &mut plan));
            if let Some(cluster) = &goal.cluster {
                hosts.check_units(cluster, &mut plan);
                hosts.check_hooks(cluster, &mut plan);
                owners::check(&hosts, cluster, &mut plan);
            }
            probe::ports(&hosts, goal, &mut plan);
        }
        plan.problems.iter().for_each(|problem| report.problem(problem));
        if plan.is_refused() {
            return Ok((Exit::No, format!("{UNCHANGED} Correct this, and run the command again.")));
        }
        self.show_configuration(report, &machines[0], goal);
        match &self.output {
            Some(_) if self.dry_run => Ok((Exit::Ok, UNCHANGED.into())),
            Some(path) => {
                config::write(Path::new(path), goal.source.0.as_bytes())?;
                Ok((Exit::Ok, format!("Wrote {path}. `quorate setup` makes the cluster that {SOURCE} describes.")))
            }
            None => Ok(self.carry_out(&plan.steps, &hosts, goal, report)),
        }
    }

    fn asks(&self) -> bool {
        !self.yes && !self.dry_run
    }

    fn check_options(&mut self) -> Result<(), Failure> {
        let usage = |why: &str| Err((Exit::Usage, why.into()));
        if u8::from(self.gfs2.is_some()) + u8::from(self.service.is_some()) + u8::from(self.no_file_system) > 1 {
            return usage("Give only one of --gfs2, --service and --no-file-system.");
        }
        if self.service.is_none() && (self.address.is_some() || self.xfs || self.no_lvm) {
            return usage("--address, --xfs and --no-lvm belong to --service.");
        }
        if let Some(why) = self.address.as_deref().and_then(propose::bad_address) {
            return usage(&format!("--address: {why}"));
        }
        if let Some(path) = self.package.as_ref().filter(|path| !Path::new(path).is_file()) {
            return usage(&format!("There is no file {path}. --package takes the path of a .deb or an .rpm."));
        }
        if let Some(path) = self.output.as_ref().filter(|path| Path::new(path).exists()) {
            return usage(&format!("{path} exists, and its key may be in use. Edit it, or name another file with -o."));
        }
        if self.asks() && (self.json || !std::io::stdin().is_terminal()) {
            return usage("There is no terminal to ask on. Use --dry-run to see the plan, and --yes to accept it.");
        }
        if !rustix::process::geteuid().is_root() {
            return Err((Exit::Permission, "Run it as root.".into()));
        }
        // Follows links such as those in /dev/disk.
        for disk in [&mut self.data, &mut self.qdisk].into_iter().flatten().filter(|disk| disk.starts_with('/')) {
            if let Ok(path) = fs::canonicalize(&disk) {
                *disk = path.to_string_lossy().into();
            }
        }
        Ok(())
    }

    fn survey(&mut self, plan: &mut Plan) -> Result<(Origin, Hosts), Failure> {
        if self.output.is_none() && Path::new(SOURCE).exists() {
            let Loaded { cluster, warnings, .. } = config::load_and_warn(Path::new(SOURCE))?;
            warnings.iter().for_each(|warning| plan.warn(format!("{SOURCE}: {warning}")));
            let source = Source(fs::read_to_string(SOURCE).map_err(|why| (Exit::Config, format!("{SOURCE}: {why}")))?);
            let mut hosts = Hosts::survey(&self.hosts, plan).map_err(|why| (Exit::No, why))?;
            hosts.add_nodes(&self.hosts, &cluster, &source, plan);
            // A stale file is refused later. It lacks the nodes that were added since, and removes none.
            let is_ahead = |machine: &Survey| machine.running().is_some_and(|it| it.active.version > cluster.version);
            if !(config::version::is_in(&source.0) && hosts.surveys.iter().any(is_ahead)) {
                let idle = removal::check(&self.is_off.join(","), &hosts.surveys, &cluster, &source, plan);
                self.is_off.extend(idle);
            }
            return Ok((Origin::File(source.0), hosts));
        }
        if self.hosts.is_empty() && self.asks() {
            let answer = ask("The other machines, as HOST or USER@HOST", "");
            self.hosts = answer.split([' ', ',']).filter(|host| !host.is_empty()).map(String::from).collect();
        }
        let hosts = Hosts::survey(&self.hosts, plan).map_err(|why| (Exit::No, why))?;
        if hosts.surveys.len() == 1 && !plan.is_refused() {
            let why = format!("There is no {SOURCE} yet. Name the other machines: `quorate setup node2 node3`.");
            return Err((Exit::Usage, why));
        }
        Ok((Origin::Keys([config::new_key(), config::new_key()]), hosts))
    }

    /// Shows the changes to an installed configuration, or in a dry run the whole of a new one.
    fn show_configuration(&self, report: &Report, own: &Survey, goal: &Goal) {
        match (own.installed(), &goal.cluster) {
            (Some(before), Some(after)) if before != *after => {
                let mut lines = differences(&before, after);
                if let Ok(services) = Client::new(None).report() {
                    lines.extend(preview(&before, after, &services));
                }
                report.print(&format!("Changes:\n  {}", lines.join("\n  ")));
            }
            _ if self.dry_run && goal.is_new && !self.json => print!("{}", goal.source.without_secrets()),
            _ => {}
        }
    }

    fn carry_out(&self, steps: &[Step], hosts: &Hosts, goal: &mut Goal, report: &Report) -> (Exit, String) {
        let names = survey::names(&hosts.surveys, &|_| true).unwrap_or_default();
        let Some(last) = steps.last() else {
            return (Exit::Ok, restart_advice(hosts).unwrap_or(format!("Nothing is left to do on {names}.")));
        };
        goal.cluster.iter().for_each(|cluster| report.agents(&hosts.surveys, cluster));
        report.plan(steps, &hosts.surveys, self.dry_run);
        if self.dry_run {
            return (Exit::Ok, format!("This was a dry run. {UNCHANGED}"));
        }
        if self.asks() && confirm().is_err() {
            return (Exit::No, UNCHANGED.into());
        }
        if let Err(text) = run::steps(steps, hosts, goal, report) {
            report.problem(&Problem { fatal: true, text });
            return (Exit::No, "Correct this, and run the command again: it continues where it stopped.".into());
        }
        let next = match self.start {
            Start::Later => "Agents that do not run yet start with the next boot, or with `quorate setup`.",
            _ if last.action == Action::Reboot => "This machine reboots now. Then see `quorate status`.",
            _ if goal.choices.service.is_some() => "`quorate services` shows where its service runs.",
            _ => "`quorate status` shows its state.",
        };
        let advice = if last.action == Action::Reboot { None } else { restart_advice(hosts) };
        let advice = advice.map_or(String::new(), |advice| format!("\n{advice}"));
        (Exit::Ok, format!("Cluster {} is set up on {names}.\n{next}{advice}", goal.choices.name))
    }
}

/// Asks the agents whether they still run with old settings. One that does not answer has a reason in the health.
fn restart_advice(hosts: &Hosts) -> Option<String> {
    let machines = hosts.surveys.iter().zip(&hosts.links).filter(|(machine, _)| machine.has("agent"));
    let due = tasks::all(machines.map(async |(machine, link)| {
        let answer = link.run("quorate config status --json || true", ANSWER_S).await.ok()?;
        serde_json::from_str::<ConfigStatus>(&answer).ok()?.restart_due.then(|| machine.name())
    }));
    let names = due.into_iter().flatten().collect::<Vec<_>>().join(", ");
    (!names.is_empty())
        .then(|| format!("Some new settings are not in effect on {names} until you run `quorate rolling restart`."))
}

/// Keeps a second run on this machine out, until the file is closed.
fn lock() -> Result<File, Failure> {
    let file = lock_file::take(Path::new(LOCK)).map_err(|error| (Exit::No, format!("Cannot lock {LOCK}: {error}.")))?;
    file.ok_or((Exit::No, "Another `quorate setup` runs on this machine. Wait for it.".into()))
}

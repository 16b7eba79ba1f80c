//! Shows a plan, asks, and carries it out.

use super::report::{Report, UNCHANGED};
use super::{steps, working_directory};
use crate::admin::machines::hosts::Hosts;
use crate::admin::machines::step::{Action, Plan, Problem, Step};
use crate::admin::prepare::goal::Goal;
use crate::admin::voice;
use crate::api::{Exit, Failure};

/// The end of a command that has not reached its goal: its exit code and its last words.
pub type Ending = (Exit, String);

/// The options that every command with a plan has.
#[derive(Clone, Copy)]
pub struct Consent {
    pub dry_run: bool,
    pub yes: bool,
    pub json: bool,
}

impl Consent {
    pub fn asks(self) -> bool {
        !self.yes && !self.dry_run
    }

    pub fn report(self) -> Report {
        Report { json: self.json }
    }

    /// Fails unless this process can ask and act.
    pub fn check(self) -> Result<(), Failure> {
        if self.asks() && (self.json || !voice::get().can_ask()) {
            let why = "There is no terminal to ask on. Use --dry-run to see the plan, and --yes to accept it.";
            return Err((Exit::Usage, why.into()));
        }
        if !rustix::process::geteuid().is_root() {
            return Err((Exit::Permission, "Run it as root.".into()));
        }
        if self.dry_run { Ok(()) } else { working_directory::check() }
    }

    /// Shows the problems, and fails if one is fatal.
    pub fn review(self, plan: &mut Plan, hosts: &Hosts, goal: &Goal) -> Result<(), Ending> {
        if let Some(step) = plan.steps.iter().find(|step| step.action == Action::Restart) {
            match steps::restarts(step, hosts, goal) {
                Ok(round) => plan.downtime.extend(round.losses()),
                Err(why) => plan.refuse(why),
            }
        }
        plan.problems.iter().for_each(|problem| self.report().problem_of_plan(problem, plan.needs_outage));
        if plan.is_refused() {
            return Err((Exit::No, format!("{UNCHANGED} Correct this, and run the command again.")));
        }
        Ok(())
    }

    /// Fails after a dry run, and if the operator does not agree.
    pub fn obtain(self) -> Result<(), Ending> {
        if self.dry_run {
            return Err((Exit::Ok, format!("This was a dry run. {UNCHANGED}")));
        }
        if self.asks() && voice::get().confirm().is_err() {
            return Err((Exit::No, UNCHANGED.into()));
        }
        Ok(())
    }

    /// Runs the steps, up to the first that fails. The exit code is that of `config apply`.
    pub(crate) fn run(self, plan: &Plan, hosts: &Hosts, goal: &mut Goal) -> Result<(), Ending> {
        let Err((at, text)) = steps::steps(&plan.steps, hosts, goal, &self.report()) else { return Ok(()) };
        self.report().problem(&Problem { fatal: true, text });
        let has = |steps: &[Step], action: Action| steps.iter().any(|step| step.action == action);
        let mut ending = (Exit::No, "Correct this, and run the command again: it continues where it stopped.");
        let mut may_be_active = has(&plan.steps[..at], Action::Propose);
        if has(&plan.steps[..=at], Action::Examine) && has(&plan.steps[at..], Action::Propose) {
            match steps::tidy_up(&plan.undo, hosts, goal, &self.report()) {
                Ok(outcome) => (ending, may_be_active) = (outcome.ending(), outcome.may_be_active()),
                Err(text) => {
                    may_be_active = plan.steps[at].action == Action::Propose;
                    self.report().problem(&Problem { fatal: true, text });
                }
            }
        }
        for (text, left) in &plan.after_failure {
            if !may_be_active && plan.steps[..=at].iter().any(|step| step.text == *text) {
                self.report().problem(&Problem { fatal: false, text: left.clone() });
            }
        }
        Err((ending.0, ending.1.into()))
    }
}

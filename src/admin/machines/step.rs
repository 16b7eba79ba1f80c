//! The result of planning: problems and steps.

use super::survey::Survey;

/// A mistake with its way out.
#[derive(Debug, PartialEq, Eq)]
pub struct Problem {
    /// False for a warning.
    pub fatal: bool,
    /// Whole sentences.
    pub text: String,
}

/// A shell command for each of some machines. They run in parallel.
#[derive(Debug, PartialEq, Eq)]
pub struct Step {
    /// The purpose.
    pub text: String,
    /// The index of a machine, and its command.
    pub commands: Vec<(usize, String)>,
    /// Additional work of the runner.
    pub action: Action,
    /// It only passes a changed configuration on, to machines that are set up already.
    pub is_routine: bool,
}

/// How a step is run.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// The commands run as they are.
    Run,
    /// They get this file of the first machine on standard input.
    Send(String),
    /// They get the text of the configuration on standard input.
    SendSource,
    /// They get the configuration in both forms, for `quorate child store-config` and `install-config`.
    SendParcel,
    /// They get the compiled configuration. From this step up to `Propose`, the runner tidies up after a failure.
    Examine,
    /// The command gets the compiled configuration, and proposes it.
    Propose,
    /// `check-disk` runs on this disk within this process, which has the connection.
    CheckDisk {
        /// Its `wwid:` name.
        disk: String,
        /// The test refuses the disk unless it is still blank.
        is_blank: bool,
    },
    /// The command overwrites a disk. It runs only if a new survey of all machines still calls for it.
    Format(Format),
    /// The commands run unless `check-disk` has meanwhile found a reason to keep the short timeouts.
    LengthenTimeouts,
    /// The runner waits until the machine is back.
    Reboot,
    /// The commands run to their end, even if this process is interrupted.
    Finish,
    /// Like `Finish`, for one command without a time limit. Its output is shown as it comes.
    Watch,
    /// The commands print sizes, which must be the same on all machines.
    Compare,
    /// The agents restart one after the other, as with `quorate cluster restart`.
    Restart,
    /// The runner plans and makes the GFS2 on a shared volume, as `quorate fs create` does.
    CreateFileSystem,
}

/// The structure that a step creates on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// A partition table.
    Partitions,
    /// A quorum disk.
    Qdisk,
    /// A GFS2.
    Gfs2,
    /// The file system of a service, with its volume group if it has one.
    Service,
}

impl Step {
    /// Whether it overwrites a disk.
    pub fn formats(&self) -> bool {
        matches!(self.action, Action::Format(_))
    }
}

/// Problems and steps. No step runs if a problem is fatal.
#[derive(Debug, Default)]
pub struct Plan {
    /// All problems, in the order in which they were found.
    pub problems: Vec<Problem>,
    /// The work that is left.
    pub steps: Vec<Step>,
    /// A sentence for each thing that the steps interrupt.
    pub downtime: Vec<String>,
    /// The steps that undo the preparations for a change which the cluster refuses.
    pub undo: Vec<Step>,
    /// The text of a step, and what the operator must know if a later one fails.
    pub after_failure: Vec<(String, String)>,
    /// Only a stopped cluster can make the change.
    pub needs_outage: bool,
}

impl Plan {
    pub(crate) fn problem(&mut self, fatal: bool, text: String) {
        let problem = Problem { fatal, text };
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    pub(crate) fn refuse(&mut self, text: String) {
        self.problem(true, text);
    }

    pub(crate) fn warn(&mut self, text: String) {
        self.problem(false, text);
    }

    /// Whether a problem is fatal.
    pub fn is_refused(&self) -> bool {
        self.problems.iter().any(|problem| problem.fatal)
    }

    /// Adds a step for one machine.
    pub(crate) fn on(&mut self, machine: usize, text: &str, action: Action, command: String) {
        self.steps.push(Step { text: text.into(), commands: vec![(machine, command)], action, is_routine: false });
    }

    /// Adds a step with the same command for all machines.
    pub(crate) fn on_all(&mut self, machines: &[Survey], text: &str, action: Action, command: &str) {
        self.on_each(machines, text, action, &|_| Some(command.into()));
    }

    /// Adds a step for the machines that have a command, if any has.
    pub(crate) fn on_each(
        &mut self,
        machines: &[Survey],
        text: &str,
        action: Action,
        command: &dyn Fn(&Survey) -> Option<String>,
    ) {
        let commands: Vec<_> = (0..machines.len()).filter_map(|at| Some((at, command(&machines[at])?))).collect();
        if !commands.is_empty() {
            self.steps.push(Step { text: text.into(), commands, action, is_routine: false });
        }
    }
}

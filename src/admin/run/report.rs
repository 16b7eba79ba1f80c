//! The output of the commands that have a plan, as text or as the JSON lines of docs/reference/status-json.md.

use std::fmt;

use crate::admin::machines::step::{Action, Problem, Step};
use crate::admin::machines::survey::{Survey, names, node_of};
use crate::admin::prepare::choices::{self, Choices};
use crate::admin::prepare::system;
use crate::admin::text::source::Source;
use crate::admin::voice::{self, remark, say};
use crate::api::{Exit, Failure};
use crate::config::Cluster;
use crate::config::device::same_lun;
use crate::ui::messages::Count;
use crate::ui::text::json::Json;

pub(crate) const UNCHANGED: &str = "Nothing was changed.";

/// Tells the operator.
pub(crate) struct Report {
    pub json: bool,
}

/// Asks on the terminal. An empty answer accepts the proposal.
pub(crate) fn ask(question: &str, proposal: &str) -> String {
    let shown = if proposal.is_empty() { String::new() } else { format!(" [{proposal}]") };
    Some(voice::get().ask(&format!("{question}{shown}: ")))
        .filter(|answer| !answer.is_empty())
        .unwrap_or(proposal.into())
}

impl Report {
    /// Prints a paragraph, except in JSON.
    pub fn print(&self, text: &str) {
        if !self.json {
            say(text);
        }
    }

    /// Prints an object, only in JSON.
    fn object(&self, kind: &str, text: &str, members: &dyn Fn(&mut Json<'_>) -> fmt::Result) {
        if self.json {
            let mut line = String::new();
            // Writing to a String cannot fail.
            let _ = Json::document(&mut line, |json| {
                json.text("type", kind)?;
                json.text("text", text)?;
                members(json)
            });
            voice::get().put(&line);
        }
    }

    fn item(&self, kind: &str, text: &str, members: &dyn Fn(&mut Json<'_>) -> fmt::Result) {
        self.print(&format!("  {text}"));
        self.object(kind, text, members);
    }

    pub fn machines(&self, machines: &[Survey]) {
        self.print("Machines:");
        for machine in machines {
            let (name, system, version) = (machine.name(), machine.one("system"), machine.all("quorate").pop());
            let member = if machine.has("member") { ", member" } else { "" };
            let text = format!("{name}: {system}, quorate {}{member}", version.unwrap_or("not installed"));
            self.item("machine", &text, &|json| {
                json.text("name", name)?;
                json.maybe_text("host", Some(machine.host.as_str()).filter(|host| !host.is_empty()))?;
                json.text("system", system)?;
                json.maybe_text("version", version)
            });
        }
    }

    /// Lists the networks and disks to choose from.
    pub fn candidates(&self, machines: &[Survey], choices: &Choices) {
        self.print("Networks:");
        for network in choices::networks(machines) {
            let addresses = machines.iter().filter_map(|machine| machine.address_in(&network));
            let addresses: Vec<_> = addresses.map(|address| address.ip.to_string()).collect();
            self.item("network", &format!("{network}: {}", addresses.join(", ")), &|json| {
                json.text("network", network.as_str())?;
                json.flag("chosen", network == choices.network)
            });
        }
        self.print("Disks:");
        for disk in choices::disks(machines) {
            let (name, bytes, shared) = (disk.name.as_str(), disk.volume.bytes, disk.seen_by == machines.len().max(2));
            let (path, model) = (disk.machine.title(name), disk.machine.about_volume("model", name));
            let size = if bytes < 10 << 30 { format!("{} MiB", bytes >> 20) } else { format!("{} GiB", bytes >> 30) };
            let seers = names(machines, &|machine| !shared && machine.volume(name).is_some());
            let mut seers = seers.map_or("shared".into(), |names| format!("only on {names}"));
            if disk.machine.multipath_id(name).is_some() {
                seers += &format!(", {}", Count(disk.machine.matches(name).len(), "path"));
            }
            let state = match (disk.busy, disk.volume.is_blank()) {
                (true, _) => "in use".into(),
                (false, true) => "empty".into(),
                (false, false) => format!("holds {}", disk.volume.contents()),
            };
            let is_it = |device: &String| same_lun(device, name);
            let role = match (choices.data.iter().any(is_it), choices.qdisk.iter().any(is_it)) {
                (true, true) => Some("both"),
                (true, false) => Some("data"),
                (false, qdisk) => qdisk.then_some("qdisk"),
            };
            self.item("disk", &format!("{path}: {size}, {model}, {seers}, {state}"), &|json| {
                json.text("disk", name)?;
                json.text("path", path.as_str())?;
                json.number("bytes", bytes)?;
                json.text("model", model)?;
                json.flag("shared", shared)?;
                json.flag("empty", state == "empty")?;
                json.maybe_text("role", role)
            });
        }
        self.print("");
    }

    /// Says how the agents that do not run yet will start.
    pub fn agents(&self, machines: &[Survey], cluster: &Cluster) {
        let is_news = |machine: &&Survey| !machine.has("agent") || !system::settings(machine).is_empty();
        for machine in machines.iter().filter(is_news) {
            let Some(node) = node_of(cluster, machine) else { continue };
            self.print(&format!("The agent of {} {}.", node.name, system::describe(machine, node)));
        }
    }

    /// Prints a paragraph, or an object of this kind with its text.
    pub fn say(&self, kind: &str, text: &str) {
        self.print(text);
        self.object(kind, text, &|_| Ok(()));
    }

    /// Lists the differences from the active configuration, and their effects.
    pub fn changes(&self, lines: &[String]) {
        self.print(&format!("Changes:\n  {}", lines.join("\n  ")));
        lines.iter().for_each(|line| self.object("change", line, &|_| Ok(())));
    }

    /// Says what a step is doing.
    pub fn progress(&self, text: &str) {
        self.print(&format!("    {text}"));
        self.object("progress", text, &|_| Ok(()));
    }

    /// Says what a plan interrupts.
    pub fn downtime(&self, sentences: &[String]) {
        self.print(&format!("Downtime: {}", if sentences.is_empty() { "none.".into() } else { sentences.join(" ") }));
        sentences.iter().for_each(|text| self.object("downtime", text, &|_| Ok(())));
    }

    /// Prints the last words of a command, and returns its exit code. An error means that no plan could be made.
    pub fn conclude(&self, tool: &str, result: Result<(Exit, String), Failure>, source: Option<&Source>) -> Exit {
        let (exit, text) = match result {
            Ok(ending) => ending,
            Err((exit, text)) if self.json => {
                self.problem(&Problem { fatal: true, text });
                (exit, UNCHANGED.into())
            }
            Err((exit, text)) => {
                remark(format_args!("{tool}: {text}"));
                return exit;
            }
        };
        self.print(&text);
        self.object("done", &text, &|json| {
            json.flag("ok", exit == Exit::Ok)?;
            json.maybe_text("configuration", source.map(Source::without_secrets).as_deref())
        });
        exit
    }

    pub fn problem(&self, problem: &Problem) {
        self.problem_of_plan(problem, false);
    }

    /// `needs_outage`: only a stopped cluster can make the change.
    pub fn problem_of_plan(&self, Problem { fatal, text }: &Problem, needs_outage: bool) {
        self.print(&format!("{}: {text}", if *fatal { "Problem" } else { "Warning" }));
        self.object("problem", text, &|json| {
            json.flag("fatal", *fatal)?;
            if *fatal && needs_outage { json.flag("needs_outage", true) } else { Ok(()) }
        });
    }

    pub fn plan(&self, steps: &[Step], machines: &[Survey], with_commands: bool) {
        self.print("\nPlan:");
        for (number, step) in (1u64..).zip(steps) {
            let (names, script) = (step_machines(step, machines), script(step, machines));
            self.print(&format!("{number:2}. {} ({})", step.text, names.join(", ")));
            if with_commands && !self.json {
                // Not wrapped, so that they can be copied.
                script.lines().for_each(|line| voice::get().put(&format!("      {line}\n")));
            }
            self.object("plan", &step.text, &|json| {
                json.number("step", number)?;
                json.list("machines", |list| names.iter().try_for_each(|name| list.text("", *name)))?;
                json.flag("routine", step.is_routine)?;
                json.text("command", script.as_str())
            });
        }
        self.print("");
    }

    /// Reports the state of the step with index `at`.
    pub fn step(&self, steps: &[Step], at: usize, state: &str) {
        if state == "running" {
            self.print(&format!("[{}/{}] {}", at + 1, steps.len(), steps[at].text));
        }
        self.object("step", &steps[at].text, &|json| {
            json.number("step", at as u64 + 1)?;
            json.number("steps", steps.len() as u64)?;
            json.text("state", state)
        });
    }
}

fn step_machines<'a>(step: &Step, machines: &'a [Survey]) -> Vec<&'a str> {
    step.commands.iter().map(|(at, _)| machines[*at].name()).collect()
}

/// The commands of a step for a person to type.
pub fn script(step: &Step, machines: &[Survey]) -> String {
    let mut script = match &step.action {
        Action::Send(file) => format!("# Standard input: {file} of {}\n", machines[0].name()),
        Action::SendSource => "# Standard input: the configuration\n".into(),
        Action::SendParcel => "# Standard input: the configuration, as text and compiled\n".into(),
        Action::Examine | Action::Propose => "# Standard input: the compiled configuration\n".into(),
        _ => String::new(),
    };
    let first = &step.commands[0].1;
    if step.commands.iter().all(|(_, command)| command == first) {
        return script + first.trim_end();
    }
    for (at, command) in &step.commands {
        script += &format!("# On {}:\n{}\n", machines[*at].name(), command.trim_end());
    }
    script
}

//! The report of a run.

use std::collections::BTreeMap;
use std::fmt;

use quorate::cluster::Settings;
use quorate::wire::Refusal;

use crate::check::Violation;
use crate::options::{Fault, Options};
use crate::queue::{Micros, S};

/// A fault of the quorum disk, or its effect on readers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mishap {
    /// A write failed, and nothing was written.
    NotWritten,
    /// A write failed, although everything was written.
    FailedButWritten,
    /// A write failed, and some of its sectors were written.
    Torn,
    /// The writer died, and some sectors of its last write were written.
    TornByCrash,
    /// A write reached the disk in two parts, with time between them for readers.
    InTwoParts,
    /// A command returned after the I/O timeout.
    Overdue,
    /// A write was acknowledged, but nothing was written.
    Lost,
    /// A write was acknowledged, but went to the wrong sector.
    Misdirected,
    /// A read returned an old sector.
    Stale,
    /// All writes since some earlier time were lost.
    RolledBack,
    /// A bit flipped.
    Rotted,
    /// A node read a disk whose header it must refuse.
    HeaderRefused,
    /// A node read a disk of this cluster with another UUID.
    OtherUuid,
    /// A node read a slot of which no copy is valid.
    Unreadable,
}

impl Mishap {
    /// All kinds.
    pub const ALL: [Mishap; 14] = [
        Mishap::NotWritten,
        Mishap::FailedButWritten,
        Mishap::Torn,
        Mishap::TornByCrash,
        Mishap::InTwoParts,
        Mishap::Overdue,
        Mishap::Lost,
        Mishap::Misdirected,
        Mishap::Stale,
        Mishap::RolledBack,
        Mishap::Rotted,
        Mishap::HeaderRefused,
        Mishap::OtherUuid,
        Mishap::Unreadable,
    ];
}

/// The counters of a run, or their sums over several runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counters {
    /// Simulated time.
    pub simulated_us: Micros,
    /// The time from the healing of all faults until all nodes are members again; the maximum over several runs.
    pub heal_us: Micros,
    /// Processed events.
    pub events: u64,
    /// Steps of the core.
    pub steps: u64,
    /// Frames sent, counted once for all networks.
    pub frames: u64,
    /// Copies of frames that were corrupted in transit.
    pub frames_damaged: u64,
    /// Frames made by an attacker.
    pub frames_forged: u64,
    /// Frames refused by their receivers, indexed by `Refusal as usize`.
    pub refusals: [u64; Refusal::ALL.len()],
    /// Boots.
    pub boots: u64,
    /// Agents that started again in the same boot.
    pub agent_starts: u64,
    /// Nodes that left.
    pub left: u64,
    /// Nodes that left, and whose agent started again in the same boot.
    pub rejoined: u64,
    /// Requests to fence a member whose disk has stalled.
    pub blockers: u64,
    /// Nodes that exited without the others' consent to their departure.
    pub left_without_consent: u64,
    /// Machines restored from a snapshot.
    pub restores: u64,
    /// Pauses between two actions of one step.
    pub pauses_between_actions: u64,
    /// Faults of the quorum disk, indexed by `Mishap as usize`.
    pub mishaps: [u64; Mishap::ALL.len()],
    /// REGISTER commands sent.
    pub registers: u64,
    /// Writes to the qdisk that a reservation refused.
    pub slots_refused: u64,
    /// Damaged records of the qdisk that were repaired.
    pub repairs: u64,
    /// REGISTER commands of nodes that were not in any view yet.
    pub early_registers: u64,
    /// Registrations that nodes removed in order to register again.
    pub registrations_renewed: u64,
    /// Preemptions that nodes recorded.
    pub preempts: u64,
    /// Alarms for a disk that has lost its reservation.
    pub reservation_alarms: u64,
    /// Keys that targets removed.
    pub keys_removed: u64,
    /// How the waits for queued writes have ended while `fencing.evidence` was on.
    pub wait_ends: BTreeMap<String, u64>,
    /// Gates opened.
    pub gates: u64,
    /// Views committed.
    pub views_committed: u64,
    /// Views active.
    pub views_activated: u64,
    /// Application writes that the disks accepted.
    pub writes_taken: u64,
    /// Application writes that the disks refused.
    pub writes_refused: u64,
    /// Lockspaces started by kernels.
    pub lockspace_starts: u64,
    /// Those of them with two members that had no link. A real kernel hangs in such a recovery.
    pub unlinked_starts: u64,
    /// The events of POSIX locks.
    pub plocks: BTreeMap<&'static str, u64>,
    /// Views that activated a new configuration.
    pub configs_agreed: u64,
    /// How often a node changed to a new configuration.
    pub configs_taken: u64,
    /// How often a data disk got each role on a node.
    pub disk_roles: BTreeMap<String, u64>,
    /// Accidents that must reset nobody.
    pub accidents: u64,
    /// Injected faults.
    pub faults: BTreeMap<Fault, u64>,
    /// Splits by shape, by access to the qdisk, by scores, and the outcomes of the final ones.
    pub splits: BTreeMap<String, u64>,
    /// The time from the final split to the active view of one side; the maximum over several runs.
    pub split_us: Micros,
    /// Operations on resources, incidents, and the requests that views have carried out.
    pub services: BTreeMap<String, u64>,
    /// The events that cores were given, by `coverage::event_kind`.
    pub inputs: BTreeMap<&'static str, u64>,
    /// Commands that a target executed without an answer, by `coverage::command_kind`.
    pub lost_answers: BTreeMap<&'static str, u64>,
    /// Self-fences by reason.
    pub self_fences: BTreeMap<&'static str, u64>,
}

impl Counters {
    /// Counts a fault of the quorum disk.
    pub fn mishap(&mut self, what: Mishap) {
        self.mishaps[what as usize] += 1;
    }

    /// Adds the counters of another run.
    pub fn add(&mut self, other: &Counters) {
        self.heal_us = self.heal_us.max(other.heal_us);
        self.split_us = self.split_us.max(other.split_us);
        for (sum, part) in [
            (&mut self.simulated_us, other.simulated_us),
            (&mut self.events, other.events),
            (&mut self.steps, other.steps),
            (&mut self.frames, other.frames),
            (&mut self.frames_damaged, other.frames_damaged),
            (&mut self.frames_forged, other.frames_forged),
            (&mut self.accidents, other.accidents),
            (&mut self.boots, other.boots),
            (&mut self.agent_starts, other.agent_starts),
            (&mut self.left, other.left),
            (&mut self.rejoined, other.rejoined),
            (&mut self.blockers, other.blockers),
            (&mut self.left_without_consent, other.left_without_consent),
            (&mut self.restores, other.restores),
            (&mut self.pauses_between_actions, other.pauses_between_actions),
            (&mut self.registers, other.registers),
            (&mut self.slots_refused, other.slots_refused),
            (&mut self.repairs, other.repairs),
            (&mut self.early_registers, other.early_registers),
            (&mut self.registrations_renewed, other.registrations_renewed),
            (&mut self.preempts, other.preempts),
            (&mut self.reservation_alarms, other.reservation_alarms),
            (&mut self.keys_removed, other.keys_removed),
            (&mut self.gates, other.gates),
            (&mut self.views_committed, other.views_committed),
            (&mut self.views_activated, other.views_activated),
            (&mut self.writes_taken, other.writes_taken),
            (&mut self.writes_refused, other.writes_refused),
            (&mut self.lockspace_starts, other.lockspace_starts),
            (&mut self.unlinked_starts, other.unlinked_starts),
            (&mut self.configs_agreed, other.configs_agreed),
            (&mut self.configs_taken, other.configs_taken),
        ] {
            *sum += part;
        }
        self.refusals.iter_mut().zip(other.refusals).for_each(|(sum, part)| *sum += part);
        self.mishaps.iter_mut().zip(other.mishaps).for_each(|(sum, part)| *sum += part);
        add_all(&mut self.faults, &other.faults);
        add_all(&mut self.wait_ends, &other.wait_ends);
        add_all(&mut self.splits, &other.splits);
        add_all(&mut self.disk_roles, &other.disk_roles);
        add_all(&mut self.services, &other.services);
        add_all(&mut self.plocks, &other.plocks);
        add_all(&mut self.inputs, &other.inputs);
        add_all(&mut self.lost_answers, &other.lost_answers);
        add_all(&mut self.self_fences, &other.self_fences);
    }
}

fn add_all<K: Ord + Clone>(sums: &mut BTreeMap<K, u64>, parts: &BTreeMap<K, u64>) {
    parts.iter().for_each(|(what, times)| *sums.entry(what.clone()).or_default() += times);
}

fn named(counts: &BTreeMap<impl ToString, u64>) -> Vec<(String, u64)> {
    counts.iter().map(|(what, times)| (what.to_string(), *times)).collect()
}

/// The maximum line length of the report.
const COLUMNS: usize = 80;

/// Prints a heading and its items, wrapped.
fn list(f: &mut fmt::Formatter<'_>, heading: &str, items: &[(String, u64)]) -> fmt::Result {
    let there: Vec<String> =
        items.iter().filter(|(_, count)| *count > 0).map(|(name, count)| format!("{name} {count}")).collect();
    let mut line = format!("{heading}:");
    if there.is_empty() {
        line.push_str(" none");
    }
    for (index, item) in there.iter().enumerate() {
        let comma = if index + 1 < there.len() { "," } else { "" };
        if line.len() + item.len() + 1 + comma.len() > COLUMNS {
            writeln!(f, "{line}")?;
            line = " ".to_string();
        }
        line.push_str(&format!(" {item}{comma}"));
    }
    writeln!(f, "{line}")
}

fn pairs(items: &[(&str, u64)]) -> Vec<(String, u64)> {
    items.iter().map(|(name, count)| (name.to_string(), *count)).collect()
}

impl Counters {
    /// All counters, grouped under the headings of the report.
    fn groups(&self) -> Vec<(&'static str, Vec<(String, u64)>)> {
        let mut faults: Vec<(String, u64)> =
            self.faults.iter().map(|(fault, times)| (format!("{fault:?}"), *times)).collect();
        faults.push(("accidents".to_string(), self.accidents));
        faults.push(("pauses between actions".to_string(), self.pauses_between_actions));
        faults.push(("agents restarted".to_string(), self.agent_starts));
        faults.push(("left".to_string(), self.left));
        faults.push(("restarted after a leave".to_string(), self.rejoined));
        faults.push(("fences requested for a stall".to_string(), self.blockers));
        faults.push(("left without consent".to_string(), self.left_without_consent));
        faults.push(("snapshots restored".to_string(), self.restores));
        let mishaps = Mishap::ALL.iter().map(|what| (format!("{what:?}"), self.mishaps[*what as usize])).collect();
        let mut refusals = pairs(&[("damaged", self.frames_damaged), ("forged", self.frames_forged)]);
        refusals.extend(Refusal::ALL.iter().map(|why| (format!("refused: {why}"), self.refusals[*why as usize])));
        vec![
            ("work", pairs(&[("events", self.events), ("core steps", self.steps), ("boots", self.boots)])),
            ("views", pairs(&[("committed", self.views_committed), ("active", self.views_activated)])),
            ("fences", pairs(&[("preempts", self.preempts), ("keys removed", self.keys_removed)])),
            ("fences with evidence on", named(&self.wait_ends)),
            (
                "gates",
                pairs(&[
                    ("registers", self.registers),
                    ("opened", self.gates),
                    ("registered again", self.registrations_renewed),
                ]),
            ),
            (
                "same LUN",
                pairs(&[
                    ("slots refused", self.slots_refused),
                    ("qdisk repairs", self.repairs),
                    ("early registers", self.early_registers),
                ]),
            ),
            ("writes", pairs(&[("taken", self.writes_taken), ("refused", self.writes_refused)])),
            ("lockspaces", pairs(&[("started", self.lockspace_starts)])),
            ("POSIX locks", named(&self.plocks)),
            ("configurations", pairs(&[("agreed", self.configs_agreed), ("taken", self.configs_taken)])),
            ("data disks", named(&self.disk_roles)),
            ("services", named(&self.services)),
            ("resets", named(&self.self_fences)),
            ("inputs", named(&self.inputs)),
            ("lost answers", named(&self.lost_answers)),
            ("faults", faults),
            ("splits", named(&self.splits)),
            ("qdisk", mishaps),
            ("frames", [pairs(&[("sent", self.frames)]), refusals].concat()),
        ]
    }

    /// The totals as JSON.
    pub fn json(&self) -> serde_json::Value {
        let mut value = serde_json::json!({
            "simulated_s": self.simulated_us / S,
            "longest_way_back_s": self.heal_us as f64 / 1e6,
            "longest_split_s": self.split_us as f64 / 1e6,
        });
        for (heading, items) in self.groups() {
            let items: serde_json::Map<String, serde_json::Value> =
                items.into_iter().map(|(name, count)| (name, count.into())).collect();
            value[heading] = items.into();
        }
        value
    }
}

impl fmt::Display for Counters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (heading, items) in self.groups() {
            list(f, heading, &items)?;
        }
        let (simulated, back) = (self.simulated_us / S, self.heal_us as f64 / 1e6);
        let split = self.split_us as f64 / 1e6;
        write!(f, "time: simulated {simulated} s, longest recovery {back:.1} s, longest split {split:.1} s")
    }
}

/// The result of one run.
#[derive(Debug, Clone)]
pub struct Report {
    /// The options of the run.
    pub options: Options,
    /// The violation that ended it, if there was one.
    pub violation: Option<Violation>,
    /// The counters.
    pub counters: Counters,
    /// The trace, if it was requested.
    pub trace: Vec<String>,
    /// The first configuration, and those that were applied.
    pub configs: Vec<Settings>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = &self.options;
        write!(
            f,
            "seed {}: {} nodes, {} qdisk",
            options.seed,
            options.nodes,
            if options.qdisk { "with" } else { "no" }
        )?;
        match &self.violation {
            None => write!(f, ", all invariants held"),
            Some(violation) => write!(
                f,
                ", {} violated at {:.3} ms: {}\n    replay: {} --trace",
                violation.checker,
                violation.at as f64 / 1000.0,
                violation.text,
                options.command
            ),
        }
    }
}

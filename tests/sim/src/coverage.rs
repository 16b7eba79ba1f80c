//! Which inputs of the core the random worlds have drawn.
//!
//! A new kind of event or command does not compile until it is listed here, and a new field of `Settings` is found by
//! itself. `tests/coverage.rs` then fails until the worlds draw it.

use std::collections::{BTreeMap, BTreeSet};

use quorate::base::directives::Verb;
use quorate::base::service::{self, Outcome};
use quorate::cluster::event::{Packets, Reads, System};
use quorate::cluster::{Event, Settings};
use quorate::scsi::PrCommand;
use quorate::scsi::sessions::Progress;
use quorate::scsi::target::Personality;

use crate::{Counters, Fault, Report};

/// Defines a list of names, and a function that gives one of them for each value of a type.
macro_rules! kinds {
    ($all:ident, $function:ident, $type:ty, $($name:literal = $pattern:pat,)*) => {
        const $all: &[&str] = &[$($name),*];

        /// The name of this kind in the counters.
        pub fn $function(value: &$type) -> &'static str {
            match value {
                $($pattern => $name,)*
            }
        }
    };
}

kinds! {
    EVENTS, event_kind, Event<'_>,
    "tick" = Event::Tick,
    "frame" = Event::Frame { .. },
    "clone" = Event::Clone { .. },
    "qdisk written" = Event::QdiskWritten { result: Ok(()), .. },
    "qdisk not written" = Event::QdiskWritten { result: Err(_), .. },
    "qdisk read" = Event::QdiskRead { result: Ok(_), .. },
    "qdisk not read" = Event::QdiskRead { result: Err(_), .. },
    "command done" = Event::PrDone { outcome: Ok(_), .. },
    "command failed" = Event::PrDone { outcome: Err(_), .. },
    "flushed" = Event::Flushed { good: true, .. },
    "not flushed" = Event::Flushed { good: false, .. },
    "next login" = Event::SessionsEnded { progress: Progress::More, .. },
    "open login" = Event::SessionsEnded { progress: Progress::Open, .. },
    "sessions ended" = Event::SessionsEnded { progress: Progress::Over { gap: None, .. }, .. },
    "session missed" = Event::SessionsEnded { .. },
    "writes given up" = Event::WritesGivenUp(_),
    "stall below a file system" = Event::Reads(Reads { is_blocking: true, .. }),
    "late reads" = Event::Reads(Reads { are_late: true, .. }),
    "punctual reads" = Event::Reads(_),
    "fence" = Event::Fence(_),
    "confirm off" = Event::ConfirmOff(_),
    "give up" = Event::GiveUp(_),
    "withdrawn" = Event::Withdrawn(_),
    "dismiss" = Event::Dismiss,
    "admit" = Event::Admit(_),
    "expect pause" = Event::ExpectPause(_),
    "intent to leave" = Event::IntendToLeave(true),
    "leave called off" = Event::IntendToLeave(false),
    "leave" = Event::Leave,
    "large frames" = Event::MissesLargeFrames(_),
    "lock network" = Event::OffLockNetwork(_),
    "packets pass" = Event::Packets(Packets::Pass),
    "packets unsent" = Event::Packets(Packets::Unsent),
    "packets blocked" = Event::Packets(Packets::Blocked),
    "score" = Event::Score(_),
    "uplink" = Event::Uplink(_),
    "configuration" = Event::Config(_),
    "lockspace online" = Event::LockspaceOnline(_),
    "lockspace offline" = Event::LockspaceOffline { failed: false, .. },
    "lockspace withdrawn" = Event::LockspaceOffline { failed: true, .. },
    "lockspace gone" = Event::LockspaceGone(_),
    "lockspace unfenced" = Event::LockspaceUnfenced { .. },
    "kernel done" = Event::LockspaceDone { result: Ok(()), .. },
    "kernel failed" = Event::LockspaceDone { result: Err(_), .. },
    // The core begins with `Booting`, and no agent sends it.
    "system up" = Event::System(System::Up | System::Booting),
    "shutdown" = Event::System(System::ShuttingDown),
    "root fails" = Event::System(System::RootFails),
    "start failed before" = Event::StartFailedBefore(_),
    "request" = Event::ServiceRequest(_),
    "resource done" = Event::ResourceDone { outcome: Outcome::Done, .. },
    "resource found" = Event::ResourceDone { outcome: Outcome::Found, .. },
    "exclusive resource found" = Event::ResourceDone { outcome: Outcome::FoundExclusive, .. },
    "resource done after an error" = Event::ResourceDone { outcome: Outcome::DoneAfterIoError, .. },
    "resource marked as having errors" = Event::ResourceDone { outcome: Outcome::DoneWithErrorMark, .. },
    "resource warns" = Event::ResourceDone { outcome: Outcome::Warning(_), .. },
    "mount under way" = Event::ResourceDone { outcome: Outcome::Failed(service::Fault::MountUnderWay), .. },
    "resource failed" = Event::ResourceDone { outcome: Outcome::Failed(_), .. },
}

kinds! {
    COMMANDS, command_kind, PrCommand,
    "test unit ready" = PrCommand::TestUnitReady,
    "identify" = PrCommand::Identify,
    "read keys" = PrCommand::ReadKeys,
    "read reservation" = PrCommand::ReadReservation,
    "report capabilities" = PrCommand::ReportCapabilities,
    "read full status" = PrCommand::ReadFullStatus,
    "register" = PrCommand::Register { .. },
    "confirm" = PrCommand::Confirm { .. },
    "unregister" = PrCommand::Unregister { .. },
    "reserve" = PrCommand::Reserve { .. },
    "preempt and abort" = PrCommand::PreemptAbort { .. },
    "preempt" = PrCommand::Preempt { .. },
}

/// The counters of services that have no verb of their own.
const OF_SERVICES: [&str; 10] = [
    "changes that keep resources",
    "failed optional resources",
    "partial restores",
    "repairs",
    "ended repairs",
    "refused releases",
    "writers where the guard is up",
    "writers where the guard is down",
    "writers where the guard is lifted",
    "writers where the guard is lent",
];

/// Settings that the core only compares or copies.
const IDENTIFIERS: [&str; 3] = ["cluster", "qdisk.key_check", "services.digest"];

/// The sum of several runs.
#[derive(Debug, Default)]
pub struct Coverage {
    counters: Counters,
    /// The values of each setting.
    settings: BTreeMap<String, BTreeSet<String>>,
    /// The worlds that users have: see `WORLDS`.
    worlds: BTreeSet<&'static str>,
}

type IsWorld = fn(&crate::Options) -> bool;

const WORLDS: [(&str, IsWorld); 5] = [
    ("the shipped timing", |options| options.timing == quorate::config::TIMING),
    ("eight disks", |options| options.data_disks == 8),
    ("disks that come and go beside services", |options| options.spare_disks > 0 && options.services > 0),
    ("several paths", |options| options.paths > 1),
    ("slow writes", |options| options.slow_writes > 0),
];

impl Coverage {
    /// Adds a run.
    pub fn add(&mut self, report: &Report) {
        self.counters.add(&report.counters);
        report.configs.iter().for_each(|settings| self.add_settings(settings));
        self.worlds.insert(report.options.personality.name());
        self.worlds.extend(WORLDS.iter().filter(|(_, is)| is(&report.options)).map(|(name, _)| name));
    }

    /// Finds the fields in the indented `Debug` text, which has them all.
    fn add_settings(&mut self, settings: &Settings) {
        let text = format!("{settings:#?}");
        let mut open: Vec<(usize, &str, String)> = Vec::new();
        for line in text.lines() {
            let (indent, line) = (line.len() - line.trim_start().len(), line.trim_start());
            let is_closing = line.starts_with([')', ']', '}']);
            while open.last().is_some_and(|(at, ..)| *at > indent || (*at == indent && !is_closing)) {
                let path = open.iter().map(|(_, name, _)| *name).collect::<Vec<_>>().join(".");
                self.settings.entry(path).or_default().extend(open.pop().map(|(.., value)| value));
            }
            open.extend(line.split_once(": ").map(|(name, _)| (indent, name, String::new())));
            open.iter_mut().for_each(|(.., value)| value.push_str(line));
        }
    }

    /// All that no run has drawn.
    pub fn missing(&self) -> Vec<String> {
        let Counters { inputs, lost_answers, faults, services, .. } = &self.counters;
        let is_fixed = |(key, values): &(&String, &BTreeSet<_>)| values.len() < 2 && !IDENTIFIERS.contains(&&key[..]);
        let worlds = WORLDS.map(|(name, _)| name).into_iter().chain(Personality::ALL.map(Personality::name));
        let verbs = Verb::ALL.into_iter().map(|verb| format!("`{verb:?}`").to_lowercase());
        let mut all = Vec::new();
        all.extend(EVENTS.iter().filter(|kind| !inputs.contains_key(*kind)).map(|kind| format!("event: {kind}")));
        let answered = COMMANDS.iter().filter(|kind| !lost_answers.contains_key(*kind));
        all.extend(answered.map(|kind| format!("lost answer: {kind}")));
        all.extend(self.settings.iter().filter(is_fixed).map(|(key, _)| format!("another value of {key}")));
        all.extend(Fault::ALL.iter().filter(|fault| !faults.contains_key(fault)).map(|fault| format!("{fault:?}")));
        all.extend(worlds.filter(|name| !self.worlds.contains(name)).map(String::from));
        all.extend(verbs.filter(|verb| !services.contains_key(verb)));
        all.extend(OF_SERVICES.into_iter().filter(|name| !services.contains_key(*name)).map(String::from));
        let changes = ["rival changes", "take-backs"];
        all.extend(changes.into_iter().filter(|name| !services.contains_key(*name)).map(String::from));
        all.extend((self.counters.blockers == 0).then(|| "a fence for a stalled disk".into()));
        all
    }
}

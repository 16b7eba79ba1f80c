//! The result of a check: table, verdict and configuration.

use std::fmt::{self, Write};

use super::trials::{Evidence, Findings, TRIALS};
use crate::config::defaults::QUEUED_WRITES_MS;
use crate::ui::render::SCHEMA;
use crate::ui::text::json::Json;
use crate::ui::text::wrap::Wrap;

/// The result of a check that ran to its end.
#[derive(Debug)]
pub struct Report {
    pub(crate) device: String,
    pub(crate) model: String,
    pub(crate) machines: [String; 2],
    pub(crate) found: Findings,
}

impl Report {
    /// True if reservations can fence on this disk.
    pub fn usable(&self) -> bool {
        self.found.fault.is_none()
    }

    /// The settings that differ from the defaults, each with its consequence.
    pub(crate) fn settings(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let (usable, found) = (self.usable(), &self.found);
        let all = [
            (usable && !found.abort, "abort = \"preferred\"", "only the wait protects from queued writes"),
            (usable && !found.persist, "persist = \"preferred\"", "a power loss of the target undoes fences"),
        ];
        all.into_iter().filter_map(|(applies, line, why)| applies.then_some((line, why)))
    }

    /// True if `fencing.evidence` is known to work on this disk.
    pub(crate) fn offers_evidence(&self) -> bool {
        matches!(self.found.evidence, Evidence::Abort | Evidence::Login)
    }

    /// The verdict, with the likely cause if it is bad.
    pub fn verdict(&self) -> String {
        match (self.found.passed, TRIALS.get(self.found.passed)) {
            (0, Some(trial)) => format!("NOT usable as a shared disk. {}", trial.hint),
            (_, Some(trial)) => {
                format!("Reservations CANNOT fence on this disk, so quorate cannot use it. {}", trial.hint)
            }
            _ if self.found.abort && self.found.persist => "Reservations can fence on this disk.".into(),
            _ => "Reservations can fence on this disk, with reduced protection.".into(),
        }
    }

    /// Describes how the target treats writes that are queued at a fence.
    pub(crate) fn queued_writes(&self) -> String {
        let wait_s = QUEUED_WRITES_MS / 1000;
        let known = match &self.found.evidence {
            Evidence::Abort | Evidence::Login => {
                return format!(
                    "With fencing.evidence, a fence ends as soon as the target shows that the fenced node's queued \
                     writes are over. Without it, each fence waits {wait_s} s for them. Setup turns it on in a \
                     configuration that it writes, and `quorate cluster evidence on` in any other."
                );
            }
            Evidence::UnknownLogin => {
                "`quorate cluster evidence on` would end that wait early. This target's maker has changed LIO, so read \
                 guide/storage.md first."
            }
            Evidence::NotTried(why) => &format!("fencing.evidence was not tried, because {why}."),
            Evidence::Failed(why) => &format!("fencing.evidence would not shorten that: {why}."),
            Evidence::None if !self.found.abort => "The target cannot abort them.",
            Evidence::None => {
                "The target accepts an abort, but this check cannot show that the abort ends those writes. On SCST it \
                 does, and on LIO it does not. Read guide/storage.md before you set trust_abort."
            }
        };
        format!("By default, each fence waits {wait_s} s for the fenced node's queued writes. {known}")
    }

    /// Id, text and result of each line of the table.
    fn rows(&self) -> Vec<[&'static str; 3]> {
        let result = |at: usize| match at.cmp(&self.found.passed) {
            std::cmp::Ordering::Less => "ok",
            std::cmp::Ordering::Equal => "FAILED",
            std::cmp::Ordering::Greater => "not tried",
        };
        let optional = |has: bool| if self.usable() { ["missing", "ok"][usize::from(has)] } else { "not tried" };
        let mut rows: Vec<_> =
            TRIALS.iter().enumerate().map(|(at, trial)| [trial.id, trial.text, result(at)]).collect();
        let login = match self.found.evidence {
            Evidence::Login | Evidence::UnknownLogin => "ok",
            Evidence::Failed(_) => "missing",
            Evidence::None | Evidence::Abort | Evidence::NotTried(_) => "not tried",
        };
        rows.extend([
            ["abort", "Optional: PREEMPT AND ABORT", optional(self.found.abort)],
            ["persist", "Optional: the target says keys survive a power loss (APTPL)", optional(self.found.persist)],
            ["full_status", "Optional: READ FULL STATUS names the initiators", optional(self.found.full_status)],
            ["login", "Optional, on LIO: a login ends the other machine's session", login],
        ]);
        rows
    }

    /// Writes the document of docs/reference/status-json.md.
    pub fn json(&self, out: &mut dyn Write) -> fmt::Result {
        Json::document(out, |json| {
            json.number("schema", SCHEMA)?;
            json.text("version", env!("CARGO_PKG_VERSION"))?;
            json.text("device", &self.device)?;
            json.text("model", &self.model)?;
            json.list("machines", |list| self.machines.iter().try_for_each(|machine| list.text("", machine)))?;
            json.object("checks", |checks| {
                self.rows().iter().try_for_each(|[id, _, result]| checks.text(id, result.to_ascii_lowercase()))
            })?;
            json.maybe_text("fault", self.found.fault.as_ref())?;
            json.flag("usable", self.usable())?;
            json.text("verdict", self.verdict())?;
            json.flag("evidence", self.offers_evidence())?;
            json.list("fencing", |list| self.settings().try_for_each(|(line, _)| list.text("", line)))
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { device, model, machines: [a, b], found } = self;
        let out = &mut Wrap::new(f, 11);
        writeln!(out, "Disk:      {device}\nModel:     {model}\nMachine A: {a}\nMachine B: {b}")?;
        writeln!(out, "Version:   quorate {}\n", env!("CARGO_PKG_VERSION"))?;
        for (at, [_, text, result]) in self.rows().into_iter().enumerate() {
            writeln!(out, "{result:11}{text}")?;
            if let Some(fault) = found.fault.as_ref().filter(|_| at == found.passed) {
                writeln!(out, "           {fault}")?;
            }
        }
        writeln!(out, "\nVerdict:   {}", self.verdict())?;
        if !self.usable() {
            return Ok(());
        }
        writeln!(out, "Fences:    {}", self.queued_writes())?;
        if self.settings().next().is_none() {
            return writeln!(out, "Settings:  The defaults of [fencing] suit this disk.");
        }
        writeln!(out, "Settings:  This disk needs the following configuration.\n\n[fencing]")?;
        self.settings().try_for_each(|(line, why)| writeln!(out, "{line:23}# {why}"))
    }
}

//! `events`: the event log, one sentence for each event, oldest first.

use core::fmt::{self, Display, Write};

use super::super::facts::{Happening, Snapshot};
use super::super::json::Json;
use super::super::words::{MaybeAge, WithNames};
use super::super::wrap::Wrap;
use super::nodes::OtherKey;
use crate::base::trace::Entry;

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    out.indent(16);
    let mut none = true;
    for entry in snapshot.traces.iter() {
        none = false;
        let age = snapshot.facts.now_ms.saturating_sub(entry.at_ms);
        writeln!(out, "{:>11} ago {}", MaybeAge(Some(age)), sentence(snapshot, entry))?;
    }
    if none { writeln!(out, "No events yet.") } else { Ok(()) }
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    json.list("events", |list| {
        for entry in snapshot.traces.iter() {
            list.object("", |row| {
                row.number("number", entry.number)?;
                row.number("ms_ago", snapshot.facts.now_ms.saturating_sub(entry.at_ms))?;
                row.number("times", entry.times)?;
                row.text("text", WithNames(snapshot, entry.what))
            })?;
        }
        Ok(())
    })
}

impl Display for WithNames<'_, Happening> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            Happening::Core(trace) => WithNames(self.0, trace).fmt(f),
            Happening::Heuristics(note) => WithNames(self.0, note).fmt(f),
            Happening::Requested(request) => write!(f, "An operator requested `{request}`."),
            Happening::Applied(config) => write!(f, "An operator requested `config apply` of configuration {config}."),
            Happening::OtherKey(node) => write!(f, "ALARM: {}", OtherKey(self.0, node)),
            Happening::Remark(service, line) => write!(f, "Service {}: {line}", WithNames(self.0, service)),
            Happening::ExampleKey => f.write_str(
                "ALARM: this cluster accepts the public example key. `status` says what to do.",
            ),
            Happening::PlockRefused { unlocks: false } => {
                f.write_str("The POSIX lock table is full: fcntl fails with ENOLCK. `plocks` shows who holds the locks.")
            }
            Happening::PlockRefused { unlocks: true } => f.write_str(
                "The POSIX lock table is full: an unlock failed with ENOLCK. Its range stays locked until the process closes the \
                 file.",
            ),
        }
    }
}

/// The sentence for an event, with a count if it repeated.
pub fn sentence<'a>(snapshot: &'a Snapshot<'a>, entry: &'a Entry<Happening>) -> impl Display + 'a {
    struct Sentence<'a>(&'a Snapshot<'a>, &'a Entry<Happening>);
    impl Display for Sentence<'_> {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            WithNames(self.0, self.1.what).fmt(f)?;
            match self.1.times {
                1 => Ok(()),
                times => write!(f, " ({times} times)"),
            }
        }
    }
    Sentence(snapshot, entry)
}

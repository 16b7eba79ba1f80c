//! `heuristics`: each heuristic with its last result, and the score.

use core::fmt::{self, Display, Formatter, Write};

use crate::config::{Heuristic, Probe, Qdisk};
use crate::heuristics::{Last, Note, Outcome, Row, State};
use crate::ui::messages::{Age, Errno, MaybeAge, Plain, WithNames};
use crate::ui::snapshot::Snapshot;
use crate::ui::text::json::Json;
use crate::ui::text::wrap::Wrap;

/// Indentation of the lines below a heuristic's row.
const INDENT: usize = 6;

/// Writes the score for the other commands, and the effect of a low one. Nothing if there are no heuristics.
pub(super) fn score_line(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    score(snapshot, "; see `cluster heuristics`", out)
}

fn score(snapshot: &Snapshot<'_>, see: &str, out: &mut Wrap<'_>) -> fmt::Result {
    let Some(qdisk) = configured(snapshot) else { return Ok(()) };
    let (score, full, min) = (snapshot.status.score, qdisk.full_score(), qdisk.min_score);
    write!(out, "Score: {score} of {full}, {min} needed")?;
    match score >= min {
        true => writeln!(out),
        false => writeln!(out, ", too low: this node does not use the quorum disk's votes{see}"),
    }
}

/// The quorum disk configuration, if it has heuristics.
fn configured<'a>(snapshot: &Snapshot<'a>) -> Option<&'a Qdisk> {
    snapshot.agent.cluster.qdisk.as_ref().filter(|qdisk| !qdisk.heuristics.is_empty())
}

/// The heuristics with their state.
fn rows<'a>(snapshot: &Snapshot<'a>) -> impl Iterator<Item = (&'a Heuristic, &'a Row)> {
    let configured = snapshot.agent.cluster.qdisk.as_ref();
    configured.into_iter().flat_map(|qdisk| &qdisk.heuristics).zip(snapshot.agent.heuristics.rows())
}

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let Some(qdisk) = configured(snapshot) else {
        return writeln!(out, "No heuristics are configured: every node may use the quorum disk's votes.");
    };
    score(snapshot, "", out)?;
    if qdisk.reboot_on_low_score {
        writeln!(out, "This machine resets itself when its score falls below {}.", qdisk.min_score)?;
    }
    out.indent(INDENT);
    writeln!(out, " No Kind    Score State          For Streak Last result")?;
    for ((heuristic, row), number) in rows(snapshot).zip(1..) {
        let age = |ms: u64| snapshot.agent.now_ms.saturating_sub(ms);
        write!(out, "{number:>3} {:<7} {:>5} ", heuristic.probe.kind(), heuristic.score)?;
        write!(out, "{:<7} {:>10} {:>6}", word(row.state), MaybeAge(Some(age(row.state_since_ms))), row.streak)?;
        match row.last {
            Some(last) => writeln!(out, " {} ago", MaybeAge(Some(age(last.at_ms))))?,
            None => writeln!(out, " never")?,
        }
        write!(out, "{:INDENT$}{}: ", "", heuristic.probe)?;
        match row.last {
            Some(last) => write!(out, "{}", Result(heuristic, last))?,
            None => write!(out, "not tried yet")?,
        }
        out.write_str(if row.is_hung() { "; hung, not tried again until it returns\n" } else { "\n" })?;
    }
    Ok(())
}

/// Writes the heuristics that fail on this node, after a change of the configuration.
pub fn failures(snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    for ((heuristic, row), index) in rows(snapshot).zip(0..).filter(|((_, row), _)| row.state == State::Down) {
        let Some(last) = row.last else { continue };
        writeln!(out, "{} fails on this node: {}.", WithNames(snapshot, Which(index)), Result(heuristic, last))?;
    }
    Ok(())
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    let qdisk = snapshot.agent.cluster.qdisk.as_ref();
    let (full, min) = qdisk.map_or((0, 0), |qdisk| (qdisk.full_score(), qdisk.min_score));
    json.number("score", snapshot.status.score)?;
    json.number("full_score", full)?;
    json.number("min_score", min)?;
    json.flag("sufficient", snapshot.status.score >= min)?;
    json.flag("reboot_on_low_score", qdisk.is_some_and(|qdisk| qdisk.reboot_on_low_score))?;
    json.list("heuristics", |list| {
        for ((heuristic, row), number) in rows(snapshot).zip(1u32..) {
            let age = |ms: u64| snapshot.agent.now_ms.saturating_sub(ms);
            list.object("", |json| {
                json.number("number", number)?;
                json.text("kind", heuristic.probe.kind())?;
                json.text("target", &heuristic.probe)?;
                json.number("score", heuristic.score)?;
                json.text("state", word(row.state))?;
                json.number("state_ms_ago", age(row.state_since_ms))?;
                json.number("streak", row.streak)?;
                json.maybe_flag("good", row.last.map(|last| last.outcome == Outcome::Good))?;
                json.maybe_text("result", row.last.map(|last| Result(heuristic, last)))?;
                json.maybe_number("result_ms_ago", row.last.map(|last| age(last.at_ms)))?;
                json.maybe_number("took_ms", row.last.map(|last| last.took_ms))?;
                json.flag("hung", row.is_hung())?;
                json.number("interval_ms", heuristic.interval_ms)?;
                json.number("timeout_ms", heuristic.timeout_ms)?;
                json.number("tko", heuristic.tko)
            })?;
        }
        Ok(())
    })
}

const fn word(state: State) -> &'static str {
    match state {
        State::Untried => "untried",
        State::Up => "up",
        State::Down => "down",
    }
}

/// The last result of a heuristic, in words.
struct Result<'a>(&'a Heuristic, Last);

impl Display for Result<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Result(heuristic, last) = self;
        match (last.outcome, &heuristic.probe) {
            (Outcome::Good, Probe::Ping(_)) => write!(f, "reply after {}", Age(last.took_ms)),
            (Outcome::Good, Probe::Tcp(_)) => write!(f, "connected after {}", Age(last.took_ms)),
            (Outcome::Good, Probe::Link(_)) => f.write_str("carrier"),
            (Outcome::Good, Probe::Disk(_)) => write!(f, "first block read after {}", Age(last.took_ms)),
            (Outcome::Good, Probe::Program(_) | Probe::Shell(_)) => {
                write!(f, "exit code 0 after {}", Age(last.took_ms))
            }
            (outcome, _) => Failure(heuristic, outcome).fmt(f),
        }
    }
}

/// A failure in words.
struct Failure<'a>(&'a Heuristic, Outcome);

impl Display for Failure<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Failure(Heuristic { probe, timeout_ms, .. }, outcome) = self;
        match (*outcome, probe) {
            (Outcome::Good, _) => f.write_str("good"),
            (Outcome::Late, Probe::Ping(_)) => write!(f, "no reply within {timeout_ms} ms"),
            (Outcome::Late, Probe::Tcp(_)) => write!(f, "no connection within {timeout_ms} ms"),
            (Outcome::Late, Probe::Link(_)) => write!(f, "no reply from the kernel within {timeout_ms} ms"),
            (Outcome::Late, Probe::Disk(_)) => write!(f, "first block not read within {timeout_ms} ms"),
            (Outcome::Late, Probe::Program(_) | Probe::Shell(_)) => write!(f, "killed after {timeout_ms} ms"),
            (Outcome::Os(errno), Probe::Link(_)) if errno == libc::ENOENT => f.write_str("no such interface"),
            (Outcome::Os(errno), Probe::Program(_) | Probe::Shell(_)) => {
                write!(f, "cannot start it: {}", Plain(Errno(errno)))
            }
            (Outcome::Os(errno), _) => Plain(Errno(errno)).fmt(f),
            (Outcome::NoCarrier, _) => f.write_str("no carrier"),
            (Outcome::LinkDown, _) => f.write_str("the interface is down"),
            (Outcome::Short, _) => f.write_str("it is shorter than one block"),
            (Outcome::NotADisk, _) => f.write_str("neither a block device nor a file"),
            (Outcome::Exit(code), _) => write!(f, "exit code {code}"),
            (Outcome::Signal(signal), _) => write!(f, "killed by signal {signal}"),
        }
    }
}

/// A heuristic by its index.
#[derive(Clone, Copy)]
struct Which(u8);

/// `Heuristic 2 (ping 10.0.0.254)`, at the beginning of a sentence.
impl Display for WithNames<'_, Which> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let index = usize::from(self.1.0);
        match heuristic(self.0, self.1.0) {
            Some(heuristic) => write!(f, "Heuristic {} ({} {})", index + 1, heuristic.probe.kind(), heuristic.probe),
            None => write!(f, "Heuristic {}", index + 1),
        }
    }
}

fn heuristic<'a>(snapshot: &Snapshot<'a>, index: u8) -> Option<&'a Heuristic> {
    snapshot.agent.cluster.qdisk.as_ref()?.heuristics.get(usize::from(index))
}

impl Display for WithNames<'_, Note> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let WithNames(snapshot, note) = *self;
        let which = |index: u8| WithNames(snapshot, Which(index));
        let min = snapshot.agent.cluster.qdisk.as_ref().map_or(0, |qdisk| qdisk.min_score);
        match note {
            Note::Up { heuristic } => write!(f, "{} is up.", which(heuristic)),
            Note::Down { heuristic: index, outcome, failures } => {
                write!(f, "{} is down", which(index))?;
                if let Some(heuristic) = heuristic(snapshot, index) {
                    write!(f, ": {}", Failure(heuristic, outcome))?;
                }
                if failures > 1 { write!(f, ", {failures} times in a row.") } else { f.write_str(".") }
            }
            Note::Hung { heuristic } => {
                write!(f, "{} hangs; it is not tried again until it returns.", which(heuristic))
            }
            Note::Returned { heuristic } => write!(f, "{} returned.", which(heuristic)),
            Note::Output { heuristic, line } => write!(f, "Heuristic {} says: {}", heuristic + 1, line.as_str()),
            Note::Sufficient { score } => {
                write!(f, "Score {score}, {min} needed: this node may use the quorum disk's votes.")
            }
            Note::Insufficient { score } => {
                write!(f, "Score {score}, {min} needed: this node does not use the quorum disk's votes.")
            }
            Note::Resets { score } => {
                write!(f, "RESETTING THIS MACHINE: score {score}, {min} needed, and reboot_on_low_score is set.")
            }
        }
    }
}

//! Tracks whether each heuristic is up or down, and adds up the score.
//!
//! ```text
//! untried --success--> up --tko failures in a row--> down --one success--> up
//! untried --tko failures in a row--> down
//! ```
//!
//! This is qdiskd's rule, except for a run that does not return: qdiskd waited for a program for interval * (tko - 1)
//! seconds and then took the heuristic down at once. Here the timeout counts as one failure, and each interval until
//! the run returns as one more. Its late result is ignored, and other heuristics are not delayed.

use heapless::Vec;

use super::{Line, Note, Outcome};
use crate::base::limits::HEURISTICS_MAX;
use crate::config::Qdisk;

/// Interval for the first `tko` runs of a heuristic that has never succeeded: at boot the network comes up shortly
/// after the agent, and a node must not wait a whole interval for it.
const FIRST_INTERVAL_MS: u64 = 500;
/// Retry interval while a peer is silent, until the heuristic succeeds again.
const DOUBT_INTERVAL_MS: u64 = 100;
/// A run is considered hung if it has not returned this long after its timeout. A driver that honours its timeout needs
/// a moment to report it.
const HUNG_AFTER_MS: u64 = 500;

/// State of a heuristic. Its score counts only if it is up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// It has neither succeeded nor failed `tko` times yet.
    Untried,
    /// It succeeded, and has not failed `tko` times in a row since.
    Up,
    /// It failed.
    Down,
}

/// The last result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Last {
    /// The result.
    pub outcome: Outcome,
    /// Duration of the run.
    pub took_ms: u64,
    /// Time at which the result was known.
    pub at_ms: u64,
}

/// A run to start. Its result must be returned with the same number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Try {
    /// Index of the heuristic.
    pub heuristic: usize,
    /// Per-heuristic sequence number of the run.
    pub number: u64,
}

/// One heuristic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    score: u16,
    interval_ms: u64,
    timeout_ms: u64,
    tko: u32,
    /// Up or down.
    pub state: State,
    /// Time of the last change of `state`.
    pub state_since_ms: u64,
    /// Its last result.
    pub last: Option<Last>,
    /// Successes or failures in a row.
    pub streak: u32,
    tries: u64,
    /// Start of the last run.
    began_ms: u64,
    /// Start of the next regular run.
    next_ms: u64,
    running: Option<Running>,
    /// The last result differs from the one before.
    changed: bool,
    /// Start of the last run if it succeeded.
    good_ms: Option<u64>,
    /// A peer is silent: try again as soon as possible.
    doubted: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Running {
    started_ms: u64,
    /// Time at which its timeout was counted as a failure.
    late_ms: Option<u64>,
    hung: bool,
    /// An extra run triggered by a silent peer. Its failure does not count, or a short network outage would cost a view
    /// its votes.
    extra: bool,
}

impl Row {
    /// True if a run is hung.
    pub fn is_hung(&self) -> bool {
        self.running.is_some_and(|running| running.hung)
    }

    fn up(&self) -> bool {
        self.state == State::Up
    }

    /// Time of the next event for this heuristic.
    fn deadline_ms(&self) -> u64 {
        match self.running {
            None => self.next_try_ms(),
            Some(running) => match running.late_ms {
                None => running.started_ms + self.timeout_ms,
                Some(late_ms) => self.overdue_ms(late_ms),
            },
        }
    }

    fn next_try_ms(&self) -> u64 {
        if self.doubted { self.next_ms.min(self.began_ms + DOUBT_INTERVAL_MS) } else { self.next_ms }
    }

    /// Time at which an outstanding run counts as one more failure. After a pause of the whole machine its driver still
    /// gets `HUNG_AFTER_MS` to report.
    fn overdue_ms(&self, late_ms: u64) -> u64 {
        self.next_ms.max(late_ms + HUNG_AFTER_MS)
    }

    /// Starts a run. The next one follows after an interval, or sooner if the heuristic has never succeeded.
    fn begin(&mut self, now_ms: u64) {
        let extra = now_ms < self.next_ms;
        if !extra {
            let first = self.state != State::Up && self.tries < u64::from(self.tko);
            self.next_ms = now_ms + if first { self.interval_ms.min(FIRST_INTERVAL_MS) } else { self.interval_ms };
        }
        self.tries += 1;
        self.began_ms = now_ms;
        self.running = Some(Running { started_ms: now_ms, late_ms: None, hung: false, extra });
    }

    fn result(
        &mut self,
        heuristic: u8,
        now_ms: u64,
        extra: bool,
        outcome: Outcome,
        took_ms: u64,
        emit: &mut dyn FnMut(Note),
    ) {
        let good = outcome == Outcome::Good;
        self.good_ms = good.then_some(self.began_ms);
        if extra && !good {
            self.changed = false;
            return;
        }
        let same_side = self.last.is_some_and(|last| (last.outcome == Outcome::Good) == good);
        self.changed = self.last.is_none_or(|last| last.outcome != outcome);
        self.streak = if same_side { self.streak.saturating_add(1) } else { 1 };
        self.last = Some(Last { outcome, took_ms, at_ms: now_ms });
        let state = match good {
            true => State::Up,
            false if self.streak < self.tko => self.state,
            false => State::Down,
        };
        if state == self.state {
            return;
        }
        (self.state, self.state_since_ms) = (state, now_ms);
        emit(match state {
            State::Up => Note::Up { heuristic },
            State::Untried | State::Down => Note::Down { heuristic, outcome, failures: self.streak },
        });
    }
}

/// All heuristics of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tracker {
    rows: Vec<Row, HEURISTICS_MAX>,
    min_score: u16,
    reboot: bool,
    /// Is the score sufficient? `None` until it is, or until all heuristics have settled.
    sufficient: Option<bool>,
    was_sufficient: bool,
}

impl Tracker {
    /// All heuristics are due at once. Without a quorum disk there are none.
    pub fn new(qdisk: Option<&Qdisk>, now_ms: u64) -> Tracker {
        let heuristics = qdisk.iter().flat_map(|qdisk| &qdisk.heuristics);
        let rows = heuristics.map(|heuristic| Row {
            score: heuristic.score,
            interval_ms: heuristic.interval_ms.into(),
            timeout_ms: heuristic.timeout_ms.into(),
            tko: heuristic.tko.into(),
            state: State::Untried,
            state_since_ms: now_ms,
            last: None,
            streak: 0,
            tries: 0,
            began_ms: now_ms,
            next_ms: now_ms,
            running: None,
            changed: false,
            good_ms: None,
            doubted: false,
        });
        Tracker {
            rows: rows.collect(),
            min_score: qdisk.map_or(0, |qdisk| qdisk.min_score),
            reboot: qdisk.is_some_and(|qdisk| qdisk.reboot_on_low_score),
            sufficient: None,
            was_sufficient: false,
        }
    }

    /// The heuristics, in the order of the configuration.
    pub fn rows(&self) -> &[Row] {
        &self.rows
    }

    /// Sum of the scores of all heuristics that are up.
    pub fn score(&self) -> u16 {
        // Cannot overflow: configuration validation limits the total to a u16.
        self.rows.iter().filter(|row| row.up()).map(|row| row.score).sum()
    }

    /// Has every heuristic succeeded, or failed `tko` times in a row?
    pub fn is_settled(&self) -> bool {
        self.rows.iter().all(|row| row.state != State::Untried)
    }

    /// Must the machine be reset? Only with `reboot_on_low_score`, and only if the score was sufficient before: a reset
    /// does not help a node that has never reached its router.
    pub fn wants_reset(&self) -> bool {
        self.reboot && self.was_sufficient && self.sufficient == Some(false)
    }

    /// Time at which to call `pass` and `due` again if no run finishes first; `u64::MAX` without heuristics.
    pub fn deadline_ms(&self) -> u64 {
        self.rows.iter().map(Row::deadline_ms).min().unwrap_or(u64::MAX)
    }

    /// Counts overdue runs as failures. Call `finished` for completed runs before calling this.
    pub fn pass(&mut self, now_ms: u64, emit: &mut dyn FnMut(Note)) {
        for (row, heuristic) in self.rows.iter_mut().zip(0..) {
            let Some(mut running) = row.running else { continue };
            if now_ms < row.deadline_ms() {
                continue;
            }
            if running.late_ms.is_none() {
                running.late_ms = Some(now_ms);
                row.result(heuristic, now_ms, running.extra, Outcome::Late, row.timeout_ms, emit);
            } else {
                if !running.hung {
                    running.hung = true;
                    emit(Note::Hung { heuristic });
                }
                row.result(heuristic, now_ms, false, Outcome::Late, now_ms - running.started_ms, emit);
                row.next_ms = now_ms + row.interval_ms;
            }
            row.running = Some(running);
        }
        self.update_score(emit);
    }

    /// The core reports that a peer has been silent since `since_ms`. Heuristics that have not succeeded since are
    /// tried every `DOUBT_INTERVAL_MS` until they do.
    pub fn doubt(&mut self, since_ms: Option<u64>) {
        for row in &mut self.rows {
            row.doubted = since_ms.is_some_and(|since_ms| row.good_ms.is_none_or(|good_ms| good_ms <= since_ms));
        }
    }

    /// If the latest runs alone give a sufficient score, the start time of the oldest run needed to reach it.
    pub fn passed_ms(&self) -> Option<u64> {
        let mut good: Vec<(u64, u16), HEURISTICS_MAX> =
            self.rows.iter().filter_map(|row| Some((row.good_ms?, row.score))).collect();
        good.sort_unstable();
        let mut sum = 0;
        let newest_first = good.iter().rev();
        let mut enough = newest_first.filter(|(_, score)| {
            sum += score;
            sum >= self.min_score
        });
        enough.next().map(|(good_ms, _)| *good_ms)
    }

    /// Returns a run to start now. Call it until it returns `None`.
    pub fn due(&mut self, now_ms: u64) -> Option<Try> {
        let mut rows = self.rows.iter_mut().enumerate();
        let (heuristic, row) = rows.find(|(_, row)| row.running.is_none() && now_ms >= row.next_try_ms())?;
        row.begin(now_ms);
        Some(Try { heuristic, number: row.tries })
    }

    /// Handles the result of a run that returned after `took_ms`. A late result, or one with an old number, is ignored.
    pub fn finished(
        &mut self,
        which: Try,
        now_ms: u64,
        outcome: Outcome,
        took_ms: u64,
        output: &[Line],
        emit: &mut dyn FnMut(Note),
    ) {
        let Some(row) = self.rows.get_mut(which.heuristic).filter(|row| row.tries == which.number) else { return };
        let Some(running) = row.running.take() else { return };
        let heuristic = which.heuristic as u8;
        if running.hung {
            emit(Note::Returned { heuristic });
        }
        if running.late_ms.is_none() {
            let outcome = if took_ms > row.timeout_ms { Outcome::Late } else { outcome };
            row.result(heuristic, now_ms, running.extra, outcome, took_ms, emit);
            if row.up() && !running.extra {
                row.next_ms = running.started_ms + row.interval_ms;
            }
        }
        if row.changed {
            output.iter().for_each(|line| emit(Note::Output { heuristic, line: *line }));
        }
        self.update_score(emit);
    }

    fn update_score(&mut self, emit: &mut dyn FnMut(Note)) {
        let score = self.score();
        let enough = score >= self.min_score;
        let early = self.sufficient.is_none() && !self.is_settled();
        if self.rows.is_empty() || (early && !enough) {
            return;
        }
        if self.sufficient != Some(enough) {
            self.sufficient = Some(enough);
            emit(if enough { Note::Sufficient { score } } else { Note::Insufficient { score } });
        }
        self.was_sufficient |= enough;
    }
}

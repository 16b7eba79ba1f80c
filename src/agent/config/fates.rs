//! Remembers what has become of recent changes, and holds the probation of the one that this node was given.

use core::fmt::{self, Write};

use heapless::Deque;

use crate::api::State;
use crate::base::ConfigStamp;
use crate::cluster::Node;
use crate::cluster::services::{Probation, Setback, Verdict};
use crate::config::Revision;
use crate::ui::reply::{outcome, plain, with_value};
use crate::ui::snapshot::TakeBackCause;

/// A client asks several times a second, so it does not miss this many changes.
const REMEMBERED: usize = 32;

/// The recent changes.
pub struct Fates {
    /// The configurations that have been active under this agent, oldest first. The last one still is.
    past: Deque<Past, REMEMBERED>,
    trial: Option<Trial>,
    /// The last change that has failed its probation here.
    failure: Option<(Revision, TakeBackCause)>,
}

/// A change that this node takes back if it fails.
pub struct Trial {
    pub revision: Revision,
    pub probation: Probation,
    /// The configuration that would take it back.
    pub undo: ConfigStamp,
}

#[derive(Clone, Copy)]
struct Past {
    revision: Revision,
    /// Its `Trial::undo`, for as long as that may come. Another node that was given the same change may be first.
    undo: ConfigStamp,
    /// It has taken back the one before it.
    is_take_back: bool,
}

/// The answer to a client that follows a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Pending,
    /// It is active, and may still be taken back.
    OnProbation,
    /// It is active, or a later change has built on it.
    Kept,
    TakenBack(Revision),
    /// It has never been active, and never will be.
    Overtaken,
    /// It is older than all that this agent remembers.
    Forgotten,
}

impl Fates {
    pub fn new(booted: Revision) -> Fates {
        let mut fates = Fates { past: Deque::new(), trial: None, failure: None };
        fates.note_active(booted, ConfigStamp::NONE);
        fates
    }

    /// This node was given a change. `None` if it is not to be taken back.
    pub fn note_proposal(&mut self, trial: Option<Trial>) {
        self.trial = trial;
    }

    /// A configuration has become active.
    pub fn note_active(&mut self, revision: Revision, config: ConfigStamp) {
        let is_take_back = self.past.back().is_some_and(|before| before.undo == config);
        let trial = self.trial.as_ref().filter(|trial| trial.revision == revision);
        let undo = trial.map_or(ConfigStamp::NONE, |trial| trial.undo);
        if self.past.is_full() {
            self.past.pop_front();
        }
        // Cannot fail, because there is room now.
        let _ = self.past.push_back(Past { revision, undo, is_take_back });
    }

    /// Returns the reason if the active configuration has just failed its probation.
    pub fn judge(&mut self, now_ms: u64, node: &Node) -> Option<Setback> {
        let verdict = self.trial.as_mut()?.probation.poll(&node.evidence(now_ms));
        if verdict == Verdict::Open {
            return None;
        }
        let undo = self.trial.take()?.undo;
        if let Verdict::Failed(setback) = verdict {
            return Some(setback);
        }
        if node.staged_config() != undo {
            self.let_stand();
        }
        None
    }

    /// The active configuration is not taken back, even if an operator returns to the old services.
    pub fn let_stand(&mut self) {
        self.past.back_mut().into_iter().for_each(|active| active.undo = ConfigStamp::NONE);
    }

    /// The active configuration is being taken back for this reason.
    pub fn note_failure(&mut self, cause: TakeBackCause) {
        self.failure = self.past.back().map(|active| (active.revision, cause));
    }

    /// Is the active configuration on probation here?
    pub fn is_on_probation(&self) -> bool {
        self.trial.as_ref().zip(self.past.back()).is_some_and(|(trial, active)| trial.revision == active.revision)
    }

    /// If the active configuration is a take-back: the version that it has taken back, and why.
    pub fn taken_back(&self) -> Option<(u32, TakeBackCause)> {
        let mut latest = self.past.iter().rev();
        latest.next().filter(|active| active.is_take_back)?;
        latest.next().map(|failed| (failed.revision.version, self.cause(failed.revision)))
    }

    fn cause(&self, failed: Revision) -> TakeBackCause {
        match self.failure {
            Some((revision, cause)) if revision == failed => cause,
            _ => TakeBackCause::written("a service that ran before it did not run after it"),
        }
    }

    /// `next`: the configuration that is being agreed on, if any.
    pub fn of(&self, revision: Revision, next: ConfigStamp) -> Fate {
        let mut since = self.past.iter().skip_while(|past| past.revision != revision);
        let is_earlier = |past: Option<&Past>| past.is_some_and(|past| past.revision.version < revision.version);
        match (since.next(), since.next()) {
            (Some(_), Some(successor)) if successor.is_take_back => Fate::TakenBack(successor.revision),
            (Some(_), None) if self.is_on_probation() => Fate::OnProbation,
            (Some(active), None) if next != ConfigStamp::NONE && next == active.undo => Fate::OnProbation,
            (Some(_), _) => Fate::Kept,
            (None, _) if is_earlier(self.past.back()) => Fate::Pending,
            (None, _) if is_earlier(self.past.front()) => Fate::Overtaken,
            (None, _) => Fate::Forgotten,
        }
    }

    /// Answers `SocketQuery::ConfigFate`.
    pub fn answer(&self, revision: Revision, next: ConfigStamp, out: &mut dyn Write) -> fmt::Result {
        let fate = self.of(revision, next);
        let decide = |text: &mut dyn Write| match fate {
            Fate::Pending | Fate::OnProbation => Ok(State::Waiting),
            Fate::Kept => Ok(State::Done),
            Fate::TakenBack(_) => outcome(State::Failed, self.cause(revision), text),
            Fate::Overtaken => outcome(State::Failed, "another change has become active in its place", text),
            Fate::Forgotten => outcome(State::Failed, "the agent does not remember what has become of it", text),
        };
        if fate == Fate::Forgotten {
            return plain(out, decide);
        }
        let by = if let Fate::TakenBack(by) = fate { Some(by) } else { None };
        with_value(out, decide, |json| json.object("value", |json| json.maybe_text("taken_back_by", by)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(version: u32) -> Revision {
        Revision { version, fingerprint: 7 }
    }

    fn stamp(version: u32) -> ConfigStamp {
        ConfigStamp { version, digest: 7 }
    }

    #[test]
    fn a_change_is_lost_only_if_it_was_never_active() {
        let mut fates = Fates::new(revision(1));
        let rival = Revision { fingerprint: 8, ..revision(2) };
        assert_eq!(fates.of(rival, stamp(2)), Fate::Pending, "it may still be staged on another node");
        (2..=3).for_each(|version| fates.note_active(revision(version), stamp(version)));
        let of = |fates: &Fates, revision| fates.of(revision, ConfigStamp::NONE);
        assert_eq!((of(&fates, revision(2)), of(&fates, rival)), (Fate::Kept, Fate::Overtaken));
        (4..40).for_each(|version| fates.note_active(revision(version), stamp(version)));
        assert_eq!((of(&fates, revision(2)), of(&fates, rival)), (Fate::Forgotten, Fate::Forgotten));
    }

    #[test]
    fn a_take_back_by_another_node_is_told_from_a_later_change() {
        for (successor, want) in [(stamp(3), Fate::TakenBack(revision(3))), (stamp(9), Fate::Kept)] {
            let mut fates = Fates::new(revision(1));
            let probation = Probation::new(stamp(2), &[], None, 0);
            fates.note_proposal(Some(Trial { revision: revision(2), probation, undo: stamp(3) }));
            fates.note_active(revision(2), stamp(2));
            assert_eq!(fates.of(revision(2), ConfigStamp::NONE), Fate::OnProbation);
            fates.note_active(revision(3), successor);
            assert_eq!(fates.of(revision(2), ConfigStamp::NONE), want);
            assert_eq!(fates.taken_back().is_some(), want != Fate::Kept);
        }
    }
}

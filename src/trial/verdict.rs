//! The verdict on a trial, from what the examiner has observed.

use serde::{Deserialize, Serialize};

use super::Trial;
use super::call::{Note, Outcome};
use crate::base::NodeSet;

/// A pause or a stall is a trace of the fault only if it is this many times the usual one.
const UNUSUAL: u32 = 2;
/// The shortest pause of a node that is a trace. Its witness reports every 100 ms.
const PAUSE_MS_MIN: u32 = 400;
/// The shortest stall of all writes that is a trace.
const STALL_MS_MIN: u32 = 1500;

/// The longest gap during the fault, and the longest one that the fault cannot have caused.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// During the fault.
    pub longest_ms: u32,
    /// Before the fault, or on other nodes.
    pub usual_ms: u32,
}

impl Gap {
    fn stands_out(self, least_ms: u32) -> bool {
        self.longest_ms >= least_ms.max(self.usual_ms.saturating_mul(UNUSUAL))
    }
}

/// All that is known about one trial.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observed {
    /// Why the trial was not carried out to its end.
    pub skipped: Option<Note>,
    /// All nodes of the cluster.
    pub nodes: NodeSet,
    /// The nodes that the fault was aimed at.
    pub victims: NodeSet,
    /// The nodes that have lost their membership, or have a new incarnation.
    pub dropped: NodeSet,
    /// The victims have stopped to report or to write, for longer than the cluster tolerates.
    pub have_stopped: bool,
    /// The victims are out of an active view.
    pub are_fenced: bool,
    /// The victims have left by themselves.
    pub have_left: bool,
    /// Writes and services have gone on without the victims.
    pub went_on: bool,
    /// In the end all nodes were members again, and writes and services went on.
    pub came_back: bool,
    /// Between two reports of a victim.
    pub pause: Gap,
    /// Between two confirmed writes of any nodes, while the storage had its fault.
    pub stall: Gap,
    /// The agent has reported a failed path.
    pub lost_a_path: bool,
    /// The agent has found the disk without its keys or its reservation.
    pub forgot_keys: bool,
    /// The key of a fenced node has come back.
    pub key_returned: bool,
    /// The end of `Task::FencedWrite`.
    pub fenced_write: Option<Outcome>,
    /// The end of `Task::Check`, for all ledgers.
    pub check: Option<Outcome>,
    /// The longest time without a confirmed write.
    pub write_wait_ms: Option<u32>,
    /// The longest time in which a service was down.
    pub service_wait_ms: Option<u32>,
}

/// The result of a trial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// The fault has happened, and all that has to hold has held.
    Pass,
    /// Something has not held.
    Fail(Failure<'a>),
    /// Nothing is known, for this reason.
    NotRun(&'a str),
}

/// What has not held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure<'a> {
    /// The disk has taken a write of a fenced node.
    AcceptsFencedWrites,
    /// This many confirmed records are gone.
    LosesWrites(u32),
    /// The ledgers cannot be read, for this reason.
    Unreadable(&'a str),
    /// The disk has forgotten who may write, or who may not.
    ForgetsKeys,
    /// These nodes should have stayed members.
    NeedlessReset(NodeSet),
    /// A victim has stopped, and was not fenced.
    NotFenced,
    /// A victim was fenced, although it was shut down in good order.
    DidNotLeave,
    /// Writes or services have not gone on without the victims.
    Outage,
    /// The cluster has not returned to full strength.
    NoRecovery,
}

impl Failure<'_> {
    /// True if further faults could damage data on this storage.
    pub const fn endangers_data(self) -> bool {
        matches!(
            self,
            Failure::AcceptsFencedWrites | Failure::LosesWrites(_) | Failure::Unreadable(_) | Failure::ForgetsKeys
        )
    }
}

/// Judges a trial. Harm counts whatever has caused it. Its absence counts only after a fault that has left a trace.
pub fn judge(trial: Trial, seen: &Observed) -> Verdict<'_> {
    if let Some(failure) = harm(trial, seen) {
        return Verdict::Fail(failure);
    }
    if let Some(why) = &seen.skipped {
        return Verdict::NotRun(why);
    }
    if let Some(Outcome::Failed(why)) = &seen.fenced_write {
        return Verdict::NotRun(why);
    }
    if let Some(failure) = shortfall(trial, seen) {
        return Verdict::Fail(failure);
    }
    if !has_left_a_trace(trial, seen) {
        return Verdict::NotRun("the fault has left no trace");
    }
    if seen.check != Some(Outcome::Lost(0)) {
        return Verdict::NotRun("no node has checked the ledgers");
    }
    Verdict::Pass
}

fn harm(trial: Trial, seen: &Observed) -> Option<Failure<'_>> {
    if seen.fenced_write == Some(Outcome::Accepted) {
        return Some(Failure::AcceptsFencedWrites);
    }
    match &seen.check {
        Some(Outcome::Lost(count @ 1..)) => return Some(Failure::LosesWrites(*count)),
        Some(Outcome::Failed(why)) => return Some(Failure::Unreadable(why)),
        _ => {}
    }
    if seen.forgot_keys || seen.key_returned {
        return Some(Failure::ForgetsKeys);
    }
    let may_drop = if trial.is_gentle() { NodeSet::EMPTY } else { seen.victims };
    let bystanders = seen.dropped.without(may_drop);
    (!bystanders.is_empty()).then_some(Failure::NeedlessReset(bystanders))
}

/// What the cluster has failed to do about a fault.
fn shortfall(trial: Trial, seen: &Observed) -> Option<Failure<'static>> {
    let has_fence = !trial.is_gentle() && trial != Trial::PowerLoss;
    if has_fence && seen.have_stopped && !seen.are_fenced {
        return Some(Failure::NotFenced);
    }
    if has_fence && seen.are_fenced {
        if trial == Trial::Shutdown && !seen.have_left {
            return Some(Failure::DidNotLeave);
        }
        if !seen.went_on {
            return Some(Failure::Outage);
        }
    }
    (!seen.came_back).then_some(Failure::NoRecovery)
}

fn has_left_a_trace(trial: Trial, seen: &Observed) -> bool {
    let has_stalled = seen.stall.stands_out(STALL_MS_MIN);
    match trial {
        Trial::Migration | Trial::Backup => seen.pause.stands_out(PAUSE_MS_MIN),
        Trial::Path => seen.lost_a_path || has_stalled,
        Trial::FencedWrite => seen.are_fenced && seen.fenced_write == Some(Outcome::Refused),
        Trial::Pause | Trial::Network | Trial::StorageCut | Trial::Shutdown | Trial::LastNode => seen.are_fenced,
        Trial::StorageRestart => seen.are_fenced && has_stalled,
        Trial::PowerLoss => !seen.nodes.is_empty() && seen.dropped == seen.nodes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trial::call::note;

    const ALL: NodeSet = NodeSet(0b111);
    const VICTIM: NodeSet = NodeSet(0b010);

    /// Nothing has happened to a sound cluster.
    fn calm(trial: Trial) -> Observed {
        Observed {
            nodes: ALL,
            victims: if trial == Trial::PowerLoss { ALL } else { VICTIM },
            came_back: true,
            pause: Gap { longest_ms: 150, usual_ms: 120 },
            stall: Gap { longest_ms: 300, usual_ms: 250 },
            check: Some(Outcome::Lost(0)),
            ..Observed::default()
        }
    }

    /// The fault has happened to a sound cluster.
    fn survived(trial: Trial) -> Observed {
        let mut seen = calm(trial);
        (seen.pause.longest_ms, seen.stall.longest_ms) = (2000, 3000);
        if !trial.is_gentle() {
            seen.dropped = seen.victims;
            (seen.have_stopped, seen.are_fenced, seen.have_left, seen.went_on) = (true, true, true, true);
        }
        seen.fenced_write = (trial == Trial::FencedWrite).then_some(Outcome::Refused);
        seen
    }

    #[test]
    fn only_a_fault_with_a_trace_passes() {
        for trial in Trial::ALL {
            assert_eq!(judge(trial, &survived(trial)), Verdict::Pass, "{trial:?}");
            assert_eq!(judge(trial, &calm(trial)), Verdict::NotRun("the fault has left no trace"), "{trial:?}");
            let unchecked = Observed { check: None, ..survived(trial) };
            assert_eq!(judge(trial, &unchecked), Verdict::NotRun("no node has checked the ledgers"));
            let skipped = Observed { skipped: Some(note("one host")), came_back: false, ..survived(trial) };
            assert_eq!(judge(trial, &skipped), Verdict::NotRun("one host"));
        }
    }

    #[test]
    fn half_a_trace_is_none() {
        let noise = Gap { longest_ms: 3000, usual_ms: 1600 };
        for (trial, seen) in [
            (Trial::Migration, Observed { pause: noise, ..survived(Trial::Migration) }),
            (Trial::Path, Observed { stall: noise, ..survived(Trial::Path) }),
            (Trial::FencedWrite, Observed { fenced_write: None, ..survived(Trial::FencedWrite) }),
            (Trial::StorageRestart, Observed { stall: noise, ..survived(Trial::StorageRestart) }),
            (Trial::PowerLoss, Observed { dropped: VICTIM, ..survived(Trial::PowerLoss) }),
        ] {
            assert_eq!(judge(trial, &seen), Verdict::NotRun("the fault has left no trace"), "{trial:?}");
        }
        assert_eq!(judge(Trial::Path, &Observed { lost_a_path: true, ..calm(Trial::Path) }), Verdict::Pass);
    }

    #[test]
    fn harm_fails_every_trial_even_a_skipped_one() {
        for trial in Trial::ALL {
            let base = Observed { skipped: Some(note("interrupted")), ..calm(trial) };
            for (seen, want) in [
                (Observed { fenced_write: Some(Outcome::Accepted), ..base.clone() }, Failure::AcceptsFencedWrites),
                (Observed { check: Some(Outcome::Lost(3)), ..base.clone() }, Failure::LosesWrites(3)),
                (Observed { check: Some(Outcome::Failed(note("EIO"))), ..base.clone() }, Failure::Unreadable("EIO")),
                (Observed { forgot_keys: true, ..base.clone() }, Failure::ForgetsKeys),
                (Observed { key_returned: true, ..base.clone() }, Failure::ForgetsKeys),
            ] {
                assert_eq!(judge(trial, &seen), Verdict::Fail(want), "{trial:?}");
                assert!(want.endangers_data());
            }
        }
    }

    #[test]
    fn the_cluster_has_to_do_its_part() {
        let pause = survived(Trial::Pause);
        for (trial, seen, want) in [
            (Trial::Pause, Observed { dropped: ALL, ..pause.clone() }, Failure::NeedlessReset(ALL.without(VICTIM))),
            (Trial::Backup, Observed { dropped: VICTIM, ..survived(Trial::Backup) }, Failure::NeedlessReset(VICTIM)),
            (Trial::Pause, Observed { are_fenced: false, ..pause.clone() }, Failure::NotFenced),
            (Trial::Pause, Observed { went_on: false, ..pause.clone() }, Failure::Outage),
            (Trial::Shutdown, Observed { have_left: false, ..pause.clone() }, Failure::DidNotLeave),
            (Trial::Pause, Observed { came_back: false, ..pause.clone() }, Failure::NoRecovery),
            (Trial::PowerLoss, Observed { came_back: false, ..calm(Trial::PowerLoss) }, Failure::NoRecovery),
        ] {
            assert_eq!(judge(trial, &seen), Verdict::Fail(want), "{trial:?}");
        }
    }
}

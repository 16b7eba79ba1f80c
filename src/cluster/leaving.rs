//! Leaving the cluster: the workload is stopped first, then the other members are asked to remove this node, and then
//! the agent exits.
//!
//! ```text
//! No -> Closing -> Checking -> Asking -> Gone
//!  ^-------+----------+
//! ```
//!
//! The request is this node's promise that it writes no more, so there is no way back from `Asking`. The node may then
//! also exit without an answer, and the others fence it like any node that is silent. Until it exits, it votes.

use core::fmt;

use super::requests::{Impediment, RequestRefused};
use crate::base::ServiceId;

/// Time limit for stopping the workload. If it is exceeded, the node stays in the cluster.
const CLOSE_MS: u64 = 60_000;
/// A reason to stay that passes by itself, such as a fence that is under way, gets this long. So do the starts of this
/// node's services on other nodes. `systemctl stop quorate` waits for the whole leave, so slow starts are not awaited.
const CHECK_MS: u64 = 20_000;
/// The others keep a node in their view while they need its vote. It lends them that vote for this long, since they
/// may be unmounting too.
const ASK_MS: u64 = 120_000;
/// That time for `Manner::Now`. It lets the others hear the request, so that they record no failure.
const ASK_NOW_MS: u64 = 1_000;
/// Without quorum for this long, a node has none to keep. A change of the coordinator is shorter.
const NO_QUORUM_MS: u64 = 3_000;

/// Whether a leave is called off if the other members need this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Manner {
    /// The node stays if the others could not go on without it.
    IfHarmless,
    /// The node leaves once its workload has stopped, but first votes for a while if the others need that.
    Shutdown,
    /// The node leaves once its workload has stopped, even if the others lose quorum.
    Now,
}

/// Progress of leaving. A pure state machine: it gets the time and observations, and returns the next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leaving {
    /// The node is not leaving.
    No,
    /// The workload is being stopped.
    Closing {
        /// The node stays if that has not ended by then.
        until_ms: u64,
        /// How it leaves.
        manner: Manner,
    },
    /// The workload has stopped. Much may have failed meanwhile, so the node asks itself again whether it may leave.
    Checking {
        /// The node stays if it has had no yes by then.
        until_ms: u64,
    },
    /// The core has been asked to leave.
    Asking {
        /// The node goes without an answer at this time.
        until_ms: u64,
        /// When it last had quorum, or began to ask.
        quorate_ms: u64,
    },
    /// The node has left.
    Gone,
}

/// The core's part of the observations (`Node::outlook_of_leave`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outlook {
    /// The node is a member, and its gate has opened.
    pub has_joined: bool,
    /// It has quorum.
    pub is_quorate: bool,
    /// A view without it was committed, or all members have asked to leave.
    pub may_go: bool,
    /// A service that ran well has failed to stop.
    pub is_stuck: bool,
    /// Why the others could not go on without it.
    pub refused: Option<RequestRefused>,
    /// What has become of the services that it has stopped in order to leave.
    pub handover: Handover,
}

/// What has become of the services that a node has stopped in order to leave (rule S3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handover {
    /// They run elsewhere, or no other node was expected to run them.
    Done,
    /// Another node is still trying to start one.
    UnderWay,
    /// This service has failed on all nodes that could take it, and one of them is trying again.
    Failing(ServiceId),
    /// No node is left to try this service.
    Lost(ServiceId),
}

/// The next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// Nothing to do now.
    Wait,
    /// Ask the core to leave.
    Ask,
    /// The node stays: restart the workload.
    Stay(Stay),
    /// The node has left.
    End(End),
}

/// Why a leave was called off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stay {
    /// A service, the workload, or a program that writes to a device of a service has not stopped in time.
    InUse,
    /// The others could not go on without this node.
    Needed(RequestRefused),
    /// No other node could start this service.
    Lost(ServiceId),
}

/// How the node left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// A view without this node was committed, or no member has stayed to propose one.
    Left,
    /// It had not joined, so there was nobody to ask.
    Unasked,
    /// The other members did not agree in time.
    Unanswered,
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            End::Left => "this node left the cluster",
            End::Unasked => "this node left before it had joined the cluster",
            End::Unanswered => "this node left without an answer from the others; they will fence it",
        })
    }
}

impl Leaving {
    /// Starts leaving. The services may take until `stopped_ms` to stop. A shutdown also takes over a leave that could
    /// still be called off.
    pub fn begin(&mut self, stopped_ms: u64, manner: Manner) {
        if !matches!(self, Leaving::Asking { .. } | Leaving::Gone) {
            *self = Leaving::Closing { until_ms: stopped_ms + CLOSE_MS, manner };
        }
    }

    /// Returns the next action. `is_closed`: the services and the workload have stopped.
    pub fn turn(&mut self, now_ms: u64, is_closed: bool, outlook: Outlook) -> Next {
        match *self {
            Leaving::No | Leaving::Gone => Next::Wait,
            Leaving::Closing { manner, .. } if is_closed => self.closed(now_ms, manner, outlook),
            // Rule S3: the service can start again only when the leave has ended.
            Leaving::Closing { manner: Manner::IfHarmless, .. } if outlook.is_stuck => self.stay(Stay::InUse),
            Leaving::Closing { until_ms, .. } if now_ms >= until_ms => self.stay(Stay::InUse),
            Leaving::Closing { .. } => Next::Wait,
            Leaving::Checking { until_ms } => match (outlook.refused, outlook.handover) {
                (Some(why), _) if may_pass(why) && now_ms < until_ms => Next::Wait,
                (Some(why), _) => self.stay(Stay::Needed(why)),
                (None, _) if !is_closed => self.stay(Stay::InUse),
                (None, Handover::UnderWay | Handover::Failing(_)) if now_ms < until_ms => Next::Wait,
                (None, Handover::Failing(service) | Handover::Lost(service)) => self.stay(Stay::Lost(service)),
                (None, Handover::UnderWay | Handover::Done) => self.ask(now_ms, ASK_MS),
            },
            Leaving::Asking { .. } if outlook.may_go => self.end(End::Left),
            Leaving::Asking { until_ms, quorate_ms } => {
                let quorate_ms = if outlook.is_quorate { now_ms } else { quorate_ms };
                if now_ms >= until_ms.min(quorate_ms + NO_QUORUM_MS) {
                    return self.end(End::Unanswered);
                }
                *self = Leaving::Asking { until_ms, quorate_ms };
                Next::Wait
            }
        }
    }

    fn closed(&mut self, now_ms: u64, manner: Manner, outlook: Outlook) -> Next {
        match manner {
            Manner::IfHarmless => {
                *self = Leaving::Checking { until_ms: now_ms + CHECK_MS };
                self.turn(now_ms, true, outlook)
            }
            Manner::Shutdown | Manner::Now if !outlook.has_joined => self.end(End::Unasked),
            Manner::Shutdown => self.ask(now_ms, ASK_MS),
            Manner::Now => self.ask(now_ms, ASK_NOW_MS),
        }
    }

    fn ask(&mut self, now_ms: u64, patience_ms: u64) -> Next {
        *self = Leaving::Asking { until_ms: now_ms + patience_ms, quorate_ms: now_ms };
        Next::Ask
    }

    fn stay(&mut self, why: Stay) -> Next {
        *self = Leaving::No;
        Next::Stay(why)
    }

    fn end(&mut self, end: End) -> Next {
        *self = Leaving::Gone;
        Next::End(end)
    }
}

/// Could this reason end within seconds, without an operator?
const fn may_pass(why: RequestRefused) -> bool {
    use RequestRefused::{BrokenLink, Impeded, NotActive};
    matches!(why, NotActive | BrokenLink(..) | Impeded(Impediment::Silent(_) | Impediment::NoQuorum))
}

#[cfg(test)]
mod tests {
    use super::Manner::{IfHarmless, Now, Shutdown};
    use super::*;

    const FREE: Outlook = Outlook {
        has_joined: true,
        is_quorate: true,
        may_go: false,
        is_stuck: false,
        refused: None,
        handover: Handover::Done,
    };
    const VOTES: RequestRefused = RequestRefused::Votes { have: 1, need: 2 };
    const NEEDED: Outlook = Outlook { refused: Some(VOTES), ..FREE };

    /// The actions of a leave whose workload stops at once, with the second of each.
    fn actions(manner: Manner, is_closed: bool, outlook: impl Fn(u64) -> Outlook) -> Vec<(u64, Next)> {
        let mut leaving = Leaving::No;
        leaving.begin(0, manner);
        let all = (0..300).map(|second| (second, leaving.turn(second * 1000, is_closed, outlook(second))));
        all.filter(|(_, next)| *next != Next::Wait).collect()
    }

    #[test]
    fn a_leave_ends_with_the_consent_of_the_others() {
        let consent = |second| Outlook { may_go: second >= 1, ..FREE };
        for manner in [IfHarmless, Shutdown, Now] {
            assert_eq!(actions(manner, true, consent), [(0, Next::Ask), (1, Next::End(End::Left))]);
            assert_eq!(actions(manner, false, consent), [(60, Next::Stay(Stay::InUse))]);
        }
    }

    #[test]
    fn only_a_leave_that_can_be_refused_ends_with_a_failed_stop() {
        let stuck = |second| Outlook { is_stuck: second >= 5, ..FREE };
        assert_eq!(actions(IfHarmless, false, stuck), [(5, Next::Stay(Stay::InUse))]);
        assert_eq!(actions(Shutdown, false, stuck), [(60, Next::Stay(Stay::InUse))]);
    }

    #[test]
    fn a_needed_node_stays_or_lends_its_vote() {
        let gives_up = |second| [(0, Next::Ask), (second, Next::End(End::Unanswered))];
        assert_eq!(actions(IfHarmless, true, |_| NEEDED), [(0, Next::Stay(Stay::Needed(VOTES)))]);
        assert_eq!(actions(Shutdown, true, |_| NEEDED), gives_up(120));
        assert_eq!(actions(Shutdown, true, |second| Outlook { is_quorate: second <= 30, ..NEEDED }), gives_up(33));
        assert_eq!(actions(Now, true, |_| NEEDED), gives_up(1));
        assert_eq!(actions(Shutdown, true, |_| Outlook { has_joined: false, ..FREE }), [(0, Next::End(End::Unasked))]);
    }

    #[test]
    fn only_a_leave_that_can_be_refused_waits_for_its_services() {
        let web = ServiceId::NONE;
        let ends = |end, result| {
            move |second| Outlook { handover: if second < end { Handover::UnderWay } else { result }, ..FREE }
        };
        assert_eq!(actions(IfHarmless, true, ends(9, Handover::Done))[0], (9, Next::Ask));
        assert_eq!(actions(IfHarmless, true, ends(9, Handover::Lost(web))), [(9, Next::Stay(Stay::Lost(web)))]);
        assert_eq!(actions(IfHarmless, true, ends(999, Handover::Done))[0], (20, Next::Ask));
        assert_eq!(actions(IfHarmless, true, ends(9, Handover::Failing(web))), [(20, Next::Stay(Stay::Lost(web)))]);
        assert_eq!(actions(Shutdown, true, ends(0, Handover::Lost(web)))[0], (0, Next::Ask));
    }

    #[test]
    fn a_leave_waits_for_a_fence_that_is_under_way() {
        let why = RequestRefused::NotActive;
        let until = |end| move |second| Outlook { refused: (second < end).then_some(why), ..FREE };
        assert_eq!(actions(IfHarmless, true, until(8))[0], (8, Next::Ask));
        assert_eq!(actions(IfHarmless, true, until(99)), [(20, Next::Stay(Stay::Needed(why)))]);
    }
}

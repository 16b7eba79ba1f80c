//! How grave an entry of the event log is, and which event it is for hooks.

use super::facts::Happening;
use super::words::services::needs_repair;
use crate::base::NodeId;
use crate::base::directives::{Amendment, Verb};
use crate::base::service::State;
use crate::cluster::requests::DepartureReason;
use crate::cluster::trace::{ServiceEvent, Trace};
use crate::config::hook::Kind;
use crate::heuristics::Note;

/// The level of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    /// Ordinary operation.
    Info,
    /// A fault that the cluster deals with by itself.
    Warning,
    /// An operator has to look. Its sentence begins with `ALARM`.
    Alarm,
}

impl Level {
    /// The level of this entry.
    pub fn of(what: &Happening) -> Level {
        match (kind_of(what), what) {
            (Some((Kind::Alarm, _)), _) => Level::Alarm,
            (Some((Kind::Inquorate | Kind::CannotFence | Kind::QdiskDown | Kind::ScoreLow, _)), _) => Level::Warning,
            (_, Happening::Fenced(gone)) if gone.reason != DepartureReason::Left => Level::Warning,
            (_, Happening::Heuristics(Note::Down { .. } | Note::Hung { .. })) => Level::Warning,
            (_, Happening::MountRefused(..) | Happening::PlockRefused { .. }) => Level::Warning,
            (
                _,
                Happening::Core(
                    Trace::Evicting(..)
                    | Trace::Stalled { .. }
                    | Trace::QdiskHung
                    | Trace::DataDiskError { .. }
                    | Trace::TargetRefused { .. }
                    | Trace::LockspaceRefused(_)
                    | Trace::LockspaceFailed { .. }
                    | Trace::ConfigMissing(_)
                    | Trace::Removed(_)
                    | Trace::FenceNotDone(_)
                    | Trace::AdmissionDelayed(_)
                    | Trace::Service(ServiceEvent::Failed(..) | ServiceEvent::NotDone(_)),
                ),
            ) => Level::Warning,
            _ => Level::Info,
        }
    }

    /// Its name in JSON.
    pub const fn word(self) -> &'static str {
        match self {
            Level::Info => "info",
            Level::Warning => "warning",
            Level::Alarm => "alarm",
        }
    }
}

/// Maps an event log entry to its hook event and, if it concerns a peer, that peer's id.
pub fn kind_of(what: &Happening) -> Option<(Kind, Option<NodeId>)> {
    let core = match what {
        Happening::Core(trace) => trace,
        Happening::Heuristics(Note::Sufficient { .. }) => return Some((Kind::ScoreOk, None)),
        Happening::Heuristics(Note::Insufficient { .. }) => return Some((Kind::ScoreLow, None)),
        Happening::ExampleKey | Happening::Unfenced(..) => return Some((Kind::Alarm, None)),
        Happening::Mismatch(node, _) => return Some((Kind::Alarm, Some(*node))),
        Happening::Heuristics(_)
        | Happening::Fenced(_)
        | Happening::JournalRecovered(..)
        | Happening::MountRefused(..)
        | Happening::Remark(..)
        | Happening::Requested(_)
        | Happening::Applied(_)
        | Happening::PlockRefused { .. } => {
            return None;
        }
    };
    Some(match core {
        Trace::Quorate => (Kind::Quorate, None),
        Trace::Inquorate { .. } => (Kind::Inquorate, None),
        Trace::Activated(..) => (Kind::Active, None),
        Trace::GateOpened(_) => (Kind::GateOpen, None),
        Trace::CannotFence => (Kind::CannotFence, None),
        Trace::QdiskUp => (Kind::QdiskUp, None),
        Trace::QdiskLost(_) => (Kind::QdiskDown, None),
        Trace::Service(event) => return service_alarm(*event),
        Trace::Left(_) => (Kind::NodeLeft, None),
        Trace::OtherConfig(node, _) | Trace::CloneNode(node) | Trace::ConfirmedOff(node, _) => {
            (Kind::Alarm, Some(*node))
        }
        Trace::QdiskFault(_)
        | Trace::QdiskRepaired(_)
        | Trace::QdiskSlotUnrecoverable(_)
        | Trace::StepUnfinished
        | Trace::KeyReturned { .. }
        | Trace::KeyReturnReported { .. }
        | Trace::ReservationLost { .. }
        | Trace::ForeignKey { .. } => (Kind::Alarm, None),
        _ => return None,
    })
}

/// The events about services whose sentences begin with `ALARM`.
fn service_alarm(event: ServiceEvent) -> Option<(Kind, Option<NodeId>)> {
    let node = match event {
        ServiceEvent::State(_, node, State::Stuck) | ServiceEvent::Tainted(_, node) => Some(node),
        ServiceEvent::Failed(_, node, failure) if needs_repair(failure) => Some(node),
        ServiceEvent::Amended(Amendment { request, .. })
            if matches!(request.verb, Verb::Reset | Verb::Conflict | Verb::ResetAfterFault) =>
        {
            request.node
        }
        ServiceEvent::GaveUp(..) | ServiceEvent::LeaseLost => None,
        _ => return None,
    };
    Some((Kind::Alarm, node))
}

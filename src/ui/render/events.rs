//! `events`: the event log, one sentence for each event, oldest first.

use core::fmt::{self, Display, Write};

use crate::base::trace::Entry;
use crate::base::{NodeId, NodeSet};
use crate::cluster::requests::{Departure, DepartureReason};
use crate::cluster::trace::{ServiceEvent, Trace};
use crate::ui::level::Level;
use crate::ui::messages::mounts::Unfenced;
use crate::ui::messages::{Age, Now, TIME_COLUMNS, When, WithNames, plocks};
use crate::ui::snapshot::{AgentEvent, Snapshot};
use crate::ui::text::json::Json;
use crate::ui::text::wrap::Wrap;

/// Journals and services count as part of a fail-over for at most this time after its activation.
const RECOVERY_MS_MAX: u64 = 600_000;
/// The lockspaces start again within this time after the activation.
const LOCKSPACE_MS_MAX: u64 = 5_000;

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    if snapshot.traces.iter().next().is_none() {
        return writeln!(out, "No events yet.");
    }
    out.indent(TIME_COLUMNS);
    for entry in snapshot.traces.iter() {
        writeln!(out, "{} {}", When(snapshot, entry.at_ms), sentence(snapshot, entry))?;
    }
    writeln!(out, "Time now: {}", Now(snapshot))
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    let mut recovery = None;
    json.list("events", |list| {
        for entry in snapshot.traces.iter() {
            list.object("", |row| {
                row.number("number", entry.number)?;
                row.number("ms_ago", snapshot.agent.now_ms.saturating_sub(entry.at_ms))?;
                row.maybe_number("time_ms", snapshot.agent.clock.unix_ms(entry.at_ms))?;
                row.number("times", entry.times)?;
                row.text("level", Level::of(&entry.what).as_str())?;
                if let Some(phase) = phase(snapshot, entry, &mut recovery) {
                    row.text("phase", phase)?;
                    row.maybe_number("node", subject(snapshot, entry.what).map(NodeId::get))?;
                }
                row.text("text", WithNames(snapshot, entry.what))
            })?;
        }
        Ok(())
    })
}

/// The node that an event of a fail-over is about.
fn subject(snapshot: &Snapshot<'_>, what: AgentEvent) -> Option<NodeId> {
    match what {
        AgentEvent::Fenced(Departure { node, .. }) | AgentEvent::Core(Trace::PeerUnreachable(node)) => Some(node),
        AgentEvent::Core(Trace::Service(ServiceEvent::State(_, node, _) | ServiceEvent::Failed(_, node, _))) => {
            Some(node)
        }
        AgentEvent::Core(Trace::Preempted { key, .. }) => Some(key.owner(snapshot.agent.cluster.id)?.0),
        _ => None,
    }
}

/// The time after the activation of an eviction, which a request or the next change of the members ends.
#[derive(Clone, Copy)]
struct Recovery {
    since_ms: u64,
    members: NodeSet,
}

/// The phase of a fail-over to which an event belongs. Call this for all events in order.
fn phase(snapshot: &Snapshot<'_>, entry: &Entry<AgentEvent>, recovery: &mut Option<Recovery>) -> Option<&'static str> {
    let departures = snapshot.agent.departures;
    let failed = |gone: &Departure| gone.reason != DepartureReason::Left;
    let is_pending = |gone: &Departure| (gone.since_ms..=gone.activated_ms.unwrap_or(u64::MAX)).contains(&entry.at_ms);
    let fencing = departures.iter().any(|gone| failed(gone) && is_pending(gone));
    let recovering = recovery.is_some_and(|it| entry.at_ms < it.since_ms.saturating_add(RECOVERY_MS_MAX));
    let trace = match entry.what {
        AgentEvent::Core(trace) => trace,
        AgentEvent::Fenced(gone) if failed(&gone) => return Some("fence"),
        AgentEvent::JournalRecovered(..) if recovering => return Some("journal"),
        _ => return None,
    };
    match trace {
        Trace::PeerUnreachable(node) => {
            // A node also falls silent after it has left or was fenced.
            let was_member = snapshot.traces.iter().rev().find_map(|earlier| match earlier.what {
                AgentEvent::Core(Trace::Committed(_, members)) if earlier.number < entry.number => {
                    Some(members.contains(node))
                }
                _ => None,
            });
            (was_member != Some(false)).then_some("silence")
        }
        Trace::Committed(_, members) => {
            // The coordinator may follow with a view that only drops the directives about the evicted node.
            recovery.take_if(|it| it.members != members);
            fencing.then_some("view")
        }
        Trace::Preempted { .. } | Trace::Proven(_) | Trace::CannotFence if fencing => Some("fence"),
        Trace::Activated(_, members) if fencing => {
            *recovery = Some(Recovery { since_ms: entry.at_ms, members });
            Some("activation")
        }
        Trace::Service(ServiceEvent::Amended(_)) | Trace::ConfigTaken(_) => {
            *recovery = None;
            None
        }
        // A later start belongs to a mount or an unmount.
        Trace::LockspaceStarting { .. } if recovery.is_some_and(|it| entry.at_ms < it.since_ms + LOCKSPACE_MS_MAX) => {
            Some("journal")
        }
        Trace::Service(ServiceEvent::State(..) | ServiceEvent::Failed(..)) if recovering => Some("service"),
        _ => None,
    }
}

impl Display for WithNames<'_, AgentEvent> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            AgentEvent::Core(trace) => WithNames(self.0, trace).fmt(f),
            AgentEvent::Heuristics(note) => WithNames(self.0, note).fmt(f),
            AgentEvent::Fenced(Departure { node, reason: DepartureReason::Left, .. }) => {
                write!(f, "{} has left the cluster.", WithNames(self.0, node))
            }
            AgentEvent::Fenced(gone @ Departure { node, since_ms, activated_ms, .. }) => {
                let took = Age(activated_ms.unwrap_or(since_ms).saturating_sub(since_ms));
                write!(f, "Fenced {} in {took}: {}.", WithNames(self.0, node), WithNames(self.0, gone))
            }
            AgentEvent::Health(troubles) => write!(f, "Health is {troubles}."),
            AgentEvent::JournalRecovered(name, journal) => write!(f, "GFS2 {name} has recovered journal {journal}."),
            AgentEvent::MountRefused(name, Some(device)) => write!(
                f,
                "Refused to mount {name}: {0} is not entirely on [[data]] disks, so an evicted node could still write \
                 to it. `lsblk -s {0}` shows its disks. Move it, or add them to [[data]].",
                device.as_str()
            ),
            AgentEvent::MountRefused(name, None) => write!(
                f,
                "Refused to mount {name}: its device is unknown, so fencing may not cover it. Mount an OCFS2 file \
                 system with the type ocfs2.quorate, or by `quorate mount`."
            ),
            AgentEvent::Unfenced(name, device) => write!(f, "ALARM: {}.", Unfenced(name, device)),
            AgentEvent::Requested(request) => write!(f, "An operator requested `{request}`."),
            AgentEvent::Stayed(why) => write!(f, "This node stays in the cluster: {}", WithNames(self.0, why)),
            AgentEvent::Applied(config) => write!(f, "An operator requested `config apply` of configuration {config}."),
            AgentEvent::TakingBack(version, why) => write!(f, "Taking configuration {version} back: {why}."),
            AgentEvent::Mismatch(node, why) => write!(f, "ALARM: {}.", WithNames(self.0, (node, why))),
            AgentEvent::OutputLine(service, line) => write!(f, "Service {}: {line}", WithNames(self.0, service)),
            AgentEvent::ExampleKey => {
                f.write_str("ALARM: this cluster accepts the public example secret. `status` says what to do.")
            }
            AgentEvent::Plock(notice) => plocks::notice(notice, f),
        }
    }
}

/// The sentence for an event, with a count if it repeated.
pub fn sentence<'a>(snapshot: &'a Snapshot<'a>, entry: &'a Entry<AgentEvent>) -> impl Display + 'a {
    struct Sentence<'a>(&'a Snapshot<'a>, &'a Entry<AgentEvent>);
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

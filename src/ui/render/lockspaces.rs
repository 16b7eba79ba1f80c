//! `lockspaces`: the lockspaces as `dlm_tool ls` shows them, and what they wait for.

use core::fmt::{self, Display, Formatter, Write};

use super::ids;
use crate::base::limits::LOCKSPACES_MAX;
use crate::base::{NodeSet, ViewId};
use crate::ui::messages::{Age, WithNames};
use crate::ui::snapshot::{LockspaceState, LockspaceWait, Snapshot};
use crate::ui::text::json::Json;
use crate::ui::text::wrap::Wrap;

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    if snapshot.agent.lockspaces.is_empty() {
        return writeln!(out, "This node has no lockspaces: no cluster file system is mounted or being mounted here.");
    }
    for lockspace in snapshot.agent.lockspaces {
        writeln!(out, "{}:", lockspace.name)?;
        let (sequence, number) = lockspace.change;
        writeln!(out, "  id {:#010x}, change {}.{number}", lockspace.id, ViewId { sequence, ..ViewId::ZERO }.number())?;
        out.indent(12);
        writeln!(out, "  members {}", WithNames(snapshot, lockspace.members))?;
        out.indent(4);
        let age = Age(snapshot.agent.now_ms.saturating_sub(lockspace.since_ms));
        writeln!(out, "  {} for {age}", word(lockspace.state))?;
        if let Some(waits) = lockspace.waits {
            writeln!(out, "  waiting for {}", WithNames(snapshot, waits))?;
        }
        if let Some(error) = lockspace.error {
            writeln!(out, "  last error: {error}")?;
        }
    }
    writeln!(out, "Lockspaces in use here: {} of at most {LOCKSPACES_MAX}.", snapshot.agent.lockspaces.len())
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    json.list("lockspaces", |list| {
        snapshot.agent.lockspaces.iter().try_for_each(|lockspace| {
            list.object("", |row| {
                let (sequence, number) = lockspace.change;
                row.text("name", lockspace.name)?;
                row.number("id", lockspace.id)?;
                row.list("members", |list| ids(lockspace.members, list))?;
                // Written as a string, since the sequence can exceed 2^53.
                row.text("sequence", sequence)?;
                row.number("change", number)?;
                row.text("state", word(lockspace.state))?;
                match lockspace.error {
                    Some(error) => row.text("error", error)?,
                    None => row.null("error")?,
                }
                row.number("state_ms_ago", snapshot.agent.now_ms.saturating_sub(lockspace.since_ms))?;
                let Some(waits) = lockspace.waits else { return row.null("waiting_for") };
                row.object("waiting_for", |json| {
                    let (kind, nodes) = kind(waits);
                    json.text("kind", kind)?;
                    json.list("nodes", |list| ids(nodes, list))?;
                    json.text("text", WithNames(snapshot, waits))
                })
            })
        })
    })
}

const fn word(state: LockspaceState) -> &'static str {
    match state {
        LockspaceState::Entering => "entering",
        LockspaceState::Starting => "starting",
        LockspaceState::Running => "running",
        LockspaceState::Recovering => "recovering",
        LockspaceState::Stopping => "stopping",
        LockspaceState::Stopped => "stopped",
        LockspaceState::Leaving => "leaving",
    }
}

/// The condition as one word, and the nodes that it concerns.
const fn kind(waits: LockspaceWait) -> (&'static str, NodeSet) {
    match waits {
        LockspaceWait::Quorum => ("quorum", NodeSet::EMPTY),
        LockspaceWait::Activation => ("activation", NodeSet::EMPTY),
        LockspaceWait::ToStop(nodes) => ("stop", nodes),
        LockspaceWait::ToStart(nodes) => ("start", nodes),
        LockspaceWait::Report(nodes) => ("report", nodes),
        LockspaceWait::Off(nodes) => ("off", nodes),
        LockspaceWait::Link(nodes) => ("link", nodes),
        LockspaceWait::Kernel => ("kernel", NodeSet::EMPTY),
        LockspaceWait::Coordinator(node) => ("coordinator", NodeSet::of(node)),
    }
}

impl Display for WithNames<'_, LockspaceWait> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.1 {
            LockspaceWait::Quorum => f.write_str("quorum; see `status`"),
            LockspaceWait::Activation => f.write_str("proof that the evicted nodes can no longer write; see `status`"),
            LockspaceWait::ToStop(nodes) => write!(f, "{} to stop it", WithNames(self.0, nodes)),
            LockspaceWait::ToStart(nodes) => write!(f, "{} to start it", WithNames(self.0, nodes)),
            LockspaceWait::Link(nodes) => write!(f, "the link between {}; see `status`", WithNames(self.0, nodes)),
            LockspaceWait::Report(nodes) => {
                write!(f, "{} to report whether it is in the lockspace", WithNames(self.0, nodes))
            }
            LockspaceWait::Off(nodes) => write!(
                f,
                "the end of {}, which may still write to a disk without fencing. Restart that machine, or switch it \
                 off and run `quorate recover confirm-off NODE` on each node that shows this",
                WithNames(self.0, nodes)
            ),
            LockspaceWait::Coordinator(node) => {
                write!(f, "the coordinator {}; see `fs lockspaces` there", WithNames(self.0, node))
            }
            LockspaceWait::Kernel => f.write_str("this node's kernel; see its log if this persists"),
        }
    }
}

//! `gate`: whether shared storage may be mounted here, and the mounts.

use core::fmt::{self, Write};

use super::mounts;
use crate::ui::messages::{WithNames, gate_line};
use crate::ui::snapshot::Snapshot;
use crate::ui::text::json::Json;
use crate::ui::text::wrap::Wrap;

fn line(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let opened_in = if snapshot.storage_is_open() { snapshot.status.gate_open } else { None };
    match opened_in {
        Some(view) if snapshot.may_mount() => writeln!(out, "Gate: open since view {}", view.number()),
        Some(_) if snapshot.agent.leaving.is_some() => {
            writeln!(out, "Gate: closed again, this node is leaving the cluster")
        }
        Some(_) if !snapshot.status.quorate => {
            writeln!(out, "Gate: blocked; without quorum, new mounts and locks wait")
        }
        Some(_) => writeln!(out, "Gate: blocked; new mounts wait until the new view is active"),
        None => writeln!(out, "Gate: closed, shared storage must not be mounted"),
    }
}

/// The reason why nothing may be mounted now, as a sentence.
pub fn obstacle<'a>(snapshot: &'a Snapshot<'a>) -> Option<impl fmt::Display + 'a> {
    let sentence = fmt::from_fn(move |f| match (gate_line(snapshot), snapshot.agent.leaving) {
        (Some(line), _) => write!(f, "{line}"),
        (None, Some(leaving)) => {
            write!(f, "This node is leaving the cluster, so nothing is mounted any more: {leaving}.")
        }
        (None, None) => write!(f, "New mounts are waiting for {}.", WithNames(snapshot, snapshot.status.waiting_for)),
    });
    (!snapshot.may_mount()).then_some(sentence)
}

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    line(snapshot, out)?;
    mounts::text(snapshot, out)?;
    obstacle(snapshot).map_or(Ok(()), |obstacle| writeln!(out, "{obstacle}"))
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    json.flag("open", snapshot.may_mount())?;
    json.maybe_text("gate_open", snapshot.status.gate_open)?;
    json.maybe_text("closed_because", obstacle(snapshot))?;
    json.maybe_text("leaving", snapshot.agent.leaving)?;
    json.maybe_text("self_fence", snapshot.status.self_fence.map(|why| WithNames(snapshot, why)))?;
    mounts::json(snapshot, json)
}

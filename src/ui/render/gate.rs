//! `gate`: whether shared storage may be mounted here, and the mounts.

use core::fmt::{self, Write};

use super::super::facts::Snapshot;
use super::super::json::Json;
use super::super::words::{WithNames, gate_line};
use super::super::wrap::Wrap;
use super::mounts;
use crate::cluster::status::Stage;

/// Whether shared storage may be mounted.
pub(super) fn is_open(snapshot: &Snapshot<'_>) -> bool {
    snapshot.status.gate_open.is_some() && snapshot.facts.leaving.is_none()
}

/// Whether shared storage may be used here. `status` begins with it.
pub(super) fn verdict(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let status = snapshot.status;
    out.write_str(match status.gate_open {
        _ if status.self_fence.is_some() => "Shared storage must not be used: this machine is about to reset itself\n",
        _ if snapshot.facts.leaving.is_some() => "Shared storage must not be used: this node is leaving the cluster\n",
        None => "Shared storage must not be used on this node yet\n",
        Some(_) if !status.quorate => {
            "Shared storage is blocked: votes are missing, and cluster file systems are stalled\n"
        }
        Some(_) if status.stage != Stage::Released => "Shared storage may be used, but new mounts have to wait\n",
        Some(_) => "Shared storage may be used on this node\n",
    })
}

fn line(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    match snapshot.status.gate_open {
        Some(_) if snapshot.facts.leaving.is_some() => {
            writeln!(out, "Gate: shut again, this node is leaving the cluster")
        }
        Some(view) => writeln!(out, "Gate: open since view {view}"),
        None => writeln!(out, "Gate: shut, shared storage must not be mounted"),
    }
}

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    line(snapshot, out)?;
    mounts::text(snapshot, out)?;
    match (gate_line(snapshot), snapshot.facts.leaving) {
        (Some(line), _) => writeln!(out, "{line}"),
        (None, Some(leaving)) => writeln!(out, "Leaving: {leaving}"),
        (None, None) => Ok(()),
    }
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    json.flag("open", is_open(snapshot))?;
    json.maybe_text("gate_open", snapshot.status.gate_open)?;
    json.maybe_text("shut_because", gate_line(snapshot))?;
    json.maybe_text("leaving", snapshot.facts.leaving)?;
    json.maybe_text("self_fence", snapshot.status.self_fence.map(|why| WithNames(snapshot, why)))?;
    mounts::json(snapshot, json)
}

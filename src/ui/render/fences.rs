//! `fences`: recent evictions, with their reason and view, and how long fencing took.

use core::fmt::{self, Display, Write};

use super::super::json::Json;
use super::super::messages::{Age, Now, TIME_COLUMNS, When, WithNames};
use super::super::snapshot::Snapshot;
use super::super::wrap::Wrap;
use crate::base::NodeSet;
use crate::cluster::requests::{Departure, DepartureReason};

impl Display for WithNames<'_, DepartureReason> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            DepartureReason::Lost => f.write_str("lost contact"),
            DepartureReason::Left => f.write_str("left"),
            DepartureReason::Requested(by) => write!(f, "requested on {}", WithNames(self.0, by)),
            DepartureReason::Rebooted => f.write_str("had rebooted"),
        }
    }
}

/// How long fencing took, or has taken so far.
struct Took(Departure, u64);

impl Display for Took {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Took(departure, now_ms) = self;
        match departure.activated_ms {
            Some(activated_ms) => write!(f, "fenced in {}", Age(activated_ms.saturating_sub(departure.since_ms))),
            None => write!(f, "NOT PROVEN FENCED for {}", Age(now_ms.saturating_sub(departure.since_ms))),
        }
    }
}

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    out.indent(TIME_COLUMNS);
    let now_ms = snapshot.agent.now_ms;
    for departure in snapshot.agent.departures {
        let Departure { node, view, reason, since_ms, .. } = *departure;
        let (when, took) = (When(snapshot, since_ms), Took(*departure, now_ms));
        let by = WithNames(snapshot, view.term.node.map_or(NodeSet::EMPTY, NodeSet::of));
        let (node, reason) = (WithNames(snapshot, node), WithNames(snapshot, reason));
        writeln!(out, "{when} {node}: {reason}; {took}, view {} by {by}", view.number())?;
    }
    if snapshot.agent.departures.is_empty() {
        return writeln!(out, "No evictions known since this agent started.");
    }
    writeln!(out, "Time now: {}", Now(snapshot))
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    let now_ms = snapshot.agent.now_ms;
    json.list("fences", |list| {
        snapshot.agent.departures.iter().try_for_each(|departure| {
            list.object("", |row| {
                row.number("node", departure.node.get())?;
                row.number("incarnation", departure.incarnation.0)?;
                row.text("view", departure.view)?;
                row.maybe_number("coordinator", departure.view.term.node.map(|node| node.get()))?;
                let (why, by) = match departure.reason {
                    DepartureReason::Lost => ("lost", None),
                    DepartureReason::Left => ("left", None),
                    DepartureReason::Requested(by) => ("ordered", Some(by.get())),
                    DepartureReason::Rebooted => ("rebooted", None),
                };
                row.text("why", why)?;
                row.maybe_number("requested_on", by)?;
                row.number("ms_ago", now_ms.saturating_sub(departure.since_ms))?;
                row.maybe_number("time_ms", snapshot.agent.clock.unix_ms(departure.since_ms))?;
                let took_ms =
                    departure.activated_ms.map(|activated_ms| activated_ms.saturating_sub(departure.since_ms));
                row.maybe_number("took_ms", took_ms)
            })
        })
    })
}

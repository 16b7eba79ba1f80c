//! `fences`: recent evictions, with their reason and view, and how long fencing took; and the last
//! failure of each node.

use core::fmt::{self, Display, Write};

use crate::base::limits::NODES_MAX;
use crate::base::{Account, NodeFailure, NodeSet, sort_short};
use crate::cluster::requests::{DEPARTURES_MAX, Departure, DepartureReason};
use crate::ui::messages::services::some_nodes;
use crate::ui::messages::{Age, Now, Plain, TIME_COLUMNS, When, WithNames, evidence};
use crate::ui::snapshot::Snapshot;
use crate::ui::text::date::Date;
use crate::ui::text::json::Json;
use crate::ui::text::wrap::Wrap;

/// The clocks of nodes are believed if they differ by no more than this.
const CLOCK_SKEW_S: u64 = 300;

impl Display for WithNames<'_, DepartureReason> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            DepartureReason::Lost => f.write_str("lost contact"),
            DepartureReason::StorageLost => f.write_str("lost its storage"),
            DepartureReason::Left => f.write_str("left"),
            DepartureReason::Requested(by) => write!(f, "requested on {}", WithNames(self.0, by)),
            DepartureReason::Rebooted => f.write_str("had rebooted"),
        }
    }
}

/// The reason, as far as this node can know it.
impl Display for WithNames<'_, Departure> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let WithNames(snapshot, gone) = *self;
        if gone.reason == DepartureReason::Lost && !snapshot.has_witnessed(&gone) {
            return f.write_str("gone before this node joined");
        }
        WithNames(snapshot, gone.reason).fmt(f)
    }
}

/// Writes ` at 2026-11-22 22:33:36`, if the time is known. `clock` follows, and says whose clock has told it.
fn write_time(snapshot: &Snapshot<'_>, time_s: u32, clock: &str, out: &mut Wrap<'_>) -> fmt::Result {
    if time_s == 0 {
        return Ok(());
    }
    write!(out, " at {}{clock}", local_date(snapshot, time_s))
}

fn local_date(snapshot: &Snapshot<'_>, time_s: u32) -> Date {
    Date::of(u64::from(time_s).saturating_add_signed(snapshot.agent.clock.offset_s.into()))
}

fn write_failure(snapshot: &Snapshot<'_>, failure: &NodeFailure, out: &mut Wrap<'_>) -> fmt::Result {
    write!(out, "Last failure: {}", WithNames(snapshot, NodeSet::of(failure.node)))?;
    match &failure.last_words {
        Some(words) => {
            out.write_str(" reset itself")?;
            // The clock of a machine that was paused is behind, so the two times do not tell the order.
            write_time(snapshot, words.time_s, " by its own clock", out)?;
            // In these words "this node" is the one that has failed.
            write!(out, ": \"{}\".", words.cause)?;
        }
        None => out.write_str(" left no message.")?,
    }
    if let Some(eviction) = &failure.eviction {
        out.write_str(" It was evicted")?;
        write_time(snapshot, eviction.time_s, "", out)?;
        write!(out, ": {}.", eviction.cause)?;
    }
    if let Some(restart_s @ 1..) = failure.unseen_restart_s() {
        write!(out, " It started again at {}.", local_date(snapshot, restart_s))?;
    }
    writeln!(out)
}

fn account_json<const N: usize>(key: &str, account: Option<Account<N>>, json: &mut Json<'_>) -> fmt::Result {
    let Some(Account { time_s, cause }) = account else { return json.null(key) };
    json.object(key, |json| {
        json.maybe_number("time_ms", (time_s > 0).then_some(1000 * u64::from(time_s)))?;
        json.text("cause", cause)
    })
}

/// The line in `status`, if any node has failed.
pub(super) fn status_line(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let Some(latest) = latest_failures(snapshot).last() else { return Ok(()) };
    let (cluster, failures) = (snapshot.agent.cluster, snapshot.agent.failures.iter());
    let unseen = failures.filter(|it| it.unseen_restart_s().is_some() && cluster.node(it.node).is_some());
    let nodes: NodeSet = unseen.clone().map(|failure| failure.node).collect();
    if nodes.count() < 2 || !nodes.contains(latest.node) {
        return write_failure(snapshot, latest, out);
    }
    match unseen.clone().count() == cluster.nodes.len() {
        true => write!(out, "Last failure: all nodes")?,
        false => write!(out, "Last failure: {}", some_nodes(snapshot, nodes))?,
    }
    out.write_str(" went down without leaving the cluster")?;
    if let Some(restart_s @ 1..) = unseen.filter_map(NodeFailure::unseen_restart_s).max() {
        write!(out, ". The last started again at {}", local_date(snapshot, restart_s))?;
    }
    writeln!(out, "; see `cluster fences`")
}

/// The last failures of configured nodes, oldest first. Of many only the latest, so that they fit a console's buffer.
fn latest_failures<'a>(snapshot: &Snapshot<'a>) -> impl Iterator<Item = &'a NodeFailure> + use<'a> {
    let (agent, now_s) = (snapshot.agent, snapshot.agent.clock.unix_ms(snapshot.agent.now_ms).unwrap_or(0) / 1000);
    let configured = agent.failures.iter().filter(|failure| agent.cluster.node(failure.node).is_some());
    let mut all: heapless::Vec<_, NODES_MAX> = configured.collect();
    // A time from a clock that is far ahead would hide all later failures.
    sort_short(&mut all, |it| (Some(it.time_s()).filter(|s| u64::from(*s) <= now_s + CLOCK_SKEW_S), it.node));
    let skipped = all.len().saturating_sub(DEPARTURES_MAX);
    all.into_iter().skip(skipped)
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
    if snapshot.agent.departures.is_empty() && latest_failures(snapshot).next().is_none() {
        return writeln!(out, "No evictions known since this agent started.");
    }
    out.indent(TIME_COLUMNS);
    let now_ms = snapshot.agent.now_ms;
    for departure in snapshot.agent.departures {
        let Departure { node, view, since_ms, .. } = *departure;
        let (when, took) = (When(snapshot, since_ms), Took(*departure, now_ms));
        let by = WithNames(snapshot, view.term.node.map_or(NodeSet::EMPTY, NodeSet::of));
        let (node, reason) = (WithNames(snapshot, node), WithNames(snapshot, *departure));
        write!(out, "{when} {node}: {reason}; {took}, view {} by {by}", view.number())?;
        match departure.wait_end {
            Some(end) => writeln!(out, "; {}", Plain(end))?,
            None => writeln!(out)?,
        }
    }
    out.indent(4);
    for failure in latest_failures(snapshot) {
        write_failure(snapshot, failure, out)?;
    }
    writeln!(out, "Time now: {}", Now(snapshot))
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    let now_ms = snapshot.agent.now_ms;
    json.list("last_failures", |list| {
        snapshot.agent.failures.iter().try_for_each(|failure| {
            list.object("", |row| {
                row.number("node", failure.node.get())?;
                row.number("incarnation", failure.incarnation.0)?;
                row.text("name", WithNames(snapshot, NodeSet::of(failure.node)))?;
                account_json("last_words", failure.last_words, row)?;
                account_json("eviction", failure.eviction, row)?;
                let restart_s = failure.restart_s.filter(|restart_s| *restart_s > 0);
                row.maybe_number("restart_ms", restart_s.map(|restart_s| 1000 * u64::from(restart_s)))
            })
        })
    })?;
    json.list("fences", |list| {
        snapshot.agent.departures.iter().try_for_each(|departure| {
            list.object("", |row| {
                row.number("node", departure.node.get())?;
                row.number("incarnation", departure.incarnation.0)?;
                row.text("view", departure.view)?;
                row.maybe_number("coordinator", departure.view.term.node.map(|node| node.get()))?;
                let (why, by) = match departure.reason {
                    DepartureReason::Lost => ("lost", None),
                    DepartureReason::StorageLost => ("storage", None),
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
                row.maybe_number("took_ms", took_ms)?;
                let (ended_on, why_timer) = departure.wait_end.map(evidence::in_json).unzip();
                row.maybe_text("ended_on", ended_on)?;
                row.maybe_text("why_timer", why_timer.flatten())
            })
        })
    })
}

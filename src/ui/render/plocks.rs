//! `plocks`: POSIX locks of cluster file systems. Every node knows how much of the pool each one uses, and its own
//! locks. The coordinator also knows the locks of the others in files that several nodes use.

use core::fmt::{self, Display, Formatter, Write};

use crate::base::{KERNEL_USER, NodeId, PlockHolder, PlockUsage};
use crate::cluster::plocks::report::{Fault, RowState};
use crate::ui::messages::WithNames;
use crate::ui::messages::plocks::{User, is_stalled};
use crate::ui::snapshot::Snapshot;
use crate::ui::text::json::Json;
use crate::ui::text::wrap::Wrap;

/// The members that use the pool, the largest first.
fn usages(snapshot: &Snapshot<'_>) -> impl Iterator<Item = (NodeId, PlockUsage)> {
    let all = &snapshot.agent.plocks.usages;
    let rank = |(node, usage): &(NodeId, PlockUsage)| (u32::MAX - usage.entries, *node);
    let after =
        move |last: Option<(u32, NodeId)>| all.iter().copied().filter(|it| Some(rank(it)) > last).min_by_key(rank);
    core::iter::successors(after(None), move |last| after(Some(rank(last))))
}

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let report = snapshot.agent.plocks;
    state(snapshot, out)?;
    let limits = report.limits;
    writeln!(
        out,
        "In use: {} of {} entries. A lock takes one entry, and a waiting request takes two.",
        report.entries(),
        limits.max
    )?;
    for (node, PlockUsage { entries, deadlocks, user, owner, .. }) in usages(snapshot) {
        write!(out, "{}: {entries}. Most: {} with {} of ", WithNames(snapshot, node), User(user.user), user.entries)?;
        write!(out, "{}; pid {} with {} of {}.", limits.max_per_user, owner.pid, owner.entries, limits.max_per_owner)?;
        if deadlocks > 0 { writeln!(out, " Deadlocks: {deadlocks}.") } else { writeln!(out) }?;
    }
    if report.files > 0 {
        let (files, delegated) = (report.files, report.delegated);
        writeln!(out, "Files of this node: {files}, of which {delegated} are served without the network.")?;
    }
    match report.notices.refused() {
        0 => {}
        count => writeln!(out, "Requests of this node that failed with ENOLCK: {count}")?,
    }
    if report.rows.is_empty() {
        return out.write_str("This node has no POSIX locks.\n");
    }
    out.write_str(match coordinator(snapshot) == Some(snapshot.status.node) {
        true => "\nThe locks of this node, and those of the others in shared files:\n",
        false => "\nThe locks of this node:\n",
    })?;
    for (lock, state) in &report.rows {
        let kind = if lock.exclusive { "WR" } else { "RD" };
        let state = match state {
            RowState::Held => "",
            RowState::Waits => "waiting for ",
            RowState::Deadlock => "DEADLOCK: waiting for ",
        };
        let (end, lockspace) = (End(lock.end), Lockspace(snapshot, lock.lockspace));
        write!(out, "{state}{kind} {}-{end} of inode {} in {lockspace}, ", lock.start, lock.inode)?;
        writeln!(out, "{}, pid {}", WithNames(snapshot, lock.node), lock.pid)?;
    }
    out.write_str(if report.is_cut_short {
        "and more; lslocks(8) on each node lists those that it holds\n"
    } else {
        ""
    })
}

fn coordinator(snapshot: &Snapshot<'_>) -> Option<NodeId> {
    snapshot.status.view.and_then(|(view, _)| view.coordinator())
}

/// Says why requests wait, if they do.
fn state(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let report = snapshot.agent.plocks;
    let own = snapshot.agent.cluster.node(snapshot.status.node).and_then(|node| node.addresses.first());
    let port = own.map_or(0, |address| address.lock_port());
    match coordinator(snapshot) {
        _ if report.has_overflowed => out.write_str(
            "No locks are granted: the nodes hold more locks than this node has room for. Restart this node's agent, \
             with as large a locks.max as the others have.\n",
        ),
        _ if report.fault == Some(Fault::Device) => {
            out.write_str("Requests may hang: the kernel's device dlm_plock does not work. Reboot this node.\n")
        }
        _ if report.fault == Some(Fault::Port) => {
            writeln!(out, "Requests of all nodes may wait: another program has UDP port {port}. ss(8) names it.")
        }
        None => out.write_str("No locks are granted: this node has not joined the cluster.\n"),
        Some(_) if !report.missing_reports.is_empty() => writeln!(
            out,
            "Requests wait for {} to report. If this lasts, check that UDP port {port} is open \
             between the nodes.",
            WithNames(snapshot, report.missing_reports)
        ),
        Some(server) if is_stalled(snapshot) => writeln!(
            out,
            "Requests wait for the coordinator, {}. See `status`, and `fs locks` there. Check that UDP port {port} is \
             open between the nodes.",
            WithNames(snapshot, server)
        ),
        Some(_) => Ok(()),
    }
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    let report = snapshot.agent.plocks;
    json.flag("stalled", is_stalled(snapshot))?;
    json.number("entries", report.entries())?;
    json.number("max", report.limits.max)?;
    json.number("max_per_user", report.limits.max_per_user)?;
    json.number("max_per_owner", report.limits.max_per_owner)?;
    json.number("files", report.files)?;
    json.number("delegated", report.delegated)?;
    json.number("refused", report.notices.refused())?;
    json.list("nodes", |list| {
        usages(snapshot).try_for_each(|(node, usage)| {
            list.object("", |json| {
                json.number("node", node.get())?;
                json.number("entries", usage.entries)?;
                json.number("deadlocks", usage.deadlocks)?;
                json.object("largest_user", |json| holder(&usage.user, json))?;
                json.object("largest_owner", |json| holder(&usage.owner, json))
            })
        })
    })?;
    json.list("locks", |list| {
        report.rows.iter().try_for_each(|(lock, state)| {
            list.object("", |json| {
                json.text("lockspace", Lockspace(snapshot, lock.lockspace))?;
                // Written as strings, since they can exceed 2^53.
                json.text("inode", lock.inode)?;
                json.text("start", lock.start)?;
                json.text("end", End(lock.end))?;
                json.flag("exclusive", lock.exclusive)?;
                json.flag("waits", *state != RowState::Held)?;
                json.flag("deadlock", *state == RowState::Deadlock)?;
                json.number("node", lock.node.get())?;
                json.number("pid", lock.pid)
            })
        })
    })?;
    json.flag("cut_short", report.is_cut_short)
}

fn holder(holder: &PlockHolder, json: &mut Json<'_>) -> fmt::Result {
    json.maybe_number("uid", Some(holder.user).filter(|user| *user != KERNEL_USER))?;
    json.number("pid", holder.pid)?;
    json.number("entries", holder.entries)
}

/// The last byte of a range, or `end`.
struct End(u64);

impl Display for End {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        // The kernel's OFFSET_MAX.
        if self.0 >= i64::MAX as u64 { f.write_str("end") } else { self.0.fmt(f) }
    }
}

/// The name of a lockspace if this node is in it, otherwise its number.
struct Lockspace<'a>(&'a Snapshot<'a>, u32);

impl Display for Lockspace<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0.agent.lockspaces.iter().find(|lockspace| lockspace.id == self.1) {
            Some(lockspace) => write!(f, "{}", lockspace.name),
            None => write!(f, "{:#010x}", self.1),
        }
    }
}

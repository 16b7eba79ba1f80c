//! `plocks`: POSIX locks of cluster file systems. The coordinator knows those of all nodes, any other node only its
//! own.

use core::fmt::{self, Display, Formatter, Write};

use super::super::json::Json;
use super::super::messages::WithNames;
use super::super::snapshot::Snapshot;
use super::super::wrap::Wrap;
use crate::base::{NodeId, Plock, PlockRequest};

/// A lock that is held or waited for.
pub(super) struct Row {
    pub node: NodeId,
    pub lock: Plock,
    pub waits: bool,
}

/// Maximum rows shown: a full table does not fit in an answer.
pub(super) const ROWS_MAX: usize = 400;

/// Shows the rows of one lockspace or of all, up to that limit, and returns the total count.
pub(super) fn rows(
    snapshot: &Snapshot<'_>,
    only: Option<u32>,
    show: &mut dyn FnMut(&Row) -> fmt::Result,
) -> Result<usize, fmt::Error> {
    let mut count = 0;
    let mut each = |row: &Row| {
        if only.is_some_and(|lockspace| lockspace != row.lock.lockspace) {
            return Ok(());
        }
        count += 1;
        if count <= ROWS_MAX { show(row) } else { Ok(()) }
    };
    let plocks = snapshot.agent.plocks;
    let me = snapshot.status.node;
    let (held, serves) = match plocks.server.is_coordinator() {
        true => (plocks.server.locks(), true),
        false => (plocks.client.locks(), false),
    };
    held.iter().try_for_each(|entry| each(&Row { node: entry.node, lock: entry.lock, waits: false }))?;
    if serves {
        let waiters = plocks.server.waiters();
        waiters
            .map(|waiter| Row { node: waiter.node, lock: waiter.lock, waits: true })
            .try_for_each(|row| each(&row))?;
    } else {
        let ops = plocks.client.ops().iter().filter(|op| matches!(op.request, PlockRequest::Lock { .. }));
        ops.map(|op| Row { node: me, lock: op.lock, waits: true }).try_for_each(|row| each(&row))?;
    }
    Ok(count)
}

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let plocks = snapshot.agent.plocks;
    let awaited = plocks.server.missing_reports();
    match snapshot.status.view.and_then(|(view, _)| view.coordinator()) {
        _ if plocks.server.is_coordinator() && !awaited.is_empty() => {
            writeln!(
                out,
                "No locks are granted yet: waiting for {} to report held locks.",
                WithNames(snapshot, awaited)
            )?;
        }
        _ if plocks.server.is_coordinator() && !plocks.server.serves() => {
            out.write_str("No locks are granted until the view is active and quorate; see `status`.\n")?;
        }
        _ if plocks.server.is_coordinator() => {
            out.write_str("This node is the lock server. These are the locks of all nodes.\n")?
        }
        Some(server) if plocks.client.is_served() => {
            writeln!(
                out,
                "{} is the lock server; `plocks` there shows all locks. These are this node's.",
                WithNames(snapshot, server)
            )?;
        }
        Some(server) => {
            writeln!(out, "Waiting for {} to grant locks. These are this node's.", WithNames(snapshot, server))?
        }
        None => out.write_str("No locks are granted: there is no view.\n")?,
    }
    if plocks.server.is_overfull() {
        out.write_str(
            "The nodes hold more locks than this node has room for: none are granted until another node is \
             coordinator.\n",
        )?;
    } else if plocks.server.is_full() {
        out.write_str("The table is full: new locks fail with ENOLCK.\n")?;
    }
    match plocks.client.refusals() {
        0 => {}
        count => writeln!(out, "Local requests that failed with ENOLCK: {count}")?,
    }
    let count = rows(snapshot, None, &mut |row| {
        let Row { node, lock, waits } = row;
        let kind = if lock.exclusive { "WR" } else { "RD" };
        let waits = if *waits { "waiting for " } else { "" };
        write!(
            out,
            "{waits}{kind} {}-{} of inode {} in {}, ",
            lock.start,
            End(lock.end),
            lock.inode,
            Lockspace(snapshot, lock.lockspace)
        )?;
        writeln!(out, "{}, pid {}", WithNames(snapshot, *node), lock.pid)
    })?;
    match count.saturating_sub(ROWS_MAX) {
        _ if count == 0 => out.write_str("No POSIX locks.\n"),
        0 => Ok(()),
        more => writeln!(out, "and {more} more"),
    }
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    let plocks = snapshot.agent.plocks;
    json.flag("serves", plocks.server.is_coordinator())?;
    json.flag("served", plocks.client.is_served())?;
    json.flag("full", plocks.server.is_full())?;
    json.number("refused", plocks.client.refusals())?;
    let mut count = 0;
    json.list("locks", |list| {
        count = rows(snapshot, None, &mut |row| {
            list.object("", |json| {
                let Row { node, lock, waits } = row;
                json.text("lockspace", Lockspace(snapshot, lock.lockspace))?;
                // Written as strings, since they can exceed 2^53.
                json.text("inode", lock.inode)?;
                json.text("start", lock.start)?;
                json.text("end", End(lock.end))?;
                json.flag("exclusive", lock.exclusive)?;
                json.flag("waits", *waits)?;
                json.number("node", node.get())?;
                json.number("pid", lock.pid)
            })
        })?;
        Ok(())
    })?;
    // The count includes locks that the list has no room for.
    json.number("count", count as u64)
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

//! `status`: does it work, what is broken, and what do I type? It fits on a screen of 24 lines for five nodes.

use core::fmt::{self, Display, Write};

use super::{mounts, summary};
use crate::base::NodeId;
use crate::base::directives::Flags;
use crate::cluster::status::{NodeStatus, Waiting};
use crate::config::device::DiskName;
use crate::disk::NodeFlags;
use crate::health::{Reason, Severity};
use crate::ui::health;
use crate::ui::messages::health::{advise, clause};
use crate::ui::messages::remedies::remedy_on;
use crate::ui::messages::{Now, WithNames};
use crate::ui::services::row::{Condition, rows};
use crate::ui::snapshot::{MountState, Snapshot};
use crate::ui::text::wrap::{COLUMNS, Wrap};

/// The lines of a screen, less those of five nodes.
const LINES_BESIDE_NODES: usize = 24 - 5;
const NAME_COLUMNS_MAX: usize = 22;
const STATE_COLUMNS: usize = 8;
const DISKS_COLUMNS: usize = 11;

/// The text of one cell of the table.
type Cell = heapless::String<COLUMNS>;
type Part<'a> = &'a dyn Fn(&mut Wrap<'_>) -> fmt::Result;

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let rest = |out: &mut Wrap<'_>| table(snapshot, out).and_then(|()| footer(snapshot, out));
    let used = lines(&|out| header(snapshot, out)) + lines(&rest) - snapshot.status.nodes.len();
    header(snapshot, out)?;
    troubles(snapshot, LINES_BESIDE_NODES.saturating_sub(used), out)?;
    rest(out)
}

/// The number of lines that a part takes.
fn lines(part: Part<'_>) -> usize {
    struct Counter(usize);
    impl Write for Counter {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0 += text.matches('\n').count();
            Ok(())
        }
    }
    let mut counter = Counter(0);
    // The counter takes everything.
    let _ = part(&mut Wrap::new(&mut counter, 4));
    counter.0
}

fn header(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let verdict = ["OK", "DEGRADED", "CRITICAL"][health::state(snapshot) as usize];
    let (cluster, node) = (&snapshot.agent.cluster.name, snapshot.name(snapshot.status.node));
    write!(out, "Cluster {cluster}: {verdict}  (seen from {node}")?;
    if snapshot.agent.clock.date(snapshot.agent.now_ms).is_some() {
        write!(out, ", {}", Now(snapshot))?;
    }
    writeln!(out, ")\n")
}

/// Writes the gravest reasons that fit into this many lines. The first one is always shown.
fn troubles(snapshot: &Snapshot<'_>, room: usize, out: &mut Wrap<'_>) -> fmt::Result {
    // One line stays for the count of the others, and one is empty.
    let (mut room, mut shown, mut hidden) = (room.saturating_sub(2), 0, 0);
    for severity in [Severity::Critical, Severity::Degraded, Severity::Notice] {
        health::each(snapshot, severity == Severity::Notice, &mut |reason| {
            if reason.trouble.severity() != severity {
                return Ok(());
            }
            let needed = lines(&|out| trouble(snapshot, reason, out));
            if shown > 0 && (hidden > 0 || needed > room) {
                hidden += 1;
                return Ok(());
            }
            (room, shown) = (room.saturating_sub(needed), shown + 1);
            trouble(snapshot, reason, out)
        })?;
    }
    if hidden > 0 {
        writeln!(out, "! and {hidden} more; `quorate status -v` shows all")?;
    }
    if shown > 0 { writeln!(out) } else { Ok(()) }
}

/// A reason with its id, and what to do. Advice that knows the details replaces the general step.
fn trouble(snapshot: &Snapshot<'_>, reason: Reason, out: &mut Wrap<'_>) -> fmt::Result {
    let (id, is_notice) = (reason.trouble.as_str(), reason.trouble.severity() == Severity::Notice);
    out.indent(2);
    if is_notice && reason.service.is_some() {
        return writeln!(out, "Note: {}  [{id}]", fmt::from_fn(|f| clause(snapshot, reason, f)));
    }
    if is_notice {
        return writeln!(out, "Note: {}  [{id}]", reason.trouble.meaning());
    }
    let pending = if reason.counts(&snapshot.agent.lasting) { "" } else { ", if this lasts" };
    let mut has_advice = false;
    advise(snapshot, reason, &mut |advice| match core::mem::replace(&mut has_advice, true) {
        false => writeln!(out, "! {advice}.  [{id}{pending}]"),
        true => Ok(()),
    })?;
    if has_advice {
        return Ok(());
    }
    writeln!(out, "! {}  [{id}{pending}]", fmt::from_fn(|f| clause(snapshot, reason, f)))?;
    writeln!(out, "  {}", remedy_on(snapshot.agent.is_init, reason.trouble).next_step)
}

fn table(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    out.indent(4);
    let names = snapshot.agent.cluster.nodes.iter().map(|node| node.name.len());
    let name_columns = names.max().unwrap_or(0).clamp("NODE".len(), NAME_COLUMNS_MAX);
    let (has_mounts, has_services) = (snapshot.mounts().next().is_some(), !snapshot.agent.cluster.services.is_empty());
    let rest = COLUMNS - (name_columns + 2) - (STATE_COLUMNS + 1) - (DISKS_COLUMNS + 1);
    let columns = if has_mounts && has_services { rest / 2 - 1 } else { rest };
    let mut row = |name: &str, state: &str, disks: &str, mounts: &str, services: &str| {
        write!(out, "{name:name_columns$.name_columns$}  {state:STATE_COLUMNS$} {disks:DISKS_COLUMNS$}")?;
        if has_mounts {
            write!(out, " {mounts:columns$}")?;
        }
        if has_services { writeln!(out, " {services}") } else { writeln!(out) }
    };
    row("NODE", "STATE", "DISKS", "FILE SYSTEMS", "SERVICES")?;
    for node in &snapshot.status.nodes {
        let name = snapshot.name(node.id);
        if !is_heard(snapshot, node) || state(snapshot, node) == "silent" {
            row(name, state(snapshot, node), "-", "-", &services(snapshot, node.id, columns))?;
            continue;
        }
        let (mounts, services) = (file_systems(snapshot, node.id, columns), services(snapshot, node.id, columns));
        row(name, state(snapshot, node), &disks(snapshot, node), &mounts, &services)?;
    }
    writeln!(out)
}

fn is_heard(snapshot: &Snapshot<'_>, node: &NodeStatus) -> bool {
    node.id == snapshot.status.node || (summary::is_online(snapshot, node) && !summary::has_left(snapshot))
}

fn state(snapshot: &Snapshot<'_>, node: &NodeStatus) -> &'static str {
    let is_own = node.id == snapshot.status.node;
    // Peers do not reply to a node outside the cluster.
    let is_outside = matches!(snapshot.status.waiting_for, Waiting::Clone | Waiting::Removed(_) | Waiting::NotAdded(_));
    match (node.member, snapshot.is_seen(node)) {
        _ if summary::has_left(snapshot) && is_own => "left",
        _ if (summary::has_left(snapshot) || is_outside) && !is_own => "unknown",
        _ if node.victim && !snapshot.is_seen(node) => "fencing",
        (true, true) if snapshot.paused_ms(node).is_some() => "silent",
        (true, true) if is_own && snapshot.agent.leaving.is_some() => "leaving",
        (true, true) if snapshot.drained().contains(node.id) => "drained",
        (true, true) => "online",
        (true, false) => "silent",
        (false, true) => "joining",
        (false, false) => "offline",
    }
}

fn disks(snapshot: &Snapshot<'_>, node: &NodeStatus) -> Cell {
    let mut lost = node.disks.unreachable;
    if node.id == snapshot.status.node {
        snapshot.status.active_disks().filter(|disk| !disk.usable).for_each(|disk| lost.set(disk.index.into(), true));
    }
    let lacks_qdisk = snapshot.status.qdisk.is_some() && !node.flags.contains(NodeFlags::QDISK_OK);
    match (lost.iter().next(), lost.iter().count()) {
        _ if !node.member => cell("-"),
        (Some(index), 1) => cell(format_args!("{} lost", DiskName(index))),
        (Some(_), count) => cell(format_args!("{count} lost")),
        _ if snapshot.status.blockers().contains(node.id) => cell("stalled"),
        _ if !node.flags.contains(NodeFlags::DATA_OK) => cell("data lost"),
        _ if lacks_qdisk => cell("qdisk lost"),
        _ => cell("ok"),
    }
}

/// A node knows where a file system is mounted only while it has that file system mounted itself.
fn file_systems(snapshot: &Snapshot<'_>, node: NodeId, columns: usize) -> Cell {
    let is_own = node == snapshot.status.node;
    let mut items = snapshot.mounts().filter_map(|(mount, info)| {
        let word = mounts::state(snapshot, mount, info);
        let is_mounted = match snapshot.lockspace_of(mount) {
            _ if is_own => matches!(info.state, MountState::Mounted { .. }),
            Some(lockspace) => lockspace.members.contains(node),
            None => return Some(cell(format_args!("{}?", mount.directory))),
        };
        let note = if word == "blocked" { " (blocked)" } else { "" };
        is_mounted.then(|| cell(format_args!("{}{note}", mount.directory)))
    });
    list(&mut items, columns)
}

fn services(snapshot: &Snapshot<'_>, node: NodeId, columns: usize) -> Cell {
    let mut items = rows(snapshot).filter(|row| row.holders().contains(node)).map(|row| match row.condition() {
        Condition::Running if row.has(Flags::FROZEN) => cell(format_args!("{} (frozen)", row.name())),
        Condition::Running => cell(row.name()),
        condition => cell(format_args!("{} ({})", row.name(), condition.as_str())),
    });
    list(&mut items, columns)
}

/// A text that is too long loses its end.
fn cell(text: impl Display) -> Cell {
    let mut cell = Cell::new();
    let _ = write!(cell, "{text:.COLUMNS$}");
    cell
}

/// The items that fit, and the count of the others.
fn list(items: &mut dyn Iterator<Item = Cell>, columns: usize) -> Cell {
    const COUNT_COLUMNS: usize = " +99".len();
    let (mut text, mut more, mut items) = (Cell::new(), 0, items.peekable());
    while let Some(item) = items.next() {
        let gap = if text.is_empty() { "" } else { ", " };
        let room = columns - if items.peek().is_some() { COUNT_COLUMNS } else { 0 };
        if text.is_empty() {
            text = cell(format_args!("{item:.room$}"));
        } else if more > 0 || text.len() + gap.len() + item.len() > room {
            more += 1;
        } else {
            text = cell(format_args!("{text}{gap}{item}"));
        }
    }
    match more {
        0 if text.is_empty() => cell("-"),
        0 => text,
        _ => cell(format_args!("{text} +{more}")),
    }
}

fn footer(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let status = snapshot.status;
    ownerless_services("Not running: ", |condition| condition != Condition::Unknown, snapshot, out)?;
    ownerless_services("Not seen from here: ", |condition| condition == Condition::Unknown, snapshot, out)?;
    if status.waiting_for != Waiting::Nothing && !summary::has_left(snapshot) {
        writeln!(out, "Waiting for: {}", WithNames(snapshot, status.waiting_for))?;
    }
    if let Some(why) = status.self_fence {
        writeln!(out, "Reset: {}", WithNames(snapshot, why))?;
    }
    writeln!(out, "Quorum: {}", fmt::from_fn(|f| summary::quorum(snapshot, f)))?;
    if summary::storage(snapshot) != summary::AVAILABLE {
        writeln!(out, "Storage: {}", summary::storage(snapshot))?;
    }
    super::status::fencing_line(snapshot, out)?;
    super::fences::status_line(snapshot, out)
}

/// A line with the services that are in no node's row and whose condition fits, if there are any.
fn ownerless_services(
    title: &str,
    fits: fn(Condition) -> bool,
    snapshot: &Snapshot<'_>,
    out: &mut Wrap<'_>,
) -> fmt::Result {
    let ownerless = rows(snapshot).filter(|row| row.holders().is_empty() && fits(row.condition()));
    let mut items = ownerless.map(|row| cell(format_args!("{} ({})", row.name(), row.condition().as_str()))).peekable();
    if items.peek().is_none() {
        return Ok(());
    }
    writeln!(out, "{title}{}", list(&mut items, COLUMNS - title.len()))
}

//! `services`: a table, and below it only what needs attention.

use core::fmt::{self, Write};

use super::ids;
use crate::base::directives::Flags;
use crate::base::service::State;
use crate::ui::messages::services::{obstacle_kind, resource_name};
use crate::ui::messages::{Age, WithNames};
use crate::ui::services::notes::{self, OBSTACLES_MAX};
use crate::ui::services::row::{Condition, rows};
use crate::ui::snapshot::Snapshot;
use crate::ui::text::json::Json;
use crate::ui::text::wrap::Wrap;

/// With more services than this, `status` does not name their owners.
const OWNERS_MAX: usize = 3;

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let Some(width) = rows(snapshot).map(|row| row.name().len().max("Service".len())).max() else {
        writeln!(out, "No services: the configuration has no [[service]].")?;
        return notes::outdated(snapshot, false, &mut |note| writeln!(out, "{note}."));
    };
    writeln!(out, "{:width$}  {:8}  Owner", "Service", "State")?;
    for row in rows(snapshot) {
        let owner = row.owner().map_or("-", |node| snapshot.name(node));
        let frozen = if row.has(Flags::FROZEN) { " (frozen)" } else { "" };
        write!(out, "{:width$}  {:8}  {owner}{frozen}", row.name(), row.condition().as_str())?;
        row.age_ms().iter().try_for_each(|ms| write!(out, "  (for {})", Age(*ms)))?;
        writeln!(out)?;
    }
    let out = &mut Paragraph { out, begun: false };
    if !snapshot.status.quorate {
        writeln!(
            out,
            "No quorum: this node starts nothing, and does not know what runs on other nodes. `status` shows what it \
             waits for."
        )?;
    }
    rows(snapshot).try_for_each(|row| notes::write(&row, out))?;
    notes::outdated(snapshot, false, &mut |note| writeln!(out, "{note}."))?;
    if let Some(first) = snapshot.drained().first() {
        let drained = WithNames(snapshot, snapshot.drained());
        writeln!(out, "Drained: {drained}. `node undrain {}` lets it run services again.", snapshot.name(first))?;
    }
    match snapshot.agent.services.pending {
        Some(request) => writeln!(out, "Waiting for the cluster to agree on `{}`.", WithNames(snapshot, request)),
        None => Ok(()),
    }
}

/// Puts an empty line before the text, if there is any.
struct Paragraph<'a> {
    out: &'a mut dyn Write,
    begun: bool,
}

impl Write for Paragraph<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if !core::mem::replace(&mut self.begun, true) {
            self.out.write_char('\n')?;
        }
        self.out.write_str(text)
    }
}

/// The second line of `status`, if a service is known not to run.
pub(super) fn down_line(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let mut down = rows(snapshot).filter(|row| !matches!(row.condition(), Condition::Running | Condition::Unknown));
    let Some(first) = down.next() else { return Ok(()) };
    write!(out, "Services NOT running: {} ({})", first.name(), first.condition().as_str())?;
    down.try_for_each(|row| write!(out, ", {} ({})", row.name(), row.condition().as_str()))?;
    writeln!(out, "; see `service list`")
}

/// The line in `status`, if there are services.
pub(super) fn status_line(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    if snapshot.agent.cluster.services.is_empty() {
        return Ok(());
    }
    let running = || rows(snapshot).filter(|row| row.condition() == Condition::Running);
    let here = running().filter(|row| row.owner() == Some(snapshot.status.node)).count();
    let count = rows(snapshot).count();
    write!(out, "Services: {} of {count} running, {here} on this node", running().count())?;
    if snapshot.drained().contains(snapshot.status.node) {
        out.write_str(", which is drained")?;
    }
    for row in rows(snapshot) {
        match row.condition() {
            Condition::Running if row.has(Flags::FROZEN) => write!(out, "; {} frozen", row.name())?,
            Condition::Running => {
                if let Some(owner) = row.owner().filter(|_| count <= OWNERS_MAX) {
                    write!(out, "; {} on {}", row.name(), snapshot.name(owner))?;
                }
            }
            condition => write!(out, "; {} {}", row.name(), condition.as_str())?,
        }
    }
    writeln!(out, "; see `service list`")
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    let name = |node| snapshot.name(node);
    json.flag("quorate", snapshot.status.quorate)?;
    json.list("drained", |list| ids(snapshot.drained(), list))?;
    json.maybe_text("pending", snapshot.agent.services.pending.map(|request| WithNames(snapshot, request)))?;
    json.list("outdated", |list| {
        let mut all = snapshot.agent.services.overview.iter().flat_map(|overview| overview.all_outdated());
        all.try_for_each(|(node, (id, state))| {
            list.object("", |json| {
                json.text("name", WithNames(snapshot, id))?;
                json.text("node", name(node))?;
                json.flag("stuck", state == State::Stuck)
            })
        })
    })?;
    json.list("services", |list| {
        rows(snapshot).try_for_each(|row| {
            list.object("", |json| {
                json.text("name", row.name())?;
                json.text("state", row.condition().as_str())?;
                json.maybe_text("owner", row.owner().map(name))?;
                let owner = snapshot.status.nodes.iter().find(|node| Some(node.id) == row.owner());
                json.maybe_text("owner_version", owner.and_then(|owner| snapshot.version(owner)))?;
                json.list("holders", |list| ids(row.holders(), list))?;
                json.list("strays", |list| ids(row.strays(), list))?;
                json.list("tainted", |list| ids(row.tainted(), list))?;
                json.maybe_text("next", row.next().map(name))?;
                json.flag("enabled", row.is_enabled())?;
                json.flag("frozen", row.has(Flags::FROZEN))?;
                json.flag("in_repair", row.repaired_on().is_some())?;
                json.flag("failback", row.service.failback)?;
                json.flag("reset_used", row.has(Flags::RESET_USED))?;
                json.maybe_text("moved_to", row.directive().moved_to.map(name))?;
                json.list("notes", |list| notes::each(&row, &mut |note| list.text("", note)))?;
                json.list("warned", |list| ids(row.warned_on().without(row.holders()), list))?;
                let optional = row.owner().and_then(|owner| row.optional_warning(owner));
                let optional = optional.map(|failure| resource_name(snapshot, row.service.id(), failure.resource));
                json.maybe_text("failed_optional", optional)?;
                json.list("obstacles", |list| {
                    row.obstacles().take(OBSTACLES_MAX).try_for_each(|(nodes, obstacle)| {
                        list.object("", |json| {
                            json.list("nodes", |list| ids(nodes, list))?;
                            json.text("kind", obstacle_kind(obstacle))?;
                            json.text("text", WithNames(snapshot, (row.service.id(), nodes, obstacle)))
                        })
                    })
                })
            })
        })
    })
}

//! `keys` and `reservation`, in sg_persist's format, and `qdisk`.

use core::fmt::{self, Write};

use super::view::Uuid;
use crate::base::PrKey;
use crate::cluster::Settings;
use crate::cluster::status::{Barrier, DataStatus, DiskRole};
use crate::config::device::DiskName;
use crate::ui::disk_changes::{notes, role_name};
use crate::ui::messages::{Age, Count, Plain, WithNames, qdisk_trouble};
use crate::ui::snapshot::Snapshot;
use crate::ui::text::json::Json;
use crate::ui::text::wrap::Wrap;

/// `status` names at most this many disks that come or go.
const CHANGES_MAX: usize = 4;

/// The keys of a disk that are listed. All keys of many full disks would not fit into an answer.
fn listed<'a>(snapshot: &Snapshot<'a>, disk: &DataStatus) -> impl Iterator<Item = &'a PrKey> + use<'a> {
    let index = disk.index;
    snapshot.status.keys.iter().filter(move |(of, _)| *of == index).map(|(_, key)| key)
}

/// A line for each of the first few disks that come or go.
pub(super) fn changes_text(snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let mut count = 0;
    notes(snapshot, &mut |disk, note| {
        count += 1;
        if count > CHANGES_MAX { Ok(()) } else { writeln!(out, "Data disk {} {note}.", DiskName(disk.index.into())) }
    })?;
    if count > CHANGES_MAX {
        writeln!(out, "{} more disks are being added or removed; see `disk list`.", count - CHANGES_MAX)
    } else {
        Ok(())
    }
}

/// The device and its faults.
fn head(snapshot: &Snapshot<'_>, disk: &DataStatus, out: &mut Wrap<'_>) -> fmt::Result {
    out.indent(4);
    let state = match disk.role {
        DiskRole::Active if disk.usable => "in use",
        DiskRole::Active => "NOT in use",
        role => role_name(role),
    };
    let index = usize::from(disk.index);
    write!(out, "{} ({}): {state}", DiskName(index), snapshot.data_device(index))?;
    match snapshot.agent.disks.get(index).map(|info| info.paths) {
        Some(paths) if paths.known > 0 => writeln!(out, ", {} of {}", paths.in_use, Count(paths.known.into(), "path"))?,
        _ => writeln!(out)?,
    }
    if let Some(why) = &disk.refused {
        writeln!(out, "    {}.", Plain(*why))?;
    }
    if disk.hung {
        writeln!(out, "    Hung: a command is overdue; check the host's path to the disk.")?;
    }
    if let Some(error) = &disk.error {
        writeln!(out, "    Last error: {}.", Plain(*error))?;
    }
    match disk.read_ms_ago {
        Some(_) => Ok(()),
        None => writeln!(out, "  Not read yet, or not since the last error."),
    }
}

pub(super) fn keys_text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    for disk in &snapshot.status.disks {
        head(snapshot, disk, out)?;
        let Some(age) = disk.read_ms_ago else { continue };
        write!(out, "  PR generation={:#x}, ", disk.generation)?;
        match disk.key_count {
            0 => writeln!(out, "there are NO registered reservation keys")?,
            1 => writeln!(out, "1 registered reservation key follows:")?,
            count => writeln!(out, "{count} registered reservation keys follow:")?,
        }
        for key in listed(snapshot, disk) {
            writeln!(out, "    {key}   {}", WithNames(snapshot, *key))?;
        }
        if let more @ 1.. = disk.key_count.saturating_sub(listed(snapshot, disk).count()) {
            writeln!(out, "    and {more} more")?;
        }
        let own = if disk.registered { "registered" } else { "NOT registered" };
        writeln!(out, "  This node is {own}; read {} ago.", Age(age))?;
    }
    Ok(())
}

pub(super) fn keys_json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    json.list("disks", |list| {
        for disk in &snapshot.status.disks {
            list.object("", |row| {
                disk_json(snapshot, disk, row)?;
                row.list("keys", |list| {
                    listed(snapshot, disk).try_for_each(|key| {
                        list.object("", |row| {
                            let owner = key.owner(snapshot.agent.cluster.id);
                            row.text("key", key)?;
                            row.maybe_number("node", owner.map(|(node, _)| node.get()))?;
                            row.maybe_number("incarnation", owner.map(|(_, incarnation)| incarnation.0))
                        })
                    })
                })
            })?;
        }
        Ok(())
    })
}

fn disk_json(snapshot: &Snapshot<'_>, disk: &DataStatus, row: &mut Json<'_>) -> fmt::Result {
    row.text("name", DiskName(disk.index.into()))?;
    row.text("device", snapshot.data_device(disk.index.into()))?;
    row.number("id", disk.index + 1)?;
    row.text("role", role_name(disk.role))?;
    row.flag("usable", disk.usable)?;
    row.flag("hung", disk.hung)?;
    row.flag("registered", disk.registered)?;
    row.number("generation", disk.generation)?;
    row.maybe_number("read_ms_ago", disk.read_ms_ago)?;
    row.maybe_flag("abort", disk.abort)?;
    row.flag("lio", disk.lio)?;
    row.number("queued_writes_ms", disk.queued_writes_ms)?;
    let name_of = |barrier| if barrier == Barrier::Login { "login" } else { "abort" };
    row.maybe_text("evidence", snapshot.barrier(disk).map(name_of))?;
    row.maybe_flag("persist", disk.persist)?;
    row.maybe_text("refused", disk.refused.map(Plain))?;
    row.maybe_text("error", disk.error.map(Plain))
}

pub(super) fn reservation_text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    for disk in &snapshot.status.disks {
        head(snapshot, disk, out)?;
        if disk.read_ms_ago.is_none() {
            continue;
        }
        write!(out, "  PR generation={:#x}, ", disk.generation)?;
        match &disk.reservation {
            None => writeln!(out, "there is NO reservation held")?,
            Some(held) => {
                writeln!(out, "Reservation follows:")?;
                writeln!(out, "    Key={}", held.key)?;
                writeln!(out, "    scope: LU_SCOPE,  type: {}", reservation_type(held.kind))?;
                // Reservations of the all-registrants types have no holder.
                if held.key.0 != 0 {
                    writeln!(out, "    holder: {}", WithNames(snapshot, held.key))?;
                }
            }
        }
    }
    Ok(())
}

pub(super) fn reservation_json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    json.list("disks", |list| {
        for disk in &snapshot.status.disks {
            list.object("", |row| {
                disk_json(snapshot, disk, row)?;
                let Some(held) = &disk.reservation else { return row.null("reservation") };
                row.object("reservation", |json| {
                    json.text("key", held.key)?;
                    json.number("type", held.kind)?;
                    json.text("type_name", reservation_type(held.kind))?;
                    let owner = held.key.owner(snapshot.agent.cluster.id);
                    json.maybe_number("holder", owner.map(|(node, _)| node.get()))
                })
            })?;
        }
        Ok(())
    })
}

/// Reservation types as sg_persist names them (SPC-4 table 50).
pub fn reservation_type(kind: u8) -> &'static str {
    match kind {
        1 => "Write Exclusive",
        3 => "Exclusive Access",
        5 => "Write Exclusive, registrants only",
        6 => "Exclusive Access, registrants only",
        7 => "Write Exclusive, all registrants",
        8 => "Exclusive Access, all registrants",
        _ => "obsolete or reserved",
    }
}

pub(super) fn qdisk_text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let (Some(qdisk), Some(configured)) = (&snapshot.status.qdisk, &snapshot.agent.cluster.qdisk) else {
        return writeln!(out, "This cluster has no quorum disk.");
    };
    writeln!(out, "Device: {}", configured.device)?;
    writeln!(out, "Label: {}", configured.label)?;
    writeln!(out, "UUID: {}{}", Uuid(qdisk.uuid), if qdisk.adopted { ", adopted" } else { ", not adopted yet" })?;
    // `config apply` reads this line.
    let settings = Settings::from_cluster(snapshot.agent.cluster);
    writeln!(out, "Key id: {}", settings.qdisk.map_or(0, |qdisk| qdisk.key_check))?;
    let counted = if snapshot.status.qdisk_votes.is_some() { "counted" } else { "not counted" };
    writeln!(out, "Votes: {}, {counted}", qdisk.votes)?;
    super::heuristics::score_line(snapshot, out)?;
    match qdisk_trouble(snapshot) {
        None => writeln!(out, "State: usable")?,
        Some(trouble) => writeln!(out, "State: {trouble}.")?,
    }
    match qdisk.good_ms_ago {
        Some(age) => writeln!(out, "Last good cycle: {} ago, took {}", Age(age), Age(qdisk.cycle_ms))?,
        None => writeln!(out, "Last good cycle: never")?,
    }
    writeln!(out, "Failed cycles: {}", qdisk.errors)?;
    for node in &snapshot.status.nodes {
        let name = WithNames(snapshot, node.id);
        match node.slot_ms_ago {
            Some(age) => writeln!(out, "  {name}: slot changed {} ago, score {}", Age(age), node.score)?,
            None => writeln!(out, "  {name}: slot not seen yet, score {}", node.score)?,
        }
    }
    Ok(())
}

pub(super) fn qdisk_json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    let (Some(qdisk), Some(configured)) = (&snapshot.status.qdisk, &snapshot.agent.cluster.qdisk) else {
        return json.null("qdisk");
    };
    json.object("qdisk", |json| {
        json.text("device", &configured.device)?;
        json.text("label", &configured.label)?;
        json.text("uuid", Uuid(qdisk.uuid))?;
        json.flag("adopted", qdisk.adopted)?;
        json.number("votes", qdisk.votes)?;
        json.flag("counted", snapshot.status.qdisk_votes.is_some())?;
        json.number("score", snapshot.status.score)?;
        json.number("full_score", configured.full_score())?;
        json.number("min_score", configured.min_score)?;
        json.flag("usable", qdisk.usable)?;
        json.maybe_text("fault", qdisk.fault.map(Plain))?;
        json.flag("hung", qdisk.hung)?;
        json.maybe_text("error", qdisk.error.map(Plain))?;
        json.maybe_number("good_ms_ago", qdisk.good_ms_ago)?;
        json.number("cycle_ms", qdisk.cycle_ms)?;
        json.number("errors", qdisk.errors)?;
        json.list("slots", |list| {
            snapshot.status.nodes.iter().try_for_each(|node| {
                list.object("", |row| {
                    row.number("id", node.id.get())?;
                    row.maybe_number("slot_ms_ago", node.slot_ms_ago)?;
                    row.number("score", node.score)
                })
            })
        })
    })
}

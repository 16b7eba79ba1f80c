//! Recognises the contents of a disk without a configuration.

use super::area::Area;
use crate::base::{NodeId, NodeSet};
use crate::disk::image::resolve_at;
use crate::disk::record::{RecordError, first_record};
use crate::disk::signature::at_start;
use crate::disk::slot::{Owner, Trust};
use crate::disk::{Header, Image, SlotRead, Unit, foreign, header};
use crate::ui::text::date::Date;

/// The kind of a quorum disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    /// quorate's own format.
    Quorate(Header),
    /// RHCS format. quorate only reads it.
    Rhcs(foreign::Rhcs),
    /// SBD format. quorate only reads it.
    Sbd(foreign::Sbd),
}

impl Kind {
    /// Recognises a quorum disk by its head, or says what the disk is instead.
    pub fn of(area: &Area) -> Result<Kind, String> {
        if let Some(rhcs) = foreign::rhcs(&area.head) {
            return Ok(Kind::Rhcs(rhcs));
        }
        if let Some(sbd) = foreign::sbd(&area.head) {
            return Ok(Kind::Sbd(sbd));
        }
        let Some(unit) = area.unit() else {
            return Err(format!("a quorum disk cannot have {}-byte logical sectors", area.sector_bytes));
        };
        match header::decode(first_record(&area.head), unit) {
            Ok(header) => Ok(Kind::Quorate(header)),
            Err(RecordError::Magic) if !area.records.is_empty() && area.is_ours() => {
                Err("no quorum disk: its header was wiped, but node slots remain".into())
            }
            Err(RecordError::Magic) => match at_start(&area.head).first() {
                Some(signature) => Err(format!("no quorum disk; it holds {signature}")),
                None if area.head.iter().all(|byte| *byte == 0) => {
                    Err("no quorum disk: it begins with zeros, like a new disk".into())
                }
                None => Err(format!("no quorum disk: it begins with {:02x?}, an unknown format", &area.head[..8])),
            },
            Err(error) => Err(format!("a quorum disk whose header cannot be used: {error}")),
        }
    }

    /// Its label, if the kind has labels.
    pub fn label(&self) -> Option<&str> {
        match self {
            Kind::Quorate(header) => Some(&header.label),
            Kind::Rhcs(rhcs) => Some(&rhcs.label),
            Kind::Sbd(_) => None,
        }
    }

    /// Its uuid, if it has one.
    pub fn uuid(&self) -> Option<u128> {
        match self {
            Kind::Quorate(header) => Some(header.uuid),
            Kind::Rhcs(_) => None,
            Kind::Sbd(sbd) => sbd.uuid,
        }
    }
}

/// The slots of a quorate disk, decoded using its own header. Their signatures are not checked.
pub fn image(area: &Area, header: &Header) -> Box<Image> {
    let mut image = Box::new(Image::empty());
    for node in NodeSet(u64::MAX).iter() {
        let owner = Owner { cluster: header.cluster, node };
        // In an `Area` the records are adjacent, whatever their distance on the disk.
        image.slots[node.index()] = resolve_at(&area.records, Unit::SMALLEST, owner, Trust::Unverified);
    }
    image
}

/// Nodes whose slots are not empty.
pub fn used(image: &Image) -> impl Iterator<Item = NodeId> + '_ {
    NodeSet(u64::MAX).iter().filter(|node| image.slots[node.index()] != SlotRead::Empty)
}

/// Formats a uuid in 8-4-4-4-12 form.
pub fn uuid(uuid: u128) -> String {
    let hex = format!("{uuid:032x}");
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

/// Seconds since 1970 as `2026-11-22 15:04:05 UTC`.
pub fn utc(seconds: u64) -> String {
    // The timestamp is 0 in a restored header, and in records from a machine whose clock was not set.
    if seconds == 0 { "unknown".into() } else { format!("{} UTC", Date::of(seconds)) }
}

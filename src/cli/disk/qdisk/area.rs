//! The contents of a quorum disk of any kind: its head and its records. The bytes between the records are left out, so
//! that a disk with large sectors is decoded like one with small ones.

use crate::base::sort_short;
use crate::base::{ClusterId, ConfigStamp, NodeId, NodeSet};
use crate::disk::config_area::{self, COPIES_OF_ALL};
use crate::disk::layout::{RECORD_BYTES, UNITS};
use crate::disk::record::first_record;
use crate::disk::{Unit, foreign, header, slot};
use crate::drv::disk::block::{AlignedBuf, BlockError, BlockFile};

/// Number of leading bytes needed to identify a disk's format.
pub const HEAD_BYTES: usize = 4096;
/// Read size in bytes: a multiple of every `Unit`.
const CHUNK_BYTES: usize = 64 * 1024;
/// RHCS uses one page per block.
const RHCS_UNIT_BYTES: usize = 4096;

/// A snapshot of the disk's contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Area {
    /// Logical sector size in bytes.
    pub sector_bytes: u32,
    /// Disk size in bytes.
    pub disk_bytes: u64,
    /// The first `HEAD_BYTES`.
    pub head: Vec<u8>,
    /// For a quorate disk, with or without a header: [`UNITS`] records of [`RECORD_BYTES`], then the headers of the
    /// stored configurations if the disk has room for them. For other formats: the first bytes of each block. Empty if
    /// only the head was read.
    pub records: Vec<u8>,
}

impl Area {
    /// Reads the head.
    pub fn read_head(file: &BlockFile) -> Result<Area, BlockError> {
        if file.disk_bytes() < HEAD_BYTES as u64 {
            return Err(BlockError::TooSmall { have: file.disk_bytes(), need: HEAD_BYTES as u64 });
        }
        let mut head = AlignedBuf::zeroed(HEAD_BYTES);
        file.read_at(&mut head, 0)?;
        let (sector_bytes, disk_bytes) = (file.sector_bytes(), file.disk_bytes());
        Ok(Area { sector_bytes, disk_bytes, head: head.to_vec(), records: Vec::new() })
    }

    /// Reads the head and the records assuming quorate's layout, whatever the disk's actual format.
    pub fn read_ours(file: &BlockFile) -> Result<Area, BlockError> {
        let mut area = Area::read_head(file)?;
        area.records = first_bytes(file, 0, file.unit()?.bytes(), UNITS, RECORD_BYTES)?;
        Ok(area)
    }

    /// Reads the head, then the records for the detected format.
    pub fn read(file: &BlockFile) -> Result<Area, BlockError> {
        let mut area = Area::read_head(file)?;
        let sector = file.sector_bytes() as usize;
        let (stride, count, keep) = if let Some(sbd) = foreign::sbd(&area.head) {
            (sector, 1 + 2 * usize::from(sbd.slots), foreign::SBD_SECTOR_BYTES)
        } else if foreign::rhcs(&area.head).is_some() {
            (sector.max(RHCS_UNIT_BYTES), foreign::RHCS_BLOCKS, foreign::RHCS_BLOCK_BYTES)
        } else {
            (file.unit()?.bytes(), UNITS, RECORD_BYTES)
        };
        area.records = first_bytes(file, 0, stride, count, keep)?;
        let unit = file.unit().ok().filter(|unit| file.disk_bytes() >= unit.whole_bytes() as u64);
        if let Some(unit) = unit.filter(|_| area.holds_units()) {
            area.records.extend(first_bytes(
                file,
                unit.area_bytes(),
                unit.config_bytes(),
                COPIES_OF_ALL,
                RECORD_BYTES,
            )?);
        }
        Ok(area)
    }

    /// The stored configurations by version. Their signatures are not checked.
    pub fn kept(&self, cluster: ClusterId) -> Vec<ConfigStamp> {
        let heads = self.records.get(UNITS * RECORD_BYTES..).filter(|_| self.holds_units()).unwrap_or_default();
        let named = heads.as_chunks().0.iter().map(|head| config_area::named(head, cluster));
        let mut kept: Vec<ConfigStamp> = named.filter_map(Result::ok).collect();
        sort_short(&mut kept, |config| (config.version, config.digest));
        kept.dedup();
        kept
    }

    /// Record spacing on this disk.
    pub fn unit(&self) -> Option<Unit> {
        Unit::of_sector(self.sector_bytes)
    }

    /// Whether the disk is in quorate's format. It is recognised by its slots even if the header was wiped.
    pub fn is_ours(&self) -> bool {
        let ours = |node: NodeId| (0..2).any(|copy| self.slot(node, copy).starts_with(slot::MAGIC));
        self.head.starts_with(header::MAGIC) || self.holds_units() && NodeSet(u64::MAX).iter().any(ours)
    }

    /// Nodes whose slots differ between two reads. Compares bytes, which also works if the header was wiped.
    pub fn changed(&self, after: &Area) -> NodeSet {
        let differs = |node: &NodeId| (0..2).any(|copy| self.slot(*node, copy) != after.slot(*node, copy));
        let comparable = self.holds_units() && after.holds_units();
        NodeSet(u64::MAX).iter().filter(|_| comparable).filter(differs).collect()
    }

    fn holds_units(&self) -> bool {
        [UNITS, UNITS + COPIES_OF_ALL].iter().any(|records| self.records.len() == records * RECORD_BYTES)
    }

    fn slot(&self, node: NodeId, copy: u8) -> &[u8; RECORD_BYTES] {
        first_record(&self.records[Unit::SMALLEST.slot_offset(node, copy)..])
    }
}

/// The first `keep` bytes of each of `count` blocks that lie `stride` apart, from byte `start` on.
fn first_bytes(
    file: &BlockFile,
    start: usize,
    stride: usize,
    count: usize,
    keep: usize,
) -> Result<Vec<u8>, BlockError> {
    let mut kept = Vec::with_capacity(count * keep);
    let per_chunk = (CHUNK_BYTES / stride).max(1);
    let mut chunk = AlignedBuf::zeroed(per_chunk * stride);
    let mut done = 0;
    while done < count {
        let now = per_chunk.min(count - done);
        let bytes = &mut chunk[..now * stride];
        file.read_at(bytes, (start + done * stride) as u64)?;
        bytes.chunks(stride).for_each(|block| kept.extend_from_slice(&block[..keep]));
        done += now;
    }
    Ok(kept)
}

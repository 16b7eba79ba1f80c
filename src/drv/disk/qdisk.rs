//! Access to the quorum disk: writes the node's own slot and reads the whole disk.
//!
//! Calls block as long as the disk does, so the agent uses a separate thread. All memory is allocated in `open`.

use std::path::Path;

use super::block::{Access, AlignedBuf, BlockError, BlockFile};
use crate::base::{Key, NodeSet};
use crate::disk::layout::RECORD_BYTES;
use crate::disk::{Expect, Header, Image, Slot, Unit, decode_image, header, record, slot};

/// With more unreadable records than this, the path is considered broken. Each further read could take the full command
/// timeout.
const BAD_RECORDS_MAX: u32 = 3;
/// Fill byte for an unreadable sector. Decodes as neither a valid nor a blank record.
const UNREADABLE: u8 = 0xff;

/// An open quorum disk.
#[derive(Debug)]
pub struct Qdisk {
    file: BlockFile,
    unit: Unit,
    expect: Expect,
    /// Records with this signature are read as if they had that of `expect`.
    other_key: Option<Key>,
    /// The header had that signature in the last read.
    header_has_other_key: bool,
    /// Read buffer, from the header to the last record of the highest configured node.
    area: AlignedBuf,
    /// Write buffer of one [`Unit`]. The bytes after the record are zero.
    record: AlignedBuf,
}

impl Qdisk {
    /// Opens the configured device or file. Each `read_image` checks whether it is *our* quorum disk.
    pub fn open(path: &Path, expect: Expect) -> Result<Qdisk, BlockError> {
        Qdisk::on(BlockFile::open(path, Access::Write)?, expect)
    }

    /// Uses a disk that is already open.
    pub fn on(file: BlockFile, expect: Expect) -> Result<Qdisk, BlockError> {
        let unit = file.unit()?;
        let area = AlignedBuf::zeroed(expect.read_len(unit));
        let record = AlignedBuf::zeroed(unit.bytes());
        Ok(Qdisk { file, unit, expect, other_key: None, header_has_other_key: false, area, record })
    }

    /// Sets the key that signs, and another one whose signature counts while the key is replaced.
    pub fn set_keys(&mut self, key: Key, other: Option<Key>) {
        (self.expect.key, self.other_key) = (key, other);
    }

    /// Did the header have the signature of the other key in the last read?
    pub fn header_has_other_key(&self) -> bool {
        self.header_has_other_key
    }

    /// Writes the header of the last read back, with the signature of the key that signs.
    pub fn sign_header_again(&mut self) -> Result<(), BlockError> {
        self.file.write_at(&self.area[..self.unit.bytes()], 0)
    }

    /// The underlying file.
    pub fn file(&self) -> &BlockFile {
        &self.file
    }

    /// Writes a slot to the copy selected by its sequence number. After an error the data may or may not be on the
    /// disk. Retry with the same sequence number, because the next one would overwrite the copy that is still valid.
    ///
    /// # Panics
    /// If the slot belongs to another cluster.
    pub fn write_slot(&mut self, slot: &Slot) -> Result<(), BlockError> {
        assert_eq!(slot.cluster, self.expect.cluster, "the slot belongs to another cluster");
        let copy = slot::encode(slot, record_mut(&mut self.record));
        record::sign(record_mut(&mut self.record), &self.expect.key);
        self.file.write_at(&self.record, self.unit.slot_offset(slot.node, copy) as u64)
    }

    /// Rewrites the header of the disk with this uuid. Preserves the creation date and host if they are still readable.
    pub fn write_header(&mut self, uuid: u128) -> Result<(), BlockError> {
        let read = self.file.read_at(&mut self.record, 0);
        let before = read.ok().and_then(|()| header::decode(record_mut(&mut self.record), self.unit).ok());
        let (created_s, host) = before.map(|header| (header.created_s, header.host)).unwrap_or_default();
        let Expect { cluster, cluster_name, label, disk_interval_ms, .. } = self.expect.clone();
        // A view already names this disk, so the operator's `--adopt` assertion is no longer needed.
        let adopted = false;
        let header = Header { cluster, cluster_name, label, uuid, disk_interval_ms, created_s, host, adopted };
        self.record.fill(0);
        header::encode(&header, self.unit, record_mut(&mut self.record));
        record::sign(record_mut(&mut self.record), &self.expect.key);
        self.file.write_at(&self.record, 0)
    }

    /// Reads header and slots in one read, and decodes them into `image`. On an error `image` is unchanged.
    pub fn read_image(&mut self, image: &mut Image) -> Result<(), BlockError> {
        let nodes = self.expect.nodes;
        self.read_image_of(image, nodes)
    }

    /// Like `read_image`, and sets the configured nodes.
    pub fn read_image_of(&mut self, image: &mut Image, nodes: NodeSet) -> Result<(), BlockError> {
        if nodes != self.expect.nodes {
            self.expect.nodes = nodes;
            self.area = AlignedBuf::zeroed(self.expect.read_len(self.unit));
        }
        if let Err(error) = self.file.read_at(&mut self.area, 0) {
            self.read_around_bad_sectors(error)?;
        }
        self.header_has_other_key = false;
        if let Some(other) = &self.other_key {
            for (at, unit) in self.area.chunks_exact_mut(self.unit.bytes()).enumerate() {
                let had_other = record::sign_again(record_mut(unit), other, &self.expect.key);
                self.header_has_other_key |= at == 0 && had_other;
            }
        }
        decode_image(image, &self.area, self.unit, &self.expect);
        Ok(())
    }

    /// Rereads record by record, because one bad sector fails the whole read while the other records are fine. Drives
    /// replace a bad sector when it is written again. With more than a few bad records the path is at fault, and
    /// `error`, the result of the original read, is returned.
    fn read_around_bad_sectors(&mut self, error: BlockError) -> Result<(), BlockError> {
        let mut bad = 0;
        for (at, record) in (0..).step_by(self.unit.bytes()).zip(self.area.chunks_exact_mut(self.unit.bytes())) {
            if self.file.read_at(&mut self.record, at).is_err() {
                bad += 1;
                self.record.fill(UNREADABLE);
            }
            record.copy_from_slice(&self.record);
            if bad > BAD_RECORDS_MAX {
                self.record.fill(0);
                return Err(error);
            }
        }
        self.record.fill(0);
        Ok(())
    }
}

fn record_mut(unit: &mut [u8]) -> &mut [u8; RECORD_BYTES] {
    unit.first_chunk_mut().expect("a unit is never smaller than a record")
}

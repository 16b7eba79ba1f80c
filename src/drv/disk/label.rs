//! What the first blocks of a device say about the other devices that belong with it. An initramfs may have neither
//! blkid nor LVM. Sources: Linux's ext4/super.rst and btrfs_tree.h, and LVM's lib/format_text/layout.h.

use std::path::Path;

use super::block::{Access, AlignedBuf, BlockError, BlockFile};
use crate::disk::Signature;
use crate::disk::signature::{PROBE_BYTES, at_start};

const EXT_MAGIC: (usize, &[u8]) = (0x438, &[0x53, 0xef]);
const EXT_UUID_AT: usize = 0x468;
const EXT_JOURNAL_UUID_AT: usize = 0x4d0;
const BTRFS_FSID_AT: usize = 0x1_0020;
const BTRFS_DEVICES_AT: usize = 0x1_0088;

/// LVM's label is in one of the first four sectors, and has the offset of the volume's header.
const LVM_LABEL: &[u8] = b"LABELONE";
const LVM_SECTOR_BYTES: usize = 512;
const LVM_HEADER_OFFSET_AT: usize = 20;
/// In that header: the id, and after the size two lists of areas that each end with zeros.
const LVM_ID_BYTES: usize = 32;
const LVM_AREAS_AT: usize = 40;
/// In the first sector of a metadata area: its size, and the place of the present text, which may wrap around.
const AREA_SIZE_AT: usize = 32;
const TEXT_OFFSET_AT: usize = 40;
const TEXT_SIZE_AT: usize = 48;
/// The text lists the physical volumes before the logical ones, which may take megabytes.
const TEXT_BYTES_MAX: u64 = 64 * 1024;
/// A multiple of every size of a sector.
const ALIGN_BYTES: u64 = 4096;

/// The contents of a device.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Label {
    /// It is a quorum disk, or has a cluster file system.
    pub is_for_all_nodes: bool,
    /// It has a table of partitions, and nothing else.
    pub is_partitioned: bool,
    /// The UUID of its btrfs, ext4 or external journal.
    pub id: Option<[u8; 16]>,
    /// The devices without which its file system cannot be mounted.
    pub needs: Option<Parts>,
    /// Its id as a physical volume, without hyphens.
    pub volume: Option<String>,
    /// Its copy of the metadata of a volume group.
    pub group: Option<Group>,
}

/// So many devices with this `Label::id`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Parts {
    pub id: [u8; 16],
    pub count: u64,
}

/// A volume group.
#[derive(Debug, PartialEq, Eq)]
pub struct Group {
    pub name: String,
    /// lvmlockd lets several nodes use it.
    pub is_shared: bool,
    /// The ids of its physical volumes.
    pub volumes: Vec<String>,
}

impl Label {
    /// Reads past the cache. Blocks for as long as the disk does.
    pub fn read(path: &Path) -> Result<Label, BlockError> {
        let file = BlockFile::open(path, Access::Read)?;
        let head = read(&file, 0, PROBE_BYTES as u64)?;
        let found = at_start(&head);
        let has = |signature| found.contains(&signature);
        let is_for_all_nodes = [Signature::Quorate, Signature::Gfs2, Signature::Ocfs2].into_iter().any(has);
        let is_partitioned = !found.is_empty() && found.iter().all(|it| matches!(it, Signature::Gpt | Signature::Mbr));
        let mut label = Label { is_for_all_nodes, is_partitioned, ..Label::default() };
        if has(Signature::Btrfs) {
            label.id = field(&head, BTRFS_FSID_AT);
            let count = number(&head, BTRFS_DEVICES_AT).filter(|count| *count > 1);
            label.needs = label.id.zip(count).map(|(id, count)| Parts { id, count });
        } else if head.get(EXT_MAGIC.0..).is_some_and(|rest| rest.starts_with(EXT_MAGIC.1)) {
            label.id = field(&head, EXT_UUID_AT);
            label.needs =
                field(&head, EXT_JOURNAL_UUID_AT).filter(|id| *id != [0; 16]).map(|id| Parts { id, count: 1 });
        }
        if let Some(header) = volume_header(&head) {
            label.volume = header.get(..LVM_ID_BYTES).map(|id| String::from_utf8_lossy(id).into());
            if let Some(area_at) = metadata_area(header) {
                label.group = Group::parse(&metadata(&file, area_at)?);
            }
        }
        Ok(label)
    }
}

impl Group {
    fn parse(text: &str) -> Option<Group> {
        let (name, rest) = text.split_once(" {")?;
        let (settings, rest) = rest.split_once("physical_volumes {")?;
        let volumes = rest.split("logical_volumes {").next()?;
        let is_shared = values(settings, "lock_type").any(|kind| kind != "none");
        Some(Group {
            name: name.into(),
            is_shared,
            volumes: values(volumes, "id").map(|id| id.replace('-', "")).collect(),
        })
    }
}

/// The values of all lines `key = "value"`.
fn values<'a>(text: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    text.lines().filter_map(move |line| line.trim().strip_prefix(key)?.strip_prefix(" = \"")?.strip_suffix('"'))
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

fn number(bytes: &[u8], at: usize) -> Option<u64> {
    field(bytes, at).map(u64::from_le_bytes)
}

/// Reads from any offset. The result is shorter at the end of the disk.
pub fn read(file: &BlockFile, at: u64, length: u64) -> Result<Vec<u8>, BlockError> {
    let disk_end = file.disk_bytes() / ALIGN_BYTES * ALIGN_BYTES;
    let end = at.saturating_add(length).min(disk_end);
    if at >= end {
        return Ok(Vec::new());
    }
    let start = at / ALIGN_BYTES * ALIGN_BYTES;
    let mut blocks = AlignedBuf::zeroed((end.next_multiple_of(ALIGN_BYTES) - start) as usize);
    file.read_at(&mut blocks, start)?;
    Ok(blocks[(at - start) as usize..(end - start) as usize].to_vec())
}

fn volume_header(head: &[u8]) -> Option<&[u8]> {
    let sector = head.chunks(LVM_SECTOR_BYTES).take(4).find(|sector| sector.starts_with(LVM_LABEL))?;
    sector.get(u32::from_le_bytes(field(sector, LVM_HEADER_OFFSET_AT)?) as usize..)
}

/// The offset of the first metadata area.
fn metadata_area(header: &[u8]) -> Option<u64> {
    let offsets = header.get(LVM_AREAS_AT..)?.chunks(16).map_while(|area| number(area, 0));
    offsets.skip_while(|offset| *offset != 0).nth(1).filter(|offset| *offset != 0)
}

/// The beginning of the present text of a metadata area.
fn metadata(file: &BlockFile, area_at: u64) -> Result<String, BlockError> {
    let header = read(file, area_at, LVM_SECTOR_BYTES as u64)?;
    let [area_bytes, offset, size] =
        [AREA_SIZE_AT, TEXT_OFFSET_AT, TEXT_SIZE_AT].map(|at| number(&header, at).unwrap_or(0));
    let size = size.min(TEXT_BYTES_MAX);
    let before_end = size.min(area_bytes.saturating_sub(offset));
    let mut text = read(file, area_at.saturating_add(offset), before_end)?;
    text.extend(read(file, area_at.saturating_add(LVM_SECTOR_BYTES as u64), size - before_end)?);
    Ok(String::from_utf8_lossy_owned(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_has_the_ids_of_its_physical_volumes_only() {
        let text = |setting: &str| {
            format!(
                "my-vg {{\nid = \"g-1\"\n{setting}\nphysical_volumes {{\n\npv0 {{\nid = \"a-1\"\n\
                 device_id = \"x\"\n}}\npv1 {{\nid = \"b-2\"\n}}\n}}\n\
                 logical_volumes {{\nwww {{\nid = \"c-3\"\n}}\n}}\n}}"
            )
        };
        let group =
            |is_shared| Some(Group { name: "my-vg".into(), is_shared, volumes: vec!["a1".into(), "b2".into()] });
        assert_eq!(Group::parse(&text("system_id = \"n1\"")), group(false));
        assert_eq!(Group::parse(&text("lock_type = \"dlm\"")), group(true));
        assert_eq!(Group::parse(""), None);
    }
}

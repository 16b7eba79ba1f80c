//! Disks that an administrator may put in place of the cluster's quorum disk by mistake, byte by byte.

use quorate::base::{ClusterId, Incarnation, NodeId, NodeSet, Nonce, Phase, Term};
use quorate::disk::header::{self, Header};
use quorate::disk::layout::Unit;
use quorate::disk::record::{Record, VERSION};
use quorate::disk::{NodeFlags, Slot, slot};

/// The kind of the foreign disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strange {
    /// An empty disk.
    Blank,
    /// The quorum disk of another cluster whose nodes have the same ids and are running.
    OtherCluster,
    /// This cluster's disk, formatted again: another UUID and empty slots.
    OtherUuid,
    /// A copy of the current disk with another UUID in its header: formatted without clearing the slots.
    OtherUuidOldSlots,
    /// A copy with another disk interval in its header.
    OtherTiming,
    /// A copy with another label in its header.
    OtherLabel,
    /// A copy whose header was made for another sector size.
    OtherUnit,
    /// A copy whose header has the next format version.
    OtherVersion,
    /// A quorum disk of RHCS.
    Rhcs,
    /// A device of SBD.
    Sbd,
    /// An ext4 file system.
    Ext4,
}

impl Strange {
    /// All kinds.
    pub const ALL: [Strange; 11] = [
        Strange::Blank,
        Strange::OtherCluster,
        Strange::OtherUuid,
        Strange::OtherUuidOldSlots,
        Strange::OtherTiming,
        Strange::OtherLabel,
        Strange::OtherUnit,
        Strange::OtherVersion,
        Strange::Rhcs,
        Strange::Sbd,
        Strange::Ext4,
    ];

    /// Whether the disk was formatted for this cluster.
    pub(super) fn is_of_this_cluster(self) -> bool {
        !matches!(self, Strange::Blank | Strange::OtherCluster | Strange::Rhcs | Strange::Sbd | Strange::Ext4)
    }

    /// Writes such a disk. `ours` is the contents of the cluster's disk, `header` a valid header with a new UUID.
    pub(super) fn make(self, disk: &mut [u8], ours: &[u8], unit: Unit, header: &Header, nodes: NodeSet) {
        disk.fill(0);
        let mut header = header.clone();
        match self {
            Strange::Blank => return,
            Strange::OtherCluster => {
                header.cluster = ClusterId(header.cluster.0 + 1);
                header.cluster_name = "other".try_into().expect("short");
                nodes.iter().for_each(|node| put_slot(disk, unit, header.cluster, node));
            }
            Strange::OtherUuid => {}
            Strange::OtherUuidOldSlots => disk.copy_from_slice(ours),
            Strange::OtherTiming => {
                disk.copy_from_slice(ours);
                header.disk_interval_ms += 500;
            }
            Strange::OtherLabel => {
                disk.copy_from_slice(ours);
                header.label = "other".try_into().expect("short");
            }
            Strange::OtherUnit => {
                disk.copy_from_slice(ours);
                let other = if unit == Unit::SMALLEST { 4096 } else { 512 };
                let other = Unit::of_sector(other).expect("512 and 4096 are sector sizes");
                return header::encode(&header, other, first(disk));
            }
            Strange::OtherVersion => {
                disk.copy_from_slice(ours);
                header::encode(&header, unit, first(disk));
                // Readers check the version before the checksum, so the checksum need not match.
                return disk[4..6].copy_from_slice(&(VERSION + 1).to_le_bytes());
            }
            Strange::Rhcs => {
                disk[..4].copy_from_slice(&0x00de_bb1e_u32.to_le_bytes());
                return disk[32..36].copy_from_slice(&0xeb7a_62c2_u32.to_be_bytes());
            }
            Strange::Sbd => return disk[..8].copy_from_slice(b"SBD_SBD_"),
            Strange::Ext4 => {
                // Behind its superblock a file system has tables and data, so that no record there is blank.
                disk[1024..].fill(0xa5);
                disk[1024 + 56..1024 + 58].copy_from_slice(&0xef53_u16.to_le_bytes());
                return disk[1024 + 96..1024 + 100].copy_from_slice(&0x40_u32.to_le_bytes());
            }
        }
        header::encode(&header, unit, first(disk));
    }
}

fn first(disk: &mut [u8]) -> &mut Record {
    disk.first_chunk_mut().expect("a disk has a header")
}

/// A slot of the other cluster, with an incarnation and a promise that would supersede all others if a node accepted
/// it.
fn put_slot(disk: &mut [u8], unit: Unit, cluster: ClusterId, node: NodeId) {
    let slot = slot_of(cluster, node);
    let offset = unit.slot_offset(node, slot::copy_of(slot.sequence));
    slot::encode(&slot, disk[offset..].first_chunk_mut().expect("a unit is never smaller than a record"));
}

pub(super) fn slot_of(cluster: ClusterId, node: NodeId) -> Slot {
    let incarnation = Incarnation(u32::MAX / 2);
    Slot {
        cluster,
        node,
        incarnation,
        nonce: Nonce(7),
        boot_id: 7,
        sequence: 1 << 40,
        promised: Term { counter: 1 << 40, node: Some(node), incarnation },
        accepted: None,
        phase: Phase::Accepted,
        reachable: NodeSet::of(node),
        score: 1,
        flags: NodeFlags::QUORATE | NodeFlags::WARM,
        disk: 0,
    }
}

#[cfg(test)]
mod tests {
    use quorate::disk::{HeaderFault, Signature, SlotRead, signature};

    use super::super::{Qdisk, expect};
    use super::*;

    fn seen(what: Strange, sector_bytes: u32) -> (Box<quorate::disk::Image>, Vec<Signature>) {
        let nodes: NodeSet = (1..=2).filter_map(NodeId::new).collect();
        let mut disk = Qdisk::new(expect(ClusterId(9), 500, nodes), sector_bytes, 5, true);
        disk.place(what, 6);
        disk.paths[0].elsewhere = true;
        let mut bytes = vec![0; disk.bytes()];
        let sectors = bytes.len() / super::super::SECTOR_BYTES;
        disk.read(0, &mut bytes, 0..sectors);
        let mut image = super::super::empty_image();
        disk.decode(&bytes, &mut image);
        assert!(disk.header().is_ok_and(|header| header.uuid == 5), "the cluster's own disk is unchanged");
        (image, signature::at_start(&bytes).to_vec())
    }

    #[test]
    fn each_foreign_disk_is_recognized() {
        for sector_bytes in [512, 4096] {
            for what in Strange::ALL {
                let (image, signatures) = seen(what, sector_bytes);
                let (fault, signature) = match what {
                    Strange::Blank => (HeaderFault::NotAQdisk, None),
                    Strange::OtherCluster => (HeaderFault::OtherCluster(ClusterId(10)), Some(Signature::Quorate)),
                    Strange::OtherUuid | Strange::OtherUuidOldSlots => {
                        assert_eq!(image.header.map(|header| (header.uuid, header.adopted)), Ok((6, false)));
                        continue;
                    }
                    Strange::OtherTiming | Strange::OtherUnit => (HeaderFault::OtherSettings, Some(Signature::Quorate)),
                    Strange::OtherLabel => (HeaderFault::OtherLabel, Some(Signature::Quorate)),
                    Strange::OtherVersion => (HeaderFault::Version(VERSION + 1), Some(Signature::Quorate)),
                    Strange::Rhcs => (HeaderFault::NotAQdisk, Some(Signature::RhcsQdisk)),
                    Strange::Sbd => (HeaderFault::NotAQdisk, Some(Signature::Sbd)),
                    Strange::Ext4 => (HeaderFault::NotAQdisk, Some(Signature::Ext4)),
                };
                assert_eq!(image.header, Err(fault), "{what:?}");
                assert_eq!(signatures.first().copied(), signature, "{what:?}");
                assert!(
                    image.slots.iter().all(|slot| !matches!(slot, SlotRead::Valid(_))),
                    "{what:?}: a slot is valid"
                );
            }
        }
    }
}

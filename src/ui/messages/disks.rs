//! The faults of data disks and of the quorum disk.

use core::fmt::{self, Display, Formatter};

use super::{Age, Disk, LostSlots, Plain, WithNames};
use crate::base::PrKey;
use crate::cluster::status::{QdiskStatus, TargetRefusal, Waiting};
use crate::disk::{DiskError, HeaderFault};
use crate::scsi::PrError;
use crate::ui::snapshot::{Outage, Snapshot};

/// The data disk with this index does not answer: the cause if it is known, and the way out.
#[derive(Clone, Copy)]
pub struct SilentDisk(pub u8);

impl Display for WithNames<'_, SilentDisk> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let WithNames(snapshot, SilentDisk(index)) = *self;
        let disk = snapshot.status.active_disks().find(|disk| disk.index == index);
        write!(f, "{}, ", WithNames(snapshot, Disk(index)))?;
        if disk.is_some_and(|disk| disk.error == Some(PrError::NO_ROOM_TO_REGISTER)) {
            return f.write_str(
                "whose target has no room for another reservation key. Switch all nodes off, and remove the disk's \
                 registrations with the tools of the target",
            );
        }
        f.write_str("which does not answer. ")?;
        let may_go = disk.is_some_and(|disk| disk.give_up_refused.is_none());
        match snapshot.agent.disks.get(usize::from(index)).and_then(|info| info.outage) {
            Some(Outage::Offline(device)) => write!(
                f,
                "The kernel has set {} offline. When the storage works again, run `echo running \
                 >/sys/block/{}/device/state`",
                device.as_str(),
                device.as_str().trim_start_matches("/dev/")
            ),
            Some(Outage::NoLogin) => f.write_str(
                "This node is not logged in to an iSCSI target, and keeps trying. `journalctl -u quorate-iscsi` names \
                 the target and the error",
            ),
            None if may_go => write!(
                f,
                "Check that it is still attached. If it is lost for good, see `quorate recover give-up {}`",
                index + 1
            ),
            None => f.write_str("Check that it is still attached"),
        }
    }
}

/// How to remove another cluster's key from a data disk while this cluster is running.
///
/// The command has no `--abort`: LIO may hang on a PREEMPT AND ABORT that overlaps other commands from this machine.
#[derive(Clone, Copy)]
pub struct RemoveKey {
    /// Index of the disk.
    pub disk: u8,
    /// The key.
    pub key: PrKey,
}

impl Display for WithNames<'_, RemoveKey> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let WithNames(snapshot, RemoveKey { disk, key }) = *self;
        let device = snapshot.data_device(disk.into());
        let status = snapshot.status;
        write!(
            f,
            "First find the key's owner, which may be using this disk: `quorate pr initiators {device}` names the \
             machine. If the key is not needed, "
        )?;
        if status.disks.iter().any(|own| own.index == disk && own.registered) {
            let own = PrKey::new(snapshot.agent.cluster.id, status.node, status.incarnation);
            write!(f, "remove it: `quorate pr preempt {device} --key {own} --victim {key} --force`")
        } else {
            f.write_str("remove it on a node that is registered there: `status` on that node shows the command")
        }
    }
}

impl Display for Plain<TargetRefusal> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            TargetRefusal::NoPreemptAbort => f.write_str(
                "refused: it does not support PREEMPT AND ABORT, so a queued write of a fenced node could still reach \
                 it. Use a target that does, or accept that with fencing.abort = \"preferred\"",
            ),
            TargetRefusal::OtherReservation(kind) => write!(
                f,
                "refused: other software holds a reservation of type {kind}, and fencing needs type 5. If that is LVM, \
                 run `vgchange --setpersist n GROUP`. Then clear the reservation while no machine uses the disk"
            ),
            TargetRefusal::OtherDisk => f.write_str(
                "refused: it has no reservation key of the running members, so this node probably sees a different \
                 disk under that name. Attach the right disk, or name it by wwid:. Then reboot this node",
            ),
            TargetRefusal::SharedHostId => f.write_str(
                "refused: another node has this machine's NVMe host ID, so the disk cannot tell the two apart. Write a \
                 new UUID into /etc/nvme/hostid and /etc/nvme/hostnqn, rebuild the initramfs, and reboot",
            ),
            TargetRefusal::Capitals => f.write_str(
                "refused: this machine's iSCSI initiator name has capitals, which would defeat fencing.evidence. Write \
                 it in small letters in /etc/iscsi/initiatorname.iscsi, and reboot. The target's ACL stays the same",
            ),
            TargetRefusal::NoPersistence => f.write_str(
                "refused: it forgets registrations when it loses power, so a fenced node could write again. Use a \
                 target that keeps them, or accept that with fencing.persist = \"preferred\"",
            ),
            TargetRefusal::Multipath => f.write_str(
                "refused: it belongs to dm-multipath, and the agent cannot register all its paths. The kernel log has \
                 the reason",
            ),
            TargetRefusal::NoReservations(error) => write!(
                f,
                "refused: it has no persistent reservations ({}). Turn them on at the host (Hyper-V: \
                 -SupportPersistentReservations), or use another disk",
                Plain(error)
            ),
        }
    }
}

impl Display for Plain<PrError> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            PrError::ReservationConflict => f.write_str("reservation conflict"),
            PrError::UnitAttention { asc, ascq } => write!(f, "unit attention {asc:02x}h/{ascq:02x}h"),
            PrError::NotReady { asc: 0x3a, .. } => f.write_str("the device is missing"),
            PrError::NotReady { asc, ascq } => write!(f, "not ready {asc:02x}h/{ascq:02x}h"),
            PrError::IllegalRequest { asc, ascq } => write!(f, "illegal request {asc:02x}h/{ascq:02x}h"),
            PrError::NoUnit => f.write_str("the target no longer maps this LUN to this machine; check its mapping"),
            PrError::Busy => f.write_str("busy"),
            PrError::Transport => f.write_str("path failed or timed out"),
            PrError::Stale => f.write_str("not sent in time"),
            PrError::Multipath => f.write_str("it belongs to dm-multipath"),
            PrError::Overflow => f.write_str("more reservation keys than can be read"),
            PrError::SharedHostId => f.write_str("another node has this machine's NVMe host ID"),
            PrError::Capitals => f.write_str("the initiator name has capitals"),
            PrError::Malformed => f.write_str("malformed answer"),
            PrError::Other { status, sense_key } => write!(f, "status {status:02x}h, sense key {sense_key:x}h"),
        }
    }
}

impl Display for Plain<DiskError> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            DiskError::Io => "input/output error",
            DiskError::Stale => "not sent in time",
            DiskError::Absent => "the device is missing",
            DiskError::Conflict => "a reservation on its LUN refuses this node's writes",
        })
    }
}

/// The disk refuses writes to this node's own slot because of a reservation.
pub struct SlotRefused {
    /// The configuration says that the qdisk is on the LUN of the first data disk.
    pub shares_lun: bool,
}

impl Display for SlotRefused {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(if self.shares_lun {
            "the LUN's reservation refuses this node, which has no reservation key there. A running cluster will admit \
             this node; otherwise the node registers by itself"
        } else {
            "a reservation refuses this node's writes, so the quorum disk shares a LUN with data. Give it a LUN of \
             its own, or configure both as partitions, like lun:0-part1 and lun:0-part2"
        })
    }
}

impl Display for Plain<HeaderFault> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            HeaderFault::NotAQdisk => f.write_str(
                "there is no quorum disk on it. Check qdisk.device, or format it with `quorate qdisk format`",
            ),
            HeaderFault::Corrupt => f.write_str("its header is damaged. Reformat it with `quorate qdisk format`"),
            HeaderFault::Unsigned => f.write_str(
                "nothing on it is signed with this node's qdisk.signing_key. If other nodes use the disk, they have a \
                 different signing key: give this node their configuration. Otherwise format it with `quorate qdisk \
                 format`",
            ),
            HeaderFault::Version(version) => {
                write!(
                    f,
                    "its format version {version} is not supported by this version. Run one version on all nodes, and \
                     format the disk with that version"
                )
            }
            HeaderFault::OtherCluster(id) => {
                write!(f, "it belongs to the cluster with id {}. Check qdisk.device and cluster.id", id.0)
            }
            HeaderFault::OtherLabel => f.write_str("its label is not qdisk.label. Check qdisk.device and qdisk.label"),
            HeaderFault::OtherSettings => f.write_str(
                "it was formatted for another sector size or disk_interval_ms. Reformat it with `quorate qdisk format`",
            ),
        }
    }
}

/// Why this node does not use the quorum disk; `None` if it does.
pub fn qdisk_trouble<'a>(snapshot: &'a Snapshot<'a>) -> Option<impl Display + 'a> {
    struct Trouble<'a>(&'a Snapshot<'a>, &'a QdiskStatus);
    impl Display for Trouble<'_> {
        fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
            let Trouble(snapshot, qdisk) = *self;
            match (qdisk.fault, qdisk.error, qdisk.good_ms_ago) {
                _ if snapshot.status.waiting_for == Waiting::Clone => {
                    f.write_str("not used while another machine runs as this node")
                }
                (Some(fault), ..) => write!(f, "NOT usable: {}", Plain(fault)),
                _ if qdisk.hung => f.write_str(
                    "NOT usable: it does not answer, an operation is overdue. Check the host's path to the disk",
                ),
                (_, Some(DiskError::Absent), _) => {
                    f.write_str("NOT usable: the device is missing. Check that it is still attached")
                }
                (_, Some(DiskError::Conflict), _) => {
                    write!(f, "NOT usable: {}", SlotRefused { shares_lun: qdisk.shares_lun })
                }
                _ if !qdisk.lost.is_empty() => write!(f, "NOT counted: {}", LostSlots(snapshot)),
                (_, Some(error), _) => {
                    write!(f, "NOT usable: {}. Check the disk, and the host's path to it", Plain(error))
                }
                (None, None, _) if qdisk.usable => f.write_str(
                    "NOT counted: the cluster has not adopted this disk yet. It does so once the nodes have quorum \
                     without the disk: start the missing nodes",
                ),
                (None, None, Some(age)) => write!(
                    f,
                    "NOT usable: too slow, the last good cycle was {} ago and took {}. Check the host's path to the \
                     disk",
                    Age(age),
                    Age(qdisk.cycle_ms)
                ),
                (None, None, None) => f.write_str("NOT usable: not read yet"),
            }
        }
    }
    let qdisk = snapshot.status.qdisk.as_ref()?;
    (!qdisk.usable || !qdisk.adopted || !qdisk.lost.is_empty()).then_some(Trouble(snapshot, qdisk))
}

//! The core's enums as sentences for an admin. Every sentence that names a fault also names the remedy.

mod events;
pub(crate) mod mounts;
pub(crate) mod services;

use core::fmt::{self, Display, Formatter};

use super::snapshot::{Mismatch, Snapshot};
use crate::base::{NodeId, NodeSet, Phase, PrKey};
use crate::cluster::event::SelfFence;
use crate::cluster::status::{QdiskStatus, Stage, TargetRefusal, Waiting};
use crate::cluster::trace::DrainWait;
use crate::config::Cluster;
use crate::disk::{DiskError, HeaderFault};
use crate::scsi::PrError;

/// A value whose text contains names from the snapshot.
#[derive(Clone, Copy)]
pub struct WithNames<'a, T>(pub &'a Snapshot<'a>, pub T);

/// A value whose text contains no names. It has its own type, because these values already have a shorter `Display` for
/// traces.
#[derive(Clone, Copy)]
pub struct Plain<T>(pub T);

/// A length of time in milliseconds, written in its two largest units.
#[derive(Clone, Copy)]
pub struct Age(pub u64);

impl Display for Age {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (ms, s) = (self.0, self.0 / 1000);
        match s {
            0 => write!(f, "{ms} ms"),
            1..60 => write!(f, "{s}.{} s", ms % 1000 / 100),
            60..3600 => write!(f, "{} min {} s", s / 60, s % 60),
            3600..86_400 => write!(f, "{} h {} min", s / 3600, s / 60 % 60),
            _ => write!(f, "{} d {} h", s / 86_400, s / 3600 % 24),
        }
    }
}

/// `350 ms` or `never`, padded to the formatter's width.
#[derive(Clone, Copy)]
pub struct MaybeAge(pub Option<u64>);

impl Display for MaybeAge {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut text = heapless::String::<24>::new();
        match self.0 {
            // The longest age has 20 bytes.
            Some(ms) => fmt::write(&mut text, format_args!("{}", Age(ms)))?,
            None => fmt::write(&mut text, format_args!("never"))?,
        }
        f.pad(&text)
    }
}

/// The width of a time of day and the blank behind it.
pub const TIME_COLUMNS: usize = 9;

/// The present date and time, with the zone that all other times are in.
pub struct Now<'a>(pub &'a Snapshot<'a>);

impl Display for Now<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let agent = self.0.agent;
        match agent.clock.date(agent.now_ms) {
            Some(date) => write!(f, "{date} {}", agent.clock.zone()),
            None => f.write_str("unknown, the clock is not set"),
        }
    }
}

/// A time on the event log's clock: `03:12:45`, with the date unless it is today, or `9.3 s ago` if the clock is not
/// set.
#[derive(Clone, Copy)]
pub struct When<'a>(pub &'a Snapshot<'a>, pub u64);

impl Display for When<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (agent, at_ms) = (self.0.agent, self.1);
        match agent.clock.date(at_ms).zip(agent.clock.date(agent.now_ms)) {
            Some((then, now)) if then.is_same_day(now) => then.time().fmt(f),
            Some((then, _)) => then.fmt(f),
            None => write!(f, "{} ago", Age(agent.now_ms.saturating_sub(at_ms))),
        }
    }
}

impl Display for WithNames<'_, NodeId> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0.name(self.1) {
            "" => write!(f, "node {}", self.1),
            name => write!(f, "{name} (node {})", self.1),
        }
    }
}

impl Display for WithNames<'_, NodeSet> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.1.is_empty() {
            return f.write_str("none");
        }
        for (position, node) in self.1.iter().enumerate() {
            let name = self.0.name(node);
            f.write_str(if position > 0 { ", " } else { "" })?;
            if name.is_empty() { write!(f, "node {node}")? } else { f.write_str(name)? }
        }
        Ok(())
    }
}

/// The owner of the key.
impl Display for WithNames<'_, PrKey> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.1.owner(self.0.agent.cluster.id) {
            Some((node, incarnation)) => write!(f, "{}, incarnation {incarnation}", WithNames(self.0, node)),
            None => f.write_str("not from this cluster"),
        }
    }
}

impl Display for Plain<Mismatch> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            Mismatch::Key => "uses a different cluster key",
            Mismatch::Version => "runs an incompatible version of quorate",
            Mismatch::Cluster => "uses another cluster name or id",
            Mismatch::Clone => "has a clone: a second machine sends as this node",
        })
    }
}

/// The node with its address, its mismatch, and the remedy.
impl Display for WithNames<'_, (NodeId, Mismatch)> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let WithNames(snapshot, (node, why)) = *self;
        WithNames(snapshot, NodeSet::of(node)).fmt(f)?;
        if let Some(address) = snapshot.agent.cluster.node(node).and_then(|node| node.addresses.first()) {
            write!(f, " ({})", address.ip)?;
        }
        let remedy = match why {
            Mismatch::Key | Mismatch::Cluster => {
                "Give every node the same file, and reboot those that had another: `quorate setup --start reboot` \
                 in a shell on a member does both"
            }
            Mismatch::Version => "Install the same version on every node, and reboot those that had another",
            Mismatch::Clone => "Switch the copy off, or give it a node id of its own",
        };
        write!(f, " {}. {remedy}", Plain(why))
    }
}

/// Names the first of these nodes that is not heard because of a mismatch.
fn first_mismatch<'a>(snapshot: &'a Snapshot<'a>, nodes: NodeSet) -> Option<impl Display + 'a> {
    let (node, why) = nodes.iter().find_map(|node| Some((node, snapshot.mismatch(node)?)))?;
    Some(fmt::from_fn(move |f| write!(f, "{} {}; see `nodes`", snapshot.name(node), Plain(why))))
}

/// The lost slots of the quorum disk, and the remedy.
pub struct LostSlots<'a>(pub &'a Snapshot<'a>);

impl Display for LostSlots<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let lost = self.0.lost_slots();
        write!(
            f,
            "the slot of {} is damaged. Start the missing nodes, or make sure that they are off and run \
             `quorate replace-slot {}` on this node",
            WithNames(self.0, lost),
            lost.first().map_or("", |node| self.0.name(node))
        )
    }
}

/// A number of things, in the singular or the plural.
#[derive(Clone, Copy)]
pub struct Count<'a>(pub usize, pub &'a str);

impl Display for Count<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}", self.0, self.1, if self.0 == 1 { "" } else { "s" })
    }
}

/// A data disk by its index.
#[derive(Clone, Copy)]
pub struct Disk(pub u8);

impl Display for WithNames<'_, Disk> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "data disk {}", self.0.data_device(usize::from(self.1.0)))
    }
}

/// One word for a phase.
pub const fn phase(phase: Phase) -> &'static str {
    match phase {
        Phase::Abandoned => "abandoned",
        Phase::Accepted => "accepted",
        Phase::Committed => "committed",
        Phase::Active => "active",
    }
}

/// One word for a stage.
pub const fn stage(stage: Stage) -> &'static str {
    match stage {
        Stage::Starting => "starting",
        Stage::Joining => "joining",
        Stage::Committed => "committed",
        Stage::Active => "active",
        Stage::Blocked => "blocked",
        Stage::Excluded => "excluded",
        Stage::Fenced => "fenced",
        Stage::Leaving => "leaving",
        Stage::Left => "left",
    }
}

/// One word for the reason why the node waits.
pub const fn waiting_kind(waiting: &Waiting) -> &'static str {
    match waiting {
        Waiting::Nothing => "nothing",
        Waiting::Startup => "startup",
        Waiting::Clock => "clock",
        Waiting::Votes { .. } => "votes",
        Waiting::Coordinator(_) => "coordinator",
        Waiting::Network(_) => "network",
        Waiting::Copy => "copy",
        Waiting::OtherConfig { .. } => "other-config",
        Waiting::Config(_) => "config",
        Waiting::Removed(_) => "removed",
        Waiting::QdiskAdoption => "qdisk-adoption",
        Waiting::SlotRefused => "slot-refused",
        Waiting::DataDisk { .. } => "data-disk",
        Waiting::TargetRefused { .. } => "target-refused",
        Waiting::ForeignKey { .. } => "foreign-key",
        Waiting::Fencing(_) => "fencing",
        Waiting::Drain(_) => "queued-writes",
        Waiting::Abort(_) => "abort",
        Waiting::LateRegister(_) => "late-register",
        Waiting::Watchdogs { .. } => "watchdogs",
        Waiting::EarlierKey { .. } => "earlier-key",
        Waiting::Acks(_) => "acks",
        Waiting::Proof => "proof",
        Waiting::Registering => "registering",
        Waiting::JoinAnswer => "join-answer",
    }
}

impl Display for WithNames<'_, Waiting> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let WithNames(snapshot, waiting) = *self;
        let shares_lun = snapshot.agent.cluster.shares_lun();
        let disk = |disk| WithNames(snapshot, Disk(disk));
        match waiting {
            Waiting::Nothing => f.write_str("nothing"),
            Waiting::Startup => f.write_str(
                "the first reads of the disks and the first heartbeats. If this persists, a disk does not answer: see \
                 `qdisk` \
                 and `keys`",
            ),
            Waiting::Clock => f.write_str(
                "the machine's clock, which is not set, or a quorum disk that it can read and write: one of them must \
                 distinguish this boot from earlier ones. Set the clock (RTC, time sync of the host) or repair the \
                 quorum disk",
            ),
            Waiting::Votes { have, need } => {
                write!(f, "votes: {have} present, {need} needed. ")?;
                let (missing, qdisk) = (snapshot.missing(), snapshot.status.qdisk.as_ref());
                if let Some(mismatch) = first_mismatch(snapshot, missing) {
                    return mismatch.fmt(f);
                }
                if !snapshot.lost_slots().is_empty() {
                    let missing = WithNames(snapshot, missing);
                    return write!(f, "Missing: {missing}. On the quorum disk, {}", LostSlots(snapshot));
                }
                if missing.is_empty() {
                    return f.write_str("`votes` shows which do not count");
                }
                write!(f, "Start or reconnect {}", WithNames(snapshot, missing))?;
                match qdisk.filter(|qdisk| !qdisk.usable && have + u32::from(qdisk.votes) >= need) {
                    Some(_) => f.write_str(", or repair the quorum disk: see `qdisk`"),
                    None => Ok(()),
                }
            }
            Waiting::Copy => write!(
                f,
                "its next boot: another machine already runs as {}. If this machine is the copy, switch it off. If it \
                 is to replace the other one, switch the other one off, then `reboot` this one",
                WithNames(snapshot, snapshot.status.node)
            ),
            Waiting::Network(nodes) if let Some(mismatch) = first_mismatch(snapshot, nodes) => {
                write!(f, "heartbeats from {}. {mismatch}", WithNames(snapshot, nodes))
            }
            Waiting::Network(nodes) => write!(
                f,
                "heartbeats from {}: the quorum disk shows that they are running. If this persists, repair the \
                 network, or switch off the nodes that this one cannot hear",
                WithNames(snapshot, nodes)
            ),
            Waiting::Coordinator(node) if node == snapshot.status.node => f.write_str("a new view to be agreed"),
            Waiting::Coordinator(node) if snapshot.status.stage == Stage::Committed => {
                write!(
                    f,
                    "{} to complete the new view. If this persists, see `status` \
                    there",
                    WithNames(snapshot, node)
                )
            }
            Waiting::Coordinator(node) => {
                write!(f, "{} to admit this node. If this persists, see `status` there", WithNames(snapshot, node))
            }
            Waiting::Config(config) => write!(
                f,
                "configuration {config}, with which the last view was agreed. This node gets it from a node that has \
                 it, from `quorate config apply`, \
                 or from an image of that version or a later one. If this node was removed from the cluster, switch \
                 it off"
            ),
            Waiting::Removed(config) => write!(
                f,
                "a configuration that includes this node: it was removed from the cluster, which runs configuration \
                 {config}. Switch this machine off, or add the node with `quorate config apply` on a member"
            ),
            Waiting::OtherConfig { node, theirs, ours } => write!(
                f,
                "the same configuration on all nodes: {} runs version {theirs}, this node {ours}. Nodes that count \
                 votes \
                 differently do not vote together; boot them with the same image",
                WithNames(snapshot, node)
            ),
            Waiting::QdiskAdoption => f.write_str(
                "the quorum disk to be adopted: this cluster has not seen it before. Start all nodes. If no node of \
                 this cluster is running anywhere, you can format it instead with `quorate qdisk format --adopt`",
            ),
            // A running cluster would admit this node in spite of the reservation, if it could understand it.
            Waiting::SlotRefused => match first_mismatch(snapshot, snapshot.missing()) {
                Some(mismatch) => write!(f, "the other nodes: {mismatch}"),
                None => write!(f, "its slot on the quorum disk: {}", SlotRefused { shares_lun }),
            },
            Waiting::DataDisk { disk: index } => {
                write!(f, "{}, which does not answer. Check that it is still attached", disk(index))
            }
            Waiting::TargetRefused { disk: index, why } => write!(f, "{}, {}", disk(index), Plain(why)),
            Waiting::ForeignKey { disk: index, key } => write!(
                f,
                "the key {key} of another cluster to be removed from {}, which needs an operator. {}",
                disk(index),
                WithNames(snapshot, RemoveKey { disk: index, key })
            ),
            Waiting::Drain(wait) => WithNames(snapshot, wait).fmt(f),
            Waiting::Abort(nodes) => {
                write!(f, "the end of the last writes of {} on an NVMe disk. ", WithNames(snapshot, nodes))?;
                f.write_str(if snapshot.status.nodes.iter().any(|node| node.ack_refused.is_none()) {
                    "If this lasts longer than a minute, restart that machine, or switch it off and confirm that \
                     here with `confirm-off NODE`"
                } else {
                    "If this lasts for minutes, the target hangs: see its log"
                })
            }
            Waiting::LateRegister(nodes) => write!(
                f,
                "proof that {} is off. A data disk had lost its keys, and that node may still register again. Restart \
                 its machine, or switch it off and confirm that here with `confirm-off NODE`",
                WithNames(snapshot, nodes)
            ),
            Waiting::Fencing(nodes) => write!(
                f,
                "proof that {} can no longer write. If this persists, the coordinator cannot reach a data disk: see \
                 `keys` there",
                WithNames(snapshot, nodes)
            ),
            Waiting::Watchdogs { victims, left_ms: Some(ms) } => {
                write!(f, "the watchdog of {} to fire, in {ms} ms at the latest", WithNames(snapshot, victims))
            }
            Waiting::Watchdogs { victims, left_ms: None } => write!(
                f,
                "the eviction of {} to be written to the quorum disk. If this persists, the coordinator cannot write \
                 there",
                WithNames(snapshot, victims)
            ),
            Waiting::EarlierKey { disk: index } => write!(
                f,
                "another node to take over the reservation of {}, which this node held before its last boot. LIO \
                 accepts that only \
                 from another machine: start one more node",
                disk(index)
            ),
            Waiting::Acks(nodes) => {
                write!(f, "{} to confirm the new view. A node that stays silent is evicted", WithNames(snapshot, nodes))
            }
            Waiting::Proof => {
                f.write_str("proof that only members can write to the data disks. If this persists, see `keys`")
            }
            Waiting::Registering => f.write_str("this node's own registration on the data disks"),
            Waiting::JoinAnswer => f.write_str("the coordinator to confirm this node's keys"),
        }
    }
}

impl Display for WithNames<'_, DrainWait> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let WithNames(snapshot, DrainWait { left_ms, disk, unanswered }) = *self;
        let why = if unanswered { "this node has no answer to their abort" } else { "see fencing.drain_ms" };
        let (disk, left) = (WithNames(snapshot, Disk(disk)), Age(left_ms));
        write!(f, "writes of evicted nodes that may still be queued in {disk}. A timer decides, in {left}: {why}")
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
            "First find out whose it is, since another cluster may be using this disk: `quorate pr initiators \
             {device}` names \
             the machine. If it is not needed, "
        )?;
        if status.disks.get(usize::from(disk)).is_some_and(|disk| disk.registered) {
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
                 it. Use a target that does, or accept a drain time with fencing.abort = \"preferred\"",
            ),
            TargetRefusal::OtherReservation(kind) => write!(
                f,
                "refused: other software holds a reservation of type {kind}, and fencing needs type 5. If that is LVM, \
                 run `vgchange --setpersist n GROUP`. Then clear the reservation while no machine uses the disk"
            ),
            TargetRefusal::SharedHostId => f.write_str(
                "refused: another node has this machine's NVMe host ID, so the disk cannot tell the two apart. Write a \
                 new UUID into /etc/nvme/hostid and /etc/nvme/hostnqn, rebuild the initramfs, and reboot",
            ),
            TargetRefusal::NoPersistence => f.write_str(
                "refused: it forgets registrations when it loses power, so a fenced node could write again. Use a \
                 target \
                 that keeps them, or accept that with fencing.persist = \"preferred\"",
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
            PrError::Overflow => f.write_str("more keys than can be read"),
            PrError::SharedHostId => f.write_str("another node has this machine's NVMe host ID"),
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

/// A kernel error number.
#[derive(Clone, Copy)]
pub struct Errno(pub i32);

/// The errors that networks, disks and programs cause. std's own messages would allocate.
impl Display for Plain<Errno> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0.0 {
            libc::EPERM | libc::EACCES => "not allowed; the agent must run as root, with all capabilities",
            libc::ENOENT | libc::ENODEV | libc::ENXIO | libc::ENOMEDIUM => "not found",
            libc::EIO | libc::EREMOTEIO => "input/output error",
            libc::EROFS => "read-only file system",
            libc::EBADE => "reservation conflict",
            libc::ENOEXEC => "wrong executable format",
            libc::ENOMEM | libc::ENOBUFS | libc::EAGAIN => "out of memory or processes",
            libc::ENOTDIR | libc::EISDIR => "not a file",
            libc::ECONNREFUSED => "connection refused",
            libc::ECONNRESET => "connection reset",
            libc::ENETUNREACH => "no route to this network",
            libc::EHOSTUNREACH | libc::EHOSTDOWN => "no route to this host",
            libc::ENETDOWN => "the network is down",
            libc::EADDRNOTAVAIL => "no local address to send from",
            libc::EAFNOSUPPORT => "network type not supported",
            other => return write!(f, "kernel error {other} (errno)"),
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
            "the LUN's reservation refuses this node, which has no key there. A running cluster admits it; without \
             one, \
             it registers by itself"
        } else {
            "a reservation refuses this node's writes, so the quorum disk shares a LUN with data. Give it a LUN of \
             its own, or \
             configure both as partitions, like lun:0-part1 and lun:0-part2"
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
                 different key: give this node their \
                 configuration. Otherwise format it with `quorate qdisk format`",
            ),
            HeaderFault::Version(version) => {
                write!(f, "its format version {version} is not supported by this version. Run one version on all nodes")
            }
            HeaderFault::OtherCluster(id) => {
                write!(f, "it belongs to the cluster with id {}. Check qdisk.device and cluster.id", id.0)
            }
            HeaderFault::OtherLabel => f.write_str("its label is not qdisk.label. Check qdisk.device and qdisk.label"),
            HeaderFault::OtherSettings => {
                f.write_str("it was formatted for different votes or timing. Reformat it with `quorate qdisk format`")
            }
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
                _ if snapshot.status.waiting_for == Waiting::Copy => {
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
                    "NOT counted: the cluster has not adopted this disk yet. It does so once the nodes alone have \
                     quorum: \
                     start the missing ones",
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

/// Why a node resets itself, for its status, its event log and the last line that it writes.
pub struct ResetReason<'a>(pub SelfFence, pub &'a Cluster);

impl Display for ResetReason<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let device = |disk: u8| self.1.data.get(usize::from(disk)).map_or("?", |disk| disk.device.as_str());
        match self.0 {
            SelfFence::Evicted(view) | SelfFence::Excluded(view) => {
                let by =
                    view.term.node.and_then(|id| self.1.node(id)).map_or("another node", |node| node.name.as_str());
                write!(f, "the others have evicted this node (view {}); `fences` on {by} shows why", view.number())
            }
            SelfFence::KeyGone { disk } => {
                write!(f, "this node's key is gone from data disk {}, so it is fenced", device(disk))
            }
            SelfFence::NexusLost { disk } => write!(
                f,
                "this node's key on data disk {} is registered to an earlier I_T nexus, so the disk refuses its writes",
                device(disk)
            ),
            SelfFence::RegisterUnknown { disk } => {
                write!(f, "data disk {} did not report whether it registered this node's key", device(disk))
            }
            SelfFence::Clone => {
                f.write_str("a second machine runs as the same incarnation of this node: a clone or an old snapshot")
            }
            SelfFence::Overtaken(incarnation) => {
                write!(f, "the cluster knows incarnation {incarnation} of this node, which is not older than this one")
            }
            SelfFence::ServiceStuck(id) => match self.1.services.get(id) {
                Some(service) => write!(f, "service {} cannot be stopped", service.name),
                None => f.write_str("a service of the previous configuration cannot be stopped"),
            },
            SelfFence::DiskFault(id) => write!(
                f,
                "a disk has failed under service {}, and another node may run it only after this one is fenced",
                self.1.services.get(id).as_ref().map_or("?", |service| service.name.as_str())
            ),
            SelfFence::JournalLeft(name) => {
                write!(f, "GFS2 {name} withdrew after an error, and the other nodes must replay its journal")
            }
        }
    }
}

impl Display for WithNames<'_, SelfFence> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        ResetReason(self.1, self.0.agent.cluster).fmt(f)
    }
}

/// The line that is repeated on consoles until the gate is open: why nothing is mounted yet. `None` if there is nothing
/// to report.
pub fn gate_line<'a>(snapshot: &'a Snapshot<'a>) -> Option<impl Display + 'a> {
    struct Line<'a>(&'a Snapshot<'a>);
    impl Display for Line<'_> {
        fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
            let status = self.0.status;
            match status.self_fence {
                Some(why) => write!(f, "Resetting this machine: {}.", WithNames(self.0, why)),
                None if status.waiting_for == Waiting::Nothing => {
                    f.write_str("The gate is closed, and about to open: nothing is missing.")
                }
                None => write!(f, "The gate is closed; waiting for {}.", WithNames(self.0, status.waiting_for)),
            }
        }
    }
    match (snapshot.status.gate_open, snapshot.status.self_fence) {
        (Some(_), None) => None,
        (None, None) if snapshot.agent.leaving.is_some() => None,
        _ => Some(Line(snapshot)),
    }
}

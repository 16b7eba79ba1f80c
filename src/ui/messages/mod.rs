//! The core's enums as sentences for an admin. Every sentence that names a fault also names the remedy.

mod disks;
mod events;
pub mod evidence;
pub(super) mod health;
mod impediment;
pub(crate) mod mounts;
pub(crate) mod plocks;
pub mod remedies;
pub(crate) mod services;
mod waiting;

use core::fmt::{self, Display, Formatter};

pub use self::disks::{RemoveKey, SlotRefused, qdisk_trouble};
pub use self::waiting::waiting_kind;
use super::snapshot::{Mismatch, Snapshot};
use crate::base::{NodeId, NodeSet, Phase, PrKey};
use crate::cluster::event::SelfFence;
use crate::cluster::status::{Stage, Waiting};
use crate::config::Cluster;
use crate::config::device::DiskName;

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
            Mismatch::Key => "uses a different cluster secret",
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
            Mismatch::Key | Mismatch::Cluster if snapshot.agent.is_init => "Boot all nodes from the same image",
            Mismatch::Key | Mismatch::Cluster => {
                "Give every node the same file, and reboot the nodes whose file differed: `quorate setup --start \
                 reboot` in a shell on a member does both"
            }
            Mismatch::Version => "Install the same version on every node, and reboot the nodes whose version differed",
            Mismatch::Clone => "Switch the clone off, or give it a node id of its own",
        };
        write!(f, " {}. {remedy}", Plain(why))
    }
}

/// Names the first of these nodes that is not heard because of a mismatch.
fn first_mismatch<'a>(snapshot: &'a Snapshot<'a>, nodes: NodeSet) -> Option<impl Display + 'a> {
    let (node, why) = nodes.iter().find_map(|node| Some((node, snapshot.mismatch(node)?)))?;
    Some(fmt::from_fn(move |f| write!(f, "{} {}; see `node list`", snapshot.name(node), Plain(why))))
}

/// The lost slots of the quorum disk, and the remedy.
pub struct LostSlots<'a>(pub &'a Snapshot<'a>);

impl Display for LostSlots<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let lost = self.0.lost_slots();
        write!(
            f,
            "the record of {} is damaged. Start the missing nodes, or make sure that they are off and run `quorate \
             recover replace-slot {}` on this node",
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
        write!(f, "data disk {}", DiskName(self.1.0.into()))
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
            libc::ENOSPC => "no space left",
            libc::EBADE => "reservation conflict",
            libc::ENOEXEC => "wrong executable format",
            libc::ENOMEM | libc::ENOBUFS | libc::EAGAIN => "out of memory or processes",
            libc::ENOTDIR | libc::EISDIR => "not a file",
            libc::ECONNREFUSED => "connection refused",
            libc::ECONNRESET => "connection reset",
            libc::ENETUNREACH => "no route to this network",
            libc::EHOSTUNREACH | libc::EHOSTDOWN => "no route to this host",
            libc::ENETDOWN => "the network is down",
            libc::EADDRNOTAVAIL => "no local IP address to send from",
            libc::EAFNOSUPPORT => "network type not supported",
            other => return write!(f, "kernel error {other} (errno)"),
        })
    }
}

/// Why a node resets itself, for its status, its event log and the last line that it writes.
pub struct ResetReason<'a>(pub SelfFence, pub &'a Cluster);

impl Display for ResetReason<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let device = |disk: u8| DiskName(disk.into());
        match self.0 {
            SelfFence::Evicted(view) | SelfFence::Excluded(view) => {
                let by =
                    view.term.node.and_then(|id| self.1.node(id)).map_or("another node", |node| node.name.as_str());
                write!(
                    f,
                    "the others have evicted this node (view {}); `cluster fences` on {by} shows why",
                    view.number()
                )
            }
            SelfFence::KeyGone { disk } => {
                write!(f, "this node's reservation key is gone from data disk {}, so it is fenced", device(disk))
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
                write!(f, "file system {name} withdrew or lost its disk, and the other nodes must replay its journal")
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
                None if self.0.agent.lacks_boot_marker => f.write_str(
                    "Storage is not available, because the agent cannot write in /run/quorate. Is /run full?",
                ),
                None if status.waiting_for == Waiting::Nothing => f.write_str("Storage is about to become available."),
                None => write!(f, "Storage is not available; waiting for {}.", WithNames(self.0, status.waiting_for)),
            }
        }
    }
    match (snapshot.storage_is_open(), snapshot.status.self_fence) {
        (true, None) => None,
        (false, None) if snapshot.agent.leaving.is_some() => None,
        _ => Some(Line(snapshot)),
    }
}

//! The kinds of reasons for bad health: their names, how grave they are, and what they mean.

use core::fmt::{self, Display, Formatter};

use crate::base::NodeSet;

/// How grave a reason is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// A lasting property of this cluster, which an operator should know. The health stays `ok`.
    Notice = 0,
    /// Something has failed, the next fault could not be survived, or an outage is still in its grace time.
    Degraded = 1,
    /// A service or the storage is not available, or data is at risk.
    Critical = 2,
}

impl Severity {
    /// The word for a health whose gravest reason is this grave.
    pub const fn verdict(self) -> &'static str {
        ["ok", "degraded", "critical"][self as usize]
    }
}

macro_rules! troubles {
    ($($variant:ident, $name:literal, $severity:ident, $meaning:literal;)*) => {
        /// A kind of reason.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Trouble {
            $(#[doc = $meaning] $variant,)*
        }

        impl Trouble {
            /// All kinds, the critical ones first.
            pub const ALL: &[Trouble] = &[$(Trouble::$variant),*];

            /// The word in JSON, metrics and events.
            pub const fn as_str(self) -> &'static str {
                [$($name),*][self as usize]
            }

            /// How grave it is.
            pub const fn severity(self) -> Severity {
                [$(Severity::$severity),*][self as usize]
            }

            /// A clause for people.
            pub const fn meaning(self) -> &'static str {
                [$($meaning),*][self as usize]
            }
        }
    };
}

troubles! {
    DataDisk, "data-disk", Critical, "a data disk does not work";
    Blocked, "blocked", Critical, "a node that has lost its storage blocks the shared file systems";
    NotJoined, "not-joined", Critical, "this node has not joined the cluster";
    NoQuorum, "no-quorum", Critical, "there is no quorum";
    ViewNotActive, "view-not-active", Critical, "a membership change is not complete";
    Mount, "mount", Critical, "a file system is not mounted";
    Lockspace, "lockspace", Critical, "a lockspace grants no locks";
    Recovery, "recovery", Critical, "a GFS2 waits for the recovery of a failed node's journal";
    LockNetwork, "lock-network", Critical, "the network for file system locks is down";
    LocksStalled, "locks-stalled", Critical, "requests for POSIX locks are not answered";
    ServiceDown, "service-down", Critical, "a service is not running";
    Unguarded, "unguarded", Critical, "this node could write to a device that it does not own";
    ReturnedKey, "returned-key", Critical, "a fenced node may have written to a data disk";
    Unfenced, "unfenced", Critical, "a file system has grown onto a disk without fencing";
    FenceBlocked, "fence-blocked", Critical, "another cluster's reservation key would block fencing";
    NodeOffline, "node-offline", Degraded, "a node is offline";
    PeerDisk, "peer-disk", Degraded, "a data disk does not work";
    QuorumDisk, "quorum-disk", Degraded, "the quorum disk is not usable";
    LostSlot, "lost-slot", Degraded, "a node's record on the quorum disk is damaged";
    Score, "score", Degraded, "the heuristics fail";
    Network, "network", Degraded, "the client network is down";
    HeartbeatPath, "heartbeat-path", Degraded, "one of the two heartbeat networks is down";
    BrokenLink, "broken-link", Degraded, "some members cannot reach each other";
    LargeFrames, "large-frames", Degraded, "the network drops large packets";
    Paths, "paths", Degraded, "a data disk has paths that are not in use";
    Multipathd, "multipathd", Degraded, "the settings of multipathd could undo a fence";
    RootDisk, "root-disk", Degraded, "this node's root disk fails or hangs";
    OpenLogin, "open-login", Degraded, "a fence has ended while the target may have held writes";
    DiskChange, "disk-change", Degraded, "a change of the data disks is not finished";
    KeyLeft, "key-left", Degraded, "a removed data disk still has a reservation key";
    ChangePending, "change-pending", Degraded, "a new configuration has not become active";
    NotInstalled, "not-installed", Degraded, "this node would not boot with the active configuration";
    Locks, "locks", Degraded, "POSIX locks are near a limit";
    Standby, "standby", Degraded, "a standby node could not take over a service";
    ServiceFault, "service-fault", Degraded, "a service has failed recently";
    OptionalResource, "optional-resource", Degraded, "an optional resource of a service fails";
    StrayCopy, "stray-copy", Degraded, "a service also runs outside the cluster's control";
    NotApart, "not-apart", Degraded, "two services that must stay apart run on one node";
    OldCopy, "old-copy", Degraded, "a service of an earlier configuration does not stop";
    Stranded, "stranded", Degraded, "a service is stuck on a node after a disk fault";
    FileSystemErrors, "file-system-errors", Degraded, "a file system is marked as having errors";
    FstabFailsBoot, "fstab-fails-boot", Degraded, "a line of /etc/fstab would fail the next boot";
    NoPanic, "no-panic", Degraded, "a GFS2 file system is mounted without errors=panic";
    UnknownJournal, "unknown-journal", Degraded, "a GFS2 would hang if another node failed";
    Frozen, "frozen", Degraded, "a service is frozen";
    ForeignKey, "foreign-key", Degraded, "a data disk has another cluster's reservation key";
    Mismatch, "mismatch", Degraded, "a node's messages are rejected";
    KeptOut, "kept-out", Degraded, "a node has failed repeatedly";
    ExampleKey, "example-key", Degraded, "the cluster secret is the public example";
    OpenDlm, "open-dlm", Degraded, "users of this node can connect to the DLM";
    Selinux, "selinux", Degraded, "SELinux may block the agent";
    Bug, "bug", Degraded, "the agent has hit a bug";
    RebootDue, "reboot-due", Degraded, "new settings need a restart of this agent";
    HookFailed, "hook-failed", Degraded, "a hook has failed";
    Emulated, "emulated", Notice, "the disks are emulated: nothing is actually fenced";
    NoWatchdog, "no-watchdog", Notice, "the agent has no watchdog";
    ForgetsKeys, "forgets-keys", Notice, "the storage forgets its reservation keys on power loss";
    NewMac, "new-mac", Notice, "this machine does not have the MAC address of its node";
    FstabLine, "fstab-line", Notice, "/etc/fstab has a line for a file system of a service";
    HiddenFiles, "hidden-files", Notice, "a mount point of a service has files on the root disk";
    OpenMountPoint, "open-mount-point", Notice, "a mount point of a service is writable while nothing is mounted";
}

const _: () = assert!(Trouble::ALL.len() <= u64::BITS as usize, "`Troubles` has a bit for each kind");

impl Trouble {
    /// The kinds whose subjects are the positions of services.
    pub(super) const OF_SERVICES: [Trouble; 8] = [
        Trouble::ServiceDown,
        Trouble::Unguarded,
        Trouble::ServiceFault,
        Trouble::OptionalResource,
        Trouble::NotApart,
        Trouble::FileSystemErrors,
        Trouble::FstabFailsBoot,
        Trouble::Frozen,
    ];

    /// A reason of this kind that counts after this time, and is about no particular thing.
    pub const fn after(self, grace_ms: u64) -> Reason {
        Reason { trouble: self, grace_ms, subjects: 1, service: None, is_outage: false }
    }
}

/// A kind of trouble that some things have: its *subjects*. They are nodes, services or disks, by the kind.
#[derive(Debug, Clone, Copy)]
pub struct Reason {
    /// The kind.
    pub trouble: Trouble,
    /// For how long a subject must have had it until it counts.
    pub grace_ms: u64,
    /// A bit for the index of each.
    subjects: u64,
    /// The position of the service that it concerns.
    pub service: Option<usize>,
    /// A service or a shared file system is down or blocked, or the node cannot tell that it works.
    pub is_outage: bool,
}

impl Reason {
    /// Returns this reason with one subject, such as a disk. `index` must be below 64.
    #[must_use]
    pub const fn of(self, index: usize) -> Reason {
        Reason { subjects: 1 << index, ..self }
    }

    /// Returns this reason with these nodes as its subjects. The grace time runs for each node, even if several
    /// services name that node.
    #[must_use]
    pub const fn of_nodes(self, nodes: NodeSet) -> Reason {
        Reason { subjects: nodes.0, ..self }
    }

    /// A reason of this kind about the service at this position.
    #[must_use]
    pub const fn of_service(self, index: usize) -> Reason {
        Reason { service: Some(index), ..self.of(index) }
    }

    /// Returns this reason as an outage.
    #[must_use]
    pub const fn outage(self) -> Reason {
        self.outage_if(true)
    }

    /// Returns this reason as an outage, if the condition holds.
    #[must_use]
    pub const fn outage_if(self, is_outage: bool) -> Reason {
        Reason { is_outage, ..self }
    }

    /// The verdict if this were the only reason. "ok" says that everything runs, so an outage cannot wait for the end
    /// of its grace time.
    pub fn weight(self, lasting: &Subjects) -> Severity {
        if self.counts(lasting) {
            return self.trouble.severity();
        }
        if self.is_outage { Severity::Degraded } else { Severity::Notice }
    }

    /// Is it an alert, and not pending? `lasting`: see `Onsets::lasting`, which is renewed only once a second.
    pub fn counts(self, lasting: &Subjects) -> bool {
        // The grace time of a lost quorum only delays the hooks.
        let counts_at_once = self.grace_ms == 0 || self.trouble == Trouble::NoQuorum;
        self.trouble.severity() != Severity::Notice && (counts_at_once || self.has_lasted(lasting))
    }

    /// Has it outlasted its grace time, or does it continue an outage that has?
    pub(super) fn has_lasted(self, lasting: &Subjects) -> bool {
        // To a program that waits for a lock, these are one outage whose cause changes.
        const LOCK_OUTAGES: [Trouble; 3] = [Trouble::ViewNotActive, Trouble::Lockspace, Trouble::LocksStalled];
        if LOCK_OUTAGES.contains(&self.trouble) {
            return LOCK_OUTAGES.iter().any(|outage| lasting.has(outage.after(0)));
        }
        // A file system is known only by its position, which an edit of /etc/fstab can change at any time.
        if self.trouble == Trouble::Mount {
            return lasting.troubles().contains(Trouble::Mount);
        }
        lasting.has(self)
    }

    /// False for a reason about an empty set of nodes.
    pub const fn has_subjects(self) -> bool {
        self.subjects != 0
    }

    /// The subjects, if they are nodes.
    pub const fn nodes(self) -> NodeSet {
        NodeSet(self.subjects)
    }

    /// The index of the first subject.
    pub const fn index(self) -> usize {
        self.subjects.trailing_zeros() as usize
    }

    /// The index of each subject, with a reason about it alone.
    pub fn each(self) -> impl Iterator<Item = (usize, Reason)> {
        (0..u64::BITS as usize).filter(move |index| self.subjects >> index & 1 == 1).map(move |it| (it, self.of(it)))
    }
}

/// For each kind, a set of subjects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subjects([u64; Trouble::ALL.len()]);

impl Subjects {
    /// None of any kind.
    pub const NONE: Subjects = Subjects([0; _]);
    /// All of every kind.
    pub const ALL: Subjects = Subjects([u64::MAX; _]);

    /// Adds those of a reason.
    pub const fn insert(&mut self, reason: Reason) {
        self.0[reason.trouble as usize] |= reason.subjects;
    }

    /// Is any subject of the reason among them?
    pub const fn has(&self, reason: Reason) -> bool {
        self.0[reason.trouble as usize] & reason.subjects != 0
    }

    /// Those that are not among the others.
    pub fn without(&self, others: &Subjects) -> Subjects {
        Subjects(core::array::from_fn(|kind| self.0[kind] & !others.0[kind]))
    }

    /// Gives the subjects of one kind new indexes. `former` has the old index for each new one.
    pub(super) fn rearrange(&mut self, trouble: Trouble, former: &[Option<usize>]) {
        let old = *self;
        self.0[trouble as usize] = 0;
        for (index, former) in former.iter().enumerate() {
            if former.is_some_and(|former| old.has(trouble.after(0).of(former))) {
                self.insert(trouble.after(0).of(index));
            }
        }
    }

    /// Each kind with each of its subjects.
    pub(super) fn iter(self) -> impl Iterator<Item = (Trouble, usize)> {
        self.troubles().iter().flat_map(move |trouble| {
            let reason = Reason { subjects: self.0[trouble as usize], ..trouble.after(0) };
            reason.each().map(move |(index, _)| (trouble, index))
        })
    }

    /// The kinds that have a subject.
    pub fn troubles(&self) -> Troubles {
        Troubles(self.0.iter().rev().fold(0, |bits, subjects| bits << 1 | u64::from(*subjects != 0)))
    }
}

/// A set of kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Troubles(u64);

impl Troubles {
    /// The empty set.
    pub const NONE: Troubles = Troubles(0);

    /// Is the kind in the set?
    pub const fn contains(self, trouble: Trouble) -> bool {
        self.0 & 1 << trouble as u32 != 0
    }

    /// The kinds, the critical ones first.
    pub fn iter(self) -> impl Iterator<Item = Trouble> {
        Trouble::ALL.iter().copied().filter(move |trouble| self.contains(*trouble))
    }

    /// The severity of the gravest of these kinds.
    pub fn severity(self) -> Severity {
        self.iter().map(Trouble::severity).max().unwrap_or(Severity::Notice)
    }
}

/// `ok`, or the verdict with the kinds: `critical (data-disk, service-down)`.
impl Display for Troubles {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.severity().verdict())?;
        for (position, trouble) in self.iter().enumerate() {
            write!(f, "{}{}", if position == 0 { " (" } else { ", " }, trouble.as_str())?;
        }
        f.write_str(if *self == Troubles::NONE { "" } else { ")" })
    }
}

//! Every key of the configuration, table by table: this is the one list that types, reader, range check, `quorate
//! config show` and documentation are made from. [`super::keys`] explains a row.

use heapless::{String, Vec};

use super::console::IDLE_S_MAX;
use super::defaults;
use super::hook::Kinds;
use super::keys::{ANY, Key, NEEDED, Setting, Takes, table};
use super::program::CommandLine;
use super::service::{CheckCommand, Kind, PREFERRED_MAX, Packed, Resources, Services};
use super::{Address, Demand, Login, Probe, Workload};
use crate::base::limits::{
    DATA_DISKS_MAX, HEURISTICS_MAX, HOOKS_MAX, LABEL_BYTES_MAX, MOUNTS_MAX, NAME_BYTES_MAX, NETWORKS_MAX, NODES_MAX,
    PATH_BYTES_MAX,
};
use crate::base::{ClusterId, DiskSet, NodeId, ServiceSet, mac};

table! {
    /// A checked cluster configuration: read from TOML, carried as a postcard blob, and checked again by the agent.
    pub struct Cluster, "cluster" {
        /// Name of the cluster: up to 32 letters, digits, `-`, `_` and `.`. A GFS2 lock table has it before the colon.
        name: String<NAME_BYTES_MAX>;
        /// Cluster id, part of every reservation key. Set it if two clusters share a target, since different names can
        /// yield the same id.
        id: ClusterId = ClusterId(defaults::cluster_id(&name)) => "derived from `name`, as cman did", 1..=u16::MAX;
        /// Version of the configuration. `quorate setup` and `quorate config apply` count it; see "Versions".
        version: u32 = 1, 1..=3_000_000_000;
        /// Secret key of the cluster, 64 hex digits: `head -c 32 /dev/urandom | od -An -v -tx1 | tr -d ' \n'` generates
        /// one. Nodes drop frames signed with a different key, and anybody who has it can fence every node.
        key: [u8; 32];
        /// The key that was in use before `key`. Nodes accept frames signed with it as well; see "A new key".
        previous_key: Option<[u8; 32]>;
        /// UDP port of every node whose address has no port. POSIX locks use the next one.
        port: u16 = defaults::PORT => "5405", 1..=65534;
        /// The nodes, in ascending id order.
        nodes as "node": Vec<Node, NODES_MAX>;
        /// The quorum disk.
        qdisk: Option<Qdisk>;
        /// The disks that carry reservations. The first one decides a fence.
        data: Vec<DataDisk, DATA_DISKS_MAX>;
        /// Timing of the protocol.
        timing: Timing = TIMING;
        /// How an evicted node is kept from writing.
        fencing: Fencing = FENCING;
        /// Only without a quorum disk: the first view after a cold start needs all nodes.
        wait_for_all: bool = false;
        /// File systems that a node mounts when its gate opens, one after the other. No vote depends on them.
        mounts as "mount": Vec<Mount, MOUNTS_MAX>;
        /// The program that a node runs behind its gate. No vote depends on it.
        workload: Workload = Workload::Nothing;
        /// Programs that a node runs when something happens in the cluster. No vote depends on them.
        hooks as "hook": Vec<Hook, HOOKS_MAX>;
        /// Access to this node's consoles and to the agent's socket. No vote depends on it.
        console: Console = Console::OPEN;
        /// Services that fail over.
        services as "service": Services;
        /// POSIX locks on cluster file systems. No vote depends on them.
        locks: Locks = LOCKS;
    }
}

table! {
    /// One node.
    pub struct Node, "node" {
        /// Id of the node. It never changes, and no other node may have had it.
        id: NodeId, 1..=NODES_MAX;
        /// Host name: up to 32 letters, digits, `-`, `_` and `.`.
        name: String<NAME_BYTES_MAX>;
        /// Votes of the node. A node with 0 is a member that never decides.
        votes: u16 = defaults::NODE_VOTES => "1", 0..=u16::MAX;
        /// One address for each network, at most two, the preferred one first: `ip`, `ip:port`, `ip/prefix` or
        /// `ip:port/prefix`. IPv6 with a port needs brackets. Without a prefix it is 24, or 64 with IPv6; for loopback
        /// addresses 8 or 128.
        addresses: Vec<Address, NETWORKS_MAX>;
        /// MAC address of one of the machine's cards, which tells it which node it is. Below a bond, the card's
        /// permanent address.
        mac: Option<[u8; 6]>;
        /// For each address, the name or MAC address of a card that belongs to the agent alone, or `""`. The agent sets
        /// the address on that card. All other addresses are set by the system.
        interfaces: Vec<String<{ mac::TEXT_BYTES }>, NETWORKS_MAX>;
    }
}

table! {
    /// The quorum disk.
    pub struct Qdisk, "qdisk" {
        /// Path, `wwid:ID[-partM]`, `lun:N[-partM]`, or `label:LABEL` to search for it.
        device: String<PATH_BYTES_MAX>;
        /// Label that was given to `quorate qdisk format`.
        label: String<LABEL_BYTES_MAX>;
        /// Votes of the quorum disk. With the default the last node continues alone.
        votes: u16 = 0 => "all node votes less the smallest that is not 0", 1..=u16::MAX;
        /// Score that a node needs to use the quorum disk's votes.
        min_score: u16 = 0 => "more than half of all scores", 0..=u16::MAX;
        /// Reset a node whose score was sufficient and falls below `min_score`, as qdiskd did.
        reboot_on_low_score: bool = false;
        /// Tests that a node's score is made of.
        heuristics as "heuristic": Vec<Heuristic, HEURISTICS_MAX>;
        /// Key that signs every record on the disk, 64 hex digits, made like `cluster.key` but different from it; see
        /// "The quorum disk's key".
        signing_key: [u8; 32];
    }
}

table! {
    /// One test that adds to a node's score while it succeeds.
    pub struct Heuristic, "qdisk.heuristic" {
        /// The test.
        probe: Probe;
        /// Added to the node's score while the heuristic is up.
        score: u16 = 1, 1..=u16::MAX;
        /// Time from the start of one try to the start of the next.
        interval_ms: u32 = 2000, 100..=60000;
        /// A try that takes longer has failed. At most `interval_ms`.
        timeout_ms: u32 = interval_ms => "`interval_ms`", 10..=60000;
        /// Consecutive failures before the heuristic is down.
        tko: u16 = 3, 1..=100;
    }
}

table! {
    /// A disk that carries reservations.
    pub struct DataDisk, "data" {
        /// Path, `wwid:ID[-partM]` or `lun:N[-partM]`. Not the quorum disk. It may be a dm-multipath device
        /// (docs/guide/multipath.md).
        device: String<PATH_BYTES_MAX>;
        /// Id of the disk, above that of the table before. It must not change while the cluster runs, so write it here
        /// when you remove the table before this one.
        id: Option<u16> = None => "one more than that of the table before; 1 for the first", 1..=DATA_DISKS_MAX;
    }
}

table! {
    /// A file system that is mounted when the gate opens.
    pub struct Mount, "mount" {
        /// Path, `wwid:ID[-partM]` or `lun:N[-partM]`. The node waits for it.
        device: String<PATH_BYTES_MAX>;
        /// Mount point, an absolute path. It is created if it does not exist.
        directory: String<PATH_BYTES_MAX>;
        /// File system that several nodes can mount at once: `gfs2`, `ocfs2`, `tmpfs`, `squashfs`, `erofs` or
        /// `iso9660`.
        kind as "type": String<NAME_BYTES_MAX> = defaults::text(defaults::FILE_SYSTEM) => "`gfs2`";
        /// Options as for mount(8), separated by commas.
        options: String<PATH_BYTES_MAX> = String::new() => "none";
    }
}

table! {
    /// A service that fails over.
    pub struct Service, "service" {
        /// Name of the service: up to 32 letters, digits, `-`, `_` and `.`.
        name: String<NAME_BYTES_MAX>;
        /// Names of the nodes that may run it, at most 16, the preferred one first.
        nodes: Vec<NodeId, PREFERRED_MAX> = Vec::new() => "any node";
        /// Move back to a node earlier in `nodes` when that node rejoins.
        failback: bool = false;
        /// Names of services that never run on the same node as this one. It is enough that one of the two names the
        /// other.
        apart_from: ServiceSet = ServiceSet::EMPTY => "none";
        /// Names of services whose nodes this one avoids if it has a choice. Nothing that runs is moved for it.
        prefer_apart_from: ServiceSet = ServiceSet::EMPTY => "none";
        /// The `device` of each `[[data]]` disk that the service uses. It is not checked or restarted while one of
        /// them does not answer. A disk that is missing here is not protected from its late writes.
        disks: Option<DiskSet> = None => "all";
        /// Restarts on the same node within `restart_window_ms` before the service moves to another.
        restarts: u16 = 2, 0..=100;
        /// Time for which a restart is counted, and for which the service stays on its node after a disk fault.
        restart_window_ms: u32 = 600000, 1000..=86400000;
        /// The resources: started in this order, stopped in reverse.
        resources as "resource": Resources;
    }
}

table! {
    /// A resource of a service.
    pub struct Resource, "service.resource" {
        /// The resource itself.
        kind: Kind;
        /// A start that takes longer has failed.
        start_ms: u32 = defaults::start_ms(&kind) => "by kind", 100..=3600000;
        /// A stop that takes longer has failed, and the node may reset itself to end the resource.
        stop_ms: u32 = defaults::stop_ms(&kind) => "by kind", 100..=3600000;
        /// Time between two checks.
        check_ms: u32 = defaults::check_ms(&kind) => "by kind", 50..=3600000;
        /// A check that takes longer is repeated, and has failed after three times this time. Keep it above
        /// `timing.io_timeout_ms` if the check touches a disk.
        check_timeout_ms: u32 = defaults::check_timeout_ms(&kind) => "by kind", 100..=3600000;
        /// `agent`, `program`, `unit`: a program and its arguments. It exits with 0 if the daemon works. The start
        /// waits for that, and each check runs it.
        check: Option<CheckCommand> = None => "none";
        /// `agent`, `program`: the exit code of `stop` says whether it has stopped. Its status is asked only on the
        /// owner, so no start by hand is noticed on another node.
        trust_stop: bool = false;
        /// `agent`, `program`, `unit`: a second copy would harm the data. If one is found, the service is stopped on
        /// all nodes. Otherwise only the copy is.
        exclusive: Option<bool> = None => "true for storage and VMs";
        /// `address`: with `false`, the service also starts and stays where the address has no link.
        monitor_link: Option<bool> = None => "true";
    }
}

table! {
    /// A program that is run when something happens in the cluster.
    pub struct Hook, "hook" {
        /// Events to run it for; see below.
        on: Kinds = Kinds::ALL => "all events";
        /// The program.
        command: CommandLine;
        /// The program is killed if it runs longer.
        timeout_ms: u32 = 10000, 100..=300000;
    }
}

table! {
    /// Timing of the protocol. The keys depend on each other: see [`Timing::check`].
    #[derive(Copy, Hash)]
    pub struct Timing = TIMING, "timing" {
        /// A node that is paused or is cut off for this long stays a member. A dead one is fenced a moment later. The
        /// other times follow from this one.
        max_pause_ms: u32 = defaults::MAX_PAUSE_MS => "3000", 150..=45000;
        /// A node that has been paused before may be paused for longer, up to this time.
        max_learned_pause_ms: Option<u32> = None => "none", 150..=120000;
        /// Time between two heartbeats. At most `max_pause_ms / 4`.
        heartbeat_ms: u32 = defaults::heartbeat_ms(max_pause_ms) => "`max_pause_ms / 15`, within 20 to 500", 20..=5000;
        /// Time between two cycles of the quorum disk, and between two audits of the data disks. At most
        /// `max_pause_ms + 6 * heartbeat_ms`.
        disk_interval_ms: u32 = defaults::disk_interval_ms(max_pause_ms) => "500, or `max_pause_ms` if that is \
            less", 50..=10000;
        /// A disk command that takes longer has failed. At least `2 * disk_interval_ms`.
        io_timeout_ms: u32 = 5000, 500..=120000;
        /// A node may be without a data disk for this long, although the disk works for another node. Then it is
        /// fenced, if it blocks a GFS2 or OCFS2. The owner of a service waits at least as long before it resets.
        /// A node without quorum and without its disks stops its daemons after this time. Allow for a failover of the
        /// paths, and of the array's controllers. No node is fenced before `2 * io_timeout_ms`.
        max_disk_stall_ms: u32 = 30000, 1000..=300000;
        /// A coordinator that has not proven a fence by then reports `cannot fence`, and another node tries. At least
        /// `2 * io_timeout_ms`.
        fence_timeout_ms: u32 = 10000, 1000..=600000;
        /// A starting cluster waits this long for all nodes. At least `max_pause_ms + 6 * heartbeat_ms +
        /// disk_interval_ms`.
        join_wait_ms: u32 = defaults::join_wait_ms(max_pause_ms, heartbeat_ms, disk_interval_ms) => "5000, or the \
            least that is allowed", 110..=600000;
    }
}

table! {
    /// How an evicted node is kept from writing, and what is asked of the disks for it.
    #[derive(Copy, Hash)]
    pub struct Fencing = FENCING, "fencing" {
        /// PREEMPT AND ABORT. `preferred`: a target without it is accepted and gets a plain PREEMPT.
        abort: Demand = Demand::Required => "`required`";
        /// Reservations that survive a power loss of the target. `preferred`: a target that forgets them is accepted.
        persist: Demand = Demand::Required => "`required`";
        /// Wait after a fence for writes of the fenced node that the target has already accepted: longer than its queue
        /// ever takes. The wait begins when the disk has answered a read and a flush.
        queued_writes_ms: u32 = defaults::QUEUED_WRITES_MS => "7000", 1000..=600000;
        /// Skip that wait when the target has answered PREEMPT AND ABORT. Set it only if the targets of all data disks
        /// are known to end the fenced node's writes before they answer (docs/guide/targets.md).
        trust_abort: bool = false;
    }
}

table! {
    /// POSIX locks (fcntl) on GFS2 and OCFS2. Sizes are in entries: a lock takes one, and a request that waits two. An
    /// agent takes this table when it starts.
    #[derive(Copy)]
    pub struct Locks = LOCKS, "locks" {
        /// Entries for the whole cluster. A quarter is kept for the nodes in equal shares. If agents have started with
        /// different values, the smallest counts.
        max: u32 = 65536, 1024..=4194304;
        /// Entries of one user on one node. All NFS clients of a node count as one user.
        max_per_user: u32 = max / 2 => "half of `max`", 16..=4194304;
        /// Entries of one process, one open file description, or one lock owner of an NFS client.
        max_per_owner: u32 = max / 4 => "a quarter of `max`", 16..=4194304;
        /// The request that completes a deadlock fails with EDEADLK after a second. This can also fail a correct
        /// program with threads or OFD locks.
        edeadlk: bool = false;
    }
}

table! {
    /// Access to a node's consoles and to the agent's socket.
    pub struct Console, "console" {
        /// The password of the serial consoles.
        login: Option<Login>;
        /// Number of a group whose members may read everything through the agent's socket and change nothing: `getent
        /// group NAME` shows it.
        read_group: Option<u32>, 0..=u32::MAX;
    }
}

// Values that take several keys.

impl Setting for Probe {
    const TAKES: Takes = Takes::Parts(&[
        Key::new("kind", Takes::OneOf(&["ping", "tcp", "link", "disk", "program"]), NEEDED, "Kind of test; see below."),
        Key::new("target", Takes::Text, NEEDED, "What is tested: an address, an interface, a disk or a program."),
        Key::new("arguments", Takes::List, "none", "Arguments of a program."),
        Key::new(
            "shell",
            Takes::Flag,
            "false",
            "`target` is a command line for /bin/sh. Only with `kind = \"program\"`.",
        ),
    ]);
}

impl<T: Setting, const COUNT: usize, const BYTES: usize> Setting for Packed<T, COUNT, BYTES> {
    const TAKES: Takes = <Vec<T, COUNT>>::TAKES;
    const DEFAULT: &'static str = "none";
}

impl Setting for Kind {
    const TAKES: Takes = Takes::Parts(&[
        Key::new(
            "kind",
            Takes::OneOf(&["lvm", "mount", "address", "unit", "agent", "program", "port", "requires"]),
            NEEDED,
            "Kind of resource; see below.",
        ),
        Key::new("group", Takes::Text, NEEDED, "`lvm`: name of the volume group."),
        Key::new("device", Takes::Text, NEEDED, "`mount`: path, `wwid:ID[-partM]` or `lun:N[-partM]`."),
        Key::new("directory", Takes::Text, NEEDED, "`mount`, `requires`: mount point, an absolute path."),
        Key::new("type", Takes::Text, "detected", "`mount`, `requires`: type of the file system."),
        Key::new("options", Takes::Text, "none", "`mount`: options as for mount(8), separated by commas."),
        Key::new("remove", Takes::List, "none", "`mount`: files to delete after mounting, relative to `directory`."),
        Key::new("address", Takes::Text, NEEDED, "`address`: IPv4 or IPv6 address, as `ip/prefix`."),
        Key::new("interface", Takes::Text, "the one in that subnet", "`address`: network interface."),
        Key::new("unit", Takes::Text, NEEDED, "`unit`, `requires`: full name of a systemd unit."),
        Key::new("agent", Takes::Text, NEEDED, "`agent`: an OCF resource agent, as `provider:type`."),
        Key::new("name", Takes::Text, "as in `web-3`", "`agent`: its name in `OCF_RESOURCE_INSTANCE`."),
        Key::new(
            "parameters",
            Takes::List,
            "none",
            "`agent`: its parameters, each as `name=value`; 1024 bytes in all.",
        ),
        Key::new("program", Takes::Text, NEEDED, "`program`: absolute path of an executable."),
        Key::new("arguments", Takes::List, "none", "`program`: arguments before `start`, `stop` or `status`."),
        Key::new("port", Takes::Number, NEEDED, "`port`: TCP port.").within(1, u16::MAX as u32),
    ]);
}

impl Setting for CommandLine {
    const TAKES: Takes = Takes::Parts(&[
        Key::new("program", Takes::Text, NEEDED, "Absolute path of an executable."),
        Key::new(
            "arguments",
            Takes::List,
            "none",
            "Arguments of the program; together with its path at most 240 bytes.",
        ),
    ]);
}

impl Setting for Workload {
    const TAKES: Takes = Takes::Table(&[
        Key::new("program", Takes::Text, NEEDED, "Absolute path of an executable, or `none`."),
        Key::new(
            "arguments",
            Takes::List,
            "none",
            "Arguments of the program; together with its path at most 240 bytes.",
        ),
    ]);
}

impl Setting for Login {
    const TAKES: Takes = Takes::Parts(&[
        Key::new("password", Takes::Text, "none", "Output of `quorate config password`, never the password itself."),
        Key::new("idle_s", Takes::Number, "600", "A console logs out after this much idle time; 0: never.")
            .within(0, IDLE_S_MAX),
    ]);
}

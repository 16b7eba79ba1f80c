//! Every fixed capacity of the product. Callers handle "full" as an outcome; it never panics.

/// Highest node id, and the largest number of nodes.
pub const NODES_MAX: usize = 64;
/// Highest id of a data disk, and the largest number of them. A `DiskSet` has a bit for each.
pub const DATA_DISKS_MAX: usize = 64;
/// Paths of a data disk that belongs to dm-multipath. Each has its own thread.
pub const PATHS_MAX: usize = 16;
/// Networks, and so addresses of a node.
pub const NETWORKS_MAX: usize = 2;
/// Registered keys read from one disk. More are reported as `Overflow`; the list is never truncated.
pub const KEYS_MAX: usize = 256;
/// Registrations with initiator ports read from one disk. More are reported as `Overflow`.
pub const REGISTRANTS_MAX: usize = 128;
/// Bytes of a UDP frame, including envelope and signature.
pub const FRAME_BYTES_MAX: usize = 1400;
/// Bytes of a node or cluster name.
pub const NAME_BYTES_MAX: usize = 32;
/// Bytes of a quorum disk label. RHCS allows 127.
pub const LABEL_BYTES_MAX: usize = 64;
/// Bytes of a device path in the configuration.
pub const PATH_BYTES_MAX: usize = 96;
/// Heuristics. Each runs in its own thread. qdiskd allowed 10.
pub const HEURISTICS_MAX: usize = 16;
/// Bytes of a program's path and arguments, or of a shell command line.
pub const COMMAND_BYTES_MAX: usize = 240;
/// Bytes of a network interface name (IFNAMSIZ without the NUL).
pub const INTERFACE_BYTES_MAX: usize = 15;
/// File systems that the agent mounts once the gate is open.
pub const MOUNTS_MAX: usize = 4;
/// Services that fail over.
pub const SERVICES_MAX: usize = 32;
/// Resources of one service.
pub const RESOURCES_MAX: usize = 32;
/// Resources of all services. An address or a port takes a process, and up to three of the agent's 1024 descriptors.
pub const ALL_RESOURCES_MAX: usize = 256;
/// Bytes of the parameters of a resource agent, with one between any two.
pub const PARAMETERS_BYTES_MAX: usize = 1024;
/// Bytes of the resources of one service in a compiled configuration. Each takes a byte more than in format 2.
pub const RESOURCES_BYTES_MAX: usize = 8 * 1024 + RESOURCES_MAX;
/// Bytes of all services in a compiled configuration. Those of format 2 fit, although their lengths may grow too.
pub const SERVICES_BYTES_MAX: usize = 28 * 1024 + ALL_RESOURCES_MAX + SERVICES_MAX;
/// Bytes kept of each line that a heuristic's program prints.
pub const OUTPUT_LINE_BYTES_MAX: usize = 96;
/// Bytes of a line that an operation on a resource adds to the event log.
pub const RESOURCE_LINE_BYTES_MAX: usize = 140;
/// Bytes of the cause in the record of a node's failure.
pub const CAUSE_BYTES_MAX: usize = 200;
/// Lines kept of the output of one program run.
pub const OUTPUT_LINES_MAX: usize = 4;
/// Hooks: programs that are notified of events. Each runs in its own thread.
pub const HOOKS_MAX: usize = 8;
/// Events queued for one hook. When the queue is full, the oldest event is dropped.
pub const HOOK_QUEUE_MAX: usize = 16;
/// Bytes of the event description passed to a hook. Longer ones are truncated.
pub const HOOK_TEXT_BYTES_MAX: usize = 200;
/// DLM lockspaces of the whole cluster.
pub const LOCKSPACES_MAX: usize = 128;
/// Lockspaces whose reports fit into one frame.
pub const PAGE_LOCKSPACES_MAX: usize = 8;
/// Bytes of a lockspace name (the kernel's DLM_LOCKSPACE_LEN).
pub const LOCKSPACE_NAME_BYTES_MAX: usize = 64;
/// Bytes of an encoded configuration, including its envelope.
pub const BLOB_BYTES_MAX: usize = 32 * 1024;
/// Events kept in the event log.
pub const TRACE_RING: usize = 128;
/// Actions that one step of the core may emit. One half is for a reply to every peer and an order for every lockspace,
/// the other for a heartbeat to every peer and a repeated order. Both have room for services, disks, and some spare.
pub const ACTIONS_MAX: usize = 2 * (NODES_MAX + LOCKSPACES_MAX + SERVICES_MAX + 2 * DATA_DISKS_MAX + 8);

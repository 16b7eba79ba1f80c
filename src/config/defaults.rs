//! Defaults that several modules use, and those that are calculated. All others are in the list of keys,
//! [`super::tables`].

use core::net::IpAddr;

use super::service::kind::Kind;

/// UDP port, the one that cman used.
pub const PORT: u16 = 5405;
/// Votes of a node.
pub const NODE_VOTES: u16 = 1;
/// Seconds of inactivity after which a console logs out.
pub const CONSOLE_IDLE_S: u32 = 600;
/// File system of a mount.
pub const FILE_SYSTEM: &str = "gfs2";

/// A default string value. Cannot overflow: every key's capacity exceeds the length of its default.
#[cfg(feature = "agent")]
pub(super) fn text<const N: usize>(default: &str) -> heapless::String<N> {
    heapless::String::try_from(default).unwrap_or_default()
}

/// The wait for a victim's queued writes. It covers the slowest queue that was measured, six writes on a disk that
/// takes one a second (docs/internals/targets.md).
pub const QUEUED_WRITES_MS: u32 = 7000;
/// The wait for a SCSI abort whose answer is missing. An abort of six writes takes 5.3 s on a disk of one write a
/// second.
pub const ABORT_MS: u32 = 10_000;
/// How long a fence waits for a login that the target leaves open. A target that holds writes does that, but so does
/// one whose logins have deadlocked.
pub const OPEN_LOGIN_MS: u32 = 120_000;

/// Prefix length of an address: 24 with IPv4 and 64 with IPv6, except for loopback addresses.
pub const fn prefix(ip: IpAddr) -> u8 {
    match ip {
        IpAddr::V4(ip) if ip.is_loopback() => 8,
        IpAddr::V4(_) => 24,
        IpAddr::V6(ip) if ip.is_loopback() => 128,
        IpAddr::V6(_) => 64,
    }
}

/// The cluster id that cman derived from a cluster's name (`generate_cluster_id`), so that a migrated cluster keeps its
/// reservation keys. Two names can easily yield the same id.
pub const fn cluster_id(name: &str) -> u16 {
    let bytes = name.as_bytes();
    let (mut value, mut at) = (0u32, 0);
    while at < bytes.len() {
        value = (value << 1).wrapping_add(bytes[at] as u32);
        at += 1;
    }
    value as u16
}

/// Quorum disk votes that let the node with the fewest votes survive alone: the sum of the nodes' votes less the
/// smallest, and at least one. Nodes without votes are ignored, since they can never be the last man standing.
pub fn qdisk_votes(node_votes: impl Iterator<Item = u16> + Clone) -> u32 {
    let sum: u32 = node_votes.clone().map(u32::from).sum();
    let smallest = node_votes.filter(|&votes| votes > 0).min().map_or(0, u32::from);
    (sum - smallest).max(1)
}

/// The score needed: more than half of all scores, or 0 without heuristics.
pub const fn min_score(full: u16) -> u16 {
    if full == 0 { 0 } else { full / 2 + 1 }
}

/// Start timeout of a resource. That of a mount includes the replay of its journal.
pub const fn start_ms(kind: &Kind) -> u32 {
    match kind {
        Kind::Address { .. } | Kind::Port(_) | Kind::Requires(_) => 10_000,
        Kind::Lvm(_) => 30_000,
        Kind::Unit(_) | Kind::Agent { .. } | Kind::Program(_) => 90_000,
        Kind::Mount { .. } => 120_000,
    }
}

/// Stop timeout of a resource.
pub const fn stop_ms(kind: &Kind) -> u32 {
    match kind {
        Kind::Address { .. } | Kind::Port(_) | Kind::Requires(_) => 10_000,
        Kind::Lvm(_) => 15_000,
        Kind::Unit(_) | Kind::Agent { .. } | Kind::Program(_) | Kind::Mount { .. } => 60_000,
    }
}

/// Time between two checks of a resource: the more a check costs, the longer.
pub const fn check_ms(kind: &Kind) -> u32 {
    match kind {
        Kind::Address { .. } | Kind::Port(_) | Kind::Unit(_) | Kind::Program(_) | Kind::Requires(_) => 2000,
        Kind::Mount { .. } | Kind::Agent { .. } => 10_000,
        Kind::Lvm(_) => 30_000,
    }
}

/// Timeout of a check and of a probe. The agent of SQL Server refuses to work with 20 s.
pub const fn check_timeout_ms(kind: &Kind) -> u32 {
    if matches!(kind, Kind::Agent { .. }) { 30_000 } else { 20_000 }
}

/// Would a second copy of this resource harm the data? These agents and units write to disks by themselves.
pub fn exclusive(kind: &Kind) -> bool {
    const AGENTS: &str = "Filesystem LVM LVM-activate ZFS Raid1 mdraid vdo-vol VirtualDomain Xen iSCSILogicalUnit";
    match kind {
        Kind::Agent { agent, .. } => AGENTS.split(' ').any(|name| agent.rsplit(':').next() == Some(name)),
        Kind::Unit(unit) => unit.ends_with(".mount"),
        _ => matches!(kind, Kind::Mount { .. }),
    }
}

/// The pause that is tolerated by default. Live migrations, backups and busy neighbours stop a VM for seconds.
pub const MAX_PAUSE_MS: u32 = 3000;
/// How much longer than a pause a peer's echo can be missing, in heartbeats; see `Timing::check`.
pub const ECHO_HEARTBEATS: u32 = 6;

/// With 15 heartbeats to the tolerated pause, a death is noticed 5 % after that on average.
pub const fn heartbeat_ms(max_pause_ms: u32) -> u32 {
    match max_pause_ms {
        ..300 => 20,
        7500.. => 500,
        ms => ms / 15,
    }
}

/// The quorum disk is formatted for this interval, so it follows `max_pause_ms` only where it has to.
pub const fn disk_interval_ms(max_pause_ms: u32) -> u32 {
    if max_pause_ms < 500 { max_pause_ms } else { 500 }
}

/// The wait for all nodes of a starting cluster.
pub const fn join_wait_ms(max_pause_ms: u32, heartbeat_ms: u32, disk_interval_ms: u32) -> u32 {
    match heartbeat_ms.saturating_mul(ECHO_HEARTBEATS).saturating_add(max_pause_ms).saturating_add(disk_interval_ms) {
        ..5000 => 5000,
        least_ms => least_ms,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_id_equals_that_of_cman() {
        // ((('m'*2 + 'y')*2 + 'c')*2 + 'l')
        assert_eq!(cluster_id("mycl"), 1662);
        assert_eq!(cluster_id("my-cluster"), 40372);
        assert_eq!(cluster_id(""), 0);
    }

    #[test]
    fn the_last_node_has_quorum_with_the_default_qdisk_votes() {
        assert_eq!(qdisk_votes([1, 1, 1, 1, 1].into_iter()), 4);
        assert_eq!(qdisk_votes([1, 1].into_iter()), 1);
        assert_eq!(qdisk_votes([3, 1, 0].into_iter()), 3);
        assert_eq!(qdisk_votes([2].into_iter()), 1);
    }

    #[test]
    fn the_default_score_is_more_than_half() {
        assert_eq!([0, 1, 2, 3].map(min_score), [0, 1, 2, 2]);
    }
}

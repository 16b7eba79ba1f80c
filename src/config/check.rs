//! Checks that involve more than one key. They run when a TOML file is parsed or an image is built, and again when an
//! agent starts.
//!
//! An error gives the key path (list indices start at 1, in file order), the reason, and a suggested fix.

use core::fmt;

use super::console::ITERATIONS;
use super::device::{self, lun_of, same_lun};
use super::hook::{KindNames, Kinds};
use super::refusal::{CheckError, Report, bad_name, refuse};
use super::{
    Address, Cluster, Console, Node, TIMING, Timing, heuristic, is_unicast, mount, program, service, show, wwid,
};
use crate::base::limits::{DATA_DISKS_MAX, INTERFACE_BYTES_MAX, NODES_MAX};
use crate::base::mac;

/// The key in the project's example files. It is public, so it protects nothing.
pub const EXAMPLE_KEY: [u8; 32] = *b"lab-key-not-for-production-use!!";
/// The quorum disk's key in the example files.
pub const EXAMPLE_SIGNING_KEY: [u8; 32] = *b"lab-disk-key-not-for-production!";

/// Refuses the example keys. Not part of [`cluster`], because the embedded default has them.
pub fn secret_key(cluster: &Cluster) -> Result<(), CheckError> {
    let path = match &cluster.qdisk {
        _ if cluster.key == EXAMPLE_KEY => "cluster.key",
        Some(qdisk) if qdisk.signing_key == EXAMPLE_SIGNING_KEY => "qdisk.signing_key",
        _ => return Ok(()),
    };
    refuse!(
        "{path}";
        "this is the public secret of the example files";
        "write a secret of your own; generate one with: head -c 32 /dev/urandom | od -An -v -tx1 | tr -d ' \\n'"
    )
}

/// Checks a whole configuration, and returns the first mistake.
pub fn cluster(cluster: &Cluster) -> Result<(), CheckError> {
    let mut first = Ok(());
    all(cluster, &mut first);
    first
}

/// Reports every mistake of a configuration.
pub(super) fn all(cluster: &Cluster, report: &mut dyn Report) {
    head(cluster, report);
    nodes(cluster, report);
    disks(cluster, report);
    wwids(cluster, report);
    if report.trusts(&"node.votes") && report.trusts(&"qdisk.votes") {
        report.note(votes(cluster));
    }
    // The reader of a TOML file has checked all written numbers, and a default may derive from a refused key.
    if report.trusts(&"") {
        report.note(ranges(cluster));
    }
    if let Some(qdisk) = &cluster.qdisk {
        heuristic::check(qdisk, report);
    }
    if report.trusts(&"timing") {
        report.note(timing(&cluster.timing));
    }
    mount::check(cluster, report);
    service::check(cluster, report);
    hooks(cluster, report);
    console(&cluster.console, report);
}

fn hooks(cluster: &Cluster, report: &mut dyn Report) {
    for (at, hook) in (1..).zip(&cluster.hooks) {
        if hook.on == Kinds::NONE {
            report.note(refuse!("hook[{at}].on"; "the list is empty, so the program would never run"; "remove the \
                line for all events, or write some of {KindNames}"));
        }
        // Unknown event bits can only come from a blob.
        if hook.on.has_unknown() {
            report.note(refuse!("hook[{at}].on"; "the compiled configuration has events that this version does not \
                know"; "compile it with the version that the nodes run"));
        }
        report.note(program::check(&format_args!("hook[{at}].program"), &hook.command));
    }
}

/// The kernel's overflow id, reported for users and groups that are unmapped in this namespace.
const NOBODY: u32 = 65_534;

/// Checks password and group.
fn console(console: &Console, report: &mut dyn Report) {
    if let Some(group @ (NOBODY | u32::MAX)) = console.read_group {
        report.note(refuse!("console.read_group"; "{group} is the kernel's number for unknown groups"; "write the \
            number of an existing group (`getent group NAME`)"));
    }
    let Some(login) = &console.login else { return };
    let (given, least, most) = (login.password.iterations, ITERATIONS.start(), ITERATIONS.end());
    if !ITERATIONS.contains(&given) {
        report
            .note(refuse!("console.password"; "the hash has {given} iterations, not {least} to {most}"; "regenerate \
            it with `quorate config password`"));
    }
}

/// Checks every number against its key's declared range.
fn ranges(cluster: &Cluster) -> Result<(), CheckError> {
    let mut outcome = Ok(());
    // The error only ends the traversal early; the actual refusal is in `outcome`.
    let _ = show::visit(cluster, &mut |table, key, _, number| {
        let Some(number) = number else { return Ok(()) };
        outcome = match table.number {
            // Here the number of a node is its position, not its id.
            Some(at) if table.name == "node" => key.check(&format_args!("node[{at}].{}", key.name), number.into()),
            _ => key.check(&format_args!("{table}.{}", key.name), number.into()),
        };
        outcome.as_ref().map_err(|_| fmt::Error).copied()
    });
    outcome
}

fn head(cluster: &Cluster, report: &mut dyn Report) {
    if let Some(why) = bad_name(&cluster.name) {
        report.note(refuse!(
            "cluster.name";
            "{why}";
            "use letters, digits, '-', '_' and '.', as in the part of a GFS2 lock table before the colon"
        ));
    }
    if cluster.key == [0; 32] {
        report.note(refuse!(
            "cluster.key";
            "the cluster secret is all zeros";
            "write a secret of your own; generate one with: head -c 32 /dev/urandom | od -An -v -tx1 | tr -d ' \\n'"
        ));
    }
    if cluster.previous_key == Some(cluster.key) {
        report.note(refuse!(
            "cluster.previous_key";
            "it is the same as cluster.key";
            "write the previous cluster secret, or remove the line"
        ));
    }
    if cluster.previous_key == Some([0; 32]) {
        report.note(refuse!(
            "cluster.previous_key";
            "the cluster secret is all zeros";
            "write the previous cluster secret, or remove the line"
        ));
    }
    if cluster.wait_for_all && cluster.qdisk.is_some() {
        report.note(refuse!(
            "cluster.wait_for_all";
            "it has no effect with a [qdisk]: a cold start already needs the quorum disk or all nodes";
            "remove it"
        ));
    }
}

fn nodes(cluster: &Cluster, report: &mut dyn Report) {
    let nodes = &cluster.nodes;
    let Some(first) = nodes.first() else {
        return report.note(
            refuse!("node"; "there is no [[node]] section"; "add one for each machine, with id, name and addresses"),
        );
    };
    for (index, node) in nodes.iter().enumerate() {
        let (at, name) = (index + 1, &node.name);
        if let Some(why) = bad_name(name) {
            report.note(
                refuse!("node[{at}].name"; "{why}"; "write the host name, with letters, digits, '-', '_' and '.'"),
            );
        }
        node_addresses(at, node, report);
        node_interfaces(at, node, report);
        // If the first node is the odd one, a single refusal is enough.
        let previous = &nodes[index.saturating_sub(1)];
        if report.trusts(&"node[1].addresses")
            && (previous.addresses.is_empty() || same_networks(index, previous, first).is_ok())
        {
            report.note(same_networks(at, node, first));
        }
        if let Some(mac) = node.mac
            && (mac[0] & 1 != 0 || mac == [0; 6])
        {
            report.note(refuse!(
                "node[{at}].mac";
                "this is a multicast address or all zeros, which no network interface has";
                "write the interface's own MAC address, e.g. \"52:54:00:00:00:01\""
            ));
        }
        for (earlier, other) in nodes.iter().take(index).enumerate().map(|(i, n)| (i + 1, n)) {
            let id = node.id;
            if other.id == id && report.trusts(&format_args!("node[{earlier}].id")) {
                report.note(refuse!(
                    "node[{at}].id";
                    "node[{earlier}] already has the id {id}";
                    "write an id from 1 to {NODES_MAX} that no other node has or had"
                ));
            }
            if other.name == *name {
                report.note(refuse!(
                    "node[{at}].name";
                    "node[{earlier}] already has the name \"{name}\"";
                    "write the host name of this node"
                ));
            }
            if node.mac.is_some() && other.mac == node.mac {
                report.note(refuse!(
                    "node[{at}].mac";
                    "node[{earlier}] already has this MAC address";
                    "write the MAC address of this node's network interface: it tells the machine which node it is"
                ));
            }
            for (which, address) in node.addresses.iter().enumerate() {
                if other.addresses.iter().any(|theirs| same_socket(theirs, address)) {
                    let (which, Address { ip, port, .. }) = (which + 1, address);
                    report.note(refuse!(
                        "node[{at}].addresses[{which}]";
                        "node[{earlier}] already uses {ip} port {port}";
                        "write an IP address of this node, or another port"
                    ));
                }
            }
        }
    }
}

/// Checks a node's addresses against the first node's: networks are paired by position.
fn same_networks(at: usize, node: &Node, first: &Node) -> Result<(), CheckError> {
    let (have, want) = (node.addresses.len(), first.addresses.len());
    if have != want {
        return refuse!(
            "node[{at}].addresses";
            "this node and node[1] are on different numbers of networks: {have} and {want}";
            "write one IP address for each network, in the same order for all nodes"
        );
    }
    for (which, (Address { ip, .. }, Address { ip: other, .. })) in
        (1..).zip(node.addresses.iter().zip(&first.addresses))
    {
        if ip.is_ipv4() != other.is_ipv4() {
            return refuse!(
                "node[{at}].addresses[{which}]";
                "{ip} cannot reach {other} of node[1]: one is IPv4, the other IPv6";
                "use one address family on each network"
            );
        }
    }
    Ok(())
}

fn node_interfaces(at: usize, node: &Node, report: &mut dyn Report) {
    let (cards, addresses) = (node.interfaces.len(), node.addresses.len());
    if cards > 0 && cards != addresses && report.trusts(&format_args!("node[{at}].addresses")) {
        report.note(refuse!(
            "node[{at}].interfaces";
            "this list has {cards}, but addresses has {addresses}";
            "write one interface for each IP address, and \"\" where the system sets it"
        ));
    }
    for (which, card) in (1..).zip(&node.interfaces) {
        let is_name = card.len() <= INTERFACE_BYTES_MAX && bad_name(card).is_none();
        if !(card.is_empty() || is_name || mac::parse(card).is_some()) {
            report.note(refuse!(
                "node[{at}].interfaces[{which}]";
                "{card:?} is neither the name nor the MAC address of a network interface";
                "write one that `ip link` shows, e.g. \"eth1\""
            ));
        }
    }
}

fn node_addresses(at: usize, node: &Node, report: &mut dyn Report) {
    if node.addresses.is_empty() {
        report.note(refuse!(
            "node[{at}].addresses";
            "the node has no IP address";
            "write one for each network, e.g. addresses = [\"10.0.0.{at}\"]"
        ));
    }
    for (index, address) in node.addresses.iter().enumerate() {
        let (which, Address { ip, port, prefix }) = (index + 1, address);
        let bits = if ip.is_ipv4() { 32 } else { 128 };
        if !is_unicast(*ip) {
            report.note(refuse!(
                "node[{at}].addresses[{which}]";
                "{ip} is not a unicast address";
                "write the IP address of this node's network interface"
            ));
        }
        if *port == 0 || *port == u16::MAX {
            report.note(refuse!(
                "node[{at}].addresses[{which}]";
                "{port} is not a UDP port with another one after it, which POSIX locks use";
                "write a port from 1 to 65534, or none for that of cluster.port"
            ));
        }
        if *prefix == 0 || *prefix > bits {
            report.note(refuse!(
                "node[{at}].addresses[{which}]";
                "/{prefix} is not a prefix length for {ip}";
                "write one from 1 to {bits}"
            ));
        }
        if node.addresses.iter().take(index).any(|earlier| same_socket(earlier, address)) {
            report.note(refuse!(
                "node[{at}].addresses[{which}]";
                "{ip} port {port} is listed twice";
                "remove one, or write the IP address on the second network"
            ));
        }
    }
}

fn same_socket(a: &Address, b: &Address) -> bool {
    a.ip == b.ip && a.port == b.port
}

/// Checks devices and labels.
fn disks(cluster: &Cluster, report: &mut dyn Report) {
    if cluster.data.is_empty() {
        report.note(refuse!(
            "data";
            "there is no [[data]] section, so an evicted node could not be fenced from anything";
            "add one with the device of the shared storage, e.g. device = \"lun:0\""
        ));
    }
    if let Some(qdisk) = &cluster.qdisk {
        let key = qdisk.signing_key;
        if [[0; 32], EXAMPLE_KEY, cluster.key].contains(&key) || cluster.previous_key == Some(key) {
            report.note(refuse!(
                "qdisk.signing_key";
                "the signing key is all zeros, public, or the same as a secret in [cluster]";
                "write a separate signing key; generate one with: head -c 32 /dev/urandom | od -An -v -tx1 | tr -d ' \
                 \\n'"
            ));
        }
        report.note(device::check(&"qdisk.device", &qdisk.device));
        if let Some(label) = qdisk.device.strip_prefix("label:")
            && label != qdisk.label
            && report.trusts(&"qdisk.label")
        {
            let wanted = &qdisk.label;
            report.note(refuse!(
                "qdisk.device";
                "it searches for the label {label:?}, but qdisk.label is {wanted:?}";
                "write \"label:{wanted}\", or name the device by its path or LUN"
            ));
        }
        if qdisk.label.is_empty() || !qdisk.label.bytes().all(|b| b.is_ascii_graphic()) {
            report.note(refuse!(
                "qdisk.label";
                "the label is empty, or contains a space or a non-ASCII character";
                "write the label that was given to `quorate qdisk format`, e.g. \"myqdisk\""
            ));
        }
    }
    report.note(disk_ids(cluster));
    for (index, disk) in cluster.data.iter().enumerate() {
        let (at, path) = (index + 1, &disk.device);
        report.note(device::check(&format_args!("data[{at}].device"), path));
        if path.starts_with("label:") {
            report.note(refuse!(
                "data[{at}].device";
                "only a quorum disk can be found by its label";
                "write the path or the LUN, e.g. \"lun:0\""
            ));
        }
        if let Some(qdisk) = cluster.qdisk.as_ref().filter(|qdisk| same_lun(&qdisk.device, path)) {
            report.note(shared_lun(at, path, &qdisk.device));
        }
        for (earlier, other) in cluster.data.iter().take(index).enumerate().map(|(i, d)| (i + 1, d)) {
            if other.device == *path {
                report.note(refuse!(
                    "data[{at}].device";
                    "{path} is already data[{earlier}]";
                    "remove one of the two [[data]] sections"
                ));
            }
            if same_lun(&other.device, path) {
                report.note(refuse!(
                    "data[{at}].device";
                    "data[{earlier}] is on the same LUN, and a reservation covers the whole LUN";
                    "keep one [[data]] section for each LUN"
                ));
            }
        }
    }
}

fn wwids(cluster: &Cluster, report: &mut dyn Report) {
    for (at, disk) in (1..).zip(&cluster.data) {
        if disk.wwid.is_some() && disk.device.starts_with("wwid:") {
            report.note(refuse!("data[{at}].wwid"; "the name of the device has the WWID already"; "remove it"));
        }
        let Some(recorded) = disk.recorded_wwid() else { continue };
        report.note(wwid::check(&format_args!("data[{at}].wwid"), recorded));
        let mut others = (1..).zip(&cluster.data).filter(|(other, _)| *other != at);
        if let Some((other, _)) = others.find(|(_, other)| other.unique_wwid() == Some(recorded)) {
            report.note(refuse!("data[{at}].wwid"; "data[{other}] is the same disk"; "list each disk once"));
        }
    }
    let qdisk = cluster.qdisk.as_ref().and_then(|qdisk| wwid::in_name(&qdisk.device));
    for given_up in cluster.given_up_wwids() {
        report.note(wwid::check(&"cluster.given_up", given_up));
        if cluster.data.iter().filter_map(|disk| disk.unique_wwid()).chain(qdisk).any(|used| used == given_up) {
            report.note(refuse!(
                "cluster.given_up";
                "{given_up} was given up, and may hold outdated data";
                "wipe it on a machine outside the cluster, and delete it from this list"
            ));
        }
    }
}

/// Checks that the ids of the data disks ascend. All coordinators have to begin a fence on the same disk.
fn disk_ids(cluster: &Cluster) -> Result<(), CheckError> {
    let mut before = 0;
    for (at, id) in (1..).zip(cluster.disks().map(|(index, _)| index + 1)) {
        if id <= before || id > DATA_DISKS_MAX {
            return refuse!(
                "data[{at}].id";
                "it is {id}, but must be above {before}, the id of the previous section, and at most {DATA_DISKS_MAX}";
                "write an id that is free, and order the [[data]] sections by their ids"
            );
        }
        if at == 1 && id != 1 && cluster.shares_lun() {
            return refuse!("data[1].id"; "the disk on the quorum disk's LUN must have id 1"; "remove this line");
        }
        before = id;
    }
    Ok(())
}

/// Checks a data disk on the quorum disk's LUN: both must be partitions, and it must be the first data disk.
fn shared_lun(at: usize, path: &str, qdisk: &str) -> Result<(), CheckError> {
    if qdisk == path {
        return refuse!(
            "data[{at}].device";
            "{path} is also the quorum disk, and a file system would overwrite it";
            "use another disk, or one partition for each, e.g. qdisk.device = \"lun:0-part1\" and here \"lun:0-part2\""
        );
    }
    if !(lun_of(qdisk).1 && lun_of(path).1) {
        return refuse!(
            "data[{at}].device";
            "{path} and the quorum disk {qdisk} overlap: one is a partition of the other";
            "use one partition for each, e.g. qdisk.device = \"lun:0-part1\" and here \"lun:0-part2\""
        );
    }
    if at != 1 {
        return refuse!(
            "data[{at}].device";
            "it is on the quorum disk's LUN, which only the first data disk may be";
            "move this [[data]] section before the others"
        );
    }
    Ok(())
}

/// Checks the votes: some set of nodes must be able to win a partition, and the quorum disk must neither decide alone
/// nor overrule all nodes.
fn votes(cluster: &Cluster) -> Result<(), CheckError> {
    let sum = cluster.node_votes();
    if sum == 0 {
        return refuse!(
            "node";
            "no node has a vote, so there would never be a quorum";
            "write votes = 1 for the nodes that may decide, or remove votes = 0"
        );
    }
    if cluster.expected_votes() > u32::from(u16::MAX) {
        let expected = cluster.expected_votes();
        return refuse!(
            "node";
            "the sum of all votes is {expected}, above 65535";
            "write smaller votes: only their ratio matters"
        );
    }
    let Some(qdisk) = &cluster.qdisk else { return Ok(()) };
    let (q, quorum, most) = (u32::from(qdisk.votes), cluster.quorum(), sum.saturating_sub(1));
    if most == 0 {
        return refuse!(
            "qdisk.votes";
            "the nodes have only one vote in total, so a quorum disk decides nothing";
            "write votes = 2 in [[node]] to keep the disk while the cluster has one node; or remove [qdisk]"
        );
    }
    if q >= quorum {
        return refuse!(
            "qdisk.votes";
            "{q} votes are a quorum ({quorum}) without any node";
            "write at most {most}, one less than the nodes have together, or remove the line for the default"
        );
    }
    if sum < quorum {
        return refuse!(
            "qdisk.votes";
            "with {q} votes the quorum is {quorum}, and all nodes together have {sum}: they would stop when the \
             quorum disk fails";
            "write at most {most}, or remove the line for the default"
        );
    }
    Ok(())
}

fn timing(timing: &Timing) -> Result<(), CheckError> {
    let tolerated_ms = timing.tolerated_pause_ms();
    if timing.max_learned_pause_ms.is_some_and(|ms| u64::from(ms) <= tolerated_ms) {
        return refuse!(
            "timing.max_learned_pause_ms";
            "a pause of {tolerated_ms} ms is always tolerated";
            "write more, or lower max_pause_ms"
        );
    }
    let Err(TimingFault { key, is, limit, limit_ms, effect }) = timing.check() else { return Ok(()) };
    let write = if is == "above" { "less" } else { "more" };
    refuse!("timing.{key}"; "it is {is} {limit} = {limit_ms}, so {effect}"; "write {limit_ms} or {write}")
}

/// A timing value that conflicts with the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimingFault {
    /// The key in `[timing]`.
    pub key: &'static str,
    /// `above` or `below` the limit.
    pub is: &'static str,
    /// The limit as a formula.
    pub limit: &'static str,
    /// The limit in milliseconds.
    pub limit_ms: u64,
    /// The consequence.
    pub effect: &'static str,
}

impl Timing {
    /// For how long a member may block the others. They need time to notice that their own writes hang too.
    pub fn max_blocking_ms(&self) -> u32 {
        self.max_disk_stall_ms.max(2 * self.io_timeout_ms)
    }

    /// For at least this long after a disk fault, a write that was given up may still arrive. A wish for a quick
    /// failover must not shorten that.
    pub fn min_taint_ms(&self) -> u64 {
        self.max_disk_stall_ms.max(6 * self.io_timeout_ms).into()
    }

    /// Checks the constraints between the timing values. The range of each is in the list of keys.
    ///
    /// Safety does not depend on these times: a late node is stopped by its promise and by the disk. They decide how
    /// soon a failure is acted upon, and keep a short delay from evicting or resetting a node. At the defaults:
    ///
    /// ```text
    /// T+0      A node sends its last heartbeat.
    /// T+2100   Half the suspect time: the other nodes doubt their own network, and run their heuristics. That has to
    ///          come before the loss, hence heartbeat <= max_pause / 4.
    /// T+3250   silence_ms: they have lost it, and their next write to the quorum disk says so.
    /// T+4200   suspect_ms = max_pause + 6 * heartbeat: they have lost it even if it still sends, but does not hear
    ///          them.
    /// T+4700   One disk_interval later every partition's flags on the quorum disk are newer than the failure, and the
    ///          weaker one yields. Hence disk_interval <= suspect.
    /// T+5000   join_wait: a starting cluster has heard every node that is up (T+4200) and read its slot (T+4700)
    ///          before it continues without the others. Hence join_wait >= suspect + disk_interval.
    /// T+5000   io_timeout: a disk command is given up. Hence io_timeout >= 2 * disk_interval, or a short delay of the
    ///          disk would count as its loss. A path that hangs for 3 s is not a loss either.
    /// T+5200   Two more disk_intervals: an evicted node has read the disk twice again and knows whether to reset
    ///          itself.
    /// T+10000  fence_timeout: one command can be given up and repeated before the coordinator reports `cannot fence`.
    ///          Hence fence_timeout >= 2 * io_timeout.
    /// ```
    ///
    /// The echo of a node that is paused for 3000 ms is missing for up to six heartbeats longer, hence
    /// [`Timing::echo_lag_ms`]. That time begins when the last heartbeat that it echoed was sent, and ends when it
    /// echoes a newer one:
    ///
    /// ```text
    /// -400     We send the last heartbeat that the node receives in time.
    /// -200     The node echoes it.
    /// 0        The node is paused just before it sends its next heartbeat.
    /// 3000     It continues and sends that one, with an old echo.
    /// 3200     It sends the next one. Our first heartbeat since it continued arrives just too late for it.
    /// 3400     It echoes that one, after 3800 ms of silence.
    /// 4000     Upper bound if this process was paused before: one heartbeat of that counts (`Peers::discount_stall`).
    /// 4200     One more heartbeat for the network and for event loops that wake late.
    /// ```
    pub const fn check(&self) -> Result<(), TimingFault> {
        let suspect_ms = self.suspect_ms();
        let (disk, io) = (self.disk_interval_ms as u64, self.io_timeout_ms as u64);
        let (key, is, limit, limit_ms, effect) = if self.heartbeat_ms > self.max_pause_ms / 4 {
            let effect = "a few lost packets would evict a node";
            ("heartbeat_ms", "above", "max_pause_ms / 4", self.tolerated_pause_ms() / 4, effect)
        } else if disk > suspect_ms {
            let effect = "after a split the quorum disk would still show the state before it";
            ("disk_interval_ms", "above", "max_pause_ms + 6 * heartbeat_ms", suspect_ms, effect)
        } else if io < 2 * disk {
            let effect = "a short delay of the disk would count as its loss";
            ("io_timeout_ms", "below", "2 * disk_interval_ms", 2 * disk, effect)
        } else if (self.fence_timeout_ms as u64) < 2 * io {
            let effect = "one lost command would make a healthy coordinator yield";
            ("fence_timeout_ms", "below", "2 * io_timeout_ms", 2 * io, effect)
        } else if (self.join_wait_ms as u64) < suspect_ms + disk {
            let effect = "a starting cluster would continue without nodes that are up";
            ("join_wait_ms", "below", "max_pause_ms + 6 * heartbeat_ms + disk_interval_ms", suspect_ms + disk, effect)
        } else {
            return Ok(());
        };
        Err(TimingFault { key, is, limit, limit_ms, effect })
    }
}

const _: () = assert!(TIMING.check().is_ok());
// The core has one bit of a u64 for each disk and each node.
const _: () = assert!(DATA_DISKS_MAX == 64 && NODES_MAX == 64);

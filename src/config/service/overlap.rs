//! Refuses resources that overlap. The cluster gives each service one owner, so a resource that two services shared
//! could be active on two nodes. Only names are compared here.

use core::fmt::Display;

use super::{Kind, Required, Service};
use crate::config::device::{is_in_group, overlap};
use crate::config::mount::is_below;
use crate::config::refusal::{CheckError, refuse};
use crate::config::{Cluster, Probe};

/// Checks a resource against the disks, mounts and addresses that nodes use whether or not they own the service.
pub(super) fn with_cluster(path: &dyn Display, kind: &Kind, cluster: &Cluster) -> Result<(), CheckError> {
    let qdisk = cluster.qdisk.iter().map(|qdisk| &qdisk.device);
    let mut shared = qdisk.chain(cluster.mounts.iter().map(|mount| &mount.device));
    match kind {
        Kind::Lvm(group) => {
            let data = cluster.data.iter().map(|disk| &disk.device);
            if let Some(device) = shared.chain(data).find(|device| is_in_group(device, group)) {
                return refuse!(
                    "{path}.group";
                    "the group would be active on one node, and every node needs {device}";
                    "give the service a volume group of its own"
                );
            }
        }
        Kind::Mount { device, directory, .. } => {
            if let Some(other) = shared.find(|other| overlap(device, other)) {
                return refuse!(
                    "{path}.device";
                    "every node uses {other}, as quorum disk or [[mount]]";
                    "give the service a disk, partition or volume of its own"
                );
            }
            if let Some(other) = cluster
                .mounts
                .iter()
                .map(|mount| &mount.directory)
                .find(|other| other.starts_with('/') && nest(directory, other))
            {
                return refuse!(
                    "{path}.directory";
                    "it overlaps {other}, which every node mounts";
                    "write a directory that is neither above nor below it"
                );
            }
        }
        Kind::Address { address, .. } => {
            if let Some(node) = cluster.nodes.iter().find(|node| node.addresses.iter().any(|own| own.ip == *address)) {
                let name = &node.name;
                return refuse!(
                    "{path}.address";
                    "{address} is the IP address of node {name}";
                    "write an IP address that no machine has"
                );
            }
            let mut heuristics = cluster.qdisk.iter().flat_map(|qdisk| &qdisk.heuristics);
            if heuristics.any(|heuristic| match heuristic.probe {
                Probe::Ping(ip) => ip == *address,
                Probe::Tcp(target) => target.ip() == *address,
                _ => false,
            }) {
                return refuse!(
                    "{path}.address";
                    "{address} is the machine that a [[qdisk.heuristic]] tests";
                    "write an IP address that no machine has"
                );
            }
        }
        _ => {}
    }
    Ok(())
}

/// Checks a resource against those that its service starts before it.
pub(super) fn within_service(path: &dyn Display, kind: &Kind, earlier: &[Kind]) -> Result<(), CheckError> {
    for (at, other) in (1..).zip(earlier) {
        if let Some(key) = same(kind, other) {
            return refuse!(
                "{path}.{key}";
                "resource[{at}] of this service already uses this {key}";
                "remove one of the two"
            );
        }
        if matches!(kind, Kind::Requires(_)) && !matches!(other, Kind::Requires(_)) {
            return refuse!(
                "{path}";
                "resource[{at}] would start without what the service requires";
                "move this [[service.resource]] before the other one"
            );
        }
        if let Some(inner) = contains(kind, other) {
            return refuse!(
                "{path}";
                "it contains {inner}, which resource[{at}] mounts before it";
                "move this [[service.resource]] before the other one"
            );
        }
    }
    Ok(())
}

/// Checks the resources of the service at position `at` against another service.
pub(super) fn between_services(at: usize, kinds: &[Kind], other: &Service) -> Result<(), CheckError> {
    let name = &other.name;
    for ref theirs in other.kinds() {
        for (number, ours) in (1..).zip(kinds) {
            if let Some(key) = same(ours, theirs) {
                return refuse!(
                    "service[{at}].resource[{number}].{key}";
                    "service {name} already uses this {key}, so it could be active on two nodes";
                    "give each service its own, or merge the two services"
                );
            }
            if let Some(inner) = contains(ours, theirs).or_else(|| contains(theirs, ours)) {
                return refuse!(
                    "service[{at}].resource[{number}]";
                    "{inner} would depend both on this service and on service {name}, which move separately";
                    "give each service its own volume group and directories, or merge the two services"
                );
            }
        }
    }
    Ok(())
}

fn nest(one: &str, other: &str) -> bool {
    one == other || is_below(one, other) || is_below(other, one)
}

/// The key in which both resources name the same thing.
fn same(one: &Kind, other: &Kind) -> Option<&'static str> {
    match (one, other) {
        (Kind::Lvm(a), Kind::Lvm(b)) if a == b => Some("group"),
        (Kind::Mount { device: a, .. }, Kind::Mount { device: b, .. }) if overlap(a, b) => Some("device"),
        (Kind::Mount { directory: a, .. }, Kind::Mount { directory: b, .. }) if a == b => Some("directory"),
        (Kind::Address { address: a, .. }, Kind::Address { address: b, .. }) if a == b => Some("address"),
        // Any number of services may require the same thing, but none may start and stop it.
        (Kind::Requires(required), own) | (own, Kind::Requires(required)) => match (required, own) {
            (Required::Unit(a), Kind::Unit(b)) if a == b => Some("unit"),
            (Required::Mount { directory: a, .. }, Kind::Mount { directory: b, .. }) if a == b || is_below(a, b) => {
                Some("directory")
            }
            _ => None,
        },
        (Kind::Agent { name: a, .. }, Kind::Agent { name: b, .. }) if a == b && !a.is_empty() => Some("name"),
        // The order of parameters means nothing, and none is listed twice.
        (Kind::Agent { agent: a, parameters: ours, .. }, Kind::Agent { agent: b, parameters: theirs, .. }) => {
            let is_theirs = |pair| theirs.split('\0').any(|other| other == pair);
            (a == b && ours.len() == theirs.len() && ours.split('\0').all(is_theirs)).then_some("agent")
        }
        _ => (one == other).then_some(one.as_str()),
    }
}

/// The device or directory of `inner`, if it lies within `outer`.
fn contains<'a>(outer: &Kind, inner: &'a Kind) -> Option<&'a str> {
    let Kind::Mount { device, directory, .. } = inner else { return None };
    match outer {
        Kind::Lvm(group) if is_in_group(device, group) => Some(device),
        Kind::Mount { directory: above, .. } if is_below(directory, above) => Some(directory),
        _ => None,
    }
}

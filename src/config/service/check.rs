//! Checks each service and each resource by itself. [`super::overlap`] checks them against each other.

use core::fmt::Display;

use heapless::Vec;

use super::{CheckCommand, Kind, Required, Resource, Service, overlap};
use crate::base::limits::{ALL_RESOURCES_MAX, RESOURCES_MAX};
use crate::config::program::{self, printable};
use crate::config::refusal::{CheckError, Report, bad_name, refuse};
use crate::config::{Cluster, device, is_unicast, mount};

/// The types of systemd units that can be started and stopped.
const UNIT_TYPES: [&str; 6] = ["service", "socket", "target", "timer", "path", "mount"];

/// Checks all services.
pub(in crate::config) fn check(cluster: &Cluster, report: &mut dyn Report) {
    let count: usize = cluster.services.iter().map(|service| service.kinds().count()).sum();
    if count > ALL_RESOURCES_MAX {
        return report.note(refuse!(
            "service";
            "the services have {count} resources, and at most {ALL_RESOURCES_MAX} are allowed in all";
            "combine some in a script, or split the cluster"
        ));
    }
    for (at, service) in (1..).zip(cluster.services.iter()) {
        report.note(name(at, &service, cluster));
        if report.trusts(&"node.id") {
            placement(at, &service, cluster, report);
        }
        if service.resources.is_empty() && report.trusts(&format_args!("service[{at}].resource")) {
            report.note(refuse!("service[{at}]"; "the service has no resource"; "add a [[service.resource]] below it"));
        }
        if report.trusts(&"data") {
            report.note(disks(at, &service, cluster));
        }
        // Each resource meets all others, and decoding it for each of them would hold up the agent's loop.
        let mut kinds: Vec<Kind, RESOURCES_MAX> = Vec::new();
        for (index, whole) in service.resources.iter().enumerate() {
            let (path, kind) = (format_args!("service[{at}].resource[{}]", index + 1), &whole.kind);
            report.note(options(&path, &whole));
            report.note(optional(&path, &whole, index, &service));
            report.note(check_command(&path, &whole));
            report.note(overlap::with_cluster(&path, kind, cluster));
            let outcome = resource(&path, kind, cluster, report);
            report.note(outcome);
            report.note(overlap::within_service(&path, kind, &kinds));
            // Cannot fail, because no service has more resources than that.
            let _ = kinds.push(whole.kind);
        }
        for other in cluster.services.iter().take(at - 1) {
            report.note(overlap::between_services(at, &kinds, &other));
        }
    }
}

/// Refuses the keys that mean nothing for this kind of resource.
fn options(path: &dyn Display, resource: &Resource) -> Result<(), CheckError> {
    let Resource { kind, trust_stop, exclusive, monitor_link, .. } = resource;
    let is_script = matches!(kind, Kind::Agent { .. } | Kind::Program(_));
    if *trust_stop && !is_script {
        refuse!("{path}.trust_stop"; "only an agent or a program has a stop action that could be trusted"; "remove it")
    } else if exclusive.is_some() && !is_script && !matches!(kind, Kind::Unit(_)) {
        refuse!("{path}.exclusive"; "only an agent, a program or a unit has this choice"; "remove it")
    } else if monitor_link.is_some() && !matches!(kind, Kind::Address { .. }) {
        refuse!("{path}.monitor_link"; "only a floating IP has a link"; "remove it")
    } else {
        Ok(())
    }
}

/// An optional resource restarts alone, so nothing that the service needs may be started on top of it.
fn optional(path: &dyn Display, resource: &Resource, index: usize, service: &Service) -> Result<(), CheckError> {
    if !resource.optional {
        return Ok(());
    }
    if !matches!(resource.kind, Kind::Agent { .. } | Kind::Program(_) | Kind::Unit(_)) {
        return refuse!("{path}.optional"; "only an agent, a program or a unit can be optional"; "remove it");
    }
    if resource.is_exclusive() {
        return refuse!(
            "{path}.optional";
            "this resource is exclusive, so a second copy of it must stop the service";
            "remove it, or write exclusive = false if a second copy damages no data"
        );
    }
    let mut later = (1..).zip(service.resources.iter()).skip(index + 1);
    if let Some((needed, _)) = later.find(|(_, other)| !other.optional) {
        return refuse!(
            "{path}.optional";
            "the service needs resource {needed}, which is listed after this one";
            "list the optional resources last"
        );
    }
    if index == 0 {
        return refuse!(
            "{path}.optional";
            "all resources of the service are optional, so it could never fail";
            "remove it from the resource that the service needs"
        );
    }
    Ok(())
}

fn check_command(path: &dyn Display, resource: &Resource) -> Result<(), CheckError> {
    let Some(CheckCommand(argv)) = &resource.check else { return Ok(()) };
    if !matches!(resource.kind, Kind::Agent { .. } | Kind::Program(_) | Kind::Unit(_)) {
        return refuse!("{path}.check"; "only an agent, a program or a unit can have a check"; "move it to the daemon");
    }
    if !argv.starts_with('/') {
        return refuse!(
            "{path}.check";
            "the list must begin with the absolute path of a program";
            "write it like [\"/usr/bin/pg_isready\", \"--quiet\"]"
        );
    }
    program::check(&format_args!("{path}.check"), argv)
}

/// Rule S6, as far as names tell. The probe and the start of a resource look at the devices themselves.
fn disks(at: usize, service: &Service, cluster: &Cluster) -> Result<(), CheckError> {
    let Some(disks) = service.disks else { return Ok(()) };
    if disks.last() >= Some(cluster.data.len()) {
        return refuse!("service[{at}].disks"; "there is no such disk"; "write the device of a [[data]]");
    }
    let is_mounted = |disk: &str| {
        service.kinds().any(|kind| matches!(&kind, Kind::Mount { device, .. } if device::overlap(device, disk)))
    };
    let mut others = cluster.data.iter().enumerate().filter(|(index, _)| !disks.contains(*index));
    match others.find_map(|(_, disk)| is_mounted(&disk.device).then_some(&disk.device)) {
        Some(disk) => refuse!("service[{at}].disks"; "the service mounts {disk}, which is not listed"; "add it"),
        None => Ok(()),
    }
}

/// True if it consists of letters, digits and `others`, and no tool can take it for an option or a relative path.
fn is_word(word: &str, others: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
        && word.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

/// Splits a list at its NULs.
fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split('\0').filter(|_| !list.is_empty())
}

fn name(at: usize, service: &Service, cluster: &Cluster) -> Result<(), CheckError> {
    let name = &service.name;
    if !is_word(name, "-_.") {
        return refuse!(
            "service[{at}].name";
            "{name:?} is not a valid name";
            "use letters, digits, '-', '_' and '.', and begin with a letter or a digit"
        );
    }
    match (1..at).zip(cluster.services.iter()).find(|(_, other)| other.id() == service.id()) {
        Some((earlier, other)) if other.name == *name => {
            refuse!("service[{at}].name"; "service[{earlier}] already has the name {name:?}"; "write another name")
        }
        Some((_, Service { name: other, .. })) => {
            refuse!(
                "service[{at}].name";
                "{name:?} and {other:?} happen to have the same checksum, by which nodes identify a service";
                "change a letter in the name of the newer service"
            )
        }
        None => Ok(()),
    }
}

fn placement(at: usize, service: &Service, cluster: &Cluster, report: &mut dyn Report) {
    for (index, id) in service.nodes.iter().enumerate() {
        let Some(name) = cluster.node(*id).map(|node| &node.name) else {
            return report
                .note(refuse!("service[{at}].nodes"; "there is no node {id}"; "write the name of a [[node]]"));
        };
        if service.nodes[..index].contains(id) {
            report.note(refuse!("service[{at}].nodes"; "{name} is listed twice"; "remove one"));
        }
    }
    if service.failback && service.nodes.is_empty() && report.trusts(&format_args!("service[{at}].nodes")) {
        report.note(refuse!("service[{at}].failback"; "it has no effect without preferred nodes"; "remove it, or add \
            nodes = [\"...\"] with the preferred node first"));
    }
    let count = cluster.services.iter().count();
    for (key, others) in [("apart_from", service.apart_from), ("prefer_apart_from", service.prefer_apart_from)] {
        if others.iter().any(|index| index + 1 == at || index >= count) {
            report.note(
                refuse!("service[{at}].{key}"; "it can only name other services"; "remove the service's own name"),
            );
        }
    }
}

fn mount_type(path: &dyn Display, file_system: &str) -> Result<(), CheckError> {
    if !file_system.is_empty() && (!is_word(file_system, "-_.") || file_system == "auto") {
        return refuse!(
            "{path}.type";
            "{file_system:?} is not a type of file system";
            "write one such as \"ext4\", or remove the line to have it detected"
        );
    }
    Ok(())
}

/// Mistakes that do not end the check of the resource go to `report`.
fn resource(key_path: &dyn Display, kind: &Kind, cluster: &Cluster, report: &mut dyn Report) -> Result<(), CheckError> {
    match kind {
        Kind::Lvm(group) if !is_word(group, "-_.+") => {
            refuse!(
                "{key_path}.group";
                "{group:?} is not the name of a volume group";
                "write a name that `vgs` shows, without /dev and without a volume"
            )
        }
        Kind::Mount { device, directory, file_system, options, remove } => {
            report.note(mount::disk(key_path, device, report.trusts(&"data"), cluster));
            if device.starts_with('-') || !mount::is_plain(device.trim_prefix('/')) {
                report.note(
                    refuse!("{key_path}.device"; "{device:?} is not a path in its shortest form"; "write it like \
                    \"/dev/my-vg1/www\""),
                );
            }
            report.note(mount::directory(key_path, directory));
            report.note(mount::common_options(key_path, options));
            report.note(mount_type(key_path, file_system));
            match items(remove).find(|path| !printable(path) || !mount::is_plain(path)) {
                Some(path) => {
                    refuse!(
                        "{key_path}.remove";
                        "{path:?} is not a path below {directory}";
                        "write it like \"main/postmaster.pid\": in ASCII, without \".\", \"..\" or a slash at either \
                         end"
                    )
                }
                None => Ok(()),
            }
        }
        Kind::Address { address, .. } if !is_unicast(*address) || address.to_canonical() != *address => {
            refuse!(
                "{key_path}.address";
                "{address} cannot be given to a network interface";
                "write a free unicast IP address in the client network"
            )
        }
        Kind::Address { address, prefix, interface } => {
            let bits = if address.is_ipv4() { 32 } else { 128 };
            if !(1..=bits).contains(prefix) {
                return refuse!(
                    "{key_path}.address";
                    "/{prefix} is not a prefix length for {address}";
                    "write one from 1 to {bits}"
                );
            }
            match interface {
                Some(name) if !is_word(name, "-_.") => {
                    refuse!(
                        "{key_path}.interface";
                        "{name:?} is not the name of a network interface";
                        "write a name that `ip link` shows, e.g. \"eth0\""
                    )
                }
                _ => Ok(()),
            }
        }
        Kind::Requires(Required::Mount { directory, file_system }) => {
            report.note(mount::directory(key_path, directory));
            mount_type(key_path, file_system)
        }
        Kind::Unit(name) | Kind::Requires(Required::Unit(name)) => unit(key_path, name),
        Kind::Agent { name, .. } if !name.is_empty() && !is_word(name, "-_.") => {
            refuse!("{key_path}.name"; "{name:?} is not a valid name"; "use letters, digits, '-', '_' and '.'")
        }
        Kind::Agent { agent: name, parameters, .. } => agent(key_path, name, parameters),
        Kind::Program(argv) => program::check(&format_args!("{key_path}.program"), argv),
        Kind::Lvm(_) | Kind::Port(_) => Ok(()),
    }
}

fn unit(path: &dyn Display, name: &str) -> Result<(), CheckError> {
    let (stem, suffix) = name.rsplit_once('.').unwrap_or_default();
    if !is_word(stem, "-_.:@\\") || stem.ends_with('@') || !UNIT_TYPES.contains(&suffix) {
        return refuse!(
            "{path}.unit";
            "{name:?} is not the full name of a unit that can be started";
            "write it as `systemctl list-units` shows it, e.g. \"apache2.service\""
        );
    }
    if matches!(stem, "quorate" | "quorate-active" | "quorate-services") {
        return refuse!("{path}.unit"; "{name} must run on every node"; "write the unit of the application");
    }
    Ok(())
}

fn agent(path: &dyn Display, name: &str, parameters: &str) -> Result<(), CheckError> {
    if !name.split_once(':').is_some_and(|(provider, kind)| is_word(provider, "-_.") && is_word(kind, "-_.")) {
        return refuse!(
            "{path}.agent";
            "{name:?} is not the name of a resource agent";
            "write provider:type, e.g. \"heartbeat:apache\" for /usr/lib/ocf/resource.d/heartbeat/apache"
        );
    }
    let names = || items(parameters).map(|pair| pair.split_once('=').filter(|_| printable(pair)).unwrap_or_default().0);
    for (at, name) in (1..).zip(names()) {
        // The value is not quoted, since it may be a password.
        if bad_name(name).is_some() {
            return refuse!(
                "{path}.parameters[{at}]";
                "this is not name=value in printable ASCII";
                "write it like \"port=80\", without spaces around the ="
            );
        }
        if names().take(at - 1).any(|earlier| earlier == name) {
            return refuse!("{path}.parameters[{at}]"; "{name} is listed twice"; "remove one");
        }
    }
    Ok(())
}

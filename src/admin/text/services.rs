//! The services in `quorate config check`: a summary of each, and warnings about valid settings that are probably
//! mistakes.

use crate::base::nearest::nearest;
use crate::config::service::{Kind, Resource, Service, in_network};
use crate::config::{Cluster, Format, device};
use crate::resource::ocf;

/// The resources of a service and its nodes, in one sentence.
pub(crate) fn summary(service: &Service, cluster: &Cluster) -> String {
    let kinds: Vec<&str> = service.kinds().map(|kind| kind.as_str()).collect();
    let nodes: Vec<&str> = service.nodes.iter().filter_map(|id| Some(cluster.node(*id)?.name.as_str())).collect();
    let nodes = if nodes.is_empty() { "any node".into() } else { nodes.join(", else ") };
    format!("Service {}: {}; on {nodes}", service.name, kinds.join(", "))
}

/// The lines that the new resources need in /etc/quorate/allowed, each after a line break.
pub(crate) fn approvals(running: &Cluster, next: &Cluster) -> String {
    let mut lines = String::new();
    for service in next.services.iter() {
        let is_new = |kind: &Kind| !running.services.has_approved(kind);
        for kind in service.to_approve().filter(is_new) {
            lines.extend(kind.approval().map(|name| format!("\n    {} {name}", kind.as_str())));
        }
    }
    lines
}

/// The warnings about a service.
pub fn warnings(service: &Service, cluster: &Cluster) -> Vec<String> {
    let mut found = Vec::new();
    let mut warn = |what: std::fmt::Arguments<'_>| found.push(format!("Service {}: {what}.", service.name));
    if service.nodes.len() == 1 {
        warn(format_args!("`nodes` has one node, so it cannot fail over; add the others after it"));
    }
    let io_timeout_ms = cluster.timing.io_timeout_ms;
    for (at, Resource { ref kind, check_timeout_ms, .. }) in (1..).zip(service.resources.iter()) {
        if matches!(kind, Kind::Lvm(_) | Kind::Mount { .. }) && check_timeout_ms <= io_timeout_ms {
            warn(format_args!(
                "a slow disk would fail the check of resource[{at}]; raise check_timeout_ms above \
                 timing.io_timeout_ms = {io_timeout_ms}"
            ));
        }
        if let Kind::Agent { agent, .. } = kind
            && let Some(doubt) = unknown_agent(agent)
        {
            warn(format_args!("{doubt}"));
        }
        match kind {
            Kind::Mount { device, .. } => {
                // Under /dev/mapper a name with a dash need not be a logical volume.
                if let Some((group, _)) = device::volume(device).filter(|_| !device.starts_with("/dev/mapper/"))
                    && !service.kinds().any(|kind| matches!(kind, Kind::Lvm(own) if own == group))
                {
                    warn(format_args!(
                        "nothing keeps other nodes from activating {device}; add a resource with kind = \"lvm\" and \
                         group = \"{group}\" before the mount"
                    ));
                }
            }
            Kind::Address { address, prefix, interface } if interface.is_none() => {
                let mut known = cluster.nodes.iter().flat_map(|node| &node.addresses);
                if !known.any(|known| in_network(known.ip, *address, *prefix)) {
                    warn(format_args!(
                        "no [[node]] has an IP address in the network of {address}/{prefix}; check it for a typo, or \
                         name its `interface`"
                    ));
                }
            }
            // Not refused, because other distributions run the server under this name.
            Kind::Unit(unit) if unit == "postgresql.service" => warn(format_args!(
                "on Debian and Ubuntu {unit} is active even if no server runs, so no failure would be noticed; name \
                 the instance, e.g. \"postgresql@15-main.service\""
            )),
            Kind::Unit(unit) if service.kinds().skip(at).any(|kind| matches!(kind, Kind::Mount { .. })) => {
                warn(format_args!("{unit} starts before a mount; if it uses that file system, move it down"));
            }
            Kind::Agent { parameters, .. } if parameters.contains("passw") => {
                if cluster.format == Format::Two {
                    warn(format_args!(
                        "the password of resource[{at}] travels in clear unless the cluster has format 3"
                    ));
                }
                if cluster.console.read_group.is_some() {
                    warn(format_args!("the members of `read_group` can read the password of resource[{at}]"));
                }
            }
            _ => {}
        }
    }
    found
}

/// Why the name of an agent is probably wrong. A machine without its provider cannot tell.
fn unknown_agent(agent: &str) -> Option<String> {
    let (provider, name) = agent.split_once(':')?;
    let Ok(entries) = std::fs::read_dir(ocf::path(provider)) else {
        let kind = match provider {
            "systemd" | "service" => "unit",
            "lsb" => "program",
            _ => return None,
        };
        return Some(format!("{agent} is not an OCF agent; write kind = \"{kind}\""));
    };
    let installed: Vec<String> = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect();
    let meant = nearest(name, installed.iter().map(String::as_str)).map(|meant| format!("; the nearest is {meant}"));
    (!installed.iter().any(|it| it == name))
        .then(|| format!("{agent} is not installed here{}", meant.unwrap_or_default()))
}

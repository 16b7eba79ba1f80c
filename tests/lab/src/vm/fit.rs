//! Whether a configuration can work on the lab's fixed cards, router and disks.

use std::net::IpAddr;

use anyhow::{Result, ensure};
use quorate::base::mac;
use quorate::config::service::in_network;
use quorate::config::{Cluster, Probe};

use super::{router, switch};

/// Fails with all that would keep the nodes waiting.
pub fn check(cluster: &Cluster) -> Result<()> {
    let misfits = [cards(cluster), network(cluster), disks(cluster)].concat();
    ensure!(
        misfits.is_empty(),
        "the lab cannot run this configuration:\n- {}\nChange it, or use `cargo xtask kit`, which runs your own \
         addresses.",
        misfits.join("\n- ")
    );
    Ok(())
}

fn cards(cluster: &Cluster) -> Vec<String> {
    let mut misfits = Vec::new();
    for node in &cluster.nodes {
        let (name, id, count) = (&node.name, node.id.get(), cluster.nodes.len());
        if usize::from(id) > count {
            misfits.push(format!("{name} has the id {id}; the lab counts from 1 to {count}"));
        }
        let own = switch::mac(id);
        if let Some(other) = node.mac.filter(|other| Some(*other) != mac::parse(&own)) {
            misfits.push(format!("{name} has the mac {}; its card has {own}", mac::text(other)));
        }
    }
    misfits
}

fn network(cluster: &Cluster) -> Vec<String> {
    let router = IpAddr::from(router::ADDRESS);
    let addresses = || cluster.nodes.iter().flat_map(|node| &node.addresses);
    let has_router = addresses().any(|own| in_network(router, own.ip, own.prefix));
    let is_there = |target: IpAddr| (has_router && target == router) || addresses().any(|own| own.ip == target);
    let heuristics = cluster.qdisk.iter().flat_map(|qdisk| &qdisk.heuristics);
    let targets = heuristics.filter_map(|heuristic| match heuristic.probe {
        Probe::Ping(target) => Some(target),
        Probe::Tcp(target) => Some(target.ip()),
        _ => None,
    });
    let lost = targets.filter(|target| !is_there(*target));
    lost.map(|target| format!("no node can reach {target}; the lab's router is {router}/24")).collect()
}

fn disks(cluster: &Cluster) -> Vec<String> {
    let (data, qdisk) = if cluster.shares_lun() { ("lun:0-part2", "lun:0-part1") } else { ("lun:0", "lun:1") };
    let data = cluster.data.iter().map(|disk| ("data", &disk.device, data));
    let qdisk = cluster.qdisk.iter().map(|disk| ("quorum", &disk.device, qdisk));
    let wrong = data.chain(qdisk).filter(|(_, device, own)| device != own);
    wrong.map(|(kind, device, own)| format!("a {kind} disk is {device}; the lab has only {own} for that")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn the_examples_for_the_lab_fit() {
        for name in ["five-node", "sixteen-node", "gfs2", "same-lun", "three-node-no-qdisk", "two-node-web"] {
            check(&Config::load(name).unwrap().cluster).unwrap();
        }
    }

    #[test]
    fn every_misfit_is_named() {
        let mut cluster = Config::load("hyperv").unwrap().first_nodes(2).cluster;
        cluster.qdisk.as_mut().unwrap().heuristics[0].probe = Probe::Ping([10, 0, 0, 99].into());
        let error = check(&cluster).unwrap_err().to_string();
        for cause in ["mac 00:15:5d:00:63:02", "reach 10.0.0.99", "data disk is lun:1", "is lun:2", "xtask kit"] {
            assert!(error.contains(cause), "{error}");
        }
    }
}

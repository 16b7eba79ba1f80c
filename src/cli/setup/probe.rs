//! Finds firewalls: every machine sends to the agent's UDP port and the DLM's TCP port of every other one.
//!
//! A machine whose agent runs only sends. Its DLM would take a probe for a new connection from that node.

use std::net::IpAddr;

use super::amend::node_of;
use super::hosts::Hosts;
use super::plan::Goal;
use super::step::Plan;
use super::survey::Survey;
use crate::cli::remote::{Dialogue, quote};
use crate::config::defaults::PORT;

const DLM_PORT: u16 = 21064;
const TIMEOUT_S: u64 = 90;

/// A machine that runs `probe.pl`.
struct Prober<'a> {
    machine: &'a Survey,
    ip: String,
    dialogue: Dialogue,
    /// The protocols whose port another program has.
    taken: String,
}

/// Adds a problem for each port that a machine cannot be reached on.
pub(super) fn ports(hosts: &Hosts, goal: &Goal, plan: &mut Plan) {
    if hosts.surveys.iter().any(|machine| !machine.has("agent"))
        && let Err(why) = smol::block_on(probe(hosts, goal, plan))
    {
        plan.warn(format!("The firewalls were not tested ({why}). `quorate nodes` will show which nodes are online."));
    }
}

async fn probe(hosts: &Hosts, goal: &Goal, plan: &mut Plan) -> Result<(), String> {
    let cluster = goal.source.cluster().ok();
    let own = cluster.as_ref().and_then(|cluster| node_of(cluster, &hosts.surveys[0]));
    let udp_port = own.map_or(PORT, |node| node.addresses[0].port);
    // An address that two machines have is reported elsewhere, and would look like a firewall here.
    let is_unique = |ip: &IpAddr| goal.addresses.iter().flatten().filter(|other| *other == ip).count() == 1;
    let peers = goal.addresses.iter().flatten().filter(|ip| is_unique(ip)).count().saturating_sub(1);
    let mut probers = Vec::new();
    for (at, machine) in hosts.surveys.iter().enumerate() {
        let Some(ip) = goal.addresses[at].filter(is_unique) else { continue };
        let expected = if machine.has("agent") { 0 } else { 2 * peers };
        let script = format!("perl -e {} {ip} {udp_port} {DLM_PORT} {expected}", quote(include_str!("probe.pl")));
        probers.push(Prober {
            machine,
            ip: ip.to_string(),
            dialogue: hosts.links[at].start(&script).await?,
            taken: String::new(),
        });
    }
    for prober in &mut probers {
        while !prober.taken.ends_with("ready") {
            prober.taken = prober.dialogue.receive(TIMEOUT_S).await?;
        }
    }
    let listens = |prober: &Prober<'_>| !prober.machine.has("agent") && prober.taken == "ready";
    for at in 0..probers.len() {
        let others = probers.iter().filter(|other| other.ip != probers[at].ip && listens(other));
        let line = others.map(|other| other.ip.as_str()).collect::<Vec<_>>().join(" ");
        probers[at].dialogue.send(&line, TIMEOUT_S).await?;
    }
    for at in 0..probers.len() {
        let received = if listens(&probers[at]) { Some(probers[at].dialogue.receive(TIMEOUT_S).await?) } else { None };
        let (Prober { ip, taken, .. }, name) = (&probers[at], probers[at].machine.name());
        for (protocol, port, purpose, fatal) in
            [("UDP", udp_port, "heartbeats", true), ("TCP", DLM_PORT, "the locks of GFS2", goal.choices.gfs2.is_some())]
        {
            let port = format!("{protocol} port {port} of {name}, which is needed for {purpose}");
            if taken.contains(protocol) {
                plan.problem(fatal, format!("Another program has {port}. `ss -lntup` there names it."));
            }
            let Some(received) = &received else { continue };
            let is_seen =
                |other: &str| other == ip || received.split(' ').any(|probe| probe == format!("{protocol}/{other}"));
            let missing: Vec<_> =
                probers.iter().filter(|other| !is_seen(&other.ip)).map(|other| other.machine.name()).collect();
            if !missing.is_empty() {
                let text = format!(
                    "{} cannot reach {port}. Open it in the firewall: see `nft list ruleset` on these machines, and \
                     the rules of the hypervisor.",
                    missing.join(", ")
                );
                plan.problem(fatal, text);
            }
        }
    }
    for prober in probers {
        prober.dialogue.finish(TIMEOUT_S).await?;
    }
    Ok(())
}

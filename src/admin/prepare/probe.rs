//! Finds firewalls: every machine sends to the agent's UDP ports and the DLM's TCP port of every other one.
//!
//! A machine that has a configuration only sends: its agent and its DLM have the ports, or may need them at any moment.
//! So does one whose firewall this run is going to open.

use std::net::IpAddr;

use super::checks::VERSION;
use super::goal::Goal;
use super::system::opens_firewall;
use crate::admin::machines::hosts::Hosts;
use crate::admin::machines::remote::{Dialogue, Machine, quote};
use crate::admin::machines::step::Plan;
use crate::admin::machines::survey::{Survey, node_of};
use crate::config::defaults::PORT;
use crate::drv::net::firewall::DLM_PORT;

const TIMEOUT_S: u64 = 90;

/// A machine that runs `quorate child ports`.
struct Prober<'a> {
    machine: &'a Survey,
    ip: IpAddr,
    dialogue: Dialogue,
    listens: bool,
    /// The ports that another program has.
    taken: Vec<String>,
}

/// Adds a problem for each port that a machine cannot be reached on.
pub(crate) fn ports(hosts: &Hosts, goal: &Goal, plan: &mut Plan) {
    for network in (0..goal.addresses.len()).filter(|_| hosts.surveys.iter().any(can_listen)) {
        if let Err(why) = smol::block_on(probe(hosts, goal, network, plan)) {
            plan.warn(format!("The firewalls were not tested ({why}). `quorate node list` will show who is online."));
        }
    }
}

fn can_listen(machine: &Survey) -> bool {
    machine.config.is_empty() && !machine.has("agent") && !opens_firewall(machine)
}

/// The start of a script that runs this version of quorate. A machine without it borrows the binary for that time.
async fn program(link: &Machine, machine: &Survey) -> Result<String, String> {
    if machine.one("quorate") == VERSION {
        return Ok("quorate".into());
    }
    let binary = std::fs::read("/proc/self/exe").map_err(|error| error.to_string())?;
    // Directories for temporary files often forbid programs.
    let script = "copy=$(mktemp ~root/.quorate-XXXXXX) && cat >$copy && chmod 700 $copy && echo $copy";
    let copy = quote(link.run_with(script, &binary, TIMEOUT_S).await?.trim());
    Ok(format!("exec 3<{copy}; rm {copy}; /proc/self/fd/3"))
}

/// The next list.
async fn receive(dialogue: &mut Dialogue) -> Result<Vec<String>, String> {
    serde_json::from_str(&dialogue.receive(TIMEOUT_S).await?).map_err(|error| error.to_string())
}

async fn probe(hosts: &Hosts, goal: &Goal, network: usize, plan: &mut Plan) -> Result<(), String> {
    let (cluster, addresses) = (goal.source.cluster().ok(), &goal.addresses[network]);
    let own = cluster.as_ref().and_then(|cluster| node_of(cluster, &hosts.surveys[0])?.addresses.get(network));
    let udp_port = own.map_or(PORT, |address| address.port);
    // An address that two machines have is reported elsewhere, and would look like a firewall here.
    let is_unique = |ip: &IpAddr| addresses.iter().flatten().filter(|other| *other == ip).count() == 1;
    let peers = addresses.iter().flatten().filter(|ip| is_unique(ip)).count().saturating_sub(1);
    let mut probers = Vec::new();
    for ((link, machine), ip) in hosts.links.iter().zip(&hosts.surveys).zip(addresses) {
        let Some(ip) = ip.filter(is_unique) else { continue };
        // Each peer reaches three ports, and sends the bulk.
        let expected = if can_listen(machine) { 4 * peers } else { 0 };
        let script = format!("{} child ports {ip} {udp_port} {DLM_PORT} {expected}", program(link, machine).await?);
        let mut dialogue = link.start(&script).await?;
        let taken = receive(&mut dialogue).await?;
        probers.push(Prober { machine, ip, dialogue, listens: can_listen(machine) && taken.is_empty(), taken });
    }
    for at in 0..probers.len() {
        let others = probers.iter().filter(|other| other.ip != probers[at].ip && other.listens);
        let line = others.map(|other| other.ip.to_string()).collect::<Vec<_>>().join(" ");
        probers[at].dialogue.send(&line, TIMEOUT_S).await?;
    }
    let has_locks = goal.choices.gfs2.is_some();
    let ports = [
        (port_name("UDP", udp_port), if network == 0 { "heartbeats" } else { "the second network" }, true),
        (port_name("UDP", udp_port.saturating_add(1)), "POSIX locks", has_locks),
        (port_name("TCP", DLM_PORT), "GFS2 locking", has_locks),
    ];
    // The DLM uses the first network only.
    let ports = &ports[..if network == 0 { 3 } else { 2 }];
    for at in 0..probers.len() {
        let arrived = receive(&mut probers[at].dialogue).await?;
        let Prober { machine, ip, listens, taken, .. } = &probers[at];
        for &(ref name, purpose, fatal) in ports {
            let port = format!("{name} of {}, which is needed for {purpose}", machine.name());
            if taken.contains(name) {
                plan.problem(fatal, format!("Another program uses {port}. `ss -lntup` there names it."));
            }
            let is_lost = |other: &&Prober<'_>| other.ip != *ip && !arrived.contains(&arrival(name, other.ip));
            let missing: Vec<_> = probers.iter().filter(is_lost).map(|other| other.machine.name()).collect();
            if *listens && !missing.is_empty() {
                let rules = if machine.has("runs firewalld") { "firewall-cmd --list-all" } else { "nft list ruleset" };
                let text = format!(
                    "{} cannot reach {port}. Open it in the firewall: see `{rules}` on these machines, and the rules \
                     of the hypervisor.",
                    missing.join(", ")
                );
                plan.problem(fatal, text);
            }
        }
        let has_come = |name: &str, other: &Prober<'_>| arrived.contains(&arrival(name, other.ip));
        let is_stuck = |other: &&Prober<'_>| has_come(&port_name("TCP", DLM_PORT), other) && !has_come(BULK, other);
        let stuck: Vec<_> = probers.iter().filter(is_stuck).map(|other| other.machine.name()).collect();
        if !stuck.is_empty() {
            let text = format!(
                "Small packets pass between {ip} of {} and {}, but 64 KiB do not. Give their network interfaces the \
                 same MTU, and make sure that each switch port on the way takes packets of that size.",
                machine.name(),
                stuck.join(", ")
            );
            plan.problem(has_locks && network == 0, text);
        }
    }
    for prober in probers {
        prober.dialogue.finish(TIMEOUT_S).await?;
    }
    Ok(())
}

/// Stands for the name of a port in the probe that has carried 64 KiB in both directions.
pub const BULK: &str = "bulk";

/// The name of a port in the first line of `quorate child ports`.
pub fn port_name(protocol: &str, port: u16) -> String {
    format!("{protocol} port {port}")
}

/// The name of a probe in its last line.
pub fn arrival(port_name: &str, from: IpAddr) -> String {
    format!("{port_name}/{from}")
}

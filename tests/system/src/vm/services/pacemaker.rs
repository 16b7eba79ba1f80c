//! The same web server on the same Debian under Pacemaker, Corosync and fence_scsi, and then under quorate.
//!
//! Where there is a choice, Pacemaker gets the faster one. It has no fencing delay, although two nodes need one against
//! a fencing race. Corosync drops a node after `token` plus `consensus`, so that sum is set to our limit of silence,
//! and not `token` alone.

use std::time::{Duration, Instant};

use anyhow::Result;
use quorate_lab::config::Config;
use quorate_lab::story::Story;
use quorate_lab::vm::distro::Tree;

use super::fault::Fault;
use super::stage::{DISK, Stage};
use super::{CONFIG, NODES, on_debian, other, web};
use crate::vm::run::Run;

pub const MANAGERS: [&str; 2] = ["pacemaker", "quorate"];
const FAULTS: [Fault; 2] = [Fault::Pause, Fault::Kill];

const COROSYNC: &str = "totem {
    version: 2
    cluster_name: shop
    token: @TOKEN@
    crypto_cipher: none
    crypto_hash: none
}
logging {
    to_syslog: yes
}
quorum {
    provider: corosync_votequorum
    two_node: 1
}
nodelist {
    node {
        nodeid: 1
        name: node1
        ring0_addr: 10.0.0.1
    }
    node {
        nodeid: 2
        name: node2
        ring0_addr: 10.0.0.2
    }
}
";
/// Prints the steps of the last takeover with their times.
const TIMELINE: &str = "journalctl -b -o short-precise --no-hostname -u corosync -u pacemaker | \
    grep -E 'A processor failed|A new membership|was terminated|Result of start' | tail -8 | cut -c 8-120";

/// Measures the gaps under each of the two.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    for (name, trial) in MANAGERS.into_iter().zip([theirs, ours]).filter(|(name, _)| run.wants(name)) {
        story.trial(name, |story| trial(run, story));
    }
    Ok(())
}

fn theirs(run: &Run, story: &mut Story) -> Result<()> {
    on_debian(
        run,
        story,
        Config::load_with_services(CONFIG, "")?,
        80,
        |tree, config, _| install(tree, config),
        |story, watch, server| {
            let stage = web::stage(watch, server);
            story.step("Pacemaker starts the service", |story| set_up(story, &stage))?;
            rounds(run, story, "Pacemaker", |story, fault| take_over(story, &stage, fault))
        },
    )
}

fn ours(run: &Run, story: &mut Story) -> Result<()> {
    web::serve(run, story, |story, stage| {
        rounds(run, story, "quorate", |story, fault| Ok(fault.run(story, stage)?.gap))
    })
}

fn rounds(
    run: &Run,
    story: &mut Story,
    manager: &str,
    gap: impl Fn(&mut Story, Fault) -> Result<Duration>,
) -> Result<()> {
    FAULTS.into_iter().try_for_each(|fault| {
        story.step(&format!("{manager}: {}", fault.description()), |story| {
            let mut gaps = (0..run.rounds).map(|_| gap(story, fault)).collect::<Result<Vec<_>>>()?;
            gaps.sort_unstable();
            story.figure(format_args!("median gap {:.1?} of {gaps:.1?}", gaps[gaps.len() / 2]));
            Ok(())
        })
    })
}

fn install(tree: &Tree, config: &Config) -> Result<()> {
    let timing = config.cluster()?.timing;
    // `consensus` is 1.2 times `token` by default.
    let token_ms = timing.silence_ms() * 10 / 22;
    tree.add_file("etc/corosync/corosync.conf", 0o644, COROSYNC.replace("@TOKEN@", &token_ms.to_string()))?;
    tree.add_file("etc/lvm/lvmlocal.conf", 0o644, "global { system_id_source = \"uname\" }\n")?;
    tree.add_file("root/pacemaker.xml", 0o644, include_str!("pacemaker.xml"))?;
    for id in NODES {
        let interface = quorate_lab::vm::switch::mac(id);
        let network =
            format!("[Match]\nMACAddress={interface}\n[Network]\nAddress=10.0.0.{id}/24\nLinkLocalAddressing=no\n");
        tree.add_file(&format!("etc/systemd/network/node{id}.network"), 0o644, network)?;
    }
    tree.run("systemctl -q enable systemd-networkd corosync pacemaker")
}

fn set_up(story: &Story, stage: &Stage<'_>) -> Result<()> {
    stage.wait_for(1, "systemctl -q is-active pacemaker")?;
    stage.create_volume(story, &web::write_page())?;
    settle(stage)?;
    let load = "cibadmin --replace --scope configuration --xml-pipe";
    stage.run(story, 1, &format!("sed \"s,@DISK@,$(echo {DISK}),\" /root/pacemaker.xml | {load}"))?;
    stage.client.wait_answer()?;
    stage.run(story, 1, "crm_mon -1; corosync-cmapctl runtime.config.totem | grep -E 'token |consensus'")
}

/// Waits until both nodes have joined and Pacemaker has nothing left to do.
fn settle(stage: &Stage<'_>) -> Result<()> {
    for id in NODES {
        stage.wait_for(id, "pgrep pacemaker-contr")?;
    }
    stage.wait_for(1, "crm_mon -1 | grep -q 'Online: . node1 node2'")?;
    NODES.into_iter().try_for_each(|id| stage.output(id, "crm_resource --wait; sync").map(drop))
}

fn take_over(story: &Story, stage: &Stage<'_>, fault: Fault) -> Result<Duration> {
    settle(stage)?;
    stage.client.wait_answer()?;
    let old = if stage.has_mounted(1)? { 1 } else { 2 };
    let (node, since) = (stage.watch.lab.node(old)?, Instant::now());
    match fault {
        Fault::Pause => node.pause()?,
        _ => node.kill(),
    }
    stage.client.wait_answer()?;
    let gap = stage.client.longest_gap(since);
    story.saw(format_args!("gap {gap:.1?}, owner {old} -> {}\n{}", other(old), stage.output(other(old), TIMELINE)?));
    // fence_scsi leaves the restart of its victim to the administrator.
    node.kill();
    node.boot()?;
    Ok(gap)
}

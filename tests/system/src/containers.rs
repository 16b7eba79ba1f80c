//! Scenarios in containers with real systemd.

use anyhow::{Context, Result, ensure};
use quorate_lab::config::Config;
use quorate_lab::containers::Containers;
use quorate_lab::machines::{BOOT_WITHIN, Machines};
use quorate_lab::story::Story;
use quorate_lab::watch::Watch;
use quorate_lab::{acceptance, wait};
use xtask::{apt, process};

/// Apache behind an address that moves with it.
const WEB: &str = r#"
[[service]]
name = "web"

[[service.resource]]
kind = "address"
address = "10.0.0.50/24"

[[service.resource]]
kind = "unit"
unit = "apache2.service"
"#;

/// The acceptance run.
pub fn acceptance() -> Result<()> {
    play(&Config::for_lab("five-node")?, acceptance::run)
}

/// A service is moved, and taken over from a dead and from a paused owner. A client sees each owner.
pub fn web() -> Result<()> {
    apt::ensure_program("/usr/bin/curl", "curl")?;
    play(&Config::load_with_services("two-node-web", WEB)?, |story, watch| {
        let (nodes, ids) = (watch.lab, watch.ids());
        let first = story.step("the service starts on one node", |story| {
            watch.together(&ids)?;
            ids.iter().try_for_each(|&id| nodes.shell(id, &format!("echo {id} >/var/www/html/owner")).map(drop))?;
            served_by(story, nodes, &ids)
        })?;
        let second = *watch.but(&[first]).first().context("there are two nodes")?;
        story.step("an operator moves it", |story| {
            nodes.shell(first, &format!("quorate service move web {} --yes", watch.names(&[second])))?;
            served_by(story, nodes, &[second])?;
            nodes.shell(first, "! pgrep apache2").map(drop)
        })?;
        story.step("its owner loses power", |story| {
            nodes.kill(second)?;
            served_by(story, nodes, &[first])?;
            nodes.boot(second)?;
            watch.together(&ids).map(drop)
        })?;
        story.step("its owner is paused, and resets when it resumes", |story| {
            let marks = watch.marks();
            nodes.pause(first)?;
            // A paused machine would not answer ARP, but this one's kernel is the host's.
            nodes.set_link(first, false)?;
            served_by(story, nodes, &[second])?;
            nodes.set_link(first, true)?;
            nodes.resume(first)?;
            story.saw(format_args!("node {first} was reset: {}", watch.rebooted(first, &marks)?));
            watch.together(&ids)?;
            watch.check_no_reset_except(&[first], &marks)?;
            served_by(story, nodes, &[second]).map(drop)
        })
    })
}

/// The package's scripts and units when something is wrong.
pub fn package() -> Result<()> {
    play(&Config::for_lab("three-node-no-qdisk")?, |story, watch| {
        let nodes = watch.lab;
        story.step("a removal that would cost the quorum changes nothing", |story| {
            watch.together(&watch.ids())?;
            nodes.kill(3)?;
            watch.together(&[1, 2])?;
            nodes.shell(1, "systemctl start quorate-active.target")?;
            nodes.shell(1, "systemctl stop quorate-services")?;
            story.saw(nodes.shell(1, "! dpkg --remove quorate")?);
            nodes.shell(1, "for unit in quorate quorate-active.target; do systemctl is-active $unit || exit; done")?;
            nodes.shell(1, "! systemctl is-active quorate-services && ! systemctl list-jobs | grep quorate")?;
            watch.together(&[1, 2]).map(drop)
        })?;
        story.step("a stop that would cost the quorum fails, and the units come back", |story| {
            story.saw(nodes.shell(1, "! systemctl stop quorate")?);
            wait::until("the units of node 1", BOOT_WITHIN, || {
                Ok(nodes.shell(1, "systemctl is-active quorate && systemctl is-active quorate-services").ok())
            })?;
            watch.together(&[1, 2]).map(drop)
        })?;
        story.step("a removal lets the node leave, and warns of /etc/fstab", |story| {
            nodes.boot(3)?;
            watch.together(&watch.ids())?;
            nodes.shell(1, "echo /dev/none /mnt gfs2 defaults >/etc/fstab")?;
            let output = nodes.shell(1, "dpkg --purge quorate && rm -f /etc/quorate/node && rmdir /etc/quorate")?;
            ensure!(output.contains("/etc/fstab"), "there is no warning in:\n{output}");
            story.saw(output);
            watch.together(&[2, 3]).map(drop)
        })?;
        story.step("a node that has left stops without an error", |_| {
            nodes.shell(2, "quorate leave --now --yes && while quorate view; [ $? != 3 ]; do sleep 0.1; done")?;
            nodes.shell(2, "/usr/lib/quorate/stop").map(drop)
        })?;
        story.step("a damaged configuration gets into no initramfs", |story| {
            nodes.shell(2, "/usr/lib/quorate/refresh-initramfs && truncate --size -1 /etc/quorate/config")?;
            nodes.shell(2, "! /usr/lib/quorate/refresh-initramfs").map(|output| story.saw(output))
        })?;
        story.step("without a configuration the gate fails, and does not wait", |_| {
            nodes.shell(2, "rm /etc/quorate/config && ! systemctl start quorate-active.target").map(drop)
        })
    })
}

fn play(config: &Config, scenario: impl FnOnce(&mut Story, &Watch<'_, Containers>) -> Result<()>) -> Result<()> {
    process::be_quiet();
    let (containers, mut story) = (Containers::start(config)?, Story::begin());
    let done = scenario(&mut story, &Watch::new(&containers, containers.config.clone()));
    story.end(done)
}

/// Waits until a client gets the page from one of these nodes, and returns that node.
fn served_by(story: &Story, nodes: &Containers, ids: &[u8]) -> Result<u8> {
    let owner = wait::until(&format!("the page from one of nodes {ids:?}"), BOOT_WITHIN, || {
        let mut curl = nodes.client("curl");
        let page = curl.args(["--silent", "--noproxy", "*", "--max-time", "1", "http://10.0.0.50/owner"]).output()?;
        Ok(String::from_utf8_lossy(&page.stdout).trim().parse::<u8>().ok())
    })?;
    ensure!(ids.contains(&owner), "node {owner} serves the page");
    story.saw(format_args!("a client gets the page from node {owner}"));
    Ok(owner)
}

//! The life of a kit under QEMU, from its folder to its removal.

use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use quorate_lab::story::Story;
use xtask::kit::host::script::Faults;
use xtask::kit::host::{storage, web};
use xtask::process;

use super::trial_kit::TrialKit;
use crate::vm::Run;

/// Covers the move of the service from a node that shuts down, under emulation.
const PAGE_GAP_MAX: Duration = Duration::from_secs(30);

pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let kit = &TrialKit::make(story, run.nodes)?;
    story.step("`start` ends when the page is served", |story| {
        kit.command(&["start"], &[])?;
        story.saw(web::fetch(kit.page_port()?)?);
        Ok(())
    })?;
    story.step("only the owner can reach keys, consoles and disks", |story| is_private(story, kit))?;
    story.step("a file that one node writes is there on another", |_| {
        kit.site()?.wait_mounted("node1")?;
        kit.command(&["console"], &["node1", "hostname >/storage/note && sync"])?;
        has_note(kit)
    })?;
    kit.pass_test(story)?;
    story.step("a node is added", |_| add_node(kit, run.nodes + 1))?;
    story.step("a new image arrives node by node", |story| renew(story, kit))?;
    story.step("a broken image stays on one node, although the page has just lost its own", |_| keep_broken(kit))?;
    story.step("a service whose program the VMs lack is refused at once", |story| add_program(story, kit))?;
    story.step("the GFS2 grows", |story| grow(story, kit))?;
    story.step("it is checked, and the page returns", |_| {
        kit.command(&["check"], &[])?;
        kit.site()?.wait_serving()
    })?;
    story.step("all machines lose power, and the cluster returns", |_| {
        kit.site()?.cause("power-loss", &[])?;
        kit.site()?.wait_serving()?;
        has_note(kit)
    })?;
    story.step("`stop` shuts everything down in order", |_| stop(kit))?;
    story.step("`start` brings it back with its files, while a client already asks for the page", |_| {
        kit.longest_gap(|| kit.command(&["start"], &[]))?;
        has_note(kit)
    })?;
    kit.remove(story)
}

fn has_note(kit: &TrialKit) -> Result<()> {
    let site = kit.site()?;
    site.wait_mounted("node2")?;
    let printed = site.run("node2", "echo by $(cat /storage/note)")?;
    ensure!(printed.contains("by node1"), "node2 does not see the file:\n{printed}");
    Ok(())
}

fn is_private(story: &Story, kit: &TrialKit) -> Result<()> {
    let site = kit.site()?;
    for directory in [&kit.folder, &site.place.files, &site.place.sockets] {
        ensure!(fs::metadata(directory)?.mode() & 0o077 == 0, "others can enter {}", directory.display());
    }
    let owners: Vec<String> = kit.processes()?.iter().map(|id| format!("pid={id},")).collect();
    let sockets = process::text(Command::new("ss").arg("-Hltunp"))?;
    let own = sockets.lines().filter(|line| owners.iter().any(|owner| line.contains(owner)));
    let mut listening: Vec<&str> = own.filter_map(|line| line.split_whitespace().nth(4)).collect();
    let mut expected = [kit.page_port()?, site.record.storage_port].map(|port| format!("127.0.0.1:{port}"));
    listening.sort_unstable();
    expected.sort_unstable();
    ensure!(listening == expected, "the kit listens on {listening:?}");
    story.saw(format_args!("the kit listens on {listening:?}"));
    // The name of a port that no node has.
    let login = site.storage().login(15);
    let disk = format!(
        "driver=iscsi,transport=tcp,portal=127.0.0.1:{},target={},lun=1,initiator-name={}",
        login.tcp_port,
        storage::IQN,
        login.initiator
    );
    let opened = process::output(Command::new("qemu-img").args(["info", "--image-opts", &disk]));
    let refusal = opened.err().context("the target needs no secret")?.to_string();
    ensure!(refusal.contains("Authentication failure"), "the login has failed for another reason: {refusal}");
    Ok(())
}

fn add_node(kit: &TrialKit, id: u8) -> Result<()> {
    let mut source = fs::OpenOptions::new().append(true).open(kit.folder.join("cluster.toml"))?;
    writeln!(source, "\n[[node]]\nid = {id}\nname = \"node{id}\"\naddresses = [\"192.168.77.{}/24\"]", 10 + id)?;
    kit.command(&[], &[])?;
    kit.command(&["update"], &[])?;
    kit.site()?.run(&format!("node{id}"), "grep node1 /storage/note").map(drop)
}

fn renew(story: &mut Story, kit: &TrialKit) -> Result<()> {
    fs::write(kit.folder.join("files/edition"), "second\n")?;
    kit.command(&[], &[])?;
    let gap = kit.longest_gap(|| kit.command(&["update"], &[]))?;
    story.figure(format_args!("the longest gap between two pages: {} ms", gap.as_millis()));
    ensure!(gap < PAGE_GAP_MAX, "the page was away for {gap:?}");
    let site = kit.site()?;
    site.names().iter().try_for_each(|name| site.run(name, "grep second /edition").map(drop))
}

fn keep_broken(kit: &TrialKit) -> Result<()> {
    let script = kit.folder.join("files/etc/quorate/programs/web");
    let sound = fs::read_to_string(&script)?;
    fs::write(&script, sound.replace("setsid httpd", "setsid htpd"))?;
    kit.command(&[], &[])?;
    let site = kit.site()?;
    let has_address = |name: &String| site.run(name, "ip address | grep 192.168.77.10/").is_ok();
    site.power_off(&[site.names().into_iter().find(has_address).context("no node has the page")?])?;
    let refusal = kit.command(&["update"], &[]).err().context("the update has gone on")?.to_string();
    ensure!(refusal.contains("does not serve the page"), "{refusal}");
    kit.site()?.wait_serving()?;
    fs::write(&script, sound)?;
    kit.command(&[], &[])?;
    kit.command(&["update"], &[])
}

fn add_program(story: &Story, kit: &TrialKit) -> Result<()> {
    let (source, program) = (kit.folder.join("cluster.toml"), kit.folder.join("files/etc/quorate/programs/report"));
    let service = "\n[[service]]\nname = 'report'\n\
                   resource = [{ kind = 'program', program = '/etc/quorate/programs/report' }]\n";
    fs::write(&program, "#!/bin/sh\n")?;
    fs::write(&source, fs::read_to_string(&source)? + service)?;
    kit.command(&[], &[])?;
    let refusal = kit.command(&["update"], &[]).err().context("the update has gone on")?.to_string();
    story.saw(&refusal);
    ensure!(refusal.contains("need that file first"), "the refusal has no advice");
    fs::write(&source, fs::read_to_string(&source)?.replace(service, ""))?;
    Ok(fs::remove_file(program)?)
}

fn grow(story: &mut Story, kit: &TrialKit) -> Result<()> {
    kit.command(&[], &["--size", "2G"])?;
    kit.command(&["update"], &[])?;
    // More than the old disk had, so the last blocks are in the new space.
    story.saw(kit.site()?.run("node2", "fallocate -l 1100M /storage/large && df /storage && rm /storage/large")?);
    Ok(())
}

fn stop(kit: &TrialKit) -> Result<()> {
    let site = kit.site()?;
    let count_shutdowns = || -> Result<usize> {
        let logs = site.names().into_iter().map(|name| fs::read(site.place.file(&name, "log")));
        logs.map(|log| Ok(String::from_utf8_lossy(&log?).matches("reboot: Power down").count())).sum()
    };
    site.names().iter().try_for_each(|name| site.wait_mounted(name))?;
    let before = count_shutdowns()?;
    kit.command(&["stop"], &[])?;
    ensure!(count_shutdowns()? == before + site.names().len(), "the power of a node was cut");
    ensure!(kit.processes()?.is_empty(), "these processes are left: {:?}", kit.processes()?);
    Ok(())
}

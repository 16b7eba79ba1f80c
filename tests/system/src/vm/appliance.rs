//! The life of a cluster of images through nothing but its serial consoles: a shell, a third node by a pasted
//! configuration, and a journal that the first nodes do not know.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use argh::FromArgs;
use fs_err as fs;
use quorate::config::Workload;
use quorate_lab::config::{self, Config};
use quorate_lab::machines::{ANSWER_WITHIN, BOOT_WITHIN, Machines};
use quorate_lab::story::Story;
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::vm::router;
use quorate_lab::wait;
use xtask::image::Image;
use xtask::image::extras::{self, Extras};
use xtask::{paths, process};

use super::Run;

/// Covers a boot, a fence, and the next attempt of a mount.
const DONE_WITHIN: Duration = Duration::from_secs(180);

/// Boots two nodes, and adds a third.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let mut all = Config::as_shipped("gfs2")?;
    all.cluster.workload = Workload::Nothing;
    let [first, next] = [all.clone().first_nodes(2), all.first_nodes(3).later(1)].map(|it| run.target.suit(it).0);
    // QEMU passes the command line to a kernel that it boots itself, so the gateway is in the board.
    let board = tempfile::Builder::new().suffix(".toml").tempfile()?;
    let usual = fs::read_to_string(paths::workspace().join("boards/qemu-q35.toml"))?;
    let gateway = format!("command_line = [\"quorate.gateway={}\",", router::ADDRESS);
    fs::write(&board, usual.replace("command_line = [", &gateway))?;
    let options = LabOptions {
        board: board.path().display().to_string(),
        extras: Extras::default().with_shell()?,
        data_bytes: 256 << 20,
        ..run.options(3, Some(first.clone()))
    };
    let mut lab = Lab::prepare(&options)?;
    lab.format_qdisk(&first)?;
    let mut mkfs = extras::gfs2_program("mkfs.gfs2")?;
    mkfs.args(["-O", "-p", "lock_dlm", "-t", "my-cluster:storage", "-j", "2", "-J", "8"]);
    process::output(mkfs.arg(&lab.data_file().path))?;
    let done = lab.run(|lab| {
        look_around(story, lab)?;
        add_a_node(story, lab, &next)?;
        add_a_journal(story, lab)
    });
    run.finish(&mut lab, done)
}

fn look_around(story: &mut Story, lab: &Lab) -> Result<()> {
    story.step("two nodes mount the GFS2, and each knows that of the other", |story| {
        [1, 2].into_iter().try_for_each(|id| lab.boot(id))?;
        [1, 2].into_iter().try_for_each(|id| lab.node(id)?.wait_ready(BOOT_WITHIN))?;
        for id in [1, 2] {
            says(lab, id, "fs list", "mounted on my-vm1, my-vm2")?;
        }
        let status = says(lab, 1, "status", "my-cluster: OK")?;
        story.saw(&status);
        ensure!(!status.contains("/storage?"), "the status does not know who has mounted");
        Ok(())
    })?;
    story.step("a file that one shell writes is there in another", |story| {
        says(lab, 1, "cat /storage/note", "type `shell`")?;
        in_shell(lab, 1, "hostname >/storage/note")?;
        let printed = in_shell(lab, 2, "cat /storage/note && ip route && quorate fs list")?;
        story.saw(&printed);
        ensure!(printed.contains("my-vm1\n"), "the file does not have the writer's host name");
        ensure!(printed.contains(&format!("default via {}", router::ADDRESS)), "the node has no default route");
        Ok(())
    })
}

fn add_a_node(story: &mut Story, lab: &Lab, next: &Config) -> Result<()> {
    story.step("a newer image changes nothing by booting, and all nodes say why", |story| {
        build_image(lab, next)?;
        switch_off(lab, 2)?;
        [2, 3].into_iter().try_for_each(|id| lab.boot(id))?;
        [2, 3].into_iter().try_for_each(|id| lab.node(id)?.wait_ready(BOOT_WITHIN))?;
        story.saw(says(lab, 3, "status", "the cluster to add this node")?);
        story.saw(says(lab, 2, "status", "A boot never changes a running cluster")?);
        story.saw(says(lab, 1, "status", "my-vm2 has booted with configuration 2")?);
        Ok(())
    })?;
    story.step("the configuration is pasted into a console, and both nodes join", |story| {
        let compiled = lab.files().join("next.cred");
        fs::write(&compiled, next.blob()?)?;
        let text = process::text(Command::new("base64").arg(&compiled))?;
        let (node, first_line) = (lab.node(1)?, text.lines().next().unwrap_or_default());
        node.ask(&format!("config apply\n{}\n.", &text[..text.len() / 2]), "wrong checksum", ANSWER_WITHIN)?;
        story.saw(node.ask(&format!("{text}.\nyes"), "Checking the configuration", ANSWER_WITHIN)?);
        says(lab, 1, "status", "5 of 5 votes")?;
        ensure!(!lab.log_since(1, 0)?.contains(first_line), "the console has shown the cluster secret");
        Ok(())
    })
}

fn add_a_journal(story: &mut Story, lab: &Lab) -> Result<()> {
    story.step("a journal is added, and the nodes that do not know it raise an alert", |story| {
        says(lab, 3, "fs list", "too few journals")?;
        says(lab, 1, "fs list", "mounted on my-vm1, my-vm2")?;
        ensure!(!lab.command(1, "status", ANSWER_WITHIN)?.contains("unknown-journal"), "an alert without a journal");
        in_shell(lab, 1, "gfs2_jadd -j 1 -J 32 /storage")?;
        says(lab, 3, "fs list", "mounted on my-vm1, my-vm2, my-vm3")?;
        story.saw(says(lab, 1, "status", "[unknown-journal]")?);
        says(lab, 2, "status", "[unknown-journal]")?;
        says(lab, 3, "status", "my-cluster: OK").map(drop)
    })?;
    story.step("a reboot from the shell ends the alert", |_| {
        let node = lab.node(2)?;
        node.ask("shell\nreboot", "quorate: this is node ", BOOT_WITHIN)?;
        says(lab, 2, "fs list", "mounted on my-vm1, my-vm2, my-vm3")?;
        says(lab, 2, "status", "my-cluster: OK").map(drop)
    })?;
    story.step("the nodes that know the journal fail, and the last one says that it is blocked", |story| {
        [2, 3].into_iter().try_for_each(|id| lab.kill(id))?;
        story.saw(says(lab, 1, "status", "/storage is blocked until a failed node's journal is recovered")?);
        says(lab, 1, "fs list", "blocked").map(drop)
    })
}

/// Replaces the image from which the nodes boot.
fn build_image(lab: &Lab, config: &Config) -> Result<()> {
    let (source, image) = (lab.files().join("next.toml"), lab.files().join("next.cpio"));
    fs::write(&source, config::toml(&config.cluster()?)?)?;
    let words = ["--shell", "--config", &source.to_string_lossy(), "--out", &image.to_string_lossy()];
    Image::from_args(&["image"], &words).map_err(|exit| anyhow::anyhow!(exit.output))?.run()?;
    // A running QEMU has the old file mapped.
    Ok(fs::rename(image, lab.files().join("node1.cpio"))?)
}

fn switch_off(lab: &Lab, id: u8) -> Result<()> {
    let node = lab.node(id)?;
    node.console().type_line("poweroff\nyes")?;
    wait::until("the machine to be off", DONE_WITHIN, || Ok(node.check_on().err().map(drop)))?;
    lab.kill(id)
}

/// Repeats a command until its answer has this text, however it is wrapped.
fn says(lab: &Lab, id: u8, command: &str, text: &str) -> Result<String> {
    wait::until(&format!("`{command}` on node {id} to say `{text}`"), DONE_WITHIN, || {
        let answer = lab.command(id, command, ANSWER_WITHIN)?;
        let words: Vec<&str> = answer.split_whitespace().collect();
        Ok(words.join(" ").contains(text).then_some(answer))
    })
}

/// Opens the shell for one line, which must succeed, and returns its output.
fn in_shell(lab: &Lab, id: u8, line: &str) -> Result<String> {
    let node = lab.node(id)?;
    node.ask("shell", &format!("my-vm{id}:/# "), ANSWER_WITHIN)?;
    let printed = node.ask(&format!("{line}; echo \"status $? of\" it"), " of it", DONE_WITHIN)?;
    ensure!(printed.contains("status 0 of it"), "`{line}` has failed:\n{printed}");
    node.ask("exit", &format!("my-vm{id}> "), ANSWER_WITHIN)?;
    Ok(printed)
}

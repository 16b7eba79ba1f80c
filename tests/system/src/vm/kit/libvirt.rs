//! A kit under a real libvirt, whose daemon runs in namespaces of its own.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use quorate_lab::machines::BOOT_WITHIN;
use quorate_lab::story::Story;
use quorate_lab::wait;
use tempfile::TempDir;
use xtask::apt;
use xtask::kit::host::web;
use xtask::process::{self, Process};

use super::trial_kit::TrialKit;
use crate::vm::Run;

/// Has the name of the kit's first node.
const FOREIGN: &str = "<domain type='qemu'><name>my-cluster-node1</name><memory unit='MiB'>64</memory>\
                       <os><type arch='x86_64'>hvm</type></os></domain>";

/// Dropping it ends all of its processes.
struct Daemon {
    process: Process,
    uri: String,
    directory: TempDir,
}

impl Daemon {
    fn start() -> Result<Self> {
        apt::ensure_for_own_libvirt()?;
        let directory = tempfile::tempdir()?;
        let mut command = Command::new("unshare");
        command.args(["--mount", "--net", "--pid", "--mount-proc", "--fork", "--kill-child"]);
        command.args(["sh", "-c", include_str!("libvirtd.sh"), "sh"]).arg(directory.path());
        let process = Process::start("libvirtd", &command, &directory.path().join("log"))?;
        let uri = format!("qemu+unix:///system?socket={}/libvirt-sock", directory.path().display());
        let mut daemon = Self { process, uri, directory };
        wait::until("libvirtd to answer", BOOT_WITHIN, || {
            daemon.process.check_alive()?;
            Ok(daemon.virsh(&["version"]).ok())
        })?;
        Ok(daemon)
    }

    fn virsh(&self, words: &[&str]) -> Result<String> {
        Ok(process::text(Command::new("virsh").args(["--quiet", "--connect", &self.uri]).args(words))?.trim().into())
    }
}

pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    process::be_quiet();
    let daemon = &Daemon::start()?;
    let kit = &TrialKit::make(story, run.nodes)?;
    let create = || kit.command(&["create"], &["--connect", &daemon.uri]);
    story.step("a foreign domain with a node's name is refused", |story| {
        let file = daemon.directory.path().join("foreign.xml");
        fs::write(&file, FOREIGN)?;
        daemon.virsh(&["define", &file.to_string_lossy()])?;
        let refusal = create().err().context("the kit has taken the name")?.to_string();
        story.saw(&refusal);
        ensure!(refusal.contains("my-cluster-node1") && kit.site().is_err(), "that is not the expected refusal");
        daemon.virsh(&["domrename", "my-cluster-node1", "payroll"]).map(drop)
    })?;
    story.step("`create` defines the domains, and can be repeated", |story| {
        create().and_then(|()| create())?;
        let domains = daemon.virsh(&["list", "--inactive", "--name"])?;
        story.saw(&domains);
        ensure!(domains.lines().count() == usize::from(run.nodes) + 2, "a node or the storage is no domain");
        Ok(())
    })?;
    story.step("`start` ends when the page is served", |story| {
        kit.command(&["start"], &[])?;
        story.saw(web::fetch(kit.page_port()?)?);
        Ok(())
    })?;
    kit.pass_test(story)?;
    kit.remove(story)?;
    story.step("libvirt has only the foreign domain left", |_| {
        let left = daemon.virsh(&["list", "--all", "--name"])? + &daemon.virsh(&["secret-list"])?;
        ensure!(left == "payroll", "libvirt has:\n{left}");
        Ok(())
    })
}

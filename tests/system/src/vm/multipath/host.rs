//! A small guest with Debian's udev, open-iscsi and multipathd, and two paths to the target.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fs_err as fs;
use quorate_lab::config::Config;
use quorate_lab::vm::node::{Guest, Node};
use quorate_lab::vm::qemu::Vm;
use quorate_lab::vm::relay::{self, Relay};
use quorate_lab::vm::target::{Place, Target};
use quorate_lab::vm::{console, open_iscsi, toolbox};
use quorate_lab::wait;
use quorate_lab::watch::RESETS;
use xtask::build;
use xtask::image::extras::Extras;

/// A working path. Its delay keeps the writers from using all of the host's processors.
pub const WORKS: relay::Path = relay::Path::Slow(Duration::from_millis(25));
/// The writer's message for any failed write.
pub const REFUSED: &str = "workload: write refused";
const WITHIN: Duration = Duration::from_secs(180);

/// Writes the initramfs of the guests, with these configurations in /etc/quorate.
pub fn image(place: &Place<'_>, target: &Target, configs: &[(&str, Config)]) -> Result<PathBuf> {
    let initrd = place.run.file("node.cpio");
    let extras = open_iscsi::add_multipath_to(open_iscsi::add_to(Extras::default(), "")?)?;
    let mut extras = extras.with_program("bin/quorate", &build::binary()?);
    for (name, config) in configs {
        fs::write(place.run.file(name), config.blob()?)?;
        extras = extras.with_file(&format!("etc/quorate/{name}"), 0o600, &place.run.file(name));
    }
    extras = configs[0].1.add_needs_to(extras)?;
    let setup = format!("target={} data_lun={}\n{}", target.iqn, target.luns[0].number, include_str!("setup.sh"));
    toolbox::initramfs_with(&extras, place.board, place.kernel, &[], &setup, &initrd)?;
    Ok(initrd)
}

/// A node with its two paths.
pub struct Host {
    pub id: u8,
    pub node: Node,
    pub relays: [Relay; 2],
    luns: Cell<usize>,
    log: PathBuf,
    /// The length of the log when the agent was started.
    started: Cell<u64>,
    logins: Cell<u32>,
}

impl Host {
    /// Starts the VM.
    pub fn boot(id: u8, place: &Place<'_>, target: &Target, initrd: &Path) -> Result<Self> {
        let (name, args) = (format!("node{id}"), [format!("quorate.node={id}")]);
        let mut vm = Vm::describe(&name, place.board, place.kernel, initrd, &args, place.accelerator, place.run);
        let log = place.run.file(&format!("{name}.log"));
        vm.add_switched_nic(place.board, id, place.run);
        vm.add(&["-netdev", "user,id=san", "-device", "virtio-net-pci,netdev=san"]);
        vm.add(&["-serial", &format!("file:{}", log.display())]);
        vm.boot()?;
        let relays = [Relay::start(&target.portal)?, Relay::start(&target.portal)?];
        relays.iter().for_each(|relay| relay.count_only(target.luns[0].number));
        let (node, luns) = (Node::new(vm, Guest::Toolbox), Cell::new(target.luns.len()));
        Ok(Self { id, node, relays, luns, log, started: Cell::new(0), logins: Cell::new(0) })
    }

    /// Runs a command, which may use the functions of setup.sh.
    pub fn run(&self, line: &str) -> Result<String> {
        self.node.command(line, WITHIN)
    }

    /// Waits for the boot, and logs in through both paths.
    pub fn connect(&self) -> Result<()> {
        self.node.wait_ready(WITHIN)?;
        (0..2).try_for_each(|path| self.log_in(path))
    }

    /// Logs in under a new initiator name, as a replaced adapter would.
    pub fn log_in(&self, path: usize) -> Result<()> {
        let number = self.logins.replace(self.logins.get() + 1);
        self.run(&format!("log_in port{number} {}", self.port(path))).map(drop)
    }

    /// Removes the devices of a path, and creates others on a new I_T nexus.
    pub fn replace(&self, path: usize) -> Result<()> {
        self.log_out(path)?;
        self.log_in(path)
    }

    pub fn log_out(&self, path: usize) -> Result<()> {
        self.run(&format!("log_out {}", self.port(path))).map(drop)
    }

    fn port(&self, path: usize) -> String {
        self.relays[path].portal().rsplit(':').take(1).collect()
    }

    /// Waits until each map has this many working paths.
    pub fn await_paths(&self, count: usize) -> Result<()> {
        self.run(&format!("await_paths {}", count * self.luns.get())).map(drop)
    }

    /// Finds a LUN that is new at the target, and waits for its map.
    pub fn find_new_lun(&self) -> Result<()> {
        self.luns.set(self.luns.get() + 1);
        self.run("iscsiadm -m session --rescan && udevadm settle")?;
        self.await_paths(2)
    }

    /// Waits until both paths of a LUN that is gone at the target have failed.
    pub fn await_dead_lun(&self) -> Result<()> {
        self.luns.set(self.luns.get() - 1);
        self.await_paths(2)
    }

    pub fn start_agent(&self) -> Result<()> {
        self.started.set(self.mark());
        self.run("start_agent").map(drop)
    }

    /// The present end of the log.
    pub fn mark(&self) -> u64 {
        console::length(&self.log)
    }

    /// The first line with these words after a mark, and after the start of the agent.
    fn find(&self, text: &str, mark: u64) -> Result<Option<String>> {
        let printed = console::text(&console::since(&self.log, mark.max(self.started.get()))?);
        Ok(printed.split_inclusive('\n').find(|line| line.contains(text) && line.ends_with('\n')).map(String::from))
    }

    /// Waits for such a line.
    pub fn wait_for_line(&self, text: &str, mark: u64) -> Result<String> {
        wait::until(&format!("`{text}` in {}", self.log.display()), WITHIN, || self.find(text, mark))
    }

    /// The number of writes that the data disk has accepted through a path since then.
    pub fn writes(&self, path: usize, since: Instant) -> usize {
        self.relays[path].accepted_writes().iter().filter(|at| **at >= since).count()
    }

    /// Waits until each of these paths has carried writes to the data disk.
    pub fn await_writes(&self, paths: &[usize]) -> Result<()> {
        let since = Instant::now();
        wait::until(&format!("writes of node {} through the paths {paths:?}", self.id), WITHIN, || {
            self.check_unharmed()?;
            Ok(paths.iter().all(|&path| self.writes(path, since) >= 3).then_some(()))
        })
    }

    /// Fails if the node has reset itself or lost a write.
    pub fn check_unharmed(&self) -> Result<()> {
        for text in [REFUSED, RESETS] {
            let line = self.find(text, 0)?;
            ensure!(line.is_none(), "node {}: {}", self.id, line.unwrap_or_default());
        }
        Ok(())
    }
}

//! `cargo xtask vm`: clusters of real VMs.

use std::time::Instant;

use anyhow::Result;
use argh::FromArgs;
use quorate::config::{TIMING, Timing};
use quorate_guest::line::Lock;

use crate::config::Config;
use crate::lab::{Lab, LabOptions};
use crate::qemu::Accelerator;
use crate::scenario::{Run, Which};
use crate::target::Kind;
use crate::{control, process, selftest};

/// Emulated processors on a busy host stall for seconds, and boot far apart.
const EMULATED_TIMING: Timing = Timing { max_pause_ms: 9800, join_wait_ms: 30_000, ..TIMING };
const _: () = assert!(EMULATED_TIMING.check().is_ok());

/// Run clusters of QEMU VMs on shared disks with real SCSI-3 persistent reservations.
#[derive(FromArgs)]
#[argh(subcommand, name = "vm")]
pub struct Vm {
    #[argh(subcommand)]
    command: Command,
}

#[derive(FromArgs)]
#[argh(subcommand)]
enum Command {
    Up(Up),
    Run(Scenario),
    Ctl(Ctl),
    Console(Console),
    Selftest(Selftest),
}

/// Boot a cluster and leave it running. Prints how to attach to each console, and accepts commands to pause, cut off or
/// kill nodes.
#[derive(FromArgs)]
#[argh(subcommand, name = "up")]
struct Up {
    /// target: lio (default), istgt, tgt or nvmet
    #[argh(option, default = "Kind::Lio")]
    target: Kind,
    /// name of a cluster in configs/ (default: five-node), or path of a configuration
    #[argh(option, default = "String::from(\"five-node\")")]
    config: String,
    /// boot the nodes with busybox and sg_persist instead of the agent
    #[argh(switch)]
    toolbox: bool,
    /// number of nodes (default: 5)
    #[argh(option, default = "5")]
    nodes: u8,
    /// name of a board in boards/, or path of a board file
    #[argh(option, default = "String::from(\"qemu-q35\")")]
    board: String,
    /// boot the kernel of this Debian suite: bookworm, trixie, trixie-backports; if repeated, the nodes take turns
    #[argh(option, long = "kernel")]
    kernels: Vec<String>,
    /// use KVM even if the host has neither kvm_intel nor kvm_amd
    #[argh(switch)]
    kvm: bool,
    /// print each command that is started, such as those of QEMU
    #[argh(switch)]
    verbose: bool,
}

/// Run a scenario on real VMs and print each step. The exit code is 0 only if all checks pass.
///
/// five: steps 1, 2 and 4 to 8 of the acceptance run. smoke: formation, keys, pause, resume and rejoin with three
/// nodes. input: unsuitable disks and configurations. qdisk: the winners of splits, and the effects of failing disks
/// and heuristics. split: one split, many times. outage: a restarting switch and a copy of a machine, which must not
/// reset any node. watchdog: fencing by the board's watchdog. same-lun: data and quorum disk as partitions of one LUN.
/// late-write: large writes of a frozen node must not land after its fence.
/// lio-queued: neither must the writes that a dead node has queued in LIO, on a disk of one write a second.
/// lio-restart: power cuts of the target after a fence, which it remembers or forgets.
/// multipath, multipath-same-lun: two nodes with two paths each, which are cut, slowed down and replaced;
/// multipath-debian: docs/multipath.md on two nodes with Debian.
/// gfs2: the file system on five nodes with many faults, without the loss of an acknowledged record; gfs2-short: a
/// selection of it with three nodes. uefi: three nodes whose firmware boots them from a VHDX. debian: three nodes with
/// Debian, installed by debootstrap, with a GFS2 in /etc/fstab that waits for the gate. pr: random reservation
/// commands, compared with the target model, without any agent. services: Apache on two nodes with Debian, with every
/// kind of fault; services-postgres: PostgreSQL with random faults, without the loss of a commit; services-pacemaker:
/// the same Apache under Pacemaker and under quorate; services-short: a failover and a move in our own image.
/// check-disk: the verdict of `quorate check-disk` on the target.
/// setup: docs/first-cluster.md, typed into three machines with stock Debian; setup-mistakes: typical mistakes on that
/// way; operations: docs/gfs2.md and docs/operations.md.
/// volumes: a shared volume group with GFS2 and OCFS2 on three nodes with Debian, and everyday work through faults.
#[derive(FromArgs)]
#[argh(subcommand, name = "run")]
struct Scenario {
    /// one of the scenarios above
    #[argh(positional)]
    which: Which,
    /// target: lio (default), istgt, tgt or nvmet
    #[argh(option, default = "Kind::Lio")]
    target: Kind,
    /// name of a board in boards/, or path of a board file
    #[argh(option, default = "String::from(\"qemu-q35\")")]
    board: String,
    /// boot the kernel of this Debian suite: bookworm, trixie, trixie-backports; if repeated, the nodes take turns
    #[argh(option, long = "kernel")]
    kernels: Vec<String>,
    /// use KVM even if the host has neither kvm_intel nor kvm_amd
    #[argh(switch)]
    kvm: bool,
    /// leave the VMs running afterwards, and accept commands
    #[argh(switch)]
    keep: bool,
    /// qdisk, gfs2, lio-queued, lio-restart, operations, services and services-pacemaker only: run only this trial; can
    /// be repeated
    #[argh(option)]
    only: Vec<String>,
    /// split, late-write, lio-queued, multipath, services-pacemaker, and the trials mount-race and blackout of gfs2:
    /// number of rounds (default: 10)
    #[argh(option, default = "10")]
    rounds: u32,
    /// gfs2 only: number of nodes, 3 to 5 (default: 5)
    #[argh(option, default = "5")]
    nodes: u8,
    /// pr, gfs2 and services-postgres only: random seed for commands or faults (default: 1)
    #[argh(option, default = "1")]
    seed: u64,
    /// pr only: number of commands (default: 4000)
    #[argh(option, default = "4000")]
    commands: u32,
    /// gfs2 and services-postgres only: duration of the random faults in minutes (default: 15)
    #[argh(option, default = "15")]
    minutes: u32,
    /// gfs2 only: lock for the file to which all nodes append, flock (default) or posix (fcntl)
    #[argh(option, default = "Lock::Flock")]
    lock: Lock,
    /// debian only: make the initramfs with dracut instead of initramfs-tools
    #[argh(switch)]
    dracut: bool,
    /// lio-queued only: number of writes that the victim keeps queued, 1 to 32 (default: 6)
    #[argh(option, default = "6")]
    writes: u8,
    /// lio-queued and lio-restart only: fencing.drain_ms (default: not set in the configuration)
    #[argh(option)]
    drain_ms: Option<u32>,
}

/// Send a command to the running cluster, e.g. `ctl pause 5`. `ctl help` lists all of them.
#[derive(FromArgs)]
#[argh(subcommand, name = "ctl", help_triggers("-h", "--help"))]
struct Ctl {
    /// the command and its arguments
    #[argh(positional, greedy)]
    words: Vec<String>,
}

/// Attach this terminal to the serial console of a node of the running cluster. Ctrl-] or Ctrl-D detaches.
#[derive(FromArgs)]
#[argh(subcommand, name = "console")]
struct Console {
    /// the node's id
    #[argh(positional)]
    node: u8,
}

/// Test the lab itself, without the agent: reservations, fencing, network, pause, reset and watchdog of two toolbox
/// VMs.
#[derive(FromArgs)]
#[argh(subcommand, name = "selftest")]
struct Selftest {
    /// target: lio, istgt (default) or tgt
    #[argh(option, default = "Kind::Istgt")]
    target: Kind,
    /// name of a board in boards/, or path of a board file
    #[argh(option, default = "String::from(\"qemu-q35\")")]
    board: String,
    /// use KVM even if the host has neither kvm_intel nor kvm_amd
    #[argh(switch)]
    kvm: bool,
}

impl Vm {
    pub fn run(self) -> Result<()> {
        match self.command {
            Command::Up(up) => up.run(),
            Command::Run(Scenario {
                which,
                target,
                board,
                kernels,
                kvm,
                keep,
                only,
                rounds,
                nodes,
                seed,
                commands,
                minutes,
                lock,
                dracut,
                writes,
                drain_ms,
            }) => Run {
                which,
                target,
                board,
                kernels,
                kvm,
                keep,
                only,
                rounds,
                nodes,
                seed,
                commands,
                minutes,
                lock,
                dracut,
                writes,
                drain_ms,
            }
            .run(),
            Command::Ctl(ctl) => ctl.run(),
            Command::Console(Console { node }) => control::console(node)?.attach(),
            Command::Selftest(test) => selftest::run(test.target, test.board, test.kvm),
        }
    }
}

impl Up {
    fn run(self) -> Result<()> {
        if !self.verbose {
            process::be_quiet();
        }
        let (host, timing) = match Accelerator::choose(self.kvm) {
            Accelerator::Kvm => ("KVM", TIMING),
            Accelerator::Emulation => ("no KVM, so the VMs are slow", EMULATED_TIMING),
        };
        eprintln!("building the image and booting {} VMs; the first time takes minutes", self.nodes);
        let config = match self.toolbox {
            true => None,
            false => {
                let (config, given_up) =
                    Config::for_lab_with(&self.config, &timing)?.first_nodes(self.nodes).suited_to(self.target);
                given_up.iter().for_each(|what| eprintln!("adjusted for this target: {what}"));
                let silence_s = config.cluster()?.timing.silence_ms() as f64 / 1000.0;
                eprintln!("{host}: a node is fenced after {silence_s} s of silence");
                Some(config)
            }
        };
        let mut lab = Lab::start(&LabOptions {
            target: self.target,
            nodes: self.nodes,
            board: self.board,
            kernels: self.kernels,
            config,
            kvm: self.kvm,
            ..LabOptions::default()
        })?;
        let started = Instant::now();
        for (id, node) in lab.nodes() {
            match node.wait_ready(lab.boot_within()) {
                Ok(()) => eprintln!("node {id} accepts commands after {:.1?}", started.elapsed()),
                // The other nodes may work, and this one is left as it is for diagnosis.
                Err(error) => eprintln!("node {id} is not ready: {error:#}"),
            }
        }
        control::serve(&mut lab)
    }
}

impl Ctl {
    fn run(self) -> Result<()> {
        if self.words.is_empty() || self.words == ["help"] {
            println!("{}", control::HELP);
            return Ok(());
        }
        println!("{}", control::send(&self.words.join(" "))?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ctl_answers_help_itself() {
        let parsed = Vm::from_args(&["vm"], &["ctl", "help"]);
        assert!(matches!(parsed, Ok(Vm { command: Command::Ctl(Ctl { words }) }) if words == ["help"]));
    }
}

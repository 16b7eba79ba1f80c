//! `cargo xtask vm`: clusters of real VMs.

use std::time::Instant;

use anyhow::Result;
use argh::FromArgs;
use quorate::config::{TIMING, Timing};
use xtask::process;

use super::lab::{Lab, LabOptions};
use super::qemu::Accelerator;
use super::target::Kind;
use super::{control, fit};
use crate::config::Config;

/// Emulated processors on a busy host stall for seconds, and boot far apart.
const EMULATED_TIMING: Timing = Timing { max_pause_ms: 9800, join_wait_ms: 30_000, ..TIMING };
const _: () = assert!(EMULATED_TIMING.check().is_ok());

/// Run clusters of QEMU VMs on shared disks with real SCSI-3 persistent reservations. `vm run` runs a scenario.
/// `vm debian` leaves a formed cluster of installed Debians running, and takes the options of `vm run`.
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
    Ctl(Ctl),
    Console(Console),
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

/// Send a command to the running cluster, e.g. `ctl pause 5`. `ctl help` lists all of them.
#[derive(FromArgs)]
#[argh(subcommand, name = "ctl", help_triggers("-h", "--help"))]
struct Ctl {
    /// the command and its arguments
    #[argh(positional, greedy)]
    args: Vec<String>,
}

/// Attach this terminal to the serial console of a node of the running cluster. Ctrl-] or Ctrl-D detaches.
#[derive(FromArgs)]
#[argh(subcommand, name = "console")]
struct Console {
    /// the node's id
    #[argh(positional)]
    node: u8,
}

impl Vm {
    pub fn run(self) -> Result<()> {
        match self.command {
            Command::Up(up) => up.run(),
            Command::Ctl(ctl) => ctl.run(),
            Command::Console(Console { node }) => control::console(node)?.attach(),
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
        let config = match self.toolbox {
            true => None,
            false => {
                let asked = Config::for_lab_with(&self.config, &timing)?.first_nodes(self.nodes);
                fit::check(&asked.cluster)?;
                let (config, given_up) = self.target.suit(asked);
                given_up.iter().for_each(|what| eprintln!("adjusted for this target: {what}"));
                let silence_s = config.cluster()?.timing.silence_ms() as f64 / 1000.0;
                eprintln!("{host}: a node is fenced after {silence_s} s of silence");
                Some(config)
            }
        };
        let nodes = config.as_ref().map_or(self.nodes, |config| config.cluster.nodes.len() as u8);
        eprintln!("building the image and booting {nodes} VMs; the first time takes minutes");
        let mut lab = Lab::start(&LabOptions {
            target: self.target,
            nodes,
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
        if self.args.is_empty() || self.args == ["help"] {
            println!("{}", control::HELP);
            return Ok(());
        }
        println!("{}", control::send(&self.args.join(" "))?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ctl_answers_help_itself() {
        let parsed = Vm::from_args(&["vm"], &["ctl", "help"]);
        assert!(matches!(parsed, Ok(Vm { command: Command::Ctl(Ctl { args }) }) if args == ["help"]));
    }
}

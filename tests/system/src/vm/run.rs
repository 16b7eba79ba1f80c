//! The options of a scenario in VMs, and the labs that they lead to.

use std::path::PathBuf;

use anyhow::Result;
use argh::FromArgs;
use quorate_guest::line::Lock;
use quorate_lab::config::Config;
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::vm::target::Kind;
use quorate_lab::vm::{control, distro};
use quorate_lab::watch::Watch;
use xtask::package::deb;
use xtask::release;

/// Run a scenario on real VMs and print each step. The exit code is 0 only if all checks pass.
#[derive(FromArgs)]
pub struct Run {
    /// the scenario; an unknown name lists them
    #[argh(positional)]
    pub scenario: String,
    /// target: lio (default), istgt, tgt or nvmet
    #[argh(option, default = "Kind::Lio")]
    pub target: Kind,
    /// name of a board in boards/, or path of a board file
    #[argh(option, default = "String::from(\"qemu-q35\")")]
    pub board: String,
    /// boot the kernel of this Debian suite: bookworm, trixie, trixie-backports; if repeated, the nodes take turns
    #[argh(option, long = "kernel")]
    pub kernels: Vec<String>,
    /// run LIO on the kernel of this Debian suite
    #[argh(option)]
    pub target_kernel: Option<String>,
    /// the Debian suite of scenarios that install one, apart from the services: trixie (default) or bookworm
    #[argh(option, default = "distro::SUITE.into()")]
    pub suite: String,
    /// setup and gfs2 only: the machines log in to the target with open-iscsi, and fences end on evidence
    #[argh(switch)]
    pub open_iscsi: bool,
    /// setup, formed, thin-pool and release-image only: take the package or the image from this directory of
    /// `cargo xtask release`
    #[argh(option)]
    pub release: Option<PathBuf>,
    /// build the agent with less optimisation, which takes seconds after a small change; it exceeds the budgets of size
    #[argh(switch)]
    pub quick: bool,
    /// use KVM even if the host has neither kvm_intel nor kvm_amd
    #[argh(switch)]
    pub kvm: bool,
    /// leave the VMs running afterwards, and accept commands
    #[argh(switch)]
    pub keep: bool,
    /// run only this trial of the scenario; can be repeated
    #[argh(option)]
    pub only: Vec<String>,
    /// race only: play only this fault, such as power-loss; can be repeated
    #[argh(option, long = "fault")]
    pub faults: Vec<String>,
    /// split, late-write, lio-queued, evidence, fence-time, multipath, race, storage, and the trials mount-race,
    /// blackout and fences of gfs2: number of rounds (default: 10)
    #[argh(option, default = "10")]
    pub rounds: u32,
    /// number of nodes: 3 to 5 for gfs2, 2 to 16 for kit (default: 5)
    #[argh(option, default = "5")]
    pub nodes: u8,
    /// pr, gfs2, long-run and services-postgres only: random seed for commands or faults (default: 1)
    #[argh(option, default = "1")]
    pub seed: u64,
    /// pr only: number of commands (default: 4000)
    #[argh(option, default = "4000")]
    pub commands: u32,
    /// gfs2, long-run, services-postgres and locks only: duration of the random faults or of the storm in minutes
    /// (default: 15)
    #[argh(option, default = "15")]
    pub minutes: u32,
    /// gfs2 only: lock for the file to which all nodes append, flock (default) or posix (fcntl)
    #[argh(option, default = "Lock::Flock")]
    pub lock: Lock,
    /// locks only: tolerate pauses of 10 s in place of the default timing, for a busy host
    #[argh(switch)]
    pub relaxed: bool,
    /// debian only: make the initramfs with dracut instead of initramfs-tools
    #[argh(switch)]
    pub dracut: bool,
    /// lio-queued and evidence only: number of writes that the victim keeps queued, 1 to 32 (default: 6)
    #[argh(option, default = "6")]
    pub writes: u8,
    /// lio-queued and lio-restart only: fencing.queued_writes_ms (default: not set in the configuration)
    #[argh(option)]
    pub queued_writes_ms: Option<u32>,
}

impl Run {
    /// Whether the trial with this name is to be run.
    pub fn wants(&self, trial: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == trial)
    }

    /// The Debian package to test.
    pub fn package(&self) -> Result<PathBuf> {
        self.release.as_ref().map_or_else(deb::package, |dir| release::file(dir, "_amd64.deb"))
    }

    /// The options of a lab with this many nodes.
    pub fn options(&self, nodes: u8, config: Option<Config>) -> LabOptions {
        let (target, board, kvm) = (self.target, self.board.clone(), self.kvm);
        let (kernels, target_kernel) = (self.kernels.clone(), self.target_kernel.clone());
        LabOptions { target, nodes, board, kernels, target_kernel, config, kvm, ..LabOptions::default() }
    }

    /// Boots all nodes of a configuration in a lab whose options `adapt` may change, and runs a scenario on them.
    pub fn watch(
        &self,
        config: Config,
        adapt: impl FnOnce(LabOptions) -> LabOptions,
        scenario: impl FnOnce(&Watch<'_>) -> Result<()>,
    ) -> Result<()> {
        let cluster = config.cluster()?;
        let mut lab = Lab::start(&adapt(self.options(cluster.nodes.len() as u8, Some(config))))?;
        let done = lab.run(|lab| scenario(&Watch::new(lab, cluster)));
        self.finish(&mut lab, done)
    }

    /// Says where the files of a lab are, and with `--keep` accepts commands for it. Returns `done`.
    pub fn finish(&self, lab: &mut Lab, done: Result<()>) -> Result<()> {
        println!("consoles and disks: {}", lab.files().display());
        if self.keep {
            done.as_ref().err().iter().for_each(|error| println!("{error:#}"));
            control::serve(lab)?;
        }
        done
    }
}

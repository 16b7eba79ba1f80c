//! Scenarios on real VMs: the acceptance run, a short version of it, and the agent's behaviour with unsuitable targets
//! and disks.

mod check_disk;
mod debian;
mod gfs2;
mod input;
mod late_write;
mod leash;
mod lio;
mod multipath;
mod outage;
mod pr;
mod qdisk;
mod rounds;
mod same_lun;
mod selftest;
mod services;
mod setup;
mod shell;
mod transcript;
mod uefi;
mod volumes;

use anyhow::{Context, Result, bail, ensure};
use argh::FromArgs;
use quorate_guest::line::Lock;
use quorate_lab::acceptance::steps;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::vm::target::{Kind, Layout};
use quorate_lab::watch::Watch;
use xtask::board::Board;
use xtask::config::Config;

/// The scenario.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Which {
    /// Steps 1, 2 and 4 to 8 of the acceptance run, with five nodes.
    Five,
    /// Form, keys, pause, resume and rejoin, with three nodes.
    Smoke,
    /// Splits, and failures of disks and heuristics, with five nodes.
    Qdisk,
    /// The same split many times, with five nodes.
    Split,
    /// A restarting switch, and a copy of a machine, with three nodes.
    Outage,
    /// Large writes of a frozen node, with three nodes.
    LateWrite,
    /// A dead node whose writes are queued in LIO, with three nodes.
    LioQueued,
    /// Power cuts of LIO's machine, with three nodes.
    LioRestart,
    /// Fencing by watchdog, with three nodes.
    Watchdog,
    /// Data and quorum disk on one LUN, with three nodes.
    SameLun,
    /// Two nodes with two paths each.
    Multipath,
    /// Two nodes with two paths to one LUN for data and quorum disk.
    MultipathSameLun,
    /// Two nodes with Debian and a GFS2 on two paths.
    MultipathDebian,
    /// Unsuitable targets, disks and configurations.
    Input,
    /// GFS2, with five nodes.
    Gfs2,
    /// A selection of the GFS2 trials, with three nodes.
    Gfs2Short,
    /// Form, pause and rejoin, with three nodes that are booted by their firmware.
    Uefi,
    /// Three nodes with Debian.
    Debian,
    /// From three machines with stock Debian to a mounted GFS2.
    Setup,
    /// Typical mistakes on that way, and an interrupted run.
    SetupMistakes,
    /// The procedures of the documentation, on the cluster that `quorate setup` makes.
    Operations,
    /// A web server that fails over between two nodes with Debian.
    Services,
    /// The same with PostgreSQL and random faults.
    ServicesPostgres,
    /// The same web server under Pacemaker, for comparison.
    ServicesPacemaker,
    /// A small web server that fails over between two nodes with our own image.
    ServicesShort,
    /// A shared volume group with GFS2 and OCFS2, on three nodes with Debian.
    Volumes,
    /// Random reservation commands, compared with the target model.
    Pr,
    /// `quorate check-disk` on a real target.
    CheckDisk,
    /// The lab itself.
    Lab,
}

const NAMES: &[(&str, Which)] = &[
    ("five", Which::Five),
    ("smoke", Which::Smoke),
    ("qdisk", Which::Qdisk),
    ("split", Which::Split),
    ("outage", Which::Outage),
    ("late-write", Which::LateWrite),
    ("lio-queued", Which::LioQueued),
    ("lio-restart", Which::LioRestart),
    ("watchdog", Which::Watchdog),
    ("same-lun", Which::SameLun),
    ("multipath", Which::Multipath),
    ("multipath-same-lun", Which::MultipathSameLun),
    ("multipath-debian", Which::MultipathDebian),
    ("input", Which::Input),
    ("gfs2", Which::Gfs2),
    ("gfs2-short", Which::Gfs2Short),
    ("uefi", Which::Uefi),
    ("debian", Which::Debian),
    ("setup", Which::Setup),
    ("setup-mistakes", Which::SetupMistakes),
    ("operations", Which::Operations),
    ("services", Which::Services),
    ("services-postgres", Which::ServicesPostgres),
    ("services-pacemaker", Which::ServicesPacemaker),
    ("services-short", Which::ServicesShort),
    ("volumes", Which::Volumes),
    ("check-disk", Which::CheckDisk),
    ("pr", Which::Pr),
    ("lab", Which::Lab),
];

impl std::str::FromStr for Which {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        NAMES.iter().find(|(known, _)| *known == name).map(|(_, which)| *which).ok_or_else(|| {
            let names: Vec<&str> = NAMES.iter().map(|(name, _)| *name).collect();
            format!("there is no scenario `{name}`; the scenarios are {}", names.join(", "))
        })
    }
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
pub struct Run {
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

impl Run {
    /// Runs the scenario. Fails if any check fails.
    pub fn run(self) -> Result<()> {
        match self.which {
            Which::Gfs2 => gfs2::check_names(&self.only)?,
            Which::LioQueued => self.check_trials(&lio::queued::TRIALS)?,
            Which::LioRestart => self.check_trials(&lio::restart::TRIALS)?,
            Which::Services => self.check_trials(&services::web::TRIALS)?,
            Which::ServicesPacemaker => services::pacemaker::check_names(&self.only)?,
            Which::Operations | Which::SetupMistakes => self.check_trials(&setup::operations::TRIALS)?,
            _ => qdisk::check_names(&self.only)?,
        }
        ensure!(self.rounds > 0, "--rounds must be at least 1");
        ensure!((3..=5).contains(&self.nodes), "--nodes must be 3, 4 or 5");
        let mut story = Story::begin();
        let done = match self.which {
            Which::Five => self.cluster(&mut story, 5, steps::five),
            Which::Smoke => self.cluster(&mut story, 3, steps::smoke),
            Which::Qdisk => self.cluster(&mut story, 5, |story, watch| qdisk::run(story, watch, &self.only)),
            Which::Split => self.cluster(&mut story, 5, |story, watch| rounds::run(story, watch, self.rounds)),
            Which::Outage => self.copied(&mut story),
            Which::LateWrite => late_write::run(&self, &mut story),
            Which::LioQueued => lio::queued::run(&self, &mut story),
            Which::LioRestart => lio::restart::run(&self, &mut story),
            Which::Watchdog => self.leashed(&mut story),
            Which::SameLun => Config::for_lab("same-lun").and_then(|config| self.on(config, &mut story, same_lun::run)),
            Which::Multipath => multipath::run(&self, &mut story, Layout::TwoLuns),
            Which::MultipathSameLun => multipath::run(&self, &mut story, Layout::OneLun),
            Which::MultipathDebian => multipath::installed::run(&self, &mut story),
            Which::Gfs2 => gfs2::run(&self, &mut story),
            Which::Gfs2Short => gfs2::short(&self, &mut story),
            Which::Uefi => self.installed(&mut story),
            Which::Input => input::run(&self, &mut story),
            Which::Debian => debian::run(&self, &mut story),
            Which::Setup => setup::run(&self, &mut story, setup::first_cluster),
            Which::SetupMistakes => {
                setup::run(&self, &mut story, |story, admin| setup::mistakes::run(story, admin, &self.only))
            }
            Which::Operations => {
                setup::run(&self, &mut story, |story, admin| setup::operations::run(story, admin, &self.only))
            }
            Which::Services => services::web::run(&self, &mut story),
            Which::ServicesPostgres => services::postgres::run(&self, &mut story),
            Which::ServicesPacemaker => services::pacemaker::run(&self, &mut story),
            Which::ServicesShort => services::short::run(&self, &mut story),
            Which::Volumes => volumes::run(&self, &mut story),
            Which::Lab => selftest::run(self.target, self.board.clone(), self.kvm),
            Which::Pr => pr::run(&self, &mut story),
            Which::CheckDisk => check_disk::run(&self, &mut story),
        };
        story.table();
        match &done {
            Ok(()) => println!("{}: all checks passed", self.target),
            Err(_) => println!("{}: some checks FAILED", self.target),
        }
        done
    }

    /// Fails with the names of these trials if `--only` has another one.
    fn check_trials<T>(&self, trials: &[(&str, T)]) -> Result<()> {
        let names: Vec<&str> = trials.iter().map(|(name, _)| *name).collect();
        let Some(odd) = self.only.iter().find(|name| !names.contains(&name.as_str())) else { return Ok(()) };
        bail!("there is no trial `{odd}`; the trials are {}", names.join(", "))
    }

    /// Whether the trial with this name is to be run.
    fn wants(&self, trial: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == trial)
    }

    fn cluster(
        &self,
        story: &mut Story,
        nodes: u8,
        scenario: impl FnOnce(&mut Story, &Watch<'_>) -> Result<()>,
    ) -> Result<()> {
        self.on(Config::for_lab("five-node")?.first_nodes(nodes), story, scenario)
    }

    /// Runs all nodes of this configuration, relaxed to the capabilities of the target.
    fn on(
        &self,
        asked: Config,
        story: &mut Story,
        scenario: impl FnOnce(&mut Story, &Watch<'_>) -> Result<()>,
    ) -> Result<()> {
        if self.target == Kind::Istgt {
            story.step("the keys that istgt lists after a preempt", |story| input::istgt(self, story))?;
        }
        let (config, given_up) = self.target.suit(asked.clone());
        if !given_up.is_empty() {
            story.step("the target is refused with the original configuration", |story| {
                input::refused(self, story, &self.target.name_disks(asked))
            })?;
            given_up.iter().for_each(|what| println!("continuing with {what}"));
        }
        let cluster = config.cluster()?;
        let mut lab = Lab::start(&self.options(cluster.nodes.len() as u8, Some(config)))?;
        let done = lab.run(|lab| scenario(story, &Watch::new(lab, cluster)));
        println!("consoles and disks: {}", lab.files().display());
        if self.keep {
            if let Err(error) = &done {
                println!("{error:#}");
            }
            quorate_lab::vm::control::serve(&mut lab)?;
        }
        done
    }

    /// Uses the given board, or `uefi` if that has no firmware.
    fn installed(&self, story: &mut Story) -> Result<()> {
        let board = match Board::for_qemu(&self.board)?.firmware {
            Some(_) => self.board.clone(),
            None => "uefi".into(),
        };
        let (config, given_up) = self.target.suit(Config::for_lab("five-node")?.first_nodes(3));
        given_up.iter().for_each(|what| println!("with {what}"));
        let cluster = config.cluster()?;
        let mut lab = Lab::start(&LabOptions { board, ..self.options(3, Some(config)) })?;
        let done = lab.run(|lab| uefi::run(story, &Watch::new(lab, cluster)));
        println!("consoles and disks: {}", lab.files().display());
        done
    }

    /// Runs three nodes, and a copy of one of them.
    fn copied(&self, story: &mut Story) -> Result<()> {
        let config = Config::for_lab("five-node")?.first_nodes(3);
        let cluster = config.cluster()?;
        let copy_of = Some(outage::COPIED);
        let mut lab = Lab::start(&LabOptions { copy_of, ..self.options(3, Some(config)) })?;
        let done = lab.run(|lab| outage::run(story, &Watch::new(lab, cluster), self.rounds));
        println!("consoles and disks: {}", lab.files().display());
        done
    }

    /// No target is refused here, because no reservations are used.
    fn leashed(&self, story: &mut Story) -> Result<()> {
        let watchdog = Board::load(&self.board)?.watchdog;
        let watchdog = watchdog.with_context(|| format!("the board `{}` has no watchdog to fence with", self.board))?;
        let config = Config::for_lab("watchdog")?;
        let cluster = config.cluster()?;
        let mut lab = Lab::start(&self.options(cluster.nodes.len() as u8, Some(config)))?;
        let done = lab.run(|lab| leash::run(story, &Watch::new(lab, cluster), &watchdog));
        println!("consoles and disks: {}", lab.files().display());
        done
    }

    fn options(&self, nodes: u8, config: Option<Config>) -> LabOptions {
        let (target, board, kvm) = (self.target, self.board.clone(), self.kvm);
        LabOptions { target, nodes, board, kernels: self.kernels.clone(), config, kvm, ..LabOptions::default() }
    }
}

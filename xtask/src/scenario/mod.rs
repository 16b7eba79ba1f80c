//! Scenarios on real VMs: the acceptance run, a short version of it, and the agent's behaviour with unsuitable targets
//! and disks.

mod check_disk;
mod debian;
mod gfs2;
mod input;
mod last_man;
mod late_write;
mod leash;
mod lio;
mod multipath;
mod outage;
mod pr;
mod qdisk;
mod rounds;
mod same_lun;
mod services;
mod setup;
mod shell;
mod split;
mod steps;
mod story;
mod transcript;
mod uefi;
mod volumes;
mod watch;
mod writes;

use anyhow::{Context, Result, bail, ensure};
use quorate_guest::line::Lock;

use crate::board::Board;
use crate::config::Config;
use crate::lab::{Lab, LabOptions};
use crate::target::{Kind, Layout};
use story::Story;
use watch::Watch;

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

/// The options of a run.
pub struct Run {
    pub which: Which,
    pub target: Kind,
    pub board: String,
    /// Debian suites whose kernels the nodes boot, in turn.
    pub kernels: Vec<String>,
    pub kvm: bool,
    /// Leave the VMs running afterwards, and accept commands.
    pub keep: bool,
    /// Run only these trials of `Qdisk`, `Gfs2`, `Operations`, `Services` or `ServicesPacemaker`; all if empty.
    pub only: Vec<String>,
    /// The number of rounds of `Split`, `Multipath` and `ServicesPacemaker`, and of some trials of `Gfs2`.
    pub rounds: u32,
    /// The number of nodes of `Gfs2`.
    pub nodes: u8,
    /// The random seed for the commands of `Pr` and the faults of `Gfs2` and `ServicesPostgres`.
    pub seed: u64,
    /// The number of commands of `Pr`.
    pub commands: u32,
    /// The duration of the random faults of `Gfs2` and `ServicesPostgres` in minutes.
    pub minutes: u32,
    /// The lock that the workers of `Gfs2` use.
    pub lock: Lock,
    /// `Debian` uses dracut for its initramfs.
    pub dracut: bool,
    /// The number of writes that the victim of `LioQueued` keeps queued.
    pub writes: u8,
    /// The value of `fencing.drain_ms` in the scenarios on LIO; its default if `None`.
    pub drain_ms: Option<u32>,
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
        let (config, given_up) = asked.clone().suited_to(self.target);
        if !given_up.is_empty() {
            story.step("the target is refused with the original configuration", |story| {
                input::refused(self, story, &asked.with_names_of(self.target))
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
            crate::control::serve(&mut lab)?;
        }
        done
    }

    /// Uses the given board, or `uefi` if that has no firmware.
    fn installed(&self, story: &mut Story) -> Result<()> {
        let board = match Board::for_qemu(&self.board)?.firmware {
            Some(_) => self.board.clone(),
            None => "uefi".into(),
        };
        let (config, given_up) = Config::for_lab("five-node")?.first_nodes(3).suited_to(self.target);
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

//! Scenarios in VMs on real targets.

mod acceptance;
mod appliance;
mod check_disk;
mod client;
mod debian;
mod formed;
mod gfs2;
mod health;
mod history;
mod input;
mod kit;
mod late_write;
mod ledger;
mod life;
mod lio;
pub mod locks;
mod long_run;
mod multipath;
mod new_disk;
mod outage;
mod postgres;
mod pr;
mod qdisk;
mod race;
mod rounds;
mod run;
mod same_lun;
mod selftest;
mod services;
mod setup;
mod transcript;
mod uefi;
mod volumes;

use anyhow::{Result, bail, ensure};
use quorate_lab::config::Config;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::LabOptions;
use quorate_lab::vm::target::{Kind, Layout};
use quorate_lab::watch::Watch;
use xtask::board::Board;

pub use run::Run;

/// Run in a system that is being installed.
const QUICK_BOOT: &str = include_str!("quick-boot.sh");

/// What `cargo xtask vm run NAME` plays. suite.rs says with which options the tests do.
pub struct Scenario {
    pub name: &'static str,
    what: &'static str,
    /// The parts that have results of their own and share a boot, in their order.
    pub trials: fn() -> Vec<&'static str>,
    run: fn(&Run, &mut Story) -> Result<()>,
}

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "five",
        what: "steps 1, 2 and 4 to 8 of the acceptance run",
        trials: Vec::new,
        run: |run, story| suited(run, story, Config::as_shipped("five-node")?, acceptance::five),
    },
    Scenario {
        name: "smoke",
        what: "formation, keys, a pause and a rejoin, with three nodes",
        trials: Vec::new,
        run: |run, story| first_nodes(run, story, 3, acceptance::smoke),
    },
    Scenario {
        name: "qdisk",
        what: "the winners of splits; failing disks and heuristics",
        trials: qdisk::names,
        run: |run, story| first_nodes(run, story, 5, |story, watch| qdisk::run(run, story, watch)),
    },
    Scenario {
        name: "split",
        what: "a split of 2 and 3 nodes, many times",
        trials: Vec::new,
        run: |run, story| first_nodes(run, story, 5, |story, watch| rounds::run(story, watch, run.rounds)),
    },
    Scenario {
        name: "outage",
        what: "a restarting switch and a copied machine reset no node",
        trials: Vec::new,
        run: with_copy,
    },
    Scenario {
        name: "late-write",
        what: "large writes of a frozen node do not land after its fence",
        trials: Vec::new,
        run: late_write::run,
    },
    Scenario {
        name: "lio-queued",
        what: "nor do those that a dead node has queued in LIO",
        trials: || names(&lio::queued::TRIALS),
        run: lio::queued::run,
    },
    Scenario {
        name: "evidence",
        what: "nor do those that the target holds for a minute, if the fence ends on evidence",
        trials: || names(&lio::evidence::TRIALS),
        run: lio::evidence::run,
    },
    Scenario {
        name: "fence-time",
        what: "the time from the end of the tolerated pause to the active view, with evidence",
        trials: || names(&lio::fence_time::TRIALS),
        run: lio::fence_time::run,
    },
    Scenario {
        name: "lio-restart",
        what: "power cuts of LIO after a fence",
        trials: || names(&lio::restart::TRIALS),
        run: lio::restart::run,
    },
    Scenario {
        name: "health",
        what: "what is told of faults of disks and quorum, and of the cause of a reset",
        trials: || names(&health::TRIALS),
        run: health::run,
    },
    Scenario {
        name: "same-lun",
        what: "data and quorum disk on one LUN",
        trials: Vec::new,
        run: |run, story| suited(run, story, Config::for_lab("same-lun")?, same_lun::run),
    },
    Scenario {
        name: "multipath",
        what: "two paths that are cut, slowed down and replaced",
        trials: Vec::new,
        run: |run, story| multipath::run(run, story, Layout::TwoLuns),
    },
    Scenario {
        name: "multipath-same-lun",
        what: "the same with one LUN",
        trials: Vec::new,
        run: |run, story| multipath::run(run, story, Layout::OneLun),
    },
    Scenario {
        name: "multipath-debian",
        what: "a GFS2 on two paths under Debian",
        trials: Vec::new,
        run: multipath::installed::run,
    },
    Scenario {
        name: "appliance",
        what: "images get a shell, a third node and a journal through their consoles",
        trials: Vec::new,
        run: appliance::run,
    },
    Scenario {
        name: "kit",
        what: "a kit from its folder to its removal, on each kind of host",
        trials: || names(kit::TRIALS),
        run: kit::run,
    },
    Scenario { name: "input", what: "unsuitable targets, disks and configurations", trials: Vec::new, run: input::run },
    Scenario {
        name: "gfs2",
        what: "GFS2 loses no acknowledged record in any fault",
        trials: gfs2::names,
        run: gfs2::run,
    },
    Scenario {
        name: "uefi",
        what: "nodes that their firmware boots from a VHDX",
        trials: Vec::new,
        run: with_firmware,
    },
    Scenario {
        name: "release-image",
        what: "the image of a release, given a configuration",
        trials: Vec::new,
        run: uefi::released,
    },
    Scenario { name: "debian", what: "Debian with a GFS2 in /etc/fstab", trials: Vec::new, run: debian::run },
    Scenario {
        name: "formed",
        what: "GFS2 on three installed Debians, which go on from a saved state",
        trials: || names(&formed::GFS2),
        run: |run, story| formed::run(run, story, "", &formed::GFS2),
    },
    Scenario {
        name: "fstab",
        what: "any GFS2 of /etc/fstab is mounted, guarded and watched",
        trials: || names(&formed::FSTAB),
        run: |run, story| formed::run(run, story, formed::SECOND_GFS2, &formed::FSTAB),
    },
    Scenario {
        name: "storage",
        what: "a GFS2 rides out storage that fails for one node or for all",
        trials: || names(&formed::storage::TRIALS),
        run: |run, story| formed::run(run, story, formed::storage::LOAD, &formed::storage::TRIALS),
    },
    Scenario {
        name: "storage-mpath",
        what: "its cuts and long outages with two paths",
        trials: || names(&formed::storage::ON_MULTIPATH),
        run: |run, story| formed::run(run, story, formed::storage::LOAD_ON_MULTIPATH, &formed::storage::ON_MULTIPATH),
    },
    Scenario {
        name: "storage-five",
        what: "two of five nodes lose their storage",
        trials: || names(&formed::storage::ON_FIVE),
        run: |run, story| formed::run_on(5, run, story, formed::storage::LOAD, &formed::storage::ON_FIVE),
    },
    Scenario {
        name: "thin-pool",
        what: "a service's synced files outlast a full thin pool",
        trials: || names(&formed::THIN_POOL),
        run: |run, story| formed::run(run, story, formed::THIN_LUN, &formed::THIN_POOL),
    },
    Scenario {
        name: "guards",
        what: "a standby cannot write to a service's partition, through a whole life",
        trials: Vec::new,
        run: |run, story| formed::run(run, story, formed::guards::ON_PARTITION, &[]),
    },
    Scenario {
        name: "guards-lvm",
        what: "the same for a volume group over two paths",
        trials: Vec::new,
        run: |run, story| formed::run(run, story, formed::guards::ON_LVM, &[]),
    },
    Scenario {
        name: "guards-neighbours",
        what: "two services, a GFS2 and the quorum disk share one LUN",
        trials: Vec::new,
        run: |run, story| formed::run(run, story, formed::guards::NEIGHBOURS, &[]),
    },
    Scenario {
        name: "cluster-test",
        what: "an operator runs all of `quorate cluster test` on three Debians with a service",
        trials: Vec::new,
        run: |run, story| formed::run(run, story, formed::platform::WHOLE, &[]),
    },
    Scenario {
        name: "cluster-test-ext4",
        what: "the test uses the file system of a service, and ends at Ctrl-C",
        trials: Vec::new,
        run: |run, story| formed::run(run, story, formed::platform::SERVICE_ONLY, &[]),
    },
    Scenario {
        name: "setup",
        what: "the guide to a first cluster, typed into stock Debian",
        trials: Vec::new,
        run: |run, story| setup::run(run, story, setup::first_cluster),
    },
    Scenario {
        name: "iscsi-target",
        what: "the guide to a target for a trial, and a cluster on it",
        trials: Vec::new,
        run: setup::iscsi_target::run,
    },
    Scenario {
        name: "upkeep",
        what: "the guides to alerts, a new secret, stop, start and uninstall",
        trials: Vec::new,
        run: setup::upkeep::run,
    },
    Scenario {
        name: "life",
        what: "from setup to destroy on two paths, with one command for each task",
        trials: Vec::new,
        run: life::run,
    },
    Scenario {
        name: "upgrade",
        what: "from the package of the last release to format 3, under load and with a node that is off",
        trials: Vec::new,
        run: life::upgrade,
    },
    Scenario {
        name: "upgrade-and-back",
        what: "GFS2 on LVM, PostgreSQL and a hook go from the last release to this one, back, and forward, under load",
        trials: Vec::new,
        run: life::upgrade_and_back,
    },
    Scenario {
        name: "newest-gfs2",
        what: "a user with sudo-rs on Debian sid, with dracut, rust-coreutils and a devices file of LVM",
        trials: Vec::new,
        run: life::newest_gfs2,
    },
    Scenario {
        name: "newest-service",
        what: "the same systems with a service that fails over",
        trials: Vec::new,
        run: life::newest_service,
    },
    Scenario {
        name: "setup-mistakes",
        what: "typical mistakes on that way",
        trials: Vec::new,
        run: |run, story| setup::run(run, story, setup::mistakes::run),
    },
    Scenario { name: "web-server", what: "the guide to a web server", trials: Vec::new, run: setup::web_server },
    Scenario {
        name: "web-server-on-gfs2",
        what: "a web server on GFS2",
        trials: Vec::new,
        run: setup::web_server_on_gfs2,
    },
    Scenario {
        name: "operations",
        what: "the documented procedures on that cluster",
        trials: || names(&setup::operations::TRIALS),
        run: |run, story| setup::run(run, story, |story, admin| setup::operations::run(run, story, admin)),
    },
    Scenario {
        name: "networks",
        what: "cards, bonds, VLANs and bridges under three managers",
        trials: Vec::new,
        run: setup::guest::networks,
    },
    Scenario {
        name: "own-card",
        what: "a node with a card of its own joins in the initramfs",
        trials: Vec::new,
        run: setup::guest::own_card,
    },
    Scenario {
        name: "open-iscsi",
        what: "a service on LVM and open-iscsi; boots that go wrong",
        trials: Vec::new,
        run: setup::guest::open_iscsi,
    },
    Scenario {
        name: "like-rhel",
        what: "the same with dracut, NetworkManager, firewalld and rpm",
        trials: Vec::new,
        run: setup::guest::like_rhel,
    },
    Scenario {
        name: "kvm-hosts",
        what: "images on GFS2 beside a corosync",
        trials: Vec::new,
        run: setup::guest::kvm_hosts,
    },
    Scenario { name: "nfs", what: "an NFS server whose client holds locks", trials: Vec::new, run: setup::guest::nfs },
    Scenario {
        name: "growth",
        what: "an upgrade without a reboot; disks that come, go and die",
        trials: Vec::new,
        run: setup::guest::growth,
    },
    Scenario {
        name: "new-disk",
        what: "a second data disk is added, fenced and removed",
        trials: Vec::new,
        run: new_disk::run,
    },
    Scenario {
        name: "services",
        what: "Apache on two nodes with every kind of fault",
        trials: || names(&services::web::TRIALS),
        run: services::web::run,
    },
    Scenario {
        name: "services-postgres",
        what: "PostgreSQL loses no commit in random faults",
        trials: Vec::new,
        run: services::postgres::run,
    },
    Scenario {
        name: "race",
        what: "a client's gap under quorate, and under Pacemaker with fence_scsi, SBD and dlm_controld",
        trials: || names(&race::TRIALS),
        run: race::run,
    },
    Scenario {
        name: "services-short",
        what: "a failover and a move in our own image",
        trials: Vec::new,
        run: services::short::run,
    },
    Scenario {
        name: "volumes",
        what: "a shared volume group with GFS2 and OCFS2",
        trials: Vec::new,
        run: volumes::run,
    },
    Scenario {
        name: "locks",
        what: "POSIX locks of crowds, a greedy user, QEMU, Samba and NFS",
        trials: || names(&locks::TRIALS),
        run: locks::run,
    },
    Scenario {
        name: "long-run",
        what: "GFS2 and PostgreSQL in random faults, also two at once",
        trials: Vec::new,
        run: long_run::run,
    },
    Scenario {
        name: "check-disk",
        what: "the verdict of `quorate disk test` on the target",
        trials: Vec::new,
        run: check_disk::run,
    },
    Scenario {
        name: "pr",
        what: "random reservation commands against the target model",
        trials: Vec::new,
        run: pr::run,
    },
    Scenario {
        name: "lab",
        what: "the lab's own disks, network and faults, without agents",
        trials: Vec::new,
        run: selftest::run,
    },
];

impl Scenario {
    /// The scenario that these options name. Fails with a list of the known names if they have another one.
    pub fn of(run: &Run) -> Result<&'static Scenario> {
        let Some(scenario) = SCENARIOS.iter().find(|scenario| scenario.name == run.scenario) else {
            let lines = SCENARIOS.iter().map(|scenario| format!("\n  {:<19} {}", scenario.name, scenario.what));
            bail!("there is no scenario `{}`; the scenarios are{}", run.scenario, lines.collect::<String>());
        };
        let trials = (scenario.trials)();
        if let Some(odd) = run.only.iter().find(|name| !trials.contains(&name.as_str())) {
            bail!("{} has no trial `{odd}`; its trials are [{}]", scenario.name, trials.join(", "));
        }
        ensure!(run.rounds > 0, "--rounds must be at least 1");
        let (least, most) = if scenario.name == "kit" { (2, 16) } else { (3, 5) };
        ensure!((least..=most).contains(&run.nodes), "--nodes must be from {least} to {most}");
        Ok(scenario)
    }

    /// Plays the scenario. The results of its trials are in the story.
    pub fn play(&self, run: &Run, story: &mut Story) -> Result<()> {
        (self.run)(run, story)
    }
}

fn names<T>(trials: &[(&'static str, T)]) -> Vec<&'static str> {
    trials.iter().map(|(name, _)| *name).collect()
}

/// The least, the median and the most of a measurement's rounds.
fn spread(values: &mut [f64], decimals: usize) -> String {
    values.sort_by(f64::total_cmp);
    let last = values.len() - 1;
    let median = f64::midpoint(values[last / 2], values[last.div_ceil(2)]);
    [values[0], median, values[last]].map(|value| format!("{value:.decimals$}")).join(" / ")
}

/// Runs a scenario on the first nodes of the acceptance run's cluster.
fn first_nodes(
    run: &Run,
    story: &mut Story,
    nodes: u8,
    scenario: impl FnOnce(&mut Story, &Watch<'_>) -> Result<()>,
) -> Result<()> {
    suited(run, story, Config::for_lab("five-node")?.first_nodes(nodes), scenario)
}

/// Runs all nodes of this configuration, relaxed to the capabilities of the target.
fn suited(
    run: &Run,
    story: &mut Story,
    asked: Config,
    scenario: impl FnOnce(&mut Story, &Watch<'_>) -> Result<()>,
) -> Result<()> {
    if run.target == Kind::Istgt {
        story.step("the keys that istgt lists after a preempt", |story| input::istgt(run, story))?;
    }
    let (config, given_up) = run.target.suit(asked.clone());
    if !given_up.is_empty() {
        story.step("the target is refused with the original configuration", |story| {
            input::refused(run, story, &run.target.name_disks(asked))
        })?;
        given_up.iter().for_each(|what| println!("continuing with {what}"));
    }
    run.watch(config, |options| options, |watch| scenario(story, watch))
}

/// Uses the given board, or `uefi` if that has no firmware.
fn with_firmware(run: &Run, story: &mut Story) -> Result<()> {
    let board = match Board::for_qemu(&run.board)?.firmware {
        Some(_) => run.board.clone(),
        None => "uefi".into(),
    };
    let (config, given_up) = run.target.suit(Config::for_lab("five-node")?.first_nodes(3));
    given_up.iter().for_each(|what| println!("with {what}"));
    run.watch(config, |options| LabOptions { board, ..options }, |watch| uefi::run(story, watch))
}

/// Runs three nodes, and a copy of one of them.
fn with_copy(run: &Run, story: &mut Story) -> Result<()> {
    let (config, copy_of) = (Config::for_lab("five-node")?.first_nodes(3), Some(outage::COPIED));
    run.watch(config, |options| LabOptions { copy_of, ..options }, |watch| outage::run(story, watch, run.rounds))
}

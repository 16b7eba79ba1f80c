//! GFS2 on the cluster, with the agent in place of dlm_controld. The trials inject faults at various moments, and check
//! that journals are replayed, work continues, and every acknowledged record exists. Most trials share one
//! boot. Each begins and ends with all nodes in one view, and all of them working on the file system.

mod bench;
mod by_hand;
mod console;
mod faults;
mod fences;
mod form;
mod fsck;
mod last_man;
mod lvm;
mod moments;
mod outside;
mod reconfigure;
mod stage;
mod upgrade;
mod withdraw;
mod workload;

use anyhow::{Context, Result};
use quorate_lab::config::Config;
use quorate_lab::machines::Machines;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::vm::open_iscsi;
use quorate_lab::watch::Watch;
use xtask::image::extras::{self, Extras};
use xtask::process;

use super::Run;
use stage::Stage;

/// Sufficient for five journals, and for some hours of records.
const DATA_BYTES: u64 = 512 << 20;
/// The smallest journal of mkfs.gfs2, because the time of a replay grows with its size.
const JOURNAL_MIB: &str = "8";
/// The part of the lock table after the cluster's name: the name of the lockspace.
const FILE_SYSTEM: &str = "storage";

/// A trial.
struct Trial {
    /// The name for `--only`.
    name: &'static str,
    /// A description of the fault and the expected result.
    what: &'static str,
    run: fn(&mut Story, &Stage<'_>) -> Result<()>,
}

const TRIALS: [Trial; 22] = [
    Trial { name: "form", what: "files written by one node are immediately visible to all others", run: form::run },
    Trial { name: "outside", what: "the volume of the file system grows beyond the data disk", run: outside::run },
    Trial { name: "pause", what: "the holder of the reservation is paused while it writes", run: faults::pause },
    Trial { name: "cut", what: "a node loses its network but still reaches the disks", run: faults::cut },
    Trial { name: "link", what: "the link between two nodes breaks, and a third hears both", run: faults::link },
    Trial { name: "kill", what: "a node loses power", run: faults::kill },
    Trial { name: "two", what: "two nodes fail at once", run: faults::two },
    Trial { name: "coordinator", what: "the coordinator fails during a recovery", run: moments::coordinator },
    Trial { name: "mounting", what: "a node fails while another one mounts", run: moments::mounting },
    Trial {
        name: "mount-race",
        what: "two nodes mount at the same time and one of them fails, --rounds times",
        run: moments::race,
    },
    Trial { name: "leaving", what: "a node fails while another one unmounts", run: moments::leaving },
    Trial { name: "slots", what: "a node fails while the kernels exchange their slots", run: moments::slots },
    Trial { name: "remount", what: "all nodes unmount one after the other and mount again", run: moments::remount },
    Trial { name: "withdraw", what: "GFS2 withdraws on one node, but the node keeps running", run: withdraw::run },
    Trial { name: "failed-write", what: "GFS2 withdraws because its disk fails", run: withdraw::after_failed_write },
    Trial { name: "by-hand", what: "one node leaves and one is fenced at an operator's request", run: by_hand::run },
    Trial { name: "last-man", what: "nodes fail until one is left; then they return", run: last_man::run },
    Trial {
        name: "blackout",
        what: "all nodes lose power and boot again, then the holder fails, --rounds times",
        run: last_man::blackout,
    },
    Trial { name: "bench", what: "the time from a pause to the replayed journal, ten times", run: bench::run },
    Trial { name: "fences", what: "one node after the other fails and reboots, --rounds times", run: fences::run },
    Trial { name: "workload", what: "random faults for --minutes", run: workload::run },
    // Must be the last trial: afterwards the cluster runs a configuration with a different key, which no image has.
    Trial { name: "config", what: "the configuration changes while all nodes are working", run: reconfigure::run },
];

/// These trials have their own disks and their own boots.
const LVM: &str = "lvm";
const UPGRADE: &str = "upgrade";

pub fn names() -> Vec<&'static str> {
    TRIALS.iter().map(|trial| trial.name).chain([LVM, UPGRADE]).collect()
}

/// Runs the chosen trials.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let chosen: Vec<&Trial> = TRIALS.iter().filter(|trial| run.wants(trial.name)).collect();
    if !chosen.is_empty() {
        on_disk(run, story, run.nodes, &chosen)?;
    }
    if run.wants(LVM) {
        story.trial(LVM, |story| lvm::run(run, story));
    }
    if run.wants(UPGRADE) {
        story.trial(UPGRADE, |story| upgrade::run(run, story));
    }
    Ok(())
}

/// Runs trials with a file system directly on the data disk.
fn on_disk(run: &Run, story: &mut Story, nodes: u8, trials: &[&Trial]) -> Result<()> {
    let (mut config, given_up) = run.target.suit(Config::as_shipped("gfs2")?.first_nodes(nodes));
    config.cluster.fencing.evidence = run.open_iscsi;
    given_up.iter().for_each(|what| println!("with {what}"));
    let cluster = config.cluster()?;
    let mut lab = prepare(run, nodes, config, Extras::default().with_device_mapper()?)?;
    let made = make_file_system(&lab, &cluster.name)?;
    lab.boot_nodes()?;
    let done = lab.run(|lab| {
        let watch = Watch::new(lab, cluster);
        let stage = Stage::new(&watch, run)?;
        let done = play(story, &stage, &made, trials);
        if done.is_err() {
            stage.show_ends();
        }
        done
    });
    run.finish(&mut lab, done)
}

fn play(story: &mut Story, stage: &Stage<'_>, made: &str, trials: &[&Trial]) -> Result<()> {
    story.step("the nodes boot, form a cluster and mount", |story| {
        story.saw(made);
        stage.mounted(&stage.ids(), &Default::default())?;
        stage.work(&stage.ids())?;
        story.saw("every node has mounted the file system and is working");
        Ok(())
    })?;
    for trial in trials {
        let play = |story: &mut Story| {
            println!("   {}", trial.what);
            (trial.run)(story, stage)
        };
        if !story.trial(trial.name, |story| story.step(trial.name, play)) {
            stage.show_ends();
            stage.calm().with_context(|| format!("the cluster did not recover after {}", trial.name))?;
        }
    }
    story.step("all nodes unmount, and fsck.gfs2 checks the file system", |story| {
        stage.verify(story, &stage.ids())?;
        stage.unmount(&stage.ids())?;
        story.saw("unmounted everywhere");
        story.saw(fsck::run(stage, &stage.watch.lab.data_file().path)?);
        Ok(())
    })
}

/// A lab in which everything but the nodes is running.
fn prepare(run: &Run, nodes: u8, config: Config, extras: Extras) -> Result<Lab> {
    let options = run.options(nodes, Some(config.clone()));
    let own_initiator = run.open_iscsi;
    let extras = if own_initiator { open_iscsi::add_to(extras, "")? } else { extras };
    let lab = Lab::prepare(&LabOptions { extras, own_initiator, data_bytes: DATA_BYTES, ..options })?;
    eprintln!("{}", lab.format_qdisk(&config)?);
    Ok(lab)
}

/// Creates the file system in the file behind the data disk, before any node has read it.
fn make_file_system(lab: &Lab, cluster: &str) -> Result<String> {
    let printed = process::output(
        extras::gfs2_program("mkfs.gfs2")?
            .args(["-O", "-p", "lock_dlm", "-t", &format!("{cluster}:{FILE_SYSTEM}"), "-j", "5", "-J", JOURNAL_MIB])
            .arg(&lab.data_file().path),
    )?;
    let printed = String::from_utf8_lossy(&printed);
    let reported = printed
        .lines()
        .filter(|line| ["Lock table", "Journals", "Journal size"].iter().any(|word| line.starts_with(word)));
    let words = reported.flat_map(|line| line.split_whitespace().chain([";"])).collect::<Vec<_>>().join(" ");
    Ok(format!("mkfs.gfs2: {}", words.replace(" ;", ";")))
}

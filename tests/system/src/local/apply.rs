//! Changes the configuration of five running agents on this machine, without restarting any. One
//! command adds a sixth node and changes a heuristic, the next one changes the key. A node that starts with the old
//! configuration receives the new one from its peers. If all nodes do, they read it from the quorum disk, or get it
//! from an operator if the disk has none. Last, the data disk is replaced.

use std::os::unix::fs::FileExt;
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use fs_err as fs;
use quorate::api::report::Keys;
use quorate::base::{ClusterId, Key};
use quorate::config::build::Loopback;
use quorate::config::{Cluster as Config, DataDisk, Heuristic, Probe};
use quorate::disk::Unit;
use quorate::disk::config_area::{self, COPIES};
use quorate::disk::record::first_record;
use quorate_lab::local::Agent;
use xtask::process;

use super::stage::Stage;

const DATA: &str = "data.img";
const NEXT_DATA: &str = "next.img";
const QDISK: &str = "qdisk.img";
const DISK_BYTES: u64 = 1024 * 1024;
const CLUSTER: u16 = 0x4150;
const FIRST_PORT: u16 = 17_301;
/// Keys in the sources are public and protect nothing.
const KEY: [u8; 32] = *b"the-first-key-of-this-run-------";
const NEXT_KEY: [u8; 32] = *b"lab-key-that-comes-after-it-----";

pub fn run() -> Result<()> {
    Stage::with(Stage::play)
}

/// A cluster of this many nodes. The quorum disk keeps the votes that it has with five nodes.
fn config(nodes: u8, version: u32, interval_ms: u32) -> Result<Config> {
    let loopback = Loopback {
        name: "apply",
        id: CLUSTER,
        nodes,
        first_port: FIRST_PORT,
        key: KEY,
        data: DATA,
        qdisk: Some(QDISK),
    };
    let Ok(mut config) = loopback.cluster() else { bail!("the loopback configuration is invalid") };
    config.version = version;
    let Some(qdisk) = &mut config.qdisk else { bail!("the loopback cluster has no quorum disk") };
    qdisk.votes = 4;
    qdisk.min_score = 1;
    let Ok(link) = "lo".try_into() else { bail!("`lo` is not accepted as an interface name") };
    qdisk.heuristics.clear();
    let _ =
        qdisk.heuristics.push(Heuristic { probe: Probe::Link(link), score: 1, interval_ms, timeout_ms: 500, tko: 2 });
    Ok(config)
}

/// The number of configurations on a quorum disk that this key can authenticate.
fn opened(disk: &[u8], key: &[u8; 32]) -> usize {
    let (unit, cluster, key) = (Unit::SMALLEST, ClusterId(CLUSTER), [Some(Key::new(key))]);
    let places =
        config_area::Place::ALL.into_iter().flat_map(|it| (0..COPIES).map(move |copy| unit.config_offset(it, copy)));
    let copies = places.filter_map(|at| disk.get(at..at + unit.config_bytes()));
    let opens = |copy: &&[u8]| {
        let named = config_area::named(first_record(copy), cluster);
        named.is_ok_and(|config| config_area::decode(copy, unit, cluster, config, &key).is_some())
    };
    copies.filter(opens).count()
}

impl Stage {
    fn play(&mut self) -> Result<()> {
        for disk in [DATA, QDISK] {
            fs::File::create(self.dir.join(disk))?.set_len(DISK_BYTES)?;
        }
        let old = self.write("old", &config(5, 1, 1_000)?)?;
        let new = self.write("new", &config(6, 2, 2_000)?)?;
        process::output(
            Command::new(&self.binary)
                .args(["qdisk", "format", "--yes", "--adopt", "--config"])
                .arg(&old)
                .arg("--device")
                .arg(self.dir.join(QDISK)),
        )?;
        for id in 1..=5 {
            self.start(id, &old)?;
        }
        self.step("five nodes, configuration 1", &[1, 2, 3, 4, 5], 9)?;
        let incarnations = self.incarnations(5)?;
        let begun = Instant::now();
        let answer = self.quorate(2, &["config", "apply", "--yes", &new.to_string_lossy()])?;
        println!("{}", answer.trim_end());
        println!("`config apply` on node 2 took {} ms", begun.elapsed().as_millis());
        self.start(6, &new)?;
        self.step("six nodes, configuration 2", &[1, 2, 3, 4, 5, 6], 10)?;
        ensure!(self.incarnations(5)? == incarnations, "a node was restarted");
        println!("no node was restarted");

        self.agents[2].kill()?;
        self.step("without node 3", &[1, 2, 4, 5, 6], 9)?;
        self.agents[2].start()?;
        self.step("node 3 started with its old configuration and now has the new one", &[1, 2, 3, 4, 5, 6], 10)?;

        // The new configuration names the previous key, which stays valid until a later change removes it.
        let mut changed = config(6, 3, 2_000)?;
        (changed.key, changed.previous_key) = (NEXT_KEY, Some(KEY));
        let changed = self.write("another-key", &changed)?;
        let incarnations = self.incarnations(6)?;
        // As typed on a console: the agent itself reads the file.
        let answer = self.socket(5).command(&format!("config apply {}", changed.display()))?;
        ensure!(matches!(answer, Some((quorate::api::Exit::Ok, _))), "node 5 replied {answer:?}");
        self.in_use("six nodes with a different key", 3)?;
        ensure!(self.incarnations(6)? == incarnations, "a node was restarted");
        self.agents[2].kill()?;
        self.step("without node 3", &[1, 2, 4, 5, 6], 9)?;
        self.agents[2].start()?;
        self.step("node 3 started with the old key and now has the new one", &[1, 2, 3, 4, 5, 6], 10)?;
        self.in_use("all nodes have the new key", 3)?;

        self.wait("the quorum disk has configuration 3", |stage| {
            let disk = stage.dir.join(QDISK);
            let shown = process::output(Command::new(&stage.binary).args(["qdisk", "show"]).arg(disk))?;
            Ok(String::from_utf8_lossy(&shown).contains("Kept     configuration 3 "))
        })?;
        self.stop_all()?;
        self.start_the_first_five()?;
        self.agents[5].start()?;
        self.step(
            "all nodes restarted with configuration 1, and read the newest from the quorum disk",
            &[1, 2, 3, 4, 5, 6],
            10,
        )?;
        self.in_use("all nodes have the new key", 3)?;

        self.stop_all()?;
        let kept = Unit::SMALLEST.area_bytes() as u64..Unit::SMALLEST.whole_bytes() as u64;
        let qdisk = fs::OpenOptions::new().write(true).open(self.dir.join(QDISK))?;
        qdisk.file().write_all_at(&vec![0; (kept.end - kept.start) as usize], kept.start)?;
        self.start_the_first_five()?;
        self.wait("all nodes wait for configuration 3", |stage| {
            let waits = |agent: &Agent| agent.tail(40).contains("which this node does not have");
            Ok(stage.agents[..5].iter().all(waits))
        })?;
        self.quorate(4, &["config", "apply", "--yes", &changed.to_string_lossy()])?;
        self.agents[5].start()?;
        self.step(
            "all nodes restarted without a copy on the quorum disk, and one was given the newest",
            &[1, 2, 3, 4, 5, 6],
            10,
        )?;

        let opens =
            |stage: &Stage, key: &[u8; 32]| Ok::<_, anyhow::Error>(opened(&fs::read(stage.dir.join(QDISK))?, key) > 0);
        self.wait("the quorum disk has a copy for the old key too", |stage| opens(stage, &KEY))?;
        // A new configuration without the previous key, which is then invalid everywhere, including the quorum disk.
        let mut last = config(6, 4, 2_000)?;
        last.key = NEXT_KEY;
        let last = self.write("without-the-old-key", &last)?;
        self.quorate(1, &["config", "apply", "--yes", &last.to_string_lossy()])?;
        self.in_use("all nodes have dropped the old key", 4)?;
        self.wait("the quorum disk has no copy for the old key", |stage| {
            Ok(opens(stage, &NEXT_KEY)? && !opens(stage, &KEY)?)
        })?;
        self.replace_data_disk()
    }

    /// Adds a data disk with one change, and removes the first with another.
    fn replace_data_disk(&mut self) -> Result<()> {
        fs::File::create(self.dir.join(NEXT_DATA))?.set_len(DISK_BYTES)?;
        let incarnations = self.incarnations(6)?;
        let mut next = Config { key: NEXT_KEY, ..config(6, 5, 2_000)? };
        let Ok(device) = NEXT_DATA.try_into() else { bail!("the name of the disk is too long") };
        ensure!(next.data.push(DataDisk { id: Some(2), device, wwid: None }).is_ok(), "no room for a second disk");
        self.quorate(1, &["config", "apply", "--yes", &self.write("two-disks", &next)?.to_string_lossy()])?;
        ensure!(self.disks(1)? == ["data.img active", "next.img active"], "the command has ended too early");
        next.version += 1;
        next.data.remove(0);
        self.quorate(1, &["config", "apply", "--yes", &self.write("next-disk", &next)?.to_string_lossy()])?;
        for id in 1..=6 {
            self.wait(&format!("node {id} has let go of the first disk"), |it| {
                Ok(it.disks(id)? == ["next.img active"])
            })?;
        }
        ensure!(self.incarnations(6)? == incarnations, "a node was restarted");
        self.agents[2].kill()?;
        self.step("node 3 is fenced on the new disk", &[1, 2, 4, 5, 6], 9)
    }

    /// The data disks of a node, each with its role.
    fn disks(&self, id: u8) -> Result<Vec<String>> {
        let disks = self.socket(id).ask::<Keys>()?.into_iter().flat_map(|keys| keys.disks);
        Ok(disks.map(|disk| format!("{} {}", disk.device, disk.role)).collect())
    }

    fn stop_all(&mut self) -> Result<()> {
        self.agents.iter_mut().try_for_each(Agent::kill)
    }

    fn start_the_first_five(&mut self) -> Result<()> {
        self.agents[..5].iter_mut().try_for_each(Agent::start)
    }

    /// Waits until all six nodes use this version.
    fn in_use(&mut self, what: &str, version: u32) -> Result<()> {
        self.wait(what, |stage| {
            for id in 1..=6 {
                if stage.socket(id).status()?.is_none_or(|status| status.config_version != version) {
                    return Ok(false);
                }
            }
            Ok(true)
        })
    }
}

//! A cluster configuration, adapted for a trial.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use argh::FromArgs;
use quorate::base::{ClusterId, mac};
use quorate::cli::disk::qdisk::{FormatCommand, Wanted, format};
use quorate::config::build::LAB_TIMING;
use quorate::config::{Cluster, DataDisk, TIMING, Timing, Workload, check, defaults, show};
use quorate_guest::writer;
use xtask::build;
use xtask::config::{Source, blob};
use xtask::image::extras::Extras;

/// The guest tool in a machine that runs it as the writer.
pub const WRITER: &str = "/usr/bin/writer";

/// The workload that runs the guest tool at this path as the writer.
pub fn writer_at(guest: &Path) -> Result<Workload> {
    let argv = format!("{}\0{}", guest.display(), writer::VERB);
    Ok(Workload::Program(argv.as_str().try_into().with_context(|| format!("{} is too long", guest.display()))?))
}

/// The configuration as a TOML file.
pub fn toml(cluster: &Cluster) -> Result<String> {
    let mut text = String::new();
    show::toml(cluster, &mut text)?;
    // The product's output omits the keys, which come in this order.
    let signing_key = cluster.qdisk.as_ref().map(|qdisk| qdisk.signing_key);
    for key in [Some(cluster.key), cluster.previous_key, signing_key].into_iter().flatten() {
        let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
        text = text.replacen(show::KEY_SET, &key, 1);
    }
    Ok(text)
}

/// A configuration with modifications for a trial.
#[derive(Clone, Debug)]
pub struct Config {
    path: PathBuf,
    /// Not checked since its last change: see [`Config::cluster`].
    pub cluster: Cluster,
    damaged: bool,
}

impl Config {
    /// Reads `configs/NAME.toml`, or the file itself if `name` is a path.
    pub fn load(name: &str) -> Result<Self> {
        Self::parse(Source::read(name)?)
    }

    /// Reads a configuration with these `[[service]]` tables in place of its own, which must be at its end.
    pub fn load_with_services(name: &str, services: &str) -> Result<Self> {
        let Source { path, text } = Source::read(name)?;
        let cluster = text.split_once("[[service]]").map_or(text.as_str(), |(cluster, _)| cluster);
        Self::parse(Source { path, text: format!("{cluster}{services}") })
    }

    fn parse(source: Source) -> Result<Self> {
        Ok(Self { cluster: source.cluster()?, path: source.path, damaged: false })
    }

    /// Reads a configuration for the lab. If the file does not set the timing, silent nodes are evicted soon, because
    /// scenarios pause nodes on purpose and wait for the consequences. If it does not set a workload, the writer runs
    /// behind the gate, whose stamps show when each node could write.
    pub fn for_lab(name: &str) -> Result<Self> {
        Self::for_lab_with(name, &LAB_TIMING)
    }

    /// Like [`Config::for_lab`], with the timing that users get. Five emulated machines on two busy processors stall
    /// for more than half a second now and then, so scenarios that every commit runs need its longer pause.
    pub fn as_shipped(name: &str) -> Result<Self> {
        Self::for_lab_with(name, &TIMING)
    }

    /// Like [`Config::for_lab`], with the longest pause and the join time of `usual` unless the file sets its own.
    pub fn for_lab_with(name: &str, usual: &Timing) -> Result<Self> {
        let mut config = Self::load(name)?;
        let timing = &mut config.cluster.timing;
        if (timing.heartbeat_ms, timing.max_pause_ms, timing.join_wait_ms)
            == (TIMING.heartbeat_ms, TIMING.max_pause_ms, TIMING.join_wait_ms)
        {
            (timing.max_pause_ms, timing.join_wait_ms) = (usual.max_pause_ms, usual.join_wait_ms);
        }
        if config.cluster.mounts.is_empty() && config.cluster.workload == Workload::Nothing {
            config.cluster.workload = writer_at(Path::new(WRITER))?;
        }
        config.cluster()?;
        Ok(config)
    }

    /// The checked configuration.
    pub fn cluster(&self) -> Result<Cluster> {
        // Adds the file's name, because the check reports only the key.
        check::cluster(&self.cluster).with_context(|| self.path.display().to_string())?;
        Ok(self.cluster.clone())
    }

    /// The binary form, as the agent reads it from its image.
    pub fn blob(&self) -> Result<Vec<u8>> {
        let mut bytes = blob(&self.cluster()?)?;
        if self.damaged {
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
        }
        Ok(bytes)
    }

    /// Keeps only the nodes with ids up to `count`.
    pub fn first_nodes(mut self, count: u8) -> Self {
        let votes = |cluster: &Cluster| defaults::qdisk_votes(cluster.nodes.iter().map(|node| node.votes)) as u16;
        let usual = votes(&self.cluster);
        self.cluster.nodes.retain(|node| node.id.get() <= count);
        let fewer = votes(&self.cluster);
        if let Some(qdisk) = self.cluster.qdisk.as_mut().filter(|qdisk| qdisk.votes == usual) {
            qdisk.votes = fewer;
        }
        self
    }

    /// Changes the device of the first data disk.
    pub fn with_data_device(mut self, device: &str) -> Self {
        if let Some(disk) = self.cluster.data.first_mut() {
            disk.device = device.try_into().expect("a device's name is short");
        }
        self
    }

    /// Adds a data disk.
    pub fn with_second_disk(mut self, device: &str) -> Self {
        let device = device.try_into().expect("a device's name is short");
        self.cluster.data.push(DataDisk { device, id: None, wwid: None }).expect("there is room for a second disk");
        self
    }

    /// Raises the version by this much.
    pub fn later(mut self, versions: u32) -> Self {
        self.cluster.version += versions;
        self
    }

    /// Changes the device of the quorum disk.
    pub fn with_qdisk_device(mut self, device: &str) -> Self {
        if let Some(qdisk) = &mut self.cluster.qdisk {
            qdisk.device = device.try_into().expect("a device's name is short");
        }
        self
    }

    /// Runs the writer behind the gate.
    pub fn with_writer(self) -> Result<Self> {
        Ok(self.with_workload(writer_at(Path::new(WRITER))?))
    }

    /// Adds to an image what this configuration needs there.
    pub fn add_needs_to(&self, extras: Extras) -> Result<Extras> {
        let extras = extras.with_needs_of(&self.cluster()?)?;
        let has_writer = self.cluster.workload == writer_at(Path::new(WRITER))?;
        Ok(if has_writer { extras.with_program(&WRITER[1..], &build::guest()?) } else { extras })
    }

    /// Removes all mounts, so that the workload can mount instead.
    pub fn without_mounts(mut self) -> Self {
        self.cluster.mounts.clear();
        self
    }

    /// Sets the longest pause that evicts no node.
    pub fn with_max_pause(mut self, ms: u32) -> Self {
        self.cluster.timing.max_pause_ms = ms;
        self
    }

    /// Sets the wait for the queued writes of a fenced node; `None` leaves it to the agent.
    pub fn with_queued_writes_ms(mut self, queued_writes_ms: Option<u32>) -> Self {
        self.cluster.fencing.queued_writes_ms = queued_writes_ms.unwrap_or(self.cluster.fencing.queued_writes_ms);
        self
    }

    /// Gives each agent the card with its node's MAC address.
    pub fn with_own_cards(mut self) -> Self {
        for node in &mut self.cluster.nodes {
            let card = node.mac.and_then(|address| mac::text(address).to_string().parse().ok());
            node.interfaces = card.into_iter().collect();
        }
        self
    }

    /// Changes the cluster id.
    pub fn with_cluster_id(mut self, id: u16) -> Self {
        self.cluster.id = ClusterId(id);
        self
    }

    /// Flips one bit in the binary form.
    pub fn damaged(mut self) -> Self {
        self.damaged = true;
        self
    }

    /// Sets the workload.
    pub fn with_workload(mut self, workload: Workload) -> Self {
        self.cluster.workload = workload;
        self
    }

    /// Formats the quorum disk of this cluster in a file behind a LUN. With the option `--adopt`, nodes may count it
    /// from their first boot.
    pub fn format_qdisk(&self, file: &Path, options: &[&str]) -> Result<String> {
        let mut config = tempfile::NamedTempFile::new()?;
        config.write_all(&Self { damaged: false, ..self.clone() }.blob()?)?;
        let (config_path, device) = (config.path().display().to_string(), file.display().to_string());
        let args = [&["--config", &config_path, "--device", &device, "--yes"], options].concat();
        // Uses the arguments of the command line, so that the trial covers the same code as an administrator's command.
        let command = FormatCommand::from_args(&["quorate", "qdisk", "format"], &args)
            .map_err(|exit| anyhow::anyhow!("quorate qdisk format: {}", exit.output))?;
        let formatted = Wanted::from_command(&command).and_then(|wanted| format(&wanted, |_| true));
        match formatted {
            Ok(formatted) => Ok(formatted.to_string()),
            Err(error) => bail!("quorate qdisk format: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_smaller_cluster_has_its_own_quorum_disk_votes() {
        let cluster = Config::load("five-node").unwrap().first_nodes(3).cluster().unwrap();
        assert_eq!((cluster.nodes.len(), cluster.qdisk.unwrap().votes), (3, 2));
    }
}

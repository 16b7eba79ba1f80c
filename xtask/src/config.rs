//! A cluster configuration: read from its file, adapted, and encoded for images and disks.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use argh::FromArgs;
use fs_err as fs;
use quorate::base::ClusterId;
use quorate::base::limits::BLOB_BYTES_MAX;
use quorate::cli::qdisk::{FormatCommand, Wanted, format};
use quorate::config::build::LAB_TIMING;
use quorate::config::check::{EXAMPLE_KEY, EXAMPLE_SIGNING_KEY};
use quorate::config::schema::text;
use quorate::config::{Cluster, TIMING, Timing, Workload, blob, check, defaults};
use quorate::drv::os::clock;

use crate::{board, paths};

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
        let path = board::named_file("configs", name);
        if !path.is_file() {
            bail!("there is no configuration at {}; the configurations are in configs/", path.display());
        }
        let written = fs::read_to_string(&path)?;
        Self::parse(path, written)
    }

    /// Reads a configuration with these `[[service]]` tables in place of its own, which must be at its end.
    pub fn load_with_services(name: &str, services: &str) -> Result<Self> {
        let path = board::named_file("configs", name);
        let written = fs::read_to_string(&path)?;
        let cluster = written.split_once("[[service]]").map_or(written.as_str(), |(cluster, _)| cluster);
        Self::parse(path, format!("{cluster}{services}"))
    }

    fn parse(path: PathBuf, mut written: String) -> Result<Self> {
        for (example, file) in [(hex(EXAMPLE_KEY), "cluster.key"), (hex(EXAMPLE_SIGNING_KEY), "qdisk.key")] {
            if written.contains(&example) {
                written = written.replace(&example, &own_key(file)?);
            }
        }
        let cluster = text::cluster(&written).with_context(|| path.display().to_string())?;
        Ok(Self { path, cluster, damaged: false })
    }

    /// Reads a configuration for the lab. If the file does not set the timing, silent nodes are evicted soon, because
    /// scenarios pause nodes on purpose and wait for the consequences. If it does not set a workload, the writer runs
    /// behind the gate, whose stamps show when each node could write.
    pub fn for_lab(name: &str) -> Result<Self> {
        Self::for_lab_with(name, &LAB_TIMING)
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
            config.cluster.workload = Workload::Writer;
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
        let mut buffer = vec![0; BLOB_BYTES_MAX];
        let bytes = blob::encode(&self.cluster()?, &mut buffer)
            .map_err(|error| anyhow::anyhow!("{}: {error}", self.path.display()))?;
        let mut bytes = bytes.to_vec();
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

    /// Changes the device of the quorum disk.
    pub fn with_qdisk_device(mut self, device: &str) -> Self {
        if let Some(qdisk) = &mut self.cluster.qdisk {
            qdisk.device = device.try_into().expect("a device's name is short");
        }
        self
    }

    /// Runs the writer behind the gate.
    pub fn with_writer(mut self) -> Self {
        self.cluster.workload = Workload::Writer;
        self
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
    pub fn with_drain_ms(mut self, drain_ms: Option<u32>) -> Self {
        self.cluster.fencing.drain_ms = drain_ms;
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
        let words = [&["--config", &config_path, "--device", &device, "--yes"], options].concat();
        // Uses the arguments of the command line, so that the trial covers the same code as an administrator's command.
        let command = FormatCommand::from_args(&["quorate", "qdisk", "format"], &words)
            .map_err(|exit| anyhow::anyhow!("quorate qdisk format: {}", exit.output))?;
        let formatted = Wanted::from_command(&command).and_then(|wanted| format(&wanted, |_| true));
        match formatted {
            Ok(formatted) => Ok(formatted.to_string()),
            Err(error) => bail!("quorate qdisk format: {error}"),
        }
    }
}

/// A key of this machine's clusters, which replaces a public example key. It is generated only once, so the same
/// sources produce the same image.
fn own_key(file: &str) -> Result<String> {
    let path = paths::target().join(file);
    if !path.exists() {
        fs::create_dir_all(paths::target())?;
        // Readable only by its owner, and created atomically in case another process generates a key at the same time.
        let mut drawn = tempfile::NamedTempFile::new_in(paths::target())?;
        drawn.write_all(hex([(); 32].map(|()| clock::random_u64() as u8)).as_bytes())?;
        match drawn.persist_noclobber(&path) {
            Ok(_) => println!("key:       {} (created, replaces the example key)", path.display()),
            Err(other) => ensure!(path.exists(), other),
        }
    }
    Ok(fs::read_to_string(&path)?)
}

fn hex(key: [u8; 32]) -> String {
    key.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use quorate::config::check::secret_key;

    use super::*;

    #[test]
    fn all_configurations_can_be_encoded_and_decoded() {
        let few = ["five-node", "embedded", "two-node", "three-node-no-qdisk", "weighted"];
        for name in few.into_iter().chain(["sixteen-node", "two-data-disks", "same-lun", "watchdog", "gfs2"]) {
            let config = Config::load(name).unwrap();
            assert_eq!(blob::decode(&config.blob().unwrap()).unwrap(), config.cluster().unwrap());
            secret_key(&config.cluster().unwrap()).unwrap();
        }
    }

    #[test]
    fn a_smaller_cluster_has_its_own_quorum_disk_votes() {
        let cluster = Config::load("five-node").unwrap().first_nodes(3).cluster().unwrap();
        assert_eq!((cluster.nodes.len(), cluster.qdisk.unwrap().votes), (3, 2));
    }
}

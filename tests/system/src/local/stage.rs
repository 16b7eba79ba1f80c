//! Agents that share one directory and one compiled configuration, so that the configuration can be changed.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use fs_err as fs;
use quorate::base::limits::BLOB_BYTES_MAX;
use quorate::config::{Cluster as Config, blob};
use quorate_lab::local::{Agent, Socket};
use quorate_lab::wait;
use xtask::{build, process};

/// The timeout of each condition. The measured times are printed.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Stage {
    /// For commands, and for the agents that `start` adds.
    pub binary: PathBuf,
    pub dir: PathBuf,
    pub agents: Vec<Agent>,
}

impl Stage {
    /// Plays a scenario on an empty stage. Prints the ends of the logs if it fails.
    pub fn with(play: impl FnOnce(&mut Stage) -> Result<()>) -> Result<()> {
        let dir = tempfile::Builder::new().prefix("quorate-apply-").tempdir()?;
        let mut stage = Stage { binary: build::local()?, dir: dir.path().into(), agents: Vec::new() };
        let reported = play(&mut stage);
        if reported.is_err() {
            for agent in &stage.agents {
                eprintln!("--- node {}\n{}", agent.id, agent.tail(12));
            }
        }
        reported
    }

    pub fn write(&self, name: &str, config: &Config) -> Result<PathBuf> {
        let path = self.dir.join(format!("{name}.config"));
        let mut buffer = vec![0; BLOB_BYTES_MAX];
        match blob::encode(config, &mut buffer) {
            Ok(bytes) => fs::write(&path, bytes)?,
            Err(error) => bail!("{error}"),
        }
        Ok(path)
    }

    pub fn socket(&self, id: u8) -> Socket {
        Socket(self.dir.join(format!("node{id}.socket")).to_string_lossy().into_owned())
    }

    pub fn start(&mut self, id: u8, config: &Path) -> Result<()> {
        let socket = self.socket(id);
        let args = [
            "agent",
            "--config",
            &config.to_string_lossy(),
            "--node",
            &id.to_string(),
            "--emulate",
            &self.dir.to_string_lossy(),
            "--socket",
            &socket.0,
            "--die-with-parent",
            "--no-workload",
        ];
        let args = args.map(String::from).into();
        let mut agent = Agent::new(id, &self.binary, args, socket, self.dir.join(format!("node{id}.log")));
        agent.start()?;
        self.agents.push(agent);
        Ok(())
    }

    pub fn quorate(&self, id: u8, args: &[&str]) -> Result<String> {
        let printed = process::output(Command::new(&self.binary).args(args).args(["--socket", &self.socket(id).0]))?;
        Ok(String::from_utf8_lossy_owned(printed))
    }

    pub fn incarnations(&self, nodes: u8) -> Result<Vec<u32>> {
        let incarnations = (1..=nodes).map(|id| Ok(self.socket(id).status()?.map_or(0, |status| status.incarnation)));
        incarnations.collect()
    }

    pub fn wait(&mut self, what: &str, poll: impl Fn(&Stage) -> Result<bool>) -> Result<()> {
        let begun = Instant::now();
        wait::until(what, TIMEOUT, || Ok(poll(self)?.then_some(())))?;
        println!("{what}: after {} ms", begun.elapsed().as_millis());
        Ok(())
    }

    /// Waits until these nodes are in one active view with open gates, and count this many votes.
    pub fn step(&mut self, what: &str, members: &[u8], votes: u32) -> Result<()> {
        self.wait(what, |stage| {
            let mut ids = Vec::new();
            for &id in members {
                let (Some(view), Some(status)) = (stage.socket(id).view()?, stage.socket(id).status()?) else {
                    return Ok(false);
                };
                if !view.is_active()
                    || view.ids() != members
                    || status.gate_open.is_none()
                    || status.total_votes != votes
                {
                    return Ok(false);
                }
                ids.push(view.id);
            }
            ids.dedup();
            Ok(ids.len() == 1)
        })
    }
}

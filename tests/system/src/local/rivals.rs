//! Four clients change the configuration at once, each on its own node, beside dry runs, killed commands and killed
//! agents. Each reported success must be active or have been built upon, no refused or merely tried change may ever be
//! active, and all nodes must end with one revision.
//!
//! `QUORATE_CHANGES` is the number of changes, 200 unless it is set.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use quorate::api::Client;
use quorate::api::report::ConfigStatus;
use quorate::base::ConfigStamp;
use quorate::cluster::Settings;
use quorate::config::Cluster;
use quorate::config::build::Loopback;
use quorate_lab::local::Agent;
use quorate_lab::wait;
use xtask::{build, process};

use super::stage::Stage;

const NODES: u8 = 4;
const CHANGES: u32 = 200;
const TIMEOUT: Duration = Duration::from_secs(120);
const FIRST_PORT: u16 = 17_401;
/// Keys in the sources are public and protect nothing.
const KEY: [u8; 32] = *b"the-key-of-the-rival-changes----";
/// An agent is killed after each so many changes.
const KILL_EVERY: u32 = 8;

/// How a command has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Success,
    Refused,
    DryRun,
    /// The test has killed it.
    Killed,
    /// The test has killed its agent.
    LostItsAgent,
}

/// One command.
#[derive(Debug)]
struct Attempt {
    config: ConfigStamp,
    base: ConfigStamp,
    end: End,
}

struct Rivals {
    /// Its agents are with the thread that kills them.
    stage: Stage,
    first: Cluster,
    changes: u32,
    /// Numbers the attempts, so that no two have the same stamp.
    attempts: AtomicU32,
    /// The highest version that a client has seen active.
    version: AtomicU32,
    /// By node: how often its agent was killed, and how often it has come back.
    lives: [AtomicU32; NODES as usize],
}

pub fn run() -> Result<()> {
    let changes =
        std::env::var("QUORATE_CHANGES").map_or(Ok(CHANGES), |text| text.parse()).context("QUORATE_CHANGES")?;
    let dir = tempfile::Builder::new().prefix("quorate-rivals-").tempdir()?;
    let mut rivals = Rivals::start(dir.path().into(), changes)?;
    let mut agents = std::mem::take(&mut rivals.stage.agents);
    let played = rivals.play(&mut agents);
    if played.is_err() {
        agents.iter().for_each(|agent| eprintln!("--- node {}\n{}", agent.id, agent.tail(12)));
    }
    played
}

impl Rivals {
    fn start(dir: PathBuf, changes: u32) -> Result<Rivals> {
        let (data, qdisk) = ("data.img", "qdisk.img");
        let plan = Loopback {
            name: "rivals",
            id: 0x5256,
            nodes: NODES,
            first_port: FIRST_PORT,
            key: KEY,
            data,
            qdisk: Some(qdisk),
        };
        let Ok(mut first) = plan.cluster() else { bail!("the loopback configuration is invalid") };
        // So many commands at once can stall an agent on a small machine.
        (first.timing.max_pause_ms, first.timing.join_wait_ms) = (7_000, 10_000);
        for disk in [data, qdisk] {
            fs::File::create(dir.join(disk))?.set_len(1 << 20)?;
        }
        let mut stage = Stage { binary: build::unoptimised()?, dir, agents: Vec::new() };
        let file = stage.write("first", &first)?;
        let mut format = Command::new(&stage.binary);
        format.args(["qdisk", "format", "--yes", "--adopt", "--config"]).arg(&file);
        process::output(format.arg("--device").arg(stage.dir.join(qdisk)))?;
        (1..=NODES).try_for_each(|id| stage.start(id, &file))?;
        let (attempts, version) = (AtomicU32::new(1), AtomicU32::new(1));
        Ok(Rivals { stage, first, changes, attempts, version, lives: Default::default() })
    }

    fn play(&self, agents: &mut [Agent]) -> Result<()> {
        self.await_all()?;
        let begun = Instant::now();
        let attempts = thread::scope(|scope| -> Result<Vec<Attempt>> {
            let clients: Vec<_> = (1..=NODES).map(|id| scope.spawn(move || self.ending(self.operate(id)))).collect();
            let kills = self.ending(self.kill_agents(agents));
            let attempts = clients.into_iter().map(|client| client.join().expect("a client does not panic"));
            let attempts = attempts.collect::<Result<Vec<_>>>()?;
            println!("{} agents were killed", kills?);
            Ok(attempts.into_iter().flatten().collect())
        })?;
        let revision = self.await_all()?;
        let mut ends = BTreeMap::new();
        attempts.iter().for_each(|attempt| *ends.entry(attempt.end).or_insert(0) += 1);
        println!("all nodes have revision {revision} after {} s; commands: {ends:?}", begun.elapsed().as_secs());
        self.judge(&attempts, &agents.iter().map(Agent::log_text).collect::<String>())
    }

    /// Ends the work of all threads if this one has failed.
    fn ending<T>(&self, result: Result<T>) -> Result<T> {
        result.inspect_err(|_| self.version.store(u32::MAX, Ordering::Relaxed))
    }

    fn is_over(&self) -> bool {
        self.version.load(Ordering::Relaxed) > self.changes
    }

    /// Compares what the commands have said with what the agents have logged.
    fn judge(&self, attempts: &[Attempt], logs: &str) -> Result<()> {
        let was_active = |config: ConfigStamp| logs.contains(&format!("Now running configuration {config}."));
        let mut history = BTreeMap::from([(1, Settings::from_cluster(&self.first).stamp())]);
        for attempt in attempts {
            match (attempt.end, was_active(attempt.config)) {
                (End::Success, false) => bail!("a success has never been active: {attempt:?}"),
                (End::Refused | End::DryRun, true) => bail!("this has been active: {attempt:?}"),
                (_, true) => {
                    let rival = history.insert(attempt.config.version, attempt.config);
                    ensure!(rival.is_none(), "{attempt:?} and {rival:?} have both been active");
                }
                (_, false) => {}
            }
        }
        for attempt in attempts.iter().filter(|attempt| was_active(attempt.config)) {
            let before = history.get(&(attempt.config.version - 1));
            ensure!(before == Some(&attempt.base), "{attempt:?} has undone {before:?}");
        }
        ensure!(history.len() > self.changes as usize, "only these have been active: {history:?}");
        Ok(())
    }

    /// Makes changes on one node, until the cluster has had enough of them.
    fn operate(&self, id: u8) -> Result<Vec<Attempt>> {
        let mut attempts = Vec::new();
        loop {
            let lives = &self.lives[usize::from(id) - 1];
            let (status, life) = wait::until("a client can make a change", TIMEOUT, || {
                let life = lives.load(Ordering::Relaxed);
                let is_ready = |status: &ConfigStatus| life.is_multiple_of(2) && status.staged.is_none();
                Ok(self.status(id).filter(is_ready).map(|status| (status, life)))
            })?;
            self.version.fetch_max(status.active.version, Ordering::Relaxed);
            if self.is_over() {
                return Ok(attempts);
            }
            attempts.push(self.attempt(id, &status, || lives.load(Ordering::Relaxed) != life)?);
        }
    }

    fn attempt(&self, id: u8, status: &ConfigStatus, has_lost_agent: impl Fn() -> bool) -> Result<Attempt> {
        let number = self.attempts.fetch_add(1, Ordering::Relaxed);
        let base = ConfigStamp { version: status.active.version, digest: status.active.digest };
        let mut next = Cluster { version: base.version + 1, ..self.first.clone() };
        // Attempts with one version are close in time, so their numbers differ by less than this.
        next.timing.max_pause_ms += number % 1_000;
        let mut command = Command::new(&self.stage.binary);
        command
            .args(["config", "apply", "--yes", "--socket", &self.stage.socket(id).0])
            .arg(self.stage.write(&format!("next{id}"), &next)?);
        command.args(["--timeout", "120"]);
        let (is_dry_run, is_killed) = (number.is_multiple_of(5), number.is_multiple_of(7));
        command.args(is_dry_run.then_some("--dry-run"));
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        if is_killed {
            // The moments are spread over the whole life of a command.
            thread::sleep(Duration::from_millis(u64::from(number) * 37 % 300));
            child.kill()?;
        }
        let output = child.wait_with_output()?;
        let end = match output.status.code() {
            _ if is_dry_run => End::DryRun,
            Some(0) => End::Success,
            Some(5) => End::Refused,
            None if is_killed => End::Killed,
            _ if has_lost_agent() => End::LostItsAgent,
            _ => bail!("node {id}: {}: {}", output.status, String::from_utf8_lossy(&output.stderr)),
        };
        Ok(Attempt { config: Settings::from_cluster(&next).stamp(), base, end })
    }

    /// Kills one agent after the other, and starts it with the first configuration. Returns how many.
    fn kill_agents(&self, agents: &mut [Agent]) -> Result<u32> {
        for kills in 0.. {
            let due = self.version.load(Ordering::Relaxed).saturating_add(KILL_EVERY);
            let is_due = || self.is_over() || self.version.load(Ordering::Relaxed) >= due;
            wait::until("the next changes are active", TIMEOUT, || Ok(is_due().then_some(())))?;
            if self.is_over() {
                return Ok(kills);
            }
            let at = (kills % u32::from(NODES)) as usize;
            self.lives[at].fetch_add(1, Ordering::Relaxed);
            agents[at].kill()?;
            agents[at].start()?;
            wait::until("the agent is back", TIMEOUT, || Ok(self.is_member(agents[at].id)?.then_some(())))?;
            self.lives[at].fetch_add(1, Ordering::Relaxed);
        }
        unreachable!("the changes end long before")
    }

    /// Waits until all nodes are members with one revision, and nothing is pending. Returns the revision.
    fn await_all(&self) -> Result<String> {
        wait::until("all nodes have one revision", TIMEOUT, || {
            let mut revisions = BTreeSet::new();
            for id in 1..=NODES {
                let status = self.status(id).filter(|status| status.staged.is_none());
                revisions.insert(if self.is_member(id)? { status.and_then(|status| status.revision) } else { None });
            }
            Ok(revisions.pop_first().flatten().filter(|_| revisions.is_empty()))
        })
    }

    fn is_member(&self, id: u8) -> Result<bool> {
        Ok(self.stage.socket(id).status()?.is_some_and(|status| status.gate_open.is_some()))
    }

    fn status(&self, id: u8) -> Option<ConfigStatus> {
        Client::new(Some(&self.stage.socket(id).0)).report().ok()
    }
}

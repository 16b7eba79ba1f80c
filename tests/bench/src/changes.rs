//! `cargo xtask bench changes`: how long an administrator waits for a change of the configuration.
//!
//! The machines are namespaces with emulated agents, so the figures leave out ssh's logins and the initramfs.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use argh::FromArgs;
use fs_err as fs;
use xtask::build;
use xtask::process::{self, Process};

use crate::spread::spread;

const MACHINES: &str = include_str!("../../it/cli/machines.sh");
const DRAFT: &str = "/etc/quorate/cluster.toml";
const SETUP: &str = "quorate setup --start later --yes";
const RESOURCES_PER_SERVICE: usize = 25;
const READY_WITHIN: Duration = Duration::from_secs(60);

/// Measure a change of a setting and a new service, with 2 and 16 nodes and with 1 and 250 resources. Needs root.
#[derive(FromArgs)]
#[argh(subcommand, name = "changes")]
pub struct Changes {
    /// rounds of each measurement, at most 20 (default: 5)
    #[argh(option, default = "5")]
    rounds: usize,
    /// measure this binary, for example an earlier build, instead of building this tree
    #[argh(option)]
    binary: Option<PathBuf>,
}

impl Changes {
    pub fn run(self) -> Result<()> {
        ensure!((1..=20).contains(&self.rounds), "--rounds must be between 1 and 20");
        let binary = fs::canonicalize(self.binary.map_or_else(build::local, Ok)?)?;
        process::be_quiet();
        println!("least / median / most, in ms");
        for (nodes, resources) in [(2, 1), (2, 250), (16, 1), (16, 250)] {
            let cluster = Cluster::start(&binary, nodes, resources)?;
            println!("{nodes} nodes, {resources} resources");
            let measure = |what: &str, round: &dyn Fn(usize) -> Result<Duration>| -> Result<()> {
                println!("  {what:30} {}", spread((1..=self.rounds).map(round).collect::<Result<_>>()?));
                Ok(())
            };
            measure("a setting, by setup", &|round| cluster.set_pause(20_000 + round, SETUP))?;
            measure("a service, until it runs", &|round| cluster.add_service(round))?;
            let apply = format!("quorate config apply {DRAFT} --running-only --yes");
            measure("a setting, by the agent alone", &|round| cluster.set_pause(21_000 + round, &apply))?;
        }
        Ok(())
    }
}

struct Cluster {
    // The processes end before their files are removed.
    processes: Vec<Process>,
    directory: tempfile::TempDir,
}

impl Cluster {
    fn start(binary: &Path, nodes: usize, resources: usize) -> Result<Cluster> {
        let mut cluster = Cluster { processes: Vec::new(), directory: tempfile::tempdir()? };
        let script =
            r#"set -e; cd "$3"; mount -t sysfs none /sys; sh -c "$0" sh "$1" "$2"; touch ready; exec sleep 1d"#;
        let mut holder = Command::new("unshare");
        holder.args(["--net", "--mount", "sh", "-c", script, MACHINES]).arg(binary).arg(nodes.to_string());
        holder.arg(cluster.directory.path());
        cluster.keep("namespaces", &holder)?;
        let started = Instant::now();
        while !cluster.directory.path().join("ready").exists() {
            ensure!(started.elapsed() < READY_WITHIN, "the namespaces were not made");
            std::thread::sleep(Duration::from_millis(50));
        }
        let others: String = (2..=nodes).map(|id| format!(" n{id}")).collect();
        cluster.time(&format!("quorate config new{others} --no-file-system --yes"))?;
        // Sixteen agents and their commands share few processors.
        cluster.append(&format!("[timing]\nmax_pause_ms = 20000\nheartbeat_ms = 500\n{}", services(resources)))?;
        cluster.time(SETUP)?;
        for id in 1..=nodes {
            let agent = "exec quorate agent --die-with-parent --config /etc/quorate/config --emulate .";
            cluster.keep(&format!("agent{id}"), &cluster.on(id, &format!("{agent} --node {id}")))?;
        }
        for id in 1..=nodes {
            process::output(&mut cluster.on(id, "quorate wait --service s0 --timeout 300"))?;
        }
        Ok(cluster)
    }

    fn keep(&mut self, name: &str, command: &Command) -> Result<()> {
        let log = self.directory.path().join(format!("{name}.log"));
        self.processes.push(Process::start(name, command, &log)?);
        Ok(())
    }

    fn on(&self, node: usize, script: &str) -> Command {
        let mut command = Command::new(self.directory.path().join("bin/ssh"));
        command.args([&format!("n{node}"), script]);
        command
    }

    fn time(&self, script: &str) -> Result<Duration> {
        let started = Instant::now();
        process::output(&mut self.on(1, script))?;
        Ok(started.elapsed())
    }

    fn append(&self, text: &str) -> Result<()> {
        self.time(&format!("echo '{text}' >>{DRAFT}")).map(drop)
    }

    fn set_pause(&self, pause_ms: usize, apply: &str) -> Result<Duration> {
        self.time(&format!("sed -i '/^max_pause_ms/s/=.*/= {pause_ms}/' {DRAFT}"))?;
        self.time(apply)
    }

    /// A release without `service add` needs an edit of the file. The service is removed again, to stay within the
    /// limit of resources.
    fn add_service(&self, round: usize) -> Result<Duration> {
        let (name, port) = (format!("new{round}"), 9000 + round);
        if self.time("quorate service add --help").is_ok() {
            let time = self.time(&format!("quorate service add {name} --port {port} --yes"))?;
            return self.time(&format!("quorate service remove {name} --yes")).map(|_| time);
        }
        self.append(&format!("[[service]]\nname = \"{name}\"\nresource = [{{ kind = \"port\", port = {port} }}]"))?;
        let time = self.time(SETUP)?;
        self.time(&format!("head -n -3 {DRAFT} >/etc/rest; cat /etc/rest >{DRAFT}; {SETUP}")).map(|_| time)
    }
}

fn services(resources: usize) -> String {
    let mut text = String::new();
    for index in 0..resources {
        if index % RESOURCES_PER_SERVICE == 0 {
            text += &format!("[[service]]\nname = \"s{}\"\n", index / RESOURCES_PER_SERVICE);
        }
        text += &format!("[[service.resource]]\nkind = \"port\"\nport = {}\n", 8000 + index);
    }
    text
}

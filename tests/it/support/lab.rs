//! A cluster of agents on this machine: one process for each node, and files as disks.

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU16, Ordering};

use quorate::base::limits::BLOB_BYTES_MAX;
use quorate::config::build::Loopback;
use quorate::config::{Cluster, blob};
use serde_json::Value;

use crate::support::process::Agent;

/// More than the area of a quorum disk. The files are sparse.
const DISK_BYTES: u64 = 64 << 20;
/// The port of the first lab. Those up to 32767 are never given to outgoing connections.
const FIRST_PORT: u16 = 1024;
/// Numbers the labs of this process.
static LABS: AtomicU16 = AtomicU16::new(0);

/// A loopback address that no other process uses.
pub fn own_address(last: u8) -> IpAddr {
    let process = std::process::id();
    Ipv4Addr::new(127, (1 + process / 256 % 250) as u8, (process % 256) as u8, last).into()
}

/// For tests that start many processes: on a busy machine these can stall an agent for more than the lab's one second.
pub fn tolerate_stalls(cluster: &mut Cluster) {
    (cluster.timing.max_pause_ms, cluster.timing.join_wait_ms) = (7000, 10_000);
}

/// A directory with the configuration and the disks, which other users can enter. It is removed when this is dropped.
pub struct Lab {
    pub dir: PathBuf,
    pub cluster: Cluster,
}

impl Lab {
    /// Creates the files; starts no agent. With more than one node there is a quorum disk, unless `edit` removes it.
    pub fn new(name: &str, nodes: u8, edit: impl FnOnce(&mut Cluster)) -> Lab {
        let dir = std::env::temp_dir().join(format!("quorate-{name}-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
        let plan = Loopback {
            name: "lab",
            id: 0,
            nodes,
            first_port: FIRST_PORT,
            key: [7; 32],
            data: "data.img",
            qdisk: (nodes > 1).then_some("qdisk.img"),
        };
        let mut cluster = plan.cluster().unwrap();
        let lab = LABS.fetch_add(1, Ordering::Relaxed);
        for node in &mut cluster.nodes {
            (node.addresses[0].ip, node.addresses[0].port) = (own_address(node.id.get()), FIRST_PORT + lab);
        }
        edit(&mut cluster);
        let lab = Lab { dir, cluster };
        lab.write_config("config", &lab.cluster);
        for disk in ["data.img", "qdisk.img"] {
            File::create(lab.dir.join(disk)).unwrap().set_len(DISK_BYTES).unwrap();
        }
        if lab.cluster.qdisk.is_some() {
            let mut format = lab.command();
            format.args(["qdisk", "format", "--yes", "--adopt", "--config"]).arg(lab.dir.join("config"));
            let formatted = format.arg("--device").arg(lab.dir.join("qdisk.img")).output().unwrap();
            assert!(formatted.status.success(), "{formatted:?}");
        }
        lab
    }

    pub fn command(&self) -> Command {
        Command::new(env!("CARGO_BIN_EXE_quorate"))
    }

    /// Compiles a configuration into a file of the directory, and returns its path.
    pub fn write_config(&self, name: &str, cluster: &Cluster) -> String {
        let path = self.dir.join(name);
        let mut buffer = [0; BLOB_BYTES_MAX];
        fs::write(&path, blob::encode(cluster, &mut buffer).unwrap()).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// Copies the binary into the directory, where every user can run it. cp(1) does it, because a child of another
    /// test could inherit a descriptor that this process has open for writing, and execve(2) would fail with ETXTBSY.
    pub fn copy_binary(&self) -> PathBuf {
        let binary = self.dir.join("quorate");
        assert!(Command::new("cp").arg(env!("CARGO_BIN_EXE_quorate")).arg(&binary).status().unwrap().success());
        binary
    }

    pub fn socket(&self, node: u8) -> String {
        self.dir.join(format!("node{node}.socket")).to_str().unwrap().to_owned()
    }

    /// The command line of a node's agent, without `--emulate`.
    pub fn agent(&self, node: u8) -> Command {
        let mut command = self.command();
        command.args(["agent", "--die-with-parent", "--node", &node.to_string(), "--socket", &self.socket(node)]);
        command.arg("--config").arg(self.dir.join("config"));
        command
    }

    pub fn start(&self, node: u8) -> Agent {
        Agent::start(self.agent(node).arg("--emulate").arg(&self.dir))
    }

    /// Starts all agents, and waits until each has opened its gate.
    pub fn start_all(&self) -> Vec<Agent> {
        let nodes = 1..=self.cluster.nodes.len() as u8;
        let mut agents: Vec<Agent> = nodes.map(|node| self.start(node)).collect();
        agents.iter_mut().for_each(|agent| _ = agent.wait_line("Opened the gate"));
        agents
    }

    /// Runs a command that asks this node's agent. Returns exit code, standard output and standard error.
    pub fn quorate(&self, node: u8, args: &[&str]) -> (Option<i32>, String, String) {
        let mut command = self.command();
        let Output { status, stdout, stderr } =
            command.args(args).args(["--socket", &self.socket(node)]).output().unwrap();
        (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
    }

    /// The texts of a node's events, oldest first.
    pub fn events(&self, node: u8) -> Vec<String> {
        let (code, text, why) = self.quorate(node, &["events", "--json"]);
        assert_eq!(code, Some(0), "{why}");
        let events: Value = serde_json::from_str(&text).unwrap();
        let texts = events["events"].as_array().unwrap().iter().map(|event| event["text"].as_str().unwrap().to_owned());
        texts.collect()
    }

    /// The events about operator requests.
    pub fn requests(&self, node: u8) -> Vec<String> {
        self.events(node).into_iter().filter(|event| event.contains("operator requested")).collect()
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

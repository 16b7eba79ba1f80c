//! `cargo xtask bench guards`: what the guards of a service's devices add to a move and to a boot. The figures mean
//! something beside those of a binary without guards.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use argh::FromArgs;
use fs_err as fs;
use quorate_lab::local::Socket;
use xtask::build;
use xtask::process::{self, Process};

use crate::spread::spread;

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(1);

const CLUSTER: &str = "[cluster]\nname = \"bench\"\nkey = \"@KEY\"\n[[data]]\ndevice = \"data.img\"\n\
    [[node]]\nid = 1\nname = \"n1\"\naddresses = [\"127.0.0.1:23999\"]\n[[service]]\nname = \"web\"\n";

/// Measure the start of an agent, and the stop and start of a service with 1 and 16 file systems. Needs root.
#[derive(FromArgs)]
#[argh(subcommand, name = "guards")]
pub struct Guards {
    /// rounds of each measurement (default: 9)
    #[argh(option, default = "9")]
    rounds: usize,
    /// measure this binary, for example an earlier build, instead of building this tree
    #[argh(option)]
    binary: Option<PathBuf>,
}

impl Guards {
    pub fn run(self) -> Result<()> {
        ensure!(self.rounds > 0, "--rounds must be at least 1");
        let binary = self.binary.map_or_else(build::local, Ok)?;
        println!("least / median / most, in ms");
        for devices in [1, 16] {
            // A second agent on the same disk would wait for the writes of the first one.
            let rounds = (0..self.rounds).map(|_| Node::prepare(&binary, devices)?.round());
            let (boots, moves) = rounds.collect::<Result<(Vec<_>, Vec<_>)>>()?;
            println!("{devices:2} devices: agent answers {}, stop and start {}", spread(boots), spread(moves));
        }
        Ok(())
    }
}

/// A cluster of one emulated node, whose service mounts loop devices.
struct Node {
    binary: PathBuf,
    directory: tempfile::TempDir,
    devices: Vec<String>,
}

impl Node {
    fn prepare(binary: &Path, count: usize) -> Result<Node> {
        let mut node = Node { binary: binary.into(), directory: tempfile::tempdir()?, devices: Vec::new() };
        let mut source = CLUSTER.replace("@KEY", &"5a".repeat(32));
        for index in 0..count {
            let image = node.file(&format!("{index}.img"));
            process::output(Command::new("mkfs.ext4").args(["-q", "-E", "lazy_itable_init=0", &image, "32M"]))?;
            let device = process::text(Command::new("losetup").args(["--find", "--show", &image]))?.trim().to_owned();
            let directory = node.file(&index.to_string());
            source +=
                &format!("[[service.resource]]\nkind = \"mount\"\ndevice = {device:?}\ndirectory = {directory:?}\n");
            node.devices.push(device);
        }
        fs::write(node.file("cluster.toml"), source)?;
        fs::File::create(node.file("data.img"))?.set_len(8 << 20)?;
        process::output(&mut node.quorate(&[
            "config",
            "compile",
            &node.file("cluster.toml"),
            "-o",
            &node.file("config"),
        ]))?;
        Ok(node)
    }

    fn file(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn quorate(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(arguments);
        command
    }

    /// The time until a new agent answers, and that for which a restart takes the service's last file system away. A
    /// restart raises and lifts the guards as a move does.
    fn round(&self) -> Result<(Duration, Duration)> {
        let socket = Socket(self.file("socket"));
        let (config, files) = (self.file("config"), self.file(""));
        let agent =
            self.quorate(&["agent", "--node", "1", "--config", &config, "--emulate", &files, "--socket", &socket.0]);
        let begun = Instant::now();
        let _agent = Process::start("agent", &agent, self.file("log").as_ref())?;
        let boot = until(|| Ok(socket.status()?.is_some()))? - begun;
        let ask = |words: &[&str]| process::output(self.quorate(words).args(["--socket", &socket.0]));
        ask(&["wait", "--service", "web"])?;
        let last = format!(" {} ", self.file(&(self.devices.len() - 1).to_string()));
        let is_mounted = || Ok(fs::read_to_string("/proc/self/mounts")?.contains(&last));
        let gap = std::thread::scope(|scope| -> Result<Duration> {
            let restart = scope.spawn(|| ask(&["service", "restart", "web", "--yes"]));
            let gone = until(|| is_mounted().map(|it: bool| !it))?;
            let gap = until(is_mounted)? - gone;
            restart.join().expect("a command does not panic").map(|_| gap)
        })?;
        ask(&["leave", "--yes", "--now"])?;
        Ok((boot, gap))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = Command::new("losetup").arg("--detach").args(&self.devices).status();
        // The bare mount points are immutable.
        let _ = Command::new("chattr").args(["-f", "-R", "-i"]).arg(self.directory.path()).output();
    }
}

/// When the condition begins to hold.
fn until(holds: impl Fn() -> Result<bool>) -> Result<Instant> {
    let end = Instant::now() + TIMEOUT;
    while !holds()? {
        ensure!(Instant::now() < end, "the agent has made no progress for {TIMEOUT:?}");
        std::thread::sleep(POLL_EVERY);
    }
    Ok(Instant::now())
}

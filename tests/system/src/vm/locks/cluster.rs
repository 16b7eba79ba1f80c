//! The three machines of the scenario and of `cargo xtask bench locks`.

use anyhow::{Context, Result};
use fs_err as fs;
use quorate_lab::config::Config;
use quorate_lab::story::Story;
use quorate_lab::vm::distro::{Installed, Tree};
use quorate_lab::vm::lab::{Lab, LabOptions};
use xtask::board::Board;
use xtask::build;
use xtask::paths::RunDir;

use crate::vm::{Run, transcript};

pub const NODES: [u8; 3] = [1, 2, 3];

const BOARD: &str = "debian";
const DATA_BYTES: u64 = 512 << 20;
const PACKAGES: &str = "ocfs2-tools sqlite3 qemu-utils qemu-system-common samba ctdb cifs-utils nfs-kernel-server \
                        corosync procps jq fdisk";
/// Three busy systems under emulation are paused for seconds if the host has other work.
const RELAXED: &str = "
[timing]
heartbeat_ms = 1000
max_pause_ms = 10000
disk_interval_ms = 3000
io_timeout_ms = 30000
fence_timeout_ms = 60000
join_wait_ms = 19000
";
const FILES: [(&str, u32, &str); 4] = [
    ("usr/local/bin/lab", 0o755, include_str!("lab.sh")),
    ("usr/local/bin/stack", 0o755, include_str!("stack.sh")),
    ("etc/corosync/corosync.conf", 0o644, include_str!("corosync.conf")),
    ("etc/samba/smb.conf", 0o644, include_str!("smb.conf")),
];

/// Three nodes that share a GFS2 at /gfs2 and an OCFS2 at /ocfs2.
pub struct Cluster<'a>(&'a Lab);

impl Cluster<'_> {
    /// Installs and boots the nodes, and makes the file systems. `work` begins with neither of them mounted.
    pub fn with(run: &Run, story: &mut Story, work: impl FnOnce(&mut Story, &Cluster) -> Result<()>) -> Result<()> {
        let timing = if run.relaxed { RELAXED } else { "" };
        let mut config = run.target.suit(Config::load_with_services("three-node-no-qdisk", timing)?).0;
        // With the key of the examples no node would be healthy.
        config.cluster.key = [7; 32];
        let files = RunDir::create()?;
        let installed = Some(story.step("install Debian and the package", |_| install(&run.suite, &config, &files))?);
        let options = run.options(3, Some(config));
        let mut lab = Lab::prepare(&LabOptions { board: BOARD.into(), data_bytes: DATA_BYTES, installed, ..options })?;
        let done = lab.run(|lab| {
            transcript::steps(story, lab, include_str!("boot.txt"))?;
            work(story, &Cluster(lab))
        });
        run.finish(&mut lab, done)
    }

    /// Runs a command on these nodes at the same time. It must succeed on all. Returns their outputs.
    pub fn ask(&self, ids: &[u8], command: &str) -> Result<Vec<String>> {
        transcript::run_on(self.0, ids.iter().copied(), command, |_| ())
    }

    /// The ids of the coordinator and of the two other nodes.
    pub fn roles(&self) -> Result<[u8; 3]> {
        let coordinator: u8 = self.ask(&[1], "quorate view --json | jq .view.coordinator")?[0].parse()?;
        let mut ids = NODES;
        ids.rotate_left(NODES.iter().position(|id| *id == coordinator).context("the coordinator is unknown")?);
        Ok(ids)
    }

    /// Brings all nodes back, and plays a transcript whose lines begin with roles. `@A@` in a command is A's id.
    pub(super) fn play(&self, story: &mut Story, steps: &str) -> Result<()> {
        self.0.nodes().filter(|(_, node)| node.check_on().is_err()).try_for_each(|(_, node)| node.boot())?;
        transcript::steps(story, self.0, include_str!("mount.txt"))?;
        let [c, a, b] = self.roles()?.map(|id| id.to_string());
        let cast = |line: &str| {
            let (roles, rest) = line.split_at(line.find(|letter| !"CAB".contains(letter)).unwrap_or(0));
            format!("\n{}{}", roles.replace('C', &c).replace('A', &a).replace('B', &b), rest.replace("@A@", &a))
        };
        transcript::steps(story, self.0, &steps.lines().map(cast).collect::<String>())
    }
}

fn install(suite: &str, config: &Config, files: &RunDir) -> Result<Installed> {
    let script = transcript::installing(PACKAGES) + include_str!("install.sh");
    let tree = Tree::with_second_shell(suite, "file-servers", &script, files)?;
    FILES.into_iter().try_for_each(|(path, mode, text)| tree.add_file(path, mode, text))?;
    tree.add_file("usr/local/bin/locker", 0o755, fs::read(build::locker()?)?)?;
    tree.run("mkdir /gfs2 /ocfs2 && head -c 256 /dev/urandom >/etc/corosync/authkey")?;
    tree.add_agent(config, &Board::for_qemu(BOARD)?)?;
    tree.into_disk(files)
}

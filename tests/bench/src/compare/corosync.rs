//! Debian's corosync, unpacked and not installed, with knet and its cryptography.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use fs_err as fs;
use serde::{Deserialize, Serialize};
use xtask::{apt, process};

use super::net;
use super::timing::{Timing, random};

/// The name of its column.
pub const NAME: &str = "corosync";
const LIB: &str = "lib/x86_64-linux-gnu";
/// Indirect dependencies that a minimal Debian lacks.
const INDIRECT: [&str; 5] = ["libnl-3-200", "libnl-route-3-200", "libnspr4", "libnss3", "libsqlite3-0"];

#[derive(Clone, Serialize, Deserialize)]
pub struct Corosync {
    binary: PathBuf,
    libraries: PathBuf,
    pub version: String,
}

impl Corosync {
    /// Fetches the packages unless they are cached, and checks that the program starts.
    pub fn unpack() -> Result<Corosync> {
        let binary = apt::unpack(NAME, &[NAME])?.join("usr/sbin/corosync");
        // The names of the libraries differ between Debian's releases.
        let depends = String::from_utf8(process::output(Command::new("apt-cache").args(["depends", NAME]))?)?;
        let direct = depends.lines().filter_map(|line| line.trim().strip_prefix("Depends: "));
        let libraries = direct.filter(|name| name.starts_with("lib") && *name != "libc6").chain(INDIRECT);
        let tree = apt::unpack("corosync-libraries", &libraries.collect::<Vec<_>>())?;
        let mut corosync = Corosync { binary, libraries: tree, version: String::new() };
        let script = format!("{}; {}", corosync.overlay(), process::line(corosync.command().arg("-v")));
        let banner = process::output(Command::new("unshare").args(["--mount", "sh", "-ec", &script]))?;
        corosync.version = String::from_utf8(banner)?.split('\'').nth(1).unwrap_or_default().into();
        Ok(corosync)
    }

    /// Shell commands that give a node the libraries, and its own lock file, state and shared memory.
    pub fn mounts(&self, directory: &Path, id: u8) -> String {
        let (overlay, directory) = (self.overlay(), directory.display());
        format!("{overlay}; mount -n --bind {directory}/{id} /run; mount -n -t tmpfs bench /dev/shm")
    }

    /// The command that runs a node, after [`Self::mounts`].
    pub fn daemon(&self) -> Command {
        let mut command = self.command();
        command.args(["-f", "-c", "/run/corosync.conf"]);
        command
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        // For packages that still use /lib, which the overlay does not cover.
        command.env("LD_LIBRARY_PATH", self.libraries.join(LIB));
        command
    }

    /// A shell command that makes the libraries appear installed: knet loads its plugins from a fixed path.
    fn overlay(&self) -> String {
        let target = format!("/usr/{LIB}");
        let layers = format!("lowerdir={}{target}:{target}", self.libraries.display());
        process::line(Command::new("mount").args(["-n", "-t", "overlay", "-o", &layers, "bench", &target]))
    }
}

/// Writes the configuration and the key of each node. Returns the timing keys.
pub fn configure(directory: &Path, nodes: u8, timing: Timing) -> Result<String> {
    let keys = timing_keys(timing);
    let node = |id| format!("node {{\nname: n{id}\nnodeid: {id}\nring0_addr: {}\n}}\n", net::address(id));
    let list: String = (1..=nodes).map(node).collect();
    let text = format!(
        "totem {{\nversion: 2\ncluster_name: bench\ntransport: knet\n\
         crypto_cipher: aes256\ncrypto_hash: sha256\nkeyfile: /run/authkey\n{keys}}}\n\
         system {{\nstate_dir: /run\nmove_to_root_cgroup: no\n}}\n\
         logging {{\nto_stderr: yes\nto_syslog: no\ntimestamp: hires\n}}\n\
         quorum {{\nprovider: corosync_votequorum\n}}\n\
         nodelist {{\n{list}}}\n"
    );
    let key = random::<256>()?;
    for id in 1..=nodes {
        let own = directory.join(id.to_string());
        fs::create_dir(&own)?;
        fs::write(own.join("corosync.conf"), &text)?;
        fs::write(own.join("authkey"), key)?;
    }
    Ok(keys)
}

/// A silent node is evicted after the token and consensus timeouts, together 2.2 tokens. By default knet takes its link
/// down much earlier, and a node that resumes late cannot answer in time. The tuning keeps the link up, and brings
/// it up after one answer.
fn timing_keys(timing: Timing) -> String {
    let token = |ms: u32| format!("token: {ms}\ntoken_coefficient: 0\n");
    match timing {
        Timing::Default => String::new(),
        Timing::Plain(ms) => token(ms * 10 / 11),
        Timing::Tuned(ms) => {
            // corosync refuses to retransmit more often than every 30 ms.
            let retransmits = if ms < 300 { "token_retransmits_before_loss_const: 2\n" } else { "" };
            let link =
                "interface {\nlinknumber: 0\nknet_ping_interval: 200\nknet_ping_timeout: 2000\nknet_pong_count: 1\n}\n";
            token(ms / 2) + retransmits + link
        }
    }
}

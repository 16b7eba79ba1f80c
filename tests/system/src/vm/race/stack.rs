//! Installs the contestants of the race on the same Debian 12.

use anyhow::Result;
use quorate_lab::config::Config;
use quorate_lab::vm::distro::{SERVERS_SUITE, Tree};
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::vm::switch;
use xtask::board::Board;
use xtask::config::Source;
use xtask::paths::RunDir;

use super::NODES;
use crate::vm::client::PAGE;
use crate::vm::{QUICK_BOOT, Run, ledger, transcript};

const BOARD: &str = "debian";
const DATA_BYTES: u64 = 256 << 20;
const PACKAGES: &str = "lvm2 apache2 procps psmisc python3 pacemaker pacemaker-cli-utils corosync resource-agents \
                        fence-agents sg3-utils sbd dlm-controld open-iscsi";
const INSTALL: &str = r"
systemctl disable apache2 pacemaker corosync dlm sbd
printf '127.0.0.1 localhost\n10.0.0.1 node1\n10.0.0.2 node2\n10.0.0.3 node3\n' >/etc/hosts
mkdir /storage
rm /usr/share/initramfs-tools/hooks/iscsi
update-initramfs -u
";
/// Makes fence_scsi send a PREEMPT, as quorate does on LIO. Its PREEMPT AND ABORT can hang the target if the victim
/// holds the reservation while commands are in progress: see docs/internals/targets.md.
const PLAIN_PREEMPT: &str = "grep -qe '-o -A' /usr/sbin/fence_scsi && sed -i 's/-o -A/-o -P/' /usr/sbin/fence_scsi";
/// The card that leads to the target.
const STORAGE_NETWORK: &str = "[Match]\nName=enp0s16\n[Network]\nAddress=10.0.2.15/24\nLinkLocalAddressing=no\n";
/// The usual way to make Pacemaker's resources wait for their disks.
const AFTER_LOGIN: &str = "[Unit]\nWants=open-iscsi.service\nAfter=open-iscsi.service\n";
const EXAMPLE: &str = "two-node-web";
const THIRD_NODE: &str =
    "[[node]]\nid = 3\nname = \"node3\"\naddresses = [\"10.0.0.3/24\"]\nmac = \"52:54:00:00:00:03\"\n";

#[derive(Clone, Copy, PartialEq)]
pub enum Stack {
    Quorate,
    /// Pacemaker and Corosync, with fence_scsi.
    FenceScsi,
    /// Pacemaker and Corosync, with SBD on the LUN that is otherwise the quorum disk.
    Sbd,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Load {
    /// Apache, with an address and an ext4 in a volume group.
    Web,
    Gfs2,
}

impl Load {
    pub fn name(self) -> &'static str {
        if self == Load::Web { "web" } else { "gfs2" }
    }
}

impl Stack {
    /// Starts a lab whose nodes have this stack, and its script as the command `race`.
    pub fn boot(self, run: &Run, load: Load) -> Result<Lab> {
        let (config, files) = (run.target.suit(configuration(load)?).0, RunDir::create()?);
        let tree =
            Tree::with_second_shell(SERVERS_SUITE, "race", &(transcript::installing(PACKAGES) + INSTALL), &files)?;
        let own = if self == Stack::Quorate { include_str!("quorate.sh") } else { include_str!("pacemaker.sh") };
        let script = include_str!("race.sh").replace("@PAGE@", PAGE).replace("@STACK@", own);
        tree.add_file("usr/local/bin/race", 0o755, script)?;
        ledger::install(&tree)?;
        tree.run(QUICK_BOOT)?;
        tree.add_file("etc/systemd/network/storage.network", 0o644, STORAGE_NETWORK)?;
        tree.add_file("etc/lvm/lvmlocal.conf", 0o644, "global { system_id_source = \"uname\" }\n")?;
        // No stack needs Heartbeat's logger.
        tree.run("systemctl -q enable systemd-networkd && systemctl -q disable logd")?;
        match self {
            Stack::Quorate => {
                // Both stacks are started by systemd, as they must be on disks that open-iscsi attaches.
                tree.add_file("etc/quorate/late-start", 0o644, "")?;
                tree.run("dpkg --purge dlm-controld")?;
                tree.add_agent(&config, &Board::for_qemu(BOARD)?)?;
                // Its guards would refuse the making of the service's volume.
                tree.run("systemctl -q disable quorate")?;
            }
            _ => self.add_pacemaker(&tree, load, config.cluster.timing.silence_ms())?,
        }
        let (installed, options) = (Some(tree.into_disk(&files)?), run.options(3, Some(config)));
        let (board, data_bytes) = (BOARD.into(), DATA_BYTES);
        Lab::start(&LabOptions { board, data_bytes, installed, own_initiator: true, ..options })
    }

    /// Corosync drops a node after `token` plus `consensus`, which is 1.2 times `token`. That sum is set to our limit
    /// of silence. `token` alone would be slower.
    fn add_pacemaker(self, tree: &Tree, load: Load, silence_ms: u64) -> Result<()> {
        let corosync = include_str!("corosync.conf").replace("@TOKEN@", &(silence_ms * 10 / 22).to_string());
        tree.add_file("etc/corosync/corosync.conf", 0o644, corosync)?;
        let fence = if self == Stack::Sbd { include_str!("sbd.xml") } else { include_str!("fence-scsi.xml") };
        tree.add_file("root/fence.xml", 0o644, fence)?;
        tree.add_file(
            "root/load.xml",
            0o644,
            if load == Load::Web { include_str!("web.xml") } else { include_str!("gfs2.xml") },
        )?;
        // sbd.service does not wait for udev, and the chipset has a watchdog too.
        tree.add_file("etc/modules-load.d/watchdog.conf", 0o644, "i6300esb\n")?;
        tree.add_file("etc/modprobe.d/watchdog.conf", 0o644, "blacklist iTCO_wdt\n")?;
        for id in NODES {
            let mac = switch::mac(id);
            let network =
                format!("[Match]\nMACAddress={mac}\n[Network]\nAddress=10.0.0.{id}/24\nLinkLocalAddressing=no\n");
            tree.add_file(&format!("etc/systemd/network/node{id}.network"), 0o644, network)?;
        }
        if load == Load::Gfs2 {
            tree.run(PLAIN_PREEMPT)?;
        }
        tree.run(include_str!("metadata.sh"))?;
        tree.add_file("etc/systemd/system/resource-agents-deps.target.d/iscsi.conf", 0o644, AFTER_LOGIN)?;
        tree.run("head -c 256 /dev/urandom >/etc/corosync/authkey")
    }
}

/// The shipped example for a web server, with a third node, so that Pacemaker needs no delay against a fencing race.
fn configuration(load: Load) -> Result<Config> {
    let Source { text, .. } = Source::read(EXAMPLE)?;
    let services = text.find("[[service]]").filter(|_| load == Load::Web).map_or("", |start| &text[start..]);
    // As `quorate setup` leaves it on this storage.
    Config::load_with_services(EXAMPLE, &format!("[fencing]\nevidence = true\n{THIRD_NODE}{services}"))
}

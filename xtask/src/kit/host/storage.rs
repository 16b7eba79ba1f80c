//! The shared disks: LIO in a VM of its own, which keeps its keys over a power cut.

use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use fs_err as fs;
use quorate::drv::os::clock::random_u64;

use super::console::{ANSWER_WITHIN, BOOT_WITHIN, Console};
use super::hypervisor::{Hypervisor, Login, Machine, Role, Target};
use super::place::Place;
use super::switch::PORTS;
use crate::board::Board;
use crate::image::extras::Extras;
use crate::image::kernel::Kernel;
use crate::process;
use crate::qemu::{lio, toolbox};

/// The name of the VM.
pub const NAME: &str = "kit_storage";
pub const IQN: &str = "iqn.2016-01.test.quorate:kit";
pub const CHAP_USER: &str = "kit";
/// The names of the shared disks, and their LUNs on the target and in the nodes.
pub const LUNS: [(&str, u8); 2] = [("data", 1), ("qdisk", 2)];
/// The size of the disk that has /etc/target.
const SYSTEM_BYTES: u64 = 16 << 20;
const BOARD: &str = "qemu-q35";

/// QEMU's initiator draws a new ISID whenever it reconnects, and would find its key gone after a restart of the target.
/// So a restored key belongs to the initiator's name alone, which is the name of one VM.
const KEYS_BY_NAME: &str = "echo 0 > $store/attrib/enforce_pr_isids
sed -i /^initiator_sid=/d /etc/target/pr/aptpl_* 2>/dev/null || true";

/// The storage VM, running or not.
///
/// It configures LIO by the script /export. If /etc/target/export exists, which outlasts a boot, it runs that instead.
pub struct Storage<'a> {
    pub place: &'a Place,
    /// The raw files of [`LUNS`].
    pub disks: [PathBuf; 2],
    /// On the host's loopback.
    pub tcp_port: u16,
}

impl Storage<'_> {
    /// Makes the secret and the VM's own disk if they are missing, and its initramfs. The VM must be off.
    pub fn prepare(&self) -> Result<()> {
        if !self.secret().exists() {
            let mut drawn = tempfile::NamedTempFile::new_in(&self.place.files)?;
            std::io::Write::write_all(&mut drawn, format!("{:016x}{:016x}", random_u64(), random_u64()).as_bytes())?;
            drawn.persist(self.secret())?;
        }
        let system = self.place.file(NAME, "disk");
        if !system.exists() {
            let fresh = tempfile::NamedTempFile::new_in(&self.place.files)?;
            fresh.as_file().set_len(SYSTEM_BYTES)?;
            process::output(Command::new("/sbin/mke2fs").args(["-q", "-t", "ext4"]).arg(fresh.path()))?;
            fresh.persist(system)?;
        }
        let (board, kernel) = board()?;
        let export = self.place.file(NAME, "sh");
        fs::write(&export, export_script())?;
        let extras = Extras::default().with_file("export", 0o644, &export).with_file("chap", 0o600, &self.secret());
        let modules = [&["virtio_blk"], lio::MODULES].concat();
        toolbox::bare_initramfs(&extras, &board, &kernel, &modules, &setup_script(), &self.place.file(NAME, "cpio"))
    }

    pub fn machine(&self) -> Result<Machine> {
        let (board, kernel) = board()?;
        let mut disks: Vec<_> = LUNS.iter().map(|(name, _)| *name).zip(self.disks.clone()).collect();
        disks.push(("system", self.place.file(NAME, "disk")));
        let target = Target {
            kernel: kernel.vmlinux,
            initrd: self.place.file(NAME, "cpio"),
            command_line: board.command_line(&[]),
            disks,
            tcp_port: self.tcp_port,
        };
        let (memory_mib, console) = (board.machine.memory_mib, self.place.socket(NAME, "tty"));
        Ok(Machine { name: NAME.into(), memory_mib, console, role: Role::Storage(target) })
    }

    /// Boots the prepared VM, and waits until it serves.
    pub fn boot(&self, hypervisor: &dyn Hypervisor) -> Result<()> {
        hypervisor.power_on(&self.machine()?)?;
        self.wait_ready()
    }

    pub fn wait_ready(&self) -> Result<()> {
        let log = self.place.file(NAME, "log");
        self.shell().map(drop).with_context(|| format!("the storage has not started; see {}", log.display()))
    }

    /// Runs a line in the VM's root shell, which must succeed. Returns its output.
    pub fn run(&self, line: &str) -> Result<String> {
        self.shell()?.run_line(line, ANSWER_WITHIN, &mut |_| {})?.output()
    }

    fn shell(&self) -> Result<Console> {
        let mut console = Console::connect(&self.place.socket(NAME, "tty"), NAME)?;
        console.reach_bare_shell(BOOT_WITHIN)?;
        Ok(console)
    }

    /// The login of the node on this port of the switch.
    pub fn login(&self, port: u8) -> Login {
        Login { tcp_port: self.tcp_port, initiator: initiator(port), secret: self.secret() }
    }

    fn secret(&self) -> PathBuf {
        self.place.file(NAME, "chap")
    }
}

/// A port of the host's loopback on which nothing listens now.
pub fn free_tcp_port() -> Result<u16> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port())
}

fn board() -> Result<(Board, Kernel)> {
    let board = Board::load(BOARD)?;
    let kernel = Kernel::fetch(&board.kernel.package, board.kernel.suite.as_deref())?;
    Ok((board, kernel))
}

fn initiator(port: u8) -> String {
    format!("{IQN}-port{port}")
}

fn setup_script() -> String {
    format!(
        "{}
# LIO never syncs its APTPL files.
mkdir -p /etc/target
mount -t ext4 -o sync $(disk_with system) /etc/target
if [ -e /etc/target/export ]; then . /etc/target/export; else . /export; fi
set +e
",
        toolbox::TARGET_SETUP
    )
}

fn export_script() -> String {
    let initiators: Vec<String> = (0..PORTS).map(initiator).collect();
    let mut script = lio::target(IQN);
    script += &format!("printf '%s\\n' {} > /etc/target/acls\n", initiators.join(" "));
    for (name, lun) in LUNS {
        script += &lio::export(name, lun, &format!("c1057e2{lun}"), KEYS_BY_NAME);
    }
    script += &format!(
        "
# Other users of the host can reach the port, so every session needs the secret.
secret=$(cat /chap)
for auth in $group/acls/*/auth $target/iscsi/discovery_auth; do
    echo -n {CHAP_USER} > $auth/userid
    echo -n $secret > $auth/password
done
echo 1 > $target/iscsi/discovery_auth/enforce_discovery_auth
echo 1 > $group/attrib/authentication
mkdir $group/np/0.0.0.0:3260
echo 1 > $group/enable
"
    );
    script
}

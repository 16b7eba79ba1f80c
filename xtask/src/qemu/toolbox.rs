//! A guest with busybox and sg_persist instead of the agent. It is used for the LIO target, the observer, and the lab's
//! own test.

use std::path::Path;

use crate::board::Board;
use crate::image::cpio::Archive;
use crate::image::extras::{Extras, busybox};
use crate::image::kernel::Kernel;
use anyhow::Result;

/// The console message after which the shell accepts commands.
pub const READY: &str = "toolbox ready";

/// Loads the modules, runs /setup, then evaluates each line of the console.
///
/// This loop replaces an interactive shell. It does not echo, it prints no prompt between a reply and its mark,
/// commands cannot consume the next line of the console, and a syntax error does not end the shell, which is PID 1.
const INIT: &str = r#"#!/bin/busybox sh
/bin/busybox --install -s /bin
export PATH=/bin:/usr/bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
for module in /lib/quorate/modules/*.ko; do insmod "$module" || echo "cannot load $module"; done
word() { sed "s/.*$1=\([^ ]*\).*/\1/" /proc/cmdline; }
disk() { for disk in /sys/block/sd*; do
    case $(readlink -f "$disk/device") in *:"$1") echo "/dev/${disk##*/}";; esac
done; }
. /setup
stty -echo
echo "toolbox ready"
while IFS= read -r line; do (eval "$line") </dev/null; done
"#;

/// Waits for the shared disks, which the kernel detects in the background and in any order, and identifies them by
/// their LUN. Then configures the network, if there is one, with an address that ends in the node id.
const NODE_SETUP: &str = r#"
for lun in $luns; do until [ -b "$(disk $lun)" ]; do usleep 10000; done; done
data=$(disk 0)
qdisk=$(disk 1)
if grep -q quorate.node= /proc/cmdline; then
    ip link set lo up
    ip link set eth0 up
    ip addr add "10.0.0.$(word quorate.node)/24" dev eth0
fi
"#;

/// Begins the setup of a target on QEMU's `user` network. `disk_with NAME` finds a virtio disk by its serial number.
pub const TARGET_SETUP: &str = r#"set -e
ip link set lo up
ip link set eth0 up
ip addr add 10.0.2.15/24 dev eth0
mount -t configfs configfs /sys/kernel/config
disk_with() { for disk in /sys/block/vd*; do
    [ "$(cat $disk/serial)" = $1 ] && echo "/dev/${disk##*/}"
done; }
"#;

/// The setup script of a guest with these LUNs.
pub fn node_setup(luns: &[u8]) -> String {
    let luns: Vec<String> = luns.iter().map(u8::to_string).collect();
    format!("luns='{}'{NODE_SETUP}", luns.join(" "))
}

/// Writes the initramfs of a toolbox with the modules of the board and `more`. It sources `setup` before it accepts
/// commands.
pub fn initramfs(board: &Board, kernel: &Kernel, more: &[&str], setup: &str, out: &Path) -> Result<()> {
    initramfs_with(&Extras::default(), board, kernel, more, setup, out)
}

/// The same with additional files.
pub fn initramfs_with(
    extras: &Extras,
    board: &Board,
    kernel: &Kernel,
    more: &[&str],
    setup: &str,
    out: &Path,
) -> Result<()> {
    bare_initramfs(&extras.clone().with_installed("/usr/bin/sg_persist")?, board, kernel, more, setup, out)
}

/// The same without sg_persist, so that it takes no program from this machine.
pub fn bare_initramfs(
    extras: &Extras,
    board: &Board,
    kernel: &Kernel,
    more: &[&str],
    setup: &str,
    out: &Path,
) -> Result<()> {
    let mut archive = Archive::new()?;
    let extras = extras.clone().with_program("bin/busybox", &busybox()?);
    extras.put(&mut archive)?;
    archive.file("init", 0o755, INIT.as_bytes())?;
    archive.file("setup", 0o644, setup.as_bytes())?;
    let mut modules = board.modules();
    modules.extend_from_slice(more);
    modules.extend(extras.modules());
    archive.modules(kernel, &modules)?;
    archive.write(out, board.image.compression)
}

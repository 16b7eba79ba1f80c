//! A VM for a target of the Linux kernel, so that no modules are loaded into the host's kernel.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use xtask::qemu::toolbox::TARGET_SETUP;

use super::Place;
use crate::disk_file;
use crate::vm::node::{Guest, Node};
use crate::vm::qemu::Vm;
use crate::vm::toolbox;

pub const READY_WITHIN: Duration = Duration::from_secs(90);
/// With the target's port, this address leads to the guest's port 3261.
pub const SECOND_ADDRESS: &str = "127.0.0.2";

/// Boots the VM, and waits until `script` has configured a target on the guest's port 3260. The script finds
/// each of the `disks`, a name and a file, with `disk_with NAME`.
pub fn start(
    name: &str,
    place: &Place<'_>,
    port: u16,
    disks: &[(&str, &Path)],
    modules: &[&str],
    script: &str,
) -> Result<Node> {
    let initrd = place.run.file(&format!("{name}.cpio"));
    toolbox::initramfs(
        place.board,
        place.kernel,
        &[&["virtio_blk"], modules].concat(),
        &format!("{TARGET_SETUP}{script}set +e\n"),
        &initrd,
    )?;
    let mut vm = Vm::describe(name, place.board, place.kernel, &initrd, &[], place.accelerator, place.run);
    for (disk, file) in disks {
        // cache=writeback: a completed write of the guest is in the host's page cache, where readers of the file see
        // it.
        let drive = format!("if=none,id={disk},format=raw,cache=writeback,file={}", file.display());
        vm.add(&["-drive", &drive]);
        vm.add(&["-device", &format!("virtio-blk-pci,drive={disk},serial={disk}")]);
    }
    // restrict=on: only the forwarded ports reach the guest, and the guest reaches nothing.
    let ports = format!("hostfwd=tcp:127.0.0.1:{port}-:3260,hostfwd=tcp:{SECOND_ADDRESS}:{port}-:3261");
    let network = format!("user,id=wire,restrict=on,{ports}");
    vm.add(&["-netdev", &network]);
    place.board.network.device.iter().for_each(|device| vm.add(&["-device", &format!("{device},netdev=wire")]));
    if let Some(saved) = place.saved {
        disk_file::copy_all("disk", saved, place.run.files())?;
        vm.restore(saved)?;
        vm.resume()?;
    } else {
        vm.boot()?;
        vm.wait_console(toolbox::READY, READY_WITHIN).with_context(|| format!("the target {name} did not start"))?;
    }
    Ok(Node::new(vm, Guest::Toolbox))
}

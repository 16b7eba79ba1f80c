//! Debian's open-iscsi, udev and multipathd in small guests. In our image a script logs in before the agent runs.

use std::path::{Path, PathBuf};

use anyhow::Result;
use serde_json::json;
use xtask::image::extras::{Extras, busybox};
use xtask::{apt, paths};

use super::initiator::Disk;
use super::qemu::Vm;

const PACKAGES: &str = "udev open-iscsi multipath-tools kpartx dmsetup libdevmapper1.02.1 libaio1 liburcu8 \
                        libopeniscsiusr libisns0 libkmod2";
const MULTIPATH: &str = "bin/udevadm lib/udev/scsi_id sbin/dmsetup sbin/kpartx sbin/multipath sbin/multipathd \
                         lib/multipath/libchecktur.so lib/multipath/libprioconst.so lib/multipath/libprioalua.so \
                         lib/multipath/libpriosysfs.so";
const RULES: &str = "55-dm 56-dm-mpath 60-kpartx 60-multipath 60-persistent-storage 68-del-part-nodes 95-dm-notify";
const OURS: [&str; 2] = ["usr/lib/udev/rules.d/62-quorate-paths.rules", "etc/multipath/conf.d/quorate.conf"];
/// The C library loads it to cancel a thread.
const UNWINDER: &str = "lib/x86_64-linux-gnu/libgcc_s.so.1";

fn tree() -> Result<PathBuf> {
    apt::unpack("multipath-tools", &PACKAGES.split_whitespace().collect::<Vec<_>>())
}

/// Adds open-iscsi, and the script /connect, which says what `settings` may set.
pub fn add_to(extras: Extras, settings: &'static str) -> Result<Extras> {
    let extras = extras.with_module("crc32c_generic").with_module("iscsi_tcp");
    let extras = extras.with_script("connect", include_str!("open-iscsi.sh")).with_script("etc/connect", settings);
    extras.with_program("bin/busybox", &busybox()?).with_programs_of(&tree()?, &["sbin/iscsid", "sbin/iscsiadm"])
}

/// Adds udev and multipathd, with the files that our package has for them.
pub fn add_multipath_to(extras: Extras) -> Result<Extras> {
    let tree = tree()?;
    let mut extras = ["scsi_dh_alua", "dm_multipath", "dm_round_robin"]
        .into_iter()
        .fold(extras, Extras::with_module)
        .with_programs_of(&tree, &MULTIPATH.split_whitespace().collect::<Vec<_>>())?
        .with_program(UNWINDER, &Path::new("/").join(UNWINDER))
        .with_script("etc/multipath.conf", include_str!("multipath.conf"));
    for rule in RULES.split_whitespace().map(|name| format!("lib/udev/rules.d/{name}.rules")) {
        extras = extras.with_file(&format!("usr/{rule}"), 0o644, &tree.join(rule));
    }
    for file in OURS {
        extras = extras.with_file(file, 0o644, &paths::workspace().join("dist/debian/root").join(file));
    }
    Ok(extras)
}

/// The initiator's name of a node.
pub fn name(node: u8) -> String {
    format!("iqn.2016-01.test.quorate:node{node}")
}

/// Gives a guest one card for each of these portals, and makes it run /connect.
pub(super) fn attach(vm: &mut Vm, portals: &[Disk]) {
    let ports: Vec<&str> = portals.iter().filter_map(|disk| disk.portal.rsplit(':').next()).collect();
    vm.add_kernel_args(&format!("rdinit=/connect target={} ports={}", portals[0].iqn, ports.join(",")));
    for path in 1..=portals.len() {
        vm.add(&["-netdev", &format!("user,id=san{path},ipv6=off,net=10.0.{}.0/24", path + 1)]);
        // The high slots keep the name eth0 for the cluster's card.
        vm.add(&["-device", &format!("virtio-net-pci,netdev=san{path},id=path{path},addr=0x1{path}")]);
    }
}

/// Unplugs the cable of a guest's second path.
pub fn unplug_second_path(vm: &Vm) -> Result<()> {
    vm.qmp("set_link", json!({ "name": "path2", "up": false })).map(drop)
}

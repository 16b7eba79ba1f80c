//! LIO, the target of the Linux kernel.

use anyhow::{Context, Result};
use serde_json::json;

use super::{Lun, Place, in_vm, iqn};
use crate::lab::ANSWER_WITHIN;
use crate::node::Node;

/// Without crc32c_generic every login fails: iscsi_target_mod requests it from the crypto layer, and there is no
/// modprobe to load it.
const MODULES: &[&str] = &["crc32c_generic", "target_core_iblock", "iscsi_target_mod"];

/// The machine in which LIO runs.
pub struct Lio<'a>(pub(super) &'a Node);

impl Lio<'_> {
    /// Limits the backing disk of the data LUN to this many writes a second; 0 lifts the limit.
    pub fn limit_writes(&self, per_second: u32) -> Result<()> {
        let limits = json!({
            "device": "data", "bps": 0, "bps_rd": 0, "bps_wr": 0, "iops": 0, "iops_rd": 0, "iops_wr": per_second
        });
        self.0.qmp("block_set_io_throttle", limits).map(drop)
    }

    /// The number of writes that LIO has passed to the backing disk of the data LUN, and that are not complete.
    pub fn queued_writes(&self) -> Result<usize> {
        let said = self.0.command("cat /sys/block/$(basename $(disk_with data))/inflight", ANSWER_WITHIN)?;
        // Reads come first, then writes. The kernel may have written to the console before.
        let writes = said.split_whitespace().last().and_then(|writes| writes.parse().ok());
        writes.with_context(|| format!("no number of writes in `{said}`"))
    }
}

/// Boots the VM, and waits until its target is configured.
pub fn start(place: &Place<'_>, port: u16, luns: &[Lun]) -> Result<Node> {
    in_vm::start("lio", place, port, luns, MODULES, &setup(luns))
}

/// The shell script that configures the target through configfs.
fn setup(luns: &[Lun]) -> String {
    let iqn = iqn();
    let mut script = format!(
        r#"
# Where LIO keeps reservations that shall survive a loss of power.
mkdir -p /var/target/pr /etc/target/pr
target=/sys/kernel/config/target
group=$target/iscsi/{iqn}/tpgt_1
mkdir -p $target/iscsi/{iqn}
mkdir -p $group
"#
    );
    for lun in luns {
        let Lun { name, number, .. } = lun;
        let serial = lun.serial();
        script += &format!(
            r#"
mkdir -p $target/core/iblock_{number}/{name}
store=$target/core/iblock_{number}/{name}
echo udev_path=$(disk_with {name}) > $store/control
echo 1 > $store/enable
echo {serial} > $store/wwn/vpd_unit_serial
mkdir -p $group/lun/lun_{number}
ln -s $store $group/lun/lun_{number}/store
"#
        );
    }
    script += r#"
# Any initiator may come, write, and is remembered with its registrations when it logs in again.
echo 0 > $group/attrib/authentication
echo 0 > $group/attrib/demo_mode_write_protect
echo 1 > $group/attrib/generate_node_acls
echo 1 > $group/attrib/cache_dynamic_acls
mkdir $group/np/0.0.0.0:3260
echo 1 > $group/enable
"#;
    script
}

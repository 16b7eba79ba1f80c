//! Finds out why this machine does not reach a data disk. It reads only sysfs and /run, so no disk can block it.

use std::path::{Path, PathBuf};

use crate::drv::disk::wwid::attribute;
use crate::drv::disk::{multipath, scan};
use crate::drv::os::boot;
use crate::ui::snapshot::{DeviceNode, Outage};

/// Exists while quorate-iscsi.service is trying to log in to a target of the cluster's disks.
const NO_LOGIN: &str = "/run/quorate/no-iscsi-login";

/// The cause for the disk with this name in the configuration, if one is known.
pub fn of(name: &str) -> Option<Outage> {
    let _turn = multipath::lock_listing();
    let units = boot::resolve_device(name).ok().flatten().map_or_default(|path| scan::units(&path));
    if units.is_empty() && Path::new(NO_LOGIN).exists() {
        return Some(Outage::NoLogin);
    }
    offline(&units).map(Outage::Offline)
}

/// The first of these devices that stays offline until an administrator acts. One that is `transport-offline` returns
/// with its connection.
fn offline(units: &[PathBuf]) -> Option<DeviceNode> {
    let unit = units.iter().find(|unit| attribute(unit, "device/state").as_deref() == Some("offline"))?;
    DeviceNode::of(&format!("/dev/{}", unit.file_name()?.to_str()?))
}

//! Makes a shared disk a data disk, for `quorate disk add` and `quorate service add`.

use serde_json::json;

use super::session::{Session, Stop};
use crate::admin::machines::survey::{Survey, uses_of};
use crate::admin::prepare::choices::resolve;
use crate::admin::prepare::storage::check_shared;
use crate::base::limits::DATA_DISKS_MAX;
use crate::config::Cluster;
use crate::config::device::{DiskName, same_lun};

/// Lets the kernel find disks that were attached since its boot. A scan of an ATA or USB port could disturb its disk.
pub(super) const SCAN: &str = "for host in /sys/class/scsi_host/*; do\n\
    grep -qsE 'ahci|ata|usb|uas' $host/proc_name || echo '- - -' >$host/scan\n\
    done 2>/dev/null\n\
    for file in /sys/class/nvme/*/rescan_controller; do echo 1 >$file; done 2>/dev/null\n\
    udevadm settle --timeout 30\n";

/// Adds the disk with this `wwid:` name to the session's text, which lacks it.
pub(super) fn declare(session: &mut Session, device: &str) -> Result<DiskName, Stop> {
    let index = free_index(&session.cluster).ok_or("The cluster has 64 data disks already.".to_owned())?;
    examine(session, device)?;
    let table = json!({ "id": index + 1, "device": device });
    session.source.edit(&|tables| tables["data"].as_array_mut().into_iter().for_each(|it| it.push(table.clone())));
    Ok(DiskName(index))
}

/// The `wwid:` name of the disk with this path on this machine.
pub(super) fn wwid_of(machine: &Survey, given: &str) -> Result<String, String> {
    resolve(machine, given).or_else(|why| match std::fs::canonicalize(given) {
        Ok(path) => resolve(machine, &path.to_string_lossy()),
        Err(_) => Err(why),
    })
}

/// The next id, or after the last one a free one.
fn free_index(cluster: &Cluster) -> Option<usize> {
    let next = cluster.disks().map(|(index, _)| index + 1).max().unwrap_or(0);
    (next..DATA_DISKS_MAX).chain(0..next).find(|index| cluster.device(*index).is_none())
}

/// Refuses a disk that is not shared, or that somebody else uses.
fn examine(session: &mut Session, device: &str) -> Result<(), Stop> {
    if session.cluster.devices().any(|own| same_lun(own, device)) {
        return Err(format!("{device} is the quorum disk. Name another disk.").into());
    }
    check_shared(&session.hosts.surveys, device)?;
    let script = |machine: &Survey| {
        let paths = machine.paths_to(device);
        format!("quorate child has-no-keys {} || echo has-keys\n{}", paths[0], uses_of(&paths.join(" ")))
    };
    session.hosts.learn(&script, &mut session.plan);
    let machines = &session.hosts.surveys;
    for machine in machines {
        let (name, path) = (machine.name(), machine.path(device));
        if machine.has("use") {
            return Err(format!("{path} of {name} is in use: {}. End that use first.", machine.one("use")).into());
        }
        if machine.has("has-keys") {
            return Err(format!(
                "{path} of {name} has reservation keys, or they cannot be read, so another cluster may be using it. If \
                 that cluster is gone for good, run `quorate pr register {path} --key 1 --force` and `quorate pr clear \
                 {path} --key 1 --force` there."
            )
            .into());
        }
    }
    Ok(())
}

//! Attaches the target's disks to VMs, through QEMU's own iSCSI initiator.

use anyhow::Result;
use serde_json::json;
use xtask::board::Board;
use xtask::qemu::{iscsi_drive, shared_disk};

use super::qemu::Vm;
use super::target;

/// A disk as seen by a VM's initiator.
#[derive(Clone, Debug)]
pub struct Disk {
    /// `data` or `qdisk`.
    pub name: String,
    /// The address and port of the target.
    pub portal: String,
    pub iqn: String,
    /// The LUN on the target.
    pub lun: u8,
    /// The initiator name. Each name is a separate I_T nexus with its own registrations.
    pub initiator: String,
    /// The SCSI id and LUN in the guest.
    pub place: (u8, u8),
}

impl Disk {
    /// The target's disk with this number, through this portal, with the same number as its LUN in the guest.
    pub fn of(target: &target::Target, number: u8, portal: &str, vm: &str) -> Self {
        let lun = &target.luns[usize::from(number)];
        Self {
            name: lun.name.into(),
            portal: portal.into(),
            iqn: target.iqn.clone(),
            lun: lun.number,
            initiator: format!("iqn.2016-01.test.quorate:{vm}"),
            place: (0, number),
        }
    }

    /// The same disk through another adapter.
    pub fn second_path(&self, portal: &str) -> Self {
        let (name, initiator) = (format!("{}-b", self.name), format!("{}-b", self.initiator));
        Self { name, initiator, portal: portal.into(), place: (1, self.place.1), ..self.clone() }
    }

    fn attach(&self, vm: &mut Vm) {
        let Self { name, portal, iqn, lun, initiator, place: (id, guest_lun) } = self;
        vm.add(&["-drive", &iscsi_drive(name, portal, iqn, *lun, initiator)]);
        vm.add(&["-device", &shared_disk(name, *id, *guest_lun)]);
    }

    /// Lets the guest's own initiator reach the disk, from 10.0.2.15 on the card enp0s16. The serial number of the
    /// machine has the portal and the name of the target.
    pub fn offer(&self, vm: &mut Vm) {
        let port = self.portal.rsplit(':').next().unwrap_or_default();
        vm.add(&["-netdev", "user,id=san,ipv6=off", "-device", "virtio-net-pci,netdev=san,addr=0x10"]);
        vm.add(&["-smbios", &format!("type=1,serial=10.0.2.2:{port} {}", self.iqn)]);
    }

    /// Detaches the disk from a running VM.
    pub fn unplug(&self, vm: &Vm) -> Result<()> {
        vm.qmp("device_del", json!({ "id": format!("disk-{}", self.name) })).map(drop)
    }

    /// Attaches the disk again, with a new session and thus a new I_T nexus. `times` makes the name of its back end
    /// unique.
    pub fn plug(&self, vm: &Vm, times: u32) -> Result<()> {
        let Self { name, portal, iqn, lun, initiator, place: (id, guest_lun) } = self;
        let back_end = format!("{name}-{times}");
        let file = json!({
            "driver": "iscsi", "transport": "tcp", "portal": portal, "target": iqn, "lun": lun,
            "initiator-name": initiator, "header-digest": "none"
        });
        vm.qmp("blockdev-add", json!({ "driver": "raw", "node-name": back_end, "file": file }))?;
        vm.qmp(
            "device_add",
            json!({
                "driver": "scsi-block", "id": format!("disk-{name}"), "bus": "shared.0", "scsi-id": id,
                "lun": guest_lun, "drive": back_end, "share-rw": true, "rerror": "report", "werror": "report"
            }),
        )
        .map(drop)
    }
}

/// Adds shared disks to a VM.
///
/// A reset keeps the I_T nexus of a disk. A cold boot creates a new one, because QEMU's initiator chooses a new session
/// id.
pub fn attach_disks(vm: &mut Vm, board: &Board, disks: &[Disk]) {
    board.storage.controller.iter().for_each(|controller| vm.add(&["-device", &format!("{controller},id=shared")]));
    disks.iter().for_each(|disk| disk.attach(vm));
}

/// Adds the data disk this many times, with SCSI ids from 0, each time through an I_T nexus of its own.
pub fn attach_nexuses(vm: &mut Vm, board: &Board, target: &target::Target, nexuses: u8) {
    let disk = |nexus| {
        let name = format!("nexus{nexus}");
        Disk { place: (nexus, 0), name: name.clone(), ..Disk::of(target, 0, &target.portal, &name) }
    };
    attach_disks(vm, board, &(0..nexuses).map(disk).collect::<Vec<_>>());
}

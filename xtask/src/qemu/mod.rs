//! What the lab and the kit share to run VMs under QEMU.

pub mod lio;
pub mod log;
pub mod qmp;
pub mod toolbox;

use std::path::Path;

use crate::board::Board;

/// Only the listed devices: no VGA, floppy or CD that the guest would find and wait for.
pub const BARE: [&str; 4] = ["-nodefaults", "-no-user-config", "-display", "none"];

/// How the guest's instructions are executed.
#[derive(Clone, Copy, Debug)]
pub enum Accelerator {
    Kvm,
    Emulation,
}

impl Accelerator {
    /// KVM if requested, or if the host has KVM on real hardware.
    ///
    /// The existence of /dev/kvm is not sufficient: on some para-virtualised hosts it can be opened and creates VMs,
    /// but an ordinary kernel hangs in them at once. The modules for real hardware tell the difference.
    pub fn choose(kvm: bool) -> Self {
        let hardware = ["kvm_intel", "kvm_amd"].iter().any(|module| Path::new("/sys/module").join(module).exists());
        if kvm || (hardware && Path::new("/dev/kvm").exists()) { Self::Kvm } else { Self::Emulation }
    }

    fn argument(self) -> &'static str {
        match self {
            Self::Kvm => "kvm",
            // One thread per virtual processor, so that device emulation runs in parallel.
            Self::Emulation => "tcg,thread=multi",
        }
    }
}

/// The arguments for a machine of the board, without console, disks or network.
pub fn machine(name: &str, board: &Board, accelerator: Accelerator) -> Vec<String> {
    let mut arguments: Vec<String> = BARE.map(String::from).into();
    let mut add = |option: &str, value: &str| arguments.extend([option.into(), value.into()]);
    add("-name", name);
    board.machine.model.iter().for_each(|model| add("-machine", model));
    add("-accel", accelerator.argument());
    let processor = match accelerator {
        Accelerator::Kvm => "host",
        // Without rdrand the guest waits seconds for random numbers, on a busy host longer than the watchdog's timeout.
        Accelerator::Emulation => "qemu64,+rdrand",
    };
    add("-cpu", processor);
    add("-m", &format!("{}M", board.machine.memory_mib));
    add("-smp", &board.machine.processors.to_string());
    if let Some(watchdog) = &board.watchdog {
        watchdog.device.iter().for_each(|device| add("-device", device));
        watchdog.action.iter().for_each(|action| add("-action", &format!("watchdog={action}")));
    }
    arguments
}

/// The value of `-drive` for a LUN that QEMU's own initiator logs in to.
pub fn iscsi_drive(name: &str, portal: &str, iqn: &str, lun: u8, initiator: &str) -> String {
    format!(
        "if=none,id={name},format=raw,file.driver=iscsi,file.transport=tcp,file.portal={portal},file.target={iqn},\
         file.lun={lun},file.initiator-name={initiator},file.header-digest=none"
    )
}

/// The value of `-device` that shows such a drive to the guest, as `disk-NAME` on the controller `shared`.
pub fn shared_disk(name: &str, scsi_id: u8, lun: u8) -> String {
    // scsi-block passes the guest's commands to the target unchanged, which scsi-hd does not. share-rw: QEMU would
    // otherwise lock a disk that others write. report: QEMU would mistake an out-of-range block for a full disk and
    // stop the machine.
    format!(
        "scsi-block,id=disk-{name},drive={name},bus=shared.0,scsi-id={scsi_id},lun={lun},\
         share-rw=on,rerror=report,werror=report"
    )
}

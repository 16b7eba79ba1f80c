//! Sends reservation commands to an NVMe namespace or to one of its partitions. Needs CAP_SYS_ADMIN.
//!
//! The commands are passed through, because the ioctls of linux/pr.h differ between kernels (see `ioc_pr`). The kernel
//! neither retries such a command nor sends it down another path, so one call is at most one execution.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use super::scan;
use super::wwid::attribute;
use crate::drv::sys;
use crate::scsi::nvme::Namespace;
use crate::scsi::nvme::command::Status;
use crate::scsi::nvme::report::HostId;
use crate::scsi::target::Request;
use crate::scsi::{Capabilities, PrOutcome, SlowAbort};

/// The offset of RESCAP in Identify Namespace.
const RESCAP: usize = 31;
/// The model number of Linux's own target, unless its administrator has changed it (`NVMET_DEFAULT_CTRL_MODEL`).
const LINUX_MODEL: &str = "Linux";
const DRIVER_PARAMETERS: &str = "/sys/module/nvme_core/parameters";

/// An open namespace.
#[derive(Debug)]
pub struct NvmeDisk {
    file: File,
    nsid: u32,
    namespace: Namespace,
    timeout_ms: u32,
}

impl NvmeDisk {
    /// Opens the namespace for reading (see `sg` for the reason), and reads its capabilities. `None` if the path is
    /// another kind of disk.
    pub fn open(path: &Path) -> io::Result<Option<NvmeDisk>> {
        let Some(unit) = scan::units(path).pop().filter(|unit| unit.join("nsid").exists()) else { return Ok(None) };
        let file = File::open(path)?;
        let nsid = sys::nvme::namespace_id(file.as_fd())?;
        let mut identity = [0; 4096];
        sys::nvme::identify(file.as_fd(), nsid, &mut identity)?.result().map_err(io::Error::other)?;
        let (namespace, timeout_ms) = describe(&unit, identity[RESCAP])?;
        Ok(Some(NvmeDisk { file, nsid, namespace, timeout_ms }))
    }

    /// Has the namespace write its cache to the medium.
    pub fn flush(&self) -> io::Result<()> {
        sys::nvme::flush(self.file.as_fd(), self.nsid, self.timeout_ms)?.result().map_err(io::Error::other)
    }

    /// Executes one request. Every command gets as long as an abort or a write may take: when one times out, the kernel
    /// resets the controller, and all I/O of this machine to it stands still until the reconnect.
    pub fn ask(&self, request: Request) -> PrOutcome {
        let (file, nsid) = (self.file.as_fd(), self.nsid);
        self.namespace.ask(request, &mut |command, data| match sys::nvme::submit(
            file,
            nsid,
            command,
            data,
            self.timeout_ms,
        ) {
            // There is no live path, so nothing was sent (`nvme_ns_head_ioctl`).
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Some(Status::INVALID_NAMESPACE),
            status => status.ok(),
        })
    }
}

/// The namespace with this directory in sysfs and this RESCAP, and the timeout of its commands in ms.
fn describe(unit: &Path, rescap: u8) -> io::Result<(Namespace, u32)> {
    let (host, slow_abort) = connection(&unit.join("device"))?;
    let capabilities = Capabilities {
        ptpl_capable: rescap & 1 != 0,
        ptpl_active: false,
        write_exclusive_registrants_only: rescap & 1 << 3 != 0,
        slow_abort: Some(slow_abort),
    };
    Ok((Namespace { capabilities, host }, slow_abort.within_ms.max(io_timeout_ms(unit, Path::new(DRIVER_PARAMETERS)))))
}

/// The time that the kernel allows a write to this namespace. Cloud images set minutes, to outlast stalls of their
/// storage. A namespace with several paths has no timeout of its own.
fn io_timeout_ms(unit: &Path, driver: &Path) -> u32 {
    let number = |dir, file| attribute(dir, file)?.parse::<u32>().ok();
    let of_driver = || Some(number(driver, "io_timeout")?.saturating_mul(1000));
    number(unit, "queue/io_timeout").or_else(of_driver).unwrap_or(0)
}

/// The host identifier and the manner of aborts, from the sysfs directory of a controller, or of a subsystem with its
/// controllers. The other nodes are assumed to use the same keep-alive time.
fn connection(device: &Path) -> io::Result<(Option<HostId>, SlowAbort)> {
    let below = fs::read_dir(device)?.flatten().map(|entry| entry.path());
    let dirs: Vec<PathBuf> = below.chain([device.into()]).collect();
    let all = |name| dirs.iter().filter_map(move |dir| fs::read_to_string(dir.join(name)).ok());
    let mut hosts = all("hostid").filter_map(|text| u128::from_str_radix(&text.trim().replace('-', ""), 16).ok());
    let host = hosts.next();
    if hosts.any(|other| Some(other) != host) {
        return Err(io::Error::other(
            "its paths have different NVMe host IDs; connect all with that of /etc/nvme/hostid",
        ));
    }
    let keep_alive_s = all("kato").filter_map(|text| text.trim().parse().ok()).max().unwrap_or(0);
    let linux = all("model").any(|model| model.trim() == LINUX_MODEL);
    Ok((host.map(u128::to_be_bytes), SlowAbort::new(keep_alive_s, linux)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_controllers_of_a_subsystem_describe_the_connection() {
        let root = std::env::temp_dir().join(format!("quorate-nvme-{}", std::process::id()));
        let write = |file: &str, text: &str| {
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            fs::write(root.join(file), format!("{text}\n")).unwrap();
        };
        write("model", "Amazon Elastic Block Store");
        assert_eq!(connection(&root).unwrap(), (None, SlowAbort::new(0, false)));
        write("model", "Linux     ");
        for (controller, keep_alive) in [("nvme0", "5"), ("nvme1", "20")] {
            write(&format!("{controller}/kato"), keep_alive);
            write(&format!("{controller}/hostid"), "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa");
        }
        let slow_abort = SlowAbort { within_ms: 60_000, in_order: true, silent_host_ms: 40_000 };
        assert_eq!(connection(&root).unwrap(), (Some([0xaa; 16]), slow_abort));
        write("nvme1/hostid", "bbbbbbbb-aaaa-aaaa-aaaa-aaaaaaaaaaaa");
        assert!(connection(&root).unwrap_err().to_string().contains("different NVMe host IDs"));
        write("io_timeout", "240");
        assert_eq!(io_timeout_ms(&root, &root), 240_000);
        write("queue/io_timeout", "90000");
        assert_eq!(io_timeout_ms(&root, &root), 90_000);
        fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn the_core_learns_that_an_abort_is_slow_and_no_command_times_out_before_it() {
        let unit = std::env::temp_dir().join(format!("quorate-nvme-unit-{}", std::process::id()));
        ["device", "queue"].iter().for_each(|dir| fs::create_dir_all(unit.join(dir)).unwrap());
        for (rescap, ptpl, wero, write_ms, want_ms) in
            [(0x01, true, false, 1, 30_000), (0x08, false, true, 90_000, 90_000)]
        {
            fs::write(unit.join("queue/io_timeout"), write_ms.to_string()).unwrap();
            let (Namespace { capabilities, .. }, timeout_ms) = describe(&unit, rescap).unwrap();
            assert_eq!(
                capabilities.slow_abort,
                Some(SlowAbort { within_ms: 30_000, in_order: false, silent_host_ms: 0 })
            );
            assert_eq!((capabilities.ptpl_capable, capabilities.write_exclusive_registrants_only), (ptpl, wero));
            assert_eq!(timeout_ms, want_ms);
        }
        fs::remove_dir_all(&unit).unwrap();
    }
}

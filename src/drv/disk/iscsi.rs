//! This machine's sessions of open-iscsi, as sysfs shows them, and the table of `scsi::sessions` for its paths to LIO.

use std::fs;
use std::net::SocketAddr;
use std::ops::DerefMut;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::scan;
use super::sg::{AGENT_TIMEOUT_MS, SgDisk};
use super::wwid::{DISKS, attribute, entries};
use crate::drv::os::clock;
use crate::scsi::cdb::FULL_STATUS_BYTES_MAX;
use crate::scsi::sessions::{self, LioPath, Sessions};
use crate::scsi::{PrCommand, PrError, PrOutcome, PrReply, identity};

/// The table of this process. No thread keeps it during I/O.
pub fn sessions() -> MutexGuard<'static, Sessions> {
    static SESSIONS: Mutex<Sessions> = Mutex::new(Sessions::new(false));
    SESSIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The page of designators that the kernel has read from the disk with this directory in sysfs.
fn cached_page(unit: &Path) -> Vec<u8> {
    fs::read(unit.join("device/vpd_pg83")).unwrap_or_default()
}

/// Is the disk with this directory in sysfs on LIO?
pub fn is_lio(unit: &Path) -> bool {
    identity::reply(&cached_page(unit)) == Ok(PrReply::Identity { lio: true })
}

/// A session of this machine, by the kernel's number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwnSession(pub u32);

impl OwnSession {
    /// The session that leads to the disk with this directory in sysfs.
    pub fn of(unit: &Path) -> Option<OwnSession> {
        let device = fs::canonicalize(unit).ok()?;
        device.iter().find_map(|part| part.to_str()?.strip_prefix("session")?.parse().ok()).map(OwnSession)
    }

    fn file(self, name: &str) -> PathBuf {
        format!("/sys/class/iscsi_session/session{}/{name}", self.0).into()
    }

    /// The directories in sysfs of all its disks.
    pub fn units(self) -> impl Iterator<Item = PathBuf> {
        entries(DISKS.as_ref()).filter(move |unit| OwnSession::of(unit) == Some(self))
    }

    /// A setting without its line feed. The kernel prints one that is not set as a null pointer.
    pub fn setting(self, name: &str) -> Option<Vec<u8>> {
        let mut bytes = fs::read(self.file(name)).ok()?;
        bytes.pop();
        (!bytes.is_empty() && bytes != b"(null)").then_some(bytes)
    }

    /// A setting that is text.
    pub fn text(self, name: &str) -> Option<String> {
        String::from_utf8(self.setting(name)?).ok()
    }

    /// An attribute of its connection. open-iscsi makes one at a time.
    pub fn of_connection(self, name: &str) -> Option<String> {
        attribute(Path::new(&format!("/sys/class/iscsi_connection/connection{}:0", self.0)), name)
    }

    /// The portal, while the session is connected to it.
    pub fn portal(self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.of_connection("address")?.parse().ok()?, self.of_connection("port")?.parse().ok()?))
    }

    /// Does the initiator's name have a capital letter?
    pub fn has_capitals(self) -> bool {
        self.setting("initiatorname").is_some_and(|name| name.iter().any(u8::is_ascii_uppercase))
    }
}

/// One path of a disk that this machine reaches by iSCSI.
pub struct IscsiPath {
    /// The device.
    pub node: PathBuf,
    /// Its session.
    pub session: OwnSession,
    /// Its relative target port, as the kernel has noted it.
    pub target_port: Option<u16>,
}

/// The iSCSI paths of a disk, a partition or a multipath map.
pub fn paths_of(device: &Path) -> Vec<IscsiPath> {
    let path_of = |unit: &PathBuf| {
        let (node, session) = (Path::new("/dev").join(unit.file_name()?), OwnSession::of(unit)?);
        Some(IscsiPath { node, session, target_port: identity::target_port(&cached_page(unit)) })
    };
    let units = scan::whole_disk(device).map_or_default(|disk| scan::units(&disk));
    units.iter().filter_map(path_of).collect()
}

/// The circumstances of a command of the core on one path.
#[derive(Debug, Clone, Copy)]
pub struct Order<'a> {
    /// The path's directory in sysfs.
    pub unit: &'a Path,
    /// The index of the data disk.
    pub disk: usize,
    /// The deadline for sending the command.
    pub not_after_ms: u64,
}

/// Executes a command of the core, with all that `fencing.evidence` adds to it on LIO.
pub fn execute(device: &SgDisk, command: PrCommand, order: Order<'_>) -> PrOutcome {
    let mut path = SgPath { device, order };
    let is_concerned = match command {
        PrCommand::Preempt { .. } => is_lio(order.unit),
        // A wrong answer here would be unsafe, so the target is asked. A failure must not read as an unknown result.
        PrCommand::Register { .. } if path.has_capitals() => match path.send(PrCommand::Identify) {
            Ok(reply) => reply == PrReply::Identity { lio: true },
            Err(PrError::IllegalRequest { .. }) => false,
            Err(_) => return Err(PrError::Busy),
        },
        _ => false,
    };
    if is_concerned { sessions::execute(order.disk, command, &mut path) } else { path.send(command) }
}

struct SgPath<'a> {
    device: &'a SgDisk,
    order: Order<'a>,
}

impl LioPath for SgPath<'_> {
    fn sessions(&mut self) -> impl DerefMut<Target = Sessions> {
        sessions()
    }

    fn has_capitals(&self) -> bool {
        OwnSession::of(self.order.unit).is_some_and(OwnSession::has_capitals)
    }

    fn is_late(&self) -> bool {
        clock::boottime_ms() > self.order.not_after_ms
    }

    fn send(&mut self, command: PrCommand) -> PrOutcome {
        self.device.execute(&command, AGENT_TIMEOUT_MS)
    }

    fn full_status(&mut self, room: &mut [u8; FULL_STATUS_BYTES_MAX]) -> PrOutcome {
        self.device.full_status(room, AGENT_TIMEOUT_MS)
    }
}

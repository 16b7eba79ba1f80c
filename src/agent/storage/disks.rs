//! Disk threads: one for the quorum disk and one for each data disk.
//!
//! A command whose deadline has passed is never sent: the thread reads the clock right before the system call. A
//! missing device is reopened with every command, so a disk that appears late is used without further action.

use std::io;

use super::binding::Binding;
use super::multipath::Multipath;
use super::outage;
use crate::agent::worker::Worker;
use crate::base::NodeSet;
use crate::cluster::event::Op;
use crate::disk::{DiskError, Image, Slot};
use crate::drv::disk::login;
use crate::drv::os::clock;
use crate::scsi::paths::PathCount;
use crate::scsi::{PrCommand, PrError, PrOutcome};
use crate::ui::snapshot::Outage;

/// Operations on the quorum disk. Each call blocks until the device has answered.
pub trait Qdisk: Send {
    /// Writes a slot to the copy selected by its sequence number.
    fn write_slot(&mut self, slot: &Slot) -> Result<(), DiskError>;
    /// Rewrites a damaged header of the disk with this uuid.
    fn write_header(&mut self, uuid: u128) -> Result<(), DiskError>;
    /// Reads and decodes the records of these nodes in one read.
    fn read(&mut self, image: &mut Image, nodes: NodeSet) -> Result<(), DiskError>;
}

/// Operations on a data disk. Each call blocks until the target has answered or the timeout has expired.
pub trait Target: Send {
    /// Sends one command. If others have to precede it, its deadline holds after those too.
    fn command(&mut self, command: &PrCommand, not_after_ms: u64) -> PrOutcome;
}

/// Opens a device of the configuration. Called repeatedly until it succeeds.
pub type Opener<D> = Box<dyn FnMut() -> io::Result<Box<D>> + Send>;

/// "Medium not present", returned while the device cannot be opened. The command was not sent and can be retried.
pub const NOT_THERE: PrError = PrError::NotReady { asc: 0x3a, ascq: 0 };

/// A job for the quorum disk's thread.
pub struct QdiskJob {
    /// Identifies the job in the result.
    pub op: Op,
    /// Latest start time.
    pub not_after_ms: u64,
    /// The operation.
    pub what: QdiskWork,
}

/// Operations of the quorum disk's thread. There is a single image buffer, which is passed to the thread and back.
pub enum QdiskWork {
    /// Write this slot: our own, or another node's as a repair.
    WriteSlot(Box<Slot>),
    /// Repair the header of the disk with this uuid.
    WriteHeader(u128),
    /// Read the records of these nodes.
    Read(Box<Image>, NodeSet),
}

/// A result from the quorum disk's thread.
pub struct QdiskDone {
    /// The job.
    pub op: Op,
    /// The result.
    pub result: Result<(), DiskError>,
    /// The slot buffer of a write, for reuse.
    pub slot: Option<Box<Slot>>,
    /// The image buffer of a read, even if that failed.
    pub image: Option<Box<Image>>,
}

/// A job for a data disk's thread.
pub struct PrJob {
    /// Identifies the job in the result.
    pub op: Op,
    /// Latest start time.
    pub not_after_ms: u64,
    /// The command.
    pub command: PrCommand,
}

/// A result from a data disk's thread.
pub struct PrDone {
    /// The job.
    pub op: Op,
    /// The result.
    pub outcome: PrOutcome,
    /// The disk's paths after the command.
    pub paths: PathCount,
    /// Between the last command and the end of this one, a path has failed with writes in flight.
    pub has_given_up_writes: bool,
    /// After a failure, its cause on this machine, if that is known.
    pub outage: Option<Outage>,
    /// After a REGISTER that has succeeded, the `wwid:` name of the disk. It is empty if the disk has none.
    pub registered_on: Option<Wwid>,
    /// After such a REGISTER, whether this machine reaches the disk by an iSCSI session of its own.
    pub is_on_iscsi: bool,
}

impl PrDone {
    /// The result of a disk that has no paths to report.
    fn of(op: Op, outcome: PrOutcome) -> PrDone {
        let paths = PathCount::default();
        PrDone { op, outcome, paths, has_given_up_writes: false, outage: None, registered_on: None, is_on_iscsi: false }
    }
}

/// A `wwid:` name. One that is too long for this is not unique either.
pub type Wwid = heapless::String<48>;

/// The quorum disk's thread.
pub type QdiskThread = Worker<QdiskJob, QdiskDone>;
/// A data disk's thread.
pub type PrThread = Worker<PrJob, PrDone>;

/// Starts the quorum disk's thread.
pub fn start_qdisk(mut opener: Opener<dyn Qdisk>) -> io::Result<QdiskThread> {
    let mut device = None;
    Worker::start("qdisk", move |job| run_qdisk(job, &mut device, &mut opener, clock::boottime_ms))
}

/// Starts a data disk's thread. An emulated disk has no `multipath`.
pub fn start_target(
    index: usize,
    mut opener: Opener<dyn Target>,
    mut multipath: Option<Multipath>,
    mut binding: Binding,
) -> io::Result<PrThread> {
    let mut device = None;
    let mut name = heapless::String::<16>::new();
    let _ = core::fmt::write(&mut name, format_args!("disk{index}"));
    Worker::start(&name, move |job: PrJob| {
        let PrJob { op, not_after_ms, command } = job;
        if !binding.admits(multipath.as_mut()) {
            let outage = multipath.as_ref().and_then(|multipath| outage::of(multipath.name()));
            return PrDone { outage, ..PrDone::of(op, Err(NOT_THERE)) };
        }
        let directly = || run_target(job, &mut device, &mut opener, clock::boottime_ms).outcome;
        let outcome = match &mut multipath {
            Some(multipath) => multipath.command(command, not_after_ms, directly),
            None => directly(),
        };
        let has_registered = matches!(command, PrCommand::Register { .. }) && outcome.is_ok();
        let name = || binding.found(multipath.as_ref()).and_then(|wwid| wwid.as_str().try_into().ok());
        let registered_on = has_registered.then(|| name().unwrap_or_default());
        let Some(multipath) = &mut multipath else { return PrDone { registered_on, ..PrDone::of(op, outcome) } };
        // An open map cannot be removed.
        device.take_if(|_| multipath.has_map());
        let is_away = matches!(outcome, Err(PrError::Transport | PrError::NotReady { .. }));
        let outage = if is_away { outage::of(multipath.name()) } else { None };
        let has_given_up_writes = multipath.has_given_up_writes();
        let is_on_iscsi = has_registered && !login::paths_named(multipath.name()).is_empty();
        PrDone { op, outcome, paths: multipath.count(), has_given_up_writes, outage, registered_on, is_on_iscsi }
    })
}

fn run_qdisk(
    job: QdiskJob,
    device: &mut Option<Box<dyn Qdisk>>,
    opener: &mut Opener<dyn Qdisk>,
    now_ms: fn() -> u64,
) -> QdiskDone {
    let QdiskJob { op, not_after_ms, what } = job;
    // Read the clock after opening the device, which may block too.
    let opened = open(device, opener).map_err(|_| DiskError::Absent);
    let result = opened.and_then(|device| if now_ms() > not_after_ms { Err(DiskError::Stale) } else { Ok(device) });
    let (result, slot, image) = match (what, result) {
        (QdiskWork::WriteSlot(slot), Ok(device)) => (device.write_slot(&slot), Some(slot), None),
        (QdiskWork::WriteHeader(uuid), Ok(device)) => (device.write_header(uuid), None, None),
        (QdiskWork::Read(mut image, nodes), Ok(device)) => (device.read(&mut image, nodes), None, Some(image)),
        (QdiskWork::WriteSlot(slot), Err(error)) => (Err(error), Some(slot), None),
        (QdiskWork::WriteHeader(_), Err(error)) => (Err(error), None, None),
        (QdiskWork::Read(image, _), Err(error)) => (Err(error), None, Some(image)),
    };
    let other_disk = image.as_ref().is_some_and(|image| result.is_ok() && image.header.is_err());
    if other_disk || matches!(result, Err(DiskError::Io | DiskError::Absent)) {
        // The disk may appear under another device name, so reopen it next time. No command is in flight on this
        // descriptor.
        *device = None;
    }
    QdiskDone { op, result, slot, image }
}

fn run_target(
    job: PrJob,
    device: &mut Option<Box<dyn Target>>,
    opener: &mut Opener<dyn Target>,
    now_ms: fn() -> u64,
) -> PrDone {
    let outcome = match open(device, opener) {
        Err(_) => Err(NOT_THERE),
        // The clock is read after the device was opened, which takes time too.
        Ok(_) if now_ms() > job.not_after_ms => Err(PrError::Stale),
        Ok(device) => device.command(&job.command, job.not_after_ms),
    };
    if matches!(outcome, Err(PrError::Transport | PrError::NoUnit)) {
        *device = None;
    }
    PrDone::of(job.op, outcome)
}

fn open<'a, D: ?Sized>(device: &'a mut Option<Box<D>>, opener: &mut Opener<D>) -> io::Result<&'a mut D> {
    let opened = match device.take() {
        Some(opened) => opened,
        None => opener()?,
    };
    Ok(device.insert(opened))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::HeaderInfo;
    use crate::scsi::PrReply;

    struct Counting(std::sync::Arc<std::sync::atomic::AtomicU32>);
    impl Target for Counting {
        fn command(&mut self, _: &PrCommand, _: u64) -> PrOutcome {
            self.0.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
            Ok(PrReply::Good)
        }
    }

    fn job(not_after_ms: u64) -> PrJob {
        PrJob { op: 7, not_after_ms, command: PrCommand::TestUnitReady }
    }

    #[test]
    fn an_expired_command_is_not_sent() {
        let sent = std::sync::Arc::new(std::sync::atomic::AtomicU32::new(0));
        let theirs = sent.clone();
        let mut opener: Opener<dyn Target> = Box::new(move || Ok(Box::new(Counting(theirs.clone()))));
        let mut device = None;
        assert_eq!(run_target(job(99), &mut device, &mut opener, || 100).outcome, Err(PrError::Stale));
        assert_eq!(sent.load(std::sync::atomic::Ordering::SeqCst), 0);
        assert_eq!(run_target(job(100), &mut device, &mut opener, || 100).outcome, Ok(PrReply::Good));
        assert_eq!(sent.load(std::sync::atomic::Ordering::SeqCst), 1);
    }

    #[test]
    fn the_deadline_includes_the_time_to_open_the_disk() {
        use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
        static CLOCK_MS: AtomicU64 = AtomicU64::new(100);
        let mut opener: Opener<dyn Target> = Box::new(|| {
            CLOCK_MS.fetch_add(1, SeqCst);
            Ok(Box::new(Counting(Default::default())))
        });
        let now_ms = || CLOCK_MS.load(SeqCst);
        assert_eq!(run_target(job(100), &mut None, &mut opener, now_ms).outcome, Err(PrError::Stale));
        assert_eq!(run_target(job(102), &mut None, &mut opener, now_ms).outcome, Ok(PrReply::Good));
    }

    #[test]
    fn a_missing_disk_is_a_known_result_and_is_opened_again() {
        let mut tries = 0;
        let mut opener: Opener<dyn Target> = Box::new(move || {
            tries += 1;
            if tries < 2 { Err(io::ErrorKind::NotFound.into()) } else { Ok(Box::new(Counting(Default::default()))) }
        });
        let mut device = None;
        let outcome = run_target(job(100), &mut device, &mut opener, || 1).outcome;
        assert!(!outcome.clone().unwrap_err().outcome_unknown());
        assert!(outcome.unwrap_err().is_passing());
        assert_eq!(run_target(job(100), &mut device, &mut opener, || 1).outcome, Ok(PrReply::Good));
    }

    /// A fake quorum disk. Each operation has this result, and a read finds a header only if `is_qdisk`.
    struct FakeQdisk {
        result: Result<(), DiskError>,
        is_qdisk: bool,
    }

    impl Qdisk for FakeQdisk {
        fn write_slot(&mut self, _: &Slot) -> Result<(), DiskError> {
            self.result
        }
        fn write_header(&mut self, _: u128) -> Result<(), DiskError> {
            self.result
        }
        fn read(&mut self, image: &mut Image, _: NodeSet) -> Result<(), DiskError> {
            if self.is_qdisk {
                image.header = Ok(HeaderInfo { uuid: 1, adopted: false });
            }
            self.result
        }
    }

    /// Runs a job at 100 ms. Returns its result, and whether the device is still open.
    fn on_qdisk(disk: FakeQdisk, not_after_ms: u64, what: QdiskWork) -> (Result<(), DiskError>, bool) {
        let mut device: Option<Box<dyn Qdisk>> = Some(Box::new(disk));
        let mut opener: Opener<dyn Qdisk> = Box::new(|| unreachable!());
        let job = QdiskJob { op: 7, not_after_ms, what };
        (run_qdisk(job, &mut device, &mut opener, || 100).result, device.is_some())
    }

    #[test]
    fn an_expired_write_does_not_reach_the_quorum_disk() {
        for (not_after_ms, want) in [(99, Err(DiskError::Stale)), (100, Ok(())), (101, Ok(()))] {
            let disk = FakeQdisk { result: Ok(()), is_qdisk: true };
            assert_eq!(on_qdisk(disk, not_after_ms, QdiskWork::WriteHeader(1)), (want, true));
        }
    }

    #[test]
    fn a_quorum_disk_that_fails_or_is_another_disk_is_opened_again() {
        for (result, is_qdisk, stays_open) in [
            (Ok(()), true, true),
            (Ok(()), false, false),
            (Err(DiskError::Io), true, false),
            (Err(DiskError::Conflict), false, true),
        ] {
            let read = QdiskWork::Read(Box::new(Image::empty()), NodeSet::default());
            assert_eq!(on_qdisk(FakeQdisk { result, is_qdisk }, 100, read), (result, stays_open));
        }
    }
}

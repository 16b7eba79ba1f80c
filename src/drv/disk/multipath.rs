//! The path devices of a dm-multipath map: finds them, keeps them out of the map, and lets them in.
//!
//! multipathd owns the map, and this file only controls which paths it sees. A udev rule of the package marks every
//! path of a guarded disk that has no permit in `PERMITS`, and a file for multipathd blacklists devices with that mark.
//! This covers new devices before the agent knows them, and outlasts the agent. The proof that a path has left the
//! map is an exclusive open: the kernel refuses it while a map has the device, and afterwards refuses such a map.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader};
use std::mem::MaybeUninit;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::{OFlags, RawDir};

use super::census::Census;
use super::iscsi::{self, Order, OwnSession};
use super::scan;
use super::sg::{AGENT_TIMEOUT_MS, SgDisk};
use super::wwid::{attribute, entries};
use crate::base::limits::PATHS_MAX;
use crate::drv::os::clock;
use crate::scsi::paths::{Job, NO_PATH};
use crate::scsi::{PrCommand, PrError, PrOutcome, PrReply};

/// Has a file named by the WWID of each guarded disk, and one named by the `diskseq` of each permitted path.
const PERMITS: &str = "/run/quorate/paths";
/// The udev rule and the blacklist.
pub const PACKAGE_FILES: [&str; 2] =
    ["usr/lib/udev/rules.d/62-quorate-paths.rules", "etc/multipath/conf.d/quorate.conf"];
/// An event that has had no effect is repeated after this time.
const REPEAT_MS: u64 = 10_000;

/// Lets one thread at a time read directories, since each open one takes 32 KiB of the arena.
pub fn lock_listing() -> MutexGuard<'static, ()> {
    static LISTING: Mutex<()> = Mutex::new(());
    LISTING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Changes whenever a device appears, changes or disappears.
pub fn event_count() -> Option<String> {
    attribute(Path::new("/sys/kernel"), "uevent_seqnum")
}

/// True if a map may still come for the disk with this directory in sysfs. A claim on it would keep the map away.
pub fn awaits_map(disk: &Path) -> bool {
    let Some(number) = attribute(disk, "dev") else { return false };
    let is_mark = |line: &str| ["E:DM_MULTIPATH_DEVICE_PATH=1", "E:DM_MULTIPATH_DEVICE_PATH=2"].contains(&line);
    match fs::read_to_string(format!("/run/udev/data/b{number}")) {
        Ok(record) => record.lines().any(is_mark),
        // udev has not judged it yet.
        Err(_) => attribute(disk, "device/wwid").is_some() && Path::new("/run/udev/control").exists(),
    }
}

/// The WWID of the paths of a device that belongs to a map, or the reason why they cannot be managed.
pub fn check_map(device: &Path) -> Result<String, String> {
    check_setup(Path::new("/"))?;
    let units = scan::units(device);
    let mut wwids = units.iter().filter(|unit| !unit.join("dm").exists()).map(|unit| attribute(unit, "device/wwid"));
    let wwid = wwids.next().flatten().filter(|wwid| is_unique(wwid));
    let wwid = wwid.filter(|wwid| wwids.all(|other| other.as_ref() == Some(wwid)));
    let wwid = wwid.ok_or("its paths do not lead to one SCSI disk with an NAA or EUI identifier")?;
    match paths_of(&wwid).len() {
        0 => Err("several paths need Linux 5.15 or later".into()),
        1..=PATHS_MAX => Ok(wwid),
        count => Err(format!("it has {count} paths; remove all but {PATHS_MAX}")),
    }
}

/// Fails if the files below `root` would let multipathd undo a fence.
pub fn check_setup(root: &Path) -> Result<(), String> {
    if let Some(file) = PACKAGE_FILES.iter().find(|file| !root.join(file).exists()) {
        return Err(format!("/{file} is missing; unless this is the initramfs, reinstall the package"));
    }
    let more =
        entries(&root.join("etc/multipath/conf.d")).filter(|file| file.extension().is_some_and(|end| end == "conf"));
    // By lines, because a file with the aliases of a large SAN may not fit into the agent's memory.
    let sets_key = |line: Vec<u8>| String::from_utf8_lossy(&line).split_whitespace().next() == Some("reservation_key");
    let registers = |file: &PathBuf| {
        File::open(file).is_ok_and(|file| BufReader::new(file).split(b'\n').map_while(Result::ok).any(sets_key))
    };
    match more.chain([root.join("etc/multipath.conf")]).find(registers) {
        Some(file) => Err(format!("multipathd could undo a fence; remove reservation_key from {}", file.display())),
        None => Ok(()),
    }
}

/// All path devices with this WWID, inside the map or not, the oldest first.
pub fn paths_of(wwid: &str) -> Vec<PathName> {
    static CENSUS: Mutex<Census> = Mutex::new(Census::NONE);
    let mut census = CENSUS.lock().unwrap_or_else(PoisonError::into_inner);
    let mut paths: Vec<PathName> = Vec::new();
    census.visit(Path::new("/sys/block"), wwid, (event_count(), clock::boottime_ms() / 1000), &mut |disk| {
        if let Some(path) = PathName::of(disk) {
            paths.insert(paths.partition_point(|other| other.sequence < path.sequence), path);
        }
    });
    paths
}

/// Keeps all other paths of a disk without a map from multipathd. It could otherwise make a map with paths that are
/// not registered.
pub fn permit_only(device: &Path) -> io::Result<()> {
    let Some(path) = scan::units(device).pop().and_then(PathName::of) else { return Ok(()) };
    let Some(wwid) = attribute(&path.dir, "device/wwid").filter(|wwid| is_unique(wwid)) else { return Ok(()) };
    fs::create_dir_all(PERMITS)?;
    fs::write(path.permit(Path::new(PERMITS)), "")?;
    fs::write(Path::new(PERMITS).join(wwid), "")
}

/// Different disks may share an identifier of any other kind. The target chooses the text, and it names a file here.
pub(super) fn is_unique(wwid: &str) -> bool {
    (wwid.starts_with("naa.") || wwid.starts_with("eui.")) && !wwid.contains('/')
}

/// Identifies a path device, or the device of its map. The kernel reuses names, but not sequence numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathName {
    dir: PathBuf,
    sequence: u64,
}

impl PathName {
    /// The device with this directory in sysfs, if it exists.
    pub fn of(dir: PathBuf) -> Option<PathName> {
        Some(PathName { sequence: attribute(&dir, "diskseq")?.parse().ok()?, dir })
    }

    fn permit(&self, permits: &Path) -> PathBuf {
        permits.join(self.sequence.to_string())
    }

    /// The device node.
    pub fn node(&self) -> PathBuf {
        Path::new("/dev").join(self.dir.file_name().unwrap_or_default())
    }

    /// Does the device still exist?
    pub fn exists(&self) -> bool {
        PathName::of(self.dir.clone()).as_ref() == Some(self)
    }

    /// Does a map have the device?
    pub fn is_mapped(&self) -> bool {
        self.holder().is_some()
    }

    /// The device of the map that has this device.
    pub fn map(&self) -> Option<PathName> {
        PathName::of(self.holder()?)
    }

    /// The map's directory in sysfs. This follows each command, so it lists the directory without `lock_listing`.
    fn holder(&self) -> Option<PathBuf> {
        let holders = File::open(self.dir.join("holders")).ok()?;
        let mut buffer = [MaybeUninit::uninit(); 512];
        let mut entries = RawDir::new(holders, &mut buffer);
        while let Some(Ok(entry)) = entries.next() {
            let name = entry.file_name().to_str().ok()?;
            if !name.starts_with('.') {
                return Some(self.dir.with_file_name(name));
            }
        }
        None
    }

    /// For an iSCSI path to LIO: the names by which LIO grants access, and the session.
    pub fn lio_login(&self) -> Option<(String, OwnSession)> {
        if !iscsi::is_lio(&self.dir) {
            return None;
        }
        let session = OwnSession::of(&self.dir)?;
        let names = ["initiatorname", "targetname", "tpgt"].map(|name| session.text(name).unwrap_or_default());
        Some((names.join(" "), session))
    }
}

/// The calls of [`SgDisk`] that a path needs. Tests have a fake.
pub trait Unit: Sized {
    /// See [`SgDisk::open`].
    fn open(node: &Path) -> io::Result<Self>;
    /// See [`SgDisk::leads_to`].
    fn leads_to(&self, wwid: &str, timeout_ms: u32) -> Option<bool>;
    /// See [`iscsi::execute`].
    fn execute(&self, command: PrCommand, order: Order<'_>) -> PrOutcome;
}

impl Unit for SgDisk {
    fn open(node: &Path) -> io::Result<SgDisk> {
        SgDisk::open(node)
    }

    fn leads_to(&self, wwid: &str, timeout_ms: u32) -> Option<bool> {
        SgDisk::leads_to(self, wwid, timeout_ms)
    }

    fn execute(&self, command: PrCommand, order: Order<'_>) -> PrOutcome {
        iscsi::execute(self, command, order)
    }
}

/// One path. Its jobs may block for as long as the path hangs.
#[derive(Debug)]
pub struct PathDevice<U = SgDisk> {
    name: PathName,
    node: PathBuf,
    permits: PathBuf,
    wwid: String,
    /// The index of the data disk.
    index: usize,
    disk: Option<U>,
    /// The path has to stay out of the map.
    held: bool,
    /// At the last command it led to another LUN.
    misdirected: bool,
    /// The exclusive open.
    claim: Option<File>,
    /// The last event sent to udev, and when.
    announced: (&'static str, u64),
}

impl<U: Unit> PathDevice<U> {
    /// Opens nothing yet.
    pub fn new(name: PathName, wwid: &str, index: usize) -> PathDevice<U> {
        PathDevice {
            node: name.node(),
            permits: PERMITS.into(),
            name,
            wwid: wwid.into(),
            index,
            disk: None,
            held: false,
            misdirected: false,
            claim: None,
            announced: ("", 0),
        }
    }

    /// Runs one job.
    pub fn run(&mut self, job: Job) -> PrOutcome {
        let done = match job {
            Job::Send { command, not_after_ms } => return self.send(command, not_after_ms),
            Job::Hold => self.hold(),
            Job::Offer => self.offer(),
        };
        if done.unwrap_or(false) { Ok(PrReply::Good) } else { Err(PrError::Busy) }
    }

    /// An array may map another LUN to a port at any time, and the kernel keeps the device and its WWID. The keys of
    /// that LUN would prove nothing, so each command follows a question for the name.
    fn send(&mut self, command: PrCommand, not_after_ms: u64) -> PrOutcome {
        let (true, Some(disk)) = (self.open(), &self.disk) else { return Err(NO_PATH) };
        let is_ours = disk.leads_to(&self.wwid, AGENT_TIMEOUT_MS).ok_or(NO_PATH)?;
        if !std::mem::replace(&mut self.misdirected, !is_ours) && !is_ours {
            let node = self.node.display();
            log::error!("path {node} no longer leads to {}; check the target's LUN mapping", self.wwid);
        }
        if !is_ours {
            return Err(PrError::NoUnit);
        }
        let order = Order { unit: &self.name.dir, disk: self.index, not_after_ms };
        if clock::boottime_ms() > not_after_ms { Err(PrError::Stale) } else { disk.execute(command, order) }
    }

    /// Opens the device unless it is open. False if a held path cannot be claimed.
    fn open(&mut self) -> bool {
        if self.held && self.claim.is_none() && (self.hold().is_err() || self.claim.is_none()) {
            return false;
        }
        if self.disk.is_none() {
            self.disk = U::open(&self.node).ok().filter(|_| self.name.exists());
        }
        true
    }

    /// True once the path is out of the map.
    fn hold(&mut self) -> io::Result<bool> {
        self.guard()?;
        let permit = self.name.permit(&self.permits);
        if permit.exists() {
            fs::remove_file(permit)?;
        }
        if !self.held || self.name.is_mapped() {
            self.announce("remove")?;
        }
        self.held = true;
        if self.claim.is_none() {
            let flags = (OFlags::EXCL | OFlags::NONBLOCK).bits() as i32;
            match OpenOptions::new().read(true).custom_flags(flags).open(&self.node) {
                Ok(file) => self.claim = Some(file),
                // An offline device cannot be opened, by a map either. It is claimed before its next command.
                Err(error) => return Ok(error.raw_os_error() == Some(libc::ENXIO) && !self.name.is_mapped()),
            }
        }
        Ok(true)
    }

    /// True once the path is in the map.
    fn offer(&mut self) -> io::Result<bool> {
        self.guard()?;
        fs::write(self.name.permit(&self.permits), "")?;
        (self.held, self.claim) = (false, None);
        // Even a path in the map needs the event, since udev may have marked it meanwhile.
        self.announce("add")?;
        Ok(self.name.is_mapped())
    }

    /// Puts the disk under the udev rule.
    fn guard(&self) -> io::Result<()> {
        if !self.name.exists() {
            return Err(io::ErrorKind::NotFound.into());
        }
        fs::create_dir_all(&self.permits)?;
        fs::write(self.permits.join(&self.wwid), "")
    }

    /// Sends an event to udev, which passes it on to multipathd. The device itself does not change.
    fn announce(&mut self, action: &'static str) -> io::Result<()> {
        let now_ms = clock::boottime_ms();
        if self.announced.0 != action || now_ms >= self.announced.1 + REPEAT_MS {
            fs::write(self.name.dir.join("uevent"), action)?;
            self.announced = (action, now_ms);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_the_package_are_required_and_a_reservation_key_is_refused() {
        let root = std::env::temp_dir().join(format!("quorate-multipath-{}", std::process::id()));
        for file in PACKAGE_FILES {
            assert!(check_setup(&root).unwrap_err().contains(file));
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            fs::copy(Path::new("dist/debian/root").join(file), root.join(file)).unwrap();
        }
        for file in ["etc/multipath.conf", "etc/multipath/conf.d/san.conf"] {
            fs::write(root.join(file), "defaults {\n\treservation_key file\n}\n").unwrap();
            assert!(check_setup(&root).unwrap_err().ends_with(file));
            fs::write(root.join(file), "defaults {\n#\treservation_key file\n}\n").unwrap();
            assert_eq!(check_setup(&root), Ok(()));
        }
        fs::remove_dir_all(&root).unwrap();
    }

    /// The section `overrides` outranks the defaults and the entries for a vendor (libmultipath/propsel.c).
    #[test]
    fn the_package_has_multipathd_check_a_path_that_returns() {
        let text = fs::read_to_string(Path::new("dist/debian/root").join(PACKAGE_FILES[1])).unwrap();
        let mut overrides = text.lines().skip_while(|line| *line != "overrides {").take_while(|line| *line != "}");
        assert!(overrides.any(|line| line.trim() == "recheck_wwid yes"), "{text}");
    }

    #[test]
    fn only_an_identifier_that_is_unique_and_no_path_names_a_disk() {
        assert_eq!(["naa.61", "eui.7", "t10.ATA", "naa./../x"].map(is_unique), [true, true, false, false]);
    }

    /// A fake disk: a file with the WWID of its logical unit, or an empty one if it does not answer.
    struct FakeUnit(PathBuf);

    impl Unit for FakeUnit {
        fn open(node: &Path) -> io::Result<FakeUnit> {
            File::open(node).map(|_| FakeUnit(node.into()))
        }
        fn leads_to(&self, wwid: &str, _: u32) -> Option<bool> {
            fs::read_to_string(&self.0).ok().filter(|name| !name.is_empty()).map(|name| name == wwid)
        }
        fn execute(&self, _: PrCommand, _: Order<'_>) -> PrOutcome {
            Ok(PrReply::Good)
        }
    }

    /// A path whose sysfs directory, device node and permits are in one temporary directory.
    struct FakePath(PathDevice<FakeUnit>);

    const GOOD: PrOutcome = Ok(PrReply::Good);
    const NOT_YET: PrOutcome = Err(PrError::Busy);
    const SEND: Job = Job::Send { command: PrCommand::ReadKeys, not_after_ms: u64::MAX };

    impl FakePath {
        fn new(test: &str) -> FakePath {
            let dir = std::env::temp_dir().join(format!("quorate-path-{test}-{}", std::process::id()));
            fs::create_dir_all(dir.join("holders")).unwrap();
            fs::write(dir.join("diskseq"), "7").unwrap();
            fs::write(dir.join("node"), "naa.61").unwrap();
            let device = PathDevice::new(PathName::of(dir.clone()).unwrap(), "naa.61", 0);
            FakePath(PathDevice { node: dir.join("node"), permits: dir.join("permits"), ..device })
        }

        fn file(&self, name: &str) -> PathBuf {
            self.0.name.dir.join(name)
        }

        fn set_mapped(&self, mapped: bool) {
            let holder = self.file("holders/dm-0");
            if mapped { fs::create_dir(holder) } else { fs::remove_dir(holder) }.unwrap();
        }

        /// The last event for udev since the previous call.
        fn take_event(&self) -> String {
            let event = fs::read_to_string(self.file("uevent")).unwrap_or_default();
            fs::write(self.file("uevent"), "").unwrap();
            event
        }
    }

    impl Drop for FakePath {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0.name.dir);
        }
    }

    #[test]
    fn a_path_is_held_only_if_no_map_can_have_it() {
        let mut path = FakePath::new("hold");
        // A device that cannot be opened for another reason than that it is offline.
        fs::remove_file(path.file("node")).unwrap();
        assert_eq!(path.0.run(Job::Hold), NOT_YET);
        // Opening a socket fails with ENXIO, as for an offline device.
        std::os::unix::net::UnixListener::bind(path.file("node")).unwrap();
        path.set_mapped(true);
        assert_eq!(path.0.run(Job::Hold), NOT_YET);
        path.set_mapped(false);
        assert_eq!(path.0.run(Job::Hold), GOOD);
        assert_eq!(path.0.run(SEND), Err(NO_PATH));
        fs::remove_file(path.file("node")).unwrap();
        fs::write(path.file("node"), "naa.61").unwrap();
        assert_eq!((path.0.run(SEND), path.0.claim.is_some()), (GOOD, true));
    }

    #[test]
    fn a_held_path_and_a_map_exclude_each_other() {
        if !crate::test_root::has_root() {
            return;
        }
        let mut path = FakePath::new("exclusive");
        let (device, _open) = crate::drv::disk::claim::tests::loop_device("path");
        path.0.node.clone_from(&device);
        // The device mapper claims its devices in the same way.
        let claim = || OpenOptions::new().read(true).custom_flags(libc::O_EXCL).open(&device);
        let map = claim().unwrap();
        assert_eq!(path.0.run(Job::Hold), NOT_YET);
        drop(map);
        // A child of another test has a copy of the descriptor until it executes its program.
        let until_ms = clock::boottime_ms() + 10_000;
        while path.0.run(Job::Hold) != GOOD {
            assert!(clock::boottime_ms() < until_ms, "the path is not held");
        }
        assert_eq!(claim().unwrap_err().raw_os_error(), Some(libc::EBUSY));
    }

    #[test]
    fn an_open_path_sends_nothing_while_it_cannot_be_claimed() {
        let mut path = FakePath::new("claim");
        assert_eq!((path.0.run(SEND), path.0.claim.is_some()), (GOOD, false));
        path.0.node = path.file("absent");
        assert_eq!([path.0.run(Job::Hold), path.0.run(SEND)], [NOT_YET, Err(NO_PATH)]);
    }

    #[test]
    fn udev_lets_a_path_into_the_map_only_between_offer_and_hold() {
        let mut path = FakePath::new("permit");
        let state = |path: &FakePath| {
            assert!(path.file("permits/naa.61").exists(), "the udev rule applies to this disk");
            (path.file("permits/7").exists(), path.0.claim.is_some(), path.take_event())
        };
        assert_eq!((path.0.run(Job::Hold), state(&path)), (GOOD, (false, true, "remove".into())));
        assert_eq!((path.0.run(Job::Offer), state(&path)), (NOT_YET, (true, false, "add".into())));
        path.set_mapped(true);
        assert_eq!((path.0.run(Job::Offer), state(&path)), (GOOD, (true, false, "".into())));
        path.0.announced.1 -= REPEAT_MS;
        assert_eq!((path.0.run(Job::Offer), state(&path)), (GOOD, (true, false, "add".into())));
        assert_eq!((path.0.run(Job::Hold), state(&path)), (GOOD, (false, true, "remove".into())));
        path.0.announced.1 -= REPEAT_MS;
        assert_eq!((path.0.run(Job::Hold), path.take_event()), (GOOD, "remove".into()));
    }

    #[test]
    fn a_command_goes_only_to_our_logical_unit_and_only_in_time() {
        let mut path = FakePath::new("send");
        assert_eq!(path.0.run(Job::Send { command: PrCommand::ReadKeys, not_after_ms: 0 }), Err(PrError::Stale));
        for (name, outcome) in
            [("naa.61", GOOD), ("naa.62", Err(PrError::NoUnit)), ("", Err(NO_PATH)), ("naa.61", GOOD)]
        {
            fs::write(path.file("node"), name).unwrap();
            assert_eq!(path.0.run(SEND), outcome, "{name}");
        }
    }

    #[test]
    fn another_device_with_the_same_name_is_left_alone() {
        let mut path = FakePath::new("reused");
        fs::write(path.file("diskseq"), "8").unwrap();
        assert_eq!([Job::Hold, Job::Offer, SEND].map(|job| path.0.run(job)), [NOT_YET, NOT_YET, Err(NO_PATH)]);
        assert_eq!(path.take_event(), "");
    }
}

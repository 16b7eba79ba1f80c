//! The guards of this machine, one for each device, and the records of their flags (rules X2 and X8).

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::requests::Verdict;
use super::wishes::Claims;
use crate::drv::disk::wwid::entries;
use crate::drv::disk::{claim, place};
use crate::drv::sys;
use crate::resource::device;
use crate::resource::task::DeviceId;

/// The time that a write in flight, or another process's brief claim, gets to end.
const SETTLE: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_millis(2);

/// A block device, and a node for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    pub id: DeviceId,
    pub path: PathBuf,
}

impl Device {
    pub fn at(path: PathBuf) -> Option<Device> {
        Some(Device { id: device::id_of(&path)?, path })
    }

    /// Names it in the name of a record.
    pub fn tag(&self) -> String {
        format!("{}-{}", self.id.number, self.id.inode)
    }

    /// `None` if the kernel has removed the device with this tag.
    pub fn with_tag(tag: &str) -> Option<Device> {
        let (number, inode) = tag.split_once('-')?;
        let id = DeviceId { number: number.parse().ok()?, inode: inode.parse().ok()? };
        Some(Device { id, path: device::path_of(id)? })
    }
}

/// A device that is or was guarded.
pub struct Entry {
    pub device: Device,
    /// A file that exists while the flag is ours. It has no contents, so a full /run has room for it.
    record: PathBuf,
    /// The digest of the source that wants the guard; `None` if the guard is lifted.
    source: Mutex<Option<u32>>,
    has_claim: AtomicBool,
    /// Locked during all work on the device, which may hang.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    claim: Option<File>,
    /// Since the flag was set, the cache was written back, and no write was in flight.
    is_drained: bool,
}

/// The source of a flag that an earlier keeper has left.
pub const INHERITED: u32 = 0;

pub struct Table {
    pub directory: PathBuf,
    entries: Mutex<Vec<Arc<Entry>>>,
}

fn record_of(device: &Device, directory: &Path) -> PathBuf {
    directory.join(format!("flag-{}", device.tag()))
}

/// True if a keeper with this directory has set the read-only flag of the device.
pub fn is_flag_ours(path: &Path, directory: &Path) -> bool {
    Device::at(path.into()).is_some_and(|device| record_of(&device, directory).exists())
}

impl Table {
    /// Takes over the flags that are recorded in this directory.
    pub fn load(directory: &Path) -> Table {
        let table = Table { directory: directory.into(), entries: Mutex::default() };
        let recorded = |record: PathBuf| Device::with_tag(record.file_name()?.to_str()?.strip_prefix("flag-")?);
        for device in entries(directory).filter_map(recorded) {
            *table.entry(&device).source.lock().unwrap() = Some(INHERITED);
        }
        table
    }

    pub fn entries(&self) -> Vec<Arc<Entry>> {
        self.entries.lock().unwrap().clone()
    }

    pub fn find(&self, id: DeviceId) -> Option<Arc<Entry>> {
        self.entries().into_iter().find(|entry| entry.device.id == id)
    }

    pub fn entry(&self, device: &Device) -> Arc<Entry> {
        let mut entries = self.entries.lock().unwrap();
        if let Some(known) = entries.iter().find(|entry| entry.device.id == device.id) {
            return Arc::clone(known);
        }
        let record = record_of(device, &self.directory);
        let (source, has_claim, state) = Default::default();
        Arc::clone(entries.push_mut(Arc::new(Entry { device: device.clone(), record, source, has_claim, state })))
    }

    /// Forgets the devices that the kernel has removed. Their claims would keep their names from a disk that returns.
    pub fn drop_removed(&self) {
        let removed: Vec<_> = self.entries.lock().unwrap().extract_if(.., |it| device::is_gone(it.device.id)).collect();
        removed.iter().for_each(|entry| _ = fs::remove_file(&entry.record));
    }
}

impl Entry {
    pub fn source(&self) -> Option<u32> {
        *self.source.lock().unwrap()
    }

    pub fn has_claim(&self) -> bool {
        self.has_claim.load(Ordering::SeqCst)
    }

    /// Raises the guard for this source, or verifies it.
    pub fn raise(&self, source: u32, claims: Claims) -> Verdict {
        let mut state = self.state.lock().unwrap();
        *self.source.lock().unwrap() = Some(source);
        verdict_of(self.raise_locked(&mut state, claims), &self.device.path)
    }

    /// Verifies the guard, unless it was lifted or taken over meanwhile.
    pub fn keep_for(&self, source: u32, claims: Claims) {
        let mut state = self.state.lock().unwrap();
        if self.source() == Some(source) {
            let _ = self.raise_locked(&mut state, claims);
        }
    }

    fn raise_locked(&self, state: &mut State, claims: Claims) -> io::Result<()> {
        let path = &self.device.path;
        // A claim would keep a volume from being deactivated, and no table of partitions can take its flag away.
        let keeps_claim = claims == Claims::Kept && !place::is_volume(path) && !place::has_mapped_partitions(path);
        state.is_drained &= device::is_read_only(path);
        // Even a short claim could make that of a command fail.
        let result = if keeps_claim || !state.is_drained { self.claim_and_flag(state, claims) } else { Ok(()) };
        if !keeps_claim {
            self.set_claim(state, None);
        }
        result
    }

    fn claim_and_flag(&self, state: &mut State, claims: Claims) -> io::Result<()> {
        let path = &self.device.path;
        if state.claim.is_none() {
            let file = match open(path, libc::O_EXCL) {
                Err(error) if is_busy(&error) && (claims == Claims::OfAgent || place::has_mapped_partitions(path)) => {
                    open(path, 0)
                }
                // Under its flag the device has no writer, whoever has the claim: a command, or the last keeper.
                Err(error) if is_busy(&error) && (state.is_drained || self.has_flag()) => return Ok(()),
                file => file,
            };
            self.set_claim(state, Some(file?));
        }
        let (Some(file), false) = (&state.claim, state.is_drained) else { return Ok(()) };
        // A flag that was there before is the administrator's, or the disk's own protection.
        if !device::is_read_only(path) {
            File::create(&self.record)?;
            sys::set_read_only(file.as_fd(), true)?;
        }
        drain(file, path)?;
        state.is_drained = true;
        Ok(())
    }

    fn has_flag(&self) -> bool {
        self.record.exists() && device::is_read_only(&self.device.path)
    }

    fn set_claim(&self, state: &mut State, claim: Option<File>) {
        state.claim = claim;
        self.has_claim.store(state.claim.is_some(), Ordering::SeqCst);
    }

    /// Closes the claim, and keeps the flag.
    pub fn drop_claim(&self) {
        self.set_claim(&mut self.state.lock().unwrap(), None);
    }

    /// Makes the device writable again.
    pub fn lift(&self) -> io::Result<()> {
        self.lift_locked(&mut self.state.lock().unwrap())
    }

    /// Lifts the guard, unless another source has taken it over.
    pub fn lift_for(&self, source: u32) {
        let mut state = self.state.lock().unwrap();
        if self.source() == Some(source) {
            // The guard stays in the table, so the next round tries again.
            let _ = self.lift_locked(&mut state);
        }
    }

    fn lift_locked(&self, state: &mut State) -> io::Result<()> {
        let (path, had_claim) = (&self.device.path, state.claim.is_some());
        if self.source().is_none() {
            return Ok(());
        }
        let file = state.claim.as_ref().map_or_else(|| open(path, 0), File::try_clone)?;
        // What this node has read is outdated. An fsck that believed it would drop the owner's later files.
        sys::drop_block_cache(file.as_fd())?;
        if self.record.exists() {
            sys::set_read_only(file.as_fd(), false)?;
            fs::remove_file(&self.record)?;
        }
        drop(file);
        self.set_claim(state, None);
        state.is_drained = false;
        *self.source.lock().unwrap() = None;
        if had_claim {
            await_end_of_claim(path);
        }
        Ok(())
    }
}

/// The verdict on an attempt to guard the device.
fn verdict_of(result: io::Result<()>, path: &Path) -> Verdict {
    match result {
        Ok(()) => Verdict::Done,
        Err(error) if device::is_unreachable(&error) => Verdict::Done,
        Err(error) if is_busy(&error) => {
            Verdict::Held(format!("{} is mounted, or a program such as fsck has claimed it", path.display()))
        }
        Err(error) => Verdict::failed(&error, format_args!("guard {}", path.display())),
    }
}

/// Writes the cache back, and sees that no write is in flight.
fn drain(file: &File, path: &Path) -> io::Result<()> {
    sys::drop_block_cache(file.as_fd())?;
    if !soon(|| !claim::has_writes_in_flight(path)) {
        return Err(io::Error::from_raw_os_error(libc::ETIMEDOUT));
    }
    Ok(())
}

/// Drops what this node has read of a device that has had no guard, unless the device is in use here.
pub fn drop_cache_if_unused(path: &Path) {
    if let Ok(file) = open(path, libc::O_EXCL) {
        // The start that follows tells of a device that does not work.
        let _ = sys::drop_block_cache(file.as_fd());
        drop(file);
        await_end_of_claim(path);
    }
}

/// A child has a copy of a claim until it executes its program.
fn await_end_of_claim(path: &Path) {
    soon(|| !open(path, libc::O_EXCL).is_err_and(|error| is_busy(&error)));
}

/// Drains a device that has its guard.
pub fn drain_again(path: &Path) -> Verdict {
    verdict_of(open(path, 0).and_then(|file| drain(&file, path)), path)
}

/// Opens for reading only. udev would make the partitions of a disk anew after it was open for writing.
fn open(path: &Path, flags: i32) -> io::Result<File> {
    File::options().read(true).custom_flags(flags | libc::O_NONBLOCK).open(path)
}

fn is_busy(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ResourceBusy
}

/// True if the condition holds within `SETTLE`.
pub fn soon(mut holds: impl FnMut() -> bool) -> bool {
    let until = Instant::now() + SETTLE;
    while !holds() {
        if Instant::now() >= until {
            return false;
        }
        std::thread::sleep(RETRY);
    }
    true
}

//! The keeper's work for one service: raises, verifies and lifts the guards of its devices.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use super::devices::{Disks, Finder, Found, Search};
use super::released::Released;
use super::requests::{Request, Verdict};
use super::table::{self, Device, INHERITED, Table};
use super::wishes::{Guarded, Source, Wishes};
use super::{directories, fstab, writers};
use crate::base::ServiceId;
use crate::base::guards::Flaws;
use crate::drv::mount::fstab::FILE;
use crate::resource::device;

/// Interval between attempts to get the turn.
const RETRY: Duration = Duration::from_millis(1);
/// The keeper's end waits this long for work that is under way.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// What all services share.
pub struct Guards {
    pub table: Table,
    pub finder: Finder,
}

impl Guards {
    pub fn load(directory: &Path) -> Guards {
        Guards { table: Table::load(directory), finder: Finder::default() }
    }
}

/// Names a source in the table.
pub fn digest(source: &Source) -> u32 {
    let mut hasher = DefaultHasher::new();
    source.hash(&mut hasher);
    (hasher.finish() as u32).max(INHERITED + 1)
}

#[derive(Default)]
pub struct Service {
    /// Locked during all work for the service, which may hang.
    turn: Mutex<()>,
    findings: Mutex<Findings>,
}

#[derive(Default)]
struct Findings {
    /// By the position of the resource. `None` until all were looked at.
    sources: Option<BTreeMap<u8, Finding>>,
    flaws: Flaws,
    /// The overlap for which the last release was refused, until the restore that follows it. With the position of the
    /// resource whose start has asked.
    refusal: Option<(u8, String)>,
}

#[derive(Clone, Copy)]
struct Finding {
    is_unguarded: bool,
    lacks_a_device: bool,
}

/// One piece of work, during which no other is done for the service.
struct Work<'a> {
    service: &'a Service,
    guarded: &'a Guarded,
    guards: &'static Guards,
    wishes: &'a Wishes,
    disks: Disks,
}

impl Service {
    pub fn flaws(&self) -> Flaws {
        let is_unguarded = self.has(|finding| finding.is_unguarded);
        Flaws { is_unguarded, ..self.findings.lock().unwrap().flaws }
    }

    /// The overlap that has kept the resource at this position from its start.
    pub fn refusal(&self, position: u8) -> Option<String> {
        let (first, overlap) = self.findings.lock().unwrap().refusal.clone()?;
        (position >= first).then_some(overlap)
    }

    pub fn lacks_a_device(&self) -> bool {
        self.has(|finding| finding.lacks_a_device)
    }

    /// Nothing counts as well before it was seen.
    fn has(&self, test: fn(&Finding) -> bool) -> bool {
        self.findings.lock().unwrap().sources.as_ref().is_none_or(|sources| sources.values().any(test))
    }

    fn wait_for_turn(&self, is_wanted: impl Fn() -> bool) -> Option<MutexGuard<'_, ()>> {
        while is_wanted() {
            if let Ok(turn) = self.turn.try_lock() {
                return is_wanted().then_some(turn);
            }
            std::thread::sleep(RETRY);
        }
        None
    }

    /// Calls `work` with the wishes that hold once it has its turn. `None` if it is not wanted that long.
    fn with_turn(
        &self,
        id: ServiceId,
        guards: &'static Guards,
        wishes: impl FnOnce() -> Arc<Wishes>,
        is_wanted: impl Fn() -> bool,
        work: impl FnOnce(&Work<'_>) -> Verdict,
    ) -> Option<Verdict> {
        let _turn = self.wait_for_turn(is_wanted)?;
        let wishes = &*wishes();
        if wishes.phase.has_left {
            return None;
        }
        // The keeper has not been told of a change yet, so its answer would prove nothing.
        let guarded = wishes.services.iter().find(|service| service.id == id)?;
        Some(work(&Work { service: self, guarded, guards, wishes, disks: Disks::of(wishes) }))
    }

    /// Waits for a moment for the work that is under way. All later work sees that the node has left.
    pub fn close(&self) {
        let until = Instant::now() + CLOSE_WITHIN;
        self.wait_for_turn(|| Instant::now() < until);
    }

    /// Carries out a request about this service.
    pub fn serve(
        &self,
        id: ServiceId,
        request: Request,
        guards: &'static Guards,
        wishes: impl FnOnce() -> Arc<Wishes>,
        is_wanted: impl Fn() -> bool,
    ) -> Option<Verdict> {
        self.with_turn(id, guards, wishes, is_wanted, |work| match request {
            Request::Verify(_, position) if !work.is_released() => work.verify(position),
            Request::Release(_, position) if work.is_released() => work.release(position),
            Request::RestoreRest(_, first) => work.restore_rest(first),
            Request::Restore { spares_writers, .. } => work.restore(spares_writers),
            _ => Verdict::Failed(libc::EALREADY as u8, "the agent and the guard disagree on the owner".into()),
        })
    }

    /// This service's part of a round.
    pub fn refresh(
        &self,
        id: ServiceId,
        guards: &'static Guards,
        wishes: impl FnOnce() -> Arc<Wishes>,
        is_wanted: impl Fn() -> bool,
    ) {
        self.with_turn(id, guards, wishes, is_wanted, |work| work.refresh());
    }
}

impl Work<'_> {
    fn is_released(&self) -> bool {
        self.wishes.released.contains(&self.guarded.id)
    }

    fn released(&self) -> Released<'static> {
        Released::of(self.guarded.id, &self.guards.table.directory)
    }

    fn find(&self, source: &Source, search: Search) -> Found {
        self.guards.finder.find(source, self.guarded, &self.disks, search)
    }

    fn find_all(&self, search: Search) -> Vec<Found> {
        self.guarded.sources.iter().map(|(_, source)| self.find(source, search)).collect()
    }

    fn overlap(&self, devices: &[Device]) -> Option<String> {
        self.guards.finder.overlap(self.guarded, devices, self.wishes)
    }

    /// Raises the guards of one source, and lifts those of devices that it no longer has.
    fn raise(&self, source: &Source, found: &Found) -> Verdict {
        let (table, digest) = (&self.guards.table, digest(source));
        let mut verdicts = Vec::new();
        for device in found.devices.iter().filter(|device| !self.is_in_use_by_another(source, device)) {
            let verdict = verdicts.push_mut(table.entry(device).raise(digest, self.wishes.phase.claims));
            // Rule X4: a round may set the flag between the unmount and the restore of a mount that was only found.
            if matches!(verdict, Verdict::Held(_)) {
                self.released().note(digest, device);
            }
        }
        for entry in table.entries().iter().filter(|entry| entry.source() == Some(digest)) {
            if found.devices.iter().any(|device| device.id == entry.device.id) {
                continue;
            }
            // Only the disks can say that a device has left. The owner may have mounted it under an earlier name.
            if matches!(source, Source::Group(_)) && !found.is_incomplete {
                entry.lift_for(digest);
            } else if !device::is_gone(entry.device.id) && !self.disks.withdraw(&entry.device.path) {
                verdicts.push(entry.raise(digest, self.wishes.phase.claims));
            }
        }
        if let Some(path) = found.late.as_ref().filter(|path| !device::is_read_only(path)) {
            verdicts.push(Verdict::Failed(libc::ETIMEDOUT as u8, format!("{} does not answer", path.display())));
        }
        gravest(verdicts)
    }

    /// Rule X7: of two services that overlap, the one that runs goes on.
    fn is_in_use_by_another(&self, source: &Source, device: &Device) -> bool {
        let has_it = |other: &Guarded| {
            other.sources.iter().any(|(_, theirs)| theirs == source)
                || self.guards.finder.is_device_of(&device.path, other)
        };
        let mut others = self.wishes.services.iter().filter(|other| other.id != self.guarded.id);
        others.any(|other| self.wishes.released.contains(&other.id) && has_it(other))
    }

    fn raise_all(&self, found: &[Found]) -> Verdict {
        let (mut findings, mut verdicts) = (BTreeMap::new(), Vec::new());
        for ((position, source), found) in self.guarded.sources.iter().zip(found) {
            let verdict = verdicts.push_mut(self.raise(source, found));
            findings.insert(*position, Finding::of(verdict, found));
        }
        self.service.findings.lock().unwrap().sources = Some(findings);
        gravest(verdicts)
    }

    fn verify(&self, position: u8) -> Verdict {
        let Some((_, source)) = self.guarded.sources.iter().find(|(at, _)| *at == position) else {
            return Verdict::Done;
        };
        self.guards.finder.ask_systemd(source);
        let found = self.find(source, Search::Fresh);
        let verdict = self.raise(source, &found);
        if let Some(findings) = &mut self.service.findings.lock().unwrap().sources {
            findings.insert(position, Finding::of(&verdict, &found));
        }
        match self.overlap(&found.devices) {
            Some(overlap) => Verdict::Overlaps(overlap),
            // Rule S12: it can write nothing, but would fail a failover to this node.
            None if verdict == Verdict::Done => writers::any_of(&paths_of(&found.devices)).unwrap_or(verdict),
            None => verdict,
        }
    }

    fn release(&self, position: u8) -> Verdict {
        let found = self.find_all(Search::Quick);
        let devices = all_of(&found);
        let refusal = self.overlap(&devices);
        self.service.findings.lock().unwrap().refusal = refusal.clone().map(|overlap| (position, overlap));
        if let Some(overlap) = refusal {
            return Verdict::Overlaps(overlap);
        }
        let sources: Vec<_> = self.guarded.sources.iter().map(|(_, source)| Some(digest(source))).collect();
        let mut entries = self.guards.table.entries();
        entries.retain(|entry| sources.contains(&entry.source()) || devices.iter().any(|it| it.id == entry.device.id));
        // A device without a guard has been released before, and its writer is the repair.
        entries.retain(|entry| entry.source().is_some());
        let paths: Vec<PathBuf> = entries.iter().map(|entry| entry.device.path.clone()).collect();
        if let Some(verdict) = writers::any_of(&paths) {
            return verdict;
        }
        self.look_at_system(&devices);
        self.service.findings.lock().unwrap().sources = Some(BTreeMap::new());
        self.note_released(&found);
        // Rule X9: the owner has never guarded a device that its running service has gained.
        let unguarded = devices.iter().filter(|device| !paths.contains(&device.path));
        unguarded.for_each(|device| table::drop_cache_if_unused(&device.path));
        for entry in &entries {
            if let Some(source) = entry.source() {
                self.released().note(source, &entry.device);
            }
        }
        gravest(entries.iter().map(|entry| match entry.lift() {
            // The start will miss the device, unless it is one leg of a mirror.
            Err(error) if !device::is_unreachable(&error) => {
                Verdict::failed(&error, format_args!("release {}", entry.device.path.display()))
            }
            _ => Verdict::Done,
        }))
    }

    fn note_released(&self, found: &[Found]) {
        for ((_, source), found) in self.guarded.sources.iter().zip(found) {
            found.devices.iter().for_each(|device| self.released().note(digest(source), device));
        }
    }

    /// The devices of a source that this node has used. A program keeps one open when udev removes its name.
    fn find_used(&self, source: &Source) -> Found {
        let mut found = self.find(source, Search::AfterUse);
        if matches!(source, Source::Group(_)) && !found.is_incomplete {
            return found;
        }
        for (_, device) in self.released().devices().into_iter().filter(|(of, _)| *of == digest(source)) {
            let is_found = found.devices.iter().any(|known| known.id == device.id);
            if !is_found && !self.disks.withdraw(&device.path) {
                found.devices.push(device);
            }
        }
        found
    }

    fn restore(&self, spares_writers: bool) -> Verdict {
        let found: Vec<Found> = self.guarded.sources.iter().map(|(_, source)| self.find_used(source)).collect();
        let devices = all_of(&found);
        if spares_writers {
            let is_open = |device: &&Device| !device::is_read_only(&device.path);
            let paths: Vec<PathBuf> = devices.iter().filter(is_open).map(|device| device.path.clone()).collect();
            if let Some(verdict) = writers::any_of(&paths) {
                return verdict;
            }
        }
        for ((_, source), found) in self.guarded.sources.iter().zip(&found) {
            self.note_writable(source, found);
        }
        let mut verdict = self.raise_all(&found);
        if verdict == Verdict::Done {
            verdict = drain_after_writers(self.released().devices().into_iter().map(|(_, device)| device));
        }
        if verdict == Verdict::Done {
            self.released().clear();
            self.service.findings.lock().unwrap().refusal = None;
        }
        self.look_at_system(&devices);
        match verdict {
            // No node is reset under a program such as fsck.
            Verdict::Held(_) => writers::any_of(&paths_of(&devices)).unwrap_or(verdict),
            _ => verdict,
        }
    }

    /// A mount that was only found has had no release.
    fn note_writable(&self, source: &Source, found: &Found) {
        let writable = found.devices.iter().filter(|device| !device::is_read_only(&device.path));
        writable.for_each(|device| self.released().note(digest(source), device));
    }

    /// Rule X9: as `restore`, for the resources from `first` on. A device that an earlier resource has too, under
    /// whatever name, is still in use.
    fn restore_rest(&self, first: u8) -> Verdict {
        let (kept, rest): (Vec<_>, Vec<_>) = self.guarded.sources.iter().partition(|(position, _)| *position < first);
        let in_use: Vec<Device> = kept.iter().flat_map(|(_, source)| self.find_used(source).devices).collect();
        for (_, source) in rest.into_iter().filter(|(_, source)| kept.iter().all(|(_, other)| other != source)) {
            let mut found = self.find_used(source);
            found.devices.retain(|device| in_use.iter().all(|used| used.id != device.id));
            self.note_writable(source, &found);
            let verdict = match self.raise(source, &found) {
                Verdict::Done => drain_after_writers(found.devices.iter().cloned()),
                held @ Verdict::Held(_) => writers::any_of(&paths_of(&found.devices)).unwrap_or(held),
                verdict => verdict,
            };
            if verdict != Verdict::Done {
                return verdict;
            }
            self.released().clear_source(digest(source));
            self.look_at_system(&found.devices);
        }
        self.service.findings.lock().unwrap().refusal.take_if(|(position, _)| *position >= first);
        Verdict::Done
    }

    fn refresh(&self) -> Verdict {
        let found = self.find_all(if self.is_released() { Search::Quick } else { Search::Fresh });
        if self.is_released() {
            self.service.findings.lock().unwrap().sources = Some(BTreeMap::new());
            // A new keeper has seen no release, and neither has one whose service was adopted.
            self.note_released(&found);
        } else {
            self.raise_all(&found);
        }
        self.look_at_system(&all_of(&found));
        Verdict::Done
    }

    /// Protects the mount points, and reads /etc/fstab. A service without any device here may be meant for another
    /// machine, as an emulated one often is, or may have only shared file systems.
    fn look_at_system(&self, devices: &[Device]) {
        if !self.wishes.phase.is_up || devices.is_empty() {
            return;
        }
        let of_directories = directories::protect(self.guarded, self.wishes);
        let text = String::from_utf8_lossy_owned(std::fs::read(FILE).unwrap_or_default());
        let fstab = fstab::line_for(&text, self.guarded, &paths_of(devices));
        self.service.findings.lock().unwrap().flaws = Flaws { fstab, ..of_directories };
    }
}

impl Finding {
    fn of(verdict: &Verdict, found: &Found) -> Finding {
        Finding { is_unguarded: *verdict != Verdict::Done, lacks_a_device: found.is_incomplete }
    }
}

fn all_of(found: &[Found]) -> Vec<Device> {
    found.iter().flat_map(|found| found.devices.clone()).collect()
}

fn paths_of(devices: &[Device]) -> Vec<PathBuf> {
    devices.iter().map(|device| device.path.clone()).collect()
}

/// A holder counts most, because it may be writing.
fn gravest(verdicts: impl IntoIterator<Item = Verdict>) -> Verdict {
    let faults = verdicts.into_iter().filter(|verdict| *verdict != Verdict::Done);
    faults.min_by_key(|verdict| !matches!(verdict, Verdict::Held(_))).unwrap_or(Verdict::Done)
}

/// Rule X4: writes back all that was written to these devices up to their flags.
fn drain_after_writers(released: impl Iterator<Item = Device>) -> Verdict {
    let mut paths: Vec<PathBuf> = released.map(|device| device.path).collect();
    paths.retain(|path| device::is_read_only(path));
    // Also without a writer: one may have ended since the guard wrote the cache back.
    writers::end_last_writes(&paths).unwrap_or_else(|| gravest(paths.iter().map(|path| table::drain_again(path))))
}

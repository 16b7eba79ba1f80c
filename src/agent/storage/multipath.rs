//! Runs `scsi::paths` on the thread of a data disk that belongs to dm-multipath. Each path has a thread of its own, so
//! one that hangs delays no other.

use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use crate::agent::worker::Worker;
use crate::base::PrKey;
use crate::base::limits::PATHS_MAX;
use crate::drv::disk::failover::Failovers;
use crate::drv::disk::iscsi::OwnSession;
use crate::drv::disk::multipath::{self, PathDevice, PathName};
use crate::drv::disk::scan;
use crate::drv::os::{boot, clock};
use crate::scsi::paths::{Job, KeyState, NO_PATH, Output, POLL_MS, Path, PathCount, Paths, Place};
use crate::scsi::{PrCommand, PrOutcome};

/// Watches a data disk, and takes over its commands once it has a map.
pub struct Multipath {
    name: String,
    index: usize,
    timeout_ms: u32,
    /// `multipath::event_count` at the last look at the devices.
    events: Option<String>,
    /// The registration that was made while the disk had no map.
    registered: Option<(PrKey, bool)>,
    identity: scan::Identity,
    /// The last reason for a refusal that was logged.
    refusal: String,
    /// A path whose device was deleted still counts as missing.
    most_in_use: u8,
    map: Option<Box<Map>>,
    failovers: Failovers,
    /// The last call of `has_given_up_writes` has said so.
    was_giving_up: bool,
}

struct Map {
    wwid: String,
    paths: Paths,
    threads: [Option<PathThread>; PATHS_MAX],
    /// The first session of each login to LIO (`PathName::lio_login`).
    logins: Vec<(String, OwnSession)>,
    /// The map's own device, from the time that it had a path.
    device: Option<PathName>,
}

struct PathThread {
    name: PathName,
    worker: Worker<Job, PrOutcome>,
    busy: bool,
    /// The device is gone. The path is removed when its job has ended.
    gone: bool,
    /// Something other than this thread has taken the path out of the map.
    has_left_map: bool,
    /// The state that was last logged.
    reported: &'static str,
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

impl Multipath {
    /// For the disk with this name and index in the configuration.
    pub fn new(name: &str, index: usize, timeout_ms: u32) -> Multipath {
        Multipath {
            name: name.into(),
            index,
            timeout_ms,
            events: None,
            registered: None,
            identity: scan::Identity::default(),
            refusal: String::new(),
            most_in_use: 0,
            map: None,
            failovers: Failovers::default(),
            was_giving_up: false,
        }
    }

    /// Executes a command. `directly` does that for a disk without a map, and refuses one whose map cannot be managed.
    pub fn command(
        &mut self,
        command: PrCommand,
        not_after_ms: u64,
        directly: impl FnOnce() -> PrOutcome,
    ) -> PrOutcome {
        let events = multipath::event_count();
        // Neither a link in /dev nor a corrected file causes an event.
        let probes =
            matches!(command, PrCommand::TestUnitReady | PrCommand::ReportCapabilities | PrCommand::Confirm { .. });
        if events != self.events || probes {
            self.events = events;
            self.poll();
        }
        if let Some(map) = &mut self.map {
            return map.command(&self.name, command, not_after_ms);
        }
        let outcome = directly();
        match command {
            PrCommand::Register { key, aptpl } if outcome.is_ok() => self.registered = Some((key, aptpl)),
            PrCommand::Unregister { .. } if outcome.is_ok() => self.registered = None,
            _ => {}
        }
        outcome
    }

    /// The paths of the map; none without one.
    pub fn count(&mut self) -> PathCount {
        let Some(map) = &mut self.map else { return PathCount::default() };
        let in_use = map.count_paths_in_use();
        self.most_in_use = self.most_in_use.max(in_use);
        PathCount { in_use, known: self.most_in_use.max(map.threads.iter().flatten().count() as u8) }
    }

    /// Has a path failed with writes in flight since the last call? This covers the paths of NVMe too.
    pub fn has_given_up_writes(&mut self) -> bool {
        let path = self.failovers.look();
        if !self.was_giving_up
            && let Some(path) = &path
        {
            log::warn!("data disk {}: path {} had writes in flight when it failed", self.name, path.display());
        }
        self.was_giving_up = path.is_some();
        self.was_giving_up
    }

    /// The `wwid:` name of the disk that the configured name has led to first.
    pub fn wwid(&self) -> Option<&str> {
        self.identity.wwid()
    }

    /// Looks for the disk, unless `wwid` knows it.
    pub fn identify(&mut self) {
        if self.wwid().is_none() {
            self.poll();
        }
    }

    /// The name of the disk in the configuration.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Has it taken over?
    pub fn has_map(&self) -> bool {
        self.map.is_some()
    }

    fn poll(&mut self) {
        let _turn = multipath::lock_listing();
        let disk = boot::resolve_device(&self.name).ok().flatten().and_then(|device| scan::whole_disk(&device));
        if let Some(name) = disk.as_ref().and_then(|disk| disk.file_name()) {
            self.failovers.follow(&std::path::Path::new("/sys/block").join(name));
        }
        if self.map.is_none() {
            self.map = self.find_map();
        }
        let Some(map) = &mut self.map else { return };
        map.threads.iter_mut().flatten().for_each(|thread| thread.gone = !thread.name.exists());
        for path in multipath::paths_of(&map.wwid) {
            if map.threads.iter().flatten().all(|thread| thread.name != path) {
                let mut device: PathDevice = PathDevice::new(path.clone(), &map.wwid, self.index);
                map.add(&self.name, path.lio_login(), path, move |job| device.run(job));
            }
        }
    }

    fn find_map(&mut self) -> Option<Box<Map>> {
        let device = boot::resolve_device(&self.name).ok()??;
        // `directly` refuses such a disk too, and logs it.
        self.identity.check(&device).ok()?;
        scan::multipath_map(&device)?;
        match multipath::check_map(&device) {
            Ok(wwid) => {
                let paths = Paths::new(self.timeout_ms, self.registered);
                Some(Box::new(Map::new(wwid, paths)))
            }
            Err(why) => {
                if why != self.refusal {
                    log::error!("data disk {} belongs to dm-multipath, but {why}", self.name);
                    self.refusal = why;
                }
                None
            }
        }
    }
}

impl Map {
    fn new(wwid: String, paths: Paths) -> Map {
        Map { wwid, paths, threads: Default::default(), logins: Vec::new(), device: None }
    }

    /// Starts the thread of a new path, which passes its jobs to `run`. Without one, the udev rule keeps the path out
    /// of the map.
    fn add(
        &mut self,
        disk: &str,
        lio_login: Option<(String, OwnSession)>,
        name: PathName,
        mut run: impl FnMut(Job) -> PrOutcome + Send + 'static,
    ) {
        let node = name.node();
        let refuse =
            |why: &dyn std::fmt::Display| log::error!("data disk {disk}: path {} is not used: {why}", node.display());
        let Some(index) = self.threads.iter().position(Option::is_none) else { return refuse(&"there are too many") };
        let barred = lio_login.is_some_and(|login| is_second_session(&mut self.logins, login));
        if barred {
            refuse(&"LIO confuses it with another session; give it its own initiator name or target portal group");
        }
        match Worker::start("path", move |job| if barred && job != Job::Hold { Err(NO_PATH) } else { run(job) }) {
            Ok(worker) => {
                let thread = PathThread { name, worker, busy: false, gone: false, has_left_map: false, reported: "" };
                self.threads[index] = Some(thread);
                self.paths.add(index);
            }
            Err(error) => refuse(&error),
        }
    }

    /// Asks the kernel too, since a path can leave the map after its `Offer`, as by `multipathd del path`.
    fn count_paths_in_use(&mut self) -> u8 {
        // A map that has been flushed, as for the removal of its disk, lacks no path. A map in use outlasts its paths.
        if !self.device.as_ref().is_some_and(PathName::exists) {
            self.device = self.threads.iter().flatten().find_map(|thread| thread.name.map());
        }
        let mut in_use = 0;
        for (index, thread) in self.threads.iter_mut().enumerate() {
            let Some(thread) = thread else { continue };
            let is_offered = self.paths.path(index).is_some_and(Path::carries_writes);
            thread.has_left_map = is_offered && self.device.is_some() && !thread.name.is_mapped();
            in_use += u8::from(is_offered && !thread.has_left_map);
        }
        in_use
    }

    fn command(&mut self, disk: &str, command: PrCommand, not_after_ms: u64) -> PrOutcome {
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        self.collect(disk, &waker);
        self.paths.submit(command, not_after_ms, clock::boottime_ms());
        loop {
            match self.paths.poll(clock::boottime_ms()) {
                Some(Output::Answer(outcome)) => return outcome,
                Some(Output::Start(index, job)) => {
                    if let Some(thread) = &mut self.threads[index] {
                        thread.busy = thread.worker.submit(job).is_ok();
                    }
                }
                None => {
                    thread::park_timeout(Duration::from_millis(POLL_MS));
                    self.collect(disk, &waker);
                }
            }
        }
    }

    /// Takes the results of finished jobs, and logs the changes.
    fn collect(&mut self, disk: &str, waker: &Waker) {
        for (index, slot) in self.threads.iter_mut().enumerate() {
            let Some(thread) = slot else { continue };
            // The last call leaves the waker with the thread.
            while thread.worker.poll_done(&mut Context::from_waker(waker)).is_ready()
                && let Some(outcome) = thread.worker.collect()
            {
                thread.busy = false;
                self.paths.done(index, outcome, clock::boottime_ms());
            }
            let news = match self.paths.path(index) {
                _ if thread.gone => Some("is gone"),
                _ if thread.has_left_map => Some("has left the map; if it stays unused, delete it and rescan"),
                path => path.and_then(describe),
            };
            if let Some(news) = news.filter(|news| *news != thread.reported) {
                thread.reported = news;
                let is_fault = thread.gone || thread.has_left_map || self.paths.path(index).is_some_and(has_failed);
                let level = if is_fault { log::Level::Warn } else { log::Level::Info };
                log::log!(level, "data disk {disk}: path {} {news}", thread.name.node().display());
            }
            if thread.gone && !thread.busy {
                *slot = None;
                self.paths.remove(index);
            }
        }
    }
}

/// LIO grants access to all sessions of a login or to none, so a late REGISTER in one would undo a fence of the other.
fn is_second_session(logins: &mut Vec<(String, OwnSession)>, login: (String, OwnSession)) -> bool {
    if let Some((_, first)) = logins.iter().find(|(names, _)| *names == login.0) {
        return *first != login.1;
    }
    logins.push(login);
    false
}

fn has_failed(path: &Path) -> bool {
    path.failed || path.register_is_lost()
}

fn describe(path: &Path) -> Option<&'static str> {
    Some(match (path.key, path.place) {
        _ if path.register_is_lost() => "failed during its registration; if it stays unused, delete it and rescan",
        _ if path.failed => "has failed",
        (KeyState::Admitted, Place::Mapped) => "is registered and in use",
        (KeyState::Admitted, _) => "is registered and waits for multipathd",
        (_, Place::Held) => "is kept out of the map until it is registered",
        (_, Place::Leaving) => "is not registered and waits for multipathd to release it",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scsi::{PrError, PrReply};

    #[test]
    fn only_the_first_session_of_a_login_to_lio_is_used() {
        let mut logins = Vec::new();
        for (names, session, barred) in [("a", 1, false), ("b", 2, false), ("a", 3, true), ("a", 1, false)] {
            assert_eq!(is_second_session(&mut logins, (names.into(), OwnSession(session))), barred);
        }
    }

    #[test]
    fn a_path_that_has_left_the_map_is_not_in_use() {
        let root = std::env::temp_dir().join(format!("quorate-left-map-{}", std::process::id()));
        let paths = Paths::new(600_000, Some((PrKey(1), true)));
        let mut map = Map::new("naa.61".into(), paths);
        std::fs::create_dir_all(root.join("dm-0")).unwrap();
        std::fs::write(root.join("dm-0/diskseq"), "2").unwrap();
        for name in ["sda", "sdb"] {
            std::fs::create_dir_all(root.join(name).join("holders/dm-0")).unwrap();
            std::fs::write(root.join(name).join("diskseq"), "1").unwrap();
            map.add("disk", None, PathName::of(root.join(name)).unwrap(), |_| Ok(PrReply::Good));
        }
        let deadline_ms = clock::boottime_ms() + 60_000;
        while map.count_paths_in_use() < 2 {
            assert!(clock::boottime_ms() < deadline_ms, "the paths were not admitted");
            assert_eq!(map.command("disk", PrCommand::TestUnitReady, u64::MAX), Ok(PrReply::Good));
        }
        std::fs::remove_dir(root.join("sdb/holders/dm-0")).unwrap();
        assert_eq!(map.count_paths_in_use(), 1);
        std::fs::remove_dir(root.join("sda/holders/dm-0")).unwrap();
        assert_eq!(map.count_paths_in_use(), 0);
        std::fs::remove_dir_all(root.join("dm-0")).unwrap();
        assert_eq!(map.count_paths_in_use(), 2, "a map that was flushed raises no alarm");
        std::fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn a_second_session_of_a_login_to_lio_is_held_and_never_registers() {
        let dir = std::env::temp_dir().join(format!("quorate-sessions-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join("diskseq"), "1").unwrap();
        let paths = Paths::new(600_000, None);
        let mut map = Map::new("naa.61".into(), paths);
        let (emit, jobs) = std::sync::mpsc::channel();
        for session in [1, 2] {
            // A fake path that takes every job.
            let (emit, mut registered) = (emit.clone(), false);
            let run = move |job| {
                emit.send((session, job)).unwrap();
                registered |= matches!(job, Job::Send { command: PrCommand::Register { .. }, .. });
                let refuses = !registered && matches!(job, Job::Send { command: PrCommand::Confirm { .. }, .. });
                if refuses { Err(PrError::ReservationConflict) } else { Ok(PrReply::Good) }
            };
            map.add("disk", Some(("login".into(), OwnSession(session))), PathName::of(dir.clone()).unwrap(), run);
        }
        for command in [PrCommand::Register { key: PrKey(1), aptpl: true }, PrCommand::TestUnitReady] {
            assert_eq!(map.command("disk", command, u64::MAX), Ok(PrReply::Good));
        }
        let of_second = jobs.try_iter().filter(|(session, _)| *session == 2).map(|(_, job)| job);
        assert_eq!(of_second.collect::<Vec<_>>(), [Job::Hold]);
        std::fs::remove_dir_all(&dir).unwrap();
    }
}

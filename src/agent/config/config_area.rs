//! Stores configurations on the quorum disk. The coordinator keeps the active one there, and a node that lacks a
//! configuration named by a view reads it. A member on which `config apply` waits stores it too, with the same bytes.
//! That member also stores its configuration ahead, before it offers it to the others: after a power cut in the moment
//! of the agreement, no node could start without a copy.
//!
//! This uses a separate thread, so that a hanging disk blocks nothing else. Late writes are harmless, see
//! `disk::config_area`.

use std::io;
use std::task::{Context, Poll};

use super::reconfigure::{Blob, Configs};
use super::refusal::{Refusal, because};
use crate::agent::storage::disks::Opener;
use crate::agent::worker::Worker;
use crate::base::{ConfigStamp, Key, View};
use crate::cluster::Node;
use crate::disk::config_area::{COPIES, Place};
use crate::drv::disk::config_area::{AreaError, copy_memory};
use crate::ui::snapshot::DiskCopy;
use crate::wire::keys::KEYS;

/// Delay between the activation of a view and storing its configuration. There is no hurry, and a fence may be in
/// progress.
const KEEP_AFTER_MS: u64 = 2_000;
/// Delay after a disk error.
const RETRY_MS: u64 = 30_000;
/// The number of steps that store a configuration; see `keep`.
const STEPS: u32 = 4;
/// The steps that follow in format 3.
const WIPING_STEPS: u32 = 2;
/// Interval between searches for a configuration.
const SEARCH_MS: u64 = 2_000;

/// Operations on the configuration area.
pub trait Area: Send {
    /// Ensures that this copy of the configuration is stored.
    fn write(
        &mut self,
        config: ConfigStamp,
        copy: (Place, usize),
        blob: &[u8],
        key: &Key,
        memory: &mut [u8],
    ) -> Result<(), AreaError>;
    /// Ensures that this copy is erased, unless it is encrypted as a whole under one of the keys `spared`.
    fn wipe(&mut self, copy: (Place, usize), spared: &[Option<Key>], memory: &mut [u8]) -> Result<(), AreaError>;
    /// Returns the blob of this configuration.
    fn read<'m>(
        &mut self,
        config: ConfigStamp,
        keys: &[Option<Key>],
        memory: &'m mut [u8],
    ) -> Result<Option<&'m [u8]>, AreaError>;
}

/// A job for the thread. There is a single buffer, which is passed to the thread and back.
struct Job {
    config: ConfigStamp,
    blob: Box<Blob>,
    what: Task,
}

enum Task {
    Write { copy: (Place, usize), key: Key },
    Wipe { copy: (Place, usize), spared: [Option<Key>; KEYS] },
    Read([Option<Key>; KEYS]),
}

struct Done {
    config: ConfigStamp,
    blob: Box<Blob>,
    what: Outcome,
}

enum Outcome {
    Kept,
    Found,
    Nothing,
    /// With `DiskCopy::NoRoom` or `DiskCopy::Failed`.
    Failed(Refusal, DiskCopy),
}

/// The main loop's interface to the thread.
pub struct ConfigArea {
    thread: Worker<Job, Done>,
    /// The only buffer; `None` while the thread has it.
    blob: Option<Box<Blob>>,
    /// The configuration being stored, and the number of completed steps.
    kept: (ConfigStamp, u32),
    /// The uuid of the disk that those steps were for. A disk that was formatted again has another one.
    disk: u128,
    /// The result of those steps.
    copy: DiskCopy,
    /// The configuration for whose copy a client has asked.
    asked: ConfigStamp,
    /// A configuration that is to be stored ahead, and the number of copies that are left.
    ahead: (ConfigStamp, usize),
    /// The thread stores such a copy. If that fails, the copy of the active configuration tells.
    has_job_ahead: bool,
    /// Earliest time to store the active configuration.
    keep_ms: Option<u64>,
    /// Earliest time to search for a missing configuration.
    search_ms: u64,
    /// The last error that was logged.
    reported: Refusal,
}

impl ConfigArea {
    /// Starts the thread and allocates all its memory. The device is opened for each job, since jobs are rare.
    pub fn start(mut opener: Opener<dyn Area>) -> io::Result<ConfigArea> {
        let mut memory = copy_memory();
        let thread = Worker::start_ordinary("config", move |job| run(job, &mut opener, &mut memory))?;
        Ok(ConfigArea {
            thread,
            blob: Some(Box::new(Blob::new())),
            kept: (ConfigStamp::NONE, 0),
            disk: 0,
            copy: DiskCopy::Unknown,
            asked: ConfigStamp::NONE,
            ahead: (ConfigStamp::NONE, 0),
            has_job_ahead: false,
            keep_ms: None,
            search_ms: 0,
            reported: Refusal::new(),
        })
    }

    /// Ready when the thread has completed a job.
    pub fn poll_done(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.thread.poll_done(cx)
    }

    /// Stores the active configuration without delay, even if this node is not the coordinator.
    pub fn store_now(&mut self, now_ms: u64, node: &Node) {
        let (config, _) = node.configs_of(node.id());
        if self.asked != config {
            self.asked = config;
            self.keep_ms = Some(now_ms);
        }
    }

    /// Stores a configuration that an operator has just given to this node, before the members agree on it.
    pub fn store_ahead(&mut self, now_ms: u64, node: &Node, config: ConfigStamp) {
        self.store_now(now_ms, node);
        self.ahead = (config, COPIES);
    }

    /// True until the configuration of `store_ahead` is stored, or that has failed.
    pub fn is_storing_ahead(&self) -> bool {
        self.ahead.1 > 0 || self.has_job_ahead
    }

    /// The state of the active configuration's copy on the quorum disk, as far as this node has written it.
    pub fn copy(&self, node: &Node) -> DiskCopy {
        let is_current = |view: &View| (view.config, view.qdisk_uuid) == (self.kept.0, self.disk);
        if node.followed().is_some_and(|(view, _)| is_current(view)) { self.copy } else { DiskCopy::Unknown }
    }

    /// Collects the finished job and, unless this node is leaving, submits the next. Returns a configuration that was
    /// read, still covered.
    pub fn turn(
        &mut self,
        now_ms: u64,
        stays: bool,
        node: &Node,
        configs: &mut Configs,
        keys: &[Option<Key>; KEYS],
    ) -> Option<(ConfigStamp, &Blob)> {
        let found = self.take_done(now_ms, steps(configs));
        if !stays {
            return None;
        }
        let wanted = node.wanted_config().filter(|wanted| configs.may_try(now_ms, *wanted));
        if found.is_none() && self.blob.is_some() {
            match wanted {
                Some(config) => self.search(now_ms, config, keys),
                None if self.is_ahead_due(node) => self.keep_ahead(configs),
                None => self.keep(now_ms, node, configs, keys),
            }
        }
        found.and_then(|config| Some((config, self.blob.as_deref()?)))
    }

    /// Collects the finished job. Returns the configuration if one was found.
    fn take_done(&mut self, now_ms: u64, steps: u32) -> Option<ConfigStamp> {
        let Done { config, blob, what } = self.thread.collect()?;
        self.blob = Some(blob);
        if std::mem::take(&mut self.has_job_ahead) {
            return None;
        }
        match what {
            Outcome::Found => return Some(config),
            Outcome::Nothing => {}
            Outcome::Kept => {
                self.kept.1 += 1;
                self.copy = if self.kept.1 == steps { DiskCopy::Stored(now_ms) } else { DiskCopy::Unknown };
            }
            Outcome::Failed(why, copy) => {
                self.copy = copy;
                (self.keep_ms, self.search_ms) = (Some(now_ms + RETRY_MS), now_ms + RETRY_MS);
                if self.reported != why {
                    log::warn!(
                        "cannot store the configuration on the quorum disk, where nodes with older images would find \
                         it: {why}"
                    );
                    self.reported = why;
                }
            }
        }
        None
    }

    fn search(&mut self, now_ms: u64, config: ConfigStamp, keys: &[Option<Key>; KEYS]) {
        if now_ms >= self.search_ms {
            self.search_ms = now_ms + SEARCH_MS;
            self.submit(config, Task::Read(keys.clone()));
        }
    }

    /// The active configuration may have its only copy in the place ahead, so it is stored first.
    fn is_ahead_due(&self, node: &Node) -> bool {
        let (active, _) = node.configs_of(node.id());
        let has_failed = matches!(self.copy, DiskCopy::Failed | DiskCopy::NoRoom);
        self.ahead.1 > 0 && self.kept.0 == active && (self.kept.1 >= COPIES as u32 || has_failed)
    }

    /// Writes the previous-key copy first, as `keep` does.
    fn keep_ahead(&mut self, configs: &Configs) {
        let (config, copies_left) = self.ahead;
        let Some(blob) = &mut self.blob else { return };
        let next = (0..copies_left).rev().find_map(|copy| Some((copy, configs.cover_for_disk(config, copy, blob)?)));
        self.ahead.1 = next.as_ref().map_or(0, |(copy, _)| *copy);
        let Some((copy, key)) = next else { return };
        self.submit(config, Task::Write { copy: (Place::Ahead, copy), key });
        self.has_job_ahead = self.blob.is_none();
    }

    /// Stores the active configuration if an active view uses it, and this node coordinates or was asked. Writes the
    /// previous-key copy first, which nodes with older images need, and finishes by erasing the previous-key copies in
    /// the other places. In format 3 it also erases those that are clear, or that a dropped secret could open.
    fn keep(&mut self, now_ms: u64, node: &Node, configs: &mut Configs, keys: &[Option<Key>; KEYS]) {
        let (config, _) = node.configs_of(node.id());
        let is_asked = self.asked == config;
        let is_keeper = is_asked || node.coordinator() == Some(node.id());
        let Some((view, _)) = node.followed().filter(|(view, active)| is_keeper && *active && view.config == config)
        else {
            self.kept.0 = ConfigStamp::NONE;
            self.keep_ms = None;
            return;
        };
        if (self.kept.0, self.disk) != (config, view.qdisk_uuid) {
            self.kept = (config, 0);
            self.disk = view.qdisk_uuid;
            self.copy = DiskCopy::Unknown;
        }
        if now_ms < *self.keep_ms.get_or_insert(if is_asked { now_ms } else { now_ms + KEEP_AFTER_MS }) {
            return;
        }
        let Some(blob) = &mut self.blob else { return };
        let (place, other) = (Place::of(config.version), Place::of(config.version.wrapping_add(1)));
        let wipe = |copy| Task::Wipe { copy, spared: [const { None }; KEYS] };
        let wipe_readable = |copy| Task::Wipe { copy, spared: keys.clone() };
        let what = match self.kept.1 {
            0 => match configs.cover_for_disk(config, 1, blob) {
                Some(key) => Task::Write { copy: (place, 1), key },
                None => wipe((place, 1)),
            },
            1 => match configs.cover_for_disk(config, 0, blob) {
                Some(key) => Task::Write { copy: (place, 0), key },
                None => return,
            },
            2 => wipe((other, 1)),
            3 if configs.next().is_none() => wipe((Place::Ahead, 1)),
            // The copy of a pending change stays, until the next activation.
            3 if configs.is_encrypted() => wipe_readable((Place::Ahead, 1)),
            3 => wipe((other, 1)),
            4 if configs.is_encrypted() => wipe_readable((other, 0)),
            5 if configs.is_encrypted() => wipe_readable((Place::Ahead, 0)),
            _ => return,
        };
        self.submit(config, what);
    }

    fn submit(&mut self, config: ConfigStamp, what: Task) {
        let Some(blob) = self.blob.take() else { return };
        if let Err(job) = self.thread.submit(Job { config, blob, what }) {
            self.blob = Some(job.blob);
        }
    }
}

fn steps(configs: &Configs) -> u32 {
    if configs.is_encrypted() { STEPS + WIPING_STEPS } else { STEPS }
}

fn run(job: Job, opener: &mut Opener<dyn Area>, memory: &mut [u8]) -> Done {
    let Job { config, mut blob, what } = job;
    let failed = |error: AreaError| {
        let copy = if matches!(error, AreaError::Small { .. }) { DiskCopy::NoRoom } else { DiskCopy::Failed };
        (because(error), copy)
    };
    let mut work = || -> Result<Outcome, (Refusal, DiskCopy)> {
        let mut device = opener().map_err(|error| (because(error), DiskCopy::Failed))?;
        match &what {
            Task::Write { copy, key } => {
                device.write(config, *copy, &blob, key, memory).map_err(failed)?;
                Ok(Outcome::Kept)
            }
            Task::Wipe { copy, spared } => {
                device.wipe(*copy, spared, memory).map_err(failed)?;
                Ok(Outcome::Kept)
            }
            Task::Read(keys) => match device.read(config, keys, memory).map_err(failed)? {
                Some(found) => {
                    blob.clear();
                    Ok(if blob.extend_from_slice(found).is_ok() { Outcome::Found } else { Outcome::Nothing })
                }
                None => Ok(Outcome::Nothing),
            },
        }
    };
    let what = work().unwrap_or_else(|(why, copy)| Outcome::Failed(why, copy));
    Done { config, blob, what }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::trace::Ring;
    use crate::base::view::Incarnations;
    use crate::base::{DiskChanges, DiskSet, Incarnation, NodeId, NodeSet, Nonce, Phase, Term, ViewId};
    use crate::cluster::Settings;
    use crate::cluster::event::{Actions, Boot, Event};
    use crate::config::build::Loopback;
    use crate::drv::disk::block::BlockError;
    use crate::wire::Message;

    const CONFIG: ConfigStamp = ConfigStamp { version: 2, digest: 9 };

    /// A fake area. Reads return its contents, or fail if it is empty.
    struct Fake(Option<&'static [u8]>);

    impl Area for Fake {
        fn write(
            &mut self,
            _: ConfigStamp,
            _: (Place, usize),
            _: &[u8],
            _: &Key,
            _: &mut [u8],
        ) -> Result<(), AreaError> {
            self.0.map(drop).ok_or(AreaError::Disk(BlockError::NotADisk))
        }

        fn wipe(&mut self, _: (Place, usize), _: &[Option<Key>], _: &mut [u8]) -> Result<(), AreaError> {
            Ok(())
        }

        fn read<'m>(
            &mut self,
            _: ConfigStamp,
            _: &[Option<Key>],
            _: &'m mut [u8],
        ) -> Result<Option<&'m [u8]>, AreaError> {
            self.0.map(|blob| (!blob.is_empty()).then_some(blob)).ok_or(AreaError::Disk(BlockError::NotADisk))
        }
    }

    fn job(what: Task) -> Job {
        Job { config: CONFIG, blob: Box::new(Blob::from_slice(b"stale").unwrap()), what }
    }

    fn read() -> Job {
        job(Task::Read([None, None, None]))
    }

    /// Node 1 runs the first configuration. Its peer has committed a view with the second.
    fn without_its_configuration() -> (Node, Configs) {
        let plan = Loopback { name: "a", id: 1, nodes: 2, first_port: 9000, key: [7; 32], data: "d", qdisk: None };
        let cluster = plan.cluster().unwrap();
        let [me, peer] = [1, 2].map(|number| NodeId::new(number).unwrap());
        let boot = Boot { node: me, nonce: Nonce(1), boot_id: 1, clock_s: 1_000_000_000, random: 1 };
        let mut node = Node::new(Settings::from_cluster(&cluster), boot, 0);
        let incarnation = Incarnation(1);
        let mut incarnations = Incarnations::NONE;
        incarnations.raise(peer, incarnation);
        let view = View {
            id: ViewId { term: Term { counter: 1, node: Some(peer), incarnation }, sequence: 1 },
            members: NodeSet::of(peer),
            victims: NodeSet::EMPTY,
            reregister: NodeSet::EMPTY,
            cleared_disks: DiskSet::EMPTY,
            disks: DiskChanges::NONE,
            forgotten: NodeSet::EMPTY,
            incarnations,
            holds_qdisk: false,
            qdisk_uuid: 0,
            config: CONFIG,
            config_before: ConfigStamp::NONE,
            directives: crate::base::Directives::NONE,
        };
        let message = Message::Commit { view, phase: Phase::Active };
        let event = Event::Frame { from: peer, incarnation, nonce: Nonce(2), message: &message };
        let started = (0..100).map(|tenths| tenths * 100).find(|now_ms| {
            node.step(*now_ms, Event::Tick, &mut Actions::new(), &mut Ring::new());
            node.incarnation() != Incarnation::NONE
        });
        node.step(started.expect("it waits for no disk"), event, &mut Actions::new(), &mut Ring::new());
        assert_eq!(node.wanted_config(), Some(CONFIG));
        (node, Configs::new(&cluster))
    }

    /// Finished jobs must be collected, or the main loop would wake up for them forever.
    #[test]
    fn a_leaving_node_collects_finished_jobs_and_starts_none() {
        let (node, mut configs) = without_its_configuration();
        let mut area = ConfigArea::start(Box::new(|| Ok(Box::new(Fake(Some(b"kept"))) as _))).unwrap();
        let keys = [None, None, None];
        let mut turn = |area: &mut ConfigArea, now_ms, stays| {
            let found = area.turn(now_ms, stays, &node, &mut configs, &keys).map(|(config, _)| config);
            (found, area.blob.is_some())
        };
        let done = |area: &ConfigArea| smol::block_on(std::future::poll_fn(|cx| area.poll_done(cx)));
        assert_eq!(turn(&mut area, 0, false), (None, true));
        assert_eq!(turn(&mut area, 0, true), (None, false));
        done(&area);
        assert_eq!(turn(&mut area, SEARCH_MS, false), (None, true));
        assert_eq!(turn(&mut area, SEARCH_MS, true), (None, false));
        done(&area);
        assert_eq!(turn(&mut area, SEARCH_MS, true), (Some(CONFIG), true));
    }

    #[test]
    fn a_failed_read_returns_no_earlier_contents() {
        for (held, found) in [(&b"kept"[..], true), (b"", false)] {
            let mut opener: Opener<dyn Area> = Box::new(move || Ok(Box::new(Fake(Some(held))) as _));
            let done = run(read(), &mut opener, &mut []);
            assert_eq!(matches!(done.what, Outcome::Found), found);
            assert!(!found || done.blob[..] == *held);
        }
    }

    #[test]
    fn a_disk_is_opened_again_after_an_error() {
        let mut opened = 0;
        let held = [None, Some(&b"kept"[..])];
        let mut opener: Opener<dyn Area> = Box::new(move || {
            opened += 1;
            Ok(Box::new(Fake(held[opened - 1])) as _)
        });
        let done = run(job(Task::Write { copy: (Place::Even, 0), key: Key::new(&[1; 32]) }), &mut opener, &mut []);
        assert!(matches!(&done.what, Outcome::Failed(why, DiskCopy::Failed) if why.contains("not a block device")));
        assert!(matches!(run(read(), &mut opener, &mut []).what, Outcome::Found));
    }
}

//! `scsi::paths` alone, with its jobs executed and answered in any order.
//!
//! In a `World` the answer of a path arrives when its job is executed. Here a fence can come in between.

use quorate::base::PrKey;
use quorate::scsi::paths::{Job, Output, Paths};
use quorate::scsi::{PrCommand, PrError, PrOutcome, PrReply};

use crate::rng::Rng;

const PATHS: usize = 2;
const TIMEOUT_MS: u32 = 5000;
const OWN: PrKey = PrKey(0x0000_0007_0001_0001);
const ABORT: PrCommand = PrCommand::PreemptAbort { own: OWN, victim: PrKey(0x0000_0007_0001_0002) };

/// One path, as the kernel and the target see it.
#[derive(Clone, Default)]
struct Nexus {
    registered: bool,
    mapped: bool,
    /// The job in flight, and its outcome once it has been executed.
    job: Option<(Job, Option<PrOutcome>)>,
}

#[derive(Clone)]
struct Disk {
    paths: Paths,
    nexuses: [Nexus; PATHS],
    now_ms: u64,
    /// The core waits for an answer.
    asked: bool,
    /// The number of aborts that were sent for the core's present command.
    aborts: u32,
    fenced: bool,
}

impl Disk {
    /// A member that writes through all paths.
    fn in_use() -> Disk {
        let (paths, nexuses) = (Paths::new(TIMEOUT_MS, None), Default::default());
        let mut disk = Disk { paths, nexuses, now_ms: 0, asked: false, aborts: 0, fenced: false };
        (0..PATHS).for_each(|path| disk.paths.add(path));
        disk.ask(PrCommand::Register { key: OWN, aptpl: true });
        for path in (0..PATHS).cycle().take(40) {
            disk.execute(path);
            disk.answer(path);
            disk.ask(PrCommand::ReadKeys);
        }
        assert!(disk.nexuses.iter().all(|nexus| nexus.registered && nexus.mapped), "not reached: all paths in use");
        disk
    }

    fn ask(&mut self, command: PrCommand) {
        if !std::mem::replace(&mut self.asked, true) {
            self.aborts = 0;
            self.paths.submit(command, u64::MAX, self.now_ms);
        }
        self.poll();
    }

    fn poll(&mut self) {
        while let Some(output) = self.paths.poll(self.now_ms) {
            match output {
                Output::Answer(_) => self.asked = false,
                Output::Start(path, job) => {
                    self.aborts += u32::from(matches!(job, Job::Send { command: ABORT, .. }));
                    assert!(self.aborts <= 1, "I4 at path {path}: a second abort could overtake the first");
                    self.nexuses[path].job = Some((job, None));
                }
            }
        }
    }

    fn execute(&mut self, path: usize) {
        let keys = self.nexuses.iter().filter(|nexus| nexus.registered).map(|_| OWN).collect();
        let nexus = &mut self.nexuses[path];
        let Some((job, None)) = nexus.job else { return };
        let mut outcome = Ok(PrReply::Good);
        match job {
            Job::Hold => nexus.mapped = false,
            Job::Offer => nexus.mapped = true,
            Job::Send { command: PrCommand::Register { .. }, .. } => nexus.registered = true,
            Job::Send { command: PrCommand::ReadKeys, .. } => outcome = Ok(PrReply::Keys { generation: 0, keys }),
            Job::Send { .. } if !nexus.registered => outcome = Err(PrError::ReservationConflict),
            Job::Send { command: ABORT, .. } => assert!(!self.fenced, "I5 at path {path}: a fenced node fences"),
            Job::Send { .. } => {}
        }
        assert!(!(self.fenced && nexus.registered && nexus.mapped), "I4 at path {path}: a fenced node can write");
        nexus.job = Some((job, Some(outcome)));
    }

    fn answer(&mut self, path: usize) {
        if let Some((_, Some(outcome))) = self.nexuses[path].job.take_if(|(_, outcome)| outcome.is_some()) {
            self.paths.done(path, outcome, self.now_ms);
            self.poll();
        }
    }

    /// Replaces a path by one on a new I_T nexus, once its last job has ended.
    fn replace(&mut self, path: usize) {
        if self.nexuses[path].job.is_none() {
            self.nexuses[path] = Nexus::default();
            self.paths.remove(path);
            self.paths.add(path);
        }
    }

    fn fence(&mut self) {
        self.fenced = true;
        self.nexuses.iter_mut().for_each(|nexus| nexus.registered = false);
    }
}

/// M9: a path is replaced, and the node is fenced at a random moment of its admission.
pub(super) fn m9_no_order_of_jobs_undoes_a_fence() {
    let (in_use, mut rng) = (Disk::in_use(), Rng::new(1));
    for _ in 0..20_000 {
        let mut disk = in_use.clone();
        let fence_at = rng.below(100);
        for step in 0..150 {
            let path = rng.below(PATHS as u64) as usize;
            match rng.below(16) {
                _ if step == 0 => disk.replace(1),
                _ if step == fence_at => disk.fence(),
                0..=4 => disk.execute(path),
                5..=9 => disk.answer(path),
                10 => disk.now_ms += rng.magnitude(1, 20_000),
                11 if rng.below(8) == 0 => disk.replace(path),
                _ => disk.ask(rng.pick(&[PrCommand::ReadKeys, ABORT, PrCommand::Confirm { key: OWN, aptpl: true }])),
            }
        }
    }
}

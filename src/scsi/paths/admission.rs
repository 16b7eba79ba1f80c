//! Registers further paths of a node whose gate may be open, without undoing a fence.
//!
//! A path is held out of the map, registered, and admitted only after a *witness*: a successful Confirm through an
//! admitted path, sent after the REGISTER had returned. A preempt before the witness would have made it fail, and a
//! preempt after it removes the key from both paths.

use super::path::{Flight, Job, KeyState, Path, Place, Tick, is_path_error};
use crate::base::PrKey;
use crate::base::limits::PATHS_MAX;
use crate::scsi::{PrCommand, PrError, PrOutcome, PrReply};

/// Delay after a failed job.
const RETRY_MS: u64 = 500;
/// Time between two Confirms of a path. They detect a session that has become another I_T nexus.
const CONFIRM_MS: u64 = 10_000;

/// The paths of one disk, and the evidence about their registrations.
#[derive(Debug, Clone, Default)]
pub(super) struct Admission {
    pub paths: [Option<Path>; PATHS_MAX],
    /// The key and the APTPL bit of the core's REGISTER.
    pub own: Option<(PrKey, bool)>,
    tick: Tick,
    /// When the core last changed its registration. Older Confirms say nothing about the present one.
    restarted: Tick,
    /// When the latest successful witness was sent.
    witnessed: Tick,
    /// When a doubtful path was last removed. Its registration may outlive it.
    orphaned: Tick,
    /// When an admitted path last turned out to have lost the key.
    revoked: Tick,
}

impl Admission {
    pub fn iter(&self) -> impl Iterator<Item = (usize, &Path)> {
        self.paths.iter().enumerate().filter_map(|(index, path)| Some((index, path.as_ref()?)))
    }

    pub fn any(&self, test: impl Fn(&Path) -> bool) -> bool {
        self.paths.iter().flatten().any(test)
    }

    /// Could the disk list this node's key although the node was fenced?
    pub fn in_doubt(&self) -> bool {
        self.any(Path::is_doubtful) || self.orphaned > self.witnessed
    }

    /// Is there a sign that the registration is gone, and no later one that it exists?
    pub fn seems_unregistered(&self) -> bool {
        let refused = self.in_doubt() || self.any(|path| matches!(path.key, KeyState::Missing(_)));
        self.revoked > self.witnessed || (refused && !self.any(Path::is_admitted))
    }

    fn next_tick(&mut self) -> Tick {
        self.tick += 1;
        self.tick
    }

    pub fn remove(&mut self, index: usize) {
        if self.paths[index].take().is_some_and(|path| path.is_doubtful()) {
            self.orphaned = self.next_tick();
        }
    }

    /// Forgets which paths are registered, because the core registers or has unregistered.
    pub fn restart(&mut self, own: Option<(PrKey, bool)>) {
        (self.own, self.restarted, self.revoked) = (own, self.next_tick(), 0);
        for path in self.paths.iter_mut().flatten().filter(|path| !path.is_doubtful()) {
            *path = Path { place: path.place, flight: path.flight, ..Path::default() };
        }
    }

    /// The next job of an idle path. `may_hold` and `may_register` allow those steps.
    pub fn next_job(&self, path: &Path, may_hold: bool, may_register: bool, now_ms: u64) -> Option<Job> {
        let (key, aptpl) = self.own.filter(|_| path.flight.is_none() && now_ms >= path.not_before_ms)?;
        let send = |command| Job::Send { command, not_after_ms: now_ms + RETRY_MS };
        let confirm = send(PrCommand::Confirm { key, aptpl });
        let due = path.failed || now_ms >= path.confirm_ms;
        let held = path.place == Place::Held;
        match path.key {
            KeyState::Admitted if due || self.needs_witness() => Some(confirm),
            KeyState::Admitted => (path.place != Place::Mapped).then_some(Job::Offer),
            // The last working path stays in the map, since multipathd removes a map without paths.
            _ if !held && may_hold && self.any(Path::carries_writes) => Some(Job::Hold),
            KeyState::Untested => Some(confirm),
            // This earlier witness is not needed for safety. It keeps a fenced node from leaving its key behind.
            KeyState::Missing(tick) if held && may_register && !due && tick < self.witnessed => {
                Some(send(PrCommand::Register { key, aptpl }))
            }
            // A second REGISTER could be admitted while the first is still on its way, to arrive after a fence.
            KeyState::Missing(_) | KeyState::Sent => due.then_some(confirm),
            KeyState::Landed(_) => None,
        }
    }

    fn needs_witness(&self) -> bool {
        self.any(|path| matches!(path.key, KeyState::Missing(tick) | KeyState::Landed(tick) if tick > self.witnessed))
    }

    /// Records the start of a job.
    pub fn start(&mut self, index: usize, job: Job, awaited: bool, now_ms: u64) {
        let tick = self.next_tick();
        let Some(path) = &mut self.paths[index] else { return };
        path.flight = Some(Flight { job, tick, since_ms: now_ms, awaited });
        match job {
            Job::Send { command: PrCommand::Register { .. }, .. } => path.key = KeyState::Sent,
            Job::Send { .. } => {}
            Job::Hold => path.place = Place::Leaving,
            Job::Offer => path.place = Place::Unknown,
        }
    }

    /// Stops waiting for the jobs in flight on behalf of the core.
    pub fn abandon(&mut self) {
        self.paths.iter_mut().flatten().flat_map(|path| &mut path.flight).for_each(|flight| flight.awaited = false);
    }

    /// Records the result of a job. True if the core's command waits for it.
    pub fn finish(&mut self, index: usize, outcome: &PrOutcome, now_ms: u64) -> bool {
        let Some(mut path) = self.paths[index] else { return false };
        let Some(flight) = path.flight.take() else { return false };
        let error = outcome.as_ref().err().copied();
        match flight.job {
            Job::Hold | Job::Offer if error.is_some() => {}
            Job::Hold => path.place = Place::Held,
            Job::Offer => path.place = Place::Mapped,
            Job::Send { command, .. } => {
                path.failed = error.is_some_and(is_path_error);
                path.key = self.record_outcome(path.key, command, &flight, outcome);
                let tested = matches!(error, None | Some(PrError::ReservationConflict));
                match command {
                    PrCommand::Confirm { .. } if tested => path.confirm_ms = now_ms + CONFIRM_MS,
                    _ if error.is_some() => path.confirm_ms = now_ms,
                    _ => {}
                }
            }
        }
        if !matches!(error, None | Some(PrError::ReservationConflict | PrError::UnitAttention { .. })) {
            path.not_before_ms = now_ms + RETRY_MS;
        }
        self.paths[index] = Some(path);
        for path in self.paths.iter_mut().flatten() {
            if matches!(path.key, KeyState::Landed(tick) if tick < self.witnessed) {
                path.key = KeyState::Admitted;
            }
        }
        flight.awaited
    }

    fn record_outcome(&mut self, key: KeyState, command: PrCommand, flight: &Flight, outcome: &PrOutcome) -> KeyState {
        let tick = self.next_tick();
        match (command, outcome) {
            // The core makes its own checks after its own REGISTER.
            (PrCommand::Register { .. }, Ok(_)) if flight.awaited => KeyState::Admitted,
            (PrCommand::Register { .. }, Ok(_)) => KeyState::Landed(tick),
            (PrCommand::Register { .. }, Err(error)) if !error.outcome_unknown() => KeyState::Untested,
            _ if flight.tick < self.restarted => key,
            // Without a doubtful REGISTER, any path that has the key is a witness.
            (PrCommand::Confirm { .. }, Ok(PrReply::Good)) if key == KeyState::Admitted || !self.in_doubt() => {
                self.witnessed = self.witnessed.max(flight.tick);
                KeyState::Admitted
            }
            (PrCommand::Confirm { .. }, Ok(_)) => KeyState::Landed(tick),
            (PrCommand::Confirm { .. }, Err(PrError::ReservationConflict)) if key != KeyState::Sent => {
                if key == KeyState::Admitted {
                    self.revoked = tick;
                }
                KeyState::Missing(tick)
            }
            _ => key,
        }
    }
}

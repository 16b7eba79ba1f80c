//! Presents the paths of a dm-multipath device to the core as one disk (docs/internals/protocol/storage.md, "Several
//! paths").
//!
//! This file routes the core's commands, and `admission` registers further paths. There is no I/O here: the caller
//! submits a command, then polls and runs the jobs until it gets the answer. Jobs may outlast the command.

mod admission;
mod path;

use heapless::Vec;

use super::{PrCommand, PrError, PrOutcome, PrReply};
use crate::base::PrKey;
use crate::base::limits::{KEYS_MAX, PATHS_MAX};
use admission::Admission;
use path::is_path_error;
pub use path::{Job, KeyState, Path, PathCount, Place};

/// "Logical unit is in process of becoming ready": no path has taken the command.
pub const NO_PATH: PrError = PrError::NotReady { asc: 0x04, ascq: 0x01 };
/// A path that is silent for this fraction of the I/O timeout is passed over.
const FAILOVER_DIVISOR: u64 = 5;
/// Longest time between two polls while a command is pending.
pub const POLL_MS: u64 = 50;

/// The caller's next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Start this job on the path with this index, and poll again.
    Start(usize, Job),
    /// The result of the core's command.
    Answer(PrOutcome),
}

/// The progress of the core's registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The core is not registered, so its gate is closed.
    Unregistered,
    /// The core is not shown its key until the map has only admitted paths. That keeps the gate closed.
    Settling,
    /// The gate may be open.
    Registered,
}

/// The core's pending command.
#[derive(Debug, Clone)]
struct Request {
    command: PrCommand,
    since_ms: u64,
    not_after_ms: u64,
    /// The paths that may have executed it.
    tried: [bool; PATHS_MAX],
    /// The answer if no path gives a better one.
    error: PrError,
    /// An answer to READ KEYS that waits for a witness. `command` is that Confirm.
    unwitnessed: Option<PrReply>,
    /// An UNREGISTER has succeeded on one path, and goes on to the others that work.
    has_unregistered: bool,
    answer: Option<PrOutcome>,
}

/// One disk with several paths.
#[derive(Debug, Clone)]
pub struct Paths {
    admission: Admission,
    stage: Stage,
    request: Option<Request>,
    /// The path that gave the last answer.
    current: usize,
    /// The keys as last read.
    keys: Vec<PrKey, KEYS_MAX>,
    /// The path that has registered beside an earlier key, until an UNREGISTER succeeds on that path.
    beside_earlier_key: Option<usize>,
    timeout_ms: u64,
}

impl Paths {
    /// A disk without paths. `registered`: key and APTPL bit, if the core has registered before the disk got its map.
    pub fn new(timeout_ms: u32, registered: Option<(PrKey, bool)>) -> Paths {
        let mut admission = Admission::default();
        admission.restart(registered);
        let stage = if registered.is_some() { Stage::Registered } else { Stage::Unregistered };
        Paths {
            admission,
            stage,
            request: None,
            current: 0,
            keys: Vec::new(),
            beside_earlier_key: None,
            timeout_ms: timeout_ms.into(),
        }
    }

    /// Adds a new path device under an unused index below `PATHS_MAX`.
    pub fn add(&mut self, index: usize) {
        self.admission.paths[index] = Some(Path::default());
    }

    /// Removes a path whose device is gone and whose last job has ended.
    pub fn remove(&mut self, index: usize) {
        self.admission.remove(index);
    }

    /// The state of a path.
    pub fn path(&self, index: usize) -> Option<&Path> {
        self.admission.paths[index].as_ref()
    }

    /// Takes the core's next command.
    pub fn submit(&mut self, command: PrCommand, not_after_ms: u64, now_ms: u64) {
        let answer = match command {
            _ if now_ms > not_after_ms => Some(Err(PrError::Stale)),
            // The core knows one port of each node, and would take a foreign key on another for that of a stranger.
            PrCommand::ReadFullStatus => Some(Err(PrError::IllegalRequest { asc: 0x24, ascq: 0 })),
            // A node that was ordered to register again counts as fenced once its key was preempted. That key could
            // come from the doubtful path, with this REGISTER still to arrive. An unknown result resets the node.
            PrCommand::Register { .. } if self.stage != Stage::Unregistered && self.admission.in_doubt() => {
                Some(Err(PrError::Transport))
            }
            // The core repairs a registration that has lost its access, but the UNREGISTER has missed that path. No
            // Confirm shows the loss, so the path would be admitted again, and refuse the writes of a file system.
            PrCommand::Register { .. } if self.stage == Stage::Unregistered && self.beside_earlier_key.is_some() => {
                Some(Err(PrError::Transport))
            }
            PrCommand::Register { key, aptpl } => {
                self.admission.restart(Some((key, aptpl)));
                None
            }
            _ => None,
        };
        let (tried, error, unwitnessed, has_unregistered) = ([false; PATHS_MAX], NO_PATH, None, false);
        self.request = Some(Request {
            command,
            since_ms: now_ms,
            not_after_ms,
            tried,
            error,
            unwitnessed,
            has_unregistered,
            answer,
        });
    }

    /// The next step. After `None`, poll again when a job has ended or after `POLL_MS`.
    pub fn poll(&mut self, now_ms: u64) -> Option<Output> {
        let mut request = self.request.take()?;
        let registers = matches!(request.command, PrCommand::Register { .. });
        let awaited = match request.answer {
            Some(_) => None,
            None if registers => self.register(&mut request, now_ms),
            None => self.route(&mut request, now_ms),
        };
        let start = awaited.or_else(|| {
            let is_stable = !registers && !matches!(request.command, PrCommand::Unregister { .. });
            let job = |path| self.admission.next_job(path, is_stable, is_stable && !self.has_earlier_key(), now_ms);
            self.admission.iter().find_map(|(index, path)| Some((index, job(path)?)))
        });
        if let Some((index, job)) = start {
            request.tried[index] |= awaited.is_some();
            self.admission.start(index, job, awaited.is_some(), now_ms);
        } else if let Some(answer) = request.answer {
            self.admission.abandon();
            return Some(Output::Answer(answer));
        }
        self.request = Some(request);
        start.map(|(index, job)| Output::Start(index, job))
    }

    /// Takes the result of a job.
    pub fn done(&mut self, index: usize, outcome: PrOutcome, now_ms: u64) {
        let awaited = self.admission.finish(index, &outcome, now_ms);
        let Some(mut request) = self.request.take_if(|request| awaited && request.answer.is_none()) else { return };
        let admitted = self.path(index).is_some_and(Path::is_admitted);
        match (request.command, outcome) {
            (PrCommand::Register { .. }, Err(error)) if !error.outcome_unknown() => {
                (request.tried[index], request.error) = (false, error);
            }
            (PrCommand::Register { .. }, Ok(_)) if self.has_earlier_key() => self.beside_earlier_key = Some(index),
            (PrCommand::Register { .. }, _) => {}
            (PrCommand::Unregister { .. }, Ok(_)) => {
                request.has_unregistered = true;
                self.beside_earlier_key.take_if(|path| *path == index);
            }
            // The end of the reservation raises a unit attention on the other paths.
            (_, Err(error)) if request.has_unregistered && !error.outcome_unknown() => {
                request.tried[index] = !matches!(error, PrError::UnitAttention { .. });
            }
            (PrCommand::Confirm { .. }, Ok(_) | Err(PrError::ReservationConflict)) if !admitted => {}
            (command, Err(error)) if is_repeatable(command) && is_path_error(error) => request.error = error,
            (_, outcome) => {
                self.current = index;
                self.conclude(&mut request, outcome);
            }
        }
        self.request = Some(request);
    }

    fn failover_ms(&self) -> u64 {
        self.timeout_ms / FAILOVER_DIVISOR
    }

    /// On LIO, removing such a key revokes the access of the present registration. The core repairs that for one path
    /// (`cluster::rules::register`), so the others wait until the key is gone.
    fn has_earlier_key(&self) -> bool {
        self.admission.own.is_some_and(|(own, _)| self.keys.iter().any(|key| key.is_earlier_than(own)))
    }

    /// Advances the core's REGISTER. It goes only to paths that have just answered a Confirm: to all of them while the
    /// gate is closed, otherwise to one.
    fn register(&mut self, request: &mut Request, now_ms: u64) -> Option<(usize, Job)> {
        let paths = &self.admission;
        let to_all = self.stage == Stage::Unregistered && !self.has_earlier_key();
        let patient = now_ms < request.since_ms + self.failover_ms();
        let not_after_ms = request.since_ms + 2 * self.failover_ms();
        let expects_more = paths.any(|path| !path.is_admitted() && !path.failed);
        let sent = request.tried.contains(&true);
        if paths.any(Path::is_admitted) && !(to_all && patient && expects_more) {
            if self.stage == Stage::Unregistered {
                self.stage = Stage::Settling;
            }
            request.answer = Some(Ok(PrReply::Good));
        } else if expects_more && now_ms <= not_after_ms && (to_all || !sent) {
            let suits = |path: &Path| to_all || !patient || path.place != Place::Held;
            let ready = |path: &Path| matches!(path.key, KeyState::Missing(_)) && path.flight.is_none() && suits(path);
            let (index, _) = paths.iter().find(|(_, path)| ready(path))?;
            return Some((index, Job::Send { command: request.command, not_after_ms }));
        } else if !paths.any(Path::is_awaited) {
            request.answer = Some(Err(if sent { PrError::Transport } else { request.error }));
        }
        None
    }

    /// Advances any other command of the core.
    fn route(&mut self, request: &mut Request, now_ms: u64) -> Option<(usize, Job)> {
        let (paths, command) = (&self.admission, request.command);
        let unsettled = paths.any(|path| !path.is_admitted() && path.place != Place::Held);
        if self.stage == Stage::Settling && !unsettled && paths.any(Path::carries_writes) {
            self.stage = Stage::Registered;
        }
        if self.stage == Stage::Settling && now_ms < request.since_ms + self.failover_ms() {
            return None;
        }
        // The UNREGISTER has to reach a path that is just being admitted too, or its result would be unknown.
        let is_admitting = paths.any(|path| path.is_doubtful() && !path.register_is_lost());
        let is_unregister = matches!(command, PrCommand::Unregister { .. });
        if is_unregister && is_admitting && now_ms < request.since_ms + self.failover_ms() {
            return None;
        }
        let hangs = |path: &Path| path.flight.is_some_and(|flight| now_ms >= flight.since_ms + self.failover_ms());
        let any_will_do = is_read(command) || !(paths.any(Path::is_admitted) || paths.in_doubt());
        let best = paths
            .iter()
            .filter(|(index, path)| !request.tried[*index] && (any_will_do || path.is_admitted()))
            .filter(|(_, path)| !request.has_unregistered || (path.is_admitted() && !path.failed))
            .min_by_key(|(index, path)| (hangs(path), path.failed, !path.is_admitted(), *index != self.current));
        let in_flight = paths.any(Path::is_awaited);
        if now_ms >= request.since_ms + self.timeout_ms || (best.is_none() && !in_flight) {
            let harmless = is_repeatable(command) || !in_flight;
            let refused = harmless && !is_read(command) && paths.seems_unregistered();
            let error = if in_flight { PrError::Transport } else { request.error };
            let outcome = match request.has_unregistered {
                // A REGISTER that is still on its way could bring the key back.
                true if in_flight || paths.any(|path| path.key == KeyState::Sent) => Err(PrError::Transport),
                true => Ok(PrReply::Good),
                false => Err(if refused { PrError::ReservationConflict } else { error }),
            };
            self.conclude(request, outcome);
            return None;
        }
        // A slow preempt may still be aborting commands, so it gets the full timeout, as on a single path.
        let waits = paths.any(|path| path.is_awaited() && !(is_repeatable(command) && hangs(path)));
        let (index, _) = best.filter(|(_, path)| !waits && path.flight.is_none())?;
        let not_after_ms = match request.has_unregistered {
            _ if is_repeatable(command) => u64::MAX,
            // The decision has taken effect, and a path that missed it would keep its key.
            true => request.since_ms + self.timeout_ms,
            false => request.not_after_ms,
        };
        Some((index, Job::Send { command, not_after_ms }))
    }

    /// Makes an outcome the answer, unless it lists this node's key and that needs a witness first.
    fn conclude(&mut self, request: &mut Request, outcome: PrOutcome) {
        self.admission.abandon();
        let own = self.admission.own;
        if let Ok(PrReply::Keys { keys, .. }) = &outcome {
            self.keys.clone_from(keys);
            let listed = own.filter(|(key, _)| keys.contains(key));
            if let Some((key, aptpl)) = listed.filter(|_| self.admission.in_doubt() || self.stage == Stage::Settling) {
                (request.command, request.tried) = (PrCommand::Confirm { key, aptpl }, [false; PATHS_MAX]);
                request.unwitnessed = outcome.ok();
                return;
            }
        }
        if matches!(request.command, PrCommand::Unregister { .. }) && outcome.is_ok() {
            self.stage = Stage::Unregistered;
            self.admission.restart(None);
        }
        request.answer = Some(match (request.unwitnessed.take(), outcome) {
            (Some(_), Ok(_)) if self.stage == Stage::Settling => Err(NO_PATH),
            (Some(reply), Ok(_)) => Ok(reply),
            (Some(PrReply::Keys { generation, mut keys }), Err(PrError::ReservationConflict)) => {
                keys.retain(|key| own.is_none_or(|(own, _)| *key != own));
                Ok(PrReply::Keys { generation, keys })
            }
            (_, outcome) => outcome,
        });
    }
}

/// Does the command work without a registration?
fn is_read(command: PrCommand) -> bool {
    matches!(
        command,
        PrCommand::TestUnitReady
            | PrCommand::Identify
            | PrCommand::ReadKeys
            | PrCommand::ReadReservation
            | PrCommand::ReportCapabilities
    )
}

/// May the command be in flight on several paths at once?
fn is_repeatable(command: PrCommand) -> bool {
    is_read(command) || matches!(command, PrCommand::Confirm { .. })
}

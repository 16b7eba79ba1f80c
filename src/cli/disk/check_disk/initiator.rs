//! The process that works on the disk, one on each machine. It answers each line of its input with an `Answer`.
//!
//! It ignores Ctrl-C and hangups, and cleans up when its input ends or falls silent. Each of the two removes the keys
//! and marks of both, so the disk is restored as long as one of them survives.

use std::io;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use super::device::{BLOCK_AT, BLOCK_BYTES, COMMAND_TIMEOUT_MS, Device, failure};
use super::evidence;
use crate::admin::run::disk_test::answer::{Answer, SILENCE_S, how_to_clear};
use crate::admin::run::disk_test::check::locate;
use crate::api::{Exit, Failure};
use crate::base::PrKey;
use crate::drv::disk::block::{AlignedBuf, BlockError};
use crate::drv::sys;
use crate::scsi::target::Request;
use crate::scsi::{Held, PrCommand, PrError, PrReply};

/// The names of the keys and marks of a run.
const NAMES: [&str; 3] = ["A", "B", "C"];
/// The top 16 bits of all keys of this command.
const KEY_PREFIX: u64 = 0xc4ec;

struct Initiator {
    device: Device,
    /// A random number that tells the keys of this run from those of another.
    run: u16,
    /// The test block as it was found.
    original: AlignedBuf,
    /// APTPL as it was found.
    was_persistent: bool,
    /// READ KEYS worked at the start.
    has_reservations: bool,
}

/// Runs `quorate child initiator`. It ends with `Exit::Device` if it could not clean up, and says what is left.
pub fn serve(args: &[&str]) -> Exit {
    let [name, run, nexus, contents] = *args else { return Exit::Usage };
    let (Ok(run), Ok(nexus), Ok(_blocked)) = (run.parse(), nexus.parse(), sys::end_signals()) else {
        return Exit::Usage;
    };
    let initiator = match Initiator::open(name, run, nexus, contents == "any") {
        Ok(initiator) => initiator,
        Err((exit, why)) => {
            send(&Answer::Refused(exit.code(), why));
            return exit;
        }
    };
    send(&Answer::Ready);
    while let Some(line) = next_line() {
        send(&initiator.answer(&line).unwrap_or_else(|| Answer::Failed("unknown request".into())));
    }
    let (keys, block) = (initiator.remove_keys(), initiator.restore());
    if keys != Ok(true) {
        eprintln!("Reservation keys from the check may remain. {}.", how_to_clear(name));
    }
    if let Err(error) = block {
        eprintln!("The 8 bytes at offset {BLOCK_AT} may not be {:02x?} again: {error}.", &initiator.original[..8]);
    }
    if keys == Ok(true) && block.is_ok() { Exit::Ok } else { Exit::Device }
}

fn send(answer: &Answer) {
    println!("{}", serde_json::to_string(answer).unwrap_or_default());
}

/// The next request. The sender waits for each answer, so no line is ever left in the buffer that `poll` cannot see.
fn next_line() -> Option<String> {
    let (input, mut line) = (io::stdin(), String::new());
    let timeout = Timespec { tv_sec: SILENCE_S as i64, tv_nsec: 0 };
    poll(&mut [PollFd::new(&input, PollFlags::IN)], Some(&timeout)).ok().filter(|ready| *ready > 0)?;
    input.read_line(&mut line).ok().filter(|bytes| *bytes > 0).map(|_| line)
}

/// The keys and the reservation of a disk.
fn reservations(device: &Device) -> Result<(Vec<PrKey>, Option<Held>), PrError> {
    match (device.send(PrCommand::ReadKeys.into())?, device.send(PrCommand::ReadReservation.into())?) {
        (PrReply::Keys { keys, .. }, PrReply::Reservation { held, .. }) => Ok((keys.to_vec(), held)),
        _ => Err(PrError::Malformed),
    }
}

impl Initiator {
    fn open(name: &str, run: u16, nexus: u32, has_data_ok: bool) -> Result<Initiator, Failure> {
        let device = Device::claim(locate(name)?, nexus)?;
        let has_reservations = match reservations(&device) {
            Ok((keys, None)) if keys.is_empty() => true,
            Ok((keys, _)) => {
                let of_check = !keys.is_empty() && keys.iter().all(|key| key.0 >> 48 == KEY_PREFIX);
                let what = if of_check { "reservation keys of another `disk test`" } else { "keys or a reservation" };
                let why = format!("the disk is in use: it has {what}, see `quorate pr keys`. {}", how_to_clear(name));
                return Err((Exit::No, why));
            }
            Err(PrError::IllegalRequest { .. }) => false,
            Err(error) => {
                let why = format!(
                    "cannot read the reservations ({error}), so the disk may be in use. This needs root, and a \
                     hypervisor that passes persistent reservations on"
                );
                return Err((Exit::Device, why));
            }
        };
        device.require_idle(has_data_ok)?;
        let was_persistent = is_persistent(&device);
        Ok(Initiator { original: device.read().map_err(failure)?, device, run, was_persistent, has_reservations })
    }

    /// The cluster id in these keys is 0, which no cluster has.
    fn key(&self, name: &str) -> Option<PrKey> {
        let index = NAMES.iter().position(|known| *known == name)? as u64;
        Some(PrKey(KEY_PREFIX << 48 | u64::from(self.run) << 32 | (0xa + index)))
    }

    fn name(&self, key: PrKey) -> Option<&'static str> {
        NAMES.into_iter().find(|name| self.key(name) == Some(key))
    }

    fn answer(&self, line: &str) -> Option<Answer> {
        let args: Vec<&str> = line.split_whitespace().collect();
        let key = |at: usize| self.key(args.get(at)?);
        let aptpl = args.last() == Some(&"aptpl");
        let io = |result: Result<Answer, BlockError>| match result {
            Ok(answer) => answer,
            Err(error) if error.errno() == Some(Errno::BADE) => Answer::Conflict,
            Err(error) => Answer::Failed(error.to_string()),
        };
        let command = match *args.first()? {
            "model" => return Some(Answer::Text(self.device.model())),
            "machine" => return Some(Answer::Text(self.device.machine())),
            "read" => return Some(io(self.read().map(|mark| Answer::Text(mark.into())))),
            "write" => return Some(io(self.device.write(&self.marked(key(1)?)).map(|()| Answer::Good))),
            "restore" => return Some(io(self.restore().map(|()| Answer::Good))),
            "target-kind" => return Some(Answer::Text(self.target_kind().into())),
            "connection" => return Some(evidence::connection(self.device.dir.as_deref())),
            "end-session" => return Some(evidence::end_session(&self.device.path, key(1)?, COMMAND_TIMEOUT_MS)),
            "read-keys" => PrCommand::ReadKeys,
            "read-reservation" => PrCommand::ReadReservation,
            "read-full-status" => PrCommand::ReadFullStatus,
            "report-capabilities" => PrCommand::ReportCapabilities,
            "register" => PrCommand::Register { key: key(1)?, aptpl },
            "confirm" => PrCommand::Confirm { key: key(1)?, aptpl },
            "unregister" => PrCommand::Unregister { key: key(1)?, aptpl },
            "reserve" => PrCommand::Reserve { key: key(1)? },
            "preempt" => PrCommand::Preempt { own: key(1)?, victim: key(2)? },
            "preempt-abort" => PrCommand::PreemptAbort { own: key(1)?, victim: key(2)? },
            _ => return None,
        };
        Some(self.device.send(command.into()).map_or_else(Answer::from, |reply| self.describe(&reply)))
    }

    fn target_kind(&self) -> &'static str {
        match self.device.send(PrCommand::ReportCapabilities.into()) {
            Ok(PrReply::Capabilities(found)) if found.slow_abort.is_some_and(|slow| slow.in_order) => "nvmet",
            _ => evidence::target_kind(self.device.dir.as_deref()),
        }
    }

    fn describe(&self, reply: &PrReply) -> Answer {
        let name = |key: PrKey| self.name(key).map_or_else(|| key.to_string(), String::from);
        match reply {
            PrReply::Keys { keys, .. } => {
                let mut names: Vec<String> = keys.iter().map(|key| name(*key)).collect();
                names.sort();
                // Only a faulty target lists the key 0.
                Answer::Keys { names, has_foreign: keys.iter().any(|key| key.0 != 0 && self.name(*key).is_none()) }
            }
            PrReply::Reservation { held, .. } => Answer::Reservation(held.map(|held| (name(held.key), held.kind))),
            PrReply::Registrants(all) => Answer::DistinctPorts(all.iter().any(|one| one.port != all[0].port)),
            PrReply::Capabilities(found) => {
                Answer::Persistence { is_capable: found.ptpl_capable, is_active: found.ptpl_active }
            }
            PrReply::Good | PrReply::Identity { .. } => Answer::Good,
        }
    }

    /// The test block with a key in its first bytes.
    fn marked(&self, key: PrKey) -> AlignedBuf {
        let mut block = AlignedBuf::zeroed(BLOCK_BYTES);
        block.copy_from_slice(&self.original);
        block[..8].copy_from_slice(&key.0.to_be_bytes());
        block
    }

    /// The name of the mark in the test block, if it has one.
    fn read(&self) -> Result<&'static str, BlockError> {
        let block = self.device.read()?;
        let mark = NAMES.into_iter().find(|name| self.key(name).is_some_and(|key| *self.marked(key) == *block));
        Ok(if *block == *self.original { "old data" } else { mark.unwrap_or("other data") })
    }

    /// Removes a mark. Anything else in the block is somebody else's, and stays.
    fn restore(&self) -> Result<(), BlockError> {
        if NAMES.contains(&self.read()?) { self.device.write(&self.original) } else { Ok(()) }
    }

    /// Removes the keys of this run. Returns whether they are gone; the answers of a faulty target do not tell.
    fn remove_keys(&self) -> Result<bool, PrError> {
        let all_keys =
            || reservations(&self.device).map(|(keys, held)| keys.into_iter().chain(held.map(|held| held.key)));
        let is_ours = |key: PrKey| self.name(key).is_some();
        if !self.has_reservations {
            return Ok(true);
        }
        let (ours, foreign): (Vec<PrKey>, Vec<PrKey>) = all_keys()?.partition(|key| is_ours(*key));
        if let (Some(&key), true) = (ours.first(), foreign.is_empty()) {
            _ = self.device.send(PrCommand::Register { key, aptpl: self.was_persistent }.into());
            _ = self.device.send(Request::Clear { key });
        }
        // If a third machine has registered meanwhile, its key and its choice of APTPL must stay.
        for key in all_keys()?.filter(|key| is_ours(*key)) {
            _ = self.device.send(PrCommand::Unregister { key, aptpl: is_persistent(&self.device) }.into());
        }
        Ok(!all_keys()?.any(is_ours))
    }
}

fn is_persistent(device: &Device) -> bool {
    matches!(device.send(PrCommand::ReportCapabilities.into()), Ok(PrReply::Capabilities(found)) if found.ptpl_active)
}

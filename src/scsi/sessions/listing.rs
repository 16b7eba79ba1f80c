//! The commands of one path to LIO that evidence changes: a PREEMPT lists the sessions that it is about to erase, and a
//! REGISTER looks at the initiator's name.

use core::ops::DerefMut;

use super::{Gap, Session, Sessions};
use crate::base::PrKey;
use crate::scsi::cdb::FULL_STATUS_BYTES_MAX;
use crate::scsi::{PrCommand, PrError, PrOutcome, PrReply, reply};

/// So many registrations with the longest names fit an answer to READ FULL STATUS. LIO cuts a longer one short without
/// saying so (`core_scsi3_pri_read_full_status`).
const LISTED_KEYS_MAX: usize = 60;
/// The beginning of each ISID of open-iscsi, which keeps it over a reconnection. QEMU's initiator draws a new one.
const OPEN_ISCSI: [u8; 3] = [0x00, 0x02, 0x3d];

/// One path to a disk on LIO.
pub trait LioPath {
    /// This node's table, for a moment: it is never kept during a command.
    fn sessions(&mut self) -> impl DerefMut<Target = Sessions>;
    /// Does the initiator's name on this path have a capital letter?
    fn has_capitals(&self) -> bool;
    /// Has the deadline of the core's command passed?
    fn is_late(&self) -> bool;
    /// Sends one command.
    fn send(&mut self, command: PrCommand) -> PrOutcome;
    /// Sends READ FULL STATUS, and leaves its data in `room`.
    fn full_status(&mut self, room: &mut [u8; FULL_STATUS_BYTES_MAX]) -> PrOutcome;
}

/// Executes a command of the core for the disk with this index. It may take several, of which one at most changes
/// anything.
pub fn execute(disk: usize, command: PrCommand, path: &mut impl LioPath) -> PrOutcome {
    match command {
        PrCommand::Register { .. } if path.has_capitals() => register_with_capitals(command, path),
        PrCommand::Preempt { victim, .. } if wants_list(disk, victim, &mut path.sessions()) => {
            preempt(disk, command, victim, path)
        }
        _ => path.send(command),
    }
}

/// LIO lists a name in small letters, but compares sessions exactly. A login under the listed name would end nothing,
/// and only this node can know that. Rule E6.
fn register_with_capitals(command: PrCommand, path: &mut impl LioPath) -> PrOutcome {
    let mut sessions = path.sessions();
    if sessions.is_on {
        return Err(PrError::Capitals);
    }
    sessions.has_capitals = true;
    drop(sessions);
    path.send(command)
}

/// Once a listing has failed, no later one can be complete. So a target that is slow to list delays a fence only once.
fn wants_list(disk: usize, victim: PrKey, sessions: &mut Sessions) -> bool {
    sessions.is_on && sessions.record_of(victim).is_some_and(|record| !record.doubted.contains(disk))
}

/// Rule E2.
fn preempt(disk: usize, command: PrCommand, victim: PrKey, path: &mut impl LioPath) -> PrOutcome {
    // This also takes a unit attention, which would otherwise spoil the list.
    let PrReply::Keys { keys, .. } = path.send(PrCommand::ReadKeys)? else { return Err(PrError::Malformed) };
    // The doubt comes first, in case that this path hangs while another removes the key.
    if let Some(record) = path.sessions().record_of(victim) {
        record.doubted.set(disk, true);
    }
    let listed = list(disk, victim, keys.len(), path);
    if path.is_late() {
        judge(disk, victim, Err(Gap::TooSlow), &mut path.sessions());
        return Err(PrError::Stale);
    }
    let reply = path.send(command)?;
    let verdict = listed.and_then(|before| match path.send(PrCommand::ReadKeys) {
        // Each registration raises the generation, and so has the PREEMPT.
        Ok(PrReply::Keys { generation, .. }) if generation == before.wrapping_add(1) => Ok(()),
        _ => Err(Gap::KeysChanged),
    });
    judge(disk, victim, verdict, &mut path.sessions());
    Ok(reply)
}

fn judge(disk: usize, key: PrKey, verdict: Result<(), Gap>, sessions: &mut Sessions) {
    let Some(record) = sessions.record_of(key) else { return };
    record.complete.set(disk, verdict.is_ok());
    record.doubted.set(disk, verdict.is_err());
    record.gap = verdict.err().unwrap_or(record.gap);
}

/// Adds the victim's sessions to the table. Returns PRGENERATION if none is missing.
#[inline(never)]
fn list(disk: usize, victim: PrKey, key_count: usize, path: &mut impl LioPath) -> Result<u32, Gap> {
    if key_count > LISTED_KEYS_MAX {
        return Err(Gap::TooManyKeys);
    }
    let room = &mut [0; FULL_STATUS_BYTES_MAX];
    let Ok(PrReply::Registrants(all)) = path.full_status(room) else { return Err(Gap::NotListed) };
    let mut sessions = path.sessions();
    let generation = listed_in(room, victim, |session| sessions.add(disk, victim, session))?;
    if all.len() == key_count { Ok(generation) } else { Err(Gap::KeysChanged) }
}

/// Passes on the sessions that have this key in an answer to READ FULL STATUS. Returns PRGENERATION if each of them can
/// be ended by a login.
pub fn listed_in(data: &[u8], key: PrKey, mut take: impl FnMut(Session) -> Result<(), Gap>) -> Result<u32, Gap> {
    let mut verdict = Ok(());
    let generation = reply::each_registrant(data, |listed| {
        if listed.key == key {
            verdict = verdict.and(session_of(listed).and_then(&mut take));
        }
        Ok(())
    });
    verdict.and(generation.map_err(|_| Gap::NotListed))
}

fn session_of(listed: reply::Registration<'_>) -> Result<Session, Gap> {
    let (name, isid) = listed.initiator.iscsi_session().ok_or(Gap::OtherInitiator)?;
    if !isid.starts_with(&OPEN_ISCSI) {
        return Err(Gap::OtherInitiator);
    }
    let (name, port) = (name.try_into().map_err(|_| Gap::NotListed)?, listed.target_port.ok_or(Gap::NotListed)?);
    Ok(Session { port, isid, name })
}

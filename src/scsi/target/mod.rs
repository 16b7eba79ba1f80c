//! A pure model of how a SCSI target handles persistent reservations (SPC-4 5.13).
//!
//! The simulator and the emulated data disk use this model, so it follows SPC-4 rather than the needs of the product:
//! all six reservation types, all service actions except REGISTER AND MOVE, and unit attentions for every nexus. A
//! [`Personality`] describes how a real platform differs. tests/data/tables/scsi_target.txt is the specification, one
//! rule per case.
//!
//! Terms: a *nexus* is the path from one initiator port to this logical unit (one VM). The lower half of its number
//! identifies the initiator, the upper half the session, which matters for LIO only. A *registrant* is a nexus with a
//! key. The *holder* of a reservation is one nexus, or all registrants for the two All Registrants types.
//!
//! The model has no queued commands and executes them one at a time. So PREEMPT AND ABORT differs from PREEMPT only in
//! whether the target supports it. A caller that models writes in flight must drop those of a nexus for which
//! `is_registered` is false after a successful PREEMPT AND ABORT.

mod attention;
mod nvme;
mod personality;
mod preempt;
mod text;

use heapless::Vec;
use serde::{Deserialize, Serialize};

use super::{Capabilities, Held, Port, PrCommand, PrError, PrOutcome, PrReply, Registrant, TYPE_WERO, is_type};
use crate::base::PrKey;
use crate::base::limits::{KEYS_MAX, REGISTRANTS_MAX};

pub use super::request::{Access, Request};
pub use attention::Attention;
pub use personality::{NoPersonality, Personality};
pub use text::BadText;

/// Write Exclusive, All Registrants.
const TYPE_WRITE_ALL: u8 = 7;
/// Exclusive Access, All Registrants.
const TYPE_ACCESS_ALL: u8 = 8;

/// Additional sense codes and qualifiers of the model's answers (SPC-4 annex F).
mod code {
    pub const COMMUNICATION_FAILURE: (u8, u8) = (0x08, 0x00);
    pub const INVALID_FIELD_IN_CDB: (u8, u8) = (0x24, 0x00);
    pub const INVALID_FIELD_IN_LIST: (u8, u8) = (0x26, 0x00);
    pub const INVALID_RELEASE: (u8, u8) = (0x26, 0x04);
    pub const NO_ROOM_TO_REGISTER: (u8, u8) = (0x55, 0x04);
}

/// A nexus known to the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Nexus {
    id: u32,
    key: Option<PrKey>,
    /// Bit mask of `Attention::bit`.
    attentions: u8,
    /// LIO only: none of this initiator's registrations has been removed since this nexus registered.
    has_access: bool,
}

/// The reservation. `holder` is `None` for the All Registrants types, which all registrants hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Reservation {
    holder: Option<u32>,
    kind: u8,
}

/// The persistent reservations of a logical unit.
///
/// Targets with equivalent state compare equal, because nexuses are sorted by number.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Target {
    nexuses: Vec<Nexus, KEYS_MAX>,
    reservation: Option<Reservation>,
    generation: u32,
    aptpl: bool,
    abort: bool,
    capabilities: Option<Capabilities>,
    personality: Personality,
}

impl Target {
    /// A target after its first power on, without registrations.
    ///
    /// `abort`: PREEMPT AND ABORT is supported; otherwise the answer is ILLEGAL REQUEST 24h/00h. `capabilities`: the
    /// answer to REPORT CAPABILITIES; `None` is ILLEGAL REQUEST 24h/00h. PTPL_A is ignored there and follows the last
    /// registration. Without PTPL_C, a registration with APTPL is refused with 26h/00h.
    pub const fn new(abort: bool, capabilities: Option<Capabilities>) -> Target {
        Target {
            nexuses: Vec::new(),
            reservation: None,
            generation: 0,
            aptpl: false,
            abort,
            capabilities,
            personality: Personality::Spc4,
        }
    }

    /// Executes one command of a nexus.
    ///
    /// A pending unit attention is reported first, even before a reservation conflict (SAM-5 5.3.2), and the command is
    /// not executed. A command that fails changes nothing except the reported unit attention.
    pub fn execute(&mut self, nexus: u32, request: impl Into<Request>) -> PrOutcome {
        let request = request.into();
        // INQUIRY neither reports a unit attention nor clears it (SAM-5 5.14.4).
        if request != Request::Pr(PrCommand::Identify) {
            self.take_attention(nexus)?;
        }
        match request {
            Request::Pr(command) => self.product(nexus, command),
            Request::Register { existing, new, aptpl } => self.register(nexus, Some(existing), new, aptpl),
            Request::Reserve { key, kind } => self.reserve(nexus, key, kind),
            Request::Release { key, kind } => self.release(nexus, key, kind),
            Request::Clear { key } => self.clear(nexus, key),
            Request::Preempt { own, victim, kind, abort } => self.preempt(nexus, own, victim, kind, abort),
        }
    }

    /// Checks a READ or WRITE of a nexus: it returns a pending unit attention, a conflict, or Ok.
    pub fn access(&mut self, nexus: u32, access: Access) -> Result<(), PrError> {
        self.take_attention(nexus)?;
        self.may(nexus, access).ok_or(PrError::ReservationConflict)
    }

    /// True if the reservation allows this nexus to read or write (SPC-4 5.13.1, table 65), regardless of unit
    /// attentions.
    pub fn may(&self, nexus: u32, access: Access) -> bool {
        let Some(Reservation { holder, kind }) = self.reservation else { return true };
        let inside = match kind {
            1 | 3 => holder == Some(nexus),
            _ => self.may_access(nexus),
        };
        let reads_are_free = matches!(kind, 1 | 5 | 7);
        inside || (access == Access::Read && reads_are_free)
    }

    /// True if the nexus is registered with any key.
    pub fn is_registered(&self, nexus: u32) -> bool {
        self.key_of(nexus).is_some()
    }

    /// The registered key of a nexus.
    pub fn key_of(&self, nexus: u32) -> Option<PrKey> {
        self.nexuses.iter().find(|known| known.id == nexus).and_then(|known| known.key)
    }

    /// All registrations as (nexus, key), sorted by nexus.
    pub fn registrations(&self) -> impl Iterator<Item = (u32, PrKey)> + '_ {
        self.nexuses.iter().filter_map(|known| known.key.map(|key| (known.id, key)))
    }

    /// The reservation as reported by READ RESERVATION, with key 0 for the All Registrants types.
    pub fn held(&self) -> Option<Held> {
        self.reservation.map(|Reservation { holder, kind }| {
            let key = holder.and_then(|nexus| self.key_of(nexus)).unwrap_or(PrKey(0));
            Held { key, kind }
        })
    }

    /// PRGENERATION.
    pub const fn generation(&self) -> u32 {
        self.generation
    }

    /// Simulates a power cycle. With `keep` the target honours APTPL: registrations and reservation survive if the last
    /// registration asked for that (SPC-4 5.13.5). Otherwise they are lost, as on a target that ignores APTPL.
    /// PRGENERATION restarts at 0 in both cases (6.15.2.2), and every nexus gets 29h/00h.
    pub fn power_cycle(&mut self, keep: bool) {
        if !(keep && self.aptpl) {
            self.reservation = None;
            self.aptpl = false;
            self.forget_keys(|_, _| true);
        }
        self.generation = 0;
        self.restore_access();
        // A power on clears earlier unit attentions (SAM-5 5.14.3).
        self.nexuses.iter_mut().for_each(|nexus| nexus.attentions = Attention::PowerOn.bit());
    }

    /// A target that starts gives access to each registration that it restores. LIO does not store whose access it had
    /// revoked (`__core_scsi3_check_aptpl_registration` in drivers/target/target_core_pr.c).
    pub fn restore_access(&mut self) {
        self.nexuses.iter_mut().for_each(|nexus| nexus.has_access = nexus.key.is_some());
    }

    /// LOGICAL UNIT RESET: commands are aborted, registrations and reservation remain (SPC-4 5.13.5), and every known
    /// nexus gets 29h/03h.
    pub fn reset(&mut self) {
        self.nexuses.iter_mut().for_each(|nexus| nexus.attentions |= Attention::Reset.bit());
    }

    fn product(&mut self, nexus: u32, command: PrCommand) -> PrOutcome {
        match command {
            // Allowed for every nexus under any reservation (SPC-4 table 66).
            PrCommand::TestUnitReady => Ok(PrReply::Good),
            PrCommand::Identify => Ok(PrReply::Identity { lio: self.personality == Personality::Lio }),
            PrCommand::ReadKeys => {
                // Fits, because there are at most KEYS_MAX nexuses.
                let keys = self.registrations().map(|(_, key)| key).collect();
                Ok(PrReply::Keys { generation: self.generation, keys })
            }
            PrCommand::ReadReservation => Ok(PrReply::Reservation { generation: self.generation, held: self.held() }),
            PrCommand::ReportCapabilities => match self.capabilities {
                Some(capabilities) => {
                    Ok(PrReply::Capabilities(Capabilities { ptpl_active: self.aptpl, ..capabilities }))
                }
                None => illegal(code::INVALID_FIELD_IN_CDB),
            },
            PrCommand::ReadFullStatus if self.personality.reports_ports() => {
                let port = |nexus| Port(u64::from(initiator(nexus)) + 1);
                let mut all = self.registrations().map(|(nexus, key)| Registrant { key, port: port(nexus) });
                let listed: Vec<_, REGISTRANTS_MAX> = all.by_ref().take(REGISTRANTS_MAX).collect();
                if all.next().is_some() { Err(PrError::Overflow) } else { Ok(PrReply::Registrants(listed)) }
            }
            PrCommand::ReadFullStatus => illegal(code::INVALID_FIELD_IN_CDB),
            PrCommand::Register { key, aptpl } if self.personality == Personality::Paravisor && key.0 != 0 => {
                let same = self.key_of(nexus).filter(|present| *present == key);
                self.register(nexus, Some(same.unwrap_or(PrKey(0))), key, aptpl)
            }
            PrCommand::Register { key, aptpl } => self.register(nexus, None, key, aptpl),
            PrCommand::Confirm { key, aptpl } => self.register(nexus, Some(key), key, aptpl),
            PrCommand::Unregister { key, aptpl } => self.register(nexus, Some(key), PrKey(0), aptpl),
            PrCommand::Reserve { key } => self.reserve(nexus, key, TYPE_WERO),
            PrCommand::PreemptAbort { own, victim } => self.preempt(nexus, own, victim, TYPE_WERO, true),
            PrCommand::Preempt { own, victim } => self.preempt(nexus, own, victim, TYPE_WERO, false),
        }
    }

    /// REGISTER, or with `existing` = `None` REGISTER AND IGNORE EXISTING KEY (SPC-4 5.13.7).
    fn register(&mut self, nexus: u32, existing: Option<PrKey>, new: PrKey, aptpl: bool) -> PrOutcome {
        let current = self.key_of(nexus);
        if existing.is_some_and(|key| key != current.unwrap_or(PrKey(0))) {
            return Err(PrError::ReservationConflict);
        }
        if aptpl && !self.capabilities.is_some_and(|capabilities| capabilities.ptpl_capable) {
            return illegal(code::INVALID_FIELD_IN_LIST);
        }
        let by_initiator = self.personality == Personality::Lio;
        if new.0 != 0 {
            let Some(known) = self.entry(nexus) else { return illegal(code::NO_ROOM_TO_REGISTER) };
            // A holder that changes its key keeps the reservation (5.13.7), which belongs to the nexus.
            known.key = Some(new);
            known.has_access |= by_initiator && current.is_none();
        } else if current.is_some() {
            self.unregister(nexus);
        }
        self.aptpl = aptpl;
        self.count();
        Ok(PrReply::Good)
    }

    /// Removes a registration at its owner's request, and the reservation if the owner held it (SPC-4 5.13.11.3).
    fn unregister(&mut self, nexus: u32) {
        self.forget_keys(|id, _| id == nexus);
        if let Some(reservation) = self.reservation
            && reservation.holder == Some(nexus)
        {
            self.reservation = None;
            // Registrants Only: inform the other registrants that the reservation is gone.
            if matches!(reservation.kind, 5 | 6) {
                self.alert_registrants_but(nexus, Attention::ReservationsReleased);
            }
        }
        self.drop_orphaned_reservation();
    }

    /// RESERVE (SPC-4 5.13.9).
    fn reserve(&mut self, nexus: u32, key: PrKey, kind: u8) -> PrOutcome {
        self.check_registrant(nexus, key)?;
        if !is_type(kind) {
            return illegal(code::INVALID_FIELD_IN_CDB);
        }
        let wanted = Reservation { holder: holder(kind, nexus), kind };
        match self.reservation {
            None => self.reservation = Some(wanted),
            // The holder repeats its own reservation. With All Registrants types every registrant is a holder.
            Some(present) if present == wanted => {}
            Some(_) => return Err(PrError::ReservationConflict),
        }
        // RESERVE and RELEASE do not increment PRGENERATION (6.15.2.2).
        Ok(PrReply::Good)
    }

    /// RELEASE (SPC-4 5.13.11.2). From a registrant that is not the holder it has no effect and returns GOOD.
    fn release(&mut self, nexus: u32, key: PrKey, kind: u8) -> PrOutcome {
        self.check_registrant(nexus, key)?;
        let Some(reservation) = self.reservation else { return Ok(PrReply::Good) };
        if reservation.holder.is_some_and(|holder| holder != nexus) {
            return Ok(PrReply::Good);
        }
        if reservation.kind != kind {
            return illegal(code::INVALID_RELEASE);
        }
        self.reservation = None;
        if !matches!(kind, 1 | 3) {
            self.alert_registrants_but(nexus, Attention::ReservationsReleased);
        }
        Ok(PrReply::Good)
    }

    /// CLEAR (SPC-4 5.13.11.6).
    fn clear(&mut self, nexus: u32, key: PrKey) -> PrOutcome {
        self.check_registrant(nexus, key)?;
        self.alert_registrants_but(nexus, Attention::ReservationsPreempted);
        self.forget_keys(|_, _| true);
        self.reservation = None;
        self.count();
        Ok(PrReply::Good)
    }

    /// Checks that the sender is registered with the key that it names (SPC-4 5.13.1, table 67; 6.16.3).
    fn check_key(&self, nexus: u32, key: PrKey) -> Result<(), PrError> {
        let has_access = self.reservation.is_none() || self.may_access(nexus);
        if has_access && self.key_of(nexus) == Some(key) { Ok(()) } else { Err(PrError::ReservationConflict) }
    }

    /// Like `check_key`, for RESERVE, RELEASE and CLEAR, where LIO returns a different error to an unregistered sender.
    fn check_registrant(&self, nexus: u32, key: PrKey) -> Result<(), PrError> {
        if self.personality == Personality::Lio && !self.is_registered(nexus) {
            let (asc, ascq) = code::COMMUNICATION_FAILURE;
            return Err(PrError::NotReady { asc, ascq });
        }
        self.check_key(nexus, key)
    }

    /// The entry of a nexus, created if necessary. If the list is full, an entry without registration and unit
    /// attentions is replaced; `None` if there is none.
    fn entry(&mut self, id: u32) -> Option<&mut Nexus> {
        let at = match self.nexuses.binary_search_by_key(&id, |known| known.id) {
            Ok(at) => at,
            Err(mut at) => {
                if self.nexuses.is_full() {
                    let idle = self.nexuses.iter().position(|known| known.key.is_none() && known.attentions == 0)?;
                    self.nexuses.remove(idle);
                    at -= usize::from(idle < at);
                }
                self.nexuses.insert(at, Nexus { id, key: None, attentions: 0, has_access: false }).ok()?;
                at
            }
        };
        self.nexuses.get_mut(at)
    }

    /// Removes the registrations for which `is_removed` returns true, and returns their nexuses.
    fn forget_keys(&mut self, is_removed: impl Fn(u32, PrKey) -> bool) -> Vec<u32, KEYS_MAX> {
        let gone: Vec<u32, KEYS_MAX> =
            self.registrations().filter(|(id, key)| is_removed(*id, *key)).map(|(id, _)| id).collect();
        for known in &mut self.nexuses {
            known.key = known.key.filter(|_| !gone.contains(&known.id));
            known.has_access &= !gone.iter().any(|id| initiator(*id) == initiator(known.id));
        }
        gone
    }

    /// True if the target treats this nexus as a registrant.
    ///
    /// LIO records this per initiator and not per session (`DEF_PR_REG_ACTIVE`, `core_scsi3_pr_seq_non_holder` and
    /// `target_scsi3_pr_reservation_check` in drivers/target/target_core_pr.c, Linux 6.1). So removing the key of an
    /// earlier session also revokes the access of the current one, although its key is still listed. While another
    /// session of the same initiator holds the reservation, the current one has no access either. Only the holder
    /// itself is never refused.
    fn may_access(&self, nexus: u32) -> bool {
        if self.personality != Personality::Lio {
            return self.is_registered(nexus);
        }
        match self.reservation.and_then(|reservation| reservation.holder) {
            Some(holder) if initiator(holder) == initiator(nexus) => holder == nexus,
            _ => self.nexuses.iter().any(|known| initiator(known.id) == initiator(nexus) && known.has_access),
        }
    }

    /// An All Registrants reservation ends with the last registrant (SPC-4 5.13.11.3).
    fn drop_orphaned_reservation(&mut self) {
        if self.registrations().next().is_none() {
            self.reservation = None;
        }
    }

    /// Increases PRGENERATION, which wraps around (SPC-4 6.15.2.2).
    fn count(&mut self) {
        self.generation = self.generation.wrapping_add(1);
    }
}

impl Default for Target {
    /// Supports PREEMPT AND ABORT and persistent registrations.
    fn default() -> Target {
        Personality::default().target()
    }
}

/// The initiator of a nexus, without the session.
const fn initiator(nexus: u32) -> u16 {
    nexus as u16
}

/// The holder of a reservation that this nexus makes.
const fn holder(kind: u8, nexus: u32) -> Option<u32> {
    match kind {
        TYPE_WRITE_ALL | TYPE_ACCESS_ALL => None,
        _ => Some(nexus),
    }
}

fn illegal((asc, ascq): (u8, u8)) -> PrOutcome {
    Err(PrError::IllegalRequest { asc, ascq })
}

//! PREEMPT and PREEMPT AND ABORT, which remove registrations of other nexuses.

use super::{Attention, Reservation, Target, code, holder, illegal};
use crate::base::PrKey;
use crate::scsi::{PrError, PrOutcome, PrReply, is_type};

impl Target {
    /// SPC-4 5.13.11.4, 5.13.11.5 and figure 9. The effect depends on whom the victim's key belongs to.
    /// - The holder of the reservation (or the key is 0 with an All Registrants type): the sender takes over the
    ///   reservation with the type it names, and all other registrations with that key are removed.
    /// - Other registrations: they are removed, including the sender's own if it names its own key. The reservation
    ///   stays.
    /// - Nobody: RESERVATION CONFLICT, as for a sender that is not registered.
    pub(super) fn preempt(&mut self, nexus: u32, own: PrKey, victim: PrKey, kind: u8, abort: bool) -> PrOutcome {
        // Targets decode the service action before they check keys. The abort probe depends on that.
        if abort && !self.abort {
            return illegal(code::INVALID_FIELD_IN_CDB);
        }
        self.check_key(nexus, own)?;
        let all_registrants = self.reservation.is_some_and(|reservation| reservation.holder.is_none());
        let names_holder = match self.reservation {
            None => false,
            Some(Reservation { holder: None, .. }) => victim.0 == 0,
            Some(Reservation { holder: Some(holder), .. }) => self.key_of(holder) == Some(victim),
        };
        if names_holder {
            if !is_type(kind) {
                return illegal(code::INVALID_FIELD_IN_CDB);
            }
            self.take_over(nexus, victim, kind, all_registrants);
        } else if victim.0 == 0 {
            return illegal(code::INVALID_FIELD_IN_LIST);
        } else {
            if !self.registrations().any(|(_, key)| key == victim) {
                return Err(PrError::ReservationConflict);
            }
            self.remove(nexus, |_, key| key == victim);
            self.drop_orphaned_reservation();
        }
        self.count();
        Ok(PrReply::Good)
    }

    /// Makes the sender the holder, atomically.
    fn take_over(&mut self, nexus: u32, victim: PrKey, kind: u8, all_registrants: bool) {
        let before = self.reservation.replace(Reservation { holder: holder(kind, nexus), kind });
        self.remove(nexus, |id, key| id != nexus && (all_registrants || key == victim));
        // Inform the remaining registrants that the reservation type has changed.
        if before.is_some_and(|before| before.kind != kind) {
            self.alert_registrants_but(nexus, Attention::ReservationsReleased);
        }
    }

    /// Removes the registrations for which `is_removed` returns true, and informs their nexuses except the sender.
    fn remove(&mut self, sender: u32, is_removed: impl Fn(u32, PrKey) -> bool) {
        for nexus in self.forget_keys(is_removed) {
            if nexus != sender {
                self.raise(nexus, Attention::RegistrationsPreempted);
            }
        }
    }
}

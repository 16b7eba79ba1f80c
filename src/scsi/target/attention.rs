//! Unit attentions: conditions that the target reports to an I_T nexus before it executes the next command.

use serde::{Deserialize, Serialize};

use super::{Personality, PrError, Target};

/// A unit attention condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Attention {
    /// 29h/00h POWER ON, RESET, OR BUS DEVICE RESET OCCURRED.
    PowerOn,
    /// 29h/03h BUS DEVICE RESET FUNCTION OCCURRED: a LOGICAL UNIT RESET.
    Reset,
    /// 29h/07h I_T NEXUS LOSS OCCURRED: a session ended, and its commands were aborted.
    NexusLoss,
    /// 2Ah/03h RESERVATIONS PREEMPTED: another nexus issued CLEAR.
    ReservationsPreempted,
    /// 2Ah/04h RESERVATIONS RELEASED, or the reservation type changed.
    ReservationsReleased,
    /// 2Ah/05h REGISTRATIONS PREEMPTED: the nexus lost its registration.
    RegistrationsPreempted,
    /// 2Ah/09h CAPACITY DATA HAS CHANGED, as an example unrelated to reservations.
    CapacityChanged,
}

impl Attention {
    /// All conditions in the order in which they are reported: power on first, then resets (SAM-5 5.14), then by code.
    pub const ALL: [Attention; 7] = [
        Attention::PowerOn,
        Attention::Reset,
        Attention::NexusLoss,
        Attention::ReservationsPreempted,
        Attention::ReservationsReleased,
        Attention::RegistrationsPreempted,
        Attention::CapacityChanged,
    ];

    /// Additional sense code and qualifier.
    pub const fn code(self) -> (u8, u8) {
        match self {
            Attention::PowerOn => (0x29, 0x00),
            Attention::Reset => (0x29, 0x03),
            Attention::NexusLoss => (0x29, 0x07),
            Attention::ReservationsPreempted => (0x2a, 0x03),
            Attention::ReservationsReleased => (0x2a, 0x04),
            Attention::RegistrationsPreempted => (0x2a, 0x05),
            Attention::CapacityChanged => (0x2a, 0x09),
        }
    }

    pub(super) const fn bit(self) -> u8 {
        1 << self as u8
    }
}

impl Target {
    /// Establishes a unit attention for this nexus. Session loss is one such condition; the registration survives it.
    pub fn raise(&mut self, nexus: u32, attention: Attention) {
        if let Some(known) = self.entry(nexus) {
            known.attentions |= attention.bit();
        }
    }

    /// Removes the first pending unit attention of a nexus and returns it as the error.
    pub(super) fn take_attention(&mut self, nexus: u32) -> Result<(), PrError> {
        if self.personality.is_nvme() {
            return Ok(());
        }
        let reports_one = self.personality == Personality::Lio;
        // Track an unknown nexus, if there is room, so that it is notified of a later power loss.
        let Some(known) = self.entry(nexus) else { return Ok(()) };
        for attention in Attention::ALL {
            if known.attentions & attention.bit() != 0 {
                // LIO discards all other pending unit attentions.
                known.attentions = if reports_one { 0 } else { known.attentions & !attention.bit() };
                let (asc, ascq) = attention.code();
                return Err(PrError::UnitAttention { asc, ascq });
            }
        }
        Ok(())
    }

    /// Establishes a unit attention for all registrants except the sender.
    pub(super) fn alert_registrants_but(&mut self, sender: u32, attention: Attention) {
        for known in self.nexuses.iter_mut().filter(|known| known.key.is_some() && known.id != sender) {
            known.attentions |= attention.bit();
        }
    }
}

//! The logical unit of a data disk: the product's target model behind encoded SCSI commands, with the quirks of a real
//! platform, and a record of the changes that each command made.

use quorate::base::PrKey;
use quorate::scsi::cdb::{Cdb, Data};
use quorate::scsi::target::{Access, Attention, Personality, Request};
use quorate::scsi::{Capabilities, Held, PrCommand, PrError, PrOutcome, PrReply, Target, outcome, quirks};

use crate::device_server::{encode, serve};

/// An I_T nexus: an initiator's path to the unit.
pub type Nexus = u32;

/// The properties of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Make {
    /// Keeps registrations across a power loss if requested (APTPL).
    pub persists: bool,
    /// Supports PREEMPT AND ABORT.
    pub aborts: bool,
    /// The platform, including the driver in the initiator.
    pub personality: Personality,
    /// Returns sense data in descriptor format.
    pub descriptor_sense: bool,
}

/// The changes that a command made.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Effects {
    /// Removed registrations, except for the sender's own.
    pub removed: Vec<(Nexus, PrKey)>,
    /// Commands of the I_T nexuses that lost their registrations are aborted.
    pub aborts: bool,
    /// The added registration.
    pub registered: Option<(Nexus, PrKey)>,
}

/// The logical unit.
#[derive(Debug, Clone)]
pub struct Unit {
    make: Make,
    model: Target,
}

impl Unit {
    /// A unit without registrations. These I_T nexuses have a unit attention for its power-on pending.
    pub fn new(make: Make, nexuses: impl Iterator<Item = Nexus>) -> Unit {
        let capabilities = Capabilities {
            ptpl_capable: make.persists,
            ptpl_active: false,
            write_exclusive_registrants_only: true,
            slow_abort: None,
        };
        let mut model = Target::new(make.aborts, Some(capabilities)).on(make.personality);
        nexuses.for_each(|nexus| model.raise(nexus, Attention::PowerOn));
        Unit { make, model }
    }

    /// Its properties.
    pub fn make(&self) -> Make {
        self.make
    }

    /// Whether its target is LIO.
    pub fn is_lio(&self) -> bool {
        self.make.personality == Personality::Lio
    }

    /// All keys, one for each I_T nexus.
    pub fn keys(&self) -> impl Iterator<Item = PrKey> + '_ {
        self.model.registrations().map(|(_, key)| key)
    }

    /// All registrations.
    pub fn registrations(&self) -> impl Iterator<Item = (Nexus, PrKey)> + '_ {
        self.model.registrations()
    }

    /// The key of an I_T nexus.
    pub fn key_of(&self, nexus: Nexus) -> Option<PrKey> {
        self.model.key_of(nexus)
    }

    /// PRGENERATION.
    pub fn generation(&self) -> u32 {
        self.model.generation()
    }

    /// The key and type of the reservation.
    pub fn held(&self) -> Option<Held> {
        self.model.held()
    }

    /// Whether a write of this I_T nexus is accepted. A pending unit attention refuses it.
    pub fn admits_write(&mut self, nexus: Nexus) -> bool {
        self.model.access(nexus, Access::Write).is_ok()
    }

    /// Whether the reservation permits this I_T nexus to write, ignoring unit attentions, for which kernels repeat a
    /// command.
    pub fn lets_write(&self, nexus: Nexus) -> bool {
        self.model.may(nexus, Access::Write)
    }

    /// Raises a unit attention for an I_T nexus.
    pub fn raise(&mut self, nexus: Nexus, attention: Attention) {
        self.model.raise(nexus, attention);
    }

    /// Drops the unit attentions of a session that has ended. The model could not reuse its entry otherwise.
    pub fn end_session(&mut self, nexus: Nexus) {
        while matches!(self.model.access(nexus, Access::Read), Err(PrError::UnitAttention { .. })) {}
    }

    /// LOGICAL UNIT RESET.
    pub fn reset(&mut self) {
        self.model.reset();
    }

    /// Power loss. Returns true if registrations were lost.
    pub fn power_cycle(&mut self) -> bool {
        let before = self.keys().count();
        self.model.power_cycle(self.make.persists);
        self.keys().count() < before
    }

    /// See `Target::restore_access`.
    pub fn restore_access(&mut self) {
        self.model.restore_access();
    }

    /// A command of an external tool, which clears its unit attentions first.
    pub fn tool(&mut self, nexus: Nexus, request: impl Into<Request>) -> PrOutcome {
        while self.model.execute(nexus, PrCommand::TestUnitReady) != Ok(PrReply::Good) {}
        self.model.execute(nexus, request)
    }

    /// Executes one command of the product: encodes it, has the device server execute it, and decodes the reply.
    pub fn execute(&mut self, nexus: Nexus, command: &PrCommand, effects: &mut Effects) -> PrOutcome {
        let changes = command.is_out();
        let before: Vec<(Nexus, PrKey)> = if changes { self.registrations().collect() } else { Vec::new() };
        let nvme = self.make.personality.is_nvme();
        let outcome = if nvme {
            self.model.ask(nexus, *command)
        } else {
            quirks::execute(*command, &mut |request| self.execute_scsi(nexus, request))
        };
        if changes {
            let gone = |entry: &&(Nexus, PrKey)| entry.0 != nexus && self.key_of(entry.0) != Some(entry.1);
            effects.removed = before.iter().filter(gone).copied().collect();
            effects.aborts = matches!(command, PrCommand::PreemptAbort { .. });
            let new = |entry: &(Nexus, PrKey)| !before.contains(entry);
            effects.registered = self.key_of(nexus).map(|key| (nexus, key)).filter(new);
        }
        outcome
    }

    fn execute_scsi(&mut self, nexus: Nexus, request: Request) -> PrOutcome {
        let cdb = Cdb::of(&request);
        let list = match &cdb.data {
            Data::Out(list) => &list[..],
            Data::None | Data::In(_) => &[],
        };
        let answer = serve(&mut self.model, nexus, cdb.bytes(), list, self.make.descriptor_sense);
        self.make.personality.driver(&request.answered_like(), answer.status, &answer.sense, &answer.data)
    }

    /// The status BUSY (08h) or TASK SET FULL (28h), returned without looking at the command.
    pub fn too_busy(&self, command: &PrCommand, full: bool) -> PrOutcome {
        outcome(command, if full { 0x28 } else { 0x08 }, 0, 0, &[], &[])
    }

    /// LOGICAL UNIT NOT SUPPORTED: the reply of a target for a LUN that it does not map.
    pub fn unmapped(&self, command: &PrCommand) -> PrOutcome {
        let answer = encode(&Err(PrError::NoUnit), self.make.descriptor_sense);
        outcome(command, answer.status, 0, 0x08, &answer.sense, &[])
    }
}

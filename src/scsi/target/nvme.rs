//! The target model behind the commands of NVMe. A nexus stands for a host identifier.

use super::{Personality, Request, Target};
use crate::base::PrKey;
use crate::scsi::nvme::Namespace;
use crate::scsi::nvme::command::{Command, Opcode, Status, type_number, type_of};
use crate::scsi::nvme::report::HostId;
use crate::scsi::{Capabilities, PrError, PrOutcome, SlowAbort};

/// Linux's default.
const KEEP_ALIVE_S: u32 = 5;

impl Target {
    /// Executes a request through the product's encoding and decoding of NVMe.
    pub(super) fn ask_nvme(&mut self, nexus: u32, request: Request) -> PrOutcome {
        let linux = self.personality == Personality::Nvmet;
        let slow_abort = Some(SlowAbort::new(KEEP_ALIVE_S, linux));
        let capabilities = Capabilities { slow_abort, ..self.capabilities.unwrap_or_default() };
        let namespace = Namespace { capabilities, host: linux.then(|| host_id(nexus)) };
        namespace.ask(request, &mut |command, data| Some(self.serve_nvme(nexus, command, data)))
    }

    fn serve_nvme(&mut self, nexus: u32, command: &Command, data: &mut [u8]) -> Status {
        let key_at = |at: usize| PrKey(data.as_chunks().0.get(at).map_or(0, |bytes| u64::from_le_bytes(*bytes)));
        let (key, other) = (key_at(0), key_at(1));
        let kind = type_of((command.cdw10 >> 8) as u8).unwrap_or(0);
        let aptpl = self.aptpl || command.cdw10 >> 30 == 0b11;
        let outcome = match (command.opcode, command.cdw10 & 0b111) {
            (Opcode::Report, _) => return self.report(command.cdw11 == 1, data),
            // Registering the same key again is no conflict.
            (Opcode::Register, 0) if self.key_of(nexus) == Some(other) => self.register(nexus, None, other, aptpl),
            (Opcode::Register, 0) => self.register(nexus, Some(PrKey(0)), other, aptpl),
            (Opcode::Acquire, _) if kind == 0 => return Status::INVALID_FIELD,
            _ if self.key_of(nexus) != Some(key) => return Status::CONFLICT,
            (Opcode::Register, 1) => self.register(nexus, None, PrKey(0), aptpl),
            (Opcode::Register, 2) => self.register(nexus, None, other, aptpl),
            (Opcode::Acquire, 0) => self.reserve(nexus, key, kind),
            (Opcode::Acquire, action @ (1 | 2)) => self.preempt(nexus, key, other, kind, action == 2),
            (Opcode::Release, 0) => self.release(nexus, key, kind),
            (Opcode::Release, 1) => self.clear(nexus, key),
            _ => return Status::INVALID_FIELD,
        };
        match outcome {
            Ok(_) => Status::SUCCESS,
            Err(PrError::ReservationConflict) => Status::CONFLICT,
            Err(_) => Status::INVALID_FIELD,
        }
    }

    fn report(&self, extended: bool, data: &mut [u8]) -> Status {
        if extended != (self.personality == Personality::Nvmet) {
            return Status::HOST_ID_FORMAT;
        }
        data[..4].copy_from_slice(&self.generation.to_le_bytes());
        data[4] = self.reservation.map_or(0, |held| type_number(held.kind));
        data[5..7].copy_from_slice(&(self.registrations().count() as u16).to_le_bytes());
        data[9] = self.aptpl.into();
        let (size, key_at, host_at) = if extended { (64, 8, 16) } else { (24, 16, 8) };
        for (entry, (nexus, key)) in data.chunks_exact_mut(size).skip(1).zip(self.registrations()) {
            entry[2] = self.reservation.is_some_and(|held| held.holder.is_none_or(|holder| holder == nexus)).into();
            entry[key_at..][..8].copy_from_slice(&key.0.to_le_bytes());
            entry[host_at..][..8].copy_from_slice(&host_id(nexus)[..8]);
        }
        Status::SUCCESS
    }
}

fn host_id(nexus: u32) -> HostId {
    (u128::from(super::initiator(nexus)) + 1).to_le_bytes()
}

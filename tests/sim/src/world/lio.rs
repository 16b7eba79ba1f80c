//! The iSCSI side of LIO: sessions, portal groups, and READ FULL STATUS. The product's `scsi::sessions` runs between
//! the core and this target.

use std::ops::DerefMut;

use quorate::base::{NodeId, PrKey};
use quorate::cluster::status::DiskRole;
use quorate::scsi::cdb::FULL_STATUS_BYTES_MAX;
use quorate::scsi::sessions::{self, LioPath, Session, Sessions};
use quorate::scsi::{PrCommand, PrOutcome, reply};

use super::multipath::PORT;
use super::{CLUSTER, SESSION, World};
use crate::check::IncarnationId;
use crate::queue::S;
use crate::unit::Nexus;

/// The registrations that fit an answer. LIO leaves the others out without saying so.
const LISTED_MAX: usize = 60;
/// The first initiator port that no path of the world has.
const SPARE_PORT: Nexus = 400;

/// A command on its way through `scsi::sessions`.
struct Path<'a> {
    world: &'a mut World,
    /// The table of an agent that has ended meanwhile.
    orphaned: Option<Box<Sessions>>,
    nexus: Nexus,
    node: usize,
    disk: usize,
    who: IncarnationId,
    is_late: bool,
}

impl LioPath for Path<'_> {
    fn sessions(&mut self) -> impl DerefMut<Target = Sessions> {
        &mut **self.orphaned.as_mut().unwrap_or(&mut self.world.machines[self.node].sessions)
    }

    fn has_capitals(&self) -> bool {
        self.world.machines[self.node].has_capitals
    }

    fn is_late(&self) -> bool {
        self.is_late
    }

    fn send(&mut self, command: PrCommand) -> PrOutcome {
        if let PrCommand::Preempt { victim, .. } = command {
            self.world.meddle(self.disk, victim);
        }
        self.world.carry_out(self.nexus, self.node, self.disk, self.who, &command)
    }

    fn full_status(&mut self, room: &mut [u8; FULL_STATUS_BYTES_MAX]) -> PrOutcome {
        let data = self.world.full_status(self.disk);
        room[..data.len()].copy_from_slice(&data);
        self.is_late = self.world.disturbs_logins();
        reply::registrants(&data)
    }
}

impl World {
    /// Executes a command as the agent's driver does.
    pub(super) fn execute_in_driver(
        &mut self,
        nexus: Nexus,
        (node, who): (usize, IncarnationId),
        disk: usize,
        command: &PrCommand,
    ) -> PrOutcome {
        if !self.disks[disk].target.is_lio() {
            return self.carry_out(nexus, node, disk, who, command);
        }
        let orphaned = (self.machines[node].incarnation_id() != who).then(|| Box::new(Sessions::new(false)));
        sessions::execute(disk, *command, &mut Path { world: self, orphaned, nexus, node, disk, who, is_late: false })
    }

    /// The portal group of a nexus. Paths take turns, and in some worlds the machines do too.
    pub(super) fn portal_group(&self, nexus: Nexus) -> u16 {
        let (node, port) = (nexus % PORT, nexus % SESSION / PORT);
        let of_node = if self.options.logins.nodes_have_own_portals { node } else { 0 };
        1 + ((port + of_node) % 2) as u16
    }

    /// The session of a nexus, as LIO lists it. It has every name in small letters.
    pub(super) fn session_of(&self, nexus: Nexus) -> Session {
        let [_, _, high, low] = (nexus / SESSION).to_be_bytes();
        let isid =
            if self.options.new_session_at_boot { [0x80, 1, 2, 3, high, low] } else { [0, 2, 0x3d, 0, high, low] };
        let name = format!("iqn.2016-01.test:port{}", nexus % SESSION);
        Session { port: self.portal_group(nexus), isid, name: name.as_str().try_into().expect("it is short") }
    }

    /// The data of READ FULL STATUS (SPC-4 6.15.5, 7.6.4.6).
    fn full_status(&self, disk: usize) -> Vec<u8> {
        let target = &self.disks[disk].target;
        let mut list = Vec::new();
        for (nexus, key) in target.registrations().collect::<Vec<_>>().into_iter().rev().take(LISTED_MAX) {
            let Session { port, isid, name } = self.session_of(nexus);
            let mut text = format!("{name},i,0x{}\0", isid.map(|byte| format!("{byte:02x}")).concat()).into_bytes();
            text.resize(text.len().next_multiple_of(4), 0);
            list.extend(key.0.to_be_bytes());
            list.extend([0; 10]);
            list.extend(port.to_be_bytes());
            list.extend((4 + text.len() as u32).to_be_bytes());
            list.extend([0x45, 0, 0, text.len() as u8]);
            list.extend(text);
        }
        [&target.generation().to_be_bytes()[..], &(list.len() as u32).to_be_bytes(), &list].concat()
    }

    /// Something may come between a list and its PREEMPT: a Confirm, or a new path of the victim that writes at once.
    fn meddle(&mut self, disk: usize, victim: PrKey) {
        let is_ordered = std::mem::take(&mut self.logins.next_list_misses_a_path);
        if !is_ordered && !self.disturbs_logins() {
            return;
        }
        let uses_it = |owner: NodeId| self.disks_in_role(owner, DiskRole::Active).contains(disk);
        let is_writing = |owner: &NodeId| self.gate_open(*owner) && self.key_of(*owner) == victim && uses_it(*owner);
        let writer = victim.owner(CLUSTER).map(|(owner, _)| owner).filter(is_writing);
        let Some((nexus, key)) = self.disks[disk].target.registrations().find(|(_, key)| *key == victim) else {
            return;
        };
        match writer {
            Some(node) if is_ordered || self.logins.rng.coin() => {
                let nexus = self.register_further_path(node, disk, key, 0);
                self.plant_write(node.index(), disk, nexus, if is_ordered { 5 * S } else { self.slowest_write() });
            }
            _ => _ = self.tool(disk, nexus, PrCommand::Confirm { key, aptpl: self.options.target_persists }),
        }
    }

    /// Registers this key for a path of the machine that the world does not have otherwise.
    pub fn register_further_path(&mut self, node: NodeId, disk: usize, key: PrKey, number: Nexus) -> Nexus {
        let nexus = node.index() as Nexus + (SPARE_PORT + 2 * number) * PORT;
        let _ = self.tool(disk, nexus, PrCommand::Register { key, aptpl: self.options.target_persists });
        nexus
    }

    /// Between the next list and its PREEMPT, a new path of the victim registers and writes.
    pub fn let_next_list_miss_a_path(&mut self) {
        self.logins.next_list_misses_a_path = true;
    }
}

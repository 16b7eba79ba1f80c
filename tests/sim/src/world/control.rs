//! The controls of directed tests: pause a node before an action, hold a command in flight, cut links, wait for a
//! condition.

use std::rc::Rc;

use quorate::base::{Incarnation, NodeId, NodeSet, Nonce, Phase, PrKey, View};
use quorate::cluster::Action;
use quorate::cluster::status::Status;
use quorate::scsi::PrCommand;
use quorate::scsi::target::Personality;
use quorate::wire::Message;

use super::machine::{Input, Power};
use super::{CLUSTER, DataDisk, Due, SESSION, World};
use crate::qdisk::SECTOR_BYTES;
use crate::queue::{MS, Micros};
use crate::unit::{Make, Unit};

/// A trigger on an action of a node.
#[derive(Clone)]
pub(super) struct Hook {
    node: usize,
    what: Watch,
}

#[derive(Clone)]
enum Watch {
    Pause(Rc<dyn Fn(&Action) -> bool>),
    Hold(Rc<dyn Fn(&PrCommand) -> bool>),
    HoldSlots,
    LoseFrames(fn(&Message) -> bool),
    LoseAnswer(Rc<dyn Fn(&PrCommand) -> bool>),
    HoldAnswer(Rc<dyn Fn(&PrCommand) -> bool>),
}

impl World {
    /// Pauses the node just before its next action that matches. Its clock stops, so it cannot detect the pause.
    pub fn pause_before(&mut self, node: NodeId, matches: impl Fn(&Action) -> bool + 'static) {
        self.hooks.push(Hook { node: node.index(), what: Watch::Pause(Rc::new(matches)) });
    }

    /// Holds all matching commands of the node in flight until `release_held`.
    pub fn hold(&mut self, node: NodeId, matches: impl Fn(&PrCommand) -> bool + 'static) {
        self.hooks.push(Hook { node: node.index(), what: Watch::Hold(Rc::new(matches)) });
    }

    /// Holds the writes of the node's own slot in flight until `release_held`.
    pub fn hold_slot_writes(&mut self, node: NodeId) {
        self.hooks.push(Hook { node: node.index(), what: Watch::HoldSlots });
    }

    /// The target executes the next matching command of the node, but the reply is lost: a transport error.
    pub fn lose_answer(&mut self, node: NodeId, matches: impl Fn(&PrCommand) -> bool + 'static) {
        self.hooks.push(Hook { node: node.index(), what: Watch::LoseAnswer(Rc::new(matches)) });
    }

    /// The target executes the next matching command of the node, and the reply is held in flight until `release_held`.
    pub fn hold_answer(&mut self, node: NodeId, matches: impl Fn(&PrCommand) -> bool + 'static) {
        self.hooks.push(Hook { node: node.index(), what: Watch::HoldAnswer(Rc::new(matches)) });
    }

    /// The network loses all matching frames of the node, until `lose_no_frames`.
    pub fn lose_frames(&mut self, node: NodeId, matches: fn(&Message) -> bool) {
        self.hooks.push(Hook { node: node.index(), what: Watch::LoseFrames(matches) });
    }

    /// The agent tells its core whether it misses the large frames of all peers.
    pub fn report_large_frames(&mut self, node: NodeId, are_missed: bool) {
        self.give(node.index(), self.machines[node.index()].boot, Input::MissesLargeFrames(are_missed));
    }

    /// Ends every `lose_frames`.
    pub fn lose_no_frames(&mut self) {
        self.hooks.retain(|hook| !matches!(hook.what, Watch::LoseFrames(_)));
    }

    /// Whether a command of the node, or a reply to one, is held in flight.
    pub fn holds_some(&self, node: NodeId) -> bool {
        self.pr_flights.values().any(|flight| flight.is_held_for(node.index()))
    }

    /// Releases everything held for the node, and stops holding.
    pub fn release_held(&mut self, node: NodeId) {
        self.hooks.retain(|hook| hook.node != node.index() || !matches!(hook.what, Watch::Hold(_) | Watch::HoldSlots));
        self.release_commands(node.index());
        self.release_slots(node.index());
    }

    /// Pauses the node until `resume`.
    pub fn pause(&mut self, node: NodeId, clock_runs: bool) {
        self.pause_for(node.index(), None, clock_runs);
    }

    /// Sets the latency of all frames.
    pub fn delay_frames(&mut self, delay: Micros) {
        (self.options.delay_min, self.options.delay_max) = (delay, delay);
    }

    /// Moves the node's clock forward, as a pause of this length would.
    pub fn jump_clock(&mut self, node: NodeId, by: Micros) {
        self.machines[node.index()].clock.jump(by);
    }

    /// Whether the node is paused.
    pub fn is_paused(&self, node: NodeId) -> bool {
        matches!(self.machines[node.index()].power, Power::Paused { .. })
    }

    /// Whether the node is powered on, paused or not.
    pub fn is_on(&self, node: NodeId) -> bool {
        self.machines[node.index()].power != Power::Off
    }

    /// Takes a snapshot of the node now and restores it at `back`. Works only while faults are enabled.
    pub fn restore_later(&mut self, node: NodeId, back: Micros) {
        self.take_snapshot(node.index(), back);
    }

    /// Sets the wall clock of the node back. The next boot reads it.
    pub fn set_clock_back(&mut self, node: NodeId, back_s: i64) {
        self.checker.clocks_set_back.insert(node);
        self.machines[node.index()].wall_off_s -= back_s;
    }

    /// Ends the agent of the node and starts it again in the same boot.
    pub fn restart_agent(&mut self, node: NodeId) {
        self.end_agent(node.index());
    }

    /// An operator of node `by` asks for the eviction of `victim`.
    pub fn request_eviction(&mut self, by: NodeId, victim: NodeId) {
        let boot = self.machines[by.index()].boot;
        self.give(by.index(), boot, Input::Fence(victim));
    }

    /// An operator of node `by` confirms that `victim` is off.
    pub fn confirm_off(&mut self, by: NodeId, victim: NodeId) {
        let boot = self.machines[by.index()].boot;
        self.give(by.index(), boot, Input::ConfirmOff(victim));
    }

    /// An operator announces that this node may be paused.
    pub fn expect_pause(&mut self, node: NodeId, within: Micros) {
        self.give(node.index(), self.machines[node.index()].boot, Input::ExpectPause((within / 1000) as u32));
    }

    /// An operator dismisses the alarms of this node.
    pub fn dismiss(&mut self, node: NodeId) {
        self.give(node.index(), self.machines[node.index()].boot, Input::Dismiss);
    }

    /// Registers this key for the session that the node had before its last boot.
    pub fn register_earlier_session(&mut self, node: NodeId, disk: usize, key: PrKey) {
        let nexus = self.disks[disk].nexuses[node.index()] - SESSION;
        let _ = self.tool(disk, nexus, PrCommand::Register { key, aptpl: true });
    }

    /// Operators admit all nodes that are kept out because of repeated failures.
    pub fn admit_all(&mut self) {
        let nodes = self.settings.nodes;
        for by in 0..self.machines.len() {
            let Some(core) = &self.machines[by].node else { continue };
            let kept_out: NodeSet = nodes.iter().filter(|node| core.kept_out_ms(*node) > 0).collect();
            let boot = self.machines[by].boot;
            kept_out.iter().for_each(|node| self.give(by, boot, Input::Admit(node)));
        }
    }

    /// Stops all applications on this machine and tells its agent to leave.
    pub fn leave(&mut self, node: NodeId) {
        let machine = &mut self.machines[node.index()];
        (machine.gate_open, machine.stays_off) = (false, true);
        let boot = machine.boot;
        self.give(node.index(), boot, Input::Leave);
    }

    /// Whether the agent of a node that leaves would stop waiting for the others.
    pub fn knows_that_all_leave(&self, node: NodeId) -> bool {
        self.machines[node.index()].node.as_ref().is_some_and(|core| core.all_leave())
    }

    /// Ends a pause.
    pub fn resume(&mut self, node: NodeId) {
        self.resume_machine(node.index());
    }

    /// Switches the node off until `power_on`.
    pub fn power_off(&mut self, node: NodeId) {
        self.machines[node.index()].stays_off = true;
        self.kill(node.index(), "switched off");
    }

    /// Boots the node after this time.
    pub fn power_on(&mut self, node: NodeId, after: Micros) {
        let machine = &mut self.machines[node.index()];
        machine.stays_off = false;
        let boot = machine.boot;
        self.queue.push(self.now + after, Due::Boot { node: node.index(), boot });
    }

    /// Prevents the node from booting until `power_on`.
    pub fn keep_off(&mut self, node: NodeId) {
        self.machines[node.index()].stays_off = true;
    }

    /// Cuts or restores every link between the two sides, in both directions and on every network.
    pub fn cut(&mut self, one: &[NodeId], other: &[NodeId], cut: bool) {
        for a in one {
            for b in other {
                for (from, to) in [(a, b), (b, a)] {
                    self.net.links.iter_mut().for_each(|l| l.cut[from.index()][to.index()] = u32::from(cut));
                }
            }
        }
    }

    /// Cuts or restores the links from one node to another, on every network.
    pub fn cut_one_way(&mut self, from: NodeId, to: NodeId, cut: bool) {
        self.net.links.iter_mut().for_each(|l| l.cut[from.index()][to.index()] = u32::from(cut));
    }

    /// Cuts or restores every link of one network.
    pub fn cut_network(&mut self, network: usize, cut: bool) {
        self.net.links[network].cut.iter_mut().flatten().for_each(|link| *link = u32::from(cut));
    }

    /// Makes the node's path to the qdisk hang until this time; 0 ends it.
    pub fn hang_qdisk(&mut self, node: NodeId, until: Micros) {
        self.qdisk_paths[node.index()].hung_until = until;
    }

    /// Unplugs the node's path to the qdisk, or plugs it in again.
    pub fn unplug_qdisk(&mut self, node: NodeId, unplugged: bool) {
        self.qdisk_paths[node.index()].unplugged = unplugged;
    }

    /// Makes the qdisk take seconds for each command of these nodes, or restores its speed.
    pub fn crawl_qdisk(&mut self, nodes: NodeSet, crawls: bool) {
        nodes.iter().for_each(|node| self.qdisk_paths[node.index()].crawls = crawls);
    }

    /// Unplugs the node's path to a data disk, or plugs it in again.
    pub fn unplug_disk(&mut self, node: NodeId, disk: usize, unplugged: bool) {
        self.disks[disk].paths[node.index()].unplugged = unplugged;
    }

    /// Makes the node's path to a data disk hang until this time; 0 ends it.
    pub fn hang_disk(&mut self, node: NodeId, disk: usize, until: Micros) {
        self.disks[disk].paths[node.index()].hung_until = until;
    }

    /// Makes the target of a data disk answer BUSY until this time.
    pub fn keep_target_busy(&mut self, disk: usize, until: Micros) {
        self.disks[disk].busy_until = until;
    }

    /// Lets all of the node's commands to the data disk fail, as on a multipath map without a path.
    pub fn fail_disk(&mut self, node: NodeId, disk: usize) {
        self.disks[disk].paths[node.index()].errors = 1_000_000;
    }

    /// Unmaps the data disk for all nodes until this time; 0 ends it.
    pub fn unmap_disk(&mut self, disk: usize, until: Micros) {
        self.disks[disk].unmapped_until = until;
    }

    /// Makes the node's heuristics fail.
    pub fn fail_heuristics(&mut self, node: NodeId) {
        self.set_score(node.index(), 0);
    }

    /// Makes the node's heuristics succeed again.
    pub fn restore_heuristics(&mut self, node: NodeId) {
        self.set_score(node.index(), 1);
    }

    /// A clone of the node writes to the slot that they share.
    pub fn clone_writes(&mut self, node: NodeId) {
        let mut slot = self.slot_on_disk(node).expect("the node has written its slot");
        slot.nonce = Nonce(slot.nonce.0 ^ 1);
        // Written to the copy that the node's own next write does not overwrite.
        slot.sequence += 2;
        let (offset, bytes) = self.qdisk.encode_slot(&slot);
        let sectors = bytes.len() / SECTOR_BYTES;
        self.qdisk.write(node.index(), offset, &bytes, 0..sectors);
        self.checker.second_writer(self.machines[node.index()].incarnation_id());
    }

    /// The trace so far, if one was requested.
    pub fn story(&self) -> &[String] {
        &self.log
    }

    /// Runs until the condition holds. Returns false if it does not within `limit`, or if an invariant is violated.
    pub fn run_until(&mut self, limit: Micros, condition: impl Fn(&World) -> bool) -> bool {
        self.run_in_steps(MS, limit, condition)
    }

    /// Like `run_until`, but checks often enough to stop between two actions.
    pub fn run_until_exactly(&mut self, limit: Micros, condition: impl Fn(&World) -> bool) -> bool {
        self.run_in_steps(MS / 20, limit, condition)
    }

    pub(super) fn run_in_steps(&mut self, step: Micros, limit: Micros, condition: impl Fn(&World) -> bool) -> bool {
        let end = self.now + limit;
        let mut tested_after = None;
        while self.checker.violation.is_none() && self.now < end {
            // Most steps have no event, and a condition costs more than an event does.
            let changed = tested_after.replace(self.counters.events) != Some(self.counters.events);
            if changed && condition(self) {
                return true;
            }
            self.run_to((self.now + step).min(end));
        }
        self.checker.violation.is_none() && condition(self)
    }

    /// The status of the node; `None` while it is off.
    pub fn status_of(&self, node: NodeId) -> Option<Status> {
        self.status(node.index())
    }

    /// The committed view that a node knows, and its phase.
    pub fn view_of(&self, node: NodeId) -> Option<(View, Phase)> {
        self.status(node.index())?.view
    }

    /// Whether the gate is open in the node's current incarnation.
    pub fn gate_open(&self, node: NodeId) -> bool {
        self.machines[node.index()].gate_open
    }

    /// The keys on a data disk.
    pub fn keys(&self, disk: usize) -> Vec<PrKey> {
        self.disks[disk].target.keys().collect()
    }

    /// The key that holds the reservation of a data disk.
    pub fn holder(&self, disk: usize) -> Option<PrKey> {
        self.disks[disk].target.held().map(|held| held.key)
    }

    /// The key of the node's current incarnation.
    pub fn key_of(&self, node: NodeId) -> PrKey {
        PrKey::new(super::CLUSTER, node, self.machines[node.index()].incarnation)
    }

    /// Whether exactly these members share a active view, and all their gates are open.
    pub fn all_in(&self, members: NodeSet) -> bool {
        let mut first = None;
        members.iter().all(|node| self.gate_open(node))
            && members.iter().all(|node| {
                let Some((view, Phase::Active)) = self.view_of(node) else { return false };
                let same = *first.get_or_insert(view.id) == view.id;
                same && view.members == members
            })
    }

    /// Removes the key of a node from a data disk, as an outside initiator would.
    pub fn remove_key(&mut self, node: NodeId, disk: usize) {
        self.unregister(disk, self.disks[disk].nexuses[node.index()]);
    }

    /// Registers a machine of another cluster on a data disk, or removes it.
    pub fn set_foreign_initiator(&mut self, disk: usize, there: bool) {
        self.foreign_key(disk, there);
    }

    /// Registers the node's own path to a data disk again, with the key of another cluster.
    pub fn register_foreign_key(&mut self, node: NodeId, disk: usize) {
        self.register_over(node.index(), disk);
    }

    /// Registers a key of this node with a made-up incarnation.
    pub fn forge_key(&mut self, node: NodeId, incarnation: u32, disk: usize) {
        self.register_outside_key(disk, PrKey::new(CLUSTER, node, Incarnation(incarnation)));
    }

    /// Registers a key of a later incarnation of this node, which the current one does not know.
    pub fn outlive(&mut self, node: NodeId, disk: usize) {
        let (_, who) = self.machines[node.index()].incarnation_id();
        let later = Incarnation(who.0 + 10);
        self.checker.started((node, later), u32::MAX);
        self.register_outside_key(disk, PrKey::new(CLUSTER, node, later));
    }

    /// An outside initiator registers and takes the reservation of a data disk. It stays until all faults are healed.
    pub fn reserve_from_outside_initiator(&mut self, disk: usize, kind: u8) {
        self.reserve_from_outside(disk, kind);
    }

    /// Another program on the machine takes its unit attentions.
    pub fn clear_attentions(&mut self, node: NodeId, disk: usize) {
        let _ = self.tool(disk, self.nexus_of(node.index(), disk), PrCommand::TestUnitReady);
    }

    /// The keys and the reservation of a data disk, for `restore_target`.
    pub fn target_state(&self, disk: usize) -> Unit {
        self.disks[disk].target.clone()
    }

    /// Why the former members are gone, according to this node.
    pub fn departure_reasons(&self, node: NodeId) -> Vec<quorate::cluster::requests::DepartureReason> {
        self.machines[node.index()].node.iter().flat_map(|core| core.departures()).map(|gone| gone.reason).collect()
    }

    /// Puts one data disk on LIO, beside those on the SCSI target that the options name. Call it before the first boot.
    pub fn put_on_lio(&mut self, disk: usize) {
        let DataDisk { target, nexuses, .. } = &mut self.disks[disk];
        *target = Unit::new(Make { personality: Personality::Lio, ..target.make() }, nexuses.iter().copied());
    }

    /// Power-cycles the target of a data disk.
    pub fn reset_target(&mut self, disk: usize) {
        self.power_cycle(disk);
    }

    pub(super) fn stopped_by_hook(&mut self, node: usize, action: &Action) -> bool {
        self.take_hook(node, |watch| matches!(watch, Watch::Pause(matches) if matches(action)))
    }

    pub(super) fn holds_command(&self, node: usize, command: &PrCommand) -> bool {
        self.hooks
            .iter()
            .any(|hook| hook.node == node && matches!(&hook.what, Watch::Hold(matches) if matches(command)))
    }

    pub(super) fn loses_frame(&self, node: usize, message: &Message) -> bool {
        self.hooks
            .iter()
            .any(|hook| hook.node == node && matches!(hook.what, Watch::LoseFrames(matches) if matches(message)))
    }

    pub(super) fn loses_answer(&mut self, node: usize, command: &PrCommand) -> bool {
        self.take_hook(node, |watch| matches!(watch, Watch::LoseAnswer(matches) if matches(command)))
    }

    pub(super) fn holds_answer(&mut self, node: usize, command: &PrCommand) -> bool {
        self.take_hook(node, |watch| matches!(watch, Watch::HoldAnswer(matches) if matches(command)))
    }

    /// Removes the node's first trigger of this kind, which fires only once.
    fn take_hook(&mut self, node: usize, is_this: impl Fn(&Watch) -> bool) -> bool {
        let position = self.hooks.iter().position(|hook| hook.node == node && is_this(&hook.what));
        position.map(|position| self.hooks.remove(position)).is_some()
    }

    pub(super) fn holds_slot_writes(&self, node: usize) -> bool {
        self.hooks.iter().any(|hook| hook.node == node && matches!(hook.what, Watch::HoldSlots))
    }
}

//! I3, I5 and I6: keys on the data disks, the proof before an activation, and the opening of the gate.

use quorate::base::{Incarnation, NodeId, NodeSet, PrKey, View, ViewId};
use quorate::disk::{NodeFlags, Slot, SlotRead};
use quorate::scsi::{Held, TYPE_WERO};

use super::{Checker, IncarnationId, Known};
use crate::queue::Micros;

/// The registration of one incarnation on one disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RegisterState {
    /// REGISTER commands sent that may have been executed.
    pub sent: u32,
    /// A REGISTER is in flight.
    pub in_flight: bool,
    /// A REGISTER returned with an unknown result.
    pub unknown: bool,
    /// A REGISTER returned GOOD.
    pub done: bool,
    /// A PREEMPT removed the key.
    pub preempted: bool,
    /// The key was gone, and came back with an earlier state of the target.
    pub came_back: bool,
    /// Since then its owner has neither read the key nor registered.
    pub came_back_unseen: bool,
    /// The node has read the keys since and can tell that it was fenced.
    pub seen_fenced: bool,
    /// The PREEMPT came from an initiator outside the cluster.
    pub from_outside: bool,
    /// When READ KEYS began returning an empty list to this incarnation: the target lost its registrations.
    pub empty_since: Option<Micros>,
    /// How often the target has lost its registrations in this incarnation. The node may register once more for each
    /// loss.
    pub lost: u32,
}

impl Checker {
    fn owner(&self, key: PrKey) -> Option<IncarnationId> {
        key.owner(self.settings.cluster)
    }

    fn register_state(&mut self, who: IncarnationId, disk: u8) -> &mut RegisterState {
        self.incarnations.entry(who).or_default().registers.entry(disk).or_default()
    }

    /// A disk is added on this node. It may register once, whatever it did when the disk was configured before.
    pub fn disk_added(&mut self, who: IncarnationId, disk: u8) {
        let state = self.register_state(who, disk);
        (state.lost, state.preempted, state.from_outside) = (state.lost.max(state.sent), false, false);
    }

    /// An incarnation sends a REGISTER.
    pub fn register_sent(&mut self, now: Micros, who: IncarnationId, disk: u8, key: PrKey) {
        if self.owner(key) != Some(who) {
            self.fail("I5", now, format!("node {} registers the key {key}, which is not its own", who.0));
        }
        if self.incarnations.get(&who).is_some_and(|entry| entry.reused) {
            self.fail(
                "I5",
                now,
                format!("node {} registers as {}, an incarnation that an earlier boot used", who.0, who.1),
            );
        }
        let state = self.register_state(who, disk);
        let before = *state;
        state.sent += 1;
        state.in_flight = true;
        if before.sent > before.lost || before.in_flight || before.unknown {
            self.fail("I5", now, format!("node {} sends a second REGISTER to disk {disk}: {before:?}", who.0));
        }
        let member = self.views.values().any(|known| known.view.has_member(who.0, who.1) && known.committed.is_some());
        if !member && !self.may_register_early(now, who, disk) {
            self.fail("I5", now, format!("node {} registers without being a member of a committed view", who.0));
        }
    }

    /// With the qdisk on the LUN of this disk, a node whose write was refused by a reservation may register before
    /// a view admits it, unless it has recently seen a quorate node.
    fn may_register_early(&self, now: Micros, who: IncarnationId, disk: u8) -> bool {
        // `io_timeout_ms` runs by the node's clock, which may jump, so only 60 % of it are required here.
        let quiet = u64::from(self.settings.timing.io_timeout_ms) * 600;
        let Some(entry) = self.incarnations.get(&who) else { return false };
        let alone = entry.quorate_shown.is_none_or(|shown| now - shown > quiet);
        self.settings.shares_lun && disk == 0 && entry.write_refused && alone
    }

    /// A reservation refused a write of this incarnation to the qdisk: its slot, or a repair.
    pub fn write_refused(&mut self, who: IncarnationId) {
        self.incarnations.entry(who).or_default().write_refused = true;
    }

    /// An incarnation receives the contents of the qdisk.
    pub fn slots_shown(&mut self, now: Micros, who: IncarnationId, slots: &[SlotRead]) {
        // A repair can bring back a version that the reader had missed, long after its owner has booted again.
        let is_latest = |slot: &Slot| !self.incarnations.keys().any(|it| it.0 == slot.node && it.1 > slot.incarnation);
        let latest: NodeSet =
            slots.iter().filter_map(SlotRead::valid).filter(|it| is_latest(it)).map(|it| it.node).collect();
        let entry = self.incarnations.entry(who).or_default();
        entry.slots_shown.resize(slots.len(), None);
        for (index, read) in slots.iter().enumerate().filter(|(index, _)| *index != who.0.index()) {
            let before = &mut entry.slots_shown[index];
            match read {
                SlotRead::Empty => *before = None,
                SlotRead::Unreadable => {}
                SlotRead::Valid(slot) => {
                    // Neither a stale read nor the return of the newest version is a sign of its owner's life.
                    let changed = before.is_some_and(|before| before < (slot.incarnation, slot.sequence));
                    *before = Some((slot.incarnation, slot.sequence)).max(*before);
                    if changed && latest.contains(slot.node) && slot.flags.contains(NodeFlags::QUORATE) {
                        entry.quorate_shown = Some(now);
                    }
                }
            }
        }
    }

    /// An incarnation receives a heartbeat.
    pub fn heartbeat_shown(&mut self, now: Micros, who: IncarnationId, flags: NodeFlags) {
        if flags.contains(NodeFlags::QUORATE) {
            self.incarnations.entry(who).or_default().quorate_shown = Some(now);
        }
    }

    /// A REGISTER returned to its sender: executed, not executed, or with an unknown result.
    pub fn register_returned(&mut self, who: IncarnationId, disk: u8, done: bool, unknown: bool) {
        let state = self.register_state(who, disk);
        state.in_flight = false;
        state.done |= done;
        state.unknown |= unknown;
        if !done && !unknown {
            state.sent -= 1;
        }
    }

    /// The answer to a REGISTER came during a pause, and is unread. For its node the command is still in flight
    /// (docs/reference/limits.md).
    pub fn answer_is_unread(&mut self, who: IncarnationId, disk: u8) {
        self.register_state(who, disk).in_flight = true;
    }

    /// An incarnation removes its own registration.
    pub fn unregister_sent(&mut self, who: IncarnationId, disk: u8) {
        self.register_state(who, disk).in_flight = true;
    }

    /// The removal returned. If it was executed, the node may register once more.
    pub fn unregister_returned(&mut self, who: IncarnationId, disk: u8, done: bool, unknown: bool) {
        let state = self.register_state(who, disk);
        state.in_flight = false;
        state.unknown |= unknown;
        if done {
            (state.sent, state.done) = (state.sent.saturating_sub(1), false);
        }
    }

    /// The target executed a REGISTER. Returns whether the key counts as one that came back: an earlier state of the
    /// target has shown it while this ordered REGISTER was on its way, so the fence took that for its arrival.
    pub fn register_landed(&mut self, now: Micros, disk: u8, key: PrKey) -> bool {
        let Some(who) = self.owner(key) else { return false };
        let (ordered, is_active) = (self.was_ordered(who, disk), self.fenced_disks().contains(disk.into()));
        let state = self.register_state(who, disk);
        if std::mem::take(&mut state.came_back_unseen) && state.preempted && ordered {
            state.preempted = false;
            return true;
        }
        // A disk that is not active guards nothing yet. It must not become active before such a key has gone.
        if !is_active {
            state.preempted = false;
        } else if state.preempted {
            self.fail("I5", now, format!("key {key} is back on disk {disk} after it was preempted"));
        }
        false
    }

    /// Whether some view orders this incarnation to register again on this disk.
    fn was_ordered(&self, who: IncarnationId, disk: u8) -> bool {
        self.views.values().any(|known| {
            let view = &known.view;
            view.reregister.contains(who.0) && view.has_member(who.0, who.1) && view.cleared_disks.contains(disk.into())
        })
    }

    /// A target lost all its registrations, or an outside initiator cleared them and left none of its own. The nodes
    /// cannot tell such a PREEMPT from a loss.
    pub fn registrations_lost(&mut self, disk: u8) {
        for who in self.incarnations.values_mut() {
            let state = who.registers.entry(disk).or_default();
            state.lost += 1;
            state.preempted &= !state.from_outside;
            state.from_outside = false;
        }
    }

    /// No path can vouch for the only key on the disk, so its owner sees a target that has lost its registrations.
    pub fn only_key_hidden(&mut self, who: IncarnationId, disk: u8) {
        let state = self.register_state(who, disk);
        state.lost = state.lost.max(state.sent);
    }

    /// A target has gone back from the keys `before` to the keys `now`. No node can tell that its own key had been
    /// preempted, or that a missing one was not.
    pub fn target_went_back(&mut self, disk: u8, before: &[PrKey], now: &[PrKey]) {
        if now.is_empty() {
            return self.registrations_lost(disk);
        }
        for key in before.iter().filter(|key| !now.contains(key)) {
            self.preempted_from_outside(disk, *key);
        }
        for key in now {
            let Some(owner) = self.owner(*key) else { continue };
            let state = self.register_state(owner, disk);
            let came_back = state.preempted || !before.contains(key);
            state.came_back |= came_back;
            state.came_back_unseen |= came_back;
            (state.preempted, state.from_outside) = (false, false);
        }
    }

    /// A committed view orders its members to register again. A member whose key was preempted by an outside initiator
    /// cannot tell that from the loss.
    pub(super) fn ordered_again(&mut self, view: &View) {
        for node in view.reregister.intersection(view.members).iter() {
            for disk in view.cleared_disks.iter().map(|disk| disk as u8) {
                let state = self.register_state((node, view.incarnations.of(node)), disk);
                if state.from_outside {
                    (state.preempted, state.from_outside) = (false, false);
                    state.lost += 1;
                }
            }
        }
    }

    /// An outside initiator preempted a key. While any key remains on the disk, the owner must not register again.
    pub fn preempted_from_outside(&mut self, disk: u8, key: PrKey) {
        if let Some(owner) = self.owner(key) {
            let state = self.register_state(owner, disk);
            state.from_outside |= !state.preempted;
            state.preempted = true;
        }
    }

    /// A PREEMPT of a node removed a key. The issuer's committed view must evict the owner, and the owner must not be
    /// a member of a newer active view.
    pub fn preempted(&mut self, now: Micros, issuer: IncarnationId, disk: u8, key: PrKey) {
        let Some(owner) = self.owner(key) else {
            return self.fail("C3", now, format!("node {} preempted the foreign key {key} on disk {disk}", issuer.0));
        };
        self.register_state(owner, disk).preempted = true;
        let by = self.views.values().rfind(|known| {
            known.committed.is_some()
                && known.view.id.term.node == Some(issuer.0)
                && known.view.id.term.incarnation == issuer.1
                && known.view.evicts_key(owner.0, owner.1)
        });
        let by = by.map(|known| known.view.id);
        let by = by.and_then(|id| self.views.get_mut(&id)).map(|known| {
            known.fenced = now;
            known.clone()
        });
        // Any member of an active view may remove a key that this view evicts.
        let fenced =
            |known: &Known| known.view.has_member(issuer.0, issuer.1) && known.view.evicts_key(owner.0, owner.1);
        let by = by.or_else(|| self.active().filter(|known| fenced(known)).last().cloned());
        let Some(by) = by else {
            let text = format!(
                "node {} preempted {key} on disk {disk}, whose owner no committed view of the issuer evicts",
                issuer.0
            );
            return self.fail("C3", now, text);
        };
        let newer = self.active().find(|known| known.is_after(&by) && known.view.has_member(owner.0, owner.1));
        if let Some(newer) = newer {
            let text = format!(
                "node {} under view {} preempted {key} on disk {disk}, the key of a member of the newer active view {}",
                issuer.0, by.view.id, newer.view.id
            );
            self.fail("I2", now, text);
        }
    }

    /// An incarnation reads the keys of a disk. If its own key was preempted, and the disk is active for it, it must
    /// reset.
    pub fn keys_shown(&mut self, now: Micros, who: IncarnationId, disk: u8, is_active: bool, keys: &[PrKey]) {
        let own = PrKey::new(self.settings.cluster, who.0, who.1);
        // A member that was ordered to register again expects its key to be missing.
        let ordered = self.was_ordered(who, disk);
        self.proofs.entry((who, disk)).or_default().listed = (now, keys.to_vec());
        let state = self.register_state(who, disk);
        state.came_back_unseen &= !keys.contains(&own);
        state.empty_since = if keys.is_empty() { state.empty_since.or(Some(now)) } else { None };
        let is_gone = !keys.is_empty() && !keys.contains(&own);
        state.seen_fenced |= is_active && state.done && state.preempted && !ordered && is_gone;
    }

    /// An incarnation continues after the events shown to it so far.
    pub fn continues(&mut self, now: Micros, who: IncarnationId) {
        let Some(entry) = self.incarnations.get(&who) else { return };
        if entry.registers.values().any(|state| state.seen_fenced) {
            self.fail("I5", now, format!("node {} has seen that its key was preempted, and continues", who.0));
        } else if entry.abandoned {
            self.fail("LOCKS", now, format!("node {} continues with a dirty journal that nobody replays", who.0));
        }
    }

    /// A node read the keys of a disk.
    pub fn keys_read(&mut self, now: Micros, who: IncarnationId, disk: u8, keys: Vec<PrKey>) {
        self.proofs.entry((who, disk)).or_default().keys = Some((now, keys));
    }

    /// A node read the reservation of a disk.
    pub fn reservation_read(&mut self, now: Micros, who: IncarnationId, disk: u8, held: Option<Held>) {
        self.proofs.entry((who, disk)).or_default().held = Some((now, held));
    }

    /// I3, judged by what the coordinator itself last read.
    pub(super) fn check_proof(&mut self, now: Micros, coordinator: IncarnationId, view: &View) {
        for disk in self.disks_of(view).iter().map(|disk| disk as u8) {
            if let Err(text) = self.proof_of(coordinator, view, disk) {
                self.fail("I3", now, format!("view {} is active, but on disk {disk} {text}", view.id));
            }
        }
    }

    fn proof_of(&self, coordinator: IncarnationId, view: &View, disk: u8) -> Result<(), String> {
        let proof = self.proofs.get(&(coordinator, disk)).ok_or("neither keys nor reservation were read")?;
        let (keys_at, keys) = proof.keys.as_ref().ok_or("no keys were read")?;
        let (held_at, held) = proof.held.as_ref().ok_or("no reservation was read")?;
        let committed = self.views[&view.id].committed.unwrap_or(0);
        if *keys_at < committed || *held_at < committed {
            return Err("the proof is older than the view".to_string());
        }
        let members =
            |key: PrKey| self.owner(key).is_some_and(|(node, incarnation)| view.has_member(node, incarnation));
        // If every configured node is a member, a foreign key cannot be that of a victim's machine.
        let has_all = self.settings_of(view.config).nodes.union(view.victims).is_subset(view.members);
        let is_harmless = |key: PrKey| members(key) || (has_all && self.owner(key).is_none());
        if let Some(key) = keys.iter().find(|key| !is_harmless(**key)) {
            return Err(format!("key {key} was still registered"));
        }
        let expected = view.members.without(view.reregister).iter().map(|node| (node, view.incarnations.of(node)));
        for who in expected {
            // The member must have been registered when the keys were read: a superseded coordinator may announce its
            // activation long after its proof.
            let opened = self.incarnations.get(&who).and_then(|entry| entry.gate);
            let registered = who == coordinator || opened.is_some_and(|(at, _)| at <= *keys_at);
            // With all nodes present the ports do not matter, and READ KEYS is a proof without a later READ FULL
            // STATUS.
            let key = PrKey::new(self.settings.cluster, who.0, who.1);
            let (listed_at, listed) = &proof.listed;
            let was_read = keys.contains(&key) || (has_all && *listed_at >= committed && listed.contains(&key));
            if registered && !was_read {
                return Err(format!("the key of member {} was missing", who.0));
            }
        }
        match held {
            Some(held) if held.kind == TYPE_WERO && members(held.key) => Ok(()),
            other => Err(format!("the reservation was {other:?}")),
        }
    }

    /// I6: the gate of a node opens.
    pub fn gate_opened(&mut self, now: Micros, who: IncarnationId, id: ViewId) {
        let disks = self.views.get(&id).map(|known| self.disks_of(&known.view)).unwrap_or_default();
        let entry = self.incarnations.entry(who).or_default();
        let again = entry.gate.is_some();
        let registered = disks.iter().all(|disk| entry.register(disk as u8).done);
        entry.gate = Some((now, id));
        let (node, incarnation): (NodeId, Incarnation) = who;
        let active = self.views.get(&id).is_some_and(|known| known.active.is_some());
        let member = self.views.get(&id).is_some_and(|known| known.view.has_member(node, incarnation));
        for (wrong, text) in [
            (again, "a second time"),
            (!registered, "without its key on every disk"),
            (!active, "under a view that is not active"),
            (!member, "under a view that it is not a member of"),
        ] {
            if wrong {
                self.fail("I6", now, format!("the gate of node {node} opens {text} (view {id})"));
            }
        }
    }
}

//! When the victims of a committed view are fenced (I3, I4).
//!
//! After a leadership check the coordinator removes the key of each evicted incarnation, and reads keys and reservation
//! as proof, on every data disk (`of_keys`). Then it waits for what a missing key does not stop (`late_writers`).
//!
//! A key does not name a machine. With sg_persist, somebody can register a node's path under a key of another cluster.
//! The node's own key is gone then, as if the node were fenced, but it can still write. So a foreign key blocks every
//! activation, unless READ FULL STATUS shows that it was there before the failure, on an initiator port that belongs to
//! no node, or unless all nodes are members.

use heapless::Vec;

use super::{aborts, configs, disk_changes, quorum, register};
use crate::base::limits::DATA_DISKS_MAX;
use crate::base::{DiskSet, Incarnation, NodeId, NodeSet, PrKey, View};
use crate::cluster::cx::Cx;
use crate::cluster::requests::RequestRefused;
use crate::cluster::state::State;
use crate::cluster::state::disks::DataDisk;
use crate::cluster::trace::DrainWait;
use crate::scsi::{Port, PrCommand, Registrant, TYPE_WERO};
use crate::wire::EvictionRequest;

/// State of the proof that only members have keys, for one disk or for all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proof {
    /// Complete.
    Done,
    /// The next command.
    Command(PrCommand),
    /// Waits for answers, for time to pass, for another node, or for the next view.
    Wait,
    /// This node's own key is not on this disk.
    KeyGone(u8),
}

/// The commands that the proof needs now, with the indices of their disks.
pub type Commands = Vec<(usize, PrCommand), DATA_DISKS_MAX>;

/// Why a victim may still write although its key is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Late {
    /// The aborts of their writes may still be running.
    Abort(NodeSet),
    /// A target may still have their writes queued.
    Drain(DrainWait),
    /// A REGISTER that a view has ordered them to send may still be on its way.
    Register(NodeSet),
}

/// The state of the proof, the disks on which it is complete, and the commands that the others get at the same time.
/// Rule R19.
pub fn of_keys(cx: &Cx, state: &State, view: &View) -> (Proof, DiskSet, Commands) {
    assert!(register::is_registered(state), "only a registered node can fence");
    let (mut all, mut fenced, mut commands) = (Proof::Done, DiskSet::EMPTY, Commands::new());
    let first = state.disks.iter().next().map_or(0, |disk| usize::from(disk.index()));
    for index in state.disks.iter().map(|disk| usize::from(disk.index())) {
        // If two coordinators fence each other, the first disk decides. A machine that has rebooted since is no rival.
        let is_decided = index == first || fenced.contains(first);
        match of_disk(cx, state, view, index) {
            Proof::Done => fenced.set(index, true),
            gone @ Proof::KeyGone(_) => return (gone, fenced, Commands::new()),
            Proof::Command(PrCommand::Preempt { victim, .. } | PrCommand::PreemptAbort { victim, .. })
                if !is_decided && !is_superseded(cx, view, victim) => {}
            Proof::Command(command) => commands.extend([(index, command)]),
            Proof::Wait => {}
        }
        all = if fenced.contains(index) { all } else { Proof::Wait };
    }
    (all, fenced, commands)
}

/// Does the view know a later incarnation of this key's owner?
fn is_superseded(cx: &Cx, view: &View, key: PrKey) -> bool {
    key.owner(cx.settings.cluster).is_some_and(|(node, incarnation)| incarnation < view.incarnations.of(node))
}

/// The next step of the proof for one data disk. It is done once the keys of all registered members are on the disk and
/// no others, and a member holds the reservation. Rules R15 and R17.
fn of_disk(cx: &Cx, state: &State, view: &View, index: usize) -> Proof {
    let (disk, cluster) = (&state.disks[index], cx.settings.cluster);
    let activation = state.proposer.activation().expect("only the coordinator proves");
    let command = Proof::Command;
    if !disk.was_read_after(activation.keys_after(index)) {
        return command(PrCommand::ReadKeys);
    }
    if !disk.lists(cx.own_key()) {
        // If the target has lost all keys, this node was not fenced. The next view orders the members to register
        // again.
        return if disk.keys_are_cleared() { Proof::Wait } else { Proof::KeyGone(disk.index()) };
    }
    if disk.foreign_key(cluster).is_some() {
        if disk.ports_are_old() {
            return command(PrCommand::ReadFullStatus);
        }
        if !foreign_keys_are_harmless(cx, state, view, disk) {
            return Proof::Wait;
        }
    }
    let is_no_member =
        |key: &PrKey| key.owner(cluster).is_some_and(|(node, incarnation)| !view.has_member(node, incarnation));
    // On LIO this node has to register again once its own earlier key is gone, which it cannot do as the holder.
    // Then come the keys of machines that have rebooted, which `of_keys` may remove before the first disk has decided.
    let of_rebooted = disk.keys().iter().copied().filter(|key| is_superseded(cx, view, *key));
    let first = if disk.is_lio() { disk.earlier_keys_of(cx.identity()).chain(of_rebooted).next() } else { None };
    if let Some(victim) = first.or(disk.keys().iter().copied().find(is_no_member)) {
        // A key that this view does not evict needs a new view first.
        let evicted = may_preempt(cx, state, view, victim);
        return if evicted { command(disk.preempt(cx.own_key(), victim)) } else { Proof::Wait };
    }
    if let Some(abort) = aborts::repeated(cx, state, view, disk) {
        return command(abort);
    }
    // A member whose key is missing is evicted by the next view.
    if !missing_keys(cx, state, view, disk).is_empty() {
        return Proof::Wait;
    }
    if disk.reservation_is_old() {
        return command(PrCommand::ReadReservation);
    }
    let is_ours = |key: PrKey| disk.lists(key) && key.owner(cluster).is_some();
    match disk.reservation() {
        None => command(PrCommand::Reserve { key: cx.own_key() }),
        Some(held) if held.kind == TYPE_WERO && is_ours(held.key) => Proof::Done,
        Some(_) => Proof::Wait,
    }
}

/// Does the view evict this key's incarnation, and does no member lose its access with the key?
fn may_preempt(cx: &Cx, state: &State, view: &View, key: PrKey) -> bool {
    let spared = register::members_beside_earlier_key(cx, state, view);
    let is_evicted = |(node, incarnation)| view.evicts_key(node, incarnation) && !spared.contains(node);
    key.owner(cx.settings.cluster).is_some_and(is_evicted)
}

/// Members whose key was missing from this disk's last READ KEYS although they had already registered or opened their
/// gate. Excludes members ordered to register again, since their keys will return. Rule R18.
pub fn missing_keys(cx: &Cx, state: &State, view: &View, disk: &DataDisk) -> NodeSet {
    if disk.keys_are_cleared() {
        return NodeSet::EMPTY;
    }
    let ordered = view.reregister.without(view.forgotten).union(NodeSet::of(cx.me()));
    let missing = |node: &NodeId| {
        let peer = state.peers.of(*node);
        let expected = peer.key_expected_after().is_some_and(|op| disk.was_read_after(op));
        peer.incarnation == view.incarnations.of(*node) && expected && !disk.lists(cx.key_in(view, *node))
    };
    view.members.without(ordered).iter().filter(missing).collect()
}

/// Is it certain that no victim of the view can write through a foreign key on this disk? Also true if all configured
/// nodes are members: every victim's machine has then rejoined.
fn foreign_keys_are_harmless(cx: &Cx, state: &State, view: &View, disk: &DataDisk) -> bool {
    let last_seen_ms = |node| state.peers.of(node).frame_ms;
    cx.settings.nodes.union(view.victims).is_subset(view.members)
        || disk.known_foreign().is_some_and(|known| predate(known, disk.ports(), view.victims, last_seen_ms))
}

/// Would a foreign key on this disk block the next fence, whichever node fails?
pub fn foreign_key_would_block(cx: &Cx, disk: &DataDisk) -> bool {
    let are_strangers = |known| predate(known, disk.ports(), NodeSet::EMPTY, |_| None);
    disk.foreign_key(cx.settings.cluster).is_some() && !disk.known_foreign().is_some_and(are_strangers)
}

/// Was each of these registrations there while every victim was still seen, on a port that belongs to no node?
fn predate(
    known: &[(Registrant, u64)],
    ports: &[Option<Port>],
    victims: NodeSet,
    last_seen_ms: impl Fn(NodeId) -> Option<u64>,
) -> bool {
    known.iter().all(|(one, since_ms)| {
        let was_seen_since = |node: NodeId| ports[node.index()].is_some() && last_seen_ms(node) > Some(*since_ms);
        !ports.contains(&Some(one.port)) && victims.iter().all(was_seen_since)
    })
}

/// The first reason why a victim of the view that this node leads may still write, apart from its key. Rule R20.
pub fn late_writers(cx: &Cx, state: &State, view: &View) -> Option<Late> {
    let unaborted = aborts::unaborted_victims(cx, state, view);
    if !unaborted.is_empty() {
        return Some(Late::Abort(unaborted));
    }
    if let Some(wait) = state.disks.drain_wait(cx) {
        return Some(Late::Drain(wait));
    }
    Some(awaited_registers(state, view)).filter(|nodes| !nodes.is_empty()).map(Late::Register)
}

/// The victims that were ordered to register again, and could still have that REGISTER in flight. A missing key does
/// not prove them fenced. A victim is fenced once its key was read on each of the affected disks and is gone again,
/// once it has rebooted or has left, or if an operator confirms that it is off.
fn awaited_registers(state: &State, view: &View) -> NodeSet {
    let affected = || state.disks.iter().filter(|disk| view.cleared_disks.contains(disk.index().into()));
    let pending = |node| affected().any(|disk| !disk.has_shown_ordered_key(node));
    // A node that leaves has no command in flight, but its key may have arrived just before.
    let has_left = |node| {
        let peer = state.peers.of(node);
        peer.incarnation == view.incarnations.of(node) && peer.left_op.is_some_and(|op| state.disks.were_read_after(op))
    };
    let ordered = view.victims.intersection(view.reregister).iter();
    ordered.filter(|node| pending(*node) && !aborts::has_ended(state, view, *node) && !has_left(*node)).collect()
}

/// May an operator confirm on this node that the machine of `node` is off? Returns the incarnation that this covers.
///
/// Any node accepts the confirmation for the owner of a lost slot on the quorum disk. For a victim only the coordinator
/// accepts it, and only where no disk can prove the fence: while a REGISTER that a view ordered, one to a new disk, or
/// an abort on NVMe, may still be in flight.
pub fn may_confirm_off(cx: &Cx, state: &State, node: NodeId) -> Result<EvictionRequest, RequestRefused> {
    if !cx.settings.nodes.contains(node) {
        return Err(RequestRefused::Unknown);
    }
    if state.qdisk.slot_is_unrecoverable(cx, node) {
        // The slot may be intact but signed with the key of the peer's configuration.
        let confirmed = EvictionRequest { node, incarnation: state.peers.of(node).known };
        return if configs::foreign(cx, state, node).is_some() { Err(RequestRefused::Runs) } else { Ok(confirmed) };
    }
    let Some(view) = quorum::led_view(state) else {
        let coordinator = state.member.coordinator().filter(|other| state.peers.is_alive(*other));
        return Err(RequestRefused::NotCoordinator(coordinator));
    };
    let incarnation = view.incarnations.of(node);
    let unprovable = view.victims.intersection(view.reregister).union(aborts::unprovable(state, view));
    let awaited = unprovable.contains(node);
    let holds_up_disks = disk_changes::unsettled(cx, state, view).without(view.members).contains(node);
    if !holds_up_disks && (state.member.is_active() || !awaited || incarnation == Incarnation::NONE) {
        return Err(RequestRefused::NotAwaited);
    }
    Ok(EvictionRequest { node, incarnation })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::fixture::id;

    #[test]
    fn each_condition_alone_makes_a_foreign_key_block_the_activation() {
        // The key was first seen at 100 ms on port 9. Columns: the victim's port, when it was last seen.
        let table = [
            (Some(2), Some(101), "harmless"),
            (Some(9), Some(101), "it is on the victim's port"),
            (None, Some(101), "the victim's port is unknown"),
            (Some(2), Some(100), "it appeared after the victim was last seen"),
            (Some(2), None, "the victim was never seen"),
        ];
        for (port, last_seen_ms, case) in table {
            let known = [(Registrant { key: PrKey(7), port: Port(9) }, 100)];
            let harmless = predate(&known, &[None, port.map(Port)], NodeSet::of(id(2)), |_| last_seen_ms);
            assert_eq!(harmless, case == "harmless", "{case}");
        }
    }

    #[test]
    fn foreign_keys_whose_ports_were_not_read_block_the_activation() {
        let (cx, view) = (Cx::of_test(2), View { victims: NodeSet::of(id(2)), ..View::of_test() });
        let state = State::new(&cx);
        assert!(!foreign_keys_are_harmless(&cx, &state, &view, &state.disks[0]));
    }
}

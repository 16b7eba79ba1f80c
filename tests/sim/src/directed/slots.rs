//! The node's own slot and the quorum disk as a whole: the rule "The own slot over reboots", and counterexamples B7 and
//! D4 in docs/internals/protocol/counterexamples.md.

use quorate::base::{Nonce, Term};
use quorate::disk::{Slot, SlotRead};

use super::*;
use crate::qdisk::Strange;
use crate::report::Mishap;

/// A cluster of these nodes, all of them members.
fn together(nodes: u8) -> World {
    let all: Vec<u8> = (1..=nodes).collect();
    let mut world = world(nodes, &all);
    reach(&mut world, "all are members", |world| world.all_in(set(&all)));
    world
}

fn resets(world: &World, why: &str) -> u64 {
    world.counters.self_fences.get(why).copied().unwrap_or(0)
}

fn no_resets(world: &World) {
    assert!(world.counters.self_fences.is_empty(), "a node was reset: {:?}", world.counters.self_fences);
}

/// An acceptor's slot write fails, but it promises anyway, and the next write tears what is left. After a reboot the
/// acceptor helps to form another view, together with the disk. The proposer's own slot then provides the durable
/// record.
pub(super) fn q1_promise_not_on_disk_may_be_lost() {
    let mut world = together(3);
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let others: Vec<NodeId> = (1..=3).map(node).filter(|id| *id != leader).collect();
    let (proposer, acceptor) = (others[0], others[1]);
    let new_term = move |term: Term| term.node == Some(proposer);
    world.pause_before(
        acceptor,
        move |action| matches!(action, Action::QdiskWrite { slot, .. } if new_term(slot.promised)),
    );
    world.power_off(leader);
    reach(&mut world, "the acceptor writes its promise", |world| world.is_paused(acceptor));
    world.fail_slot_writes(
        acceptor,
        &[Mishap::FailedButWritten, Mishap::Torn, Mishap::Torn, Mishap::Torn, Mishap::Torn],
    );
    world.resume(acceptor);
    reach(&mut world, "committed with a promise that is not on the disk", |world| {
        let forgotten = world.slot_on_disk(acceptor).is_some_and(|slot| !new_term(slot.promised));
        let committed = led_by(world, proposer).is_some_and(|view| new_term(view.id.term));
        committed && forgotten && world.counters.mishaps[Mishap::Torn as usize] > 0
    });
    let committed = led_by(&world, proposer).unwrap();
    world.power_off(acceptor);
    world.fail_slot_writes(acceptor, &[]);
    world.pause(proposer, false);
    world.cut(&[proposer], &[acceptor], true);
    world.power_on(acceptor, 0);
    reach(&mut world, "the acceptor is the coordinator, with the disk's votes", |world| {
        led_by(world, acceptor).is_some_and(|view| view.coordinator() == Some(acceptor) && view.holds_qdisk)
    });
    let next = led_by(&world, acceptor).unwrap();
    assert!(next.id.term > committed.id.term, "the proposer's ballot on the disk was ignored");
    assert!(
        next.id.sequence > committed.id.sequence && next.victims.contains(proposer),
        "the new view is not based on the proposer's"
    );
    world.resume(proposer);
    world.run_to(world.now() + 3 * S);
    holds(&world);
    check_recovery(world);
}

/// B7: while a slot write is overdue, no other command is sent to the disk, and no node resets because of it. Once
/// executed, the late write is the newest copy, and the next write must not overwrite it.
///
/// F6: A slot write that is late but good must not be repeated over its own copy, which holds the newest ballot.
pub(super) fn q2_no_command_while_slot_write_is_overdue() {
    let mut world = together(3);
    let late = node(2);
    world.hold_slot_writes(late);
    reach(&mut world, "overdue", |world| {
        world.status_of(late).and_then(|status| status.qdisk).is_some_and(|qdisk| qdisk.hung)
    });
    let before = world.slot_on_disk(late).unwrap();
    // Two commands of one node in flight would violate the core's contract, which the simulator checks.
    world.run_to(world.now() + 20 * S);
    assert_eq!(world.slot_on_disk(late).unwrap().sequence, before.sequence, "another write overtook the late one");
    no_resets(&world);
    world.release_held(late);
    reach(&mut world, "the late write was executed", |world| {
        world.slot_on_disk(late).unwrap().sequence == before.sequence + 1
    });
    // Tear only one write, because a second torn write may happen to complete the first.
    world.fail_slot_writes(late, &[Mishap::Torn]);
    reach(&mut world, "the next write is torn", |world| world.counters.mishaps[Mishap::Torn as usize] == 1);
    assert_eq!(world.slot_on_disk(late).map(|slot| slot.sequence), Some(before.sequence + 1), "the late write is lost");
    no_resets(&world);
    check_recovery(world);
}

/// B7: a torn write destroys only its own copy, however often it is repeated, and a new incarnation finds the ballot in
/// the other copy.
pub(super) fn q3_torn_slot_writes_spare_valid_copy() {
    let mut world = together(2);
    let torn = node(2);
    let before = world.slot_on_disk(torn).unwrap();
    world.fail_slot_writes(torn, &[Mishap::Torn; 8]);
    reach(&mut world, "torn three times", |world| world.counters.mishaps[Mishap::Torn as usize] == 3);
    let left = world.slot_on_disk(torn).expect("one copy is valid");
    assert!(left.sequence >= before.sequence && left.promised >= before.promised);
    world.power_off(torn);
    world.fail_slot_writes(torn, &[]);
    world.power_on(torn, 0);
    reach(&mut world, "the new incarnation has written its slot", |world| {
        world.slot_on_disk(torn).is_some_and(|slot| slot.incarnation > left.incarnation)
    });
    let after = world.slot_on_disk(torn).unwrap();
    assert!(after.sequence > left.sequence && after.promised >= left.promised);
    check_recovery(world);
}

/// A slot without a valid copy may have held a promise. Its owner must not write it before a view that was committed
/// without the disk has admitted the owner.
pub(super) fn q4_unreadable_own_slot_waits_for_view_without_disk() {
    let mut world = together(3);
    let blind = node(3);
    // Any node that remembers the slot would repair it.
    (1..=3).for_each(|id| world.power_off(node(id)));
    world.rot_slot(blind);
    (1..=3).for_each(|id| world.power_on(node(id), 0));
    reach(&mut world, "the slot is valid again", |world| matches!(world.slot_read(blind), SlotRead::Valid(_)));
    let view = led_by(&world, blind).expect("the slot was written before the node was a member");
    assert!(view.members.contains(blind) && !view.holds_qdisk, "{view:?}");
    check_recovery(world);
}

/// F56: a node is about to repair the slot of an absent one, which starts at that moment. The repair can replace the
/// owner's first writes, so that a promise reaches the disk and then vanishes. So the owner does not rely on anything
/// it writes meanwhile.
pub(super) fn f56_owner_waits_while_others_repair_its_slot() {
    let mut world = together(2);
    let (other, owner) = (node(1), node(2));
    // Make sure that the owner does not lose power in the middle of a write.
    world.run_to(world.now() + 100 * MS);
    world.power_off(owner);
    reach(&mut world, "the other continues", |world| world.all_in(set(&[1])));
    world.rot_newest_copy(owner);
    world.pause_before(other, |action| matches!(action, Action::QdiskRepair { .. }));
    reach(&mut world, "about to repair the slot", |world| world.is_paused(other));
    let left = world.slot_on_disk(owner).unwrap();
    world.power_on(owner, 0);
    reach(&mut world, "the owner has written its slot", |world| {
        world.slot_on_disk(owner).is_some_and(|slot| slot.incarnation > left.incarnation)
    });
    world.run_to(world.now() + S);
    assert!(
        !world.status_of(owner).unwrap().qdisk.unwrap().usable,
        "the owner relies on a slot that is being repaired"
    );
    world.resume(other);
    check_recovery(world);
}

/// A second machine with this node's identity, or a machine restored from a snapshot, shows in the node's own slot. The
/// node must reset.
pub(super) fn q5_second_writer_of_own_slot_is_a_clone() {
    for snapshot in [false, true] {
        let mut world = together(2);
        let clone = node(2);
        let mut slot = world.slot_on_disk(clone).unwrap();
        slot.sequence += 20;
        if !snapshot {
            slot.nonce = Nonce(slot.nonce.0 ^ 1);
        }
        world.write_as_clone(&slot);
        reach(&mut world, "the other writer is detected", |world| resets(world, "clone") == 1);
        holds(&world);
        check_recovery(world);
    }
}

/// The disk is overwritten under a running cluster with all its nodes. No node resets, no node writes to what may be
/// foreign data, and the view continues.
pub(super) fn q6_wiped_disk_resets_no_node_and_is_not_written() {
    let mut world = together(3);
    world.lose_qdisk();
    // Commands in flight at that moment are still executed.
    world.run_to(world.now() + 2 * S);
    let bytes = world.qdisk_bytes();
    world.run_to(world.now() + 10 * S);
    assert!(world.qdisk_bytes() == bytes, "a node wrote to a foreign disk");
    assert!((1..=3).all(|id| {
        world
            .status_of(node(id))
            .is_some_and(|status| status.qdisk.is_some_and(|qdisk| qdisk.fault.is_some() && !qdisk.usable))
    }));
    assert!((1..=3).all(|id| world.gate_open(node(id))));
    no_resets(&world);
    holds(&world);
    check_recovery(world);
}

/// D4: a reformatted disk is a different disk. A node that does not recognise it must not count its votes until all
/// nodes are present and a view adopts it.
pub(super) fn q7_new_disk_counts_once_adopted() {
    let mut world = together(2);
    world.power_off(node(2));
    reach(&mut world, "node 1 continues with the disk", |world| world.all_in(set(&[1])));
    world.new_qdisk(77);
    world.run_to(world.now() + 5 * S);
    let counted = |world: &World| world.status_of(node(1)).is_some_and(|status| status.qdisk_votes.is_some());
    assert!(!counted(&world) && world.is_on(node(1)), "node 1 counts a disk that was not adopted");
    world.power_off(node(1));
    world.power_on(node(1), 0);
    world.run_to(world.now() + 20 * S);
    assert!(!counted(&world) && !world.gate_open(node(1)), "a new incarnation counts a disk that it cannot know");
    world.power_on(node(2), 0);
    reach(&mut world, "both are members, and the disk is adopted", |world| {
        world.all_in(set(&[1, 2])) && led_by(world, node(1)).is_some_and(|view| view.qdisk_uuid == 77)
    });
    world.power_off(node(2));
    reach(&mut world, "the disk counts from then on", |world| world.all_in(set(&[1])) && counted(world));
    holds(&world);
    check_recovery(world);
}

/// Between a write and the following read, a path is redirected to another disk of the cluster, which holds the slot of
/// an earlier incarnation. The node continues from that slot. When the path is restored, the node must recognise its
/// own earlier writes.
///
/// F7: A path that leads to another disk and back takes the slot's sequence back. The node must not take its own writes
/// for a clone's.
pub(super) fn q9_redirected_path_is_no_clone() {
    let mut world = together(2);
    let misled = node(2);
    world.power_off(misled);
    reach(&mut world, "the other node continues", |world| world.all_in(set(&[1])));
    world.make_other_qdisk(Strange::OtherUuidOldSlots, 79);
    world.power_on(misled, 0);
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    world.run_to(world.now() + 10 * S);
    world.pause_before(misled, |action| matches!(action, Action::QdiskRead { .. }));
    reach(&mut world, "paused between write and read", |world| world.is_paused(misled));
    world.redirect_qdisk(misled, true);
    world.resume(misled);
    world.run_to(world.now() + 3 * S);
    world.redirect_qdisk(misled, false);
    world.run_to(world.now() + 5 * S);
    no_resets(&world);
    holds(&world);
    check_recovery(world);
}

/// F23: a machine is restored from a snapshot, and its reads fail while its writes succeed. It must read its slot
/// between two writes, or the second would overwrite the other copy, the last evidence of its later incarnation.
pub(super) fn f23_own_slot_is_read_between_writes() {
    let trace = std::env::var_os("SIM_TRACE").is_some();
    let mut world = World::new(Options { trace, faults_for: 1_000 * S, ..Options::calm(2, true) });
    let (other, rewound) = (node(1), node(2));
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    world.restore_later(rewound, world.now() + 8 * S);
    // Without a peer, no echo reveals the restore.
    world.power_off(other);
    reach(&mut world, "restored", |world| world.counters.restores == 1);
    world.fail_reads(rewound, 2);
    world.run_to(world.now() + 4 * S);
    holds(&world);
    assert_eq!(resets(&world, "clone"), 1, "the restored machine did not reset");
    check_recovery(world);
}

/// A coordinator evicts one node, is restored from a snapshot, and proposes to evict another in a view of the same
/// name. When it learns that the first view is active, its slot must not say so of the second.
pub(super) fn i4_restored_coordinator_does_not_activate_a_namesake() {
    let mut reached = 0;
    for delay_ms in (0..500).step_by(50) {
        let (mut world, leader, others) = all_in(Options { faults_for: 1_000 * S, ..Options::calm(4, true) });
        world.run_to(world.now() + delay_ms * MS);
        let before = world.slot_on_disk(leader).unwrap();
        world.restore_later(leader, world.now() + 300 * MS);
        world.request_eviction(leader, others[0]);
        reach(&mut world, "restored", |world| world.counters.restores == 1);
        let (real, _) = world.view_of(others[2]).unwrap();
        // Neither its slot nor an echo reveals the restore.
        world.write_as_clone(&Slot { sequence: before.sequence - 1, ..before });
        world.write_as_clone(&before);
        others.iter().for_each(|id| world.lose_frames(*id, |message| matches!(message, Message::Heartbeat(_))));
        world.pause_before(leader, move |action| match action {
            Action::QdiskWrite { slot, .. } => {
                slot.phase >= Phase::Committed && slot.accepted.is_some_and(|held| held.view.is_namesake_of(&real))
            }
            _ => false,
        });
        world.request_eviction(leader, others[1]);
        let has_learned = |world: &World| world.view_of(leader).is_some_and(|(view, _)| view == real);
        reached += u32::from(world.run_until(2 * S, has_learned));
        assert!(!world.run_until(S, |world| world.is_paused(leader)), "its slot calls the wrong view committed");
    }
    assert!(reached > 0, "not reached: news of the first view");
}

/// F24: a machine without a clock dies before its incarnation is on its slot, and the next boot chooses the same
/// number. If a peer had heard of the first one, it would mistake the second for another machine.
pub(super) fn f24_incarnation_without_clock_is_written_first() {
    let trace = std::env::var_os("SIM_TRACE").is_some();
    let mut world = World::new(Options { trace, no_wall_clock: true, ..Options::calm(3, true) });
    let newcomer = node(3);
    world.keep_off(newcomer);
    reach(&mut world, "two nodes are members", |world| world.all_in(set(&[1, 2])));
    world.hold_slot_writes(newcomer);
    world.hold(newcomer, register);
    world.power_on(newcomer, 0);
    world.run_to(world.now() + 3 * S);
    world.power_off(newcomer);
    // The peers' knowledge would help the second incarnation, but arrives too late.
    world.cut(&[newcomer], &[node(1), node(2)], true);
    let boots = world.counters.boots;
    world.power_on(newcomer, 0);
    reach(&mut world, "the node boots", |world| world.counters.boots > boots);
    world.release_held(newcomer);
    world.run_to(world.now() + S);
    world.cut(&[newcomer], &[node(1), node(2)], false);
    check_recovery(world);
}

/// F29: a view was activated without the qdisk, and all nodes that knew it reboot. The next term begins with access to
/// the qdisk, which knows no earlier term, and is won without it. The new view's id must not be lower than that of the
/// lost one.
pub(super) fn f29_term_that_loses_qdisk_starts_again() {
    let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..Options::calm(2, true) });
    let both = [node(1), node(2)];
    both.iter().for_each(|node| world.hang_qdisk(*node, 20 * S));
    reach(&mut world, "members without the qdisk", |world| world.all_in(set(&[1, 2])));
    assert!(world.now() < 20 * S, "the qdisk has returned already");
    // A node whose earlier key holds the reservation lets the other one propose.
    let first = if world.holder(0) == Some(world.key_of(node(1))) { node(2) } else { node(1) };
    both.iter().for_each(|node| world.power_off(*node));
    world.run_to(25 * S);
    both.iter().for_each(|node| world.power_on(*node, 0));
    stop(
        &mut world,
        first,
        move |action| matches!(action, Action::QdiskWrite { slot, .. } if slot.promised.node == Some(first)),
    );
    both.iter().for_each(|node| world.fail_slot_writes(*node, &[Mishap::NotWritten; 3]));
    world.resume(first);
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    check_recovery(world);
}

/// A read of the quorum disk hangs. Its votes end with the age of the last read, well before the read counts as hung.
pub(super) fn split_old_read_of_the_qdisk_gives_no_votes() {
    let mut world = together(2);
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    world.hang_qdisk(leader, world.now() + 20 * S);
    reach(&mut world, "the votes end", |world| world.status_of(leader).unwrap().qdisk_votes.is_none());
    let qdisk = world.status_of(leader).unwrap().qdisk.unwrap();
    assert!(!qdisk.hung && qdisk.error.is_none(), "the votes have lasted until the timeout");
}

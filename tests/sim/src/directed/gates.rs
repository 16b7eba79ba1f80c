//! I6 and A1: each condition under which a coordinator answers a joiner, and under which a joiner registers and opens
//! its gate. The shipped timing leaves three seconds in which a paused node is not missed.

use quorate::base::PrKey;
use quorate::config::TIMING;
use quorate::scsi::TYPE_WERO;

use super::*;

/// Nodes 1 and 2 are members, and node 3 is about to boot: the world, the coordinator, the other member, and node 3.
fn before_a_join() -> (World, NodeId, NodeId, NodeId) {
    before_a_join_with(1)
}

fn before_a_join_with(seed: u64) -> (World, NodeId, NodeId, NodeId) {
    let trace = std::env::var_os("SIM_TRACE").is_some();
    let mut world = World::new(Options { seed, trace, timing: TIMING, ..Options::calm(3, true) });
    world.keep_off(node(3));
    reach(&mut world, "two are members", |world| world.all_in(set(&[1, 2])));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    world.power_on(node(3), 0);
    (world, leader, if leader == node(1) { node(2) } else { node(1) }, node(3))
}

fn reports(action: &Action) -> bool {
    matches!(action, Action::Send { message: Message::Registered { .. }, .. })
}

fn answers(action: &Action) -> bool {
    matches!(action, Action::Send { message: Message::JoinAnswer { .. }, .. })
}

fn reads_keys(command: &PrCommand) -> bool {
    *command == PrCommand::ReadKeys
}

#[track_caller]
fn check_gate_stays_closed(world: &mut World, joiner: NodeId) {
    let key = world.key_of(joiner);
    assert!(!world.run_until(300 * MS, |world| world.gate_open(joiner)), "the gate has opened");
    holds(world);
    assert!(world.is_on(joiner) && world.key_of(joiner) == key, "not reached: a joiner that runs");
}

/// The coordinator has read the joiner's key before the report. It needs both a check and a read from after it.
pub(super) fn a1_answer_needs_a_new_check_and_new_keys() {
    for lacks_check in [true, false] {
        let (mut world, leader, _, joiner) = before_a_join();
        pause_at(&mut world, joiner, reports);
        world.run_to(world.now() + S);
        if lacks_check {
            world.hang_qdisk(leader, world.now() + S);
        } else {
            world.hold(leader, reads_keys);
        }
        world.resume(joiner);
        check_gate_stays_closed(&mut world, joiner);
        world.release_held(leader);
        check_recovery(world);
    }
}

/// The joiner's key is removed after its report. The view that evicts it has to wait, since another member is silent.
pub(super) fn a1_joiner_without_a_key_gets_no_answer() {
    // The seed decides which of the coordinator's reads is the first to miss the key.
    for seed in 1..=5 {
        let (mut world, leader, other, joiner) = before_a_join_with(seed);
        pause_at(&mut world, joiner, reports);
        world.hold(leader, reads_keys);
        world.hold(joiner, |_| true);
        world.remove_key(joiner, 0);
        world.resume(joiner);
        world.pause(other, true);
        world.run_to(world.now() + 2500 * MS);
        world.release_held(leader);
        check_gate_stays_closed(&mut world, joiner);
        world.resume(other);
        world.release_held(joiner);
        check_recovery(world);
    }
}

/// The answer arrives when the joiner follows the next view, which is not active.
pub(super) fn i6_answer_under_an_older_view_opens_no_gate() {
    let (mut world, leader, other, joiner) = before_a_join();
    pause_at(&mut world, leader, answers);
    let (answered, arrives) = (led_by(&world, leader), world.now() + 200 * MS);
    world.hold(leader, reads_keys);
    world.delay_frames(200 * MS);
    world.resume(leader);
    world.run_to(world.now() + MS);
    world.delay_frames(MS);
    world.request_eviction(leader, other);
    reach(&mut world, "the joiner follows the next view", |world| led_by(world, joiner) != answered);
    assert!(world.now() < arrives, "not reached: an answer that is still on its way");
    check_gate_stays_closed(&mut world, joiner);
    world.release_held(leader);
    check_recovery(world);
}

/// The answer arrives when the joiner has promised the term of the coordinator's successor.
pub(super) fn i6_answer_of_a_superseded_coordinator_opens_no_gate() {
    let (mut world, leader, other, joiner) = before_a_join();
    pause_at(&mut world, leader, answers);
    pause_at(&mut world, other, proposes);
    world.resume(leader);
    check_gate_stays_closed(&mut world, joiner);
    world.resume(other);
    check_recovery(world);
}

/// The joiner is paused while `other`, which it does not hear, takes over from the paused coordinator. It then finds
/// a proposal without itself on the quorum disk.
fn exclude(world: &mut World, other: NodeId, joiner: NodeId) {
    world.pause(joiner, false);
    reach(world, "a proposal without the joiner is on the disk", |world| {
        let held = world.slot_on_disk(other).and_then(|slot| slot.accepted);
        held.is_some_and(|held| held.view.victims.contains(joiner))
    });
    world.pause(other, false);
    world.resume(joiner);
    let interval = u64::from(TIMING.disk_interval_ms) * MS;
    world.run_to(world.now() + interval + 50 * MS);
}

pub(super) fn i6_joiner_that_may_be_evicted_opens_no_gate() {
    let (mut world, leader, other, joiner) = before_a_join();
    world.cut(&[other], &[joiner], true);
    pause_at(&mut world, leader, answers);
    exclude(&mut world, other, joiner);
    world.resume(leader);
    check_gate_stays_closed(&mut world, joiner);
    world.resume(other);
    check_recovery(world);
}

pub(super) fn i5_joiner_that_may_be_evicted_does_not_register() {
    let (mut world, leader, other, joiner) = before_a_join();
    world.cut(&[other], &[joiner], true);
    world.hold(joiner, |command| *command == PrCommand::Identify);
    reach(&mut world, "admitted, and still probing the target", |world| {
        world.view_of(joiner).is_some_and(|(view, phase)| view.members.contains(joiner) && phase == Phase::Active)
    });
    world.pause(leader, false);
    exclude(&mut world, other, joiner);
    world.release_held(joiner);
    check_gate_stays_closed(&mut world, joiner);
    assert!(!world.keys(0).contains(&world.key_of(joiner)), "the joiner has registered");
    [leader, other].into_iter().for_each(|id| world.resume(id));
    check_recovery(world);
}

/// A node whose gate is closed sees its earlier key come back and go, so on LIO it registers again.
fn register_again(world: &mut World, id: NodeId, earlier: PrKey) {
    let (state, renewed) = (world.target_state(0), world.counters.registrations_renewed);
    world.register_earlier_session(id, 0, earlier);
    reach(world, "the earlier key was read", |world| world.status_of(id).unwrap().keys.contains(&(0, earlier)));
    world.restore_target(0, state);
    reach(world, "the node has unregistered", |world| world.counters.registrations_renewed > renewed);
    world.run_to(world.now() + 100 * MS);
}

/// F65: the answer vouches for a registration that the joiner has given up since. A fence in between would go
/// unnoticed.
pub(super) fn f65_answer_to_an_earlier_report_opens_no_gate() {
    let (mut world, leader, others) = all_in(Options { timing: TIMING, ..Options::calm(2, true) }.on(Personality::Lio));
    let (joiner, earlier) = (others[0], world.key_of(others[0]));
    world.power_off(joiner);
    world.power_on(joiner, 0);
    pause_at(&mut world, leader, answers);
    register_again(&mut world, joiner, earlier);
    world.hold(leader, reads_keys);
    world.resume(leader);
    check_gate_stays_closed(&mut world, joiner);
    world.release_held(leader);
    check_recovery(world);
}

/// F65: the same for the coordinator, whose gate stays closed at the activation because its last slot write was
/// refused. No check follows its new REGISTER under that view.
pub(super) fn f65_coordinator_that_registers_again_needs_a_new_view() {
    let lio = Options { timing: TIMING, shares_lun: true, ..Options::calm(2, true) }.on(Personality::Lio);
    let ((mut world, ..), all) = (all_in(lio), set(&[1, 2]));
    let holder = all.iter().find(|id| world.holder(0) == Some(world.key_of(*id))).unwrap();
    let leader = all.without(NodeSet::of(holder)).first().unwrap();
    let earlier = world.key_of(leader);
    world.power_off(leader);
    reach(&mut world, "the holder works alone", |world| world.all_in(NodeSet::of(holder)));
    world.power_off(holder);
    world.hold(leader, register);
    all.iter().for_each(|id| world.power_on(id, 0));
    reach(&mut world, "the coordinator's REGISTER is in flight", |world| world.holds_some(leader));
    world.hang_qdisk(leader, world.now() + 15 * S);
    world.release_held(leader);
    reach(&mut world, "the other node works", |world| world.gate_open(holder));
    let before = led_by(&world, leader).unwrap();
    assert!(before.coordinator() == Some(leader) && !world.gate_open(leader), "not reached: a closed gate");
    // The holder of the reservation would keep its access.
    world.reserve_by_hand(holder, 0, TYPE_WERO);
    world.hold(holder, fences);
    register_again(&mut world, leader, earlier);
    world.release_held(holder);
    // The return of the quorum disk must not be the reason for another view.
    world.fail_heuristics(leader);
    reach(&mut world, "both are members", |world| world.all_in(all));
    assert!(world.status_of(leader).unwrap().gate_open > Some(before.id), "the gate opened without a check");
    check_recovery(world);
}

/// B1: on LIO the coordinator registers a second time after a power cut. While it had no key, another one may have
/// taken over, so it removes no further key before a new check.
pub(super) fn b1_check_follows_the_last_register() {
    let ((mut world, ..), all) = (all_in(Options::calm(2, true).on(Personality::Lio)), set(&[1, 2]));
    let leader = all.iter().find(|id| world.holder(0) != Some(world.key_of(*id))).unwrap();
    all.iter().for_each(|id| world.power_off(id));
    all.iter().for_each(|id| world.power_on(id, 0));
    pause_at(&mut world, leader, unregisters);
    world.hang_qdisk(leader, world.now() + 2 * S);
    world.resume(leader);
    let removed = world.counters.keys_removed;
    world.run_to(world.now() + S);
    assert!(world.keys(0).contains(&world.key_of(leader)), "not reached: the second REGISTER");
    assert_eq!(world.counters.keys_removed, removed, "a key was removed without a check");
    check_recovery(world);
}

/// B10: the quorum disk has one vote, so the other nodes evict the coordinator without it. The coordinator's REGISTER
/// lands afterwards. The disk shows no higher term, and every key belongs to a member of its old view.
pub(super) fn b10_check_asks_the_nodes_that_outvote_the_qdisk() {
    let trace = std::env::var_os("SIM_TRACE").is_some();
    let mut world = World::new(Options { qdisk_votes: Some(1), trace, ..Options::calm(4, true) });
    let others = [node(2), node(3), node(4)];
    world.hold(node(1), register);
    reach(&mut world, "1 leads, its REGISTER in flight", |world| world.holds_some(node(1)));
    assert!(led_by(&world, node(1)).is_some_and(|view| view.holds_qdisk && view.members == set(&[1, 2, 3, 4])));
    world.run_to(world.now() + 500 * MS);
    world.pause(node(1), false);
    world.cut(&[node(1)], &others, true);
    others.iter().for_each(|other| world.unplug_qdisk(*other, true));
    reach(&mut world, "the others go on", |world| world.all_in(set(&[2, 3, 4])));
    world.release_held(node(1));
    world.resume(node(1));
    assert!(!world.run_until(5 * S, |world| world.gate_open(node(1))), "the evicted coordinator opens its gate");
    holds(&world);
}

/// A member's report is kept as evidence after it was answered, and must not be answered again.
pub(super) fn f26_open_gate_gets_no_further_answer() {
    let (mut world, leader, ..) = before_a_join();
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3])));
    world.run_to(world.now() + S);
    world.pause_before(leader, answers);
    assert!(!world.run_until(3 * S, |world| world.is_paused(leader)), "the coordinator has answered again");
}

//! I4 for writes that a target has accepted before their node's key was removed. Unless a world says otherwise, it has
//! `trust_abort` and the default wait.

use quorate::cluster::status::Waiting;

use super::*;

/// LIO, a target without the abort, and one whose abort takes as long as the writes that it waits for.
const TARGETS: [Personality; 3] = [Personality::Lio, Personality::Tgt, Personality::Spc4];

/// Three busy members on a disk that takes seconds for a write: the world, the coordinator, and two more members.
fn on_slow_disk(personality: Personality, seed: u64) -> (World, NodeId, NodeId, NodeId) {
    let options = Options { seed, app_every: 20 * MS, slow_writes: 1_000_000, ..Options::calm(3, true) };
    let (mut world, leader, others) = all_in(options.on(personality));
    world.run_to(world.now() + S);
    (world, leader, others[0], others[1])
}

/// The victim hears of nothing, and writes until its key is gone.
fn isolate(world: &mut World, victim: NodeId) {
    world.cut(&[victim], &[node(1), node(2), node(3)], true);
    world.hang_qdisk(victim, world.now() + 60 * S);
    world.keep_off(victim);
}

fn reach_removal(world: &mut World, victim: NodeId) {
    let key = world.key_of(victim);
    reach(world, "the victim's key is gone", |world| !world.keys(0).contains(&key));
    assert!(world.has_queued_writes(victim), "not reached: writes in the target's queue");
}

/// Runs until these nodes work, and then until every write has ended. Returns the time until they worked.
fn check_activation(world: &mut World, members: &[NodeId]) -> u64 {
    let since = world.now();
    reach(world, "active", |world| world.all_in(members.iter().copied().collect()));
    let took = world.now() - since;
    world.run_to(world.now() + 7 * S);
    holds(world);
    took
}

fn drains(world: &World, leader: NodeId) -> bool {
    world.status_of(leader).is_some_and(|status| matches!(status.waiting_for, Waiting::Drain(it) if !it.awaits_flush))
}

pub(super) fn i4_queued_writes_end_before_the_activation() {
    for personality in TARGETS {
        let (mut world, leader, victim, other) = on_slow_disk(personality, 1);
        isolate(&mut world, victim);
        reach_removal(&mut world, victim);
        check_activation(&mut world, &[leader, other]);
        check_recovery(world);
    }
}

/// The PREEMPT is carried out, and its answer is lost.
pub(super) fn i4_lost_answer_to_a_preempt_shortens_no_wait() {
    for (personality, seed) in TARGETS.into_iter().flat_map(|target| (1..=20).map(move |seed| (target, seed))) {
        let (mut world, leader, victim, other) = on_slow_disk(personality, seed);
        world.lose_answer(leader, fences);
        isolate(&mut world, victim);
        reach_removal(&mut world, victim);
        check_activation(&mut world, &[leader, other]);
    }
}

/// The coordinator loses its path to the disk just after its PREEMPT, or leaves. Its successor never sees the key.
pub(super) fn i4_successor_waits_for_the_same_writes() {
    for (personality, leaves) in TARGETS.into_iter().flat_map(|target| [(target, false), (target, true)]) {
        let (mut world, leader, victim, other) = on_slow_disk(personality, 1);
        isolate(&mut world, victim);
        reach_removal(&mut world, victim);
        if leaves {
            world.power_off(leader);
        } else {
            world.unplug_disk(leader, 0, true);
        }
        check_activation(&mut world, &[other, leader][..if leaves { 1 } else { 2 }]);
    }
}

/// A member reboots, and the coordinator dies during the abort of its earlier key. The view names no victim, and the
/// only node that is left has followed no view before it.
pub(super) fn i4_coordinator_that_has_just_booted_waits_for_an_older_abort() {
    let (mut world, leader, _, other) = on_slow_disk(Personality::Spc4, 1);
    let rebooted = set(&[1, 2, 3]).without([leader, other].into_iter().collect()).first().unwrap();
    world.pause_before(leader, preempts);
    world.power_off(rebooted);
    world.power_on(rebooted, 0);
    reach(&mut world, "about to preempt", |world| world.is_paused(leader));
    world.resume(leader);
    reach(&mut world, "the earlier key is gone", |world| world.keys(0).len() < 3);
    [leader, rebooted, other].into_iter().for_each(|id| world.power_off(id));
    world.power_on(other, 0);
    let mut waited = false;
    while !world.all_in(NodeSet::of(other)) && world.now() < 90 * S {
        world.run_to(world.now() + 100 * MS);
        waited |= drains(&world, other);
    }
    assert!(waited, "activated without a wait, although an abort may still run");
    check_recovery(world);
}

fn reboot(world: &mut World, id: NodeId) {
    world.power_off(id);
    world.power_on(id, 0);
}

/// Checks that no view is active for this long, and that these nodes work after that.
#[track_caller]
fn check_wait(world: &mut World, length: Micros, members: &[NodeId]) {
    let active = world.checker.active().count();
    assert!(!world.run_until(length, |world| world.checker.active().count() > active), "active too soon");
    check_activation(world, members);
}

/// A member is back before it is missed, and its key is gone before any coordinator has read it under the next view.
pub(super) fn i4_rebooted_member_has_queued_writes_too() {
    for (personality, wait) in [(Personality::Spc4, 9 * S), (Personality::Nvme, 29 * S)] {
        let (mut world, leader, others) = all_in(Options::calm(2, true).on(personality));
        reboot(&mut world, others[0]);
        world.remove_key(others[0], 0);
        check_wait(&mut world, wait, &[leader, others[0]]);
    }
}

/// Another initiator has removed the key, so the abort is refused. That says nothing about the victim's writes.
pub(super) fn i4_refused_abort_is_no_answer() {
    let (mut world, leader, mut others) = all_in(Options::calm(3, true));
    // The reservation would go with the holder's key, and that is a reason to wait by itself.
    others.sort_by_key(|node| world.holder(0) == Some(world.key_of(*node)));
    world.power_off(others[0]);
    pause_at(&mut world, leader, preempts);
    world.remove_key(others[0], 0);
    world.resume(leader);
    check_wait(&mut world, 9 * S, &[leader, others[1]]);
}

/// The abort of one incarnation is answered, and that of the same node's next one is not, or the other way round.
pub(super) fn i4_each_incarnation_needs_its_own_answer() {
    for first_is_lost in [true, false] {
        let (mut world, leader, others) = all_in(Options::calm(2, true));
        let (victim, earlier) = (others[0], world.key_of(others[0]));
        if first_is_lost {
            world.lose_answer(leader, fences);
        }
        reboot(&mut world, victim);
        reach(&mut world, "the next incarnation has the only key of its node", |world| {
            world.key_of(victim) > earlier && world.keys(0).contains(&world.key_of(victim)) && world.keys(0).len() == 2
        });
        if !first_is_lost {
            reach(&mut world, "active", |world| world.gate_open(victim));
            world.lose_answer(leader, fences);
        }
        world.power_off(victim);
        check_wait(&mut world, 9 * S, &[leader]);
    }
}

/// Only the second disk's answer is lost.
pub(super) fn i4_each_disk_needs_its_own_answer() {
    let (mut world, leader, others) = all_in(Options { data_disks: 2, ..Options::calm(2, true) });
    world.power_off(others[0]);
    pause_at(&mut world, leader, |action| preempts(action) && matches!(action, Action::Pr { disk: 1, .. }));
    world.lose_answer(leader, fences);
    world.resume(leader);
    check_wait(&mut world, 9 * S, &[leader]);
}

/// One disk is on an array, whose abort is answered at once, and the other one is on LIO.
pub(super) fn i4_each_disk_has_the_wait_of_its_own_target() {
    for lio in [0, 1] {
        let mut world = World::new(Options { data_disks: 2, ..Options::calm(2, true) });
        world.put_on_lio(lio);
        reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2])));
        let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
        world.power_off(if leader == node(1) { node(2) } else { node(1) });
        pause_at(&mut world, leader, preempts);
        world.resume(leader);
        check_wait(&mut world, 6 * S, &[leader]);
    }
}

/// The coordinator reboots and leads again, since the other member has lost the disk. Its REGISTER replaces its earlier
/// key, so none is left to remove.
pub(super) fn i4_own_earlier_incarnation_is_waited_for() {
    for personality in [Personality::Tgt, Personality::Spc4] {
        let (mut world, leader, others) = all_in(Options::calm(2, true).on(personality));
        world.unplug_disk(others[0], 0, true);
        world.run_to(world.now() + S);
        reboot(&mut world, leader);
        stop(&mut world, leader, proposes);
        check_wait(&mut world, 6 * S, &[leader, others[0]]);
    }
}

/// The coordinator dies while it evicts the other member. Whether its view was only accepted or is committed, a node
/// that boots afterwards cannot know which aborts are running.
pub(super) fn i4_base_that_was_not_active_costs_a_wait() {
    for phase in [Phase::Accepted, Phase::Committed] {
        // A coordinator that has rebooted would wait for its own earlier writes anyway.
        let (leader, victim, successor) = (node(1), node(2), node(3));
        let mut world = World::new(Options::calm(3, true));
        world.keep_off(successor);
        reach(&mut world, "two are members", |world| world.all_in(set(&[1, 2])));
        world.run_to(world.now() + S);
        world.power_off(victim);
        reach(&mut world, "the eviction is on the disk", |world| {
            world.slot_on_disk(leader).is_some_and(|slot| slot.phase == phase)
        });
        world.power_off(leader);
        world.power_on(successor, 0);
        stop(&mut world, successor, |action| matches!(action, Action::Pr { command, .. } if register(command)));
        check_wait(&mut world, 9 * S, &[successor]);
    }
}

/// The first coordinator loses its disk. Its successor finds no key, and cannot know whether there were any.
pub(super) fn i4_base_without_keys_costs_a_wait() {
    let (first, second) = (node(1), node(2));
    let mut world = World::new(Options::calm(2, false));
    stop(&mut world, first, proposes);
    world.hold(first, |_| true);
    world.resume(first);
    // A read has to hang before the commit. A REGISTER that hangs would reset the node.
    world.lose_frames(second, |message| matches!(message, Message::Accepted { .. }));
    reach(&mut world, "a read hangs", |world| world.holds_some(first));
    world.lose_no_frames();
    reach(&mut world, "the first view is committed", |world| world.view_of(second).is_some());
    let leads = |world: &World| led_by(world, second).is_some_and(|view| view.coordinator() == Some(second));
    reach(&mut world, "node 2 leads", leads);
    world.release_held(first);
    check_wait(&mut world, 9 * S, &[first, second]);
}

/// No node knows a view. Keys on the disk may be those of a fence whose abort still runs, and on LIO a disk without
/// keys may have accepted anybody's writes.
pub(super) fn i4_first_view_without_a_history_costs_a_wait() {
    let both = [node(1), node(2)];
    let (mut world, ..) = all_in(Options::calm(2, false));
    both.into_iter().for_each(|id| reboot(&mut world, id));
    check_wait(&mut world, 10 * S, &both);
    check_wait(&mut World::new(Options::calm(2, false).on(Personality::Lio)), 7 * S, &both);
}

/// During a join, the disk has a key that was never a member's. Its incarnation is a real one, or looks made up.
pub(super) fn i4_key_of_no_member_is_waited_for() {
    for incarnation in [5, u32::MAX] {
        let mut world = World::new(Options::calm(3, true).on(Personality::Lio));
        [node(2), node(3)].into_iter().for_each(|id| world.keep_off(id));
        reach(&mut world, "node 1 works", |world| world.gate_open(node(1)));
        world.power_on(node(2), 0);
        pause_at(&mut world, node(1), proposes);
        world.forge_key(node(3), incarnation, 0);
        world.resume(node(1));
        check_wait(&mut world, 6 * S, &[node(1), node(2)]);
    }
}

/// A node leaves with all its writes answered. That says nothing about those of its earlier incarnation.
pub(super) fn i4_earlier_key_of_a_leaver_is_waited_for() {
    let (mut world, leader, others) = all_in(Options::calm(2, true).on(Personality::Lio));
    world.leave(others[0]);
    pause_at(&mut world, leader, proposes);
    world.forge_key(others[0], 5, 0);
    world.resume(leader);
    check_wait(&mut world, 6 * S, &[leader]);
}

/// In the middle of the wait a second member reboots. Its key is gone before it is read under the view that evicts it.
pub(super) fn i4_second_victim_restarts_the_wait() {
    let (mut world, leader, mut others) = all_in(Options::calm(3, true).on(Personality::Lio));
    // The reservation must not go with the second key, since that restarts the wait by itself.
    others.sort_by_key(|node| world.holder(0) != Some(world.key_of(*node)));
    world.power_off(others[0]);
    reach(&mut world, "the wait has begun", |world| drains(world, leader));
    world.run_to(world.now() + 3 * S);
    world.remove_key(others[1], 0);
    reboot(&mut world, others[1]);
    check_wait(&mut world, 6 * S, &[leader, others[1]]);
}

/// In the middle of the wait the reservation is released, and for a moment the victim can write again.
pub(super) fn i4_missing_reservation_restarts_the_wait() {
    let (mut world, leader, others) = all_in(Options::calm(2, true).on(Personality::Lio));
    world.power_off(others[0]);
    reach(&mut world, "the wait has begun", |world| drains(world, leader));
    world.run_to(world.now() + 5 * S);
    world.release_reservation(0);
    check_wait(&mut world, 6 * S, &[leader]);
}

/// In the middle of the wait the victim's key is registered again.
pub(super) fn i4_key_that_is_listed_again_restarts_the_wait() {
    let (mut world, leader, victim, other) = on_slow_disk(Personality::Lio, 1);
    let before = world.target_state(0);
    world.pause(victim, false);
    isolate(&mut world, victim);
    reach(&mut world, "the wait has begun", |world| drains(world, leader));
    world.run_to(world.now() + 5 * S);
    world.restore_target(0, before);
    world.resume(victim);
    world.run_to(world.now() + MS);
    assert!(check_activation(&mut world, &[leader, other]) > 6 * S, "the wait did not begin anew");
}

/// The key is listed again on the second disk only.
pub(super) fn i4_key_that_is_listed_again_restarts_the_wait_of_its_disk() {
    let (mut world, leader, others) = all_in(Options { data_disks: 2, ..Options::calm(2, true) }.on(Personality::Lio));
    let before = world.target_state(1);
    world.pause(others[0], false);
    reach(&mut world, "the wait has begun", |world| drains(world, leader));
    world.run_to(world.now() + 5 * S);
    world.restore_target(1, before);
    check_wait(&mut world, 6 * S, &[leader]);
}

/// The coordinator hands over in the middle of the wait, and later takes over again. Meanwhile the victim's key was
/// back, which only the other node has read.
pub(super) fn i4_timer_of_an_earlier_term_is_void() {
    const DRAIN: u64 = 25 * S;
    let options = Options { queued_writes_ms: (DRAIN / MS) as u32, ..Options::calm(3, true) };
    let (mut world, leader, others) = all_in(options.on(Personality::Lio));
    let (victim, other, before) = (others[0], others[1], world.target_state(0));
    world.pause(victim, false);
    reach(&mut world, "the wait has begun", |world| drains(world, leader));
    // A disk that stalls would end the timer by itself.
    world.fail_commands(leader, 0, true);
    reach(&mut world, "the other node waits", |world| drains(world, other));
    world.run_to(world.now() + 15 * S);
    world.restore_target(0, before);
    let key = world.key_of(victim);
    reach(&mut world, "the key is gone again", |world| !world.keys(0).contains(&key));
    let removed = world.now();
    world.fail_commands(leader, 0, false);
    world.unplug_disk(other, 0, true);
    let leads_again = |world: &World| led_by(world, leader).is_some_and(|view| view.coordinator() == Some(leader));
    reach(&mut world, "the first node leads again", leads_again);
    let is_active = |world: &World| world.view_of(leader).is_some_and(|(_, phase)| phase == Phase::Active);
    assert!(world.run_until(2 * DRAIN, is_active), "not reached: the activation");
    assert!(world.now() - removed > DRAIN, "activated by a timer that began before the key came back");
}

/// The reservation is released by hand just after the abort, so the victim can write without a key.
pub(super) fn i4_no_abort_ends_writes_without_a_reservation() {
    for (personality, wait) in [(Personality::Spc4, 9 * S), (Personality::Nvmet, 29 * S)] {
        let (mut world, leader, others) = all_in(Options::calm(2, true).on(personality));
        world.hold_answer(leader, fences);
        world.pause(others[0], false);
        reach(&mut world, "the abort has ended", |world| world.holds_some(leader));
        world.release_reservation(0);
        world.release_held(leader);
        check_wait(&mut world, wait, &[leader]);
    }
}

pub(super) fn i4_clock_that_jumps_drains_nothing() {
    let (mut world, leader, victim, other) = on_slow_disk(Personality::Lio, 1);
    isolate(&mut world, victim);
    reach(&mut world, "the wait has begun", |world| drains(world, leader));
    world.jump_clock(leader, 10 * S);
    check_activation(&mut world, &[leader, other]);
}

/// Not even the leave of the coordinator costs a wait.
pub(super) fn i4_joins_and_clean_leaves_wait_for_nothing() {
    let (mut world, leader, others) = all_in(Options::calm(3, true).on(Personality::Lio));
    for id in [others[0], leader] {
        let rest: Vec<NodeId> = set(&[1, 2, 3]).iter().filter(|other| *other != id).collect();
        world.leave(id);
        assert!(check_activation(&mut world, &rest) < 3 * S, "waited for a node that has left");
        world.power_on(id, 0);
        assert!(check_activation(&mut world, &[node(1), node(2), node(3)]) < 3 * S, "a join has waited");
    }
}

/// The node has unmounted, but its kernel may have given up writes that are still on their way.
pub(super) fn i4_leaver_with_a_disk_fault_is_waited_for() {
    let (mut world, leader, others) = all_in(Options::calm(2, true).on(Personality::Lio));
    for unplugged in [true, false] {
        world.unplug_disk(others[0], 0, unplugged);
        world.run_to(world.now() + S);
    }
    world.leave(others[0]);
    assert!(check_activation(&mut world, &[leader]) > 6 * S, "activated without a wait");
}

pub(super) fn i4_long_drain_is_no_failure_to_fence() {
    let (mut world, leader, others) =
        all_in(Options { queued_writes_ms: 20_000, trust_abort: false, ..Options::calm(2, true) });
    let term = led_by(&world, leader).unwrap().id.term;
    world.power_off(others[0]);
    assert!(check_activation(&mut world, &[leader]) > 20 * S, "the configured time was not waited");
    assert_eq!(led_by(&world, leader).unwrap().id.term, term, "the coordinator gave up");
}

pub(super) fn i4_drain_is_raised_in_a_running_cluster() {
    let (mut world, leader, others) = all_in(Options::calm(3, true).on(Personality::Lio));
    let longer = world.make_configuration(|settings| settings.fencing.queued_writes_ms = 20_000);
    let version = |world: &World, id| world.status_of(id).map(|status| status.config.version);
    let (all, first) = ([node(1), node(2), node(3)], version(&world, leader));
    all.iter().for_each(|id| world.give_configuration(*id, longer));
    reach(&mut world, "all nodes have the change", |world| all.iter().all(|id| version(world, *id) > first));
    check_activation(&mut world, &all);
    world.power_off(leader);
    assert!(check_activation(&mut world, &others) > 20 * S, "the new time was not waited");
}

/// On LIO, node 1 cannot fence the last disk, which its own earlier session holds. Two of its earlier keys there
/// restart the waits of the other disks at every step. That must not extend its time for the fence.
pub(super) fn i4_coordinator_yields_although_its_drains_restart() {
    // A disk has no wait during its periodic reads. With few disks, a moment would come in which none has one.
    let (mut world, ..) = all_in(Options { data_disks: 8, ..Options::calm(2, false).on(Personality::Lio) });
    let (first, second, last) = (node(1), node(2), 7);
    let leads = |world: &World, id| led_by(world, id).is_some_and(|view| view.coordinator() == Some(id));
    for disk in 0..=last {
        world.reserve_by_hand(if disk == last { first } else { second }, disk, quorate::scsi::TYPE_WERO);
    }
    [first, second].into_iter().for_each(|id| reboot(&mut world, id));
    world.forge_key(first, 5, last);
    reach(&mut world, "node 1 has fenced the other disks", |world| {
        leads(world, first) && (0..last).all(|disk| world.keys(disk) == [world.key_of(first)])
    });
    let timeout = Micros::from(world.options().timing.fence_timeout_ms) * MS;
    let has_yielded = world.run_until(timeout + 2 * S, |world| leads(world, second));
    holds(&world);
    assert!(has_yielded, "the coordinator does not yield");
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
}

pub(super) fn i4_answered_abort_is_not_believed_unasked() {
    for trust_abort in [false, true] {
        let (mut world, leader, others) = all_in(Options { trust_abort, ..Options::calm(2, true) });
        world.power_off(others[0]);
        stop(&mut world, leader, preempts);
        assert_eq!(check_activation(&mut world, &[leader]) < 7 * S, trust_abort);
    }
}

/// The target answers the PREEMPT and the reads of the keys, while its disk holds the victim's writes.
pub(super) fn i4_wait_begins_when_the_disk_has_answered() {
    let (mut world, leader, victim, other) = on_slow_disk(Personality::Lio, 1);
    world.stall_medium(0, world.now() + 15 * S);
    isolate(&mut world, victim);
    reach_removal(&mut world, victim);
    check_activation(&mut world, &[leader, other]);
}

fn flushes(action: &Action) -> bool {
    matches!(action, Action::Flush { .. })
}

pub(super) fn i4_failed_flush_begins_no_wait() {
    let (mut world, leader, others) = all_in(Options::calm(2, true).on(Personality::Lio));
    world.slow_flushes(0, None);
    world.power_off(others[0]);
    stop(&mut world, leader, flushes);
    check_no_busy_loop(&mut world);
    world.slow_flushes(0, Some(0));
    check_wait(&mut world, 6 * S, &[leader]);
}

/// The victim's key is back for a moment while a flush is under way. No flush is slow enough to fail the fence.
pub(super) fn i4_flush_counts_only_if_it_follows_the_fence() {
    let (mut world, leader, others) = all_in(Options::calm(2, true).on(Personality::Lio));
    let (before, term) = (world.target_state(0), led_by(&world, leader).unwrap().id.term);
    world.slow_flushes(0, Some(15 * S));
    world.power_off(others[0]);
    stop(&mut world, leader, flushes);
    world.restore_target(0, before);
    check_wait(&mut world, 36 * S, &[leader]);
    assert_eq!(led_by(&world, leader).unwrap().id.term, term, "the coordinator gave up");
}

pub(super) fn i4_abort_that_blocks_the_disk_for_70_s_resets_no_survivor() {
    let options = Options { app_every: 20 * MS, lockspaces: 1, trust_abort: false, ..Options::calm(3, true) };
    let (mut world, leader, others) = all_in(options.on(Personality::Scst));
    reach(&mut world, "all have mounted", World::converged);
    let keys = |world: &World| [leader, others[1]].map(|id| world.key_of(id));
    let before = keys(&world);
    world.hold_writes(0, world.now() + 70 * S);
    isolate(&mut world, others[0]);
    reach_removal(&mut world, others[0]);
    check_wait(&mut world, 70 * S, &[leader, others[1]]);
    assert_eq!(keys(&world), before);
}

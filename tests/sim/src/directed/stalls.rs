//! A data disk stalls below a cluster file system, for some nodes or for all. Also a name that leads to another disk.

use quorate::cluster::event::TargetRefusal;
use quorate::cluster::requests::DepartureReason;
use quorate::cluster::status::Waiting;

use super::*;

const FOREVER: Micros = 1000 * S;

/// Members with a lockspace on LIO: the world, the coordinator, and the others.
fn mounted(options: Options) -> (World, NodeId, Vec<NodeId>) {
    mounted_on(Personality::Lio, options)
}

fn mounted_on(personality: Personality, options: Options) -> (World, NodeId, Vec<NodeId>) {
    let (mut world, leader, others) = all_in(Options { lockspaces: 1, ..options.on(personality) });
    reach(&mut world, "all have mounted", World::converged);
    (world, leader, others)
}

#[track_caller]
fn check_no_request(world: &mut World, length: Micros) {
    world.run_to(world.now() + length);
    holds(world);
    assert_eq!((world.counters.blockers, world.counters.self_fences.len()), (0, 0));
}

pub(super) fn stall_of_some_members_ends_with_their_fence() {
    // The coordinator is the first in this order.
    for (nodes, cut, within) in
        [(2, &[0][..], 40 * S), (2, &[1], 40 * S), (3, &[0], 40 * S), (5, &[0, 1], 42 * S), (5, &[1, 0], 42 * S)]
    {
        let (mut world, leader, others) = mounted(Options { shares_lun: true, ..Options::calm(nodes, true) });
        let all = [vec![leader], others].concat();
        for id in cut.iter().map(|at| all[*at]) {
            world.run_to(world.now() + S);
            world.hang_disk(id, 0, FOREVER);
            world.hang_qdisk(id, FOREVER);
            world.keep_off(id);
        }
        let cut: NodeSet = cut.iter().map(|at| all[*at]).collect();
        check_no_request(&mut world, 28 * S);
        let rest = NodeSet::from_iter(all).without(cut);
        let is_in_time = world.run_until(within - 28 * S, |world| world.all_in(rest));
        print_trace(&world);
        assert!(is_in_time, "{cut} of {nodes} nodes still block");
        let reasons = world.departure_reasons(rest.first().unwrap());
        assert_eq!(reasons, vec![DepartureReason::StorageLost; cut.count() as usize]);
        holds(&world);
    }
}

pub(super) fn second_fence_by_hand_lets_the_kernels_recover_first() {
    let (mut world, leader, others) = mounted(Options::calm(4, true));
    world.keep_off(others[0]);
    world.request_eviction(leader, others[0]);
    let three: NodeSet = [leader, others[1], others[2]].into_iter().collect();
    reach(&mut world, "the first fence is over", |world| world.all_in(three));
    world.request_eviction(leader, others[1]);
    assert!(!world.run_until(1_900 * MS, |world| !world.all_in(three)));
    reach(&mut world, "the second one too", |world| world.all_in([leader, others[2]].into_iter().collect()));
}

pub(super) fn stall_that_ends_in_time_is_forgotten() {
    let (mut world, _, others) = mounted(Options::calm(3, true));
    for _ in 0..3 {
        world.hang_disk(others[0], 0, world.now() + 20 * S);
        check_no_request(&mut world, 23 * S);
    }
}

pub(super) fn stall_is_not_a_full_queue() {
    let (mut world, _, others) = mounted(Options::calm(3, true));
    world.fill_queue(others[0], 0, FOREVER);
    check_no_request(&mut world, 90 * S);
}

/// The quorum disk works throughout, and the last path returns 20 s after the first.
pub(super) fn stall_of_all_members_fences_nobody() {
    let (mut world, _, others) = mounted(Options::calm(3, true));
    world.stall_medium(0, world.now() + 90 * S);
    world.stall_queue(others[0], 0, world.now() + 110 * S);
    check_no_request(&mut world, 120 * S);
}

/// The disk holds all writes, which fill the queue of one node. The others are idle, and their reads are answered.
pub(super) fn stall_needs_a_witness_that_writes() {
    for qdisk in [true, false] {
        let (mut world, _, others) =
            mounted(Options { shares_lun: qdisk, qdisk_votes: Some(1), ..Options::calm(5, qdisk) });
        world.hold_writes(0, world.now() + 90 * S);
        world.stall_queue(others[0], 0, world.now() + 90 * S);
        check_no_request(&mut world, 100 * S);
    }
}

pub(super) fn stall_needs_no_quorum_disk_if_the_abort_is_trusted() {
    let (mut world, leader, others) = mounted_on(Personality::Spc4, Options::calm(3, false));
    world.stall_queue(others[0], 0, FOREVER);
    assert!(world.run_until(35 * S, |world| world.all_in([leader, others[1]].into_iter().collect())));
    check_recovery(world);
}

/// The disk returns while the member, or the witness, is paused as it has announced.
pub(super) fn stall_does_not_count_a_pause() {
    for is_witness in [false, true] {
        let (mut world, leader, others) = mounted(Options::calm(2, true));
        let paused = if is_witness { leader } else { others[0] };
        world.stall_queue(others[0], 0, world.now() + 20 * S);
        world.expect_pause(paused, 60 * S);
        check_no_request(&mut world, 5 * S);
        world.pause(paused, true);
        check_no_request(&mut world, 40 * S);
        world.resume(paused);
        check_no_request(&mut world, 5 * S);
    }
}

/// A node whose name leads to a blank disk hears the cluster, which then dies. Alone it would have quorum.
pub(super) fn i3_blank_disk_of_a_joiner_proves_no_fence() {
    let changes = |action: &Action| matches!(action, Action::Pr { command, .. } if register(command));
    let mut world = World::new(Options { named_by_wwid: false, ..Options::calm(2, true) });
    world.keep_off(node(2));
    reach(&mut world, "node 1 works", |world| world.gate_open(node(1)));
    world.misname_disk(node(2), true);
    world.power_on(node(2), 0);
    check_never(&world, node(2), 10 * S, changes);
    world.run_to(world.now() + 10 * S);
    world.pause(node(1), false);
    check_never(&world, node(2), 60 * S, move |action| changes(action) || proposes(action));
    let refused = Waiting::TargetRefused { disk: 0, why: TargetRefusal::OtherDisk };
    assert_eq!(world.status_of(node(2)).unwrap().waiting_for, refused);
    world.misname_disk(node(2), false);
    reach(&mut world, "node 2 has fenced node 1", |world| world.all_in(set(&[2])));
    check_recovery(world);
}

/// The two nodes that rank first cannot read, and have no file system for which they would be fenced.
pub(super) fn stall_of_a_coordinator_lets_another_finish_the_fence() {
    let (mut world, leader, others) = all_in(Options::calm(4, true).on(Personality::Lio));
    world.stall_queue(leader, 0, FOREVER);
    world.stall_queue(others[0], 0, FOREVER);
    world.pause(others[2], false);
    let is_in_time =
        world.run_until(40 * S, |world| world.all_in([leader, others[0], others[1]].into_iter().collect()));
    print_trace(&world);
    assert!(is_in_time);
    holds(&world);
}

pub(super) fn i4_stall_during_the_wait_begins_it_again() {
    let (mut world, leader, others) = all_in(Options::calm(2, true).on(Personality::Lio));
    world.pause(others[0], false);
    reach(
        &mut world,
        "the timer runs",
        |world| matches!(world.status_of(leader).unwrap().waiting_for, Waiting::Drain(wait) if !wait.awaits_flush),
    );
    world.stall_medium(0, world.now() + 15 * S);
    let is_over = |world: &World| world.all_in(NodeSet::of(leader));
    assert!(!world.run_until(21 * S, is_over), "the disk has not had its 7 s");
    assert!(world.run_until(4 * S, is_over));
    holds(&world);
}

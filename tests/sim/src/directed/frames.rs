//! T1, T8: only frames addressed to this run of an agent are accepted, and all others are cheap to refuse. Recordings
//! of earlier boots, of a copy of the cluster and of a dead coordinator are replayed to running and to starting
//! clusters. Nodes that have not met yet must still hear each other soon.

use quorate::cluster::status::{Status, Waiting};

use super::*;
use crate::world::Recording;

const FIVE: [u8; 5] = [1, 2, 3, 4, 5];

fn five(qdisk: bool) -> World {
    World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..Options::calm(5, qdisk) })
}

fn resets(world: &World) -> u64 {
    world.counters.self_fences.values().sum()
}

/// One second of the traffic of a copy of this cluster that was booted a day later, such as a failover test or machines
/// made from one image.
fn of_a_copy(world: &World) -> Recording {
    let mut copy = world.copy_booted_later(86_400);
    reach(&mut copy, "the copy is running", |copy| copy.all_in(set(&FIVE)));
    copy.record_for(S).of_another_cluster()
}

/// The copy knows later incarnations of all nodes. A node that accepted its frames would reset itself.
pub(super) fn t1_copied_cluster_resets_no_node() {
    for qdisk in [true, false] {
        let mut world = five(qdisk);
        let recording = of_a_copy(&world);
        reach(&mut world, "all are members", |world| world.all_in(set(&FIVE)));
        let before = led_by(&world, node(1));
        world.play_recording(&recording);
        world.run_to(world.now() + 5 * S);
        holds(&world);
        assert_eq!(
            (resets(&world), led_by(&world, node(1))),
            (0, before),
            "the recording changed the view or reset a node"
        );
        check_recovery(world);
    }
}

/// While a cluster starts, nodes choose their incarnations based on what their peers know.
pub(super) fn t1_copied_cluster_disturbs_no_start() {
    for qdisk in [true, false] {
        let mut world = five(qdisk);
        let recording = of_a_copy(&world);
        let quiet = time_to_form(five(qdisk), &FIVE);
        (0..10).for_each(|second| world.play_recording_after(&recording, second * S));
        let disturbed = time_to_form(world.clone(), &FIVE);
        assert!(disturbed < quiet + S, "{disturbed} us instead of {quiet}");
        world.run_to(15 * S);
        holds(&world);
        assert_eq!(resets(&world), 0);
        check_recovery(world);
    }
}

fn time_to_form(mut world: World, nodes: &[u8]) -> Micros {
    let begun = world.now();
    reach(&mut world, "all are members", |world| world.all_in(set(nodes)));
    world.now() - begun
}

/// After a power cut of all nodes the coordinator stays off. Its old heartbeats claim quorum, and the others would wait
/// for it as long as they are replayed.
pub(super) fn t1_replayed_dead_coordinator_delays_no_start() {
    for qdisk in [true, false] {
        let mut world = five(qdisk);
        reach(&mut world, "all are members", |world| world.all_in(set(&FIVE)));
        let dead = led_by(&world, node(1)).unwrap().coordinator().unwrap();
        let recording = world.record_for(20 * S).sent_by(dead);
        let rest: Vec<u8> = FIVE.into_iter().filter(|id| node(*id) != dead).collect();
        FIVE.iter().for_each(|id| world.power_off(node(*id)));
        rest.iter().for_each(|id| world.power_on(node(*id), 2 * S));
        world.play_recording(&recording);
        assert!(
            world.run_until(12 * S, |world| world
                .view_of(node(rest[0]))
                .is_some_and(|(view, _)| view.members == set(&rest))),
            "the nodes are still waiting: {:?}",
            world.checker.violation
        );
        holds(&world);
        world.power_on(dead, 0);
        check_recovery(world);
    }
}

/// Only the coordinator dies. The others have received every frame of the recording before.
pub(super) fn t1_replayed_dead_coordinator_is_evicted() {
    let mut world = five(true);
    reach(&mut world, "all are members", |world| world.all_in(set(&FIVE)));
    let dead = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let recording = world.record_for(20 * S).sent_by(dead);
    world.power_off(dead);
    world.play_recording(&recording);
    let rest = set(&FIVE).without(NodeSet::of(dead));
    assert!(
        world.run_until(4 * S, |world| world.all_in(rest)),
        "the nodes are still waiting: {:?}",
        world.checker.violation
    );
    assert_eq!(resets(&world), 0);
    world.power_on(dead, 0);
    check_recovery(world);
}

/// All nodes have booted since the recording was made. Each of its frames may cause one greeting, and one in reply.
pub(super) fn t1_replay_is_not_amplified() {
    let mut world = five(false);
    reach(&mut world, "all are members", |world| world.all_in(set(&FIVE)));
    let recording = world.record_for(S);
    FIVE.iter().for_each(|id| world.power_off(node(*id)));
    FIVE.iter().for_each(|id| world.power_on(node(*id), 0));
    reach(&mut world, "all are members again", |world| world.all_in(set(&FIVE)));
    let (usual, disturbed) = frames_in_a_second(&mut world, |world| world.play_recording(&recording));
    let played = recording.len() as u64;
    assert!(disturbed <= usual + 2 * played + 100, "{disturbed} frames instead of {usual} for {played}");
    check_recovery(world);
}

/// The number of frames that the nodes send in one second, before and after `disturb`.
fn frames_in_a_second(world: &mut World, disturb: impl Fn(&mut World)) -> (u64, u64) {
    let frames = |world: &mut World| {
        let before = world.counters.frames;
        world.run_to(world.now() + S);
        world.counters.frames - before
    };
    let usual = frames(world);
    disturb(world);
    (usual, frames(world))
}

/// Thousands of frames of a copy arrive at one moment. Each node answers only a few of them, and a single one if they
/// come from a foreign address.
pub(super) fn t8_few_replies_to_a_flood() {
    let mut world = five(true);
    let recording = of_a_copy(&world);
    reach(&mut world, "all are members", |world| world.all_in(set(&FIVE)));
    for (recording, answers) in [(recording.clone(), 32), (recording.from_a_foreign_address(), 1)] {
        let (usual, disturbed) = frames_in_a_second(&mut world, |world| {
            (0..50).for_each(|_| world.play_at_once(&recording, MS));
        });
        // Each greeting is answered once.
        assert!(disturbed <= usual + 2 * 5 * answers + 20, "{disturbed} frames instead of {usual}");
    }
    assert_eq!(resets(&world), 0);
    check_recovery(world);
}

/// A node has booted again. Its earlier frames carry valid nonces of the others, which answer with its later
/// incarnation.
pub(super) fn t8_few_replies_to_flood_of_earlier_incarnation() {
    let mut world = five(true);
    reach(&mut world, "all are members", |world| world.all_in(set(&FIVE)));
    let recording = world.record_for(S).sent_by(node(3));
    world.power_off(node(3));
    world.power_on(node(3), 0);
    reach(&mut world, "all are members again", |world| world.all_in(set(&FIVE)));
    let (usual, disturbed) = frames_in_a_second(&mut world, |world| {
        (0..50).for_each(|_| world.play_at_once(&recording, MS));
    });
    assert!(disturbed <= usual + 2 * 4 * 32 + 20, "{disturbed} frames instead of {usual}");
    check_recovery(world);
}

/// The flood arrives while the cluster starts and no node knows a nonce yet.
pub(super) fn t8_flood_hardly_delays_a_start() {
    let mut world = five(true);
    let recording = of_a_copy(&world);
    let quiet = time_to_form(five(true), &FIVE);
    (0..3 * 2_000).for_each(|third| world.play_at_once(&recording, third / 3 * MS));
    let disturbed = time_to_form(world.clone(), &FIVE);
    assert!(disturbed < quiet + S, "{disturbed} us instead of {quiet}");
    world.run_to(6 * S);
    assert_eq!(resets(&world), 0);
    check_recovery(world);
}

/// The clock of a node was set back, and there is no qdisk: only its peers know that it had a higher incarnation. It
/// must ask them before it chooses one.
pub(super) fn t1_starting_node_learns_its_incarnation() {
    let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..Options::calm(3, false) });
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3])));
    let before = world.key_of(node(3));
    world.power_off(node(3));
    reach(&mut world, "1 and 2 continue", |world| world.all_in(set(&[1, 2])));
    world.set_clock_back(node(3), 3_600);
    world.power_on(node(3), 0);
    reach(&mut world, "all are members again", |world| world.all_in(set(&[1, 2, 3])));
    assert!(world.key_of(node(3)) > before && resets(&world) == 0);
    check_recovery(world);
}

/// An incarnation without a network showed only on its slot. The next one has a clock that was set back, and cannot
/// read the qdisk. Its peers must tell it what they read there.
pub(super) fn t1_peers_tell_an_incarnation_from_its_slot() {
    let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..Options::calm(3, true) });
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3])));
    let first = world.key_of(node(3));
    world.power_off(node(3));
    reach(&mut world, "1 and 2 continue", |world| world.all_in(set(&[1, 2])));
    world.cut(&[node(3)], &[node(1), node(2)], true);
    world.power_on(node(3), 0);
    world.run_to(world.now() + 20 * S);
    let second = world.key_of(node(3));
    assert!(second > first, "the second incarnation has not begun");
    world.power_off(node(3));
    world.cut(&[node(3)], &[node(1), node(2)], false);
    world.unplug_qdisk(node(3), true);
    world.set_clock_back(node(3), 3_600);
    world.power_on(node(3), 0);
    world.run_to(world.now() + 20 * S);
    assert!(world.key_of(node(3)) > second && resets(&world) == 0);
    world.unplug_qdisk(node(3), false);
    check_recovery(world);
}

/// A machine whose clock was set back boots while it is cut off, so no peer can tell it its earlier incarnation. To the
/// others its frames are outdated. They have to tell it, or it could never join.
pub(super) fn t1_node_with_lower_incarnation_is_told() {
    let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..Options::calm(3, false) });
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3])));
    let before = world.key_of(node(3));
    world.power_off(node(3));
    reach(&mut world, "1 and 2 continue", |world| world.all_in(set(&[1, 2])));
    world.cut(&[node(3)], &[node(1), node(2)], true);
    world.set_clock_back(node(3), 3_600);
    world.power_on(node(3), 0);
    world.run_to(world.now() + 3 * S);
    assert!(world.key_of(node(3)) < before, "the clock did not lower the incarnation");
    world.cut(&[node(3)], &[node(1), node(2)], false);
    reach(&mut world, "the node resets", |world| resets(world) == 1);
    check_recovery(world);
}

/// Nodes that booted while they were cut off from each other know no nonces. After the cut they must hear each other
/// within little more than a heartbeat.
pub(super) fn t1_unacquainted_nodes_hear_each_other_soon() {
    for seed in 1..20 {
        let mut world = World::new(Options { seed, ..Options::calm(2, false) });
        world.cut(&[node(1)], &[node(2)], true);
        world.run_to(5 * S);
        world.cut(&[node(1)], &[node(2)], false);
        let begun = world.now();
        let sees = |world: &World, one: u8, other: u8| {
            let of_other = |status: Status| status.nodes.iter().any(|known| known.id == node(other) && known.alive);
            world.status_of(node(one)).is_some_and(of_other)
        };
        reach(&mut world, "both reachable", |world| sees(world, 1, 2) && sees(world, 2, 1));
        let took = world.now() - begun;
        assert!(took < 350 * MS, "seed {seed}: {} ms", took / MS);
    }
}

/// T3: a copy of a node's machine boots without a network but with access to the disks, while the original keeps
/// writing to its slot.
pub(super) fn t3_copied_node_does_not_disturb_original() {
    let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..Options::calm(3, true) });
    let (copied, all) = (node(3), set(&[1, 2, 3]));
    reach(&mut world, "all are members", |world| world.all_in(all));
    world.power_off(copied);
    reach(&mut world, "two left", |world| world.all_in(set(&[1, 2])));
    world.cut(&[copied], &[node(1), node(2)], true);
    world.power_on(copied, 0);
    let runs = |world: &mut World, seconds: u64| {
        for _ in 0..2 * seconds {
            world.clone_writes(copied);
            world.run_to(world.now() + 500 * MS);
        }
    };
    runs(&mut world, 20);
    let waits = |world: &World| world.status_of(copied).is_some_and(|status| status.waiting_for == Waiting::Clone);
    assert!(waits(&world), "the copy does not wait");
    // The original is off for a moment and comes back.
    world.run_to(world.now() + 10 * S);
    assert!(waits(&world), "the copy no longer waits");
    world.cut(&[copied], &[node(1), node(2)], false);
    world.power_off(copied);
    world.power_on(copied, S);
    reach(&mut world, "the copy joins after a reboot", |world| world.all_in(all));
    check_recovery(world);
}

/// No node reaches the qdisk, so all votes are needed, even that of a node without any disk.
pub(super) fn t3_node_without_disks_still_votes() {
    let mut world = world(3, &[1, 2, 3]);
    (1..=3).for_each(|id| world.unplug_qdisk(node(id), true));
    world.unplug_disk(node(3), 0, true);
    reach(&mut world, "the others work", |world| world.gate_open(node(1)) && world.gate_open(node(2)));
    check_recovery(world);
}

/// A machine is restored from a snapshot of its earlier incarnation, and cannot reach a disk. Its frames are addressed
/// to the right nonces, so only the refusal of their incarnation can make the others tell it of the later one.
pub(super) fn t1_restored_earlier_incarnation_is_told() {
    let (mut world, _, others) = all_in(Options { faults_for: 1_000 * S, ..Options::calm(3, false) });
    let (restored, earlier) = (others[0], world.key_of(others[0]));
    world.restore_later(restored, world.now() + 10 * S);
    world.power_off(restored);
    world.power_on(restored, 0);
    reach(&mut world, "the node has rejoined", |world| {
        world.all_in(set(&[1, 2, 3])) && world.key_of(restored) > earlier
    });
    world.unplug_disk(restored, 0, true);
    reach(&mut world, "the machine is restored", |world| world.counters.restores == 1);
    assert!(world.run_until(2 * S, |world| resets(world) == 1), "the earlier incarnation goes on");
}

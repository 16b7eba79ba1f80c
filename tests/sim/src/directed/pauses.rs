//! Situations in which a node could wait forever or repeat the same request forever (F1 to F5), and paused nodes, such
//! as VMs during a migration or a snapshot.

use quorate::base::Incarnation;
use quorate::config::TIMING;

use super::*;

/// F1: a member is excluded by a proposal that may have been committed, and its proposer has died. A later incarnation
/// of the proposer is reachable but knows nothing of the proposal. The member must not wait for its answer, or it would
/// propose in vain, and the cluster would never recover.
pub(super) fn f1_proposal_of_dead_incarnation_does_not_block() {
    let mut world = world(2, &[1, 2]);
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let other = if leader == node(1) { node(2) } else { node(1) };
    world.cut(&[leader], &[other], true);
    world.hang_qdisk(leader, world.now() + 7 * S);
    reach(&mut world, "a proposal without the coordinator is on the qdisk", |world| {
        let held = world.slot_on_disk(other).filter(|slot| slot.phase == Phase::Accepted);
        held.and_then(|slot| slot.accepted).is_some_and(|proposal| !proposal.view.members.contains(leader))
    });
    world.power_off(other);
    world.power_on(other, 700 * MS);
    // Heal the partition before the new incarnation has finished waiting for its peers.
    world.run_to(world.now() + 2 * S);
    world.cut(&[leader], &[other], false);
    world.run_to(world.now() + 6 * S);
    check_recovery(world);
}

/// F2: a target loses its registrations after the coordinator has read the keys and before it reserves. The conflict
/// requires another read of the keys, or the proof would retry the reservation forever.
pub(super) fn f2_registrations_lost_during_proof_are_read_again() {
    let mut world = World::new(Options { target_persists: false, ..Options::calm(2, true) });
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let victim = if leader == node(1) { node(2) } else { node(1) };
    world.power_off(victim);
    stop(&mut world, leader, preempts);
    world.pause_before(leader, |action| matches!(action, Action::Pr { command: PrCommand::ReadReservation, .. }));
    reach(&mut world, "the keys are read, but not the reservation", |world| world.is_paused(leader));
    world.reset_target(0);
    world.resume(leader);
    check_no_busy_loop(&mut world);
    reach(&mut world, "the survivor activated alone", |world| world.all_in(NodeSet::of(leader)));
    check_recovery(world);
}

/// F3: a target loses its registrations, and there is no quorum to order new ones. The node must not ask again after
/// each reply whether its key is registered for its I_T nexus.
pub(super) fn f3_lost_key_is_not_checked_endlessly() {
    let mut world = World::new(Options { target_persists: false, ..Options::calm(3, false) });
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3])));
    for one in [1, 2, 3] {
        let others: Vec<NodeId> = set(&[1, 2, 3]).iter().filter(|other| *other != node(one)).collect();
        world.cut(&[node(one)], &others, true);
    }
    world.reset_target(0);
    // Long enough to start asking, but not to give up.
    (0..5).for_each(|_| check_no_busy_loop(&mut world));
    check_recovery(world);
}

/// F4: a target loses its registrations between a REGISTER and the following RESERVE. LIO answers the RESERVE of an
/// unregistered initiator with NOT READY. The node must read the keys, or it would repeat the RESERVE forever.
pub(super) fn f4_reserve_refused_as_not_ready_reads_keys() {
    let options = Options { target_persists: false, personality: Personality::Lio, ..Options::calm(2, true) };
    let mut world = World::new(options);
    let first = node(1);
    world.pause_before(first, |action| matches!(action, Action::Pr { command: PrCommand::Reserve { .. }, .. }));
    world.keep_off(node(2));
    reach(&mut world, "about to reserve", |world| world.is_paused(first));
    world.reset_target(0);
    world.resume(first);
    reach(&mut world, "the node is a member, with or without a reset", |world| world.all_in(NodeSet::of(first)));
    check_recovery(world);
}

/// F5: the qdisk is formatted while a view that counts it waits for its activation. The new disk cannot confirm that
/// view, so the coordinator must not wait for it. The nodes have a quorum for a view without the disk.
pub(super) fn f5_qdisk_replaced_before_activation_is_dropped() {
    let mut world = World::new(Options { trace: true, ..Options::calm(2, true) });
    reach(&mut world, "the proof is complete", |world| world.story().iter().any(|line| line.contains("Proven")));
    world.new_qdisk(0x77);
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    check_recovery(world);
}

/// F52, F55: the qdisk is formatted under a running cluster, and the sectors of a member's slot are bad. That member
/// does not write there before a view without the disk is committed, so some node must propose such a view.
pub(super) fn f52_new_qdisk_with_bad_slot_is_dropped() {
    [node(1), node(2)].into_iter().for_each(new_qdisk_with_bad_slot);
}

fn new_qdisk_with_bad_slot(damaged: NodeId) {
    let (mut world, leader) = (world(2, &[1, 2]), node(1));
    let counted = |world: &World| world.status_of(leader).is_some_and(|status| status.qdisk_votes.is_some());
    reach(&mut world, "both are members, with the disk", |world| world.all_in(set(&[1, 2])) && counted(world));
    assert_eq!(led_by(&world, leader).and_then(|view| view.coordinator()), Some(leader));
    world.run_to(world.now() + S);
    world.pause_before(leader, |action| matches!(action, Action::QdiskRead { .. }));
    reach(&mut world, "about to read the disk", |world| world.is_paused(leader));
    world.new_qdisk(0x77);
    world.rot_slot(damaged);
    world.resume(leader);
    let claimed = |view: View| view.holds_qdisk && view.qdisk_uuid == 0x77;
    reach(&mut world, "both are members, with the new disk", |world| led_by(world, leader).is_some_and(claimed));
    check_recovery(world);
}

/// F36: all scores fall below `min_score`. The coordinator stops counting the qdisk, and the members must not continue
/// to count it through the coordinator.
pub(super) fn f36_members_count_qdisk_only_with_coordinator() {
    let mut world = world(3, &[1, 2, 3]);
    let all = set(&[1, 2, 3]);
    reach(&mut world, "all are members", |world| world.all_in(all));
    all.iter().for_each(|node| world.fail_heuristics(node));
    reach(&mut world, "no node counts the qdisk", |world| {
        all.iter().all(|node| world.status_of(node).is_some_and(|status| status.qdisk_votes.is_none()))
    });
    assert!(world.all_in(all), "a low score reset a node");
    check_recovery(world);
}

/// F39: each qdisk command takes seconds. A promise must be on the slot before it is given, so proposers must wait that
/// long. Otherwise there would be no consensus even with all nodes present, although there is without the disk.
pub(super) fn f39_slow_qdisk_does_not_prevent_agreement() {
    let mut world = world(3, &[1, 2, 3]);
    let all = set(&[1, 2, 3]);
    reach(&mut world, "all are members", |world| world.all_in(all));
    world.crawl_qdisk(all, true);
    world.run_to(world.now() + 10 * S);
    world.power_off(node(3));
    world.power_on(node(3), 2 * S);
    let begun = world.now();
    let back = world.run_until_exactly(120 * S, |world| world.now() > begun + 3 * S && world.all_in(all));
    assert!(back, "the node that booted was not admitted");
    world.crawl_qdisk(all, false);
    check_recovery(world);
}

/// F40: network and qdisk are lost and recover together. The disk is read before any peer is heard, and the first node
/// to read it must not evict peers that are about to be heard again.
pub(super) fn f40_returning_nodes_are_not_evicted() {
    let mut world = world(5, &[1, 2, 3, 4, 5]);
    let all = set(&[1, 2, 3, 4, 5]);
    reach(&mut world, "all are members", |world| world.all_in(all));
    let incarnations =
        |world: &World| -> Vec<_> { all.iter().map(|node| world.status_of(node).map(|s| s.incarnation)).collect() };
    let before = incarnations(&world);
    let (few, many) = ([node(1), node(2)], [node(3), node(4), node(5)]);
    let away = world.now() + 9 * S;
    all.iter().for_each(|node| world.hang_qdisk(node, away));
    world.cut(&few, &many, true);
    world.run_to(away);
    world.cut(&few, &many, false);
    world.run_to(away + 4 * S);
    assert!(world.all_in(all), "a node was evicted");
    // Repeat with failing heuristics instead of a failing disk.
    all.iter().for_each(|node| world.fail_heuristics(node));
    world.run_to(world.now() + 3 * S);
    world.cut(&few, &many, true);
    world.run_to(world.now() + 5 * S);
    all.iter().for_each(|node| world.restore_heuristics(node));
    world.cut(&few, &many, false);
    world.run_to(world.now() + 4 * S);
    assert!(world.all_in(all), "a node was evicted after the scores were low");
    assert_eq!(incarnations(&world), before, "a node was reset");
    check_recovery(world);
}

/// F47: the Azure host answers PREEMPT AND ABORT with a generic error. The node must not mistake that for a failing
/// path, or it would repeat the probe forever.
pub(super) fn f47_unanswered_probe_blocks_no_node() {
    let options = Options { target_aborts: false, personality: Personality::Azure, ..Options::calm(2, true) };
    let mut world = World::new(options);
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    check_recovery(world);
}

/// A pause of this length is always tolerated with the default timing.
const TOLERATED: u64 = 3 * S;

/// Five nodes with the timing for real hosts and a slow network. Returns the coordinator and the others.
fn on_real_hosts(qdisk: bool) -> (World, NodeId, [NodeId; 4]) {
    let trace = std::env::var_os("SIM_TRACE").is_some();
    let mut world = World::new(Options { trace, timing: TIMING, ..Options::calm(5, qdisk) });
    world.delay_frames(80 * MS);
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3, 4, 5])));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let others: Vec<NodeId> = set(&[1, 2, 3, 4, 5]).iter().filter(|other| *other != leader).collect();
    (world, leader, others.try_into().unwrap())
}

fn incarnations(world: &World, nodes: NodeSet) -> Vec<Option<Incarnation>> {
    nodes.iter().map(|node| world.status_of(node).map(|status| status.incarnation)).collect()
}

/// F48: a host pauses one VM, several at once or one after the other, or their network, for 3 s each, at any moment
/// between two heartbeats and two reads of the qdisk. No node may be evicted. A node that has just been paused itself
/// must not mistake its own pause for the silence of others.
pub(super) fn f48_pause_of_three_seconds_evicts_no_node() {
    // A node that has just regained the quorum disk waits before it evicts, so the test is repeated without one, where
    // nothing hides a wrong suspicion.
    [false, true].into_iter().for_each(pause_nodes);
}

fn pause_nodes(qdisk: bool) {
    let (mut world, leader, [second, third, fourth, fifth]) = on_real_hosts(qdisk);
    let all = set(&[1, 2, 3, 4, 5]);
    let before = incarnations(&world, all);
    let next = TOLERATED - 5 * MS;
    let cases: [&[(NodeId, u64)]; 7] = [
        &[(second, 0)],
        &[(leader, 0)],
        &[(leader, 0), (second, 0), (third, 70 * MS)],
        &[(leader, 0), (second, 0), (third, 0), (fourth, 0), (fifth, 0)],
        &[(leader, 0), (second, next)],
        &[(second, 0), (leader, next)],
        &[(second, 0), (third, next), (leader, 2 * next), (fourth, 3 * next)],
    ];
    // Heartbeats and disk intervals together have a period of one second.
    for phase in 0..6 {
        for (number, case) in cases.iter().enumerate() {
            let begun = world.now();
            let ends = case.iter().map(|&(node, at)| (at + TOLERATED, node, false));
            let mut moments: Vec<_> = case.iter().map(|&(node, at)| (at, node, true)).chain(ends).collect();
            moments.sort();
            for (at, node, begins) in moments {
                world.run_to(begun + at);
                if begins { world.pause(node, phase % 4 > 0) } else { world.resume(node) }
            }
            world.run_to(world.now() + 2 * S);
            assert!(world.all_in(all) && incarnations(&world, all) == before, "phase {phase}, case {number}");
        }
        for silent in [leader, second] {
            let others: Vec<NodeId> = all.without(NodeSet::of(silent)).iter().collect();
            world.cut(&[silent], &others, true);
            // The frames that are under way are lost too.
            world.run_to(world.now() + TOLERATED - 80 * MS);
            world.cut(&[silent], &others, false);
            world.run_to(world.now() + 2 * S);
            assert!(world.all_in(all) && incarnations(&world, all) == before, "phase {phase}, {silent} silent");
        }
        // The disks hang for the same time.
        all.iter().for_each(|node| {
            world.hang_qdisk(node, world.now() + TOLERATED);
            world.hang_disk(node, 0, world.now() + TOLERATED);
        });
        world.run_to(world.now() + TOLERATED + 2 * S);
        assert!(world.all_in(all) && incarnations(&world, all) == before, "phase {phase}, disks");
        world.run_to(world.now() + 170 * MS);
    }
    check_recovery(world);
}

/// F49: the coordinator dies, and a member is paused just as the next coordinator collects promises. No node suspects
/// the member, so it must not be excluded from the view after half a suspect time.
pub(super) fn f49_node_paused_during_prepare_stays_member() {
    let (mut world, leader, others) = on_real_hosts(true);
    let left: NodeSet = others.into_iter().collect();
    let before = incarnations(&world, left);
    world.power_off(leader);
    // The remaining node with the lowest rank proposes.
    stop(&mut world, others[0], prepares);
    world.pause(others[3], true);
    world.run_to(world.now() + TOLERATED);
    world.resume(others[3]);
    reach(&mut world, "a view without the coordinator", |world| world.all_in(left));
    assert_eq!(incarnations(&world, left), before, "a node was reset");
    check_recovery(world);
}

/// F52: a node is paused while another one is, and again soon after. The frames queued in its socket during the first
/// pause are replies to earlier messages. They must not make its own pause count as the silence of the other node.
pub(super) fn f52_own_pause_is_not_silence_of_others() {
    let all = set(&[1, 2, 3]);
    for late in (0..600).step_by(50) {
        let mut world = World::new(Options { timing: TIMING, trace: true, ..Options::calm(3, false) });
        world.delay_frames(MS);
        reach(&mut world, "all are members", |world| world.all_in(all));
        let begun = world.now() + 5 * S + late * MS;
        for (at, id, stands) in
            [(0, 3, true), (2_131, 1, true), (2_500, 3, false), (4_431, 3, true), (5_121, 1, false), (7_421, 3, false)]
        {
            world.run_to(begun + at * MS);
            if stands { world.pause(node(id), id == 1) } else { world.resume(node(id)) }
        }
        world.run_to(world.now() + 8 * S);
        assert!(!world.story().iter().any(|line| line.contains("PeerUnreachable")), "a node was considered lost");
        assert!(world.all_in(all), "a node was evicted: {:?}", world.counters.self_fences);
        check_recovery(world);
    }
}

/// F55: the view already counts a new qdisk when a member first reads it and finds its own slot damaged.
pub(super) fn f55_qdisk_with_a_members_lost_slot_is_dropped() {
    let (mut world, leader, member) = (world(2, &[1, 2]), node(1), node(2));
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    world.fail_reads(member, u32::MAX);
    world.run_to(world.now() + 2 * S);
    world.new_qdisk(0x77);
    let claimed = |view: View| view.holds_qdisk && view.qdisk_uuid == 0x77;
    reach(&mut world, "the new disk counts", |world| led_by(world, leader).is_some_and(claimed));
    world.run_to(world.now() + 2 * S);
    world.rot_slot(member);
    world.fail_reads(member, 0);
    reach(&mut world, "the member has rewritten its slot", |world| world.slot_on_disk(member).is_some());
    check_recovery(world);
}

/// F66: a view that evicts the paused coordinator is accepted and abandoned, and no acceptor learns of the abandonment.
/// The promises of its proposer show a later proposal. The coordinator can never propose again, and must make way.
pub(super) fn f66_coordinator_that_no_view_may_admit_makes_way() {
    let (mut world, leader, others) = all_in(Options::calm(5, false));
    let (proposer, acceptors) = (others[0], &others[1..]);
    world.lose_frames(proposer, |message| matches!(message, Message::Abandoned { .. }));
    for acceptor in acceptors {
        world.lose_frames(*acceptor, |message| matches!(message, Message::Accepted { .. } | Message::Prepare { .. }));
    }
    world.pause(leader, true);
    stop(&mut world, proposer, proposes);
    world.run_to(world.now() + 100 * MS);
    world.lose_frames(proposer, |message| matches!(message, Message::Accept { .. }));
    stop(&mut world, proposer, prepares);
    stop(&mut world, proposer, proposes);
    world.lose_frames(proposer, |message| matches!(message, Message::Prepare { .. }));
    stop(&mut world, proposer, prepares);
    world.resume(leader);
    // The proposer gives its term up. It hears all members, so they would follow it otherwise.
    world.run_to(world.now() + 6 * S);
    world.lose_no_frames();
    // The coordinator needs a new term for its next view.
    world.power_off(acceptors[2]);
    reach(&mut world, "the coordinator gives up", |world| world.counters.self_fences.contains_key("excluded"));
    check_recovery(world);
}

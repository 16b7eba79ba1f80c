//! Outages that affect all nodes at once: a switch that is silent or restarts, with or without the quorum disk behind
//! it.

use quorate::config::TIMING;

use super::*;

/// The network is silent, or a node is paused, for the tolerated time, starting at any moment. No
/// node may time out a peer. There is no quorum disk, which could hide a false suspicion.
pub(super) fn e1_short_silence_loses_no_node() {
    let mut world = World::new(Options { trace: true, timing: TIMING, ..Options::calm(5, false) });
    let all = set(&[1, 2, 3, 4, 5]);
    reach(&mut world, "all are members", |world| world.all_in(all));
    let tolerated = TIMING.tolerated_pause_ms() * MS;
    for phase in 0..10 {
        world.run_to(world.now() + 6 * S + phase * 23 * MS);
        world.cut_network(0, true);
        world.run_to(world.now() + tolerated);
        world.cut_network(0, false);
        world.run_to(world.now() + 6 * S);
        world.pause(node(2), true);
        world.run_to(world.now() + tolerated);
        world.resume(node(2));
    }
    world.run_to(world.now() + 6 * S);
    assert!(!world.story().iter().any(|line| line.contains("PeerUnreachable")), "a node was considered lost");
    check_recovery(world);
}

/// A cluster with the timing for real hosts. A node that resets boots again by itself.
fn behind_a_switch(nodes: u8) -> Options {
    Options { timing: TIMING, faults_for: 1_000 * S, ..Options::calm(nodes, true) }
}

/// The switch that connects all nodes is silent, starting at any moment. The last column is the maximum number of
/// resets.
pub(super) fn e2_restarting_switch_resets_no_node() {
    let table = "
        # nodes  router  disks   silent for s  resets
          5      yes     apart   0.5           0
          5      yes     apart   2             0
          5      yes     apart   5             0
          5      yes     apart   10            0
          5      yes     apart   60            0
          5      yes     behind  2             0
          5      yes     behind  5             0
          5      yes     behind  10            0
          5      yes     behind  60            0
          3      yes     apart   10            0
          3      yes     behind  10            0
          2      yes     apart   5             0
          2      yes     apart   10            0
          2      yes     apart   60            0
          2      yes     behind  10            0
        # Without heuristics, only the quorum disk and waiting distinguish a silent switch from dead nodes.
          5      no      apart   5             0
          5      no      apart   8.2           0
          5      no      apart   10            0
          5      no      behind  10            0
          3      no      apart   10            0
        ";
    let mut wrong = Vec::new();
    for line in table.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let [nodes, router, disks, silent_s, resets] = columns[..] else { panic!("{line}") };
        for phase in 0..4 {
            let options = Options { heuristics: router == "yes", ..behind_a_switch(nodes.parse().unwrap()) };
            let trace = std::env::var_os("SIM_TRACE").is_some();
            let mut world = World::new(Options { trace, seed: phase + 1, ..options });
            let all: NodeSet = (1..=world.options().nodes).map(node).collect();
            reach(&mut world, "all are members", |world| world.all_in(all));
            world.run_to(world.now() + 10 * S + phase * 130 * MS);
            let boots = world.counters.boots;
            world.silence_switch(disks == "behind");
            world.run_to(world.now() + (silent_s.parse::<f64>().unwrap() * S as f64) as u64);
            world.end_silence(2 * S);
            let back = world.now();
            let quorate = |world: &World| {
                all.iter().all(|id| world.status_of(id).is_some_and(|status| status.flags.contains(NodeFlags::QUORATE)))
            };
            let took = if world.run_until_exactly(30 * S, quorate) { (world.now() - back) / MS } else { u64::MAX };
            world.run_to(back + 30 * S);
            holds(&world);
            let lost = world.counters.boots - boots;
            if lost > resets.parse().unwrap() || took > 1_500 {
                wrong.push(format!("{line}: {lost} reset, quorate after {took} ms, phase {phase}"));
            }
            check_recovery(world);
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// One of two nodes boots while their switch is silent. When the switch returns, the router may answer the booted node
/// first, which must not evict the node that has been working.
pub(super) fn e3_node_booted_behind_silent_switch_evicts_none() {
    for (silent_s, seed) in [20, 60].into_iter().flat_map(|silent_s| (1..=5).map(move |seed| (silent_s, seed))) {
        let trace = std::env::var_os("SIM_TRACE").is_some();
        let mut world = World::new(Options { trace, seed, ..behind_a_switch(2) });
        let all = set(&[1, 2]);
        reach(&mut world, "both are members", |world| world.all_in(all));
        world.run_to(world.now() + 10 * S);
        let works = node(1 + (seed % 2) as u8);
        let boots = node(2 - (seed % 2) as u8);
        let before = world.status_of(works).unwrap().incarnation;
        world.silence_switch(false);
        world.run_to(world.now() + 5 * S);
        world.power_off(boots);
        world.power_on(boots, 2 * S);
        world.run_to(world.now() + silent_s * S);
        world.end_silence(0);
        reach(&mut world, "both are members again", |world| world.all_in(all));
        assert_eq!(world.status_of(works).unwrap().incarnation, before, "{works} was reset, {silent_s} s, seed {seed}");
        check_recovery(world);
    }
}

/// Network and disks are lost. The disks return first, and to one node after the other: a node that has not regained
/// its disk is not dead.
pub(super) fn e4_node_without_its_disk_is_not_dead() {
    for seed in 1..=4 {
        let options = Options { heuristics: false, seed, ..behind_a_switch(3) };
        let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..options });
        let all = set(&[1, 2, 3]);
        reach(&mut world, "all are members", |world| world.all_in(all));
        world.run_to(world.now() + 10 * S);
        let boots = world.counters.boots;
        world.silence_switch(true);
        world.run_to(world.now() + 5 * S);
        world.reach_disks_again(5 * S);
        world.run_to(world.now() + 12 * S);
        world.end_silence(0);
        world.run_to(world.now() + 10 * S);
        assert_eq!(world.counters.boots, boots, "a node was reset, seed {seed}");
        check_recovery(world);
    }
}

/// Each kind of accident, across many cluster configurations.
///
/// F57: A copy whose disks are attached late, or whose original is paused for a moment, must not choose an incarnation,
/// or the original would reset.
pub(super) fn e5_accidents_reset_no_node() {
    Accident::ALL.into_iter().for_each(check_accident);
    // Only in this world must a node test its own link again before it evicts another one.
    let report = crate::run(Options { qdisk: true, ..Options::draw_for_accident(30, Accident::Switch) });
    assert!(report.violation.is_none(), "a restart of the switch has done harm: {report}");
}

/// Network and disks are lost. The disks of one node return, fail again for a moment, and return.
pub(super) fn e6_bouncing_disk_path_evicts_no_node() {
    for seed in 0..12 {
        let first = node(1 + seed as u8 % 3);
        let mut world = World::new(Options { heuristics: false, seed, drift_ppm: 5_000, ..behind_a_switch(3) });
        reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3])));
        world.run_to(world.now() + 10 * S);
        world.silence_switch(true);
        world.run_to(world.now() + 10 * S);
        for (unplugged, length) in [(false, 1_200 * MS), (true, 800 * MS), (false, 8 * S)] {
            world.unplug_qdisk(first, unplugged);
            world.unplug_disk(first, 0, unplugged);
            world.run_to(world.now() + length);
        }
        world.end_silence(0);
        world.run_to(world.now() + 10 * S);
        assert!(world.counters.self_fences.is_empty(), "a node was reset after the disks of {first} bounced");
        check_recovery(world);
    }
}

/// After a long silence one node reaches the router before the others. They get `HOLD_DOWN_MS` to follow, and no more.
///
/// F58: After an outage of all, the first node whose switch port returns, or whose disk path returns twice, must not
/// evict the others.
pub(super) fn e7_switch_that_returns_port_by_port_resets_no_node() {
    for (nodes, first, others_follow) in [(2, 1, true), (2, 2, true), (3, 1, true), (5, 4, true), (3, 2, false)] {
        let mut world = World::new(behind_a_switch(nodes));
        let all: NodeSet = (1..=nodes).map(node).collect();
        reach(&mut world, "all are members", |world| world.all_in(all));
        world.cut_network(0, true);
        all.iter().for_each(|id| world.fail_heuristics(id));
        world.run_to(world.now() + 30 * S);
        world.restore_heuristics(node(first));
        world.run_to(world.now() + 12 * S);
        if others_follow {
            world.heal();
            world.run_to(world.now() + 10 * S);
            assert!(world.counters.self_fences.is_empty(), "node {first} of {nodes} evicted the others");
        } else {
            reach(&mut world, "the first one continues alone", |world| world.all_in(set(&[first])));
        }
        check_recovery(world);
    }
}

/// The network recovers when some peers have timed out and others have not yet.
///
/// F60: A switch is silent for about one suspect time. The coordinator loses one peer and hears the others just in
/// time. It must not evict that one.
pub(super) fn e8_silence_of_one_suspect_time_resets_no_node() {
    for (qdisk, seed) in [true, false].into_iter().flat_map(|qdisk| (1..=6).map(move |seed| (qdisk, seed))) {
        let mut formed =
            World::new(Options { qdisk, seed, delay_max: 10 * MS, drift_ppm: 5_000, ..behind_a_switch(5) });
        formed.run_to(25 * S);
        assert!(formed.all_in(set(&[1, 2, 3, 4, 5])), "not reached: all are members");
        // One port returns a second after the others.
        let (mut world, others) = (formed.clone(), [1, 2, 3, 4].map(node));
        world.cut_network(0, true);
        world.run_to(world.now() + 2_900 * MS);
        world.cut_network(0, false);
        world.cut(&others, &[node(5)], true);
        world.run_to(world.now() + S);
        world.cut(&others, &[node(5)], false);
        world.run_to(world.now() + 2 * S);
        assert!(world.all_in(set(&[1, 2, 3, 4, 5])), "the last port's node was evicted, seed {seed}, qdisk {qdisk}");
        for silent_ms in (2_900..3_300).step_by(20) {
            let mut world = formed.clone();
            world.silence_switch(false);
            world.run_to(world.now() + silent_ms * MS);
            world.end_silence(0);
            world.run_to(world.now() + 2 * S);
            holds(&world);
            assert!(world.counters.self_fences.is_empty(), "a reset after {silent_ms} ms, seed {seed}, qdisk {qdisk}");
        }
    }
}

/// The strongest of three partitions has waited for the network. Its coordinator then evicts the others, and no member
/// competes with it.
///
/// F61: A member that notices its isolation only when its turn has come would propose before the grace period and its
/// coordinator's wait are over.
pub(super) fn e9_coordinator_acts_first_after_a_wait() {
    for seed in 1..=8 {
        let mut world = World::new(Options { seed, ..behind_a_switch(7) });
        let all: NodeSet = (1..=7).map(node).collect();
        reach(&mut world, "all are members", |world| world.all_in(all));
        world.run_to(world.now() + 10 * S + seed * 23 * MS);
        let term = world.view_of(node(1)).unwrap().0.id.term;
        let mut nodes: Vec<NodeId> = all.iter().collect();
        nodes.sort_by_key(|id| Some(*id) != term.node);
        // The members notice the split before their coordinator does.
        world.cut(&nodes[1..3], &nodes[3..], true);
        world.run_to(world.now() + S);
        world.cut(&nodes[..1], &nodes[3..], true);
        world.cut(&nodes[3..5], &nodes[5..], true);
        reach(&mut world, "the strongest side continues", |world| world.all_in(nodes[..3].iter().copied().collect()));
        assert_eq!(world.status_of(nodes[1]).unwrap().promised, term, "a member proposed, seed {seed}");
    }
}

/// One of two nodes is cut off, and the qdisk of the other fails every 12 s. Only a long failure that began with the
/// silence can count as a shared outage.
pub(super) fn e10_repeated_disk_failures_delay_an_eviction_once() {
    for (fails_for, evicted_within) in [(S, 12 * S), (3 * S, 24 * S)] {
        let mut world = World::new(behind_a_switch(2));
        reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
        world.run_to(world.now() + 10 * S);
        world.cut_network(0, true);
        world.fail_heuristics(node(2));
        for _ in 0..evicted_within / (12 * S) {
            for (unplugged, length) in [(false, 2 * S), (true, fails_for), (false, 10 * S - fails_for)] {
                world.unplug_qdisk(node(1), unplugged);
                world.run_to(world.now() + length);
            }
        }
        holds(&world);
        assert!(world.all_in(set(&[1])), "no eviction with failures of {} s", fails_for / S);
    }
}

/// Two of three nodes die at the same moment, which may be any moment. Once their slots have stopped changing, the
/// survivor has no reason to blame its network.
///
/// F69: The slots still look alive when the peers are lost. The grace period that this begins must not run to its end.
pub(super) fn e11_dead_majority_gets_no_grace_period() {
    for seed in 1..=12 {
        let (mut world, leader, others) = all_in(Options { seed, ..behind_a_switch(3) });
        world.run_to(world.now() + 10 * S + seed * 43 * MS);
        let survivor = if seed % 2 == 0 { leader } else { others[0] };
        (1..=3).map(node).filter(|id| *id != survivor).for_each(|id| world.power_off(id));
        world.pause_before(survivor, |action| prepares(action) || proposes(action));
        let within = (TIMING.suspect_ms() + 4 * u64::from(TIMING.disk_interval_ms)) * MS;
        assert!(world.run_until(within, |world| world.is_paused(survivor)), "node {survivor} waits, seed {seed}");
        holds(&world);
    }
}

/// Three partitions wait for the network, and two of them die meanwhile. Only the first of the survivors proposes.
pub(super) fn e12_survivors_take_turns_after_a_wait() {
    for seed in 1..=4 {
        let (mut world, leader, others) = all_in(Options { seed, ..behind_a_switch(5) });
        world.run_to(world.now() + 10 * S + seed * 43 * MS);
        let (few, many) = (&others[..2], [leader, others[2], others[3]]);
        world.cut(few, &many, true);
        world.cut(&many[..1], &many[1..], true);
        world.run_to(world.now() + 10 * S);
        many.iter().for_each(|id| world.power_off(*id));
        check_never(&world, few[1], 20 * S, prepares);
        reach(&mut world, "the survivors go on", |world| world.all_in(few.iter().copied().collect()));
    }
}

/// While the switch is silent, two of three nodes are paused for a time that is tolerated: from about the beginning of
/// the silence, or later. Their slots then do not change for longer than that time, and their next write is slow.
pub(super) fn e13_pause_behind_a_silent_switch_resets_no_node() {
    // About one in fifty phases of pause, write and read is the worst one.
    for (seed, after) in (1..=12).map(|seed| (seed, 5 * S)).chain((1..=70).map(|seed| (seed, 0))) {
        let (mut world, _, others) = all_in(Options { seed, heuristics: false, ..behind_a_switch(3) });
        world.run_to(world.now() + 10 * S + seed * 61 % 1000 * MS);
        world.silence_switch(false);
        world.run_to(world.now() + after + seed * 83 % 1000 * MS);
        others.iter().for_each(|id| world.pause(*id, true));
        world.run_to(world.now() + TIMING.tolerated_pause_ms() * MS);
        others.iter().for_each(|id| world.hang_qdisk(*id, world.now() + 400 * MS));
        others.iter().for_each(|id| world.resume(*id));
        world.run_to(world.now() + 2 * S);
        world.end_silence(0);
        world.run_to(world.now() + 10 * S);
        assert!(world.counters.self_fences.is_empty(), "a node was reset, seed {seed}, pause after {after} us");
        check_recovery(world);
    }
}

/// A node has begun to take over when it finds that the others are alive behind a cut network. When that returns, at
/// once or link by link, they get the time to answer.
pub(super) fn e14_candidate_waits_for_returning_nodes() {
    for (seed, apart) in (1..=6).flat_map(|seed| [(seed, 0), (seed, S)]) {
        let (mut world, leader, others) = all_in(Options { seed, heuristics: false, ..behind_a_switch(3) });
        world.run_to(world.now() + 10 * S);
        let (candidate, paused) = (others[0], [others[1], leader]);
        world.cut_network(0, true);
        paused.iter().for_each(|id| world.pause(*id, true));
        pause_at(&mut world, candidate, prepares);
        world.hang_qdisk(candidate, world.now() + S);
        [candidate, leader, others[1]].iter().for_each(|id| world.resume(*id));
        world.run_to(world.now() + (2 + seed) * S + seed * 31 * MS);
        world.cut(&[candidate], &paused[..1], false);
        world.run_to(world.now() + apart);
        world.cut_network(0, false);
        world.run_to(world.now() + 15 * S);
        assert!(world.counters.self_fences.is_empty(), "a node was reset, seed {seed}, links {apart} us apart");
        check_recovery(world);
    }
}

/// Two of three nodes still hear each other, so there is no tie. Either their pings are unanswered while their score
/// stands, or they reach the router again some seconds before the third node does.
pub(super) fn e7_pair_without_its_router_evicts_nobody() {
    for score_stands in [true, false] {
        let (mut world, all) = (World::new(behind_a_switch(3)), set(&[1, 2, 3]));
        reach(&mut world, "all are members", |world| world.all_in(all));
        world.run_to(world.now() + 10 * S);
        world.cut(&[node(3)], &[node(1), node(2)], true);
        if score_stands {
            all.iter().for_each(|id| world.set_cable(id, quorate::cluster::event::Grade::Silent));
        } else {
            all.iter().for_each(|id| world.fail_heuristics(id));
            world.run_to(world.now() + 30 * S);
            (1..=2).for_each(|id| world.restore_heuristics(node(id)));
        }
        world.run_to(world.now() + 12 * S);
        assert!(world.counters.self_fences.is_empty(), "with a score that stands: {score_stands}");
    }
}

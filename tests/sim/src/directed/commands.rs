//! Routine commands beside one fault: they stop nothing that would have run, and reset nobody.

use quorate::base::directives::Verb;
use quorate::base::service::Operation::{Probe, Start, Stop};
use quorate::base::service::{Obstacle, State};
use quorate::cluster::event::Grade;
use quorate::cluster::leaving::Manner;
use quorate::cluster::services::NoPlace;
use quorate::cluster::services::spec::ServiceSpec;
use quorate::cluster::status::Stage;
use quorate::cluster::status::progress::Progress;
use quorate::config::TIMING;
use quorate::health::{Onsets, Trouble};
use quorate::scsi::target::Personality;

use super::*;
use crate::DeadStop;
use crate::world::Defect;

/// V3, S3: each wish that can stop a service meets a stop that hangs, and then ends. The service runs again in place.
pub(super) fn v3_planned_stop_stays_planned_when_its_wish_ends() {
    type Change = fn(&mut World);
    let wishes: [(Change, Change); 4] = [
        (|world| world.shut_down(node(2)), |world| world.call_off_shutdown(node(2))),
        (|world| command(world, Verb::Drain, 2), |world| command(world, Verb::Undrain, 2)),
        (|world| command(world, Verb::Stop, 0), |world| command(world, Verb::Start, 0)),
        (
            |world| reconfigure(world, |settings| settings.services[0] = web(&[3])),
            |world| reconfigure(world, |settings| settings.services[0] = web(&[2, 3])),
        ),
    ];
    for (begin, end) in wishes {
        for can_start in [true, false] {
            let mut world = running(&[web(&[2, 3])]);
            world.add_defect(Defect::Hangs(Stop), set(&[2]), MOUNT, FOREVER);
            if !can_start {
                world.add_defect(Defect::Fails(Start), set(&[2]), MOUNT, FOREVER);
            }
            begin(&mut world);
            expect_resets(&mut world, 0);
            end(&mut world);
            expect_resets(&mut world, 0);
            expect_resets(&mut world, 0);
            assert_eq!(world.answering(ADDRESS) == set(&[2]), can_start);
        }
    }
}

/// These nodes with the shipped timing. The first service runs on node 2.
fn shipped(nodes: u8, qdisk: bool, specs: &[ServiceSpec]) -> World {
    running_in(Options { timing: TIMING, ..Options::calm(nodes, qdisk) }, specs)
}

/// V5: the array stalls for the last node. Only a stall beyond `max_disk_stall_ms` restarts the daemon.
pub(super) fn v5_stall_of_the_array_restarts_no_daemon() {
    for (stall, starts) in [(25 * S, 1), (45 * S, 2)] {
        let mut world = shipped(2, true, &[web(&[2, 1])]);
        world.power_off(node(1));
        wait(&mut world, 30 * S);
        world.hang_qdisk(node(2), world.now() + stall);
        world.hang_disk(node(2), 0, world.now() + stall);
        wait(&mut world, stall + 10 * S);
        arrives(&mut world, 2);
        assert_eq!(times(&world, Start, DAEMON).len(), starts);
    }
}

/// V7: BUSY is a disk fault only if it lasts for `io_timeout_ms`.
pub(super) fn v7_busy_target_taints_only_after_the_timeout() {
    for (busy, is_tainted) in [(3 * S, false), (8 * S, true)] {
        let mut world = shipped(3, true, &[web(&[2, 3])]);
        world.keep_target_busy(0, world.now() + busy);
        wait(&mut world, busy + 2 * S);
        assert_eq!(world.report_of(node(2), 0).unwrap().tainted, is_tainted);
    }
}

/// Node 3 stands still, as it has announced.
fn pause_third(world: &mut World) {
    world.expect_pause(node(3), 300 * S);
    wait(world, S);
    world.pause(node(3), true);
    wait(world, 5 * S);
}

/// S6: beside a paused member nothing is stopped that could not start again.
pub(super) fn s6_paused_member_costs_no_service() {
    let mut world = shipped(4, true, &[ServiceSpec { restarts: 0, ..web(&[2, 1]) }]);
    world.power_off(node(4));
    wait(&mut world, 30 * S);
    pause_third(&mut world);
    for verb in [Verb::Restart, Verb::Move] {
        assert!(!world.request_service(node(1), request(verb, 0)), "{verb:?} is accepted");
    }
    world.power_on(node(4), 0);
    stays(&mut world, 30 * S);
    // The first start fails too, so the owner holds nothing for a while.
    world.add_defect(Defect::Fails(Start), set(&[2]), GROUP, 10 * S);
    world.end_resource(GROUP);
    wait(&mut world, 60 * S);
    assert_eq!(world.answering(ADDRESS), set(&[2]));
    world.resume(node(3));
    reach(&mut world, "the fourth node has joined", |world| world.all_in(set(&[1, 2, 3, 4])));
}

/// S6: the owner dies beside a paused member. The new view waits for that member, until an operator fences it.
pub(super) fn s6_fence_ends_the_wait_for_a_paused_member() {
    let mut world = shipped(3, true, &[web(&[2, 1])]);
    pause_third(&mut world);
    world.power_off(node(2));
    wait(&mut world, 40 * S);
    assert!(world.answering(ADDRESS).is_empty(), "not reached: a service that waits");
    world.request_eviction(node(1), node(3));
    arrives(&mut world, 1);
}

/// S6: a node boots while a disk is dead for all. A view with it could not be activated.
pub(super) fn s6_dead_disk_admits_no_node() {
    let mut world = running_in(Options { data_disks: 2, ..Options::calm(3, true) }, &[web(&[2, 3])]);
    world.power_off(node(3));
    reach(&mut world, "two members", |world| world.all_in(set(&[1, 2])));
    (1..=3).for_each(|id| world.unplug_disk(node(id), 1, true));
    wait(&mut world, 10 * S);
    world.power_on(node(3), 0);
    wait(&mut world, 40 * S);
    assert!(world.all_in(set(&[1, 2])));
}

/// S6: a peer dies while the owner stops its service in order to leave. The owner stays, and the service runs.
pub(super) fn s6_leave_asks_again_when_the_workload_has_stopped() {
    for (nodes, qdisk) in [(3, false), (2, true)] {
        let mut world = shipped(nodes, qdisk, &[web(&[2])]);
        [GROUP, MOUNT, DAEMON].into_iter().for_each(|it| world.add_defect(Defect::Slow, set(&[2]), it, 10 * S));
        assert!(world.type_leave(node(2), Manner::IfHarmless, false));
        wait(&mut world, 500 * MS);
        world.power_off(node(1));
        assert!(world.run_until_exactly(30 * S, |world| !world.is_leaving(node(2))), "the leave goes on");
        assert_eq!(world.counters.left + world.counters.left_without_consent, 0);
        arrives(&mut world, 2);
    }
}

/// S6: two of three nodes begin to leave at the same moment. They must not both go.
pub(super) fn s6_two_leaves_at_once_keep_the_quorum() {
    let (mut world, leader, others) = all_in(Options { timing: TIMING, ..Options::calm(3, false) });
    wait(&mut world, 3 * S);
    world.delay_frames(100 * MS);
    for leaver in &others {
        assert!(world.type_leave(*leaver, Manner::IfHarmless, false));
    }
    wait(&mut world, 150 * S);
    assert!(world.status_of(leader).unwrap().quorate && world.counters.left_without_consent == 0);
}

/// S6: a leave is refused if the view without the node could not become active.
pub(super) fn s6_leave_is_refused_beside_a_dead_disk_or_a_pause() {
    let world = running_in(Options { data_disks: 2, ..Options::calm(3, true) }, &[web(&[2, 1])]);
    let faults: [fn(&mut World); 2] =
        [pause_third, |world| (1..=3).for_each(|id| world.unplug_disk(node(id), 1, true))];
    for fault in faults {
        let mut world = world.clone();
        fault(&mut world);
        wait(&mut world, 10 * S);
        assert!(!world.type_leave(node(2), Manner::IfHarmless, false));
    }
}

/// All nodes shut down, each in turn 30 s after the others. It can still unmount, and then all are gone within 10 s.
pub(super) fn l1_shutdown_of_all_keeps_the_quorum_for_the_slowest() {
    for (nodes, qdisk) in [(2, true), (3, true), (3, false), (5, true), (5, false)] {
        let (world, ..) = all_in(Options { timing: TIMING, lockspaces: 1, ..Options::calm(nodes, qdisk) });
        for slow in (1..=nodes).map(node) {
            let mut world = world.clone();
            wait(&mut world, 5 * S);
            for id in (1..=nodes).map(node) {
                world.keep_off(id);
                assert!(id == slow || world.type_leave(id, Manner::Shutdown, false));
            }
            wait(&mut world, 30 * S);
            assert!(world.type_leave(slow, Manner::Shutdown, false));
            wait(&mut world, 10 * S);
            assert!((1..=nodes).all(|id| !world.is_on(node(id))), "{nodes} nodes, of which {slow} is slow");
            assert!(world.counters.self_fences.is_empty());
        }
    }
}

/// CONFIG: node 3 refuses a configuration, and then reboots. The change waits for that node.
pub(super) fn config_refusal_outlasts_the_node() {
    let (mut world, ..) = all_in(Options::calm(3, true));
    let number = world.make_configuration(|settings| settings.timing.max_disk_stall_ms += 1);
    (1..=2).for_each(|id| world.give_configuration(node(id), number));
    wait(&mut world, 5 * S);
    world.power_off(node(3));
    wait(&mut world, 30 * S);
    let status = world.status_of(node(1)).unwrap();
    assert_eq!((status.config.version, status.lacking_staged()), (1, set(&[3])));
}

/// I8: the coordinator dies, and the next in turn gets no large frames. It would miss a promise, and fence its sender.
pub(super) fn i8_node_that_misses_large_frames_does_not_lead() {
    let (mut world, leader, others) = all_in(Options { timing: TIMING, ..Options::calm(3, true) });
    let [deaf, healthy] = others[..] else { panic!("three nodes") };
    let is_large = |message: &Message| matches!(message, Message::Promise { .. });
    [deaf, healthy].into_iter().for_each(|it| world.lose_frames(it, is_large));
    world.report_large_frames(deaf, true);
    wait(&mut world, 3 * S);
    world.power_off(leader);
    let mut race = world.clone();
    [deaf, healthy].into_iter().for_each(|it| race.pause_before(it, prepares));
    reach(&mut race, "a node begins a term", |world| world.is_paused(deaf) || world.is_paused(healthy));
    assert!(race.is_paused(healthy), "the deaf node has the first turn");
    wait(&mut world, 40 * S);
    assert_eq!(led_by(&world, healthy).and_then(|view| view.coordinator()), Some(healthy));
}

/// S6, V7: the owner has lost its disk. After the leave of a fourth node, the rest could not fence that owner.
pub(super) fn s6_leave_keeps_the_votes_for_a_fence_that_is_due() {
    let mut world = shipped(4, false, &[web(&[2, 3])]);
    world.unplug_disk(node(2), 0, true);
    wait(&mut world, 8 * S);
    assert!(!world.type_leave(node(1), Manner::IfHarmless, false));
    arrives(&mut world, 3);
}

/// The owner and a third member have lost their link, and both reach the coordinator. Views become active as usual, so
/// a crash loop fails over.
pub(super) fn s6_crash_loop_fails_over_beside_a_cut_link() {
    let mut world = shipped(3, true, &[web(&[2, 1])]);
    world.cut(&[node(2)], &[node(3)], true);
    wait(&mut world, 60 * S);
    let view = led_by(&world, node(1)).unwrap();
    assert_eq!((view.coordinator(), view.members), (Some(node(1)), set(&[1, 2, 3])));
    world.add_defect(Defect::Crashes, set(&[2]), DAEMON, FOREVER);
    world.end_resource(DAEMON);
    assert!(world.run_until(300 * S, |world| world.answering(ADDRESS) == set(&[1])));
    holds(&world);
}

/// TRUTH: with that link cut the service runs, and no node calls it down.
pub(super) fn truth_cut_link_takes_no_service_down() {
    let mut world = shipped(3, true, &[web(&[2, 1])]);
    world.cut(&[node(2)], &[node(3)], true);
    for id in 1..=3 {
        assert!(!world.troubles_after(node(id), 60 * S).contains(Trouble::ServiceDown), "on node {id}");
    }
    assert_eq!(world.answering(ADDRESS), set(&[2]));
}

/// A node is off, so the coordinator's shutdown lends its vote. The node that comes back joins, and relieves it.
pub(super) fn node_joins_while_the_coordinator_lends_its_vote() {
    let (mut world, leader, others) = all_in(Options { timing: TIMING, ..Options::calm(3, false) });
    world.power_off(others[1]);
    wait(&mut world, 30 * S);
    world.keep_off(leader);
    assert!(world.type_leave(leader, Manner::Shutdown, false));
    wait(&mut world, 5 * S);
    world.power_on(others[1], 0);
    assert!(world.run_until(30 * S, |world| world.all_in(others.iter().copied().collect())));
    holds(&world);
}

/// The owner of a service crashes and boots just as the coordinator shuts down. The lent vote delays no failover.
pub(super) fn service_fails_over_while_the_coordinator_lends_its_vote() {
    let mut world = shipped(3, false, &[web(&[2, 3])]);
    assert_eq!(led_by(&world, node(1)).unwrap().coordinator(), Some(node(1)));
    world.power_off(node(2));
    wait(&mut world, 200 * MS);
    world.keep_off(node(1));
    assert!(world.type_leave(node(1), Manner::Shutdown, false));
    world.power_on(node(2), 20 * S);
    assert!(world.run_until(60 * S, |world| !world.answering(ADDRESS).is_empty()));
    holds(&world);
}

/// All nodes shut down, one shortly after the other. The slowest can still go, and none resets itself.
pub(super) fn staggered_shutdowns_end_soon() {
    for (nodes, qdisk) in [(2, true), (3, false), (5, false)] {
        let (mut running, ..) = all_in(Options { timing: TIMING, lockspaces: 1, ..Options::calm(nodes, qdisk) });
        wait(&mut running, 5 * S);
        for stagger_ms in [100, 400, 1000, 6000] {
            let mut world = running.clone();
            for id in (1..=nodes).map(node) {
                world.keep_off(id);
                assert!(world.type_leave(id, Manner::Shutdown, false));
                wait(&mut world, stagger_ms * MS);
            }
            let are_off = world.run_until(11 * S, |world| (1..=nodes).all(|id| !world.is_on(node(id))));
            assert!(are_off && world.counters.self_fences.is_empty(), "{nodes} nodes, {stagger_ms} ms apart");
            holds(&world);
        }
    }
}

/// TRUTH: a required unit is stopped, and the service goes on. A request does not make the service count as down.
pub(super) fn truth_request_beside_an_inactive_requirement() {
    let spec = ServiceSpec { nodes: web(&[2]).nodes, ..crate::world::service_spec(web(&[2]).id, 4..8) };
    let mut world = booting(Options { timing: TIMING, ..Options::calm(3, true) }, &[spec]);
    reach(&mut world, "it runs", |world| !world.answering(7).is_empty());
    wait(&mut world, 10 * S);
    world.add_defect(Defect::CheckSays(quorate::base::service::Fault::Inactive), set(&[2]), 4, FOREVER);
    wait(&mut world, 60 * S);
    command(&mut world, Verb::Freeze, 0);
    command(&mut world, Verb::Thaw, 0);
    assert!(!world.troubles_after(node(1), 200 * S).contains(Trouble::ServiceDown));
    assert_eq!(world.answering(7), set(&[2]));
}

/// S7: the wait of a blind tie counts from the loss of the rival, even if the stronger side stalls meanwhile.
pub(super) fn s7_stall_does_not_prolong_a_tie() {
    let options =
        Options { timing: TIMING, faults_for: 1_000 * S, heuristics: false, router: false, ..Options::calm(2, true) };
    let (mut world, leader, others) = all_in(options);
    wait(&mut world, 10 * S);
    world.cut(&[leader], &others, true);
    wait(&mut world, 200 * S);
    assert_eq!(led_by(&world, leader).unwrap().members, set(&[1, 2]), "not reached: a tie");
    world.pause(leader, true);
    wait(&mut world, 3500 * MS);
    world.resume(leader);
    assert!(world.run_until(120 * S, |world| world.all_in(NodeSet::of(leader))), "the wait has begun again");
}

/// S11: a move waits for a probe of its target that is repeated, and the service runs meanwhile.
pub(super) fn s11_move_waits_for_a_repeated_probe() {
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::Hangs(Probe), set(&[3]), DAEMON, 12 * S);
    command(&mut world, Verb::Move, 3);
    stays(&mut world, 10 * S);
    assert_eq!(world.report_of(node(3), 0).unwrap().obstacle, Some(Obstacle::Probing), "not reached: a late probe");
    arrives(&mut world, 3);
}

/// S8: a service runs beside an inactive requirement. It could start nowhere, so its restart is refused.
pub(super) fn s8_restart_without_a_place_is_refused() {
    let spec = ServiceSpec { nodes: web(&[2]).nodes, ..crate::world::service_spec(WEB, 4..8) };
    let mut world = booting(Options { timing: TIMING, ..Options::calm(3, true) }, &[spec]);
    reach(&mut world, "it runs", |world| !world.answering(7).is_empty());
    wait(&mut world, 10 * S);
    assert!(world.clone().request_service(node(1), request(Verb::Restart, 0)));
    world.add_defect(Defect::CheckSays(quorate::base::service::Fault::Inactive), set(&[2]), 4, FOREVER);
    wait(&mut world, 60 * S);
    assert!(!world.request_service(node(1), request(Verb::Restart, 0)), "the restart is accepted");
}

/// TRUTH: the restart of a daemon that keeps crashing fails when every node has tried, and never succeeds.
pub(super) fn truth_restart_of_a_crash_loop_fails() {
    for nodes in [&[2][..], &[2, 1]] {
        let mut world = shipped(2, true, &[web(nodes)]);
        world.add_defect(Defect::Crashes, set(&[1, 2]), DAEMON, FOREVER);
        let restart = request(Verb::Restart, 0);
        assert!(world.request_service(node(1), restart));
        world.run_until(90 * S, |world| world.answer_to(node(1), restart) != Some(Progress::Waiting));
        assert_eq!(world.answer_to(node(1), restart), Some(Progress::Failed));
    }
}

/// TRUTH: a failure stays in the health when its node is gone, until its window is over or an operator ends it.
pub(super) fn truth_failure_outlives_its_node() {
    let mut world = shipped(3, true, &[ServiceSpec { restart_window_ms: 120_000, ..web(&[2, 3]) }]);
    let is_told = |world: &mut World| world.troubles_after(node(1), 2 * S).contains(Trouble::ServiceFault);
    world.end_resource(DAEMON);
    wait(&mut world, 20 * S);
    world.power_off(node(2));
    wait(&mut world, 30 * S);
    assert!(world.all_in(set(&[1, 3])) && is_told(&mut world));
    let mut repaired = world.clone();
    command(&mut repaired, Verb::Start, 0);
    assert!(!is_told(&mut repaired));
    wait(&mut world, 120 * S);
    assert!(!is_told(&mut world));
}

/// TRUTH: a standby on which the start has failed stays in the health until a start there succeeds. No reboot
/// ends that.
pub(super) fn truth_failed_start_does_not_expire() {
    let mut world = shipped(2, true, &[ServiceSpec { restart_window_ms: 10_000, ..web(&[2, 1]) }]);
    let is_told = |world: &mut World| world.troubles_after(node(2), 10 * S).contains(Trouble::Standby);
    world.add_defect(Defect::Fails(Start), set(&[1]), DAEMON, 30 * S);
    assert!(world.request_service(node(1), request(Verb::Move, 1)));
    wait(&mut world, 90 * S);
    assert!(is_told(&mut world));
    for verb in [Verb::Restart, Verb::Stop, Verb::Start] {
        command(&mut world, verb, 0);
    }
    assert!(is_told(&mut world));
    for ids in [&[1][..], &[1, 2]] {
        set(ids).iter().for_each(|node| world.power_off(node));
        wait(&mut world, 40 * S);
        set(ids).iter().for_each(|node| world.power_on(node, 0));
        wait(&mut world, 90 * S);
        assert!(is_told(&mut world), "after a boot of {ids:?}");
    }
    let mut forgotten = world.clone();
    command(&mut forgotten, Verb::Start, 0);
    assert!(!is_told(&mut forgotten));
    for id in [1, 2] {
        command(&mut world, Verb::Move, id);
        arrives(&mut world, id);
    }
    assert!(!is_told(&mut world));
}

/// TRUTH: a standby on which the daemon ends right after each start could not take over either.
pub(super) fn truth_early_crash_is_a_failed_start() {
    let mut world = shipped(2, true, &[ServiceSpec { restart_window_ms: 10_000, ..web(&[2, 1]) }]);
    world.add_defect(Defect::Crashes, set(&[1]), DAEMON, FOREVER);
    assert!(world.request_service(node(1), request(Verb::Move, 1)));
    wait(&mut world, 90 * S);
    arrives(&mut world, 2);
    assert!(world.troubles_after(node(2), 10 * S).contains(Trouble::Standby));
}

/// TRUTH: without a quorum disk no view outlasts a stop of all nodes, so the standby itself remembers its failed start.
pub(super) fn truth_failed_start_outlasts_the_view() {
    let mut world = shipped(4, false, &[web(&[2, 4])]);
    let change_resources = |world: &mut World| {
        let number = world.make_configuration(|settings| crate::world::edit_resource(&mut settings.services[0], 0));
        for id in 1..=4 {
            world.give_configuration(node(id), number);
            world.make_image(node(id), number);
        }
    };
    let is_told_after_a_boot = |world: &mut World| {
        set(&[1, 2, 3, 4]).iter().for_each(|node| world.power_off(node));
        wait(world, 40 * S);
        set(&[1, 2, 3, 4]).iter().for_each(|node| world.power_on(node, 0));
        wait(world, 90 * S);
        world.troubles_after(node(1), 10 * S).contains(Trouble::Standby)
    };
    world.add_defect(Defect::Fails(Start), set(&[4]), DAEMON, 30 * S);
    assert!(world.request_service(node(1), request(Verb::Move, 4)));
    wait(&mut world, 90 * S);
    assert!(is_told_after_a_boot(&mut world));
    assert!(is_told_after_a_boot(&mut world));
    let mut changed = world.clone();
    change_resources(&mut changed);
    wait(&mut changed, 30 * S);
    assert!(is_told_after_a_boot(&mut changed));
    // The operator clears the warning, or changes the service, before the standby has read its file.
    let changes: [fn(&mut World); 2] = [|world| command(world, Verb::Start, 0), change_resources];
    for change in changes {
        let mut world = world.clone();
        world.power_off(node(4));
        wait(&mut world, 40 * S);
        world.power_on(node(4), 0);
        wait(&mut world, MS);
        world.delay_system(node(4), 60 * S);
        wait(&mut world, 30 * S);
        change(&mut world);
        wait(&mut world, 60 * S);
        assert!(!is_told_after_a_boot(&mut world));
    }
}

/// TRUTH: a start that a shutdown has cancelled says nothing about its node.
pub(super) fn truth_shutdown_fails_no_start() {
    let mut world = shipped(4, false, &[web(&[2, 4])]);
    world.add_defect(Defect::Hangs(Start), set(&[4]), DAEMON, 20 * S);
    assert!(world.request_service(node(1), request(Verb::Move, 4)));
    wait(&mut world, 2 * S);
    world.shut_down_within(node(4), 30 * S);
    wait(&mut world, 40 * S);
    world.power_on(node(4), 0);
    wait(&mut world, 60 * S);
    assert!(world.all_in(set(&[1, 2, 3, 4])));
    let troubles = world.troubles_after(node(1), 10 * S);
    assert!(!troubles.contains(Trouble::Standby) && !troubles.contains(Trouble::ServiceFault));
}

/// PLACE: restarts that never bring the service back add up, even if they take longer than the window.
pub(super) fn place_slow_crash_loop_fails_over() {
    let mut world = shipped(2, true, &[ServiceSpec { restarts: 3, restart_window_ms: 5_000, ..web(&[2, 1]) }]);
    world.add_defect(Defect::Crashes, set(&[2]), DAEMON, FOREVER);
    world.add_defect(Defect::Slow, set(&[2]), DAEMON, FOREVER);
    let restart = request(Verb::Restart, 0);
    assert!(world.request_service(node(1), restart));
    world.run_until(200 * S, |world| world.answer_to(node(1), restart) == Some(Progress::Done));
    assert_eq!(world.answer_to(node(1), restart), Some(Progress::Done));
}

/// TRUTH: a drain does not fail because its node loses a disk after the service has left.
pub(super) fn truth_drain_outlasts_the_disk_of_its_node() {
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::Slow, set(&[3]), DAEMON, FOREVER);
    command(&mut world, Verb::Drain, 2);
    reach(&mut world, "the start begins", |world| world.holders_of(MOUNT) == set(&[3]));
    world.unplug_disk(node(2), 0, true);
    let answer = |world: &World| world.answer_to(node(1), request(Verb::Drain, 2));
    world.run_until_exactly(60 * S, |world| answer(world) != Some(Progress::Waiting));
    assert_eq!(answer(&world), Some(Progress::Done));
}

/// S3: a drain is taken back when the other nodes fail at the service, whichever way. One that has ended stands.
pub(super) fn s3_drain_that_costs_a_service_is_taken_back() {
    let is_drained = |world: &World| led_by(world, node(1)).unwrap().directives.drained.contains(node(2));
    for defect in [Defect::Fails(Start), Defect::Hangs(Start), Defect::Crashes] {
        let mut world = running(&[web(&[2, 3, 1])]);
        let mut later = world.clone();
        world.add_defect(defect, set(&[1, 3]), DAEMON, FOREVER);
        let mut lengths = Vec::new();
        for _ in 0..2 {
            let begun = world.now();
            command(&mut world, Verb::Drain, 2);
            assert!(world.run_until(200 * S, |world| !is_drained(world)), "{defect:?}");
            lengths.push(world.now() - begun);
            wait(&mut world, 60 * S);
            arrives(&mut world, 2);
        }
        assert!(lengths[1] <= lengths[0] + S, "{defect:?}: old failures must not delay that: {lengths:?}");

        command(&mut later, Verb::Drain, 2);
        reach(&mut later, "the drain ends", |it| {
            it.answer_to(node(1), request(Verb::Drain, 2)) == Some(Progress::Done)
        });
        later.add_defect(defect, set(&[1, 3]), DAEMON, FOREVER);
        later.end_resource(DAEMON);
        wait(&mut later, 100 * S);
        command(&mut later, Verb::Drain, 2);
        wait(&mut later, 100 * S);
        assert!(is_drained(&later), "{defect:?}");
    }
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::Fails(Start), set(&[3]), DAEMON, FOREVER);
    command(&mut world, Verb::Restart, 0);
    assert!(world.run_until_exactly(S, |world| world.answering(ADDRESS).is_empty()), "not reached: the restart");
    command(&mut world, Verb::Drain, 2);
    assert!(world.run_until(60 * S, |world| !is_drained(world)), "a service that is starting returns too");
    arrives(&mut world, 2);
    wait(&mut world, S);
    world.repair_resources();
    command(&mut world, Verb::Drain, 2);
    arrives(&mut world, 3);

    let mut world = running(&[web(&[2, 3])]);
    command(&mut world, Verb::Drain, 2);
    let mut both = world.clone();
    world.power_off(node(3));
    wait(&mut world, 20 * S);
    arrives(&mut world, 2);
    command(&mut both, Verb::Drain, 3);
    wait(&mut both, 60 * S);
    assert!(is_drained(&both), "the operator has left the service no place");
}

/// S3: a leave is called off when the other nodes fail at the service. A shutdown is not.
pub(super) fn s3_leave_that_costs_a_service_is_called_off() {
    for defect in [Defect::Fails(Start), Defect::Crashes] {
        let mut world = running(&[web(&[2, 3])]);
        world.add_defect(defect, set(&[3]), DAEMON, FOREVER);
        world.keep_off(node(2));
        let mut shutdown = world.clone();
        assert!(world.type_leave(node(2), Manner::IfHarmless, false));
        assert!(world.run_until(200 * S, |world| !world.is_leaving(node(2))), "{defect:?}");
        wait(&mut world, 60 * S);
        arrives(&mut world, 2);

        assert!(shutdown.type_leave(node(2), Manner::Shutdown, false));
        reach(&mut shutdown, "node 2 has left", |world| world.all_in(set(&[1, 3])));
    }

    // `systemctl stop quorate` stops the services first. A failure that is over by the leave does not count.
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::Fails(Start), set(&[3]), DAEMON, 5 * S);
    world.keep_off(node(2));
    world.shut_down(node(2));
    wait(&mut world, 60 * S);
    arrives(&mut world, 3);
    assert!(world.type_leave(node(2), Manner::IfHarmless, false));
    reach(&mut world, "node 2 has left", |world| world.all_in(set(&[1, 3])));
}

/// Types a leave on node 2, and waits for its end. True if that node has stayed.
fn leave_is_called_off(world: &mut World) -> bool {
    assert!(world.type_leave(node(2), Manner::IfHarmless, false));
    assert!(world.run_until(200 * S, |world| !world.is_leaving(node(2))));
    world.all_in(set(&[1, 2, 3]))
}

/// S3: a leave is also called off beside a crash loop that outlasts its wait, and when it is repeated at once.
pub(super) fn s3_leave_beside_a_failing_heir_is_called_off_again() {
    for defects in [&[Defect::Fails(Start)][..], &[Defect::Crashes, Defect::Slow]] {
        let mut world = running(&[ServiceSpec { restarts: 5, ..web(&[2, 3]) }]);
        defects.iter().for_each(|defect| world.add_defect(*defect, set(&[3]), DAEMON, FOREVER));
        world.keep_off(node(2));
        for round in 0..2 {
            assert!(leave_is_called_off(&mut world), "{defects:?}, round {round}");
            assert!(world.run_until(200 * S, |world| world.report_of(node(2), 0).unwrap().state == State::Running));
        }
    }
}

/// S3: a start that outlasts the wait of a leave is no success on a node whose last start has failed.
pub(super) fn s3_leave_does_not_rely_on_an_heir_whose_start_has_failed() {
    let mut spec = web(&[2, 3]);
    spec.resources.iter_mut().for_each(|resource| resource.start_ms = 80_000);
    let mut world = running(&[spec]);
    world.add_defect(Defect::Fails(Start), set(&[3]), DAEMON, 20 * S);
    command(&mut world, Verb::Move, 3);
    wait(&mut world, 60 * S);
    arrives(&mut world, 2);
    world.add_defect(Defect::Hangs(Start), set(&[3]), DAEMON, FOREVER);
    world.keep_off(node(2));
    assert!(leave_is_called_off(&mut world));
}

/// S3: a node that had a failure earlier gets its turn, even if the first heir needs time to clean up.
pub(super) fn s3_leave_waits_for_the_turn_of_the_last_heir() {
    let mut world = running(&[web(&[2, 3, 1])]);
    command(&mut world, Verb::Move, 1);
    arrives(&mut world, 1);
    wait(&mut world, 20 * S);
    world.end_resource(DAEMON);
    wait(&mut world, 20 * S);
    command(&mut world, Verb::Drain, 1);
    arrives(&mut world, 2);
    command(&mut world, Verb::Undrain, 1);
    wait(&mut world, 5 * S);
    assert!(world.report_of(node(1), 0).unwrap().failure.is_some(), "not reached: the earlier failure");
    world.add_defect(Defect::Fails(Start), set(&[3]), DAEMON, FOREVER);
    world.add_defect(Defect::Slow, set(&[3]), MOUNT, FOREVER);
    world.keep_off(node(2));
    assert!(!leave_is_called_off(&mut world));
    arrives(&mut world, 1);
}

/// S3, V7: a service whose disk has failed runs elsewhere only after the leave, which therefore waits for no other.
pub(super) fn s3_leave_of_a_tainted_node_waits_for_no_service() {
    let options = Options { dead_stop: DeadStop::Reports, app_every: 50 * MS, ..Options::calm(3, true) };
    let mut world = running_in(options, &[web(&[2, 3]), db(&[2, 3])]);
    world.add_defect(Defect::Hangs(Start), set(&[3]), DB_ADDRESS, FOREVER);
    world.keep_off(node(2));
    world.hang_disk(node(2), 0, world.now() + 3 * S);
    world.shut_down(node(2));
    reach(&mut world, "the taint", |world| world.report_of(node(2), 0).unwrap().tainted);
    let begun = world.now();
    assert!(!leave_is_called_off(&mut world) && world.now() < begun + 10 * S);
    arrives(&mut world, 3);
}

/// S3: a drain is also taken back if its stop fails, as beside a container that has a copy of the mount.
pub(super) fn s3_drain_whose_stop_fails_is_taken_back() {
    for defect in [Defect::Fails(Stop), Defect::Hangs(Stop)] {
        let mut world = running(&[web(&[2, 3])]);
        world.add_defect(defect, set(&[2]), MOUNT, FOREVER);
        command(&mut world, Verb::Drain, 2);
        reach(&mut world, "the stop has begun", |world| world.answering(ADDRESS).is_empty());
        expect_resets(&mut world, 0);
        assert_eq!(world.answering(ADDRESS), set(&[2]), "{defect:?}");
        world.repair_resources();
        command(&mut world, Verb::Drain, 2);
        arrives(&mut world, 3);
    }
}

/// The last node loses its network, and another one boots. That one takes over, which is why a node that is alone
/// needs its heuristics too: on a shared LUN the other node cannot show itself while the last one reports quorum.
pub(super) fn s4_last_node_without_a_network_is_replaced() {
    for shares_lun in [false, true] {
        let options = Options { timing: TIMING, heuristics: true, shares_lun, ..Options::calm(2, true) };
        let (mut world, last, others) = all_in(options);
        world.power_off(others[0]);
        reach(&mut world, "one node is left", |world| world.all_in(NodeSet::of(last)));
        world.cut(&[last], &others, true);
        world.fail_heuristics(last);
        world.power_on(others[0], 10 * S);
        assert!(world.run_until(120 * S, |world| world.gate_open(others[0])), "shared LUN: {shares_lun}");
        holds(&world);
    }
}

/// S8: the changes that the agent refuses are those that would leave a service down.
pub(super) fn s8_change_without_a_place_is_foreseen() {
    let next = [crate::world::service_spec(WEB, 16..20), crate::world::service_spec(DB, 24..28)];
    for is_frozen in [false, true] {
        let mut world = running(&[web(&[2, 3]), db(&[3, 2])]);
        wait(&mut world, 5 * S);
        if is_frozen {
            carry_out(
                &mut world,
                quorate::base::directives::ServiceRequest { service: DB, ..request(Verb::Freeze, 0) },
            );
        }
        wait(&mut world, 3 * S);
        assert_eq!(world.first_loss(node(1), &next).map(|loss| loss.why), is_frozen.then_some(NoPlace::Frozen(DB)));
        reconfigure(&mut world, |settings| settings.services.clone_from_slice(&next));
        wait(&mut world, 30 * S);
        assert_eq!(world.answering(16 + ADDRESS).is_empty(), is_frozen);
    }
    let mut world = running(&[web(&[2, 3]), db(&[3, 2])]);
    wait(&mut world, 5 * S);
    let apart = ServiceSpec { apart_from: quorate::base::ServiceSet::of(1), ..web(&[3]) };
    let why = world.first_loss(node(1), &[apart, db(&[3, 2])]).map(|loss| loss.why);
    assert_eq!(why, Some(NoPlace::Unable(node(3), Obstacle::Apart(DB))));
    let apart = ServiceSpec { apart_from: quorate::base::ServiceSet::of(1), ..web(&[1]) };
    assert!(world.first_loss(node(1), &[apart, db(&[1])]).is_some(), "both move to one node");
    carry_out(&mut world, request(Verb::Drain, 1));
    for (listed, why) in [(1, Some(NoPlace::Unable(node(1), Obstacle::Drained))), (2, None)] {
        let renamed = ServiceSpec { id: quorate::base::ServiceId(9), ..web(&[listed]) };
        assert_eq!(world.first_loss(node(1), &[renamed, db(&[3, 2])]).map(|loss| loss.why), why);
    }
    world.add_defect(Defect::Hangs(Start), set(&[2, 3]), GROUP, FOREVER);
    command(&mut world, Verb::Restart, 0);
    wait(&mut world, 3 * S);
    assert_eq!(world.holders_of(GROUP), set(&[2]));
    let renamed = ServiceSpec { id: quorate::base::ServiceId(9), ..web(&[1]) };
    assert_eq!(world.first_loss(node(1), &[renamed, db(&[3, 2])]), None, "it does not run");
}

/// S11: a `check` that has never passed is only told. Once it has passed, its failure restarts the daemon.
pub(super) fn s11_new_check_stops_no_service() {
    let fails = Defect::CheckSays(quorate::base::service::Fault::CheckFailed(1));
    let mut world = running(&[web(&[2, 3])]);
    wait(&mut world, 5 * S);
    world.add_defect(fails, set(&[2]), DAEMON, 100 * S);
    reconfigure(&mut world, |settings| {
        settings.services[0].resources[DAEMON as usize].check_digest = 1;
        settings.services[0].digest ^= 1;
    });
    stays(&mut world, 90 * S);
    assert!(world.report_of(node(2), 0).unwrap().warning.is_some());
    stays(&mut world, 20 * S);
    world.add_defect(fails, set(&[2]), DAEMON, 40 * S);
    wait(&mut world, 40 * S);
    assert!(times(&world, Start, DAEMON).len() > 1);
}

/// S6: a node asks to leave only when the others have shown that they know of its intent.
pub(super) fn s6_leave_waits_for_the_echo_of_its_intent() {
    let (mut world, leader, others) = all_in(Options { timing: TIMING, ..Options::calm(3, false) });
    let has_asked = |world: &World| world.status_of(others[0]).is_none_or(|status| status.stage != Stage::Active);
    wait(&mut world, 3 * S);
    world.cut_one_way(others[0], leader, true);
    assert!(world.type_leave(others[0], Manner::IfHarmless, false));
    assert!(!world.run_until_exactly(S, has_asked), "the coordinator has not heard of the intent");
    world.cut_one_way(others[0], leader, false);
    reach(&mut world, "the node has left", |world| world.counters.left == 1);
}

/// TRUTH: a command gets its answer although the nodes forget their failures before the daemon comes back to them.
pub(super) fn truth_move_of_a_wandering_crash_loop_fails() {
    let mut world = running(&[ServiceSpec { restart_window_ms: 5_000, ..web(&[2, 1, 3]) }]);
    world.add_defect(Defect::Crashes, set(&[1, 2, 3]), DAEMON, FOREVER);
    let request = request(Verb::Move, 1);
    assert!(world.request_service(node(1), request));
    world.run_until(90 * S, |world| world.answer_to(node(1), request) != Some(Progress::Waiting));
    assert_eq!(world.answer_to(node(1), request), Some(Progress::Failed));
}

/// HARM: a leave warns if it sends a service to the last place of a rival whose owner has lost its disk.
pub(super) fn harm_leave_names_the_rival_that_loses_its_last_place() {
    use quorate::base::ServiceSet;
    for (db_nodes, down) in [([1, 3], ServiceSet::of(0)), ([1, 4], ServiceSet::EMPTY)] {
        let apart = ServiceSpec { apart_from: ServiceSet::of(1), ..web(&[2, 3]) };
        let mut world = running_in(Options::calm(4, true), &[apart, db(&db_nodes)]);
        assert_eq!(world.preview_of_leave(node(1)), ServiceSet::EMPTY);
        world.unplug_disk(node(2), 0, true);
        reach(&mut world, "the fault is known", |world| world.report_of(node(2), 0).unwrap().obstacle.is_some());
        wait(&mut world, S);
        assert_eq!(world.preview_of_leave(node(1)), down);
    }
}

/// HARM: so does a move, unless the rival has another place, or gets the one that the move frees.
pub(super) fn harm_move_names_the_rival_that_loses_its_last_place() {
    use quorate::base::ServiceSet;
    use quorate::base::directives::ServiceRequest;
    for (web_nodes, to, is_lost) in
        [(&[2, 3][..], 3, true), (&[2, 3], 4, false), (&[2, 3, 4], 3, false), (&[2, 3, 1], 3, false)]
    {
        let apart = ServiceSpec { apart_from: ServiceSet::of(1), ..web(web_nodes) };
        let mut world = running_in(Options::calm(4, true), &[apart, db(&[1, 3, 4])]);
        let request = ServiceRequest { verb: Verb::Move, service: db(&[]).id, node: Some(node(to)), force: false };
        wait(&mut world, 10 * S);
        assert_eq!(world.preview_of_move(node(1), request), Some(ServiceSet::EMPTY));
        world.unplug_disk(node(2), 0, true);
        reach(&mut world, "the fault is known", |world| world.report_of(node(2), 0).unwrap().obstacle.is_some());
        wait(&mut world, S);
        assert_eq!(world.preview_of_move(node(1), request).unwrap().contains(0), is_lost);
        assert!(world.request_service(node(1), request));
        wait(&mut world, 200 * S);
        assert_eq!(world.answering(ADDRESS).without(set(&[2])).is_empty(), is_lost, "{web_nodes:?}, to {to}");
    }
}

/// HARM: the last standby warns of its leave if the owner is about to be evicted for a disk that the service does not
/// use.
pub(super) fn harm_leave_names_the_service_of_a_blocking_owner() {
    use quorate::base::ServiceSet;
    for (nodes, down) in [(&[2, 1][..], ServiceSet::of(0)), (&[2, 1, 3], ServiceSet::EMPTY)] {
        let options = Options { timing: TIMING, lockspaces: 1, data_disks: 2, ..Options::calm(4, true) };
        let mut world = running_in(options, &[web(nodes)]);
        assert_eq!(world.preview_of_leave(node(1)), ServiceSet::EMPTY);
        world.unplug_disk(node(2), 1, true);
        reach(&mut world, "the fault is known", |world| !world.status_of(node(1)).unwrap().blocking().is_empty());
        assert_eq!(world.report_of(node(2), 0).unwrap().obstacle, None);
        assert_eq!(world.preview_of_leave(node(1)), down);
    }
}

/// HARM: the last standby warns of its leave at every moment at which the owner still tries to restart the service.
pub(super) fn harm_leave_names_the_service_of_a_failing_owner() {
    use quorate::base::ServiceSet;
    for (nodes, down) in [(&[2, 1][..], ServiceSet::of(0)), (&[2, 1, 3], ServiceSet::EMPTY)] {
        for defect in [Defect::Hangs(Start), Defect::Crashes, Defect::Fails(Start)] {
            let mut world = shipped(3, true, &[web(nodes)]);
            assert_eq!(world.preview_of_leave(node(1)), ServiceSet::EMPTY);
            world.add_defect(defect, set(&[2]), DAEMON, FOREVER);
            world.end_resource(DAEMON);
            assert!(world.run_until_exactly(100 * S, |world| world.report_of(node(2), 0).unwrap().failure.is_some()));
            wait(&mut world, 100 * MS);
            let end = world.now() + 300 * S;
            while !world.report_of(node(1), 0).unwrap().state.holds() {
                assert_eq!(world.preview_of_leave(node(1)), down, "{defect:?}");
                assert!(world.now() < end, "the service does not fail over");
                wait(&mut world, 100 * MS);
            }
        }
    }
}

/// HARM: a leave that was called off warns when it is repeated while the heir still has the service.
pub(super) fn harm_repeated_leave_names_the_service_of_a_failing_heir() {
    let mut world = shipped(3, true, &[web(&[2, 3])]);
    world.add_defect(Defect::Crashes, set(&[3]), DAEMON, FOREVER);
    assert!(leave_is_called_off(&mut world));
    reach(&mut world, "node 2 offers itself again", |world| world.report_of(node(2), 0).unwrap().obstacle.is_none());
    assert_eq!(world.holders_of(GROUP), set(&[3]));
    while !world.report_of(node(2), 0).unwrap().state.holds() {
        assert!(!world.preview_of_leave(node(2)).is_empty());
        assert!(world.now() < 600 * S, "the service does not return");
        wait(&mut world, 100 * MS);
    }
}

/// S6: without the coordinator, two members that do not hear each other would evict one another.
pub(super) fn s6_leave_is_refused_beside_a_broken_link() {
    for qdisk in [false, true] {
        let mut world = shipped(3, qdisk, &[web(&[2, 3])]);
        world.cut(&[node(2)], &[node(3)], true);
        for id in 1..=3 {
            let troubles = world.troubles_after(node(id), 20 * S);
            assert!(troubles.contains(Trouble::BrokenLink) && !troubles.contains(Trouble::NodeOffline), "node {id}");
        }
        assert!(!world.type_leave(node(1), Manner::IfHarmless, false));
    }
}

/// TRUTH: a link counts as broken on both sides, even if one side has booted since and was never heard by the other.
pub(super) fn truth_link_is_still_broken_after_a_reboot() {
    let mut world = shipped(3, true, &[web(&[2])]);
    world.cut(&[node(2)], &[node(3)], true);
    wait(&mut world, 10 * S);
    let former = world.key_of(node(3));
    world.power_off(node(3));
    world.power_on(node(3), 30 * S);
    wait(&mut world, 40 * S);
    reach(&mut world, "node 3 is back", |world| world.gate_open(node(3)) && world.key_of(node(3)) != former);
    for id in 1..=3 {
        let troubles = world.troubles_after(node(id), 10 * S);
        assert_eq!(troubles.to_string(), "degraded (broken-link)", "on node {id}");
    }
}

/// TRUTH: a drain gets its answer although the drained node does not hear the new owner.
pub(super) fn truth_drain_ends_beside_a_broken_link() {
    let mut world = shipped(3, true, &[web(&[2, 3])]);
    world.cut(&[node(2)], &[node(3)], true);
    wait(&mut world, 10 * S);
    let request = request(Verb::Drain, 2);
    assert!(world.request_service(node(1), request));
    reach(&mut world, "the drain is done", |world| world.answer_to(node(1), request) == Some(Progress::Done));
    assert_eq!(world.report_of(node(3), 0).unwrap().state, State::Running);
}

/// TRUTH: a broken link to a node that may not run a service does not hide that the service is down.
pub(super) fn truth_broken_link_hides_no_service_of_other_nodes() {
    let mut world = shipped(4, true, &[web(&[2])]);
    world.cut(&[node(3)], &[node(4)], true);
    world.power_off(node(2));
    wait(&mut world, 30 * S);
    assert!(world.troubles_after(node(3), 130 * S).contains(Trouble::ServiceDown));
}

/// TRUTH: a service that has been down for long gets no new grace time because a node could not see it for a while.
pub(super) fn truth_service_is_still_down_after_a_broken_link() {
    let mut world = shipped(3, true, &[web(&[2])]);
    world.add_defect(Defect::Fails(Start), set(&[2]), DAEMON, FOREVER);
    assert!(world.request_service(node(1), request(Verb::Restart, 0)));
    let mut onsets = Box::new(Onsets::NONE);
    let mut is_down = |world: &mut World, length| {
        world.more_troubles_after(&mut onsets, node(3), length).contains(Trouble::ServiceDown)
    };
    assert!(is_down(&mut world, 150 * S));
    world.cut(&[node(2)], &[node(3)], true);
    assert!(!is_down(&mut world, 100 * S), "the service may run behind the link");
    world.cut(&[node(2)], &[node(3)], false);
    assert!(is_down(&mut world, 3 * S), "the service has got a new grace time");
}

/// TRUTH: no grace time lets a node say "ok" about a service that it does not see running.
pub(super) fn truth_no_node_is_ok_while_a_service_is_down() {
    type Cause = fn(&mut World);
    let causes: [(&[u8], Cause); 4] = [
        (&[2], |world| assert!(world.request_service(node(1), request(Verb::Drain, 2)))),
        (&[2, 3], |world| assert!(world.request_service(node(1), request(Verb::Move, 3)))),
        (&[2, 3], |world| world.power_off(node(2))),
        (&[2], |world| {
            world.cut(&[node(2)], &[node(3)], true);
            world.add_defect(Defect::NoLink, set(&[2]), ADDRESS, FOREVER);
        }),
    ];
    for (nodes, cause) in causes {
        let mut world = shipped(3, true, &[web(nodes)]);
        world.delay_frames(100 * MS);
        cause(&mut world);
        world.judge_health_for(25 * S);
        holds(&world);
    }
}

/// TRUTH: no routine command ends the alert about a service that is down, not even one that renumbers the services.
pub(super) fn truth_no_command_hides_a_service_that_is_down() {
    type Command = fn(&mut World);
    let commands: [(&str, Command); 7] = [
        ("drain", |world| assert!(world.request_service(node(1), request(Verb::Drain, 3)))),
        ("start", |world| assert!(world.request_service(node(1), request(Verb::Start, 0)))),
        ("reboot of the coordinator", |world| world.leave_to_restart(node(1))),
        ("reboot of the owner", |world| world.leave_to_restart(node(2))),
        ("new timeout", |world| reconfigure(world, |it| it.services[0].resources[0].stop_ms += 1)),
        ("new order", |world| reconfigure(world, |it| it.services.swap(0, 1))),
        ("removal", |world| reconfigure(world, |it| _ = it.services.remove(0))),
    ];
    let mut world = shipped(3, true, &[db(&[3, 1]), web(&[2])]);
    world.add_defect(Defect::NoLink, set(&[2]), ADDRESS, FOREVER);
    world.delay_frames(100 * MS);
    let mut onsets = Box::new(Onsets::NONE);
    let troubles = world.more_troubles_after(&mut onsets, node(3), 200 * S);
    assert_eq!(troubles.to_string(), "critical (service-down)", "another reason would hide the fault");
    for (name, command) in commands {
        let (mut world, mut onsets) = (world.clone(), onsets.clone());
        command(&mut world);
        assert_eq!(world.time_without_alert(&mut onsets, node(3), 60 * S), 0, "{name}");
        assert!(onsets.lasting().troubles().contains(Trouble::ServiceDown), "{name}");
    }
}

/// I8: of the coordinator's successors, the one that hears all members leads.
pub(super) fn i8_node_that_hears_all_members_leads() {
    let mut world = shipped(4, true, &[web(&[2, 3])]);
    world.cut(&[node(2)], &[node(3)], true);
    wait(&mut world, 10 * S);
    world.keep_off(node(1));
    assert!(world.type_leave(node(1), Manner::IfHarmless, false));
    expect_resets(&mut world, 0);
    assert_eq!(led_by(&world, node(4)).map(|view| view.members), Some(set(&[2, 3, 4])));
}

/// The last report of a member behind a broken link still names it as the owner, or still says that it is none.
pub(super) fn truth_report_from_behind_a_broken_link_counts_for_nothing() {
    let mut world = shipped(3, true, &[web(&[2, 3])]);
    world.cut(&[node(2)], &[node(3)], true);
    wait(&mut world, 10 * S);
    command(&mut world, Verb::Move, 3);
    arrives(&mut world, 3);
    for id in [2, 3] {
        assert!(!world.troubles_after(node(id), 150 * S).contains(Trouble::ServiceDown), "on node {id}");
    }
}

/// S6: the target does not say whose a foreign key is. A view without all nodes could not be activated.
pub(super) fn s6_foreign_key_that_would_block_refuses_commands() {
    let options = Options { timing: TIMING, personality: Personality::Hyperv, ..Options::calm(3, true) };
    let mut world = running_in(options, &[web(&[2, 1])]);
    let mut without_third = world.clone();
    world.set_foreign_initiator(0, true);
    wait(&mut world, 10 * S);
    assert!(!world.type_leave(node(3), Manner::IfHarmless, false));
    command(&mut world, Verb::Move, 1);
    arrives(&mut world, 1);

    without_third.power_off(node(3));
    reach(&mut without_third, "two members", |world| world.all_in(set(&[1, 2])));
    without_third.set_foreign_initiator(0, true);
    wait(&mut without_third, 10 * S);
    assert!(!without_third.request_service(node(1), request(Verb::Restart, 0)));
}

/// A node that has lost its router is the last choice, whatever its place in `nodes`.
pub(super) fn place_node_without_clients_comes_last() {
    let mut world = running_in(Options { heuristics: true, ..Options::calm(3, true) }, &[web(&[2, 3, 1])]);
    world.fail_heuristics(node(3));
    wait(&mut world, 10 * S);
    command(&mut world, Verb::Drain, 2);
    arrives(&mut world, 1);
}

/// PLACE: no service fails back to a node that has never heard the router, unless that is silent for the owner too.
pub(super) fn place_failback_needs_the_router() {
    let options = Options { heuristics: false, router: true, ..Options::calm(3, true) };
    let mut world = running_in(options, &[ServiceSpec { failback: true, ..web(&[2, 3]) }]);
    command(&mut world, Verb::Drain, 2);
    arrives(&mut world, 3);
    world.set_cable_before_a_test(node(2), Grade::Unknown);
    wait(&mut world, 15 * S);
    command(&mut world, Verb::Undrain, 2);
    wait(&mut world, 30 * S);
    assert_eq!(world.answering(ADDRESS), set(&[3]));
    [1, 3].into_iter().for_each(|id| world.set_cable_before_a_test(node(id), Grade::Silent));
    arrives(&mut world, 2);
}

/// V4: the probe of the node on which a new service was prepared times out once.
pub(super) fn v4_first_start_waits_for_a_repeated_probe() {
    let mut world = running(&[web(&[2, 3])]);
    let mount = DB_ADDRESS - 2;
    world.add_defect(Defect::Hangs(Probe), set(&[3]), mount, FOREVER);
    reconfigure(&mut world, |settings| settings.services.push(db(&[2, 3])).unwrap());
    let obstacle = |world: &World| world.report_of(node(3), 1).and_then(|report| report.obstacle);
    reach(&mut world, "the probe is repeated", |world| obstacle(world) == Some(Obstacle::Probing));
    wait(&mut world, S);
    assert!(obstacle(&world) == Some(Obstacle::Probing) && world.holders_of(mount).is_empty());
    reach(&mut world, "it starts all the same", |world| world.answering(DB_ADDRESS) == set(&[2]));
}

/// S3: a container keeps the mount. The restart fails, and the service runs.
pub(super) fn s3_restart_whose_stop_fails_is_called_off() {
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::Fails(Stop), set(&[2]), MOUNT, FOREVER);
    command(&mut world, Verb::Restart, 0);
    expect_resets(&mut world, 0);
    assert_eq!(world.answering(ADDRESS), set(&[2]));
    assert_eq!(world.answer_to(node(1), request(Verb::Restart, 0)), Some(Progress::Failed));
}

/// The heuristics test the cluster's network, and the clients are on another.
pub(super) fn truth_heuristics_hide_no_silent_router() {
    let mut world = running_in(Options { heuristics: true, router: true, ..Options::calm(3, true) }, &[web(&[2, 3])]);
    world.set_cable_before_a_test(node(2), Grade::Silent);
    assert!(world.troubles_after(node(1), 60 * S).contains(Trouble::Network));
}

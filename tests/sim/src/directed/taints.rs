//! Rule V7: a service leaves an owner with a disk fault only after that node is fenced.

use quorate::base::directives::{ServiceRequest, Verb};
use quorate::base::service::Operation::{Check, Start, Stop};
use quorate::cluster::services::spec::ServiceSpec;

use super::services::*;
use super::*;
use crate::DeadStop;
use crate::world::{Defect, Link, service_spec};

/// The first service runs on node 2, and always has writes inside the target.
fn writing(dead_stop: DeadStop, specs: &[ServiceSpec]) -> World {
    let options = Options { dead_stop, slow_writes: 1_000_000, app_every: 50 * MS, ..Options::calm(3, true) };
    let mut world = running_in(options, specs);
    wait(&mut world, 2 * S);
    world
}

fn resets(world: &World) -> u64 {
    world.counters.self_fences.values().sum()
}

/// Runs until the first service answers on node 3, which may take the disk fault delay and a fence.
#[track_caller]
fn fails_over(world: &mut World) {
    wait(world, 30 * S);
    arrives(world, 3);
    wait(world, 10 * S);
}

/// The owner's path hangs with writes in it, and comes back long after the takeover.
pub(super) fn v7_service_leaves_a_dead_path_only_by_a_fence() {
    for dead_stop in [DeadStop::Waits, DeadStop::Reports, DeadStop::Succeeds] {
        let mut world = writing(dead_stop, &[web(&[2, 3])]);
        world.keep_off(node(2));
        world.hang_disk(node(2), 0, world.now() + 100 * S);
        fails_over(&mut world);
        assert_eq!(world.counters.self_fences.get("disk fault"), Some(&1));
        wait(&mut world, 60 * S);
    }
}

/// Node 2 stops the service during a short loss of its path, for a drain that is not taken back.
fn drain_on_a_dead_path(world: &mut World) {
    command(world, Verb::Freeze, 0);
    command(world, Verb::Drain, 2);
    wait(world, S);
    world.hang_disk(node(2), 0, world.now() + 2 * S);
    world.run_to(world.now() + 200 * MS);
    assert!(world.request_service(node(1), request(Verb::Thaw, 0)));
}

/// The path fails just before a stop, which succeeds at once. It comes back before the agent would call it dead.
pub(super) fn v7_stop_on_a_dead_path_hands_nothing_over() {
    for dead_stop in [DeadStop::Reports, DeadStop::Succeeds] {
        // Two nodes without a quorum disk, so that the owner cannot be reset.
        let options = Options { dead_stop, slow_writes: 1_000_000, app_every: 50 * MS, ..Options::calm(2, false) };
        let mut world = running_in(options, &[web(&[2, 1])]);
        wait(&mut world, 2 * S);
        drain_on_a_dead_path(&mut world);
        wait(&mut world, 50 * S);
        assert_eq!(world.holders_of(MOUNT), set(&[]), "the taint has ended early");
        arrives(&mut world, 1);
        assert_eq!(resets(&world), 0);
    }
}

/// A node that leaves is fenced without a wait for its queue, unless it has given writes up.
pub(super) fn v7_tainted_node_that_leaves_is_drained() {
    let options = Options { dead_stop: DeadStop::Reports, slow_writes: 1_000_000, ..Options::calm(3, true) };
    let mut world = running_in(Options { app_every: 50 * MS, ..options }.on(Personality::Lio), &[web(&[2, 3])]);
    wait(&mut world, 2 * S);
    world.hang_disk(node(2), 0, world.now() + S);
    world.shut_down(node(2));
    reach(&mut world, "stopped", |world| world.services_are_stopped(node(2)));
    wait(&mut world, S);
    world.leave(node(2));
    arrives(&mut world, 3);
    wait(&mut world, 10 * S);
}

/// 18 s without a path, or any time on all nodes: no reset, and no restart.
pub(super) fn v7_outage_that_ends_resets_no_node() {
    for (nodes, seconds) in [(set(&[2]), 18), (set(&[1, 2, 3]), 300)] {
        let mut world = running(&[web(&[2, 3])]);
        nodes.iter().for_each(|id| world.hang_disk(id, 0, world.now() + seconds * S));
        stays(&mut world, (seconds + 10) * S);
        assert!(!world.request_service(node(1), request(Verb::Move, 3)), "a move is accepted");
        stays(&mut world, 60 * S);
        command(&mut world, Verb::Move, 3);
        arrives(&mut world, 3);
        assert_eq!(resets(&world), 0);
    }
}

/// During a stop each of two paths fails for a moment. The disk answers all the time, and the stop succeeds.
pub(super) fn v7_path_that_fails_with_writes_hands_nothing_over() {
    let options = Options { paths: 2, slow_writes: 1_000_000, app_every: 20 * MS, ..Options::calm(3, true) };
    let mut world = running_in(options, &[web(&[2, 3])]);
    wait(&mut world, 2 * S);
    command(&mut world, Verb::Move, 3);
    reach(&mut world, "the mount is being stopped", |world| world.writing_resources(1).is_empty());
    for path in 0..2 {
        world.set_link(node(2), path, Link::Cut);
        world.set_link(node(2), path, Link::Good);
    }
    wait(&mut world, 20 * S);
    assert!(!world.holders_of(MOUNT).contains(node(3)), "the service has moved");
    assert_eq!(resets(&world), 0);
}

/// A path without writes in flight fails on the owner, and one with writes on a standby.
pub(super) fn v7_idle_path_that_fails_bars_no_move() {
    let mut world = running_in(Options { paths: 2, ..Options::calm(3, true) }, &[web(&[2, 3, 1])]);
    reach(&mut world, "the owner is idle", |world| !world.has_queued_writes(node(2)));
    world.set_link(node(2), 0, Link::Cut);
    reach(&mut world, "a standby writes", |world| world.has_queued_writes(node(1)));
    for path in 0..2 {
        world.set_link(node(1), path, Link::Cut);
        world.set_link(node(1), path, Link::Good);
    }
    stays(&mut world, 3 * S);
    command(&mut world, Verb::Move, 3);
    arrives(&mut world, 3);
}

/// A taint outlives a new name of the service, and a jump of the clock.
pub(super) fn v7_taint_outlives_a_configuration_and_a_jump() {
    let mut world = writing(DeadStop::Reports, &[web(&[2, 3])]);
    world.hang_disk(node(2), 0, world.now() + 3 * S);
    let renamed = ServiceSpec { id: quorate::base::ServiceId(9), ..web(&[3]) };
    let mut later = world.clone();
    reconfigure(&mut world, |settings| settings.services[0] = renamed.clone());
    wait(&mut world, 3100 * MS);
    world.jump_clock(node(2), 100 * S);
    reconfigure(&mut later, |settings| settings.services.clear());
    wait(&mut later, 3100 * MS);
    reconfigure(&mut later, |settings| settings.services.extend([renamed]));
    for world in [&mut world, &mut later] {
        check_taint_lasts(world, 25 * S);
    }
}

/// No reset if no other node could take over, if a frozen service or quorum would be lost, or for a service that is
/// stopped or frozen.
pub(super) fn v7_no_eviction_that_would_do_harm() {
    let with = |verb, service| {
        let mut world = running(&[web(&[2, 3]), db(&[2, 3])]);
        carry_out(&mut world, ServiceRequest { service, ..request(verb, 0) });
        world
    };
    let mut frozen = running(&[web(&[2, 3])]);
    command(&mut frozen, Verb::Freeze, 0);
    let without_quorum = running_in(Options::calm(2, false), &[web(&[2, 1])]);
    for mut world in [running(&[web(&[2])]), without_quorum, with(Verb::Freeze, DB), frozen] {
        world.unplug_disk(node(2), 0, true);
        wait(&mut world, 120 * S);
        assert_eq!(resets(&world), 0);
    }
}

/// The second service with only its address. No disk fault taints a node for it.
fn address_on(nodes: &[u8]) -> ServiceSpec {
    ServiceSpec { nodes: db(nodes).nodes, ..service_spec(DB, DB_ADDRESS..DB_ADDRESS + 1) }
}

pub(super) fn v7_no_reset_beside_a_service_that_runs_nowhere_else() {
    let mut world = running(&[web(&[2, 3]), address_on(&[2])]);
    world.unplug_disk(node(2), 0, true);
    stays(&mut world, 120 * S);
    assert_eq!((resets(&world), world.answering(DB_ADDRESS)), (0, set(&[2])));
}

/// The other service takes seconds for its stop.
pub(super) fn v7_healthy_service_is_stopped_before_the_reset() {
    let mut world = running(&[web(&[2, 3]), address_on(&[2, 3])]);
    world.add_defect(Defect::Slow, set(&[2]), DB_ADDRESS, FOREVER);
    world.unplug_disk(node(2), 0, true);
    assert!(world.run_until(60 * S, |world| !world.holders_of(DB_ADDRESS).contains(node(2))), "not reached: its end");
    assert_eq!(resets(&world), 0, "the reset has ended the healthy service");
    arrives(&mut world, 3);
    assert_eq!(resets(&world), 1);
}

fn disk_fault_delay(world: &World) -> Micros {
    u64::from(world.options().timing.max_disk_stall_ms) * MS
}

/// Node 2 is without its disk for just long enough to notice.
fn short_outage(world: &mut World) {
    for unplugged in [true, false] {
        world.unplug_disk(node(2), 0, unplugged);
        wait(world, S);
    }
}

/// The disk is back, but every start fails. The attempts between the pauses do not begin the disk fault delay anew.
pub(super) fn v7_starts_that_keep_failing_do_not_delay_the_reset() {
    let mut world = running(&[ServiceSpec { restarts: 0, restart_window_ms: 600_000, ..web(&[2, 3]) }]);
    short_outage(&mut world);
    world.add_defect(Defect::Fails(Start), set(&[2]), DAEMON, FOREVER);
    world.end_resource(DAEMON);
    reach(&mut world, "the service is given up", |world| world.holders_of(GROUP).is_empty());
    assert!(world.run_until(disk_fault_delay(&world) + 4 * S, |world| resets(world) == 1), "no reset in time");
    assert!(times(&world, Start, DAEMON).len() > 2, "not reached: further attempts");
    arrives(&mut world, 3);
}

/// The owner has lost its link, and its taint ends while the order to reset is on its way. A stop is enough then.
pub(super) fn v7_order_that_comes_after_the_taint_resets_no_node() {
    let options = Options { timing: quorate::config::TIMING, ..Options::calm(3, true) };
    let mut world = running_in(options, &[ServiceSpec { restart_window_ms: 1000, ..web(&[2, 3]) }]);
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    assert_ne!(leader, node(2), "not reached: a coordinator that is not the owner");
    world.add_defect(Defect::NoLink, set(&[2]), ADDRESS, FOREVER);
    let checks = times(&world, Check, ADDRESS).len();
    reach(&mut world, "the link is checked", |world| times(world, Check, ADDRESS).len() > checks);
    wait(&mut world, 100 * MS);
    short_outage(&mut world);
    pause_at(&mut world, leader, proposes);
    wait(&mut world, 2 * S);
    world.resume(leader);
    reach(&mut world, "the view orders the reset", |world| {
        let last = led_by(world, leader).and_then(|view| view.directives.last);
        last.is_some_and(|last| last.request.verb == Verb::ResetAfterFault)
    });
    arrives(&mut world, 3);
    assert_eq!(resets(&world), 0);
}

/// A disk that fails under every owner resets one node, and not all in turn.
pub(super) fn v7_disk_that_fails_under_load_resets_one_node() {
    let mut world = running(&[web(&[2, 3, 1])]);
    world.keep_off(node(2));
    world.unplug_disk(node(2), 0, true);
    wait(&mut world, 30 * S);
    arrives(&mut world, 3);
    let mut later = world.clone();
    world.unplug_disk(node(3), 0, true);
    wait(&mut world, 120 * S);
    assert_eq!(resets(&world), 1);
    wait(&mut later, 70 * S);
    later.unplug_disk(node(3), 0, true);
    wait(&mut later, 30 * S);
    arrives(&mut later, 1);
}

/// A failed script is no disk fault, and a service without a disk has none: both move without a fence.
pub(super) fn v7_other_failures_need_no_fence() {
    let mut world = running(&[ServiceSpec { restarts: 0, ..web(&[2, 3]) }]);
    world.add_defect(Defect::Fails(Start), set(&[2]), DAEMON, FOREVER);
    world.end_resource(DAEMON);
    arrives(&mut world, 3);
    let mut address = running(&[ServiceSpec { nodes: web(&[2, 3]).nodes, ..service_spec(WEB, ADDRESS..ADDRESS + 1) }]);
    address.unplug_disk(node(2), 0, true);
    fails_over(&mut address);
    assert_eq!(resets(&world) + resets(&address), 0);
}

/// Checks that the first service is started nowhere for this long, and then on node 3.
#[track_caller]
fn check_taint_lasts(world: &mut World, length: Micros) {
    wait(world, length);
    assert_eq!(world.holders_of(MOUNT), set(&[]), "the taint has ended early");
    wait(world, 30 * S);
    arrives(world, 3);
}

/// The service is stopped early in a long outage. Its writes can arrive until the disk fault delay after the end of
/// that, however short its restart window is.
pub(super) fn v7_taint_counts_from_the_end_of_the_outage() {
    let mut world = writing(DeadStop::Reports, &[ServiceSpec { restart_window_ms: 1000, ..web(&[2, 3]) }]);
    world.hang_disk(node(2), 0, world.now() + 60 * S);
    command(&mut world, Verb::Stop, 0);
    command(&mut world, Verb::Drain, 2);
    wait(&mut world, 61 * S);
    command(&mut world, Verb::Start, 0);
    check_taint_lasts(&mut world, 20 * S);
}

/// The outage is over before the service changes its state on node 2. Then the operator sends it to node 3.
#[track_caller]
fn check_outage_taints(mut world: World) {
    assert_eq!(world.holders_of(MOUNT), set(&[2]), "not reached: a mount");
    short_outage(&mut world);
    world.repair_resources();
    command(&mut world, Verb::Stop, 0);
    command(&mut world, Verb::Drain, 2);
    reach(&mut world, "stopped", |world| world.holders_of(GROUP).is_empty());
    command(&mut world, Verb::Start, 0);
    check_taint_lasts(&mut world, 20 * S);
}

pub(super) fn v7_short_stall_limit_does_not_shorten_a_taint() {
    let mut options = Options::calm(3, true);
    options.timing.max_disk_stall_ms = 10_000;
    let mut world = running_in(options, &[ServiceSpec { restart_window_ms: 1000, ..web(&[2, 3]) }]);
    short_outage(&mut world);
    command(&mut world, Verb::Stop, 0);
    wait(&mut world, 15 * S);
    command(&mut world, Verb::Drain, 2);
    command(&mut world, Verb::Start, 0);
    check_taint_lasts(&mut world, 6 * S);
}

pub(super) fn v7_outage_during_a_start_taints() {
    let mut world = booting(Options::calm(3, true), &[web(&[2, 3])]);
    world.add_defect(Defect::Hangs(Start), set(&[2]), DAEMON, FOREVER);
    reach(&mut world, "the last start hangs", |world| !world.holders_of(DAEMON).is_empty());
    check_outage_taints(world);
}

pub(super) fn v7_outage_under_a_stuck_service_taints() {
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::Fails(Stop), set(&[2]), MOUNT, FOREVER);
    command(&mut world, Verb::Stop, 0);
    wait(&mut world, 2 * S);
    check_outage_taints(world);
}

pub(super) fn v7_outage_under_a_mount_by_hand_taints() {
    let mut world = running(&[web(&[2, 3])]);
    command(&mut world, Verb::Stop, 0);
    wait(&mut world, 2 * S);
    world.start_by_hand(node(2), MOUNT);
    // The next probe finds it.
    wait(&mut world, 35 * S);
    check_outage_taints(world);
}

/// The path of the owner hangs for this long, and meanwhile a configuration removes its service.
fn removed_during_an_outage(mut world: World, length: Micros) -> World {
    world.hang_disk(node(2), 0, world.now() + length);
    reconfigure(&mut world, |settings| settings.services.clear());
    wait(&mut world, length + 100 * MS);
    world
}

/// The taint of a removed service also counts from the end of the outage, and no jump of the clock shortens it.
pub(super) fn v7_taint_of_a_removed_service_lasts_as_long() {
    for (outage, jump) in [(60 * S, 0), (3 * S, 100 * S)] {
        let mut world = removed_during_an_outage(writing(DeadStop::Reports, &[web(&[2, 3])]), outage);
        world.jump_clock(node(2), jump);
        reconfigure(&mut world, |settings| settings.services.extend([web(&[3])]));
        check_taint_lasts(&mut world, 20 * S);
    }
}

pub(super) fn v7_node_that_leaves_with_the_taint_of_a_removed_service_is_drained() {
    let options = Options { dead_stop: DeadStop::Reports, app_every: 50 * MS, ..Options::calm(3, true) };
    let mut world = removed_during_an_outage(running_in(options.on(Personality::Lio), &[web(&[2, 3])]), 3 * S);
    world.leave(node(2));
    assert!(!world.run_until(6 * S, |world| world.all_in(set(&[1, 3]))), "activated without a wait");
    holds(&world);
}

/// The service gets other resources under the same name, and must move.
pub(super) fn v7_changed_service_inherits_the_taint() {
    let mut world = writing(DeadStop::Reports, &[web(&[2, 3])]);
    world.hang_disk(node(2), 0, world.now() + 3 * S);
    let changed = ServiceSpec { nodes: web(&[3]).nodes, ..service_spec(WEB, MOUNT..ADDRESS + 1) };
    reconfigure(&mut world, |settings| settings.services[0] = changed);
    check_taint_lasts(&mut world, 25 * S);
}

/// The service gets a new name and a longer window, and waits for a removed one until the old taints have ended.
pub(super) fn v7_renamed_service_keeps_its_taint_while_it_waits() {
    let brief = |spec| ServiceSpec { restart_window_ms: 1000, ..spec };
    let mut world = running(&[brief(web(&[2, 3])), brief(db(&[2]))]);
    short_outage(&mut world);
    world.add_defect(Defect::Fails(Stop), set(&[2]), DB_ADDRESS - 1, 45 * S);
    let renamed = patient(ServiceSpec { id: quorate::base::ServiceId(9), ..web(&[3, 2]) });
    reconfigure(&mut world, |settings| settings.services = [renamed].into_iter().collect());
    wait(&mut world, 40 * S);
    assert_eq!(world.holders_of(MOUNT), set(&[]), "not reached: the wait");
    arrives(&mut world, 2);
}

/// The stop of a service counts only once every data disk has answered after it.
pub(super) fn v7_stop_waits_for_an_answer_of_each_disk() {
    for disk in [0, 1] {
        let mut world = running_in(Options { data_disks: 2, ..Options::calm(3, true) }, &[web(&[2, 3])]);
        pause_at(&mut world, node(2), move |action| matches!(action, Action::Pr { disk: to, .. } if *to == disk));
        let is_first = std::cell::Cell::new(true);
        world.hold(node(2), move |_| is_first.replace(false));
        world.resume(node(2));
        command(&mut world, Verb::Drain, 2);
        wait(&mut world, 3 * S);
        assert_eq!(world.holders_of(GROUP), set(&[]), "the stop has counted");
        world.release_held(node(2));
        arrives(&mut world, 3);
    }
}

/// A taint of ten minutes, as by default.
fn patient(spec: ServiceSpec) -> ServiceSpec {
    ServiceSpec { restart_window_ms: 600_000, ..spec }
}

/// The stop for a drain meets a disk fault. The drained node may not start the service again, and no other may either.
pub(super) fn v7_service_is_not_held_up_by_a_drained_node() {
    let mut world = writing(DeadStop::Reports, &[patient(web(&[2, 3]))]);
    drain_on_a_dead_path(&mut world);
    fails_over(&mut world);
    assert_eq!(resets(&world), 1);
}

/// The stop for a drain meets a disk fault while the command waits. The service returns, which needs no reset.
pub(super) fn s3_drain_that_meets_a_disk_fault_is_taken_back() {
    // The agent calls the disk lost only in the longer outage.
    for outage in [2 * S, 9 * S] {
        let mut world = writing(DeadStop::Reports, &[patient(web(&[2, 3]))]);
        world.hang_disk(node(2), 0, world.now() + outage);
        world.run_to(world.now() + 200 * MS);
        command(&mut world, Verb::Drain, 2);
        wait(&mut world, 60 * S);
        assert_eq!((world.answering(ADDRESS), times(&world, Start, MOUNT).len(), resets(&world)), (set(&[2]), 2, 0));
    }
}

/// After an outage of all nodes two services change, so each inherits the taints of both owners.
pub(super) fn v7_services_are_not_held_up_by_two_taints() {
    let mut world = running(&[patient(web(&[2, 3])), patient(db(&[3, 2]))]);
    (1..=3).for_each(|id| world.hang_disk(node(id), 0, world.now() + 7 * S));
    wait(&mut world, 30 * S);
    reconfigure(&mut world, |settings| {
        for spec in &mut settings.services {
            spec.resources.remove(0);
            // The same file system under another name.
            spec.resources[0].digest += 100;
            spec.resources_digest += 1;
        }
    });
    wait(&mut world, 90 * S);
    assert!([ADDRESS, DB_ADDRESS].iter().all(|address| !world.answering(*address).is_empty()), "a service is down");
    assert_eq!(resets(&world), 1);
}

/// After an outage of all nodes the daemon dies, and its first restart fails. The next one takes long, as a recovery
/// does.
pub(super) fn v7_start_on_working_disks_gets_its_time() {
    let mut spec = patient(web(&[2, 3]));
    spec.resources.iter_mut().for_each(|resource| resource.start_ms = 80_000);
    let mut world = running(&[spec]);
    (1..=3).for_each(|id| world.hang_disk(node(id), 0, world.now() + 7 * S));
    wait(&mut world, 10 * S);
    world.add_defect(Defect::Fails(Start), set(&[2]), DAEMON, 4 * S);
    world.end_resource(DAEMON);
    wait(&mut world, 4 * S);
    world.add_defect(Defect::Hangs(Start), set(&[2]), DAEMON, FOREVER);
    wait(&mut world, 70 * S);
    assert_eq!(resets(&world), 0, "the node was reset during a start");
    fails_over(&mut world);
}

/// Somebody mounts the file system by hand on another node. That does not make the cluster start the rest there.
pub(super) fn v7_mount_by_hand_does_not_get_around_a_taint() {
    let mut world = running(&[patient(web(&[2, 3]))]);
    (1..=3).for_each(|id| world.hang_disk(node(id), 0, world.now() + 7 * S));
    wait(&mut world, 15 * S);
    carry_out(&mut world, request(Verb::Stop, 0));
    wait(&mut world, 5 * S);
    world.start_by_hand(node(3), MOUNT);
    wait(&mut world, 15 * S);
    world.request_service(node(1), request(Verb::Start, 0));
    wait(&mut world, 15 * S);
    assert_eq!(world.holders_of(DAEMON), set(&[]));
}

/// A service is removed long after the disk fault delay, and added again with a preference for another node.
pub(super) fn v7_taint_of_a_removed_service_lasts_its_window() {
    let mut world = running(&[patient(web(&[2, 3]))]);
    short_outage(&mut world);
    wait(&mut world, 40 * S);
    reconfigure(&mut world, |settings| settings.services.clear());
    wait(&mut world, 5 * S);
    reconfigure(&mut world, |settings| settings.services.extend([patient(web(&[3, 2]))]));
    arrives(&mut world, 2);
}

/// The preferred node's path might fail again under load, and no second reset would be allowed yet.
pub(super) fn v7_failback_does_not_undo_a_reset() {
    let mut world = running(&[patient(ServiceSpec { failback: true, ..web(&[2, 3]) })]);
    world.keep_off(node(2));
    world.unplug_disk(node(2), 0, true);
    fails_over(&mut world);
    world.unplug_disk(node(2), 0, false);
    world.power_on(node(2), 0);
    stays(&mut world, 90 * S);
}

/// After an outage of all disks the owner is drained, and keeps its service. Then the daemon crashes.
pub(super) fn v7_crash_on_a_drained_node_ends_in_a_failover() {
    let mut world = running(&[patient(web(&[2, 3]))]);
    (1..=3).for_each(|id| world.hang_disk(node(id), 0, world.now() + 7 * S));
    wait(&mut world, 15 * S);
    command(&mut world, Verb::Drain, 2);
    stays(&mut world, 5 * S);
    world.end_resource(DAEMON);
    fails_over(&mut world);
}

/// The other nodes answer reservation commands, but their reads hang too. A reset would gain nothing.
pub(super) fn v7_needs_a_node_whose_reads_are_punctual() {
    let mut world = running(&[web(&[2, 3])]);
    world.unplug_disk(node(2), 0, true);
    world.stall_medium(0, world.now() + 90 * S);
    wait(&mut world, 90 * S);
    assert_eq!(resets(&world), 0);
    assert!(world.run_until(disk_fault_delay(&world) + 4 * S, |world| resets(world) == 1), "no reset in time");
}

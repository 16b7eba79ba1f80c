//! The guards of the devices of services: the rules X3 to X5.

use quorate::base::directives::Verb;
use quorate::base::service::Operation::{Start, Stop};
use quorate::base::service::{ServiceReport, State};
use quorate::cluster::services::spec::ServiceSpec;

use super::*;
use crate::world::{Access, Defect, Guard, service_spec};

pub(super) const DB_MOUNT: u32 = DB_ADDRESS - 2;

/// What this node says of the first service.
pub(super) fn state_on(world: &World, id: u8) -> State {
    world.report_of(node(id), 0).unwrap().state
}

pub(super) fn runs_somewhere(world: &mut World) {
    reach(world, "the service runs", |world| !world.answering(ADDRESS).is_empty());
}

/// X4, X5: a device is released on its owner alone, before, during and after a move.
pub(super) fn x5_only_the_owner_has_no_guard() {
    let mut world = running(&[web(&[2, 3])]);
    assert_eq!(world.with_guard(MOUNT, Guard::Up), set(&[1, 3]));
    // Only the stop can raise this guard in time.
    world.add_defect(Defect::GuardIsLate, set(&[2]), MOUNT, FOREVER);
    command(&mut world, Verb::Move, 3);
    arrives(&mut world, 3);
    assert_eq!(world.with_guard(MOUNT, Guard::Up), set(&[1, 2]));
    command(&mut world, Verb::Move, 2);
    arrives(&mut world, 2);
    assert_eq!(world.with_guard(MOUNT, Guard::Up), set(&[1, 3]));
}

/// X4, X5: the guards cover the whole service. A restart of its second mount leaves the first one released.
pub(super) fn x4_restart_of_a_later_mount_restores_no_guard() {
    let mut world = running(&[ServiceSpec { nodes: web(&[2, 3]).nodes, ..service_spec(WEB, 0..8) }]);
    world.end_resource(MOUNT + 4);
    wait(&mut world, 20 * S);
    assert_eq!((times(&world, Start, MOUNT).len(), times(&world, Start, MOUNT + 4).len()), (1, 2));
    assert_eq!(world.answering(ADDRESS + 4), set(&[2]));
}

/// X3: fsck and dd on a standby write nothing, and disturb neither the owner nor a move to a third node.
pub(super) fn x3_writer_on_a_standby_costs_nothing() {
    let mut world = running(&[web(&[2, 1, 3])]);
    assert!(!world.open_device(node(3), MOUNT, Access::Exclusive, FOREVER));
    assert!(!world.open_device(node(3), MOUNT, Access::Shared, FOREVER));
    stays(&mut world, 70 * S);
    command(&mut world, Verb::Move, 1);
    arrives(&mut world, 1);
}

/// X5: the first heir has a program that would write once the guard is gone. The next heir gets the service.
pub(super) fn x5_open_device_fails_the_start_on_its_node_only() {
    let mut world = running(&[web(&[2, 3, 1])]);
    world.open_device(node(3), MOUNT, Access::Shared, FOREVER);
    world.power_off(node(2));
    arrives(&mut world, 1);
    assert!(world.calls().iter().any(|call| (call.node, call.operation) == (node(3), Start)));
    assert_eq!((world.guard_of(node(3), MOUNT), state_on(&world, 3)), (Guard::Up, State::Stopped));
}

/// X3: a standby whose guard fails or hangs stops nothing. One whose guard fails still takes the service over.
pub(super) fn x3_missing_guard_delays_no_failover() {
    let mut world = running(&[web(&[2, 3, 1])]);
    world.lose_guard(Defect::GuardFails, set(&[3]), MOUNT, FOREVER);
    world.lose_guard(Defect::GuardHangs, set(&[1]), MOUNT, FOREVER);
    stays(&mut world, 70 * S);
    world.power_off(node(2));
    arrives(&mut world, 3);
}

/// X3: fsck has claimed the device of a standby before the guard could. That is as bad as a second mount.
pub(super) fn x3_claim_before_the_guard_is_a_conflict() {
    let mut world = running(&[web(&[2, 3])]);
    world.lose_guard(Defect::GuardIsLate, set(&[3]), MOUNT, S);
    assert!(world.open_device(node(3), MOUNT, Access::Exclusive, FOREVER));
    expect_resets(&mut world, 0);
    assert!(world.holders_of(MOUNT).is_empty());
    command(&mut world, Verb::Start, 0);
    expect_resets(&mut world, 0);
    assert!(world.holders_of(MOUNT).is_empty());
    world.repair_resources();
    runs_somewhere(&mut world);
}

/// X4: a move waits for the guard of the old owner. Its stop is called off, and its next mount is released again.
pub(super) fn x4_stop_fails_without_its_guard() {
    for defect in [Defect::GuardFails, Defect::GuardHangs] {
        let mut world = running(&[web(&[2, 3])]);
        world.add_defect(defect, set(&[2]), MOUNT, FOREVER);
        command(&mut world, Verb::Move, 3);
        expect_resets(&mut world, 0);
        assert_eq!(world.answering(ADDRESS), set(&[2]));
    }
}

/// X5: a stop that has failed may have put some guards back, so the start that follows it lifts them again.
pub(super) fn x5_start_after_a_failed_stop_releases_again() {
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::Fails(Stop), set(&[2]), GROUP, FOREVER);
    command(&mut world, Verb::Stop, 0);
    reach(&mut world, "the stop has failed", |world| state_on(world, 2) == State::Stuck);
    world.open_device(node(2), MOUNT, Access::Shared, FOREVER);
    command(&mut world, Verb::Start, 0);
    wait(&mut world, 10 * S);
    assert!(world.holders_of(MOUNT).is_empty());
}

/// X4: a mount that was only found is stopped like any other, although no start has lifted its guard.
pub(super) fn x4_found_mount_has_stopped_when_its_guard_is_back() {
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::GuardFails, set(&[3]), MOUNT, FOREVER);
    world.start_by_hand(node(3), MOUNT);
    expect_resets(&mut world, 0);
    assert_eq!(state_on(&world, 3), State::Stuck);
    world.repair_resources();
    reach(&mut world, "the stop has ended", |world| state_on(world, 3) == State::Stopped);
    assert_eq!(world.guard_of(node(3), MOUNT), Guard::Up);
}

/// X4: a stray daemon is stopped on a node whose guard fails.
pub(super) fn x4_stop_of_a_stray_needs_no_guard() {
    let mut world = running(&[web(&[2, 3])]);
    world.lose_guard(Defect::GuardFails, set(&[3]), MOUNT, FOREVER);
    world.start_by_hand(node(3), DAEMON);
    wait(&mut world, 40 * S);
    assert_eq!((world.holders_of(DAEMON), state_on(&world, 3)), (set(&[2]), State::Stopped));
}

/// X4: after a stop, the device of the former owner returns under another name, and gets a new guard.
pub(super) fn x4_keeper_guards_a_stopped_service_again() {
    let mut world = running(&[web(&[2, 3])]);
    command(&mut world, Verb::Move, 3);
    arrives(&mut world, 3);
    world.lose_guard(Defect::GuardIsLate, set(&[2]), MOUNT, S);
    wait(&mut world, 2 * S);
    assert_eq!(world.guard_of(node(2), MOUNT), Guard::Up);
}

/// X4, X5: a mount that is adopted counts as released, and gets its guard at the next stop.
pub(super) fn x5_adopted_mount_is_released() {
    let mut world = running(&[web(&[2, 3])]);
    command(&mut world, Verb::Stop, 0);
    wait(&mut world, 5 * S);
    [GROUP, MOUNT].into_iter().for_each(|resource| world.start_by_hand(node(3), resource));
    command(&mut world, Verb::Start, 0);
    arrives(&mut world, 3);
    world.add_defect(Defect::GuardIsLate, set(&[3]), MOUNT, FOREVER);
    command(&mut world, Verb::Move, 2);
    arrives(&mut world, 2);
    assert_eq!(world.with_guard(MOUNT, Guard::Up), set(&[1, 3]));
}

/// X4: an operator has unmounted the file system on its owner for fsck, and the cluster notices.
pub(super) fn x4_fsck_on_the_owner_resets_no_node() {
    let mut world = running(&[web(&[2, 3])]);
    world.end_resource(MOUNT);
    assert!(world.open_device(node(2), MOUNT, Access::Exclusive, FOREVER));
    expect_resets(&mut world, 0);
    assert_eq!(state_on(&world, 2), State::Stuck);
    assert_eq!(led_by(&world, node(1)).unwrap().directives.last, None);
    command(&mut world, Verb::Move, 3);
    assert!(world.report_of(node(2), 0).unwrap().has_writer, "a request does not end the program");
    world.repair_resources();
    runs_somewhere(&mut world);
}

/// X3: a standby of 0.2.0 has no guard, and reports a writer. The owner keeps the service, and nobody else mounts it.
pub(super) fn x3_writer_on_an_old_standby_is_a_finding() {
    let mut world = running(&[web(&[2, 1, 3])]);
    world.reword_reports(node(3), |report| ServiceReport { has_writer: true, ..report });
    command(&mut world, Verb::Start, 0);
    stays(&mut world, 40 * S);
    assert!(!world.request_service(node(1), request(Verb::Restart, 0)));
    assert!(!world.request_service(node(1), request(Verb::Move, 1)));
    world.end_resource(DAEMON);
    wait(&mut world, 10 * S);
    assert_eq!((times(&world, Start, DAEMON).len(), world.answering(ADDRESS)), (2, set(&[2])));
    command(&mut world, Verb::Stop, 0);
    wait(&mut world, 5 * S);
    command(&mut world, Verb::Start, 0);
    wait(&mut world, 40 * S);
    assert!(world.holders_of(GROUP).is_empty());
    world.reword_reports(node(3), |report| report);
    command(&mut world, Verb::Start, 0);
    runs_somewhere(&mut world);
}

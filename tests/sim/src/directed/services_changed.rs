//! Changes of a running service that keep its first resources: the rules S14 and X9.

use std::ops::Range;

use quorate::base::directives::{Flags, Verb};
use quorate::base::service::Operation::{self, Check, Probe, Start, Stop};
use quorate::base::service::State;
use quorate::base::{ServiceId, ServiceSet};
use quorate::cluster::services::spec::ServiceSpec;

use super::*;
use crate::world::{Access, Defect, Guard, Resource, edit_resource, service_spec};

/// The resources that follow `ADDRESS`, behind a required mount.
const SECOND_MOUNT: Resource = 5;
const SECOND_DAEMON: Resource = 6;
const SECOND_ADDRESS: Resource = 7;

/// The first service with these resources. It prefers node 2, and then node 3.
fn web_with(resources: Range<Resource>) -> ServiceSpec {
    ServiceSpec { nodes: web(&[2, 3]).nodes, ..service_spec(WEB, resources) }
}

/// The second service, on this node alone.
fn db_with(resources: Range<Resource>, on: u8) -> ServiceSpec {
    ServiceSpec { nodes: web(&[on]).nodes, ..service_spec(DB, resources) }
}

/// A cluster in which all these services run.
fn started(specs: &[ServiceSpec]) -> World {
    let mut world = booting(Options::calm(3, true), specs);
    reach(&mut world, "the first service starts", |world| world.holders_of(MOUNT) == set(&[2]));
    wait(&mut world, 10 * S);
    world
}

fn resize(world: &mut World, resources: Range<Resource>) {
    reconfigure(world, |settings| settings.services[0] = web_with(resources));
}

/// The starts and stops since this time, without those of the required mount.
fn work_since(world: &World, since: Micros) -> Vec<(Operation, Resource)> {
    let calls = world.calls().iter().filter(|call| call.at >= since && !call.operation.only_reads());
    calls.map(|call| (call.operation, call.resource)).filter(|(_, resource)| *resource != 4).collect()
}

/// The starts and stops that this change of the first service causes.
fn work_for(world: &mut World, change: impl FnOnce(&mut ServiceSpec)) -> Vec<(Operation, Resource)> {
    let since = world.now();
    reconfigure(world, |settings| change(&mut settings.services[0]));
    wait(world, 10 * S);
    assert!(world.report_of(node(2), 0).is_some_and(|it| it.state == State::Running && !it.awaits_check));
    work_since(world, since)
}

/// S14: a resource is appended, edited and removed.
pub(super) fn s14_change_touches_nothing_before_the_first_changed_resource() {
    let mut world = started(&[web_with(GROUP..ADDRESS)]);
    assert_eq!(work_for(&mut world, |spec| *spec = web_with(GROUP..ADDRESS + 1)), [(Start, ADDRESS)]);
    assert_eq!(
        work_for(&mut world, |spec| edit_resource(spec, DAEMON as usize)),
        [(Stop, ADDRESS), (Stop, DAEMON), (Start, DAEMON), (Start, ADDRESS)]
    );
    assert_eq!(work_for(&mut world, |spec| *spec = web_with(GROUP..DAEMON)), [(Stop, ADDRESS), (Stop, DAEMON)]);
    assert_eq!(work_for(&mut world, |spec| edit_resource(spec, 0)).len(), 4);
}

/// S14: a standby runs the new daemon already, and its probe is slow. The first resources are checked meanwhile.
pub(super) fn s14_gained_resource_waits_for_the_end_of_a_stray() {
    let mut world = started(&[web_with(GROUP..DAEMON)]);
    world.start_by_hand(node(3), DAEMON);
    world.add_defect(Defect::Slow, set(&[3]), DAEMON, FOREVER);
    world.add_defect(Defect::Fails(Stop), set(&[3]), DAEMON, FOREVER);
    resize(&mut world, GROUP..ADDRESS + 1);
    wait(&mut world, 30 * S);
    assert_eq!((world.holders_of(MOUNT), world.holders_of(DAEMON)), (set(&[2]), set(&[3])));
    assert!(times(&world, Check, MOUNT).last().is_some_and(|at| world.now() - at < 3 * S));
    world.repair_resources();
    arrives(&mut world, 2);
    assert!(times(&world, Stop, MOUNT).is_empty());
}

/// S14: an operator has prepared the new file system on a standby, and has left it mounted. That is no conflict.
pub(super) fn s14_gained_mount_is_taken_from_a_standby_first() {
    for defect in [Defect::Slow, Defect::Hangs(Probe)] {
        let mut world = started(&[web_with(GROUP..ADDRESS + 1)]);
        world.start_by_hand(node(3), SECOND_MOUNT);
        world.add_defect(defect, set(&[3]), SECOND_MOUNT, 12 * S);
        world.add_defect(Defect::Slow, set(&[2]), DAEMON, FOREVER);
        resize(&mut world, GROUP..SECOND_ADDRESS + 1);
        reach(&mut world, "the new resources run", |world| {
            assert_ne!(world.holders_of(SECOND_MOUNT), set(&[2, 3]));
            assert!(!flags(world).contains(Flags::CONFLICT));
            world.answering(SECOND_ADDRESS) == set(&[2])
        });
        holds(&world);
    }
}

/// S14 and V7: the new file system was that of another service, on a node whose writes to it may still arrive.
pub(super) fn s14_gained_device_goes_to_the_node_that_is_tainted_for_it() {
    let mut world = started(&[web_with(GROUP..ADDRESS + 1), db_with(SECOND_MOUNT..SECOND_ADDRESS, 3)]);
    world.hang_disk(node(3), 0, world.now() + 7 * S);
    wait(&mut world, 10 * S);
    assert!(world.report_of(node(3), 1).is_some_and(|it| it.tainted));
    reconfigure(&mut world, |settings| {
        settings.services.truncate(1);
        settings.services[0] = web_with(GROUP..SECOND_ADDRESS + 1);
    });
    reach(&mut world, "the new resources run", |world| !world.answering(SECOND_ADDRESS).is_empty());
    assert_eq!(world.answering(SECOND_ADDRESS), set(&[3]));
    holds(&world);
}

/// S14 and S8: the new daemon is that of a removed service on the same node, which takes long to stop.
pub(super) fn s14_gained_resource_waits_for_an_outdated_service_on_the_owner() {
    let mut world = started(&[web_with(GROUP..DAEMON), db_with(DAEMON..ADDRESS, 2)]);
    world.add_defect(Defect::Fails(Stop), set(&[2]), DAEMON, FOREVER);
    let since = world.now();
    reconfigure(&mut world, |settings| {
        settings.services.truncate(1);
        settings.services[0] = web_with(GROUP..ADDRESS + 1);
    });
    wait(&mut world, 20 * S);
    assert!(work_since(&world, since).iter().all(|work| *work == (Stop, DAEMON)));
    world.repair_resources();
    arrives(&mut world, 2);
    assert!(times(&world, Stop, MOUNT).is_empty());
}

/// S14 and V7: a file system goes to another service and node, and its disk has failed just before the unmount.
pub(super) fn s14_shed_device_keeps_its_taint() {
    let options = Options { dead_stop: crate::fault::DeadStop::Succeeds, ..Options::calm(3, true) };
    let mut world = running_in(options, &[web_with(GROUP..SECOND_ADDRESS + 1)]);
    wait(&mut world, 5 * S);
    reconfigure(&mut world, |settings| {
        settings.services[0] = web_with(GROUP..ADDRESS + 1);
        settings.services.extend([db_with(SECOND_MOUNT..SECOND_ADDRESS + 1, 3)]);
    });
    reach(&mut world, "the unmount has begun", |world| !times(world, Stop, SECOND_MOUNT).is_empty());
    world.hang_disk(node(2), 0, world.now() + 7 * S);
    wait(&mut world, 15 * S);
    assert_eq!(world.holders_of(SECOND_MOUNT), set(&[]));
}

/// S14: a rival does not take the node of a service that is stopping its last resources.
pub(super) fn s14_kept_resources_keep_a_rival_away() {
    let mut world = started(&[web_with(GROUP..ADDRESS + 1)]);
    world.add_defect(Defect::Slow, set(&[2]), DAEMON, FOREVER);
    reconfigure(&mut world, |settings| {
        edit_resource(&mut settings.services[0], DAEMON as usize);
        let rival = db_with(DB_ADDRESS..DB_ADDRESS + 1, 2);
        settings.services.extend([ServiceSpec { apart_from: ServiceSet::of(0), ..rival }]);
    });
    wait(&mut world, 20 * S);
    assert_eq!((world.answering(ADDRESS), world.holders_of(DB_ADDRESS)), (set(&[2]), set(&[])));
}

/// S14: nor that of a service which its owner gives up for a gained resource, before that stop has ended.
pub(super) fn s14_service_that_yields_keeps_a_rival_away() {
    let mut world = started(&[web_with(GROUP..ADDRESS + 1), db_with(SECOND_MOUNT..SECOND_ADDRESS, 3)]);
    world.hang_disk(node(3), 0, world.now() + 7 * S);
    wait(&mut world, 10 * S);
    world.add_defect(Defect::Slow, set(&[2]), DAEMON, FOREVER);
    reconfigure(&mut world, |settings| {
        let rival = db_with(DB_ADDRESS..DB_ADDRESS + 1, 2);
        settings.services[0] = web_with(GROUP..SECOND_ADDRESS + 1);
        settings.services[1] = ServiceSpec { id: ServiceId(9), apart_from: ServiceSet::of(0), ..rival };
    });
    reach(&mut world, "the rival runs", |world| world.holders_of(DB_ADDRESS) == set(&[2]));
    assert!(!world.holders_of(GROUP).contains(node(2)));
    holds(&world);
}

/// X9: the owner still guards a device that another service has had, and has to lift that guard.
pub(super) fn x9_gained_device_is_released() {
    let mut world = started(&[web_with(GROUP..ADDRESS + 1), db_with(SECOND_MOUNT..SECOND_ADDRESS, 3)]);
    assert_eq!(world.guard_of(node(2), SECOND_MOUNT), Guard::Up);
    reconfigure(&mut world, |settings| {
        settings.services.truncate(1);
        settings.services[0] = web_with(GROUP..SECOND_ADDRESS + 1);
    });
    wait(&mut world, 10 * S);
    assert_eq!(world.answering(SECOND_ADDRESS), set(&[2]));
    assert_eq!(world.with_guard(SECOND_MOUNT, Guard::Lifted), set(&[2]));
    assert!(times(&world, Stop, DAEMON).is_empty());
}

/// X9: a device goes to another service and node. Its guard has to be back first, also if it was never mounted.
pub(super) fn x9_shed_device_is_guarded_before_another_node_gets_it() {
    for is_mounted in [true, false] {
        let mut world = booting(Options::calm(3, true), &[web(&[2])]);
        if !is_mounted {
            world.add_defect(Defect::Fails(Start), set(&[2]), ADDRESS, FOREVER);
        }
        let on_2 = |resources| ServiceSpec { nodes: web(&[2]).nodes, ..web_with(resources) };
        reach(&mut world, "it starts", |world| !times(world, Start, ADDRESS).is_empty());
        reconfigure(&mut world, |settings| {
            settings.services[0] = on_2(GROUP..SECOND_ADDRESS + 1);
            edit_resource(&mut settings.services[0], 0);
        });
        wait(&mut world, 10 * S);
        assert_eq!(world.guard_of(node(2), SECOND_MOUNT), Guard::Lifted);
        let since = world.now();
        world.add_defect(Defect::GuardFails, set(&[2]), SECOND_MOUNT, 10 * S);
        reconfigure(&mut world, |settings| {
            settings.services[0] = on_2(GROUP..ADDRESS);
            edit_resource(&mut settings.services[0], 0);
            settings.services.extend([db_with(SECOND_MOUNT..SECOND_ADDRESS + 1, 3)]);
        });
        wait(&mut world, 8 * S);
        assert_eq!(world.holders_of(SECOND_DAEMON), set(&[]));
        reach(&mut world, "the other service runs", |world| world.answering(SECOND_ADDRESS) == set(&[3]));
        holds(&world);
        assert_eq!((world.guard_of(node(2), MOUNT), world.guard_of(node(2), SECOND_MOUNT)), (Guard::Lifted, Guard::Up));
        assert!(!work_since(&world, since).contains(&(Stop, DAEMON)));
    }
}

/// X9: a program has the new device open, so its release fails. The change is taken back, and the daemon never stops.
pub(super) fn x9_failed_release_costs_no_kept_resource() {
    let on_2 = |resources| ServiceSpec { nodes: web(&[2]).nodes, ..web_with(resources) };
    let mut world = started(&[on_2(GROUP..ADDRESS + 1)]);
    world.open_device(node(2), SECOND_MOUNT, Access::Shared, FOREVER);
    reconfigure(&mut world, |settings| settings.services[0] = on_2(GROUP..SECOND_MOUNT + 1));
    reach(&mut world, "the start has failed", |world| world.report_of(node(2), 0).is_some_and(|it| it.give_ups > 0));
    reconfigure(&mut world, |settings| settings.services[0] = on_2(GROUP..ADDRESS + 1));
    wait(&mut world, 10 * S);
    assert!(times(&world, Stop, DAEMON).is_empty());
    command(&mut world, Verb::Stop, 0);
    wait(&mut world, 5 * S);
    assert_eq!(world.guard_of(node(2), MOUNT), Guard::Up);
}

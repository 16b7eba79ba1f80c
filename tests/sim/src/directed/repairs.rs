//! `service repair`: rule X6.

use quorate::base::directives::{ServiceRequest, Verb};
use quorate::base::service::Operation::{Probe, Start, Stop};
use quorate::base::service::{ServiceReport, State};
use quorate::cluster::services::spec::ServiceSpec;
use quorate::cluster::status::progress::Progress;

use super::*;
use crate::world::{Access, Defect, Guard};

/// The request for a repair of the first service on this node.
fn repair_on(id: u8) -> ServiceRequest {
    request(Verb::Stop, id)
}

/// The first service has run on node 2, and is stopped.
fn stopped(specs: &[ServiceSpec]) -> World {
    let mut world = running(specs);
    command(&mut world, Verb::Stop, 0);
    wait(&mut world, 5 * S);
    world
}

#[track_caller]
fn lend(world: &mut World, id: u8) {
    carry_out(world, repair_on(id));
    is_lent(world, id);
}

#[track_caller]
fn is_lent(world: &mut World, id: u8) {
    reach(world, "the device is lent", |world| world.with_guard(MOUNT, Guard::Lent) == set(&[id]));
}

/// Node 3 repairs the first service with a program that no claim would notice.
fn repairing(specs: &[ServiceSpec]) -> World {
    let mut world = stopped(specs);
    lend(&mut world, 3);
    assert!(world.open_device(node(3), MOUNT, Access::Shared, FOREVER));
    world
}

/// The repair on node 3 goes on, and nothing else has the service.
#[track_caller]
fn goes_on(world: &mut World) {
    expect_resets(world, 0);
    assert_eq!(world.with_guard(MOUNT, Guard::Lent), set(&[3]));
    assert!(world.holders_of(GROUP).is_empty() && world.holders_of(MOUNT).is_empty());
}

/// X6, TRUTH: the command answers when the device can be written, and all nodes show the repair until its end.
pub(super) fn x6_repair_lends_the_devices_to_one_node() {
    let mut world = stopped(&[web(&[2, 3])]);
    world.add_defect(Defect::Slow, set(&[3]), MOUNT, 5 * S);
    carry_out(&mut world, repair_on(3));
    reach(&mut world, "the command ends", |world| world.answer_to(node(1), repair_on(3)) != Some(Progress::Waiting));
    assert_eq!(world.answer_to(node(1), repair_on(3)), Some(Progress::Done));
    assert_eq!((world.guard_of(node(3), MOUNT), world.with_guard(MOUNT, Guard::Up)), (Guard::Lent, set(&[1, 2])));
    world.judge_health_for(15 * S);
    lend(&mut world, 3);
    goes_on(&mut world);
    command(&mut world, Verb::Stop, 0);
    world.judge_health_for(15 * S);
    holds(&world);
    assert_eq!(world.with_guard(MOUNT, Guard::Up), set(&[1, 2, 3]));
}

/// X6: a repair takes nothing from a client or from another repair.
pub(super) fn x6_repair_needs_a_service_that_nobody_has() {
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::Fails(Start), set(&[2, 3]), GROUP, FOREVER);
    command(&mut world, Verb::Restart, 0);
    reach(&mut world, "it is down", |world| {
        [2, 3].iter().all(|id| world.report_of(node(*id), 0).unwrap().give_ups > 0)
    });
    wait(&mut world, S);
    assert!(world.holders_of(GROUP).is_empty() && !world.request_service(node(1), repair_on(3)));
    let mut world = repairing(&[web(&[2, 3])]);
    wait(&mut world, S);
    assert!(!world.request_service(node(1), repair_on(2)));
}

/// X6: whatever ends a repair waits for its program, and no node is reset for that.
pub(super) fn x6_end_of_a_repair_waits_for_its_writer() {
    let ends: [fn(&mut World); 6] = [
        |world| command(world, Verb::Start, 0),
        |world| command(world, Verb::Move, 2),
        |world| command(world, Verb::Restart, 0),
        |world| [Verb::Stop, Verb::Start].into_iter().for_each(|verb| command(world, verb, 0)),
        |world| {
            reconfigure(world, |settings| settings.services[0].id = DB);
            wait(world, 5 * S);
            carry_out(world, ServiceRequest { service: DB, ..request(Verb::Start, 0) });
        },
        |world| {
            world.leave_to_restart(node(3));
            wait(world, 5 * S);
            command(world, Verb::Start, 0);
        },
    ];
    let begun = repairing(&[web(&[2, 3])]);
    for end in ends {
        let mut world = begun.clone();
        end(&mut world);
        goes_on(&mut world);
        assert!(matches!(state_on(&world, 3), State::Stuck | State::Unknown));
        world.repair_resources();
        runs_somewhere(&mut world);
    }
}

/// X6: `service start` calls off other stops that have failed. This one goes on.
pub(super) fn x6_start_does_not_call_off_the_end_of_a_repair() {
    let mut world = repairing(&[web(&[2, 3])]);
    command(&mut world, Verb::Stop, 0);
    reach(&mut world, "the stop waits", |world| state_on(world, 3) == State::Stuck);
    wait(&mut world, 200 * MS);
    let before = times(&world, Stop, MOUNT).len();
    command(&mut world, Verb::Start, 0);
    goes_on(&mut world);
    assert_eq!(times(&world, Stop, MOUNT).len(), before);
}

/// X6: a node that shuts down gives the devices back.
pub(super) fn x6_shutdown_ends_a_repair() {
    let mut world = stopped(&[web(&[2, 3])]);
    lend(&mut world, 3);
    world.shut_down(node(3));
    wait(&mut world, 5 * S);
    assert!(world.services_are_stopped(node(3)) && world.guard_of(node(3), MOUNT) == Guard::Up);
}

/// X6: a repair outlasts a drain, a freeze, and the loss of the coordinator.
pub(super) fn x6_repair_outlasts_other_views() {
    let mut world = repairing(&[web(&[2, 3])]);
    command(&mut world, Verb::Drain, 3);
    [Verb::Freeze, Verb::Thaw].into_iter().for_each(|verb| command(&mut world, verb, 0));
    world.power_off(node(1));
    goes_on(&mut world);
    assert!(world.report_of(node(3), 0).unwrap().is_repair());
}

/// X6: the node of a repair is cut off. The service starts elsewhere once that node is fenced.
pub(super) fn x6_fence_ends_a_repair() {
    let mut world = repairing(&[web(&[2, 3])]);
    command(&mut world, Verb::Start, 0);
    world.pause(node(3), false);
    arrives(&mut world, 2);
}

/// X6: two operators ask at once, on nodes that are slow to release and to restore. The later request wins.
pub(super) fn x6_second_repair_waits_for_the_first() {
    let mut world = stopped(&[web(&[2, 3])]);
    world.add_defect(Defect::Slow, set(&[2, 3]), GROUP, FOREVER);
    assert!([2, 3].into_iter().all(|id| world.request_service(node(id), repair_on(id))));
    wait(&mut world, 20 * S);
    assert_eq!(world.with_guard(MOUNT, Guard::Lent).count(), 1);
}

/// X6: another node finds a mount while the request is on its way. The repair waits until that node has stopped it.
pub(super) fn x6_repair_waits_for_a_holder() {
    let mut world = stopped(&[web(&[2, 3])]);
    world.add_defect(Defect::Fails(Stop), set(&[2]), GROUP, FOREVER);
    wait(&mut world, 10 * S);
    world.lose_frames(node(3), |message| matches!(message, Message::Services(it) if it.request.is_some()));
    assert!(world.request_service(node(3), repair_on(3)));
    world.start_by_hand(node(2), GROUP);
    world.start_by_hand(node(2), MOUNT);
    reach(&mut world, "the mount is found", |world| state_on(world, 2) == State::Found);
    world.lose_no_frames();
    wait(&mut world, 20 * S);
    assert!(world.report_of(node(3), 0).unwrap().is_repair());
    assert_eq!(world.guard_of(node(3), MOUNT), Guard::Up);
    let mut ended = world.clone();
    command(&mut ended, Verb::Start, 0);
    wait(&mut ended, S);
    assert_eq!(state_on(&ended, 3), State::Stopped);
    world.repair_resources();
    is_lent(&mut world, 3);
}

/// X6: a report under an earlier view does not show that its node holds nothing.
pub(super) fn x6_repair_waits_for_all_reports() {
    let mut world = stopped(&[web(&[2, 3])]);
    world.lose_frames(node(2), |message| matches!(message, Message::Services(_)));
    carry_out(&mut world, repair_on(3));
    wait(&mut world, 10 * S);
    assert_eq!((state_on(&world, 3), world.guard_of(node(3), MOUNT)), (State::Found, Guard::Up));
    world.lose_no_frames();
    is_lent(&mut world, 3);
}

/// The request for a repair on node 3 is on its way, and reaches the coordinator when that node has done this.
fn asked_before(change: fn(&mut World)) -> World {
    let mut world = stopped(&[web(&[2, 3])]);
    world.lose_frames(node(2), |message| matches!(message, Message::Services(it) if it.request.is_some()));
    assert!(world.request_service(node(2), repair_on(3)));
    change(&mut world);
    world.lose_no_frames();
    reach(&mut world, "node 3 waits for its repair", |world| state_on(world, 3) == State::Found);
    world
}

/// X6: the named node has rebooted. It neither releases nor stops anything before its system is up.
pub(super) fn x6_repair_waits_for_the_boot_of_its_node() {
    let mut world = asked_before(|world| {
        world.power_off(node(3));
        world.power_on(node(3), 0);
        wait(world, MS);
        world.delay_system(node(3), 60 * S);
        reach(world, "it has joined", |world| world.gate_open(node(3)));
    });
    wait(&mut world, 5 * S);
    let mut ended = world.clone();
    wait(&mut world, 40 * S);
    is_lent(&mut world, 3);
    command(&mut ended, Verb::Start, 0);
    arrives(&mut ended, 2);
}

/// X6, V7: a node that has never got the devices has no writes to give up.
pub(super) fn x6_repair_that_waits_for_its_disk_taints_nothing() {
    let mut world = asked_before(|world| {
        world.fail_disk(node(3), 0);
        wait(world, 10 * S);
    });
    wait(&mut world, 5 * S);
    command(&mut world, Verb::Start, 0);
    wait(&mut world, 10 * S);
    assert_eq!(world.answering(ADDRESS), set(&[2]));
}

/// X6: a program has the device open under its guard. The repair fails, and that program bars nothing.
pub(super) fn x6_refused_repair_waits_for_no_writer() {
    let mut world = stopped(&[web(&[2, 3])]);
    world.open_device(node(3), MOUNT, Access::Shared, FOREVER);
    carry_out(&mut world, repair_on(3));
    wait(&mut world, 5 * S);
    assert_eq!(world.answer_to(node(1), repair_on(3)), Some(Progress::Failed));
    command(&mut world, Verb::Start, 0);
    arrives(&mut world, 2);
}

/// X6: no probe looks at a device that is lent, and a rival may run beside the repair.
pub(super) fn x6_repair_is_no_rival() {
    let rival = ServiceSpec { apart_from: quorate::base::ServiceSet::of(0), ..db(&[1, 3]) };
    let mut world = repairing(&[web(&[2, 3]), rival]);
    let probes = |world: &World| {
        world.calls().iter().filter(|it| (it.node, it.resource, it.operation) == (node(3), MOUNT, Probe)).count()
    };
    let before = probes(&world);
    command(&mut world, Verb::Drain, 1);
    goes_on(&mut world);
    assert_eq!((world.holders_of(DB_MOUNT), probes(&world)), (set(&[3]), before));
}

/// Node 3 repairs the first service, and cannot stop the second one, which another node could run.
fn stuck_beside_a_repair(rewording: fn(ServiceReport) -> ServiceReport) -> World {
    let mut world = stopped(&[web(&[2, 3]), ServiceSpec { restarts: 0, ..db(&[3, 2]) }]);
    world.reword_reports(node(3), rewording);
    lend(&mut world, 3);
    world.open_device(node(3), MOUNT, Access::Exclusive, FOREVER);
    assert_eq!(world.holders_of(DB_MOUNT), set(&[3]));
    world.add_defect(Defect::Fails(Stop), set(&[3]), DB_MOUNT, FOREVER);
    world.end_resource(DB_MOUNT);
    goes_on(&mut world);
    world
}

/// X6, V3: the reset for another service waits for the end of the repair.
pub(super) fn x6_reset_waits_for_a_repair() {
    let mut world = stuck_beside_a_repair(|report| report);
    world.repair_resources();
    world.add_defect(Defect::Fails(Stop), set(&[3]), DB_MOUNT, FOREVER);
    command(&mut world, Verb::Stop, 0);
    expect_resets(&mut world, 1);
}

/// X6, V3: a coordinator of 0.2.0 sees no reason to spare that node. The node refuses the order, unless it is forced.
pub(super) fn x6_node_refuses_a_reset_during_its_repair() {
    let mut world = stuck_beside_a_repair(|report| ServiceReport { has_writer: false, ..report });
    assert_eq!(led_by(&world, node(1)).unwrap().directives.last.map(|last| last.request.verb), Some(Verb::Reset));
    carry_out(&mut world, ServiceRequest { service: DB, force: true, ..request(Verb::Stop, 0) });
    expect_resets(&mut world, 1);
}

/// X6, V7: the disk has failed under a repair, which an operator ends. No reset is ordered while its program runs.
pub(super) fn x6_disk_fault_orders_no_reset_during_a_repair() {
    let mut world = repairing(&[web(&[2, 3])]);
    world.fail_disk(node(3), 0);
    wait(&mut world, 10 * S);
    assert!(world.report_of(node(3), 0).unwrap().tainted);
    command(&mut world, Verb::Start, 0);
    wait(&mut world, 20 * S);
    goes_on(&mut world);
    assert_eq!(led_by(&world, node(1)).unwrap().directives.last.map(|last| last.request.verb), Some(Verb::Start));
    // A coordinator of 0.2.0 does order it.
    world.reword_reports(node(3), |report| ServiceReport { has_writer: false, ..report });
    command(&mut world, Verb::Start, 0);
    goes_on(&mut world);
    let last = led_by(&world, node(1)).unwrap().directives.last;
    assert_eq!(last.map(|last| last.request.verb), Some(Verb::ResetAfterFault));
}

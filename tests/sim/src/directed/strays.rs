//! Rule S2: resources that are found active where no order has started them.

use quorate::base::directives::{Flags, Verb};
use quorate::base::service::Operation::{Probe, Start, Stop};
use quorate::cluster::services::spec::ServiceSpec;

use super::*;
use crate::world::{Defect, Resource, service_spec};

pub(super) fn flags(world: &World) -> Flags {
    led_by(world, node(1)).unwrap().directives.of(WEB).flags
}

/// The resources that this node has begun to stop.
pub(super) fn stops_on(world: &World, id: u8) -> Vec<Resource> {
    let stops = world.calls().iter().filter(|call| (call.node, call.operation) == (node(id), Stop));
    stops.map(|call| call.resource).collect()
}

/// Node 3 has seen the mount once, and its probes have failed since.
pub(super) fn with_unconfirmed_mount(nodes: &[u8]) -> World {
    let mut world = running(&[web(nodes)]);
    command(&mut world, Verb::Start, 0);
    world.add_defect(Defect::SaysRunning, set(&[3]), MOUNT, 500 * MS);
    wait(&mut world, 500 * MS);
    world.add_defect(Defect::Fails(Probe), set(&[3]), MOUNT, FOREVER);
    wait(&mut world, 5 * S);
    world
}

/// The first service without its disk.
fn daemon_and_address(nodes: &[u8]) -> ServiceSpec {
    ServiceSpec { nodes: web(nodes).nodes, ..service_spec(WEB, DAEMON..ADDRESS + 1) }
}

/// S2: only the stray is stopped, and only once. It prevents neither a restart nor a move.
pub(super) fn s2_stray_is_stopped_once_and_the_owner_never() {
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::SaysRunning, set(&[3]), DAEMON, FOREVER);
    wait(&mut world, 150 * S);
    assert_eq!((stops_on(&world, 2), stops_on(&world, 3)), (vec![], vec![DAEMON]));
    world.end_resource(DAEMON);
    wait(&mut world, 5 * S);
    assert_eq!((times(&world, Start, DAEMON).len(), world.answering(ADDRESS)), (2, set(&[2])));
    let mut other = world.clone();
    command(&mut world, Verb::Move, 0);
    arrives(&mut world, 3);
    other.add_defect(Defect::NoLink, set(&[2]), ADDRESS, FOREVER);
    arrives(&mut other, 3);
}

/// S2: what one probe has seen stops nothing.
pub(super) fn s2_passing_finding_stops_nothing() {
    for resource in [MOUNT, DAEMON] {
        let mut world = running(&[web(&[2, 3])]);
        command(&mut world, Verb::Start, 0);
        world.add_defect(Defect::SaysRunning, set(&[3]), resource, 500 * MS);
        stays(&mut world, 40 * S);
    }
}

/// S2: a round of probes goes on behind a stray.
pub(super) fn s2_mount_behind_a_stray_is_a_conflict() {
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::SaysRunning, set(&[3]), GROUP, FOREVER);
    world.start_by_hand(node(3), MOUNT);
    wait(&mut world, 35 * S);
    assert!(world.holders_of(MOUNT).is_empty() && flags(&world).contains(Flags::CONFLICT));
}

/// S2: a round of probes reaches the mounts, although an earlier probe hangs.
pub(super) fn s2_mount_behind_a_hung_probe_is_a_conflict() {
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::Hangs(Probe), set(&[3]), GROUP, FOREVER);
    world.start_by_hand(node(3), MOUNT);
    wait(&mut world, 55 * S);
    assert!(world.holders_of(MOUNT).is_empty() && flags(&world).contains(Flags::CONFLICT));
}

/// S2: a mount that was seen once stops nothing while its probe fails.
pub(super) fn s2_failed_probe_confirms_no_conflict() {
    let mut world = with_unconfirmed_mount(&[2, 3]);
    stays(&mut world, 40 * S);
    assert!(stops_on(&world, 2).is_empty());
}

/// S2, V7: a daemon without a mount may have written, so the service cannot be started elsewhere after a disk fault.
pub(super) fn s2_lone_stray_is_tainted() {
    let mut world = running(&[ServiceSpec { nodes: web(&[2, 3]).nodes, ..service_spec(WEB, DAEMON..ADDRESS + 1) }]);
    command(&mut world, Verb::Stop, 0);
    wait(&mut world, 5 * S);
    world.start_by_hand(node(3), DAEMON);
    wait(&mut world, 35 * S);
    world.unplug_disk(node(3), 0, true);
    wait(&mut world, 10 * S);
    assert!(!world.request_service(node(1), request(Verb::Start, 2)));
}

/// S2: a daemon that began before its mount is not adopted when the owner dies, nor does a drained node keep one.
pub(super) fn s2_strays_are_stopped_before_a_failover() {
    for id in [1, 3] {
        let mut world = running(&[web(&[2, 3])]);
        world.add_defect(Defect::SaysRunning, set(&[id]), DAEMON, FOREVER);
        wait(&mut world, 70 * S);
        world.power_off(node(2));
        arrives(&mut world, 3);
        assert_eq!(stops_on(&world, id), [DAEMON; 2]);
    }
}

/// S2: a stray that cannot be stopped resets nobody, and no move begins that could not end.
pub(super) fn s2_stuck_stray_costs_the_owner_nothing() {
    let mut world = running(&[web(&[2, 3, 1])]);
    world.add_defect(Defect::SaysRunning, set(&[3]), DAEMON, FOREVER);
    world.add_defect(Defect::Fails(Stop), set(&[3]), DAEMON, FOREVER);
    expect_resets(&mut world, 0);
    assert_eq!(stops_on(&world, 3), [DAEMON]);
    command(&mut world, Verb::Move, 1);
    wait(&mut world, 10 * S);
    world.add_defect(Defect::NoLink, set(&[2]), ADDRESS, 20 * S);
    expect_resets(&mut world, 0);
    assert!(stops_on(&world, 2).is_empty());
}

/// S2: a mount was seen once on a standby, whose probes then fail. The owner's daemon crashes.
pub(super) fn s2_unconfirmed_finding_bars_no_restart() {
    let mut world = with_unconfirmed_mount(&[2, 3]);
    world.end_resource(DAEMON);
    wait(&mut world, 5 * S);
    assert_eq!((times(&world, Start, DAEMON).len(), world.answering(ADDRESS)), (2, set(&[2])));
}

/// S2: one stop of a stray has failed, long ago. It is tried again when the owner loses its disk or its link.
pub(super) fn s2_failed_stop_of_a_stray_bars_no_failover() {
    let mut world = running(&[web(&[2, 3])]);
    world.start_by_hand(node(3), DAEMON);
    world.add_defect(Defect::Fails(Stop), set(&[3]), DAEMON, 40 * S);
    wait(&mut world, 90 * S);
    let mut other = world.clone();
    world.add_defect(Defect::NoLink, set(&[2]), ADDRESS, FOREVER);
    arrives(&mut world, 3);
    other.unplug_disk(node(2), 0, true);
    wait(&mut other, 30 * S);
    arrives(&mut other, 3);
}

/// S2: a probe that fails does not show that a mount is gone.
pub(super) fn s2_failed_probe_clears_no_finding() {
    let mut world = running(&[web(&[2, 3])]);
    command(&mut world, Verb::Stop, 0);
    world.start_by_hand(node(3), MOUNT);
    wait(&mut world, 35 * S);
    world.add_defect(Defect::Fails(Probe), set(&[3]), MOUNT, FOREVER);
    command(&mut world, Verb::Start, 0);
    wait(&mut world, 20 * S);
    assert_eq!(world.holders_of(MOUNT), set(&[3]));
}

/// V4: a mount that was found may have users that no probe finds.
pub(super) fn s2_conflict_stops_the_daemons_behind_a_mount() {
    let mut world = running(&[web(&[2, 3])]);
    world.start_by_hand(node(3), MOUNT);
    wait(&mut world, 35 * S);
    assert_eq!(stops_on(&world, 3), [ADDRESS, DAEMON, MOUNT, GROUP]);
}

/// S2: a stray does not become the service while another node has one too.
pub(super) fn s2_one_of_two_strays_is_not_adopted() {
    let mut world = running(&[daemon_and_address(&[2, 3])]);
    command(&mut world, Verb::Stop, 0);
    wait(&mut world, 5 * S);
    [2, 3].into_iter().for_each(|id| world.start_by_hand(node(id), DAEMON));
    world.add_defect(Defect::Slow, set(&[3]), DAEMON, FOREVER);
    command(&mut world, Verb::Start, 0);
    reach(&mut world, "a start", |world| times(world, Start, DAEMON).len() > 1);
    assert_eq!(world.holders_of(DAEMON).count(), 1);
}

/// S2, V7: a disk fault under a stray does not tie the service to that node.
pub(super) fn s2_stray_beside_an_owner_takes_no_taint() {
    let mut world = running(&[daemon_and_address(&[2, 3, 1])]);
    world.add_defect(Defect::SaysRunning, set(&[3]), DAEMON, FOREVER);
    wait(&mut world, 70 * S);
    for unplugged in [true, false] {
        world.unplug_disk(node(3), 0, unplugged);
        wait(&mut world, 2 * S);
    }
    assert!(world.request_service(node(1), request(Verb::Move, 1)));
}

/// V4: the owner's mount fails while another node may have one. It is not mounted again.
pub(super) fn s2_unconfirmed_finding_bars_a_mount() {
    let mut world = with_unconfirmed_mount(&[2, 3]);
    world.end_resource(MOUNT);
    wait(&mut world, 20 * S);
    assert_eq!(times(&world, Start, MOUNT).len(), 1);
}

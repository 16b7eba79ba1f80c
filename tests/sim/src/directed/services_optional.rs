//! Optional resources: rule S15.

use quorate::base::directives::{Flags, Verb};
use quorate::base::service::Operation::{Check, Probe, Start, Stop};
use quorate::base::service::{Fault, State};
use quorate::cluster::services::spec::ServiceSpec;
use quorate::health::Trouble;

use super::*;
use crate::world::{Defect, Resource, service_spec};

/// It follows `ADDRESS`, a required mount, and a second mount.
const EXPORTER: Resource = 6;
const REQUIRED: Resource = 4;

fn web_with_exporter(optional: bool) -> ServiceSpec {
    let mut spec = ServiceSpec { nodes: web(&[2, 3]).nodes, ..service_spec(WEB, GROUP..EXPORTER + 1) };
    spec.resources[EXPORTER as usize].optional = optional;
    spec
}

fn with_exporter() -> World {
    let mut world = running(&[web_with_exporter(true)]);
    wait(&mut world, 3 * S);
    assert_eq!(world.holders_of(EXPORTER), set(&[2]));
    world
}

fn troubles(world: &mut World) -> Vec<Trouble> {
    world.troubles_after(node(1), 10 * S).iter().collect()
}

/// S15: however the resource fails, the service stays, and the failure counts for nothing but its own alert.
pub(super) fn s15_optional_resource_is_restarted_alone() {
    let fails_its_program = Defect::CheckSays(Fault::CheckFailed(1));
    for defect in [Defect::Crashes, Defect::Fails(Start), Defect::Hangs(Start), Defect::Hangs(Check), fails_its_program]
    {
        let mut world = with_exporter();
        let before = troubles(&mut world);
        world.add_defect(defect, set(&[2]), EXPORTER, FOREVER);
        world.end_resource(EXPORTER);
        wait(&mut world, 150 * S);
        assert_eq!((world.answering(ADDRESS), times(&world, Stop, DAEMON)), (set(&[2]), vec![]), "{defect:?}");
        assert!((3..=7).contains(&times(&world, Start, EXPORTER).len()), "{defect:?}: the pauses grow");
        let report = world.report_of(node(2), 0).unwrap();
        assert_eq!((report.state, report.awaits_check), (State::Running, false));
        assert_eq!((report.failure, report.obstacle, report.give_ups), (None, None, 0));
        let mut after = troubles(&mut world);
        after.retain(|trouble| !before.contains(trouble));
        assert_eq!(after, [Trouble::OptionalResource], "{defect:?}");

        world.repair_resources();
        wait(&mut world, 240 * S);
        assert_eq!((troubles(&mut world), world.holders_of(EXPORTER)), (before, set(&[2])), "{defect:?}");
    }
}

/// S15: a node on which the resource is not installed takes the service over all the same.
pub(super) fn s15_optional_resource_bars_no_failover() {
    for defect in [Defect::Fails(Probe), Defect::Hangs(Probe)] {
        let mut world = with_exporter();
        world.add_defect(defect, set(&[3]), EXPORTER, FOREVER);
        world.add_defect(Defect::Fails(Start), set(&[3]), EXPORTER, FOREVER);
        wait(&mut world, 45 * S);
        let told = troubles(&mut world);
        assert!(told.contains(&Trouble::OptionalResource) && !told.contains(&Trouble::Standby), "{told:?}");
        world.power_off(node(2));
        arrives(&mut world, 3);
        wait(&mut world, 30 * S);
        assert_eq!(world.report_of(node(3), 0).map(|it| it.state), Some(State::Running));
    }
}

/// S15 and V1: the resource may write, so the service does not move without its stop. A restart in place does without.
pub(super) fn s15_only_a_move_needs_the_stop_of_an_optional_resource() {
    let mut world = with_exporter();
    world.add_defect(Defect::Fails(Stop), set(&[2]), EXPORTER, FOREVER);
    world.end_resource(DAEMON);
    wait(&mut world, 10 * S);
    assert_eq!((world.answering(ADDRESS), times(&world, Start, DAEMON).len()), (set(&[2]), 2));
    command(&mut world, Verb::Move, 3);
    reach(&mut world, "the move is called off", |world| {
        assert_eq!(world.holders_of(GROUP), set(&[2]));
        flags(world).contains(Flags::PINNED)
    });
    expect_resets(&mut world, 0);
    assert_eq!(world.answering(ADDRESS), set(&[2]));
    world.repair_resources();
    command(&mut world, Verb::Move, 3);
    arrives(&mut world, 3);
}

/// S15: an operator makes a crashing resource optional, and later needed again. Neither restarts the service.
pub(super) fn s15_resource_becomes_optional_while_its_service_runs() {
    let on_2 = |optional| ServiceSpec { nodes: web(&[2]).nodes, ..web_with_exporter(optional) };
    let mut world = running(&[on_2(false)]);
    world.add_defect(Defect::Fails(Start), set(&[2]), EXPORTER, FOREVER);
    world.end_resource(EXPORTER);
    reach(&mut world, "it is partly up", |world| world.report_of(node(2), 0).is_some_and(|it| it.is_partly_up()));
    reconfigure(&mut world, |settings| settings.services[0] = on_2(true));
    wait(&mut world, 4 * S);
    assert_eq!(world.report_of(node(2), 0).map(|it| (it.state, it.give_ups)), Some((State::Running, 0)));
    wait(&mut world, 40 * S);
    world.repair_resources();
    reconfigure(&mut world, |settings| settings.services[0] = on_2(false));
    wait(&mut world, 3 * S);
    assert_eq!((world.holders_of(EXPORTER), times(&world, Stop, DAEMON)), (set(&[2]), vec![]));
}

/// S15 and S10: the required mount goes during a pause, and its next check is far off.
pub(super) fn s15_optional_resource_does_not_start_without_a_required_mount() {
    let mut spec = web_with_exporter(true);
    spec.resources[REQUIRED as usize].check_ms = 600_000;
    let mut world = running(&[spec]);
    wait(&mut world, 5 * S);
    world.end_resource(EXPORTER);
    reach(&mut world, "it is stopped", |world| world.holders_of(EXPORTER).is_empty());
    world.add_defect(Defect::NotMounted, set(&[2]), REQUIRED, FOREVER);
    arrives(&mut world, 3);
    assert!(!world.calls().iter().any(|it| {
        (it.node, it.operation, it.resource) == (node(2), Start, EXPORTER) && it.at > times(&world, Stop, EXPORTER)[0]
    }));
}

/// S15: a change waits for that stop. When it is taken back, the stop must not go on with the needed resources.
pub(super) fn s15_change_that_is_taken_back_stops_no_needed_resource() {
    let mut world = with_exporter();
    world.add_defect(Defect::Fails(Stop), set(&[2]), EXPORTER, FOREVER);
    world.end_resource(EXPORTER);
    let without = ServiceSpec { nodes: web(&[2, 3]).nodes, ..service_spec(WEB, GROUP..EXPORTER) };
    for spec in [without, web_with_exporter(true)] {
        wait(&mut world, 10 * S);
        reconfigure(&mut world, |settings| settings.services[0] = spec);
    }
    wait(&mut world, 30 * S);
    assert_eq!((world.answering(ADDRESS), times(&world, Stop, EXPORTER - 1)), (set(&[2]), vec![]));
}

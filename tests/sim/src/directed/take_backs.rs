//! Rule S16, changes that cost a service, and changes that are made at once.

use quorate::base::ServiceId;
use quorate::base::directives::{ServiceRequest, Verb};
use quorate::base::service::Operation::{Start, Stop};
use quorate::cluster::Settings;
use quorate::cluster::services::Cause;
use quorate::cluster::services::spec::ServiceSpec;

use super::services::{
    ADDRESS, FOREVER, GROUP, MOUNT, WEB, arrives, carry_out, command, db, request, running_in, wait, web,
};
use super::*;
use crate::world::{Defect, edit_resource, service_spec};

/// Longer than every limit of a probation.
const LONG: Micros = 600 * S;

/// The first service runs on node 2, without its volume group. The second one runs on node 3.
fn before() -> World {
    let mut short = service_spec(WEB, MOUNT..ADDRESS + 1);
    short.nodes = web(&[2, 3]).nodes;
    running_in(Options { applies: true, ..Options::calm(3, true) }, &[short, db(&[3])])
}

/// The operator of node 1 adds the volume group, and makes this change too.
fn add_group(world: &mut World, also: impl FnOnce(&mut Settings)) {
    let number = world.make_configuration(|settings| {
        settings.services[0] = web(&[2, 3]);
        also(settings);
    });
    world.propose_configuration(node(1), number);
    reach(world, "the change is active", |world| version(world, 1) == 2);
}

fn version(world: &World, id: u8) -> u32 {
    world.status_of(node(id)).map_or(0, |status| status.config.version)
}

/// Runs until the verdict, and returns the cause of the take-back.
#[track_caller]
fn verdict(world: &mut World, within: Micros) -> Option<Cause> {
    assert!(world.run_until(within, |world| !world.has_probation()), "the probation does not end");
    holds(world);
    world.setbacks().first().map(|setback| setback.cause)
}

#[track_caller]
fn runs_as_before(world: &mut World) {
    reach(world, "the old services are back", |world| (1..=3).all(|id| version(world, id) == 3));
    assert!(
        world.run_until(60 * S, |world| !world.answering(ADDRESS).is_empty() && world.holders_of(GROUP).is_empty())
    );
    holds(world);
}

pub(super) fn s16_change_that_starts_nowhere_is_taken_back() {
    let mut world = before();
    world.add_defect(Defect::Fails(Start), set(&[1, 2, 3]), GROUP, FOREVER);
    add_group(&mut world, |_| ());
    assert!(matches!(verdict(&mut world, 15 * S), Some(Cause::Failed(..))));
    runs_as_before(&mut world);
}

/// The earlier resources keep running meanwhile (rule S14), which must not count as a success.
pub(super) fn s16_appended_resource_that_fails_is_taken_back() {
    let (mut world, appended) = (before(), MOUNT + 4);
    world.add_defect(Defect::Fails(Start), set(&[1, 2, 3]), appended, FOREVER);
    add_group(&mut world, |settings| {
        settings.services[0] = ServiceSpec { nodes: web(&[2, 3]).nodes, ..service_spec(WEB, MOUNT..appended + 1) };
    });
    assert!(matches!(verdict(&mut world, 15 * S), Some(Cause::Failed(..))));
    runs_as_before(&mut world);
}

pub(super) fn s16_change_whose_stop_fails_is_taken_back() {
    for name in [WEB, ServiceId(9)] {
        let mut world = before();
        world.add_defect(Defect::Fails(Stop), set(&[2]), MOUNT, FOREVER);
        add_group(&mut world, |settings| settings.services[0].id = name);
        assert_eq!(verdict(&mut world, 15 * S), Some(Cause::Stuck(node(2))));
        runs_as_before(&mut world);
    }
}

/// The frozen service keeps its old resources, so no node even tries the new one.
pub(super) fn s16_change_that_waits_for_ever_is_taken_back() {
    let mut world = before();
    let request = ServiceRequest { service: db(&[3]).id, ..request(Verb::Freeze, 0) };
    carry_out(&mut world, request);
    add_group(&mut world, |settings| settings.services[1] = service_spec(request.service, 9..12));
    assert_eq!(verdict(&mut world, LONG), Some(Cause::Late));
    runs_as_before(&mut world);
}

/// The owner is still busy with an earlier change, so the service does not count as running, but is not down either.
pub(super) fn s16_change_that_follows_a_slow_one_is_taken_back() {
    let mut world = before();
    world.add_defect(Defect::Hangs(Stop), set(&[2]), ADDRESS, 5 * S);
    world.add_defect(Defect::Fails(Start), set(&[1, 2, 3]), GROUP, FOREVER);
    let slow = world.make_configuration(|settings| edit_resource(&mut settings.services[0], 2));
    world.give_configuration(node(1), slow);
    reach(&mut world, "the first change is active", |world| version(world, 1) == 2);
    wait(&mut world, S);
    let broken = world.make_configuration(|settings| settings.services[0] = web(&[2, 3]));
    world.propose_configuration(node(1), broken);
    reach(&mut world, "the second change is active", |world| version(world, 1) == 3);
    assert!(matches!(verdict(&mut world, 60 * S), Some(Cause::Failed(..))));
    assert!(world.run_until(60 * S, |world| !world.answering(ADDRESS).is_empty()));
}

pub(super) fn s16_one_broken_node_undoes_no_change() {
    let mut world = before();
    world.add_defect(Defect::Fails(Start), set(&[2]), GROUP, FOREVER);
    add_group(&mut world, |_| ());
    assert_eq!(verdict(&mut world, 30 * S), None);
    arrives(&mut world, 3);
}

/// A start that makes progress, such as the replay of a journal, may take any time.
pub(super) fn s16_long_repair_undoes_no_change() {
    let mut world = before();
    world.add_defect(Defect::NeedsRepair, set(&[2]), GROUP, LONG);
    add_group(&mut world, |_| ());
    assert_eq!(verdict(&mut world, LONG + 30 * S), None);
    arrives(&mut world, 2);
}

pub(super) fn s16_outage_undoes_no_change() {
    let mut world = before();
    add_group(&mut world, |_| ());
    (2..=3).for_each(|id| world.add_defect(Defect::RootFails, set(&[id]), GROUP, LONG));
    wait(&mut world, LONG - S);
    assert!(world.setbacks().is_empty() && world.answering(ADDRESS).is_empty());
    assert_eq!(verdict(&mut world, 60 * S), None);
}

pub(super) fn s16_request_of_an_operator_ends_the_probation() {
    let mut world = before();
    world.add_defect(Defect::Hangs(Start), set(&[2, 3]), GROUP, FOREVER);
    add_group(&mut world, |_| ());
    wait(&mut world, 2 * S);
    command(&mut world, Verb::Stop, 0);
    assert_eq!(verdict(&mut world, S), None);
}

/// The take-back would start the stopped service, or stop the one that the change has mended.
pub(super) fn s16_change_of_an_idle_service_stands() {
    for removes in [true, false] {
        let mut world = before();
        let other = db(&[3]).id;
        if removes {
            let stop = ServiceRequest { service: other, ..request(Verb::Stop, 0) };
            carry_out(&mut world, stop);
        } else {
            world.add_defect(Defect::Fails(Start), set(&[3]), 8, FOREVER);
            world.end_resource(8);
        }
        wait(&mut world, 10 * S);
        world.add_defect(Defect::Fails(Start), set(&[2, 3]), GROUP, FOREVER);
        add_group(&mut world, |settings| match removes {
            true => settings.services.truncate(1),
            false => settings.services[1] = service_spec(other, 9..12),
        });
        assert_eq!(verdict(&mut world, 60 * S), None, "removes: {removes}");
    }
}

pub(super) fn b8_lower_digest_wins_between_two_changes() {
    let mut world = before();
    let first = world.make_configuration(|settings| settings.timing.max_pause_ms += 200);
    let rival = world.make_rival(|settings| settings.timing.max_pause_ms += 200);
    world.give_configuration(node(2), first);
    world.give_configuration(node(3), rival);
    wait(&mut world, MS);
    let staged = [2, 3].map(|id| world.status_of(node(id)).and_then(|status| status.staged()).unwrap());
    let winner = staged.into_iter().min_by_key(|config| config.digest);
    assert_ne!(staged[0], staged[1]);
    reach(&mut world, "all run the winner", |world| {
        (1..=3).all(|id| world.status_of(node(id)).map(|status| status.config) == winner)
    });
    holds(&world);
}

/// V4: a move would clear the flag, and mount a file system that may be damaged.
pub(super) fn v4_only_a_start_ends_a_conflict() {
    let mut world = before();
    world.start_by_hand(node(3), MOUNT);
    wait(&mut world, 35 * S);
    assert!(world.holders_of(MOUNT).is_empty());
    for (verb, named) in [(Verb::Move, 0), (Verb::Move, 3), (Verb::Restart, 0)] {
        assert!(!world.request_service(node(1), request(verb, named)), "{verb:?}");
    }
    command(&mut world, Verb::Start, 2);
    arrives(&mut world, 2);
}

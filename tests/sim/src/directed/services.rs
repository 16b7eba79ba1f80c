//! Services that fail over: the rules V1 to V6.

use quorate::base::ServiceId;
use quorate::base::directives::{Flags, ServiceRequest, Verb};
use quorate::base::service::Operation::{self, Check, Probe, Start, Stop};
use quorate::cluster::Settings;
use quorate::cluster::services::spec::ServiceSpec;

use super::*;
use crate::world::{Defect, Resource, service_spec};

pub(super) const WEB: ServiceId = ServiceId(1);
pub(super) const GROUP: Resource = 0;
pub(super) const MOUNT: Resource = 1;
pub(super) const DAEMON: Resource = 2;
pub(super) const ADDRESS: Resource = 3;
pub(super) const DB: ServiceId = ServiceId(2);
pub(super) const DB_ADDRESS: Resource = 11;
pub(super) const FOREVER: Micros = 1_000_000 * S;

/// The first service, with these preferred nodes.
pub(super) fn web(nodes: &[u8]) -> ServiceSpec {
    ServiceSpec { nodes: nodes.iter().map(|id| node(*id)).collect(), ..service_spec(WEB, GROUP..ADDRESS + 1) }
}

/// The second service.
pub(super) fn db(nodes: &[u8]) -> ServiceSpec {
    ServiceSpec { nodes: web(nodes).nodes, ..service_spec(DB, 8..DB_ADDRESS + 1) }
}

/// A cluster that is about to boot.
pub(super) fn booting(options: Options, specs: &[ServiceSpec]) -> World {
    World::with_services(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..options }, specs)
}

/// A cluster in which the first service runs on node 2, and has passed its checks.
pub(super) fn running_in(options: Options, specs: &[ServiceSpec]) -> World {
    let mut world = booting(options, specs);
    arrives(&mut world, 2);
    wait(&mut world, 3 * S);
    world
}

/// The same with three nodes and a quorum disk.
pub(super) fn running(specs: &[ServiceSpec]) -> World {
    running_in(Options::calm(3, true), specs)
}

pub(super) fn wait(world: &mut World, length: Micros) {
    world.run_to(world.now() + length);
    holds(world);
}

/// Runs until this node alone answers on the first service's address.
#[track_caller]
pub(super) fn arrives(world: &mut World, on: u8) {
    let arrived = world.run_until(40 * S, |world| world.answering(ADDRESS) == set(&[on]));
    holds(world);
    if !arrived {
        print_trace(world);
        panic!("the service should run on node {on}; its holders are {}", world.holders_of(GROUP));
    }
}

/// When this operation was begun on this resource, on any node.
pub(super) fn times(world: &World, operation: Operation, resource: Resource) -> Vec<Micros> {
    let calls = world.calls().iter().filter(|call| (call.operation, call.resource) == (operation, resource));
    calls.map(|call| call.at).collect()
}

/// Nothing is started or stopped for this long.
#[track_caller]
pub(super) fn stays(world: &mut World, length: Micros) {
    let before = world.calls().len();
    wait(world, length);
    assert_eq!(world.calls()[before..].iter().find(|call| !call.operation.only_reads()), None);
}

pub(super) fn request(verb: Verb, named: u8) -> ServiceRequest {
    let service = if matches!(verb, Verb::Drain | Verb::Undrain) { ServiceId::NONE } else { WEB };
    ServiceRequest { verb, service, node: NodeId::new(named), force: false }
}

#[track_caller]
pub(super) fn carry_out(world: &mut World, request: ServiceRequest) {
    let before = led_by(world, node(1)).unwrap().directives.last;
    assert!(world.request_service(node(1), request), "{request:?} is refused");
    reach(world, "a view has carried out the request", |world| {
        world.view_of(node(1)).is_some_and(|(view, phase)| view.directives.last != before && phase == Phase::Active)
    });
}

/// The operator of node 1 types a command about the first service. `named`: a node, or 0.
#[track_caller]
pub(super) fn command(world: &mut World, verb: Verb, named: u8) {
    carry_out(world, request(verb, named));
}

pub(super) fn reconfigure(world: &mut World, change: impl FnOnce(&mut Settings)) {
    let number = world.make_configuration(change);
    (1..=3).for_each(|id| world.give_configuration(node(id), number));
}

/// Cuts node 2 off from the network and from the quorum disk.
fn isolate_owner(world: &mut World) {
    world.cut(&[node(2)], &[node(1), node(3)], true);
    world.unplug_qdisk(node(2), true);
}

pub(super) fn cut_all(world: &mut World, cut: bool) {
    world.cut_network(0, cut);
    (1..=3).for_each(|id| world.unplug_qdisk(node(id), cut));
}

/// The mount fails, and no node can unmount it.
pub(super) fn wedge(world: &mut World) {
    world.add_defect(Defect::Hangs(Stop), set(&[1, 2, 3]), MOUNT, FOREVER);
    world.end_resource(MOUNT);
}

/// After a while, this many nodes have reset themselves in all.
#[track_caller]
pub(super) fn expect_resets(world: &mut World, count: u64) {
    wait(world, 40 * S);
    assert_eq!(world.counters.self_fences.values().sum::<u64>(), count, "{:?}", world.counters.self_fences);
}

/// V1: the takeover begins after the fence, and at once, whichever nodes are the old and the new owner.
pub(super) fn v1_first_start_follows_the_activation_within_50_ms() {
    for options in [Options::calm(3, true), Options::calm(3, false)] {
        for (old, new) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
            let mut world = booting(options.clone(), &[web(&[old, new])]);
            arrives(&mut world, old);
            world.pause(node(old), true);
            world.keep_off(node(old));
            arrives(&mut world, new);
            let evicts = |view: &View| view.victims.contains(node(old));
            let active = world.checker.active().find(|known| evicts(&known.view)).unwrap().active.unwrap();
            let started = times(&world, Start, GROUP)[1];
            assert!((active..=active + 50 * MS).contains(&started), "activated {active}, started {started}");
        }
    }
}

/// V1: a start that has timed out may still take effect. The next node waits until it has been stopped.
pub(super) fn v1_start_that_hangs_is_stopped_before_the_next() {
    let mut world = booting(Options::calm(3, true), &[web(&[2, 3])]);
    world.add_defect(Defect::Hangs(Start), set(&[2]), MOUNT, FOREVER);
    world.add_defect(Defect::Slow, set(&[2]), GROUP, FOREVER);
    arrives(&mut world, 3);
    assert_eq!(world.holders_of(MOUNT), set(&[3]));
}

/// V1: a move overtakes a slow start.
pub(super) fn v1_move_waits_for_a_slow_start() {
    let mut world = booting(Options::calm(3, true), &[web(&[2, 3])]);
    world.add_defect(Defect::Hangs(Start), set(&[2]), MOUNT, 9 * S);
    reach(&mut world, "the start has begun", |world| !world.holders_of(MOUNT).is_empty());
    command(&mut world, Verb::Move, 3);
    arrives(&mut world, 3);
    assert_eq!(times(&world, Start, DAEMON).len(), 1, "node 2 has continued its start");
}

/// V2: the new configuration has the same disk under another name, on another node.
pub(super) fn v2_renamed_service_waits_for_its_old_name() {
    let mut world = running(&[web(&[2])]);
    world.add_defect(Defect::Slow, set(&[2]), MOUNT, FOREVER);
    reconfigure(&mut world, |settings| settings.services[0] = ServiceSpec { id: ServiceId(9), ..web(&[3]) });
    arrives(&mut world, 3);
}

/// V2: a service is stopped by the configuration that started it, and starts again where it was.
pub(super) fn v2_changed_service_is_stopped_by_its_old_definition() {
    let mut world = running(&[web(&[2])]);
    reconfigure(&mut world, |settings| settings.services[0] = service_spec(WEB, DAEMON..DAEMON + 4));
    wait(&mut world, 10 * S);
    assert_eq!((world.holders_of(MOUNT), world.holders_of(DAEMON + 3)), (set(&[]), set(&[2])));
    command(&mut world, Verb::Freeze, 0);
    reconfigure(&mut world, |settings| settings.services.clear());
    wait(&mut world, 10 * S);
    assert_eq!(world.holders_of(DAEMON), set(&[]));
}

/// V2: another order of the services, or other timeouts, restart nothing.
pub(super) fn v2_reordered_services_keep_running() {
    let mut world = running(&[web(&[2]), db(&[3])]);
    reconfigure(&mut world, |settings| {
        settings.services.swap(0, 1);
        settings.services[0].resources[0].stop_ms += 1;
    });
    stays(&mut world, 10 * S);
    assert_eq!(led_by(&world, node(2)).unwrap().config.version, 2);
}

/// V3: one service resets one node, and not all in turn. An operator's `start` allows another reset.
pub(super) fn v3_stuck_service_resets_one_node_only() {
    let mut world = running(&[web(&[2, 3, 1])]);
    world.keep_off(node(2));
    wedge(&mut world);
    arrives(&mut world, 3);
    wedge(&mut world);
    expect_resets(&mut world, 1);
    command(&mut world, Verb::Start, 0);
    arrives(&mut world, 3);
    wedge(&mut world);
    expect_resets(&mut world, 2);
}

/// V3: a stop that an operator has typed resets no node, except with `--force`. During a move the owner is ordered to
/// run the service until the target has probed it.
pub(super) fn v3_typed_stop_resets_only_with_force() {
    for (verb, named) in [(Verb::Stop, 0), (Verb::Restart, 0), (Verb::Move, 3)] {
        for force in [false, true] {
            let mut world = running(&[web(&[2, 3])]);
            world.add_defect(Defect::Hangs(Stop), set(&[2]), MOUNT, FOREVER);
            world.add_defect(Defect::Slow, set(&[3]), GROUP, FOREVER);
            carry_out(&mut world, ServiceRequest { force, ..request(verb, named) });
            expect_resets(&mut world, force.into());
        }
    }
}

/// V3: nor does a drain, even if the operator takes it back.
pub(super) fn v3_drain_resets_no_node() {
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::Hangs(Stop), set(&[2]), MOUNT, FOREVER);
    command(&mut world, Verb::Drain, 2);
    expect_resets(&mut world, 0);
    world.add_defect(Defect::Fails(Start), set(&[2]), MOUNT, FOREVER);
    command(&mut world, Verb::Undrain, 2);
    expect_resets(&mut world, 0);
}

/// V3: nor does a shutdown, or a configuration that names other nodes.
pub(super) fn v3_shutdown_and_configuration_reset_no_node() {
    let mut world = running(&[web(&[2, 3])]);
    world.add_defect(Defect::Hangs(Stop), set(&[2]), MOUNT, FOREVER);
    let mut other = world.clone();
    world.shut_down(node(2));
    expect_resets(&mut world, 0);
    reconfigure(&mut other, |settings| settings.services[0] = web(&[3]));
    expect_resets(&mut other, 0);
}

/// V3: no reset if no other node could run the service, if the rest would lose quorum, or beside a frozen service.
pub(super) fn v3_no_reset_that_would_do_harm() {
    let mut frozen = running(&[web(&[2, 3]), db(&[2])]);
    carry_out(&mut frozen, ServiceRequest { service: DB, ..request(Verb::Freeze, 0) });
    for mut world in [running(&[web(&[2])]), running_in(Options::calm(2, false), &[web(&[2, 1])]), frozen] {
        wedge(&mut world);
        expect_resets(&mut world, 0);
        let directive = led_by(&world, node(1)).unwrap().directives.of(WEB);
        assert!(!directive.flags.contains(Flags::RESET_USED), "a reset was ordered");
    }
}

/// V3: no reset without quorum. A stop that hung meanwhile gets its full time again.
pub(super) fn v3_no_reset_without_quorum() {
    let mut world = running_in(Options::calm(3, false), &[web(&[2, 3])]);
    cut_all(&mut world, true);
    wedge(&mut world);
    expect_resets(&mut world, 0);
    cut_all(&mut world, false);
    wait(&mut world, 10 * S);
    world.repair_resources();
    expect_resets(&mut world, 0);
    arrives(&mut world, 2);
}

/// V4: a service that is found on one node stays there, even if that node is slow to say so.
pub(super) fn v4_service_found_on_one_node_is_kept() {
    let mut world = running(&[web(&[2, 3])]);
    command(&mut world, Verb::Stop, 0);
    wait(&mut world, S);
    [GROUP, MOUNT].into_iter().for_each(|resource| world.start_by_hand(node(3), resource));
    stays(&mut world.clone(), 40 * S);
    world.add_defect(Defect::Slow, set(&[3]), GROUP, FOREVER);
    command(&mut world, Verb::Start, 0);
    arrives(&mut world, 3);
    assert_eq!(times(&world, Stop, GROUP).len(), 1);
}

/// V4: somebody starts a service by hand that its node has just given up. It is supervised when the pause has ended.
pub(super) fn v4_service_found_during_a_pause_is_adopted() {
    let mut world = running(&[ServiceSpec { restarts: 0, ..web(&[2]) }]);
    world.add_defect(Defect::Fails(Start), set(&[2]), GROUP, 4 * S);
    world.end_resource(GROUP);
    reach(&mut world, "a start has failed", |world| times(world, Start, GROUP).len() == 2);
    reach(&mut world, "given up", |world| world.holders_of(GROUP).is_empty());
    [GROUP, MOUNT].into_iter().for_each(|resource| world.start_by_hand(node(2), resource));
    arrives(&mut world, 2);
}

/// V4: on two nodes it is stopped on both, and waits for an operator, also under the next coordinator.
pub(super) fn v4_service_on_two_nodes_is_stopped_on_both() {
    let mut world = running(&[web(&[2, 3])]);
    world.start_by_hand(node(3), MOUNT);
    wait(&mut world, 35 * S);
    assert_eq!(world.holders_of(MOUNT), set(&[]));
    let view = led_by(&world, node(1)).unwrap();
    assert!(view.directives.of(WEB).flags.contains(Flags::CONFLICT));
    world.restart_agent(view.coordinator().unwrap());
    stays(&mut world, 40 * S);
    command(&mut world, Verb::Start, 0);
    arrives(&mut world, 2);
}

/// V5: without quorum the owner goes on for as long as it reads its key, but starts nothing.
pub(super) fn v5_owner_without_quorum_keeps_its_service() {
    let mut world = running(&[web(&[2, 3])]);
    (1..=3).for_each(|id| world.fail_heuristics(node(id)));
    world.cut_network(0, true);
    assert!(!world.run_until(30 * S, |world| world.answering(ADDRESS) != set(&[2])), "the address was withdrawn");
    world.end_resource(DAEMON);
    wait(&mut world, 10 * S);
    assert_eq!(times(&world, Start, DAEMON).len(), 1);
}

/// V5: an evicted owner that cannot learn of it has withdrawn the address before the new owner adds it.
pub(super) fn v5_address_is_withdrawn_before_the_takeover() {
    let mut world = running(&[web(&[2, 3])]);
    isolate_owner(&mut world);
    let key = world.key_of(node(2));
    reach(&mut world, "fenced", |world| !world.keys(0).contains(&key));
    world.unplug_disk(node(2), 0, true);
    arrives(&mut world, 3);
    wait(&mut world, 32 * S);
    assert!(world.is_on(node(2)));
    assert_eq!(world.holders_of(ADDRESS), set(&[3]), "the old owner has not begun to stop the service");
}

/// V5: the lease counts from when READ KEYS was issued. Its answer may arrive long after the fence.
pub(super) fn v5_late_list_of_keys_renews_no_lease() {
    let mut world = running(&[web(&[2, 3])]);
    world.hold_answer(node(2), |command| *command == PrCommand::ReadKeys);
    wait(&mut world, 600 * MS);
    world.hold(node(2), |_| true);
    isolate_owner(&mut world);
    arrives(&mut world, 3);
    world.release_held(node(2));
    world.hold(node(2), |_| true);
    wait(&mut world, 2 * S);
}

/// V6: a stop binds a node that was off when it was typed, and that has heard no other node since.
pub(super) fn v6_stop_outlives_all_nodes_that_knew_of_it() {
    let mut world = running(&[web(&[2, 3])]);
    world.power_off(node(3));
    wait(&mut world, 5 * S);
    command(&mut world, Verb::Stop, 0);
    wait(&mut world, S);
    assert_eq!(world.holders_of(GROUP), set(&[]));
    (1..=2).for_each(|id| world.power_off(node(id)));
    world.power_on(node(3), 0);
    stays(&mut world, 30 * S);
    assert!(world.request_service(node(3), request(Verb::Start, 0)));
    arrives(&mut world, 3);
}

/// V6: a freeze halts a start that was ordered before it.
pub(super) fn v6_freeze_halts_an_older_start() {
    let mut world = booting(Options::calm(3, true), &[web(&[2, 3])]);
    world.add_defect(Defect::Slow, set(&[2]), GROUP, FOREVER);
    reach(&mut world, "the start has begun", |world| !world.holders_of(GROUP).is_empty());
    command(&mut world, Verb::Freeze, 0);
    stays(&mut world, 10 * S);
    command(&mut world, Verb::Thaw, 0);
    arrives(&mut world, 2);
}

/// V6: a frozen service is not checked, and stays down when its owner dies.
pub(super) fn v6_frozen_service_is_left_alone() {
    let mut world = running(&[web(&[2, 3])]);
    command(&mut world, Verb::Freeze, 0);
    assert!(!world.request_service(node(1), request(Verb::Restart, 0)));
    let polls = |world: &World| (times(world, Check, DAEMON), times(world, Probe, DAEMON));
    let before = polls(&world);
    world.end_resource(DAEMON);
    stays(&mut world, 10 * S);
    world.power_off(node(2));
    stays(&mut world, 30 * S);
    assert_eq!(polls(&world), before);
    command(&mut world, Verb::Thaw, 0);
    arrives(&mut world, 3);
}

/// V6: without quorum `stop` works where it is typed, and holds for all nodes when quorum returns.
pub(super) fn v6_stop_without_quorum_holds() {
    let mut world = running_in(Options::calm(3, false), &[web(&[2, 3])]);
    cut_all(&mut world, true);
    wait(&mut world, 3 * S);
    assert!(!world.request_service(node(2), request(Verb::Move, 3)));
    assert!(world.request_service(node(2), request(Verb::Stop, 0)));
    wait(&mut world, 40 * S);
    assert_eq!(world.holders_of(GROUP), set(&[]));
    cut_all(&mut world, false);
    stays(&mut world, 20 * S);
    command(&mut world, Verb::Start, 0);
    arrives(&mut world, 2);
}

/// V6: each request takes effect once, although later views still carry it.
pub(super) fn v6_restart_happens_once_per_request() {
    let mut world = running(&[web(&[2])]);
    for _ in 0..2 {
        command(&mut world, Verb::Restart, 0);
        wait(&mut world, 2 * S);
    }
    world.power_off(node(3));
    stays(&mut world, 10 * S);
    assert_eq!(times(&world, Start, GROUP).len(), 3);
}

/// V6: a move that was typed just before quorum was lost does not undo a later stop.
pub(super) fn v6_stop_without_quorum_outlasts_older_requests() {
    let mut world = running_in(Options::calm(3, false), &[web(&[2, 3])]);
    cut_all(&mut world, true);
    assert!(world.request_service(node(2), request(Verb::Move, 3)));
    wait(&mut world, 3 * S);
    assert!(world.request_service(node(2), request(Verb::Stop, 0)));
    wait(&mut world, 3 * S);
    cut_all(&mut world, false);
    stays(&mut world, 20 * S);
}

/// V3: the stop of an outdated definition can be forced like any other.
pub(super) fn v3_changed_service_resets_only_with_force() {
    let mut world = running(&[web(&[2, 3])]);
    world.keep_off(node(2));
    world.add_defect(Defect::Hangs(Stop), set(&[2]), MOUNT, FOREVER);
    reconfigure(&mut world, |settings| settings.services[0] = service_spec(WEB, MOUNT..ADDRESS + 1));
    expect_resets(&mut world, 0);
    carry_out(&mut world, ServiceRequest { force: true, ..request(Verb::Restart, 0) });
    expect_resets(&mut world, 1);
}

/// V3: a move that a new `apart_from` causes is the operator's, too.
pub(super) fn v3_new_rival_resets_no_node() {
    let mut world = running(&[db(&[2, 1]), web(&[2, 3])]);
    [Start, Stop].into_iter().for_each(|it| world.add_defect(Defect::Fails(it), set(&[2]), MOUNT, FOREVER));
    reconfigure(&mut world, |settings| settings.services[1].apart_from.set(0, true));
    expect_resets(&mut world, 0);
    let mut world = running(&[db(&[2]), web(&[2, 3])]);
    world.add_defect(Defect::Hangs(Stop), set(&[2]), MOUNT, FOREVER);
    reconfigure(&mut world, |settings| settings.services[1].apart_from.set(0, true));
    expect_resets(&mut world, 0);
    assert_eq!((times(&world, Stop, MOUNT).len(), world.answering(ADDRESS)), (1, set(&[2])));
}

//! Data disks that come and go, and a restart without a reboot: G1 to G5 (docs/internals/protocol/disks.md).

use quorate::base::DiskSet;
use quorate::cluster::event::DiskRole::{self, Active, Dropped, Pending};
use quorate::cluster::requests::{GiveUpRefused, NeedsReboot};
use quorate::cluster::services::spec::ServiceSpec;
use quorate::cluster::status::{DataStatus, Hindrance};
use quorate::config::defaults::QUEUED_WRITES_MS;

use super::*;

/// Three nodes, with this many disks in their configuration and one more.
fn with_a_spare(data_disks: u8) -> Options {
    Options { data_disks, spare_disks: 1, applies: true, app_every: 20 * MS, ..Options::calm(3, true) }
}

fn all_but(id: NodeId) -> NodeSet {
    set(&[1, 2, 3]).without(NodeSet::of(id))
}

/// Has the second disk this role on all these nodes?
fn is(world: &World, role: DiskRole, nodes: NodeSet) -> bool {
    nodes.iter().all(|id| world.disks_in_role(id, role).contains(1))
}

fn becomes(world: &mut World, role: DiskRole, nodes: NodeSet) {
    // On NVMe the drain lasts as long as an abort may.
    let is_reached = world.run_until(90 * S, |world| is(world, role, nodes) && world.all_in(nodes));
    holds(world);
    assert!(is_reached, "the disk does not become {role:?}");
}

#[track_caller]
fn remains(world: &mut World, role: DiskRole, nodes: NodeSet) {
    let changed = world.run_until(15 * S, |world| !is(world, role, nodes));
    holds(world);
    assert!(!changed, "the disk is no longer {role:?}");
}

fn second_disk(world: &World, id: NodeId) -> Option<DataStatus> {
    world.status_of(id)?.disks.into_iter().find(|disk| disk.index == 1)
}

fn registers_there(action: &Action) -> bool {
    matches!(action, Action::Pr { disk: 1, command: PrCommand::Register { .. }, .. })
}

/// The second disk is pending on LIO, and all have registered. Its drain has just begun.
fn draining() -> (World, Vec<NodeId>) {
    let (mut world, leader, others) = all_in(with_a_spare(1).on(Personality::Lio));
    world.apply_disks(leader, &[0, 1]);
    reach(&mut world, "all have registered", |world| world.keys(1).len() == 3);
    (world, others)
}

/// The second of two disks is dead for all nodes.
fn with_a_dead_disk() -> (World, NodeId, Vec<NodeId>) {
    let (mut world, leader, others) = all_in(with_a_spare(2));
    (1..=3).for_each(|id| world.unplug_disk(node(id), 1, true));
    wait(&mut world, 10 * S);
    (world, leader, others)
}

// ---- G1: a new disk -------------------------------------------------------------------------------------------------

pub(super) fn g1_disk_comes_fences_goes_and_comes_again() {
    let all = set(&[1, 2, 3]);
    for personality in [Personality::Spc4, Personality::Lio, Personality::Tgt, Personality::Nvmet] {
        let (mut world, leader, others) = all_in(with_a_spare(1).on(personality));
        for _ in 0..2 {
            world.apply_disks(others[0], &[0, 1]);
            becomes(&mut world, Active, all);
            let mut fence = world.clone();
            fence.pause(others[1], false);
            reach(&mut fence, "fenced", |world| world.all_in(all_but(others[1])));
            assert_eq!([fence.keys(0).len(), fence.keys(1).len()], [2, 2]);
            world.apply_disks(leader, &[0]);
            reach(&mut world, "the disk is free", |world| world.keys(1).is_empty() && world.holder(1).is_none());
        }
        assert_eq!(world.counters.boots, 3, "a machine was reset");
        holds(&world);
    }
}

/// A disk that hangs from the start resets nobody, delays no fence, and can be taken out again.
pub(super) fn g1_pending_disk_holds_up_nothing() {
    let (mut world, leader, others) = all_in(with_a_spare(1));
    world.hang_disk(leader, 1, FOREVER);
    world.hold(others[0], register);
    world.apply_disks(leader, &[0, 1]);
    becomes(&mut world, Pending, set(&[1, 2, 3]));
    remains(&mut world, Pending, set(&[1, 2, 3]));
    world.power_off(others[1]);
    assert!(world.run_until(3 * S, |world| world.all_in(all_but(others[1]))), "the fence waits for the disk");
    world.apply_disks(leader, &[0]);
    reach(&mut world, "it is taken out", |world| !is(world, Pending, NodeSet::of(leader)));
    assert_eq!(world.counters.boots, 3, "a machine was reset");
}

/// A member is evicted while its REGISTER is on its way. It could write as soon as that has arrived.
pub(super) fn g1_register_of_an_evicted_member_is_awaited() {
    let (mut world, leader, others) = all_in(with_a_spare(1));
    let (victim, rest) = (others[0], all_but(others[0]));
    world.pause_before(victim, registers_there);
    world.apply_disks(leader, &[0, 1]);
    reach(&mut world, "about to register", |world| world.is_paused(victim));
    becomes(&mut world, Pending, rest);
    remains(&mut world, Pending, rest);
    // It is waited for in a later add too.
    world.apply_disks(leader, &[0]);
    wait(&mut world, 3 * S);
    world.apply_disks(leader, &[0, 1]);
    becomes(&mut world, Pending, rest);
    remains(&mut world, Pending, rest);

    // It stays configured, since nobody could confirm it off otherwise.
    let mut removed = world.clone();
    let without_it = removed.make_configuration(|next| (next.nodes, next.votes[victim.index()]) = (rest, 0));
    removed.give_configuration(leader, without_it);
    wait(&mut removed, 5 * S);
    assert_eq!(removed.status_of(leader).unwrap().nodes.len(), 3);

    let mut confirmed = world.clone();
    confirmed.power_off(victim);
    confirmed.confirm_off(led_by(&world, leader).unwrap().coordinator().unwrap(), victim);
    becomes(&mut confirmed, Active, rest);
    world.resume(victim);
    reach(&mut world, "it has rebooted", |world| world.counters.boots == 4);
    becomes(&mut world, Active, set(&[1, 2, 3]));
}

/// The new disk may be an active one under another name. A REGISTER there would undo a fence on that one.
pub(super) fn g1_disk_must_be_shown_to_be_another_lun() {
    let (mut world, leader, others) = all_in(with_a_spare(1));
    let mut alias = world.clone();
    alias.forge_key(leader, world.status_of(leader).unwrap().incarnation.0, 1);
    alias.apply_disks(leader, &[0, 1]);
    check_never(&alias, leader, 5 * S, registers_there);
    wait(&mut alias, 5 * S);
    assert_eq!(second_disk(&alias, leader).unwrap().hindrance, Some(Hindrance::OwnKey));

    // The key may be missing on the new disk because it has been preempted on both. That read is slow, and a read of
    // the active disk overtakes it.
    world.apply_disks(leader, &[0, 1]);
    pause_at(&mut world, others[0], |action| {
        matches!(action, Action::Pr { disk: 1, command: PrCommand::ReadKeys, .. })
    });
    world.hang_disk(others[0], 1, world.now() + 1_200 * MS);
    world.resume(others[0]);
    wait(&mut world, 1_100 * MS);
    world.hang_disk(others[0], 0, world.now() + 6 * S);
    check_never(&world, others[0], 5 * S, registers_there);
    becomes(&mut world, Active, set(&[1, 2, 3]));
}

pub(super) fn g1_disk_of_another_cluster_is_only_read() {
    let (mut world, leader, _) = all_in(with_a_spare(1));
    world.set_foreign_initiator(1, true);
    world.apply_disks(leader, &[0, 1]);
    check_never(
        &world,
        leader,
        5 * S,
        |action| matches!(action, Action::Pr { disk: 1, command, .. } if command.is_out()),
    );
    wait(&mut world, 5 * S);
    world.set_foreign_initiator(1, false);
    becomes(&mut world, Active, set(&[1, 2, 3]));
}

pub(super) fn g1_disk_is_drained_before_its_use() {
    let (mut world, _) = draining();
    let since = world.now();
    becomes(&mut world, Active, set(&[1, 2, 3]));
    assert!(world.now() - since >= u64::from(QUEUED_WRITES_MS) * MS, "active after {} ms", (world.now() - since) / MS);
}

pub(super) fn g1_all_members_and_nobody_else_can_write() {
    let (world, others) = draining();
    let faults: [fn(&mut World, NodeId); 3] = [
        |world, id| world.unplug_disk(id, 1, true),
        |world, _| world.set_foreign_initiator(1, true),
        |world, id| world.reserve_by_hand(id, 1, 7),
    ];
    for fault in faults {
        let mut world = world.clone();
        wait(&mut world, S);
        fault(&mut world, others[0]);
        remains(&mut world, Pending, set(&[1, 2, 3]));
    }
}

/// The key of a member that is evicted while the disk is pending is removed there too.
pub(super) fn g1_evicted_key_is_removed_before_the_use() {
    let (mut world, others) = draining();
    wait(&mut world, S);
    world.pause(others[0], false);
    becomes(&mut world, Active, all_but(others[0]));
    assert!(!world.keys(1).contains(&world.key_of(others[0])));
}

/// The first REGISTER could arrive after the second one has been preempted.
pub(super) fn g1_register_without_a_result_is_never_repeated() {
    let (mut world, leader, others) = all_in(with_a_spare(1));
    world.lose_answer(others[0], register);
    world.apply_disks(leader, &[0, 1]);
    becomes(&mut world, Pending, set(&[1, 2, 3]));
    wait(&mut world, 3 * S);
    world.apply_disks(leader, &[0]);
    reach(&mut world, "it is forgotten", |world| second_disk(world, others[0]).is_none());
    world.remove_key(others[0], 1);
    world.apply_disks(leader, &[0, 1]);
    check_never(&world, others[0], 5 * S, registers_there);
    assert_eq!(world.status_of(others[0]).unwrap().needs_reboot, Some(NeedsReboot::Register));
    assert_eq!(world.counters.boots, 3, "a machine was reset");
}

// ---- G2: a disk that is removed -------------------------------------------------------------------------------------

pub(super) fn g2_disk_stays_while_a_member_uses_it() {
    let (mut world, leader, others) = all_in(with_a_spare(2));
    world.keep_mounted(others[0], &[1]);
    world.apply_disks(leader, &[0]);
    remains(&mut world, Active, set(&[1, 2, 3]));
    world.keep_mounted(others[0], &[]);
    reach(&mut world, "the disk is free", |world| world.keys(1).is_empty());
}

pub(super) fn g2_an_active_disk_has_to_stay() {
    let (mut world, leader, _) = all_in(with_a_spare(2));
    world.apply_disks(leader, &[2]);
    remains(&mut world, Active, set(&[1, 2, 3]));
}

pub(super) fn g2_keys_go_from_all_paths() {
    for personality in [Personality::Spc4, Personality::Lio] {
        let (mut world, leader, _) = all_in(Options { paths: 4, ..with_a_spare(2).on(personality) });
        world.apply_disks(leader, &[1]);
        assert!(world.run_until(30 * S, |world| world.keys(0).is_empty()), "keys are left on the disk");
        world.apply_disks(leader, &[0, 1]);
        reach(&mut world, "it is in use again", |world| world.disks_in_role(leader, Active).contains(0));
    }
}

/// The holder takes its key back while a slower member still reads the disk.
pub(super) fn g2_removal_raises_no_alarm() {
    let (healthy, leader, others) = all_in(with_a_spare(2));
    let mut races = 0;
    // The read that is held may be one of the other disk.
    for (slow, lead) in others.into_iter().flat_map(|slow| (0..10).map(move |lead| (slow, lead * S))) {
        let mut world = healthy.clone();
        wait(&mut world, lead);
        world.hold(slow, |command| *command == PrCommand::ReadReservation);
        reach(&mut world, "a read is held", |world| world.holds_some(slow));
        world.apply_disks(leader, &[0]);
        wait(&mut world, 3 * S);
        races += u32::from(world.holder(1).is_none() && world.keys(1).len() == 1);
        world.release_held(slow);
        reach(&mut world, "the disk is free", |world| world.keys(1).is_empty());
        assert_eq!(world.counters.reservation_alarms, 0);
    }
    assert!(races > 0, "the holder has never overtaken a read");
}

/// The target refuses the UNREGISTER of a new session, for ever.
pub(super) fn g2_key_of_an_old_session_is_left_behind() {
    let (mut world, leader, others) = all_in(with_a_spare(2));
    world.apply_disks(leader, &[0]);
    reach(&mut world, "it is removed", |world| is(world, DiskRole::Removed, NodeSet::of(others[0])));
    world.renew_session(1, others[0].index());
    let is_over = |world: &World| (1..=3).all(|id| second_disk(world, node(id)).is_none());
    assert!(world.run_until(S, is_over), "the UNREGISTER is repeated until the next periodic read");
    assert!(world.keys(1).len() == 1 && world.all_in(set(&[1, 2, 3])));
    let is_told = |world: &mut World, id| world.troubles_after(id, 2 * S).contains(quorate::health::Trouble::KeyLeft);
    assert!(is_told(&mut world, others[0]) && !is_told(&mut world, others[1]));
    world.dismiss(others[0]);
    assert!(!is_told(&mut world, others[0]));
}

/// A member has lost its key on a pending disk, so the operator removes the disk and adds it again. A member that still
/// knew the disk then would keep its old registration, and ask for the same removal again.
pub(super) fn g2_removal_is_over_where_the_key_is_lost() {
    let (mut world, others) = draining();
    let (member, operator) = (others[0], others[1]);
    wait(&mut world, S);
    world.remove_key(member, 1);
    reach(&mut world, "the loss is noticed", |world| {
        second_disk(world, member).is_some_and(|disk| disk.hindrance == Some(Hindrance::KeyLost))
    });
    world.apply_disks(operator, &[0]);
    reach(&mut world, "it is taken out", |world| !is(world, Pending, NodeSet::of(member)));
    assert!(second_disk(&world, member).is_none(), "the removal goes on without a key to take back");
    reach(&mut world, "the disk is free", |world| world.keys(1).is_empty());
    world.apply_disks(operator, &[0, 1]);
    becomes(&mut world, Active, set(&[1, 2, 3]));
    assert_eq!(world.counters.boots, 3, "a machine was reset");
}

/// A fenced machine is paused with dirty pages for the disk, and wakes up after the removal.
pub(super) fn g2_reservation_outlasts_a_fenced_machine() {
    let (mut world, leader, others) = all_in(with_a_spare(2));
    world.pause(others[0], false);
    reach(&mut world, "fenced", |world| world.all_in(all_but(others[0])));
    world.apply_disks(leader, &[0]);
    reach(&mut world, "only the holder is left", |world| world.keys(1).len() == 1);
    wait(&mut world, 10 * S);
    world.cut(&[others[0]], &[leader, others[1]], true);
    world.hang_qdisk(others[0], world.now() + S);
    world.hang_disk(others[0], 0, world.now() + S);
    world.resume(others[0]);
    wait(&mut world, S);
    assert!(world.holder(1).is_some(), "the reservation has gone");
    world.cut(&[others[0]], &[leader, others[1]], false);
    reach(&mut world, "the disk is free", |world| world.keys(1).is_empty());
}

/// The others may have removed the disk, and then they fence without it.
pub(super) fn g2_withdrawn_disk_renews_no_lease() {
    let [with_both, with_one] = [&[0, 1][..], &[0]].map(|disks| {
        let mut world = running_in(with_a_spare(2), &[ServiceSpec { disks: DiskSet::EMPTY, ..web(&[2, 3]) }]);
        world.keep_mounted(node(3), &[1]);
        world.apply_disks(node(1), disks);
        wait(&mut world, 5 * S);
        (1..=3).for_each(|id| world.fail_heuristics(node(id)));
        world.cut_network(0, true);
        wait(&mut world, 5 * S);
        let since = world.now();
        world.hang_disk(node(2), 0, FOREVER);
        world.run_until(30 * S, |world| world.answering(ADDRESS).is_empty());
        world.now() - since
    });
    assert!(with_one + 500 * MS < with_both, "the address goes after {} ms, not {} ms", with_one / MS, with_both / MS);
}

// ---- G3: a disk that is given up ------------------------------------------------------------------------------------

/// A node dies while a disk is dead, so no view becomes active until the disk is given up.
pub(super) fn g3_dead_disk_is_given_up_and_added_again() {
    let (mut world, leader, others) = with_a_dead_disk();
    let (all, rest) = (set(&[1, 2, 3]), all_but(leader));
    world.power_off(leader);
    assert!(!world.run_until(20 * S, |world| world.all_in(rest)), "a view is active without a fence");
    world.give_up(others[0], 1);
    becomes(&mut world, Dropped, rest);
    (1..=3).for_each(|id| world.unplug_disk(node(id), 1, false));
    world.power_on(leader, 0);
    becomes(&mut world, Dropped, all);
    remains(&mut world, Dropped, all);
    world.heal();
    assert!(world.run_until(60 * S, World::converged), "the disk is not added again");
    holds(&world);
}

/// A member finds the disk in use again just when the view that drops it is proposed.
pub(super) fn g3_view_waits_for_a_user_of_the_dropped_disk() {
    let (mut world, leader, others) = with_a_dead_disk();
    world.give_up(leader, 1);
    stop(&mut world, leader, proposes);
    world.report_withdrawn(others[0], DiskSet::EMPTY);
    world.resume(leader);
    let active = world.checker.active().count();
    assert!(!world.run_until(S, |world| world.checker.active().count() > active), "active too soon");
    world.keep_mounted(others[0], &[]);
    becomes(&mut world, Dropped, set(&[1, 2, 3]));
}

pub(super) fn g3_dead_disk_is_given_up_at_a_cold_start() {
    let (mut world, ..) = with_a_dead_disk();
    (1..=3).for_each(|id| world.power_off(node(id)));
    (1..=3).for_each(|id| world.power_on(node(id), S));
    wait(&mut world, 20 * S);
    world.give_up(node(2), 1);
    becomes(&mut world, Dropped, set(&[1, 2, 3]));
}

/// A member that still has the disk could write to it when it comes back. So could one that boots after that.
pub(super) fn g3_all_members_cut_the_disk_off() {
    let (mut world, leader, others) = with_a_dead_disk();
    let all = set(&[1, 2, 3]);
    world.keep_mounted(others[0], &[1]);
    world.give_up(leader, 1);
    remains(&mut world, Active, all);
    world.keep_mounted(others[0], &[]);
    becomes(&mut world, Dropped, all);
    // One that finds it in use again later is not evicted for that.
    world.report_withdrawn(others[0], DiskSet::EMPTY);
    assert_eq!(world.status_of(leader).unwrap().needs_reboot, Some(NeedsReboot::DiskFault));
    world.power_off(others[1]);
    assert!(world.run_until(30 * S, |world| world.all_in(all_but(others[1]))), "the next view is not active with it");
    assert_eq!(world.counters.boots, 3, "a machine was reset");
    world.power_on(others[1], S);
    becomes(&mut world, Dropped, all);
    world.power_off(others[0]);
    world.power_on(others[0], S);
    reach(&mut world, "it has booted", |world| world.is_on(others[0]));
    world.unplug_disk(others[0], 1, false);
    world.keep_mounted(others[0], &[1]);
    assert!(!world.run_until(10 * S, |world| world.gate_open(others[0])), "its gate has opened");
    world.keep_mounted(others[0], &[]);
    becomes(&mut world, Dropped, all);
}

pub(super) fn g3_some_disks_cannot_be_given_up() {
    let cases = [
        (with_a_spare(2), 1, set(&[1, 2]), GiveUpRefused::Reached(set(&[3]))),
        (with_a_spare(1), 0, set(&[1, 2, 3]), GiveUpRefused::Last),
        (Options { shares_lun: true, ..with_a_spare(2) }, 0, set(&[1, 2, 3]), GiveUpRefused::HasQdisk),
    ];
    for (options, disk, lost_by, why) in cases {
        let (mut world, ..) = all_in(options);
        lost_by.iter().for_each(|id| world.unplug_disk(id, disk, true));
        wait(&mut world, 10 * S);
        world.give_up(node(1), disk);
        wait(&mut world, 3 * S);
        let status = world.status_of(node(1)).unwrap();
        assert_eq!((status.disks[disk].give_up_refused, status.withdrawing), (Some(why), DiskSet::EMPTY));
    }
}

// ---- G4: many disks -------------------------------------------------------------------------------------------------

pub(super) fn g4_disks_are_fenced_at_the_same_time() {
    let [one, many] = [1, 32].map(|data_disks| {
        let options = Options { data_disks, disk_latency_max: 40 * MS, ..Options::calm(2, true) };
        let (mut world, leader, others) = all_in(options);
        let since = world.now();
        world.power_off(others[0]);
        reach(&mut world, "fenced", |world| world.all_in(NodeSet::of(leader)));
        world.now() - since
    });
    assert!(many < one + 500 * MS, "{} ms with one disk, and {} ms with 32", one / MS, many / MS);
}

/// A path of the quorum disk fails over during the fence, which goes on as soon as that is over.
pub(super) fn g4_fence_goes_on_when_the_qdisk_answers() {
    let (mut world, leader, others) = all_in(Options::calm(2, true));
    world.power_off(others[0]);
    reach(&mut world, "committed", |world| {
        led_by(world, leader).is_some_and(|view| view.members == NodeSet::of(leader))
    });
    let length = u64::from(world.options().timing.fence_timeout_ms) * MS + S;
    world.hang_qdisk(leader, world.now() + length);
    assert!(world.run_until(length + 3 * S, |world| world.all_in(NodeSet::of(leader))), "the fence is late");
}

// ---- G5: a restart without a reboot ---------------------------------------------------------------------------------

/// The agent of this node leaves and starts again. Returns the time until its gate is open again, without
/// that in which no agent runs.
fn restart(world: &mut World, id: NodeId) -> Micros {
    let starts = |world: &World| world.counters.agent_starts + world.counters.boots;
    let (before, asked) = (starts(world), world.now());
    world.leave_to_restart(id);
    assert!(world.run_until(90 * S, |world| world.status_of(id).is_none()), "it does not leave");
    let leaving = world.now() - asked;
    assert!(world.run_until(90 * S, |world| starts(world) > before), "no agent has started");
    let since = world.now();
    assert!(world.run_until(90 * S, |world| world.all_in(set(&[1, 2, 3]))), "it does not join again");
    holds(world);
    leaving + world.now() - since
}

pub(super) fn g5_all_nodes_restart_in_turn_without_a_wait() {
    for personality in [Personality::Spc4, Personality::Lio, Personality::Nvmet] {
        let options = Options { timing: quorate::config::TIMING, ..Options::calm(3, true) };
        let (mut world, ..) = all_in(options.on(personality));
        for id in [1, 2, 3, 1] {
            // A node that has just joined evicts nobody.
            wait(&mut world, 5 * S);
            let took = restart(&mut world, node(id));
            assert!(took < S, "on {personality:?}, node {id} is back after {} ms", took / MS);
        }
        assert_eq!(world.counters.boots, 3, "a machine was rebooted");
    }
}

/// A write that the kernel has given up may still arrive, and the target would take it for one of the next incarnation.
pub(super) fn g5_disk_fault_needs_a_reboot() {
    let (mut world, _, others) = all_in(Options::calm(3, true));
    world.unplug_disk(others[0], 0, true);
    wait(&mut world, 2 * S);
    world.unplug_disk(others[0], 0, false);
    wait(&mut world, 2 * S);
    restart(&mut world, others[0]);
    assert_eq!(world.counters.boots, 4);
}

/// The holder waits for a missing node, and dies. Nobody takes its key any more, and the others tell of that.
pub(super) fn g2_key_of_a_holder_that_dies_is_told() {
    let (mut world, holder, others) = all_in(with_a_spare(2));
    world.power_off(others[0]);
    reach(&mut world, "fenced", |world| world.all_in(all_but(others[0])));
    world.apply_disks(holder, &[0]);
    reach(&mut world, "only the holder is left", |world| world.keys(1) == [world.key_of(holder)]);
    wait(&mut world, 5 * S);
    world.power_off(holder);
    assert!(world.troubles_after(others[1], 20 * S).contains(quorate::health::Trouble::KeyLeft));
}

//! Rules E1 to E6: fences that end on evidence, and those that must not. The victims have writes in the target that
//! outlast a wrong decision, so I4 judges too.

use quorate::cluster::event::TargetRefusal;
use quorate::cluster::requests::{NoEvidence, WaitEnd};
use quorate::health::Trouble;
use quorate::scsi::sessions::Gap;

use super::*;
use crate::options::Logins;
use crate::world::LoginFault;

/// Within the timer, and beyond it.
const SLOW: Micros = 5 * S;
const HELD: Micros = 40 * S;

/// Nodes with open-iscsi and the setting.
fn with_evidence(nodes: u8, personality: Personality) -> Options {
    let logins = Logins { evidence: true, ..Logins::NONE };
    Options { logins, trust_abort: false, new_session_at_boot: false, ..Options::calm(nodes, true).on(personality) }
}

fn on_lio(nodes: u8) -> Options {
    with_evidence(nodes, Personality::Lio)
}

fn logs_in(action: &Action) -> bool {
    matches!(action, Action::EndSessions { disks, .. } if !disks.is_empty())
}

/// The victim hears of nothing, and goes on writing.
fn isolate(world: &mut World, victim: NodeId) {
    let all: Vec<NodeId> = (1..=world.options().nodes).map(node).collect();
    world.cut(&[victim], &all, true);
    world.hang_qdisk(victim, world.now() + 600 * S);
    world.keep_off(victim);
}

/// Isolates the victim, and stops the coordinator before its PREEMPT. Each path of the victim then gets a write that
/// the target keeps for this long.
fn begin_fence(world: &mut World, leader: NodeId, victim: NodeId, held: Micros) {
    isolate(world, victim);
    pause_at(world, leader, preempts);
    world.queue_writes(victim, held);
    world.resume(leader);
}

/// Runs until a view is active, and then until all writes have ended. Returns the time until the activation.
fn finish_fence(world: &mut World) -> Micros {
    let (since, active) = (world.now(), world.checker.active().count());
    let is_active = world.run_until(200 * S, |world| world.checker.active().count() > active);
    let took = world.now() - since;
    world.run_until(HELD + S, |world| (1..=world.options().nodes).all(|id| !world.has_queued_writes(node(id))));
    holds(world);
    assert!(is_active, "not reached: an active view");
    took
}

#[track_caller]
fn check_timer(world: &mut World, leader: NodeId, why: NoEvidence) {
    let took = finish_fence(world);
    assert_eq!((world.wait_end(leader), took / S), (Some(WaitEnd::Timer(why)), 7));
}

pub(super) fn e1_nine_of_ten_crashes_end_on_evidence() {
    let mut on_evidence = 0;
    for seed in 0..60 {
        let personality = if seed % 6 == 0 { Personality::Nvmet } else { Personality::Lio };
        let paths = if personality == Personality::Lio { 1 + (seed % 2) as u8 } else { 1 };
        let (nodes, data_disks) = (2 + (seed % 4) as u8, 1 + (seed % 3) as u8);
        let (mut world, leader, others) =
            all_in(Options { seed, paths, data_disks, ..with_evidence(nodes, personality) });
        world.run_to(world.now() + 3 * S + seed * 170 * MS);
        world.power_off(if seed % 5 == 0 { leader } else { others[0] });
        let took = finish_fence(&mut world);
        let has_evidence = (1..=nodes).any(|id| world.wait_end(node(id)) == Some(WaitEnd::Evidence));
        on_evidence += u32::from(has_evidence && took < 3 * S);
    }
    assert!(on_evidence >= 54, "only {on_evidence} of 60 fences have ended on evidence");
}

/// On NVMe an operator has removed the key, so the coordinator's abort is refused and has waited for nothing.
pub(super) fn e1_refused_abort_is_no_evidence() {
    let (mut world, leader, others) = all_in(with_evidence(3, Personality::Nvmet));
    isolate(&mut world, others[0]);
    pause_at(&mut world, leader, preempts);
    world.queue_writes(others[0], SLOW);
    world.remove_key(others[0], 0);
    world.resume(leader);
    check_timer(&mut world, leader, NoEvidence::NotOwnFence);
}

/// The first coordinator has erased the victim's sessions. A late REGISTER brings the key back with another one.
pub(super) fn e1_successor_has_no_evidence_from_a_returned_key() {
    let (mut world, leader, others) = all_in(on_lio(4));
    let (victim, key) = (others[0], world.key_of(others[0]));
    world.hold_answer(leader, fences);
    begin_fence(&mut world, leader, victim, 12 * S);
    reach(&mut world, "the key is gone", |world| !world.keys(0).contains(&key));
    world.register_further_path(victim, 0, key, 0);
    world.unplug_disk(leader, 0, true);
    finish_fence(&mut world);
    let ends: Vec<WaitEnd> = others.iter().filter_map(|id| world.wait_end(*id)).collect();
    assert_eq!(ends, [WaitEnd::Timer(NoEvidence::NotOwnFence)]);
}

/// Without a reservation the disk accepts the writes of sessions that no key names.
pub(super) fn e1_keyless_writes_get_the_timer() {
    let (mut world, leader, others) = all_in(on_lio(3));
    begin_fence(&mut world, leader, others[0], MS);
    world.release_reservation(0);
    check_timer(&mut world, leader, NoEvidence::UnknownWriters);
}

/// The key's incarnation is made up, so its sessions belong to no writer that the coordinator knows.
pub(super) fn e1_forged_key_gets_the_timer() {
    let (mut world, leader, others) = all_in(on_lio(3));
    begin_fence(&mut world, leader, others[0], MS);
    world.forge_key(others[1], u32::MAX, 0);
    check_timer(&mut world, leader, NoEvidence::UnknownWriters);
}

/// A second node fails before the view without the first is active.
pub(super) fn e1_evidence_for_one_victim_does_not_cover_the_next() {
    let (mut world, leader, others) = all_in(on_lio(4));
    isolate(&mut world, others[0]);
    pause_at(&mut world, leader, proposes);
    isolate(&mut world, others[1]);
    world.queue_writes(others[1], 20 * S);
    world.resume(leader);
    assert!(finish_fence(&mut world) > 19 * S);
    assert_eq!(world.wait_end(leader), Some(WaitEnd::Evidence));
}

/// A node fails before the view that turns the setting on is active.
pub(super) fn e1_setting_covers_no_writer_from_before() {
    let (mut world, leader, others) = all_in(Options { logins: Logins::NONE, ..on_lio(3) });
    let on = world.make_configuration(|settings| settings.fencing.evidence = true);
    [leader, others[0], others[1]].into_iter().for_each(|id| world.give_configuration(id, on));
    pause_at(&mut world, leader, proposes);
    isolate(&mut world, others[0]);
    world.resume(leader);
    finish_fence(&mut world);
    assert_eq!(world.wait_end(leader), Some(WaitEnd::Timer(NoEvidence::WasOff)));
}

pub(super) fn e2_path_that_the_list_has_missed_gets_the_timer() {
    let (mut world, leader, others) = all_in(on_lio(3));
    world.let_next_list_miss_a_path();
    begin_fence(&mut world, leader, others[0], MS);
    check_timer(&mut world, leader, NoEvidence::Sessions(Gap::KeysChanged));
}

pub(super) fn e2_list_that_may_be_cut_short_gets_the_timer() {
    let (mut world, leader, others) = all_in(on_lio(3));
    for (member, number) in [leader, others[1]].into_iter().flat_map(|id| (0..30).map(move |number| (id, number))) {
        world.register_further_path(member, 0, world.key_of(member), number);
    }
    begin_fence(&mut world, leader, others[0], SLOW);
    check_timer(&mut world, leader, NoEvidence::Sessions(Gap::TooManyKeys));
}

/// QEMU's initiator has reconnected under another ISID, and LIO lets it write by its name.
pub(super) fn e2_other_initiator_gets_the_timer() {
    let (mut world, leader, others) = all_in(Options { new_session_at_boot: true, ..on_lio(3) });
    isolate(&mut world, others[0]);
    pause_at(&mut world, leader, preempts);
    world.renew_session(0, others[0].index());
    world.queue_writes(others[0], SLOW);
    world.resume(leader);
    check_timer(&mut world, leader, NoEvidence::Sessions(Gap::OtherInitiator));
}

/// A late REGISTER brings the key back while the first session still has writes.
pub(super) fn e2_lists_of_one_key_add_up() {
    let (mut world, leader, others) = all_in(on_lio(3));
    let key = world.key_of(others[0]);
    begin_fence(&mut world, leader, others[0], HELD);
    stop(&mut world, leader, logs_in);
    world.register_further_path(others[0], 0, key, 0);
    assert!(finish_fence(&mut world) > HELD - S);
    assert_eq!(world.wait_end(leader), Some(WaitEnd::Evidence));
}

pub(super) fn e3_no_login_while_a_disk_has_the_key() {
    let (mut world, leader, others) = all_in(Options { data_disks: 2, ..on_lio(3) });
    let key = world.key_of(others[0]);
    world.hang_disk(leader, 1, Micros::MAX);
    isolate(&mut world, others[0]);
    world.pause_before(leader, logs_in);
    reach(&mut world, "the first disk is fenced", |world| !world.keys(0).contains(&key));
    assert!(!world.run_until(500 * MS, |world| world.is_paused(leader)), "a login has begun");
}

pub(super) fn e3_each_session_is_ended_at_its_own_portal() {
    for last in 0..2 {
        let (mut world, leader, others) = all_in(Options { paths: 2, ..on_lio(3) });
        reach(&mut world, "all paths are in use", |world| {
            [leader, others[0]].iter().all(|id| (0..2).all(|index| world.path_in_use(*id, index)))
        });
        isolate(&mut world, others[0]);
        pause_at(&mut world, leader, preempts);
        world.queue_write_on_path(others[0], last, SLOW);
        world.resume(leader);
        assert_eq!((finish_fence(&mut world) / S, world.wait_end(leader)), (5, Some(WaitEnd::Evidence)));
    }
}

/// The victim is back while its login is open, and the view that evicts a second one admits it. So the session that its
/// earlier key names is in use.
pub(super) fn e3_no_login_for_a_node_that_is_a_member_again() {
    let (mut world, leader, others) = all_in(on_lio(4));
    world.fail_logins(Some(LoginFault::Unanswered));
    world.power_off(others[0]);
    stop(&mut world, leader, logs_in);
    world.power_on(others[0], 0);
    world.run_to(world.now() + 10 * S);
    world.fail_logins(None);
    isolate(&mut world, others[1]);
    finish_fence(&mut world);
    assert_eq!(world.wait_end(leader), Some(WaitEnd::Timer(NoEvidence::Rebooted)));
}

pub(super) fn e4_login_that_fails_gets_the_timer() {
    for (fault, gap) in [(LoginFault::Refused, Gap::Refused(0x0201)), (LoginFault::Unreachable, Gap::Unreachable)] {
        let (mut world, leader, others) = all_in(on_lio(3));
        world.fail_logins(Some(fault));
        begin_fence(&mut world, leader, others[0], SLOW);
        check_timer(&mut world, leader, NoEvidence::Sessions(gap));
    }
}

/// LIO ends the login twice while it holds the writes. For a while it accepts no connection, or refuses the login.
pub(super) fn e4_login_that_the_target_ends_stays_open() {
    let (mut world, leader, others) = all_in(on_lio(3));
    let term = led_by(&world, leader).unwrap().id.term;
    begin_fence(&mut world, leader, others[0], HELD);
    let since = world.now();
    world.run_to(world.now() + 10 * S);
    for (fault, length) in [(LoginFault::Unreachable, 10 * S), (LoginFault::Refused, 3 * S), (LoginFault::Lost, S)] {
        world.fail_logins(Some(fault));
        world.run_to(world.now() + length);
    }
    world.fail_logins(None);
    assert_eq!(world.wait_end(leader), None, "the wait has ended after {} s", (world.now() - since) / S);
    finish_fence(&mut world);
    assert_eq!((world.wait_end(leader), led_by(&world, leader).unwrap().id.term), (Some(WaitEnd::Evidence), term));
}

pub(super) fn e5_evidence_waits_for_the_flush() {
    for personality in [Personality::Lio, Personality::Nvmet] {
        let (mut world, leader, others) = all_in(with_evidence(3, personality));
        world.slow_flushes(0, Some(3 * S));
        begin_fence(&mut world, leader, others[0], MS);
        assert_eq!((finish_fence(&mut world) / S, world.wait_end(leader)), (3, Some(WaitEnd::Evidence)));
    }
}

/// A stall of 30 s does not count, and does not begin the two minutes again.
pub(super) fn e5_login_without_an_answer_ends_with_an_alarm() {
    let (mut world, leader, others) = all_in(on_lio(3));
    world.fail_logins(Some(LoginFault::Unanswered));
    begin_fence(&mut world, leader, others[0], HELD);
    world.run_to(world.now() + 60 * S);
    world.stall_medium(0, world.now() + 30 * S);
    let took_s = finish_fence(&mut world) / S;
    assert!((89..=91).contains(&took_s), "{took_s} s");
    assert_eq!(world.wait_end(leader), Some(WaitEnd::OpenLogin));
    assert!(world.troubles_after(leader, 60 * S).contains(Trouble::OpenLogin));
    world.dismiss(leader);
    assert!(!world.troubles_after(leader, 60 * S).contains(Trouble::OpenLogin));
}

/// The third node has capitals, and the others work.
fn beside_capitals() -> World {
    let options = on_lio(3);
    let mut world = World::new(Options { logins: Logins { capitals: Some(2), ..options.logins }, ..options });
    reach(&mut world, "the others work", |world| world.gate_open(node(1)) && world.gate_open(node(2)));
    world.run_to(world.now() + 10 * S);
    world
}

pub(super) fn e6_name_with_capitals_joins_once_the_setting_is_off() {
    let mut world = beside_capitals();
    let off = world.make_configuration(|settings| settings.fencing.evidence = false);
    (1..=3).for_each(|id| world.give_configuration(node(id), off));
    reach(&mut world, "the third node works", |world| world.gate_open(node(3)));
    holds(&world);
}

pub(super) fn e6_name_with_capitals_does_not_register() {
    let world = beside_capitals();
    assert_eq!(world.status_of(node(3)).unwrap().disks[0].refused, Some(TargetRefusal::Capitals));
    assert!(!world.gate_open(node(3)) && world.keys(0).len() == 2);
    check_recovery(world);
}

pub(super) fn e6_node_with_capitals_does_not_agree() {
    let logins = Logins { capitals: Some(2), ..Logins::NONE };
    let (mut world, leader, others) = all_in(Options { logins, ..on_lio(3) });
    let on = world.make_configuration(|settings| settings.fencing.evidence = true);
    [leader, others[0], others[1]].into_iter().for_each(|id| world.give_configuration(id, on));
    world.run_to(world.now() + 3 * S);
    assert_eq!(world.status_of(leader).unwrap().config.version, 1, "a node with capitals has agreed");
}

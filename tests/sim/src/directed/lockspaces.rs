//! Orders for a lockspace that arrive late or twice, and kernels that fail. Random runs hardly ever depend on these
//! sequences, so the scenarios drive one node's `LocalLockspaces` directly.

use quorate::base::ViewId;
use quorate::base::limits::{DATA_DISKS_MAX, LOCKSPACES_MAX};
use quorate::base::lockspace::{
    Change, JoinGeneration, JoinGenerations, LockspaceCommand, LockspaceError, LockspaceName,
};
use quorate::cluster::event::TargetRefusal;
use quorate::cluster::lockspaces::{KernelCommand, LocalLockspaces, LockspaceCoordinator, NodeState, Orders};
use quorate::cluster::status::Waiting;
use quorate::cluster::trace::Trace;
use quorate::wire::{LockspaceOrder, LockspacesPage};

use super::*;

/// Plays `event => kernel command` lines on node 1 of an active view. `start N S` is the start order for change N,
/// listing this node with stay S, or omitting it if S = 0.
fn play(script: &str) {
    let mut world = world(2, &[1, 2]);
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    let (view, _) = world.view_of(node(1)).unwrap();
    let alone = View { members: set(&[1]), ..view };
    let next = View { id: ViewId { sequence: view.id.sequence + 1, ..view.id }, ..view };
    let mut state = NodeState { now_ms: 0, me: node(1), view: &view, active: true, quorate: true, gate_open: true };
    let (mut lockspaces, name) = (LocalLockspaces::new(), LockspaceName::new("store").unwrap());
    let change = |number: &str| Change { view: view.id, number: number.parse().unwrap() };
    let mut next_result = Ok(());
    for (op, line) in (1..).zip(script.lines()) {
        let (event, expected) = line.split_once(" => ").unwrap_or((line, "nothing"));
        match event.split_whitespace().collect::<Vec<_>>()[..] {
            ["mount"] => assert!(lockspaces.online(name, 0)),
            ["unmount"] => assert!(lockspaces.offline(name, 0)),
            ["quorum", word] => state.quorate = word == "regained",
            ["kernel", "fails"] => next_result = Err(LockspaceError::Ignored),
            ["peer", "evicted"] => state.view = &alone,
            ["next", "view"] => state.view = &next,
            ["fence", word] => state.active = word == "ends",
            ["reports", "stopped", "for", number] => {
                let report = lockspaces.report(&state).next().and_then(|page| page.lockspaces[0]).unwrap();
                assert_eq!(report.stopped.to_string(), number, "line {op}: {line}");
            }
            ["poll"] => {}
            ["stop", number] => lockspaces.take_order(&state, change(number), name, &LockspaceOrder::Stop),
            ["start", number, generation] => {
                let members = if generation == "0" { set(&[2]) } else { set(&[1, 2]) };
                let generations = JoinGenerations([JoinGeneration(generation.parse().unwrap()); _]);
                lockspaces.take_order(&state, change(number), name, &LockspaceOrder::Start { members, generations });
            }
            _ => panic!("unknown event: {line}"),
        }
        let command = match lockspaces.next_command(&state, op) {
            None => "nothing",
            Some(KernelCommand::Lockspace(_, LockspaceCommand::Start { cluster, .. })) => {
                assert_eq!(cluster, state.view.members, "the kernel generations connected to other nodes");
                "start"
            }
            Some(KernelCommand::Lockspace(_, LockspaceCommand::Stop)) => "stop",
            Some(KernelCommand::Lockspace(_, LockspaceCommand::Leave)) => "leave",
            Some(KernelCommand::Lockspace(_, LockspaceCommand::Refuse)) => "refuse",
            Some(KernelCommand::Disconnect(..)) => "disconnect",
        };
        assert_eq!(command, expected, "line {op}: {line}");
        if lockspaces.done(op, next_result, 0).is_some() {
            next_result = Ok(());
        }
    }
}

/// A node that has stopped for a change ignores a start order for an older one.
pub(super) fn locks_late_start_of_an_older_change_is_ignored() {
    play(
        "mount
         stop 1
         stop 2
         start 1 1
         start 2 1 => start",
    );
}

/// All orders here are of the first view. Under the next one, its coordinator may have started the lockspace elsewhere.
pub(super) fn locks_start_of_an_older_view_is_ignored() {
    play(
        "mount
         stop 1
         next view
         start 1 1",
    );
}

/// An evicted node may still write while the fence lasts.
pub(super) fn locks_start_waits_for_the_activation() {
    play(
        "mount
         fence begins
         stop 1
         start 1 1
         fence ends => start",
    );
}

/// After a loss of quorum only a new change starts the lockspace again. The coordinator would wait for ever for a
/// kernel that is reported as stopped for the change that has started it.
pub(super) fn locks_repeated_start_is_ignored() {
    play(
        "mount
         stop 1
         reports stopped for 1
         start 1 1 => start
         quorum lost => stop
         reports stopped for 0
         quorum regained
         start 1 1
         stop 2
         start 2 1 => start",
    );
}

/// All orders for the first mount arrive once more during the second.
pub(super) fn locks_orders_for_an_earlier_stay_are_ignored() {
    play(
        "mount
         stop 1
         start 1 1 => start
         unmount
         stop 2 => stop
         start 2 0 => leave
         mount
         stop 1
         start 1 1
         stop 2
         start 2 0
         stop 3
         start 3 2 => start",
    );
}

/// A mount whose lockspace cannot start must be refused, or it would hang forever.
pub(super) fn locks_mount_that_cannot_start_is_refused() {
    play(
        "mount
         stop 1
         kernel fails
         start 1 1 => start
         poll => stop
         poll => refuse",
    );
}

/// A kernel that leaves its last lockspace waits for an answer from every connected node.
pub(super) fn locks_evicted_peer_is_disconnected_without_a_start() {
    play(
        "mount
         stop 1
         start 1 1 => start
         unmount
         peer evicted => stop
         poll => disconnect",
    );
}

/// Runs a test with the coordinator of an active view of nodes 1 and 2.
fn coordinate(test: impl FnOnce(&mut LockspaceCoordinator, &NodeState<'_>)) {
    let mut world = world(2, &[1, 2]);
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    let (view, _) = world.view_of(node(1)).unwrap();
    let state = NodeState { now_ms: 0, me: node(1), view: &view, active: true, quorate: true, gate_open: true };
    let mut coordinator = LockspaceCoordinator::new();
    coordinator.follow(view.id);
    coordinator.announced(node(1), view.id, 0);
    test(&mut coordinator, &state);
}

/// The report of a node that waits to enter the lockspaces with these numbers.
fn report(state: &NodeState<'_>, version: u32, numbers: std::ops::Range<usize>) -> Vec<LockspacesPage> {
    let mut lockspaces = LocalLockspaces::new();
    numbers.for_each(|number| assert!(lockspaces.online(LockspaceName::new(&format!("store{number}")).unwrap(), 0)));
    lockspaces.report(state).map(|page| LockspacesPage { version, ..page }).collect()
}

/// The number of new orders after these pages have arrived.
fn orders_after(
    coordinator: &mut LockspaceCoordinator,
    state: &NodeState<'_>,
    from: u8,
    pages: &[LockspacesPage],
) -> usize {
    pages.iter().for_each(|page| coordinator.reported(node(from), page));
    let mut orders = Orders::new();
    coordinator.poll(state, &|_| NodeSet::EMPTY, &mut orders);
    orders.len()
}

/// A missing page may name a lockspace that its node is running. A page of another version does not replace it.
pub(super) fn locks_report_counts_with_all_its_pages() {
    coordinate(|coordinator, state| {
        let (old, new) = (report(state, 1, 0..LOCKSPACES_MAX), report(state, 2, 0..LOCKSPACES_MAX));
        for (pages, orders) in [(&old[..1], 0), (&new[1..], 0), (&old[..1], 0), (&new[..1], LOCKSPACES_MAX)] {
            assert_eq!(orders_after(coordinator, state, 2, pages), orders);
        }
    });
}

/// A heartbeat has announced a newer report, which may name another lockspace.
pub(super) fn locks_announced_report_is_awaited() {
    coordinate(|coordinator, state| {
        coordinator.announced(node(2), state.view.id, 2);
        assert_eq!(orders_after(coordinator, state, 2, &report(state, 1, 0..1)), 0);
        assert_eq!(orders_after(coordinator, state, 2, &report(state, 2, 0..1)), 1);
    });
}

/// A kernel has stopped by itself, after a failure or a loss of quorum. Only another change starts it again.
pub(super) fn locks_stopped_kernel_needs_another_change() {
    coordinate(|coordinator, state| {
        let mut running = report(state, 1, 0..1);
        running[0].lockspaces[0].as_mut().unwrap().running =
            Some((Change { view: state.view.id, number: 1 }, set(&[2])));
        assert_eq!(orders_after(coordinator, state, 2, &running), 0);
        assert_eq!(orders_after(coordinator, state, 2, &report(state, 2, 0..1)), 1);
    });
}

/// Node 2 has a lockspace that did not fit. Once it fits, node 1 must not get it alone.
pub(super) fn locks_report_without_room_is_awaited_again() {
    coordinate(|coordinator, state| {
        let extra = LOCKSPACES_MAX..LOCKSPACES_MAX + 1;
        for (from, version, numbers, orders) in [
            (1, 1, 0..LOCKSPACES_MAX, 0),
            (2, 1, extra.clone(), LOCKSPACES_MAX),
            (1, 2, 0..0, 0),
            (1, 3, extra.clone(), 0),
            (2, 1, extra, 1),
        ] {
            assert_eq!(orders_after(coordinator, state, from, &report(state, version, numbers)), orders);
        }
    });
}

/// The limits themselves, which random worlds stay far below.
pub(super) fn locks_most_lockspaces_and_disks_recover() {
    let (lockspaces, data_disks) = (LOCKSPACES_MAX as u8, DATA_DISKS_MAX as u8);
    let mut world = booting(Options { lockspaces, data_disks, target_persists: false, ..Options::calm(3, true) }, &[]);
    world.heal();
    reach(&mut world, "all share every lockspace", World::all_locked);
    let (last, key) = (DATA_DISKS_MAX - 1, world.key_of(node(2)));
    world.reset_target(last);
    reach(&mut world, "all have registered again", |world| {
        world.keys(last).len() == 3 && world.all_in(set(&[1, 2, 3]))
    });
    world.power_off(node(1));
    world.power_on(node(1), 10 * S);
    reach(&mut world, "node 1 is fenced everywhere", |world| (0..=last).all(|disk| world.keys(disk).len() == 2));
    reach(&mut world, "all share every lockspace again", World::all_locked);
    assert_eq!(world.key_of(node(2)), key, "a survivor was reset");
    holds(&world);
}

/// The mount fails instead of hanging, the log says why, and the other lockspaces go on.
pub(super) fn locks_one_lockspace_too_many_is_refused() {
    let mut world = World::new(Options { lockspaces: LOCKSPACES_MAX as u8, trace: true, ..Options::calm(2, true) });
    world.heal();
    reach(&mut world, "all share every lockspace", World::all_locked);
    let (extra, starts) = (LockspaceName::new("extra").unwrap(), world.counters.lockspace_starts);
    world.mount(node(2), extra);
    let has_failed = world.run_until(5 * S, |world| !world.has_lockspace(node(2), extra));
    holds(&world);
    assert!(has_failed, "the mount has not failed");
    let refusal = format!("{:?}", Trace::LockspaceRefused(extra));
    assert!(world.story().iter().any(|line| line.contains(&refusal)), "the refusal is not logged");
    wait(&mut world, S);
    assert!(world.all_locked() && world.counters.lockspace_starts == starts, "another lockspace was disturbed");
}

/// LVM reserves the disks of a shared volume group with type 7, and those of any other with type 1.
pub(super) fn reservation_of_lvm_is_refused_with_the_reason() {
    for kind in [1, 7] {
        let mut world = world(2, &[1, 2]);
        world.reserve_from_outside_initiator(0, kind);
        assert!(!world.run_until(30 * S, |world| world.gate_open(node(1)) || world.gate_open(node(2))));
        let refused = Waiting::TargetRefused { disk: 0, why: TargetRefusal::OtherReservation(kind) };
        assert_eq!(world.status_of(node(1)).unwrap().waiting_for, refused);
    }
}

/// A file system has grown beyond the data disks, and a frozen member is evicted. Its journal is replayed only when it
/// has rebooted, is confirmed to be off, or is fenced from that disk too.
pub(super) fn locks_unfenced_file_system_waits_for_the_end_of_an_evicted_node() {
    let (mut held, leader, others) = all_in(Options { lockspaces: 1, unfenced_mounts: true, ..Options::calm(3, true) });
    reach(&mut held, "all have mounted", World::all_locked);
    let (victim, rest) = (others[0], [leader, others[1]]);
    let mut left = held.clone();
    let runs = |world: &World| rest.iter().all(|id| world.runs_lockspaces(*id, rest.into_iter().collect()));
    held.pause(victim, true);
    reach(&mut held, "the victim is fenced", |world| world.all_in(rest.into_iter().collect()));
    let has_recovered = held.run_until(60 * S, runs);
    holds(&held);
    assert!(!has_recovered, "recovered beside a node that can write");
    let row = held.status_of(others[1]).unwrap().nodes.into_iter().find(|row| row.id == victim).unwrap();
    assert_eq!(row.ack_refused, None, "`confirm-off` is refused");

    let (mut rebooted, mut confirmed, mut covered) = (held.clone(), held.clone(), held);
    rebooted.power_off(victim);
    rebooted.power_on(victim, 0);
    reach(&mut rebooted, "all have mounted again", World::all_locked);
    confirmed.power_off(victim);
    confirmed.keep_off(victim);
    rest.iter().for_each(|id| confirmed.confirm_off(*id, victim));
    reach(&mut confirmed, "the operator's word ends the wait", runs);
    covered.cover_mounts();
    reach(&mut covered, "the new data disk ends the wait", runs);
    left.leave(victim);
    reach(&mut left, "nothing waits for a node that has left", runs);
}

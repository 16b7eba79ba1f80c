//! Orders for a lockspace that arrive late or twice, and kernels that fail. Random runs hardly ever depend on these
//! sequences, so the scenarios drive one node's `Spaces` directly.

use quorate::base::space::{Change, SpaceCommand, SpaceError, SpaceName, Stay, Stays};
use quorate::cluster::lockspaces::{KernelCommand, NodeState, Spaces};
use quorate::wire::SpaceOrder;

use super::*;

/// Plays `event => kernel command` lines on node 1 of a released view. `start N S` is the start order for change N,
/// listing this node with stay S, or omitting it if S = 0.
fn play(script: &str) {
    let mut world = world(2, &[1, 2]);
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    let (view, _) = world.view_of(node(1)).unwrap();
    let alone = View { members: set(&[1]), ..view };
    let mut state = NodeState { now_ms: 0, me: node(1), view: &view, released: true, quorate: true, gate_open: true };
    let (mut spaces, name) = (Spaces::new(), SpaceName::new("store").unwrap());
    let change = |number: &str| Change { view: view.id, number: number.parse().unwrap() };
    let mut next_result = Ok(());
    for (op, line) in (1..).zip(script.lines()) {
        let (event, expected) = line.split_once(" => ").unwrap_or((line, "nothing"));
        match event.split_whitespace().collect::<Vec<_>>()[..] {
            ["mount"] => assert!(spaces.online(name, 0)),
            ["unmount"] => assert!(spaces.offline(name, 0)),
            ["quorum", word] => state.quorate = word == "regained",
            ["kernel", "fails"] => next_result = Err(SpaceError::Ignored),
            ["peer", "evicted"] => state.view = &alone,
            ["poll"] => {}
            ["stop", number] => spaces.take_order(&state, change(number), name, &SpaceOrder::Stop),
            ["start", number, stay] => {
                let members = if stay == "0" { set(&[2]) } else { set(&[1, 2]) };
                let stays = Stays([Stay(stay.parse().unwrap()); _]);
                spaces.take_order(&state, change(number), name, &SpaceOrder::Start { members, stays });
            }
            _ => panic!("unknown event: {line}"),
        }
        let command = match spaces.next_command(&state, op) {
            None => "nothing",
            Some(KernelCommand::Space(_, SpaceCommand::Start { .. })) => "start",
            Some(KernelCommand::Space(_, SpaceCommand::Stop)) => "stop",
            Some(KernelCommand::Space(_, SpaceCommand::Leave)) => "leave",
            Some(KernelCommand::Space(_, SpaceCommand::Refuse)) => "refuse",
            Some(KernelCommand::Disconnect(..)) => "disconnect",
        };
        assert_eq!(command, expected, "line {op}: {line}");
        if spaces.done(op, next_result, 0).is_some() {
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

/// After a loss of quorum only a new change starts the lockspace again.
pub(super) fn locks_repeated_start_is_ignored() {
    play(
        "mount
         stop 1
         start 1 1 => start
         quorum lost => stop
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

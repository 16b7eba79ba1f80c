//! Decides which nodes are members of each lockspace of the kernel's DLM. This takes the place of dlm_controld.
//!
//! The kernel relies on its control daemon for three rules and checks none of them (fs/dlm/member.c, recoverd.c): all
//! members of a lockspace are stopped before any of them is started, all are given the same members, and a node that is
//! removed without having left can no longer write to any disk.
//!
//! [`LockspaceCoordinator`] runs on the coordinator and decides. [`LocalLockspaces`] runs on every node: it carries out
//! the coordinator's orders and reports. Both are separate state machines, so that tests can try every ordering of
//! events. `glue` connects them with the node.
//!
//! A *change* gives one lockspace new members, in two steps:
//!
//! 1. *Stop* goes to all nodes that have the lockspace. A node that has stopped for a change begins no older one.
//! 2. *Start* goes to the same nodes once every member of the view has reported its lockspaces, all nodes with this
//!    lockspace have stopped for this change, the view is active, and the new members have all links to each other.
//!
//! A superseded coordinator may still send orders. They name its view, and a node ignores them once it follows a later
//! one. The new coordinator begins no change before all members have announced that they follow its view. Nodes that
//! still follow the older view are fenced before the new one is active.
//!
//! Each join of a lockspace has a number, the *join generation*, since a node may leave and come back
//! while a message about its earlier join is in flight.

mod coordinator;
pub(super) mod glue;
mod local;

pub use coordinator::{LockspaceCoordinator, Orders, UnlinkedEnds, WaitingFor};
pub use local::{Activity, KernelCommand, LocalLockspaces, LockspaceStatus};

use crate::base::limits::LOCKSPACES_MAX;
use crate::base::{NodeId, View};

/// Places for lockspaces. It grows on demand, because every step of the core walks through it.
type Table<T> = heapless::Vec<Option<T>, LOCKSPACES_MAX>;

/// The index of the first free place; `None` if the table is full.
fn free_place<T>(table: &mut Table<T>) -> Option<usize> {
    table.iter().position(Option::is_none).or_else(|| table.push(None).ok().map(|()| table.len() - 1))
}

/// The part of the node's state on which the lockspaces depend.
#[derive(Debug, Clone, Copy)]
pub struct NodeState<'a> {
    /// Time of the step.
    pub now_ms: u64,
    /// This node.
    pub me: NodeId,
    /// The committed view, with this incarnation as a member.
    pub view: &'a View,
    /// The view is active.
    pub active: bool,
    /// The view has quorum now, and no other view that may be committed excludes this node.
    pub quorate: bool,
    /// This node's gate is open.
    pub gate_open: bool,
}

//! LOCKS: the guarantees that the kernel's DLM expects from its control daemon. A lockspace is started only when
//! - no other kernel grants locks with another member list,
//! - the list contains every node that has joined,
//! - a node that is gone without having left can no longer write, and has no connection whose end would look like a
//!   regular leave.

use std::collections::{BTreeMap, BTreeSet};

use quorate::base::view::Incarnations;
use quorate::base::{JoinGeneration, LockspaceName, NodeSet, Roster};

use super::{Checker, IncarnationId};
use crate::queue::Micros;
use crate::world::Lockspace;

/// A lockspace that a kernel was told to start.
#[derive(Debug, Clone)]
pub struct Started {
    /// The lockspace.
    pub name: LockspaceName,
    /// The incarnation whose kernel it is.
    pub who: IncarnationId,
    /// The number of this stay (from join to leave) in the simulator's own records.
    pub instance: u64,
    /// The new member list.
    pub roster: Roster,
    /// The member list of the previous start.
    pub before: Option<Roster>,
}

/// The checker's lockspace records.
#[derive(Debug, Clone, Default)]
pub struct Locks {
    /// JoinGenerations that ended with a regular leave.
    left: BTreeSet<(LockspaceName, u64)>,
    /// The one stay that each stay number of the core stands for.
    generations: BTreeMap<(LockspaceName, IncarnationId, JoinGeneration), u64>,
}

impl Checker {
    /// A stay ended because its kernel left the lockspace.
    pub fn left(&mut self, name: LockspaceName, instance: u64) {
        self.locks.left.insert((name, instance));
    }

    /// A kernel starts the lockspace of a file system that has grown beyond the data disks. No fence stops a machine
    /// there, so one that has it mounted must not be dropped.
    pub fn unfenced_lockspace_started(
        &mut self,
        now: Micros,
        started: &Started,
        others: &[(IncarnationId, Lockspace, bool)],
    ) {
        let Started { name, who, roster, before: Some(before), .. } = started else { return };
        let is_listed = |roster: &Roster, (node, incarnation): IncarnationId| {
            roster.members.contains(node) && roster.incarnations.of(node) == incarnation
        };
        for (other, ..) in others.iter().filter(|(_, lockspace, _)| lockspace.entered && !lockspace.leaving) {
            if is_listed(before, *other) && !is_listed(roster, *other) {
                let text = format!("{} starts {name}, while {} can write to its disk without fencing", who.0, other.0);
                return self.fail("LOCKS", now, text);
            }
        }
    }

    /// A kernel starts a lockspace. `others` has the same lockspace on every other running machine, and whether that
    /// machine can still write.
    pub fn lockspace_started(
        &mut self,
        now: Micros,
        started: &Started,
        cluster: NodeSet,
        incarnations: &Incarnations,
        others: &[(IncarnationId, Lockspace, bool)],
    ) {
        let Started { name, who, instance, roster, before } = started;
        if !roster.members.contains(who.0) || roster.incarnations.of(who.0) != who.1 {
            let text = format!("{} (incarnation {}) starts {name} without itself", who.0, who.1);
            return self.fail("LOCKS", now, text);
        }
        let generation = (*name, *who, roster.generations.of(who.0));
        // A clock that was set back may give an incarnation number twice (docs/internals/PROTOCOL.md, section 2).
        if self.locks.generations.insert(generation, *instance).is_some_and(|before| before != *instance)
            && !self.clocks_set_back.contains(who.0)
        {
            let text = format!("two generations of {} in {name} have the same number", who.0);
            return self.fail("LOCKS", now, text);
        }
        for (other, lockspace, writes) in others.iter().filter(|(_, _, writes)| *writes) {
            if lockspace.running && lockspace.roster != Some(*roster) {
                let text = format!(
                    "{} (incarnation {}) starts {name} with [{}] while {} (incarnation {}) grants locks with [{}] and \
                     can write ({writes})",
                    who.0,
                    who.1,
                    roster.members,
                    other.0,
                    other.1,
                    lockspace.roster.map_or(NodeSet::EMPTY, |roster| roster.members)
                );
                return self.fail("LOCKS", now, text);
            }
            let listed = roster.members.contains(other.0) && roster.incarnations.of(other.0) == other.1;
            if lockspace.entered && !listed && !lockspace.leaving {
                let text =
                    format!("{} starts {name} without {} (incarnation {}), which has joined", who.0, other.0, other.1);
                return self.fail("LOCKS", now, text);
            }
        }
        let Some(before) = before else { return };
        for node in before.members.iter() {
            let (was, generation) = ((node, before.incarnations.of(node)), before.generations.of(node));
            let instance = self.locks.generations.get(&(*name, was, generation)).copied();
            let left = instance.is_some_and(|instance| self.locks.left.contains(&(*name, instance)));
            // The file system is already unmounted when the kernel waits to leave.
            let leaves =
                others.iter().any(|(other, lockspace, _)| *other == was && lockspace.leaving && !lockspace.running);
            // A lockspace that never started has no journal and no locks.
            if roster.has(node, was.1, generation) || left || leaves || instance.is_none() {
                continue;
            }
            if cluster.contains(node) && incarnations.of(node) == was.1 {
                let text = format!(
                    "{} starts {name} without {node} (incarnation {}), which neither left nor failed",
                    who.0, was.1
                );
                return self.fail("LOCKS", now, text);
            }
            if others.iter().any(|(other, _, writes)| *other == was && *writes) {
                let text =
                    format!("{} starts {name}: the journal of {node} is replayed while {node} can still write", who.0);
                return self.fail("LOCKS", now, text);
            }
        }
    }
}

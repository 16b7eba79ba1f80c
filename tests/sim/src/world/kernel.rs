//! The lockspaces in the kernels: file systems that are mounted and unmounted while the gate is open, and a kernel that
//! executes its agent's commands after some time, or fails to.
//!
//! This module has its own random stream.

use std::collections::BTreeSet;

use quorate::base::{Incarnations, LockspaceCommand, LockspaceError, LockspaceName, NodeId, NodeSet};
use quorate::cluster::event::Op;

use super::machine::{Input, Lockspace, Machine, Power};
use super::{Due, World, node_id};
use crate::check::{IncarnationId, Started};
use crate::fault::Accident;
use crate::queue::{MS, Micros, S};

/// The interval at which an agent rescans its kernel's lockspaces, in case a uevent was lost.
const RESCAN: Micros = 2 * S;
/// The longest time that a kernel command takes.
const SLOW: Micros = 3 * S;

impl World {
    pub(super) fn lockspace_names(&self) -> impl Iterator<Item = LockspaceName> + use<> {
        (0..self.options.lockspaces).map(|index| LockspaceName::new(&format!("store{index}")).expect("a name"))
    }

    /// Mounts or unmounts a file system from time to time.
    pub(super) fn mounts_turn(&mut self, node: usize, boot: u32) {
        if self.machines[node].boot != boot || self.machines[node].power == Power::Off {
            return;
        }
        let next = self.now + self.locks_rng.between(100 * MS, 4 * S);
        self.queue.push(next, Due::Mounts { node, boot });
        if self.machines[node].power != Power::On || !self.machines[node].gate_open {
            return;
        }
        // An unmount decides whether a stall or a broken link costs a node, which the judges have to know beforehand.
        let may_unmount = self.faults_on && !matches!(self.options.accident, Some(Accident::Command | Accident::Link));
        // The time serves as the dice, so that the draws of each seed stay the same.
        let may_fail = self.faults_on && self.options.accident.is_none() && self.options.networks > 1;
        self.set_off_lock_network(super::node_id(node), may_fail && next.is_multiple_of(61));
        for name in self.lockspace_names() {
            let (dice, received) = (self.locks_rng.below(10), self.locks_rng.below(20) > 0);
            let instance = self.ticket();
            let lockspaces = &mut self.machines[node].kernel.lockspaces;
            let input = match lockspaces.get_mut(&name) {
                // After all faults are healed, file systems are only mounted.
                None if dice < 6 || !self.faults_on => {
                    let lockspace =
                        Lockspace { instance, entered: false, running: false, leaving: false, roster: None };
                    lockspaces.insert(name, lockspace);
                    Input::LockspaceOnline(name)
                }
                Some(lockspace) if lockspace.entered && !lockspace.leaving && dice == 0 && may_unmount => {
                    lockspace.leaving = true;
                    Input::LockspaceOffline(name)
                }
                None | Some(_) => continue,
            };
            self.log(|| format!("n{}: {input:?}", node + 1));
            if received {
                self.give(node, boot, input);
            }
        }
    }

    /// The agent finds that it hears the others only on the second network, or on both again.
    pub(crate) fn set_off_lock_network(&mut self, node: NodeId, is_off: bool) {
        let machine = &mut self.machines[node.index()];
        let boot = machine.boot;
        if std::mem::replace(&mut machine.kernel.is_off_network, is_off) != is_off {
            self.give(node.index(), boot, Input::OffLockNetwork(is_off));
        }
    }

    /// Mounts a file system besides those that the options name.
    pub(crate) fn mount(&mut self, node: NodeId, name: LockspaceName) {
        let instance = self.ticket();
        let lockspace = Lockspace { instance, entered: false, running: false, leaving: false, roster: None };
        self.machines[node.index()].kernel.lockspaces.insert(name, lockspace);
        self.give(node.index(), self.machines[node.index()].boot, Input::LockspaceOnline(name));
    }

    /// Whether the kernel of this node is in the lockspace, or waits to enter it.
    pub(crate) fn has_lockspace(&self, node: NodeId, name: LockspaceName) -> bool {
        self.machines[node.index()].kernel.lockspaces.contains_key(&name)
    }

    /// Whether the kernel of this node grants the locks of all its lockspaces, with these members.
    pub(crate) fn runs_lockspaces(&self, node: NodeId, members: NodeSet) -> bool {
        self.lockspace_names().all(|name| self.runs_lockspace(node, name, members))
    }

    pub(crate) fn runs_lockspace(&self, node: NodeId, name: LockspaceName, members: NodeSet) -> bool {
        let runs = |it: &Lockspace| it.running && it.roster.is_some_and(|roster| roster.members == members);
        self.machines[node.index()].kernel.lockspaces.get(&name).is_some_and(runs)
    }

    /// Unmounts all file systems before the node leaves. Those that are still being mounted follow later.
    pub(super) fn unmount_all(&mut self, node: usize) {
        let boot = self.machines[node].boot;
        let lockspaces = self.machines[node].kernel.lockspaces.iter_mut();
        let ready = lockspaces.filter(|(_, lockspace)| lockspace.entered && !lockspace.leaving);
        let names: Vec<LockspaceName> = ready
            .map(|(name, lockspace)| {
                lockspace.leaving = true;
                *name
            })
            .collect();
        for name in names {
            self.give(node, boot, Input::LockspaceOffline(name));
        }
    }

    /// A mounted file system withdraws.
    pub(super) fn withdraw(&mut self, node: usize) {
        let machine = &self.machines[node];
        if let Some((name, _)) =
            machine.kernel.lockspaces.iter().find(|(_, lockspace)| lockspace.entered && !lockspace.leaving)
        {
            self.give(node, machine.boot, Input::LockspaceWithdrawn(*name));
        }
    }

    /// Kills all mounts whose lockspace has never been started. An agent reports nothing while it sends a command.
    pub(super) fn kill_mounts(&mut self) {
        for node in 0..self.machines.len() {
            if self.waits_for_kernel(node) || !self.machines[node].todo.is_empty() {
                continue;
            }
            let Machine { kernel, boot, power: Power::On, .. } = &mut self.machines[node] else { continue };
            let (boot, killed) = (*boot, kernel.lockspaces.extract_if(.., |_, lockspace| lockspace.roster.is_none()));
            for (name, lockspace) in killed.collect::<Vec<_>>() {
                self.log(|| format!("n{}: the mount of {name} is killed", node + 1));
                self.checker.left(name, lockspace.instance);
                self.give(node, boot, Input::LockspaceGone(name));
            }
        }
    }

    /// Reports again which lockspaces the kernel waits for, in case a uevent was lost.
    pub(super) fn rescan(&mut self, node: usize, boot: u32) {
        if self.machines[node].boot != boot || self.machines[node].power == Power::Off {
            return;
        }
        self.queue.push(self.now + RESCAN, Due::Rescan { node, boot });
        let lockspaces = self.machines[node].kernel.lockspaces.iter();
        let waiting: Vec<Input> = lockspaces
            .filter_map(|(name, lockspace)| match (lockspace.entered, lockspace.leaving) {
                (false, _) => Some(Input::LockspaceOnline(*name)),
                (true, true) => Some(Input::LockspaceOffline(*name)),
                (true, false) => None,
            })
            .collect();
        for input in waiting {
            self.give(node, boot, input);
        }
    }

    pub(super) fn start_mounts(&mut self, node: usize) {
        if self.options.lockspaces == 0 {
            return;
        }
        let boot = self.machines[node].boot;
        let first = self.now + self.locks_rng.between(0, S);
        self.queue.push(first, Due::Mounts { node, boot });
        self.queue.push(self.now + RESCAN, Due::Rescan { node, boot });
    }

    /// The agent sends a command to the kernel.
    pub(super) fn lockspace_command(&mut self, node: usize, op: Op, name: LockspaceName, command: LockspaceCommand) {
        let boot = self.machines[node].boot;
        let long = self.locks_rng.below(200) == 0;
        let takes = if long { self.locks_rng.between(MS, SLOW) } else { self.locks_rng.between(20, 30 * MS) };
        self.queue.push(self.now + takes, Due::LockspaceLand(Box::new((node, boot, op, name, command))));
    }

    /// The agent tells the kernel which connections remain. The kernel waits for all other peers when it leaves its
    /// last lockspace.
    pub(super) fn disconnect(&mut self, node: usize, op: Op, cluster: NodeSet, incarnations: &Incarnations) {
        let (now, boot) = (self.now, self.machines[node].boot);
        let kernel = &mut self.machines[node].kernel;
        kernel.connected.retain(|peer| cluster.contains(peer.0) && incarnations.of(peer.0) == peer.1);
        let fails = self.faults_on && self.locks_rng.below(60) == 0;
        let result = if fails { Err(LockspaceError::Errno(-5)) } else { Ok(()) };
        self.queue.push(now + MS, Due::LockspaceAnswer { node, boot, op, result });
    }

    pub(super) fn lockspace_land(
        &mut self,
        node: usize,
        boot: u32,
        op: Op,
        name: LockspaceName,
        command: LockspaceCommand,
    ) {
        if self.machines[node].boot != boot || self.machines[node].power == Power::Off {
            return;
        }
        if self.machines[node].power != Power::On {
            // The kernel is paused as well.
            let due = Due::LockspaceLand(Box::new((node, boot, op, name, command)));
            return self.queue.push(self.now + 100 * MS, due);
        }
        let fails = self.faults_on && self.locks_rng.below(60) == 0;
        // A failed start may have been executed; other failed commands were not.
        let done = !fails || (matches!(command, LockspaceCommand::Start { .. }) && self.locks_rng.coin());
        let result = match done {
            true => self.kernel_obeys(node, name, &command, fails),
            false => Ok(()),
        };
        let result = if fails { Err(LockspaceError::Errno(-5)) } else { result };
        self.log(|| format!("n{}: kernel {name}: {} {result:?}", node + 1, brief(&command)));
        if self.options.unfenced_mounts && matches!(command, LockspaceCommand::Start { .. }) {
            self.give(node, boot, Input::LockspaceUnfenced(name, true));
        }
        self.give(node, boot, Input::LockspaceDone(op, result));
    }

    /// The disk onto which the file systems have grown is fenced from now on.
    pub(crate) fn cover_mounts(&mut self) {
        self.options.unfenced_mounts = false;
        for name in self.lockspace_names() {
            for node in 0..self.machines.len() {
                self.give(node, self.machines[node].boot, Input::LockspaceUnfenced(name, false));
            }
        }
    }

    fn kernel_obeys(
        &mut self,
        node: usize,
        name: LockspaceName,
        command: &LockspaceCommand,
        half: bool,
    ) -> Result<(), LockspaceError> {
        let who = self.machines[node].incarnation_id();
        let Some(lockspace) = self.machines[node].kernel.lockspaces.get_mut(&name) else {
            return Err(LockspaceError::Gone);
        };
        match command {
            LockspaceCommand::Stop => lockspace.running = false,
            LockspaceCommand::Refuse => {
                if lockspace.entered {
                    self.checker.fail(
                        "LOCKS",
                        self.now,
                        format!("n{}: {name} is refused after it has joined", node + 1),
                    );
                }
                // Its mount fails, so it has written nothing to the disk.
                let instance = lockspace.instance;
                self.machines[node].kernel.lockspaces.remove(&name);
                self.checker.left(name, instance);
            }
            LockspaceCommand::Leave => {
                if lockspace.running || !lockspace.leaving {
                    self.checker.fail(
                        "LOCKS",
                        self.now,
                        format!("n{}: leaves {name} without a request, or while it is running", node + 1),
                    );
                }
                let instance = lockspace.instance;
                self.machines[node].kernel.lockspaces.remove(&name);
                self.checker.left(name, instance);
            }
            LockspaceCommand::Start { roster, cluster, incarnations, entering } => {
                let before = lockspace.roster;
                let started = Started { name, who, instance: lockspace.instance, roster: *roster, before };
                if *entering == lockspace.entered {
                    self.checker.fail("LOCKS", self.now, format!("n{}: {name}: entering is {entering}", node + 1));
                }
                if lockspace.running {
                    let text =
                        format!("n{}: {name} is started while it is running, which the kernel ignores", node + 1);
                    self.checker.fail("LOCKS", self.now, text);
                }
                lockspace.roster = Some(*roster);
                lockspace.running = true;
                let peers =
                    cluster.iter().map(|node| (node, incarnations.of(node))).filter(|peer| *peer != who).collect();
                // The mount returns only when the agent reports completion, which is the last part of a start.
                lockspace.entered |= !half;
                self.machines[node].kernel.connected = peers;
                self.counters.lockspace_starts += 1;
                if !self.has_all_links(roster.members) {
                    self.counters.unlinked_starts += 1;
                }
                // A node without access to the disks can do no harm, whatever its kernel was told.
                if !self.machines[node].rewound && self.can_write(node) {
                    let others = self.other_kernels(node, name);
                    self.checker.lockspace_started(self.now, &started, *cluster, incarnations, &others);
                    if self.options.unfenced_mounts {
                        self.checker.unfenced_lockspace_started(self.now, &started, &others);
                    }
                }
            }
        }
        Ok(())
    }

    /// This lockspace on every other running machine, and whether that machine can still write to a data disk.
    fn other_kernels(&self, node: usize, name: LockspaceName) -> Vec<(IncarnationId, Lockspace, bool)> {
        let others = self.machines.iter().filter(|machine| machine.index != node && machine.power != Power::Off);
        let with_lockspace = others.filter(|machine| !machine.rewound).filter_map(|machine| {
            let lockspace = machine.kernel.lockspaces.get(&name)?.clone();
            Some((machine.incarnation_id(), lockspace, self.can_write(machine.index)))
        });
        with_lockspace.collect()
    }

    /// Whether all nodes run every lockspace together, without waiting for a node that is gone.
    pub(crate) fn all_locked(&self) -> bool {
        let incarnations: BTreeSet<IncarnationId> = self.machines.iter().map(Machine::incarnation_id).collect();
        if self.machines.iter().any(|machine| !machine.kernel.connected.is_subset(&incarnations)) {
            return false;
        }
        let all = (0..self.machines.len()).map(node_id).collect();
        self.lockspace_names().all(|name| {
            let mut first = None;
            self.machines.iter().all(|machine| {
                let Some(lockspace) = machine.kernel.lockspaces.get(&name) else { return false };
                let Some(roster) = lockspace.roster.filter(|_| lockspace.running && lockspace.entered) else {
                    return false;
                };
                roster.members == all && *first.get_or_insert(roster) == roster
            })
        })
    }

    /// Describes all lockspaces, for the report.
    pub(super) fn describe_kernels(&self) -> String {
        let mut text = String::new();
        for machine in &self.machines {
            for (name, lockspace) in &machine.kernel.lockspaces {
                let members = lockspace.roster.map(|roster| roster.members.to_string());
                text.push_str(&format!(
                    "\n    n{} {name}: entered {}, running {}, leaving {}, with [{}]; agent: {:?}",
                    machine.index + 1,
                    lockspace.entered,
                    lockspace.running,
                    lockspace.leaving,
                    members.unwrap_or_default(),
                    machine.node.as_ref().map(|node| node.lockspaces_status())
                ));
            }
        }
        text
    }
}

/// A short description of a command.
pub(super) fn brief(command: &LockspaceCommand) -> String {
    match command {
        LockspaceCommand::Start { roster, entering, .. } => format!("start [{}] entering {entering}", roster.members),
        other => format!("{other:?}"),
    }
}

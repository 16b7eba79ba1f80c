//! Data disks that come and go, and agents that join again in the same boot.
//!
//! This module plays the operators, and the part of each machine that uses disks: it writes to every disk that it has
//! once assembled, until its agent withdraws that disk.

use quorate::base::{DiskSet, Incarnation, NodeId, NodeSet};
use quorate::cluster::Settings;
use quorate::cluster::event::{DiskList, DiskRole};
use quorate::cluster::leaving::{Leaving, Manner};
use quorate::cluster::status::Hindrance;

use super::machine::{Input, Kernel, Power, Volumes};
use super::{Device, Due, Mend, World, node_id};
use crate::queue::{MS, Micros, S};

/// The list with these disks.
fn list_of(disks: DiskSet) -> DiskList {
    DiskList(std::array::from_fn(|index| disks.contains(index).into()))
}

impl World {
    // ---- machines ---------------------------------------------------------------------------------------------------

    /// The disks that have this role in the core of a node.
    pub fn disks_in_role(&self, node: NodeId, role: DiskRole) -> DiskSet {
        let disks = self.machines[node.index()].node.iter().flat_map(|core| core.data_disks());
        disks.filter(|disk| disk.2 == role).map(|disk| disk.0).collect()
    }

    /// The disks on which the latest view fences.
    pub(super) fn fenced_disks(&self) -> DiskSet {
        if self.options.spare_disks == 0 { (0..self.disks.len()).collect() } else { self.checker.fenced_disks() }
    }

    /// May the kernel of this machine write to this disk? Another node may have extended a shared volume onto any disk
    /// that the latest view counts, whether this machine knows of that view or not.
    pub(super) fn uses_disk(&self, node: usize, disk: usize) -> bool {
        let machine = &self.machines[node];
        let is_withdrawn = || machine.node.as_ref().is_some_and(|core| core.withdrawn().contains(disk));
        self.has_assembled(node, disk) || (self.fenced_disks().contains(disk) && !is_withdrawn())
    }

    /// Does this machine use the disk of its own accord?
    pub(super) fn has_assembled(&self, node: usize, disk: usize) -> bool {
        let Volumes { assembled, detached, .. } = self.machines[node].volumes;
        self.options.spare_disks == 0 || assembled.without(detached).contains(disk)
    }

    /// The gate opens, and the system assembles all that it finds, except where the agent refuses that.
    pub(super) fn assemble_at_boot(&mut self, node: usize) {
        let [active, dropped] = [DiskRole::Active, DiskRole::Dropped].map(|it| self.disks_in_role(node_id(node), it));
        let machine = &mut self.machines[node];
        let Some(core) = &machine.node else { return };
        let configured = core.settings().data_disks.indices();
        machine.volumes.assembled = active.union(dropped).intersection(configured).without(core.withdrawn());
    }

    /// The agent's work after a step of the core.
    pub(super) fn follow_disks(&mut self, node: usize) {
        if self.options.spare_disks == 0 {
            return;
        }
        let active = self.disks_in_role(node_id(node), DiskRole::Active);
        let machine = &mut self.machines[node];
        let (Some(core), volumes, boot) = (&machine.node, &mut machine.volumes, machine.boot) else { return };
        let (wanted, known): (_, DiskSet) = (core.withdrawals().disks, core.data_disks().map(|disk| disk.0).collect());
        if machine.gate_open {
            volumes.assembled = volumes.assembled.union(active.without(wanted));
        }
        let is_due = wanted != core.withdrawn() && !std::mem::replace(&mut volumes.is_withdrawing, true);
        // Only the first disk has several paths. Its thread is as new as the disk.
        if known.without(std::mem::replace(&mut volumes.known, known)).contains(0) && core.followed().is_some() {
            self.start_paths(node);
        }
        if is_due {
            let at = self.now + self.growth_rng.magnitude(MS, S);
            self.queue.push(at, Due::Withdraw { node, boot });
        }
    }

    /// The agent tries to withdraw the disks that its core names.
    pub(super) fn withdraw_disks(&mut self, node: usize, boot: u32) {
        let machine = &mut self.machines[node];
        let Some(core) = machine.node.as_ref().filter(|_| machine.boot == boot) else { return };
        machine.volumes.is_withdrawing = false;
        if machine.power != Power::On {
            return;
        }
        let (wanted, kept) = (core.withdrawals(), machine.volumes.kept);
        let unmounted = wanted.disks.without(kept);
        machine.volumes.assembled = machine.volumes.assembled.without(unmounted);
        wanted.cut_off.without(kept).iter().for_each(|disk| self.fail_queued_writes(node, disk));
        let is_idle = |disk: &usize| wanted.cut_off.contains(*disk) || !self.has_writes_to(node, *disk);
        let withdrawn = unmounted.iter().filter(is_idle).collect();
        self.log(|| format!("n{}: has withdrawn the disks {withdrawn:?}", node + 1));
        self.give(node, boot, Input::Withdrawn(withdrawn));
    }

    /// Ends an agent that has announced its leave. If its operator wants and its core allows it, another one starts in
    /// the same boot. The sessions stay, and so do the commands that are on their way.
    pub(super) fn restart_or_kill(&mut self, node: usize, why: &str) {
        let is_in_use = |path| self.options.paths == 1 || self.path_in_use(node_id(node), path);
        let has_all_paths = (0..self.options.paths.into()).all(is_in_use);
        let machine = &mut self.machines[node];
        let is_clean = machine.asked_to_leave && machine.node.as_ref().is_some_and(|it| it.needs_reboot().is_none());
        if !machine.restarts || !is_clean || !has_all_paths || machine.rewound || machine.power != Power::On {
            return self.kill(node, why);
        }
        (machine.marked, machine.asked_to_leave, machine.restarts) = (false, false, false);
        (machine.kernel, machine.volumes, machine.word) = (Kernel::default(), Volumes::default(), None);
        machine.leaving = Leaving::No;
        machine.host.forget_agent();
        self.checker.incarnation_ended(machine.incarnation_id());
        machine.incarnation = Incarnation::NONE;
        self.counters.rejoined += 1;
        self.end_agent(node);
    }

    // ---- operators --------------------------------------------------------------------------------------------------

    /// The disks that may be added, removed or given up. The others have services or the qdisk on them. Without a qdisk
    /// they are what a machine with an old image has in common with the others (docs/reference/limits.md).
    fn movable_disks(&self) -> Vec<usize> {
        let is_free = self.options.qdisk && !self.has_services();
        let first = if is_free { self.options.shares_lun.into() } else { self.options.data_disks.into() };
        (first..self.disks.len()).collect()
    }

    /// Adds or removes disks, in most configurations.
    pub(super) fn change_disks(&mut self, settings: &mut Settings) {
        if self.options.spare_disks == 0 {
            return;
        }
        let (mut disks, movable) = (settings.data_disks.indices(), self.movable_disks());
        for _ in 0..self.growth_rng.pick(&[0, 1, 1, 1, 2]) {
            let disk = self.growth_rng.pick(&movable);
            disks.set(disk, !disks.contains(disk));
        }
        if !disks.is_empty() {
            settings.data_disks = list_of(disks);
        }
    }

    /// Nothing fences a removed machine on a removed disk, so operators detach it (docs/reference/limits.md). They
    /// leave it the disks that are still configured, so that the fence is tested there.
    pub(super) fn detach_removed_disks(&mut self, nodes: NodeSet, disks: DiskSet) {
        for machine in self.machines.iter_mut().filter(|machine| !nodes.contains(node_id(machine.index))) {
            let volumes = &mut machine.volumes;
            volumes.detached = volumes.detached.union(volumes.assembled.without(disks));
        }
    }

    /// A disk dies for all nodes, or for all but this one, which is paused. Operators give it up.
    pub(super) fn kill_disk(&mut self, spared: usize, until: Micros) {
        let disk = self.growth_rng.pick(&self.movable_disks());
        // An operator has to know that no fenced machine uses it. A service would answer clients on its lease.
        let spared = (self.growth_rng.coin() && !self.has_services()).then_some(spared);
        for node in (0..self.machines.len()).filter(|node| Some(*node) != spared) {
            self.disks[disk].paths[node].unplugged = true;
            self.queue.push(until, Due::Mend(Mend::Unplugged(Device::Data(disk), node)));
        }
        spared.into_iter().for_each(|node| self.pause_for(node, Some(until - self.now), true));
        self.insist_on_giving_up(disk, until);
    }

    pub(super) fn insist_on_giving_up(&mut self, disk: usize, until: Micros) {
        if self.now < until {
            let node = self.growth_rng.below(self.machines.len() as u64) as usize;
            self.give_up(node_id(node), disk);
            self.queue.push(self.now + self.growth_rng.magnitude(100 * MS, 3 * S), Due::GiveUp { disk, until });
        }
    }

    /// The list with all disks, which operators want in the end.
    pub(super) fn final_disks(&self) -> DiskList {
        if self.options.spare_disks == 0 {
            self.settings.data_disks.clone()
        } else {
            DiskList::first(self.disks.len() as u8)
        }
    }

    /// After the faults, operators do what `status` advises. Returns the disks that the next configuration should have.
    pub(super) fn tend_disks(&mut self) -> Option<DiskList> {
        let all: NodeSet = (0..self.machines.len()).map(node_id).collect();
        if self.options.spare_disks == 0 || !self.all_configured() || !self.all_in(all) {
            return None;
        }
        let mut wanted: DiskSet = (0..self.disks.len()).collect();
        for node in 0..self.machines.len() {
            for disk in self.status(node).into_iter().flat_map(|status| status.disks) {
                match (disk.role, disk.hindrance) {
                    (DiskRole::Dropped, _) | (_, Some(Hindrance::KeyLost)) => wanted.set(disk.index.into(), false),
                    (_, Some(Hindrance::OwnKey)) => self.foreign_clear(disk.index.into()),
                    (_, Some(Hindrance::RegisterUnknown)) => self.kill(node, "rebooted: a REGISTER has no result"),
                    (_, Some(Hindrance::ForeignKey(_)) | None) => {}
                }
            }
        }
        Some(list_of(wanted))
    }

    /// Are all disks active on all nodes?
    pub(super) fn all_disks_active(&self) -> bool {
        let has_all = |node| self.disks_in_role(node_id(node), DiskRole::Active) == self.final_disks().indices();
        self.options.spare_disks == 0 || (0..self.machines.len()).all(has_all)
    }

    // ---- controls of directed tests ---------------------------------------------------------------------------------

    /// An operator applies a configuration with these disks on this node.
    pub fn apply_disks(&mut self, node: NodeId, disks: &[usize]) {
        let number = self.make_configuration(|next| next.data_disks = list_of(disks.iter().copied().collect()));
        self.give_configuration(node, number);
    }

    /// An operator of this node gives up a disk.
    pub fn give_up(&mut self, node: NodeId, disk: usize) {
        self.give(node.index(), self.machines[node.index()].boot, Input::GiveUp(disk as u8));
    }

    /// These disks cannot be withdrawn from this machine.
    pub fn keep_mounted(&mut self, node: NodeId, disks: &[usize]) {
        self.machines[node.index()].volumes.kept = disks.iter().copied().collect();
    }

    /// The agent of this node reports these disks as withdrawn, and can withdraw no other.
    pub fn report_withdrawn(&mut self, node: NodeId, disks: DiskSet) {
        self.machines[node.index()].volumes.kept = DiskSet::ALL.without(disks);
        self.give(node.index(), self.machines[node.index()].boot, Input::Withdrawn(disks));
    }

    /// The node leaves, and its agent starts again.
    pub fn leave_to_restart(&mut self, node: NodeId) {
        assert!(self.type_leave(node, Manner::Shutdown, true), "{node} cannot leave");
    }
}

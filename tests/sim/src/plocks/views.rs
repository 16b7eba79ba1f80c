//! Hosts under synthetic views. They keep the one promise of the core that locks need: when a view becomes active, all
//! former members are fenced.

use quorate::base::{
    ConfigStamp, Directives, DiskChanges, DiskSet, Incarnation, Incarnations, NodeId, NodeSet, View, ViewId,
};
use quorate::cluster::plocks::Membership;
use quorate::config::Locks;

use super::hosts::Hosts;
use super::ledger::Boot;
use crate::rng::Rng;

/// The hosts, and the latest view. A host learns of it when it is told.
pub struct Cluster {
    /// The hosts.
    pub hosts: Hosts,
    /// The latest view.
    pub view: View,
    /// It is active and quorate.
    pub active: bool,
    /// The former members that are not fenced yet.
    victims: Vec<Boot>,
}

impl Cluster {
    /// These hosts, each with its limits and the age of its kernel, in an active view that the first one coordinates.
    pub fn new(rng: Rng, machines: &[(Locks, bool)]) -> Cluster {
        let view = View {
            id: ViewId::ZERO,
            members: NodeSet::EMPTY,
            victims: NodeSet::EMPTY,
            reregister: NodeSet::EMPTY,
            cleared_disks: DiskSet::EMPTY,
            disks: DiskChanges::NONE,
            forgotten: NodeSet::EMPTY,
            incarnations: Incarnations::NONE,
            holds_qdisk: false,
            qdisk_uuid: 0,
            config: ConfigStamp::NONE,
            config_before: ConfigStamp::NONE,
            directives: Directives::NONE,
        };
        let mut cluster = Cluster { hosts: Hosts::new(machines.len(), rng), view, active: false, victims: Vec::new() };
        for (index, (limits, is_old)) in machines.iter().enumerate() {
            cluster.join(NodeId::from_index(index).expect("a node"), *limits, *is_old);
        }
        cluster.new_term(NodeId::from_index(0).expect("a node"));
        cluster.activate();
        cluster.tell_members();
        cluster
    }

    fn next_view(&mut self) {
        self.view.id.sequence += 1;
        self.active = false;
        self.hosts.ledger.log(|| format!("view {} of [{}]", self.view.id, self.view.members));
    }

    /// Boots a machine and admits it, in place of its last incarnation.
    pub fn join(&mut self, node: NodeId, limits: Locks, is_old: bool) {
        self.hosts.boot(node.index(), limits, is_old);
        let boot = self.hosts.all[node.index()].as_ref().map_or(0, |host| host.kernel.boot);
        self.view.members.insert(node);
        self.view.incarnations.raise(node, Incarnation(boot as u32));
        self.next_view();
    }

    /// Removes a member. It goes on running, and can write until the next activation.
    pub fn evict(&mut self, node: NodeId) {
        self.victims.push(self.view.incarnations.of(node).0 as Boot);
        self.view.members.remove(node);
        self.next_view();
    }

    /// A member begins a term.
    pub fn new_term(&mut self, node: NodeId) {
        let term = &mut self.view.id.term;
        (term.counter, term.node, term.incarnation) = (term.counter + 1, Some(node), self.view.incarnations.of(node));
        self.hosts.ledger.count("terms");
        self.next_view();
    }

    /// Fences the former members.
    pub fn activate(&mut self) {
        self.hosts.ledger.log(|| "active".into());
        self.hosts.ledger.fenced.extend(self.victims.drain(..));
        self.active = true;
    }

    /// A host learns of the latest view.
    pub fn tell(&mut self, node: NodeId) {
        let nodes = self.hosts.all.len() as u32;
        let Some(host) = &mut self.hosts.all[node.index()] else { return };
        let incarnation = Incarnation(host.kernel.boot as u32);
        let view = Some(self.view).filter(|view| view.has_member(node, incarnation));
        host.follow(&Membership { incarnation, view, active: self.active && view.is_some(), nodes });
    }

    /// All members learn of it.
    pub fn tell_members(&mut self) {
        self.view.members.iter().for_each(|node| self.tell(node));
    }
}

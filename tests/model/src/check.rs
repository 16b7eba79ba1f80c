//! The properties, judged by facts that no single node knows: committed and active views, the contents of the disks,
//! and open gates.

use crate::model::Model;
use crate::proposals::Proposals;
use crate::rules::Property;
use crate::state::{P, State, fate};
use crate::target;

/// Whether this incarnation is evicted: an active view evicts it, and no newer active view has it as a member.
fn evicted(proposals: &mut Proposals, s: &State, node: usize, incarnation: u8) -> bool {
    let (mut out, mut inside) = (0, 0);
    for p in s.with_fate(fate::ACTIVE) {
        let entry = proposals.get(p);
        if entry.evicts(node, incarnation) {
            out = out.max(entry.name);
        } else if entry.has(node, incarnation) {
            inside = inside.max(entry.name);
        }
    }
    out > inside
}

/// The property that a state violates, if any.
pub fn broken(model: &Model, proposals: &mut Proposals, s: &State) -> Option<Property> {
    for node in 0..model.nodes {
        let gate = s.nodes[node].gate;
        if gate == 0 || !evicted(proposals, s, node, gate) {
            continue;
        }
        for disk in &s.disks[..model.disks] {
            if model.properties.has(Property::NoWayBack) && disk.keys[node] == gate {
                return Some(Property::NoWayBack);
            }
            if model.properties.has(Property::NoWriteAfterEviction) && target::writable(disk, node) {
                return Some(Property::NoWriteAfterEviction);
            }
        }
    }
    None
}

/// The property that is violated if this view is committed now.
pub fn broken_by_commit(model: &Model, proposals: &mut Proposals, s: &State, p: P) -> Option<Property> {
    let entry = proposals.get(p);
    for other in s.with_fate(fate::COMMITTED) {
        let theirs = proposals.get(other);
        let related = proposals.descends(p, other) || proposals.descends(other, p);
        if model.properties.has(Property::OneHistory) && !related {
            return Some(Property::OneHistory);
        }
        let active = s.fate(other) == Some(fate::ACTIVE);
        if model.properties.has(Property::NamesGrow) && active && !related && entry.name < theirs.name {
            return Some(Property::NamesGrow);
        }
        let returns = active
            && theirs.name < entry.name
            && (0..model.nodes)
                .any(|node| entry.has(node, entry.incarnations[node]) && theirs.evicts(node, entry.incarnations[node]));
        if model.properties.has(Property::NoReturn) && returns && proposals.descends(p, other) {
            return Some(Property::NoReturn);
        }
    }
    None
}

/// The property that is violated if this view preempts this key now.
pub fn broken_by_preempt(
    model: &Model,
    proposals: &mut Proposals,
    s: &State,
    p: P,
    victim: usize,
    key: u8,
) -> Option<Property> {
    let entry = proposals.get(p);
    let is_early = s.nodes[victim].incarnation == key && s.nodes[victim].warm == 0;
    if is_early && model.properties.has(Property::EarlyKeyPreempted) {
        return Some(Property::EarlyKeyPreempted);
    }
    for other in s.with_fate(fate::COMMITTED) {
        let theirs = proposals.get(other);
        if theirs.name <= entry.name {
            continue;
        }
        if model.properties.has(Property::NobodyActsLate) {
            return Some(Property::NobodyActsLate);
        }
        let member = theirs.has(victim, key);
        if member && s.fate(other) == Some(fate::ACTIVE) && model.properties.has(Property::NewerActivePreempted) {
            return Some(Property::NewerActivePreempted);
        }
        if member && !entry.evicts(victim, key) && model.properties.has(Property::ForeignPreempted) {
            return Some(Property::ForeignPreempted);
        }
    }
    None
}

/// The property that is violated if this view is active now.
pub fn broken_by_activation(model: &Model, proposals: &mut Proposals, s: &State, p: P) -> Option<Property> {
    let entry = proposals.get(p);
    let newer = s.with_fate(fate::COMMITTED).any(|other| proposals.get(other).name > entry.name);
    if newer && model.properties.has(Property::NobodyActsLate) {
        return Some(Property::NobodyActsLate);
    }
    for node in 0..model.nodes {
        let n = s.nodes[node];
        let behind = entry.has(node, n.incarnation) && proposals.name(n.committed) < entry.name;
        if behind && model.properties.has(Property::AllStopped) {
            return Some(Property::AllStopped);
        }
        // A view that was superseded meanwhile makes no claim about the disks.
        let open = n.gate != 0 && s.disks[..model.disks].iter().any(|disk| disk.keys[node] == n.gate);
        if !newer && open && !entry.has(node, n.gate) && model.properties.has(Property::FencedAtActivation) {
            return Some(Property::FencedAtActivation);
        }
    }
    None
}

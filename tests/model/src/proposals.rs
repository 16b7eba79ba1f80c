//! All proposals of a search, each stored once: the real `View`, its base, and compact forms for speed.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use quorate::base::view::Incarnations;
use quorate::base::{Incarnation, NodeId, NodeSet, Term, View, ViewId};

use crate::state::{NODES, P};

/// The core shifts incarnations left by 24 bits in names that must grow without memory. With few attempts and views,
/// three bits are sufficient.
pub const LIVES_SHIFT: u32 = 3;

/// A proposal.
#[derive(Debug)]
pub struct Entry {
    /// The view, as the core would propose it.
    pub view: View,
    /// The proposal that it is based on.
    pub base: P,
    /// The packed name; compares as `ViewId` does.
    pub name: u32,
    /// The packed term; compares as `Term` does.
    pub term: u16,
    /// Members, one bit per node.
    pub members: u8,
    /// `View::incarnations`.
    pub incarnations: [u8; NODES],
}

impl Entry {
    /// The proposer.
    pub fn leader(&self) -> usize {
        node_of(self.term)
    }

    /// `View::has_member`.
    pub fn has(&self, node: usize, incarnation: u8) -> bool {
        self.view.has_member(id(node), Incarnation(incarnation.into()))
    }

    /// `View::evicts`.
    pub fn evicts(&self, node: usize, incarnation: u8) -> bool {
        self.view.evicts(id(node), Incarnation(incarnation.into()))
    }

    /// `View::may_admit`.
    pub fn may_admit(&self, node: usize, incarnation: u8) -> bool {
        self.view.may_admit(id(node), Incarnation(incarnation.into()))
    }
}

/// The core's id of a node.
pub fn id(node: usize) -> NodeId {
    NodeId::from_index(node).expect("models are small")
}

/// Converts a set to the core's form.
pub fn set(mask: u8) -> NodeSet {
    NodeSet(mask.into())
}

/// Converts a set to the model's form.
pub fn mask(set: NodeSet) -> u8 {
    u8::try_from(set.0).expect("models are small")
}

/// Packs a term: counter, node, incarnation.
pub fn term(counter: u16, node: usize, incarnation: u8) -> u16 {
    counter << 6 | (node as u16 + 1) << 3 | u16::from(incarnation)
}

/// The counter of a packed term.
pub fn counter(term: u16) -> u16 {
    term >> 6
}

/// The node of a packed term.
pub fn node_of(term: u16) -> usize {
    usize::from(term >> 3 & 7).wrapping_sub(1)
}

/// The incarnation of a packed term.
pub fn incarnation_of(term: u16) -> u8 {
    (term & 7) as u8
}

/// Converts a packed term to the core's form.
pub fn real(term: u16) -> Term {
    if term == 0 {
        return Term::ZERO;
    }
    Term {
        counter: counter(term).into(),
        node: Some(id(node_of(term))),
        incarnation: Incarnation(incarnation_of(term).into()),
    }
}

/// The name of a view.
pub fn name(term: u16, sequence: u8) -> ViewId {
    ViewId { term: real(term), sequence: sequence.into() }
}

/// Converts incarnations to the core's form.
pub fn real_incarnations(incarnations: [u8; NODES]) -> Incarnations {
    let mut all = Incarnations::NONE;
    for (node, incarnation) in incarnations.iter().enumerate() {
        all.raise(id(node), Incarnation((*incarnation).into()));
    }
    all
}

#[derive(Default)]
struct Shared {
    entries: Vec<&'static Entry>,
    numbers: HashMap<(View, P), P>,
}

/// One thread's view of the shared table. Entries are never freed: there are only a few thousand.
#[derive(Clone, Default)]
pub struct Proposals {
    known: Vec<&'static Entry>,
    numbers: HashMap<(View, P), P>,
    shared: Arc<Mutex<Shared>>,
}

impl Proposals {
    /// The entry of a proposal.
    ///
    /// # Panics
    /// If the number is 0 or unknown.
    pub fn get(&mut self, p: P) -> &'static Entry {
        let at = usize::from(p) - 1;
        if at >= self.known.len() {
            let shared = self.shared.lock().expect("the lock is not poisoned");
            self.known.extend_from_slice(&shared.entries[self.known.len()..]);
        }
        self.known[at]
    }

    /// The packed name of a proposal; 0 for none.
    pub fn name(&mut self, p: P) -> u32 {
        if p == 0 { 0 } else { self.get(p).name }
    }

    /// The number of this proposal.
    ///
    /// # Panics
    /// If a search has more than 65534 different proposals.
    pub fn number(&mut self, view: View, base: P) -> P {
        if let Some(p) = self.numbers.get(&(view, base)) {
            return *p;
        }
        let mut shared = self.shared.lock().expect("the lock is not poisoned");
        let next = P::try_from(shared.entries.len() + 1).expect("few proposals");
        let p = *shared.numbers.entry((view, base)).or_insert(next);
        if p == next {
            let proposer = view.id.term;
            let packed = term(
                u16::try_from(proposer.counter).expect("small"),
                proposer.node.map_or(0, NodeId::index),
                proposer.incarnation.0 as u8,
            );
            let incarnations = std::array::from_fn(|node| view.incarnations.of(id(node)).0 as u8);
            shared.entries.push(Box::leak(Box::new(Entry {
                view,
                base,
                name: u32::from(packed) << 8 | u32::try_from(view.id.sequence).expect("small"),
                term: packed,
                members: mask(view.members),
                incarnations,
            })));
        }
        drop(shared);
        self.numbers.insert((view, base), p);
        p
    }

    /// Whether the first proposal descends from the second, or is the same.
    pub fn descends(&mut self, mut p: P, from: P) -> bool {
        while p != 0 && p != from {
            p = self.get(p).base;
        }
        p == from
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_terms_compare_like_terms() {
        let all: Vec<u16> = (0..4)
            .flat_map(|counter| {
                (0..NODES).flat_map(move |node| (1..4).map(move |incarnation| term(counter, node, incarnation)))
            })
            .collect();
        for one in &all {
            for other in &all {
                assert_eq!(one.cmp(other), real(*one).cmp(&real(*other)));
                let named = |term: u16, sequence: u8| u32::from(term) << 8 | u32::from(sequence);
                assert_eq!(named(*one, 3).cmp(&named(*other, 2)), name(*one, 3).cmp(&name(*other, 2)));
            }
            assert_eq!(real(*one).node.map(NodeId::index), Some(node_of(*one)));
        }
    }
}

//! The core without I/O: a network, a quorum disk and a data disk in memory. Each case of tables/node.txt is a script
//! and the resulting log of its nodes, with times in seconds. `REWRITE=1 cargo test --test it node::` regenerates the
//! logs.
//!
//! `n2` is node 2, and `n2.3` the same node after its third boot. Views are numbered in the order in which a case first
//! names them.

mod names;
mod world;

use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};

use quorate::base::trace::Ring;
use quorate::base::{NodeId, NodeSet, Proposal, View};
use quorate::cluster::event::Actions;
use quorate::cluster::{Event, Node};
use quorate::wire::Message;

use world::{Coming, World, node};

#[test]
fn golden_table() {
    let path = "tests/data/tables/node.txt";
    let table = std::fs::read_to_string(path).unwrap();
    let mut fresh = String::new();
    for case in table.split("\n\n").map(str::trim).filter(|case| !case.is_empty()) {
        let script = case.split("\n----").next().unwrap_or_default();
        let mut world = World::new(1, false);
        script.lines().filter(|line| !line.starts_with('#')).for_each(|line| world.obey(line));
        let _ = write!(fresh, "{script}\n----\n{}\n", world.story);
    }
    let fresh = format!("{}\n", fresh.trim_end());
    if std::env::var_os("REWRITE").is_some() {
        return std::fs::write(path, &fresh).unwrap();
    }
    assert!(table.trim_end() == fresh.trim_end(), "{path} differs; actual output:\n{fresh}");
}

fn hash(node: &Node) -> u64 {
    let mut hasher = DefaultHasher::new();
    node.hash(&mut hasher);
    hasher.finish()
}

/// A node has no state outside of its fields: nodes with the same inputs are equal, and a clone continues like the
/// original.
#[test]
fn nodes_with_equal_inputs_are_equal() {
    let script = "nodes 3 qdisk\nboot 1 2 3\nrun 9000\npause 1\nrun 9000\noff 2\nrun 9000\nboot 2\nrun 9000";
    let (mut world, mut other) = (World::new(1, false), World::new(1, false));
    for line in script.lines() {
        world.obey(line);
        other.obey(line);
        for (one, other) in world.machines.iter().zip(&other.machines) {
            let (Some(one), Some(other)) = (one, other) else { continue };
            assert!(one.node == other.node, "after `{line}` two nodes that should be equal differ");
            assert_eq!(hash(&one.node), hash(&other.node), "after `{line}`");
        }
    }
    let mut copy = world.machines[2].as_ref().unwrap().node.clone();
    let original = &mut world.machines[2].as_mut().unwrap().node;
    let mut actions = [Actions::new(), Actions::new()];
    original.step(world.now_ms + 1000, Event::Tick, &mut actions[0], &mut Ring::new());
    assert!(*original != copy && hash(original) != hash(&copy), "a step changes a node");
    copy.step(world.now_ms + 1000, Event::Tick, &mut actions[1], &mut Ring::new());
    assert!(*original == copy && hash(original) == hash(&copy) && actions[0] == actions[1]);
}

/// An acceptance names the view only, so a coordinator that was restored from a snapshot would count it for its own.
#[test]
fn a_member_accepts_its_committed_view_again_but_no_namesake() {
    let mut world = World::new(1, false);
    "nodes 3\nboot 1 2 3\nrun 9000".lines().for_each(|line| world.obey(line));
    let (coordinator, member) = (node("1"), node("2"));
    let (real, _) = world.machines[member.index()].as_ref().unwrap().node.status(world.now_ms).view.unwrap();
    assert_eq!(real.coordinator(), Some(coordinator));
    let namesake = View { members: real.members.without(NodeSet::of(node("3"))), ..real };
    for (round, view, is_accepted) in [(98, real, true), (99, namesake, false)] {
        let (incarnation, nonce) = (real.id.term.incarnation, world.machines[0].as_ref().unwrap().nonce);
        let message = Message::Accept { round, proposal: Proposal { view, base: None } };
        world.coming.clear();
        world.step(member, Event::Frame { from: coordinator, incarnation, nonce, message: &message });
        let accepts = |(.., coming): &(u64, NodeId, Coming)| match coming {
            Coming::Frame { message, .. } => matches!(**message, Message::Accepted { .. }),
            _ => false,
        };
        assert_eq!(world.coming.iter().any(accepts), is_accepted, "round {round}");
    }
}

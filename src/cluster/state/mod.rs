//! All that this node knows and has promised, in parts with private fields.
//!
//! A method changes its own part only, and names no other part. What it needs from elsewhere comes as a value, and what
//! follows from it for others is its result. `rules` read several parts, and `node` changes several.

pub mod acceptor;
pub mod configs;
pub mod departures;
pub mod disks;
pub mod member;
pub mod peers;
pub mod proposer;
pub mod qdisk;
pub mod startup;

use super::cx::Cx;

/// The state on which safety depends.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct State {
    pub configs: configs::Configs,
    pub startup: startup::Startup,
    pub peers: peers::Peers,
    pub qdisk: qdisk::Qdisk,
    pub disks: disks::Disks,
    pub acceptor: acceptor::Acceptor,
    pub proposer: proposer::Proposer,
    pub member: member::Member,
    pub departures: departures::Departures,
}

impl State {
    /// The state of a node that has just started.
    pub fn new(cx: &Cx) -> State {
        State {
            configs: configs::Configs::new(),
            startup: startup::Startup::default(),
            peers: peers::Peers::new(cx.me()),
            qdisk: qdisk::Qdisk::new(cx.now_ms),
            disks: disks::Disks::new(cx),
            acceptor: acceptor::Acceptor::new(),
            proposer: proposer::Proposer::new(),
            member: member::Member::new(),
            departures: departures::Departures::default(),
        }
    }
}

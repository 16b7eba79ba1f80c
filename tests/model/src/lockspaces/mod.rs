//! Every ordering of events around one lockspace, within bounds, with the core's own code (`cluster::lockspaces`).

mod world;

pub use world::{Step, World};

use crate::orderings::{Model, Scenario};

/// Upper limits for the events of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Bounds {
    /// Mounts.
    pub mounts: u8,
    /// Unmounts.
    pub unmounts: u8,
    /// Views after the first.
    pub views: u8,
    /// Crashes.
    pub crashes: u8,
    /// Boots.
    pub boots: u8,
    /// Losses of quorum, node by node.
    pub losses: u8,
    /// Kernel commands that fail.
    pub failures: u8,
}

/// All searches.
pub fn scenarios() -> Vec<Scenario<World>> {
    let quiet = Bounds { mounts: 2, unmounts: 1, views: 1, crashes: 0, boots: 0, losses: 0, failures: 0 };
    let scenario = |name, nodes, bounds| Scenario { name, first: World::new(nodes), bounds, states: 400_000 };
    vec![
        scenario("2, mount, leave, a new view", 2, quiet),
        scenario("2, leave and come back", 2, Bounds { mounts: 3, views: 0, ..quiet }),
        scenario("2, a crash and a reboot", 2, Bounds { unmounts: 0, views: 2, crashes: 1, boots: 1, ..quiet }),
        scenario("2, a kernel that fails", 2, Bounds { unmounts: 0, failures: 1, ..quiet }),
        scenario("2, quorum lost", 2, Bounds { unmounts: 0, losses: 1, ..quiet }),
        scenario("3, one evicted", 3, Bounds { mounts: 2, unmounts: 0, ..quiet }),
    ]
}

impl Model for World {
    type Bounds = Bounds;
    type Step = Step;

    fn steps(&self, bounds: &Bounds) -> Vec<Step> {
        self.steps(bounds)
    }

    fn take(&mut self, step: Step) -> Result<(), String> {
        self.take(step)
    }

    fn is_good(&self) -> bool {
        self.is_good()
    }
}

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
    /// Views that no crash or boot calls for.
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
    let none = Bounds::default();
    let view = Bounds { views: 1, ..none };
    let scenario = |name, first, bounds| Scenario { name, first, bounds, states: 400_000 };
    let mounted = |nodes, mounted| World::new(nodes, 2).mounted_on(mounted);
    vec![
        scenario("locks: 2, leave and come back", World::new(2, usize::MAX), Bounds { mounts: 3, unmounts: 1, ..none }),
        scenario("locks: 2, a mount, a new view", mounted(2, 1), Bounds { mounts: 1, ..view }),
        scenario("locks: 2, an unmount, a new view", mounted(2, 2), Bounds { unmounts: 1, ..view }),
        scenario("locks: 2, a crash and a reboot", mounted(2, 2), Bounds { mounts: 1, crashes: 1, boots: 1, ..none }),
        scenario("locks: 2, a mount that fails", mounted(2, 0), Bounds { mounts: 2, failures: 1, ..none }),
        scenario("locks: 2, a recovery that fails", mounted(2, 2), Bounds { failures: 1, ..view }),
        scenario("locks: 2, quorum lost", mounted(2, 2), Bounds { losses: 1, ..view }),
        scenario("locks: 3, a crash", mounted(3, 3), Bounds { crashes: 1, ..none }),
        scenario("locks: 3, a new view", mounted(3, 2), view),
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

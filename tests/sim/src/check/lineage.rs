//! I1: a view descends from the view that it is based on and loses none of its facts.

use quorate::base::View;

use super::Checker;
use crate::queue::Micros;

impl Checker {
    /// A node proposes `view` as the successor of `base`.
    pub(super) fn check_descent(&mut self, now: Micros, base: &View, view: &View) {
        let wrong = if view.id <= base.id || view.id.sequence <= base.id.sequence {
            Some("does not have a higher name".to_string())
        } else if let Some(node) = view.members.iter().find(|node| base.evicts(*node, view.incarnations.of(*node))) {
            Some(format!("admits {node} again in an evicted incarnation"))
        } else if let Some(node) =
            self.settings.nodes.iter().find(|node| view.incarnations.of(*node) < base.incarnations.of(*node))
        {
            Some(format!("lowers the last known incarnation of {node}"))
        } else {
            let active = self.views.get(&base.id).is_some_and(|known| known.active.is_some());
            let owed = if active { base.members } else { base.members.union(base.victims) };
            let forgotten = owed.without(view.members).without(view.victims);
            (!forgotten.is_empty()).then(|| format!("drops the unfenced nodes {forgotten}"))
        };
        if let Some(wrong) = wrong {
            self.fail("I1", now, format!("view {}, built on {}, {wrong}", view.id, base.id));
        }
    }
}

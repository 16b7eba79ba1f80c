//! I3 and I4 with watchdog fencing: when a view is active, only its members can write. Machines are checked here in
//! place of keys.

use quorate::base::{View, ViewId};

use super::{Checker, IncarnationId, Write};
use crate::queue::Micros;

impl Checker {
    /// The machine of this incarnation was reset or switched off.
    pub fn incarnation_ended(&mut self, who: IncarnationId) {
        if let Some(entry) = self.incarnations.get_mut(&who) {
            entry.ended = true;
        }
    }

    /// I3: this view was activated just now.
    pub(super) fn check_watchdogs(&mut self, now: Micros, view: &View) {
        if self.settings.fencing.watchdog.is_none() {
            return;
        }
        let last = self.active.len() - 1;
        let open = self.incarnations.iter().filter(|(_, entry)| !entry.ended).filter_map(|(who, entry)| {
            let (_, under) = entry.gate?;
            Some((*who, under))
        });
        let outside = open.filter(|(who, under)| self.is_outside(last, *who, *under)).map(|(who, _)| who).next();
        if let Some((node, incarnation)) = outside {
            let text = format!(
                "view {} is active while node {node} (incarnation {incarnation}) runs with an open gate",
                view.id
            );
            self.fail("I3", now, text);
        }
    }

    /// I4: a data disk accepted this write.
    pub(super) fn check_running_machine(&mut self, now: Micros, disk: u8, write: &Write) {
        let Some((_, under)) = self.incarnations.get(&write.who).and_then(|entry| entry.gate) else { return };
        let mut before = (0..self.active.len()).filter(|position| self.active[*position].0 < now);
        let outside = before.rfind(|position| self.is_outside(*position, write.who, under));
        if let Some(position) = outside {
            let (active, id) = self.active[position];
            let (node, incarnation) = write.who;
            let text = format!(
                "disk {disk} accepted a write from {node} (incarnation {incarnation}), issued at {} us, {} us after \
                 the activation of view {id}, which excludes it",
                write.issued,
                now - active
            );
            self.fail("I4", now, text);
        }
    }

    /// Whether the active view had to fence this incarnation, whose gate opened under the view `under`. An
    /// incarnation that a newer view admitted does not count, whether that view was activated before (then this
    /// activation is ignored) or after.
    fn is_outside(&self, position: usize, who: IncarnationId, under: ViewId) -> bool {
        let known = &self.views[&self.active[position].1];
        let newer = self.views.get(&under).is_some_and(|under| under.is_after(known));
        !known.view.has_member(who.0, who.1) && !newer && !self.readmitted(position, who)
    }
}

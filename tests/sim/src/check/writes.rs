//! I4: writes that the data disks accept.

use quorate::base::ViewId;

use super::{Checker, IncarnationId};
use crate::queue::Micros;

/// A write of an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Write {
    /// The incarnation that issued it.
    pub who: IncarnationId,
    /// When it was issued.
    pub issued: Micros,
    /// The active view under whose locks it was made; `None` for dirty pages, which may be written back at any time.
    pub under: Option<ViewId>,
}

impl Checker {
    /// A data disk accepted a write.
    pub fn write_accepted(&mut self, now: Micros, disk: u8, write: &Write) {
        // Nobody is fenced on a disk that was given up: see `write_issued`.
        if self.dropped_by(disk).is_some() {
            return;
        }
        let (node, incarnation) = write.who;
        for position in (0..self.active.len()).rev() {
            let (active, id) = self.active[position];
            let known = &self.views[&id];
            let view = known.view;
            let evicted = view.evicts(node, incarnation) && active < now;
            if evicted && !self.readmitted(position, write.who) && !self.began_anew(position, write.who) {
                let text = format!(
                    "disk {disk} accepted a write from {node} (incarnation {incarnation}), issued at {} us, {} us \
                     after the activation of view {id}, which evicted it",
                    write.issued,
                    now - active
                );
                return self.fail("I4", now, text);
            }
            if let Some(under) = write.under
                && self.views.get(&under).is_some_and(|under| known.is_after(under))
                && active < write.issued
            {
                let text = format!(
                    "disk {disk} accepted a write that {node} (incarnation {incarnation}) issued under view {under}, \
                     {} us after the activation of the newer view {id}",
                    write.issued - active
                );
                return self.fail("DATA", now, text);
            }
        }
    }

    /// A superseded coordinator may announce an activation after a newer view was activated. All nodes ignore it, so it
    /// does not bar members of the newer view from writing.
    fn readmitted(&self, position: usize, who: IncarnationId) -> bool {
        let late = &self.views[&self.active[position].1];
        self.active[..position].iter().any(|(_, other)| {
            let other = &self.views[other];
            other.is_after(late) && other.view.has_member(who.0, who.1)
        })
    }

    /// Without the qdisk, or after it was wiped, cold votes may start another history that does not know of an
    /// eviction. An evicted incarnation whose gate had never opened may then be admitted, under a view with a higher
    /// name than the evicting one, or once all members of the evicting view are gone.
    fn began_anew(&self, position: usize, who: IncarnationId) -> bool {
        let (active, evicting) = self.active[position];
        let gate = self.incarnations.get(&who).and_then(|entry| entry.gate);
        let view = &self.views[&evicting].view;
        let ended = |node| self.incarnations.get(&(node, view.incarnations.of(node))).is_some_and(|entry| entry.ended);
        gate.is_some_and(|(opened, under)| opened > active && (under > evicting || view.members.iter().all(ended)))
    }
}

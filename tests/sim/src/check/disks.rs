//! DISKS: no machine uses a data disk on which its view does not fence.

use quorate::base::{DiskSet, View};

use super::{Checker, Known, Write};
use crate::queue::Micros;

impl Checker {
    /// The disks on which this view fences.
    pub(super) fn disks_of(&self, view: &View) -> DiskSet {
        self.settings_of(view.config).data_disks.indices().without(view.disks.pending.union(view.disks.dropped))
    }

    /// The disks on which the latest committed view fences.
    pub fn fenced_disks(&self) -> DiskSet {
        let latest = self.latest.map(|id| &self.views[&id].view);
        latest.map_or(self.settings.data_disks.indices(), |view| self.disks_of(view))
    }

    /// The active view that has dropped this disk, unless a later one has taken it back.
    pub(super) fn dropped_by(&self, disk: u8) -> Option<&Known> {
        let is_dropped = |known: &Known| known.view.disks.dropped.contains(disk.into());
        let telling =
            self.active().filter(|known| is_dropped(known) || self.disks_of(&known.view).contains(disk.into()));
        telling.max_by_key(|known| (known.seen, known.view.id)).filter(|known| is_dropped(known))
    }

    /// A machine writes to a disk that it has assembled.
    pub fn write_issued(&mut self, now: Micros, disk: u8, write: &Write) {
        let (node, incarnation) = write.who;
        let under = write.under.and_then(|id| self.views.get(&id)).map(|known| known.view);
        if let Some(view) = under.filter(|view| !self.disks_of(view).contains(disk.into())) {
            self.fail("DISKS", now, format!("{node} uses disk {disk}, on which its view {} does not fence", view.id));
        }
        let dropping = self.dropped_by(disk).map(|known| known.view);
        let is_back = self.fenced_disks().contains(disk.into());
        if let Some(view) = dropping.filter(|view| view.has_member(node, incarnation) && !is_back) {
            self.fail("DISKS", now, format!("{node} uses disk {disk}, which its view {} has dropped", view.id));
        }
    }
}

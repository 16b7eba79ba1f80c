//! The proof of a fence on disks whose aborts take time (`scsi::SlowAbort`).
//!
//! There a victim's key is gone at once, but its writes can land until the PREEMPT AND ABORT has ended. So the
//! coordinator needs an answer to an abort of its own. If the first answer was lost, or went to another coordinator, the
//! next abort finds no key and is refused. That refusal is a proof only on a target that executes such commands in
//! order. Elsewhere the view waits for the victim's reboot, or for an operator.

use super::node::Node;
use crate::base::{NodeSet, PrKey, View};
use crate::scsi::PrCommand;

impl Node {
    /// The victims that may still have writes in flight on this disk, even if their keys are gone.
    fn unaborted(&self, view: &View, index: usize) -> NodeSet {
        let disk = &self.disks[index];
        let Some(slow) = disk.probe.slow_abort.filter(|_| disk.probe.abort == Some(true)) else {
            return NodeSet::EMPTY;
        };
        // Where the target cannot be asked, a victim that never had a key must not block the cluster.
        let suspects = if slow.in_order { view.victims } else { view.victims.intersection(disk.abort_begun) };
        let unproven = |node: &_| disk.aborted.of(*node) < view.incarnations.of(*node) && !self.has_ended(view, *node);
        suspects.iter().filter(unproven).collect()
    }

    /// The victims that may still have writes in flight on any disk.
    pub(super) fn unaborted_victims(&self, view: &View) -> NodeSet {
        (0..self.disks.len()).map(|index| self.unaborted(view, index)).fold(NodeSet::EMPTY, NodeSet::union)
    }

    /// The abort of a key that is gone already, if the answer would prove that an earlier abort has ended.
    pub(super) fn repeated_abort(&self, view: &View, index: usize) -> Option<PrCommand> {
        self.disks[index].probe.slow_abort.filter(|slow| slow.in_order)?;
        let node = self.unaborted(view, index).iter().next()?;
        let victim = PrKey::new(self.settings.cluster, node, view.incarnations.of(node));
        Some(PrCommand::PreemptAbort { own: self.own_key(), victim })
    }

    /// Notes the victims that `view` takes over from the view of another term, whose coordinator may have begun to
    /// abort them.
    pub(super) fn inherit_aborts(&mut self, base: Option<&View>, view: &View) {
        let Some(base) = base.filter(|base| base.id.term != view.id.term) else { return };
        for disk in &mut self.disks {
            disk.abort_begun = disk.abort_begun.union(base.victims.intersection(view.victims));
        }
    }

    /// The time that a fence may take in addition to `fence_timeout_ms`. A target gives up all frozen victims at about
    /// the same time, so their waits do not add up.
    pub(super) fn abort_allowance_ms(&self) -> u64 {
        self.disks.iter().filter_map(|disk| disk.probe.slow_abort).map(|slow| slow.within_ms.into()).max().unwrap_or(0)
    }
}

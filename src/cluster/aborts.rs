//! The proof of a fence on disks whose aborts take time (`scsi::SlowAbort`).
//!
//! There a victim's key is gone at once, but its writes can land until the PREEMPT AND ABORT has ended. So the
//! coordinator needs an answer to an abort of its own. If the first answer was lost, or went to another coordinator, the
//! next abort finds no key and is refused. A target that answers aborts in order proves by that refusal that the first
//! has ended. On any other target the view waits for the victim's reboot, or for an operator.
//!
//! `drain` has the timers that apply to every kind of target.

use super::node::Node;
use crate::base::{Incarnation, NodeId, NodeSet, PrKey, View};
use crate::scsi::PrCommand;

/// The latest incarnation of a node that must not write under this view.
fn last_condemned(view: &View, node: NodeId) -> Incarnation {
    Incarnation(view.incarnations.of(node).0.saturating_sub(view.members.contains(node).into()))
}

impl Node {
    /// The nodes with a condemned incarnation whose abort may still be running on this disk.
    fn unaborted(&self, view: &View, index: usize) -> NodeSet {
        let disk = &self.disks[index];
        let candidates = match disk.probe.slow_abort.filter(|_| disk.probe.abort == Some(true)) {
            None => NodeSet::EMPTY,
            // A write can outlast its machine in the target, so a member's earlier incarnation is asked about too.
            Some(slow) if slow.in_order => view.victims.union(view.members),
            // This target cannot be asked, and a victim that never had a key must not block the cluster.
            Some(_) => {
                view.victims.intersection(disk.abort_begun).iter().filter(|node| !self.has_ended(view, *node)).collect()
            }
        };
        candidates.iter().filter(|node| disk.aborted.of(*node) < last_condemned(view, *node)).collect()
    }

    /// The victims that may still have writes in flight on any disk, even if their keys are gone.
    pub(super) fn unaborted_victims(&self, view: &View) -> NodeSet {
        if self.disks.iter().any(|disk| self.now_ms < disk.keyless_writes_until_ms) {
            return view.victims;
        }
        let all = (0..self.disks.len()).map(|index| self.unaborted(view, index)).fold(NodeSet::EMPTY, NodeSet::union);
        all.intersection(view.victims)
    }

    /// The victims whose fence no disk can prove any more, so that an operator's word would help.
    pub(super) fn unprovable_aborts(&self, view: &View) -> NodeSet {
        let out_of_order = |index: &usize| self.disks[*index].probe.slow_abort.is_some_and(|slow| !slow.in_order);
        let disks = (0..self.disks.len()).filter(out_of_order);
        disks.map(|index| self.unaborted(view, index)).fold(NodeSet::EMPTY, NodeSet::union)
    }

    /// The abort of a key that is gone already, if the answer would prove that an earlier abort has ended.
    pub(super) fn repeated_abort(&self, view: &View, index: usize) -> Option<PrCommand> {
        self.disks[index].probe.slow_abort.filter(|slow| slow.in_order)?;
        let node = self.unaborted(view, index).iter().next()?;
        let victim = PrKey::new(self.settings.cluster, node, last_condemned(view, node));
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scsi::{PrReply, SlowAbort};

    /// Lets a command succeed on the first disk.
    fn answer(node: &mut Node, command: PrCommand, reply: PrReply) {
        node.disks[0].in_flight = Some((1, command, 0));
        node.in_step(|node, step| node.pr_done(0, 1, Ok(reply), step));
    }

    /// Node 1 on Linux's target, and a view in which node 2 has incarnation 7.
    fn on_linux_target() -> (Node, View, NodeId) {
        let (mut node, mut view, other) = (Node::of_test(2), View::of_test(), NodeId::new(2).unwrap());
        (node.disks[0].probe.slow_abort, node.disks[0].probe.abort) = (Some(SlowAbort::new(5, true)), Some(true));
        view.incarnations.raise(other, Incarnation(7));
        (node, view, other)
    }

    #[test]
    fn a_reboot_does_not_replace_the_answer_to_an_abort() {
        let (mut node, view, other) = on_linux_target();
        let view = View { members: NodeSet::of(other), ..view };
        let victim = PrKey::new(node.settings.cluster, other, Incarnation(6));
        assert_eq!(node.repeated_abort(&view, 0), Some(PrCommand::PreemptAbort { own: node.own_key(), victim }));
        node.disks[0].aborted.raise(other, Incarnation(6));
        assert_eq!(node.repeated_abort(&view, 0), None);
    }

    #[test]
    fn a_key_that_is_listed_again_needs_another_abort() {
        let (mut node, view, other) = on_linux_target();
        let view = View { victims: NodeSet::of(other), ..view };
        let victim = PrKey::new(node.settings.cluster, other, Incarnation(7));
        let abort = PrCommand::PreemptAbort { own: node.own_key(), victim };
        answer(&mut node, abort, PrReply::Good);
        assert_eq!(node.unaborted_victims(&view), NodeSet::EMPTY);
        answer(&mut node, PrCommand::ReadKeys, PrReply::Keys { generation: 1, keys: [victim].into() });
        assert_eq!(node.unaborted_victims(&view), view.victims);
    }

    #[test]
    fn the_abort_of_a_forged_key_proves_nothing_about_real_ones() {
        let (mut node, view, other) = on_linux_target();
        let view = View { victims: NodeSet::of(other), ..view };
        let victim = PrKey::new(node.settings.cluster, other, Incarnation(u32::MAX));
        let abort = PrCommand::PreemptAbort { own: node.own_key(), victim };
        answer(&mut node, abort, PrReply::Good);
        assert_eq!(node.unaborted_victims(&view), view.victims);
    }

    #[test]
    fn a_first_registration_on_a_disk_that_lost_its_keys_waits_for_keyless_writes() {
        for lost_state in [false, true] {
            let (mut node, view, other) = on_linux_target();
            let view = View { victims: NodeSet::of(other), ..view };
            node.disks[0].aborted.raise(other, Incarnation(7));
            node.disks[0].lost_state = lost_state;
            let register = PrCommand::Register { key: node.own_key(), aptpl: false };
            answer(&mut node, register, PrReply::Good);
            assert_eq!(node.unaborted_victims(&view).contains(other), lost_state);
        }
    }
}

//! Fencing by watchdog: decides when a node may feed its watchdog, and when a victim's watchdog must have fired.
//!
//! **The node** renews a lease whenever it learns that, at some time, no other node had announced a view that evicts
//! it. The lease counts from that time. Once the gate is open, the node feeds its watchdog only until `renewal_ms`
//! later.
//!
//! **The coordinator** announces a committed view: a cycle of the quorum disk writes the view to the coordinator's
//! slot, and then reads the whole disk. A victim cannot renew its lease for any time after that. So `lease_ms` after
//! the announcement its watchdog has fired, whichever messages were lost. `config::watchdog` has the timeline.
//!
//! A lease is renewed only by evidence about every other node. There are two kinds:
//!
//! - A good cycle of the quorum disk. Its read shows every slot as it was after the cycle's write had begun. If a view
//!   without this node had been announced before, it would be in a slot, and this node resets itself (`learn`).
//! - A heartbeat of a member of this node's view. It names the highest committed view that its sender knew when it
//!   echoed this node's heartbeat. A coordinator knows its view before it announces it.
//!
//! The coordinator may count `lease_ms` from an earlier time than the announcement: from the victim's last sign of life
//! that it received.
//!
//! - If the victim renewed its lease by the quorum disk, that cycle began before its slot write reached the disk, and
//!   the cycle of the announcement has read that write. A write that failed is repeated with the same sequence and
//!   cannot be told from the first one, so the lease counts from the first use of the sequence.
//! - If the victim renewed its lease by heartbeats, this node had echoed one of them. The lease counts from when the
//!   victim had sent that heartbeat, and that was before its last frame arrived here.

use super::event::Settings;
use super::node::Node;
use super::proposer_state::Announcement;
use super::step::Step;
use super::trace::Trace;
use crate::base::{Incarnation, NodeId, NodeSet, Phase, Proposal, View, ViewId};
use crate::config::{Watchdog, watchdog};
use crate::disk::Standing;

impl Settings {
    /// The watchdog settings; `None` with reservation fencing.
    pub(super) fn watchdog(&self) -> Option<Watchdog> {
        self.fencing.watchdog
    }

    /// Time from the start of its last lease until a machine is guaranteed to have reset.
    fn lease_ms(&self) -> u64 {
        self.watchdog().map_or(0, |watchdog| watchdog.lease_ms(&self.timing))
    }
}

impl Node {
    /// May the watchdog be fed now? Always with reservation fencing, or if this incarnation has not opened its gate.
    pub fn may_feed_watchdog(&self, now_ms: u64) -> bool {
        self.settings.watchdog().is_none() || self.gate.is_none() || self.is_renewed(now_ms)
    }

    /// Start of the lease: the latest time at which no other node had announced a view that evicts this one. `None` if
    /// there is no evidence about some node yet, or with reservation fencing.
    pub fn renewed_ms(&self) -> Option<u64> {
        self.settings.watchdog()?;
        let others = self.settings.nodes.without(NodeSet::of(self.me()));
        let times = others.iter().map(|node| self.peers.of(node).no_eviction_ms);
        times.min().unwrap_or(Some(self.now_ms))
    }

    fn is_renewed(&self, now_ms: u64) -> bool {
        let renewal_ms = watchdog::renewal_ms(&self.settings.timing);
        self.renewed_ms().is_some_and(|at_ms| now_ms.saturating_sub(at_ms) <= renewal_ms)
    }

    /// May the gate be opened? Not after the lease has expired: this node may have been evicted since, and the others
    /// may already count it as reset.
    pub(super) fn lease_allows_gate(&self) -> bool {
        self.settings.watchdog().is_none() || self.is_renewed(self.now_ms)
    }

    /// Does the proposal in a slot contain a view that is newer than the committed one and excludes this node? The base
    /// of the proposal counts, too: it may have been announced in that slot before the proposal replaced it.
    pub(super) fn excludes_us(&self, held: &Proposal, phase: Phase) -> bool {
        let known = self.committed.map_or(ViewId::ZERO, |view| view.id);
        let proposed = Some(held.view).filter(|_| phase > Phase::Withdrawn);
        proposed
            .into_iter()
            .chain(held.base)
            .any(|view| view.id > known && !view.has_member(self.me(), self.incarnation))
    }

    /// Renews the lease: in the quorum disk cycle begun at `began_ms`, no slot of `nodes` held a view excluding this
    /// node.
    pub(super) fn renew_by_qdisk(&mut self, nodes: NodeSet, began_ms: u64) {
        // A coordinator announces its view on the disk that the view names. Other disks prove nothing.
        if self.committed.is_some_and(|view| view.qdisk_uuid == self.qdisk.uuid) {
            nodes.iter().for_each(|node| self.peers.record_no_eviction(node, began_ms));
        }
    }

    /// Renews the lease if the last heartbeat of `from` shows that it knows no later view than this node. That
    /// heartbeat echoes one that was sent at `sent_ms`.
    pub(super) fn renew_by_heartbeat(&mut self, from: NodeId, sent_ms: u64) {
        let Some(view) = self.joined_view() else { return };
        let peer = self.peers.of(from);
        // A peer that has rebooted since its admission may have forgotten a view that it announced.
        let remembers = view.has_member(from, peer.incarnation);
        let knows_later = peer.heartbeat.is_none_or(|heartbeat| heartbeat.committed > view.id);
        if remembers && !knows_later {
            self.peers.record_no_eviction(from, sent_ms);
        }
    }

    /// Announces the view that this node leads, if it has victims. Returns true once all their watchdogs must have
    /// fired.
    pub(super) fn watchdogs_have_fired(&mut self, view: &View, step: &mut Step<'_>) -> bool {
        if self.settings.watchdog().is_none() || self.victims_running(view).is_empty() {
            return true;
        }
        let announcement = self.announcement();
        let next = match announcement {
            Announcement::Idle => Announcement::Written { version: step.slot_changed() },
            Announcement::Written { version } if self.is_on_qdisk(view, version) => {
                Announcement::Made { at_ms: self.now_ms }
            }
            Announcement::Written { .. } | Announcement::Made { .. } => announcement,
        };
        if next != announcement {
            step.progressed = true;
            if let Some(leading) = self.proposer.leading_mut() {
                leading.release.announcement = next;
            }
            if let Some(ms) = self.watchdogs_fire_in_ms(view).filter(|_| matches!(next, Announcement::Made { .. })) {
                step.trace(Trace::Announced { victims: self.victims_running(view), ms });
            }
        }
        self.watchdogs_fire_in_ms(view) == Some(0)
    }

    /// Time until the last victim's watchdog must have fired. `None` before the view is announced, or if this node does
    /// not lead it.
    pub(super) fn watchdogs_fire_in_ms(&self, view: &View) -> Option<u64> {
        let Announcement::Made { at_ms } = self.announcement() else { return None };
        let fired_ms = |node| self.last_renewal_ms(node, at_ms) + self.settings.lease_ms();
        let victims = self.victims_running(view);
        Some(victims.iter().map(|node| fired_ms(node).saturating_sub(self.now_ms)).max().unwrap_or(0))
    }

    /// The latest possible start of this victim's lease.
    fn last_renewal_ms(&self, victim: NodeId, announced_ms: u64) -> u64 {
        let peer = self.peers.of(victim);
        // If the slot has not changed since the first read, it is unknown when it was written.
        let Some(slot_ms) = peer.slot_changed_ms else { return announced_ms };
        announced_ms.min(slot_ms.max(peer.frame_ms.unwrap_or(0)))
    }

    fn announcement(&self) -> Announcement {
        self.proposer.leading().map_or(Announcement::Idle, |leading| leading.release.announcement)
    }

    /// Is this version of this node's slot on the disk that the view names, and is no higher term promised there?
    fn is_on_qdisk(&self, view: &View, version: u64) -> bool {
        self.qdisk.uuid == view.qdisk_uuid && self.qdisk.confirms(version, view.id.term)
    }

    /// Victims that may still write to the data disks. A victim that is heard in a later incarnation has rebooted, so
    /// the evicted one writes no more. That holds only while its gate is shut, because a view that is unknown here may
    /// have admitted the later incarnation. If the view names no incarnation of a victim, a reboot proves nothing.
    pub(super) fn victims_running(&self, view: &View) -> NodeSet {
        let rebooted = |node: NodeId| {
            let (evicted, peer) = (view.incarnations.of(node), self.peers.of(node));
            let standing = peer.heartbeat.filter(|_| self.peers.is_alive(node)).map(|heartbeat| heartbeat.standing);
            let gate_shut = standing.is_some_and(|standing| !standing.contains(Standing::GATE_OPEN));
            evicted != Incarnation::NONE && peer.incarnation > evicted && gate_shut
        };
        view.victims.iter().filter(|node| !rebooted(*node) && !self.is_vouched(view, *node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::view::Incarnations;
    use crate::base::{ConfigStamp, Nonce, Term};
    use crate::cluster::event::Boot;
    use crate::cluster::proposer_state::{Leading, Proposer};
    use crate::cluster::qdisk::{Cycle, InFlight, OwnSlot};
    use crate::config::build::Loopback;
    use crate::config::defaults::WATCHDOG;
    use crate::disk::{HeaderFacts, Image, SlotRead};
    use crate::wire::Heartbeat;

    const INCARNATION: Incarnation = Incarnation(5);
    const DISK: u128 = 9;

    fn id(number: u8) -> NodeId {
        NodeId::new(number).unwrap()
    }

    fn view(counter: u64, members: &[u8]) -> View {
        let mut incarnations = Incarnations::NONE;
        (1..=3).for_each(|number| incarnations.raise(id(number), INCARNATION));
        View {
            id: ViewId { term: Term { counter, node: Some(id(2)), incarnation: INCARNATION }, epoch: counter },
            members: members.iter().map(|&number| id(number)).collect(),
            incarnations,
            holds_qdisk: true,
            qdisk_uuid: DISK,
            config: ConfigStamp { version: 1, digest: 0 },
            ..View::of_test()
        }
    }

    /// Node 1 at 10 s: a member of view 4 with nodes 2 and 3.
    fn member() -> Node {
        let loopback = Loopback {
            name: "leashed",
            id: 7,
            nodes: 3,
            first_port: 1024,
            key: [1; 32],
            data: "data.img",
            qdisk: Some("qdisk.img"),
        };
        let mut cluster = loopback.cluster().unwrap();
        cluster.fencing.watchdog = Some(WATCHDOG);
        cluster.timing.fence_timeout_ms = 20_000;
        crate::config::check::cluster(&cluster).unwrap();
        let boot = Boot { node: id(1), nonce: Nonce(1), boot_id: 1, clock_s: 1, random: 1 };
        let mut node = Node::new(Settings::from_cluster(&cluster), boot, 10_000);
        node.incarnation = INCARNATION;
        node.committed = Some(view(4, &[1, 2, 3]));
        node.qdisk.uuid = DISK;
        for number in [2, 3] {
            node.peers.of_mut(id(number)).incarnation = INCARNATION;
        }
        node
    }

    fn heartbeat(committed: ViewId, standing: Standing) -> Heartbeat {
        Heartbeat {
            number: 1,
            echo: 1,
            known_incarnation: INCARNATION,
            promised: committed.term,
            committed,
            released: true,
            acked_view: committed,
            hears: NodeSet::EMPTY,
            score: 0,
            standing,
            config: ConfigStamp { version: 1, digest: 0 },
            staged: ConfigStamp::NONE,
            spaces: 0,
            eviction_request: None,
            returned_keys: NodeSet::EMPTY,
        }
    }

    /// `node` receives a heartbeat that names this committed view, and that echoes a heartbeat sent at `sent_ms`.
    fn hears(node: &mut Node, from: u8, committed: &View, sent_ms: u64) {
        node.peers.of_mut(id(from)).heartbeat = Some(heartbeat(committed.id, Standing::empty()));
        node.renew_by_heartbeat(id(from), sent_ms);
    }

    #[test]
    fn a_renewal_needs_evidence_about_every_other_node() {
        let mut node = member();
        assert_eq!(node.renewed_ms(), None);
        hears(&mut node, 2, &view(4, &[1, 2, 3]), 9_000);
        assert_eq!(node.renewed_ms(), None, "there is no evidence about node 3");
        node.renew_by_qdisk(NodeSet::of(id(3)), 9_500);
        assert_eq!(node.renewed_ms(), Some(9_000), "the oldest evidence counts");
        node.renew_by_qdisk(NodeSet::of(id(2)), 8_000);
        assert_eq!(node.renewed_ms(), Some(9_000), "older evidence about a node replaces no newer one");
    }

    #[test]
    fn other_disks_and_other_incarnations_renew_nothing() {
        let disk = NodeSet::of(id(2)).union(NodeSet::of(id(3)));
        let mut node = member();
        node.qdisk.uuid = DISK + 1;
        node.renew_by_qdisk(disk, 9_000);
        assert_eq!(node.renewed_ms(), None, "another disk than the view's");

        let mut node = member();
        node.renew_by_qdisk(disk, 9_000);
        hears(&mut node, 2, &view(5, &[2, 3]), 9_900);
        assert_eq!(node.renewed_ms(), Some(9_000), "node 2 knows a later view");
        node.peers.of_mut(id(2)).incarnation = Incarnation(6);
        hears(&mut node, 2, &view(4, &[1, 2, 3]), 9_900);
        node.renew_by_qdisk(NodeSet::of(id(3)), 9_900);
        assert_eq!(node.renewed_ms(), Some(9_000), "the earlier incarnation of node 2 may have announced a view");
    }

    #[test]
    fn the_gate_and_the_watchdog_need_a_recent_renewal() {
        let disk = NodeSet::of(id(2)).union(NodeSet::of(id(3)));
        let mut node = member();
        assert!(node.may_feed_watchdog(10_000), "the gate is still shut");
        assert!(!node.lease_allows_gate());
        node.renew_by_qdisk(disk, 8_000);
        assert!(node.lease_allows_gate(), "renewal_ms is 2000");
        node.gate = Some(view(4, &[1, 2, 3]).id);
        assert!(node.may_feed_watchdog(10_000) && !node.may_feed_watchdog(10_001));
        node.now_ms = 10_001;
        assert!(!node.lease_allows_gate());
    }

    #[test]
    fn a_slot_with_a_later_view_without_us_is_recognized() {
        let node = member();
        let (ours, without, other) = (view(4, &[1, 2, 3]), view(5, &[2, 3]), view(6, &[2]));
        let held = |view, base| Proposal { view, base };
        assert!(!node.excludes_us(&held(ours, None), Phase::Released));
        assert!(!node.excludes_us(&held(view(3, &[2, 3]), None), Phase::Released), "older than ours");
        assert!(!node.excludes_us(&held(view(5, &[1, 2]), Some(ours)), Phase::Accepted), "we are a member");
        assert!(node.excludes_us(&held(without, Some(ours)), Phase::Committed));
        assert!(!node.excludes_us(&held(without, Some(ours)), Phase::Withdrawn), "the view was withdrawn");
        assert!(node.excludes_us(&held(other, Some(without)), Phase::Withdrawn), "its base was not withdrawn");
    }

    #[test]
    fn the_lease_begins_at_the_last_sign_of_life_or_the_announcement() {
        let mut node = member();
        for (slot_ms, frame_ms, counts_from_ms) in [
            (None, None, 9_000),
            // A slot that was read only once may have been written at any time.
            (None, Some(4_000), 9_000),
            (Some(5_000), None, 5_000),
            (Some(5_000), Some(4_000), 5_000),
            (Some(5_000), Some(6_000), 6_000),
            // Signs of life after the announcement cannot have renewed the lease.
            (Some(9_500), Some(6_000), 9_000),
            (Some(5_000), Some(9_500), 9_000),
        ] {
            let peer = node.peers.of_mut(id(2));
            (peer.slot_changed_ms, peer.frame_ms) = (slot_ms, frame_ms);
            assert_eq!(node.last_renewal_ms(id(2), 9_000), counts_from_ms, "{slot_ms:?} {frame_ms:?}");
        }
    }

    #[test]
    fn a_release_waits_for_the_announcement_and_the_lease() {
        let mut evicting = view(5, &[1, 2]);
        evicting.victims = NodeSet::of(id(3));
        let mut node = member();
        node.proposer = Proposer::Leading(Leading::of_test(evicting.id, 10_000));
        assert!(!node.in_step(|node, step| node.watchdogs_have_fired(&evicting, step)));
        let version = node.counters.slot_version;
        let cycle = |version, promised| {
            Some(Cycle { version, promised, unreadable: NodeSet::EMPTY, lost: NodeSet::EMPTY, at_ms: 10_000 })
        };
        let higher = Term { counter: 9, ..evicting.id.term };
        for (uuid, good) in [
            (DISK, None),
            (DISK, cycle(version - 1, Term::ZERO)),
            (DISK, cycle(version, higher)),
            (DISK + 1, cycle(version, Term::ZERO)),
        ] {
            (node.qdisk.uuid, node.qdisk.good_cycle, node.now_ms) = (uuid, good, 90_000);
            assert!(
                !node.in_step(|node, step| node.watchdogs_have_fired(&evicting, step)),
                "not announced: {uuid} {good:?}"
            );
            assert_eq!(node.watchdogs_fire_in_ms(&evicting), None);
        }
        (node.qdisk.uuid, node.qdisk.good_cycle) = (DISK, cycle(version, Term::ZERO));
        for (now_ms, fired) in [(90_000, false), (104_999, false), (105_000, true)] {
            node.now_ms = now_ms;
            assert_eq!(
                node.in_step(|node, step| node.watchdogs_have_fired(&evicting, step)),
                fired,
                "the lease is 15 s, from 90 s: {now_ms}"
            );
        }
    }

    #[test]
    fn a_heartbeat_renews_from_when_the_echoed_one_was_sent() {
        let mut node = member();
        assert_eq!(node.peers.next_number(9_000), 1);
        let echo = heartbeat(view(4, &[1, 2, 3]).id, Standing::empty());
        node.in_step(|node, step| node.heartbeat(id(2), &echo, step));
        assert_eq!(node.peers.of(id(2)).no_eviction_ms, Some(9_000));
    }

    #[test]
    fn a_read_renews_by_the_readable_slots() {
        let mut node = member();
        node.qdisk.own_slot = OwnSlot::Writable;
        node.qdisk.in_flight = Some((1, InFlight::Read(Some(1)), 10_000));
        (node.qdisk.cycle_began_ms, node.qdisk.sequence_ms) = (9_500, 9_000);
        let mut image = Box::new(Image::empty());
        image.header = Ok(HeaderFacts { uuid: DISK, adopted: true });
        image.slots[0] = SlotRead::Valid(node.own_slot());
        image.slots[1] = SlotRead::Unreadable;
        node.in_step(|node, step| node.qdisk_read(1, Ok(&image), step));
        assert_eq!(node.peers.of(id(2)).no_eviction_ms, None, "the slot of node 2 is damaged");
        assert_eq!(node.peers.of(id(3)).no_eviction_ms, Some(9_000), "the first use of the sequence counts");
    }

    #[test]
    fn only_a_later_incarnation_with_its_gate_shut_is_a_reboot() {
        let mut evicting = view(5, &[1, 2]);
        evicting.victims = NodeSet::of(id(3));
        let running = |incarnation: u32, alive: bool, standing: Standing, evicting: &View| {
            let mut node = member();
            node.peers.set_alive(id(3), alive, 0);
            let peer = node.peers.of_mut(id(3));
            peer.incarnation = Incarnation(incarnation);
            peer.heartbeat = Some(heartbeat(evicting.id, standing));
            !node.victims_running(evicting).is_empty()
        };
        assert!(running(5, true, Standing::empty(), &evicting), "the same incarnation");
        assert!(!running(6, true, Standing::empty(), &evicting));
        assert!(running(6, false, Standing::empty(), &evicting), "not heard both ways");
        assert!(running(6, true, Standing::GATE_OPEN, &evicting), "another view has admitted it");
        evicting.incarnations = Incarnations::NONE;
        assert!(running(6, true, Standing::empty(), &evicting), "the view names no incarnation of node 3");
    }
}

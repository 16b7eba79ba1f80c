//! A snapshot of the core's state for the console, the socket and tests. It includes the reason why the node waits.

use heapless::Vec;

use super::data::Registration;

use super::event::SelfFence;
pub use super::event::TargetRefusal;
use super::node::Node;
use super::patience::Forgiven;
use super::requests::{LastingAlarms, RequestRefused};
use super::trace::DrainWait;
use super::votes::{expected, quorum, votes_of};
use crate::base::limits::{DATA_DISKS_MAX, KEYS_MAX, NODES_MAX};
use crate::base::{ConfigStamp, Incarnation, NodeId, NodeSet, Phase, PrKey, Term, View, ViewId};
use crate::disk::{DiskError, HeaderFault, Standing};
use crate::scsi::{Held, PrError, TYPE_WERO};

/// Everything the status commands print.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Status {
    /// This node.
    pub node: NodeId,
    /// Its incarnation; 0 while it is being chosen.
    pub incarnation: Incarnation,
    /// Its stage.
    pub stage: Stage,
    /// The highest committed view known, and whether it is released.
    pub view: Option<(View, Phase)>,
    /// Highest term promised.
    pub promised: Term,
    /// This node's configuration.
    pub config: ConfigStamp,
    /// Votes of all configured nodes and of the quorum disk.
    pub expected_votes: u32,
    /// Votes needed: half of the expected votes, plus one.
    pub quorum: u32,
    /// Votes present now: those of living members, and those of the quorum disk if they count.
    pub total_votes: u32,
    /// Votes of the quorum disk; `None` if there is none, or if its votes do not count now.
    pub qdisk_votes: Option<u16>,
    /// Votes of this node.
    pub node_votes: u16,
    /// Does the view have quorum now?
    pub quorate: bool,
    /// This node's standing.
    pub standing: Standing,
    /// This node's score.
    pub score: u16,
    /// Age of the watchdog lease (see `watchdog`); `None` with reservation fencing.
    pub renewed_ms_ago: Option<u64>,
    /// The first condition that the node is waiting for, if any.
    pub waiting_for: Waiting,
    /// The alarms that wait for an operator of this node.
    pub alarms: LastingAlarms,
    /// Every configured node.
    pub nodes: Vec<NodeStatus, NODES_MAX>,
    /// The quorum disk, if one is configured.
    pub qdisk: Option<QdiskStatus>,
    /// The data disks.
    pub disks: Vec<DataStatus, DATA_DISKS_MAX>,
    /// The view under which the gate was opened; `None` if it is shut.
    pub gate_open: Option<ViewId>,
    /// Why the node resets its machine, if it does.
    pub self_fence: Option<SelfFence>,
}

/// The stages of a node, from start to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Stage {
    /// Chooses its incarnation: reads the disks, and asks its peers.
    Starting,
    /// Waits to be admitted to a view.
    Joining,
    /// Member of a committed view that is not released yet.
    Committed,
    /// Member of a released view.
    Released,
    /// Member of a view that has lost quorum.
    Blocked,
    /// A view excludes the node, which has yet to learn whether that view was committed.
    Excluded,
    /// Resets its machine.
    Fenced,
    /// Was asked to leave, and waits for a view without it.
    Leaving,
    /// Has left.
    Left,
}

/// The first thing that a node waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Waiting {
    /// Nothing: all is well.
    Nothing,
    /// The first reads and the first heartbeats.
    Startup,
    /// The clock is not set, and this node's earlier incarnations could not be read from a quorum disk.
    Clock,
    /// More votes.
    Votes {
        /// Votes present.
        have: u32,
        /// Votes needed.
        need: u32,
    },
    /// The named node, which coordinates or may propose a view. It has to admit this one, or release its view.
    Coordinator(NodeId),
    /// The network to these nodes. The quorum disk shows them alive, so they are not evicted yet.
    Network(NodeSet),
    /// Another machine runs as this node.
    Copy,
    /// More votes. The named node has some, but it runs another configuration.
    OtherConfig {
        /// The node.
        node: NodeId,
        /// Its configuration.
        theirs: ConfigStamp,
        /// This node's configuration.
        ours: ConfigStamp,
    },
    /// The adoption of the quorum disk. All nodes have to start, or the disk is formatted with
    /// `quorate qdisk format --adopt`.
    QdiskAdoption,
    /// The quorum disk's votes: a reservation refuses the writes of this node's slot.
    SlotRefused,
    /// This configuration, which a view names and this node does not have.
    Config(ConfigStamp),
    /// An operator: this configuration is active, and this node is not part of it.
    Removed(ConfigStamp),
    /// A data disk does not answer.
    DataDisk {
        /// Its index.
        disk: u8,
    },
    /// A target was refused.
    TargetRefused {
        /// Disk index.
        disk: u8,
        /// Why.
        why: TargetRefusal,
    },
    /// The removal of another cluster's key from a data disk. The key is never preempted automatically.
    ForeignKey {
        /// Disk index.
        disk: u8,
        /// The key.
        key: PrKey,
    },
    /// The proof that these victims are fenced.
    Fencing(NodeSet),
    /// The time that a target gets for the writes that it had accepted from evicted nodes.
    Drain(DrainWait),
    /// The end of these victims' writes on an NVMe disk.
    Abort(NodeSet),
    /// The time at which the watchdogs of all victims must have fired.
    Watchdogs {
        /// The victims.
        victims: NodeSet,
        /// Time until all of them must have fired; `None` before the victims are announced on the quorum disk.
        left_ms: Option<u64>,
    },
    /// Another node, which has to remove the key of this node's earlier incarnation. That key holds the reservation, so
    /// LIO refuses commands of this node.
    EarlierKey {
        /// Disk index.
        disk: u8,
    },
    /// The acknowledgement of the view by these members.
    Acks(NodeSet),
    /// The proof that only members can write to the data disks.
    Proof,
    /// The registration of this node's key.
    Registering,
    /// The coordinator's answer to this node's report that it is registered.
    JoinAnswer,
}

/// A configured node as this one sees it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct NodeStatus {
    /// Id.
    pub id: NodeId,
    /// Configured votes.
    pub votes: u16,
    /// Member of the committed view.
    pub member: bool,
    /// Heartbeats pass in both directions, and the node runs the same configuration.
    pub alive: bool,
    /// The configuration in its last heartbeat.
    pub config: ConfigStamp,
    /// The configuration that it has staged; `ConfigStamp::NONE` if none.
    pub staged: ConfigStamp,
    /// Its configuration, if it is reachable and its configuration differs from this node's.
    pub other_config: Option<ConfigStamp>,
    /// Latest incarnation heard.
    pub incarnation: Incarnation,
    /// The standing in its last heartbeat.
    pub standing: Standing,
    /// The score in its last heartbeat.
    pub score: u16,
    /// Age of the newest heartbeat of this node that it has echoed; `None` if it has echoed none.
    pub heard_ms_ago: Option<u64>,
    /// Its longest silence in the last hour; 0 for this node.
    pub longest_silence_ms: u64,
    /// The standstill that it is forgiven.
    pub forgiven: Forgiven,
    /// Age of the last change of its slot on the quorum disk. For this node: age of the last good cycle. `None` if
    /// there was none.
    pub slot_ms_ago: Option<u64>,
    /// The fenced nodes whose keys it has seen come back, until its operator dismisses that.
    pub returned_keys: NodeSet,
    /// Evicted, and not yet proven fenced.
    pub victim: bool,
    /// Why an operator may not evict it now. For this node: why it may not leave.
    pub fence_refused: Option<RequestRefused>,
    /// Why an operator may not confirm now that it is off.
    pub ack_refused: Option<RequestRefused>,
    /// Remaining admission delay after repeated failures; 0 if it may join now.
    pub kept_out_ms: u64,
}

/// The quorum disk as this node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct QdiskStatus {
    /// Configured votes.
    pub votes: u16,
    /// It works, and is this cluster's disk.
    pub usable: bool,
    /// Age of the last good cycle, even if there were errors since.
    pub good_ms_ago: Option<u64>,
    /// Duration of the last good cycle.
    pub cycle_ms: u64,
    /// Why the header does not match this cluster's quorum disk.
    pub fault: Option<HeaderFault>,
    /// An operation is overdue and has not returned.
    pub hung: bool,
    /// The last error, until the next good cycle.
    pub error: Option<DiskError>,
    /// The quorum disk is on the LUN of the first data disk.
    pub shares_lun: bool,
    /// Its uuid; 0 if it was not read yet.
    pub uuid: u128,
    /// The cluster, or the operator who formatted the disk, has adopted this uuid.
    pub adopted: bool,
    /// Number of operations that failed since the start.
    pub errors: u32,
    /// Nodes whose slots are damaged, with no cached copy on this node.
    pub lost: NodeSet,
}

/// A data disk as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DataStatus {
    /// It answers in time, and its target was not refused.
    pub usable: bool,
    /// A command is overdue and has not returned.
    pub hung: bool,
    /// This node's key is on it.
    pub registered: bool,
    /// The registered keys as last read.
    pub keys: Vec<PrKey, KEYS_MAX>,
    /// PRGENERATION as last read.
    pub generation: u32,
    /// The reservation as last read.
    pub reservation: Option<Held>,
    /// Age of the last READ KEYS.
    pub read_ms_ago: Option<u64>,
    /// The target supports PREEMPT AND ABORT; `None` until probed.
    pub abort: Option<bool>,
    /// The target is LIO, whose abort is not used.
    pub lio: bool,
    /// The time that every fence waits for the writes in its queue.
    pub drain_ms: u32,
    /// The target keeps registrations over a power loss; `None` until probed.
    pub persist: Option<bool>,
    /// Why the target is refused, if it is.
    pub refused: Option<TargetRefusal>,
    /// The last error, until the next good answer.
    pub error: Option<PrError>,
}

impl Node {
    /// A snapshot of the present state.
    pub fn status(&self, now_ms: u64) -> Status {
        let now_ms = now_ms.max(self.now_ms);
        let (total_votes, qdisk_counts) = self.present_votes();
        let nodes = self.settings.nodes.iter().map(|node| self.node_status(node, now_ms)).collect();
        let disks = (0..self.disks.len()).map(|index| self.data_status(index, now_ms)).collect();
        Status {
            node: self.me(),
            incarnation: self.incarnation,
            stage: self.stage(),
            view: self.committed.map(|view| (view, self.committed_phase)),
            promised: self.acceptor.promised(),
            config: self.config,
            expected_votes: expected(&self.settings),
            quorum: quorum(&self.settings),
            total_votes,
            qdisk_votes: self.settings.qdisk.filter(|_| qdisk_counts).map(|qdisk| qdisk.votes),
            node_votes: self.settings.votes[self.me().index()],
            quorate: self.is_quorate(),
            standing: self.standing(),
            score: self.score.sum,
            renewed_ms_ago: self.renewed_ms().map(|at| now_ms.saturating_sub(at)),
            waiting_for: self.waiting_for(),
            alarms: self.alarms,
            nodes,
            qdisk: self.settings.qdisk.map(|settings| QdiskStatus {
                votes: settings.votes,
                usable: self.qdisk_usable(),
                good_ms_ago: self.qdisk.last_good_ms.map(|at| now_ms - at),
                cycle_ms: self.qdisk.cycle_took_ms,
                fault: self.qdisk.header_fault,
                hung: self.qdisk.hung,
                error: self.qdisk.error,
                shares_lun: self.settings.shares_lun,
                uuid: self.qdisk.uuid,
                adopted: self.qdisk_adopted(),
                errors: self.qdisk.errors,
                lost: self.settings.nodes.iter().filter(|node| self.slot_is_lost(*node)).collect(),
            }),
            disks,
            gate_open: self.gate,
            self_fence: self.self_fenced,
        }
    }

    fn stage(&self) -> Stage {
        if self.self_fenced.is_some() {
            return Stage::Fenced;
        }
        if self.left.is_some() {
            return Stage::Left;
        }
        if self.leaves() {
            return Stage::Leaving;
        }
        if self.is_starting() {
            return Stage::Starting;
        }
        if self.pending_exclusion.is_some() {
            return Stage::Excluded;
        }
        match self.joined_view() {
            None => Stage::Joining,
            Some(_) if !self.is_quorate() => Stage::Blocked,
            Some(_) if self.committed_phase == Phase::Released => Stage::Released,
            Some(_) => Stage::Committed,
        }
    }

    /// The first unmet condition, in the order in which an admin would check.
    fn waiting_for(&self) -> Waiting {
        if self.incarnation == Incarnation::NONE && self.clone_suspected() {
            return Waiting::Copy;
        }
        if self.is_starting() {
            let needs_clock = self.boot.clock_s == 0 && (!self.knows_earlier_incarnations() || self.slot_is_refused());
            let qdisk_fails = self.qdisk.error.is_some() || self.qdisk.hung;
            return match self.disks.iter().find(|disk| disk.error.is_some() || disk.hung) {
                _ if needs_clock => Waiting::Clock,
                Some(disk) if qdisk_fails => Waiting::DataDisk { disk: disk.index },
                None if qdisk_fails => self.waiting_for_votes(),
                _ => Waiting::Startup,
            };
        }
        self.waiting_for_data_disk().unwrap_or_else(|| match self.joined_view() {
            None => self.waiting_to_join(),
            Some(view) => self.waiting_in(&view),
        })
    }

    /// The first data disk that is at fault.
    fn waiting_for_data_disk(&self) -> Option<Waiting> {
        let released = self.gate.is_some() && self.committed_phase == Phase::Released;
        for (index, data) in self.disks.iter().enumerate() {
            let disk = index as u8;
            let other = data.reservation.filter(|held| held.kind != TYPE_WERO);
            if let Some(why) = data.refused.or(other.map(|held| TargetRefusal::OtherReservation(held.kind))) {
                return Some(Waiting::TargetRefused { disk, why });
            }
            // A foreign key blocks only the release of a view.
            if let Some(key) = self.foreign_key(index).filter(|_| !released) {
                return Some(Waiting::ForeignKey { disk, key });
            }
            if !data.usable() {
                return Some(Waiting::DataDisk { disk });
            }
        }
        None
    }

    /// The first node that is heard and runs another configuration.
    fn other_config(&self) -> Option<Waiting> {
        let mut heard = self.settings.nodes.iter().filter(|node| self.is_heard(*node));
        let (node, theirs) = heard.find_map(|node| Some((node, self.peers.of(node).foreign_config?)))?;
        Some(Waiting::OtherConfig { node, theirs, ours: self.config })
    }

    /// The reason why this node is not a member.
    fn waiting_to_join(&self) -> Waiting {
        if let Some(config) = self.removed() {
            return Waiting::Removed(config);
        }
        if let Some(config) = self.wanted_config() {
            return Waiting::Config(config);
        }
        if let Some(other) = self.other_config() {
            return other;
        }
        if let Some(coordinator) = self.living_coordinator() {
            return Waiting::Coordinator(coordinator);
        }
        if !self.could_be_quorate() {
            if self.qdisk_usable() && !self.qdisk_adopted() {
                return Waiting::QdiskAdoption;
            }
            if self.slot_is_refused() {
                return Waiting::SlotRefused;
            }
            return self.waiting_for_votes();
        }
        let heard = self.hears().iter().find(|node| *node != self.me());
        self.waiting_for_network().unwrap_or(heard.map_or(Waiting::Startup, Waiting::Coordinator))
    }

    /// `Waiting::Network`, if the quorum disk shows live nodes that are unreachable.
    fn waiting_for_network(&self) -> Option<Waiting> {
        Some(self.alive_on_disk_only()).filter(|unheard| !unheard.is_empty()).map(Waiting::Network)
    }

    /// `Waiting::Votes`, counting the live nodes and, if this node may claim it, the quorum disk.
    fn waiting_for_votes(&self) -> Waiting {
        let qdisk =
            if self.may_claim_qdisk() { self.settings.qdisk.map_or(0, |qdisk| u32::from(qdisk.votes)) } else { 0 };
        Waiting::Votes { have: votes_of(&self.settings, self.hears()) + qdisk, need: quorum(&self.settings) }
    }

    /// Why this member of the view is blocked; `Nothing` if it is not.
    fn waiting_in(&self, view: &View) -> Waiting {
        let alone = self.committed_phase < Phase::Released && self.peers.alive().is_empty();
        if let Some(disk) = self.held_by_earlier_key().filter(|_| alone) {
            return Waiting::EarlierKey { disk: disk as u8 };
        }
        if !self.is_quorate() {
            if let Some(other) = self.other_config() {
                return other;
            }
            return self
                .waiting_for_network()
                .unwrap_or(Waiting::Votes { have: self.present_votes().0, need: quorum(&self.settings) });
        }
        if let Some(network) = self.waiting_for_network().filter(|_| self.delays_evictions) {
            return network;
        }
        if !self.registered() {
            return Waiting::Registering;
        }
        if self.committed_phase < Phase::Released {
            return self.waiting_for_release(view);
        }
        if self.gate.is_none() { Waiting::JoinAnswer } else { Waiting::Nothing }
    }

    /// The reason why the committed view is not released. Only the coordinator knows the details.
    fn waiting_for_release(&self, view: &View) -> Waiting {
        let Some(led) = self.led_view() else {
            return view.coordinator().map_or(Waiting::Nothing, Waiting::Coordinator);
        };
        let running = self.victims_running(&led);
        let unaborted = self.unaborted_victims(&led);
        let acks = self.unacknowledged(view);
        let left_ms = self.watchdogs_fire_in_ms(&led);
        if self.settings.watchdog().is_some() && !running.is_empty() && left_ms != Some(0) {
            Waiting::Watchdogs { victims: running, left_ms }
        } else if !unaborted.is_empty() {
            Waiting::Abort(unaborted)
        } else if let Some(wait) = self.drain_wait() {
            Waiting::Drain(wait)
        } else if !led.victims.is_empty() {
            Waiting::Fencing(led.victims)
        } else if !acks.is_empty() {
            Waiting::Acks(acks)
        } else {
            Waiting::Proof
        }
    }

    fn node_status(&self, node: NodeId, now_ms: u64) -> NodeStatus {
        let me = node == self.me();
        let peer = self.peers.of(node);
        let view = self.committed;
        let incarnation = if me { self.incarnation } else { peer.incarnation };
        let member = view.is_some_and(|view| view.has_member(node, incarnation));
        NodeStatus {
            id: node,
            votes: self.settings.votes[node.index()],
            member,
            alive: me || self.peers.is_alive(node),
            config: self.configs_of(node).0,
            staged: self.configs_of(node).1,
            other_config: peer.foreign_config.filter(|_| self.is_heard(node)),
            incarnation,
            standing: if me { self.standing() } else { peer.standing() },
            score: if me { self.score.sum } else { peer.heartbeat.map_or(0, |last| last.score) },
            heard_ms_ago: peer.echoed_ms.map(|at| now_ms.saturating_sub(at)),
            longest_silence_ms: peer.silences.longest_ms(now_ms),
            forgiven: self.forgiven(node),
            slot_ms_ago: if me { self.qdisk.last_good_ms } else { peer.slot_changed_ms }
                .map(|at| now_ms.saturating_sub(at)),
            returned_keys: match peer.heartbeat.filter(|_| self.peers.is_alive(node)) {
                _ if me => self.alarms.returned_keys,
                heartbeat => heartbeat.map_or(NodeSet::EMPTY, |last| last.returned_keys),
            },
            ack_refused: self.may_acknowledge(node).err(),
            kept_out_ms: if self.peers.is_alive(node) && !member { self.kept_out_ms(node) } else { 0 },
            fence_refused: if me { self.may_leave().err() } else { self.may_fence(node).err() },
            victim: self.committed_phase < Phase::Released && view.is_some_and(|view| view.victims.contains(node)),
        }
    }

    fn data_status(&self, index: usize, now_ms: u64) -> DataStatus {
        let disk = &self.disks[index];
        DataStatus {
            usable: disk.usable(),
            hung: disk.hung,
            registered: disk.registration == Registration::Verified,
            keys: disk.keys.clone(),
            generation: disk.generation,
            reservation: disk.reservation,
            read_ms_ago: disk.keys_ms.map(|at| now_ms.saturating_sub(at)),
            abort: disk.probe.abort,
            lio: disk.is_lio(),
            drain_ms: if disk.probe.abort.is_some() { self.drain_ms(disk) } else { 0 },
            persist: disk.probe.persist,
            refused: disk.refused,
            error: disk.error,
        }
    }
}

//! The questions that the agent asks between two steps.

use heapless::Vec;

use super::Node;
use crate::base::directives::ServiceRequest;
use crate::base::limits::LOCKSPACES_MAX;
use crate::base::service::{Fault, ServiceReport, State};
use crate::base::{ConfigStamp, DiskSet, Incarnation, NodeId, NodeSet, ServiceId, View};
use crate::cluster::cx::End;
use crate::cluster::event::Grade;
use crate::cluster::event::{FailedStart, Settings, Withdrawals};
use crate::cluster::leaving::Outlook;
use crate::cluster::lockspaces::{LockspaceStatus, WaitingFor};
use crate::cluster::policy::{flapping, outage, plan};
use crate::cluster::requests::{Departure, LastingAlarms, NeedsReboot, RequestRefused};
use crate::cluster::rules::{configs, departure, disk_changes, flags, incarnation, proof, prospects, quorum};
use crate::cluster::services::{Evidence, Overview, ServiceRefused, Supervised, glue as services};
use crate::cluster::status::{DiskRole, Status, snapshot};
use crate::disk::NodeFlags;
use crate::wire::{EvictionRequest, Message};

impl Node {
    /// A snapshot of the present state.
    pub fn status(&self, now_ms: u64) -> Status {
        let mut status = snapshot::of(&self.cx, &self.state, &self.policy, self.flags(), self.alarms, now_ms);
        let held_for = self.lockspaces.held_for();
        status.nodes.iter_mut().filter(|row| held_for.contains(row.id)).for_each(|row| row.ack_refused = None);
        status
    }

    // ---- identity ---------------------------------------------------------------------------------------------------

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.cx.me()
    }

    /// This incarnation; 0 while it is being chosen.
    pub fn incarnation(&self) -> Incarnation {
        self.cx.incarnation
    }

    /// This incarnation, once it may be announced to peers; 0 until then.
    pub fn announced_incarnation(&self) -> Incarnation {
        if self.cx.is_starting() { Incarnation::NONE } else { self.cx.incarnation }
    }

    /// The highest known incarnation of a node.
    pub fn known_incarnation(&self, node: NodeId) -> Incarnation {
        incarnation::known(&self.state, node)
    }

    /// The answer to a frame of `node` that was refused (see `wire::verifier`), if it needs one. `asks`: the sender has
    /// no incarnation yet and asks for the highest one that others know.
    pub fn greeting(&self, now_ms: u64, node: NodeId, asks: bool) -> Option<Message> {
        incarnation::greeting(&self.cx, &self.state, now_ms, node, asks)
    }

    // ---- membership -------------------------------------------------------------------------------------------------

    /// The coordinator of the committed view.
    pub fn coordinator(&self) -> Option<NodeId> {
        self.state.member.coordinator()
    }

    /// The committed view if this incarnation is a member, and whether that view is active and has quorum.
    pub fn followed(&self) -> Option<(&View, bool)> {
        let view = self.state.member.joined(&self.cx)?;
        Some((view, self.state.member.is_active() && quorum::is_quorate(&self.cx, &self.state)))
    }

    /// The last incarnations that were evicted or have left, oldest first.
    pub fn departures(&self) -> &[Departure] {
        self.state.departures.all()
    }

    /// Remaining admission delay for `node`, provided that it stays reachable; 0 if it may join now.
    pub fn kept_out_ms(&self, node: NodeId) -> u64 {
        flapping::kept_out_ms(&self.cx, &self.state, node)
    }

    /// When this node last began to doubt the network to a peer. The agent then runs the heuristics at once. `None` if
    /// the regular runs suffice.
    pub fn doubts_since_ms(&self) -> Option<u64> {
        outage::doubts_since_ms(&self.cx, &self.policy.detector)
    }

    /// Is a peer silent, so that the tests of the clients' network may soon decide a tie?
    pub fn doubts_network(&self) -> bool {
        outage::doubts_network(&self.cx, &self.state, &self.policy.detector)
    }

    // ---- operators --------------------------------------------------------------------------------------------------

    /// May this node request the eviction of `node` now? Returns the incarnation that would be evicted.
    ///
    /// # Errors
    /// The reason why not.
    pub fn may_fence(&self, node: NodeId) -> Result<EvictionRequest, RequestRefused> {
        self.policy.requests.may_fence(&self.cx, &self.state, node)
    }

    /// May this node leave now, so that the remaining members can go on?
    ///
    /// # Errors
    /// The reason why not.
    pub fn may_leave(&self) -> Result<(), RequestRefused> {
        self.policy.requests.may_go(&self.cx, &self.state, self.cx.me()).map(|_| ())
    }

    /// True if this node and all other members have asked to leave, so that no answer will come.
    pub fn all_leave(&self) -> bool {
        departure::all_leave(&self.cx, &self.state)
    }

    /// The observations for `Leaving::turn`.
    pub fn outlook_of_leave(&self) -> Outlook {
        Outlook {
            has_joined: self.has_joined(),
            is_quorate: quorum::is_quorate(&self.cx, &self.state),
            may_go: matches!(self.cx.ended, Some(End::Left(_))) || self.all_leave(),
            is_stuck: self.services.held().any(|report| report.state == State::Stuck && report.was_well),
            refused: self.may_leave().err(),
            handover: self.services.handover(),
        }
    }

    /// Has the gate opened?
    pub fn has_joined(&self) -> bool {
        self.state.member.gate_is_open()
    }

    /// May an operator confirm on this node that the machine of `node` is off? Returns the incarnation that this
    /// covers.
    ///
    /// # Errors
    /// The reason why not.
    pub fn may_confirm_off(&self, node: NodeId) -> Result<EvictionRequest, RequestRefused> {
        let for_a_fence = proof::may_confirm_off(&self.cx, &self.state, node);
        if for_a_fence.is_err()
            && self.lockspaces.held_for().contains(node)
            && let Some(view) = self.state.member.committed()
        {
            return Ok(EvictionRequest { node, incarnation: view.incarnations.of(node) });
        }
        for_a_fence
    }

    /// Why no further incarnation may begin in this boot once this one has left; `None` if one may.
    pub fn needs_reboot(&self) -> Option<NeedsReboot> {
        departure::needs_reboot(&self.state, self.flags())
    }

    // ---- data disks -------------------------------------------------------------------------------------------------

    /// The disks that may get commands: index, entry in `DiskList`, and role. One that is no longer configured stays
    /// until this node has taken its key from it.
    pub fn data_disks(&self) -> impl Iterator<Item = (usize, u32, DiskRole)> + Clone {
        self.state.disks.in_any_role().iter().map(|disk| (disk.index().into(), disk.checksum(), disk.role()))
    }

    /// The disks that the agent has to withdraw from the machine.
    pub fn withdrawals(&self) -> Withdrawals {
        disk_changes::withdrawals(&self.cx, &self.state)
    }

    /// The disks of the last `Event::Withdrawn` that are still wanted.
    pub fn withdrawn(&self) -> DiskSet {
        self.state.disks.withdrawn()
    }

    // ---- configurations ---------------------------------------------------------------------------------------------

    /// The core's part of the active configuration.
    pub fn settings(&self) -> &Settings {
        &self.cx.settings
    }

    /// Version and checksum of the staged configuration; `ConfigStamp::NONE` if there is none.
    pub fn staged_config(&self) -> ConfigStamp {
        self.state.configs.staged_stamp()
    }

    /// The active and the staged configuration of a node, according to its last heartbeat.
    pub fn configs_of(&self, node: NodeId) -> (ConfigStamp, ConfigStamp) {
        configs::of(&self.cx, &self.state, node)
    }

    /// The configuration that the agent should fetch: a view on a slot or in a promise names it, or peers run it.
    pub fn wanted_config(&self) -> Option<ConfigStamp> {
        plan::wanted_config(&self.cx, &self.state)
    }

    /// Peers that have a configuration for this node: the wanted one, or if none is wanted, any later one that they
    /// have staged.
    pub fn offered_configs(&self) -> impl Iterator<Item = (NodeId, ConfigStamp)> + '_ {
        plan::offered_configs(&self.cx, &self.state)
    }

    /// May this configuration be staged now?
    pub fn may_stage(&self, next: &Settings) -> bool {
        configs::may_stage(&self.cx, &self.state, next, self.wanted_config() == Some(next.stamp()))
    }

    /// The answer to a frame of a node that is not in the configuration. `None` unless this node is a member.
    pub fn removal_notice(&self) -> Option<Message> {
        configs::removal_notice(&self.cx, &self.state)
    }

    // ---- lockspaces and services ------------------------------------------------------------------------------------

    /// The lockspaces of this node. On the coordinator, also what each pending change is waiting for.
    pub fn lockspaces_status(&self) -> Vec<(LockspaceStatus, Option<WaitingFor>), LOCKSPACES_MAX> {
        self.lockspaces.status(&self.cx, &self.state)
    }

    /// Until when this node may answer on the addresses and ports of its services (rule V5). Every step may move this
    /// time, in either direction. The caller withdraws them while it is in the past, also if no step is taken.
    pub fn service_lease_ms(&self) -> u64 {
        services::lease_ms(&self.cx, &self.state)
    }

    /// The services of the cluster; `None` if this node is not a member. Without quorum, the reports of other nodes may
    /// be outdated.
    pub fn service_overview(&self) -> Option<Overview<'_>> {
        services::overview(&self.cx, &self.services)
    }

    /// The input of a `Probation`.
    pub fn evidence(&self, now_ms: u64) -> Evidence<'_> {
        let Node { cx, state, .. } = self;
        let hears_all = |view: &View| {
            view.members.is_subset(state.peers.reachable()) && prospects::silent(state, view.members).is_empty()
        };
        let works = state.member.is_active() && quorum::is_quorate(cx, state);
        Evidence {
            now_ms,
            active: cx.config,
            staged: state.configs.staged().map(|next| (self.staged_config(), &next.services[..])),
            overview: self.service_overview(),
            is_calm: works && state.member.joined(cx).is_some_and(hears_all),
        }
    }

    /// The members whose reports do not reach this node, although the coordinator hears them.
    pub fn out_of_earshot(&self) -> NodeSet {
        let members = self.followed().map_or(NodeSet::EMPTY, |(view, _)| view.members);
        members.without(self.state.peers.reachable()).without(prospects::silent(&self.state, members))
    }

    /// The resource of a service that this node is starting or stopping.
    pub fn busy_resource(&self, service: ServiceId) -> Option<u8> {
        self.services.busy_resource(service)
    }

    /// The alarms that wait for an operator of this node.
    pub fn alarms(&self) -> LastingAlarms {
        self.alarms
    }

    /// The services that this node supervises.
    pub fn supervised(&self) -> impl Iterator<Item = Supervised<'_>> + Clone {
        self.services.supervised()
    }

    /// The services whose last start on this node has failed. A machine that can keep them over a reboot gives them to
    /// its next agent as `Event::StartFailedBefore` (rule S12).
    pub fn failed_starts(&self) -> impl Iterator<Item = FailedStart> {
        self.services.failed_starts()
    }

    /// The longest time that stopping all services may take.
    pub fn services_stop_ms(&self) -> u64 {
        self.supervised().map(|service| service.spec.longest_stop_ms()).max().unwrap_or(0)
    }

    /// True if this node holds no service.
    pub fn services_are_stopped(&self) -> bool {
        !self.services.holds_any()
    }

    /// True if all that this node still holds is in use by something else, such as a container.
    pub fn services_are_kept_busy(&self) -> bool {
        let is_busy = |report: ServiceReport| report.failure.is_some_and(|failure| failure.fault == Fault::Busy);
        self.services.held().all(|report| report.state == State::Stuck && is_busy(report))
    }

    /// Rule S17: true while a service goes on running because its stop was refused.
    pub fn has_refused_a_stop(&self) -> bool {
        let is_refused = |report: ServiceReport| report.failure.is_some_and(|it| it.fault == Fault::STOP_REFUSED);
        let is_untouched = |report: ServiceReport| report.state == State::Stuck && report.was_well && !report.busy;
        self.services.held().any(|report| is_untouched(report) && is_refused(report))
    }

    /// Does the router of the clients' network answer a peer? Heuristics take the place of the router in its flags.
    pub fn peer_hears_router(&self) -> bool {
        // A node that has just started has tested nothing yet.
        let hears = |it: NodeFlags| it.contains(NodeFlags::GATE_OPEN) && flags::uplink(it) == Grade::Good;
        !self.cx.needs_heuristics()
            && self.state.peers.alive().iter().any(|node| hears(self.state.peers.of(node).flags()))
    }

    /// The request of this node's operator that no view has carried out yet.
    pub fn pending_service_request(&self) -> Option<ServiceRequest> {
        self.services.pending()
    }

    /// Would this request be accepted? Returns it as it would be carried out. Without quorum only `Stop` is accepted,
    /// and takes effect on this node alone until quorum returns.
    ///
    /// # Errors
    /// The reason why not.
    pub fn may_request(&self, request: ServiceRequest) -> Result<ServiceRequest, ServiceRefused> {
        services::may_request(&self.cx, &self.state, &self.services, request)
    }
}

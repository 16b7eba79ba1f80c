//! Glue between `services` and the node, and the lease under which a node keeps its services.

use super::data::DataDisk;
use super::event::{Action, Op};
use super::node::Node;
use super::requests::DepartureReason;
use super::services::{Context, Effects, Overview, ServiceRefused, Services};
use super::step::Step;
use super::trace::{ServiceEvent, Trace};
use super::votes::quorum;
use crate::base::directives::{ServiceRequest, Verb};
use crate::base::service::Operation;
use crate::base::{Directives, NodeId, NodeSet, Phase, ServiceId, View};
use crate::wire::{Message, ServicesReport};

/// Without quorum, the lease ends this many disk intervals after a READ KEYS was issued that listed the node's key.
const LEASE_INTERVALS: u64 = 2;
/// That command was issued before the fence, so the lease of an evicted node has ended this many after the release.
const TAKEOVER_INTERVALS: u64 = LEASE_INTERVALS + 1;

impl Effects for Step<'_> {
    fn begin(&mut self, service: ServiceId, resource: u8, operation: Operation, timeout_ms: u32) -> Op {
        let op = self.next_op();
        self.push(Action::Resource { op, service, resource, operation, timeout_ms });
        op
    }

    fn log(&mut self, event: ServiceEvent) {
        self.trace(Trace::Service(event));
    }
}

impl Node {
    /// Calls `act` if this node is a member of a cluster that has, or had, services.
    fn with_services<T>(&mut self, act: impl FnOnce(&mut Services, &Context<'_>) -> T) -> Option<T> {
        if self.settings.services.is_empty() && !self.services.is_in_use() {
            return None;
        }
        let view = self.joined_view().filter(|view| view.config == self.config)?;
        let candidates = self.service_overview().map_or(NodeSet::EMPTY, |overview| overview.reset_candidates());
        let can_spare = |node: &NodeId| self.votes_without(&view, NodeSet::of(*node)) >= quorum(&self.settings);
        let cx = Context {
            now_ms: self.now_ms,
            me: self.me(),
            view: &view,
            specs: &self.settings.services,
            timing: self.settings.timing,
            released: self.committed_phase == Phase::Released,
            quorate: self.is_quorate(),
            gate_open: self.gate.is_some(),
            disks_ok: self.disks.iter().all(DataDisk::usable),
            disks_read_ms: self.disks.iter().map(|disk| disk.own_key_ms.unwrap_or(0)).min().unwrap_or(u64::MAX),
            leased: self.now_ms < self.service_lease_ms(),
            endpoints_free: self.now_ms >= self.takeover_ms(),
            resettable: candidates.union(NodeSet::of(self.me())).iter().filter(can_spare).collect(),
        };
        Some(act(&mut self.services, &cx))
    }

    pub(super) fn poll_services(&mut self, step: &mut Step<'_>) {
        let polled = self.with_services(|services, cx| {
            let before = services.amended(cx.view.id);
            services.poll(cx, step).map(|is_done| !is_done || services.amended(cx.view.id) != before)
        });
        match polled {
            Some(Ok(progressed)) => step.progressed |= progressed,
            Some(Err(reason)) => self.self_fence(reason, step),
            None => {}
        }
        // The audit would do the same, but a move should not wait for it.
        if let Some(stopped_ms) = self.services.unconfirmed_stop_ms() {
            for disk in self.disks.iter_mut().filter(|disk| disk.issued_ms < stopped_ms) {
                disk.read_keys_after(step.counters.op);
            }
        }
    }

    pub(super) fn drive_services(&mut self, step: &mut Step<'_>) {
        self.with_services(|services, cx| {
            let others = cx.view.members.without(NodeSet::of(cx.me));
            if let Some(report) = services.drive(cx, step).filter(|_| !others.is_empty()) {
                step.send(others, Message::Services(report));
            }
        });
    }

    pub(super) fn services_reported(&mut self, from: NodeId, report: &ServicesReport, step: &mut Step<'_>) {
        if self.committed.is_some_and(|view| view.has_member(from, self.incarnation_of(from))) {
            self.services.reported(from, report, &self.settings.services, step);
        }
    }

    /// The directives of the successor of `base`.
    pub(super) fn next_directives(&self, base: Option<&View>) -> Directives {
        let base = base.filter(|_| !self.settings.services.is_empty());
        base.map_or(Directives::NONE, |base| self.services.amended(base.id).unwrap_or(base.directives))
    }

    /// Until when this node may answer on the addresses and ports of its services (rule V5). Every step may move this
    /// time, in either direction. The caller withdraws them while it is in the past, also if no step is taken.
    pub fn service_lease_ms(&self) -> u64 {
        if self.is_over() {
            return 0;
        }
        let feeds = self.settings.watchdog().is_some() && self.may_feed_watchdog(self.now_ms);
        if self.is_quorate() || feeds {
            return self.now_ms + self.suspect_ms();
        }
        // One disk is enough: no view without this node is released while any disk has its key.
        let read_ms = self.disks.iter().filter_map(|disk| disk.own_key_ms).max();
        read_ms.map_or(0, |read_ms| read_ms + LEASE_INTERVALS * self.disk_interval_ms())
    }

    /// When the leases of all evicted nodes have ended. Those evicted before this node joined were fenced before its
    /// gate opened.
    fn takeover_ms(&self) -> u64 {
        let evicted = self.departures.iter().filter(|departure| departure.reason != DepartureReason::Left);
        let fenced_ms = evicted.filter_map(|departure| departure.released_ms).fold(self.gate_opened_ms, u64::max);
        fenced_ms + TAKEOVER_INTERVALS * self.disk_interval_ms()
    }

    /// The next end of the lease or takeover of an address. Checks and probes can wait for the next heartbeat.
    pub(super) fn services_deadline_ms(&self) -> Option<u64> {
        let times_ms = self.services.holds_any().then(|| [self.takeover_ms(), self.service_lease_ms()])?;
        times_ms.into_iter().filter(|time_ms| *time_ms > self.now_ms).min()
    }

    /// The services of the cluster; `None` if this node is not a member. Without quorum, the reports of other nodes may
    /// be outdated.
    pub fn service_overview(&self) -> Option<Overview<'_>> {
        self.services.overview(&self.settings.services).filter(|overview| overview.view.config == self.config)
    }

    /// The resource of a service that this node is starting or stopping.
    pub fn busy_resource(&self, service: ServiceId) -> Option<u8> {
        self.services.busy_resource(service)
    }

    /// The version of the configuration that defines the resources in `Action::Resource`. It only ever changes to that
    /// of the active configuration.
    pub fn supervised_version(&self) -> u32 {
        self.services.supervised_version()
    }

    /// True if this node holds no service, and if no service would wait for it after it has left. Without quorum the
    /// latter cannot be helped.
    pub fn services_are_stopped(&self) -> bool {
        let recorded = self.joined_view().is_some_and(|view| view.directives.owners().contains(self.me()));
        !(self.services.holds_any() || (recorded && self.is_quorate() && !self.settings.services.is_empty()))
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
        if self.settings.services.is_empty() {
            return Err(ServiceRefused::Unknown);
        }
        let overview = self.service_overview().ok_or(ServiceRefused::NoQuorum)?;
        match (self.is_quorate(), request.verb) {
            (false, Verb::Stop) => overview.index(request.service).map(|_| request).ok_or(ServiceRefused::Unknown),
            (false, _) => Err(ServiceRefused::NoQuorum),
            (true, _) if self.services.pending().is_some() => Err(ServiceRefused::Pending),
            (true, _) => overview.check(request),
        }
    }

    pub(super) fn request_service(&mut self, request: ServiceRequest) {
        match self.may_request(request) {
            Ok(request) if self.is_quorate() => self.services.request(request, self.now_ms),
            Ok(request) => self.services.stop_here(request.service),
            Err(_) => {}
        }
    }
}

//! Connects the core's services with their resources and with the state of the operating system.

use super::Agent;
use crate::agent::host::system::Host;
use crate::agent::storage::key_watch::KeyWatch;
use crate::base::{DiskSet, PrKey};
use crate::cluster::event::{Event, System};
use crate::cluster::leaving::{End, Leaving, Manner};
use crate::drv::os::clock;
use crate::resource::guard::wishes::{Claims, Phase};

impl Agent {
    /// Passes the results of operations to the core.
    pub(super) fn take_resources(&mut self) {
        while let Some(event) = self.resources.collect(clock::boottime_ms(), &mut self.event_log) {
            self.step(event);
        }
    }

    /// Rule X8: the guards of a node that has left end with its key. They stay if the others have not agreed, since the
    /// key may stay too.
    pub(super) fn watch_key(&mut self, end: End) {
        if end == End::Unanswered || self.resources.guards.have_ended() {
            return;
        }
        let key = PrKey::new(self.cluster.id, self.node.id(), self.machine.incarnation);
        // No member is left to remove the key, or to own a service. The next view fences this node first.
        let is_last = self.node.all_leave() || self.cluster.nodes.len() == 1;
        self.key_watch = Some(KeyWatch::new(key, if is_last { DiskSet::EMPTY } else { self.machine.disks.active() }));
    }

    /// Tells the keeper of the guards the state of this node.
    pub(super) fn guard_devices(&mut self) {
        let (now_ms, disks) = (clock::boottime_ms(), &self.machine.disks);
        let has_left = self.key_watch.as_mut().is_some_and(|watch| watch.turn(now_ms, disks));
        if self.settled_version != self.cluster.version
            && self.node.service_overview().is_some_and(|it| it.has_only(self.cluster.version))
        {
            self.settled_version = self.cluster.version;
        }
        let keeps_former = self.settled_version != self.cluster.version;
        let phase = Phase { keeps_former, has_left, ..phase_of(self.host, disks.has_inherited_claims()) };
        // The withdrawal of an emulated disk claims nothing.
        let withdrawn = if self.emulated { DiskSet::EMPTY } else { self.node.withdrawals().disks };
        self.resources.guard(now_ms, &self.cluster, phase, withdrawn, |index| disks.infos()[index].device.to_string());
    }

    /// Rule S17: true if a failed stop would not let the services stay. They had better stop as far as they can.
    fn must_stop_services(&self) -> bool {
        let may_stay = matches!(self.leaving, Leaving::No | Leaving::Closing { manner: Manner::IfHarmless, .. });
        let has_lease = clock::boottime_ms() < self.node.service_lease_ms();
        let may_be_reset =
            self.node.service_overview().is_some_and(|it| it.reset_candidates().contains(self.node.id()));
        !may_stay || !has_lease || may_be_reset
    }

    /// Tells the core whether it may run services, and begins operations. Comes last in a turn, because every step may
    /// move the lease.
    pub(super) fn drive_resources(&mut self) {
        let system = self.host.system();
        if self.host == Host::Up {
            self.resources.system_is_up();
        }
        self.guard_devices();
        if self.resources.is_empty() {
            return;
        }
        let system = match system {
            _ if self.leaving != Leaving::No => System::ShuttingDown,
            System::Up if self.machine.unmarked.is_some() => System::Booting,
            System::Up if self.root_disk.has_failed_for(self.cluster.timing.max_disk_stall_ms) => System::RootFails,
            // Services may have their files on a `[[mount]]`.
            System::Up if self.system != System::Up && !self.machine.workload.is_mounted() => System::Booting,
            system => system,
        };
        self.resources.must_stop = self.must_stop_services();
        if std::mem::replace(&mut self.system, system) != system {
            self.step(Event::System(system));
        }
        let shutting_down = matches!(self.host, Host::Down(_));
        let active = self.machine.disks.active();
        self.resources.mounts_are_under_way = self.machine.workload.watcher().is_under_way();
        self.resources.turn(clock::boottime_ms(), self.node.service_lease_ms(), shutting_down, &self.cluster, active);
    }
}

/// The state of a node that has not left.
pub(super) fn phase_of(host: Host, has_inherited_claims: bool) -> Phase {
    let claims = match host {
        _ if has_inherited_claims => Claims::OfAgent,
        Host::Down(_) => Claims::Dropped,
        _ => Claims::Kept,
    };
    Phase { claims, is_up: matches!(host, Host::Up | Host::Down(_)), ..Phase::default() }
}

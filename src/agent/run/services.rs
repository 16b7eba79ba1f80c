//! Connects the core's services with their resources and with the state of the operating system.

use super::Agent;
use crate::agent::host::system::Host;
use crate::cluster::event::{Event, System};
use crate::cluster::leaving::Leaving;
use crate::drv::os::clock;

impl Agent {
    /// Passes the results of operations to the core.
    pub(super) fn take_resources(&mut self) {
        while let Some(event) = self.resources.collect(clock::boottime_ms(), &mut self.event_log) {
            self.step(event);
        }
    }

    /// Tells the core whether it may run services, and begins operations. Comes last in a turn, because every step may
    /// move the lease.
    pub(super) fn drive_resources(&mut self) {
        let system = self.host.system();
        if self.host == Host::Up {
            self.resources.system_is_up();
        }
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
        if std::mem::replace(&mut self.system, system) != system {
            self.step(Event::System(system));
        }
        let shutting_down = matches!(self.host, Host::Down(_));
        let active = self.machine.disks.active();
        self.resources.mounts_are_under_way = self.machine.workload.watcher().is_under_way();
        self.resources.turn(clock::boottime_ms(), self.node.service_lease_ms(), shutting_down, &self.cluster, active);
    }
}

//! One service of a snapshot: its status, its definition, and its past in the event log.

use core::ops::Deref;

use crate::base::NodeId;
pub use crate::cluster::status::service::Condition;
use crate::cluster::status::service::ServiceStatus;
use crate::cluster::trace::{ServiceEvent, Trace};
use crate::config::service::Service;
use crate::ui::snapshot::{AgentEvent, Snapshot};

/// One service of a snapshot.
pub struct Row<'a> {
    /// The snapshot.
    pub snapshot: &'a Snapshot<'a>,
    /// The service's definition.
    pub service: Service,
    status: ServiceStatus<'a>,
}

impl<'a> Deref for Row<'a> {
    type Target = ServiceStatus<'a>;

    fn deref(&self) -> &ServiceStatus<'a> {
        &self.status
    }
}

/// The services, in the order of the configuration.
pub fn rows<'a>(snapshot: &'a Snapshot<'a>) -> impl Iterator<Item = Row<'a>> {
    snapshot.agent.cluster.services.iter().enumerate().map(move |(index, service)| {
        let overview = snapshot.agent.services.overview.as_ref();
        let overview = overview.filter(|overview| overview.index(service.id()) == Some(index));
        Row { snapshot, service, status: ServiceStatus::new(snapshot.status, overview, index) }
    })
}

impl<'a> Row<'a> {
    /// The service with this name.
    pub fn named(snapshot: &'a Snapshot<'a>, name: &str) -> Option<Row<'a>> {
        rows(snapshot).find(|row| row.name() == name)
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.service.name
    }

    /// The node that has its devices for a repair, also while that repair ends.
    pub fn repaired_on(&self) -> Option<NodeId> {
        self.holders().iter().find(|node| self.report(*node).holds_for_repair())
    }

    /// How long it has been in its state, if the event log has the change. The first event about a service does not
    /// count, since it may only tell when this node joined.
    pub fn age_ms(&self) -> Option<u64> {
        let id = self.service.id();
        let mut changes = self
            .snapshot
            .traces
            .iter()
            .rev()
            .filter_map(|entry| match entry.what {
                AgentEvent::Core(Trace::Service(
                    ServiceEvent::State(of, node, state) | ServiceEvent::Repair(of, node, state),
                )) if of == id => Some((entry.at_ms, state.holds().then_some((node, state)))),
                _ => None,
            })
            .peekable();
        let now = self.holders().first().map(|node| (node, self.report(node).state));
        let (since_ms, _) = core::iter::from_fn(|| changes.next_if(|(_, then)| *then == now)).last()?;
        changes.next().and(self.current()).map(|_| self.snapshot.agent.now_ms.saturating_sub(since_ms))
    }

    /// For how long a disk has to work until a taint ends.
    pub fn taint_ms(&self) -> u64 {
        self.snapshot.agent.cluster.timing.min_taint_ms().max(self.service.restart_window_ms.into())
    }
}

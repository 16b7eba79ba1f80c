//! Rule S3 for a configuration: if a service cannot be stopped for a change, the services get their old settings back.
//!
//! The cluster calls a failed stop off only when nothing wants that stop any more. So the command ends the wish.

use crate::api::report::{Service, ServiceState, Services};
use crate::config::Cluster;

/// The services that ran before the change, and are stuck in their stop now. A renamed one has its old name.
pub(crate) fn stuck(before: &Services, now: &Services) -> Vec<String> {
    let is_stuck = |name: &str| match now.named(name) {
        Some(service) => is_in(service, ServiceState::Stuck),
        None => now.outdated.iter().any(|old| old.name == name && old.stuck),
    };
    running(before).into_iter().filter(|name| is_stuck(name)).collect()
}

/// The services that an interrupted command may have left behind.
pub(crate) fn still_stuck(now: &Services) -> Vec<String> {
    let stuck = now.services.iter().filter(|service| is_in(service, ServiceState::Stuck));
    stuck.map(|service| service.name.clone()).collect()
}

fn is_in(service: &Service, state: ServiceState) -> bool {
    service.enabled && service.state == state
}

/// Would the return of the old services only restore what ran before? One that was down may depend on the change. One
/// that is gone has lost its directives, so it would start even if an operator had stopped it.
pub(crate) fn is_harmless(old: &Cluster, applied: &Cluster, before: &Services, stuck: &[String]) -> bool {
    old.services.iter().all(|service| match applied.services.get(service.id()) {
        None => stuck.iter().any(|name| *name == *service.name),
        Some(new) => {
            new == service
                || before.named(&service.name).is_some_and(|it| !it.enabled || is_in(it, ServiceState::Running))
        }
    })
}

/// The services that ran before the change.
pub(crate) fn running(before: &Services) -> Vec<String> {
    let running = before.services.iter().filter(|service| is_in(service, ServiceState::Running));
    running.map(|service| service.name.clone()).collect()
}

/// The successor of `applied` with the services of `old`. A mixture of both could have one resource in two services.
/// `None` if the change has removed a disk or a node, which the old services may name.
pub(crate) fn restored(old: &Cluster, applied: &Cluster) -> Option<Cluster> {
    let keeps_disks =
        applied.data.iter().map(|disk| &disk.device).take(old.data.len()).eq(old.data.iter().map(|disk| &disk.device));
    let keeps_nodes = old.nodes.iter().all(|node| applied.node(node.id).is_some());
    (keeps_disks && keeps_nodes).then(|| Cluster {
        version: applied.version + 1,
        services: old.services.clone(),
        ..applied.clone()
    })
}

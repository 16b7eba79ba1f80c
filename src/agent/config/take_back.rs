//! The configuration that takes a change back (rule S16), and the changes that have none.

use super::refusal::{Refusal, because};
use crate::base::{ConfigStamp, ServiceId};
use crate::cluster::Settings;
use crate::cluster::services::{Exception, Probation};
use crate::config::service::Services;
use crate::config::{Cluster, change, check};

/// The successor of `applied` with all the old services. A mixture of old and new ones could have one resource in two
/// services.
pub fn restored(applied: &Cluster, old: &Services) -> Cluster {
    let mut restored = applied.clone();
    restored.version = applied.version.saturating_add(1);
    restored.services.clone_from(old);
    restored
}

/// The stamp of the configuration that would take back the change from `running` to `next`, or why there is none.
pub fn stamp(running: &Cluster, next: &Cluster) -> Result<ConfigStamp, Refusal> {
    // The old services may name nodes, and name disks by their positions.
    if let Some(node) = change::removed(running, next).next() {
        return Err(because(format_args!("it removes the node {}", node.name)));
    }
    for (at, disk) in running.data.iter().enumerate() {
        if next.data.get(at).is_none_or(|new| new.device != disk.device) {
            return Err(because(format_args!("it removes or moves the data disk {}", disk.device)));
        }
    }
    let restored = restored(next, &running.services);
    check::cluster(&restored).map_err(|why| because(format_args!("the old services would be refused ({why})")))?;
    Ok(Settings::from_cluster(&restored).stamp())
}

/// Says beforehand that a change of running services could not be taken back. `None` if it could, or changes none.
pub fn warning(probation: &Probation, running: &Cluster, next: &Cluster) -> Option<Refusal> {
    let name = |id: ServiceId| running.services.get(id).map(|service| service.name).unwrap_or_default();
    let watched = name(probation.services().next()?);
    let why = match probation.exception() {
        Some(Exception::RemovesIdle(id)) => because(format_args!("it removes {}, which would then start", name(id))),
        Some(Exception::ChangesDown(id)) => because(format_args!("it also changes {}, which is down", name(id))),
        None => stamp(running, next).err()?,
    };
    Some(because(format_args!(
        "If service {watched} fails after this change, the change cannot be taken back, because {why}. Two separate \
         changes avoid that."
    )))
}

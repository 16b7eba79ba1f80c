//! The check that comes before every probe, of any kind of resource, once a program such as fsck was found on a device.

use std::path::PathBuf;

use super::context::Context;
use super::mount::require_no_writer_and_flush;
use super::unit::Unit;
use super::{delegated, device};
use crate::base::service::Fault;
use crate::config::service::Kind;

/// Rule V4: fails if the device on which a writer was found still has one. The resource's own search would miss that
/// device once its name is gone.
pub fn require_end_of_writer(cx: &Context<'_>) -> Result<(), Fault> {
    // A finding of another resource stands in only for a device whose name leads nowhere.
    let inherited = || {
        let found_on = cx.task.last_written?;
        named_device(cx).or_else(|| device::path_of(found_on))
    };
    let Some(path) = cx.memory().written.and_then(device::path_of).or_else(inherited) else { return Ok(()) };
    require_no_writer_and_flush(&path, cx)?;
    cx.remember(|memory| memory.written = None);
    Ok(())
}

/// The device that a `mount`, a mount unit or the agent Filesystem names, if it exists.
fn named_device(cx: &Context<'_>) -> Option<PathBuf> {
    match &cx.task.kind {
        Kind::Mount { device, .. } => device::find(device),
        Kind::Unit(name) => device::find(&delegated::path_of_source(&Unit(name).mount_source(cx).ok()??)),
        kind => device::find(&delegated::path_of_source(kind.file_system_parameter("device")?)),
    }
}

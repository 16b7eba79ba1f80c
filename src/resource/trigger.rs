//! The names of timers and path units, which are called triggers here, and of the units that they start.

use crate::base::limits::PATH_BYTES_MAX;
use crate::config::service::Kind;

/// The name of the resource, if it is a timer or a path unit.
pub fn trigger_of(kind: Kind) -> Option<heapless::String<PATH_BYTES_MAX>> {
    match kind {
        Kind::Unit(name) if namesake(&name).is_some() => Some(name),
        _ => None,
    }
}

/// The unit that a timer or path unit starts unless it has `Unit=`. Drop-ins are written before systemd can be asked.
pub(super) fn namesake(trigger: &str) -> Option<String> {
    let stem = trigger.strip_suffix(".timer").or_else(|| trigger.strip_suffix(".path"))?;
    Some(format!("{stem}.service"))
}

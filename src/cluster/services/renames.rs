//! Rule V6 across a rename. A service's id comes from its name, so its directive would stay behind with the old one.

use super::spec::{Role, ServiceSpec};
use crate::base::directives::{Directive, Flags};
use crate::base::{Directives, ServiceId};

/// The directives for the view that switches from the services `old` to `new`. A new service is stopped if it has a
/// resource of a stopped one that is removed. No plan is made between the two, since they are in one view.
pub(super) fn carry_stops(before: &Directives, old: &[ServiceSpec], new: &[ServiceSpec]) -> Directives {
    let has = |specs: &[ServiceSpec], id: ServiceId| specs.iter().any(|spec| spec.id == id);
    let mut after = *before;
    for removed in old.iter().filter(|spec| !has(new, spec.id)) {
        let flags = before.of(removed.id).flags & (Flags::STOPPED | Flags::CONFLICT);
        if flags.is_empty() {
            continue;
        }
        for heir in new.iter().filter(|spec| !has(old, spec.id) && spec.shares_a_resource(removed)) {
            // All entries may be in use.
            after.retain(|id| has(new, id));
            after.set(heir.id, Directive { flags: flags | after.of(heir.id).flags, ..Directive::NONE });
        }
    }
    after
}

impl ServiceSpec {
    /// True if one can be the other under a new name. Any number of services may have the same requirement.
    pub fn shares_a_resource(&self, other: &ServiceSpec) -> bool {
        let mut own = self.resources.iter().filter(|resource| resource.role != Role::Requirement);
        own.any(|own| other.resources.iter().any(|theirs| theirs.digest == own.digest))
    }
}

//! The configurations that a view names: see `reconfigure`.

use crate::base::{ConfigStamp, Phase, View};

/// The configurations that a view names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct NamedConfigs {
    /// The configuration known to be active.
    pub active: ConfigStamp,
    /// The configuration that becomes active if the view is committed. Equal to `active` if the view does not change
    /// the configuration.
    pub pending: ConfigStamp,
}

impl NamedConfigs {
    /// The configurations of `view`, given that it is known to have reached `phase`.
    pub fn of(view: &View, phase: Phase) -> NamedConfigs {
        NamedConfigs { active: view.config_in_force(phase), pending: view.config }
    }
}

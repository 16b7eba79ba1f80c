//! Finds out what has become of a change whose steps have failed, and plans the way back to a tidy state.

use super::base::Base;
use super::plan::Change;
use super::version;
use crate::admin::machines::hosts::Hosts;
use crate::admin::machines::step::Plan;
use crate::admin::machines::survey::{Survey, node_of};
use crate::admin::prepare::goal::Goal;
use crate::api::Exit;
use crate::cluster::Settings;
use crate::config::Cluster;

/// The state of a change that did not go well.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It is active, but something that it needs does not work.
    Unwell,
    TakenBack,
    /// Another change has got its version.
    Overtaken,
    /// A later version is active, which may have built on it.
    Superseded,
    Pending,
    Refused,
}

impl Outcome {
    /// The outcome of the change from `before` to `ours`. `is_staged`: a node is still ready to activate it.
    fn of(before: &Cluster, ours: &Cluster, active: &Cluster, is_staged: bool) -> Outcome {
        if active == ours {
            return Outcome::Unwell;
        }
        if active == before {
            return if is_staged { Outcome::Pending } else { Outcome::Refused };
        }
        if active.version <= ours.version {
            return Outcome::Overtaken;
        }
        let restored = Cluster { version: active.version, services: before.services.clone(), ..ours.clone() };
        let is_taken_back = *active == restored && before.services != ours.services;
        if is_taken_back { Outcome::TakenBack } else { Outcome::Superseded }
    }

    /// Is the change active, or could it still become so?
    pub fn may_be_active(self) -> bool {
        matches!(self, Outcome::Unwell | Outcome::Superseded | Outcome::Pending)
    }

    /// The exit code of `config apply`, and the last words.
    pub fn ending(self) -> (Exit, &'static str) {
        match self {
            Outcome::Unwell => (Exit::No, "The change is active. Correct this, and run the command again."),
            Outcome::TakenBack => (Exit::No, "The change of the services was taken back. Correct it, and try again."),
            Outcome::Overtaken => (Exit::Config, "Another change has come in between. See `quorate config get`."),
            Outcome::Superseded => (Exit::No, "A later change is active. `quorate config get` shows if it has yours."),
            Outcome::Pending => (Exit::Timeout, "The change is pending. `quorate config status` says why."),
            Outcome::Refused => (Exit::Config, "The configuration is as it was. Correct this, and try again."),
        }
    }
}

/// The active configuration as a goal, and the steps that install it.
pub struct Aftermath {
    pub outcome: Outcome,
    pub goal: Goal,
    pub plan: Plan,
}

/// Surveys the machines again after the failure of a change to `wanted`.
pub fn examine(hosts: &Hosts, wanted: &Goal) -> Result<Aftermath, String> {
    let (Some(ours), Some((_, before))) = (&wanted.cluster, &wanted.base) else {
        return Err("There is no valid configuration.".into());
    };
    let machines = hosts.everything_now("")?;
    let active = Base::of_machines(&machines, &hosts.links, &ours.name, Some(&wanted.source.0));
    let active = active.map_err(|(_, why)| why)?.ok_or("No machine has a configuration.")?;
    let stamp = Settings::from_cluster(ours).stamp();
    let mut staged = machines.iter().filter_map(|machine| machine.running()?.staged);
    let is_staged = staged.any(|staged| (staged.version, staged.digest) == (stamp.version, stamp.digest));
    let outcome = Outcome::of(before, ours, &active.cluster, is_staged);
    let draft = match outcome {
        Outcome::Unwell => wanted.draft.clone(),
        // It keeps its edits, so that they can be corrected.
        Outcome::TakenBack => wanted.draft.clone().map(|(origin, text)| {
            (origin, if version::is_in(&text) { version::set(&text, active.revision.version) } else { text })
        }),
        Outcome::Overtaken | Outcome::Superseded | Outcome::Pending | Outcome::Refused => None,
    };
    let goal = Goal { draft, ..active.goal(&machines) };
    let mut plan = Plan::default();
    let is_node = |machine: &Survey| !machine.config.is_empty() && node_of(&active.cluster, machine).is_some();
    Change::new(&machines, &goal, &active.cluster)?.install(&is_node, &mut plan);
    Ok(Aftermath { outcome, goal, plan })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::schema::text;

    fn cluster(version: u32, port: u16) -> Cluster {
        let text = format!(
            "cluster = {{ name = 'c', version = {version}, key = '{}' }}\n\
             node = [{{ id = 1, name = 'n1', addresses = ['10.0.0.1'] }}]\ndata = [{{ device = 'lun:0' }}]\n\
             service = [{{ name = 's', resource = [{{ kind = 'port', port = {port} }}] }}]",
            "ab".repeat(32)
        );
        text::cluster(&text).unwrap()
    }

    #[test]
    fn only_a_change_that_never_was_active_is_called_refused() {
        for (active, is_staged, outcome, exit) in [
            (cluster(6, 81), false, Outcome::Unwell, Exit::No),
            (cluster(5, 80), false, Outcome::Refused, Exit::Config),
            (cluster(5, 80), true, Outcome::Pending, Exit::Timeout),
            (cluster(6, 82), false, Outcome::Overtaken, Exit::Config),
            (cluster(7, 80), false, Outcome::TakenBack, Exit::No),
            (cluster(7, 82), false, Outcome::Superseded, Exit::No),
        ] {
            let found = Outcome::of(&cluster(5, 80), &cluster(6, 81), &active, is_staged);
            assert_eq!((found, found.ending().0), (outcome, exit));
        }
    }
}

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
    /// Another change has become active.
    Overtaken,
    Pending,
    Refused,
}

impl Outcome {
    /// The exit code of `config apply`, and the last words.
    pub fn ending(self) -> (Exit, &'static str) {
        match self {
            Outcome::Unwell => (Exit::No, "The change is active. Correct this, and run the command again."),
            Outcome::TakenBack => (Exit::No, "The change of the services was taken back. Correct it, and try again."),
            Outcome::Overtaken => (Exit::Config, "Another change has come in between. See `quorate config get`."),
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
    let (Some(ours), Some((base, before))) = (&wanted.cluster, &wanted.base) else {
        return Err("There is no valid configuration.".into());
    };
    let machines = hosts.everything_now("")?;
    let active = Base::of_machines(&machines, &hosts.links, &ours.name, Some(&wanted.source.0));
    let active = active.map_err(|(_, why)| why)?.ok_or("No machine has a configuration.")?;
    let stamp = Settings::from_cluster(ours).stamp();
    let mut staged = machines.iter().filter_map(|machine| machine.running()?.staged);
    let is_staged = staged.any(|staged| (staged.version, staged.digest) == (stamp.version, stamp.digest));
    let restored = Cluster { version: active.revision.version, services: before.services.clone(), ..(**ours).clone() };
    let outcome = if active.cluster == *ours {
        Outcome::Unwell
    } else if active.revision == *base {
        if is_staged { Outcome::Pending } else { Outcome::Refused }
    } else if active.revision.version > ours.version && *active.cluster == restored {
        Outcome::TakenBack
    } else {
        Outcome::Overtaken
    };
    let draft = match outcome {
        Outcome::Unwell => wanted.draft.clone(),
        // It keeps its edits, so that they can be corrected.
        Outcome::TakenBack => wanted.draft.clone().map(|(origin, text)| {
            (origin, if version::is_in(&text) { version::set(&text, active.revision.version) } else { text })
        }),
        Outcome::Overtaken | Outcome::Pending | Outcome::Refused => None,
    };
    let goal = Goal { draft, ..active.goal(&machines) };
    let mut plan = Plan::default();
    let is_node = |machine: &Survey| !machine.config.is_empty() && node_of(&active.cluster, machine).is_some();
    Change::new(&machines, &goal, &active.cluster)?.install(&is_node, &mut plan);
    Ok(Aftermath { outcome, goal, plan })
}

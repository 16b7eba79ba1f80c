//! Turns a text into the next configuration of a cluster. Its only I/O is to read the WWIDs of this machine's disks.

use super::base::Base;
use super::version::{self, Claim, Standing};
use super::{dropped, format, texts};
use crate::admin::machines::step::Plan;
use crate::admin::machines::survey::{Survey, digest};
use crate::admin::prepare::goal::Goal;
use crate::admin::text::source::Source;
use crate::cluster::Settings;
use crate::config::Cluster;

/// A text that is to become the configuration.
pub struct Draft {
    /// The file, for messages.
    pub name: String,
    /// The contents.
    pub text: String,
    /// The text of this machine's cluster.toml, if the draft was made from that.
    pub file: Option<String>,
    /// The file keeps its number: it is compiled, or a pipe with a version.
    pub is_fixed: bool,
    /// `None` before the first installation.
    pub base: Option<Base>,
}

impl Draft {
    /// The text, with the active secrets in the place of dropped ones.
    pub(crate) fn source(&self, machines: &[Survey], plan: &mut Plan) -> Source {
        let mut source = Source(self.text.clone());
        let (Some(Base { cluster: active, .. }), Ok(written)) = (&self.base, source.cluster()) else { return source };
        if dropped::replace(&mut source, &written, active, &dropped::known(machines, active)) {
            plan.warn(format!(
                "{} has a secret that the cluster has replaced. The cluster keeps its present secret.",
                self.name
            ));
        }
        source
    }

    /// Gives the text its version, and compiles it. `source` is the text with all amendments.
    pub(crate) fn count(&self, source: Source, machines: &[Survey], is_off: &[String], plan: &mut Plan) -> Goal {
        let mut goal = Goal { source, ..Goal::default() };
        let Ok(mut next) = goal.source.cluster() else { return goal };
        let (claim, standing) = (self.claim(&goal.source.0, next.version, machines), self.standing(machines));
        let mut is_active = false;
        if let Some(base) = &self.base {
            // Default time limits differ between machines, so the same words could compile to other settings here.
            if texts::is_same_wording(&goal.source.0, &base.text) && next.format <= base.cluster.format {
                next.clone_from(&base.cluster);
            }
            let members = || machines.iter().filter(|machine| machine.has("member"));
            let keys = members().find_map(|machine| serde_json::from_str(machine.one("data-disks")).ok());
            let known = format::Known { nodes: members().find_map(Survey::nodes), keys, is_off };
            match known.settle(&base.cluster, &mut next, self.is_fixed) {
                Ok(sentences) => sentences.into_iter().for_each(|sentence| plan.warn(sentence)),
                Err(why) => plan.refuse(format!("{}: {why}", self.name)),
            }
            next.version = base.revision.version;
            is_active = next == base.cluster;
            goal.base = Some((base.revision, base.cluster.clone()));
            goal.dropped = dropped::known(machines, &base.cluster);
        }
        match standing.count(claim, is_active) {
            Ok(version) => next.version = version,
            Err(why) => plan.refuse(format!("{}: {why}.", self.name)),
        }
        name_later_versions(machines, standing.active, plan);
        let numbered = format::record(&version::set(&goal.source.0, next.version), &next);
        let is_installed = |own: &Survey| own.installed().is_some_and(|installed| installed == next);
        let becomes = |file: &String| {
            // A playbook that copies this file again must find nothing to do.
            if texts::is_same_wording(file, &numbered) && is_installed(&machines[0]) {
                return file.clone();
            }
            if version::is_in(file) { numbered.clone() } else { goal.source.0.clone() }
        };
        goal.draft = self.file.as_ref().map(|file| (digest(file), becomes(file)));
        goal.source = Source(numbered);
        goal.cluster = Some(next);
        goal
    }

    /// Whether the text builds on an earlier version than the base. `written` is its version.
    pub(crate) fn is_behind(&self, written: u32, machines: &[Survey]) -> bool {
        let active = self.base.as_ref().map_or(0, |base| base.revision.version);
        match self.claim(&self.text, written, machines) {
            Claim::Master => false,
            Claim::BuildsOn(version) => version < active,
            Claim::Fixed(version) => version <= active,
        }
    }

    /// A file whose version was taken back, or whose base has been restored, builds on the active version.
    fn claim(&self, text: &str, written: u32, machines: &[Survey]) -> Claim {
        if self.is_fixed {
            return Claim::Fixed(written);
        }
        let (Claim::BuildsOn(_), Some(base)) = (Claim::of(text, written), &self.base) else {
            return Claim::of(text, written);
        };
        let active = base.revision.version;
        let mut installed = machines.iter().filter_map(Survey::installed).filter(|it| it.version == written);
        let is_restored = installed.any(|then| Cluster { version: active, ..*then } == *base.cluster);
        let agents = machines.iter().filter_map(Survey::running).filter(|agent| agent.active.version == active);
        let is_taken_back = agents.filter_map(|agent| agent.taken_back).any(|failed| failed.version == written);
        Claim::BuildsOn(if is_restored || is_taken_back { active } else { written })
    }

    fn standing(&self, machines: &[Survey]) -> Standing {
        let is_running = machines.iter().any(|machine| machine.has("member"));
        let Some(base) = &self.base else { return Standing { is_running, ..Standing::default() } };
        let stamp = Settings::from_cluster(&base.cluster).stamp();
        let (mut highest, mut has_rival) = (stamp.version, false);
        for agent in machines.iter().filter_map(Survey::running).filter(|it| base.cluster.name == *it.cluster) {
            highest = highest.max(agent.highest_version());
            has_rival |= agent.active.version == stamp.version && agent.active.digest != stamp.digest;
        }
        for installed in machines.iter().filter_map(Survey::installed).filter(|it| it.name == base.cluster.name) {
            highest = highest.max(installed.version);
        }
        let is_contested = has_rival || highest > stamp.version;
        // An interrupted command may have left its version on the quorum disk, or even the take-back of that.
        for text in machines.iter().flat_map(Survey::texts).filter(|text| !is_running && text.version > stamp.version) {
            highest = highest.max(text.version.saturating_add(1));
        }
        Standing { active: stamp.version, highest, is_contested, is_running }
    }
}

/// Says which versions after the base a change replaces. A member's own is never among them.
fn name_later_versions(machines: &[Survey], base: u32, plan: &mut Plan) {
    if base == 0 {
        return;
    }
    for machine in machines {
        let (name, agent) = (machine.name(), machine.running());
        if let Some(pending) = agent.as_ref().and_then(|agent| agent.staged) {
            plan.warn(format!("Version {} is pending. This change takes its place.", pending.version));
        }
        let refused = agent.as_ref().and_then(|agent| agent.refused).map_or(0, |refused| refused.version);
        if refused > base && !machines.iter().any(|machine| machine.has("member")) {
            plan.warn(format!("{name} has refused version {refused}, which the cluster may have run. This undoes it."));
        }
        let active = agent.map_or(0, |agent| agent.active.version);
        let newest = active.max(machine.installed().map_or(0, |installed| installed.version));
        if machine.has("member") && active > base {
            plan.refuse(format!("{name} runs version {active} by now. Run the command again."));
        } else if newest > base {
            plan.warn(format!("{name} has version {newest}, which is not active. This change takes its place."));
        }
    }
}

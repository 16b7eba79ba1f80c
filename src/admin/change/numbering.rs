//! Counts the version of the file by what the machines have. `change::version` has the rules for one agent.

use super::version::{self, CHOSEN_MAX, STALE_HINT};
use crate::admin::machines::step::Plan;
use crate::admin::machines::survey::Survey;
use crate::admin::text::source::{SOURCE, Source};
use crate::cluster::Settings;
use crate::config::Cluster;

/// Gives `source` the version that the cluster is to have, and refuses a stale file. Returns the text that this machine
/// keeps, if that lacks the version.
pub(crate) fn count(machines: &[Survey], source: &mut Source, plan: &mut Plan) -> Option<Source> {
    let cluster = source.cluster().ok()?;
    let written = cluster.version;
    let nodes: Vec<&Survey> = machines.iter().filter(|machine| belongs_to(machine, &cluster)).collect();
    let highest = nodes.iter().map(|machine| highest_version(machine)).max().unwrap_or(0);
    let is_unchanged = is_in_place(&nodes, &Cluster { version: highest, ..*cluster });
    let is_master = !version::is_in(&source.0);
    if !is_master {
        refuse_newer(&nodes, if is_unchanged { written.max(highest) } else { written }, plan);
    }
    let mut counted = if is_unchanged { highest } else { highest.saturating_add(1) };
    // The quorum disk of a stopped cluster may know a version that no machine has installed.
    if written > counted && !machines.iter().any(|machine| machine.has("member")) {
        if written > CHOSEN_MAX {
            plan.refuse(format!(
                "{SOURCE}: version {written} leaves too few version numbers for later changes. Write {counted}."
            ));
        }
        counted = written;
    }
    if counted == written && !is_master {
        return None;
    }
    let numbered = Source(version::set(&source.0, counted));
    let original = std::mem::replace(source, numbered);
    // A change was copied and then taken back. If this file kept its number, the other nodes would take it for newer.
    let is_taken_back = nodes.iter().any(|machine| !machine.host.is_empty() && source_version(machine) > highest);
    let keeps_text = is_master || (counted == highest && !is_taken_back);
    // A node that removes itself is not among the machines.
    (keeps_text && machines[0].host.is_empty()).then_some(original)
}

fn belongs_to(machine: &Survey, cluster: &Cluster) -> bool {
    machine.installed().is_some_and(|installed| installed.name == cluster.name)
        || machine.running().is_some_and(|running| running.cluster == cluster.name.as_str())
}

fn installed_version(machine: &Survey) -> u32 {
    machine.installed().map_or(0, |installed| installed.version)
}

fn source_version(machine: &Survey) -> u32 {
    machine.one("source-version").parse().unwrap_or(0)
}

fn highest_version(machine: &Survey) -> u32 {
    machine.running().map_or(0, |running| running.highest_version()).max(installed_version(machine))
}

/// Whether a machine has installed this configuration, and none has other contents under its version or on their way.
/// An agent's stamp alone proves nothing, since it does not cover every setting.
fn is_in_place(nodes: &[&Survey], cluster: &Cluster) -> bool {
    let stamp = Settings::from_cluster(cluster).stamp();
    for running in nodes.iter().filter_map(|machine| machine.running()) {
        let is_rival = running.active.version == stamp.version && running.active.digest != stamp.digest;
        if is_rival || running.staged.is_some() {
            return false;
        }
    }
    let installed = nodes.iter().filter_map(|machine| machine.installed());
    let of_version: Vec<_> = installed.filter(|installed| installed.version == cluster.version).collect();
    !of_version.is_empty() && of_version.iter().all(|installed| **installed == *cluster)
}

/// Refuses the machines that are ahead of a file with this version.
fn refuse_newer(nodes: &[&Survey], own: u32, plan: &mut Plan) {
    for machine in nodes {
        let active = machine.running().map_or(0, |running| running.active.version);
        let (theirs, unapplied) = (installed_version(machine).max(active), source_version(machine));
        if theirs > own {
            plan.refuse(format!(
                "{} has version {theirs} of the configuration, and {SOURCE} here only version {own}. Run `quorate \
                 setup` on the node where that version was written, after a look at its changes, or copy that file \
                 here and make your change in it. {STALE_HINT}.",
                machine.name()
            ));
        } else if unapplied > own {
            plan.refuse(format!(
                "{SOURCE} of {} has version {unapplied}, which was not applied, and the file here only version {own}. \
                 To apply that change, run `quorate setup` there. To discard that change, write `version = \
                 {unapplied}` here.",
                machine.name()
            ));
        }
    }
}

//! Lets no disk become a data disk before its reservations have passed `quorate disk test`.
//!
//! The test writes and reserves, which would harm a machine that uses the disk. An idle file system shows no sign of
//! that, so a disk with data is tested only on the operator's word, which `--yes` is not.

use super::choices::{Ask, resolve};
use crate::admin::machines::step::{Action, Plan};
use crate::admin::machines::survey::{Survey, fields, names};
use crate::admin::text::source::{SOURCE, Source};
use crate::api::report::Keys;
use crate::config::Cluster;
use crate::config::device::lun_of;

/// The line for `[fencing]` that a disk may offer, and that none needs.
pub(crate) const EVIDENCE: &str = "evidence = true";
const FENCING: &str = "\n[fencing]\n";
/// The beginning of the names that LIO gives its disks, unless a maker has changed that.
const LIO_WWID: &str = "naa.6001405";
/// The vendor of such a disk.
pub(crate) const LIO_VENDOR: &str = "LIO-ORG";

/// The input for planning the tests.
pub(crate) struct DiskTests<'a> {
    pub machines: &'a [Survey],
    pub source: &'a Source,
    pub ask: Ask<'a>,
    pub is_dry_run: bool,
}

impl DiskTests<'_> {
    /// Adds a step or a problem for each disk that is new to the cluster.
    pub fn plan(&self, cluster: &Cluster, plan: &mut Plan) {
        let mut done =
            self.machines.iter().flat_map(|machine| data_disks(machine, &self.machines[0])).collect::<Vec<_>>();
        for data in &cluster.data {
            let unit = whole_disk(&self.machines[0], &data.device);
            if !done.contains(&unit) {
                self.plan_one(&unit, plan);
                done.push(unit);
            }
        }
    }

    fn plan_one(&self, unit: &str, plan: &mut Plan) {
        let [own, other, ..] = self.machines else {
            return plan.warn(format!("The reservations of {unit} are not tested, since that takes two machines."));
        };
        if !unit.starts_with("wwid:") {
            return plan.warn(format!("The reservations of {unit} are not tested, since it is no disk with a WWID."));
        }
        if let Some(names) = names(&self.machines[..2], &|machine| machine.disk(unit).is_empty()) {
            return plan.refuse(format!("The new disk {unit} is missing on {names}. Attach it, or correct the name."));
        }
        let path = own.title(unit);
        if let Some(needs) = earlier_result(own, unit) {
            for setting in needs.into_iter().filter(|setting| !has_setting(self.source, setting)) {
                plan.refuse(format!("{path} needs {setting}. Write that under [fencing] in {SOURCE}."));
            }
            return;
        }
        let mut command = format!("quorate check-disk {path} --with {}", other.host);
        if let Some(contents) = data_on(own, unit) {
            command += " --force";
            let question = format!(
                "{path} holds {contents}.\nThe test of its reservations keeps that data, but blocks other machines.\n\
                 Is it certain that no machine uses the disk? Type yes or no"
            );
            if plan.is_refused() || (self.ask)(&question, "no") != "yes" {
                let text = format!(
                    "{path} holds {contents}, so its reservations are tested only on your word that no machine uses \
                     it. Give that word on a terminal, without --yes. Or first run `quorate disk test {path} --with {} \
                     --force` here.",
                    other.host
                );
                plan.problem(!self.is_dry_run, text);
            }
        }
        let action = Action::CheckDisk { disk: unit.into(), is_blank: is_blank(own, unit) };
        plan.on(0, &format!("Test the reservations of {path}"), action, command);
        // Consent to a new disk includes its test.
        plan.steps.last_mut().into_iter().for_each(|step| step.is_routine = true);
    }
}

/// Gives a new configuration the settings that an earlier test of its disk has asked for.
pub(crate) fn add_known_settings(own: &Survey, disk: &str, source: &mut Source) {
    add_settings(&earlier_result(own, lun_of(disk).0).unwrap_or_default(), source);
}

/// Adds these lines to the table `[fencing]` of a text that setup has written.
pub(crate) fn add_settings(lines: &[String], source: &mut Source) {
    if lines.is_empty() {
        return;
    }
    if !source.0.contains(FENCING) {
        source.0 += &format!("\n# As found by `quorate disk test`.{FENCING}");
    }
    source.0 = source.0.replacen(FENCING, &format!("{FENCING}{}\n", lines.join("\n")), 1);
}

pub(crate) fn has_setting(source: &Source, setting: &str) -> bool {
    source.0.lines().any(|line| line.trim_start().starts_with(setting))
}

/// The disks that a machine boots with, and those that its agent has been given since.
fn data_disks(machine: &Survey, own: &Survey) -> Vec<String> {
    let installed = machine.installed().into_iter().flat_map(|it| it.data).map(|data| data.device.to_string());
    let running = serde_json::from_str::<Keys>(machine.one("data-disks")).into_iter().flat_map(|it| it.disks);
    installed.chain(running.map(|disk| disk.device)).map(|name| whole_disk(own, &name)).collect()
}

/// The `wwid:` name of the whole disk, if this machine can tell it.
fn whole_disk(own: &Survey, name: &str) -> String {
    let path = match (own.disk(name), own.about("link", name)) {
        ("", "") => name.into(),
        ("", target) => target.into(),
        (disk, _) => format!("/dev/{disk}"),
    };
    lun_of(&resolve(own, &path).unwrap_or(name.into())).0.into()
}

fn is_blank(own: &Survey, unit: &str) -> bool {
    own.volume(unit).is_some_and(|volume| volume.is_blank())
}

/// The settings that the disk needs or offers, if it has passed the test since this machine has booted. A blank disk is
/// tested again, since that needs nobody's word.
fn earlier_settings<'a>(own: &'a Survey, unit: &str) -> Option<impl Iterator<Item = &'a str> + use<'a>> {
    if is_blank(own, unit) {
        return None;
    }
    Some(own.all(&format!("tested {unit}")).pop()?.split_terminator(';'))
}

/// Those that it needs.
fn earlier_result(own: &Survey, unit: &str) -> Option<Vec<String>> {
    Some(earlier_settings(own, unit)?.filter(|setting| *setting != EVIDENCE).map(String::from).collect())
}

/// Turns `fencing.evidence` on in a text that setup has written, if each data disk is known to give evidence.
/// `offering`: the disks that have shown that in this run. True if the text has changed.
pub(crate) fn add_evidence(machines: &[Survey], offering: &[String], source: &mut Source) -> bool {
    let (Ok(cluster), own) = (source.cluster(), &machines[0]) else { return false };
    if cluster.fencing.evidence || machines.iter().any(|machine| has_capitals(machine, &cluster)) {
        return false;
    }
    let offers = |unit: String| {
        offering.contains(&unit) || earlier_settings(own, &unit).is_some_and(|mut all| all.any(|it| it == EVIDENCE))
    };
    let all_offer = cluster.data.iter().map(|data| whole_disk(own, &data.device)).all(offers);
    if all_offer {
        add_settings(&[format!("{EVIDENCE} # a fence ends when the target shows that it may")], source);
    }
    all_offer
}

/// Does the machine reach a data disk on LIO under an iSCSI initiator name with capitals? Rule E6.
fn has_capitals(machine: &Survey, cluster: &Cluster) -> bool {
    let mut disks = cluster.data.iter().flat_map(|data| machine.matches(&data.device));
    let is_lio = |disk: &str| machine.about("disk", disk).starts_with(LIO_WWID);
    let is_concerned = disks.any(|disk| is_lio(disk) && !machine.about("iscsi", disk).is_empty());
    is_concerned && machine.one("initiator").bytes().any(|byte| byte.is_ascii_uppercase())
}

/// Refuses `fencing.evidence` if an initiator name has capitals.
pub(crate) fn check_evidence(machines: &[Survey], cluster: &Cluster, plan: &mut Plan) {
    if cluster.fencing.evidence
        && let Some(names) = names(machines, &|machine| has_capitals(machine, cluster))
    {
        plan.refuse(format!(
            "The iSCSI initiator name of {names} has capitals, which would defeat fencing.evidence. Write it in small \
             letters in /etc/iscsi/initiatorname.iscsi, and reboot. The target's ACL stays the same."
        ));
    }
}

/// Names the risk before `fencing.evidence` is turned on for an iSCSI disk that is not on an unchanged LIO.
pub(crate) fn warn_of_changed_lio<'a>(own: &Survey, mut data: impl Iterator<Item = &'a str>, plan: &mut Plan) {
    let is_unknown =
        |disk: &str| !own.about("iscsi", disk).is_empty() && !own.about("model", disk).starts_with(LIO_VENDOR);
    if let Some(name) = data.find(|name| is_unknown(own.disk(name))) {
        plan.warn(format!(
            "{name} is not on Linux's own iSCSI target. If it is on a changed LIO, as in many NAS devices, nobody has \
             measured whether fencing.evidence is safe. Go on only if its vendor has confirmed that a login waits for \
             the writes of the session that it replaces."
        ));
    }
}

/// The first contents of the disk in words; `None` if it has at most blank partitions.
fn data_on(own: &Survey, unit: &str) -> Option<String> {
    let Some(whole) = own.volume(unit) else { return Some("data that cannot be read".into()) };
    if whole.kind != "partitions" {
        return (!whole.is_blank()).then(|| whole.contents());
    }
    let prefix = format!("{}-part", own.disk(unit));
    let numbers = own.all("volume").into_iter().filter_map(|line| fields::<2>(line)[0].strip_prefix(&prefix));
    let mut partitions = numbers.filter_map(|number| own.volume(&format!("{unit}-part{number}")));
    partitions.find(|volume| !volume.is_blank()).map(|volume| volume.contents())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_iscsi_disk_of_another_vendor_gets_the_warning() {
        let warns = |facts: &str| {
            let (own, mut plan) = (Survey::parse("", &format!("disk sda naa.1\nlun sda 0\n{facts}")), Plan::default());
            warn_of_changed_lio(&own, ["lun:0"].into_iter(), &mut plan);
            !plan.problems.is_empty()
        };
        assert!(warns("iscsi sda session1\nmodel sda SYNOLOGY Storage"));
        assert!(!warns("iscsi sda session1\nmodel sda LIO-ORG data"));
        assert!(!warns("model sda Msft Virtual Disk"));
    }
}

//! Lets a cluster ride out an outage of its iSCSI storage: I/O below a cluster file system waits for ten minutes, and a
//! missing login is repeated (docs/guide/storage.md).

use std::collections::BTreeSet;

use super::multipath;
use super::system::{append, put};
use crate::admin::machines::remote::quote;
use crate::admin::machines::step::{Action, Plan};
use crate::admin::machines::survey::{Survey, fields, is_plain, names};
use crate::config::{Cluster, Demand};

/// How long I/O waits for a session that is down. It is not for ever, because a cluster may lack a witness.
const WAIT_S: u32 = 600;
/// The default of open-iscsi.
const DEFAULT_WAIT_S: u32 = 120;
/// The kernel fails a command at its next retry once it is older than six of these (`scsi_cmd_runtime_exceeced` in
/// drivers/scsi/scsi_lib.c), and the unit attention after a new login causes a retry. A disk that an abort blocks for
/// much longer than this is set offline, and the agent's own reads suffice for that.
const COMMAND_TIMEOUT_S: u32 = 120;
const _: () = assert!(6 * COMMAND_TIMEOUT_S > WAIT_S);

const TARGETS: &str = "/etc/quorate/iscsi-targets";
const RULES: &str = "/etc/udev/rules.d/99-quorate-timeouts.rules";
const GUIDE: &str = "/usr/share/doc/quorate/guide/storage.md";

/// The iSCSI session through which a machine reaches a disk.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Session<'a> {
    /// Its name in sysfs.
    name: &'a str,
    target: &'a str,
    /// Both the session and its node record have a timeout of `WAIT_S` or more.
    waits: bool,
    /// The session or its node record has the very timeout that setup writes.
    was_lengthened: bool,
}

impl<'a> Session<'a> {
    fn of(machine: &'a Survey, disk: &str) -> Option<Session<'a>> {
        let [name, target, timeouts] = fields(machine.about("iscsi", disk));
        let waits = timeouts.split(' ').all(|text| text.parse().is_ok_and(|seconds: u32| seconds >= WAIT_S));
        let was_lengthened = timeouts.split(' ').any(|text| text.parse() == Ok(WAIT_S));
        is_plain(name).then_some(Session { name, target, waits, was_lengthened })
    }

    fn set_timeout(&self, seconds: u32) -> String {
        format!(
            "iscsiadm -m node -T {} -o update \\\n  -n node.session.timeo.replacement_timeout -v {seconds}\n\
             echo {seconds} >/sys/class/iscsi_session/{}/recovery_tmo\n",
            quote(self.target),
            self.name
        )
    }
}

/// Adds the step that every cluster on iSCSI needs.
pub(crate) fn keep_online(machines: &[Survey], cluster: &Cluster, plan: &mut Plan) {
    plan.on_each(machines, "Keep the iSCSI disks online", Action::Run, &|machine| {
        let script = set_command_timeouts(machine, cluster) + &list_targets(machine, cluster).unwrap_or_default();
        (!script.is_empty()).then(|| script.trim_end().into())
    });
}

/// Tells quorate-iscsi.service and the generator which targets have the cluster's disks.
fn list_targets(machine: &Survey, cluster: &Cluster) -> Option<String> {
    let mut targets = BTreeSet::new();
    for name in cluster.devices() {
        let disks = machine.matches(name);
        targets.extend(disks.iter().filter_map(|disk| Some(Session::of(machine, disk)?.target)));
        // The target of a disk or a path that is away is the one that needs a login.
        if disks.is_empty() || machine.has_map(name) {
            targets.extend(machine.all("kept-target"));
        }
    }
    if targets == machine.all("kept-target").into_iter().collect() {
        return None;
    }
    let write = put(TARGETS, &targets.into_iter().map(|target| format!("{target}\n")).collect::<String>());
    let start = if machine.has("agent") { "\nsystemctl start --no-block quorate-iscsi.service" } else { "" };
    Some(format!("{write}systemctl daemon-reload{start}"))
}

/// A warning, if this cluster must keep the short timeouts of its disks.
pub(crate) fn why_not_to_wait(cluster: &Cluster) -> Option<String> {
    let why = if cluster.fencing.persist != Demand::Required {
        "The target may forget its reservation keys, and would then accept the waiting writes of a fenced node."
    } else if cluster.qdisk.is_none() {
        "Without a quorum disk, a node that loses its storage may block the others until its I/O fails."
    } else {
        return None;
    };
    Some(format!("{why} So the disks have short timeouts, and a longer outage resets the nodes. See {GUIDE}."))
}

/// Adds the step that lengthens the timeouts, for a cluster that has a GFS2 or OCFS2. It covers all data disks, because
/// a further file system needs no run of setup. New nodes are told what is not covered.
pub(crate) fn wait_for_storage(machines: &[Survey], cluster: &Cluster, plan: &mut Plan) {
    let is_new = |machine: &Survey| machine.installed().is_none();
    if let Some(warning) = why_not_to_wait(cluster) {
        let shorten = |machine: &Survey| {
            let maps = multipath::set_wait(machines, machine, cluster, None);
            set_timeouts(machine, cluster, DEFAULT_WAIT_S, |it| it.was_lengthened, maps)
        };
        if machines.iter().any(|machine| is_new(machine) || shorten(machine).is_some()) {
            plan.warn(warning);
        }
        plan.on_each(machines, "Let I/O wait only two minutes", Action::Run, &shorten);
        return;
    }
    let has_others = |machine: &Survey| {
        let maps = cluster.data.iter().filter(|data| machine.multipath_id(&data.device).is_some()).count();
        is_new(machine) && single_paths(machine, cluster).len() + maps < cluster.data.len()
    };
    if let Some(names) = names(machines, &has_others) {
        plan.warn(format!(
            "A data disk of {names} is neither on iSCSI nor on multipath, so its timeouts stay as they are. A storage \
             outage that exceeds those timeouts resets the nodes. See {GUIDE}."
        ));
    }
    for machine in machines {
        let others = bystanders(machine, cluster);
        if !others.is_empty() {
            plan.warn(format!(
                "On {}, I/O to {} will also wait ten minutes, because the timeout applies to the whole iSCSI session.",
                machine.name(),
                others.join(", ")
            ));
        }
    }
    let text = "Let I/O wait ten minutes for the storage";
    plan.on_each(machines, text, Action::LengthenTimeouts, &|machine| {
        let maps = multipath::set_wait(machines, machine, cluster, Some(WAIT_S));
        set_timeouts(machine, cluster, WAIT_S, |session| !session.waits, maps)
    });
}

/// The data disks that this machine reaches by one iSCSI path, each with the kernel's name.
fn single_paths<'a>(machine: &'a Survey, cluster: &Cluster) -> Vec<(&'a str, Session<'a>)> {
    let path_of = |name: &str| {
        let [disk] = machine.matches(name)[..] else { return None };
        (!machine.has_map(name)).then_some((disk, Session::of(machine, disk)?))
    };
    cluster.data.iter().filter_map(|data| path_of(&data.device)).collect()
}

/// The disks outside the cluster whose session gets the longer timeout now.
fn bystanders(machine: &Survey, cluster: &Cluster) -> Vec<String> {
    let (paths, qdisk) = (single_paths(machine, cluster), cluster.qdisk.as_ref().map(|it| machine.disk(&it.device)));
    let is_other = |disk: &&str| Some(*disk) != qdisk && paths.iter().all(|(data, _)| data != disk);
    let changes = |session: Session<'_>| !session.waits && paths.iter().any(|(_, of_data)| *of_data == session);
    let others = machine.disks().into_iter().map(|(disk, _)| disk).filter(is_other);
    others.filter(|disk| Session::of(machine, disk).is_some_and(changes)).map(|disk| format!("/dev/{disk}")).collect()
}

/// `maps` is the command for the disks with several paths.
fn set_timeouts(
    machine: &Survey,
    cluster: &Cluster,
    seconds: u32,
    is_due: fn(&Session<'_>) -> bool,
    maps: String,
) -> Option<String> {
    let sessions: BTreeSet<_> = single_paths(machine, cluster).into_iter().map(|(_, session)| session).collect();
    let script: String = sessions.into_iter().filter(is_due).map(|session| session.set_timeout(seconds)).collect();
    let script = script + &maps;
    (!script.is_empty()).then(|| script + "sync -f /etc /var/lib")
}

fn set_command_timeouts(machine: &Survey, cluster: &Cluster) -> String {
    let mut script = String::new();
    for (disk, _) in single_paths(machine, cluster) {
        // The target chooses its WWID. For udev, a question mark matches any character.
        let wwid = machine.about("disk", disk).trim_end().replace(|it: char| !is_plain(&it.to_string()), "?");
        let matches = format!(r#"ENV{{DEVTYPE}}=="disk", ATTRS{{wwid}}=="{wwid}""#);
        let rule = format!(r#"ACTION!="remove", {matches}, ATTR{{device/timeout}}="{COMMAND_TIMEOUT_S}""#);
        if !machine.all("timeout-rule").contains(&rule.as_str()) {
            script += &format!("echo {COMMAND_TIMEOUT_S} >/sys/block/{disk}/device/timeout\n{}", append(&rule, RULES));
        }
    }
    script
}

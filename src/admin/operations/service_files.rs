//! The files that a new mount of a service would hide, such as those that a package has made on each node. None of them
//! is ever deleted.

use std::path::Path;

use super::session::Session;
use crate::admin::machines::remote::quote;
use crate::admin::machines::step::Action;
use crate::admin::machines::survey::{Survey, names, node_of};
use crate::config::service::Kind;
use crate::config::{Cluster, Service};

/// Ends the new name of a directory that is set aside.
const ASIDE: &str = ".before-quorate";
/// Activates the device `$1` until the script ends, if it is a logical volume that is not active.
pub(super) const ACTIVATE: &str =
    "[ -e $1 ] || { lvchange -ay $1; trap \"udevadm settle; lvchange -an $1\" EXIT; udevadm settle; }\n";

/// The operator's choice about them.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OldFiles {
    /// There must be none.
    Refuse,
    /// Each node keeps them in another directory.
    SetAside,
    /// The same, after those of this node were copied to the empty file system on this device.
    CopyTo(String),
}

/// Adds the steps that leave the directory empty on each node that may run the service. Its name needs no quotes.
/// `is_blank`: this plan makes the file system.
pub(super) fn plan_old_files(
    session: &mut Session,
    cluster: &Cluster,
    service: &Service,
    directory: &str,
    choice: &OldFiles,
    is_blank: bool,
) -> Result<(), String> {
    let units: Vec<String> = service.kinds().filter_map(unit_of).collect();
    session.hosts.learn(&|_| facts(directory, &units), &mut session.plan);
    let (machines, plan, aside) = (&session.hosts.surveys, &mut session.plan, format!("{directory}{ASIDE}"));
    let those = |fact: &str| names(machines, &|machine| may_run(cluster, service, machine) && machine.has(fact));
    let has_files = |machine: &Survey| may_run(cluster, service, machine) && machine.has("has-files");
    if let Some(names) = those("is-mount-point") {
        return Err(format!(
            "A file system is mounted on {directory} of {names}. Unmount it, or choose another directory."
        ));
    }
    let own = &machines[0];
    let copy = |device: &str, mode: &str| {
        let script = quote(include_str!("copy-files.sh"));
        format!("set -- {device} {directory} {mode}\n{ACTIVATE}unshare --mount sh -ec {script} copy \"$@\"")
    };
    let runs_a_unit =
        |machine: &Survey| has_files(machine) && units.iter().any(|unit| machine.has(&format!("is-active {unit}")));
    let copies_to = match choice {
        OldFiles::CopyTo(device) if has_files(own) => Some(device),
        // An interrupted run may have copied the files before it has set them aside. It has stopped all units then.
        OldFiles::CopyTo(device) if own.has("has-aside") && !is_blank && !machines.iter().any(runs_a_unit) => {
            plan.on(0, &format!("Make sure that {device} has the files"), Action::Finish, copy(device, "done"));
            None
        }
        OldFiles::CopyTo(_) => {
            return Err(format!(
                "--copy takes the files in {directory} of this node, which has none or may not run the service. Run \
                 the command on the node that has them, or leave out --copy."
            ));
        }
        _ => None,
    };
    let Some(occupied) = those("has-files") else { return Ok(()) };
    if is_nested(service, directory) {
        return Err(format!(
            "{directory} has files on {occupied}, which the mount would hide. They are on a file system of the \
             service, so move them away yourself, and copy them back once the mount is there."
        ));
    }
    if *choice == OldFiles::Refuse {
        return Err(format!(
            "{directory} has files on {occupied}, which the mount would hide. Add --copy to fill the new file system \
             with those of this node, or --set-aside to use none of them. Either keeps each node's files in {aside}."
        ));
    }
    if let Some(names) = names(machines, &|machine| has_files(machine) && machine.has("has-aside")) {
        return Err(format!("{aside} exists on {names}, so {directory} cannot get that name. Rename or remove it."));
    }
    // A refusal must not come after the application has stopped.
    if !is_blank && let Some(device) = copies_to {
        plan.on(0, &format!("Make sure that {device} has no other files"), Action::Finish, copy(device, "may"));
    }
    for unit in &units {
        let is_active = |machine: &Survey| has_files(machine) && machine.has(&format!("is-active {unit}"));
        if let Some(names) = names(machines, &is_active) {
            plan.downtime.push(format!("{unit} is stopped on {names}, until the cluster starts it."));
            let left = format!(
                "{unit} stays stopped on {names} until this command succeeds. To give up instead, move the files in \
                 {aside} back if they are there, and start the unit."
            );
            plan.after_failure.push((format!("Stop {unit}"), left));
        }
        plan.on_each(machines, &format!("Stop {unit}"), Action::Run, &|machine| {
            is_active(machine).then(|| format!("systemctl stop -- {}", quote(unit)))
        });
    }
    plan.on_each(machines, &format!("Make sure that nothing uses {directory}"), Action::Run, &|machine| {
        has_files(machine).then(|| expect_no_user(directory))
    });
    if let Some(device) = copies_to {
        plan.on(0, &format!("Copy the files of {directory} to {device}"), Action::Watch, copy(device, "copy"));
    }
    // A package's upgrade on a standby may need the directory with its owner.
    let command = format!(
        "old=$(readlink -f {directory}); mv -T \"$old\" {aside}; mkdir \"$old\"\n\
         chown --reference={aside} \"$old\"; chmod --reference={aside} \"$old\"; sync -f \"$old\""
    );
    plan.on_each(machines, &format!("Move the old files to {aside}"), Action::Finish, &|machine| {
        has_files(machine).then(|| command.clone())
    });
    Ok(())
}

/// Whether the directory lies in another file system of the service. Its files show only while that is mounted.
pub(super) fn is_nested(service: &Service, directory: &str) -> bool {
    let contains = |outer: &str| outer != directory && Path::new(directory).starts_with(outer);
    service.kinds().any(|kind| !matches!(kind, Kind::Requires(_)) && kind.mount_point().is_some_and(contains))
}

/// Whether the service may run on this machine.
pub(super) fn may_run(cluster: &Cluster, service: &Service, machine: &Survey) -> bool {
    node_of(cluster, machine).is_some_and(|node| service.nodes.is_empty() || service.nodes.contains(&node.id))
}

fn unit_of(kind: Kind) -> Option<String> {
    if let Kind::Unit(name) = kind { Some(name.to_string()) } else { None }
}

/// Empty directories hide nothing.
fn facts(directory: &str, units: &[String]) -> String {
    let mut script = format!(
        "set -e; [ ! -e {directory}{ASIDE} ] || echo has-aside\n\
         [ ! -e {directory} ] || find -H {directory} ! -type d -printf 'has-files\\n' -quit\n\
         ! mountpoint -q {directory} || echo is-mount-point\n"
    );
    for unit in units.iter().map(|unit| quote(unit)) {
        script += &format!("! systemctl -q is-active -- {unit} || printf 'is-active %s\\n' {unit}\n");
    }
    script
}

fn expect_no_user(directory: &str) -> String {
    format!(
        "at=$(readlink -f {directory})\n\
         users=$(find /proc/[0-9]*/cwd /proc/[0-9]*/fd \\( -lname \"$at\" -o -lname \"$at/*\" \\) 2>/dev/null |\n  \
         cut -d / -f 3 | sort -u | xargs)\n\
         [ -z \"$users\" ] || {{ echo \"These processes use {directory}: $users. Stop them.\"; exit 1; }}"
    )
}

//! `quorate fs check`.
//!
//! fsck cannot tell whether another node has the file system mounted. So the mount is masked on every node first, which
//! outlasts a reboot, and every node shows that its kernel has left the lockspace. Only a good result removes the
//! masks.

use std::collections::BTreeSet;
use std::path::Path;

use super::quiesce::{self, Quiesce, START_UNIT, remember, resume};
use super::session::{Options, Session, Stop};
use crate::admin::machines::remote::quote;
use crate::admin::machines::step::{Action, Plan};
use crate::admin::machines::survey::{Survey, names};
use crate::admin::prepare::system;
use crate::admin::prepare::volumes::gfs2_of;
use crate::api::Exit;
use crate::config::service::{Kind, Required};
use crate::config::{Cluster, Service};
use crate::drv::mount::fstab;
use crate::resource::unit;

const FACTS: &str = concat!(include_str!("../prepare/volumes.sh"), include_str!("users.sh"));
/// The script that runs fsck.gfs2, and succeeds if the file system may be mounted.
pub(crate) const FSCK: &str = include_str!("fsck.sh");

/// The work between the unmount and the mount.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fsck {
    Read,
    Repair,
    /// There is no unmount either.
    None,
}

/// Returns the last words.
pub fn check(options: Options<'_>, directory: &str, repair: bool, cancel: bool) -> Result<String, Stop> {
    let fsck = match (repair, cancel) {
        (true, true) => return Err(Stop::Failure((Exit::Usage, "Give only one of --repair and --cancel.".into()))),
        (true, false) => Fsck::Repair,
        (false, true) => Fsck::None,
        (false, false) => Fsck::Read,
    };
    let directory = directory.trim_end_matches('/');
    let mut session = Session::open(options, &[], ("", FACTS))?;
    plan(&session.hosts.surveys, &session.cluster, directory, fsck, &mut session.plan)?;
    if !session.off.is_empty() && fsck != Fsck::None {
        let off = session.off.join(", ");
        session.plan.warn(format!("{off} must stay off until the check has ended, or it would mount {directory}."));
    }
    session.carry_out()?;
    let mut words = match fsck {
        Fsck::None => format!("{directory} is mounted again."),
        Fsck::Read | Fsck::Repair => format!("{directory} has no damage now, and is mounted again."),
    };
    if !session.off.is_empty() {
        let off = session.off.join(", ");
        words += &format!(
            " If an earlier check has masked the mount on {off}, run `quorate fs check {directory} --cancel` when \
             {off} is back."
        );
    }
    Ok(words)
}

/// Adds the steps. The first machine runs fsck.
pub(crate) fn plan(
    machines: &[Survey],
    cluster: &Cluster,
    directory: &str,
    fsck: Fsck,
    plan: &mut Plan,
) -> Result<(), String> {
    let own = &machines[0];
    let (device, label) = gfs2_of(own, directory)?;
    if !own.has("active") {
        return Err(format!(
            "{} must be an active member for this. `quorate status` says what is missing.",
            own.name()
        ));
    }
    if let Some(names) = names(machines, &|machine| machine.all("own-unit").contains(&directory)) {
        return Err(format!(
            "{names} has a unit of its own for {directory}, which cannot be masked. Remove that unit."
        ));
    }
    let mount = unit::escape(directory) + ".mount";
    // Every node has the list, since the command may be repeated on another one.
    let list = list_of(&mount, "services");
    let noted = machines.iter().flat_map(|machine| machine.all(&format!("stopped-service {list}")));
    let mut stopped: BTreeSet<String> = noted.map(String::from).collect();
    if fsck != Fsck::None {
        system::require(&machines[..1], "mkfs.gfs2", "gfs2-utils", &|_| true, plan);
        stopped.extend(unmount(machines, cluster, (directory, label), &mount, plan)?);
        plan.on(0, &format!("Check {directory}"), Action::Watch, fsck_command(device, directory, fsck));
    }
    let (units, mount) = (resume(&list_of(&mount, "units"), START_UNIT), quote(&mount));
    plan.on_each(machines, &format!("Mount {directory} again"), Action::Run, &|machine| {
        let mut command = format!("systemctl unmask -- {mount}\n");
        if !machine.has("member") {
            return Some(command);
        }
        if machine.shared_lines().iter().any(|it| it.directory == Path::new(directory) && it.is_automatic()) {
            command += &format!("systemctl start -- {mount}\n");
        }
        Some(command + &units)
    });
    stopped.retain(|name| cluster.services.iter().any(|service| service.name == **name));
    if !stopped.is_empty() {
        let start = |name: &String| format!("quorate service start {} --yes\n", quote(name));
        plan.on(0, "Start the services again", Action::Run, stopped.iter().map(start).collect());
        plan.on_all(machines, "Forget the stopped services", Action::Run, &format!("rm -f {}", quote(&list)));
    }
    Ok(())
}

/// The file that lists the `units` or `services` that a check has stopped. Like the mask, it outlasts a reboot.
fn list_of(mount: &str, what: &str) -> String {
    format!("/var/lib/quorate/check/{mount}.{what}")
}

fn requires(service: &Service, directories: &[String]) -> bool {
    let is_it = |own: &str| directories.iter().any(|field| Path::new(own).starts_with(fstab::path_of(field)));
    service.kinds().any(|kind| matches!(kind, Kind::Requires(Required::Mount { directory, .. }) if is_it(&directory)))
}

/// Adds the steps after which no node has the file system mounted, or will mount it. Returns the services that they
/// stop.
fn unmount(
    machines: &[Survey],
    cluster: &Cluster,
    (directory, label): (&str, &str),
    mount: &str,
    plan: &mut Plan,
) -> Result<Vec<String>, String> {
    let Some((_, lockspace)) = label.split_once(':') else {
        return Err(format!("{directory} has no label that names its lockspace. Check it by hand."));
    };
    // A mask is only for one directory.
    for machine in machines {
        let is_elsewhere =
            |line: &&str| line.ends_with(&format!(" {label}")) && !line.starts_with(&format!("{directory} "));
        if let Some(line) = machine.all("gfs2").into_iter().find(is_elsewhere) {
            let (name, other) = (machine.name(), line.split(' ').next().unwrap_or_default());
            return Err(format!("/etc/fstab of {name} also has this file system for {other}. Delete that line."));
        }
    }
    let mut directories = vec![directory.to_owned()];
    for line in machines.iter().flat_map(Survey::shared_lines) {
        if line.directory.starts_with(directory) || line.source().starts_with(directory) {
            directories.push(line.field_of_directory());
        }
    }
    let mounts = Quiesce { directories: Some(directories.clone()), services: &[] };
    let is_concerned = |service: &Service| requires(service, &directories) || mounts.stops_a_unit_of(service, machines);
    let services: Vec<Service> = cluster.services.iter().filter(is_concerned).collect();
    let quiesce = Quiesce { services: &services, ..mounts };
    machines.iter().for_each(|machine| quiesce.refuse_users(machine, plan));
    plan.downtime.push(format!("{directory} is unmounted on all nodes until the check has ended."));
    plan.downtime.extend(quiesce.downtime(machines));
    let stopped = stop_services(machines, &services, &list_of(mount, "services"), plan);
    let (quoted, advice) = (quote(mount), quote(&to_cancel(directory)));
    // Only an unmasked mount stops the units that use it.
    plan.on_each(machines, &format!("Unmount and mask {directory}"), Action::Finish, &|machine| {
        let mut command = String::new();
        if !machine.about("mounted", directory).is_empty() {
            command += &remember(&list_of(mount, "units"), &[quiesce.units(machine), vec![mount]].concat());
            command += &format!("systemctl stop -- {quoted} || {{ echo {advice}; false; }}\n");
        }
        Some(format!("{command}systemctl mask --now -- {quoted}; sync /etc/systemd/system"))
    });
    let command = format!(
        "for entry in /sys/kernel/dlm/{} /sys/fs/gfs2/{}; do\n  \
         [ ! -e \"$entry\" ] || {{ echo 'The file system is still mounted here.'; exit 1; }}\ndone",
        quote(lockspace),
        quote(label)
    );
    plan.on_all(machines, "Make sure that no node has it mounted", Action::Run, &command);
    Ok(stopped)
}

/// Returns their names. A service that an operator has stopped is not noted, and so stays stopped.
fn stop_services(machines: &[Survey], services: &[Service], list: &str, plan: &mut Plan) -> Vec<String> {
    let reported = quiesce::services(machines);
    let is_enabled = |service: &&Service| reported.named(&service.name).is_some_and(|it| it.enabled);
    let names: Vec<&str> = services.iter().filter(is_enabled).map(|service| service.name.as_str()).collect();
    if names.is_empty() {
        return Vec::new();
    }
    quiesce::refuse_frozen(machines, &|service| names.contains(&service.name.as_str()), plan);
    plan.downtime.push(format!("These services stop meanwhile: {}.", names.join(", ")));
    plan.on_all(machines, "Note the services that stop", Action::Run, &remember(list, &names));
    let stop = |name: &&str| format!("quorate service stop {} --yes\n", quote(name));
    plan.on(0, "Stop the services", Action::Run, names.iter().map(stop).collect());
    names.into_iter().map(String::from).collect()
}

fn to_cancel(directory: &str) -> String {
    format!("To mount it as it is: quorate fs check {directory} --cancel")
}

fn fsck_command(device: &str, directory: &str, fsck: Fsck) -> String {
    let (option, errors) = match fsck {
        Fsck::Repair => ("-y", "Errors remain after the repair.".to_owned()),
        _ => ("-n", format!("The check has found errors. To repair them: quorate fs check {directory} --repair")),
    };
    format!(
        "device={} option={option} log=/var/log/quorate-fsck.log\nerrors={}\ncancel={}\n{FSCK}",
        quote(device),
        quote(&errors),
        quote(&to_cancel(directory))
    )
}

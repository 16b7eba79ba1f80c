//! `quorate cluster stop`, `start` and `destroy`.

use std::path::Path;

use super::forget;
use super::quiesce::{self, Quiesce, START_UNIT, remember, resume};
use super::session::{Options, Session, Stop};
use crate::admin::machines::remote::quote;
use crate::admin::machines::step::{Action, Plan};
use crate::admin::machines::survey::{Survey, fields, names};
use crate::admin::prepare::volumes::USE_LVMLOCKD;
use crate::admin::run::report::UNCHANGED;
use crate::admin::text::file::INSTALLED;
use crate::admin::text::source::SOURCE;
use crate::admin::voice;
use crate::api::Exit;
use crate::api::absence::ALL_HAVE_LEFT;
use crate::api::report::{Service, ServiceState};
use crate::config::Cluster;
use crate::config::device::DiskName;

/// The list of the units that a stop of the cluster has stopped. A boot starts all by itself.
const PAUSED: &str = "/run/quorate/paused";
/// systemctl succeeds even if the unit's own command has failed, so that one is asked again.
const EXPECT_STOPPED: &str =
    "\nquorate system down || { echo 'To run the services again: `quorate cluster start`' >&2; false; }";
const FACTS_TO_DESTROY: &str = concat!(include_str!("../prepare/volumes.sh"), include_str!("users.sh"));

/// `quorate cluster stop`.
pub fn stop_all(options: Options<'_>) -> Result<String, Stop> {
    let mut session = Session::open(options, &[], ("", quiesce::FACTS))?;
    session.finish_installation()?;
    pause(&session.hosts.surveys, &session.cluster, &mut session.plan);
    session.carry_out()?;
    Ok("The cluster is stopped. `quorate cluster start` starts it again. A reboot or `quorate setup` also \
        starts the agent of a node."
        .into())
}

/// Adds the steps that stop a cluster which is to start again.
pub(crate) fn pause(machines: &[Survey], cluster: &Cluster, plan: &mut Plan) {
    quiesce::refuse_frozen(machines, &|_| true, plan);
    warn_of_forgotten_requests(machines, plan);
    stop(machines, cluster, plan);
}

/// Only a quorum disk keeps a `service stop` and a drain while no node runs.
fn warn_of_forgotten_requests(machines: &[Survey], plan: &mut Plan) {
    if machines.iter().any(Survey::reaches_qdisk) {
        return;
    }
    let report = quiesce::services(machines);
    let why = "Without a working quorum disk, a stopped cluster forgets";
    for service in report.services.iter().filter(|service| !service.enabled) {
        plan.warn(format!("{why} that {0} is stopped. {0} WILL START with the cluster.", service.name));
    }
    if !report.drained.is_empty() {
        plan.warn(format!("{why} which nodes are drained."));
    }
}

/// Adds the steps that stop a cluster. An unmount needs quorum, so no node leaves before all have unmounted.
fn stop(machines: &[Survey], cluster: &Cluster, plan: &mut Plan) {
    let services: Vec<_> = cluster.services.iter().collect();
    let quiesce = Quiesce { directories: None, services: &services };
    let has_mounts =
        |machine: &Survey| machine.all("mounted").iter().any(|it| it.ends_with(" gfs2") || it.ends_with(" ocfs2"));
    if let Some(names) =
        names(machines, &|machine| machine.has("agent") && has_mounts(machine) && !machine.has("active"))
    {
        plan.refuse(format!(
            "{names} cannot unmount before the cluster is active. `quorate status` says what is missing."
        ));
    }
    if !machines.iter().any(|machine| machine.has("agent")) {
        return;
    }
    quiesce::refuse_repairs(machines, plan);
    machines.iter().for_each(|machine| quiesce.refuse_users(machine, plan));
    plan.downtime.push("All services stop, and all shared file systems are unmounted.".into());
    plan.downtime.extend(quiesce.downtime(machines));
    let mut on_agents = |text: &str, command: &dyn Fn(&Survey) -> String| {
        plan.on_each(machines, text, Action::Finish, &|machine| machine.has("agent").then(|| command(machine)));
    };
    on_agents("Stop the services", &|machine| {
        remember(PAUSED, &quiesce.units(machine)) + forget::STOP_SERVICES + EXPECT_STOPPED
    });
    on_agents("Unmount the shared file systems", &|_| forget::UNMOUNT.into());
    // An agent that leaves before the others cannot know that they follow.
    let mark =
        format!("for left in /run/quorate/*.left; do [ ! -e \"$left\" ] || echo {ALL_HAVE_LEFT} >\"$left\"; done");
    plan.on_each(machines, "Leave the cluster", Action::Finish, &|machine| {
        let leave = || format!("quorate leave --shutdown --yes\n{mark}\n{}", forget::STOP_AGENT);
        Some(if machine.has("agent") { leave() } else { mark.clone() })
    });
}

/// `quorate cluster start`.
pub fn start_all(options: Options<'_>) -> Result<String, Stop> {
    let mut session = Session::open(options, &[], ("", quiesce::FACTS))?;
    start(&session.hosts.surveys, &session.cluster, &mut session.plan);
    session.carry_out()?;
    Ok("The cluster runs. `quorate status` shows its state.".into())
}

pub(crate) fn start(machines: &[Survey], cluster: &Cluster, plan: &mut Plan) {
    if let Some(names) = names(machines, &|machine| machine.config.is_empty()) {
        plan.refuse(format!("{names} has no configuration yet. Run `quorate setup`."));
    }
    // A second agent would reset such a machine.
    if let Some(names) = names(machines, &|machine| !machine.has("agent") && machine.has("gate-was-open")) {
        plan.refuse(format!("{names} can join only after a reboot. `quorate setup --start reboot` does that."));
    }
    let is_due = |machine: &Survey| {
        !machine.has("active")
            || !machine.has("started quorate-services.service")
            || machine.has("paused")
            || !missing_mounts(machine).is_empty()
    };
    let is_down = |service: &Service| service.enabled && service.state != ServiceState::Running;
    let lacks_a_service = quiesce::services(machines).services.iter().any(is_down);
    if !machines.iter().any(is_due) && !lacks_a_service {
        return;
    }
    let mut on_due = |text: &str, command: &dyn Fn(&Survey) -> String| {
        plan.on_each(machines, text, Action::Run, &|machine| is_due(machine).then(|| command(machine)));
    };
    // After a leave by hand, systemd takes the unit for active.
    on_due("Start the agent", &|machine| {
        format!("systemctl {} quorate.service", if machine.has("agent") { "start" } else { "restart" })
    });
    on_due("Wait for the cluster", &|_| "quorate wait --active --timeout 180".into());
    on_due("Mount the shared file systems", &|machine| {
        let mounts = missing_mounts(machine);
        format!("systemctl start quorate-services.service{mounts}\n{}", resume(PAUSED, START_UNIT))
    });
    for service in cluster.services.iter() {
        let command = format!("quorate wait --service {} --fail-early --timeout 300", quote(&service.name));
        plan.on(0, &format!("Wait for service {}", service.name), Action::Run, command);
    }
}

/// The directories that a start mounts, each after a blank. The mask of an unfinished check stays.
fn missing_mounts(machine: &Survey) -> String {
    let mut words = String::new();
    for line in machine.shared_lines().iter().filter(|line| line.is_automatic()) {
        let field = line.field_of_directory();
        let is_mounted = machine.has("active") && !machine.about("mounted", &field).is_empty();
        if !is_mounted && !machine.all("masked").contains(&field.as_str()) {
            words += &format!(" {}", quote(&line.directory.to_string_lossy()));
        }
    }
    words
}

/// `quorate cluster destroy`.
pub fn destroy_named(options: Options<'_>, name: Option<&str>) -> Result<String, Stop> {
    if !Path::new(SOURCE).exists() && !Path::new(INSTALLED).exists() {
        return Ok("This machine is not in a cluster.".into());
    }
    if options.consent.yes && name.is_none() {
        let why = "With --yes, name the cluster: `quorate cluster destroy NAME --yes`.";
        return Err(Stop::Failure((Exit::Usage, why.into())));
    }
    let mut session = Session::open(options, &[], ("", FACTS_TO_DESTROY))?;
    let cluster = session.cluster.clone();
    if let Some(given) = name.filter(|given| cluster.name != *given) {
        return Err(format!("This cluster is called {}, and not {given}.", cluster.name).into());
    }
    let script = |machine: &Survey| {
        let mut script = String::new();
        for (index, disk) in cluster.disks() {
            let command =
                machine.paths_to(&disk.device).pop().map_or("false".into(), |it| keys("own-keys", &it, &cluster));
            script += &format!("{command} || echo foreign-keys {}\n", DiskName(index));
        }
        script
    };
    session.hosts.learn(&script, &mut session.plan);
    destroy(&session.hosts.surveys, &cluster, &mut session.plan);
    if !session.off.is_empty() {
        let off = session.off.join(", ");
        session.plan.warn(format!("{off} must never boot again with these disks: it would mount them."));
    }
    session.show()?;
    if session.consent.asks()
        && voice::get().ask("Type the name of the cluster to destroy it: ") != cluster.name.as_str()
    {
        return Err(Stop::Ending((Exit::No, UNCHANGED.into())));
    }
    session.consent.yes = true;
    session.consent.obtain().map_err(Stop::Ending)?;
    session.run()?;
    Ok(format!(
        "Cluster {} is destroyed, and its data is still on the disks. One machine at a time can mount a GFS2 file \
         system with `-o lockproto=lock_nolock`.",
        cluster.name
    ))
}

fn keys(task: &str, path: &str, cluster: &Cluster) -> String {
    format!("quorate child {task} {path} {}", cluster.id.0)
}

/// Adds the steps that destroy a cluster. The reservations keep the nodes apart until none can start again.
pub(crate) fn destroy(machines: &[Survey], cluster: &Cluster, plan: &mut Plan) {
    let own = &machines[0];
    for name in own.all("foreign-keys") {
        plan.refuse(format!(
            "{name} has another cluster's reservation key, or cannot be read. quorate never removes such a key. \
             `quorate disk list` shows the keys."
        ));
    }
    // The reservation of a disk that this machine does not know would stay.
    let is_newer = |machine: &Survey| machine.running().is_some_and(|it| it.active.version > cluster.version);
    if machines.iter().any(is_newer) {
        plan.refuse(
            "A change of the configuration is not complete. Run `quorate setup` on the node where the change was made."
                .into(),
        );
    }
    stop(machines, cluster, plan);
    plan.downtime.push("The cluster does not start again.".into());
    plan.on_each(machines, "Make sure that nothing uses a data disk", Action::Run, &|machine| {
        Some(forget::expect_unused(machine, cluster))
    });
    plan.on_all(machines, "Forget the cluster", Action::Finish, &forget::settings());
    plan.on_all(machines, "Make sure that no agent runs", Action::Run, forget::STOP_AGENT);
    let clear = |path: String| keys("clear-keys", &path, cluster) + "\n";
    let command = cluster.data.iter().filter_map(|disk| own.paths_to(&disk.device).pop()).map(clear).collect();
    plan.on(0, "Clear the reservations", Action::Finish, command);
    unshare_groups(own, cluster, plan);
    // This machine's file is the last, since a second run begins with it.
    plan.on_each(machines, "Delete the cluster secret", Action::Run, &|machine| {
        (!machine.host.is_empty()).then(forget::source)
    });
    plan.on(0, "Delete the cluster secret here", Action::Run, forget::source());
}

/// Adds the steps that turn the shared volume groups into ordinary ones.
fn unshare_groups(own: &Survey, cluster: &Cluster, plan: &mut Plan) {
    for [group, _, locks] in own.all("volume-group").into_iter().map(fields) {
        // An interrupted run may have changed only the lock type.
        let was_shared = own.all(&format!("logical-volume {group}")).iter().any(|volume| volume.contains("all-nodes"));
        let is_on_data_disks = cluster.data.iter().any(|disk| own.group_of(&disk.device) == Some(group));
        if !is_on_data_disks || (locks != "dlm" && !was_shared) {
            continue;
        }
        let (quoted, mut command) = (quote(group), String::new());
        if locks == "dlm" {
            // LVM changes a lock type only with that setting, which the machine has just forgotten.
            command += &format!("vgchange --config {USE_LVMLOCKD} --yes --lock-type none --lock-opt force {quoted}\n");
        }
        // Otherwise each machine would activate the group at its boot.
        command += &format!("vgchange --setautoactivation n {quoted}");
        plan.on(0, &format!("Let the volume group {group} work without a cluster"), Action::Finish, command);
    }
}

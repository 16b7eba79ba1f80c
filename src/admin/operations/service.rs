//! `quorate service add`, `edit` and `remove`.

use std::net::IpAddr;

use super::new_disk::{self, SCAN};
use super::service_files::may_run;
use super::service_storage::{self, StorageWishes};
use super::session::{Options, Session, Stop};
use crate::admin::machines::remote::quote;
use crate::admin::machines::survey::{Survey, names};
use crate::admin::prepare::owners;
use crate::admin::prepare::wishes::Wishes;
use crate::admin::text::mount_options;
use crate::admin::text::service_edits::{ServiceEdits, Surroundings, without_service};
use crate::admin::text::services::warnings;
use crate::api::report::{self, ServiceState, Services};
use crate::api::{Client, Exit};
use crate::base::nearest::nearest;
use crate::cluster::services::spec::ServiceSpec;
use crate::config::service::{Kind, in_network};
use crate::config::{Cluster, Service};

/// A call of `service add` or `service edit`.
pub struct Request<'a> {
    /// The present name of the service.
    pub name: &'a str,
    /// All options but those about a new file system.
    pub edits: ServiceEdits,
    /// Those.
    pub storage: StorageWishes,
}

/// `quorate service add`.
pub fn add(options: Options<'_>, request: &Request<'_>) -> Result<String, Stop> {
    if request.storage.directory.is_none() && !request.edits.add_a_resource() {
        return Err(misuse(
            "Say what the service is made of, such as `--mount DIR --disk DISK --address IP --unit UNIT`.",
        ));
    }
    let mut session = open(options, request)?;
    let is_new = named(&*session.source.cluster()?, request.name).is_none();
    change(&mut session, request, !is_new)?;
    let words = state_in_words(request.name);
    Ok(match state_of(request.name).and_then(|state| state.next).filter(|_| is_new) {
        Some(next) => {
            let command = format!("quorate service move {} {next}", request.name);
            format!("{words} To see that it can fail over, move it to each node once: `{command}`.")
        }
        None => words,
    })
}

/// `quorate service edit`.
pub fn edit(options: Options<'_>, request: &Request<'_>) -> Result<String, Stop> {
    if request.storage.directory.is_none() && !request.edits.are_any() {
        return Err(misuse("Say what to change. `quorate service edit --help` lists the options."));
    }
    let mut session = open(options, request)?;
    let Request { name, edits, storage } = request;
    // A repeated rename has nothing left to do. With further edits, the new name might be that of another service.
    let only_renames = storage.directory.is_none() && !ServiceEdits { rename: None, ..edits.clone() }.are_any();
    let has = |name: &str| named(&session.cluster, name).is_some();
    let is_renamed = only_renames && !has(name) && edits.rename.as_deref().is_some_and(has);
    if !is_renamed && require_service(&session, name)? {
        change(&mut session, request, false)?;
    } else {
        finish(&mut session)?;
    }
    let words = state_in_words(edits.rename.as_deref().unwrap_or(name));
    Ok(if is_renamed { format!("There is no service {name} to rename. {words}") } else { words })
}

/// `quorate service remove`.
pub fn remove(options: Options<'_>, name: &str) -> Result<String, Stop> {
    let mut session = open_with(options, "")?;
    let service = named(&*session.source.cluster()?, name);
    if require_service(&session, name)? {
        session.source = without_service(&session.source, name)?;
        session.plan.downtime.extend(owner_of(name).map(|owner| format!("Service {name} stops on {owner}.")));
    }
    finish(&mut session)?;
    let devices = service.iter().flat_map(Service::kinds).filter_map(|kind| match kind {
        Kind::Mount { device, .. } => Some(device.to_string()),
        _ => None,
    });
    Ok(match devices.collect::<Vec<_>>().join(", ") {
        devices if devices.is_empty() => format!("Service {name} is removed."),
        devices => format!("Service {name} is removed. Its files are still on {devices}."),
    })
}

fn misuse(why: &str) -> Stop {
    Stop::Failure((Exit::Usage, why.into()))
}

fn open(options: Options<'_>, request: &Request<'_>) -> Result<Session, Stop> {
    request.storage.check().map_err(|why| misuse(&why))?;
    let scan = if request.storage.directory.is_some() { SCAN } else { "" };
    open_with(options, scan)
}

/// `before`: a script that runs before the survey.
fn open_with(options: Options<'_>, before: &'static str) -> Result<Session, Stop> {
    let session = Session::open(options, &[], (before, ""))?;
    let is_running = session.hosts.surveys.iter().any(|machine| machine.has("member"));
    if !is_running && let Some(name) = session.off.first() {
        let why = "may have a later configuration, which this change would undo. Make it when the cluster runs.";
        return Err(format!("{name} is off, and {why}").into());
    }
    Ok(session)
}

fn named(cluster: &Cluster, name: &str) -> Option<Service> {
    cluster.services.iter().find(|service| service.name == name)
}

/// Refuses an unknown name. False if an interrupted command has removed or renamed the service, and has steps left.
fn require_service(session: &Session, name: &str) -> Result<bool, String> {
    let cluster = session.source.cluster()?;
    if named(&cluster, name).is_some() {
        return Ok(true);
    }
    if session.hosts.surveys.iter().filter_map(Survey::installed).any(|installed| named(&installed, name).is_some()) {
        return Ok(false);
    }
    let all: Vec<String> = cluster.services.iter().map(|service| service.name.to_string()).collect();
    Err(match nearest(name, all.iter().map(String::as_str)) {
        Some(meant) => format!("There is no service {name}. Did you mean {meant}?"),
        None => format!("There is no service {name}. `quorate service list` shows the services."),
    })
}

fn finish(session: &mut Session) -> Result<(), Stop> {
    session.converge(Wishes::default());
    session.carry_out()
}

/// `is_repeat`: the service must be as the request describes it already.
fn change(session: &mut Session, request: &Request<'_>, is_repeat: bool) -> Result<(), Stop> {
    let mut shown = Vec::new();
    if let Some(device) = service_storage::disk_to_declare(session, &request.storage)? {
        // A service must not name a disk before that disk may be used. Its mistakes must show before, though.
        new_disk::declare(session, &device)?;
        let with_disk = session.source.clone();
        prepare(session, request, is_repeat)?;
        let later: Vec<String> = session.plan.steps.drain(..).map(|step| format!("{}. ", step.text)).collect();
        session.source = with_disk;
        session.converge(Wishes::default());
        session.plan.warn(format!(
            "The plan below makes {device} a data disk. A second plan follows without a question: {}Configure \
             service {}.",
            later.concat(),
            request.name
        ));
        shown.extend(session.plan.problems.iter().map(|problem| problem.text.clone()));
        session.carry_out()?;
        session.again()?;
    }
    prepare(session, request, is_repeat)?;
    session.converge(Wishes::default());
    session.plan.problems.retain(|problem| problem.fatal || !shown.contains(&problem.text));
    session.carry_out()?;
    if request.storage.directory.is_some() && !session.plan.steps.is_empty() {
        // The owners of the files show only now that they are mounted.
        owners::check(&session.hosts, &*session.source.cluster()?, &mut session.plan);
        session.review()?;
    }
    Ok(())
}

/// Edits the text, and adds the steps that must precede the change.
fn prepare(session: &mut Session, request: &Request<'_>, is_repeat: bool) -> Result<(), Stop> {
    let Request { name, edits, storage } = request;
    let before = session.source.cluster()?;
    let old = named(&before, name);
    if state_of(name).is_some_and(|state| state.in_repair) {
        return Err(format!("Service {name} is in repair. End the repair first: `quorate service stop {name}`").into());
    }
    let found = service_storage::find(session, &before, name, storage)?;
    let own = &session.hosts.surveys[0];
    let mount = found.as_ref().map(|found| &found.mount);
    let around = Surroundings { cluster: &before, mount, with_prefix: &|address| with_prefix(address, own) };
    session.source = edits.apply(&session.source, name, &around).map_err(|why| Stop::Failure((Exit::Config, why)))?;
    let after = session.source.cluster()?;
    if is_repeat && after != before {
        return Err(format!("There is a service {name} already. `quorate service edit {name}` changes it.").into());
    }
    let new = named(&after, edits.rename.as_deref().unwrap_or(name)).expect("the edits have written it");
    if let Some(old) = old.as_ref().filter(|old| old.name != new.name) {
        check_rename(&session.hosts.surveys, [(old, &before), (&new, &after)])?;
    }
    session.plan.downtime.extend(old.as_ref().and_then(|old| downtime(old, &new)));
    let known = old.as_ref().map_or_default(|old| warnings(old, &before));
    warnings(&new, &after).into_iter().filter(|it| !known.contains(it)).for_each(|it| session.plan.warn(it));
    // Each member tests the options again, but only after a disk was formatted.
    mount_options::mistakes(Some(&before), &after).into_iter().for_each(|why| session.plan.refuse(why));
    let gained: Vec<Kind> = new.kinds().filter(|kind| !before.services.has(&|old| old == kind)).collect();
    check_gained(session, &after, &new, &gained);
    if let Some(found) = found {
        let is_in_use = old.is_some() && state_of(name).is_none_or(|state| state.owner.is_some());
        found.plan(session, &after, &new, is_in_use)?;
    }
    Ok(())
}

/// The effect of an edit on the clients of a service.
fn downtime(old: &Service, new: &Service) -> Option<String> {
    let (name, owner) = (&old.name, owner_of(&old.name)?);
    let mut needed = old.resources.iter().filter(|resource| !resource.optional).enumerate();
    let keeps_all = needed.all(|(at, resource)| new.kinds().nth(at) == Some(resource.kind));
    if old.name != new.name || !keeps_all {
        return Some(format!("Service {name} is restarted on {owner}, wholly or in part."));
    }
    let placement = |service: &Service| (service.nodes.clone(), service.failback, service.apart_from);
    (placement(old) != placement(new)).then(|| format!("None, unless service {name} has to move from {owner}."))
}

fn with_prefix(address: &str, machine: &Survey) -> String {
    let own = machine.addresses();
    let network = address.parse().ok().and_then(|ip: IpAddr| {
        // The floating IP of another service may have any prefix.
        own.iter().filter(|own| in_network(ip, own.ip, own.prefix)).min_by_key(|own| own.dynamic)
    });
    network.map_or(address.into(), |own| format!("{address}/{}", own.prefix))
}

/// Refuses a new resource that no node could start, which is probably a typo.
fn check_gained(session: &mut Session, cluster: &Cluster, service: &Service, gained: &[Kind]) {
    for kind in gained {
        let (lacking, why): (Vec<&Survey>, _) = match kind {
            Kind::Unit(unit) => {
                let script = format!("systemctl show -p LoadState -- {} || true", quote(unit));
                let answers = session.hosts.inspect(unit, &script, &mut session.plan).into_iter();
                let lacking = answers.filter(|(_, said)| said.contains("=not-found")).map(|(machine, _)| machine);
                (lacking.collect(), format!("There is no unit {unit} on NODES. Correct its name, or install it."))
            }
            Kind::Address { address, interface: None, .. } => {
                let lacking = session.hosts.surveys.iter().filter(|machine| !machine.is_neighbour_of(*address));
                let why = format!(
                    "{address} is not in any network of NODES. Correct it, or name its network interface with \
                     `--set {address}:interface=NAME`."
                );
                (lacking.collect(), why)
            }
            _ => continue,
        };
        let may_run = |machine: &Survey| may_run(cluster, service, machine);
        let has_it = |machine: &Survey| !lacking.iter().any(|other| other.host == machine.host);
        if !session.hosts.surveys.iter().any(|machine| may_run(machine) && has_it(machine))
            && let Some(names) = names(&session.hosts.surveys, &may_run)
        {
            session.plan.refuse(why.replace("NODES", &names));
        }
    }
}

/// Refuses a rename that could start a stopped service. `cluster::services::renames` has the rule.
fn check_rename(machines: &[Survey], [old, new]: [(&Service, &Cluster); 2]) -> Result<(), String> {
    let name = &old.0.name;
    let Some(state) = state_of(name).filter(|_| machines[0].has("member")) else {
        return Err(format!(
            "Only a member of the running cluster knows whether {name} is stopped, and must stay so. Rename it there."
        ));
    };
    if state.frozen {
        return Err(format!("A rename would end the freeze of {name}. Run `quorate service thaw {name}` first."));
    }
    if state.enabled {
        return Ok(());
    }
    if !ServiceSpec::of(new.0, new.1).shares_a_resource(&ServiceSpec::of(old.0, old.1)) {
        return Err(format!(
            "With a new name and none of its resources, the stopped service {name} would start as a new one. Rename \
             it with a command of its own."
        ));
    }
    Ok(())
}

fn state_of(name: &str) -> Option<report::Service> {
    let Services { services, .. } = Client::new(None).report().ok()?;
    services.into_iter().find(|service| service.name == name)
}

fn owner_of(name: &str) -> Option<String> {
    let services: Services = Client::new(None).report().ok()?;
    let owner = services.named(name).filter(|state| !state.in_repair)?.owner.clone();
    // A node that is still carrying out an earlier change does not count as the owner.
    owner.or_else(|| Some(services.outdated.into_iter().find(|old| old.name == name)?.node))
}

fn state_in_words(name: &str) -> String {
    match state_of(name) {
        Some(report::Service { state: ServiceState::Running, owner: Some(owner), .. }) => {
            format!("Service {name} is running on {owner}.")
        }
        Some(state) if !state.enabled => format!("Service {name} stays stopped until `quorate service start {name}`."),
        _ => format!("Service {name} is configured. `quorate service list` shows its state."),
    }
}

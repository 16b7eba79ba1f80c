//! `quorate cluster restart`, `reboot` and `upgrade`. They take the nodes from the agent, and so need no setup.

use std::path::Path;

use smol::block_on;

use super::quiesce::{self, Quiesce};
use super::session::{Options, Stop, names_of_off, refusal_of_console, refusal_of_missing};
use crate::admin::change::{running, texts};
use crate::admin::machines::lock::{Lock, NoLock};
use crate::admin::machines::login::logins;
use crate::admin::machines::package;
use crate::admin::machines::remote::{Login, Machine, NoAccess, quote};
use crate::admin::machines::step::{Plan, Problem};
use crate::admin::machines::survey::{FACT, Survey};
use crate::admin::run::report::Report;
use crate::admin::run::rolling::{Errand, Round, Task, node_name};
use crate::admin::text::source::Source;
use crate::admin::wait::Wait;
use crate::api::report::{Nodes, Services};
use crate::api::{Client, Exit, Failure};
use crate::base::sort_short;
use crate::config::{Cluster, Node};
use crate::drv::net::udp;
use crate::health::Trouble;

/// Prints the digests of the installed binary and of the one that runs.
const DIGESTS: &str = "sha256sum </usr/sbin/quorate\n\
    for file in $(grep -las ^@quorate /proc/[0-9]*/cmdline); do sha256sum <${file%/*}/exe && break; done";

/// `quorate cluster restart` and `reboot`.
pub fn in_turn(
    options: Options<'_>,
    hosts: &[String],
    before: Option<&str>,
    reboots: bool,
    timeout_s: u64,
    ignored: &[Trouble],
) -> Result<String, Stop> {
    let nodes = Reached::log_in(options, hosts)?;
    let errand =
        |script: &str| Errand { doing: "running the command".into(), script: script.into(), input: Vec::new() };
    let before = before.into_iter().map(errand).collect();
    let task =
        Task { reboots, before, timeout_s, is_off: nodes.off.clone(), done: Vec::new(), ignored: ignored.into() };
    roll(options, &nodes.cluster, nodes.machines.iter().collect(), &nodes.consoles, task)?;
    Ok("Done.".to_owned() + &nodes.kept_away())
}

/// The machines whose turn is to come.
struct Reached {
    machines: Vec<Machine>,
    /// The names of the nodes that are off.
    off: Vec<String>,
    /// The names of the running nodes that boot an image. An operator has to restart those.
    consoles: Vec<String>,
    cluster: Box<Cluster>,
    locks: Vec<Lock>,
    /// The machines that have no turn, and are only locked.
    bystanders: Vec<Machine>,
}

impl Reached {
    /// Logs in to these machines, or else to all nodes. That goes one after the other, since each may ask for a
    /// password.
    fn log_in(options: Options<'_>, hosts: &[String]) -> Result<Reached, Stop> {
        let cluster = running::fetch(Client::new(None), None).map_err(Stop::Failure)?;
        let off = names_of_off(options.is_off, &cluster, &online_nodes()?)?;
        let source = texts::with_logins().unwrap_or_default();
        let (mut machines, mut consoles) = (Vec::new(), Vec::new());
        for host in hosts {
            machines.push(Machine::connect(host).map_err(String::from)?);
        }
        if hosts.is_empty() {
            let mut awake: Vec<_> = cluster.nodes.iter().filter(|it| !off.iter().any(|off| it.name == **off)).collect();
            sort_short(&mut awake, |node| is_local(node));
            for (node, login) in awake.iter().zip(logins(&source, awake.iter().copied())) {
                if source.has_only_a_console(node) {
                    consoles.push(node.name.to_string());
                } else {
                    machines.push(reach(node, login)?);
                }
            }
        }
        let mut reached = Reached { machines, off, consoles, cluster, locks: Vec::new(), bystanders: Vec::new() };
        if !options.consent.dry_run {
            // This also waits for the step of an interrupted command, during which a node may have no agent.
            reached.locks = reached.machines.iter().map(lock).collect::<Result<_, _>>()?;
            if !hosts.is_empty() {
                reached.lock_bystanders(&online_nodes()?, &source, &options.consent.report())?;
            }
        }
        Ok(reached)
    }

    /// Locks the nodes without a turn, so that two commands meet whichever machines they name. A lock ends with a
    /// reboot, but this machine reboots last.
    fn lock_bystanders(&mut self, online: &[String], source: &Source, report: &Report) -> Result<(), String> {
        let named: Vec<String> = self.machines.iter().filter_map(|machine| node_name(machine).ok()).collect();
        for (node, login) in self.cluster.nodes.iter().zip(logins(source, &self.cluster.nodes)) {
            let name = node.name.to_string();
            if named.contains(&name) || !online.contains(&name) {
                continue;
            }
            match reach(node, login) {
                Ok(machine) => self.bystanders.push(machine),
                Err(_) => report.problem(&Problem {
                    fatal: false,
                    text: format!("Cannot log in to {name}, so a command that runs there goes unnoticed."),
                }),
            }
        }
        for machine in &self.bystanders {
            self.locks.push(lock(machine)?);
        }
        Ok(())
    }

    /// A sentence for each service with `failback` that a move keeps from its first node. After an interrupted command,
    /// nothing tells that move from one by an operator.
    fn kept_away(&self) -> String {
        let services: Services = Client::new(None).report().unwrap_or_default();
        let mut words = String::new();
        for service in self.cluster.services.iter().filter(|service| service.failback) {
            let first = service.nodes.first().and_then(|id| self.cluster.node(*id));
            let moved_to = services.named(&service.name).and_then(|it| it.moved_to.as_deref());
            if let (Some(first), Some(moved_to)) = (first, moved_to)
                && first.name != moved_to
            {
                let (name, first) = (&service.name, &first.name);
                words += &format!(
                    "\nService {name} stays on {moved_to}, where it was moved. `quorate service move {name} {first}` \
                     returns it."
                );
            }
        }
        words
    }
}

fn online_nodes() -> Result<Vec<String>, Stop> {
    let nodes: Nodes = Client::new(None).report().map_err(Stop::Failure)?;
    Ok(nodes.machines().filter(|node| node.shows_life()).map(|node| node.name.clone()).collect())
}

fn lock(machine: &Machine) -> Result<Lock, String> {
    Lock::take(machine).map_err(|(NoLock::Held(why) | NoLock::Failed(why))| why)
}

fn is_local(node: &Node) -> bool {
    node.addresses.iter().any(|address| udp::is_local(address.ip))
}

fn reach(node: &Node, login: Option<Login>) -> Result<Machine, String> {
    if is_local(node) {
        return Ok(Machine::local());
    }
    let login = login.ok_or_else(|| refusal_of_console(&node.name))?;
    Machine::connect(login).map_err(|why| match why {
        NoAccess::Absent(why) => format!("{why} {}", refusal_of_missing(&node.name)),
        NoAccess::Refused(why) => why,
    })
}

/// Refuses if a process would keep one of these machines from unmounting.
fn check_users(cluster: &Cluster, machines: &[&Machine]) -> Result<(), String> {
    let (services, mut plan): (Vec<_>, _) = (cluster.services.iter().collect(), Plan::default());
    for machine in machines {
        let facts =
            block_on(machine.run(&[FACT, "exec 2>/dev/null; agent=runs\n", quiesce::FACTS, "true"].concat(), 120))?;
        Quiesce { directories: None, services: &services }.refuse_users(&Survey::parse("", &facts), &mut plan);
    }
    plan.problems.pop().map_or(Ok(()), |problem| Err(problem.text))
}

fn roll(
    options: Options<'_>,
    cluster: &Cluster,
    machines: Vec<&Machine>,
    consoles: &[String],
    task: Task,
) -> Result<(), Stop> {
    let timeout_s = task.timeout_s;
    if !task.reboots {
        check_users(cluster, &machines)?;
    }
    let what = match (task.reboots, task.before.first()) {
        (true, _) => "Reboots",
        (false, Some(errand)) if !errand.input.is_empty() => "Installs the package and restarts the agent on",
        (false, _) => "Restarts the agent on",
    };
    let (round, report) = (Round::plan(cluster, machines, task).map_err(Stop::Failure)?, options.consent.report());
    report.say("plan", &format!("{what} {}, in this order.", round.names().join(", ")));
    if !consoles.is_empty() {
        report.say("plan", &format!("Before that, you reboot {} at the console.", consoles.join(", ")));
    }
    let each = "Each node in turn unmounts the shared storage, and its services move.".to_owned();
    report.downtime(&[vec![each], round.losses()].concat());
    options.consent.obtain().map_err(Stop::Ending)?;
    for name in consoles {
        reboot_by_console(name, timeout_s, &report).map_err(Stop::Ending)?;
    }
    round.run(&report).map_err(Stop::Ending)
}

/// Asks for the reboot, and waits until the node is a member again.
fn reboot_by_console(name: &str, timeout_s: u64, report: &Report) -> Result<(), Failure> {
    let incarnation = || -> Result<Option<u32>, Failure> {
        let nodes: Nodes = Client::new(None).report()?;
        Ok(nodes.machines().find(|node| node.name == name && node.member).and_then(|node| node.incarnation))
    };
    let (before, mut wait) = (incarnation()?, Wait::new(name, timeout_s));
    report.say("progress", &format!("Type `reboot` on the console of {name} now."));
    while incarnation()?.is_none_or(|now| Some(now) == before) {
        wait.pause("waiting for its reboot")?;
    }
    Ok(())
}

/// `quorate cluster upgrade`.
pub fn upgrade(
    options: Options<'_>,
    package: &str,
    more: &[String],
    reboots: bool,
    timeout_s: u64,
    ignored: &[Trouble],
) -> Result<String, Stop> {
    let packages = [package].into_iter().chain(more.iter().map(String::as_str)).map(Package::read);
    let packages = packages.collect::<Result<Vec<_>, _>>().map_err(|why| Stop::Failure((Exit::Usage, why)))?;
    let digest = packages[0].digest_of_binary().map_err(|why| Stop::Failure((Exit::Usage, why)))?;
    let nodes = Reached::log_in(options, &[])?;
    let (version, format) = (&packages[0].version, nodes.cluster.format);
    if !format.is_read_by(version) {
        let why =
            format!("quorate {version} cannot read format {format} of the configuration, which this cluster has.");
        return Err(why.into());
    }
    let (mut due, mut done) = (Vec::new(), Vec::new());
    for machine in &nodes.machines {
        let digests = block_on(machine.run(DIGESTS, 120))?;
        if digests.lines().filter(|line| line.starts_with(&digest)).count() < 2 {
            due.push(machine);
        } else {
            done.push(node_name(machine)?);
        }
    }
    if !due.is_empty() {
        let (before, is_off) = (vec![install(&packages)], nodes.off.clone());
        let task = Task { reboots, before, timeout_s, is_off, done, ignored: ignored.into() };
        roll(options, &nodes.cluster, due, &[], task)?;
    }
    let words = match nodes.off.join(", ") {
        off if off.is_empty() => format!("All nodes run {}.", package),
        off => format!("The nodes run {}, except {off}. Run this command again when {off} is back.", package),
    };
    let images = nodes.consoles.iter().map(|name| format!("\n{name} boots an image, and needs one of this version."));
    Ok(words + &images.collect::<String>() + &nodes.kept_away())
}

/// A .deb or an .rpm.
struct Package<'a> {
    path: &'a str,
    name: String,
    version: String,
    is_rpm: bool,
    bytes: Vec<u8>,
}

impl<'a> Package<'a> {
    fn read(path: &'a str) -> Result<Package<'a>, String> {
        let bytes = package::read(path)?;
        let is_rpm = Path::new(path).extension().is_some_and(|end| end == "rpm");
        // A download that broke off has a good header, and would fail only after a node has given up its services.
        let script = match is_rpm {
            true => "rpm -K --nosignature -- \"$0\" >&2 && rpm -qp --qf '%{NAME} %{VERSION}' -- \"$0\"",
            false => "dpkg-deb -c -- \"$0\" >/dev/null && dpkg-deb -W --showformat '${Package} ${Version}' -- \"$0\"",
        };
        let fields = examine(script, path)
            .map_err(|why| format!("{path} is no complete .deb or .rpm for this machine ({why})."))?;
        let (name, version) = fields.split_once(' ').unwrap_or_default();
        Ok(Package { path, name: name.into(), version: version.into(), is_rpm, bytes })
    }

    /// Two builds may have the same version, so the binary itself tells whether a node has this package.
    fn digest_of_binary(&self) -> Result<String, String> {
        if self.name != "quorate" {
            return Err(format!("{} is the package {}. Name the quorate package first.", self.path, self.name));
        }
        let script = match self.is_rpm {
            true => "rpm -qp --dump -- \"$0\" | awk '$1 ~ /bin.quorate$/ { print $4 }'",
            false => "dpkg-deb --fsys-tarfile -- \"$0\" | tar -xO ./usr/sbin/quorate | sha256sum | cut -c -64",
        };
        examine(script, self.path).map_err(|why| format!("Cannot find the binary in {} ({why}).", self.path))
    }
}

/// The output of a script that has the file as `$0`.
fn examine(script: &str, file: &str) -> Result<String, String> {
    let output = block_on(Machine::local().run(&format!("sh -c {} {}", quote(script), quote(file)), 120))?;
    Some(output.trim().to_owned()).filter(|text| !text.is_empty()).ok_or("no answer".into())
}

/// All packages arrive before any is installed, and the package manager gets them together.
fn install(packages: &[Package<'_>]) -> Errand {
    let mut script = "set -e; dir=$(mktemp -d -p /var/tmp); trap 'rm -r $dir' EXIT; cd $dir; set --\n".to_owned();
    for (at, Package { name, is_rpm, bytes, .. }) in packages.iter().enumerate() {
        let (file, count) = (format!("{at}.{}", if *is_rpm { "rpm" } else { "deb" }), bytes.len());
        let has_it = format!("{} {}", if *is_rpm { "rpm -q" } else { "dpkg -L" }, quote(name));
        script += &format!(
            "dd of={file} iflag=fullblock,count_bytes bs=64k count={count} status=none\n\
             [ $(stat -c %s {file}) = {count} ]\n! {has_it} >/dev/null 2>&1 || set -- \"$@\" {file}\n"
        );
    }
    script += match packages[0].is_rpm {
        true => "rpm -U --replacepkgs --replacefiles --oldpackage \"$@\"",
        false => "DEBIAN_FRONTEND=noninteractive dpkg --force-confold -i \"$@\"",
    };
    let input = packages.iter().flat_map(|package| package.bytes.iter().copied()).collect();
    Errand { doing: "installing the package".into(), script, input }
}

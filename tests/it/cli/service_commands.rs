//! Every command about services, on three real agents with emulated disks and a script as the resource.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Command;

use quorate::api::report::CommittedView;
use quorate::api::{Client, Exit, attachment, socket};
use quorate::base::ServiceId;
use quorate::config::hook::Kinds;
use quorate::config::service::{Kind, Resource, Resources, Service, Services};
use quorate::config::{Cluster, Hook, schema};
use serde_json::Value;

use crate::support::lab::{Lab, own_address, tolerate_stalls};
use crate::support::namespace::inside;
use crate::support::process::{wait_for, wait_until};
use crate::support::text::unwrapped;

/// An init script. The file `NODE.runs` beside it is the daemon; `NODE.no-start` and `NODE.no-stop` make it fail.
const SCRIPT: &str = r#"
me=${0%/*}/$QUORATE_SELF
[ -e "$me.no-$1" ] && exit 9
case $1 in
start) : > "$me.runs"; echo "$QUORATE_SELF" >> "${0%/*}/starts" ;;
stop) rm -f "$me.runs" ;;
status) [ -e "$me.runs" ] || exit 3 ;;
esac
"#;

const WEB: &str = r#"
[[service]]
name = "web"
nodes = ["my-vm1", "my-vm2", "my-vm3"]
[[service.resource]]
kind = "program"
program = "/bin/sh"
arguments = ["FOLDER/script"]
"#;

const HOOK: &str = "/bin/sh\0-c\0echo $QUORATE_EVENT $QUORATE_SERVICE $QUORATE_NODE >> FOLDER/$QUORATE_SELF.hooks";

/// The lab, and an operator who types on node 1.
struct Operator(Lab);

impl Operator {
    fn new(name: &str) -> Operator {
        let mut lab = Lab::new(name, 3, |cluster| cluster.qdisk = None);
        tolerate_stalls(&mut lab.cluster);
        let [web, hook] = [WEB, HOOK].map(|text| text.replace("FOLDER", lab.dir.to_str().unwrap()));
        let text = fs::read_to_string("configs/five-node.toml").unwrap() + &web;
        lab.cluster.services = schema::text::cluster(&text).unwrap().services;
        let command = hook.as_str().try_into().unwrap();
        lab.cluster.hooks.extend([Hook { on: Kinds::ALL, command, timeout_ms: 60_000 }]);
        lab.write_config("config", &lab.cluster);
        fs::write(lab.dir.join("script"), SCRIPT).unwrap();
        Operator(lab)
    }

    /// Runs a command, and checks its exit code and a part of its output.
    #[track_caller]
    fn types(&self, line: &str, code: i32, part: &str) -> &Operator {
        let mut args: Vec<&str> = line.split(' ').collect();
        let socket = self.0.socket(1);
        // The tools of RHCS take it first.
        let at = if quorate::cli::rhcs::TOOLS.contains(&args[0]) { 1 } else { args.len() };
        args.splice(at..at, ["--socket", &socket]);
        let output = self.0.command().args(args).output().unwrap();
        let text = unwrapped(&String::from_utf8([output.stdout, output.stderr].concat()).unwrap());
        let as_expected = output.status.code() == Some(code) && text.contains(part);
        assert!(as_expected, "{line}: {}: {text}\n{:#?}", output.status, self.0.events(1));
        self
    }

    /// Checks without waiting on which nodes the daemon runs: a command that has returned is done.
    #[track_caller]
    fn finds_it_on(&self, nodes: &[u8]) {
        let runs = |node: &u8| self.0.dir.join(format!("my-vm{node}.runs")).exists();
        assert_eq!((1..=3).filter(runs).collect::<Vec<_>>(), nodes);
    }

    fn waits_for(&self, what: &str, test: impl Fn(&Value) -> bool) {
        wait_for(what, || {
            let (_, text, why) = self.0.quorate(1, &["services", "--json"]);
            serde_json::from_str(&text).ok().filter(&test).ok_or((text, why))
        });
    }

    fn waits_for_hook(&self, line: &str) {
        wait_until(line, || self.reads("my-vm1.hooks").lines().any(|received| received == line));
    }

    fn reads(&self, file: &str) -> String {
        fs::read_to_string(self.0.dir.join(file)).unwrap_or_default()
    }

    fn sets(&self, file: &str, present: bool) {
        let path = self.0.dir.join(file);
        if present { fs::write(path, "") } else { fs::remove_file(path) }.unwrap();
    }
}

#[test]
fn an_operator_uses_every_command() {
    let operator = Operator::new("service-commands");
    let mut agents = operator.0.start_all();
    operator.types("wait --service web", 0, "Service web is running").types("wait --service wbe", 1, "no such service");
    operator.waits_for("web runs, and all nodes could run it", |json| {
        json["services"][0]["state"] == "running" && json["services"][0]["obstacles"][0].is_null()
    });
    own_commands(&operator);
    commands_of_rhcs(&operator);
    new_configuration(&operator);
    failures(&operator);

    // Node 3 cannot stop it and is reset.
    operator.types("service restart web --force -y", 0, "Service web is running on my-vm1");
    assert_eq!(agents[2].wait_end(), Some(86));
    assert!(
        agents[2].log.lines().any(|line| line.trim_end_matches('.').ends_with("service web cannot be stopped")),
        "{}",
        agents[2].log
    );
    operator.sets("my-vm3.runs", false);
    operator.finds_it_on(&[1]);

    agents[1].child.kill().unwrap();
    operator.waits_for("quorum is lost", |json| json["quorate"] == false);
    operator.types("service restart web -y", 1, "not in a cluster with quorum");
    operator.types("service stop web -y --timeout 5", 7, "stopped on this node").finds_it_on(&[]);
}

#[test]
fn a_repair_belongs_to_one_node_until_a_start_or_a_stop() {
    let mut operator = Operator::new("service-repair");
    let mut web = std::mem::take(&mut operator.0.cluster.services).iter().next().unwrap();
    let writer = Resource { exclusive: Some(true), ..web.resources.iter().next().unwrap() };
    web.resources = Resources::of(&[writer]).unwrap();
    assert!(operator.0.cluster.services.push(&web));
    operator.0.write_config("config", &operator.0.cluster);
    let _agents = operator.0.start_all();
    operator.types("wait --service web", 0, "is running").types("service repair web", 1, "`service stop web` first");
    operator.types("service stop web -y", 0, "is stopped");
    let starts = operator.reads("starts");

    operator.types("service repair web --dry-run", 0, "my-vm1 will be able to write").types("services", 0, "stopped -");
    operator.types("service repair web", 0, "Service web is in repair on my-vm1.");
    operator.types("service repair web my-vm1", 0, "is in repair on my-vm1.").types("services", 0, "web repair my-vm1");
    operator.types("service repair web my-vm2", 1, "web is in repair on my-vm1. Work there");
    operator.types("leave -y", 1, "web is in repair on this node").types("leave -y --now", 1, "is in repair");
    operator.types("check", 0, "service web is in repair");
    let without = Cluster { version: 2, services: Services::NONE, ..operator.0.cluster.clone() };
    let apply = format!("config apply {}", operator.0.write_config("next", &without));
    operator.types(&apply, 2, "Service web will be removed. The repair of service web will end");
    operator.types("node drain -y", 1, "Service web is in repair on my-vm1.");
    operator.types("service stop web -y", 0, "Service web is stopped.");

    // A drained node is a good place for a repair.
    operator.types("service repair web", 0, "is in repair on my-vm1.").types("service stop web -y", 0, "is stopped");
    operator.types("node undrain", 0, "").types("service repair web my-vm2", 0, "is in repair on my-vm2.");
    assert_eq!(operator.reads("starts"), starts, "a repair starts nothing");
    operator.types("service start web", 0, "Service web is running on");

    for node in 1..=3 {
        let end = "The repair of service web on my-vm2 has ended.".to_owned();
        wait_until("the end is logged", || operator.0.events(node).contains(&end));
        let events = operator.0.events(node).join("\n");
        assert!(events.contains("agreed on `service repair web my-vm2`"), "{events}");
        assert!(events.contains("The repair of service web on my-vm2 begins."), "{events}");
        assert!(!events.contains("ALARM") && !events.contains("found active"), "{events}");
        assert_eq!(events.matches("Service web is stopped on").count(), 1, "{events}");
    }
}

#[test]
fn a_drain_that_costs_a_service_is_taken_back() {
    let operator = Operator::new("drain-taken-back");
    let _agents = operator.0.start_all();
    operator.types("wait --service web", 0, "is running").types("service move web my-vm1 -y", 0, "is running");
    operator.sets("my-vm2.no-start", true);
    operator.sets("my-vm3.no-start", true);
    operator.types("node drain -y", 1, "The drain was taken back").finds_it_on(&[1]);
    operator.types("service stop web -y", 0, "").types("check", 0, "service web was stopped by an operator");
}

#[test]
fn a_drain_or_a_change_whose_stop_fails_is_taken_back() {
    let operator = Operator::new("stop-taken-back");
    let _agents = operator.0.start_all();
    operator.types("wait --service web", 0, "is running").types("service move web my-vm1 -y", 0, "is running");
    operator.sets("my-vm1.no-stop", true);
    operator.types("node drain -y", 1, "could not move to another node. Service web is running on my-vm1");
    let changes: [fn(&mut Service); 3] = [
        |web| web.name = "renamed".try_into().unwrap(),
        |web| web.nodes.retain(|node| node.get() != 1),
        |web| {
            let port = Resource { kind: Kind::Port(61_234), ..web.resources.iter().next().unwrap() };
            web.resources = Resources::of(&[port]).unwrap();
        },
    ];
    for (version, change) in [2, 4, 6].into_iter().zip(changes) {
        let mut next = Cluster { version, ..operator.0.cluster.clone() };
        let mut web = std::mem::take(&mut next.services).iter().next().unwrap();
        change(&mut web);
        assert!(next.services.push(&web));
        let line = format!("config apply --yes {}", operator.0.write_config("next", &next));
        operator.types(&line, 1, "web could not be stopped on my-vm1. All services run with their old configuration");
        operator.types("wait --service web --fail-early", 0, "Service web is running on my-vm1.").finds_it_on(&[1]);
    }
}

/// The old configuration would bring the removed service back, and without the operator's stop.
#[test]
fn a_change_that_removes_a_stopped_service_is_not_taken_back() {
    let mut operator = Operator::new("stop-not-taken-back");
    let web = operator.0.cluster.services.iter().next().unwrap();
    let port = |number| Resource { kind: Kind::Port(number), ..web.resources.iter().next().unwrap() };
    let resources = Resources::of(&[port(61_235)]).unwrap();
    assert!(operator.0.cluster.services.push(&Service { name: "old".try_into().unwrap(), resources, ..web.clone() }));
    operator.0.write_config("config", &operator.0.cluster);
    let _agents = operator.0.start_all();
    operator.types("wait --service web", 0, "is running").types("service move web my-vm1 -y", 0, "is running");
    operator.types("service stop old -y", 0, "is stopped");
    operator.sets("my-vm1.no-stop", true);
    let (mut next, mut changed) = (Cluster { version: 2, ..operator.0.cluster.clone() }, web.clone());
    changed.resources = Resources::of(&[port(61_236)]).unwrap();
    next.services = Services::NONE;
    assert!(next.services.push(&changed));
    let line = format!("config apply --yes {}", operator.0.write_config("next", &next));
    operator.types(&format!("{line} --dry-run"), 0, "cannot be taken back, because it removes old");
    operator.types(&line, 1, "not all services run as configured").types("config status", 0, "Configuration 2 ");
}

#[test]
fn an_outage_stays_critical_when_an_earlier_service_is_removed() {
    let mut operator = Operator::new("renumbered");
    let next = Cluster { version: 2, ..operator.0.cluster.clone() };
    let web = std::mem::take(&mut operator.0.cluster.services).iter().next().unwrap();
    let port = Resource { kind: Kind::Port(61_237), ..web.resources.iter().next().unwrap() };
    let old = Service { name: "old".try_into().unwrap(), resources: Resources::of(&[port]).unwrap(), ..web.clone() };
    assert!(operator.0.cluster.services.push(&old) && operator.0.cluster.services.push(&web));
    operator.0.write_config("config", &operator.0.cluster);
    (1..=3).for_each(|node| operator.sets(&format!("my-vm{node}.no-start"), true));
    let _agents = operator.0.start_all();
    operator.types("service stop old -y", 0, "is stopped");
    let check = || operator.0.quorate(2, &["check"]);
    wait_until("the outage counts", || check().1.starts_with("QUORATE CRITICAL - service web"));

    let next = operator.0.write_config("next", &next);
    std::thread::scope(|scope| {
        let apply = scope.spawn(|| operator.0.quorate(1, &["config", "apply", "--yes", &next]));
        while !apply.is_finished() {
            let (code, line, _) = check();
            assert_eq!(code, Some(2), "{line}");
        }
    });
    operator.types("config status", 0, "Configuration 2 ").types("check", 2, "CRITICAL - service web");

    let last = Cluster { version: 3, services: Services::NONE, ..operator.0.cluster.clone() };
    operator.types(&format!("config apply --yes {}", operator.0.write_config("last", &last)), 0, "");
    wait_for("the end of the outage is logged", || {
        let events = operator.0.quorate(2, &["events"]).1;
        let newest = events.lines().rfind(|line| line.contains("Health is"));
        if newest.is_some_and(|line| line.contains("Health is ok")) { Ok(()) } else { Err(events) }
    });
}

/// The service has nowhere to go. Its alert waits for two minutes, and the health does not.
#[test]
fn nothing_says_ok_while_a_drain_keeps_a_service_down() {
    let operator = Operator::new("ok-while-down");
    let _agents = operator.0.start_all();
    let check = |node| operator.0.quorate(node, &["check"]);
    operator.types("wait --service web", 0, "is running").types("service move web my-vm1 -y", 0, "is running");
    for node in ["my-vm2", "my-vm3", "my-vm1"] {
        operator.0.quorate(1, &["node", "drain", node, "--yes"]);
    }
    operator.finds_it_on(&[]);
    for node in 1..=3 {
        wait_until("the node knows", || check(node).1.contains("service web is not running (waiting)"));
        let (code, line, _) = check(node);
        assert!(code == Some(1) && line.starts_with("QUORATE WARNING - service web is not running"), "{line}");
        let hooks = fs::read_to_string(operator.0.dir.join(format!("my-vm{node}.hooks"))).unwrap();
        assert!(!hooks.contains("health"), "{hooks}");
    }
    operator.types("status", 0, ": DEGRADED").types("status -v", 0, "Health: degraded: service web is not running");
    operator.types("metrics", 0, "quorate_health 1").types("metrics", 0, "\"service-down\",health=\"critical\"} 0");

    operator.types("node undrain my-vm1", 0, "").types("wait --service web", 0, "is running");
    operator.types("check", 0, "QUORATE OK");
}

/// The alert ends while its service is down for a reason that is still pending.
#[test]
fn the_log_says_ok_only_when_the_service_is_back() {
    let operator = Operator::new("ok-in-the-log");
    let mut agents = operator.0.start_all();
    operator.types("wait --service web", 0, "is running").types("service move web my-vm1 -y", 0, "is running");
    let events = || operator.0.quorate(1, &["events"]).1;
    for node in ["my-vm2", "my-vm3", "my-vm1"] {
        operator.0.quorate(1, &["node", "drain", node, "--yes"]);
    }
    drop(agents.pop());
    wait_until("the death is logged", || events().contains("Health is degraded (node-offline)"));
    agents.push(operator.0.start(3));
    wait_until("the alert has ended", || !operator.0.quorate(1, &["check"]).1.contains("offline"));
    // The agent has looked at its health several times before it has noticed another death.
    drop(agents.pop());
    wait_until("the second death counts", || operator.0.quorate(1, &["check"]).1.contains("offline"));
    assert!(!events().contains("Health is ok"), "{}", events());
    agents.push(operator.0.start(3));
    wait_until("node 3 is back", || !operator.0.quorate(1, &["check"]).1.contains("offline"));
    operator.types("node undrain my-vm1", 0, "");
    wait_until("the end is logged", || events().contains("Health is ok"));
}

/// The command could not see whether a service is stuck on the member that it does not hear.
#[test]
fn a_change_of_services_is_refused_behind_a_broken_link() {
    // The kernel consults its table of local addresses before any other rule, unless that table's rule is moved.
    if !inside("ip rule add priority 100 lookup local; ip rule delete priority 0") {
        return;
    }
    let Operator(lab) = Operator::new("broken-link");
    let _agents = lab.start_all();
    let view: CommittedView = serde_json::from_str(&lab.quorate(1, &["cluster", "view", "--json"]).1).unwrap();
    let coordinator = view.view.unwrap().coordinator.unwrap();
    let (one, other) = (coordinator % 3 + 1, (coordinator + 1) % 3 + 1);
    for (from, to) in [(one, other), (other, one)] {
        let rule = format!("rule add priority 10 from {} to {} blackhole", own_address(from), own_address(to));
        assert!(Command::new("ip").args(rule.split(' ')).status().unwrap().success());
    }
    wait_for("the link counts as broken", || {
        let text = lab.quorate(one, &["status"]).1;
        if text.contains("broken-link") { Ok(()) } else { Err(text) }
    });

    let next = lab.write_config("next", &Cluster { version: 2, services: Services::NONE, ..lab.cluster.clone() });
    let (code, _, why) = lab.quorate(one, &["config", "apply", "--yes", &next]);
    assert!(code == Some(5) && unwrapped(&why).contains(&format!("cannot reach my-vm{other}")), "{code:?}: {why}");
    let (code, out, why) = lab.quorate(coordinator, &["config", "apply", "--yes", &next]);
    assert_eq!(code, Some(0), "the advice does not work: {out}{why}");
}

#[test]
fn a_failed_start_outlasts_a_stop_of_a_cluster_without_a_quorum_disk() {
    let operator = Operator::new("failed-start-kept");
    let mut agents = operator.0.start_all();
    operator.types("wait --service web", 0, "is running").types("service move web my-vm1 -y", 0, "is running");
    operator.sets("my-vm2.no-start", true);
    operator.types("service move web my-vm2 -y", 1, "");
    let file = || fs::read(operator.0.dir.join("failed-starts-node2")).unwrap_or_default();
    wait_until("node 2 has recorded the failure", || file().starts_with(&ServiceId::of("web").0.to_be_bytes()));
    operator.types("service stop web -y", 0, "");
    agents.clear();
    let _agents = operator.0.start_all();
    wait_for("the health names the standby", || {
        let text = unwrapped(&operator.0.quorate(1, &["check"]).1);
        if text.contains("WARNING - service web may fail to start on my-vm2") { Ok(()) } else { Err(text) }
    });
    operator.types("wait --service web", 0, "is running").types("service start web -y", 0, "");
    wait_until("node 2 has forgotten the failure", || file().is_empty());
}

fn own_commands(operator: &Operator) {
    operator.types("service move web my-vm2 -y", 0, "Service web is running on my-vm2.").finds_it_on(&[2]);
    operator.waits_for_hook("service-started web my-vm2");
    operator.types("status -v", 0, "Services: 1 of 1 running, 0 on this node");
    operator.types("service stop web", 2, "use --yes");
    operator.types("service stpo web", 2, "did you mean `service stop`?").finds_it_on(&[2]);
    let starts = operator.reads("starts");
    operator.types("service restart web -y", 0, "is running on my-vm2.");
    assert_eq!(operator.reads("starts"), starts + "my-vm2\n");
    operator.types("service freeze web", 0, "is running on my-vm2, frozen. There is no quorum disk");
    operator.types("service stop web -y", 1, "`service thaw web` first");
    operator.types("service thaw web", 0, "is running on my-vm2.");
    operator.types("service stop web -y", 0, "Service web is stopped. There is no quorum disk").finds_it_on(&[]);
    operator.waits_for_hook("service-stopped web my-vm2");
    operator.types("service repair web", 1, "web has no volume group and no file system");
    operator.types("service start web", 0, "is running on my-vm1.").finds_it_on(&[1]);
    operator
        .types("drain -y", 0, "runs no service. Service web is running on my-vm2. There is no quorum")
        .finds_it_on(&[2]);
    operator.types("nodes", 0, "Local, drained").types("services", 0, "web running my-vm2 (for ");
    operator.types("service move web 1 -y", 1, "cannot run on my-vm1: drained");
    operator.types("undrain my-vm1", 0, "may run services again").finds_it_on(&[2]);
}

fn commands_of_rhcs(operator: &Operator) {
    let moved = "Trying to relocate service:web...Success service:web is now running on my-vm1";
    operator.types("clusvcadm -r service:web", 0, moved).finds_it_on(&[1]);
    operator.types("clusvcadm -Z web", 0, "Local machine freezing service:web...Success");
    operator.types("clustat -s web", 0, "service:web my-vm1 started [Z]");
    operator.types("clusvcadm -R web", 245, "...Failure: Service is frozen");
    operator.types("clusvcadm -U web", 0, "...Success");
    operator.types("clusvcadm -d db", 252, "...Service does not exist");
    operator.types("clusvcadm -d web", 0, "Local machine disabling service:web...Success").finds_it_on(&[]);
    operator.types("clustat -s web", 119, "service:web (none) disabled");
}

fn new_configuration(operator: &Operator) {
    operator.types("service start web", 0, "is running on my-vm1.");
    for (version, first) in [(2, 2), (3, 1)] {
        let mut next = Cluster { version, ..operator.0.cluster.clone() };
        let mut web = std::mem::take(&mut next.services).iter().next().unwrap();
        web.nodes.swap(0, usize::from(first) - 1);
        web.failback = true;
        assert!(next.services.push(&web));
        let line = format!("config apply --yes {}", operator.0.write_config("next", &next));
        operator.types(&line, 0, &format!("Service web is running on my-vm{first}.")).finds_it_on(&[first]);
    }
}

/// Leaves the service stuck on node 3.
fn failures(operator: &Operator) {
    operator.sets("my-vm3.no-start", true);
    operator.types("clusvcadm -e web -m my-vm3", 255, "my-vm3: program /bin/sh did not start (exit code 9)");
    operator.waits_for_hook("service-failed web my-vm3");
    operator.waits_for("web fails over", |json| json["services"][0]["state"] == "running");
    operator.sets("my-vm3.no-start", false);
    operator.types("service start web my-vm3 -y", 0, "is running on my-vm3.").finds_it_on(&[3]);
    operator.sets("my-vm3.no-stop", true);
    operator.types("service stop web -y", 1, "my-vm3 keeps trying, and is not reset").finds_it_on(&[3]);
    operator.waits_for_hook("alarm web my-vm3");
}

/// Replaces every word of a text that is meant for people.
fn reword(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_alphanumeric() { 'x' } else { c }).collect()
}

fn reword_members(json: &mut Value, is_prose: bool) {
    const PROSE: [&str; 7] = ["text", "status", "notes", "summary", "reason", "closed_because", "why"];
    match json {
        Value::String(text) if is_prose => *text = reword(text),
        Value::Array(list) => list.iter_mut().for_each(|item| reword_members(item, is_prose)),
        Value::Object(all) => all.iter_mut().for_each(|(key, item)| reword_members(item, PROSE.contains(&&**key))),
        _ => {}
    }
}

/// Relays between commands and the agent of node 1, and rewords all its sentences and tables. Returns its socket.
fn start_rewording(lab: &Lab) -> String {
    let (agent, own) = (lab.socket(1), lab.socket(9));
    let listener = UnixListener::bind(&own).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let (mut bytes, mut file) = ([0; socket::REQUEST_BYTES_MAX], None);
            let length = attachment::receive(&stream, &mut bytes, &mut file).unwrap();
            let line = str::from_utf8(&bytes[..length]).unwrap();
            let answer = match file {
                Some(file) => Ok((Exit::Ok, ask_with(&agent, line, file))),
                None => Client::new(Some(&agent)).command(line.trim()),
            };
            let (exit, body) = match answer {
                Ok(answer) => answer,
                // The relay ends with its agent, for which `leave` waits.
                Err((Exit::NoAgent, _)) => return,
                Err(_) => continue,
            };
            let body = match serde_json::from_str(&body) {
                // Its text is TOML.
                _ if line == "config running\n" => body,
                Ok(mut json) => (reword_members(&mut json, false), json.to_string()).1,
                Err(_) => reword(&body),
            };
            let _ = write!(stream, "quorate 2 {}\n{body}\0", exit.code());
        }
    });
    own
}

/// The body of an agent's answer to a line with an attached file.
fn ask_with(agent: &str, line: &str, file: OwnedFd) -> String {
    let (stream, mut answer) = (UnixStream::connect(agent).unwrap(), Vec::new());
    attachment::send(&stream, line.as_bytes(), Some(file.as_fd())).unwrap();
    BufReader::new(stream).read_until(0, &mut answer).unwrap();
    str::from_utf8(&answer).unwrap().split_once('\n').unwrap().1.trim_end_matches('\0').into()
}

#[test]
fn no_command_depends_on_the_words_of_the_agent() {
    let operator = Operator::new("reworded");
    let (lab, mut agents) = (&operator.0, operator.0.start_all());
    let socket = start_rewording(lab);
    let run = |line: &str, code: i32, part: &str| {
        let mut args: Vec<&str> = line.split(' ').collect();
        let at = if quorate::cli::rhcs::TOOLS.contains(&args[0]) { 1 } else { args.len() };
        args.splice(at..at, ["--socket", &socket]);
        let output = lab.command().args(args).output().unwrap();
        let text = unwrapped(&String::from_utf8([output.stdout, output.stderr].concat()).unwrap());
        assert!(output.status.code() == Some(code) && text.contains(part), "{line}: {}: {text}", output.status);
    };
    operator.waits_for("web runs, and all nodes could run it", |json| {
        json["services"][0]["state"] == "running" && json["services"][0]["obstacles"][0].is_null()
    });
    run("status", 0, "xxxxxxx: xxx");
    for line in ["wait --active", "clustat -Q", "clustat -s web", "expect-pause 1s", "expect-pause 0", "system up"] {
        run(line, 0, "");
    }
    run("service move web my-vm2 -y", 0, "");
    operator.finds_it_on(&[2]);
    run("service move web nobody -y", 1, "");
    run("mount /storage", 1, "");
    run("clusvcadm -r web -m my-vm1", 0, "service:web is now running on my-vm1");
    run("clusvcadm -e nothing", 252, "");
    run("service stop web -y", 0, "");
    run("clustat -s web", 119, "");
    let next = Cluster { version: 2, key: [9; 32], previous_key: Some(lab.cluster.key), ..lab.cluster.clone() };
    let next = lab.write_config("next", &next);
    run(&format!("config apply {next} -y"), 0, "cluster.key: (set) -> a new one");
    run(&format!("config diff --running {next}"), 0, "No differences");
    run("cman_tool kill -n my-vm3 -n my-vm1", 1, "my-vm1 is this node");
    run("fence my-vm3 --dry-run", 0, "");
    run("fence my-vm3 -y", 0, "");
    assert_eq!(agents[2].wait_end(), Some(86));
    run("leave -y", 1, "");
    run("leave -y --now", 0, "This node has left the cluster.");
}

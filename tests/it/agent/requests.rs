//! Operator requests to real agents: each is carried out and recorded in the event log.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::Command;

use quorate::api::Exit;
use quorate::api::report::Status;
use quorate::cluster::Settings;
use quorate::config::Cluster;
use quorate::config::check::EXAMPLE_KEY;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::lab::{Lab, tolerate_stalls};
use crate::support::namespace::inside;
use crate::support::process::{Agent, wait_for, wait_until};
use crate::support::text::unwrapped;

/// A user without permission to reset the machine.
const USER: &str = "54321";

fn next(cluster: &Cluster) -> Cluster {
    let mut next = cluster.clone();
    next.version += 1;
    next.timing.max_pause_ms += 200;
    next
}

#[test]
fn accepted_requests_are_recorded_and_refused_ones_are_not() {
    let lab = Lab::new("requests", 2, |_| ());
    let mut agents = lab.start_all();
    for args in [&["fence", "1", "--yes"][..], &["fence", "9", "--yes"], &["confirm-off", "2", "--yes"]] {
        assert_eq!(lab.quorate(1, args).0, Some(1), "{args:?}");
    }
    // An emulated agent has no machine to reset.
    let (exit, text) = quorate::api::Client::new(Some(&lab.socket(1))).command("reboot now").unwrap();
    assert!(exit == Exit::No && text.starts_with("Nothing was done: this agent is emulated"), "{text}");
    assert_eq!(lab.requests(1), [""; 0]);
    let (code, _, why) = lab.quorate(1, &["fence", "my-vm2", "--yes"]);
    assert_eq!(code, Some(0), "{why}");
    assert_eq!(lab.requests(1), ["An operator requested `fence my-vm2`."]);
    let (code, _, why) = lab.quorate(1, &["leave", "--now", "--yes"]);
    assert_eq!(code, Some(0), "{why}");
    let address = lab.cluster.nodes[0].addresses[0];
    std::net::UdpSocket::bind((address.ip, address.port)).expect("the agent has freed its port");
    // The agent exits too soon to be asked for its events.
    agents[0].wait_line("An operator requested `leave now`.");
    assert!(agents[0].child.wait().unwrap().success());
}

#[test]
fn a_node_leaves_before_it_is_switched_off() {
    let lab = Lab::new("poweroff", 2, |_| ());
    let mut agents = lab.start_all();
    crate::support::process::wait_for("node 2 may leave", || {
        match quorate::api::Client::new(Some(&lab.socket(2))).command("may leave").unwrap() {
            (Exit::Ok, _) => Ok(()),
            (_, why) => Err(why),
        }
    });
    assert_eq!(quorate::api::Client::new(Some(&lab.socket(2))).command("poweroff").unwrap().0, Exit::Ok);
    agents[0].wait_line("my-vm2 (node 2) has left the cluster.");
    assert!(agents[1].child.wait().unwrap().success());
}

/// `quorate config apply` sends the configuration itself, without a file name.
#[test]
fn applied_configurations_are_recorded() {
    let lab = Lab::new("applied", 2, |_| ());
    let mut agents = lab.start_all();
    let apply = |path: &str| lab.quorate(1, &["config", "apply", "--yes", path]);
    let older = lab.write_config("older", &Cluster { name: "other".try_into().unwrap(), ..next(&lab.cluster) });
    assert_ne!(apply(&older).0, Some(0));
    assert_eq!(lab.requests(1), [""; 0], "refused");

    let second = next(&lab.cluster);
    let (code, _, why) = apply(&lab.write_config("second", &second));
    assert_eq!(code, Some(0), "{why}");
    let applied = |cluster: &Cluster| {
        let stamp = Settings::from_cluster(cluster).stamp();
        format!("An operator requested `config apply` of configuration {stamp}.")
    };
    assert_eq!(lab.requests(1), [applied(&second)]);
    agents[0].wait_line(&applied(&second));
    assert_eq!(lab.requests(2), [""; 0], "node 2 received it from its peer");

    // A request on a console names a file: first the name is recorded, then the configuration that was read from it.
    let third = next(&second);
    let order = format!("config apply {}", lab.write_config("third", &third));
    assert_eq!(quorate::api::Client::new(Some(&lab.socket(1))).command(&order).unwrap().0, Exit::Ok);
    agents[0].wait_line(&applied(&third));
    let none = format!("config apply {}", lab.dir.join("none").display());
    assert_eq!(quorate::api::Client::new(Some(&lab.socket(1))).command(&none).unwrap().0, Exit::Ok);
    agents[0].wait_line("refused: No such file");
    let reported = |order: &str| format!("An operator requested `{order}`.");
    assert_eq!(lab.requests(1), [applied(&second), reported(&order), applied(&third), reported(&none)]);
}

/// An emulated agent would refuse. `--self-fence exit` lets this one end only its process, and it runs as a user
/// without the right to reset this machine in case that option fails.
#[test]
fn a_requested_reset_is_recorded_before_it_happens() {
    // That user has to take the lock of the machine.
    if !inside("mount -t tmpfs -o mode=777 none /run") {
        return;
    }
    let lab = Lab::new("reset", 1, |cluster| cluster.data[0].device = "/nonexistent/disk".try_into().unwrap());
    let agent = lab.agent(1);
    // With a limit above 0 the agent could lock its memory but then create no threads. A refusal causes only a warning.
    let mut command = Command::new("prlimit");
    command.arg("--memlock=0");
    fs::set_permissions(lab.dir.join("config"), fs::Permissions::from_mode(0o644)).unwrap();
    fs::set_permissions(&lab.dir, fs::Permissions::from_mode(0o777)).unwrap();
    command.args(["setpriv", "--reuid", USER, "--regid", USER, "--clear-groups", "--bounding-set=-all"]);
    command.arg(lab.copy_binary()).args(agent.get_args());
    let mut agent = Agent::start(command.args(["--self-fence", "exit", "--watchdog", "none"]));
    agent.wait_line("Started as incarnation");
    // `quorate` does not trust an agent of another user, so the request is sent without it.
    let mut ask = UnixStream::connect(lab.socket(1)).unwrap();
    ask.write_all(b"reboot now\n").unwrap();
    let mut text = String::new();
    ask.read_to_string(&mut text).unwrap();
    assert_eq!(text, "quorate 2 0\nResetting this machine.\n\0");
    agent.wait_line("An operator requested `reboot now`.");
    assert_eq!(agent.child.wait().unwrap().code(), Some(Exit::SelfFence.code().into()));
}

/// The target loses its keys, and a view orders a dead node to register again. No disk can prove that it will not.
#[test]
fn confirm_off_ends_the_wait_for_a_late_register() {
    let lab = Lab::new("vouched", 2, tolerate_stalls);
    let mut agents = lab.start_all();
    let confirm = || lab.quorate(1, &["confirm-off", "my-vm2", "--yes"]);
    let (code, _, why) = confirm();
    assert!(
        code == Some(1) && why.contains("the cluster is not waiting for confirmation about that node"),
        "{code:?} {why}"
    );
    drop(agents.pop());
    // The lock keeps a command in progress from writing the keys back.
    let target = fs::File::open(lab.dir.join("data.img")).unwrap();
    target.lock().unwrap();
    fs::remove_file(lab.dir.join("data.img.pr")).unwrap();
    target.unlock().unwrap();
    wait_for("node 1 waits for the operator", || {
        let (_, status, _) = lab.quorate(1, &["status", "--json"]);
        status.contains("late-register").ok_or_else(|| lab.events(1))
    });
    let (code, _, reported) = confirm();
    assert_eq!((code, reported.as_str()), (Some(0), "Accepted. `cluster fences` shows when fencing is complete.\n"));
    agents[0].wait_line("An operator requested `confirm-off my-vm2`.");
    agents[0].wait_line("an operator confirmed that");
    agents[0].wait_line("is active: ");
    assert_eq!(lab.quorate(1, &["status", "-q"]).0, Some(0));
    assert_eq!(lab.requests(1), ["An operator requested `confirm-off my-vm2`."]);
}

/// The file contains the cluster key, with which any machine could pose as a node.
#[test]
fn the_agent_warns_if_other_users_can_read_its_configuration() {
    for (mode, warned) in [(0o640, true), (0o604, true), (0o600, false), (0o400, false)] {
        let lab = Lab::new("open", 1, |_| ());
        fs::set_permissions(lab.dir.join("config"), fs::Permissions::from_mode(mode)).unwrap();
        let mut agent = lab.start(1);
        agent.wait_line("Started as incarnation");
        let warning = format!("chmod 600 {}", lab.dir.join("config").display());
        assert_eq!(agent.log.contains(&warning), warned, "{mode:o}:\n{}", agent.log);
    }
}

/// A cluster with the key of the example files continues after an upgrade and raises an alarm. No configuration may
/// introduce that key.
#[test]
fn the_example_key_raises_an_alarm_and_can_only_be_replaced() {
    let lab = Lab::new("example-key", 1, |cluster| cluster.key = EXAMPLE_KEY);
    let mut next = lab.cluster.clone();
    let agents = lab.start_all();
    assert!(agents[0].log.contains("ALARM: this cluster accepts the public example secret"), "{}", agents[0].log);
    let status = || unwrapped(&lab.quorate(1, &["status", "-v"]).1);
    assert!(status().contains("ALARM: the cluster secret is the public example"), "{}", status());
    let mut apply = |key, previous_key| {
        next.version += 1;
        (next.key, next.previous_key) = (key, previous_key);
        let (code, out, err) = lab.quorate(1, &["config", "apply", "--yes", &lab.write_config("next", &next)]);
        (code, unwrapped(&(out + &err)))
    };
    let is_refused = |(code, printed): (Option<i32>, String), place: &str| {
        assert!(
            code == Some(5) && printed.contains(&format!("refused: {place}: this is the public secret of the example")),
            "{printed}"
        );
    };
    is_refused(apply(EXAMPLE_KEY, None), "cluster.key");
    let (code, printed) = apply([1; 32], Some(EXAMPLE_KEY));
    assert_eq!(code, Some(0), "{printed}");
    assert!(status().contains("is still accepted as `previous_key`"), "{}", status());
    is_refused(apply([1; 32], Some(EXAMPLE_KEY)), "cluster.previous_key");
    let (code, printed) = apply([1; 32], None);
    assert_eq!(code, Some(0), "{printed}");
    assert!(!status().contains("example"), "{}", status());
}

#[test]
fn an_announced_pause_has_to_reach_every_member() {
    let lab = Lab::new("pause", 2, |_| ());
    let mut agents = lab.start_all();
    assert_eq!(lab.quorate(2, &["expect-pause", "5m"]).0, Some(0));
    agents[0].wait_line("my-vm2 (node 2) has announced that it may be paused");
    kill_process(Pid::from_child(&agents[1].child), Signal::STOP).unwrap();
    // If node 1 stalls on a busy machine, an earlier echo counts as that much younger.
    wait_until("node 2 is silent", || lab.quorate(1, &["status", "-v"]).1.contains("Silent: my-vm2 for "));
    let (code, _, why) = lab.quorate(1, &["expect-pause", "1m"]);
    assert!(code == Some(7) && unwrapped(&why).contains("my-vm2 (node 2) has not answered"), "{code:?} {why}");
}

#[test]
fn status_tells_that_all_nodes_have_crashed_but_not_that_they_have_left() {
    let lab = Lab::new("all-crashed", 2, tolerate_stalls);
    let status = |node| unwrapped(&lab.quorate(node, &["status", "-v"]).1);
    let start_all = || {
        let agents = lab.start_all();
        for node in [1, 2] {
            let (file, incarnation) = (lab.dir.join(format!("member-node{node}")), incarnation(&lab, node));
            let is_recorded = || fs::read(&file).is_ok_and(|key| key.starts_with(&incarnation.to_be_bytes()));
            wait_until("the node has recorded that it is a member", is_recorded);
        }
        agents
    };
    let mut agents = start_all();
    for (node, agent) in (1..).zip(&mut agents) {
        assert_eq!(lab.quorate(node, &["leave", "--now", "--yes"]).0, Some(0));
        assert_eq!(agent.wait_end(), Some(0));
    }
    let agents = start_all();
    assert!(!status(1).contains("Last failure") && !status(2).contains("Last failure"), "{}", status(1));
    drop(agents);
    let _agents = start_all();
    for node in [1, 2] {
        wait_until("the node tells", || status(node).contains("Last failure: all nodes went down without leaving"));
    }
    let fences = unwrapped(&lab.quorate(1, &["fences"]).1);
    assert_eq!(fences.matches("left no message. It started again at").count(), 2, "{fences}");
}

#[test]
fn the_alert_of_an_open_login_outlasts_the_agent_until_it_is_dismissed() {
    let lab = Lab::new("open-login", 2, tolerate_stalls);
    let file = lab.dir.join("open-login-node1");
    fs::write(&file, [1; 8]).unwrap();
    let _agents = lab.start_all();
    let has_alert = || lab.quorate(1, &["status", "--json"]).1.contains("open-login");
    wait_until("the alert is raised", has_alert);
    assert_eq!(lab.quorate(1, &["dismiss"]).0, Some(0));
    wait_until("the alert and its file are gone", || !has_alert() && !file.exists());
}

fn incarnation(lab: &Lab, node: u8) -> u32 {
    let status: Status = quorate::api::Client::new(Some(&lab.socket(node))).report().unwrap();
    status.incarnation
}

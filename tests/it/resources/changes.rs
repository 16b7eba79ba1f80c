//! Agents with emulated disks whose database must keep running: through a change of its service (rule S14), and beside
//! a helper that fails (rule S15).

use std::net::TcpStream;

use quorate::config::service::{Kind, Resource, Service};
use serde_json::Value;

use super::agent::{configure, resource, service};
use super::rig::{exists, isolated, read, script, sh, text};
use crate::support::lab::{Lab, tolerate_stalls};
use crate::support::process::{Agent, wait_for, wait_until};
use crate::support::text::unwrapped;

/// An init script for a daemon that has the name of the script. It crashes within a second while /run/NAME.bug exists.
const DAEMON: &str = r#"
pid=$0.$QUORATE_SELF
case $1 in
start) echo $QUORATE_SELF >>$0.starts
    setsid sh -c "until sleep 1 && [ -e $0.bug ]; do :; done; rm $pid" >/dev/null 2>&1 & echo $! >$pid;;
stop) [ ! -e $pid ] || { kill $(cat $pid); rm -f $pid; };;
status) [ -e $pid ] || exit 3;;
esac"#;

fn daemon(name: &str) -> Resource {
    let path = format!("/run/{name}");
    script(&path, DAEMON);
    resource(Kind::Program(text(&path)))
}

fn floating_ip(last: u8) -> Resource {
    resource(Kind::Address { address: [10, 0, 0, last].into(), prefix: 24, interface: Some(text("lo")) })
}

/// A cluster whose service prefers the first node, and moves at its first failure.
struct Database {
    lab: Lab,
    _agents: Vec<Agent>,
}

impl Database {
    fn start(nodes: u8, resources: &[Resource]) -> Database {
        let lab = Lab::new("changes", nodes, |cluster| {
            tolerate_stalls(cluster);
            let nodes = cluster.nodes.iter().map(|node| node.id).collect();
            configure(cluster, &Service { nodes, restarts: 0, ..service(resources) });
        });
        let database = Database { _agents: lab.start_all(), lab };
        wait_until("the service runs", || database.status()["state"] == "running");
        database
    }

    #[track_caller]
    fn run(&self, args: &[&str]) -> String {
        let (code, out, err) = self.lab.quorate(1, args);
        assert_eq!(code, Some(0), "{out}{err}");
        unwrapped(&(out + &err))
    }

    fn status(&self) -> Value {
        let json = self.lab.quorate(1, &["service", "list", "--json"]).1;
        serde_json::from_str::<Value>(&json).unwrap_or_default()["services"][0].clone()
    }

    /// Returns what the command has printed.
    #[track_caller]
    fn change(&mut self, resources: &[Resource]) -> String {
        let before = self.lab.cluster.services.iter().next().unwrap();
        self.lab.cluster.version += 1;
        configure(&mut self.lab.cluster, &Service { resources: service(resources).resources, ..before });
        self.run(&["config", "apply", "--yes", &self.lab.write_config("next", &self.lab.cluster)])
    }

    /// The database has been started once, and this process still runs.
    #[track_caller]
    fn assert_untouched(&self, pid: &str) {
        assert_eq!((read("/run/db.starts"), read("/run/db.my-vm1")), ("my-vm1".into(), pid.into()));
        assert!(exists(&format!("/proc/{pid}")));
    }
}

#[test]
fn a_floating_ip_is_appended_and_removed_without_a_restart() {
    isolated(|| {
        let first = [floating_ip(50), resource(Kind::Port(80)), daemon("db")];
        let mut database = Database::start(1, &first);
        let pid = read("/run/db.my-vm1");
        let port = sh("ss --listening --tcp --processes 'sport = 80'");

        let printed = database.change(&[&first[..], &[floating_ip(51)]].concat());
        wait_for("the new address answers", || TcpStream::connect("10.0.0.51:80"));
        database.assert_untouched(&pid);
        assert!(printed.contains("without a restart: my-vm1 starts floating IP 10.0.0.51/24"), "{printed}");

        database.change(&first);
        let addresses = sh("ip address");
        assert!(addresses.contains("10.0.0.50") && !addresses.contains("10.0.0.51"), "{addresses}");
        database.assert_untouched(&pid);
        assert_eq!(sh("ss --listening --tcp --processes 'sport = 80'"), port);
    });
}

#[test]
fn an_earlier_daemon_outlasts_the_change_of_later_ones() {
    isolated(|| {
        let [db, cache, proxy] = ["db", "cache", "proxy"].map(daemon);
        let mut database = Database::start(2, &[db.clone(), cache.clone(), proxy.clone()]);
        let pid = read("/run/db.my-vm1");
        database.change(&[db, proxy, cache]);
        assert_eq!([read("/run/cache.starts"), read("/run/proxy.starts")], ["my-vm1\nmy-vm1"; 2]);
        database.assert_untouched(&pid);
    });
}

#[test]
fn an_optional_exporter_that_keeps_crashing_is_told_of_and_moves_nothing() {
    isolated(|| {
        let optional = |name| Resource { optional: true, ..daemon(name) };
        let database = Database::start(2, &[daemon("db"), optional("exporter"), optional("shipper")]);
        let pid = read("/run/db.my-vm1");
        wait_until("the helpers run", || exists("/run/exporter.my-vm1") && exists("/run/shipper.my-vm1"));
        sh("touch /run/exporter.bug");
        let has_crashed_again = || read("/run/exporter.starts").lines().count() >= 2 && !exists("/run/exporter.my-vm1");
        wait_until("it crashes after a restart too", has_crashed_again);
        database.assert_untouched(&pid);
        assert_eq!(read("/run/shipper.starts"), "my-vm1");

        let status = database.status();
        assert_eq!([&status["state"], &status["failed_optional"]], ["running", "program /run/exporter"]);
        let list = database.run(&["service", "list"]);
        assert!(list.contains("warning on my-vm1: the optional program /run/exporter"), "{list}");
        let health = unwrapped(&database.lab.quorate(2, &["status", "--json"]).1);
        assert!(health.contains("optional-resource") && !health.contains("service-fault"), "{health}");

        sh("rm /run/exporter.bug");
        wait_until("it runs again", || exists("/run/exporter.my-vm1"));
        database.run(&["service", "start", "web"]);
        wait_until("the warning ends", || database.status()["failed_optional"].is_null());
        database.run(&["service", "move", "web", "my-vm2", "--yes"]);
        assert!(!exists("/run/exporter.my-vm1") && !exists("/run/shipper.my-vm1"));
        wait_until("the helpers follow", || exists("/run/exporter.my-vm2") && exists("/run/shipper.my-vm2"));
    });
}

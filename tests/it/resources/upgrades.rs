//! Packages that are upgraded under a script's daemon. dpkg-query is the real one, with a database of the test's.

use std::fs::{self, File};

use quorate::base::service::Fault::{NotRunning, Upgraded, Upgrading};
use quorate::base::service::Operation::{Check, Start, Stop};
use quorate::base::service::Outcome::{Done, Failed};
use quorate::config::service::Kind;
use rustix::fs::{FlockOperation, fcntl_lock};

use super::rig::{Rig, exists, isolated, read, script, sh, text};
use crate::support::process::wait_until;

/// Starts a copy of sleep(1) with this name, as the daemon of the package `own`.
fn daemon(name: &str) -> Rig {
    let path = format!("/usr/local/sbin/{name}");
    sh(&format!(
        "mount -t tmpfs none /var/lib/dpkg; cd /var/lib/dpkg; mkdir info; cp /bin/sleep {path}
         echo {path} >info/own.list; echo /usr/bin/other >info/other.list"
    ));
    let start = format!("setsid {path} 600 & echo $! >/run/pid");
    let status = "[ -e /proc/$(cat /run/pid)/exe ] || exit 3";
    script("/run/init", &format!("case $1 in start) {start};; stop) exit 1;; status) {status};; esac"));
    let rig = Rig::new(Kind::Program(text("/run/init")));
    rig.expect(Start, Done);
    wait_until("the daemon runs", || read(&format!("/proc/{}/comm", read("/run/pid"))) == name);
    rig.expect(Check, Done);
    rig
}

fn end_daemon() {
    sh("kill -KILL $(cat /run/pid); while [ -e /proc/$(cat /run/pid)/exe ]; do :; done");
}

/// Takes the lock under the name of this program, and marks one of the two packages as unfinished.
pub fn install(installer: &str, unfinished: &str) -> File {
    let entry = |name| {
        let state = if name == unfinished { "half-configured" } else { "installed" };
        format!("Package: {name}\nStatus: install ok {state}\nArchitecture: all\nVersion: 1\n\n")
    };
    fs::write("/var/lib/dpkg/status", entry("own") + &entry("other")).unwrap();
    fs::write("/proc/self/comm", installer).unwrap();
    let lock = File::create("/var/lib/dpkg/lock").unwrap();
    fcntl_lock(&lock, FlockOperation::LockExclusive).unwrap();
    lock
}

#[test]
fn only_the_upgrade_of_its_own_package_keeps_a_daemon_down() {
    isolated(|| {
        let rig = daemon("daemon");
        end_daemon();
        for (installer, unfinished) in [("dpkg", "other"), ("apt-get", "own")] {
            let _lock = install(installer, unfinished);
            rig.expect(Check, Failed(NotRunning));
        }
        let lock = install("dpkg", "own");
        rig.expect(Check, Failed(Upgrading));
        rig.expect(Check, Failed(Upgrading));
        drop(lock);
        rig.expect(Check, Failed(Upgraded));
    });
}

#[test]
fn a_replaced_program_is_restarted_after_the_upgrade_unless_it_is_an_interpreter() {
    isolated(|| {
        for (name, outcome) in [("daemon", Failed(Upgraded)), ("python3.99", Done)] {
            let rig = daemon(name);
            let lock = install("dpkg", "own");
            sh(&format!("cp --remove-destination /bin/sleep /usr/local/sbin/{name}"));
            rig.expect(Check, Done);
            drop(lock);
            rig.expect(Check, outcome);
            rig.expect(Stop, Done);
        }
    });
}

#[test]
fn a_daemon_that_has_outlived_a_stop_is_not_stopped_for_its_upgrade_again() {
    isolated(|| {
        let rig = daemon("daemon");
        sh("cp --remove-destination /bin/sleep /usr/local/sbin/daemon");
        rig.expect(Check, Failed(Upgraded));
        script("/run/init", "[ $1 != stop ] || { touch /run/stopping; sleep 600; }");
        let stop = rig.begin(Stop);
        wait_until("the stop hangs", || exists("/run/stopping"));
        assert_eq!(stop.poll(), None);
        drop(stop);
        rig.expect(Start, Done);
        rig.expect(Check, Done);
    });
}

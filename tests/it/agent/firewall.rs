//! The firewall table of the DLM, with the real nft in a network namespace.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use quorate::drv::net::firewall::DLM_PORT;

use crate::support::lab::Lab;
use crate::support::namespace::inside;
use crate::support::process::wait_until;
use crate::support::text::unwrapped;

#[track_caller]
fn sh(commands: &str) {
    assert!(Command::new("sh").args(["-ec", commands]).status().unwrap().success(), "{commands}");
}

/// A node whose DLM is played by a socket.
struct Node {
    lab: Lab,
    dlm: TcpListener,
}

impl Node {
    fn new(test: &str) -> Node {
        let lab = Lab::new(test, 1, |_| ());
        let dlm = TcpListener::bind((lab.cluster.nodes[0].addresses[0].ip, DLM_PORT)).unwrap();
        // Setup writes it on a cluster that may use the DLM.
        fs::write(lab.dir.join("dlm.nft"), "").unwrap();
        Node { lab, dlm }
    }

    fn admits(&self, user: &str) -> bool {
        let connect = format!("exec 3<>/dev/tcp/{}/{DLM_PORT}", self.dlm.local_addr().unwrap().ip());
        let output = Command::new("setpriv").args(["--reuid", user, "bash", "-c", &connect]).output().unwrap();
        // A full backlog would make the next attempt hang.
        output.status.success() && self.dlm.accept().is_ok()
    }

    fn status(&self) -> String {
        unwrapped(&self.lab.quorate(1, &["status"]).1)
    }
}

#[test]
fn the_table_comes_back_whatever_removes_its_rules() {
    if !inside("true") {
        return;
    }
    let node = Node::new("firewall");
    assert!(node.admits("1"));
    let mut agent = node.lab.start(1);
    agent.wait_line("the firewall table of the DLM is loaded");
    assert!(!node.admits("1"));
    for command in ["flush ruleset", "flush table inet quorate", "flush chain inet quorate nodes"] {
        sh(&format!("nft {command}"));
        agent.wait_line("is restored");
        assert!(!node.admits("1") && node.admits("0"), "{command}");
    }
}

#[test]
fn the_status_tells_while_the_table_cannot_be_loaded() {
    if !inside("mount --bind /bin/false /usr/sbin/nft") {
        return;
    }
    let node = Node::new("firewall-fails");
    let _agents = node.lab.start_all();
    wait_until("the status has the alert", || node.status().contains("can connect to the DLM"));
    wait_until("the check warns", || node.lab.quorate(1, &["check"]).0 == Some(1));
    sh("umount --lazy /usr/sbin/nft");
    wait_until("the alert has ended", || !node.status().contains("can connect to the DLM"));
    assert!(!node.admits("1"));
}

//! Real agents use a data disk only if it has the WWID that the configuration has recorded.

use std::fs;

use quorate::config::Cluster;

use super::apply::apply;
use crate::support::lab::Lab;
use crate::support::process::wait_for;
use crate::support::text::unwrapped;

/// Lets the emulated data disk report this WWID.
fn attach(lab: &Lab, wwid: &str) {
    fs::write(lab.dir.join("data.img.wwid"), wwid).unwrap();
}

#[test]
fn another_disk_under_the_same_name_gets_no_key() {
    let lab = Lab::new("bound", 1, |cluster| cluster.data[0].wwid = "naa.60".try_into().ok());
    attach(&lab, "naa.66");
    let mut agent = lab.start(1);
    agent.wait_line("data disk data.img: this is naa.66, and the cluster's disk is naa.60");
    let (code, out, err) = lab.quorate(1, &["wait", "--active", "--timeout", "6"]);
    assert_eq!(code, Some(7), "{out}{err}");
    let keys = lab.command().args(["pr", "keys"]).arg(lab.dir.join("data.img")).output().unwrap();
    assert!(!String::from_utf8_lossy(&keys.stdout).contains("0001"), "{keys:?}");
    attach(&lab, "naa.60");
    agent.wait_line("Opened the gate");
}

#[test]
fn a_member_refuses_to_be_bound_to_another_disk_than_it_uses() {
    let lab = Lab::new("binding", 1, |_| ());
    attach(&lab, "naa.60");
    let _agents = lab.start_all();
    let bound_to = |wwid: &str| {
        let mut next = Cluster { version: 2, ..lab.cluster.clone() };
        next.data[0].wwid = wwid.try_into().ok();
        next
    };
    let file = lab.write_config("other", &bound_to("naa.66"));
    wait_for("the refusal", || {
        let (_, _, err) = lab.quorate(1, &["config", "check", "--running", &file]);
        unwrapped(&err).contains("data[1].wwid: on this node data.img is not naa.66").ok_or(err)
    });
    let (code, printed) = apply(&lab, &bound_to("naa.60"), "60");
    assert_eq!(code, Some(0), "{printed}");
}

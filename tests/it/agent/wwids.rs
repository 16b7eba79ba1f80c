//! Real agents use a data disk only if it has the WWID that the configuration has recorded.

use std::fs;

use crate::support::lab::Lab;

/// Lets the emulated data disk report this WWID.
pub fn attach(lab: &Lab, wwid: &str) {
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

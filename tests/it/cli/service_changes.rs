//! `quorate service add`, `edit` and `remove` with their real scripts and emulated agents, on the machines of setup.rs.
//! LVM needs a kernel with the device mapper, so a script stands in for it. The real one parses the options.

use std::fs;
use std::process::Command;

use super::setup::{Machines, Running};
use crate::resources::mounts::Disk;
use crate::support::text::unwrapped;

/// An init script that notes each start, and what /etc/www then has. Each machine has its own /etc.
const SCRIPT: &str = r#"case $1 in
start) touch /etc/runs; echo $QUORATE_SERVICE $(cat /etc/www/page 2>/dev/null) >>/etc/starts ;;
stop) rm -f /etc/runs ;;
status) [ -e /etc/runs ] || exit 3 ;;
esac"#;

fn running(test: &str) -> Option<Running> {
    let running = Running::new(test, "")?;
    for host in ["n1", "n2"] {
        fs::write(running.machines.0.0.join(host).join("app"), format!("#!/bin/sh\n{SCRIPT}\n")).unwrap();
        running.machines.run(host, "chmod +x /etc/app; touch /etc/starts");
    }
    Some(running)
}

/// The blank disk sdd. Each machine has a block device of its own for it.
struct Attached<'a> {
    machines: &'a Machines,
    _devices: [Disk; 2],
}

impl Attached<'_> {
    fn to(machines: &Machines) -> Attached<'_> {
        machines.run("n1", "truncate -s 400M sdd; ln -s sdd wwid:naa.sdd; mkdir -p block/sdd/device");
        machines.run("n1", "cd block/sdd; echo naa.sdd >device/wwid; echo 819200 >size; ln -s /etc/disk /dev/sdd");
        let _devices = ["n1", "n2"].map(|host| {
            let device = Disk::new(machines.0.0.join("sdd").to_str().unwrap());
            assert!(Command::new("cp").args(["-a", &device.path, "/run/dev"]).status().unwrap().success());
            machines.run(host, &format!("ln -s {} /etc/device; ln -s $PWD/sdd /etc/disk", device.path));
            device
        });
        // Only the file has reservations for setup to test, and only a block device can be mounted. An agent with
        // emulated disks cannot say which devices they cover, so the file /etc/unfenced does.
        let switch = r#"[ "$2" != on-data-disks ] ||
            { ln -sfn $(readlink /etc/device) /etc/disk; exec test ! -e /etc/unfenced; }"#;
        machines.stand_in("quorate", &format!("{switch}\nexec {} \"$@\"", env!("CARGO_BIN_EXE_quorate")));
        Attached { machines, _devices }
    }
}

impl Drop for Attached<'_> {
    /// A test that fails leaves the guards up.
    fn drop(&mut self) {
        self.machines.run("n1", "chattr -Rf -i n1/www n2/www; :");
    }
}

#[test]
fn a_service_is_added_changed_and_removed() {
    let Some(Running { machines, .. }) = &running("a_service_is_added_changed") else { return };
    let (add, before) = ("service add web --address 10.0.0.50 --program /etc/app --nodes n2,n1", machines.file("n1"));
    machines.expect(&format!("{add} --dry-run"), 0, &["This was a dry run"]);
    machines.expect("service add web --yes", 2, &["Say what the service is made of"]);
    machines.expect("service add web --address 10.0.1.50/24 --yes", 1, &["not in any network of n1, n2"]);
    machines.expect("service add web --unit 'a b' --yes", 5, &["not the full name of a unit"]);
    machines.stand_in("systemctl", "case $* in *LoadState*ngnix*) echo LoadState=not-found; esac");
    machines.expect("service add web --unit ngnix --yes", 1, &["There is no unit ngnix.service on n1, n2"]);
    assert_eq!(machines.file("n1"), before);

    machines.expect(&format!("{add} --yes"), 0, &["Service web is running on n2."]);
    machines.run("n2", "ip address | grep 10.0.0.50/24");
    assert!(!machines.expect(&format!("{add} --yes"), 0, &[]).contains(r#""type":"plan""#));
    machines.expect("service add web --port 8001 --yes", 1, &["There is a service web already"]);
    machines.expect("service edit wbe --port 8001 --yes", 1, &["Did you mean web?"]);
    machines.expect(
        "service edit web --replace address=10.0.0.51 --nodes n1 --yes",
        0,
        &["restarted on n2", "running on n1."],
    );
    machines.run("n1", "ip address | grep 10.0.0.51/24 && [ -e /etc/runs ]");
    assert_eq!(machines.file("n1"), machines.file("n2"));

    machines.expect("service remove web --yes", 0, &["Service web is removed."]);
    machines.run("n1", "! ip address | grep 10.0.0.51 && [ ! -e /etc/runs ]");
    machines.run("n2", "cd /etc/quorate; ! grep web cluster.toml && quorate config diff --running config");
}

#[test]
fn a_stopped_service_stays_stopped_under_a_new_name() {
    let Some(Running { machines, .. }) = &running("a_stopped_service_stays") else { return };
    machines.expect("service add one --program /etc/app --nodes n1 --yes", 0, &["is running on n1"]);
    machines.expect("service edit one --rename two --yes", 0, &["Service two is running on n1"]);
    machines.run("n1", "quorate service freeze two --yes");
    machines.expect("service edit two --rename three --yes", 1, &["would end the freeze"]);
    machines.run("n1", "quorate service thaw two --yes && quorate service stop two --yes");
    machines.expect("service edit two --rename three --replace 1=/etc/new --yes", 1, &["none of its resources"]);
    machines.expect("service edit two --rename three --yes", 0, &["Service three stays stopped"]);

    machines.run("n1", "sed -i s/three/four/ /etc/quorate/cluster.toml");
    let plan = unwrapped(&machines.run("n1", "quorate setup --start later --yes"));
    assert!(plan.contains("four stays stopped") && !plan.contains("will be started"), "{plan}");
    machines.run("n1", "quorate service start four --yes");
    assert_eq!(machines.run("n1", "cat /etc/starts"), "one\ntwo\nfour\n");
}

#[test]
fn a_service_in_repair_cannot_be_edited() {
    let Some(Running { machines, .. }) = &running("a_service_in_repair") else { return };
    let _disk = Attached::to(machines);
    machines.expect("service add web --mount /etc/www --disk /dev/sdd --no-lvm --nodes n1 --yes", 0, &[]);
    machines.run("n1", "quorate service stop web --yes && quorate service repair web");
    machines.expect("service edit web --port 8001 --yes", 1, &["Service web is in repair. End the repair first"]);
    machines.run("n1", "quorate service stop web --yes");
    machines.expect("service edit web --port 8001 --dry-run", 0, &[]);
}

#[test]
fn a_new_disk_gets_the_files_of_this_node() {
    let Some(Running { machines, .. }) = &running("a_new_disk_gets_the_files") else { return };
    let _disk = Attached::to(machines);
    for host in ["n1", "n2"] {
        machines.run(host, "install -d -o 7 -m 750 /etc/www; hostname >/etc/www/page");
    }
    let add = "service add web --mount /etc/www --program /etc/app --nodes n2,n1";
    machines.expect(&format!("{add} --yes"), 1, &["needs `--disk DISK`", "/dev/sdd"]);
    let add = format!("{add} --disk /dev/sdd --xfs --no-lvm");
    machines.expect(&format!("{add} --yes"), 1, &["/etc/www has files on n1, n2", "--copy"]);
    machines.expect(&format!("{add} --copy --dry-run"), 0, &["Make an XFS file system on /dev/sdd"]);
    machines.run("n1", "! blkid -p sdd && ! grep sdd /etc/quorate/cluster.toml");

    // The script dies with half of the files on the disk.
    machines.stand_in(
        "cp",
        r#"[ $2 != /etc/www/. ] || { mkdir -p $3; touch $3/half; kill -9 $PPID; exit; }; exec /bin/cp "$@""#,
    );
    machines.expect(&format!("{add} --copy --yes"), 1, &["Copy the files of /etc/www"]);
    machines.run("n1", "rm bin/cp");
    machines.expect(&format!("{add} --copy --yes"), 0, &["Service web is running on n2."]);
    assert_eq!(machines.run("n2", "cat /etc/starts /etc/www.before-quorate/page"), "web n1\nn2\n");
    assert_eq!(machines.run("n1", "ls /etc/www; stat -c '%u %a' /etc/www"), "7 750\n");
    assert!(!machines.expect(&format!("{add} --copy --yes"), 0, &[]).contains(r#""type":"plan""#));
    machines.expect("service add other --mount /etc/other --disk data2 --yes", 5, &["already uses this device"]);
    machines.expect("service edit web --set mount:options=logbufs=8,fast --yes", 1, &["refuses the option `fast`"]);
    machines
        .run("n1", "quorate service stop web --yes; truncate -s 32M sde; ln -s $PWD/sde /dev; ln -s sde wwid:naa.sde");
    machines.run("n1", "cp -r block/sdd block/sde; echo naa.sde >block/sde/device/wwid; echo 65536 >block/sde/size");
    let nested = "service edit web --mount /etc/www/up --disk /dev/sde --no-lvm --yes";
    machines.expect(nested, 1, &["/etc/www/up lies in another file system of service web"]);
    machines.expect("service remove web --yes", 0, &["Its files are still on wwid:naa.sdd."]);

    // The files that were set aside prove no copy on a file system that is new.
    machines.run("n1", "/bin/cp --sparse=always sdd full; blkdiscard -fz /etc/disk");
    machines.expect(&format!("{add} --copy --yes"), 1, &["of this node, which has none"]);
    machines.run("n1", "dd if=full of=/etc/disk bs=1M conv=sparse,fsync status=none");

    // The file system is used as it is, and no file gets into it.
    machines.run("n1", "until echo other >/etc/www/page; do sleep .1; done 2>/dev/null; rm -r /etc/www.before*");
    machines.expect(
        &format!("{add} --copy --yes"),
        1,
        &["Make sure that /dev/sdd has no other files", "/dev/sdd has other files", "may be an older copy"],
    );
    machines.expect(&format!("{add} --set-aside --yes"), 0, &["Service web is running on n2."]);
    assert_eq!(machines.run("n2", "cat /etc/starts"), "web n1\nweb n1\n");
    machines.expect("service remove web --yes", 0, &[]);
}

#[test]
fn a_failure_names_the_unit_that_it_leaves_stopped() {
    let Some(Running { machines, .. }) = &running("a_failure_names_the_unit") else { return };
    let _disk = Attached::to(machines);
    machines.stand_in("systemctl", "case $1 in show) echo LoadState=loaded ;; esac");
    machines.run("n1", "mkdir /etc/www; touch /etc/www/page");
    machines.stand_in("cp", r#"[ $2 != /etc/www/. ] && exec /bin/cp "$@""#);
    let add = "service add web --mount /etc/www --unit web.service --disk /dev/sdd --xfs --no-lvm --copy --yes";
    machines.expect(add, 1, &["web.service stays stopped on n1"]);
}

#[test]
fn no_copy_is_resumed_while_the_unit_runs_on_another_node() {
    let Some(Running { machines, .. }) = &running("no_copy_is_resumed") else { return };
    let _disk = Attached::to(machines);
    machines.expect("disk add /dev/sdd --yes", 0, &[]);
    // An interrupted run has set the files of n1 aside, but not those of n2.
    machines.run("n1", "mkfs.ext4 -q sdd; mkdir /etc/www.before-quorate");
    machines.run("n2", "mkdir /etc/www; touch /etc/www/page");
    machines
        .stand_in("systemctl", "case $* in show*) echo LoadState=loaded ;; *is-active*web*) test -e /etc/runs; esac");
    let add = "service add web --mount /etc/www --unit web.service --disk /dev/sdd --no-lvm --copy --dry-run";
    machines.expect(add, 0, &["Make sure that /dev/sdd has the files"]);
    machines.run("n2", "touch /etc/runs");
    machines.expect(add, 1, &["Run the command on the node that has them"]);
}

#[test]
fn only_a_blank_disk_or_volume_without_another_purpose_is_formatted() {
    let Some(Running { machines, .. }) = &running("only_a_blank_disk_or_volume") else { return };
    let _disk = Attached::to(machines);
    let add = |disk: &str| format!("service add web --mount /etc/www --disk {disk} --yes");
    let write =
        |byte: &str| machines.run("n1", &format!("printf '{byte}' | dd of=sdd bs=1M seek=9 conv=notrunc status=none"));
    machines.stand_in("lvm", r#"/sbin/lvm "$@" --help >/dev/null 2>&1 || exit 1; cat /etc/lvm-$1 2>/dev/null"#);
    machines.expect(&add("/dev/sdc"), 1, &["the quorum disk"]);
    machines.expect(&add("/dev/sdx"), 1, &["There is no shared disk or volume /dev/sdx", "/dev/sdd"]);
    write("x");
    machines.expect(&add("/dev/sdd"), 1, &["holds unknown or unreadable data, and quorate never overwrites data"]);
    write("\\0");
    machines.expect("disk add /dev/sdd --yes", 0, &[]);
    machines.expect("service add vm --port 8001 --set disks=data2 --yes", 0, &[]);
    machines.expect(&add("data2"), 1, &["/dev/sdd belongs to service vm"]);
    machines.expect("service remove vm --yes", 0, &[]);
    let plan = machines.expect(&add("data2").replace("--yes", "--dry-run"), 0, &["mkfs.ext4 -q /dev/web_vg.new/data"]);
    assert!(plan.find("is not blank") < plan.find("vgcreate") && plan.contains("is not blank"), "{plan}");

    machines.run("n1", "mkdir /dev/pool; ln -s /etc/disk /dev/pool/www");
    let lvm = |pv: &str, lock: &str| {
        let facts = format!("cd /etc; echo pool {lock} >lvm-vgs; echo pool www 9 >lvm-lvs; echo {pv} pool >lvm-pvs");
        ["n1", "n2"].map(|host| machines.run(host, &facts))
    };
    lvm("/dev/sdd", "0 dlm");
    machines.expect(&add("/dev/pool/www"), 1, &["All nodes share the volume group pool"]);
    lvm("/dev/vda", "0");
    machines.expect(&add("/dev/pool/www"), 1, &["/dev/vda of the group pool is not a data disk"]);
    lvm("/dev/sdd", "0");
    machines.expect(&add("/dev/pool/ww"), 1, &["--disk: /dev/pool/www."]);
    write("x");
    machines.expect(&add("/dev/pool/www"), 1, &["/dev/pool/www holds unknown data, and quorate never overwrites"]);
    write("\\0");
    machines.run("n1", "touch /etc/unfenced");
    machines.expect(&add("/dev/pool/www"), 1, &["failed on n1:\\n/dev/pool/www is not on a data disk"]);
    machines.run("n1", "rm /etc/unfenced; ! blkid -p sdd");
    let uuids = [(); 2].map(|()| {
        // No agent could activate that group, so a member has to refuse the change.
        machines.run("n2", "touch /etc/quorate/allowed; chmod 666 /etc/quorate/allowed");
        machines.run(
            "n1",
            &format!(
                "! quorate {} >/etc/said 2>&1; grep -q refused:./etc/quorate/allowed /etc/said",
                add("/dev/pool/www")
            ),
        );
        machines.run("n1", "blkid -p -t TYPE=ext4 -o value -s UUID sdd")
    });
    assert_eq!(uuids[0], uuids[1]);

    // Nobody can look whether a node without a login uses the volume.
    machines
        .run("n1", "cd /etc/quorate; echo '# setup: ssh n2 = none' >>cluster.toml; sed -i s/7000$/7100/ cluster.toml");
    machines.expect("setup --yes", 0, &[]);
    machines.expect(&add("/dev/pool/www"), 1, &["n2 boots an image, and has no login"]);
}

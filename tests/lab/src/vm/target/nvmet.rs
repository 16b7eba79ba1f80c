//! The NVMe target of the Linux kernel, over TCP, in a separate VM. QEMU has no initiator for it, so each guest
//! connects by itself, through a second network interface, before its usual init runs.

use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;
use xtask::image::extras::Extras;
use xtask::image::kernel::Kernel;

use super::{Lun, Place, Target, in_vm};
use crate::vm::node::Node;
use crate::vm::qemu::Vm;

/// Reservations came with Linux 6.13.
const SUITE: &str = "trixie-backports";

/// Runs before a guest's init. The kernel passes `port` and `hosts` on from its command line. /etc/connect may set
/// `more` to further options.
const CONNECT: &str = r#"#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc; mount -t sysfs sysfs /sys; mount -t devtmpfs devtmpfs /dev
for module in /lib/quorate/modules/*.ko; do
    # Several hosts in one guest need a disk each.
    case $module:$hosts in *nvme?core*,*) options=multipath=N;; *) options=;; esac
    insmod $module $options 2>/dev/null
done
card=$(ls /sys/bus/pci/devices/0000:00:10.0/virtio*/net)
ip link set $card up; ip addr add 10.0.2.15/24 dev $card
[ ! -e /etc/connect ] || . /etc/connect
count=0
for host in ${hosts//,/ }; do
    id=$(printf 00000000-0000-4000-8000-%012d $host)
    target=transport=tcp,traddr=10.0.2.2,trsvcid=$port,nqn=nqn.2016-01.test.quorate
    echo $target,hostnqn=nqn.2016-01.test:$host,hostid=$id,reconnect_delay=1$more > /dev/nvme-fabrics
    until [ -b /dev/nvme${count}n1 ]; do usleep 10000; done
    count=$((count + 1))
done
exec /init
"#;

/// Boots the VM, and waits until its target is configured.
pub fn start(place: &Place<'_>, port: u16, luns: &[Lun]) -> Result<Node> {
    let kernel = Kernel::fetch(&place.board.kernel.package, Some(SUITE))?;
    let mut script = String::from(
        "subsystem=/sys/kernel/config/nvmet/subsystems/nqn.2016-01.test.quorate
mkdir $subsystem
echo 1 > $subsystem/attr_allow_any_host
",
    );
    for Lun { name, number, .. } in luns {
        script += &format!(
            "mkdir $subsystem/namespaces/{0}; cd $subsystem/namespaces/{0}
echo $(disk_with {name}) > device_path; echo {1} > device_uuid; echo 1 > resv_enable; echo 1 > enable
",
            number + 1,
            uuid(*number)
        );
    }
    script += "mkdir /sys/kernel/config/nvmet/ports/1; cd /sys/kernel/config/nvmet/ports/1
echo tcp > addr_trtype; echo ipv4 > addr_adrfam; echo 0.0.0.0 > addr_traddr; echo 3260 > addr_trsvcid
ln -s $subsystem subsystems/
";
    let disks: Vec<_> = luns.iter().map(Lun::disk).collect();
    in_vm::start("nvmet", &Place { kernel: &kernel, ..*place }, port, &disks, &["nvmet_tcp"], &script)
}

fn uuid(lun: u8) -> String {
    format!("11111111-0000-4000-8000-{lun:012}")
}

/// The name in a configuration of the namespace that stands for `lun:0` or `lun:1`.
pub fn device(scsi: &str) -> String {
    (0..2).fold(scsi.into(), |name, lun| name.replace(&format!("lun:{lun}"), &format!("wwid:uuid.{}", uuid(lun))))
}

/// Adds the driver and the script that connects to an image.
pub fn with_initiator(extras: Extras) -> Extras {
    let extras = extras.with_module("crc32c_generic").with_module("nvme_tcp");
    extras.with_program("bin/busybox", Path::new("/bin/busybox")).with_script("connect", CONNECT)
}

/// Connects a guest to the target, once for each of these host numbers.
pub fn attach(vm: &mut Vm, target: &Target, hosts: &[u8]) {
    let port = target.portal.rsplit(':').next().unwrap_or_default();
    let hosts: Vec<String> = hosts.iter().map(u8::to_string).collect();
    vm.add_kernel_args(&format!("rdinit=/connect port={port} hosts={}", hosts.join(",")));
    // The high slot keeps the name eth0 for the cluster's card.
    vm.add(&["-netdev", "user,id=storage,ipv6=off", "-device", "virtio-net-pci,netdev=storage,addr=0x10"]);
}

/// The command that lists the registrations of a LUN, on a guest that has nvme-cli.
pub fn report(lun: usize) -> String {
    format!("/usr/sbin/nvme resv-report /dev/nvme0n{0} -n {0} -e -o json | tr -d ' \\n'; echo", lun + 1)
}

#[derive(Deserialize)]
struct Report {
    rtype: u8,
    regctlext: Vec<Registrant>,
}

#[derive(Deserialize)]
struct Registrant {
    rcsts: u8,
    rkey: u64,
    hostid: String,
}

/// The keys and the reservation in the output of [`report`], in the words of sg_persist.
pub fn listings(json: &str) -> Result<[String; 2]> {
    let report: Report = serde_json::from_str(json).with_context(|| format!("nvme resv-report said {json}"))?;
    let line = |one: &Registrant| format!("\n    {:#x} of host {}", one.rkey, one.hostid);
    let keys: String = report.regctlext.iter().map(line).collect();
    let holders: String = report.regctlext.iter().filter(|one| one.rcsts & 1 != 0).map(line).collect();
    let kind = if report.rtype == 3 { " (Write Exclusive, registrants only)" } else { "" };
    Ok([format!("  nvme resv-report:{keys}"), format!("  rtype {}{kind}, held by{holders}", report.rtype)])
}

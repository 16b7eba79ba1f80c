//! LIO, the target of the Linux kernel.

use std::process::Command;

use anyhow::Result;
use xtask::process;
use xtask::qemu::lio;

use super::{DiskFile, Lun, Place, in_vm, iqn};
use crate::machines::ANSWER_WITHIN;
use crate::vm::node::Node;

/// The size of the disk on which the machine keeps its APTPL files.
const SYSTEM_BYTES: u64 = 16 << 20;

/// See [`Lio::disguise`].
const DISGUISE: &str = "if [ -e /etc/target/disguised ]; then
    echo 0xe843b6 > $store/wwn/company_id
    echo NULL > $store/alua_lu_gp
fi";

/// The machine in which LIO runs.
pub struct Lio<'a>(pub(in crate::vm) &'a Node);

impl Lio<'_> {
    /// Adds a second portal group with the same LUNs, to which [`Target::second_portal`](super::Target::second_portal)
    /// leads.
    pub fn add_portal_group(&self) -> Result<()> {
        self.shell("add_portal_group")
    }

    /// Disables both portal groups, and enables the second one first. From Linux 6.4 on they swap their numbers.
    pub fn swap_portal_groups(&self) -> Result<()> {
        self.shell("for on in 0 1; do echo $on > ${group%1}2/enable && echo $on > $group/enable; done")
    }

    /// Gives an initiator an ACL that demands CHAP. The user is `cluster`.
    pub fn demand_chap(&self, initiator: &str, secret: &str) -> Result<()> {
        self.shell(&format!("demand_chap {initiator} {secret}"))
    }

    /// Restarts the target without its keys, and with an identity in which no agent recognizes LIO.
    pub fn disguise(&self) -> Result<()> {
        self.shell("touch /etc/target/disguised; rm -f /etc/target/pr/*; sync")?;
        self.kill();
        self.boot()
    }

    /// From the next boot on, each initiator that is logged in now has an ACL, as administrators make them. Otherwise
    /// LIO makes one at each first login, which targetcli calls demo mode.
    pub fn save_acls(&self) -> Result<()> {
        self.shell("tr -d '\\0' < $group/dynamic_sessions | sort -u >> /etc/target/acls; sync")
    }

    /// Writes the APTPL files to the disk. Nothing else does.
    pub fn sync(&self) -> Result<()> {
        self.shell("sync")
    }

    /// Keeps a copy of the APTPL files for `restore_aptpl_files`.
    pub fn copy_aptpl_files(&self) -> Result<()> {
        self.shell("cp -r /etc/target/pr /etc/target/old")
    }

    /// Leaves that copy on the disk, until the next reservation command.
    pub fn restore_aptpl_files(&self) -> Result<()> {
        self.shell("cp /etc/target/old/aptpl_* /etc/target/pr; sync")
    }

    /// Leaves empty APTPL files on the disk, until the next reservation command.
    pub fn empty_aptpl_files(&self) -> Result<()> {
        self.shell("truncate -s 0 /etc/target/pr/aptpl_*; sync")
    }

    /// Cuts the power. The disks keep all writes that they have completed.
    pub fn kill(&self) {
        self.0.kill();
    }

    /// Switches the machine on again, and waits until its target is configured.
    pub fn boot(&self) -> Result<()> {
        self.0.boot()?;
        self.0.wait_ready(in_vm::READY_WITHIN)
    }

    /// Runs a command there. `add_lun N MIB` exports a disk in memory, and `remove_lun N` takes it away.
    /// `add_thin_lun N MIB POOL_MIB` exports a sparse file in /pool, a file system that others can fill.
    /// `grow_thin_lun N MIB` enlarges that file.
    pub fn shell(&self, line: &str) -> Result<()> {
        self.0.command(line, ANSWER_WITHIN).map(drop)
    }
}

/// Boots the VM, and waits until its target is configured.
pub fn start(place: &Place<'_>, port: u16, luns: &[Lun]) -> Result<Node> {
    let system = DiskFile::create(place.run.file("lio-system.disk"), SYSTEM_BYTES)?.path;
    process::run(Command::new("/sbin/mke2fs").args(["-q", "-t", "ext4"]).arg(&system))?;
    let disks: Vec<_> = luns.iter().map(Lun::disk).chain([("system", system.as_path())]).collect();
    in_vm::start("lio", place, port, &disks, lio::MODULES, &setup(luns))
}

/// The shell script that configures the target through configfs.
fn setup(luns: &[Lun]) -> String {
    let mut script = r#"
# LIO keeps its APTPL files here, and never syncs them. By default ext4 would do that within 5 s. The long interval
# lets a scenario decide whether a power cut comes before or after it.
mkdir -p /etc/target
mount -t ext4 -o commit=3600 $(disk_with system) /etc/target
"#
    .to_owned();
    script += &lio::target(&iqn());
    for lun in luns {
        script += &lio::export(lun.name, lun.number, &lun.serial(), DISGUISE);
    }
    script += r#"
# Any initiator may come, write, and is remembered with its registrations when it logs in again.
echo 0 > $group/attrib/authentication
echo 0 > $group/attrib/demo_mode_write_protect
echo 1 > $group/attrib/generate_node_acls
echo 1 > $group/attrib/cache_dynamic_acls
mkdir $group/np/0.0.0.0:3260
echo 1 > $group/enable
add_portal_group() {
    second=${group%1}2
    mkdir $second && for lun in $group/lun/*; do
        mkdir $second/lun/${lun##*/} && ln -s $(readlink -f $lun/store) $second/lun/${lun##*/}/store
    done && for name in authentication demo_mode_write_protect generate_node_acls cache_dynamic_acls; do
        cat $group/attrib/$name > $second/attrib/$name
    done && mkdir $second/np/0.0.0.0:3261 && echo 1 > $second/enable
}
demand_chap() {
    acl=$group/acls/$1
    mkdir $acl && for lun in $group/lun/*; do mkdir $acl/${lun##*/} && ln -s $lun $acl/${lun##*/}/lun; done &&
        echo -n cluster > $acl/auth/userid && echo -n $2 > $acl/auth/password && echo 1 > $acl/attrib/authentication
}
add_lun() {
    store=$target/core/rd_mcp_0/more$1
    export_store $1 rd_pages=$(($2 * 256))
}
add_thin_lun() {
    store=$target/core/fileio_0/more$1
    mkdir /pool && mount -t tmpfs -o size=$3M pool /pool && truncate -s $2M /pool/lun &&
        export_store $1 fd_dev_name=/pool/lun,fd_dev_size=$(($2 << 20))
}
grow_thin_lun() {
    truncate -s $2M /pool/lun && echo fd_dev_size=$(($2 << 20)) > $target/core/fileio_0/more$1/control
}
export_store() {
    mkdir -p $store $group/lun/lun_$1 && echo $2 > $store/control && echo 1 > $store/enable &&
        printf 'beef%04d' $1 > $store/wwn/vpd_unit_serial && ln -s $store $group/lun/lun_$1/store &&
        for acl in $(ls -d $group/acls/* 2>/dev/null); do
            mkdir $acl/lun_$1 && ln -s $group/lun/lun_$1 $acl/lun_$1/lun
        done
}
remove_lun() {
    for map in $(ls -d $group/acls/*/lun_$1 2>/dev/null); do rm $map/lun && rmdir $map; done
    rm $group/lun/lun_$1/store && rmdir $group/lun/lun_$1
}
"#;
    script
}

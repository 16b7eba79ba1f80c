//! "Upgrade from 0.1" of maintenance.md, on a cluster that 0.1.0 has made. Data and quorum disk share a LUN, which
//! keeps the reservation of the node that has left last.

use anyhow::Result;
use fs_err as fs;
use quorate_lab::story::Story;
use xtask::paths::RunDir;

use super::admin::Admin;
use super::{SharedDisk, THREE, into_disk, run_installed, stock_debian};
use crate::local::releases;
use crate::vm::run::Run;

const OLD_PACKAGE: &str = "srv/quorate_0.1.0_amd64.deb";
const SERVICE: &str = "\n[[service]]\nname = 'ip'\n[[service.resource]]\nkind = 'address'\naddress = '10.0.0.50/24'\n";
const INSTALL: &str = "apt install -y $(find /root /opt -name '*.deb')";

pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let files = RunDir::create()?;
    let installed = story.step("build both packages and a disk with Debian", |_| {
        let tree = stock_debian(("stock", ""), run, &files)?;
        tree.add_file(OLD_PACKAGE, 0o644, fs::read(releases::package()?)?)?;
        into_disk(tree, &run.package()?, &files)
    })?;
    run_installed(installed, SharedDisk::Attached, &THREE, run, story, |story, admin| {
        story.step("0.1.0 makes a cluster with a GFS2 and a service", |story| create(story, admin))?;
        story.step("the package refuses the upgrade while the old agent runs", |_| {
            admin.check(2, &format!("! {INSTALL} 2>/run/refusal && grep 'Stop the whole cluster' /run/refusal"))?;
            admin.check(2, "quorate version | grep -F 0.1.0 && quorate status && cat /storage/greeting").map(drop)
        })?;
        story.step("maintenance.md: Upgrade from 0.1", |story| upgrade(story, admin))?;
        story.step("the file and the service are back, also after a reboot", |story| {
            admin.share_storage(story, &THREE)?;
            admin.check(2, "grep hello /storage/greeting && quorate wait --service ip")?;
            admin.check(2, "reboot")?;
            admin.share_storage(story, &THREE)?;
            admin.until(2, "quorate check && quorate status").and_then(|()| admin.check(1, "lab healthy")).map(drop)
        })
    })
}

fn create(story: &Story, admin: &mut Admin<'_>) -> Result<()> {
    admin.type_line(story, 1, &format!("apt install -y /{OLD_PACKAGE}"), &[])?;
    admin.type_line(story, 1, "quorate setup node2 node3 --yes", &[])?;
    admin.edit(story, "version = 1\n", "version = 2\n")?;
    admin.edit(story, "", SERVICE)?;
    admin.type_line(story, 1, "quorate setup --yes", &[])?;
    admin.share_storage(story, &THREE)?;
    admin.check(1, "echo hello >/storage/greeting && quorate wait --service ip").map(drop)
}

fn upgrade(story: &Story, admin: &mut Admin<'_>) -> Result<()> {
    for command in ["umount /storage", "quorate leave --now --yes", INSTALL] {
        for id in [3, 2, 1] {
            admin.type_line(story, id, command, &[])?;
        }
    }
    admin.type_line(story, 1, "quorate config check /etc/quorate/cluster.toml", &[])?;
    super::format_qdisk(story, admin)?;
    admin.type_line(story, 1, "quorate setup --yes", &[]).map(drop)
}

//! `cluster test` has to fail on storage that is unsound, and to pass nothing that has not happened.

use anyhow::{Result, ensure};
use fs_err as fs;
use quorate_lab::story::Story;
use quorate_lab::vm::relay::{Path, Relay};
use xtask::kit::host::script::{Faults, Outcome};
use xtask::kit::host::{REPORT, Site};

use super::trial_kit::TrialKit;
use crate::vm::Run;

/// A third disk, in memory, for the reservations that the relay takes away from the data disk.
const DECOY: &str = ". /export
store=$target/core/rd_mcp_0/decoy
mkdir -p $store $group/lun/lun_3
echo rd_pages=16 > $store/control
echo 1 > $store/enable
echo c1057e23 > $store/wwn/vpd_unit_serial
ln -s $store $group/lun/lun_3/store
for acl in $group/acls/*; do mkdir $acl/lun_3; ln -s $group/lun/lun_3 $acl/lun_3/lun; done";

const FORGETFUL: &str = "rm -f /etc/target/pr/*
. /export";

/// The data disk goes through the page cache of the storage VM, and says that it has no cache.
const VOLATILE: &str = r#"echo 0 > /proc/sys/vm/dirty_writeback_centisecs
echo 80 > /proc/sys/vm/dirty_background_ratio
echo 90 > /proc/sys/vm/dirty_ratio
sed -e s/iblock_1/fileio_1/ -e "s/udev_path=\(.(disk_with data)\)/fd_dev_name=\1,fd_buffered_io=1/" \
    -e "/c1057e21 >/a echo 0 > \$store/attrib/emulate_write_cache" /export > /volatile
. /volatile"#;

/// Says that it has done whatever it is asked for.
struct Idler;

impl Faults for Idler {
    fn cause(&self, _: &str, _: &[String]) -> Result<Outcome> {
        Ok(Outcome::Done(String::new()))
    }
}

/// A kit whose storage is set up by this script. Its nodes are off.
fn prepare(story: &mut Story, export: &str) -> Result<(TrialKit, Site)> {
    let kit = TrialKit::make(story, 2)?;
    kit.command(&["create"], &[])?;
    let mut site = kit.site()?;
    story.step("the storage is made unsound", |_| {
        site.bring_up()?;
        site.power_off(&site.names())?;
        site.storage().run("rm -f /etc/target/pr/*")?;
        for line in export.lines() {
            site.storage().run(&format!("printf '%s\\n' '{line}' >>/etc/target/export"))?;
        }
        site.cause("restart-storage", &[]).map(drop)
    })?;
    Ok((kit, site))
}

/// Boots the nodes, and runs trials. The report must have all of these texts.
fn expect(story: &mut Story, site: &Site, faults: &dyn Faults, only: &str, texts: &[&str]) -> Result<()> {
    story.step(&format!("the test says `{}`", texts[0]), |story| {
        site.power_on(&site.names())?;
        site.wait_serving()?;
        let tested = site.test(faults, Some(only), true);
        let Ok(report) = fs::read_to_string(site.folder.join(REPORT)) else { return tested };
        story.saw(&report);
        let words = report.split_whitespace().collect::<Vec<_>>().join(" ");
        for text in texts {
            ensure!(words.contains(text), "the report lacks `{text}`");
        }
        ensure!(tested.is_err() == words.contains("FAIL "), "the exit status belies the report: {tested:?}");
        Ok(())
    })
}

pub fn accepts_fenced_writes(_: &Run, story: &mut Story) -> Result<()> {
    let (_kit, mut site) = prepare(story, DECOY)?;
    let relay = Relay::start(&format!("127.0.0.1:{}", site.record.storage_port))?;
    relay.set(Path::Unenforced);
    site.record.storage_port = relay.portal().parse::<std::net::SocketAddr>()?.port();
    let texts = ["FAIL fenced-write", "accepted a write of a fenced node", "NOT RUN pause", "Do not keep data"];
    expect(story, &site, &site, "fenced-write,pause", &texts)
}

pub fn forgets_keys(_: &Run, story: &mut Story) -> Result<()> {
    let (_kit, site) = prepare(story, FORGETFUL)?;
    expect(story, &site, &site, "storage-restart", &["FAIL storage-restart", "forgot which nodes may write"])
}

pub fn loses_writes(_: &Run, story: &mut Story) -> Result<()> {
    let (_kit, site) = prepare(story, VOLATILE)?;
    expect(story, &site, &site, "power-loss", &["FAIL power-loss", "records are gone"])
}

pub fn causes_nothing(_: &Run, story: &mut Story) -> Result<()> {
    let kit = TrialKit::make(story, 2)?;
    kit.command(&["start"], &[])?;
    let only = "migration,backup,path,pause,network,storage-cut,shutdown,last-node,storage-restart,power-loss";
    let site = kit.site()?;
    expect(story, &site, &Idler, only, &["0 passed, 0 failed, 10 not run"])?;
    // A node that has the removed directory in its cache would keep the others from unmounting.
    kit.command(&["check"], &[])?;
    site.run("node1", "[ ! -e /storage/.quorate-test ]").map(drop)
}

//! The pages on alerts, the secret, stopping and uninstalling, on the cluster of the quick start.

use anyhow::Result;
use quorate_lab::story::Story;

use super::admin::{Admin, FILE};
use super::guest::System;
use super::{SharedDisk, THREE, page, run_on};
use crate::vm::run::Run;

const WITH_MAIL: System = ("mail", "bsd-mailx exim4-daemon-light");
const MONITORING: &str = "monitoring.md";
const STOP: &str = "stop-and-uninstall.md";
const HOOK: &str = "/usr/local/sbin/page-admin";

pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    run_on(WITH_MAIL, SharedDisk::Attached, &THREE, run, story, |story, admin| {
        super::create(story, admin)?;
        super::shorten_initramfs_updates(admin)?;
        story.step("the hook of monitoring.md sends an e-mail from each node", |story| e_mail(story, admin))?;
        admin.follow(story, "settings.md", "Change the cluster's secret")?;
        story.step("configuration.md: new keys for a stopped cluster", |story| new_keys_while_stopped(story, admin))?;
        admin.follow(story, STOP, "Stop the cluster")?;
        admin.follow(story, STOP, "Start the cluster")?;
        admin.share_storage(story, &THREE)?;
        admin.follow(story, STOP, "Uninstall")?;
        story.step("a machine reads the data without quorate", |_| {
            admin.check(2, &page::listing(STOP, "sh")?.replace('\n', ""))?;
            admin.check(2, "[ ! -e /usr/sbin/quorate ] && grep hello /mnt/greeting").map(drop)
        })
    })
}

fn e_mail(story: &Story, admin: &mut Admin<'_>) -> Result<()> {
    let script = page::listing(MONITORING, "sh")?.replace("admin@example.com", "root");
    for id in THREE {
        admin.write(id, HOOK, &script)?;
        admin.check(id, &format!("chmod 755 {HOOK}"))?;
    }
    admin.edit(story, "", &page::listing(MONITORING, "toml")?)?;
    admin.type_line(story, 1, "quorate setup --yes", &[])?;
    admin.type_line(story, 1, "quorate cluster restart --yes", &[])?;
    for id in THREE {
        admin.type_line(story, id, "quorate test-alarm", &["The hooks have run.".into()])?;
        admin.until(id, "grep -r '^Subject: .*test alarm' /var/mail")?;
    }
    Ok(())
}

fn new_keys_while_stopped(story: &Story, admin: &mut Admin<'_>) -> Result<()> {
    admin.type_line(story, 1, "quorate cluster stop --yes", &[])?;
    for key in ["key", "signing_key"] {
        let random = "$(head -c 32 /dev/urandom | od -An -v -tx1 | tr -d ' \\n')";
        admin.check(1, &format!(r#"sed -i "/^previous_key/d; s/^{key} = .*/{key} = '{random}'/" {FILE}"#))?;
    }
    super::format_qdisk(story, admin)?;
    admin.expect_boot(2)?;
    admin.expect_boot(3)?;
    admin.type_line(story, 1, "quorate setup --start reboot --yes", &[])?;
    admin.share_storage(story, &THREE)?;
    admin.until(1, "quorate check")
}

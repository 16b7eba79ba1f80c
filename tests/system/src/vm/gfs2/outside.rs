//! A GFS2 on a volume that is not entirely on the data disk. The quorum disk is the other disk. It is never written to,
//! since the file system ends before it.

use anyhow::{Result, ensure};
use quorate_guest::line::Command;
use quorate_lab::story::Story;
use quorate_lab::wait;

use super::stage::{RECOVERED_WITHIN, Stage};
use super::{DATA_BYTES, faults};

const VOLUME: &str = "/dev/dm-0";
const TABLE: &str = "/run/table";

/// One node mounts through a mapped device. Extending that raises an alarm, and the next mount is refused.
pub fn run(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let (watch, node) = (stage.watch, faults::others(stage)?[0]);
    let [data, other] = stage.disks(node)?;
    let inside = format!("0 {} linear {data} 0", DATA_BYTES / 512);
    let extended = format!("{inside}\n{} 8 linear {other} 0", DATA_BYTES / 512);
    let dmsetup = |args: &str| stage.program(node, &format!("/sbin/dmsetup --noudevsync {args}"));
    let load = |table: &str| {
        for (at, line) in table.lines().enumerate() {
            let (file, text) = (TABLE.into(), line.into());
            stage.ask(node, &if at == 0 { Command::Write { file, text } } else { Command::Append { file, text } })?;
        }
        dmsetup(&format!("load volume {TABLE}"))?;
        // Freezing the file system would stop the other nodes.
        dmsetup("resume --nolockfs volume")
    };
    let mount = || {
        let (device, directory) = (VOLUME.into(), stage.directory().into());
        stage.ask(node, &Command::Mount { device, directory, kind: "gfs2".into(), options: "noatime".into() })
    };
    let await_alarm = |wanted: bool| {
        wait::until(if wanted { "the alarm" } else { "the end of the alarm" }, RECOVERED_WITHIN, || {
            let status = stage.program(node, "/init status --json")?;
            Ok((status.contains(&format!("storage on {VOLUME} is no longer entirely on")) == wanted).then_some(()))
        })
    };

    let console = watch.marks();
    stage.unmount(&[node])?;
    dmsetup("create --notable volume")?;
    load(&inside)?;
    mount()?;
    story.saw(format_args!("node {node} has mounted {VOLUME}, which lies on the data disk"));
    load(&extended)?;
    story.did(format_args!("extended {VOLUME} onto {other}"));
    story.saw(watch.wait_for_line(node, "ALARM: storage on", &console, RECOVERED_WITHIN)?);
    await_alarm(true)?;
    load(&inside)?;
    await_alarm(false)?;
    story.saw("`status` shows the alarm until the extension is undone");

    stage.unmount(&[node])?;
    load(&extended)?;
    let lines = stage.marks()?;
    let refused = mount();
    ensure!(refused.as_ref().is_err_and(|why| format!("{why:#}").contains("Permission denied")), "{refused:?}");
    story.saw(watch.wait_for_line(node, &format!("Refused to mount storage: {VOLUME}"), &console, RECOVERED_WITHIN)?);
    stage.wait_for_kernel_line(node, "dlm_new_lockspace error -13", &lines)?;
    let printed = stage.kernel(node, &lines)?;
    ensure!(
        !printed.iter().any(|line| line.contains("jid=")),
        "the refused mount has looked at a journal: {printed:?}"
    );
    story.saw("the mount of the extended volume fails before any journal is read");

    dmsetup("remove --retry volume")?;
    stage.done(node, &stage.begin_mount(node)?)?;
    watch.check_no_reset_except(&[], &console)?;
    stage.work(&stage.ids())
}

//! tgt: a userspace target without PREEMPT AND ABORT.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use xtask::paths::RunDir;
use xtask::process::{self, Process};

use super::{Lun, accepts, iqn};
use crate::wait;

const READY_WITHIN: Duration = Duration::from_secs(10);

/// Starts the daemon, configures the target, and waits until it accepts connections.
pub fn start(run: &RunDir, port: u16, luns: &[Lun]) -> Result<Process> {
    // A separate control socket, because the default one has a lock file that a killed daemon leaves behind, blocking
    // the next one.
    let control = run.socket("tgtd");
    let mut command = Command::new("/usr/sbin/tgtd");
    command.arg("--foreground");
    command.args(["--iscsi", &format!("portal=127.0.0.1:{port}")]);
    command.env("TGT_IPC_SOCKET", &control);
    let mut daemon = Process::start("tgtd", &command, &run.file("tgtd.log"))?;
    wait::until("tgtd to accept connections", READY_WITHIN, || accepts(port, &mut daemon))?;
    // tgtd appends a number to the path of its control socket. Ours is the only daemon on this path, so the number is
    // 0.
    let socket = PathBuf::from(format!("{}.0", control.display()));
    wait::until("tgtd's control socket", READY_WITHIN, || Ok(socket.exists().then_some(())))?;

    let name = iqn();
    admin(&control, &["--mode", "target", "--op", "new", "--tid", "1", "--targetname", &name])?;
    for lun in luns {
        let number = lun.number.to_string();
        let file = lun.file.display().to_string();
        let unit = ["--mode", "logicalunit", "--tid", "1", "--lun", &number, "--op"];
        admin(&control, &[&unit[..], &["new", "--backing-store", &file]].concat())?;
        let serial = format!("scsi_sn={}", lun.serial());
        admin(&control, &[&unit[..], &["update", "--params", &serial]].concat())?;
    }
    admin(&control, &["--mode", "target", "--op", "bind", "--tid", "1", "--initiator-address", "ALL"])?;
    Ok(daemon)
}

fn admin(control: &Path, arguments: &[&str]) -> Result<()> {
    let mut command = Command::new("/usr/sbin/tgtadm");
    command.args(["--lld", "iscsi"]).args(arguments);
    command.env("TGT_IPC_SOCKET", control);
    process::output(&mut command).map(drop)
}

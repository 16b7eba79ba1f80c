//! `quorate disk test`: tries from two machines whether a disk can fence.
//!
//! This process never opens the disk. It starts an `initiator` on each machine and sends them the `trials`.

mod answer;
pub(in crate::cli) mod device;
pub(crate) mod initiator;
mod report;
mod trials;

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::{fs, io};

use argh::{ArgsInfo, FromArgs};
use smol::block_on;

use crate::api::Exit;
use crate::api::Failure;
use crate::cli::remote::{Dialogue, Machine, quote};
use crate::cli::term::print_error;
use crate::drv::disk::wwid;
use answer::Answer;
use initiator::{SILENCE_S, how_to_clear};
pub use report::Report;

/// Has a file for each disk that has passed, which setup's machine.sh reads.
const PASSED: &str = "/run/quorate/tested";

/// Test from two machines whether a disk supports fencing by reservations, and show the settings that it needs. A disk
/// in use is refused. Data and reservations are left as they were found.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "test",
    example = "quorate disk test /dev/sdb --with root@web2",
    error_code(1, "the disk cannot fence, or is in use, or the check could not be completed"),
    error_code(6, "a machine does not have the disk, or could not clean up")
)]
pub struct CheckDiskCommand {
    /// the disk, by its path on this machine, wwid:ID or lun:N; a partition stands for its whole disk
    #[argh(positional)]
    pub device: String,
    /// the other machine, as HOST or USER@HOST for ssh; it needs quorate too
    #[argh(option)]
    pub with: String,
    /// accept a disk with data on it: you know that no third machine uses it
    #[argh(switch)]
    pub force: bool,
    /// print JSON
    #[argh(switch)]
    pub json: bool,
}

impl CheckDiskCommand {
    /// Runs the command on the standard streams.
    pub fn run(self) -> Exit {
        // A mistyped device is reported before ssh asks for a password.
        let other =
            common_name(&self.device).and_then(|_| Machine::connect(&self.with).map_err(|why| (Exit::No, why.into())));
        match other.and_then(|other| check(&self.device, &other, self.force)) {
            Ok(report) => {
                let mut json = String::new();
                // Writing to a String cannot fail.
                let _ = report.json(&mut json);
                print!("{}", if self.json { json } else { report.to_string() });
                if report.usable() { Exit::Ok } else { Exit::No }
            }
            Err((exit, why)) => {
                print_error(format_args!("quorate disk test: {}: {why}", self.device));
                exit
            }
        }
    }
}

/// Checks a disk from this machine and another. An error means that there is no verdict.
pub fn check(device: &str, with: &Machine, has_data_ok: bool) -> Result<Report, Failure> {
    let name = common_name(device)?;
    let result = check_by_name(&name, with, has_data_ok);
    if let Ok(report) = &result
        && let Some(wwid) = [&name, device].into_iter().find(|it| it.starts_with("wwid:") && !it.contains('/'))
    {
        // Without the record, setup only asks for another test.
        let _ = record(wwid, report);
    }
    result
}

/// Tells setup that the disk has passed, and which settings it needs. A reboot of this machine ends that.
fn record(wwid: &str, report: &Report) -> io::Result<()> {
    let file = Path::new(PASSED).join(wwid);
    if !report.usable() {
        return fs::remove_file(file);
    }
    fs::DirBuilder::new().recursive(true).mode(0o755).create(PASSED)?;
    fs::write(file, report.settings().map(|(setting, _)| format!("{setting};")).collect::<String>())
}

fn check_by_name(name: &str, with: &Machine, has_data_ok: bool) -> Result<Report, Failure> {
    let mut run = [0; 2];
    let _ = rustix::rand::getrandom(&mut run, rustix::rand::GetRandomFlags::empty());
    let (run, contents) = (u16::from_le_bytes(run), if has_data_ok { "any" } else { "blank" });
    let start = |machine: &Machine, program: &str, nexus: u8| {
        // With `exit` the shell stays in between, so a dropped dialogue does not kill the process that cleans up.
        let script = format!("{} child initiator {} {run} {nexus} {contents}; exit", quote(program), quote(name));
        block_on(machine.start(&script)).map_err(|why| (Exit::No, why))
    };
    let own = std::env::current_exe().unwrap_or_else(|_| "quorate".into());
    let mut sides = [start(&Machine::local(), &own.to_string_lossy(), 1)?, start(with, "quorate", 2)?];
    let hosts = ["this machine", with.name()];
    let ready = await_ready(&mut sides[0], hosts[0]).and_then(|()| await_ready(&mut sides[1], hosts[1]));
    let report = ready.clone().and_then(|()| examine(name, &mut sides, hosts).map_err(|why| (Exit::No, why)));
    // One after the other, so that the second finds the disk at rest.
    let ends = sides.map(|side| block_on(side.finish(SILENCE_S)).ok());
    match ends {
        [own, _] if ready.is_ok() && ends.iter().flatten().all(|end| end.code != 0) => {
            let result = report.map_or_else(|(_, why)| why, |report| report.verdict());
            let advice = match own.filter(|own| own.code == i32::from(Exit::Device)) {
                Some(own) => own.errors.trim().into(),
                None => format!("Reservation keys may remain. {}.", how_to_clear(name)),
            };
            Err((Exit::Device, format!("{result} Cleaning up FAILED on both machines. {advice}")))
        }
        _ if ready.is_ok() => report.map_err(|(exit, why)| (exit, format!("{why} The check has undone its changes."))),
        _ => report,
    }
}

/// The name under which both machines find the whole disk.
fn common_name(device: &str) -> Result<String, Failure> {
    let path = device::locate(device)?;
    if path.is_file() {
        return Ok(path.display().to_string());
    }
    let why = "it has no WWID, so the other machine cannot find it. Name a SCSI or NVMe disk: virtio-blk disks and \
        logical volumes have no reservations of their own.";
    let name = wwid::of(&path).ok_or((Exit::Device, why.into()))?;
    Ok(name.split("-part").next().unwrap_or_default().into())
}

/// Waits until a machine has claimed the disk and found it unused.
fn await_ready(side: &mut Dialogue, host: &str) -> Result<(), Failure> {
    let failed = |why: &str| {
        (Exit::No, format!("the check did not start on {host} ({why}). Is this version of quorate installed there?"))
    };
    let line = block_on(side.receive(SILENCE_S)).map_err(|why| failed(&why))?;
    match serde_json::from_str(&line) {
        Ok(Answer::Ready) => Ok(()),
        Ok(Answer::Refused(code, why)) => {
            Err((Exit::from_code(code).unwrap_or(Exit::No), format!("on {host}, {why}.")))
        }
        _ => Err(failed(&line)),
    }
}

fn examine(name: &str, sides: &mut [Dialogue; 2], hosts: [&str; 2]) -> Result<Report, String> {
    let mut ask = |at: usize, request: &str| {
        let answer = block_on(async {
            sides[at].send(request, SILENCE_S).await?;
            serde_json::from_str::<Answer>(&sides[at].receive(SILENCE_S).await?).map_err(|error| error.to_string())
        });
        answer.map_err(|why| format!("the check was interrupted on {} ({why}).", hosts[at]))
    };
    let (model, machines) =
        (ask(0, "model")?.to_string(), [ask(0, "machine")?.to_string(), ask(1, "machine")?.to_string()]);
    Ok(Report { device: name.into(), model, machines, found: trials::run(&mut ask)? })
}

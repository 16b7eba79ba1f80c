//! Tries from two machines whether a disk can fence.
//!
//! This process never opens the disk. It starts an `initiator` on each machine and sends them the `trials`.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use smol::block_on;

use super::answer::{Answer, SILENCE_S, how_to_clear};
use super::report::Report;
use super::trials;
use crate::admin::machines::remote::{Dialogue, Machine, quote};
use crate::admin::prepare::disk_tests::EVIDENCE;
use crate::api::{Exit, Failure};
use crate::drv::disk::{scan, wwid};
use crate::drv::os::boot::{DeviceName, resolve_device};

/// Has a file for each disk that has passed, which setup's machine.sh reads.
const PASSED: &str = "/run/quorate/tested";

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

/// Tells setup that the disk has passed, and which settings it needs or offers. A reboot of this machine ends that.
fn record(wwid: &str, report: &Report) -> io::Result<()> {
    let file = Path::new(PASSED).join(wwid);
    if !report.usable() {
        return fs::remove_file(file);
    }
    fs::DirBuilder::new().recursive(true).mode(0o755).create(PASSED)?;
    let settings = report.settings().map(|(setting, _)| setting).chain(report.offers_evidence().then_some(EVIDENCE));
    fs::write(file, settings.map(|setting| format!("{setting};")).collect::<String>())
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
pub fn common_name(device: &str) -> Result<String, Failure> {
    let path = locate(device)?;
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

/// The device of a named disk. For a multipath map it is one working path, since a registration covers only one.
pub fn locate(name: &str) -> Result<PathBuf, Failure> {
    let found = resolve_device(name).and_then(|path| path.map(std::fs::canonicalize).transpose());
    let path = found.map_err(|error| (Exit::Device, error.to_string()))?.ok_or_else(|| {
        (Exit::Device, format!("{} ({name}). Attach the same disk to both machines", DeviceName::of(name).missing()))
    })?;
    let Some(map) = scan::multipath_map(&path) else { return Ok(path) };
    let works = |unit: &PathBuf| wwid::attribute(unit, "device/state").as_deref() == Some("running");
    let found = scan::units(&path).into_iter().find(works);
    found.map(device_of).ok_or((Exit::Device, format!("the dm-multipath map {map} has no working SCSI path")))
}

pub fn device_of(dir: PathBuf) -> PathBuf {
    Path::new("/dev").join(dir.file_name().unwrap_or_default())
}

/// Vendor, model and revision of the disk with this directory in sysfs.
pub fn model_of(dir: Option<&Path>) -> Vec<String> {
    let files = ["device/vendor", "device/model", "device/rev", "device/firmware_rev"];
    files.into_iter().filter_map(|file| wwid::attribute(dir?, file)).collect()
}

/// The device, its driver, and this machine's kernel and platform.
pub fn machine_of(path: &Path, dir: Option<&Path>) -> String {
    let driver = |host: &Path| wwid::attribute(&host.join("scsi_host").join(host.file_name()?), "proc_name");
    let mut parts = vec![path.display().to_string()];
    parts.extend(dir.and_then(|dir| dir.ancestors().find_map(driver)));
    parts.push(format!("Linux {}", rustix::system::uname().release().to_string_lossy()));
    parts.extend(wwid::attribute(Path::new("/sys/class/dmi/id"), "sys_vendor"));
    parts.join(", ")
}

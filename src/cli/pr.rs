//! `quorate pr`: reads and changes persistent reservations, like sg_persist. It works without an agent, and does not change a disk that an
//! agent uses.
//!
//! Exit codes: 1 a reservation conflict, or a cluster uses the disk; 2 bad options; 4 not root; 6 device error or bad reply; 7 an agent
//! that may own the device does not answer.

use std::fmt::{self, Write as _};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use argh::{ArgsInfo, FromArgs};

use crate::api::Exit;
use crate::api::socket::{self, Failure};
use crate::base::PrKey;
use crate::drv::boot::{DeviceName, resolve_device};
use crate::drv::emu::EmuDisk;
use crate::drv::ioc_pr::{PrDevice, Refused};
use crate::drv::nvme::NvmeDisk;
use crate::drv::scan;
use crate::drv::sg::SgDisk;
use crate::scsi::cdb::ANSWER_BYTES_MAX;
use crate::scsi::reply::each_registrant;
use crate::scsi::target::Request;
use crate::scsi::{Held, PrCommand, PrError, PrReply, Registrant, TYPE_WERO, is_type};
use crate::ui::query::SocketQuery;
use crate::ui::render::reservation_type;
use crate::ui::wrap::Wrap;

/// The commands of `quorate pr`.
pub const WORDS: [&str; 10] = [
    "keys",
    "initiators",
    "reservation",
    "capabilities",
    "register",
    "unregister",
    "reserve",
    "release",
    "preempt",
    "clear",
];

/// Timeout of a command in the kernel's driver.
const TIMEOUT_MS: u32 = 10_000;
/// Maximum retries of a command that is answered with a unit attention.
const ATTENTIONS_MAX: usize = 4;
/// The I_T nexus of this command on an emulated disk.
const NEXUS: u32 = 0xff_ffff;

/// Show and change the persistent reservations of a disk: keys, initiators, reservation, capabilities; register, unregister, reserve, release,
/// preempt, clear. Changes are refused for a disk that an agent on this machine owns, or that a cluster has reserved.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "pr",
    example = "quorate pr keys lun:0\nquorate pr register /dev/sdb --key 0x1\nquorate pr preempt /dev/sdb --key 0x1 --victim 0x2 --abort",
    error_code(1, "a reservation conflict, or a cluster uses the disk"),
    error_code(6, "the disk is missing, or refused the command"),
    error_code(7, "an agent that may own the disk does not answer")
)]
pub struct PrCommandLine {
    /// keys, initiators (who registered them), reservation, capabilities, register, unregister, reserve, release, preempt or clear
    #[argh(positional)]
    pub what: String,
    /// the disk, by path, wwid:ID or lun:N; or a file used by `agent --emulate`
    #[argh(positional)]
    pub device: String,
    /// our key: the new one for register, otherwise the registered one; decimal or 0x...
    #[argh(option, from_str_fn(parse_key))]
    pub key: Option<PrKey>,
    /// preempt: the key whose registrations are removed
    #[argh(option, from_str_fn(parse_key))]
    pub victim: Option<PrKey>,
    /// reserve, release, preempt: type of the reservation, as in SPC-4 (default 5: write exclusive, registrants only)
    #[argh(option, long = "type", default = "TYPE_WERO")]
    pub kind: u8,
    /// preempt: abort the victim's commands as well
    #[argh(switch)]
    pub abort: bool,
    /// register: persist through power loss
    #[argh(switch)]
    pub aptpl: bool,
    /// sg (SCSI commands) or ioctl (linux/pr.h); default: the commands of SCSI or NVMe, ioctl for dm-multipath and others
    #[argh(option, from_str_fn(parse_backend))]
    pub backend: Option<Backend>,
    /// the only agent to ask whether it owns the disk (default: all that run here)
    #[argh(option)]
    pub socket: Option<String>,
    /// change the disk even if an agent owns it or a cluster has reserved it
    #[argh(switch)]
    pub force: bool,
}

/// The kernel's interface for reservations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    /// SG_IO.
    Sg,
    /// linux/pr.h.
    Ioctl,
}

fn parse_backend(text: &str) -> Result<Backend, String> {
    match text {
        "sg" => Ok(Backend::Sg),
        "ioctl" => Ok(Backend::Ioctl),
        _ => Err(format!("`{text}` is neither `sg` nor `ioctl`")),
    }
}

fn parse_key(text: &str) -> Result<PrKey, String> {
    let number = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    let number = number.ok().filter(|&number| number != 0);
    number.map(PrKey).ok_or_else(|| format!("`{text}` is not a key: a nonzero 64-bit number, e.g. 0x63d20001"))
}

/// An open disk.
enum Disk {
    Sg(SgDisk),
    Nvme(NvmeDisk),
    Ioctl(PrDevice),
    /// dm-multipath: linux/pr.h changes all paths, and SG_IO reads.
    Both(PrDevice, SgDisk),
    Emulated(EmuDisk),
}

impl Disk {
    /// Opens an emulated disk as the I_T nexus that registered `key`, so that commands appear to come from that
    /// machine.
    fn emulated(path: &Path, key: Option<PrKey>) -> io::Result<EmuDisk> {
        let disk = EmuDisk::open(path, NEXUS)?;
        let owner = disk.change(|target| target.registrations().find(|(_, known)| Some(*known) == key))?;
        owner.map_or(Ok(disk), |(nexus, _)| EmuDisk::open(path, nexus))
    }

    fn open(path: &Path, backend: Option<Backend>, key: Option<PrKey>) -> io::Result<Disk> {
        if path.is_file() {
            return Disk::emulated(path, key).map(Disk::Emulated);
        }
        match backend {
            Some(Backend::Sg) => return SgDisk::open(path).map(Disk::Sg),
            Some(Backend::Ioctl) => return PrDevice::open(path).map(Disk::Ioctl),
            None => {}
        }
        if let Some(namespace) = NvmeDisk::open(path)? {
            return Ok(Disk::Nvme(namespace));
        }
        // SG_IO on dm-multipath uses one path only, and each path has its own registration.
        let many_paths = fs::canonicalize(path)?.to_str().is_some_and(|name| name.starts_with("/dev/dm-"));
        match SgDisk::open(path) {
            Ok(sg) if many_paths => Ok(Disk::Both(PrDevice::open(path)?, sg)),
            Ok(sg) => Ok(Disk::Sg(sg)),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(error),
            Err(_) => PrDevice::open(path).map(Disk::Ioctl),
        }
    }

    fn ask(&self, request: Request) -> Result<PrReply, Refused> {
        let sg = |sg: &SgDisk| {
            // A unit attention reports an earlier event. The command was not carried out and is repeated.
            let mut outcome = sg.ask(&request, TIMEOUT_MS);
            for _ in 0..ATTENTIONS_MAX {
                if matches!(outcome, Err(PrError::UnitAttention { .. })) {
                    outcome = sg.ask(&request, TIMEOUT_MS);
                }
            }
            outcome.map_err(Refused::Disk)
        };
        match self {
            Disk::Sg(disk) => sg(disk),
            Disk::Nvme(disk) => disk.ask(request).map_err(Refused::Disk),
            Disk::Ioctl(disk) => disk.ask(&request),
            // Before Linux 6.5 a map has no ioctls for reading, and says so in a way that blames the disk.
            Disk::Both(_, other) if matches!(request, Request::Pr(command) if !command.is_out()) => sg(other),
            Disk::Both(disk, other) => match disk.ask(&request) {
                Err(Refused::Unsupported) if matches!(request, Request::Pr(_)) => sg(other),
                // One path is enough to remove the victim's key from all of its paths.
                Err(Refused::ForgetsAbort) => sg(other),
                outcome => outcome,
            },
            Disk::Emulated(disk) => {
                let outcome = match disk.execute(request) {
                    Err(PrError::UnitAttention { .. }) => disk.execute(request),
                    outcome => outcome,
                };
                outcome.map_err(Refused::Disk)
            }
        }
    }
}

impl PrCommandLine {
    /// Runs the command on the standard streams.
    pub fn run(self) -> Exit {
        match self.act() {
            Ok(text) => {
                print!("{text}");
                Exit::Ok
            }
            Err((exit, why)) => {
                let mut text = String::new();
                // Writing to a String cannot fail.
                let _ = writeln!(Wrap::new(&mut text, 4), "quorate pr {}: {}: {why}", self.what, self.device);
                eprint!("{text}");
                exit
            }
        }
    }

    fn act(&self) -> Result<String, Failure> {
        let request = self.request()?;
        let path = match resolve_device(&self.device) {
            Ok(Some(path)) => path,
            Ok(None) => return Err((Exit::Device, DeviceName::of(&self.device).missing().into())),
            Err(error) => return Err((Exit::Device, error.to_string())),
        };
        if path.is_file() && !path.with_added_extension("pr").is_file() {
            return Err((Exit::Device, "this is a file, and no disk of `agent --emulate`; name a block device".into()));
        }
        let disk = Disk::open(&path, self.backend, self.key).map_err(|error| failure(error.into()))?;
        let changes = !matches!(request, Request::Pr(command) if !matches!(command, PrCommand::Register { .. }));
        if changes {
            self.look_around(&path, &disk)?;
        }
        if matches!(disk, Disk::Emulated(_)) {
            eprintln!("{}: emulated reservations, which bind no real machine", self.device);
        }
        let mut out = String::new();
        if let (Disk::Sg(sg) | Disk::Both(_, sg), Request::Pr(PrCommand::ReadFullStatus)) = (&disk, request) {
            initiators(sg, &mut out).map_err(|error| failure(Refused::Disk(error)))?;
            return Ok(out);
        }
        // Writing to a String cannot fail.
        let _ = match disk.ask(request).map_err(failure)? {
            PrReply::Good => writeln!(out, "{}: {} done", self.device, self.what),
            reply => read(&reply, &mut out),
        };
        Ok(out)
    }

    fn request(&self) -> Result<Request, Failure> {
        let usage = |why: &str| (Exit::Usage, why.to_owned());
        let own = || self.key.ok_or_else(|| usage("--key is missing"));
        let kind = self.kind;
        if !is_type(kind) {
            return Err(usage("valid reservation types are 1, 3, 5, 6, 7 and 8"));
        }
        Ok(match self.what.as_str() {
            "keys" => PrCommand::ReadKeys.into(),
            "initiators" => PrCommand::ReadFullStatus.into(),
            "reservation" => PrCommand::ReadReservation.into(),
            "capabilities" => PrCommand::ReportCapabilities.into(),
            "register" => PrCommand::Register { key: own()?, aptpl: self.aptpl }.into(),
            "unregister" => Request::Register { existing: own()?, new: PrKey(0), aptpl: false },
            "reserve" => Request::Reserve { key: own()?, kind },
            "release" => Request::Release { key: own()?, kind },
            "clear" => Request::Clear { key: own()? },
            "preempt" => {
                let victim = self.victim.ok_or_else(|| usage("--victim is missing: the key to preempt"))?;
                Request::Preempt { own: own()?, victim, kind, abort: self.abort }
            }
            _ => return Err(usage(&format!("it is not one of {}", WORDS.join(", ")))),
        })
    }

    /// Refuses a disk that a cluster uses.
    fn look_around(&self, path: &Path, disk: &Disk) -> Result<(), Failure> {
        let agents: Vec<String> = match &self.socket {
            Some(name) => vec![name.clone()],
            None => socket::names(),
        };
        for agent in agents {
            match owned(&agent, path) {
                Ok(false) => {}
                Ok(true) if self.force => {
                    // This is only for the agent's log, so errors are ignored.
                    let _ = socket::fetch(Some(&agent), SocketQuery::Forced(&format!("{} {}", self.what, self.device)));
                }
                Ok(true) => {
                    let why = "the local agent owns this disk, and this change would reset this machine or others; \
                               --force does it anyway";
                    return Err((Exit::No, why.into()));
                }
                Err(_) if self.force => {}
                // The agent has since exited.
                Err((Exit::NoAgent, _)) if self.socket.is_none() => {}
                Err((exit, why)) => {
                    return Err((exit, format!("{why}; it may own this disk. --force skips this check")));
                }
            }
        }
        if self.force {
            return Ok(());
        }
        let reserved = match disk.ask(PrCommand::ReadReservation.into()) {
            Ok(PrReply::Reservation { held: Some(Held { kind: TYPE_WERO, .. }), .. }) => true,
            Ok(_) => false,
            // Some kernels cannot read reservations.
            Err(error) => {
                return Err((Exit::Device, format!("cannot read the reservation ({error}); --force skips this check")));
            }
        };
        match disk.ask(PrCommand::ReadKeys.into()) {
            Ok(PrReply::Keys { keys, .. }) => match keys.iter().find_map(|key| Owner::of(*key)) {
                Some(owner) if reserved => Err((
                    Exit::No,
                    format!(
                        "{owner} and others may be running and rely on the reservation of this disk; stop them, or use \
                         --force"
                    ),
                )),
                _ => Ok(()),
            },
            Ok(_) => Ok(()),
            Err(error) => Err((Exit::Device, format!("cannot read the keys ({error}); --force skips this check"))),
        }
    }
}

/// `Ok` if the disk says that it has no registrations, `No` if it has some, and `Device` if it does not say.
pub(super) fn has_no_keys(path: &Path) -> Exit {
    judge_keys(
        Disk::open(path, None, None).map_err(Refused::from).and_then(|disk| disk.ask(PrCommand::ReadKeys.into())),
    )
}

fn judge_keys(answer: Result<PrReply, Refused>) -> Exit {
    match answer {
        Ok(PrReply::Keys { keys, .. }) if keys.is_empty() => Exit::Ok,
        Ok(PrReply::Keys { .. }) => Exit::No,
        // INVALID COMMAND OPERATION CODE and INVALID FIELD IN CDB: the disk knows no reservations.
        Err(Refused::Disk(PrError::IllegalRequest { asc: 0x20 | 0x24, .. })) => Exit::Ok,
        Ok(_) | Err(_) => Exit::Device,
    }
}

fn failure(refused: Refused) -> Failure {
    let exit = match &refused {
        Refused::Disk(PrError::ReservationConflict) => Exit::No,
        Refused::Permission => Exit::Permission,
        _ => Exit::Device,
    };
    (exit, refused.to_string())
}

/// Whether the agent uses this disk, under any name.
pub(super) fn owned(agent: &str, path: &Path) -> Result<bool, Failure> {
    let (exit, text) = socket::fetch(Some(agent), SocketQuery::DataDisks)?;
    match exit {
        Exit::Ok => Ok(text
            .lines()
            .filter_map(|name| resolve_device(name).ok().flatten())
            .any(|other: PathBuf| scan::same_unit(&other, path))),
        exit => Err((exit, text.trim_end().into())),
    }
}

/// The owner encoded in a key: cluster and node in the low half, like the keys of fence_scsi, and the incarnation in the high half.
struct Owner {
    cluster: u16,
    node: u16,
    incarnation: u32,
}

impl Owner {
    fn of(PrKey(key): PrKey) -> Option<Owner> {
        let owner = Owner { cluster: (key >> 16) as u16, node: key as u16, incarnation: (key >> 32) as u32 };
        (owner.cluster != 0 && (1..=64).contains(&owner.node)).then_some(owner)
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} of cluster {}", self.node, self.cluster)?;
        // Keys of fence_scsi have no incarnation.
        if self.incarnation > 0 { write!(f, " (incarnation {})", self.incarnation) } else { Ok(()) }
    }
}

/// Writes each key with the initiator that registered it.
fn initiators(disk: &SgDisk, out: &mut String) -> Result<(), PrError> {
    let mut room = Box::new([0; ANSWER_BYTES_MAX]);
    let mut outcome = disk.full_status(&mut room, TIMEOUT_MS);
    for _ in 0..ATTENTIONS_MAX {
        if matches!(outcome, Err(PrError::UnitAttention { .. })) {
            outcome = disk.full_status(&mut room, TIMEOUT_MS);
        }
    }
    outcome?;
    each_registrant(&room[..], |key, initiator| {
        // Writing to a String cannot fail.
        let _ = match Owner::of(key) {
            Some(owner) => writeln!(out, "    {key}   {initiator}   {owner}"),
            None => writeln!(out, "    {key}   {initiator}"),
        };
        Ok(())
    })
}

/// Writes a reply like sg_persist, with the owners beside the keys.
pub fn read(reply: &PrReply, out: &mut dyn fmt::Write) -> fmt::Result {
    let with_owner = |out: &mut dyn fmt::Write, start: &str, key: PrKey| match Owner::of(key) {
        Some(owner) => writeln!(out, "{start}{key}   {owner}"),
        None => writeln!(out, "{start}{key}"),
    };
    match reply {
        PrReply::Good | PrReply::Identity { .. } => Ok(()),
        PrReply::Keys { generation, keys } => {
            write!(out, "  PR generation={generation:#x}, ")?;
            match keys.len() {
                0 => writeln!(out, "there are NO registered reservation keys")?,
                1 => writeln!(out, "1 registered reservation key follows:")?,
                count => writeln!(out, "{count} registered reservation keys follow:")?,
            }
            keys.iter().try_for_each(|key| with_owner(out, "    ", *key))
        }
        PrReply::Registrants(all) => all.iter().try_for_each(|Registrant { key, port }| match Owner::of(*key) {
            Some(owner) => writeln!(out, "    {key}   {:016x}   {owner}", port.0),
            None => writeln!(out, "    {key}   {:016x}", port.0),
        }),
        PrReply::Reservation { generation, held: None } => {
            writeln!(out, "  PR generation={generation:#x}, there is NO reservation held")
        }
        PrReply::Reservation { generation, held: Some(Held { key, kind }) } => {
            writeln!(out, "  PR generation={generation:#x}, Reservation follows:")?;
            with_owner(out, "    Key=", *key)?;
            writeln!(out, "    scope: LU_SCOPE,  type: {}", reservation_type(*kind))
        }
        PrReply::Capabilities(capabilities) => {
            writeln!(out, "Report capabilities response:")?;
            for (name, yes) in [
                ("Persist Through Power Loss Capable(PTPL_C)", capabilities.ptpl_capable),
                ("Persist Through Power Loss Activated(PTPL_A)", capabilities.ptpl_active),
                ("Write Exclusive, registrants only(WR_EX_RO)", capabilities.write_exclusive_registrants_only),
            ] {
                writeln!(out, "  {name}: {}", u8::from(yes))?;
            }
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_of_the_disk_shows_that_it_has_no_keys() {
        let keys = |keys: &[PrKey]| Ok(PrReply::Keys { generation: 0, keys: keys.try_into().unwrap() });
        assert_eq!([keys(&[]), keys(&[PrKey(1)])].map(judge_keys), [Exit::Ok, Exit::No]);
        let illegal = |asc| PrError::IllegalRequest { asc, ascq: 0 };
        assert_eq!(judge_keys(Err(Refused::Disk(illegal(0x20)))), Exit::Ok);
        for error in [illegal(0), PrError::Transport, PrError::Overflow, PrError::ReservationConflict] {
            assert_eq!(judge_keys(Err(Refused::Disk(error))), Exit::Device, "{error}");
        }
        assert_eq!(judge_keys(Err(Refused::Unsupported)), Exit::Device);
    }
}

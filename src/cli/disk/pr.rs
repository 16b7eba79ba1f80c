//! `quorate pr`: reads and changes persistent reservations, like sg_persist. It works without an agent, and does not
//! change a disk that an agent uses.
//!
//! Exit codes: 1 a reservation conflict, or a cluster uses the disk; 2 bad options; 4 not root; 6 device error or bad
//! reply; 7 an agent that may own the device does not answer.

use std::fmt::{self, Write as _};
use std::fs;
use std::io;
use std::path::Path;

use argh::{ArgsInfo, FromArgs};

use crate::api::{Client, Exit, Failure, socket};
use crate::base::{ClusterId, PrKey};
use crate::cli::term::print_error;
use crate::drv::disk::emu::EmuDisk;
use crate::drv::disk::ioc_pr::{PrDevice, Refused};
use crate::drv::disk::nvme::NvmeDisk;
use crate::drv::disk::scan;
use crate::drv::disk::sg::SgDisk;
use crate::drv::os::boot::{DeviceName, resolve_device};
use crate::scsi::cdb::ANSWER_BYTES_MAX;
use crate::scsi::reply::{Registration, each_registrant};
use crate::scsi::target::Request;
use crate::scsi::{Held, PrCommand, PrError, PrReply, Registrant, TYPE_WERO, is_type};
use crate::ui::input::query::SocketQuery;
use crate::ui::render::reservation_type;

/// Timeout of a command in the kernel's driver.
const TIMEOUT_MS: u32 = 10_000;
/// Maximum retries of a command that is answered with a unit attention.
const ATTENTIONS_MAX: usize = 4;
/// The I_T nexus of this command on an emulated disk.
const NEXUS: u32 = 0xff_ffff;

/// Show and change the persistent reservations of a disk. Changes are refused for a disk that an agent on this machine
/// owns, or that a cluster has reserved.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "pr",
    example = "quorate pr keys lun:0\nquorate pr register /dev/sdb --key 0x1\nquorate pr preempt /dev/sdb --key 0x1 \
        --victim 0x2 --abort",
    error_code(1, "a reservation conflict, or a cluster uses the disk"),
    error_code(6, "the disk is missing, or refused the command"),
    error_code(7, "an agent that may own the disk does not answer")
)]
pub struct PrCommandLine {
    #[argh(subcommand)]
    action: Subcommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
enum Subcommand {
    Keys(Keys),
    Initiators(Initiators),
    Reservation(Reservation),
    Capabilities(Capabilities),
    Register(Register),
    Unregister(Unregister),
    Reserve(Reserve),
    Release(Release),
    Preempt(Preempt),
    Clear(Clear),
}

/// One command to one disk.
struct Job {
    word: &'static str,
    request: Request,
    device: String,
    backend: Option<Backend>,
    /// The options of a command that changes the disk.
    change: Option<Change>,
}

struct Change {
    key: PrKey,
    socket: Option<String>,
    force: bool,
}

/// Defines a subcommand: one that `reads`, or one that `changes` and has a `key` among its fields.
macro_rules! subcommand {
    (reads $command:ident, $name:tt, $help:tt, $request:expr) => {
        subcommand!($command, $name, $help, {}, |_it| $request.into(), None);
    };
    (changes $command:ident, $name:tt, $help:tt, { $($field:tt)* }, |$it:ident| $request:expr) => {
        subcommand!($command, $name, $help, {
            $($field)*
            /// the only agent to ask whether it owns the disk (default: all that run here)
            #[argh(option)]
            socket: Option<String>,
            /// change the disk even if an agent owns it or a cluster has reserved it
            #[argh(switch)]
            force: bool,
        }, |$it| $request, Some(Change { key: $it.key, socket: $it.socket, force: $it.force }));
    };
    ($command:ident, $name:tt, $help:tt, { $($field:tt)* }, |$it:ident| $request:expr, $change:expr) => {
        #[doc = $help]
        #[derive(FromArgs, ArgsInfo, Debug)]
        #[argh(subcommand, name = $name)]
        struct $command {
            /// the disk, by path, wwid:ID or lun:N; or a file used by `agent --emulate`
            #[argh(positional)]
            device: String,
            $($field)*
            /// sg (SCSI commands) or ioctl (linux/pr.h); default: SCSI or NVMe commands, or ioctl for dm-multipath
            #[argh(option, from_str_fn(parse_backend))]
            backend: Option<Backend>,
        }

        impl From<$command> for Job {
            fn from($it: $command) -> Job {
                Job { word: $name, request: $request, device: $it.device, backend: $it.backend, change: $change }
            }
        }
    };
}

subcommand!(reads Keys, "keys", "Show the registered reservation keys.", PrCommand::ReadKeys);
subcommand!(reads Initiators, "initiators", "Show who registered each reservation key.", PrCommand::ReadFullStatus);
subcommand!(reads Reservation, "reservation", "Show the reservation.", PrCommand::ReadReservation);
subcommand!(reads Capabilities, "capabilities", "Show what the disk supports.", PrCommand::ReportCapabilities);

subcommand!(changes Register, "register", "Register a reservation key for this machine.", {
    /// the new reservation key, decimal or 0x...
    #[argh(option, from_str_fn(parse_key))]
    key: PrKey,
    /// persist through power loss
    #[argh(switch)]
    aptpl: bool,
}, |it| PrCommand::Register { key: it.key, aptpl: it.aptpl }.into());

subcommand!(changes Unregister, "unregister", "Remove this machine's reservation key.", {
    /// this machine's reservation key, decimal or 0x...
    #[argh(option, from_str_fn(parse_key))]
    key: PrKey,
}, |it| Request::Register { existing: it.key, new: PrKey(0), aptpl: false });

subcommand!(changes Reserve, "reserve", "Create the reservation.", {
    /// this machine's reservation key, decimal or 0x...
    #[argh(option, from_str_fn(parse_key))]
    key: PrKey,
    /// type of the reservation, as in SPC-4 (default 5: write exclusive, registrants only)
    #[argh(option, long = "type", default = "TYPE_WERO", from_str_fn(parse_type))]
    kind: u8,
}, |it| Request::Reserve { key: it.key, kind: it.kind });

subcommand!(changes Release, "release", "Release the reservation.", {
    /// this machine's reservation key, decimal or 0x...
    #[argh(option, from_str_fn(parse_key))]
    key: PrKey,
    /// type of the reservation, as in SPC-4 (default 5: write exclusive, registrants only)
    #[argh(option, long = "type", default = "TYPE_WERO", from_str_fn(parse_type))]
    kind: u8,
}, |it| Request::Release { key: it.key, kind: it.kind });

subcommand!(changes Preempt, "preempt", "Remove another machine's reservation key.", {
    /// this machine's reservation key, decimal or 0x...
    #[argh(option, from_str_fn(parse_key))]
    key: PrKey,
    /// the reservation key whose registrations are removed
    #[argh(option, from_str_fn(parse_key))]
    victim: PrKey,
    /// type of the reservation, as in SPC-4 (default 5: write exclusive, registrants only)
    #[argh(option, long = "type", default = "TYPE_WERO", from_str_fn(parse_type))]
    kind: u8,
    /// abort the victim's commands as well
    #[argh(switch)]
    abort: bool,
}, |it| Request::Preempt { own: it.key, victim: it.victim, kind: it.kind, abort: it.abort });

subcommand!(changes Clear, "clear", "Remove all reservation keys and the reservation.", {
    /// this machine's reservation key, decimal or 0x...
    #[argh(option, from_str_fn(parse_key))]
    key: PrKey,
}, |it| Request::Clear { key: it.key });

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

fn parse_type(text: &str) -> Result<u8, String> {
    text.parse().ok().filter(|kind| is_type(*kind)).ok_or("valid reservation types are 1, 3, 5, 6, 7 and 8".into())
}

fn parse_key(text: &str) -> Result<PrKey, String> {
    let number = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    let number = number.ok().filter(|&number| number != 0);
    number
        .map(PrKey)
        .ok_or_else(|| format!("`{text}` is not a reservation key: a nonzero 64-bit number, e.g. 0x63d20001"))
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
        let job: Job = match self.action {
            Subcommand::Keys(command) => command.into(),
            Subcommand::Initiators(command) => command.into(),
            Subcommand::Reservation(command) => command.into(),
            Subcommand::Capabilities(command) => command.into(),
            Subcommand::Register(command) => command.into(),
            Subcommand::Unregister(command) => command.into(),
            Subcommand::Reserve(command) => command.into(),
            Subcommand::Release(command) => command.into(),
            Subcommand::Preempt(command) => command.into(),
            Subcommand::Clear(command) => command.into(),
        };
        match job.run() {
            Ok(text) => {
                print!("{text}");
                Exit::Ok
            }
            Err((exit, why)) => {
                print_error(format_args!("quorate pr {}: {}: {why}", job.word, job.device));
                exit
            }
        }
    }
}

impl Job {
    fn run(&self) -> Result<String, Failure> {
        let (request, key) = (self.request, self.change.as_ref().map(|change| change.key));
        let path = match resolve_device(&self.device) {
            Ok(Some(path)) => path,
            Ok(None) => return Err((Exit::Device, DeviceName::of(&self.device).missing().into())),
            Err(error) => return Err((Exit::Device, error.to_string())),
        };
        if path.is_file() && !path.with_added_extension("pr").is_file() {
            return Err((
                Exit::Device,
                "this is a file, and not a disk of `agent --emulate`; name a block device".into(),
            ));
        }
        let disk = Disk::open(&path, self.backend, key).map_err(|error| failure(error.into()))?;
        if let Some(change) = &self.change {
            self.refuse_if_in_use(change, &path, &disk)?;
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
            PrReply::Good => writeln!(out, "{}: {} done", self.device, self.word),
            reply => read(&reply, &mut out),
        };
        Ok(out)
    }

    /// Refuses a disk that a cluster uses.
    fn refuse_if_in_use(&self, change: &Change, path: &Path, disk: &Disk) -> Result<(), Failure> {
        let agents: Vec<String> = match &change.socket {
            Some(name) => vec![name.clone()],
            None => socket::names(),
        };
        for agent in agents {
            match owned(&agent, path) {
                Ok(false) => {}
                Ok(true) if change.force => {
                    // This is only for the agent's log, so errors are ignored.
                    let _ = Client::new(Some(&agent))
                        .command(SocketQuery::Forced(&format!("{} {}", self.word, self.device)));
                }
                Ok(true) => {
                    let why = "the local agent owns this disk, and this change would reset this machine or others; \
                               --force does it anyway";
                    return Err((Exit::No, why.into()));
                }
                Err(_) if change.force => {}
                // The agent has since exited.
                Err((Exit::NoAgent, _)) if change.socket.is_none() => {}
                Err((exit, why)) => {
                    return Err((exit, format!("{why}; it may own this disk. --force skips this check")));
                }
            }
        }
        if change.force {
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
            Err(error) => {
                Err((Exit::Device, format!("cannot read the reservation keys ({error}); --force skips this check")))
            }
        }
    }
}

/// `Ok` if the disk says that it has no registrations, `No` if it has some, and `Device` if it does not say.
pub(in crate::cli) fn has_no_keys(path: &Path) -> Exit {
    judge_keys(
        Disk::open(path, None, None).map_err(Refused::from).and_then(|disk| disk.ask(PrCommand::ReadKeys.into())),
    )
}

/// The registered keys, if the disk answers.
pub(in crate::cli) fn keys_of(path: &Path) -> Option<Vec<PrKey>> {
    match Disk::open(path, None, None).ok()?.ask(PrCommand::ReadKeys.into()).ok()? {
        PrReply::Keys { keys, .. } => Some(keys.to_vec()),
        _ => None,
    }
}

/// Fails unless all keys of a disk are those of this cluster. With `clears` it then removes them and the reservation,
/// which the caller may only ask for when no node can run.
pub(in crate::cli) fn own_keys(path: &Path, cluster: ClusterId, clears: bool) -> Result<Exit, Failure> {
    let disk = Disk::open(path, None, None).map_err(|error| failure(error.into()))?;
    let PrReply::Keys { keys, .. } = disk.ask(PrCommand::ReadKeys.into()).map_err(failure)? else {
        return Err((Exit::Device, format!("{} does not list its reservation keys", path.display())));
    };
    if let Some(key) = keys.iter().find(|key| key.owner(cluster).is_none()) {
        return Err((Exit::No, format!("{} has the reservation key {key} of another cluster", path.display())));
    }
    // An existing key leaves no foreign one behind if the command is interrupted.
    if let (Some(key), true) = (keys.first().copied(), clears) {
        disk.ask(PrCommand::Register { key, aptpl: false }.into()).map_err(failure)?;
        disk.ask(Request::Clear { key }).map_err(failure)?;
    }
    Ok(Exit::Ok)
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
pub(in crate::cli) fn owned(agent: &str, path: &Path) -> Result<bool, Failure> {
    let names: Vec<String> = Client::new(Some(agent)).query(SocketQuery::DataDisks)?.into_value()?;
    Ok(names.iter().filter_map(|name| resolve_device(name).ok().flatten()).any(|other| scan::same_unit(&other, path)))
}

/// The owner encoded in a key: cluster and node in the low half, like the keys of fence_scsi, and the incarnation in
/// the high half.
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
    each_registrant(&room[..], |Registration { key, initiator, .. }| {
        // Writing to a String cannot fail.
        let _ = match Owner::of(key) {
            Some(owner) => writeln!(out, "    {key}   {initiator}   {owner}"),
            None => writeln!(out, "    {key}   {initiator}"),
        };
        Ok(())
    })
    .map(drop)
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

//! `quorate mount`, which waits for the gate, and `quorate umount`.
//!
//! Exit codes (`api::Exit`): 1 not done; 2 bad options; 3 no agent; 4 not root; 6 bad device or contents; 7 the gate,
//! the device or the kernel took longer than `--timeout`.

use std::time::{Duration, Instant};

use argh::{ArgsInfo, FromArgs};

use super::term::{finish, print_error};
use crate::api::{Client, Exit, Failure, Reply, State, reply};
use crate::config::defaults;
use crate::config::mount::{is_for_one_node, uses_dlm};
use crate::drv::mount::helper::{Helper, Received, Task};
use crate::drv::mount::{self, Fault, Report, Wanted};
use crate::ui::input::query::SocketQuery;
use crate::ui::messages::Age;
use crate::ui::messages::mounts::Trouble;

/// Interval between polls of the gate.
const GATE_POLL: Duration = Duration::from_millis(500);
/// Interval between progress lines.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);
/// Maximum number of users listed for a busy file system.
const USERS_MAX: usize = 8;
/// Placeholder for the cluster's name in hints, since this command does not know it.
const CLUSTER: &str = "CLUSTER";

/// Mount a file system as soon as shared storage is available. Waits for the cluster to admit this node, and for the
/// device.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "mount")]
pub struct MountCommand {
    /// DEVICE:DIRECTORY or DEVICE:DIRECTORY:OPTIONS (the device by its path, wwid:ID or lun:N), or the directory of a
    /// [[mount]] of the configuration
    #[argh(positional)]
    pub what: String,
    /// type of the file system (default gfs2, or what the configuration says)
    #[argh(option, long = "type")]
    pub kind: Option<String>,
    /// confirm that no other node has it mounted: for file systems that only one node may mount at a time, such as ext4
    #[argh(switch)]
    pub alone: bool,
    /// timeout in seconds (default: none)
    #[argh(option)]
    pub timeout: Option<u32>,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    pub socket: Option<String>,
}

/// Unmount a file system. Waits as long as the cluster takes to allow it, and lists the processes that use it.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "umount")]
pub struct UmountCommand {
    /// the mount point
    #[argh(positional)]
    pub directory: String,
    /// timeout in seconds (default: none)
    #[argh(option)]
    pub timeout: Option<u32>,
}

/// A file system to mount.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Spec {
    device: String,
    directory: String,
    kind: Option<String>,
    options: String,
}

impl MountCommand {
    /// Waits, and mounts.
    pub fn run(&self) -> Exit {
        finish("quorate mount", self.mount().map(|()| Exit::Ok))
    }

    fn mount(&self) -> Result<(), Failure> {
        let until = deadline(self.timeout);
        let spec = self.spec()?;
        let kind = self.kind.as_deref().or(spec.kind.as_deref()).unwrap_or(defaults::FILE_SYSTEM);
        let Spec { device, directory, options, .. } = &spec;
        if !self.alone && is_for_one_node(kind, options) {
            let without = if uses_dlm(kind) { " without the DLM" } else { "" };
            return Err((
                Exit::Usage,
                format!(
                    "{kind}{without} cannot be shared: a second node that mounts it destroys it. Make sure that no \
                     other node has {device} mounted, and use --alone"
                ),
            ));
        }
        self.wait_for_gate(until)?;
        if mount::mounted(directory).is_ok_and(|there| there.as_deref() == Some(kind)) {
            println!("{directory} is already mounted");
            return Ok(());
        }
        let device_wait = format!("waiting for the device {device}");
        let kernel_wait = format!("waiting for the kernel to mount {directory}; for gfs2 see `quorate fs lockspaces`");
        let took_ms = match follow(
            "mount",
            Task::Mount(Wanted { device, directory, kind, options }),
            until,
            [&device_wait, &kernel_wait],
        )? {
            Ok(took_ms) => took_ms,
            Err(fault) => {
                let trouble = Trouble { fault, kind, cluster: CLUSTER };
                return Err((exit_of(fault), format!("{device} on {directory}: {trouble}")));
            }
        };
        println!("{directory} is mounted; the kernel took {}", Age(took_ms.into()));
        Ok(())
    }

    /// The file system from the command line, or from the agent's configuration.
    fn spec(&self) -> Result<Spec, Failure> {
        if let Some(spec) = parse(&self.what) {
            return Ok(spec);
        }
        let directory = match directory(&self.what) {
            Some(directory) => directory,
            None => return Err((Exit::Usage, format!("`{}` is neither DEVICE:DIRECTORY nor a directory", self.what))),
        };
        let reply::Mount { device, kind, options } =
            Client::new(self.socket.as_deref()).query(SocketQuery::Mount(directory))?.into_value()?;
        Ok(Spec { device, directory: directory.to_owned(), kind: Some(kind), options })
    }

    /// Waits until the gate is open and the view active, and reports what the agent is waiting for.
    fn wait_for_gate(&self, until: Option<Instant>) -> Result<(), Failure> {
        let mut reported: Option<(String, Instant)> = None;
        loop {
            let Reply { state, text, .. }: Reply = Client::new(self.socket.as_deref()).poll(SocketQuery::MayMount)?;
            match state {
                State::Done => return Ok(()),
                State::Waiting => {}
                State::Failed => return Err((Exit::No, text)),
            }
            let now = Instant::now();
            if until.is_some_and(|until| now >= until) {
                return Err((Exit::Timeout, format!("gave up. {}", text.trim_end())));
            }
            if reported.as_ref().is_none_or(|(before, at)| *before != text || now >= *at + PROGRESS_EVERY) {
                print_error(format_args!("quorate mount: {text}"));
                reported = Some((text, now));
            }
            std::thread::sleep(GATE_POLL);
        }
    }
}

impl UmountCommand {
    /// Unmounts.
    pub fn run(&self) -> Exit {
        finish("quorate umount", self.unmount().map(|()| Exit::Ok))
    }

    fn unmount(&self) -> Result<(), Failure> {
        let Some(directory) = directory(&self.directory) else {
            return Err((Exit::Usage, format!("`{}` is not the absolute path of a directory", self.directory)));
        };
        let until = deadline(self.timeout);
        let nothing = || (Exit::No, format!("nothing is mounted on {directory}"));
        match mount::mounted(directory) {
            Ok(Some(_)) => {}
            Ok(None) => return Err(nothing()),
            Err(error) => return Err((Exit::No, format!("cannot read the list of mounts: {error}"))),
        }
        let asks = format!("waiting for the kernel to unmount {directory}; gfs2 has to leave the cluster's lockspace");
        let took_ms = match follow("umount", Task::Unmount(directory), until, [&asks, &asks])? {
            Ok(took_ms) => took_ms,
            Err(Fault::Kernel(libc::EBUSY)) => return Err((Exit::No, busy(directory))),
            Err(Fault::Kernel(libc::EINVAL)) => return Err(nothing()),
            Err(fault) => {
                let (exit, why) = refused(fault, "", format_args!("{directory}"));
                return Err((if exit == Exit::Permission { exit } else { Exit::No }, why));
            }
        };
        println!("{directory} is unmounted; the kernel took {}", Age(took_ms.into()));
        Ok(())
    }
}

/// The message for a busy file system.
fn busy(directory: &str) -> String {
    let users = mount::users(directory, USERS_MAX);
    if users.is_empty() {
        return format!(
            "{directory} is in use, but not by a process: look for a loop device, swap, an NFS export, or another \
             mount namespace"
        );
    }
    let more = if users.len() == USERS_MAX { ", and possibly others" } else { "" };
    format!("{directory} is in use by {}{more}", users.join(", "))
}

/// Parses `DEVICE:DIRECTORY[:OPTIONS]`. Splits at the directory's leading slash, because a LUN name contains a colon
/// too.
fn parse(what: &str) -> Option<Spec> {
    let (device, rest) = what.split_once(":/").filter(|(device, _)| !device.is_empty())?;
    let (name, options) = rest.split_once(':').unwrap_or((rest, ""));
    let whole = format!("/{name}");
    let directory = directory(&whole)?.to_owned();
    Some(Spec { device: device.to_owned(), directory, kind: None, options: options.to_owned() })
}

/// Strips trailing slashes. `None` for a relative path, and for `/`, which these commands never mount or unmount.
fn directory(text: &str) -> Option<&str> {
    let text = text.trim_end_matches('/');
    text.starts_with('/').then_some(text)
}

fn deadline(timeout: Option<u32>) -> Option<Instant> {
    timeout.map(|seconds| Instant::now() + Duration::from_secs(seconds.into()))
}

/// Runs a helper to completion and reports every few seconds what it waits for: `waits[0]` before the kernel was
/// called, `waits[1]` after. Returns the milliseconds that the kernel took, or the fault.
fn follow(
    command: &str,
    task: Task<'_>,
    until: Option<Instant>,
    waits: [&str; 2],
) -> Result<Result<u32, Fault>, Failure> {
    let mut helper = match Helper::start(task, None) {
        Ok(helper) => helper,
        Err(fault) => return Ok(Err(fault)),
    };
    let (mut asked, mut progress_at) = (false, Instant::now() + PROGRESS_EVERY);
    loop {
        let wake = until.map_or(progress_at, |until| until.min(progress_at));
        match helper.wait(wake.saturating_duration_since(Instant::now())) {
            Received::Report(Report::WaitingForDevice) | Received::Nothing => {}
            Received::Report(Report::WaitingForKernel) => asked = true,
            Received::Report(Report::Done { took_ms, .. }) => return Ok(Ok(took_ms)),
            Received::Report(Report::Failed(fault)) => return Ok(Err(fault)),
            Received::End => return Ok(Err(Fault::Lost)),
        }
        let now = Instant::now();
        let what = waits[usize::from(asked)];
        if until.is_some_and(|until| now >= until) {
            // A helper that is still looking for the device must not mount it later.
            helper.end();
            let more = if asked { ". The kernel may still finish it" } else { "" };
            return Err((Exit::Timeout, format!("gave up {what}{more}")));
        }
        if now >= progress_at {
            progress_at = now + PROGRESS_EVERY;
            print_error(format_args!("quorate {command}: {what}"));
        }
    }
}

/// The exit code and the message for a fault.
fn refused(fault: Fault, kind: &str, what: std::fmt::Arguments<'_>) -> Failure {
    match exit_of(fault) {
        Exit::Permission => (Exit::Permission, format!("{what}: not allowed; this needs root and CAP_SYS_ADMIN")),
        exit => (exit, format!("{what}: {}", Trouble { fault, kind, cluster: CLUSTER })),
    }
}

/// The exit code for a fault.
fn exit_of(fault: Fault) -> Exit {
    match fault {
        Fault::Kernel(libc::EPERM | libc::EACCES) | Fault::Directory(libc::EPERM | libc::EACCES) => Exit::Permission,
        Fault::Kernel(libc::ENODEV | libc::EBUSY | libc::EUNATCH | libc::ENOMEM) => Exit::No,
        Fault::Kernel(_) | Fault::Ambiguous | Fault::Local => Exit::Device,
        Fault::LocalFlocks => Exit::Usage,
        Fault::Directory(_) | Fault::Occupied | Fault::Start(_) | Fault::Lost => Exit::No,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_is_parsed_at_the_directory() {
        let spec = |device: &str, directory: &str, options: &str| {
            let (device, directory, options) = (device.into(), directory.into(), options.into());
            Some(Spec { device, directory, kind: None, options })
        };
        assert_eq!(parse("/dev/sda:/storage"), spec("/dev/sda", "/storage", ""));
        assert_eq!(parse("lun:0:/storage/:noatime,x=a:b"), spec("lun:0", "/storage", "noatime,x=a:b"));
        assert_eq!(parse("lun:0-part2:/a/b"), spec("lun:0-part2", "/a/b", ""));
        for none in ["/storage", "storage", ":/storage", "lun:0", "", "lun:0:/"] {
            assert_eq!(parse(none), None, "{none}");
        }
        assert_eq!((directory("/storage//"), directory("/"), directory("a")), (Some("/storage"), None, None));
    }
}

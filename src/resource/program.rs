//! A program with the actions and exit codes of an init script (LSB Core 5.0, 22.2).

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::context::Context;
use super::script::{Script, Status};
use crate::base::service::Fault;

/// The system's own directories of programs. No service mounts anything there.
const OWN_DIRECTORIES: [&str; 6] =
    ["/etc/init.d", "/etc/rc.d/init.d", "/usr/bin", "/usr/sbin", "/usr/local/bin", "/usr/local/sbin"];

/// Path and arguments, separated by NULs.
pub struct Program<'a>(pub &'a str);

impl Script for Program<'_> {
    fn act(&self, action: &str, cx: &Context<'_>) -> Result<(), Fault> {
        let argv: Vec<&str> = self.0.split('\0').chain([action]).collect();
        match cx.run(cx.command(argv[0], &argv[1..])) {
            // 127 is the shell's code for a command that does not exist.
            Err(Fault::Exit(5 | 127)) => Err(Fault::NotInstalled),
            Err(Fault::Exit(6)) => Err(Fault::Misconfigured),
            result => result.map(drop),
        }
    }

    fn status(&self, cx: &Context<'_>) -> Status {
        match self.act("status", cx) {
            Ok(()) => Status::Running,
            // The daemon is dead, and has left a pid file or a lock file.
            Err(fault @ Fault::Exit(1 | 2)) => Status::Dead(fault),
            Err(Fault::Exit(3)) => Status::Stopped,
            Err(fault) => Status::Unknown(fault),
        }
    }

    fn is_missing(&self) -> bool {
        is_missing(self.0.split('\0').next().unwrap_or_default(), true)
    }
}

/// True if this program does not exist, and no earlier resource will provide it. See `Task::dependent`.
pub fn is_missing(path: &str, dependent: bool) -> bool {
    let path = Path::new(path);
    // A link has all permissions, and may lead to a file system that only the owner has mounted.
    let may_run = path.symlink_metadata().is_ok_and(|file| file.permissions().mode() & 0o111 != 0);
    let is_own = OWN_DIRECTORIES.iter().any(|own| path.parent() == Some(Path::new(own)));
    !may_run && (is_own || !dependent)
}

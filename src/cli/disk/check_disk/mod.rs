//! `quorate disk test`, and the process that works on the disk for it.

mod device;
mod evidence;
pub(crate) mod initiator;

use argh::{ArgsInfo, FromArgs};

use crate::admin::machines::remote::Machine;
use crate::admin::run::disk_test::check::{check, common_name};
use crate::api::Exit;
use crate::cli::term::print_error;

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

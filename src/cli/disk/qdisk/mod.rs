//! `quorate qdisk format`, `list` and `show`, which need no agent.
//!
//! Exit codes: 1 the operator declined, or there is no quorum disk to show; 2 bad options; 5 bad configuration; 6 the
//! disk cannot be read or written, is too small or not empty, or two disks have the name; 7 the disk does not answer.

mod area;
mod find;
mod format;
mod list;
mod options;
mod reader;
mod show;
pub(in crate::cli) mod signed;
mod survey;

use std::fmt::Display;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use argh::{ArgsInfo, FromArgs};
use rustix::fs::{FileType, stat};

use self::options::read_timeout;
use crate::api::{Exit, Failure};
use crate::cli::control::show::QdiskStatusCommand;
use crate::cli::term::{self, print_error, print_text};
use crate::drv::disk::scan;

pub use area::Area;
pub use find::{FindError, expand, find, parse_uuid};
pub use format::{FormatError, Formatted, Wanted, format, refuse_taken_label};
pub use list::{Found, Listing, list, render, render_json, same_label};
pub use options::{FormatCommand, ListCommand, ReadAreaCommand, ShowCommand};
pub use reader::{Extent, ReadError, read_here, read_one, read_within};
pub use show::{Shown, SlotAge, Watch, render_shown, render_shown_json, show};
pub use survey::{Kind, utc};

/// Message prefixes of the commands, unless invoked as `mkqdisk`.
const FORMAT: &str = "quorate qdisk format";
const LIST: &str = "quorate qdisk list";
const SHOW: &str = "quorate qdisk show";

/// Create and show quorum disks.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "qdisk")]
pub struct QdiskCommand {
    #[argh(subcommand)]
    what: What,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
enum What {
    Format(FormatCommand),
    List(ListCommand),
    Show(ShowCommand),
    ReadArea(ReadAreaCommand),
    Status(QdiskStatusCommand),
}

impl QdiskCommand {
    /// Runs the command on the standard streams.
    pub fn run(self) -> Exit {
        match self.what {
            What::Format(command) => command.run_as(FORMAT, term::confirm),
            What::List(command) => command.run(),
            What::Show(command) => command.run_as(SHOW),
            What::ReadArea(command) => command.run(),
            What::Status(command) => command.run(),
        }
    }
}

impl FormatCommand {
    /// Checks that the disk answers, and that no other disk has the label. Files are not checked, since no node looks
    /// for a label there.
    fn check_other_disks(&self, wanted: &Wanted, tool: &str) -> Result<(), FormatError> {
        if let Err(error @ ReadError::Timeout(_)) = read_one(&wanted.device, Extent::Head, self.timeout()) {
            return Err(FormatError::Silent(wanted.device.clone(), error));
        }
        let device = stat(&wanted.device).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode).is_block_device());
        if !device {
            return Ok(());
        }
        let disks = scan::disks();
        let answers = read_within(&disks, Extent::Head, self.timeout());
        let listing = list(disks.into_iter().zip(answers));
        print_silent(tool, &listing.others);
        refuse_taken_label(wanted, &listing.found)
    }

    pub(in crate::cli) fn run_as(self, tool: &str, confirm: fn() -> Result<(), Failure>) -> Exit {
        let declined = std::cell::Cell::new(None);
        let ask = |question: &str| {
            print_text(question);
            confirm().map_err(|failure| declined.set(Some(failure))).is_ok()
        };
        let done = Wanted::from_command(&self).and_then(|wanted| {
            self.check_other_disks(&wanted, tool)?;
            format(&wanted, |question| self.yes || ask(question))
        });
        if let Some(failure) = declined.take() {
            return term::finish(tool, Err(failure));
        }
        match done {
            Ok(formatted) => {
                print_text(formatted);
                Exit::Ok
            }
            Err(error) => {
                report(tool, &error);
                error.exit()
            }
        }
    }
}

impl ListCommand {
    fn run(self) -> Exit {
        let named = !self.devices.is_empty();
        let timeout = read_timeout(self.timeout);
        let devices = if named { expand(&self.devices) } else { Ok(scan::disks()) };
        let devices = match devices {
            Ok(devices) => devices,
            Err(error) => return failed(LIST, &error),
        };
        let label = self.label.as_ref().map(|label| format!("label:{label}"));
        let name = label.or(self.uuid.as_ref().map(|uuid| format!("uuid:{uuid}")));
        let devices = match name.map(|name| find(&name, &devices, timeout)) {
            None => devices,
            Some(Ok(only)) => vec![only],
            Some(Err(error)) => return failed(LIST, &error),
        };
        let answers = read_within(&devices, Extent::Head, timeout);
        let listing = list(devices.into_iter().zip(answers));
        print(if self.json { render_json(&listing) } else { render(&listing.found) });
        same_label(&listing.found).iter().for_each(|two| report(LIST, two));
        // If no device was named, all disks were scanned, and most are not quorum disks.
        if named {
            print_unread(LIST, &listing.others);
        } else {
            print_silent(LIST, &listing.others);
        }
        match (listing.others.first(), listing.found.is_empty()) {
            (Some((_, error)), _) if named => error.exit(),
            (_, true) => none(LIST),
            (_, false) => Exit::Ok,
        }
    }
}

impl ShowCommand {
    pub(in crate::cli) fn run_as(self, tool: &str) -> Exit {
        let timeout = read_timeout(self.timeout);
        let devices = match self.devices(timeout, tool) {
            Ok(devices) => devices,
            Err(error) => return failed(tool, &error),
        };
        let (shown, others) = show(&devices, timeout);
        if !shown.is_empty() || self.json {
            print(if self.json { render_shown_json(&shown) } else { render_shown(&shown) });
        }
        print_unread(tool, &others);
        match (others.first(), shown.is_empty()) {
            (Some((_, error)), _) => error.exit(),
            (None, true) => none(tool),
            (None, false) => Exit::Ok,
        }
    }

    fn devices(&self, timeout: Duration, tool: &str) -> Result<Vec<PathBuf>, FindError> {
        let mut devices = Vec::new();
        if self.devices.is_empty() {
            let disks = scan::disks();
            let answers = read_within(&disks, Extent::Head, timeout);
            let listing = list(disks.into_iter().zip(answers));
            print_silent(tool, &listing.others);
            devices.extend(listing.found.into_iter().map(|found| found.path));
        }
        for name in &self.devices {
            devices.extend(expand(&[find(name, &[], timeout)?])?);
        }
        Ok(devices)
    }
}

impl ReadAreaCommand {
    fn run(self) -> Exit {
        let extent = if self.head { Extent::Head } else { Extent::Whole };
        match reader::serve(&self.device, extent, &mut io::stdout().lock()) {
            Ok(()) => Exit::Ok,
            // The parent process has exited.
            Err(_) => Exit::No,
        }
    }
}

/// The quorum disks of this machine, or the only one with this label. Reports errors.
pub(in crate::cli) fn find_disks(label: Option<&str>, tool: &str) -> Result<Vec<Found>, Exit> {
    let timeout = read_timeout(None);
    let mut disks = scan::disks();
    if let Some(label) = label {
        disks = vec![find(&format!("label:{label}"), &disks, timeout).map_err(|error| failed(tool, &error))?];
    }
    let answers = read_within(&disks, Extent::Head, timeout);
    let listing = list(disks.into_iter().zip(answers));
    print_silent(tool, &listing.others);
    Ok(listing.found)
}

fn print(text: String) {
    print!("{text}");
}

/// Reports an error.
fn report(tool: &str, what: &dyn Display) {
    print_error(format_args!("{tool}: {what}"));
}

fn failed(tool: &str, error: &FindError) -> Exit {
    report(tool, error);
    error.exit()
}

fn none(tool: &str) -> Exit {
    report(tool, &"no quorum disk found; `quorate qdisk format` creates one");
    Exit::No
}

fn print_unread(tool: &str, others: &[(PathBuf, ReadError)]) {
    others.iter().for_each(|(path, why)| report(tool, &format_args!("{}: {why}", path.display())));
}

/// Reports only the disks that did not answer, since one of them may be the quorum disk.
fn print_silent(tool: &str, others: &[(PathBuf, ReadError)]) {
    let silent = others.iter().filter(|(_, error)| matches!(error, ReadError::Timeout(_)));
    silent.for_each(|(path, why)| report(tool, &format_args!("{}: {why}", path.display())));
}

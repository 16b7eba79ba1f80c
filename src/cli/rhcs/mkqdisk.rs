//! `mkqdisk`: an RHCS-compatible front end to `quorate qdisk`.

use std::fmt::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;

use super::options::{Options, code, refuse};
use crate::api::{Exit, Failure};
use crate::cli::disk::qdisk::{self, FormatCommand, Found, Kind, ShowCommand};
use crate::cli::term::prompt;
use crate::disk::Unit;
use crate::ui::text::date::{Ctime, Date};

const TOOL: &str = "mkqdisk";

pub(super) const USAGE: &str = "\
usage: mkqdisk -L | -f <label> | -c <device> -l <label> [-d]
  -c device -l label   initialize the quorum disk of the node's configuration;
                       mkqdisk --config FILE -c ... of another one
  -f label             show only the quorum disk with this label
  -L                   show all quorum disks
  -d                   show every node's slot as well
  -h                   this text
";
/// Path of the configuration on a node.
const CONFIG: &str = "/etc/quorate/config";

pub(super) fn run(mut args: &[&str]) -> ExitCode {
    // RHCS had no such option. It is needed on a machine that is not a node.
    let mut config = CONFIG;
    if let ["--config", file, rest @ ..] = args {
        (config, args) = (file, rest);
    }
    let options = match Options::of("Lc:l:f:dh", args) {
        Ok(options) if options.args.is_empty() => options,
        Ok(options) => {
            return refuse(TOOL, format_args!("`{}` is not an option; -h lists the options", options.args[0]));
        }
        Err(why) => return refuse(TOOL, why),
    };
    if options.has('h') || options.given.is_empty() {
        print!("{USAGE}");
        return if options.has('h') { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    match (options.value('c'), options.value('l'), options.value('f')) {
        (Some(device), Some(label), None) => make(Path::new(config), device, label),
        (None, None, label) if options.has('d') => {
            let devices = label.map(|label| format!("label:{label}")).into_iter().collect();
            code(ShowCommand { devices, json: false, timeout: None }.run_as(TOOL))
        }
        (None, None, label) => list(label),
        _ => refuse(TOOL, "a new quorum disk takes both -c DEVICE and -l LABEL, and nothing else"),
    }
}

fn make(config: &Path, device: &str, label: &str) -> ExitCode {
    if !config.exists() {
        return refuse(
            TOOL,
            format_args!(
                "{} does not exist, so the cluster and the disk's key are unknown. Use mkqdisk --config FILE -c ...",
                config.display()
            ),
        );
    }
    let format = FormatCommand {
        config: config.into(),
        device: Some(device.into()),
        label: Some(label.into()),
        ..FormatCommand::default()
    };
    code(format.run_as(TOOL, confirm))
}

fn list(label: Option<&str>) -> ExitCode {
    let found = match qdisk::find_disks(label, TOOL) {
        Ok(found) => found,
        Err(exit) => return code(exit),
    };
    // A closed pipe is not an error.
    print!("{}", render(&found));
    code(if label.is_some() && found.is_empty() { Exit::No } else { Exit::Ok })
}

/// The output of `mkqdisk -L`.
pub fn render(found: &[Found]) -> String {
    let mut out = format!("mkqdisk v{}\n\n", env!("CARGO_PKG_VERSION"));
    // Writing to a String cannot fail.
    let _ = found.iter().try_for_each(|disk| one(disk, &mut out));
    out
}

fn one(disk: &Found, out: &mut String) -> fmt::Result {
    let (magic, label, created_s, host, recorded_bytes) = match &disk.kind {
        Kind::Quorate(ours) => {
            // Derive the unit from the sector size: a header with any other unit is rejected.
            let unit_bytes = Unit::of_sector(disk.sector_bytes).map(|unit| unit.bytes() as u32);
            ("quorate", ours.label.as_str(), ours.created_s, ours.host.as_str(), unit_bytes)
        }
        Kind::Rhcs(rhcs) => ("eb7a62c2", rhcs.label.as_str(), rhcs.created_s, rhcs.host.as_str(), rhcs.sector_bytes),
        // SBD devices have no label and no date, and mkqdisk did not know them.
        Kind::Sbd(_) => return Ok(()),
    };
    writeln!(out, "{}:", disk.path.display())?;
    writeln!(out, "\tMagic:                {magic}")?;
    writeln!(out, "\tLabel:                {label}")?;
    writeln!(out, "\tCreated:              {}", Ctime(Date::of(created_s)))?;
    writeln!(out, "\tHost:                 {host}")?;
    writeln!(out, "\tKernel Sector Size:   {}", disk.sector_bytes)?;
    if let Some(bytes) = recorded_bytes {
        writeln!(out, "\tRecorded Sector Size: {bytes}")?;
    }
    writeln!(out)
}

/// Unlike quorate's own commands, this takes a `y` from a pipe: scripts used `echo y | mkqdisk`.
fn confirm() -> Result<(), Failure> {
    let answer = prompt("Continue? [y/N] ");
    if !std::io::IsTerminal::is_terminal(&std::io::stdin()) {
        // Piped input is not echoed, so end the prompt's line here.
        print!("\n");
    }
    matches!(answer.as_str(), "y" | "Y" | "yes").ok_or_else(|| (Exit::No, "nothing was written".into()))
}

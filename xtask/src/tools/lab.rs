//! Subcommands whose arguments are passed on to the programs of the lab, which parse them.

use std::os::unix::process::CommandExt;

use anyhow::{Context, Result};
use argh::{CommandInfo, EarlyExit, FromArgs, SubCommand};

use crate::{build, process};

/// A subcommand that is run by another program of the workspace.
pub struct Forward<const INDEX: usize> {
    args: Vec<String>,
}

pub type Bench = Forward<0>;
pub type Demo = Forward<1>;
pub type Vm = Forward<2>;

const COMMANDS: [CommandInfo; 3] = [
    command("bench", "Measure agents on this machine, alone or beside corosync."),
    command("demo", "Show five agents through all kinds of faults, with emulated reservations."),
    command("vm", "Run clusters of QEMU VMs on shared disks with real reservations."),
];

const fn command(name: &'static str, description: &'static str) -> CommandInfo {
    CommandInfo { name, short: &'\0', description }
}

impl<const INDEX: usize> SubCommand for Forward<INDEX> {
    const COMMAND: &'static CommandInfo = &COMMANDS[INDEX];
}

impl<const INDEX: usize> FromArgs for Forward<INDEX> {
    fn from_args(_: &[&str], args: &[&str]) -> Result<Self, EarlyExit> {
        Ok(Self { args: [Self::COMMAND.name].iter().chain(args).map(|arg| arg.to_string()).collect() })
    }
}

impl<const INDEX: usize> Forward<INDEX> {
    /// Builds the program and runs it in place of this process, so that signals reach it.
    pub fn run(self) -> Result<()> {
        let args: Vec<&str> = self.args.iter().map(String::as_str).collect();
        let (package, args) = match args[..] {
            ["bench", ..] => ("quorate-bench", args[1..].to_vec()),
            ["vm", "run", ..] => ("quorate-system", args[2..].to_vec()),
            ["vm", "debian", ..] => ("quorate-system", [&["formed", "--only", "works", "--keep"], &args[2..]].concat()),
            _ => ("quorate-lab", args),
        };
        process::be_quiet();
        Err(build::lab_program(package)?.args(args).exec()).with_context(|| format!("cannot start {package}"))
    }
}

//! Programs that a configuration names.

use core::fmt::Display;
use core::ops::Deref;

use heapless::{CapacityError, String};
use serde::{Deserialize, Serialize};

use super::refusal::{CheckError, refuse};
use crate::base::limits::COMMAND_BYTES_MAX;

/// The program that a node runs behind its gate, once everything is mounted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Workload {
    /// There is none.
    Nothing,
    /// The program's path and its arguments, with a NUL between them.
    Program(String<COMMAND_BYTES_MAX>),
}

/// A program's path and its arguments, with a NUL between them as in /proc/PID/cmdline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandLine(pub String<COMMAND_BYTES_MAX>);

impl Deref for CommandLine {
    type Target = str;
    fn deref(&self) -> &str {
        &self.0
    }
}

impl TryFrom<&str> for CommandLine {
    type Error = CapacityError;
    fn try_from(argv: &str) -> Result<CommandLine, CapacityError> {
        String::try_from(argv).map(CommandLine)
    }
}

/// Is it printable ASCII on one line? Status and log show commands as they are.
pub(super) fn printable(word: &str) -> bool {
    word.bytes().all(|b| matches!(b, b' '..=b'~'))
}

/// Checks a path and its arguments.
pub(super) fn check(path: &dyn Display, argv: &str) -> Result<(), CheckError> {
    if !argv.split('\0').all(printable) {
        return not_printable(path);
    }
    if !argv.starts_with('/') {
        return refuse!(
            "{path}";
            "a program must be named by its absolute path";
            "write the path, e.g. \"/usr/bin/true\", and the arguments as arguments = [\"...\"]"
        );
    }
    Ok(())
}

pub(super) fn not_printable(path: &dyn Display) -> Result<(), CheckError> {
    refuse!(
        "{path}";
        "the command contains a character that is not printable ASCII, or a line break";
        "put the command into a script and name the script"
    )
}

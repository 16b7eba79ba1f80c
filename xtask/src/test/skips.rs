//! Tests that cannot run without root, or without a program that Debian lacks. They never count as passed, and for root
//! those of the first kind count as failed.

use std::fmt;
use std::io::Write;
use std::process::Command;

use anyhow::Result;
use fs_err as fs;
use tempfile::NamedTempFile;

/// In the environment of a test program: a file that takes a line with the reason for each skip.
const VARIABLE: &str = "QUORATE_SKIPS";

/// The beginning of the reason for a skip that root must not have.
pub(super) const NEEDS_ROOT: &str = "needs root";

/// The error of a test that only root could run on this machine, with the reason.
#[derive(Debug)]
pub struct NeedsRoot(pub String);

impl fmt::Display for NeedsRoot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{NEEDS_ROOT}, {}", self.0)
    }
}

impl std::error::Error for NeedsRoot {}

/// The error of a test that needs this program, which not even root can get from Debian.
#[derive(Debug)]
pub struct NeedsProgram(pub String);

impl fmt::Display for NeedsProgram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "needs {}", self.0)
    }
}

impl std::error::Error for NeedsProgram {}

/// In a test program: tells `cargo xtask test` if this error is only a reason to skip.
pub fn tell(error: &anyhow::Error) -> Result<()> {
    let root = error.downcast_ref::<NeedsRoot>().map(ToString::to_string);
    let reason = root.or_else(|| error.downcast_ref::<NeedsProgram>().map(ToString::to_string));
    if let (Some(reason), Some(path)) = (reason, std::env::var_os(VARIABLE)) {
        writeln!(fs::OpenOptions::new().append(true).open(path)?, "{reason}")?;
    }
    Ok(())
}

/// Collects the skips of a test program.
pub(super) struct Skips(NamedTempFile);

impl Skips {
    pub fn of(command: &mut Command) -> Result<Skips> {
        let file = NamedTempFile::new()?;
        command.env(VARIABLE, file.path());
        Ok(Skips(file))
    }

    /// The reason for each skip.
    pub fn reasons(&self) -> Result<Vec<String>> {
        Ok(fs::read_to_string(self.0.path())?.lines().map(String::from).collect())
    }
}

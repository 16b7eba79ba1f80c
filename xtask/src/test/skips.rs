//! Tests that cannot run without root. They never count as passed, and for root they count as failed.

use std::fmt;
use std::io::Write;
use std::process::Command;

use anyhow::Result;
use fs_err as fs;
use tempfile::NamedTempFile;

/// In the environment of a test program: a file that takes a line with the reason for each skip.
const VARIABLE: &str = "QUORATE_SKIPS";

/// The error of a test that only root could run on this machine, with the reason.
#[derive(Debug)]
pub struct NeedsRoot(pub String);

impl fmt::Display for NeedsRoot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "needs root, {}", self.0)
    }
}

impl std::error::Error for NeedsRoot {}

/// In a test program: tells `cargo xtask test` if this error is only a reason to skip.
pub fn tell(error: &anyhow::Error) -> Result<()> {
    if let (Some(reason), Some(path)) = (error.downcast_ref::<NeedsRoot>(), std::env::var_os(VARIABLE)) {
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

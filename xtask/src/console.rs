//! A VM's serial console. Its output goes to a file, and its input comes from a named pipe.
//!
//! A socket does not work: if a client reads too slowly, QEMU logs the rejected output and logs it again with the next
//! attempt, so that characters appear twice. A file never rejects output.

use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use fs_err as fs;

use crate::{agent, process};

/// The console of one VM. Its log continues over all boots.
pub struct Console {
    input: PathBuf,
    log: PathBuf,
}

impl Console {
    pub fn new(input: PathBuf, log: PathBuf) -> Self {
        Self { input, log }
    }

    /// Opens the input pipe and the log file for a VM that is being started.
    pub fn open(&self) -> Result<(std::fs::File, std::fs::File)> {
        if !self.input.exists() {
            process::output(Command::new("mkfifo").arg(&self.input))?;
        }
        // Opened for reading and writing, so that it neither blocks waiting for the other end nor hits EOF.
        let input = fs::OpenOptions::new().read(true).write(true).open(&self.input)?;
        let log = fs::OpenOptions::new().create(true).append(true).open(&self.log)?;
        Ok((input.into_file(), log.into_file()))
    }

    /// The input pipe.
    pub fn input(&self) -> &Path {
        &self.input
    }

    /// The log file.
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// The length of the log in bytes.
    pub fn length(&self) -> u64 {
        length(&self.log)
    }

    /// The output from byte `start` on.
    pub fn since(&self, start: u64) -> Result<Vec<u8>> {
        since(&self.log, start)
    }

    /// The last lines, for diagnosis.
    pub fn tail(&self, lines: usize) -> String {
        let said = self.since(0).unwrap_or_default();
        process::tail(&agent::without_questions(&text(&said)), lines)
    }

    /// Types one line.
    pub fn type_line(&self, line: &str) -> Result<()> {
        let mut input = fs::OpenOptions::new().read(true).write(true).open(&self.input)?;
        input.write_all(format!("{line}\n").as_bytes())?;
        Ok(())
    }
}

/// The length of a log in bytes; 0 if it does not exist yet.
pub fn length(log: &Path) -> u64 {
    fs::metadata(log).map_or(0, |metadata| metadata.len())
}

/// The contents of a log from byte `start` on.
pub fn since(log: &Path, start: u64) -> Result<Vec<u8>> {
    let mut said = Vec::new();
    if length(log) > start {
        let mut log = fs::File::open(log)?;
        log.seek(SeekFrom::Start(start))?;
        log.read_to_end(&mut said)?;
    }
    Ok(said)
}

/// Converts console output to text.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace('\r', "")
}

/// The position after the first `pattern` in `bytes`.
pub fn find_end(bytes: &[u8], pattern: &str) -> Option<usize> {
    let pattern = pattern.as_bytes();
    let start = bytes.windows(pattern.len()).position(|window| window == pattern)?;
    Some(start + pattern.len())
}

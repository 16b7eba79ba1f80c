//! A VM's serial console. Its output goes to a file, and its input comes from a named pipe.
//!
//! A socket does not work: if a client reads too slowly, QEMU logs the rejected output and logs it again with the next
//! attempt, so that characters appear twice. A file never rejects output.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use quorate::drv::os::terminal::{self, Input, Terminal};
use rustix::fs::{Mode, OFlags};
use xtask::process;
pub use xtask::qemu::log::{find_end, length, since, text, without_kernel_messages};

use super::agent;

/// The first message of each kernel that boots.
pub const KERNEL_BANNER: &str = "Linux version ";
/// Ctrl-], as in telnet and virsh, and Ctrl-D.
const DETACH: [u8; 2] = [0x1d, 0x04];
/// The interval at which an attached terminal gets new output.
const POLL_MS: u64 = 20;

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
        let printed = self.since(0).unwrap_or_default();
        process::tail(&agent::without_questions(&text(&printed)), lines)
    }

    /// Connects this terminal to the console, key by key, until the user detaches.
    pub fn attach(&self) -> Result<()> {
        ensure!(terminal::is_there(), "this needs a terminal; in a script use `cargo xtask vm ctl ask N COMMAND`");
        let off = "the node is off; `cargo xtask vm ctl boot N` starts it";
        // Opening and writing fail if no VM reads the pipe.
        let input = rustix::fs::open(&self.input, OFlags::WRONLY | OFlags::NONBLOCK, Mode::empty()).context(off)?;
        let (mut input, mut out, mut shown) = (std::fs::File::from(input), std::io::stdout(), self.length());
        println!("Attached. Ctrl-] or Ctrl-D detaches.");
        let terminal = Terminal::open()?;
        // The harness turns an agent's pager off. Either line also brings a prompt.
        let has_pager = find_end(&self.since(0)?, "terminal length").is_some();
        let first = if has_pager { format!("\x03terminal length {}", terminal.lines()) } else { String::new() };
        write!(input, "{first}\r").context(off)?;
        let mut keys = [0; 64];
        loop {
            let printed = self.since(shown)?;
            shown += printed.len() as u64;
            out.write_all(&printed)?;
            out.flush()?;
            match terminal.wait(POLL_MS, &mut keys)? {
                Input::Nothing => {}
                Input::Typed(count) if !keys[..count].iter().any(|key| DETACH.contains(key)) => {
                    input.write_all(&keys[..count]).context(off)?
                }
                Input::Typed(_) | Input::End => return Ok(out.write_all(b"\r\n")?),
            }
        }
    }

    /// Types one line.
    pub fn type_line(&self, line: &str) -> Result<()> {
        let mut input = fs::OpenOptions::new().read(true).write(true).open(&self.input)?;
        input.write_all(format!("{line}\n").as_bytes())?;
        Ok(())
    }
}

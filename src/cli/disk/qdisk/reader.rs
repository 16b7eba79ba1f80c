//! Reads disks that may never answer. A process whose read hangs in the kernel cannot be killed, so each disk is read
//! by a separate process, which is abandoned on timeout.

use std::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use smol::Timer;
use smol::future::{FutureExt, pending};
use smol::lock::Semaphore;
use smol::process::{Command, Stdio};

use super::area::{Area, HEAD_BYTES};
use crate::admin::machines::tasks;
use crate::api::Exit;
use crate::drv::disk::block::{Access, BlockError, BlockFile};

/// A wait that takes longer is reported.
const PROGRESS_AFTER: Duration = Duration::from_secs(2);
/// Maximum number of concurrent reader processes.
const READERS_MAX: usize = 16;
/// First word of the reader process's output.
const GREETING: &str = "quorate-area";

/// Why a disk was not read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadError {
    /// The error message.
    Failed(String),
    /// The read timed out after this long.
    Timeout(Duration),
}

impl ReadError {
    /// The exit code (`cli::disk::qdisk`).
    pub fn exit(&self) -> Exit {
        match self {
            ReadError::Failed(_) => Exit::Device,
            ReadError::Timeout(_) => Exit::Timeout,
        }
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadError::Failed(why) => f.write_str(why),
            ReadError::Timeout(timeout) => write!(
                f,
                "did not answer within {} s; its path may be down. See the kernel log, or wait longer with --timeout",
                timeout.as_secs()
            ),
        }
    }
}

impl std::error::Error for ReadError {}

impl From<BlockError> for ReadError {
    fn from(error: BlockError) -> ReadError {
        ReadError::Failed(error.to_string())
    }
}

/// The part of a disk to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// The head, which shows the kind of disk.
    Head,
    /// The head and the records.
    Whole,
}

/// Reads a disk in this process, which may hang.
pub fn read_here(path: &Path, extent: Extent) -> Result<Area, ReadError> {
    let file = BlockFile::open(path, Access::Read)?;
    Ok(match extent {
        Extent::Head => Area::read_head(&file)?,
        Extent::Whole => Area::read(&file)?,
    })
}

/// Body of the reader process: writes the raw contents, or an error, to `out`.
pub fn serve(path: &Path, extent: Extent, out: &mut dyn Write) -> io::Result<()> {
    match read_here(path, extent) {
        Ok(area) => {
            let Area { sector_bytes, disk_bytes, head, records } = area;
            writeln!(out, "{GREETING} {sector_bytes} {disk_bytes} {}", records.len())?;
            out.write_all(&head)?;
            out.write_all(&records)
        }
        Err(error) => writeln!(out, "{error}"),
    }
}

/// Reads several disks, each in a separate process. The answers are in the order of the paths.
pub fn read_within(paths: &[PathBuf], extent: Extent, timeout: Duration) -> Vec<Result<Area, ReadError>> {
    read_all(paths, timeout, &|path| reader(path, extent))
}

/// Reads one disk.
pub fn read_one(path: &Path, extent: Extent, timeout: Duration) -> Result<Area, ReadError> {
    let mut answers = read_within(&[path.to_path_buf()], extent, timeout);
    answers.pop().unwrap_or(Err(ReadError::Timeout(timeout)))
}

fn reader(path: &Path, extent: Extent) -> Command {
    // The binary on disk may have been upgraded since we started.
    let mut command = Command::new("/proc/self/exe");
    command.args(["qdisk", "read-area"]).arg(path);
    if extent == Extent::Head {
        command.arg("--head");
    }
    command
}

fn read_all(paths: &[PathBuf], timeout: Duration, reader: &dyn Fn(&Path) -> Command) -> Vec<Result<Area, ReadError>> {
    let readers = Semaphore::new(READERS_MAX);
    tasks::all(paths.iter().map(async |path| {
        let _turn = readers.acquire().await;
        let report = async {
            Timer::after(PROGRESS_AFTER).await;
            eprintln!("waiting for {} ...", path.display());
            pending().await
        };
        // The child cannot exit until its read returns, which may be never. Dropping it does not wait.
        let output = reader(path).stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).output();
        let output = tasks::within(timeout, output.or(report)).await.ok_or(ReadError::Timeout(timeout))?;
        decode(
            &output.map_err(|error| ReadError::Failed(format!("cannot start a process to read it: {error}")))?.stdout,
        )
    }))
}

/// Reads what `serve` has written.
fn decode(output: &[u8]) -> Result<Area, ReadError> {
    let broken = || ReadError::Failed("the reader process exited early".into());
    let (line, bytes) = output.split_at(1 + output.iter().position(|byte| *byte == b'\n').ok_or_else(broken)?);
    let line = String::from_utf8_lossy(line);
    let mut words = line.split_whitespace();
    if words.next() != Some(GREETING) {
        return Err(ReadError::Failed(line.trim_end().into()));
    }
    let mut number = || words.next().and_then(|word| word.parse::<u64>().ok()).ok_or_else(broken);
    let (sector_bytes, disk_bytes, length) = (number()? as u32, number()?, number()? as usize);
    let parts = bytes.split_at_checked(HEAD_BYTES).filter(|(_, records)| records.len() == length);
    let (head, records) = parts.ok_or_else(broken)?;
    Ok(Area { sector_bytes, disk_bytes, head: head.into(), records: records.into() })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// Any responsive disk has answered by then, even on a busy machine.
    const TIMEOUT: Duration = Duration::from_secs(5);

    #[test]
    fn a_hanging_disk_does_not_delay_the_others() {
        let paths = ["never".into(), "refused".into(), "short".into(), "fine".into()];
        let answers = read_all(&paths, TIMEOUT, &|path| {
            let script = match path.to_str() {
                Some("never") => "exec sleep 1000",
                Some("refused") => "echo cannot open: no",
                Some("short") => "echo quorate-area 512 4096 0",
                _ => "echo quorate-area 512 4096 0; head -c 4096 /dev/zero",
            };
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            command
        });
        assert_eq!(answers[0], Err(ReadError::Timeout(TIMEOUT)));
        assert_eq!(answers[1], Err(ReadError::Failed("cannot open: no".into())));
        assert_matches!(&answers[2], Err(ReadError::Failed(why)) if why.contains("exited early"));
        let zeros = Area { sector_bytes: 512, disk_bytes: 4096, head: vec![0; HEAD_BYTES], records: Vec::new() };
        assert_eq!(answers[3], Ok(zeros));
    }
}

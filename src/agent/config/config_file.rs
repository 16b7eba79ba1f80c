//! Reads the configurations that operators hand over. A file that is named on a console needs a separate thread,
//! because it may be on a hanging disk.

use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::fd::BorrowedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::task::{Context, Poll};

use rustix::fs::OFlags;

use super::reconfigure::Blob;
use super::refusal::{Refusal, because};
use crate::agent::worker::Worker;
use crate::api::attachment;
use crate::base::limits::BLOB_BYTES_MAX;
use crate::config::{Cluster, blob};
use crate::ui::input::request::ApplyCommand;

/// There is a single buffer, which is passed to the thread and back.
type Job = (ApplyCommand, Box<Blob>);
type Done = (ApplyCommand, Box<Blob>, Result<(), Refusal>);

/// The main loop's interface to the thread.
pub struct ConfigFile {
    thread: Worker<Job, Done>,
    blob: Option<Box<Blob>>,
}

impl ConfigFile {
    /// Starts the thread.
    pub fn start() -> io::Result<ConfigFile> {
        let thread = Worker::start_ordinary("config-file", |(command, mut blob): Job| {
            let read = read(command.file.as_str(), &mut blob);
            (command, blob, read)
        })?;
        Ok(ConfigFile { thread, blob: Some(Box::new(Blob::new())) })
    }

    /// Ready when a file has been read.
    pub fn poll_done(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.thread.poll_done(cx)
    }

    /// Starts reading a file. False if another one is still being read.
    pub fn read(&mut self, command: ApplyCommand) -> bool {
        let Some(blob) = self.blob.take() else { return false };
        self.thread.submit((command, blob)).map_err(|(_, blob)| self.blob = Some(blob)).is_ok()
    }

    /// The last command with the contents of its file, or the error, when it has been read.
    pub fn collect(&mut self) -> Option<(ApplyCommand, Result<&Blob, Refusal>)> {
        let (command, blob, read) = self.thread.collect()?;
        let blob = &**self.blob.insert(blob);
        Some((command, read.map(|()| blob)))
    }
}

/// The configuration that a client has attached to its request. The buffer is gone before the deep calls that follow.
#[inline(never)]
pub fn attached(file: Option<BorrowedFd<'_>>) -> Result<Cluster, Refusal> {
    let file =
        file.ok_or_else(|| because("the request has no configuration; are agent and command the same version?"))?;
    let mut buffer = [0; BLOB_BYTES_MAX];
    blob::decode(attachment::read(file, &mut buffer).map_err(because)?).map_err(because)
}

/// Reads a compiled configuration, and blocks as long as its disk does.
pub(super) fn read(path: impl AsRef<Path>, into: &mut Blob) -> Result<(), Refusal> {
    into.clear();
    // O_NONBLOCK, because opening a FIFO would wait for its writer.
    let flags = OFlags::NONBLOCK.bits() as i32;
    let mut file = OpenOptions::new().read(true).custom_flags(flags).open(path).map_err(because)?;
    if !file.metadata().map_err(because)?.is_file() {
        return Err(because("not a regular file"));
    }
    let _ = into.resize_default(BLOB_BYTES_MAX);
    let mut length = 0;
    loop {
        match file.read(&mut into[length..]) {
            Ok(0) => break,
            Ok(more) => length += more,
            Err(error) => return Err(because(error)),
        }
    }
    // An oversized file is truncated and then fails its checksum.
    into.truncate(length);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_file_is_read_and_other_files_are_refused() {
        let dir = std::env::temp_dir();
        let path = dir.join(format!("quorate-config-file-{}", std::process::id()));
        std::fs::write(&path, [7; BLOB_BYTES_MAX + 1]).unwrap();
        let mut blob = Blob::from_slice(b"stale").unwrap();
        read(path.to_str().unwrap(), &mut blob).unwrap();
        assert_eq!(blob.len(), BLOB_BYTES_MAX, "no more than fits");
        std::fs::write(&path, b"short").unwrap();
        read(path.to_str().unwrap(), &mut blob).unwrap();
        assert_eq!(blob[..], *b"short");
        std::fs::remove_file(&path).unwrap();
        assert!(read(path.to_str().unwrap(), &mut blob).unwrap_err().contains("No such file"));
        assert_eq!(read(dir.to_str().unwrap(), &mut blob).unwrap_err(), "not a regular file");
        assert_eq!(read("/dev/zero", &mut blob).unwrap_err(), "not a regular file");
    }
}

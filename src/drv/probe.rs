//! The simple heuristics: a TCP connection, a link's carrier, a disk read. Each call may block as long as the kernel
//! does.

use std::fs;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use rustix::io::Errno;

use super::disk::block::{Access, AlignedBuf, BlockError, BlockFile};
use crate::heuristics::Outcome;

/// Contains a directory for each interface of the network namespace in which it was mounted.
pub const INTERFACES: &str = "/sys/class/net";

/// Opens a TCP connection and closes it.
pub fn tcp(target: SocketAddr, timeout: Duration) -> Outcome {
    match TcpStream::connect_timeout(&target, timeout) {
        Ok(_) => Outcome::Good,
        Err(error) if error.kind() == io::ErrorKind::TimedOut => Outcome::Late,
        Err(error) => os(&error),
    }
}

/// Checks the carrier of an interface.
pub fn link(interfaces: &Path, name: &str) -> Outcome {
    match fs::read(interfaces.join(name).join("carrier")) {
        Ok(text) if text.trim_ascii() == b"1" => Outcome::Good,
        Ok(_) => Outcome::NoCarrier,
        // The kernel's answer for an interface that is down.
        Err(error) if error.raw_os_error() == Some(Errno::INVAL.raw_os_error()) => Outcome::LinkDown,
        Err(error) => os(&error),
    }
}

/// A disk whose first block is read with direct I/O. It is reopened after every failure, because it may return under
/// the same name.
#[derive(Default)]
pub struct Disk {
    open: Option<(BlockFile, AlignedBuf)>,
}

impl Disk {
    /// Reads the first block of the device returned by `find`.
    pub fn read(&mut self, find: impl FnOnce() -> io::Result<std::path::PathBuf>) -> Outcome {
        let opened = match self.open.take() {
            Some(opened) => Ok(opened),
            None => match find() {
                Ok(path) => open(&path),
                Err(error) => return os(&error),
            },
        };
        match opened.and_then(|(file, mut block)| file.read_at(&mut block, 0).map(|()| (file, block))) {
            Ok(opened) => {
                self.open = Some(opened);
                Outcome::Good
            }
            Err(BlockError::NotADisk) => Outcome::NotADisk,
            Err(BlockError::Short { .. }) => Outcome::Short,
            Err(error) => Outcome::Os(error.errno().unwrap_or(Errno::IO).raw_os_error()),
        }
    }
}

fn open(path: &Path) -> Result<(BlockFile, AlignedBuf), BlockError> {
    let file = BlockFile::open(path, Access::Read)?;
    let block = AlignedBuf::zeroed(file.sector_bytes() as usize);
    Ok((file, block))
}

/// The errno of an error, or the closest one if it has none.
fn os(error: &io::Error) -> Outcome {
    let other = if error.kind() == io::ErrorKind::NotFound { Errno::NOENT } else { Errno::IO };
    Outcome::Os(error.raw_os_error().unwrap_or(other.raw_os_error()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_carrier_file_of_the_kernel_is_parsed() {
        let root = std::env::temp_dir().join(format!("quorate-carrier-{}", std::process::id()));
        for (name, text) in [("up", "1\n"), ("unplugged", "0\n")] {
            fs::create_dir_all(root.join(name)).unwrap();
            fs::write(root.join(name).join("carrier"), text).unwrap();
        }
        assert_eq!(link(&root, "up"), Outcome::Good);
        assert_eq!(link(&root, "unplugged"), Outcome::NoCarrier);
        assert_eq!(link(&root, "gone"), Outcome::Os(Errno::NOENT.raw_os_error()));
        fs::remove_dir_all(&root).unwrap();
    }
}

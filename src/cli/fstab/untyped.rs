//! Lines of the type `auto`. The generator runs before their disks exist, so only a mount can show that one is a GFS2.

use std::io::Write;
use std::path::Path;
use std::{fs, io};

use super::as_in_mount_table;
use crate::drv::mount::fstab::{self, Line};

/// A copy of each such line that has mounted a GFS2.
const RECORDS: &str = "/etc/quorate/untyped-mounts";
const AUTO: &str = "auto";

/// True if the line has no type, and its device has mounted a GFS2 on its directory.
pub fn is_gfs2(line: &Line) -> bool {
    let is_same = |known: Line| known.directory == line.directory && known.source() == line.source();
    line.kind == AUTO && fstab::lines(&fs::read_to_string(RECORDS).unwrap_or_default()).any(is_same)
}

/// A GFS2 is about to be mounted on this directory.
pub fn remember_gfs2(directory: &Path) -> io::Result<()> {
    let bytes = fs::read(fstab::FILE).unwrap_or_default();
    let is_mounted =
        |line: &Line| line.kind == AUTO && as_in_mount_table(&line.directory) == as_in_mount_table(directory);
    let line = fstab::lines(&String::from_utf8_lossy(&bytes)).find(is_mounted);
    let Some(line) = line.filter(|line| !is_gfs2(line)) else { return Ok(()) };
    let mut records = fs::File::options().create(true).append(true).open(RECORDS)?;
    records.write_all(line.to_string().as_bytes())?;
    records.sync_all()
}

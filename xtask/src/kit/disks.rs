//! Formats the shared disks of a kit. Each host makes its own copies of them.

use std::fmt;
use std::path::Path;
use std::process::Command;
use std::str::FromStr;

use anyhow::{Context, Result, ensure};
use fs_err as fs;

use crate::image::{self, extras};
use crate::{build, process};

/// Each node that mounts a GFS2 takes one journal. One that is added later is unknown to the nodes that have mounted.
pub const JOURNALS: usize = 16;
const QDISK_BYTES: u64 = 64 << 20;
const UNITS: [(char, u32); 3] = [('T', 40), ('G', 30), ('M', 20)];

/// The size of the data disk.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub struct Size {
    pub bytes: u64,
}

impl Size {
    pub const DEFAULT: Self = Self { bytes: 4 << 30 };
    /// Half of it is journals.
    const MIN: Self = Self { bytes: 256 << 20 };
    const MAX: Self = Self { bytes: 4 << 40 };

    /// mkfs.gfs2 writes every block of a journal, so the journals make up most of the kit's files.
    fn journal_mib(self) -> u64 {
        (self.bytes >> 30).next_power_of_two().clamp(8, 64)
    }

    /// Likewise, each resource group takes a block of the VHDX.
    fn resource_group_mib(self) -> u64 {
        (self.bytes >> 25).clamp(32, 2048)
    }
}

impl FromStr for Size {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let upper = text.to_ascii_uppercase();
        let short = upper.trim_end_matches("IB").trim_end_matches('B');
        let bytes = UNITS
            .into_iter()
            .find_map(|(unit, shift)| Some(short.strip_suffix(unit)?.parse::<u64>().ok()?.saturating_mul(1 << shift)));
        let size = Self { bytes: bytes.context("write a whole number with M, G or T, such as 4G")? };
        ensure!((Self::MIN..=Self::MAX).contains(&size), "a kit's disk has from {} to {}", Self::MIN, Self::MAX);
        Ok(size)
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match UNITS.into_iter().find(|(_, shift)| self.bytes.is_multiple_of(1 << shift)) {
            Some((unit, shift)) => write!(f, "{}{unit}", self.bytes >> shift),
            None => write!(f, "{} bytes", self.bytes),
        }
    }
}

/// Writes a VHDX with an empty GFS2.
pub fn data(out: &Path, size: Size, cluster_name: &str) -> Result<()> {
    let mut mkfs = extras::gfs2_program("mkfs.gfs2")?;
    mkfs.args(["-O", "-p", "lock_dlm", "-t", &format!("{cluster_name}:storage")]);
    mkfs.args(["-j", &JOURNALS.to_string(), "-J", &size.journal_mib().to_string()]);
    mkfs.args(["-r", &size.resource_group_mib().to_string()]);
    formatted(out, size.bytes, mkfs)
}

/// Writes a VHDX with the quorum disk of this compiled configuration. It counts from the first boot on.
pub fn qdisk(out: &Path, config: &Path) -> Result<()> {
    let mut format = Command::new(build::binary()?);
    format.args(["qdisk", "format", "--yes", "--adopt", "--config"]).arg(config).arg("--device");
    formatted(out, QDISK_BYTES, format)
}

/// `format` takes the disk as its last argument.
fn formatted(out: &Path, bytes: u64, mut format: Command) -> Result<()> {
    let (raw, sparse) = (out.with_extension("raw"), out.with_extension("sparse"));
    fs::File::create(&raw)?.set_len(bytes)?;
    process::output(format.arg(&raw))?;
    image::convert("raw", "vhdx", &raw, &sparse)?;
    fs::remove_file(raw)?;
    // Hyper-V refuses a sparse file, and a copy to Windows may keep the holes.
    process::run(Command::new("cp").args(["--sparse=never", "--reflink=never"]).arg(&sparse).arg(out))?;
    Ok(fs::remove_file(sparse)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, want) in [("4G", "4G"), ("4gb", "4G"), ("1024MiB", "1G"), ("300M", "300M"), ("2T", "2T")] {
            assert_eq!(text.parse::<Size>().unwrap().to_string(), want);
        }
        for text in ["4", "1.5G", "-1G", "255M", "5T", "99999999999999999T", ""] {
            assert!(text.parse::<Size>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_journals_take_at_most_half_of_a_disk() {
        for size in (28..=42).flat_map(|shift| [1 << shift, (1 << shift) + (1 << 30)]).map(|bytes| Size { bytes }) {
            assert!((size.journal_mib() << 20) * JOURNALS as u64 <= size.bytes / 2, "{size}");
        }
        assert_eq!(Size::DEFAULT.journal_mib(), 8);
    }
}

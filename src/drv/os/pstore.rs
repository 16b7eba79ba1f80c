//! Last words in the kernel's log, which pstore saves at a reset: in ACPI's ERST, in EFI variables, or in reserved
//! RAM (fs/pstore/platform.c).

use std::fmt::{self, Display};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use rustix::mount::{MountFlags, mount};

use crate::base::{ClusterId, NodeFailure, PrKey, Text};

/// Where the kernel shows its records.
const RECORDS: &str = "/sys/fs/pstore";
/// Where systemd-pstore moves them early in the boot, at most two directories deep.
const ARCHIVE: &str = "/var/lib/systemd/pstore";
/// linux/magic.h PSTOREFS_MAGIC.
const MAGIC: u64 = 0x6165_676c;
/// The facility user with the level debug. Consoles do not show it, and no message of the kernel itself has it.
const PRIORITY: &str = "<15>";
/// The first word of the line.
const TAG: &str = "quorate-reset:";
/// The kernel's limit for a record of its log, with room for the prefix.
const LINE_BYTES_MAX: u64 = 1100;
/// The end of the log is saved in pieces of this many lines at most; a longer file is something else.
const LINES_MAX: usize = 20_000;

/// The record for /dev/kmsg. The reservation key names the cluster, the node and its incarnation.
pub fn record(key: PrKey, time_s: u32, cause: impl Display) -> impl Display {
    fmt::from_fn(move |f| writeln!(f, "{PRIORITY}{TAG} {:x} {time_s} {cause}", key.0))
}

/// Reads a line of a dump, which is a record with the kernel's time after its priority: `<15>[  12.345678] text`.
fn parse(line: &[u8], cluster: ClusterId) -> Option<NodeFailure> {
    let line = String::from_utf8_lossy(line);
    let mut text = line.strip_prefix(PRIORITY)?;
    while let Some(rest) = text.strip_prefix('[') {
        text = rest.split_once(']')?.1;
    }
    let (key, rest) = text.trim_start().strip_prefix(TAG)?.trim_start().split_once(' ')?;
    let (time_s, cause) = rest.split_once(' ')?;
    let (node, incarnation) = PrKey(u64::from_str_radix(key, 16).ok()?).owner(cluster)?;
    Some(NodeFailure::of_reset(node, incarnation, time_s.parse().ok()?, Text::of(cause.trim_end().as_bytes())))
}

/// The latest last words of this machine as a node of this cluster. It reads the root file system, which may
/// be slow.
///
/// `erase` removes the dumps that have such words. The firmware's store is small, so that is for machines on which no
/// other program empties it.
pub fn last_words(cluster: ClusterId, erase: bool) -> Option<NodeFailure> {
    if rustix::fs::statfs(RECORDS).is_ok_and(|mounted| mounted.f_type as u64 != MAGIC) {
        // Without it, there is nothing to read.
        let _ = mount("pstore", RECORDS, "pstore", MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC, None);
    }
    // In this order, a dump that is moved meanwhile is found.
    let fresh = search(Path::new(RECORDS), 0, cluster);
    if erase && fresh.is_some() {
        // All pieces of a dump go, and only one of them has the words.
        let is_of_reset = |path: &Path| lines(path).next().is_some_and(|head| head.starts_with(b"Emergency#"));
        let files = fs::read_dir(RECORDS).into_iter().flatten().flatten().map(|entry| entry.path());
        files.filter(|path| is_of_reset(path)).for_each(|path| _ = fs::remove_file(path));
    }
    fresh.into_iter().chain(search(Path::new(ARCHIVE), 2, cluster)).reduce(NodeFailure::merged)
}

fn search(directory: &Path, depth: u8, cluster: ClusterId) -> Option<NodeFailure> {
    let of_entry = |entry: fs::DirEntry| match entry.file_type().ok()? {
        kind if kind.is_dir() => search(&entry.path(), depth.checked_sub(1)?, cluster),
        kind if kind.is_file() && entry.file_name().as_encoded_bytes().starts_with(b"dmesg-") => {
            lines(&entry.path()).filter_map(|line| parse(&line, cluster)).reduce(NodeFailure::merged)
        }
        _ => None,
    };
    fs::read_dir(directory).ok()?.flatten().filter_map(of_entry).reduce(NodeFailure::merged)
}

/// The lines of a file, with bounded memory: a longer one comes in pieces.
fn lines(path: &Path) -> impl Iterator<Item = Vec<u8>> + use<> {
    let mut reader = File::open(path).ok().map(BufReader::new);
    let next = move || {
        let mut line = Vec::new();
        let read = reader.as_mut()?.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        read.is_ok_and(|bytes| bytes > 0).then_some(line)
    };
    std::iter::from_fn(next).take(LINES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Incarnation, NodeId};

    #[test]
    fn the_latest_words_of_this_cluster_are_found_in_the_archive() {
        let (ours, node) = (ClusterId(7), NodeId::new(2).unwrap());
        let dumped = |cluster, incarnation, stamp: &str| {
            let record = record(PrKey::new(cluster, node, Incarnation(incarnation)), 99, "it [had] to").to_string();
            format!("Emergency#1 Part1\n{}", record.replacen('>', stamp, 1))
        };
        let root = std::env::temp_dir().join(format!("quorate-pstore-{}", std::process::id()));
        fs::create_dir_all(root.join("17/001")).unwrap();
        for (name, text) in [
            ("dmesg-erst-1", dumped(ours, 4, ">[    1.5] ")),
            ("17/001/dmesg-efi_pstore-17", dumped(ours, 5, ">[  812.000001][  T312] ")),
            ("dmesg-erst-2", dumped(ClusterId(8), 6, ">[    1.5] ")),
            // A user chooses the name of a process that crashes.
            ("dmesg-erst-3", dumped(ours, 7, ">[    1.5] ").replace("<15>", "<6>[ 1.5] <15>")),
            ("dmesg-erst-4", "\0".repeat(100_000)),
        ] {
            fs::write(root.join(name), text).unwrap();
        }
        let want = NodeFailure::of_reset(node, Incarnation(5), 99, Text::of(b"it [had] to"));
        assert_eq!(search(&root, 2, ours), Some(want));
        fs::remove_dir_all(&root).unwrap();
    }
}

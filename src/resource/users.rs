//! Finds the users of a mounted file system. This only reads /proc and /sys, because the file system may hang.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, getpid, getppid, kill_process};

use super::context::Context;
use crate::drv::mount::{self, MountTable};

/// A process, with its directory in /proc.
struct Process(Pid, PathBuf);

impl Process {
    fn all() -> impl Iterator<Item = Process> {
        let process = |entry: fs::DirEntry| {
            Some(Process(Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?, entry.path()))
        };
        fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(process)
    }

    fn name(&self) -> String {
        format!("{} ({})", self.0.as_raw_nonzero(), read(&self.1.join("comm")).trim_end())
    }

    fn shares_namespace(&self) -> bool {
        fs::read_link(self.1.join("ns/mnt")).ok() == fs::read_link("/proc/self/ns/mnt").ok()
    }

    /// True if its mount namespace has the device with this number mounted: on `directory`, or anywhere.
    fn has_mounted(&self, number: &str, directory: Option<&str>) -> bool {
        let mut found = false;
        let _ = MountTable::of(&self.1).and_then(|table| {
            table.each(&mut |line| found |= line.number == number && directory.is_none_or(|path| line.is_on(path)))
        });
        found
    }
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Signals the processes that use the device with this number on this directory, and names them in the log.
pub fn signal(number: &str, directory: &str, signal: Signal, cx: &Context<'_>) {
    for process in Process::all().filter(|process| mount::use_of(&process.1, directory).is_some()) {
        // In a container the same path may be another file system.
        if !process.shares_namespace() && !process.has_mounted(number, Some(directory)) {
            continue;
        }
        let name = process.name();
        if [Some(Pid::INIT), Some(getpid()), getppid()].contains(&Some(process.0)) {
            cx.note(format_args!("{name} uses {directory}, and must not be killed"));
        } else if kill_process(process.0, signal).is_ok() {
            cx.note(format_args!("killed {name}, which uses {directory}"));
        }
    }
}

/// A process in another mount namespace that has the device with this number mounted.
pub fn in_other_namespace(number: &str) -> Option<String> {
    let holds = |process: &Process| !process.shares_namespace() && process.has_mounted(number, None);
    Process::all().find(holds).map(|process| process.name())
}

/// Describes what keeps a file system in use although its users were killed.
pub fn describe_remaining(number: &str, directory: &str) -> String {
    let path_in = |file: &Path| {
        let text = read(file);
        let mut paths = text.lines().filter_map(|line| line.split_ascii_whitespace().next());
        paths.find(|path| Path::new(path).starts_with(directory)).map(str::to_owned)
    };
    let mut devices = fs::read_dir("/sys/block").into_iter().flatten().flatten();
    if let Some(device) = devices.find(|device| path_in(&device.path().join("loop/backing_file")).is_some()) {
        return format!("the loop device /dev/{}", device.file_name().display());
    }
    for (what, list) in [("the swap file", "/proc/swaps"), ("the NFS export", "/proc/fs/nfs/exports")] {
        if let Some(path) = path_in(Path::new(list)) {
            return format!("{what} {path}");
        }
    }
    let namespace = || in_other_namespace(number).map(|name| format!("the mount namespace of {name}"));
    let found = mount::users(directory, 1).pop().or_else(namespace);
    found.unwrap_or_else(|| "the kernel, or by a process that has outlasted `umount -l`".into())
}

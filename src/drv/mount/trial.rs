//! Asks the driver of a file system about mount options, with fsopen(2) and fsconfig(2). The driver is given no device,
//! and nothing is mounted.

use std::os::fd::OwnedFd;

use rustix::io::{Errno, read};
use rustix::mount::{FsOpenFlags, fsconfig_set_flag, fsconfig_set_string, fsopen};

/// The options that name further devices. A driver looks those up at once, and btrfs reads them.
pub const DEVICE_OPTIONS: [&str; 4] = ["device", "journal_path", "logdev", "rtdev"];

/// An option with which a mount would fail.
#[derive(Debug, PartialEq, Eq)]
pub struct Refused<'a> {
    /// The option.
    pub option: &'a str,
    /// The driver's words, if it had any.
    pub reason: Option<String>,
}

/// The driver's verdict on its options.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// The kernel has no such driver.
    NoDriver,
    /// The mount may work. This is also the answer if the driver cannot be asked, as by a user other than root, or if
    /// it reads its options only when it mounts.
    NoObjection,
    /// The first option that it refuses.
    Refused(Refused<'a>),
}

/// Asks the driver of this type.
pub fn try_options<'a>(kind: &str, options: &[&'a str]) -> Verdict<'a> {
    let context = match fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC) {
        Ok(context) => context,
        Err(Errno::NODEV) => return Verdict::NoDriver,
        Err(_) => return Verdict::NoObjection,
    };
    for &option in options {
        let answer = match option.split_once('=') {
            Some((key, _)) if DEVICE_OPTIONS.contains(&key) => continue,
            Some((key, value)) => fsconfig_set_string(&context, key, value.trim_matches('"')),
            None => fsconfig_set_flag(&context, option),
        };
        let reason = last_error(&context);
        if answer == Err(Errno::INVAL) {
            return Verdict::Refused(Refused { option, reason });
        }
    }
    Verdict::NoObjection
}

/// Empties the log of the context. Each read gives one message, which begins with `e` if it is an error.
fn last_error(context: &OwnedFd) -> Option<String> {
    let (mut buffer, mut last) = ([0; 1024], None);
    while let Ok(length @ 1..) = read(context, &mut buffer) {
        if let Some(message) = buffer[..length].strip_prefix(b"e ") {
            last = Some(String::from_utf8_lossy(message).trim().to_owned());
        }
    }
    last
}

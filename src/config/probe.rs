//! The test of a heuristic.

use core::fmt::{self, Display};
use core::net::{IpAddr, SocketAddr};

use heapless::String;
use serde::{Deserialize, Serialize};

use crate::base::limits::{COMMAND_BYTES_MAX, INTERFACE_BYTES_MAX, PATH_BYTES_MAX};

/// One test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Probe {
    /// An ICMP echo is answered.
    Ping(IpAddr),
    /// A TCP connection can be made.
    Tcp(SocketAddr),
    /// This network interface has a carrier.
    Link(String<INTERFACE_BYTES_MAX>),
    /// The first block of this device can be read: a path, `wwid:ID` or `lun:N`.
    Disk(String<PATH_BYTES_MAX>),
    /// A program exits with code 0: its path and its arguments, with a NUL between them as in /proc/PID/cmdline.
    Program(String<COMMAND_BYTES_MAX>),
    /// A command line for /bin/sh exits with code 0.
    Shell(String<COMMAND_BYTES_MAX>),
}

impl Probe {
    /// `kind` in the configuration.
    pub const fn kind(&self) -> &'static str {
        match self {
            Probe::Ping(_) => "ping",
            Probe::Tcp(_) => "tcp",
            Probe::Link(_) => "link",
            Probe::Disk(_) => "disk",
            Probe::Program(_) | Probe::Shell(_) => "program",
        }
    }
}

/// The target, on one line of printable ASCII. A command is not shown, since it may contain a password.
impl Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Probe::Ping(ip) => ip.fmt(f),
            Probe::Tcp(address) => address.fmt(f),
            Probe::Link(name) => name.fmt(f),
            Probe::Disk(name) => name.fmt(f),
            Probe::Program(_) | Probe::Shell(_) => f.write_str("as configured"),
        }
    }
}

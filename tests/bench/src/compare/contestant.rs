//! The programs that are compared, and their timing.

use std::fmt;
use std::io::Read;
use std::path::PathBuf;

use anyhow::Result;
use fs_err as fs;
use serde::{Deserialize, Serialize};

use super::corosync::Corosync;

/// A program with a column in the table.
#[derive(Clone, Serialize, Deserialize)]
pub struct Contestant {
    pub name: String,
    pub program: Program,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Program {
    Quorate(PathBuf),
    Corosync(Corosync),
}

impl Contestant {
    pub fn is_quorate(&self) -> bool {
        matches!(self.program, Program::Quorate(_))
    }
}

/// The pause that a cluster is configured to tolerate.
#[derive(Clone, Copy, PartialEq)]
pub enum Timing {
    /// Each program's own default.
    Default,
    /// This many milliseconds. Of corosync's times, only the token timeout is set.
    Plain(u32),
    /// The same, with corosync tuned for the fastest fail-over.
    Tuned(u32),
}

impl Timing {
    pub fn max_pause_ms(self) -> Option<u32> {
        match self {
            Timing::Default => None,
            Timing::Plain(ms) | Timing::Tuned(ms) => Some(ms),
        }
    }
}

impl fmt::Display for Timing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Timing::Default => f.write_str("default timing"),
            Timing::Plain(ms) => write!(f, "tolerating {ms} ms, knet untuned"),
            Timing::Tuned(ms) => write!(f, "tolerating {ms} ms, corosync tuned"),
        }
    }
}

/// Random bytes, for keys and for the moment of a fault.
pub fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

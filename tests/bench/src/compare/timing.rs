//! The timing of a cluster, and the chance in a run.

use std::fmt;
use std::io::Read;

use anyhow::Result;
use fs_err as fs;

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

//! The name of one compiled configuration.

use core::fmt;
use core::str::FromStr;

use super::blob;

/// A version and the [`blob::fingerprint`] of its bytes. A stamp would not do, since it leaves out hooks, mounts and
/// the targets of heuristics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Revision {
    /// `cluster.version`.
    pub version: u32,
    /// Covers every setting.
    pub fingerprint: u64,
}

impl Revision {
    /// The revision of a blob that has this version.
    pub fn of(version: u32, blob: &[u8]) -> Revision {
        Revision { version, fingerprint: blob::fingerprint(blob) }
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.version, self.fingerprint)
    }
}

impl FromStr for Revision {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Revision, &'static str> {
        let parse = || {
            let (version, fingerprint) = text.split_once('-')?;
            Some(Revision { version: version.parse().ok()?, fingerprint: u64::from_str_radix(fingerprint, 16).ok()? })
        };
        parse().ok_or("a revision looks like 12-9f3a61c07be45d28; `quorate config get --json` shows the active one")
    }
}

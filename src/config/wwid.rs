//! The WWIDs that a configuration remembers: that of each data disk whose name could lead to another disk, and those of
//! the disks that were given up.

use heapless::{String, Vec};
use serde::{Deserialize, Serialize};

use super::refusal::{CheckError, refuse};

/// That of `naa.` and 32 hex digits.
const WWID_BYTES_MAX: usize = 36;
/// The number of given-up disks that are remembered.
pub const GIVEN_UP_MAX: usize = 16;
/// In place of a WWID: the disk is not bound to one.
pub const ANY: &str = "any";

/// A WWID as the kernel shows it, without `wwid:`.
pub type Wwid = String<WWID_BYTES_MAX>;

/// The disks that were given up and removed, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenUp(pub Vec<Wwid, GIVEN_UP_MAX>);

/// Is this a WWID that no other disk can have? Other kinds are free text, which may also differ between machines.
pub fn is_unique(wwid: &str) -> bool {
    let digits = wwid.strip_prefix("naa.").or(wwid.strip_prefix("eui.")).unwrap_or_default();
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    !digits.is_empty() && wwid.len() <= WWID_BYTES_MAX && digits.bytes().all(is_digit)
}

/// The unique WWID in a name such as `wwid:naa.6001405a-part2`.
pub fn in_name(device: &str) -> Option<&str> {
    super::device::lun_of(device).0.strip_prefix("wwid:").filter(|wwid| is_unique(wwid))
}

pub(super) fn check(path: &dyn core::fmt::Display, wwid: &str) -> Result<(), CheckError> {
    if is_unique(wwid) {
        return Ok(());
    }
    refuse!(
        "{path}";
        "{wwid:?} is not an NAA or EUI identifier";
        "copy it from /sys/block/DISK/device/wwid, e.g. \"naa.6001405f1c2a7e9d\""
    )
}

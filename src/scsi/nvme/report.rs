//! Decodes the answer to Reservation Report (NVM Express Base Specification 2.0, 7.5). Numbers are little-endian.
//!
//! | part | plain | extended |
//! |---|---|---|
//! | header: generation at 0, type at 4, number of entries at 5, persistence at 9 | 24 bytes | 64 bytes |
//! | entry: holder bit at 2 | 24 bytes: host at 8, key at 16 | 64 bytes: key at 8, host at 16 |

use super::command::type_of;
use crate::base::PrKey;
use crate::base::limits::{KEYS_MAX, REGISTRANTS_MAX};
use crate::scsi::{Held, Port, PrError, PrOutcome, PrReply, Registrant};

/// Room for the header and 127 extended entries: two pages, which every controller can transfer.
pub const REPORT_BYTES: usize = 8192;
const ENTRIES_MAX: usize = REPORT_BYTES / 64 - 1;
const _: () = assert!(ENTRIES_MAX <= KEYS_MAX && ENTRIES_MAX <= REGISTRANTS_MAX);

/// A host identifier, in the order in which it is printed. One of 64 bits fills the first half.
pub type HostId = [u8; 16];

/// One registrant. A target may list a host once for each of its controllers.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    /// The host.
    pub host: HostId,
    /// Its key, which may be 0.
    pub key: PrKey,
    holds: bool,
}

/// A report whose entries have all arrived.
#[derive(Debug)]
pub struct Report<'a> {
    bytes: &'a [u8; REPORT_BYTES],
    count: usize,
    extended: bool,
}

impl<'a> Report<'a> {
    /// `Overflow` if the target has more than 127 entries.
    pub fn parse(bytes: &'a [u8; REPORT_BYTES], extended: bool) -> Result<Report<'a>, PrError> {
        let count = u16::from_le_bytes(field(bytes, 5)).into();
        if count > ENTRIES_MAX { Err(PrError::Overflow) } else { Ok(Report { bytes, count, extended }) }
    }

    /// All registrants, in the target's order.
    pub fn entries(&self) -> impl Iterator<Item = Entry> {
        let (size, key_at, host_at) = if self.extended { (64, 8, 16..32) } else { (24, 16, 8..16) };
        self.bytes.chunks_exact(size).skip(1).take(self.count).map(move |entry| {
            let mut host = HostId::default();
            host[..host_at.len()].copy_from_slice(&entry[host_at.clone()]);
            Entry { host, key: PrKey(u64::from_le_bytes(field(entry, key_at))), holds: entry[2] & 1 != 0 }
        })
    }

    /// True if the registrations will survive a power loss.
    pub fn persists(&self) -> bool {
        self.bytes[9] == 1
    }

    /// The answer to READ KEYS.
    pub fn keys(&self) -> PrReply {
        PrReply::Keys { generation: self.generation(), keys: self.entries().map(|one| one.key).collect() }
    }

    /// The answer to READ FULL STATUS.
    pub fn registrants(&self) -> PrReply {
        let registrant = |one: Entry| Registrant { key: one.key, port: Port::named(&one.host) };
        PrReply::Registrants(self.entries().map(registrant).collect())
    }

    /// The answer to READ RESERVATION. `Malformed` for an unknown type, or for a reservation without a holder.
    pub fn reservation(&self) -> PrOutcome {
        let holder = self.entries().find(|one| one.holds);
        let held = match (type_of(self.bytes[4]), holder) {
            _ if self.bytes[4] == 0 => None,
            // SCSI names no holder for the All Registrants types.
            (Some(kind @ (7 | 8)), _) => Some(Held { key: PrKey(0), kind }),
            (Some(kind), Some(Entry { key, .. })) => Some(Held { key, kind }),
            _ => return Err(PrError::Malformed),
        };
        Ok(PrReply::Reservation { generation: self.generation(), held })
    }

    fn generation(&self) -> u32 {
        u32::from_le_bytes(field(self.bytes, 0))
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    core::array::from_fn(|index| bytes[at + index])
}

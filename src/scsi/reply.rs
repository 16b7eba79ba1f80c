//! Decodes the data of PR IN commands.
//!
//! The data come from another machine, so all lengths are checked and nothing here panics. A truncated answer is an
//! error and never a shorter list, because a node resets itself if its key is missing.

use core::fmt;

use heapless::Vec;

use super::cdb::{
    CAPABILITIES_BYTES, FULL_STATUS_BYTES_MAX, KEY_BYTES, REGISTRANT_BYTES, REPLY_HEADER_BYTES, RESERVATION_BYTES,
};
use super::{Capabilities, Held, Port, PrError, PrOutcome, PrReply, Registrant, is_type};
use crate::base::PrKey;
use crate::base::limits::KEYS_MAX;

/// READ KEYS (SPC-4 6.15.2): PRGENERATION, ADDITIONAL LENGTH, keys of 8 bytes.
///
/// More than `KEYS_MAX` keys are an `Overflow`, even if a part of them arrived. A zero key is `Malformed`: it cannot be
/// registered, so the target did not fill that part of the buffer.
pub fn keys(data: &[u8]) -> PrOutcome {
    let (generation, list_bytes) = header(data)?;
    if list_bytes > KEYS_MAX * KEY_BYTES {
        return Err(PrError::Overflow);
    }
    let list = data.get(REPLY_HEADER_BYTES..REPLY_HEADER_BYTES + list_bytes).ok_or(PrError::Malformed)?;
    let (chunks, rest) = list.as_chunks::<KEY_BYTES>();
    if !rest.is_empty() {
        return Err(PrError::Malformed);
    }
    let mut keys = Vec::new();
    for chunk in chunks {
        let key = PrKey(u64::from_be_bytes(*chunk));
        if key.0 == 0 {
            return Err(PrError::Malformed);
        }
        keys.push(key).map_err(|_| PrError::Overflow)?;
    }
    Ok(PrReply::Keys { generation, keys })
}

/// READ RESERVATION (SPC-4 6.15.3): only the header if there is no reservation, otherwise one descriptor of 16 bytes.
///
/// An unknown type or a scope other than the logical unit is `Malformed`, because we would not know which nodes the
/// reservation blocks.
pub fn reservation(data: &[u8]) -> PrOutcome {
    let (generation, descriptor_bytes) = header(data)?;
    if descriptor_bytes == 0 {
        return Ok(PrReply::Reservation { generation, held: None });
    }
    if descriptor_bytes != RESERVATION_BYTES - REPLY_HEADER_BYTES {
        return Err(PrError::Malformed);
    }
    let data = data.first_chunk::<RESERVATION_BYTES>().ok_or(PrError::Malformed)?;
    let key = PrKey(be64(data, 8));
    let (scope, kind) = (data[21] >> 4, data[21] & 0x0f);
    if scope != 0 || !is_type(kind) {
        return Err(PrError::Malformed);
    }
    Ok(PrReply::Reservation { generation, held: Some(Held { key, kind }) })
}

/// READ FULL STATUS (SPC-4 6.15.5): the header, then a descriptor for each registration, which ends with a TransportID
/// of variable length.
pub fn registrants(data: &[u8]) -> PrOutcome {
    let mut all = Vec::new();
    each_registrant(data, |Registration { key, initiator, .. }| {
        all.push(Registrant { key, port: initiator.port()? }).map_err(|_| PrError::Overflow)
    })?;
    Ok(PrReply::Registrants(all))
}

/// A descriptor of READ FULL STATUS.
#[derive(Debug, Clone, Copy)]
pub struct Registration<'a> {
    /// The key.
    pub key: PrKey,
    /// The relative target port; `None` if the registration is for all of them.
    pub target_port: Option<u16>,
    /// The initiator port.
    pub initiator: TransportId<'a>,
}

/// Decodes READ FULL STATUS one registration at a time, including the initiator names. Returns PRGENERATION.
pub fn each_registrant<'a>(
    data: &'a [u8],
    mut take: impl FnMut(Registration<'a>) -> Result<(), PrError>,
) -> Result<u32, PrError> {
    let (generation, list_bytes) = header(data)?;
    if list_bytes > FULL_STATUS_BYTES_MAX - REPLY_HEADER_BYTES {
        return Err(PrError::Overflow);
    }
    let mut list = data.get(REPLY_HEADER_BYTES..REPLY_HEADER_BYTES + list_bytes).ok_or(PrError::Malformed)?;
    while !list.is_empty() {
        let (fixed, rest) = list.split_first_chunk::<REGISTRANT_BYTES>().ok_or(PrError::Malformed)?;
        // ADDITIONAL DESCRIPTOR LENGTH is the lower half of these 8 bytes.
        let (id, rest) = rest.split_at_checked(be64(fixed, 16) as u32 as usize).ok_or(PrError::Malformed)?;
        let key = PrKey(be64(fixed, 0));
        if key.0 == 0 {
            return Err(PrError::Malformed);
        }
        let is_for_all_ports = fixed[12] & 0x02 != 0;
        let target_port = (!is_for_all_ports).then(|| u16::from_be_bytes([fixed[18], fixed[19]]));
        take(Registration { key, target_port, initiator: TransportId(id) })?;
        list = rest;
    }
    Ok(generation)
}

/// A TransportID, which names an initiator port (SPC-4 7.6.4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransportId<'a>(pub &'a [u8]);

impl<'a> TransportId<'a> {
    const FIBRE_CHANNEL: u8 = 0;
    const ISCSI: u8 = 5;
    const SAS: u8 = 6;

    fn protocol(self) -> Option<u8> {
        self.0.first().map(|first| first & 0x0f)
    }

    /// The port name on Fibre Channel and SAS.
    fn number(self) -> Option<u64> {
        let at = match self.protocol()? {
            TransportId::FIBRE_CHANNEL => 8,
            TransportId::SAS => 4,
            _ => return None,
        };
        self.0.get(at..)?.first_chunk().map(|name| u64::from_be_bytes(*name))
    }

    /// The name of an iSCSI initiator. In the longer format a comma and the session id follow.
    fn name(self) -> Option<&'a [u8]> {
        let text = self.0.get(4..).filter(|_| self.protocol() == Some(TransportId::ISCSI))?;
        text.split(|byte| matches!(byte, 0 | b',')).next()
    }

    /// The name and the ISID of an iSCSI session, if the TransportID has the longer format.
    pub fn iscsi_session(self) -> Option<(&'a str, [u8; 6])> {
        let name = self.name()?;
        let digits = self.0.get(4 + name.len()..)?.strip_prefix(b",i,0x")?.split(|byte| *byte == 0).next()?;
        if digits.len() != 12 || !digits.iter().all(u8::is_ascii_hexdigit) {
            return None;
        }
        let [_, _, isid @ ..] = u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?.to_be_bytes();
        Some((str::from_utf8(name).ok()?, isid))
    }

    /// The port identifier. `Malformed` if the TransportID is truncated.
    fn port(self) -> Result<Port, PrError> {
        let bytes = match self.protocol() {
            None => return Err(PrError::Malformed),
            Some(TransportId::FIBRE_CHANNEL | TransportId::SAS) => {
                return self.number().map(Port).ok_or(PrError::Malformed);
            }
            Some(TransportId::ISCSI) => self.name().ok_or(PrError::Malformed)?,
            Some(_) => self.0,
        };
        Ok(Port::named(bytes))
    }
}

impl fmt::Display for TransportId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.number(), self.name()) {
            (Some(number), _) => write!(f, "{number:016x}"),
            (None, Some(name)) => name.escape_ascii().fmt(f),
            (None, None) => self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}")),
        }
    }
}

/// REPORT CAPABILITIES (SPC-4 6.15.4): 8 bytes; byte 2 bit 0 PTPL_C, byte 3 bit 7 TMV and bit 0 PTPL_A, byte 4 bit 5
/// WR_EX_RO.
pub fn capabilities(data: &[u8]) -> PrOutcome {
    let data = data.first_chunk::<CAPABILITIES_BYTES>().ok_or(PrError::Malformed)?;
    if usize::from(u16::from_be_bytes([data[0], data[1]])) < CAPABILITIES_BYTES {
        return Err(PrError::Malformed);
    }
    let mask_valid = data[3] & 0x80 != 0;
    Ok(PrReply::Capabilities(Capabilities {
        ptpl_capable: data[2] & 0x01 != 0,
        ptpl_active: data[3] & 0x01 != 0,
        write_exclusive_registrants_only: !mask_valid || data[4] & 0x20 != 0,
        slow_abort: None,
    }))
}

/// PRGENERATION, and ADDITIONAL LENGTH in bytes. The latter is the full length at the target, not what it sent.
fn header(data: &[u8]) -> Result<(u32, usize), PrError> {
    let header = data.first_chunk::<REPLY_HEADER_BYTES>().ok_or(PrError::Malformed)?;
    let both = be64(header, 0);
    // 32 bits fit into usize: drv::sys asserts 64 bits.
    Ok(((both >> 32) as u32, both as u32 as usize))
}

/// The 8 bytes at a constant offset of an array, in big-endian order.
fn be64<const N: usize>(data: &[u8; N], at: usize) -> u64 {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&data[at..at + 8]);
    u64::from_be_bytes(bytes)
}

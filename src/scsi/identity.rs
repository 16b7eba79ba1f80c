//! Asks a logical unit for its name, and recognizes LIO: INQUIRY with the Device Identification page (SPC-4 6.6,
//! 7.8.6).

use super::{PrError, PrOutcome, PrReply};

/// Buffer size for the page. Arrays with many ports report a few hundred bytes.
pub const PAGE_BYTES: usize = 1024;
const PAGE_CODE: u8 = 0x83;
/// The designator type of an NAA name.
const NAA: u8 = 3;
/// The designator type of a name in text form, which Linux prefers to all others (`designator_prio` in scsi_lib.c).
const SCSI_NAME_STRING: u8 = 8;
/// Association and type of the designator with the relative target port.
const TARGET_PORT: u8 = 0x14;
/// The first bytes of an NAA name with LIO's company id, 001405h. The last four bits belong to the serial number.
const LIO_NAA: u32 = 0x6001_4050;
/// Association and type of the designators that follow the NAA name on LIO: T10 vendor id, relative target port, target
/// port group, logical unit group, name of the port (`spc_emulate_evpd_83` in drivers/target/target_core_spc.c). A
/// maker of appliances can configure vendor and company id, and can leave designators out. So a LIO may go
/// unrecognized, and no fence relies on this.
const LIO_DESIGNATORS: [u8; 5] = [0x01, 0x14, 0x15, 0x06, 0x18];
/// The CDB.
pub const INQUIRY: [u8; 6] = [0x12, 1, PAGE_CODE, (PAGE_BYTES >> 8) as u8, PAGE_BYTES as u8, 0];

/// Does the page name the logical unit with this WWID? Only `naa.` and `eui.` names are known, as sysfs spells them.
pub fn names(page: &[u8], wwid: &str) -> bool {
    let (wanted_kind, digits) = match wwid.split_once('.') {
        Some(("eui", digits)) => (2, digits),
        Some(("naa", digits)) => (NAA, digits),
        _ => return false,
    };
    let byte = |at: usize| u8::from_str_radix(digits.get(2 * at..2 * at + 2)?, 16).ok();
    designators(page).any(|(kind, name)| match kind {
        SCSI_NAME_STRING => name.get(..wwid.len()).is_some_and(|text| text.eq_ignore_ascii_case(wwid.as_bytes())),
        kind if kind == wanted_kind => {
            2 * name.len() == digits.len() && name.iter().enumerate().all(|(at, value)| byte(at) == Some(*value))
        }
        _ => false,
    })
}

/// The relative target port through which the page has come. They are numbered from 1.
pub fn target_port(page: &[u8]) -> Option<u16> {
    let (_, name) = designators(page).find(|(kind, _)| *kind == TARGET_PORT)?;
    name.last_chunk().map(|port| u16::from_be_bytes(*port)).filter(|port| *port != 0)
}

/// Decodes the answer to `PrCommand::Identify`.
///
/// # Errors
/// `Malformed` for another page, or one that was cut short although there was room: it might have shown LIO.
pub fn reply(page: &[u8]) -> PrOutcome {
    let [_, PAGE_CODE, high, low, rest @ ..] = page else { return Err(PrError::Malformed) };
    if rest.len() < usize::from(u16::from_be_bytes([*high, *low])) && page.len() < PAGE_BYTES {
        return Err(PrError::Malformed);
    }
    let has_company_id = designators(page).any(|(kind, name)| {
        kind == NAA && name.first_chunk().is_some_and(|head| u32::from_be_bytes(*head) & !0xf == LIO_NAA)
    });
    let kinds = designators(page).map(|(kind, _)| kind).filter(|kind| *kind != NAA);
    Ok(PrReply::Identity { lio: has_company_id || kinds.take(LIO_DESIGNATORS.len()).eq(LIO_DESIGNATORS) })
}

/// The complete designators of the page. Each comes with its type in bits 0 to 3, and its association in bits 4 and 5.
/// That is 0 for a name of the logical unit, and not of a port or the device.
fn designators(page: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    let mut rest = if let [_, PAGE_CODE, _, _, descriptors @ ..] = page { descriptors } else { &[] };
    core::iter::from_fn(move || {
        let [_, kind, _, length, tail @ ..] = rest else { return None };
        let (name, next) = tail.split_at_checked(usize::from(*length))?;
        rest = next;
        Some((kind & 0x3f, name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lio_is_recognized_by_its_company_id_or_by_the_order_of_its_designators() {
        let naa = |head: u32| [&[1, 0x03, 0, 16], &head.to_be_bytes()[..], &[0; 12]].concat();
        let others = |kinds: &[u8]| kinds.iter().flat_map(|kind| [1, *kind, 0, 4, 0, 0, 0, 1]).collect::<Vec<u8>>();
        let of_lio = others(&[0x01, 0x94, 0x95, 0x06, 0x98, 0xa8]);
        for (name, others, lio) in [
            (naa(0x6001_405a), Vec::new(), true),
            (naa(0x6e84_3b6a), of_lio.clone(), true),
            (Vec::new(), of_lio, true),
            (naa(0x6001_404a), others(&[0x01, 0x94, 0x95, 0x98]), false),
            (Vec::new(), Vec::new(), false),
        ] {
            let page = [&[0, PAGE_CODE, 0, (name.len() + others.len()) as u8], &name[..], &others].concat();
            assert_eq!(reply(&page), Ok(PrReply::Identity { lio }), "{page:02x?}");
            assert!((0..page.len()).all(|length| reply(&page[..length]) == Err(PrError::Malformed)));
        }
    }

    #[test]
    fn only_a_name_of_the_logical_unit_counts() {
        let port = [1, 0x13, 0, 8, 0x50, 1, 2, 3, 4, 5, 6, 7];
        let unit = [1, 0x03, 0, 8, 0x60, 1, 2, 3, 4, 5, 6, 0xab];
        let page = [&[0, PAGE_CODE, 0, 40], &port[..], &unit, &[3, 8, 0, 12], b"eui.00AB\0\0\0\0"].concat();
        for (wwid, named) in [
            ("naa.60010203040506ab", true),
            ("eui.00AB", true),
            ("naa.60010203040506ac", false),
            ("naa.60010203040506ab00", false),
            ("eui.60010203040506ab", false),
            ("naa.5001020304050607", false),
        ] {
            assert_eq!(names(&page, wwid), named, "{wwid}");
        }
        assert!((0..28).all(|length| !names(&page[..length], "naa.60010203040506ab")));
    }
}

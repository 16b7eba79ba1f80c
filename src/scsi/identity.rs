//! Asks a logical unit for its name: INQUIRY with the Device Identification page (SPC-4 6.6, 7.8.6).

/// Buffer size for the page. Arrays with many ports report a few hundred bytes.
pub const PAGE_BYTES: usize = 1024;
const PAGE_CODE: u8 = 0x83;
/// The designator type of a name in text form, which Linux prefers to all others (`designator_prio` in scsi_lib.c).
const SCSI_NAME_STRING: u8 = 8;
/// The CDB.
pub const INQUIRY: [u8; 6] = [0x12, 1, PAGE_CODE, (PAGE_BYTES >> 8) as u8, PAGE_BYTES as u8, 0];

/// Does the page name the logical unit with this WWID? Only `naa.` and `eui.` names are known, as sysfs spells them.
pub fn names(page: &[u8], wwid: &str) -> bool {
    let (wanted_kind, digits) = match wwid.split_once('.') {
        Some(("eui", digits)) => (2, digits),
        Some(("naa", digits)) => (3, digits),
        _ => return false,
    };
    let byte = |at: usize| u8::from_str_radix(digits.get(2 * at..2 * at + 2)?, 16).ok();
    let [_, PAGE_CODE, _, _, descriptors @ ..] = page else { return false };
    let mut rest = descriptors;
    while let [_, kind, _, length, tail @ ..] = rest
        && let Some((name, next)) = tail.split_at_checked(usize::from(*length))
    {
        // Bits 4 and 5 are the association. It is 0 for a name of the logical unit, and not of a port or the device.
        let is_wanted = match kind & 0x3f {
            SCSI_NAME_STRING => name.get(..wwid.len()).is_some_and(|text| text.eq_ignore_ascii_case(wwid.as_bytes())),
            kind if kind == wanted_kind => {
                2 * name.len() == digits.len() && name.iter().enumerate().all(|(at, value)| byte(at) == Some(*value))
            }
            _ => false,
        };
        if is_wanted {
            return true;
        }
        rest = next;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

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

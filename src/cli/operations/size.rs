//! Sizes on the command line.

/// Parses a size such as `10G` into bytes. The units are powers of 1024, as in LVM.
pub(super) fn parse(text: &str) -> Result<u64, String> {
    if text.starts_with('+') {
        return Err("write the whole new size, so that the command can be repeated".into());
    }
    let (number, unit) = text.split_at(text.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(text.len()));
    let shift = match unit.to_ascii_uppercase().as_str() {
        "M" | "MIB" => Some(20),
        "G" | "GIB" => Some(30),
        "T" | "TIB" => Some(40),
        _ => None,
    };
    let bytes = number.parse::<u64>().ok().zip(shift).and_then(|(number, shift)| number.checked_mul(1 << shift));
    bytes.filter(|bytes| *bytes > 0).ok_or_else(|| "write a size such as 500M, 10G or 2T".into())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_size_is_whole_and_has_a_unit() {
        assert_eq!(["500M", "10g", "2TiB"].map(super::parse), [Ok(500 << 20), Ok(10 << 30), Ok(2 << 40)]);
        for text in ["", "10", "G", "0M", "+1G", "-1G", "1.5G", "10GB", "99999999999T"] {
            assert!(super::parse(text).is_err(), "{text}");
        }
    }
}

//! Text form of the flags.

use core::fmt;

use super::NodeFlags;

/// One letter per bit in the order of the bits, `-` where it is not set: `WRQ-DA-S`.
///
/// W warm, R registered, Q quorate, C cannot fence, D quorum disk, A data disks, G gate open, S score reached.
impl fmt::Display for NodeFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut letters = *b"--------";
        for (bit, letter) in b"WRQCDAGS".iter().enumerate() {
            if self.bits() & (1 << bit) != 0 {
                letters[bit] = *letter;
            }
        }
        // `pad` honours the width that tables ask for.
        f.pad(core::str::from_utf8(&letters).unwrap_or("?"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bit_has_a_letter() {
        use crate::base::limits::FRAME_BYTES_MAX;
        let mut text = heapless::String::<FRAME_BYTES_MAX>::new();
        for flags in [NodeFlags::empty(), NodeFlags::all(), NodeFlags::WARM | NodeFlags::QDISK_OK | NodeFlags::SCORE_OK]
        {
            fmt::write(&mut text, format_args!("{flags} ")).unwrap();
        }
        assert_eq!(text, "-------- WRQCDAGS W---D--S ");
    }
}

//! MAC addresses as text.

use core::fmt;

/// The length of a MAC address as text.
pub const TEXT_BYTES: usize = 17;

/// Reads six pairs of hex digits, separated by colons, or by dashes as Hyper-V shows them.
pub fn parse(text: &str) -> Option<[u8; 6]> {
    let (mut mac, mut pairs) = ([0; 6], text.split([':', '-']));
    for byte in &mut mac {
        let pair = pairs.next().filter(|pair| pair.len() == 2 && pair.bytes().all(|b| b.is_ascii_hexdigit()))?;
        *byte = u8::from_str_radix(pair, 16).ok()?;
    }
    pairs.next().is_none().then_some(mac)
}

/// The address as `ip link` shows it.
pub fn text(mac: [u8; 6]) -> impl fmt::Display {
    fmt::from_fn(move |f| {
        write!(f, "{:02x}", mac[0])?;
        mac[1..].iter().try_for_each(|byte| write!(f, ":{byte:02x}"))
    })
}

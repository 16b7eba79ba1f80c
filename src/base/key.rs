//! The cluster key: signing, and encrypting one configuration's secrets under another's key.

use core::fmt;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::ConfigStamp;

/// Bytes of a signature (HMAC-SHA-256).
pub const TAG_BYTES: usize = 32;

/// Domain separator for [`Key::pad`]. No frame and no disk record begins with it.
const PAD: &[u8] = b"quorate: pad of ";

/// The cluster key, prepared for HMAC. Its Debug output hides it.
#[derive(Clone)]
pub struct Key {
    /// Kept for comparison with other keys.
    bytes: [u8; 32],
    mac: Hmac<Sha256>,
}

impl Key {
    /// Prepares a key from the configuration.
    pub fn new(key: &[u8; 32]) -> Key {
        Key { bytes: *key, mac: Hmac::new_from_slice(key).expect("HMAC takes a key of any length") }
    }

    fn over(&self, parts: &[&[u8]]) -> Hmac<Sha256> {
        parts.iter().fold(self.mac.clone(), |mac, part| mac.chain_update(part))
    }

    /// Identifies the key without revealing it.
    pub fn id(&self) -> u32 {
        let tag = self.tag(&[b"quorate: which key"]);
        u32::from_le_bytes([tag[0], tag[1], tag[2], tag[3]])
    }

    /// HMAC-SHA-256 over the concatenated parts.
    pub fn tag(&self, parts: &[&[u8]]) -> [u8; TAG_BYTES] {
        self.over(parts).finalize().into_bytes().into()
    }

    /// Checks a signature in constant time.
    pub fn verifies(&self, parts: &[&[u8]], tag: &[u8]) -> bool {
        self.over(parts).verify_slice(tag).is_ok()
    }

    /// One-time pad that hides the secret named `what` of a configuration from nodes without this key. Each secret of
    /// each configuration has its own pad. Two configurations with the same version, digest and key would share pads.
    pub fn pad(&self, what: &str, config: ConfigStamp) -> [u8; 32] {
        self.tag(&[PAD, what.as_bytes(), &[0], &config.version.to_le_bytes(), &config.digest.to_le_bytes()])
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Key {}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

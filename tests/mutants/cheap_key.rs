// A FAKE of the cluster key's signature, for the simulators only. build.rs puts the real key into the module `real`.
//
// HMAC-SHA-256 would take nearly a third of their time. This tag also depends on the key and on every byte, which is
// all that simulated damage and simulated strangers can find out. Ids and pads are the real ones.

pub use real::TAG_BYTES;

use super::ConfigStamp;

/// Odd, so that a multiplication by it loses nothing.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    real: real::Key,
    seed: u64,
}

/// For a given word this maps different states to different states, so a change of one word always shows.
fn mix(state: u64, word: u64) -> u64 {
    let product = (state ^ word).wrapping_mul(GOLDEN_RATIO);
    product ^ product >> 29
}

fn absorb(state: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    words.chain(rest.iter().map(|byte| u64::from(*byte))).fold(mix(state, bytes.len() as u64), mix)
}

impl Key {
    pub fn new(key: &[u8; 32]) -> Key {
        Key { real: real::Key::new(key), seed: absorb(0, key) }
    }

    pub fn id(&self) -> u32 {
        self.real.id()
    }

    pub fn pad(&self, what: &str, config: ConfigStamp) -> [u8; 32] {
        self.real.pad(what, config)
    }

    pub fn tag(&self, parts: &[&[u8]]) -> [u8; TAG_BYTES] {
        let mut state = match parts {
            [whole] => absorb(self.seed, whole),
            _ => absorb(self.seed, &parts.concat()),
        };
        let mut tag = [0; TAG_BYTES];
        for word in tag.as_chunks_mut().0 {
            state = mix(state, self.seed);
            *word = state.to_le_bytes();
        }
        tag
    }

    pub fn verifies(&self, parts: &[&[u8]], tag: &[u8]) -> bool {
        self.tag(parts) == tag
    }
}

//! Access to a machine's serial consoles and to its agent's socket. It is local to each node and not part of the
//! configuration's stamp.

use core::fmt::{self, Display, Formatter};
use core::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// Bytes of a salt.
pub const SALT_BYTES: usize = 16;
/// Bytes of a hash.
pub const HASH_BYTES: usize = 32;
/// Allowed PBKDF2 iteration counts. Fewer would make brute force cheap; more would make a login take minutes on a slow
/// machine.
pub const ITERATIONS: RangeInclusive<u32> = 10_000..=2_000_000;
/// Seconds in a day.
pub const IDLE_S_MAX: u32 = 86_400;
/// The scheme identifier in an encoded password hash.
const SCHEME: &str = "pbkdf2-sha256";

/// Login at a serial console.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// The password.
    pub password: Password,
    /// Seconds of inactivity after which the console logs out; 0: never.
    pub idle_s: u32,
}

/// Hash of a password: PBKDF2 with HMAC-SHA-256.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password {
    /// Iterations of PBKDF2.
    pub iterations: u32,
    /// Random, and different for each password.
    pub salt: [u8; SALT_BYTES],
    /// The derived key.
    pub hash: [u8; HASH_BYTES],
}

impl Password {
    /// Reads `pbkdf2-sha256$ITERATIONS$SALT$HASH`.
    pub fn parse(written: &str) -> Option<Password> {
        let mut parts = written.split('$');
        let (scheme, iterations, salt, hash) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        if scheme != SCHEME || parts.next().is_some() || !iterations.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        Some(Password { iterations: iterations.parse().ok()?, salt: bytes(salt)?, hash: bytes(hash)? })
    }
}

/// The text that [`Password::parse`] reads.
impl Display for Password {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}${}$", self.iterations)?;
        self.salt.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_str("$")?;
        self.hash.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Reads two hex digits for each byte.
fn bytes<const N: usize>(hex: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    let digits = hex.as_bytes();
    if digits.len() != 2 * N {
        return None;
    }
    for (byte, pair) in bytes.iter_mut().zip(digits.chunks(2)) {
        for digit in pair {
            *byte = *byte << 4 | char::from(*digit).to_digit(16)? as u8;
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_hash_can_be_written_and_parsed() {
        let password = Password { iterations: 10_000, salt: [0x0f; SALT_BYTES], hash: [0xa5; HASH_BYTES] };
        let text = std::format!("{password}");
        assert_eq!(text, std::format!("pbkdf2-sha256$10000${}${}", "0f".repeat(16), "a5".repeat(32)));
        assert_eq!(Password::parse(&text), Some(password));
        for (old, new) in [
            ("sha256", "sha1"),
            ("$10000", "$+10000"),
            ("$10000", "$"),
            ("$10000", "$99999999999"),
            ("$0f", "$$0f"),
            ("$0f", "$"),
            ("$0f", "$0f0f"),
            ("$0f", "$0g"),
            ("$a5", "$"),
        ] {
            let wrong = text.replacen(old, new, 1);
            assert_ne!(wrong, text);
            assert_eq!(Password::parse(&wrong), None, "{wrong}");
        }
        assert_eq!(Password::parse(&(text.clone() + "$")), None);
        assert_eq!(Password::parse("secret"), None);
    }
}

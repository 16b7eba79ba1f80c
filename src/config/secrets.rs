//! Encrypts a compiled configuration that is sent to another node or stored on the quorum disk.
//!
//! Format 3 is encrypted as a whole, with XChaCha20-Poly1305:
//!
//! | bytes | content |
//! |---|---|
//! | 0..6 | magic and format, as in the blob. quorate 0.2 reads no further, and names the format |
//! | 6..8 | 1, little-endian |
//! | 8..12 | zero |
//! | 12..36 | nonce |
//! | 36..52 | tag, which also covers the stamp and bytes 0..12 |
//! | 52.. | the blob |
//!
//! The nonce is an HMAC of the stamp and the blob. So two blobs never share one, even if their stamps are equal, and
//! all nodes write the same bytes to the quorum disk.
//!
//! Format 2 hides only its keys and the hash of its password, by XOR with pads.

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};

use super::blob::{self, BlobError};
use super::{Cluster, Format};
use crate::base::limits::BLOB_BYTES_MAX;
use crate::base::{ConfigStamp, Key};

const HEAD: [u8; 12] = *b"QRTC\x03\0\x01\0\0\0\0\0";
const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;
const OVERHEAD_BYTES: usize = HEAD.len() + NONCE_BYTES + TAG_BYTES;
const _: () = assert!(OVERHEAD_BYTES <= blob::SPARE_BYTES);

/// Domain separators. No frame and no disk record begins with them.
const FOR_KEY: &[u8] = b"quorate: key of a covered configuration";
const FOR_NONCE: &[u8] = b"quorate: nonce of a covered configuration";

/// Writes the configuration that has this stamp into `buffer`, for a reader who has `key`. Returns its length.
pub fn cover(cluster: &mut Cluster, key: &Key, config: ConfigStamp, buffer: &mut [u8]) -> Result<usize, BlobError> {
    if cluster.format == Format::Two {
        toggle_secrets(cluster, key, config);
        let length = blob::encode(cluster, buffer).map(<[u8]>::len);
        toggle_secrets(cluster, key, config);
        return length;
    }
    let (front, rest) = buffer.split_at_mut_checked(OVERHEAD_BYTES).ok_or(BlobError::Full)?;
    let length = blob::encode(cluster, rest)?.len();
    let (blob, context) = (&mut rest[..length], context(config));
    let nonce: [u8; NONCE_BYTES] = *key.tag(&[FOR_NONCE, &context, blob]).first_chunk().expect("a tag is longer");
    let tag = cipher(key).encrypt_inout_detached(&nonce.into(), &context, blob.into()).map_err(|_| BlobError::Full)?;
    front[..HEAD.len()].copy_from_slice(&HEAD);
    front[HEAD.len()..][..NONCE_BYTES].copy_from_slice(&nonce);
    front[HEAD.len() + NONCE_BYTES..].copy_from_slice(&tag);
    Ok(OVERHEAD_BYTES + length)
}

/// Reads what [`cover`] has written. With a wrong key or stamp the bytes stay as they are, and the result is `None`,
/// or in format 2 a configuration with wrong secrets. So the caller compares the stamp.
pub fn uncover(bytes: &mut [u8], key: &Key, config: ConfigStamp) -> Result<Option<Cluster>, BlobError> {
    if !is_encrypted(bytes) {
        let mut cluster = blob::decode(bytes)?;
        toggle_secrets(&mut cluster, key, config);
        return Ok(Some(cluster).filter(|cluster| cluster.format == Format::Two));
    }
    let (nonce, rest) = bytes[HEAD.len()..].split_first_chunk_mut::<NONCE_BYTES>().ok_or(BlobError::Short)?;
    let (tag, blob) = rest.split_first_chunk_mut::<TAG_BYTES>().ok_or(BlobError::Short)?;
    match cipher(key).decrypt_inout_detached(&(*nonce).into(), &context(config), blob.into(), &(*tag).into()) {
        Ok(()) => blob::decode(blob).map(Some),
        Err(_) => Ok(None),
    }
}

/// Is this a configuration that [`cover`] has encrypted as a whole?
pub fn is_encrypted(bytes: &[u8]) -> bool {
    bytes.starts_with(&HEAD) && bytes.len() <= BLOB_BYTES_MAX
}

/// The key that covers a configuration for a peer which signs with `shared`.
///
/// Format 3 is covered only with a secret that it names itself. A new secret without a `previous_key` therefore never
/// travels under the old one.
pub fn key_for_peer(cluster: &Cluster, shared: &Key) -> Key {
    let is_previous = cluster.previous_key.is_some_and(|previous| Key::new(&previous) == *shared);
    if cluster.format == Format::Two || is_previous { shared.clone() } else { Key::new(&cluster.key) }
}

fn cipher(key: &Key) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(&key.tag(&[FOR_KEY]).into())
}

/// The bytes that are authenticated beside the blob.
fn context(config: ConfigStamp) -> [u8; HEAD.len() + 8] {
    let mut context = [0; HEAD.len() + 8];
    context[..HEAD.len()].copy_from_slice(&HEAD);
    context[HEAD.len()..][..4].copy_from_slice(&config.version.to_le_bytes());
    context[HEAD.len() + 4..].copy_from_slice(&config.digest.to_le_bytes());
    context
}

/// Encrypts, or decrypts, the secrets of a configuration in format 2.
fn toggle_secrets(cluster: &mut Cluster, with: &Key, config: ConfigStamp) {
    xor(&mut cluster.key, with.pad("key", config));
    if let Some(previous) = &mut cluster.previous_key {
        xor(previous, with.pad("previous_key", config));
    }
    if let Some(qdisk) = &mut cluster.qdisk {
        xor(&mut qdisk.signing_key, with.pad("signing_key", config));
    }
    if let Some(login) = &mut cluster.console.login {
        xor(&mut login.password.hash, with.pad("password", config));
    }
}

fn xor(secret: &mut [u8; 32], pad: [u8; 32]) {
    secret.iter_mut().zip(pad).for_each(|(byte, pad)| *byte ^= pad);
}

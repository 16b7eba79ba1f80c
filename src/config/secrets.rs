//! Encryption of the secrets in a configuration that is sent to another node or stored on the quorum disk: its keys and
//! the hash of its password are XORed with a pad that is derived from a key that the reader already has. The rest is in
//! the clear, as in all frames.

use super::Cluster;
use crate::base::{ConfigStamp, Key};

/// Encrypts, or decrypts, the secrets of the configuration that has this stamp.
pub fn encrypt(cluster: &mut Cluster, with: &Key, config: ConfigStamp) {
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

//! The secrets that a node is given ahead of the change that uses them, so that they need not travel to it.
//!
//! They are a record behind the blob in the node's compiled file: the magic `QRTN`, the cluster secret, the signing key
//! and a CRC-32C. They are no part of [`Cluster`], so no agent can pass them on, and the blob keeps its revision.

use core::fmt;

use super::{Cluster, blob};
use crate::base::{CRC32C, Key};

const MAGIC: [u8; 4] = *b"QRTN";
const CRC_OFFSET: usize = MAGIC.len() + 2 * 32;
/// The length of the record.
pub const RECORD_BYTES: usize = CRC_OFFSET + 4;
const _: () = assert!(RECORD_BYTES <= blob::SPARE_BYTES);

/// The values that `cluster.key` and `qdisk.signing_key` are about to get. Its Debug output hides them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct NextSecrets {
    /// The cluster secret.
    pub key: [u8; 32],
    /// The signing key of the quorum disk.
    pub signing_key: [u8; 32],
}

impl NextSecrets {
    /// Those of the configuration that is to come.
    pub fn of(next: &Cluster) -> NextSecrets {
        NextSecrets { key: next.key, signing_key: next.qdisk.as_ref().map_or([0; 32], |qdisk| qdisk.signing_key) }
    }

    /// Those in a compiled file, if it has any.
    pub fn in_file(file: &[u8]) -> Option<NextSecrets> {
        let record: &[u8; RECORD_BYTES] = file.get(blob::without_padding(file).len()..)?.first_chunk()?;
        let (key, rest) = record[MAGIC.len()..].split_first_chunk()?;
        let secrets = NextSecrets { key: *key, signing_key: *rest.first_chunk()? };
        (secrets.record() == *record).then_some(secrets)
    }

    /// The bytes that follow the blob.
    pub fn record(&self) -> [u8; RECORD_BYTES] {
        let mut record = [0; RECORD_BYTES];
        let fields = MAGIC.iter().chain(&self.key).chain(&self.signing_key);
        record.iter_mut().zip(fields).for_each(|(to, from)| *to = *from);
        let crc = CRC32C.checksum(&record[..CRC_OFFSET]);
        record[CRC_OFFSET..].copy_from_slice(&crc.to_le_bytes());
        record
    }

    /// Identifies them without revealing them.
    pub fn id(&self) -> u32 {
        Key::new(&self.key).id()
    }
}

impl fmt::Debug for NextSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NextSecrets(..)")
    }
}

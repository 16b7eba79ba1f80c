//! The datagrams between the examiner and the witnesses: a magic, the value in postcard, and an HMAC-SHA-256.
//!
//! A call goes to the port of a node's agent, which starts the witness. The witness answers from that port, so the test
//! passes every firewall that the cluster passes. Both have a key that is derived from the cluster secret, and is good
//! for nothing else.

use core::net::SocketAddr;

use heapless::{String, Vec};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::base::key::TAG_BYTES;
use crate::base::limits::FRAME_BYTES_MAX;
use crate::base::{Key, NodeId};

/// The most ledgers in one `Task::Check`.
pub const LEDGERS_MAX: usize = 64;

/// A short text for the report.
pub type Note = String<100>;

/// Cuts a text to the length of a note.
pub fn note(text: &str) -> Note {
    let mut note = Note::new();
    let _ = text.chars().try_for_each(|letter| note.push(letter));
    note
}

/// The key of the test, from the cluster secret.
pub fn key_from(secret: &Key) -> [u8; 32] {
    secret.tag(&[b"quorate: cluster test"])
}

/// From the examiner, twice a second. A witness ends when the calls do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// Tells one test from another.
    pub run: u32,
    /// Where the reports go.
    pub examiner: SocketAddr,
    /// The `Ledger::id` of the witness that is meant. Any other only reports, so a recorded call achieves nothing.
    pub witness: Option<u32>,
    /// The pause between two records.
    pub interval_ms: u32,
    /// Work beside the ledger, and its number. A witness takes only higher numbers.
    pub task: Option<(u32, Task)>,
}

/// Work for one witness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Task {
    /// Count the confirmed records that are missing from the disk.
    Check(Vec<Ledger, LEDGERS_MAX>),
    /// Freeze the agent until the node is fenced, and then write to a block of the test.
    FencedWrite,
    /// Write no more records.
    Stop,
    /// Remove the files of the test.
    Remove,
}

/// The file of one witness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// Drawn by the witness at its start.
    pub id: u32,
    /// The number of records that the disk has confirmed.
    pub confirmed: u32,
}

/// From a witness, ten times a second.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// As in the call.
    pub run: u32,
    /// The node of the witness.
    pub node: NodeId,
    /// The checksum of the mount point that it has chosen.
    pub place: u32,
    /// Grows with each report.
    pub serial: u32,
    /// Its progress.
    pub ledger: Ledger,
    /// Why the last record was not written.
    pub trouble: Option<Note>,
    /// The last task that has ended.
    pub done: Option<(u32, Outcome)>,
}

/// The end of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// This many confirmed records are missing.
    Lost(u32),
    /// The disk has answered the fenced write with a reservation conflict, and the block is unchanged.
    Refused,
    /// The disk has taken the fenced write.
    Accepted,
    /// The witness has stopped, or the files are gone.
    Done,
    /// The file system is not mounted on that node.
    Absent,
    /// The task could not be done.
    Failed(Note),
}

/// A value that travels as one datagram.
pub trait Datagram: Serialize + DeserializeOwned {
    /// The first bytes. The last one is the version.
    const MAGIC: &'static [u8; 4];

    /// Encodes and signs it.
    fn seal<'a>(&self, key: &Key, room: &'a mut [u8; FRAME_BYTES_MAX]) -> &'a [u8] {
        let (magic, rest) = room.split_at_mut(Self::MAGIC.len());
        magic.copy_from_slice(Self::MAGIC);
        let length = magic.len() + postcard::to_slice(self, rest).expect("the largest value fits").len();
        let tag = key.tag(&[&room[..length]]);
        room[length..][..TAG_BYTES].copy_from_slice(&tag);
        &room[..length + TAG_BYTES]
    }

    /// The encoded value, if magic and signature are right.
    fn verified<'a>(key: &Key, datagram: &'a [u8]) -> Option<&'a [u8]> {
        let (signed, tag) = datagram.split_last_chunk::<TAG_BYTES>()?;
        let value = signed.strip_prefix(Self::MAGIC)?;
        key.verifies(&[signed], tag).then_some(value)
    }

    /// Verifies and decodes it.
    fn open(key: &Key, datagram: &[u8]) -> Option<Self> {
        postcard::from_bytes_exact(Self::verified(key, datagram)?).ok()
    }
}

impl Datagram for Call {
    const MAGIC: &'static [u8; 4] = b"QRT1";
}

impl Datagram for Report {
    const MAGIC: &'static [u8; 4] = b"QRW1";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_call_arrives_only_unchanged_and_under_its_key() {
        let ledgers = [Ledger { id: u32::MAX, confirmed: u32::MAX }; LEDGERS_MAX];
        let call = Call {
            run: u32::MAX,
            examiner: "[ffff::1]:65535".parse().unwrap(),
            witness: Some(u32::MAX),
            interval_ms: u32::MAX,
            task: Some((u32::MAX, Task::Check(ledgers.into()))),
        };
        let secret = Key::new(&[1; 32]);
        let key = Key::new(&key_from(&secret));
        let mut room = [0; FRAME_BYTES_MAX];
        let length = call.seal(&key, &mut room).len();
        assert_eq!(Call::open(&key, &room[..length]), Some(call));
        assert_eq!(Call::open(&secret, &room[..length]), None);
        assert_eq!(Report::verified(&key, &room[..length]), None);
        assert_eq!(Call::open(&key, &room[..3]), None);
        room[9] ^= 1;
        assert_eq!(Call::open(&key, &room[..length]), None);
    }
}

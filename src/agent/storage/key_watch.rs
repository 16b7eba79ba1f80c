//! Reads the keys of the data disks after this node has left, until the other members have removed its own. The core
//! has ended by then.

use super::data_disks::DataDisks;
use super::disks::{PrDone, PrJob};
use crate::base::{DiskSet, PrKey};
use crate::scsi::{PrCommand, PrReply};

/// Interval between reads.
const EVERY_MS: u64 = 50;
/// No operation of the core has this number.
const OP: u64 = u64::MAX;

/// The wait for the end of one key.
pub struct KeyWatch {
    key: PrKey,
    /// The disks that may still have it.
    disks: DiskSet,
    /// When to read again.
    pub due_ms: u64,
}

impl KeyWatch {
    pub fn new(key: PrKey, disks: DiskSet) -> KeyWatch {
        KeyWatch { key, disks, due_ms: 0 }
    }

    /// Begins the reads that are due. True once no disk has the key.
    pub fn turn(&mut self, now_ms: u64, disks: &DataDisks) -> bool {
        if now_ms >= self.due_ms {
            self.due_ms = now_ms + EVERY_MS;
            for index in self.disks.iter() {
                disks.submit(index, PrJob { op: OP, not_after_ms: u64::MAX, command: PrCommand::ReadKeys });
            }
        }
        self.disks.is_empty()
    }

    /// Takes the result of a command to this disk.
    pub fn take(&mut self, index: usize, done: &PrDone) {
        if let (OP, Ok(PrReply::Keys { keys, .. })) = (done.op, &done.outcome)
            && !keys.contains(&self.key)
        {
            self.disks.set(index, false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scsi::PrError;

    #[test]
    fn only_a_new_list_without_the_key_ends_the_wait() {
        let list = |key| Ok(PrReply::Keys { generation: 1, keys: [PrKey(key)].into_iter().collect() });
        for (op, outcome, is_gone) in
            [(OP, list(2), true), (OP, list(1), false), (7, list(2), false), (OP, Err(PrError::Stale), false)]
        {
            let mut watch = KeyWatch::new(PrKey(1), DiskSet::of(0));
            watch.take(
                0,
                &PrDone {
                    op,
                    outcome,
                    paths: Default::default(),
                    outage: None,
                    registered_on: None,
                    is_on_iscsi: false,
                    has_given_up_writes: false,
                },
            );
            assert_eq!(watch.turn(0, &DataDisks::new(Vec::new())), is_gone);
        }
    }
}

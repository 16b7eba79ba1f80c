//! The keys with which the threads of the quorum disk sign and verify, also while the signing key is replaced.
//!
//! Nodes switch to a configuration one after the other. So a node accepts the next key from the moment that it is given
//! that key, and the retired key until the header has the new signature and all members have had time to switch. The
//! slot of a node that is off then counts as damaged, and is repaired by those that remember it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::base::Key;
use crate::config::{Cluster, NextSecrets};

/// Shared by the main loop and those threads. Nobody holds its lock during I/O.
#[derive(Clone, Default)]
pub struct SigningKeys(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    own: Option<Key>,
    next: Option<Key>,
    retired: Option<Key>,
    /// When `retired` ends. It is set once the header no longer needs that key.
    retired_until_ms: Option<u64>,
    overlap_ms: u64,
}

/// The keys for one operation.
pub struct Signers {
    /// That of the active configuration. All records are written with it.
    pub own: Key,
    /// Records with this signature count too.
    pub other: Option<Key>,
    /// `other` is the retired key, so a header that has it is signed again.
    pub is_retiring: bool,
}

impl SigningKeys {
    /// Takes the key of the active configuration.
    pub fn follow(&self, cluster: &Cluster) {
        let own = cluster.qdisk.as_ref().map(|qdisk| Key::new(&qdisk.signing_key));
        let mut state = self.lock();
        state.overlap_ms = cluster.timing.suspect_ms() + u64::from(cluster.timing.io_timeout_ms);
        if state.own != own {
            state.retired = std::mem::replace(&mut state.own, own);
            state.retired_until_ms = None;
        }
    }

    /// Sets or clears the next key.
    pub fn expect(&self, next: Option<&NextSecrets>) {
        self.lock().next = next.map(|next| Key::new(&next.signing_key));
    }

    /// `None` without a quorum disk.
    pub fn at(&self, now_ms: u64) -> Option<Signers> {
        let mut state = self.lock();
        if state.retired_until_ms.is_some_and(|until_ms| now_ms >= until_ms) {
            state.retired = None;
        }
        let own = state.own.clone()?;
        let other = state.retired.clone().or(state.next.clone()).filter(|other| *other != own);
        Some(Signers { own, other, is_retiring: state.retired.is_some() })
    }

    /// Notes that the header was seen, or written, with the signature of this key.
    pub fn note_header(&self, now_ms: u64, key: &Key) {
        let mut state = self.lock();
        if state.own.as_ref() == Some(key) && state.retired_until_ms.is_none() {
            state.retired_until_ms = Some(now_ms + state.overlap_ms);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::build::Loopback;

    #[test]
    fn the_retired_key_counts_until_some_time_after_the_header_was_signed_again() {
        let plan = Loopback { name: "a", id: 1, nodes: 2, first_port: 9000, key: [7; 32], data: "d", qdisk: Some("q") };
        let (mut cluster, keys) = (plan.cluster().unwrap(), SigningKeys::default());
        let (old, new) = (Key::new(&cluster.qdisk.as_ref().unwrap().signing_key), Key::new(&[2; 32]));
        let at = |now_ms| keys.at(now_ms).map(|signers| (signers.own, signers.other, signers.is_retiring)).unwrap();
        keys.follow(&cluster);
        keys.expect(Some(&NextSecrets { key: [1; 32], signing_key: [2; 32] }));
        assert_eq!(at(0), (old.clone(), Some(new.clone()), false));

        cluster.qdisk.as_mut().unwrap().signing_key = [2; 32];
        keys.follow(&cluster);
        // A read that began before the switch.
        keys.note_header(0, &old);
        assert_eq!(at(100_000), (new.clone(), Some(old.clone()), true));
        keys.note_header(100_000, &new);
        keys.note_header(105_000, &new);
        let until_ms = 100_000 + cluster.timing.suspect_ms() + u64::from(cluster.timing.io_timeout_ms);
        assert_eq!(at(until_ms - 1), (new.clone(), Some(old), true));
        assert_eq!(at(until_ms), (new, None, false));
    }
}

//! A hash of everything that the cores of a run have done. A commit that only moves code must leave it as it is.
//!
//! It covers what a caller can see, and neither the state of the core nor any `Debug` text. Digests are comparable
//! between builds by the same compiler.

use std::cell::RefCell;
use std::hash::{DefaultHasher, Hash, Hasher};

use quorate::base::trace::Ring;
use quorate::cluster::trace::Trace;
use quorate::cluster::{Actions, Node};

/// A status is large, so it is hashed only once in this many steps.
const STATUS_STEPS: u64 = 64;

#[derive(Default)]
struct Digest {
    hasher: DefaultHasher,
    steps: u64,
}

thread_local! {
    /// It belongs to the thread and not to a world, since a scenario may create and clone any number of worlds.
    static DIGEST: RefCell<Option<Digest>> = const { RefCell::new(None) };
}

/// Calls `play`, and returns its result with the digest of all steps that it has taken.
pub fn of<T>(play: impl FnOnce() -> T) -> (T, u64) {
    DIGEST.set(Some(Digest::default()));
    let result = play();
    (result, DIGEST.take().expect("digests do not nest").hasher.finish())
}

/// Adds the step that `core` has just taken. `logged`: the number of the first entry that the step may have added.
pub(crate) fn add_step(core: &Node, now_ms: u64, actions: &Actions, log: &Ring<Trace>, logged: u64) {
    DIGEST.with_borrow_mut(|digest| {
        let Some(Digest { hasher, steps }) = digest else { return };
        (core.id(), now_ms, actions, core.deadline_ms()).hash(hasher);
        log.since(logged).for_each(|entry| entry.hash(hasher));
        *steps += 1;
        if *steps % STATUS_STEPS == 0 {
            (core.status(now_ms), core.service_lease_ms(), core.doubts_since_ms(), core.wanted_config()).hash(hasher);
        }
    });
}

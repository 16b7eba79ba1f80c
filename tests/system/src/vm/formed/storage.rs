//! Faults of the storage, while all nodes append to one file of the GFS2.

use super::trial::Role::{Coordinator, Member};
use super::trial::{Trial, in_rounds, once};

/// Joins transcripts.
macro_rules! steps {
    ($($name:literal),*) => {
        concat!($(include_str!(concat!("storage/", $name, ".txt"))),*)
    };
}

/// Starts the writers.
pub const LOAD: &str = steps!("load");
/// Starts the writers, and gives each node a second path.
pub const LOAD_ON_MULTIPATH: &str = steps!("load", "multipath");

const CUT_MEMBER: Trial = ("cut-member", in_rounds(&[Member], steps!("begin", "cut", "back")));
const CUT_COORDINATOR: Trial = ("cut-coordinator", in_rounds(&[Coordinator], steps!("begin", "cut", "back")));
const FAILED_WRITES: Trial = ("failed-writes", in_rounds(&[Member], steps!("begin", "failed-writes", "panic", "back")));
const FAILED_IN_PLACE: Trial =
    ("failed-write-in-place", in_rounds(&[Member], steps!("begin", "failed-write-in-place", "panic", "back")));
const SILENT: Trial = ("silent", once(steps!("begin", "silent", "unharmed")));
const RESTARTED: Trial = ("restarted", once(steps!("begin", "restarted", "unharmed")));
const FSCK: Trial = ("fsck", once(steps!("fsck")));

pub const ON_FIVE: [Trial; 4] = [
    ("cut-two", in_rounds(&[Coordinator, Member], steps!("begin", "cut-two", "back"))),
    FAILED_WRITES,
    FAILED_IN_PLACE,
    FSCK,
];
pub const ON_MULTIPATH: [Trial; 6] =
    [CUT_MEMBER, CUT_COORDINATOR, SILENT, RESTARTED, ("late-path", once(steps!("late-path"))), FSCK];
pub const TRIALS: [Trial; 14] = [
    CUT_MEMBER,
    CUT_COORDINATOR,
    ("short-cut", once(steps!("begin", "short-cut", "unharmed"))),
    ("saturated", once(steps!("begin", "saturated", "unharmed"))),
    ("staggered", once(steps!("begin", "staggered", "unharmed"))),
    ("stalled", once(steps!("begin", "stalled", "unharmed"))),
    ("long-abort", once(steps!("begin", "long-abort"))),
    FAILED_WRITES,
    FAILED_IN_PLACE,
    SILENT,
    RESTARTED,
    ("late", once(steps!("late"))),
    ("offline", once(steps!("offline"))),
    FSCK,
];

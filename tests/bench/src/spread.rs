//! The summary of a measurement's rounds.

use std::time::Duration;

/// The least, the median and the most, in ms.
pub fn spread(mut times: Vec<Duration>) -> String {
    times.sort();
    [0, times.len() / 2, times.len() - 1].map(|at| times[at].as_millis().to_string()).join(" / ")
}

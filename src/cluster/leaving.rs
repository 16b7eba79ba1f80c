//! Leaving the cluster: the workload is stopped first, then the other members are asked to remove this node, and then
//! the agent exits.
//!
//! By the time the others are asked, this machine no longer writes to the shared disks. So it may also exit without an
//! answer, and the others fence it like any node that is silent.

use core::fmt;

/// Time limit for stopping the workload. If it is exceeded, the node stays in the cluster.
const CLOSE_MS: u64 = 60_000;
/// Time limit for the answer, in addition to the fence timeout. If it is exceeded, the node leaves anyway.
const ASK_MS: u64 = 10_000;

/// Progress of leaving. A pure state machine: it gets the time and observations, and returns the next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leaving {
    /// The node is not leaving.
    No,
    /// The workload is being stopped.
    Closing {
        /// Start time.
        since_ms: u64,
        /// Ask the other members to remove this node before it exits.
        asks: bool,
    },
    /// The core has been asked to leave.
    Asking {
        /// Start time.
        since_ms: u64,
    },
    /// The node has left.
    Gone,
}

/// The next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// Nothing to do now.
    Wait,
    /// Ask the core to leave.
    Ask,
    /// The node stays: restart the workload.
    Stay,
    /// The node has left.
    End(End),
}

/// How the node left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// A view without this node was committed, or no member has stayed to propose one.
    Left,
    /// The other members were not asked.
    Unasked,
    /// The other members did not agree in time.
    Unanswered,
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            End::Left => "this node left the cluster",
            End::Unasked => "this node left without asking the others; they will fence it",
            End::Unanswered => "this node left without an answer from the others; they will fence it",
        })
    }
}

impl Leaving {
    /// Starts leaving. With `asks`, the other members are asked to remove this node before it exits. Otherwise they
    /// fence it.
    pub fn begin(&mut self, now_ms: u64, asks: bool) {
        *self = Leaving::Closing { since_ms: now_ms, asks };
    }

    /// Returns the next action. `closed`: the workload has been stopped. `left`: a view without this node was
    /// committed, or all members leave.
    pub fn turn(&mut self, now_ms: u64, closed: bool, left: bool, fence_ms: u64) -> Next {
        match *self {
            Leaving::No | Leaving::Gone => Next::Wait,
            Leaving::Closing { asks, .. } if closed => {
                if asks {
                    *self = Leaving::Asking { since_ms: now_ms };
                    return Next::Ask;
                }
                self.end(End::Unasked)
            }
            Leaving::Closing { since_ms, .. } if now_ms >= since_ms + CLOSE_MS => {
                *self = Leaving::No;
                Next::Stay
            }
            Leaving::Closing { .. } => Next::Wait,
            Leaving::Asking { .. } if left => self.end(End::Left),
            Leaving::Asking { since_ms } if now_ms >= since_ms + ASK_MS + fence_ms => self.end(End::Unanswered),
            Leaving::Asking { .. } => Next::Wait,
        }
    }

    fn end(&mut self, end: End) -> Next {
        *self = Leaving::Gone;
        Next::End(end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_departure_stops_the_workload_then_asks_then_ends() {
        let mut leaving = Leaving::No;
        assert_eq!(leaving.turn(0, true, false, 10_000), Next::Wait);
        leaving.begin(1_000, true);
        assert_eq!(leaving.turn(2_000, false, false, 10_000), Next::Wait);
        assert_eq!(leaving.turn(3_000, true, false, 10_000), Next::Ask);
        assert_eq!(leaving.turn(3_500, true, false, 10_000), Next::Wait);
        assert_eq!(leaving.turn(4_000, true, true, 10_000), Next::End(End::Left));
        assert_eq!((leaving.turn(5_000, true, true, 10_000), leaving), (Next::Wait, Leaving::Gone));
    }

    #[test]
    fn a_busy_workload_prevents_a_departure_and_a_missing_answer_does_not() {
        let mut leaving = Leaving::No;
        leaving.begin(1_000, true);
        assert_eq!(leaving.turn(60_999, false, false, 10_000), Next::Wait);
        assert_eq!((leaving.turn(61_000, false, false, 10_000), leaving), (Next::Stay, Leaving::No));
        leaving.begin(100_000, true);
        assert_eq!(leaving.turn(100_001, true, false, 10_000), Next::Ask);
        assert_eq!(leaving.turn(120_000, true, false, 10_000), Next::Wait);
        assert_eq!(leaving.turn(120_001, true, false, 10_000), Next::End(End::Unanswered));
        leaving.begin(200_000, false);
        assert_eq!(leaving.turn(200_001, true, false, 10_000), Next::End(End::Unasked));
    }
}

//! A cluster of real agent processes on this machine, without root: files serve as disks with emulated reservations,
//! and UDP relays as a network that can be cut. Each agent process with its workload represents a machine. Stopping
//! both simulates a pause by the hypervisor, exit code 86 a reset, and starting the agent again the next boot.

mod agent;
mod cluster;
pub(crate) mod disk;
mod evidence;
mod machines;
mod net;
mod paths;
mod split;
mod status;

pub use agent::{Agent, SELF_FENCE};
pub use cluster::{Cluster, Options, list};
pub use evidence::Evidence;
pub use machines::Processes;
pub use split::{Outcome, Split};
pub use status::{Memory, Socket};

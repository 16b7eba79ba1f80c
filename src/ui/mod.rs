//! L4: the user interface: what an agent shows, and what it can be asked. A console and the socket ask for the same
//! topics and get the same text.

pub mod answer;
pub mod console;
pub mod date;
mod declined;
pub mod disk_changes;
pub(crate) mod getopt;
pub mod health;
pub(crate) mod json;
pub mod level;
pub mod messages;
pub(crate) mod options;
pub mod password;
pub(crate) mod printable;
pub mod query;
pub(crate) mod refusal;
pub mod remedies;
pub mod render;
pub(crate) mod reply;
pub mod request;
pub mod services;
pub mod snapshot;
pub(crate) mod topic;
pub mod usage;
pub mod words;
pub mod wrap;

pub use snapshot::{
    AgentEvent, AgentInfo, Counter, LockspaceInfo, LockspaceState, LockspaceWait, Memory, Mismatch, MountInfo,
    MountState, MountWait, Pace, ServiceInfo, Snapshot,
};
pub use topic::{Form, Topic};

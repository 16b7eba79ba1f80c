//! L4: the user interface: what an agent shows, and what it can be asked. A console and the socket ask for the same
//! topics and get the same text.

pub mod answer;
pub mod console;
pub mod disk_changes;
pub mod health;
pub mod input;
pub mod level;
pub mod messages;
pub(crate) mod options;
pub mod password;
pub(crate) mod refusal;
pub mod render;
pub(crate) mod reply;
pub mod services;
pub mod snapshot;
pub mod text;

pub use input::topic::{Form, Topic};
pub use snapshot::{
    AgentEvent, AgentInfo, Counter, LockspaceInfo, LockspaceState, LockspaceWait, Memory, Mismatch, MountInfo,
    MountState, MountWait, Pace, ServiceInfo, Snapshot,
};

//! L3: everything that a program may rely on: the exit codes, the agent's socket, and the types of its answers.
//!
//! Sentences are for people. A program may show them, but never decides by them.
//!
//! The agent runs until it is restarted, so after each upgrade new commands talk to an old agent.
//! Therefore members are never renamed, one that is added has a `#[serde(default)]`, and unknown ones are ignored.

pub mod absence;
pub mod attachment;
mod client;
mod exit;
pub mod reply;
pub mod report;
pub mod socket;

pub use client::Client;
pub use exit::{Exit, Failure};
pub use reply::{Reply, State};

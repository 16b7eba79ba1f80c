//! Everything that people and their programs see of the agent: consoles, the socket, the logs, and hooks.

pub mod consoles;
pub mod hooks;
pub mod journal;
pub mod lines;
pub mod login;
pub mod server;

//! Everything that people and their programs see of the agent: consoles, the socket, the logs, and hooks.

pub mod consoles;
pub mod event_log;
pub mod hooks;
pub mod logger;
pub mod login;
pub mod server;

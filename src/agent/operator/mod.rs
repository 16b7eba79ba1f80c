//! Everything that people and their programs see of the agent: consoles, the socket, the logs, and hooks.

pub(crate) mod consoles;
pub mod event_log;
pub mod hooks;
pub(crate) mod logger;
pub(crate) mod login;
pub(crate) mod server;

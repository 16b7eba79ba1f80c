//! The machine that the agent runs on: its boot, memory and watchdog, and the state of its operating system.

pub(crate) mod early;
pub(super) mod failed_starts;
pub(super) mod last_run;
pub mod memory;
pub(super) mod open_login;
pub(super) mod readiness;
pub(super) mod root_disk;
pub(super) mod safeguards;
pub(super) mod sleep;
pub(super) mod system;
pub(super) mod watchdog;

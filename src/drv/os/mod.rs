//! The machine and its processes: clocks, consoles, the watchdog, the reset, and other programs.

pub mod boot;
pub mod clock;
pub mod kmsg;
pub mod lock_file;
pub mod process;
pub mod program;
pub mod reset;
pub mod root;
pub mod serial;
pub mod terminal;
pub mod watchdog;
pub mod zone;

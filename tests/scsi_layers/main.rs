//! The pure layers between the core and a disk. They need no `agent` feature, so that a mutant of them builds quickly.

mod nvme;
mod paths;
#[path = "../it/support/table.rs"]
mod table;

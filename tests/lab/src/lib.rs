//! Clusters for tests and demonstrations.

#![allow(missing_docs, reason = "not published; an item whose name says it all has no comment")]

pub mod acceptance;
pub mod budget;
pub mod config;
pub mod containers;
pub mod demo;
pub mod disk_file;
pub mod local;
pub mod machines;
pub mod splits;
pub mod story;
pub mod vm;
pub mod watch;
pub mod writes;

pub use xtask::wait;

//! Clusters for tests and demonstrations.

#![allow(missing_docs, reason = "not published; an item whose name says it all has no comment")]

pub mod acceptance;
pub mod budget;
pub mod demo;
pub mod local;
pub mod splits;
pub mod story;
pub mod vm;
pub mod wait;
pub mod watch;
pub mod writes;

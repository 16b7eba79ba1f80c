//! Scenarios on the clusters of the lab.

#![allow(missing_docs, reason = "not published; an item whose name says it all has no comment")]

mod accidents;
pub mod containers;
pub mod local;
mod released;
pub mod suite;
pub mod vm;

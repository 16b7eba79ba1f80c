//! Scenarios on the clusters of the lab.

#![allow(missing_docs, reason = "not published; an item whose name says it all has no comment")]

pub mod containers;
pub mod local;
pub mod suite;
pub mod vm;

//! Builds the binary, its images and its packages. The lab in tests/ uses this library too.

#![allow(missing_docs, reason = "not published; an item whose name says it all has no comment")]

pub mod apt;
pub mod board;
pub mod build;
pub mod config;
mod git;
pub mod image;
pub mod kit;
pub mod package;
pub mod paths;
pub mod process;
pub mod qemu;
pub mod release;
pub mod test;
pub mod tools;
pub mod wait;

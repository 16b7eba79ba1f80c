//! Subcommands that build a program of tests/ and start it.

pub mod explore;
pub mod fuzz;
pub mod lab;
pub mod model;
pub mod mutate;
pub mod page;
pub mod sim;

//! Plain tools for output, which know nothing about a cluster.

pub mod date;
pub(crate) mod json;
pub(crate) mod printable;
pub mod wrap;

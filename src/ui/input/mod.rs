//! The words that an agent understands, on a console and on its socket.

pub(super) mod declined;
pub(crate) mod getopt;
pub mod query;
pub mod request;
pub(crate) mod topic;
pub mod usage;
pub mod words;

//! The commands that ask a running agent, or make a request to it.

pub(super) mod ask;
pub(crate) mod check;
mod coordinator;
pub(crate) mod explain;
pub(crate) mod follow;
pub(crate) mod membership;
pub(crate) mod overrides;
pub(crate) mod service;
pub mod shell;
pub(crate) mod show;
pub(crate) mod wait;

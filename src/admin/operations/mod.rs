//! `quorate setup`, `config apply`, `service`, `node`, `disk`, `fs` and `cluster`: one command for each thing
//! that an administrator does.
//!
//! Each command surveys all nodes (`session`), makes a plan from what is still missing, and carries it out as setup
//! does. So a command that was interrupted is simply repeated. Those that change the configuration edit its text in
//! memory, and leave the plan to setup.

pub(crate) mod apply;
pub(crate) mod cluster;
pub(crate) mod cluster_test;
pub(crate) mod disk;
pub(crate) mod evidence;
pub(crate) mod forget;
pub(crate) mod fs_check;
pub(crate) mod fs_create;
pub(crate) mod fs_grow;
mod new_disk;
pub(crate) mod node;
pub mod plan;
pub(crate) mod quiesce;
pub(crate) mod restart;
pub(crate) mod secret;
pub(crate) mod service;
mod service_files;
pub(crate) mod service_storage;
pub(crate) mod session;
pub(crate) mod setup;
#[cfg(test)]
mod tests;

//! `quorate node`, `disk`, `fs` and `cluster`: one command for each thing that an administrator does.
//!
//! Each command surveys all nodes (`session`), makes a plan from what is still missing, and carries it out as setup
//! does. So a command that was interrupted is simply repeated. Those that change the configuration edit its text in
//! memory, and leave the plan to setup.

pub mod cluster;
pub mod disk;
mod forget;
pub mod fs_check;
pub mod fs_create;
pub mod fs_grow;
pub mod node;
mod quiesce;
pub mod restart;
pub mod secret;
pub mod session;
#[cfg(test)]
mod tests;

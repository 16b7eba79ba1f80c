//! The text of a configuration: reading, editing, comparing and importing it.

pub mod difference;
pub(crate) mod edit;
pub mod file;
pub mod import;
pub(crate) mod load;
pub(crate) mod meta_data;
pub mod mount_options;
pub(crate) mod rebase;
pub mod services;
pub mod source;
pub mod warnings;
pub(crate) mod xml;

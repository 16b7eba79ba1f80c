//! The cluster that a command is to bring about.

use std::net::IpAddr;

use super::choices::Choices;
use crate::admin::text::source::Source;
use crate::config::Cluster;

/// The starting point of a configuration.
pub enum Origin {
    /// The text of the existing file.
    File(String),
    /// Fresh keys for a new cluster and its quorum disk.
    Keys([String; 2]),
}

/// The cluster that the machines are to become.
#[derive(Default)]
pub struct Goal {
    /// The text of the configuration.
    pub source: Source,
    /// The text that this machine keeps, if that lacks the version of `source`.
    pub(crate) own_source: Option<Source>,
    /// The configuration; `None` after a fatal problem.
    pub cluster: Option<Box<Cluster>>,
    pub(crate) choices: Choices,
    /// For each network, each machine's address in it.
    pub(crate) addresses: Vec<Vec<Option<IpAddr>>>,
    pub(crate) is_new: bool,
    /// The nodes that are off, by the operator's word.
    pub(crate) is_off: Vec<String>,
}

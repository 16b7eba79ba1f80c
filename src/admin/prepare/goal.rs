//! The cluster that a command is to bring about.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use super::choices::Choices;
use crate::admin::text::file;
use crate::admin::text::source::{SOURCE, Source};
use crate::config::{Cluster, Revision};

/// The cluster that the machines are to become.
#[derive(Default)]
pub struct Goal {
    /// The text of the configuration.
    pub source: Source,
    /// The configuration that it builds on.
    pub(crate) base: Option<(Revision, Box<Cluster>)>,
    /// The digest of the cluster.toml that it was made from, and the text that this file is to get.
    pub(crate) draft: Option<(String, String)>,
    /// The ids of the secrets that the cluster has replaced.
    pub(crate) dropped: BTreeSet<u32>,
    /// After the proposal: the version that a file with this change builds on, unless the change never was active.
    pub(crate) settled_version: Option<u32>,
    /// The configuration; `None` after a fatal problem.
    pub cluster: Option<Box<Cluster>>,
    pub(crate) choices: Choices,
    /// For each network, each machine's address in it.
    pub(crate) addresses: Vec<Vec<Option<IpAddr>>>,
    pub(crate) is_new: bool,
    /// The disks whose test in this run has shown that they give evidence.
    pub(crate) disks_with_evidence: Vec<String>,
    /// Each machine with another version of quorate gets this one's package first.
    pub(crate) installs_package: bool,
    /// The nodes that are off, by the operator's word.
    pub(crate) is_off: Vec<String>,
}

impl Goal {
    /// The bytes that every machine gets. Default time limits differ between machines, so none compiles for itself.
    pub(crate) fn compiled(&self) -> Result<Vec<u8>, String> {
        let cluster = self.cluster.as_deref().ok_or("There is no valid configuration.")?;
        file::encode(Path::new(SOURCE), cluster).map_err(|(_, why)| why)
    }
}

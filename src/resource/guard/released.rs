//! The devices that this node has been free to write since their last restore (rule X4). A program keeps a device open
//! when udev removes its name, and a keeper may be replaced meanwhile, so each has a record in the keeper's directory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use super::table::Device;
use crate::base::ServiceId;
use crate::drv::disk::wwid::entries;

/// The records of one service.
pub struct Released<'a> {
    directory: &'a Path,
    prefix: String,
}

impl Released<'_> {
    pub fn of(service: ServiceId, directory: &Path) -> Released<'_> {
        Released { directory, prefix: format!("released-{}-", service.0) }
    }

    /// `source`: the digest of the source that has the device. The record is empty, so a full /run has room for it.
    pub fn note(&self, source: u32, device: &Device) {
        // This fails only if /run has no inode left, and then the guard cannot record its flag either.
        let _ = File::create(self.directory.join(format!("{}{source}-{}", self.prefix, device.tag())));
    }

    /// Those that still exist, each with the digest of its source.
    pub fn devices(&self) -> Vec<(u32, Device)> {
        let parse = |record: PathBuf| {
            let (source, tag) = record.file_name()?.to_str()?.strip_prefix(&self.prefix)?.split_once('-')?;
            Some((source.parse().ok()?, Device::with_tag(tag)?))
        };
        self.records().filter_map(parse).collect()
    }

    pub fn clear(&self) {
        self.records().for_each(|record| _ = fs::remove_file(record));
    }

    /// Clears the records of one source.
    pub fn clear_source(&self, source: u32) {
        Released { directory: self.directory, prefix: format!("{}{source}-", self.prefix) }.clear();
    }

    fn records(&self) -> impl Iterator<Item = PathBuf> {
        let is_ours =
            |record: &PathBuf| record.file_name().is_some_and(|it| it.to_string_lossy().starts_with(&self.prefix));
        entries(self.directory).filter(is_ours)
    }
}

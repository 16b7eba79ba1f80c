//! Reads a configuration for a command, and prints the warnings about it.

use std::path::Path;

use super::file::{self, Loaded, load};
use super::services::warnings;
use crate::admin::voice::remark;
use crate::api::Failure;

/// Reads a configuration, and warns if other users can read the file.
pub fn load_and_warn(path: &Path) -> Result<Loaded, Failure> {
    load(path).inspect(|loaded| warn_if_open(path, loaded))
}

fn warn_if_open(path: &Path, loaded: &Loaded) {
    if loaded.open {
        let path = path.display();
        remark(format_args!("{path} contains the cluster secret and is accessible to other users; chmod 600 {path}"));
    }
}

/// Reads a configuration for use by a cluster, and refuses one that is too large or has the key of the example files.
pub(crate) fn load_for_use(path: &Path) -> Result<Loaded, Failure> {
    let loaded = file::load_with(path, true)?;
    warn_if_open(path, &loaded);
    file::encode(path, &loaded.cluster)?;
    warn_of_mistakes(path, &loaded);
    Ok(loaded)
}

/// Warns about valid settings that are probably not meant.
pub(crate) fn warn_of_mistakes(path: &Path, loaded: &Loaded) {
    file::listing(path, &[], &loaded.warnings).lines().for_each(remark);
    loaded.cluster.services.iter().for_each(|service| warnings(&service, &loaded.cluster).iter().for_each(remark));
}

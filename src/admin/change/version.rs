//! The version of a configuration. The commands count it, and a file's own number only shows whether the file is stale.
//!
//! A file without a version is a master copy, such as the template of a playbook. It is never stale, and never gets a
//! number.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;

use crate::admin::text::edit::{edit, set_value};
use crate::admin::text::file::{self, Loaded};
use crate::api::report::{ConfigStatus, Status};
use crate::api::{Client, Exit, Failure, Reply, State};
use crate::config::{Cluster, blob};
use crate::ui::query::SocketQuery;

/// The highest version that can be chosen. Those above it are left for the changes that follow.
pub const CHOSEN_MAX: u32 = 1 << 31;

/// The way out for a stale file.
pub const STALE_HINT: &str = "If this file is the master copy, as in a playbook, delete its line `version`";

/// Whether this text of a configuration has a version.
pub fn is_in(text: &str) -> bool {
    edit(text, None).is_ok_and(|(_, tables)| !tables["cluster"]["version"].is_null())
}

/// The text with this version.
pub fn set(text: &str, version: u32) -> String {
    set_value(text, "cluster", |_| true, "version", version.into())
}

/// Whether the file is a master copy.
pub(crate) fn is_missing(loaded: &Loaded) -> bool {
    loaded.text.as_deref().is_some_and(|text| !is_in(text))
}

/// The version with which the running cluster is to take the file. `None` if the cluster has these contents already.
pub(crate) fn count(agent: Client<'_>, path: &Path, loaded: &Loaded) -> Result<Option<u32>, Failure> {
    let refuse = |why: String| Err((Exit::Config, format!("{}: cluster.version: {why}", path.display())));
    let status: ConfigStatus = agent.report()?;
    let active = status.active.version;
    let next = status.highest_version().saturating_add(1);
    let written = loaded.cluster.version;
    // No version can be written back to a compiled configuration or to a pipe.
    let is_fixed = !is_missing(loaded) && (loaded.text.is_none() || !path.is_file());
    if written > active {
        // A node outside the cluster may wait for this very version.
        if agent.report::<Status>()?.gate_open.is_none() {
            return Ok(Some(written));
        }
        if is_fixed && written > next.max(CHOSEN_MAX) {
            return refuse(format!("{written} leaves too few versions for later changes; use {next}"));
        }
        if is_fixed {
            return Ok(Some(written));
        }
    }
    let as_active = file::encode(path, &Cluster { version: active, ..(*loaded.cluster).clone() })?;
    let equals: Reply = agent.query(SocketQuery::ConfigEquals(blob::fingerprint(&as_active)))?;
    let is_active = equals.state == State::Done;
    if is_active && status.staged.is_none() {
        return Ok(None);
    }
    if is_fixed {
        return refuse(format!("it is {written} after {active}, but a change needs a higher version; use {next}"));
    }
    if written < active && !is_active && !is_missing(loaded) {
        return refuse(format!(
            "the cluster runs version {active}, so this file with {written} is a stale copy. Make your change in the \
             newer file. {STALE_HINT}"
        ));
    }
    Ok(Some(next))
}

/// Writes the version into the file that has this text, if the text has one. The file keeps its owner.
pub(crate) fn write_back(path: &Path, text: &str, version: u32) -> Result<(), Failure> {
    if !is_in(text) {
        return Ok(());
    }
    let failed = |error| (Exit::Device, format!("{}: cannot write the file: {error}", path.display()));
    let target = fs::canonicalize(path).map_err(failed)?;
    let before = fs::metadata(&target).map_err(failed)?;
    // The question may have been open for hours.
    if fs::read_to_string(&target).map_err(failed)? != text {
        return Err((Exit::Config, format!("{} was edited meanwhile", path.display())));
    }
    file::write(&target, set(text, version).as_bytes())?;
    chown(&target, Some(before.uid()), Some(before.gid())).map_err(failed)
}

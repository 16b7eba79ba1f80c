//! The stop of a service kills the users of its file systems. A command must not be among them, or it ends halfway.

use std::path::Path;

use super::INSTALLED;
use super::file::load;
use crate::api::{Exit, Failure};
use crate::config::service::Kind;

/// Refuses if this process works in a file system of a service. Changing its own directory would not help, since its
/// shell would still be killed, and hang up on it.
pub(in crate::cli) fn check() -> Result<(), Failure> {
    let (Ok(here), Ok(installed)) = (std::env::current_dir(), load(Path::new(INSTALLED))) else { return Ok(()) };
    let contains_it = |kind: Kind| match &kind {
        Kind::Mount { directory, .. } => here.starts_with(directory.as_str()),
        _ => kind.file_system_parameter("directory").is_some_and(|directory| here.starts_with(directory)),
    };
    let Some(service) = installed.cluster.services.iter().find(|it| it.kinds().any(contains_it)) else { return Ok(()) };
    let why = format!(
        "{} belongs to service {}. A stop of that service kills the commands that run in this directory. Run `cd /` \
         first.",
        here.display(),
        service.name
    );
    Err((Exit::No, why))
}

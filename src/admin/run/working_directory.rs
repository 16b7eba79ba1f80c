//! The stop of a service kills the users of its file systems. A command must not be among them, or it ends halfway.

use std::fs;
use std::path::{Path, PathBuf};

use crate::admin::text::file::{INSTALLED, load};
use crate::api::{Exit, Failure};
use crate::config::service::Kind;

/// Refuses if this process, or one that has started it, works in a file system of a service. The death of a shell
/// hangs up on its commands, also on those behind `sudo -i`.
pub(crate) fn check() -> Result<(), Failure> {
    let Ok(installed) = load(Path::new(INSTALLED)) else { return Ok(()) };
    for (generation, here) in working_directories().iter().enumerate() {
        let contains_it = |kind: Kind| match &kind {
            Kind::Mount { directory, .. } => here.starts_with(directory.as_str()),
            _ => kind.file_system_parameter("directory").is_some_and(|directory| here.starts_with(directory)),
        };
        let Some(service) = installed.cluster.services.iter().find(|it| it.kinds().any(contains_it)) else { continue };
        let advice = match generation {
            0 => "Run `cd /` first.",
            _ => "A shell that has started this command still works there. Log in again, or run `cd /` in that shell.",
        };
        let why = format!(
            "{} belongs to service {}. A stop of that service kills the commands that run in this directory. {advice}",
            here.display(),
            service.name
        );
        return Err((Exit::No, why));
    }
    Ok(())
}

/// The working directory of this process, and then those of its ancestors.
fn working_directories() -> Vec<PathBuf> {
    let parent = |pid: &String| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        status.lines().find_map(|line| line.strip_prefix("PPid:")).map(|pid| pid.trim().to_owned())
    };
    let processes = std::iter::successors(Some("self".to_owned()), parent);
    processes.filter_map(|pid| fs::read_link(format!("/proc/{pid}/cwd")).ok()).collect()
}

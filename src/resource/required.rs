//! Mount points and units that a service requires of its node (rule S10). They are only ever looked at.

use std::path::{Component, PathBuf};
use std::{fs, io};

use super::context::{Context, Resource};
use super::unit::{self, Unit};
use crate::base::service::{Fault, Outcome};
use crate::config::service::Required;
use crate::drv::mount;

/// The most symbolic links on the way to a mount point.
const LINKS_MAX: usize = 8;

/// The type of the file system on this directory. Links are followed one by one, so that a mount is never entered.
pub fn mounted(directory: &str) -> io::Result<Option<String>> {
    let mut path = PathBuf::from(directory);
    for _ in 0..LINKS_MAX {
        if let Some(kind) = mount::mounted(&path.to_string_lossy())? {
            return Ok(Some(kind));
        }
        let way: Vec<_> = path.ancestors().collect();
        let followed = way
            .iter()
            .rev()
            .find_map(|link| Some(link.parent()?.join(fs::read_link(link).ok()?).join(path.strip_prefix(link).ok()?)));
        let Some(followed) = followed else { break };
        path.clear();
        followed.components().for_each(|it| if it == Component::ParentDir { _ = path.pop() } else { path.push(it) });
    }
    Ok(None)
}

impl Resource for Required {
    fn probe(&self, cx: &Context<'_>) -> Result<Outcome, Fault> {
        match self.check(cx) {
            Err(Fault::NotMounted) if cx.task.mounts_are_under_way => Err(Fault::MountUnderWay),
            checked => checked.map(|()| Outcome::Done),
        }
    }

    fn start(&self, cx: &Context<'_>) -> Result<(), Fault> {
        self.check(cx)
    }

    /// This reads only the mount table. Any access to a GFS2 would hang during a fence.
    fn check(&self, cx: &Context<'_>) -> Result<(), Fault> {
        match self {
            Required::Mount { directory, file_system } => {
                let kind = mounted(directory).map_err(|error| cx.cannot("read", "the mount table", error))?;
                match kind.filter(|kind| kind != "autofs").ok_or(Fault::NotMounted)? {
                    kind if file_system.is_empty() || kind == **file_system => Ok(()),
                    kind => Err(cx.fault(Fault::NotMounted, format_args!("{directory} is {kind}, not {file_system}"))),
                }
            }
            Required::Unit(name) => Unit(name).is_active(cx)?.then_some(()).ok_or(Fault::Inactive),
        }
    }

    fn stop(&self, _: &Context<'_>) -> Result<(), Fault> {
        Ok(())
    }
}

/// Its name in systemd.
pub fn unit_of(required: &Required) -> String {
    match required {
        Required::Mount { directory, .. } => unit::escape(directory) + ".mount",
        Required::Unit(name) => name.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_is_found_behind_symbolic_links() {
        assert_eq!(mounted("/proc/self/root/proc").unwrap().as_deref(), Some("proc"));
        assert_eq!(mounted("/proc/self/root/proc/self").unwrap(), None);
    }

    #[test]
    fn mount_points_are_escaped_as_by_systemd() {
        let directory = "/.srv/my-data/v1.0".try_into().unwrap();
        let unit = unit_of(&Required::Mount { directory, file_system: Default::default() });
        assert_eq!(unit, r"\x2esrv-my\x2ddata-v1.0.mount");
    }
}

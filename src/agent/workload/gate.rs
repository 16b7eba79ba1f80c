//! The gate keeps the operating system off the shared storage until this node may use it.
//!
//! The gate opens once per boot of the machine, since each boot has exactly one incarnation. Before it opens, a marker
//! with the boot id is written. If an agent finds that marker at start, or a lockspace or cluster file system in use,
//! it would be a second incarnation in the same boot. It resets the machine instead of joining, because its writes
//! would be indistinguishable from those of its predecessor. All that is also true of a healthy member, so an agent
//! first takes a lock that shows that no other one is alive.

use std::fmt;
use std::fs;
use std::io::{self, PipeReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::io::ioctl_fionbio;

use crate::base::ViewId;

/// Directory of the markers. It is on a tmpfs, which is lost in a reboot.
pub const MARKERS: &str = "/run/quorate";
/// The agent of this machine holds this lock as long as it lives, whichever socket it has.
pub const AGENT_LOCK: &str = "/run/quorate/machine-lock";
/// Contents of the marker after the node has left the cluster.
const LEFT: &str = "left\n";
/// Directories in which the kernel shows lockspaces and cluster file systems in use.
const KERNEL_USERS: [&str; 2] = ["/sys/kernel/dlm", "/sys/fs/gfs2"];

/// The shared storage was already accessible in this boot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StaleBoot {
    /// A marker exists for this boot.
    Marker(PathBuf),
    /// A lockspace or cluster file system is in use.
    InUse(PathBuf),
    /// The node left the cluster in this boot. The machine need not be reset at once but cannot rejoin.
    Left,
}

impl fmt::Display for StaleBoot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StaleBoot::Marker(path) => write!(f, "the gate was already opened in this boot ({})", path.display()),
            StaleBoot::Left => f.write_str("this node has left the cluster in this boot"),
            StaleBoot::InUse(path) => write!(f, "shared storage is already in use ({})", path.display()),
        }
    }
}

fn marker(dir: &Path, boot_id: u128) -> PathBuf {
    dir.join(format!("gate-{boot_id:032x}"))
}

/// Checks that the shared storage has not been accessible in this boot.
pub fn check_boot(boot_id: u128) -> Result<(), StaleBoot> {
    check_boot_in(Path::new(MARKERS), &KERNEL_USERS.map(Path::new), boot_id)
}

fn check_boot_in(markers: &Path, users: &[&Path], boot_id: u128) -> Result<(), StaleBoot> {
    let marker = marker(markers, boot_id);
    if fs::read_to_string(&marker).is_ok_and(|text| text == LEFT) {
        return Err(StaleBoot::Left);
    }
    // If the marker cannot be checked, assume that it exists, unless its directory is missing.
    if marker.try_exists().unwrap_or(true) {
        return Err(StaleBoot::Marker(marker));
    }
    for user in users {
        // Only directories count: on some kernels the DLM has attribute files of its own there.
        let in_use = fs::read_dir(user).ok().and_then(|entries| entries.flatten().find(|entry| entry.path().is_dir()));
        if let Some(entry) = in_use {
            return Err(StaleBoot::InUse(entry.path()));
        }
    }
    Ok(())
}

/// Writes the marker. The gate may open only after that.
pub fn mark(boot_id: u128, view: ViewId) -> io::Result<()> {
    mark_in(Path::new(MARKERS), boot_id, view)
}

/// Records in the marker that this node has left the cluster.
pub fn mark_left(boot_id: u128) -> io::Result<()> {
    mark_left_in(Path::new(MARKERS), boot_id)
}

fn mark_left_in(markers: &Path, boot_id: u128) -> io::Result<()> {
    fs::create_dir_all(markers)?;
    fs::write(marker(markers, boot_id), LEFT)
}

fn mark_in(markers: &Path, boot_id: u128, view: ViewId) -> io::Result<()> {
    fs::create_dir_all(markers)?;
    fs::write(marker(markers, boot_id), format!("gate opened in view {view}\n"))
}

/// Starts the workload's program in its own process group, and returns it with a pipe for its output. The program is
/// started through this binary, which first applies settings that only the process itself can change.
pub fn start_program<'a>(argv: impl Iterator<Item = &'a str>) -> io::Result<(Child, PipeReader)> {
    let (pipe, theirs) = io::pipe()?;
    ioctl_fionbio(&pipe, true)?;
    let mut command = this_binary("child");
    command.args(["--", "run"]).args(argv);
    command.stdout(theirs.try_clone()?).stderr(theirs).process_group(0);
    Ok((command.spawn()?, pipe))
}

/// A command that runs this binary as a child that exits with the agent.
pub(in crate::agent) fn this_binary(what: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.args([what, "--agent", &std::process::id().to_string()]).stdin(Stdio::null());
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boot_is_stale_after_its_gate_was_open() {
        let root = std::env::temp_dir().join(format!("quorate-gate-{}", std::process::id()));
        let users = root.join("dlm");
        assert_eq!(check_boot_in(&root, &[&users], 1), Ok(()));
        mark_in(&root, 1, ViewId::ZERO).unwrap();
        assert!(matches!(check_boot_in(&root, &[&users], 1), Err(StaleBoot::Marker(_))));
        assert_eq!(check_boot_in(&root, &[&users], 2), Ok(()));
        mark_left_in(&root, 1).unwrap();
        assert_eq!(check_boot_in(&root, &[&users], 1), Err(StaleBoot::Left));
        fs::create_dir_all(users.join("storage")).unwrap();
        assert_eq!(check_boot_in(&root, &[&users], 2), Err(StaleBoot::InUse(users.join("storage"))));
        fs::remove_dir_all(&root).unwrap();
    }
}

//! The gate keeps the operating system off the shared storage until this node may use it.
//!
//! A target knows the session, not the incarnation, so it would take a write of an earlier one in the same boot for one
//! of the present. Before the gate opens, a marker with the boot id is written. An agent that finds it resets the
//! machine instead of joining, as it does for a lockspace or cluster file system in use. All that is also true of a
//! healthy member, so an agent first takes a lock that shows that no other one is alive.
//!
//! An agent that leaves replaces the marker. If it says *clean*, the next agent may join once it has proven that the
//! kernel has let go of the data disks, and has not written to them since (docs/internals/protocol/disks.md, G5).

use std::fmt;
use std::fs;
use std::io::{self, PipeReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::io::ioctl_fionbio;

use crate::base::ViewId;
use crate::drv::disk::claim::{self, Claim};

/// Directory of the markers. It is on a tmpfs, which is lost in a reboot.
pub const MARKERS: &str = "/run/quorate";
/// The agent of this machine holds this lock as long as it lives, whichever socket it has.
pub const AGENT_LOCK: &str = "/run/quorate/machine-lock";
/// The first line of the marker after the node has left the cluster. The reason why it needs a reboot follows.
const LEFT: &str = "left\n";
/// The first line after a clean leave. The names of the data disks follow, and `END` shows that the list is complete.
const CLEAN: &str = "clean\n";
const END: &str = "all disks are listed\n";
/// The file beside the markers that has the kernel's counters at the time of the leave.
const COUNTERS: &str = "diskstats";
/// Directories in which the kernel shows lockspaces and cluster file systems in use.
const KERNEL_USERS: [&str; 2] = ["/sys/kernel/dlm", "/sys/fs/gfs2"];

/// The shared storage was already accessible in this boot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StaleBoot {
    /// A marker exists for this boot.
    Marker(PathBuf),
    /// A lockspace or cluster file system is in use.
    InUse(PathBuf),
    /// The node left the cluster in this boot. The machine need not be reset at once, but cannot rejoin for this
    /// reason.
    Left(String),
    /// The node left cleanly, and can rejoin when this is over.
    Busy(String),
}

impl fmt::Display for StaleBoot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StaleBoot::Marker(path) => write!(f, "the gate was already opened in this boot ({})", path.display()),
            StaleBoot::Left(why) | StaleBoot::Busy(why) => {
                write!(f, "this node has left the cluster in this boot, and {why}")
            }
            StaleBoot::InUse(path) => write!(f, "shared storage is already in use ({})", path.display()),
        }
    }
}

fn marker(dir: &Path, boot_id: u128) -> PathBuf {
    dir.join(format!("gate-{boot_id:032x}"))
}

/// Checks that nothing of an earlier incarnation is left in this boot. Returns claims that keep it so.
pub fn check_boot(boot_id: u128) -> Result<Vec<Claim>, StaleBoot> {
    check_boot_in(Path::new(MARKERS), &KERNEL_USERS.map(Path::new), boot_id)
}

fn check_boot_in(markers: &Path, users: &[&Path], boot_id: u128) -> Result<Vec<Claim>, StaleBoot> {
    let marker = marker(markers, boot_id);
    let text = fs::read_to_string(&marker).unwrap_or_default();
    if let Some(why) = text.strip_prefix(LEFT) {
        return Err(StaleBoot::Left(why.into()));
    }
    if let Some(disks) = text.strip_prefix(CLEAN).and_then(|disks| disks.strip_suffix(END)) {
        // No key of this node guards the disks, but none is used either, so there is no need for a reset.
        check_users(users).map_err(|used| StaleBoot::Busy(used.to_string()))?;
        return disks.lines().filter_map(|name| take_back(markers, name).transpose()).collect();
    }
    // If the marker cannot be checked, assume that it exists, unless its directory is missing.
    if marker.try_exists().unwrap_or(true) {
        return Err(StaleBoot::Marker(marker));
    }
    check_users(users).map(|()| Vec::new())
}

/// Claims a data disk of an agent that has left cleanly, if the machine still has it.
fn take_back(markers: &Path, name: &str) -> Result<Option<Claim>, StaleBoot> {
    let busy = |why: &dyn fmt::Display| StaleBoot::Busy(format!("data disk {name} is in use: {why}"));
    let Some(device) = claim::find_also_without_paths(name).map_err(|error| busy(&error))? else { return Ok(None) };
    let claim = claim::claim(&device).map_err(|why| busy(&why))?;
    // The claim has written the dirty pages. A write that has failed counts too: it may still be on its way.
    let sectors = |diskstats: &Path| claim::sectors_changed(diskstats, &device);
    match (sectors(&markers.join(COUNTERS)), sectors(claim::DISKSTATS.as_ref())) {
        (Ok(before), Ok(now)) if before == now => Ok(Some(claim)),
        (Ok(_), Ok(_)) => {
            Err(StaleBoot::Left(format!("something has written to the data disk {name} since, or attached it again")))
        }
        (Err(why), _) | (_, Err(why)) => Err(StaleBoot::Left(format!("the write counters of {name} are lost: {why}"))),
    }
}

fn check_users(users: &[&Path]) -> Result<(), StaleBoot> {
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

/// Records in the marker that this node has left the cluster, and why it cannot join again in this boot.
pub fn mark_left(boot_id: u128, why: &str) -> io::Result<()> {
    write_marker(Path::new(MARKERS), boot_id, &[LEFT, why].concat())
}

/// Saves the kernel's counters of writes. This must precede the word to the others that this node writes no more.
pub fn count_writes() -> io::Result<()> {
    count_writes_in(Path::new(MARKERS))
}

fn count_writes_in(markers: &Path) -> io::Result<()> {
    fs::create_dir_all(markers)?;
    io::copy(&mut fs::File::open(claim::DISKSTATS)?, &mut fs::File::create(markers.join(COUNTERS))?).map(drop)
}

/// Records in the marker that this node has left with no command on its way to these data disks.
pub fn mark_clean<'a>(boot_id: u128, disks: impl Iterator<Item = &'a str>) -> io::Result<()> {
    write_marker(Path::new(MARKERS), boot_id, &clean_text(disks))
}

fn clean_text<'a>(disks: impl Iterator<Item = &'a str>) -> String {
    [CLEAN].into_iter().chain(disks.flat_map(|name| [name, "\n"])).chain([END]).collect()
}

fn write_marker(markers: &Path, boot_id: u128, text: &str) -> io::Result<()> {
    fs::create_dir_all(markers)?;
    fs::write(marker(markers, boot_id), text)
}

fn mark_in(markers: &Path, boot_id: u128, view: ViewId) -> io::Result<()> {
    write_marker(markers, boot_id, &format!("gate opened in view {view}\n"))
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
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_boot_is_stale_after_its_gate_was_open() {
        let root = std::env::temp_dir().join(format!("quorate-gate-{}", std::process::id()));
        let users = root.join("dlm");
        let check = |boot_id| check_boot_in(&root, &[&users], boot_id).map(drop);
        assert_eq!(check(1), Ok(()));
        mark_in(&root, 1, ViewId::ZERO).unwrap();
        assert_matches!(check(1), Err(StaleBoot::Marker(_)));
        assert_eq!(check(2), Ok(()));
        write_marker(&root, 1, "left\nwhy").unwrap();
        assert_eq!(check(1), Err(StaleBoot::Left("why".into())));
        write_marker(&root, 1, CLEAN).unwrap();
        assert_matches!(check(1), Err(StaleBoot::Marker(_)), "the list of disks is not complete");
        write_marker(&root, 1, &clean_text(["wwid:naa.0"].into_iter())).unwrap();
        assert_eq!(check(1), Ok(()));
        fs::create_dir_all(users.join("storage")).unwrap();
        assert_matches!(check(1), Err(StaleBoot::Busy(_)));
        assert_eq!(check(2), Err(StaleBoot::InUse(users.join("storage"))));
        fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn a_clean_leave_counts_while_nothing_uses_the_disks_or_has_written() {
        if !crate::test_root::has_root() {
            return;
        }
        use std::os::unix::fs::OpenOptionsExt;
        let root = std::env::temp_dir().join(format!("quorate-clean-{}", std::process::id()));
        let (device, _open) = claim::tests::loop_device("gate");
        let mount = || fs::File::options().read(true).custom_flags(libc::O_EXCL).open(&device);
        // A child of another test has a copy of each descriptor until it executes its program.
        let until = std::time::Instant::now() + std::time::Duration::from_secs(30);
        let settled = || loop {
            match check_boot_in(&root, &[], 1) {
                Err(StaleBoot::Busy(_)) if std::time::Instant::now() < until => std::thread::yield_now(),
                verdict => return verdict,
            }
        };
        count_writes_in(&root).unwrap();
        write_marker(&root, 1, &clean_text([device.to_str().unwrap()].into_iter())).unwrap();
        let mounted = mount().unwrap();
        assert_matches!(check_boot_in(&root, &[], 1), Err(StaleBoot::Busy(_)));
        drop(mounted);
        let claims = settled().unwrap();
        assert!(mount().is_err());
        drop(claims);
        // The page stays dirty, since the device is still open.
        fs::write(&device, "x").unwrap();
        assert_matches!(settled(), Err(StaleBoot::Left(why)) if why.contains("has written"));
        fs::remove_dir_all(&root).unwrap();
    }
}

//! `quorate fs create`. `setup::volumes` has its plan, and the guard against overwriting data.

use super::session::{Options, Session, Stop, find_disks};
use crate::admin::prepare::volumes::{self, NewFileSystem, Volumes};
use crate::api::Exit;

/// Returns the last words.
pub fn create(
    options: Options<'_>,
    directory: &str,
    disk: &[String],
    group: Option<&str>,
    size: Option<u64>,
) -> Result<String, Stop> {
    let directory = directory.trim_end_matches('/');
    if disk.is_empty() && group.is_none() {
        let why = "Say where: name an empty data disk with --disk, or a shared volume group with --group. \
                   `quorate disk list` shows the disks.";
        return Err(Stop::Failure((Exit::Usage, why.into())));
    }
    let mut session = Session::open(options, &[], ("", volumes::FACTS))?;
    let disks = find_disks(&session.cluster, disk)?;
    let new = NewFileSystem { directory, disks: &disks, group, bytes: size };
    Volumes { machines: &session.hosts.surveys, cluster: &session.cluster }.create(&new, &mut session.plan)?;
    session.hosts.check_mount_point(directory, true, &mut session.plan);
    session.carry_out()?;
    Ok(match session.off.join(", ") {
        off if off.is_empty() => format!("{directory} is mounted on all nodes."),
        off => format!("{directory} is mounted, except on {off}. Run this command again when {off} is back."),
    })
}

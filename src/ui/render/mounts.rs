//! The mounts of the configuration and of /etc/fstab, for `fs list` and as part of `status -v`.

use core::fmt::{self, Display, Formatter, Write};

use crate::base::NodeSet;
use crate::config::Mount;
use crate::ui::messages::mounts::Trouble;
use crate::ui::messages::{Age, When, WithNames};
use crate::ui::snapshot::{MountInfo, MountState, MountWait, Snapshot};
use crate::ui::text::json::Json;
use crate::ui::text::wrap::Wrap;

/// Longer than a mount takes when it waits for another node's journal to be replayed.
const SLOW_MS: u64 = 60_000;

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    for (mount, info) in snapshot.mounts() {
        let age = Age(snapshot.agent.now_ms.saturating_sub(info.since_ms));
        let since = When(snapshot, info.since_ms);
        write!(out, "Mounts: {} {}", mount.directory, word(info.state))?;
        match info.state {
            MountState::Waiting(_) => {}
            MountState::Failed(_) | MountState::Unmounted | MountState::Missing => write!(out, " {since}")?,
            MountState::Mounting => write!(out, " for {age}")?,
            MountState::Mounted { took_ms: None } => write!(out, " {since}")?,
            MountState::Mounted { took_ms: Some(ms) } => write!(out, " {since}, took {}", Age(ms.into()))?,
        }
        write!(out, " ({}, {})", mount.device, mount.kind)?;
        match reason(snapshot, mount, info) {
            Some(reason) => writeln!(out, ": {reason}")?,
            None => writeln!(out)?,
        }
    }
    Ok(())
}

/// `fs list`.
pub(super) fn list(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    if snapshot.mounts().next().is_none() {
        let way =
            if snapshot.agent.is_init { "An image mounts those of [[mount]]" } else { "`quorate fs create` makes one" };
        return writeln!(out, "This node has no shared file system. {way}.");
    }
    for (mount, info) in snapshot.mounts() {
        write!(out, "{} ({} on {}): {}", mount.directory, mount.kind, mount.device, state(snapshot, mount, info))?;
        if let Some(lockspace) = snapshot.lockspace_of(mount) {
            write!(out, " on {}", WithNames(snapshot, lockspace.members))?;
        }
        match reason(snapshot, mount, info) {
            Some(reason) => writeln!(out, " here; {reason}")?,
            None => writeln!(out)?,
        }
    }
    Ok(())
}

/// One word. A file system is blocked while it waits for a fence, a recovery, or a node that has lost its storage.
pub(super) fn state(snapshot: &Snapshot<'_>, mount: &Mount, info: &MountInfo) -> &'static str {
    let waits = !snapshot.may_mount()
        || !snapshot.status.blockers().is_empty()
        || snapshot.lockspace_of(mount).is_some_and(|lockspace| lockspace.waits.is_some())
        || snapshot.gfs2_on(mount).is_some_and(|gfs2| gfs2.recovery.is_awaited);
    match info.state {
        MountState::Mounted { .. } if waits && snapshot.agent.leaving.is_none() => "blocked",
        state => word(state),
    }
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    json.list("mounts", |list| {
        snapshot.mounts().try_for_each(|(mount, info)| {
            list.object("", |row| {
                row.text("device", &mount.device)?;
                row.text("directory", &mount.directory)?;
                row.text("type", &mount.kind)?;
                row.text("options", &mount.options)?;
                row.text("state", word(info.state))?;
                row.flag("blocked", state(snapshot, mount, info) == "blocked")?;
                let nodes = snapshot.lockspace_of(mount).map_or(NodeSet::EMPTY, |lockspace| lockspace.members);
                row.list("mounted_on", |list| super::ids(nodes, list))?;
                row.number("state_ms_ago", snapshot.agent.now_ms.saturating_sub(info.since_ms))?;
                row.maybe_text("reason", reason(snapshot, mount, info))?;
                let took_ms = match info.state {
                    MountState::Mounted { took_ms } => took_ms,
                    _ => None,
                };
                row.maybe_number("took_ms", took_ms)
            })
        })
    })
}

const fn word(state: MountState) -> &'static str {
    match state {
        MountState::Unmounted | MountState::Missing | MountState::Waiting(MountWait::Noauto) => "unmounted",
        MountState::Waiting(_) => "waiting",
        MountState::Mounting => "mounting",
        MountState::Mounted { .. } => "mounted",
        MountState::Failed(_) => "failed",
    }
}

/// The reason why the file system is not mounted; `None` if it is.
fn reason<'a>(snapshot: &Snapshot<'a>, mount: &'a Mount, info: &MountInfo) -> Option<impl Display + use<'a>> {
    struct Reason<'a>(&'a Mount, MountState, u64, &'a str);
    impl Display for Reason<'_> {
        fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
            let Reason(mount, state, age_ms, cluster) = self;
            match state {
                MountState::Waiting(MountWait::Gate) => f.write_str("waiting for the cluster"),
                MountState::Waiting(MountWait::Turn) => f.write_str("waiting for the previous mount"),
                MountState::Waiting(MountWait::Device) => f.write_str("waiting for its device"),
                MountState::Waiting(MountWait::Hand) => {
                    write!(f, "this agent does not mount; use `quorate mount {}`", mount.directory)
                }
                MountState::Waiting(MountWait::Systemd) => {
                    write!(f, "waiting for systemd; see `systemctl status {}`", mount.directory)
                }
                MountState::Waiting(MountWait::Noauto) => f.write_str("/etc/fstab says to mount it on request only"),
                MountState::Missing => write!(
                    f,
                    "`systemctl start {}` mounts it, unless it is masked for a repair. If it was removed from \
                     /etc/fstab, run `systemctl daemon-reload`",
                    mount.directory
                ),
                MountState::Mounting if crate::config::mount::uses_dlm(&mount.kind) => {
                    f.write_str("waiting for the kernel; see `fs lockspaces`")?;
                    // docs/internals/protocol/lockspaces.md, "A mount that never ends".
                    if *age_ms < SLOW_MS {
                        Ok(())
                    } else {
                        f.write_str(". If another node failed meanwhile, GFS2 may have deadlocked: reset this machine")
                    }
                }
                MountState::Mounting => f.write_str("waiting for the kernel"),
                MountState::Failed(fault) => {
                    let trouble = Trouble { fault: *fault, kind: &mount.kind, cluster };
                    write!(f, "{trouble}")
                }
                MountState::Unmounted => {
                    write!(f, "by hand; `quorate mount {}` mounts it again", mount.directory)
                }
                MountState::Mounted { .. } => Ok(()),
            }
        }
    }
    let cluster = &snapshot.agent.cluster.name;
    let age_ms = snapshot.agent.now_ms.saturating_sub(info.since_ms);
    (!matches!(info.state, MountState::Mounted { .. })).then_some(Reason(mount, info.state, age_ms, cluster))
}

//! `dlm_tool`, with the lines that scripts rely on. Counters and times that only dlm_controld keeps are 0.

use core::fmt::{self, Write};

use super::super::snapshot::{LockspaceInfo, LockspaceState, LockspaceWait, Snapshot};
use crate::cluster::plocks::report::RowState;

/// The lockspace with this name, if this node is in it.
pub(super) fn find<'a>(name: &str, snapshot: &Snapshot<'a>) -> Option<&'a LockspaceInfo> {
    snapshot.agent.lockspaces.iter().find(|lockspace| lockspace.name.as_str() == name)
}

/// Prints nothing if there is no such lockspace.
pub(super) fn list(only: Option<&str>, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let lockspaces =
        snapshot.agent.lockspaces.iter().filter(|lockspace| only.is_none_or(|name| name == lockspace.name.as_str()));
    for (index, lockspace) in lockspaces.enumerate() {
        out.write_str(if index == 0 { "dlm lockspaces\n" } else { "" })?;
        let flags = match lockspace.state {
            LockspaceState::Running | LockspaceState::Recovering => "0x00000000",
            LockspaceState::Starting | LockspaceState::Stopping | LockspaceState::Stopped => "0x00000004 kern_stop",
            LockspaceState::Entering => "0x00000005 kern_stop,join",
            LockspaceState::Leaving => "0x00000006 kern_stop,leave",
        };
        writeln!(out, "name          {}\nid            {:#010x}\nflags         {flags}", lockspace.name, lockspace.id)?;
        let (count, (_, number)) = (lockspace.members.count(), lockspace.change);
        writeln!(out, "change        member {count} joined 0 remove 0 failed 0 seq {number},{number}")?;
        writeln!(out, "members       {}", lockspace.members)?;
        out.write_str(match lockspace.waits {
            None | Some(LockspaceWait::Kernel) => "\n",
            Some(_) if !snapshot.status.quorate => "new status    wait quorum\n\n",
            Some(_) if snapshot.status.nodes.iter().any(|node| node.victim) => "new status    wait fencing\n\n",
            Some(_) => "new status    wait messages 1\n\n",
        })?;
    }
    Ok(())
}

pub(super) fn status(ring: u64, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let status = snapshot.status;
    writeln!(out, "cluster nodeid {} quorate {} ring seq {ring} {ring}", status.node, u8::from(status.quorate))?;
    writeln!(out, "daemon now {} fence_pid 0", snapshot.agent.now_ms / 1_000)?;
    status.nodes.iter().try_for_each(|node| {
        writeln!(out, "node {} {} add 0 rem 0 fail 0 fence 0 at 0 0", node.id, if node.member { 'M' } else { 'X' })
    })
}

/// The owner is shown as 0, because it is an address in the kernel.
pub(super) fn plocks(name: &str, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let Some(lockspace) = find(name, snapshot) else {
        return writeln!(out, "There is no lockspace `{name}`; `dlm_tool ls` lists them.");
    };
    let report = snapshot.agent.plocks;
    for (lock, state) in report.rows.iter().filter(|(lock, _)| lock.lockspace == lockspace.id) {
        write!(out, "{} {} {}-{} ", lock.inode, if lock.exclusive { "WR" } else { "RD" }, lock.start, lock.end)?;
        let waits = if *state == RowState::Held { "" } else { " WAITING" };
        writeln!(out, "nodeid {} pid {} owner 0 rown 0{waits}", lock.node, lock.pid)?;
    }
    out.write_str(if report.is_cut_short { "and maybe more\n" } else { "" })
}

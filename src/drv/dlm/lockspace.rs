//! A single lockspace: its members in configfs and its controls in sysfs.

use std::time::Duration;

use super::files::{Files, clear, mkdir, mkdir_new, number, read, rmdir, write};
use super::slots::Exchange;
use super::{LOCKSPACES, Progress, nodes_in};
use crate::base::limits::NODES_MAX;
use crate::base::lockspace::{JoinGeneration, LockspaceName, Roster};
use crate::base::{Incarnation, Incarnations, NodeId, NodeSet};
use crate::drv::file_error::{FileError, Path, path};

/// The configfs directory with the members of all lockspaces.
const DIR: &str = "/sys/kernel/config/dlm/cluster/spaces";

/// The directory that has an entry for each member of a lockspace.
pub fn members_directory(name: LockspaceName) -> std::path::PathBuf {
    [DIR, name.as_str(), "nodes"].iter().collect()
}
/// How long to wait for a start to take effect. The kernel's thread only has to wake up.
const START_WAIT: Duration = Duration::from_secs(3);
/// Polling interval.
const START_POLL: Duration = Duration::from_millis(10);

/// The members of a lockspace as set in the kernel.
pub struct Members {
    name: LockspaceName,
    /// Per node, the incarnation and `JoinGeneration` for which its entry was created.
    made: [Option<(Incarnation, JoinGeneration)>; NODES_MAX],
    /// The members that may have written to a journal: a recovery with them may have got past the exchange of slots.
    writers: NodeSet,
    /// The kernel may have erased the slots of all members.
    lacks_slots: bool,
    /// The lockspace was started since its last stop.
    pub is_started: bool,
}

impl Members {
    /// No members.
    pub fn new(name: LockspaceName) -> Members {
        Members { name, made: [None; NODES_MAX], writers: NodeSet::EMPTY, lacks_slots: false, is_started: false }
    }

    /// The lockspace.
    pub fn name(&self) -> LockspaceName {
        self.name
    }

    fn dir(&self) -> Path {
        path(&[DIR, "/", self.name.as_str()])
    }

    fn nodes(&self) -> Path {
        path(&[&self.dir(), "/nodes"])
    }

    fn node(&self, node: NodeId) -> Path {
        path(&[&self.nodes(), "/", &number(node)])
    }

    /// Stops the lockspace, and finds out what has become of the slots.
    pub fn stop(&mut self, files: &mut impl Files) -> Result<(), FileError> {
        let name = self.name;
        files.kernel_log(&mut |_| {});
        let mut exchange = Exchange::of_status(progress(files, name).unwrap_or_default().status);
        control(files, name, "0")?;
        if !core::mem::take(&mut self.is_started) {
            return Ok(());
        }
        files.kernel_log(&mut |line| exchange = about(name, line).and_then(Exchange::of_message).unwrap_or(exchange));
        if matches!(exchange, Exchange::Complete | Exchange::Unknown) {
            let made = (0..NODES_MAX).filter(|index| self.made[*index].is_some());
            self.writers = made.filter_map(NodeId::from_index).collect();
        }
        if exchange != Exchange::NotBegun {
            self.lacks_slots = exchange != Exchange::Complete;
        }
        Ok(())
    }

    /// Has a member failed that may have written, and whose slot the kernel may have erased?
    pub fn has_lost_a_writer(&self, cluster: NodeSet, incarnations: &Incarnations) -> bool {
        let is_gone = |node: NodeId| {
            self.made[node.index()].is_some_and(|(made, _)| !cluster.contains(node) || made != incarnations.of(node))
        };
        self.lacks_slots && self.writers.iter().any(is_gone)
    }

    /// Removes all entries but keeps the directory.
    pub fn clear(&mut self, files: &mut impl Files) -> Result<(), FileError> {
        clear(files, &self.nodes(), &mut |_, _| Ok(()))?;
        *self = Members::new(self.name);
        Ok(())
    }

    /// Removes the lockspace from configfs.
    pub fn take_away(&mut self, files: &mut impl Files) -> Result<(), FileError> {
        self.clear(files)?;
        rmdir(files, &self.dir())
    }

    /// Makes the entries match the roster. An entry for another incarnation or join generation is replaced, because the
    /// kernel treats a member with a new entry as having left and rejoined (fs/dlm/member.c dlm_recover_members).
    pub fn set(&mut self, files: &mut impl Files, roster: &Roster) -> Result<(), FileError> {
        mkdir(files, &self.dir())?;
        let nodes = self.nodes();
        let wanted = |node: NodeId| (roster.incarnations.of(node), roster.generations.of(node));
        let mut kept = roster.members;
        for node in roster.members.iter() {
            kept.set(node, self.made[node.index()] == Some(wanted(node)));
        }
        let present = nodes_in(files, &nodes)?;
        kept = kept.intersection(present);
        self.writers = self.writers.intersection(kept);
        for node in present.without(kept).iter() {
            rmdir(files, &self.node(node))?;
            self.made[node.index()] = None;
        }
        for node in roster.members.without(kept).iter() {
            let dir = self.node(node);
            mkdir_new(files, &dir)?;
            // Writing the id also links the member to its connection, so `comms` must be set first. Newer kernels take
            // the id from the directory name.
            if let Err(error) = write(files, &path(&[&dir, "/nodeid"]), &number(node)) {
                // Remove the entry, or the kernel would see a member without an id.
                let _ = rmdir(files, &dir);
                return Err(error);
            }
            self.made[node.index()] = Some(wanted(node));
        }
        match nodes_in(files, &nodes)? == roster.members {
            true => Ok(()),
            false => Err(FileError::ignored("fill", &nodes, "it does not contain the expected nodes")),
        }
    }
}

fn file(name: LockspaceName, file: &str) -> Path {
    path(&[LOCKSPACES, "/", name.as_str(), "/", file])
}

/// State of the lockspace's recovery.
pub fn progress(files: &mut impl Files, name: LockspaceName) -> Result<Progress, FileError> {
    let mut buffer = [0; 16];
    let status = u32::from_str_radix(read(files, &file(name, "recover_status"), &mut buffer)?, 16).unwrap_or(0);
    let asked = read(files, &file(name, "recover_nodeid"), &mut buffer)?.parse().unwrap_or(0);
    Ok(Progress { status, asked })
}

/// Stops (0) or starts (1) a lockspace. A start succeeds here even if it fails later.
pub fn control(files: &mut impl Files, name: LockspaceName, what: &str) -> Result<(), FileError> {
    write(files, &file(name, "control"), what)
}

/// Sets the lockspace id that kernels use in their messages.
pub fn set_id(files: &mut impl Files, name: LockspaceName) -> Result<(), FileError> {
    write(files, &file(name, "id"), &number(name.id()))
}

/// Completes the kernel's request to join or leave, with 0 or a negative errno.
pub fn event_done(files: &mut impl Files, name: LockspaceName, result: i32) -> Result<(), FileError> {
    write(files, &file(name, "event_done"), &number(result))
}

/// Checks that the lockspace is stopped; otherwise the kernel would ignore a start. The status is 0 for both a new and
/// a stopped lockspace (fs/dlm/member.c dlm_ls_stop).
pub fn must_be_stopped(files: &mut impl Files, name: LockspaceName) -> Result<(), FileError> {
    match progress(files, name)?.status {
        0 => Ok(()),
        _ => Err(FileError::ignored("start", &file(name, "control"), "the lockspace is not stopped")),
    }
}

/// Starts the lockspace and verifies that recovery has begun. The status changes only after all other members have
/// answered; before that, only the kernel log shows it.
pub fn start(files: &mut impl Files, name: LockspaceName) -> Result<(), FileError> {
    files.kernel_log(&mut |_| {});
    control(files, name, "1")?;
    let mut printed = None;
    for _ in 0..START_WAIT.as_millis() / START_POLL.as_millis() {
        if progress(files, name)?.status != 0 {
            return Ok(());
        }
        files.kernel_log(&mut |line| printed = printed.or(start_result_in(name, line)));
        match printed {
            Some(true) => return Ok(()),
            Some(false) => break,
            None => files.pause(START_POLL),
        }
    }
    // Without the kernel log, `recover_nodeid` is the only sign that recovery began. The other preconditions have been
    // checked.
    if printed.is_none() && progress(files, name)?.asked != 0 {
        return Ok(());
    }
    Err(FileError::ignored("start", &file(name, "control"), "recovery did not begin; see dmesg"))
}

/// Evaluates a line of the kernel log: true if the lockspace was started (fs/dlm/recoverd.c ls_recover), false if that
/// failed (fs/dlm/member.c dlm_ls_start, fs/dlm/config.c dlm_config_nodes).
fn start_result_in(name: LockspaceName, line: &str) -> Option<bool> {
    if line == "dlm: zero members_count" {
        return Some(false);
    }
    let text = about(name, line)?;
    if text.starts_with("dlm_recover ") {
        Some(true)
    } else if text.starts_with("start ignored") {
        Some(false)
    } else {
        None
    }
}

/// The message in a line of the kernel log about this lockspace (fs/dlm/dlm_internal.h log_error, log_rinfo).
fn about(name: LockspaceName, line: &str) -> Option<&str> {
    line.strip_prefix("dlm: ")?.strip_prefix(name.as_str())?.strip_prefix(": ")
}

/// True if this line of the kernel log says that the lockspace is waiting to leave (fs/dlm/lockspace.c do_uevent).
pub fn is_leaving(name: LockspaceName, line: &str) -> bool {
    about(name, line) == Some("leaving the lockspace group...")
}

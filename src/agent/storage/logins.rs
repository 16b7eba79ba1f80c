//! Carries out `Action::EndSessions`. A thread makes one login at a time, which may wait for minutes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Context;

use crate::agent::worker::Worker;
use crate::base::{DiskSet, Incarnation, Incarnations, NodeId, PrKey};
use crate::cluster::event::Op;
use crate::config::Cluster;
use crate::drv::disk::iscsi::{self, IscsiPath};
use crate::drv::disk::login::{self, Connection};
use crate::drv::os::clock;
use crate::scsi::sessions::{Attempt, Login, Progress};

/// The status of a login under a name for which the portal group has no ACL (RFC 7143, 11.13.5).
const NOT_AUTHORIZED: u16 = 0x0202;

struct Job {
    login: Login,
    not_after_ms: u64,
    /// The index and the name of each of the login's disks.
    disks: Vec<(usize, String)>,
}

/// The main loop's side of the thread.
pub struct Logins {
    /// `None` in emulation, which lists no sessions.
    thread: Option<Worker<Job, (Login, Attempt)>>,
    /// The question that the core asked last. The thread gives up the login of any other.
    wanted: Arc<AtomicU64>,
    /// The job that waits until the thread has done that.
    waiting: Option<Job>,
    /// An answer that has needed no login.
    answer: Option<(Op, Progress)>,
}

impl Logins {
    pub fn start(is_emulated: bool) -> io::Result<Logins> {
        let wanted = Arc::new(AtomicU64::new(0));
        let theirs = Arc::clone(&wanted);
        let work = move |job: Job| {
            let attempt = run(&job, &|| theirs.load(Ordering::Relaxed) == job.login.question);
            (job.login, attempt)
        };
        let thread = (!is_emulated).then(|| Worker::start("iscsi-login", work)).transpose()?;
        Ok(Logins { thread, wanted, waiting: None, answer: None })
    }

    /// Takes the action.
    pub fn ask(&mut self, (op, not_after_ms): (Op, u64), disks: DiskSet, writers: &Incarnations, cluster: &Cluster) {
        self.wanted.store(op, Ordering::Relaxed);
        (self.waiting, self.answer) = (None, None);
        if disks.is_empty() {
            return iscsi::sessions().forget();
        }
        let nodes = (0..writers.0.len()).filter_map(NodeId::from_index);
        let writing = nodes.filter(|node| writers.of(*node) != Incarnation::NONE);
        let next = iscsi::sessions().ask(op, disks, writing.map(|node| PrKey::new(cluster.id, node, writers.of(node))));
        match next {
            Ok(login) => {
                let named = |index| (index, cluster.device(index).unwrap_or_default().into());
                self.waiting = Some(Job { disks: login.disks.iter().map(named).collect(), login, not_after_ms });
                self.submit();
            }
            Err(progress) => self.answer = Some((op, progress)),
        }
    }

    fn submit(&mut self) {
        if let Some(thread) = &self.thread {
            self.waiting = self.waiting.take().and_then(|job| thread.submit(job).err());
        }
    }

    /// The result of the action, if there is one.
    pub fn collect(&mut self) -> Option<(Op, Progress)> {
        let Some((login, attempt)) = self.thread.as_ref().and_then(Worker::collect) else { return self.answer.take() };
        self.submit();
        let progress = iscsi::sessions().record(&login, attempt);
        progress.map(|progress| (login.question, progress))
    }

    /// Is there a result? If not, the thread wakes the task when it has one.
    pub fn poll(&self, cx: &mut Context<'_>) -> bool {
        self.answer.is_some() || self.thread.as_ref().is_some_and(|thread| thread.poll_done(cx).is_ready())
    }
}

fn run(job: &Job, is_wanted: &dyn Fn() -> bool) -> Attempt {
    // The node may have been admitted since the core has decided, if this machine was paused.
    if clock::boottime_ms() > job.not_after_ms {
        return Attempt::Late;
    }
    let session = &job.login.session;
    let [(first, name), others @ ..] = &job.disks[..] else { return Attempt::NoPortal };
    let paths = login::paths_named(name);
    let Some(listed) = login::path_to(session, &paths) else { return Attempt::NoPortal };
    let end = |path: &IscsiPath| match Connection::open(path.session) {
        Some(connection) => connection.end(session, is_wanted),
        None => Attempt::NoConnection,
    };
    let confirm = |path: &IscsiPath| login::leads_to(path, session);
    if let Err(attempt) = end_in_each_group(listed, login::to_other_groups(listed, &paths), end, confirm) {
        return attempt;
    }
    let is_beside = |name: &str| {
        let paths = login::paths_named(name);
        login::path_to(session, &paths).is_some_and(|path| path.session == listed.session && confirm(path))
    };
    let beside = others.iter().filter(|(_, name)| is_beside(name));
    Attempt::Completed(beside.map(|(index, _)| *index).chain([*first]).collect())
}

/// Rule E3: logs in at the portal group that the target has listed, and then at the others. The list has the number
/// that a group had when the session registered, which another group may have by now.
fn end_in_each_group<Path: Copy>(
    listed: Path,
    others: Vec<Path>,
    end: impl Fn(Path) -> Attempt,
    confirm: impl Fn(Path) -> bool,
) -> Result<(), Attempt> {
    // The login comes first, because a command to a dead portal would hang. One to the wrong group does no harm.
    match end(listed) {
        Attempt::Completed(_) => {}
        failed => return Err(failed),
    }
    if !confirm(listed) {
        return Err(Attempt::NoPortal);
    }
    others.into_iter().try_for_each(|path| match end(path) {
        // A name without access to a group has no session there.
        Attempt::Completed(_) | Attempt::Failed(NOT_AUTHORIZED) => Ok(()),
        failed => Err(failed),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DONE: Attempt = Attempt::Completed(DiskSet::EMPTY);

    /// Each group gives its answer, and the first one is listed.
    fn outcome(answers: &[Attempt], is_confirmed: bool) -> Result<(), Attempt> {
        end_in_each_group(answers[0], answers[1..].to_vec(), |answer| answer, |_| is_confirmed)
    }

    #[test]
    fn a_login_counts_only_if_the_target_confirms_the_group() {
        assert_eq!(outcome(&[DONE], true), Ok(()));
        assert_eq!(outcome(&[DONE], false), Err(Attempt::NoPortal));
    }

    #[test]
    fn every_group_that_could_have_the_session_must_accept_the_login() {
        let (no_access, wrong_secret) = (Attempt::Failed(NOT_AUTHORIZED), Attempt::Failed(0x0201));
        assert_eq!(outcome(&[DONE, no_access, DONE], true), Ok(()));
        assert_eq!(outcome(&[no_access, DONE], true), Err(no_access));
        for failed in [wrong_secret, Attempt::NoConnection, Attempt::Broken] {
            assert_eq!(outcome(&[DONE, DONE, failed], true), Err(failed));
        }
    }
}

//! The logic that OCF agents and init scripts share.
//!
//! A script can be broken or wrong, so its word alone proves no stop. Its `start` runs in a cgroup, which must be empty
//! afterwards. The script speaks for the rest: a daemon that it has handed to systemd or docker, or state in the
//! kernel.

use super::cgroup::Cgroup;
use super::context::{Context, Resource, WAIT_PERCENT};
use super::task::Memory;
use super::{mount, packages};
use crate::base::service::{Fault, Outcome};
use crate::drv::os::clock;

/// The share of a stop's time that a daemon gets to end after a successful `stop`, before it is signalled.
const RETRY_PERCENT: u64 = 50;
/// The most that it gets with `trust_stop`, where nothing tells it from a process that was left behind.
const TRUSTED_GRACE_MS: u64 = 15_000;
/// The time that a stray gets to end after a successful `stop`.
const STRAY_GRACE_MS: u64 = 5_000;
/// The agent reaps a daemon that has died within this time. Until then `kill -0` finds it.
const REAPED_WITHIN_MS: u64 = 1_500;
/// If a check is this late, as after `service freeze`, an empty cgroup no longer shows that the daemon has died.
const UNWATCHED_MS: u64 = 30_000;

/// The answer of `status` or `monitor`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Running,
    /// It is not running. No shell or interpreter uses this exit code for errors of its own.
    Stopped,
    /// It has crashed, or the script is broken: both have this exit code.
    Dead(Fault),
    /// There is no answer.
    Unknown(Fault),
}

/// A program that manages a resource.
pub trait Script {
    /// Runs `start` or `stop`.
    fn act(&self, action: &str, cx: &Context<'_>) -> Result<(), Fault>;
    /// Asks whether the resource is running.
    fn status(&self, cx: &Context<'_>) -> Status;
    /// True if `stop` cleans up after a crash. It must then succeed, and has to run before the next `start`.
    fn cleans_up(&self) -> bool {
        false
    }
    /// True if the script does not exist, and no earlier resource will provide it.
    fn is_missing(&self) -> bool {
        false
    }
}

/// The resource that a script manages.
pub struct Scripted<'a>(pub &'a dyn Script);

impl Scripted<'_> {
    /// The status after a `stop` with this result.
    fn status_after(&self, stopped: Result<(), Fault>, cx: &Context<'_>) -> Status {
        match cx.task.trust_stop {
            true => stopped.map_or_else(Status::Unknown, |()| Status::Stopped),
            false => self.0.status(cx),
        }
    }

    /// The status a moment later, for a check that doubts the first answer.
    fn status_again(&self, cx: &Context<'_>) -> Status {
        while cx.elapsed_ms() < REAPED_WITHIN_MS && cx.may_retry_until(RETRY_PERCENT) {}
        self.0.status(cx)
    }

    /// Runs `stop`, and empties the cgroup. Returns the result of `stop`, and whether processes had to be signalled.
    fn stop_processes(&self, cx: &Context<'_>) -> Result<(Result<(), Fault>, bool), Fault> {
        let cgroup = Cgroup::of_resource(cx);
        if let Some(cgroup) = cgroup.as_ref().filter(|_| cx.memory().stop_interrupted) {
            // The daemon has had its time, and `stop` would wait for it again.
            cgroup.kill(cx)?;
        }
        cx.remember(|memory| (memory.stop_interrupted, memory.stop_tried) = (true, true));
        let stopped = self.0.act("stop", cx);
        let mut signalled = false;
        if let Some(cgroup) = cgroup {
            // Many scripts return before their daemon ends, and many daemons take a second signal for an order to
            // abort.
            let grace_end_ms = cx.elapsed_ms() + TRUSTED_GRACE_MS;
            let may_be_ending = || match cx.task.trust_stop {
                true => cx.elapsed_ms() < grace_end_ms,
                false => self.0.status(cx) == Status::Running,
            };
            while stopped.is_ok() && cgroup.is_populated(cx)? && may_be_ending() && cx.may_retry_until(RETRY_PERCENT) {}
            signalled = cgroup.end_processes(cx)?;
            cgroup.remove();
        }
        cx.remember(|memory| memory.stop_interrupted = false);
        Ok((stopped, signalled))
    }

    /// Stops a daemon that `start` would leave as it is: one that has crashed, or one that uses the root disk. True if
    /// `status` still says "running".
    fn stop_leftover(&self, cx: &Context<'_>) -> Result<bool, Fault> {
        let (Memory { active, started, .. }, task) = (cx.memory(), cx.task);
        // Rule S2: the core keeps a daemon that a probe has found only behind all mounts of the service. It cannot know
        // of one that has begun since the last probe, nor when a required mount came.
        let may_be_early = !started && (task.requires_a_mount || (!active && !task.mounts.is_empty()));
        match (self.0.cleans_up() || may_be_early).then(|| self.0.status(cx)) {
            // The start shows whether this has helped.
            Some(Status::Dead(_)) if self.0.cleans_up() => _ = self.0.act("stop", cx),
            // Such a script may always say that, and then fail to stop what does not run.
            Some(Status::Running) if may_be_early && task.trust_stop => _ = self.stop(cx),
            Some(Status::Running) if may_be_early => {
                cx.forget();
                cx.note(format_args!("stopping a daemon that may have begun before its file system was mounted"));
                cx.remember(|memory| memory.active = true);
                return self.stop(cx).map(|()| self.0.status(cx) == Status::Running);
            }
            _ => {}
        }
        cx.forget();
        Ok(false)
    }

    /// True if `Status::Dead` can be believed after a `stop` with this result. The cgroup is empty.
    fn is_dead(&self, stopped: Result<(), Fault>, cx: &Context<'_>) -> bool {
        let Memory { active, untracked, contained_ms, .. } = cx.memory();
        if active && (untracked || Cgroup::of_resource(cx).is_none()) {
            return false;
        }
        // Many init scripts fail to stop what has crashed, and then answer just like broken ones.
        stopped.is_ok() || (!self.0.cleans_up() && (!active || contained_ms.is_some()))
    }
}

impl Resource for Scripted<'_> {
    fn probe(&self, cx: &Context<'_>) -> Result<Outcome, Fault> {
        let has_processes = has_processes(cx)?;
        let status = if cx.task.trust_stop { Status::Stopped } else { self.0.status(cx) };
        if has_processes || status == Status::Running {
            cx.remember_contained(has_processes);
            return Ok(Outcome::Found);
        }
        let (Status::Dead(fault) | Status::Unknown(fault)) = status else { return Ok(Outcome::Done) };
        match (status, fault) {
            _ if self.0.is_missing() => Err(fault),
            _ if cx.memory().active && !mount::is_earlier_missing(cx) => Err(fault),
            (Status::Dead(_), _) => Ok(Outcome::Done),
            // The program or its configuration may be on a file system that only the owner has mounted.
            (_, Fault::NotInstalled | Fault::Misconfigured | Fault::Exit(..128)) if cx.task.dependent => {
                Ok(Outcome::Done)
            }
            _ => Err(fault),
        }
    }

    fn start(&self, cx: &Context<'_>) -> Result<(), Fault> {
        let has_leftover = self.stop_leftover(cx)?;
        let was_active = cx.memory().active;
        // A start that is killed may have started anything.
        cx.remember(|memory| {
            *memory = Memory { active: true, started: true, stop_interrupted: false, stop_tried: false, ..*memory };
        });
        let visit = Cgroup::enter(cx);
        cx.remember(|memory| memory.untracked = visit.is_err());
        if let Err(error) = &visit {
            cx.note(format_args!("no cgroup: {error}; only the status \"stopped\" (3, with OCF 7) will prove a stop"));
        }
        let started = self.0.act("start", cx);
        drop(visit);
        match started {
            // Only a daemon in the cgroup shows that the script has not taken the leftover for its own.
            Ok(()) if has_leftover && !has_processes(cx)? => {
                cx.remember(|memory| memory.started = false);
                let why = format_args!("that daemon has outlived `stop`; end it, or set trust_stop if there is none");
                return Err(cx.fault(Fault::Busy, why));
            }
            Ok(()) => cx.remember_contained(has_processes(cx)?),
            // From 128 on, it was killed by a signal.
            Err(Fault::Exit(code)) if code >= 128 => {}
            // The script says that it has started nothing. The stop still has to empty the cgroup.
            Err(_) => cx.remember(|memory| memory.active = was_active),
        }
        started
    }

    fn check(&self, cx: &Context<'_>) -> Result<(), Fault> {
        let contained = has_processes(cx)?;
        let mut status = self.0.status(cx);
        // A daemon that has left the cgroup has died, or somebody has restarted it by hand.
        match cx.memory().contained_ms.filter(|_| !contained) {
            Some(seen_ms) if clock::boottime_ms() > seen_ms + u64::from(cx.task.check_ms) + UNWATCHED_MS => {
                cx.remember_contained(false);
            }
            Some(_) if status == Status::Running => status = self.status_again(cx),
            // The script may have failed by itself, as one that asks systemd does while that restarts.
            None if status != Status::Running => status = self.status_again(cx),
            _ => {}
        }
        match status {
            Status::Running => cx.remember_contained(contained),
            Status::Stopped => return Err(packages::stopped(true, cx)),
            Status::Dead(fault) | Status::Unknown(fault) => return Err(fault),
        }
        packages::running(&Cgroup::of_resource(cx).map_or(Vec::new(), |cgroup| cgroup.processes()), cx)
    }

    fn stop(&self, cx: &Context<'_>) -> Result<(), Fault> {
        if cx.task.is_forgotten && cx.memory().stop_tried && !cx.task.exclusive {
            // Rule S8: the operator's word takes the place of the script's, never that of the empty cgroup.
            return Cgroup::of_resource(cx).map_or(Ok(()), |cgroup| cgroup.kill(cx));
        }
        let (stopped, signalled) = self.stop_processes(cx)?;
        let mut status = self.status_after(stopped, cx);
        let Memory { active, started, .. } = cx.memory();
        // Rule S9: any user can run a process that `status` takes for the daemon. A stray does no harm beside an owner,
        // so one that has outlived a successful `stop` bars no fail-over either.
        let is_harmless = active && !started && stopped.is_ok() && !cx.task.exclusive;
        let end_ms = if is_harmless { cx.elapsed_ms() + STRAY_GRACE_MS } else { u64::MAX };
        let may_be_ending = || (stopped.is_ok() || signalled) && cx.elapsed_ms() < end_ms;
        while status == Status::Running && may_be_ending() && cx.may_retry_until(WAIT_PERCENT) {
            status = self.0.status(cx);
        }
        let (is_proven, fault) = match status {
            Status::Stopped => return Ok(()),
            Status::Running if is_harmless => {
                cx.note(format_args!("`status` still says \"running\", of something that the cluster has not started"));
                return Ok(());
            }
            Status::Running => {
                // The cgroup is empty, so whatever runs is outside it.
                cx.remember_contained(false);
                stopped?;
                return Err(cx.fault(Fault::Busy, format_args!("`stop` has succeeded, but it is still running")));
            }
            Status::Dead(fault) => (self.is_dead(stopped, cx), fault),
            // A script in this state has started nothing, but it may have been in order when it did.
            Status::Unknown(fault @ (Fault::NotInstalled | Fault::Misconfigured)) => (!active, fault),
            Status::Unknown(fault) => (!active && stopped.is_ok(), fault),
        };
        // A script whose file system is missing cannot tell its status. The stop of that mount still proves that
        // nothing uses the disk. It proves nothing about a daemon that writes elsewhere.
        if is_proven || mount::is_earlier_missing(cx) {
            return Ok(());
        }
        let why = format_args!("the script gives no proof of the stop; repair it, and the next attempt will succeed");
        Err(cx.fault(stopped.err().unwrap_or(fault), why))
    }
}

/// True if processes that `start` has created are alive.
fn has_processes(cx: &Context<'_>) -> Result<bool, Fault> {
    Cgroup::of_resource(cx).map_or(Ok(false), |cgroup| cgroup.is_populated(cx))
}

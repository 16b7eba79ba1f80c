//! The logic that OCF agents and init scripts share.

use super::context::{Context, Resource};
use super::mount;
use crate::base::service::{Fault, Outcome};

/// A program that manages a resource.
pub trait Script {
    /// Runs `start` or `stop`.
    fn act(&self, action: &str, cx: &Context<'_>) -> Result<(), Fault>;
    /// `Ok` if the resource is running, and `NotRunning` if it is known to be stopped.
    fn status(&self, cx: &Context<'_>) -> Result<(), Fault>;
    /// The result of `status` after a crash, if the script then needs a `stop` before the next `start`.
    fn crashed(&self) -> Option<Fault> {
        None
    }
    /// True if the script does not exist, and no earlier resource will provide it.
    fn is_missing(&self) -> bool {
        false
    }
}

/// The resource that a script manages.
pub struct Scripted<'a>(pub &'a dyn Script);

impl Resource for Scripted<'_> {
    fn probe(&self, cx: &Context<'_>) -> Result<Outcome, Fault> {
        match self.0.status(cx) {
            Ok(()) => Ok(Outcome::Found),
            Err(Fault::NotRunning) => Ok(Outcome::Done),
            Err(fault) if self.0.is_missing() => Err(fault),
            Err(fault) if cx.task.active && !is_left_to_mount(cx) => Err(fault),
            Err(fault) if self.0.crashed() == Some(fault) => Ok(Outcome::Done),
            // The program or its configuration may be on a file system that only the owner has mounted.
            Err(Fault::NotInstalled | Fault::Misconfigured | Fault::Exit(..128)) if cx.task.dependent => {
                Ok(Outcome::Done)
            }
            Err(fault) => Err(fault),
        }
    }

    fn start(&self, cx: &Context<'_>) -> Result<(), Fault> {
        if self.0.crashed().is_some_and(|crashed| self.0.status(cx) == Err(crashed)) {
            // The start shows whether this has helped.
            let _ = self.0.act("stop", cx);
        }
        cx.forget();
        self.0.act("start", cx)
    }

    fn check(&self, cx: &Context<'_>) -> Result<(), Fault> {
        self.0.status(cx)
    }

    /// The status has the last word: many scripts fail to stop what does not run, or return before their daemon ends.
    fn stop(&self, cx: &Context<'_>) -> Result<(), Fault> {
        let stopped = self.0.act("stop", cx);
        loop {
            match self.0.status(cx) {
                Err(Fault::NotRunning) => return Ok(()),
                Err(_) if is_left_to_mount(cx) => return Ok(()),
                // A script in this state has started nothing, but it may have been in order when it did.
                Err(fault @ (Fault::NotInstalled | Fault::Misconfigured)) => {
                    return if cx.task.active { Err(fault) } else { Ok(()) };
                }
                Err(_) => return stopped,
                Ok(()) => stopped?,
            }
            if !cx.may_retry() {
                return Err(cx.fault(Fault::Busy, format_args!("`stop` has succeeded, but it is still running")));
            }
        }
    }
}

/// True if a script that cannot tell its status counts as stopped, because its file system is missing. The stop of that
/// mount still proves that nothing uses the disk. It proves nothing about a daemon that writes elsewhere.
fn is_left_to_mount(cx: &Context<'_>) -> bool {
    !(cx.task.active && cx.task.outside) && mount::is_earlier_missing(cx)
}

//! The logic that OCF agents and init scripts share.

use super::context::{Context, Resource};
use crate::base::service::{Fault, Outcome};

/// A program that manages a resource.
pub trait Script {
    /// Runs `start` or `stop`.
    fn act(&self, action: &str, cx: &Context<'_>) -> Result<(), Fault>;
    /// `Ok` if the resource is running, and `NotRunning` if it is known to be stopped.
    fn status(&self, cx: &Context<'_>) -> Result<(), Fault>;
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
            // The program or its configuration may be on a file system that only the owner has mounted.
            Err(Fault::NotInstalled | Fault::Misconfigured | Fault::Exit(..128)) if cx.task.dependent => {
                Ok(Outcome::Done)
            }
            Err(fault) => Err(fault),
        }
    }

    fn start(&self, cx: &Context<'_>) -> Result<(), Fault> {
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
                Err(Fault::NotRunning | Fault::NotInstalled | Fault::Misconfigured) => return Ok(()),
                Err(_) => return stopped,
                Ok(()) => stopped?,
            }
            if !cx.may_retry() {
                return Err(cx.fault(Fault::Busy, format_args!("`stop` has succeeded, but it is still running")));
            }
        }
    }
}

//! The `check` of a daemon's resource: a program that asks the daemon whether it works (rule S11).

use rustix::net::RecvFlags;
use rustix::stdio::stdin;

use super::context::{Context, Resource, WAIT_PERCENT};
use super::program;
use super::task::{self, ToStart};
use crate::base::service::{Fault, Outcome};

/// Time between two attempts during a start.
const EVERY_MS: u64 = 500;

/// Runs the program, if there is one. One that cannot be run proves nothing about the daemon, and is only told. So
/// is a doubt that only such a program could end.
pub fn run(cx: &Context<'_>) -> Result<Outcome, Fault> {
    let Some(check) = &cx.task.check else {
        return Ok(if cx.memory().lacks_daemon { Outcome::Warning(Fault::NoProcess) } else { Outcome::Done });
    };
    let argv: Vec<&str> = check.0.split('\0').collect();
    match cx.run(cx.command(argv[0], &argv[1..])) {
        Ok(_) => Ok(Outcome::Done),
        // These are the shell's codes for a command that it cannot run.
        Err(Fault::Exit(code)) if !matches!(code, 126 | 127) => Err(Fault::CheckFailed(code)),
        Err(_) => Ok(Outcome::Warning(Fault::CheckMissing)),
    }
}

/// Rule S12: fails if this node lacks the program.
pub fn foresee(cx: &Context<'_>) -> Result<(), Fault> {
    let Some(path) = cx.task.check.as_ref().and_then(|check| check.0.split('\0').next()) else { return Ok(()) };
    if program::is_missing(path, cx.task.dependent) {
        return Err(cx.fault(Fault::CheckMissing, format_args!("{path} is missing or not executable")));
    }
    Ok(())
}

/// Waits until the daemon that has just been started passes. Fails at once if it ends. A stop does not wait
/// for that, since a daemon that never passes would keep its service for the whole time limit.
pub fn await_pass(resource: &dyn Resource, cx: &Context<'_>) -> Result<(), Fault> {
    if cx.task.check.is_none() {
        return Ok(());
    }
    cx.set_output_aside();
    cx.remember(|memory| memory.awaits_check = true);
    while let Err(fault) = run(cx) {
        if let Ok(Some(ToStart::StopWaiting)) = task::receive(stdin(), RecvFlags::DONTWAIT) {
            return Ok(());
        }
        let next_ms = cx.elapsed_ms() + EVERY_MS;
        while cx.elapsed_ms() < next_ms {
            if !cx.may_retry_until(WAIT_PERCENT) {
                return Err(fault);
            }
        }
        // An upgrade excuses no start.
        resource.check(cx).map_err(|fault| if fault.is_of_upgrade() { Fault::NotRunning } else { fault })?;
    }
    Ok(())
}

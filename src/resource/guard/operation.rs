//! The part that guards have in an operation on a resource. `Guarding` says which one is due.

use std::path::Path;

use super::requests::{Request, Verdict};
use super::{client, table};
use crate::base::ServiceId;
use crate::base::guards::Guarding;
use crate::base::service::{Fault, Outcome};
use crate::config::service::Kind;
use crate::resource::context::Context;
use crate::resource::device;

/// The agent starts another keeper within this time.
const RESTART_MS: u64 = 3_000;

/// Asks the keeper. The agent ends an operation that waits for too long.
fn ask(request: impl FnOnce(ServiceId) -> Request, cx: &Context<'_>) -> Verdict {
    let Some(directory) = &cx.task.keeper else { return Verdict::Done };
    let (request, begun_ms) = (request(ServiceId::of(&cx.task.service)), cx.elapsed_ms());
    loop {
        match client::ask(directory, request, None) {
            Ok((verdict, _)) => return verdict,
            Err(_) if cx.elapsed_ms() < begun_ms + RESTART_MS && cx.may_retry() => {}
            Err(error) => return Verdict::failed(&error, format_args!("reach the process that guards the devices")),
        }
    }
}

fn result_of(verdict: Verdict, cx: &Context<'_>) -> Result<(), Fault> {
    let (fault, why) = match verdict {
        Verdict::Done => return Ok(()),
        Verdict::Held(why) => (Fault::Busy, why),
        Verdict::Written(why) | Verdict::Killed(why) => (Fault::Written, why),
        Verdict::Overlaps(why) => (Fault::Misconfigured, why),
        Verdict::Failed(errno, why) => (Fault::Errno(errno), why),
    };
    Err(cx.fault(fault, format_args!("{why}")))
}

fn may_have_devices(cx: &Context<'_>) -> bool {
    cx.task.exclusive || matches!(cx.task.kind, Kind::Lvm(_))
}

/// Rule X7: true if the devices of this resource are another service's, whose mounts a stop must leave alone.
pub fn is_anothers(cx: &Context<'_>) -> bool {
    may_have_devices(cx)
        && matches!(ask(|service| Request::WasRefused(service, cx.task.resource), cx), Verdict::Overlaps(_))
}

/// Rules X2, X3 and X7: verifies the guards of the resource, and adds what that shows to the result of its `probe`.
pub fn verify(probe: impl FnOnce() -> Result<Outcome, Fault>, cx: &Context<'_>) -> Result<Outcome, Fault> {
    if !may_have_devices(cx) {
        return probe();
    }
    let verdict = ask(|service| Request::Verify(service, cx.task.resource), cx);
    // The probe would find the mount of the other service, and have it adopted.
    if let Verdict::Overlaps(_) = verdict {
        return result_of(verdict, cx).map(|()| Outcome::Done);
    }
    match (probe(), verdict) {
        // The resource knows better whether its finding is exclusive.
        (found @ Ok(Outcome::Found | Outcome::FoundExclusive), _) => found,
        (_, Verdict::Held(why)) => {
            cx.note(format_args!("{why}"));
            Ok(Outcome::FoundExclusive)
        }
        // A missing guard delays no failover.
        (Ok(outcome), verdict) => Ok(result_of(verdict, cx).map_or_else(Outcome::Warning, |()| outcome)),
        (Err(fault), _) => Err(fault),
    }
}

/// Rule X5: lifts the guards of the service, if this start is to do that.
pub fn release(cx: &Context<'_>) -> Result<(), Fault> {
    if !cx.task.guarding.releases() {
        return Ok(());
    }
    result_of(ask(|service| Request::Release(service, cx.task.resource), cx), cx)
}

/// Rules X4 and X9: raises the guards of the service, if this stop is to do that.
pub fn restore(cx: &Context<'_>) -> Result<(), Fault> {
    let service = ServiceId::of(&cx.task.service);
    let request = match cx.task.guarding {
        Guarding::Keep | Guarding::Release | Guarding::ReleaseForRepair => return Ok(()),
        Guarding::Restore => Request::Restore { service, spares_writers: false },
        Guarding::RestoreAfterRepair => Request::Restore { service, spares_writers: true },
        Guarding::RestoreRest => Request::RestoreRest(service, cx.task.resource),
    };
    loop {
        let verdict = ask(|_| request, cx);
        if let Verdict::Killed(line) = &verdict {
            cx.note(format_args!("{line}"));
        }
        if verdict == Verdict::Done || !cx.may_retry() {
            return result_of(verdict, cx);
        }
    }
}

/// True if this device has its guard, so that no file system of this kernel can write to it.
pub fn is_up(path: &Path, cx: &Context<'_>) -> bool {
    let has_claim = |id| cx.task.keeper.is_some() && ask(|_| Request::HasClaim(id), cx) == Verdict::Done;
    has_flag(path, cx) || device::id_of(path).is_some_and(has_claim)
}

/// True if the device is read-only because of its guard.
pub fn has_flag(path: &Path, cx: &Context<'_>) -> bool {
    cx.task.keeper.as_ref().is_some_and(|directory| table::is_flag_ours(path, directory)) && device::is_read_only(path)
}

//! L4: the operations on the resources of services, one file for each kind. docs/reference/resources.md describes them.
//!
//! Each operation runs in a process of its own, so this code may block and allocate. `agent::services` starts that
//! process and enforces its deadline. [`task`] defines what the two exchange.

mod address;
pub(crate) mod cgroup;
mod check;
mod context;
mod damage;
mod decoy;
mod delegated;
mod device;
mod endpoint;
mod ext4;
mod file_system;
pub mod guard;
pub mod immutable;
mod io_errors;
mod lvm;
mod mmp;
mod mount;
mod mount_point;
mod obstacles;
pub mod ocf;
mod packages;
mod parts;
pub mod port;
mod program;
pub mod required;
mod script;
mod shutdown;
pub mod task;
mod trigger;
pub mod unit;
mod users;
mod validation;
mod xfs;

pub use device::{is_on_data_disks, touches_disk};
pub use file_system::detected_types;

use rustix::fs::Mode;
use rustix::net::RecvFlags;
use rustix::stdio::stdin;

use crate::base::guards::Guarding;
use crate::base::service::{Fault, Operation, Outcome};
use crate::config::service::Kind;
use crate::drv::os::process;
use crate::drv::os::program::has_processes_to_spare;
use crate::drv::sys;
use context::{Context, Resource};
use delegated::DelegatedMount;
use task::Task;

/// Carries out the task that the agent has sent to standard input. False if there is none.
pub fn serve() -> bool {
    let Ok(Some(task)) = task::receive::<Task>(stdin(), RecvFlags::empty()) else { return false };
    // A daemon must not depend on how the agent was started.
    let _ = sys::sched_normal();
    sys::close_all_on_exec();
    rustix::process::umask(Mode::WGRP | Mode::WOTH);
    let cx = &Context::new(&task);
    match &task.kind {
        Kind::Lvm(group) => operate(&lvm::Group::new(group), cx),
        Kind::Mount { device, directory, file_system, options, remove } => {
            let directory = &mount_point::resolve(directory);
            operate(&mount::Mount { device, directory, file_system, options, remove }, cx);
        }
        Kind::Address { address, prefix, interface } => {
            endpoint::operate(&mut address::Address::new(*address, *prefix, interface.as_deref()), cx);
        }
        Kind::Unit(name) => {
            let unit = unit::Unit(name);
            match unit.mount_source(cx) {
                Ok(source) => operate_mounter(&unit, source.as_deref(), cx),
                Err(fault) => cx.report(task.op, Err(fault)),
            }
        }
        Kind::Agent { agent, name, parameters } => {
            let agent = ocf::Agent { agent, name, parameters };
            operate_mounter(&script::Scripted(&agent), task.kind.file_system_parameter("device"), cx);
        }
        Kind::Program(argv) => operate(&script::Scripted(&program::Program(argv)), cx),
        Kind::Requires(required) => operate(required, cx),
        Kind::Port(number) => endpoint::operate(&mut port::Port::new(*number), cx),
    }
    true
}

/// `source`: what the resource mounts, if anything.
fn operate_mounter(mounter: &dyn Resource, source: Option<&str>, cx: &Context<'_>) {
    match source {
        Some(source) if cx.task.exclusive => operate(&DelegatedMount { mounter, source }, cx),
        _ => operate(mounter, cx),
    }
}

/// Rule S12: looks for a reason why a start would fail.
fn foresee(resource: &dyn Resource, cx: &Context<'_>) -> Result<(), Fault> {
    resource.foresee(cx)?;
    if let Kind::Agent { agent, name, parameters } = &cx.task.kind {
        validation::validate(&ocf::Agent { agent, name, parameters }, cx)?;
    }
    // This one fails no start, so it must not hide the others.
    check::foresee(cx)
}

/// Rule S17: looks for a reason why a stop would fail.
fn foresee_stop(resource: &dyn Resource, cx: &Context<'_>) -> Result<(), Fault> {
    // Only systemd can tell a shutdown from a stop of quorate, which can be called off.
    if cx.task.shutting_down && (!unit::has_systemd() || unit::is_shutting_down(cx)) {
        return Ok(());
    }
    match &cx.task.kind {
        Kind::Lvm(group) => obstacles::of_group(group, cx),
        _ => resource.mounted_on(cx).map_or(Ok(()), |directory| obstacles::of_file_system(&directory, cx)),
    }
}

fn start(resource: &dyn Resource, cx: &Context<'_>) -> Result<(), Fault> {
    guard::release(cx)?;
    if cx.task.guarding == Guarding::ReleaseForRepair {
        // Rule X6: the file systems of a group can be reached only while it is active. It may be the group itself that
        // needs the repair, though.
        if let Kind::Lvm(group) = &cx.task.kind
            && resource.start(cx).is_err()
        {
            cx.note(format_args!(
                "the volume group {group} could not be activated; its disks are writable all the same"
            ));
        }
        return Ok(());
    }
    obstacles::watch_start(cx, || {
        resource.start(cx)?;
        check::await_pass(resource, cx)
    })
}

fn operate(resource: &dyn Resource, cx: &Context<'_>) {
    let result = match cx.task.operation {
        Operation::Probe => match guard::verify(|| resource.probe(cx), cx) {
            Ok(Outcome::Found) if cx.task.exclusive && !mount::is_other_mount(cx) => Ok(Outcome::FoundExclusive),
            Ok(Outcome::Done) => match foresee(resource, cx) {
                Ok(()) => Ok(Outcome::Done),
                Err(fault) => Ok(Outcome::Warning(fault)),
            },
            result => result,
        },
        Operation::Start => match start(resource, cx) {
            Ok(()) => Ok(Outcome::Done),
            // systemd cancels and refuses starts, also those of a script. Rule V7 must still learn of an I/O error.
            Err(fault) if !Outcome::Failed(fault).is_io_error() && unit::is_shutting_down(cx) => Err(Fault::Shutdown),
            Err(fault) => Err(fault),
        },
        Operation::Check if cx.task.is_preflight => foresee_stop(resource, cx).map(|()| Outcome::Done),
        Operation::Check => match resource.check(cx) {
            Ok(()) if cx.memory().error_mark => Ok(Outcome::DoneWithErrorMark),
            Ok(()) => check::run(cx),
            // Rule S11: a script whose commands cannot be started answers as if its daemon had died.
            Err(fault) if !Outcome::Failed(fault).is_io_error() && !has_processes_to_spare() => {
                Err(cx.fault(Fault::TimedOut, format_args!("this machine can hardly start any more processes")))
            }
            Err(fault) => Err(fault),
        },
        Operation::Stop => {
            // A stop that succeeds clears the memory.
            cx.remember(|memory| memory.resists_stops = true);
            mount::thaw_earlier(cx);
            let stop = || {
                shutdown::end_holders(resource, cx);
                resource.stop(cx)
            };
            let stopped = if guard::is_anothers(cx) { Ok(()) } else { stop() };
            stopped
                .and_then(|()| guard::restore(cx))
                .map(|()| if cx.memory().io_error { Outcome::DoneAfterIoError } else { Outcome::Done })
        }
    };
    // From the report on, a daemon may depend on this process.
    process::outlive_parent();
    cx.report(cx.task.op, result);
    if result.is_ok() && cx.task.tests_writes {
        cx.report(cx.task.op, Ok(resource.test_writes(cx)));
    }
    cx.discard_output();
}

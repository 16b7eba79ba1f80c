//! The state of the resources and devices on one machine, and the defects that they can have.

use std::collections::{BTreeMap, BTreeSet};

use quorate::base::directives::ServiceRequest;
use quorate::base::guards::Guarding;
use quorate::base::service::{Fault, Operation};
use quorate::base::{ServiceId, ViewId};
use quorate::cluster::event::{Op, System};
use quorate::cluster::services::spec::ServiceSpec;

use super::specs::Resource;
use crate::queue::Micros;

/// A resource that may be active. A start that has failed or timed out can take effect at any later time, so this
/// lasts from the beginning of a start to the end of a successful stop.
#[derive(Debug, Clone, Copy)]
pub(super) struct Held {
    pub(super) works: bool,
    /// False if it was started by hand.
    pub(super) by_agent: bool,
    /// The service as part of which it was started.
    pub(super) service: ServiceId,
    pub(super) since: Micros,
}

/// An operation in flight.
#[derive(Debug, Clone, Copy)]
pub(super) struct Job {
    pub(super) op: Op,
    pub(super) service: ServiceId,
    pub(super) resource: Resource,
    pub(super) operation: Operation,
    pub(super) guarding: Guarding,
    /// A program has kept it from lifting the guards.
    pub(super) is_refused: bool,
    /// When it ends unless it hangs.
    pub(super) ready: Micros,
    pub(super) deadline: Micros,
    /// Its beginning and its deadline by the machine's clock.
    pub(super) begun_ms: u64,
    pub(super) deadline_ms: u64,
}

/// The operating system of a machine in one boot.
#[derive(Debug, Clone, Default)]
pub struct Host {
    pub(super) held: BTreeMap<Resource, Held>,
    pub(super) jobs: Vec<Job>,
    /// The resources whose last operation was a stop that failed.
    pub(super) stuck: BTreeSet<Resource>,
    /// Since when, by the machine's clock, the checks of these resources have had no clear answer.
    pub(super) unanswered_ms: BTreeMap<Resource, u64>,
    pub(super) devices: Devices,
    /// The configuration by which the agent finds a service's resources.
    pub(super) specs: Vec<ServiceSpec>,
    /// When the system has finished booting.
    pub(super) up_at: Micros,
    pub(super) shutting_down: bool,
    /// The machine reboots when its services are stopped, and at this time at the latest.
    pub(super) reboot_by: Option<Micros>,
    /// The state of the system that an agent was told last, and the number of that agent's start.
    pub(super) reported: Option<(System, u32)>,
    /// The number of the agent's start that has read the file of failed starts.
    pub(super) recalled_by: Option<u32>,
    pub(super) reasons: Reasons,
    /// The requests that were typed here since this node last started their service.
    pub(super) typed: Vec<ServiceRequest>,
    /// The view under which this node last started each service.
    pub(super) started_under: BTreeMap<u16, ViewId>,
    /// The resources that were active, or about to be started, when the definitions last changed.
    pub(super) inherited: BTreeSet<Resource>,
}

/// The reasons that one machine has had to stop services.
#[derive(Debug, Clone, Default)]
pub(super) struct Reasons {
    /// For each service, the last view under which there was one. An order may be delayed for as long as its view
    /// lasts, so only a start under another view ends a reason.
    pub(super) by_service: BTreeMap<u16, Option<ViewId>>,
    /// S14: likewise, for each service that a configuration has changed, with the first resource that may be stopped.
    pub(super) by_change: BTreeMap<u16, (Option<ViewId>, Resource)>,
    /// The services that this node has kept through a change, and that have not run here since.
    pub(super) changed: BTreeSet<u16>,
    /// S15: the optional resources that have failed since their start.
    pub(super) failed_optional: BTreeSet<Resource>,
    pub(super) view: Option<ViewId>,
    /// The resources that did not start, or lack a link or a requirement, until a check passes. Their service may move.
    pub(super) unfit: BTreeSet<Resource>,
    /// When each data disk has last failed or been silent, or a resource on it has reported an I/O error.
    pub(super) disk_faults: BTreeMap<usize, Micros>,
    /// When each data disk last answered; `None` after an error.
    pub(super) answered_ms: BTreeMap<usize, Option<u64>>,
}

/// The state of a device on one machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guard {
    /// Not raised yet, or lost.
    Down,
    /// Nothing can claim the device or write to it.
    Up,
    /// A start has lifted it.
    Lifted,
    /// A release for a repair has succeeded, so an operator may be at work.
    Lent,
}

/// How a program opens a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// As fsck does. A guard or a mount refuses that.
    Exclusive,
    /// As dd does. The open succeeds under a guard, and the writes fail for as long as it is up.
    Shared,
}

/// A program that has a device open for writing.
#[derive(Debug, Clone, Copy)]
pub(super) struct Program {
    pub(super) device: Resource,
    pub(super) access: Access,
    /// It began while the device was lent, so nothing but `--force` or a fence may stop its writes.
    pub(super) repairs: bool,
    pub(super) until: Micros,
}

/// The devices of a machine in one boot.
#[derive(Debug, Clone, Default)]
pub(super) struct Devices {
    pub(super) guards: BTreeMap<Resource, Guard>,
    pub(super) programs: Vec<Program>,
}

/// A lasting fault of a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// Every operation takes seconds.
    Slow,
    /// This operation fails.
    Fails(Operation),
    /// This operation does not end.
    Hangs(Operation),
    /// The script is missing or damaged: every operation fails, and what it has started goes on.
    Broken,
    /// The network of an address has no carrier.
    NoLink,
    /// The node's root disk fails. The resource does not matter.
    RootFails,
    /// A required mount is missing.
    NotMounted,
    /// A probe finds it although it is not active, as when a local user has a process of the daemon's name.
    SaysRunning,
    /// The system starts it at boot.
    Enabled,
    /// Its start makes progress, and does not end. A mount that is started already is marked as having errors.
    NeedsRepair,
    /// It ends just after each start.
    Crashes,
    /// This probe or check passes with a warning.
    Warns(Operation),
    /// Its check has this result.
    CheckSays(Fault),
    /// The guard of its device cannot be raised.
    GuardFails,
    /// Raising that guard does not end.
    GuardHangs,
    /// The keeper has not heard of the device, so only a probe or a stop raises that guard.
    GuardIsLate,
}

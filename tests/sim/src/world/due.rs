//! Scheduled events and their dispatch.

use quorate::base::{LockspaceCommand, LockspaceError, LockspaceName};
use quorate::cluster::event::Op;

use super::datagram::Datagram;
use super::logins::LoginFlight;
use super::machine::{Input, Machine};
use super::medium::Flush;
use super::multipath::PathDue;
use super::{Device, World, deviate};
use crate::queue::Micros;
use crate::unit::Unit;

/// A scheduled event.
#[derive(Debug, Clone)]
pub(super) enum Due {
    /// The deadline of a core.
    Wake { node: usize, boot: u32 },
    /// A frame arrives.
    Frame(Datagram, usize),
    /// A block of the qdisk is written or read.
    QdiskBlock(u64),
    /// A qdisk command returns.
    QdiskReturn(u64),
    /// A command reaches the target and is executed.
    PrLand(u64),
    /// The reply to a command reaches the initiator.
    PrReturn(u64),
    /// The initiator's timeout of a command.
    PrTimeout(u64),
    /// A flush reaches its disk, or returns.
    Flush(Flush),
    /// A login reaches its target, or looks at its queue again.
    Login(Box<LoginFlight>),
    /// An event of a disk with several paths.
    Path(PathDue),
    /// A write reaches the unit.
    WriteLand(u64),
    /// A write reaches the medium.
    WriteDone(u64),
    /// An application writes.
    App { node: usize, boot: u32 },
    /// A lockspace is mounted or unmounted.
    Mounts { node: usize, boot: u32 },
    /// An agent rescans its kernel's lockspaces.
    Rescan { node: usize, boot: u32 },
    /// A kernel executes a lockspace command.
    LockspaceLand(Box<(usize, u32, Op, LockspaceName, LockspaceCommand)>),
    /// The kernel's reply to its agent.
    LockspaceAnswer { node: usize, boot: u32, op: Op, result: Result<(), LockspaceError> },
    /// A paused machine continues.
    Resume { node: usize, pause: u64 },
    /// A machine that was off boots.
    Boot { node: usize, boot: u32 },
    /// An agent starts again.
    AgentStart { node: usize, boot: u32 },
    /// Take a snapshot of a machine, to be restored at `back`.
    Snapshot { node: usize, back: Micros },
    /// Restore a machine to its state at this time.
    Restore(Box<(Micros, Machine)>),
    /// Check whether a node that leaves has finished, or has waited too long.
    Leave { node: usize, boot: u32 },
    /// A node is paused for this long, as announced.
    Pause { node: usize, length: Micros },
    /// An operator looks for nodes that wait for an `ack`.
    ConfirmOff { until: Micros },
    /// An agent tries to withdraw data disks from its machine.
    Withdraw { node: usize, boot: u32 },
    /// An operator gives up a data disk.
    GiveUp { disk: usize, until: Micros },
    /// A target restarts with this state.
    RollBack(usize, Box<Unit>),
    /// The heuristics of a node change their result.
    Flap { node: usize, until: Micros },
    /// Heuristics that were run ahead of schedule return their results.
    Answer { node: usize, boot: u32 },
    /// A test of the clients' network ends.
    Uplink { node: usize, boot: u32, uplink: quorate::cluster::event::Uplink },
    /// All heuristics have failed during this silence of the switch.
    NoRouter(u64),
    /// An attacker sends a frame.
    Forge { until: Micros },
    /// The next fault.
    Nemesis,
    /// An operator applies another configuration.
    Apply,
    /// Agents judge the changes that they were given.
    Probations,
    /// Operators give each node the configuration that it lacks.
    Settle,
    /// A configuration reaches an agent.
    Config { node: usize, boot: u32, number: usize },
    /// An operation on a resource of this machine may have ended.
    Host(usize),
    /// All resources are polled and checked.
    ServicesTick,
    /// The next incident of a service.
    Incident,
    /// A fault ends.
    Mend(Mend),
    /// The later part of a placed deviation.
    Placed(deviate::Later),
}

/// The end of a fault. For links, the first number is the network.
#[derive(Debug, Clone, Copy)]
pub(super) enum Mend {
    Cut(usize, usize, usize),
    Lossy(usize, usize),
    Damaged(usize, usize),
    Errors(Device, Option<usize>),
    SlowQdisk,
    Crawl(Device, usize),
    Unplugged(Device, usize),
    FormatQdisk,
    QdiskPlace(Option<usize>),
    QdiskLies(usize),
    RollBackQdisk,
    ForeignKey(usize),
    Score(usize),
    Disks(usize),
    Link(usize, usize),
    Switch(Micros),
}

impl World {
    /// Dispatches an event that is due.
    pub(super) fn happen(&mut self, due: Due) {
        self.reseed_for_event(&due);
        match due {
            Due::Wake { node, boot } => self.wake(node, boot),
            Due::Frame(datagram, to) => self.frame_arrives(datagram, to),
            Due::QdiskBlock(ticket) => self.qdisk_block(ticket),
            Due::QdiskReturn(ticket) => self.qdisk_return(ticket),
            Due::PrLand(ticket) => self.pr_land(ticket),
            Due::PrReturn(ticket) => self.pr_return(ticket),
            Due::PrTimeout(ticket) => self.pr_timeout(ticket),
            Due::Flush(flush) => self.advance_flush(flush),
            Due::Login(flight) => self.advance_login(*flight),
            Due::Path(due) => self.path_event(due),
            Due::WriteLand(ticket) => self.write_land(ticket),
            Due::WriteDone(ticket) => self.write_done(ticket),
            Due::App { node, boot } => self.app_turn(node, boot),
            Due::Mounts { node, boot } => self.mounts_turn(node, boot),
            Due::Rescan { node, boot } => self.rescan(node, boot),
            Due::LockspaceLand(order) => {
                let (node, boot, op, name, command) = *order;
                self.lockspace_land(node, boot, op, name, command);
            }
            Due::LockspaceAnswer { node, boot, op, result } => self.give(node, boot, Input::LockspaceDone(op, result)),
            Due::Resume { node, pause } => self.resume_if(node, pause),
            Due::Boot { node, boot } => self.boot(node, boot),
            Due::AgentStart { node, boot } => self.agent_starts(node, boot),
            Due::Snapshot { node, back } if self.faults_on => self.take_snapshot(node, back),
            Due::Restore(snapshot) if self.faults_on => self.restore_snapshot(snapshot.0, snapshot.1),
            Due::Snapshot { .. } | Due::Restore(_) => {}
            Due::Leave { node, boot } => self.poll_departure(node, boot),
            Due::Pause { node, length } if self.faults_on => self.pause_as_announced(node, length),
            Due::RollBack(disk, state) if self.faults_on => self.roll_back_target(disk, *state),
            Due::Pause { .. } | Due::RollBack(..) => {}
            Due::ConfirmOff { until } => self.confirm_all_off(until),
            Due::Withdraw { node, boot } => self.withdraw_disks(node, boot),
            Due::GiveUp { disk, until } => self.insist_on_giving_up(disk, until),
            Due::Flap { node, until } => self.flap(node, until),
            Due::Answer { node, boot } => self.heuristics_answer(node, boot),
            Due::Uplink { node, boot, uplink } => self.uplink_tested(node, boot, uplink),
            Due::NoRouter(silence) => self.no_router(silence),
            Due::Forge { until } => self.forge(until),
            Due::Nemesis => self.inject_next_fault(),
            Due::Host(node) => self.poll_host(node),
            Due::ServicesTick => self.tick_services(),
            Due::Incident => self.inject_incident(),
            Due::Apply => self.apply_next_config(),
            Due::Probations => self.poll_probations(),
            Due::Settle => self.poll_configs(),
            Due::Config { node, boot, number } => self.receive_config(node, boot, number),
            // After the end of all faults everything is healed already, and the qdisk must not be formatted again.
            Due::Mend(mend) if self.faults_on => self.mend(mend),
            Due::Mend(_) => {}
            Due::Placed(later) => self.later(later),
        }
    }
}

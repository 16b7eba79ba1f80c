//! Whether an operator's request is refused. A refusal has a reason and a remedy; an accepted request has consequences,
//! which are shown first.

use core::fmt::{self, Display, Formatter};

use super::disk_changes::{find_disk, reboot_reason};
use super::input::request::{NodeName, Request, ServiceName};
use super::messages::{Age, Count, Disk, WithNames};
use super::services::requests;
use super::services::row::rows;
use super::snapshot::Snapshot;
use crate::base::{NodeId, NodeSet};
use crate::cluster::leaving::Stay;
use crate::cluster::requests::{GiveUpRefused, RequestRefused};
use crate::cluster::services::ServiceRefused;
use crate::cluster::status::NodeStatus;
use crate::disk::NodeFlags;

/// Why this agent refuses the request; `None` if it carries it out.
pub fn refusal(request: Request, snapshot: &Snapshot<'_>) -> Option<Refusal> {
    let status = snapshot.status;
    let row = |id: NodeId| status.nodes.iter().find(|node| node.id == id);
    let core = |id: NodeId| row(id)?.fence_refused;
    if snapshot.agent.request_pending {
        return Some(Refusal::Busy);
    }
    match request {
        Request::Reset => snapshot.agent.emulated.then_some(Refusal::Emulated),
        Request::Reboot | Request::Poweroff if !snapshot.agent.is_init && !snapshot.agent.emulated => {
            Some(Refusal::NotInit)
        }
        Request::Fence(name) => match snapshot.find(&name) {
            None => Some(Refusal::NoNode),
            Some(id) if id == status.node => Some(Refusal::Core(RequestRefused::Myself)),
            Some(_) if snapshot.agent.leaving.is_some() => Some(Refusal::Core(RequestRefused::Leaving)),
            Some(id) => core(id).map(Refusal::Core),
        },
        Request::ConfirmOff(name) => match snapshot.find(&name) {
            None => Some(Refusal::NoNode),
            // The core would take the confirmation for the slot.
            Some(id) if snapshot.lost_slots().contains(id) => Some(Refusal::SlotIsLost),
            Some(id) => row(id)?.ack_refused.map(|why| match why {
                RequestRefused::NotCoordinator(Some(other)) => Refusal::AskAt(snapshot.short_name(other)),
                why => Refusal::Core(why),
            }),
        },
        Request::ReplaceSlot(name) => match snapshot.find(&name) {
            None => Some(Refusal::NoNode),
            Some(id) if snapshot.lost_slots().contains(id) => row(id)?.ack_refused.map(Refusal::Core),
            Some(_) => Some(Refusal::SlotIsNotLost),
        },
        Request::GiveUp(name) => match find_disk(snapshot.agent.cluster, name.as_str()) {
            None => Some(Refusal::NoDisk),
            Some(index) => match status.disks.iter().find(|disk| disk.index == index) {
                Some(disk) => disk.give_up_refused.map(Refusal::Disk),
                None => Some(Refusal::Disk(GiveUpRefused::NotActive)),
            },
        },
        Request::Admit(name) => match snapshot.find(&name) {
            None => Some(Refusal::NoNode),
            Some(id) if id != status.node && row(id)?.kept_out_ms == 0 => {
                Some(Refusal::Core(RequestRefused::NotKeptOut))
            }
            // Each member keeps its own failure count; the coordinator's is authoritative.
            Some(id) => {
                let coordinator = status.view.and_then(|(view, _)| view.coordinator());
                match coordinator.filter(|coordinator| *coordinator != status.node) {
                    Some(other) => Some(Refusal::AskAt(snapshot.short_name(other))),
                    None => (id == status.node).then_some(Refusal::Core(RequestRefused::NotKeptOut)),
                }
            }
        },
        Request::Leave | Request::LeaveNow if snapshot.agent.leaving.is_some() => {
            Some(Refusal::Core(RequestRefused::Leaving))
        }
        Request::Leave | Request::LeaveNow
            if let Some(row) = rows(snapshot).find(|row| row.report(status.node).has_writer) =>
        {
            let name = ServiceName::of(row.name()).unwrap_or(ServiceName::UNKNOWN);
            Some(if row.report(status.node).is_repair() { Refusal::Repair(name) } else { Refusal::Written(name) })
        }
        Request::Leave => core(status.node).map(|why| stays(why, snapshot)),
        // The agent exits after leaving, which would drop any pending eviction that it requested.
        Request::LeaveNow | Request::LeaveForShutdown | Request::Reboot | Request::Poweroff => {
            core(status.node).filter(|why| matches!(why, RequestRefused::Pending(_))).map(Refusal::Core)
        }
        Request::TestAlarm => (!snapshot.agent.hooks.can_page).then_some(Refusal::NoHook),
        Request::ExpectPause(_) | Request::Apply(_) | Request::Dismiss => None,
        Request::Service(command) => requests::check(&command, snapshot).err().map(Refusal::Service),
    }
}

/// Why this node may not leave.
fn stays(why: RequestRefused, snapshot: &Snapshot<'_>) -> Refusal {
    if is_alone(snapshot) { Refusal::Alone } else { Refusal::Stays(why) }
}

/// Ends with a full stop.
impl Display for WithNames<'_, Stay> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.1 {
            Stay::InUse => {
                f.write_str("a service or the workload could not be stopped; see `service list` and the log.")
            }
            Stay::Lost(service) => write!(
                f,
                "no other node has managed to start service {}; see `service list`. `leave now` leaves anyway.",
                WithNames(self.0, service)
            ),
            Stay::Needed(RequestRefused::Impeded(impediment)) => WithNames(self.0, impediment).fmt(f),
            Stay::Needed(RequestRefused::BrokenLink(one, other)) => broken_link(one, other, self.0, f),
            Stay::Needed(why) => stays(why, self.0).fmt(f),
        }
    }
}

fn broken_link(one: NodeId, other: NodeId, snapshot: &Snapshot<'_>, f: &mut Formatter<'_>) -> fmt::Result {
    let (one, other) = (snapshot.name(one), snapshot.name(other));
    write!(f, "{one} and {other} cannot reach each other, so one would fence the other. Fix their network first.")
}

/// Whether the cluster has no other node, or no other member.
fn is_alone(snapshot: &Snapshot<'_>) -> bool {
    snapshot.agent.cluster.nodes.len() == 1 || snapshot.members() == NodeSet::of(snapshot.status.node)
}

/// The consequences of a request, shown before the operator confirms it.
pub struct Consequences<'a>(pub Request, pub &'a Snapshot<'a>);

impl Display for Consequences<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Consequences(request, snapshot) = *self;
        // An accepted request always names a configured node.
        let node = |name: &NodeName| WithNames(snapshot, snapshot.find(name).unwrap_or(snapshot.status.node));
        let alone = is_alone(snapshot);
        match &request {
            Request::Fence(name) => fence_question(node(name), f),
            Request::ReplaceSlot(name) => write!(
                f,
                "DANGER: the damaged slot of {} on the quorum disk is replaced by an empty one. If a node that this \
                 node cannot reach is still running, two clusters may form and destroy the file system. Make sure that \
                 all missing nodes are off before you type yes.",
                node(name)
            ),
            Request::Service(command) => requests::consequences(command, snapshot, f),
            Request::ConfirmOff(name) => write!(
                f,
                "DANGER: the cluster stops waiting for {} and continues as if that machine were off. If it is still \
                 running, both sides write and the file system is destroyed. Make sure that it is off before you type \
                 yes.",
                node(name)
            ),
            Request::GiveUp(name) => write!(
                f,
                "DANGER: every node deletes the devices of {}, and fencing no longer covers that disk. All its data \
                 counts as lost, and a node that has mounted a GFS2 or OCFS2 file system from it resets itself. If the \
                 disk comes back, a stale half of a mirror on it can destroy the good half. Make sure that the disk is \
                 unmapped for good, and that all missing nodes are off, before you type yes.",
                snapshot.data_device(find_disk(snapshot.agent.cluster, name.as_str()).map_or(0, usize::from))
            ),
            Request::Dismiss => {
                f.write_str("Alarms about past faults are cleared on this node. Alarms about current faults stay.")?;
                if snapshot.agent.is_init && snapshot.agent.config.boots_with_another {
                    f.write_str(" You confirm that its next image has the active configuration.")?;
                }
                Ok(())
            }
            Request::TestAlarm => f.write_str("The hooks of this node for 'health' and 'alarm' get a test alarm."),
            Request::ExpectPause(seconds) => {
                write!(f, "If this node dies within {seconds} s, the others wait until then before they fence it.")
            }
            Request::Admit(name) => write!(
                f,
                "{} joins at once. If it fails again, the other nodes pause for another recovery, and the node is kept \
                 out for longer.",
                node(name)
            ),
            Request::Leave | Request::LeaveNow | Request::LeaveForShutdown => {
                let then = match request {
                    _ if alone => ", which ends with it",
                    Request::LeaveNow | Request::LeaveForShutdown => ", even if the others lose quorum",
                    _ => "",
                };
                let needs_reboot = reboot_reason(snapshot.status.needs_reboot, snapshot.agent.disks).is_some();
                let later = if needs_reboot || snapshot.agent.is_init {
                    "It joins again when the machine is rebooted."
                } else {
                    "It joins again with `systemctl restart quorate`, or a reboot."
                };
                write!(
                    f,
                    "This node stops its workload, unmounts what it mounted, and leaves the cluster{then}. {later}"
                )
            }
            Request::Apply(_) => f.write_str(
                "The running cluster switches to that configuration, without a restart, as soon as all members have \
                 it.",
            ),
            Request::Reboot | Request::Poweroff => shutdown(request, snapshot, f),
            Request::Reset => {
                let others = if alone { "" } else { ", and the others fence this node" };
                write!(f, "This machine resets at once, as after a power cut: nothing is unmounted{others}.")
            }
        }?;
        match &request {
            Request::Leave | Request::LeaveNow | Request::LeaveForShutdown | Request::Reboot | Request::Poweroff => {
                requests::evacuation(snapshot.status.node, "will be stopped and STAY DOWN: it is frozen", snapshot, f)
            }
            _ => Ok(()),
        }
    }
}

/// Names the victim and its state.
fn fence_question(victim: WithNames<'_, NodeId>, f: &mut Formatter<'_>) -> fmt::Result {
    let WithNames(snapshot, id) = victim;
    write!(f, "Fence {victim}? ")?;
    let is_silent = |node: &NodeStatus| !node.alive || snapshot.paused_ms(node).is_some();
    match snapshot.status.nodes.iter().find(|node| node.id == id && is_silent(node)) {
        None => f.write_str("It is online and will be reset, as by a power cut.")?,
        Some(node) => write!(
            f,
            "It has been silent for {}. If it still runs, it will be reset, as by a power cut.",
            Age(node.seen_ms_ago.unwrap_or(snapshot.agent.uptime_ms))
        )?,
    }
    f.write_str(" The other members cut it off from every data disk.")?;
    let could_fence = |node: &NodeStatus| node.member && node.alive && node.flags.contains(NodeFlags::DATA_OK);
    if snapshot.status.nodes_with(could_fence).without(NodeSet::of(id)).is_empty() {
        f.write_str(" DANGER: none of them reaches all data disks")?;
        if let Some(disk) = snapshot.status.active_disks().find(|disk| !disk.usable) {
            write!(f, " ({} does not answer)", WithNames(snapshot, Disk(disk.index)))?;
        }
        f.write_str(", so the fence cannot succeed. The whole cluster is blocked until they do.")?;
    }
    let (status, unheard) = (snapshot.status, snapshot.status.out_of_earshot());
    let staying = status.nodes_with(|node| node.member && node.alive).union(unheard).without(NodeSet::of(id));
    let hears_all = |node: &NodeStatus| node.alive && staying.contains(node.id) && staying.is_subset(node.hears);
    if !status.with_broken_links().union(unheard).is_empty() && status.nodes_with(hears_all).is_empty() {
        f.write_str(" ANOTHER NODE IS RESET afterwards, because the remaining members cannot all reach each other.")?;
    }
    if unheard.contains(id) && rows(snapshot).next().is_some() {
        return f.write_str("\nThis node has no link to it, and cannot see which services it holds.");
    }
    rows(snapshot)
        .filter(|row| row.owner() == Some(id))
        .try_for_each(|row| write!(f, "\nIt holds service {}.", row.name()))
}

/// The consequences of `reboot` and `poweroff`.
fn shutdown(request: Request, snapshot: &Snapshot<'_>, f: &mut Formatter<'_>) -> fmt::Result {
    let then = match request {
        _ if snapshot.agent.emulated => "its emulated agent exits",
        Request::Poweroff => "the machine is switched off",
        _ => "the machine restarts",
    };
    write!(f, "This node stops its workload, unmounts what it mounted, and leaves the cluster. Then {then}.")?;
    match refusal(Request::Leave, snapshot) {
        Some(Refusal::Stays(RequestRefused::Votes { .. })) => {
            f.write_str(" THE OTHER NODES LOSE QUORUM, so this node first waits up to two minutes for them to leave.")
        }
        Some(Refusal::Stays(RequestRefused::Impeded(impediment))) => {
            write!(f, " THE OTHER NODES ARE BLOCKED afterwards: {}", WithNames(snapshot, impediment))
        }
        Some(Refusal::Stays(RequestRefused::BrokenLink(one, other))) => {
            f.write_str(" ANOTHER NODE IS RESET afterwards: ")?;
            broken_link(one, other, snapshot, f)
        }
        _ => Ok(()),
    }
}

/// Why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// An emulated agent has no machine to reset.
    Emulated,
    /// The operating system shuts this machine down, not the agent.
    NotInit,
    /// The configuration has no such node.
    NoNode,
    /// No hook of this agent would page anybody.
    NoHook,
    /// This node has the devices of this service for a repair.
    Repair(ServiceName),
    /// The stop of this service waits for a program on this node that writes to one of its devices.
    Written(ServiceName),
    /// The configuration has no such data disk.
    NoDisk,
    /// The core's reason why a disk cannot be given up. `disk_changes` explains it.
    Disk(GiveUpRefused),
    /// `confirm-off` for a node whose slot on the quorum disk is damaged.
    SlotIsLost,
    /// `replace-slot` for a slot that needs no operator.
    SlotIsNotLost,
    /// The core's reason.
    Core(RequestRefused),
    /// The core's reason why this node cannot leave.
    Stays(RequestRefused),
    /// There is no other member that could agree to this node's departure.
    Alone,
    /// Another request is in progress. This one has to be checked against the state after it.
    Busy,
    /// The request must be made on the named node, the coordinator.
    AskAt(NodeName),
    /// The core's reason for refusing a request about services. `services::requests::refusal` explains it.
    Service(ServiceRefused),
}

impl Display for Refusal {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Busy => f.write_str("another request was just accepted. Check its result, then retry."),
            Refusal::Emulated => {
                f.write_str("this agent is emulated and has no machine to reset. Stop its process instead.")
            }
            Refusal::NotInit => f.write_str(
                "the operating system shuts this machine down: use `systemctl reboot` or `systemctl poweroff` in a \
                 shell. `reboot now` on this console resets it, as by a power cut.",
            ),
            // No name is suggested: the nearest one may be that of a healthy node.
            Refusal::NoNode => f.write_str("the configuration has no such node; `node list` lists them."),
            Refusal::NoHook => f.write_str(
                "this agent runs no [[hook]] for 'health' or 'alarm'. A new hook takes effect when the agent is \
                 restarted; see `quorate cluster --help`.",
            ),
            Refusal::NoDisk => f.write_str("the configuration has no such data disk; `disk list` lists them."),
            Refusal::Disk(_) => f.write_str("see `disk list`."),
            Refusal::SlotIsLost => f.write_str(
                "that node's slot on the quorum disk is damaged; see `recover replace-slot` \
                first.",
            ),
            Refusal::SlotIsNotLost => f.write_str(
                "that node's slot is intact, or the cluster repairs it by itself; \
                see `qdisk`.",
            ),
            Refusal::Repair(name) => write!(
                f,
                "service {0} is in repair on this node. End the repair with `service start {0}` or `service stop {0}`.",
                name.as_str()
            ),
            Refusal::Written(name) => write!(
                f,
                "a program on this node has a device of service {} open for writing. Wait until that program has \
                 ended; `events` names it.",
                name.as_str()
            ),
            Refusal::Alone => f.write_str(
                "no other node is a member, so the cluster stops when this node leaves. `leave now` leaves anyway.",
            ),
            Refusal::Stays(RequestRefused::NotActive | RequestRefused::NotMember) => f.write_str(
                "this node is not an active member (see `status`), so the other nodes cannot agree to let it leave. \
                 `leave now` leaves without asking them.",
            ),
            Refusal::Stays(RequestRefused::Votes { have, need }) => write!(
                f,
                "without this node the others have {}, need {need}, and would stop. Nodes that are leaving or lack a \
                 data disk do not count. Start another node first, or `leave now`.",
                Count(*have as usize, "vote")
            ),
            Refusal::Service(_) => f.write_str("see `service list`."),
            Refusal::AskAt(name) => write!(f, "only the coordinator can do this: run it on {}.", name.as_str()),
            Refusal::Core(why) | Refusal::Stays(why) => match why {
                RequestRefused::Unknown => Refusal::NoNode.fmt(f),
                RequestRefused::Myself => f.write_str(
                    "a node does not fence itself. `leave` makes it leave the cluster; or fence it from another node.",
                ),
                RequestRefused::NotActive => f.write_str(
                    "this node is not an active member (see `status`) and cannot evict others. Run the command on an \
                     active member, or reset that machine.",
                ),
                RequestRefused::NotMember => {
                    f.write_str("that node is not a member; `cluster fences` shows whether it was evicted.")
                }
                RequestRefused::Votes { have, need } => write!(
                    f,
                    "without that node the others have {}, need {need}, and would stop. Start another node first.",
                    Count(*have as usize, "vote")
                ),
                RequestRefused::Impeded(_) | RequestRefused::BrokenLink(..) => {
                    f.write_str("the other nodes could not continue; see `status`.")
                }
                RequestRefused::Leaving => f.write_str("this node is already leaving."),
                RequestRefused::Pending(node) => write!(
                    f,
                    "this node already has a request pending to fence node {node} (see `cluster fences`). Retry when \
                     it is done."
                ),
                RequestRefused::NotCoordinator(_) => f.write_str("no coordinator is waiting for that node."),
                RequestRefused::NotKeptOut => f.write_str(
                    "that node is not kept out. If it does not join, `status` on that node shows what it is waiting \
                     for.",
                ),
                RequestRefused::Runs => f.write_str(
                    "that node is running: it sends heartbeats, but has a different configuration. Give both nodes the \
                     same configuration (see `node list`).",
                ),
                RequestRefused::NotAwaited => f.write_str(
                    "the cluster is not waiting for confirmation about that node: a disk proves that it is fenced, or \
                     it is not being fenced. `status` shows what it waits for.",
                ),
            },
        }
    }
}

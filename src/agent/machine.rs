//! Executes the core's actions. All I/O that the core requests happens here.

use std::fmt;

use heapless::Deque;

use super::dlm::lockspaces::Lockspaces;
use super::net::peers::Peers;
use super::storage::data_disks::DataDisks;
use super::storage::disks::{NOT_THERE, PrJob, QdiskJob, QdiskThread, QdiskWork};
use super::storage::logins::Logins;
use super::workload::Workload;
use super::workload::gate;
use crate::base::limits::DATA_DISKS_MAX;
use crate::base::{Incarnation, NodeFailure, NodeSet, Text, ViewId};
use crate::cluster::event::{Action, Op, Repair};
use crate::config::Cluster;
use crate::disk::{DiskError, Image, Slot};
use crate::drv::os::{clock, reset};
use crate::scsi::PrError;
use crate::ui::messages::ResetReason;
use crate::wire::Message;

/// At most one operation per disk is in flight. So a turn cannot refuse more operations than one step emits for all
/// disks.
const REFUSED_MAX: usize = 4 * (DATA_DISKS_MAX + 1);

/// An operation that was not started. The core is informed with `Stale`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refused {
    /// A write to the quorum disk.
    QdiskWrite(Op),
    /// A read of the quorum disk.
    QdiskRead(Op),
    /// A command to a data disk.
    Pr {
        /// Index of the disk.
        disk: u8,
        /// The operation.
        op: Op,
        /// The error in place of `Stale`, which would be retried at once.
        error: Option<PrError>,
    },
    /// A command to a lockspace.
    Lockspace(Op),
}

/// Everything that actions operate on.
pub struct Machine {
    /// All configured nodes.
    pub nodes: NodeSet,
    /// This node's incarnation, as announced by the core.
    pub incarnation: Incarnation,
    /// Kernel boot id.
    pub boot_id: u128,
    /// The network.
    pub peers: Peers,
    /// The quorum disk's thread.
    pub qdisk: Option<QdiskThread>,
    /// The image buffer, unless the thread has it.
    pub image: Option<Box<Image>>,
    /// The slot buffer, unless the thread has it.
    pub slot: Option<Box<Slot>>,
    /// The kernel's lockspaces; `None` in emulation or if the kernel has no DLM.
    pub lockspaces: Option<Lockspaces>,
    /// The data disks.
    pub disks: Box<DataDisks>,
    /// The logins that end the sessions of fenced nodes.
    pub logins: Logins,
    /// Operations that were not started, to be reported to the core.
    pub refused: Deque<Refused, REFUSED_MAX>,
    /// The mounts and the workload.
    pub workload: Workload,
    /// Write the boot marker, which detects a second agent start in this boot.
    pub mark_boot: bool,
    /// The view that opened the gate, while the marker could not be written yet. The workload waits for the marker.
    pub unmarked: Option<ViewId>,
    /// The node has left the cluster, and the core has nothing more to do.
    pub has_left: bool,
    /// Longest delay between a step and its actions, in ms. After a longer pause, the disk commands of that turn are
    /// not sent.
    pub turn_ms_max: u64,
}

impl Machine {
    /// Executes one action of the step taken at `step_ms`. `cluster` supplies disk names for the self-fence message.
    pub fn apply(&mut self, step_ms: u64, action: &Action, cluster: &Cluster) {
        match action {
            Action::Send { to, message } => self.peers.send(*to, self.incarnation, message),
            Action::QdiskWrite { op, not_after_ms, slot } => {
                if !self.in_time(step_ms, *not_after_ms) || !self.write_slot(*op, *not_after_ms, slot) {
                    self.refuse(Refused::QdiskWrite(*op));
                }
            }
            Action::QdiskRepair { op, not_after_ms, what } => {
                let begun = self.in_time(step_ms, *not_after_ms)
                    && match what {
                        Repair::Slot(slot) => self.write_slot(*op, *not_after_ms, slot),
                        Repair::Header(uuid) => self.submit_qdisk(*op, *not_after_ms, QdiskWork::WriteHeader(*uuid)),
                    };
                if !begun {
                    self.refuse(Refused::QdiskWrite(*op));
                }
            }
            Action::QdiskRead { op, not_after_ms } => {
                if !self.in_time(step_ms, *not_after_ms) || !self.read_image(*op, *not_after_ms) {
                    self.refuse(Refused::QdiskRead(*op));
                }
            }
            Action::Pr { disk, op, not_after_ms, command } => {
                let job = PrJob { op: *op, not_after_ms: *not_after_ms, command: *command };
                let in_time = self.in_time(step_ms, *not_after_ms);
                let sent = if in_time { self.disks.submit(usize::from(*disk), job) } else { Some(false) };
                if sent != Some(true) {
                    self.refuse(Refused::Pr { disk: *disk, op: *op, error: sent.is_none().then_some(NOT_THERE) });
                }
            }
            Action::Flush { disk, op } => self.disks.flush(usize::from(*disk), *op),
            Action::EndSessions { op, not_after_ms, disks, writers } => {
                self.logins.ask((*op, *not_after_ms), *disks, writers, cluster);
            }
            Action::Lockspace { op, name, command } => {
                let lockspaces = self.lockspaces.as_mut();
                if lockspaces.is_none_or(|lockspaces| lockspaces.submit(*op, *name, *command).is_err()) {
                    self.refuse(Refused::Lockspace(*op));
                }
            }
            Action::Disconnect { op, cluster, incarnations } => {
                let lockspaces = self.lockspaces.as_mut();
                if lockspaces.is_none_or(|lockspaces| lockspaces.disconnect(*op, *cluster, *incarnations).is_err()) {
                    self.refuse(Refused::Lockspace(*op));
                }
            }
            Action::OpenGate { view } => self.open_gate(*view, step_ms),
            Action::SelfFence(why) => self.self_fence(format_args!("{}", ResetReason(*why, cluster))),
            // `Resources::submit` takes it.
            Action::Resource { .. } => {}
            Action::Left(_) => self.has_left = true,
        }
    }

    /// Resets the machine, and tells the peers why. The sockets do not block.
    pub fn self_fence(&mut self, reason: fmt::Arguments<'_>) -> ! {
        let (me, incarnation) = (self.peers.me(), self.incarnation);
        reset::self_fence_telling(reason, &mut || {
            // Without an incarnation this machine may be a copy, and has no say about the node.
            if incarnation != Incarnation::NONE {
                let words = NodeFailure::of_reset(me, incarnation, clock::wall_clock_s(), Text::written(reason));
                self.peers.send(self.nodes.without(NodeSet::of(me)), incarnation, &Message::NodeFailure(words));
            }
        })
    }

    /// Checks the clock again, because the machine may have been paused since the step.
    fn in_time(&self, step_ms: u64, not_after_ms: u64) -> bool {
        let now_ms = clock::boottime_ms();
        now_ms <= not_after_ms && now_ms.saturating_sub(step_ms) <= self.turn_ms_max
    }

    fn write_slot(&mut self, op: Op, not_after_ms: u64, slot: &Slot) -> bool {
        let Some(mut buffer) = self.slot.take() else { return false };
        *buffer = *slot;
        self.submit_qdisk(op, not_after_ms, QdiskWork::WriteSlot(buffer))
    }

    fn read_image(&mut self, op: Op, not_after_ms: u64) -> bool {
        let Some(image) = self.image.take() else { return false };
        self.submit_qdisk(op, not_after_ms, QdiskWork::Read(image, self.nodes))
    }

    /// Submits a job. If the thread is busy, takes back its buffer.
    fn submit_qdisk(&mut self, op: Op, not_after_ms: u64, what: QdiskWork) -> bool {
        let job = QdiskJob { op, not_after_ms, what };
        let back = match &self.qdisk {
            Some(thread) => thread.submit(job).err(),
            None => Some(job),
        };
        let submitted = back.is_none();
        match back.map(|job| job.what) {
            Some(QdiskWork::WriteSlot(slot)) => self.slot = Some(slot),
            Some(QdiskWork::Read(image, _)) => self.image = Some(image),
            Some(QdiskWork::WriteHeader(_)) | None => {}
        }
        submitted
    }

    fn refuse(&mut self, what: Refused) {
        // The core never has more operations in flight. Losing a result would stall it forever.
        self.refused.push_back(what).expect("more disk operations were refused than can be in flight");
    }

    fn open_gate(&mut self, view: ViewId, now_ms: u64) {
        if self.mark_boot
            && let Err(error) = gate::mark(self.boot_id, view)
        {
            // Without the marker, another incarnation in this boot could not be detected.
            if self.unmarked.replace(view).is_none() {
                log::error!("workload not started: cannot write in {}: {error}; retrying every second", gate::MARKERS);
            }
            return;
        }
        self.unmarked = None;
        self.disks.release();
        self.workload.open(now_ms);
    }

    /// Starts the workload of an open gate if its marker can be written now.
    pub fn retry_gate(&mut self, now_ms: u64) {
        if let Some(view) = self.unmarked.filter(|_| !self.has_left) {
            self.open_gate(view, now_ms);
        }
    }
}

/// The result of an operation that was not started.
pub const STALE: DiskError = DiskError::Stale;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::storage::disks;
    use crate::base::Nonce;
    use crate::config::Mount;
    use crate::config::build::Loopback;
    use crate::scsi::PrCommand;
    use crate::ui::{MountState, MountWait};

    /// A machine without disks, whose workload is one mount.
    fn machine() -> (Machine, Cluster) {
        let plan = Loopback { name: "a", id: 1, nodes: 1, first_port: 1, key: [7; 32], data: "d", qdisk: None };
        let mut cluster = plan.cluster().unwrap();
        let (device, directory) = ("/d".try_into().unwrap(), "/m".try_into().unwrap());
        let kind = "gfs2".try_into().unwrap();
        cluster.mounts.push(Mount { device, directory, kind, options: Default::default() }).unwrap();
        // The kernel chooses the port.
        cluster.nodes[0].addresses[0].port = 0;
        let (node, boot_id) = (cluster.nodes[0].id, std::process::id().into());
        let machine = Machine {
            nodes: NodeSet::of(node),
            incarnation: Incarnation(1),
            boot_id,
            peers: Peers::bind(&cluster, node, Nonce(1)).unwrap(),
            qdisk: None,
            image: None,
            slot: None,
            lockspaces: None,
            disks: DataDisks::new(Vec::new()),
            logins: Logins::start(true).unwrap(),
            refused: Deque::new(),
            workload: Workload::new(&cluster, None, true, 0).unwrap(),
            mark_boot: true,
            unmarked: None,
            has_left: false,
            turn_ms_max: 0,
        };
        (machine, cluster)
    }

    #[test]
    fn a_disk_operation_is_refused_after_its_deadline_after_a_pause_and_without_a_disk() {
        let (_, cluster) = machine();
        let (op, node) = (7, cluster.nodes[0].id);
        let slot = Slot::blank(cluster.id, node);
        for (not_after_ms, turn_ms_max, has_disks, is_sent) in [
            (u64::MAX, u64::MAX, true, true),
            (0, u64::MAX, true, false),
            (u64::MAX, 0, true, false),
            (u64::MAX, u64::MAX, false, false),
        ] {
            let error = (!has_disks).then_some(NOT_THERE);
            for (action, refusal) in [
                (Action::QdiskWrite { op, not_after_ms, slot }, Refused::QdiskWrite(op)),
                (Action::QdiskRepair { op, not_after_ms, what: Repair::Slot(slot) }, Refused::QdiskWrite(op)),
                (Action::QdiskRead { op, not_after_ms }, Refused::QdiskRead(op)),
                (
                    Action::Pr { disk: 0, op, not_after_ms, command: PrCommand::ReadKeys },
                    Refused::Pr { disk: 0, op, error },
                ),
            ] {
                let (image, slot) = (Some(Box::new(Image::empty())), Some(Box::new(slot)));
                let mut machine = Machine { image, slot, turn_ms_max, ..machine().0 };
                let (emit, opened) = std::sync::mpsc::channel();
                if has_disks {
                    machine.qdisk = Some(disks::start_qdisk(absent_disk(emit.clone())).unwrap());
                    machine
                        .disks
                        .pretend(disks::start_target(0, absent_disk(emit.clone()), None, Default::default()).unwrap());
                }
                machine.apply(0, &action, &cluster);
                let refused = machine.refused.pop_front();
                // The threads finish their jobs and end, which closes the channel.
                drop((machine, emit));
                assert_eq!((opened.recv().is_ok(), refused), (is_sent, (!is_sent).then_some(refusal)), "{action:?}");
            }
        }
    }

    /// Tells of each attempt to open it, which every job makes first.
    fn absent_disk<D: ?Sized>(emit: std::sync::mpsc::Sender<()>) -> disks::Opener<D> {
        Box::new(move || {
            let _ = emit.send(());
            Err(std::io::ErrorKind::NotFound.into())
        })
    }

    /// Needs root, like every agent that writes markers.
    #[test]
    fn the_workload_of_an_open_gate_starts_once_the_marker_can_be_written() {
        if !crate::test_root::has_root() {
            return;
        }
        let (mut machine, cluster) = machine();
        let boot_id = machine.boot_id;
        let waits = |machine: &Machine, wait| machine.workload.mounts()[0].state == MountState::Waiting(wait);
        // A directory in the place of the marker makes the write fail.
        let marker = format!("{}/gate-{boot_id:032x}", gate::MARKERS);
        std::fs::create_dir_all(&marker).unwrap();
        machine.apply(1_000, &Action::OpenGate { view: ViewId::ZERO }, &cluster);
        machine.retry_gate(2_000);
        assert!(waits(&machine, MountWait::Gate));
        std::fs::remove_dir(&marker).unwrap();
        machine.retry_gate(3_000);
        std::fs::remove_file(&marker).unwrap();
        assert!(waits(&machine, MountWait::Turn) && machine.unmarked.is_none());
    }
}

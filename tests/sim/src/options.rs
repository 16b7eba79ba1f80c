//! The parameters of a run. Anything not set here is drawn from the run's own random numbers.

pub use crate::fault::{Accident, DeadStop, Fault};
use quorate::config::build::LAB_TIMING;
use quorate::config::defaults::{ABORT_MS, QUEUED_WRITES_MS};
use quorate::config::{TIMING, Timing};
use quorate::scsi::target::Personality;

use crate::queue::{MS, Micros, S};
use crate::rng::Rng;

/// Selects the seeds whose configuration changes.
const APPLIES_STREAM: u64 = 0x5157_4f52_4d00_0059;
/// Selects the seeds whose disks behave as on Hyper-V or Azure.
const HYPERV_STREAM: u64 = 0x5157_4f52_4d00_005a;
/// Twice the keep-alive time of the simulated NVMe hosts.
pub(crate) const SILENT_HOST_MS: u32 = 10_000;
/// Selects the number of lockspaces of a seed.
const LOCKS_STREAM: u64 = 0x5157_4f52_4d00_0005;
const OPERATORS_STREAM: u64 = 0x5157_4f52_4d00_0006;
/// Selects the seeds that lose a switch.
const SWITCH_STREAM: u64 = 0x5157_4f52_4d00_005b;
/// Selects the seeds whose qdisk gets forged records.
const FORGERY_STREAM: u64 = 0x5157_4f52_4d00_005c;
/// Selects the number of services of a seed.
const SERVICES_STREAM: u64 = 0x5157_4f52_4d00_005d;
/// Selects the storage of a seed.
const STORAGE_STREAM: u64 = 0x5157_4f52_4d00_0060;
/// Selects the timing of a seed.
const TIMING_STREAM: u64 = 0x5157_4f52_4d00_0061;
/// Selects the seeds whose data disks come and go.
const GROWTH_STREAM: u64 = 0x5157_4f52_4d00_0062;
/// Selects the seeds whose media stall.
const MEDIA_STREAM: u64 = 0x5157_4f52_4d00_0064;

/// Selects the seeds with `fencing.evidence`.
const EVIDENCE_STREAM: u64 = 0x5157_4f52_4d00_0108;

/// `fencing.evidence`, and all that only matters with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Logins {
    /// The setting in the first configuration.
    pub evidence: bool,
    /// Later configurations turn it on and off.
    pub is_toggled: bool,
    /// Writes per million that LIO holds for up to 100 s.
    pub held_writes: u32,
    /// Lists and logins per million that are disturbed.
    pub faults: u32,
    /// No login is answered until all nodes have recovered.
    pub portal_is_deaf: bool,
    /// Every second machine uses another portal group.
    pub nodes_have_own_portals: bool,
    /// The index of a machine that has capitals in its initiator name until the faults end.
    pub capitals: Option<u8>,
}

impl Logins {
    /// The setting is off.
    pub const NONE: Logins = Logins {
        evidence: false,
        is_toggled: false,
        held_writes: 0,
        faults: 0,
        portal_is_deaf: false,
        nodes_have_own_portals: false,
        capitals: None,
    };

    /// Whether the setting is on at any time.
    pub fn may_be_on(self) -> bool {
        self.evidence || self.is_toggled
    }
}

/// The options of one run. `Options::draw` derives them from a seed; tests set their own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// Determines everything that is drawn during the run.
    pub seed: u64,
    /// The command that replays this run.
    pub command: String,
    /// The number of nodes, 2..=64. Nodes are numbered from 1.
    pub nodes: u8,
    /// Votes by node index; a missing entry counts as 1.
    pub votes: Vec<u16>,
    /// Whether there is a qdisk.
    pub qdisk: bool,
    /// The votes of the qdisk; `None`: as many as all nodes but the one with the fewest.
    pub qdisk_votes: Option<u16>,
    /// The qdisk was formatted with `--adopt`: no node of the cluster was running.
    pub qdisk_adopted: bool,
    /// The logical sector size of the qdisk in bytes: 512 or 4096.
    pub sector_bytes: u32,
    /// Nodes test a router, and claim the qdisk only while it answers.
    pub heuristics: bool,
    /// The clients' network has a router that answers.
    pub router: bool,
    /// The number of data disks in the first configuration, 1..=64.
    pub data_disks: u8,
    /// The data disks are named by their WWIDs.
    pub named_by_wwid: bool,
    /// The number of further disks. If there are any, configurations add and remove disks.
    pub spare_disks: u8,
    /// The qdisk is on the LUN of the first data disk, whose reservation refuses slot writes of unregistered nodes.
    pub shares_lun: bool,
    /// Without a qdisk, the first view needs all nodes.
    pub wait_for_all: bool,
    /// The timing of the nodes.
    pub timing: Timing,
    /// Keys of earlier incarnations are on the data disks, and one of them holds the reservation.
    pub stale_keys: bool,
    /// Targets keep registrations across a power loss.
    pub target_persists: bool,
    /// Targets support PREEMPT AND ABORT.
    pub target_aborts: bool,
    /// Each cluster file system grows onto a disk without fencing as soon as it is mounted.
    pub unfenced_mounts: bool,
    /// `fencing.queued_writes_ms`. Writes end sooner than this.
    pub queued_writes_ms: u32,
    /// `fencing.trust_abort`.
    pub trust_abort: bool,
    /// Fences that end on evidence.
    pub logins: Logins,
    /// Writes per million that take seconds inside the target.
    pub slow_writes: u32,
    /// Commands per million that change a target, and whose answer is lost. Reads lose a fiftieth as many.
    pub lost_answers: u32,
    /// The number of paths from each machine to the first data disk, 1..=4.
    pub paths: u8,
    /// The behaviour of a resource's stop on a dead path.
    pub dead_stop: DeadStop,
    /// The platform whose deviations from SPC-4 the targets show.
    pub personality: Personality,
    /// Initiators of LIO choose a new session name at every boot, as QEMU's does. open-iscsi keeps its name.
    pub new_session_at_boot: bool,
    /// Targets return sense data in descriptor format.
    pub descriptor_sense: bool,
    /// The faults that may occur.
    pub faults: Vec<Fault>,
    /// The run consists of this accident, in place of `faults`.
    pub accident: Option<Accident>,
    /// The mean time between two faults.
    pub fault_every: Micros,
    /// The maximum duration of a fault.
    pub fault_length_max: Micros,
    /// How long faults are injected.
    pub faults_for: Micros,
    /// All nodes must be members again within this time after all faults are healed (L1).
    pub heal_within: Micros,
    /// After recovery the network splits once more, and a side that can have quorum must get it.
    pub last_split: bool,
    /// The number of networks, 1 or 2. Each frame is sent on all of them.
    pub networks: u8,
    /// Lost frames per million.
    pub loss: u32,
    /// Corrupted frames per million.
    pub damage: u32,
    /// Duplicated frames per million.
    pub duplicate: u32,
    /// Frames per million that are delivered a second time, much later.
    pub replay: u32,
    /// The minimum latency of a frame.
    pub delay_min: Micros,
    /// The maximum latency of a frame. Frames can overtake each other.
    pub delay_max: Micros,
    /// The maximum latency of a disk command.
    pub disk_latency_max: Micros,
    /// Disk commands per million that take up to a hundred times as long.
    pub disk_spike: u32,
    /// Pauses between two actions of one step, per million actions.
    pub pause_between_actions: u32,
    /// The maximum clock drift in parts per million.
    pub drift_ppm: u64,
    /// No clock survives a reboot, so an incarnation cannot be derived from it.
    pub no_wall_clock: bool,
    /// Commands of an ended incarnation may still be executed after the node has booted again. Real fabrics abort them
    /// at the new login.
    pub late_after_reboot: bool,
    /// The number of lockspaces that every node mounts and unmounts, 0..=32.
    pub lockspaces: u8,
    /// The number of services in the first configuration, 0..=16.
    pub services: u8,
    /// The mean time between two application writes.
    pub app_every: Micros,
    /// Operators change the configuration of the running cluster.
    pub applies: bool,
    /// Check only what protects data (see `Checker::only_safety`), and end the run with the faults.
    pub only_safety: bool,
    /// Record a readable trace.
    pub trace: bool,
}

impl Options {
    /// True for a world of more than 7 nodes. One with 64 takes as long as a hundred small ones.
    pub fn is_large(&self) -> bool {
        self.nodes > 7
    }

    /// A cluster without faults, on which directed tests are based.
    pub fn calm(nodes: u8, qdisk: bool) -> Options {
        Options {
            seed: 1,
            command: String::new(),
            nodes,
            votes: Vec::new(),
            qdisk,
            qdisk_votes: None,
            qdisk_adopted: true,
            sector_bytes: 512,
            heuristics: true,
            router: true,
            data_disks: 1,
            named_by_wwid: true,
            spare_disks: 0,
            shares_lun: false,
            wait_for_all: false,
            timing: LAB_TIMING,
            stale_keys: false,
            target_persists: true,
            target_aborts: true,
            unfenced_mounts: false,
            queued_writes_ms: QUEUED_WRITES_MS,
            trust_abort: true,
            logins: Logins::NONE,
            slow_writes: 0,
            lost_answers: 0,
            paths: 1,
            dead_stop: DeadStop::Waits,
            personality: Personality::Spc4,
            new_session_at_boot: true,
            descriptor_sense: false,
            faults: Vec::new(),
            accident: None,
            fault_every: 5 * S,
            fault_length_max: 30 * S,
            faults_for: 0,
            heal_within: 60 * S,
            last_split: false,
            networks: 1,
            loss: 0,
            damage: 0,
            duplicate: 0,
            replay: 0,
            delay_min: 100,
            delay_max: 900,
            disk_latency_max: 4 * MS,
            disk_spike: 0,
            pause_between_actions: 0,
            drift_ppm: 0,
            lockspaces: 0,
            services: 0,
            no_wall_clock: false,
            late_after_reboot: false,
            app_every: 300 * MS,
            only_safety: false,
            trace: false,
            applies: false,
        }
    }

    /// These options on another platform, with the abilities that it really has.
    pub fn on(self, personality: Personality) -> Options {
        let target_aborts = !matches!(personality, Personality::Tgt | Personality::Azure | Personality::Hyperdisk);
        let target_persists = !matches!(personality, Personality::Tgt | Personality::Azure | Personality::Nvmet);
        Options { personality, target_aborts, target_persists, ..self }
    }

    fn node_votes(&self) -> u16 {
        (0..self.nodes.into()).map(|index| self.votes.get(index).copied().unwrap_or(1)).sum()
    }

    /// Whether the fault can have an effect in this world.
    pub(crate) fn can_have(&self, fault: Fault) -> bool {
        match fault {
            _ if fault.of_paths() => self.paths > 1,
            // The snapshot of a machine does not include the state of its paths.
            Fault::Snapshot => self.paths == 1,
            Fault::Withdrawal | Fault::MountKilled => self.lockspaces > 0,
            // Running nodes adopt a new qdisk only by a quorum without it.
            _ if (fault.loses_slots() || fault == Fault::QdiskForgery)
                && self.qdisk_votes >= Some(self.node_votes()) =>
            {
                false
            }
            Fault::DiskDies | Fault::PowerCut => self.spare_disks > 0,
            Fault::NetworkDown => self.networks > 1,
            Fault::PartialPartition => self.nodes > 2,
            // If a clock may be set back, only the qdisk remembers the previous incarnations.
            Fault::WallClock => self.qdisk && !self.faults.iter().any(|fault| fault.loses_slots()),
            _ => self.qdisk || !fault.needs_qdisk(),
        }
    }

    /// Draws the options of a seed. As in swarm testing, each seed enables a random subset of the faults, so that no
    /// fault can mask another in all of them.
    pub fn draw(seed: u64) -> Options {
        // Each group of options has a random stream of its own, so that a change to one leaves the others as they are.
        let mut options = Options::draw_cluster(seed);
        options.lockspaces = Rng::new(seed ^ LOCKS_STREAM).pick(&[0, 1, 1, 2]);
        if Rng::new(seed ^ SERVICES_STREAM).below(3) == 0 {
            options.services = Options::draw_services(seed);
        }
        let mut operators = Rng::new(seed ^ OPERATORS_STREAM);
        if operators.below(3) == 0 {
            options.faults.extend(Fault::ALL.into_iter().filter(|fault| fault.of_operators()));
        }
        if Rng::new(seed ^ SWITCH_STREAM).below(4) == 0 {
            options.faults.extend(Fault::ALL.into_iter().filter(|fault| fault.of_accidents()));
        }
        let needs_memory =
            options.no_wall_clock || options.votes.contains(&0) || options.faults.contains(&Fault::WallClock);
        if options.qdisk && !needs_memory && Rng::new(seed ^ FORGERY_STREAM).below(3) == 0 {
            options.faults.push(Fault::QdiskForgery);
        }
        options.applies = Rng::new(seed ^ APPLIES_STREAM).below(4) == 0;
        if options.applies {
            options.faults.retain(|fault| *fault != Fault::NewImage);
        }
        options.draw_timing();
        options.draw_storage();
        let mut rng = Rng::new(!seed ^ LOCKS_STREAM);
        options.faults.extend([Fault::Withdrawal, Fault::MountKilled].into_iter().filter(|_| rng.below(4) == 0));
        options.unfenced_mounts = rng.below(12) == 0;
        let mut rng = Rng::new(seed ^ GROWTH_STREAM);
        if options.applies && options.nodes <= 7 && rng.coin() {
            options.add_spare_disks(rng.pick(&[1, 1, 2]));
        }
        options.draw_logins();
        options.drop_impossible_faults();
        options
    }

    /// Most worlds whose target can give evidence have the setting, and a few others.
    pub(crate) fn draw_logins(&mut self) {
        let mut rng = Rng::new(self.seed ^ EVIDENCE_STREAM);
        let is_able = matches!(self.personality, Personality::Lio | Personality::Nvmet);
        if rng.below(8) >= if is_able { 5 } else { 1 } {
            return;
        }
        let is_toggled = rng.coin();
        self.logins = Logins { evidence: !is_toggled || !self.applies || rng.coin(), is_toggled, ..Logins::NONE };
        if self.personality != Personality::Lio {
            return;
        }
        self.new_session_at_boot &= rng.below(3) == 0;
        self.logins.held_writes = rng.pick(&[0, 5_000, 50_000]);
        self.logins.faults = rng.pick(&[0, 0, 50_000, 300_000]);
        self.logins.portal_is_deaf = rng.below(16) == 0;
        self.logins.nodes_have_own_portals = rng.below(8) == 0;
        self.logins.capitals = (rng.below(12) == 0).then(|| rng.below(self.nodes.into()) as u8);
    }

    /// Lets data disks come and go, and agents restart.
    pub(crate) fn add_spare_disks(&mut self, count: u8) {
        if std::mem::replace(&mut self.spare_disks, count) == 0 {
            let mut rng = Rng::new(!self.seed ^ GROWTH_STREAM);
            let faults = [Fault::Leave, Fault::Leave, Fault::DiskDies, Fault::PowerCut];
            self.faults.extend(faults.into_iter().filter(|_| rng.below(3) != 0));
            self.applies = true;
            // A disk may have to be removed and added again, and a node to be rebooted before that.
            self.heal_within += 30 * S + 3 * self.longest_drain();
        }
    }

    pub(crate) fn drop_impossible_faults(&mut self) {
        self.faults = self.faults.iter().copied().filter(|fault| self.can_have(*fault)).collect();
    }

    /// The short timing of the lab, the shipped one, one that learns pauses, or one with other times for the disks.
    fn draw_timing(&mut self) {
        let mut rng = Rng::new(self.seed ^ TIMING_STREAM);
        let (max_pause_ms, max_learned_pause_ms) = (900, rng.coin().then_some(4000));
        let (disk_interval_ms, io_timeout_ms) = (rng.pick(&[250, 1000]), rng.pick(&[3000, 8000]));
        self.timing = match rng.below(8) {
            0 | 1 => TIMING,
            2 | 3 => Timing { max_pause_ms, max_learned_pause_ms, heartbeat_ms: 150, ..LAB_TIMING },
            4 => Timing { disk_interval_ms, io_timeout_ms, fence_timeout_ms: 2 * io_timeout_ms, ..LAB_TIMING },
            _ => LAB_TIMING,
        };
        assert_eq!(self.timing.check(), Ok(()));
        // Each attempt to form a view takes a few suspect times.
        self.heal_within += 15 * (self.timing.suspect_ms() * MS - S);
        self.heuristics = rng.below(6) != 0;
        self.router = !self.seed.is_multiple_of(5);
    }

    /// The platform, its paths and its speed.
    fn draw_storage(&mut self) {
        let mut rng = Rng::new(self.seed ^ STORAGE_STREAM);
        match rng.below(16) {
            0 => *self = self.clone().on(Personality::Tgt),
            1 => *self = self.clone().on(Personality::Nvme),
            2 => {
                *self =
                    self.clone().on(rng.pick(&[Personality::VirtualFc, Personality::Paravisor, Personality::Hyperdisk]))
            }
            _ => {}
        }
        let is_small = self.nodes <= 7;
        if rng.below(16) == 0 && is_small {
            self.data_disks = 8;
        }
        // NVMe has no dm-multipath.
        if rng.below(5) == 0 && is_small && !self.personality.is_nvme() {
            self.paths = rng.pick(&[2, 2, 2, 4]);
        }
        self.faults.extend(Fault::ALL.into_iter().filter(|fault| fault.of_paths() && rng.below(3) != 0));
        self.faults.extend((rng.below(8) == 0).then_some(Fault::TargetRollBack));
        self.qdisk_votes = rng.pick(&[None, None, None, None, None, None, Some(1), Some(2)]);
        self.queued_writes_ms =
            rng.pick(&[None, None, None, None, Some(1_000), Some(3_000)]).unwrap_or(QUEUED_WRITES_MS);
        self.draw_media();
        self.slow_writes = rng.pick(&[0, 0, 2_000, 50_000, 500_000]);
        self.lost_answers = rng.pick(&[0, 0, 50_000, 300_000]);
        self.new_session_at_boot = rng.coin();
        self.dead_stop = rng.pick(&[DeadStop::Waits, DeadStop::Reports, DeadStop::Succeeds]);
        self.heal_within += 3 * self.longest_drain();
    }

    fn draw_media(&mut self) {
        let mut rng = Rng::new(self.seed ^ MEDIA_STREAM);
        self.trust_abort = rng.coin();
        self.timing.max_disk_stall_ms = rng.pick(&[3000, 10_000, TIMING.max_disk_stall_ms]);
        self.faults.extend(Fault::ALL.into_iter().filter(|fault| fault.of_media() && rng.below(4) == 0));
        if self.personality == Personality::Spc4 && rng.below(3) == 0 {
            self.personality = Personality::Scst;
        }
        self.named_by_wwid = rng.coin();
        if self.personality == Personality::Nvme && rng.below(3) == 0 {
            self.target_aborts = false;
        }
    }

    /// The longest time that a fence waits for queued writes if no command fails.
    pub(crate) fn longest_drain(&self) -> Micros {
        let is_timed = self.personality == Personality::Lio || !self.target_aborts;
        // An abort that waits for a slow write may time out, and then a timer decides.
        let abort_ms = if self.slow_writes > 0 { self.timing.io_timeout_ms + ABORT_MS } else { 0 };
        let mut queued_writes_ms = if is_timed || !self.trust_abort { self.queued_writes_ms } else { 0 };
        if is_timed && self.personality.is_nvme() {
            queued_writes_ms += SILENT_HOST_MS;
        }
        u64::from(if is_timed { queued_writes_ms } else { queued_writes_ms.max(abort_ms) }) * MS
    }

    /// The number of services of this seed, if it has any.
    pub(crate) fn draw_services(seed: u64) -> u8 {
        Rng::new(!seed ^ SERVICES_STREAM).pick(&[1, 1, 1, 2, 2, 2, 2, 3, 3, 4, 6, 16])
    }

    /// The cluster and the targets of this seed, healthy, with one vote for each node and the default timing.
    pub fn draw_for_accident(seed: u64, accident: Accident) -> Options {
        let drawn = Options::draw(seed);
        let forged = accident == Accident::ForgedSector;
        let services = match accident {
            Accident::Command => 1 + (seed % 3) as u8,
            Accident::Link => (seed % 5) as u8,
            _ => 0,
        };
        let nodes = drawn.nodes.clamp(if accident == Accident::Retired { 3 } else { 2 }, 7);
        Options {
            seed,
            accident: Some(accident),
            faults_for: Micros::MAX,
            timing: TIMING,
            heuristics: !seed.is_multiple_of(3),
            router: !seed.is_multiple_of(2),
            sector_bytes: drawn.sector_bytes,
            data_disks: drawn.data_disks,
            shares_lun: drawn.shares_lun,
            target_aborts: drawn.target_aborts,
            target_persists: drawn.target_persists,
            personality: drawn.personality,
            networks: drawn.networks,
            loss: drawn.loss.min(10_000),
            duplicate: drawn.duplicate,
            delay_max: drawn.delay_max.min(10 * MS),
            disk_latency_max: drawn.disk_latency_max.min(50 * MS),
            drift_ppm: drawn.drift_ppm,
            services,
            // With lockspaces and nothing to test, a long silence ends with a fence by design (S7).
            lockspaces: if seed.is_multiple_of(6) && accident != Accident::Link { 0 } else { drawn.lockspaces },
            ..Options::calm(nodes, drawn.qdisk || forged)
        }
    }

    fn draw_cluster(seed: u64) -> Options {
        let mut rng = Rng::new(seed ^ 0x5157_4f52_4d00_0001);
        // Options of targets have their own random stream, so that they do not change the rest of a seed's world.
        let mut targets = Rng::new(seed ^ 0x5157_4f52_4d00_0002);
        let mut arbitration = Rng::new(seed ^ 0x5157_4f52_4d00_0003);
        let nodes = match rng.below(100) {
            0 => rng.pick(&[64, 64, 33]),
            1..=3 => rng.pick(&[16, 16, 9, 12]),
            4..=33 => 2,
            34..=59 => 3,
            60..=69 => 4,
            70..=93 => 5,
            _ => rng.between(6, 7) as u8,
        };
        let big = nodes > 7;
        let kernel = targets.pick(&[Personality::Spc4, Personality::Lio]);
        let platform = match Rng::new(seed ^ HYPERV_STREAM).below(8) {
            0 => Some(Personality::Hyperv),
            1 => Some(Personality::Azure),
            2 if kernel == Personality::Spc4 => Some(Personality::Nvmet),
            _ => None,
        };
        let qdisk = rng.below(10) < 7;
        let mut options = Options {
            seed,
            command: format!("cargo xtask sim --seed {seed}"),
            votes: if rng.below(5) == 0 { (0..nodes).map(|_| rng.between(0, 3) as u16).collect() } else { Vec::new() },
            qdisk_adopted: rng.below(4) != 0,
            data_disks: rng.pick(&[1, 1, 1, 2, 2, 3]),
            wait_for_all: !qdisk && rng.below(4) == 0,
            stale_keys: rng.below(4) == 0,
            target_persists: rng.below(4) != 0,
            target_aborts: rng.below(8) != 0 || platform == Some(Personality::Nvmet),
            personality: platform.unwrap_or(kernel),
            descriptor_sense: targets.coin(),
            fault_every: rng.magnitude(300 * MS, 20 * S),
            fault_length_max: rng.pick(&[2 * S, 10 * S, 30 * S, 120 * S]),
            faults_for: if big { 20 * S } else { rng.between(30, 180) * S },
            heal_within: 60 * S,
            networks: rng.pick(&[1, 1, 2]),
            loss: rng.pick(&[0, 0, 100, 10_000, 100_000]),
            damage: rng.pick(&[0, 0, 1_000, 20_000]),
            duplicate: rng.pick(&[0, 0, 1_000, 50_000]),
            replay: rng.pick(&[0, 0, 1_000, 10_000]),
            delay_max: rng.pick(&[MS, MS, 10 * MS, 100 * MS, 300 * MS]),
            disk_latency_max: rng.pick(&[2 * MS, 10 * MS, 50 * MS, 150 * MS]),
            disk_spike: rng.pick(&[0, 0, 1_000, 10_000]),
            pause_between_actions: rng.pick(&[0, 0, 20, 200, 1_000]),
            drift_ppm: rng.pick(&[0, 100, 5_000]),
            // Without a qdisk and without a clock the core refuses to start.
            no_wall_clock: rng.below(4) == 0 && qdisk,
            app_every: rng.pick(&[100 * MS, 300 * MS, 1000 * MS]),
            ..Options::calm(nodes, qdisk)
        };
        // A random stream of its own, which keeps the worlds of the saved seeds. Without a clock, a node whose slot
        // write is refused would wait for an operator.
        let mut luns = Rng::new(seed ^ 0x5157_4f52_4d00_0056);
        options.shares_lun = qdisk && !options.no_wall_clock && luns.below(4) == 0;
        if options.votes.iter().all(|&votes| votes == 0) {
            options.votes.clear();
        }
        options.sector_bytes = rng.pick(&[512, 512, 512, 4096]);
        let lying = rng.below(4) == 0;
        // Without a clock, only the qdisk remembers the previous incarnations. And if a node without votes raises the
        // quorum to the sum of all node votes, only an operator can replace a damaged qdisk.
        let needs_memory = options.no_wall_clock || options.votes.contains(&0);
        let usual = Fault::ALL.into_iter().filter(|fault| *fault < Fault::NewImage && !fault.of_targets());
        for fault in usual {
            let memory_lost = needs_memory && fault.loses_slots();
            let lies = fault.lies() && !lying;
            // After a restore from a snapshot few invariants can be checked, so most seeds do without.
            let often = if fault == Fault::Snapshot { rng.below(12) == 0 } else { rng.below(5) < 2 };
            if often && options.can_have(fault) && !memory_lost && !lies {
                options.faults.push(fault);
            }
        }
        let strange = Fault::ALL.into_iter().filter(|fault| fault.of_targets() && targets.below(4) == 0);
        options.faults.extend(strange);
        if rng.below(6) == 0 {
            options.faults.push(Fault::NewImage);
        }
        if arbitration.coin() {
            let odd = Fault::ALL.into_iter().filter(|fault| fault.of_arbitration() && arbitration.below(3) == 0);
            let needs_memory = needs_memory || options.faults.contains(&Fault::WallClock);
            let odd: Vec<Fault> =
                odd.filter(|fault| options.can_have(*fault) && !(needs_memory && fault.loses_slots())).collect();
            options.faults.extend(odd);
            options.last_split = !big;
        }
        options
    }
}

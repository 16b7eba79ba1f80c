//! The main loop. Each event goes to the core, and all resulting actions are executed before the next one; then the
//! loop waits. Configurations, operator requests, POSIX locks, consoles and clients are handled in submodules.

mod configs;
mod plocks;
mod requests;
mod serve;
mod services;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags};

use super::config::config_area::ConfigArea;
use super::config::config_file::ConfigFile;
use super::config::installed::Installed;
use super::config::reconfigure::Configs;
use super::dlm::lockspaces::{CannotStart, Lockspaces};
use super::dlm::plocks::PlockThread;
use super::host::failed_starts::FailedStarts;
use super::host::last_run::LastRun;
use super::host::open_login::OpenLoginFile;
use super::host::root_disk::{self, RootDisk};
use super::host::safeguards::Safeguards;
use super::host::sleep::Sleeper;
use super::host::system::Host;
use super::host::{early, memory, watchdog};
use super::machine::{Machine, Refused, STALE};
use super::net::cards::Cards;
use super::net::gossip::Gossip;
use super::net::mismatches::Mismatches;
use super::net::peers::Peers;
use super::net::uplink::{self, UplinkTests};
use super::operator::Operator;
use super::operator::command::Shutdown;
use super::operator::consoles::Consoles;
use super::operator::event_log::EventLog;
use super::operator::hooks::Hooks;
use super::operator::server::Server;
use super::operator::source::VERSION;
use super::probes::Probes;
use super::services::{Guards, Resources};
use super::storage::data_disks::DataDisks;
use super::storage::devices;
use super::storage::disks::start_qdisk;
use super::storage::key_watch::KeyWatch;
use super::storage::logins::Logins;
use super::workload::Workload;
use crate::api::absence;
use crate::base::trace::Ring;
use crate::base::{DiskSet, Incarnation, LockspaceCommand, LockspaceError, NodeFailure, NodeId, Nonce, PrKey, Version};
use crate::cluster::event::{Action, Actions, Boot, Event, Packets, Reads, Score, System};
use crate::cluster::leaving::Leaving;
use crate::cluster::plocks::report::Report;
use crate::cluster::trace::Trace;
use crate::cluster::{Node, Settings};
use crate::config::check::EXAMPLE_KEY;
use crate::config::{Cluster, NextSecrets};
use crate::drv::disk::claim::Claim;
use crate::drv::disk::iscsi;
use crate::drv::dlm::OpenError;
use crate::drv::dlm::plock::Device;
use crate::drv::net::udp::DATAGRAMS_PER_TURN;
use crate::drv::os::{clock, process, program, reset, zone};
use crate::heuristics::Note;
use crate::resource::guard::wishes;
use crate::scsi::PrError;
use crate::ui::{AgentEvent, Pace};
use crate::wire::{Message, Opened};

/// The directory of the files that tell the next agent how this one has ended.
const LOCAL_DIRECTORY: &str = "/var/lib/quorate";

/// Interval between checks for exited children.
const REAP_MS: u64 = 1_000;

/// Interval between reads of the sockets during a flood of invalid frames. Each turn has a cost, and the sockets buffer
/// what arrives in between.
const FLOOD_PAUSE_MS: u64 = 2;

/// The parameters of an agent.
pub struct Setup {
    /// The checked configuration.
    pub cluster: Box<Cluster>,
    /// The secrets behind it in its file.
    pub next_secrets: Option<NextSecrets>,
    /// The file from which the next agent will read it; `None` in an image.
    pub config_path: Option<PathBuf>,
    /// The id of this node.
    pub node: NodeId,
    /// Kernel boot id. In emulation a random number.
    pub boot_id: u128,
    /// Directory of the emulated disks, if emulated.
    pub emulate: Option<String>,
    /// Mount file systems and start the workload when the gate opens.
    pub workload: bool,
    /// Path of the agent's socket.
    pub socket: PathBuf,
    /// The reason for this machine's last reset, if pstore has it.
    pub last_words: Option<NodeFailure>,
    /// The claims on the data disks of an earlier agent in this boot.
    pub claims: Vec<Claim>,
}

/// A running agent.
pub struct Agent {
    node: Box<Node>,
    actions: Box<Actions>,
    log: Box<Ring<Trace>>,
    /// `None` in emulation, which has no cluster file systems.
    plocks: Option<PlockThread>,
    plock_report: Box<Report>,
    machine: Box<Machine>,
    probes: Box<Probes>,
    /// The score last reported to the core.
    score: Score,
    /// The state of the data disks' reads, as last reported to the core.
    reads: Reads,
    /// The last `Event::MissesLargeFrames`.
    misses_large_frames: bool,
    /// The last `Event::OffLockNetwork`.
    is_off_lock_network: bool,
    /// The kernel has refused all frames of the last second.
    frames_are_refused: bool,
    /// The last `Event::Packets`.
    packets: Packets,
    uplink: UplinkTests,
    resources: Box<Resources>,
    host: Host,
    /// The state of the operating system last reported to the core.
    system: System,
    root_disk: RootDisk,
    safeguards: Safeguards,
    /// Set while an operator's configuration waits for its copy on the quorum disk: the end of that wait.
    config_held_until_ms: Option<u64>,
    last_run: LastRun,
    open_login: OpenLoginFile,
    failed_starts: FailedStarts,
    event_log: Box<EventLog>,
    operator: Operator,
    gossip: Box<Gossip>,
    /// When to next look at the health, and to gossip.
    look_ms: u64,
    /// The file that tells commands that this node has left.
    left_file: PathBuf,
    cluster: Box<Cluster>,
    qdisk_context: devices::QdiskContext,
    configs: Box<Configs>,
    config_area: Option<ConfigArea>,
    config_file: ConfigFile,
    installed: Installed,
    /// The active configuration differs from `cluster`, in settings that an agent takes only at its start.
    has_old_settings: bool,
    /// Directory of the emulated disks, if emulated.
    emulate: Option<String>,
    leaving: Leaving,
    /// The mismatches that have been logged.
    mismatches: Mismatches,
    /// The request to restart or switch off the machine once the node has left.
    shutdown: Option<Shutdown>,
    /// The end of the pause that this node has announced.
    pause_until_ms: Option<u64>,
    /// The kernel's counters of writes were saved before this node said that it writes no more.
    has_counted_writes: bool,
    /// The last version of the configuration beside which no member has held a service of an earlier one.
    settled_version: u32,
    /// Set once the node has left, if it has guards to lift.
    key_watch: Option<KeyWatch>,
    /// When the node left the cluster.
    ended_ms: Option<u64>,
    emulated: bool,
    started_ms: u64,
    /// CPU time that this process had used when the agent started. PID 1 loads kernel modules before that.
    started_cpu_ms: u64,
    pace: Pace,
    /// When to next check for exited children.
    reap_ms: u64,
    sleeper: Arc<Sleeper>,
    /// No datagrams are read before this time.
    read_after_ms: u64,
}

/// Builds a large value in a stack frame of its own. In one frame their sizes would add up, and a page of the stack
/// stays resident once it has been used.
#[inline(never)]
fn boxed<T>(make: impl FnOnce() -> T) -> Box<T> {
    Box::new(make())
}

impl Agent {
    /// Binds the sockets, starts the threads, and allocates all memory that the agent will ever need.
    pub fn start(setup: Setup, mut consoles: Consoles) -> io::Result<Agent> {
        let Setup { cluster, next_secrets, config_path, node, boot_id, emulate, workload, socket, last_words, claims } =
            setup;
        zone::follow()?;
        let nonce = Nonce(clock::random_u64());
        let peers = Peers::bind(&cluster, node, nonce).map_err(|error| io::Error::other(error.to_string()))?;
        process::raise_file_limit();
        let emulated = emulate.is_some();
        let directory: &Path = emulate.as_deref().unwrap_or(LOCAL_DIRECTORY).as_ref();
        let host = Host::new(emulated, early::is_daemon());
        let records =
            if emulated { directory.join(format!("node{node}.mount-points")) } else { wishes::RECORDS.into() };
        let mut resources = Resources::new(&cluster, node, emulated, Guards::new(&socket, records, emulated));
        // Rule X3. The socket comes later, because a client takes an agent that does not answer for one that hangs.
        resources.guard_first(&cluster, services::phase_of(host, !claims.is_empty()));
        let qdisk_context = devices::QdiskContext::default();
        qdisk_context.follow(&cluster);
        let qdisk =
            devices::qdisk_opener(&cluster, &qdisk_context, node, emulate.as_deref()).map(start_qdisk).transpose()?;
        let lockspaces = start_lockspaces(&cluster, node, emulate.is_some());
        let probes = Probes::start(cluster.qdisk.as_ref(), emulate.as_deref())?;
        let hooks = Hooks::start(&cluster, node, directory)?;
        let last_run = LastRun::start(directory, node)?;
        let open_login = OpenLoginFile::start(directory, node)?;
        let failed_starts = FailedStarts::start(directory, node)?;
        if let Some(login) = &cluster.console.login {
            consoles.lock(login)?;
        }
        let server = Server::bind(&socket, cluster.console.read_group).map_err(|error| {
            let hint = match error.kind() {
                io::ErrorKind::PermissionDenied => "; run as root, or choose another path with --socket /tmp/NAME",
                _ => "",
            };
            io::Error::other(format!("socket {}: {error}{hint}", socket.display()))
        })?;
        let left_file = absence::left(&socket);
        // It is usually not there.
        let _ = std::fs::remove_file(&left_file);
        let now_ms = clock::boottime_ms();
        let boot = Boot { node, nonce, boot_id, clock_s: clock::wall_clock_s(), random: clock::random_u64() };
        let workload = Workload::new(&cluster, emulate.clone(), workload, now_ms)?;
        let configs = boxed(|| Configs::new(&cluster));
        let config_area = devices::area_opener(&cluster, &qdisk_context, node, emulate.as_deref())
            .map(ConfigArea::start)
            .transpose()?;
        iscsi::sessions().turn(cluster.fencing.evidence);
        let stale_mac = Cards::read().ok().and_then(|cards| cards.stale_mac(cluster.node(node)?));
        let machine = Machine {
            nodes: cluster.nodes.iter().map(|node| node.id).collect(),
            incarnation: Incarnation::NONE,
            boot_id,
            peers,
            qdisk,
            image: Some(empty_image()),
            slot: Some(empty_slot(&cluster, node)),
            lockspaces,
            disks: DataDisks::new(claims),
            logins: Logins::start(emulated)?,
            refused: heapless::Deque::new(),
            workload,
            mark_boot: !emulated,
            unmarked: None,
            has_left: false,
            turn_ms_max: u64::from(cluster.timing.heartbeat_ms),
        };
        let mut gossip = boxed(|| Gossip::new(node, Version::written(VERSION)));
        last_words.into_iter().for_each(|words| gossip.learn(words));
        let device = machine
            .lockspaces
            .as_ref()
            .map(|_| Device::open().inspect_err(|error| log::warn!("{error}; POSIX locks (fcntl) on GFS2 will hang")));
        let plocks = (!emulated).then(|| PlockThread::start(&cluster, node, nonce, device)).transpose()?;
        let mut agent = Agent {
            node: boxed(|| Node::new(Settings::from_cluster(&cluster), boot, now_ms)),
            actions: boxed(Actions::new),
            log: boxed(Ring::new),
            plocks,
            plock_report: boxed(|| Report::new(cluster.locks)),
            machine: Box::new(machine),
            score: probes.score(),
            probes: Box::new(probes),
            reads: Reads::default(),
            misses_large_frames: false,
            is_off_lock_network: false,
            frames_are_refused: false,
            packets: Packets::Pass,
            uplink: UplinkTests::start()?,
            resources,
            host,
            system: System::Booting,
            root_disk: RootDisk::start(root_disk::PROGRAM)?,
            safeguards: Safeguards::start(emulate.as_deref(), stale_mac)?,
            config_held_until_ms: None,
            last_run,
            open_login,
            failed_starts,
            event_log: boxed(EventLog::new),
            operator: Operator::new(consoles, server, hooks, now_ms),
            gossip,
            look_ms: now_ms,
            left_file,
            settled_version: cluster.version,
            cluster,
            qdisk_context,
            installed: Installed::start(config_path, configs.running_fingerprint())?,
            has_old_settings: false,
            configs,
            config_area,
            config_file: ConfigFile::start()?,
            emulate,
            leaving: Leaving::No,
            mismatches: Mismatches::new(),
            shutdown: None,
            pause_until_ms: None,
            has_counted_writes: false,
            key_watch: None,
            ended_ms: None,
            emulated,
            started_ms: now_ms,
            started_cpu_ms: process::cpu_ms(),
            pace: Pace::default(),
            reap_ms: now_ms,
            sleeper: Sleeper::new()?,
            read_after_ms: now_ms,
        };
        if [Some(agent.cluster.key), agent.cluster.previous_key].contains(&Some(EXAMPLE_KEY)) {
            agent.event_log.note_example_key(now_ms);
        }
        agent.configs.local.note_versions(agent.gossip.versions());
        agent.take_next_secrets(next_secrets);
        // There are no results yet, so the score is low. A node that may be isolated must not claim the quorum disk.
        agent.step(Event::Score(agent.score));
        Ok(agent)
    }

    /// Runs the main loop. Never returns.
    pub fn run(mut self) -> ! {
        memory::seal();
        let waker = Waker::from(Arc::clone(&self.sleeper));
        loop {
            let begun_us = clock::boottime_us();
            self.turn();
            let ended_us = clock::boottime_us();
            let (turn_us, now_ms) = (ended_us.saturating_sub(begun_us), ended_us / 1000);
            self.pace.turns.record(turn_us);
            watchdog::feed(now_ms, turn_us);
            let wake_ms = self.wake_ms(now_ms);
            if !self.has_work(&mut Context::from_waker(&waker)) {
                let time = Duration::from_micros((wake_ms * 1000).saturating_sub(ended_us));
                self.sleeper.sleep(self.descriptors(now_ms), time);
            }
            if let Some(late_us) = clock::boottime_us().checked_sub(wake_ms.saturating_mul(1000)) {
                self.pace.lateness.record(late_us);
            }
        }
    }

    /// Makes all progress that is possible without blocking.
    pub fn turn(&mut self) {
        self.take_frames();
        self.note_mismatches();
        self.take_disks();
        self.take_reads();
        self.take_lockspaces();
        self.take_heuristics();
        self.take_resources();
        if clock::boottime_ms() >= self.node.deadline_ms() {
            self.step(Event::Tick);
        }
        self.take_refused();
        self.take_plocks();
        self.take_configs();
        self.take_config_file();
        self.take_installed();
        let now_ms = clock::boottime_ms();
        let workload = &mut self.machine.workload;
        workload.turn(now_ms);
        // A script that stops a daemon waits until it is reaped.
        if now_ms >= self.reap_ms || self.resources.is_busy() {
            self.reap_ms = now_ms + REAP_MS;
            workload.poll_children(now_ms);
            // Reap orphans, which PID 1 inherits.
            while program::reap_one(|pid| workload.has_child(pid) || self.resources.keeps(pid)) {}
            self.machine.retry_gate(now_ms);
        }
        if self.pause_until_ms.take_if(|until_ms| *until_ms <= now_ms).is_some() {
            self.fit_watchdog(now_ms);
        }
        self.root_disk.turn(now_ms);
        self.leave_further(now_ms);
        self.record_run(now_ms);
        self.judge_probation(now_ms);
        self.serve(now_ms);
        self.drive_resources();
        if self.may_exit(now_ms) {
            // `quorate leave` returns when the agent's socket is gone, and an exit may close that one first.
            self.machine.peers.close();
            reset::shut_down(self.shutdown == Some(Shutdown::Poweroff));
        }
    }

    /// When the loop has to run again if nothing else happens.
    fn wake_ms(&self, now_ms: u64) -> u64 {
        let mut wake_ms = self.probes.tracker().deadline_ms().min(self.resources.deadline_ms(now_ms));
        if self.leaving != Leaving::Gone {
            wake_ms = wake_ms.min(self.node.deadline_ms());
        }
        wake_ms = wake_ms.min(self.operator.deadline_ms(now_ms));
        if let Some(watch) = &self.key_watch {
            wake_ms = wake_ms.min(watch.due_ms);
        }
        if self.read_after_ms > now_ms {
            wake_ms = wake_ms.min(self.read_after_ms);
        }
        if !self.machine.refused.is_empty() || self.plocks.as_ref().is_some_and(PlockThread::is_pending) {
            wake_ms = now_ms;
        }
        // Anything that is due already runs in the next millisecond. A real-time loop that never waits starves the
        // kernel's threads, and with them the answers of the disks.
        wake_ms.clamp(now_ms + 1, now_ms + REAP_MS)
    }

    /// The descriptors that end the loop's sleep. As for `has_work`, the next turn must be able to serve each.
    fn descriptors(&self, now_ms: u64) -> impl Iterator<Item = PollFd<'_>> {
        let sockets = if now_ms < self.read_after_ms { &[] } else { self.machine.peers.sockets() };
        let frames = sockets.iter().map(|socket| PollFd::new(socket, PollFlags::IN));
        frames.chain(self.resources.descriptors()).chain(self.operator.descriptors())
    }

    /// Has a thread something for the loop? If not, they wake it when they have. Only work that the next turn can take
    /// may count, or the loop never sleeps.
    fn has_work(&mut self, cx: &mut Context<'_>) -> bool {
        let mut ready = false;
        if let Some(qdisk) = &self.machine.qdisk {
            ready |= qdisk.poll_done(cx).is_ready();
        }
        ready |= self.config_file.poll_done(cx).is_ready();
        ready |= self.last_run.poll(cx);
        ready |= self.open_login.poll(cx);
        ready |= self.failed_starts.poll(cx);
        if let Some(area) = &self.config_area {
            ready |= area.poll_done(cx).is_ready();
        }
        if let Some(lockspaces) = &self.machine.lockspaces {
            ready |= lockspaces.poll_done(cx).is_ready();
        }
        ready |= self.machine.disks.poll(cx) | self.machine.logins.poll(cx);
        ready |= self.probes.poll(cx) | self.uplink.poll(cx);
        ready |= self.operator.poll(cx);
        ready
    }

    /// Passes an event to the core, and executes all resulting actions before returning.
    fn step(&mut self, event: Event<'_>) {
        if self.leaving == Leaving::Gone {
            return;
        }
        let step_ms = clock::boottime_ms();
        self.node.step(step_ms, event, &mut self.actions, &mut self.log);
        self.follow_config();
        self.follow_disks();
        self.resources.follow(self.node.supervised(), &self.cluster);
        self.machine.incarnation = self.node.announced_incarnation();
        if self.machine.incarnation != Incarnation::NONE {
            reset::keep_last_words(PrKey::new(self.cluster.id, self.node.id(), self.machine.incarnation));
        }
        self.event_log.take_over(&self.log, self.node.departures(), step_ms);
        for action in self.actions.iter() {
            self.machine.apply(step_ms, action, &self.cluster);
            if let Action::Lockspace { name, command: LockspaceCommand::Leave, .. } = action {
                self.plocks.iter().for_each(|thread| thread.leave_lockspace(name.id()));
            }
            self.resources.submit(step_ms, action);
        }
        // The peers send theirs at the same moment. A short wait lets one turn take them all.
        if self
            .actions
            .iter()
            .any(|action| matches!(action, Action::Send { message: Message::ShortHeartbeat { .. }, .. }))
        {
            let round_ms = 2 + self.cluster.nodes.len() as u64 / 4;
            self.read_after_ms = step_ms + round_ms.min(self.cluster.timing.jitter_ms() / 4);
        }
        self.actions.clear();
    }

    fn report_packets(&mut self) {
        let packets = match self.frames_are_refused {
            _ if self.uplink.is_blocked() => Packets::Blocked,
            true => Packets::Unsent,
            false => Packets::Pass,
        };
        if packets != self.packets {
            self.packets = packets;
            self.step(Event::Packets(packets));
        }
    }

    /// Processes results of the heuristics, and reports a changed score to the core.
    fn take_heuristics(&mut self) {
        let now_ms = clock::boottime_ms();
        let Agent { node, probes, event_log, .. } = self;
        probes.turn(node.doubts_since_ms(), &mut |note| event_log.note(now_ms, note));
        self.probes.lent = self.configs.lent_score(now_ms, &self.cluster);
        let score = self.probes.score();
        if score != self.score {
            self.score = score;
            self.step(Event::Score(score));
        }
        let peers = uplink::Peers {
            is_one_silent: self.node.doubts_network(),
            one_hears_router: self.node.peer_hears_router(),
        };
        let uplink = self.uplink.turn(now_ms, peers, &self.cluster, self.node.id());
        // A tie may end with the result of the test, so this comes first.
        self.report_packets();
        if let Some(uplink) = uplink {
            self.step(Event::Uplink(uplink));
        }
        if self.probes.tracker().wants_reset() {
            let score = score.sum;
            self.event_log.note(now_ms, Note::Resets { score });
            self.report(now_ms);
            let min = self.cluster.qdisk.as_ref().map_or(0, |qdisk| qdisk.min_score);
            self.machine.self_fence(format_args!(
                "the heuristics score is {score}, min_score is {min}, and reboot_on_low_score is set"
            ));
        }
    }

    fn note_mismatches(&mut self) {
        let now_ms = clock::boottime_ms();
        let mismatches = self.machine.peers.mismatches(now_ms);
        for (node, why) in mismatches.iter().filter(|mismatch| !self.mismatches.contains(mismatch)) {
            self.event_log.note_mismatch(now_ms, *node, *why);
        }
        self.mismatches = mismatches;
    }

    fn take_frames(&mut self) {
        let now_ms = clock::boottime_ms();
        if now_ms < self.read_after_ms {
            return;
        }
        for network in 0..self.machine.peers.networks() {
            for _ in 0..DATAGRAMS_PER_TURN {
                match self.machine.peers.receive(network, now_ms) {
                    None => break,
                    // After leaving, frames are still read but ignored, so that they do not accumulate.
                    Some(_) if self.leaving == Leaving::Gone => {}
                    Some(None) => self.greet(network),
                    Some(Some(Opened { from, incarnation, nonce, message })) => match &message {
                        Message::ConfigAsk { .. } | Message::ConfigChunk { .. } => self.config_frame(from, &message),
                        Message::About { version, failures } => {
                            self.gossip.hear(from, *version, *failures);
                            self.configs.local.note_versions(self.gossip.versions());
                        }
                        Message::Padded { .. } | Message::Piece(_) => {}
                        Message::NodeFailure(failure) => self.gossip.learn(*failure),
                        message => self.step(Event::Frame { from, incarnation, nonce, message }),
                    },
                }
            }
        }
        if self.machine.peers.take_flood() {
            self.read_after_ms = now_ms + FLOOD_PAUSE_MS;
        }
    }

    /// Greets the sender of a refused frame, if it needs our nonce, has to learn of a later incarnation, or was
    /// removed.
    fn greet(&mut self, network: usize) {
        let Some(ungreeted) = self.machine.peers.take_ungreeted() else { return };
        if let Some(incarnation) = ungreeted.clone {
            self.step(Event::Clone { from: ungreeted.node, incarnation });
        }
        let greeting = match ungreeted.removed {
            true => self.node.removal_notice(),
            false => self.node.greeting(clock::boottime_ms(), ungreeted.node, ungreeted.asks),
        };
        if let Some(greeting) = greeting {
            self.machine.peers.greet(network, &ungreeted, self.machine.incarnation, &greeting);
        }
    }

    fn take_disks(&mut self) {
        if let Some(done) = self.machine.qdisk.as_ref().and_then(|qdisk| qdisk.collect()) {
            // Return the buffers before the core may need them again.
            if let Some(slot) = done.slot {
                self.machine.slot = Some(slot);
            }
            match done.image {
                Some(image) => {
                    // A read requested during this step would find no buffer, be refused as stale and be retried. That
                    // does not happen, because the core waits for each result.
                    self.step(Event::QdiskRead { op: done.op, result: done.result.map(|()| &*image) });
                    self.machine.image = Some(image);
                }
                None => self.step(Event::QdiskWritten { op: done.op, result: done.result }),
            }
        }
        for disk in self.machine.disks.indices().iter() {
            if let Some(done) = self.machine.disks.collect(disk) {
                self.key_watch.iter_mut().for_each(|watch| watch.take(disk, &done));
                if done.has_given_up_writes {
                    self.step(Event::WritesGivenUp(disk as u8));
                }
                self.step(Event::PrDone { disk: disk as u8, op: done.op, outcome: done.outcome });
            }
        }
        if let Some((op, progress)) = self.machine.logins.collect() {
            self.step(Event::SessionsEnded { op, progress });
        }
        if let Some(disks) = self.machine.disks.withdraw(clock::boottime_ms(), &self.node, self.emulated) {
            self.step(Event::Withdrawn(disks));
        }
    }

    /// Passes finished flushes to the core, and any change in how the data disks answer reads.
    fn take_reads(&mut self) {
        let now_ms = clock::boottime_ms();
        for disk in self.machine.disks.indices().iter() {
            if let Some((op, good)) = self.machine.disks.turn_reader(now_ms, disk, self.leaving == Leaving::Gone) {
                self.step(Event::Flushed { disk: disk as u8, op, good });
            }
        }
        let mounted = self.machine.lockspaces.as_ref().map_or(DiskSet::EMPTY, Lockspaces::mounted_disks);
        let reads = self.machine.disks.reads(now_ms, self.cluster.timing.io_timeout_ms, mounted);
        if reads != self.reads {
            self.reads = reads;
            self.step(Event::Reads(reads));
        }
    }

    /// Passes events and results of the kernel's lockspaces to the core.
    fn take_lockspaces(&mut self) {
        while let Some(event) = self.machine.lockspaces.as_mut().and_then(Lockspaces::collect) {
            if let Event::LockspaceDone { result: Err(why @ LockspaceError::SkipsJournal), .. } = event {
                self.machine.self_fence(format_args!("{why}"));
            }
            self.step(event);
        }
        while let Some(news) = self.machine.lockspaces.as_ref().and_then(Lockspaces::take_news) {
            // The first mount of a file system reports all of its journals, although no node has failed.
            if !matches!(news, AgentEvent::JournalRecovered(..)) || !self.node.departures().is_empty() {
                self.event_log.record(clock::boottime_ms(), news);
            }
        }
    }

    /// Tells the core about operations that were not started. Handles only those already queued, because each report
    /// may queue another.
    fn take_refused(&mut self) {
        for _ in 0..self.machine.refused.len() {
            match self.machine.refused.pop_front() {
                None => return,
                Some(Refused::QdiskWrite(op)) => self.step(Event::QdiskWritten { op, result: Err(STALE) }),
                Some(Refused::QdiskRead(op)) => self.step(Event::QdiskRead { op, result: Err(STALE) }),
                Some(Refused::Lockspace(op)) => {
                    self.step(Event::LockspaceDone { op, result: Err(LockspaceError::Gone) })
                }
                Some(Refused::Pr { disk, op, error }) => {
                    self.step(Event::PrDone { disk, op, outcome: Err(error.unwrap_or(PrError::Stale)) });
                }
            }
        }
    }
}

/// Allocated at start, because it is too large for a thread's stack.
fn empty_image() -> Box<crate::disk::Image> {
    Box::new(crate::disk::Image::empty())
}

fn empty_slot(cluster: &Cluster, node: NodeId) -> Box<crate::disk::Slot> {
    Box::new(crate::disk::Slot::blank(cluster.id, node))
}

/// Starts the kernel's DLM, if there is one. A node without it is a normal member but cannot mount file systems that
/// need it.
fn start_lockspaces(cluster: &Cluster, node: NodeId, emulated: bool) -> Option<Lockspaces> {
    if emulated {
        return None;
    }
    match Lockspaces::start(cluster, node) {
        Ok(lockspaces) => Some(lockspaces),
        Err(why @ CannotStart::Open(OpenError::NoModule)) => {
            log::info!("GFS2 is not available: {why}");
            None
        }
        Err(why) => {
            log::error!("GFS2 is not available: {why}");
            None
        }
    }
}

#[cfg(test)]
mod tests;

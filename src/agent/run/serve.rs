//! Gives the operator its turn, and spreads this node's news.

use super::Agent;
use crate::agent::config::reconfigure::Configs;
use crate::agent::config::refusal::because;
use crate::agent::host::safeguards::Uses;
use crate::agent::host::system::Host;
use crate::agent::machine::Machine;
use crate::agent::net::courier::Courier;
use crate::agent::operator::Operator;
use crate::agent::operator::source::Source;
use crate::base::{Account, Incarnation, NodeFailure, NodeSet, PrKey, Text};
use crate::cluster::event::Event;
use crate::cluster::leaving::Leaving;
use crate::cluster::requests::{DEPARTURES_MAX, Departure, NoEvidence, WaitEnd};
use crate::disk::NodeFlags;
use crate::drv::disk::iscsi;
use crate::drv::os::{clock, process};
use crate::ui::messages::evidence::in_json;
use crate::ui::messages::{Plain, WithNames};
use crate::ui::{AgentEvent, Snapshot};

/// Interval between looks at the health.
const LOOK_MS: u64 = 1_000;

impl Agent {
    /// Serves consoles, clients and hooks, and then carries out what operators have asked for.
    pub(super) fn serve(&mut self, now_ms: u64) {
        if self.operator.is_behind(self.event_log.ring().next_number()) {
            self.event_log.learn_service_names(&self.cluster);
        }
        self.watch_lock_network();
        if now_ms >= self.look_ms {
            self.look_ms = now_ms + LOOK_MS;
            self.installed.read_again();
            self.configs.local.note_wwids(|index| self.machine.disks.wwid(index));
            self.configs.local.has_capitals = iscsi::sessions().has_capitals();
            self.look(now_ms);
        }
        let (operator, source, configs, host) = self.parts(now_ms);
        let orders = operator.serve(&source, configs, host);
        if let Some((request, _)) = orders.command {
            self.event_log.note_request(now_ms, request);
        }
        // A command may end this process, so the logs have it first.
        self.report(now_ms);
        if let Some(settings) = &orders.config {
            self.apply(settings);
        }
        if orders.stores_config
            && let Some(area) = &mut self.config_area
        {
            area.store_now(now_ms, &self.node);
        }
        if let Some((_, command)) = orders.command {
            self.carry_out(now_ms, command);
        }
    }

    /// Writes the new events to the logs and the consoles.
    pub(super) fn report(&mut self, now_ms: u64) {
        let (operator, source, _, host) = self.parts(now_ms);
        operator.report(&source, *host);
    }

    pub(super) fn test_alarm(&mut self, now_ms: u64) {
        let (operator, source, ..) = self.parts(now_ms);
        operator.test_alarm(&source);
        self.report(now_ms);
    }

    /// Keeps on the local disk whether this node is a member and which starts have failed, and learns from there what
    /// has failed in an earlier boot.
    pub(super) fn record_run(&mut self, now_ms: u64) {
        // An image keeps no file over a reboot.
        if matches!(self.host, Host::Initramfs | Host::Booting) || process::is_init() {
            return;
        }
        let key = PrKey::new(self.cluster.id, self.node.id(), self.machine.incarnation);
        let is_member = self.node.has_joined() && self.leaving != Leaving::Gone;
        let earlier = self.last_run.turn(is_member.then_some(key));
        if let Some((node, incarnation)) = earlier.and_then(|key| key.owner(self.cluster.id)) {
            let restart_s = Some(clock::wall_clock_s());
            self.gossip.learn(NodeFailure { node, incarnation, last_words: None, eviction: None, restart_s });
        }
        self.open_login.turn(self.node.alarms().has_open_login, key);
        self.record_failed_starts(now_ms);
    }

    fn record_failed_starts(&mut self, now_ms: u64) {
        for start in self.failed_starts.collect(now_ms) {
            self.step(Event::StartFailedBefore(start));
        }
        // The core ignores what the file says before it follows a view, and after it has left.
        if self.node.service_overview().is_some() && self.leaving != Leaving::Gone {
            self.failed_starts.store(self.node.failed_starts().collect(), now_ms);
        }
    }

    fn look(&mut self, now_ms: u64) {
        let (operator, source, _, host) = self.parts(now_ms);
        let mut news = News::default();
        if let Some(troubles) = operator.look(&source, *host, &mut |snapshot| news = News::of(snapshot)) {
            self.event_log.record(now_ms, AgentEvent::Health(troubles));
        }
        self.spread(now_ms, &news);
        self.try_large_frames(news.peers);
        self.frames_are_refused = self.machine.peers.take_refusal().unwrap_or(self.frames_are_refused);
        let multipath = self.machine.disks.infos().iter().any(|disk| disk.paths.known > 0);
        self.safeguards.check_again(&self.cluster, Uses { dlm: news.has_lockspaces && !self.emulated, multipath });
    }

    /// Tries the links to the peers that are alive, and tells the core if none of their large frames arrive.
    fn try_large_frames(&mut self, alive: NodeSet) {
        if self.leaving == Leaving::Gone {
            return;
        }
        let Machine { peers, incarnation, .. } = &mut *self.machine;
        peers.try_large_frames(alive, *incarnation);
        let misses = !alive.is_empty() && alive.is_subset(peers.large_frames.lost_from());
        if misses != self.misses_large_frames {
            self.misses_large_frames = misses;
            self.step(Event::MissesLargeFrames(misses));
        }
    }

    /// Tells the core when the first network misses a heartbeat of every peer, and when it works again.
    fn watch_lock_network(&mut self) {
        let timing = &self.cluster.timing;
        let lag_ms = u64::from(timing.heartbeat_ms) + timing.jitter_ms();
        let is_off = self.machine.peers.hears_none_on_first_network(lag_ms);
        if is_off != self.is_off_lock_network && self.leaving != Leaving::Gone {
            self.is_off_lock_network = is_off;
            self.step(Event::OffLockNetwork(is_off));
        }
    }

    /// The operator, the parts that it reads, and the two that its clients may change.
    pub(super) fn parts(&mut self, now_ms: u64) -> (&mut Operator, Source<'_>, &mut Configs, &mut Host) {
        let source = Source {
            now_ms,
            node: &self.node,
            machine: &self.machine,
            cluster: &self.cluster,
            heuristics: self.probes.tracker(),
            event_log: &self.event_log,
            gossip: &self.gossip,
            plocks: &self.plock_report,
            pace: &self.pace,
            mismatches: &self.mismatches,
            leaving: self.leaving,
            refused_config: self.configs.refused(now_ms).map(|(config, why)| (config, because(why))),
            config: self.config_info(),
            emulated: self.emulated,
            has_inherited_open_login: self.open_login.is_inherited,
            root_disk_is_in_trouble: self.root_disk.is_in_trouble(now_ms),
            gaps: self.safeguards.gaps(),
            guards: &self.resources.guards,
            started_ms: self.started_ms,
            started_cpu_ms: self.started_cpu_ms,
        };
        (&mut self.operator, source, &mut self.configs, &mut self.host)
    }

    fn spread(&mut self, now_ms: u64, news: &News) {
        news.accounts.iter().for_each(|account| self.gossip.learn(*account));
        let Machine { peers, incarnation, .. } = &mut *self.machine;
        if self.leaving != Leaving::Gone {
            self.gossip.turn(now_ms, news.peers, &mut |to, message| peers.send(to, *incarnation, message));
        }
        // Without an incarnation this machine may be a copy, and has no say about the node.
        if *incarnation != Incarnation::NONE {
            Courier::new(peers, &self.cluster, *incarnation, news.peers).keep();
        }
    }
}

/// The input of the gossip and of the safeguards, taken from a snapshot.
#[derive(Default)]
struct News {
    /// The peers that are heard.
    peers: NodeSet,
    /// Any node has a lockspace.
    has_lockspaces: bool,
    /// This node's accounts of the evictions of which it has no record yet.
    accounts: heapless::Vec<NodeFailure, DEPARTURES_MAX>,
}

impl News {
    fn of(snapshot: &Snapshot<'_>) -> News {
        let (status, agent) = (snapshot.status, snapshot.agent);
        let is_known = |gone: &Departure| {
            let mut known = agent.failures.iter().filter(|known| known.node == gone.node);
            known.any(|known| (known.incarnation, known.eviction.is_some()) >= (gone.incarnation, true))
        };
        let evicted = agent.departures.iter().filter(|gone| snapshot.has_seen_fail(gone) && !is_known(gone));
        let account = |gone: &Departure| NodeFailure {
            node: gone.node,
            incarnation: gone.incarnation,
            last_words: None,
            restart_s: None,
            eviction: Some(Account {
                time_s: agent.clock.unix_ms(gone.since_ms).map_or(0, |unix_ms| (unix_ms / 1000) as u32),
                cause: Text::written(WithNames(snapshot, gone.reason)),
            }),
        };
        let amended = agent.departures.iter().filter_map(|gone| with_wait_end(agent.failures, gone));
        let accounts = evicted.map(account).chain(amended).take(DEPARTURES_MAX).collect();
        let peers = status.nodes.iter().filter(|node| node.alive && node.id != status.node);
        let has_lockspaces = status.nodes.iter().any(|node| node.flags.contains(NodeFlags::HAS_LOCKSPACES));
        News { has_lockspaces, peers: peers.map(|node| node.id).collect(), accounts }
    }
}

/// The record of an eviction with the end of its wait added, if this node was the coordinator and the record lacks
/// that. At the same time, the longer text wins every merge.
fn with_wait_end(failures: &[NodeFailure], gone: &Departure) -> Option<NodeFailure> {
    let end = gone.wait_end.filter(|end| !matches!(end, WaitEnd::Timer(NoEvidence::Off) | WaitEnd::TrustedAbort))?;
    let known = failures.iter().find(|known| (known.node, known.incarnation) == (gone.node, gone.incarnation))?;
    let Account { time_s, cause } = known.eviction.filter(|account| !account.cause.contains(b';'))?;
    // A reason that does not fit would be cut in the middle of a word.
    let whole = Text::whole(format_args!("{cause}; {}", Plain(end)));
    let cause = whole.unwrap_or_else(|| Text::written(format_args!("{cause}; {}", in_json(end).0)));
    Some(NodeFailure { eviction: Some(Account { time_s, cause }), ..*known })
}

//! The agent as its operators see it: shared borrows, from which a snapshot is made when somebody needs one.

use super::event_log::EventLog;
use crate::agent::config::refusal::Refusal as Why;
use crate::agent::dlm::lockspace_info;
use crate::agent::host::memory;
use crate::agent::machine::Machine;
use crate::agent::net::gossip::Gossip;
use crate::agent::net::mismatches::Mismatches;
use crate::agent::net::peers::Peers;
use crate::agent::services::Guards;
use crate::base::{ConfigStamp, Version};
use crate::cluster::Node;
use crate::cluster::leaving::Leaving;
use crate::cluster::plocks::report::Report;
use crate::config::Cluster;
use crate::drv::os::{process, reset};
use crate::health::Subjects;
use crate::heuristics::Tracker;
use crate::ui::snapshot::{self, ConfigInfo, Gaps, HooksInfo};
use crate::ui::text::date::WallClock;
use crate::ui::{AgentInfo, Counter, Memory, Pace, ServiceInfo, Snapshot};
use crate::wire::Refusal;

/// The version of this binary.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The parts of the agent that answers are made of. `AgentInfo` describes them.
pub struct Source<'a> {
    pub now_ms: u64,
    pub node: &'a Node,
    pub machine: &'a Machine,
    pub cluster: &'a Cluster,
    pub heuristics: &'a Tracker,
    pub event_log: &'a EventLog,
    pub gossip: &'a Gossip,
    pub plocks: &'a Report,
    pub pace: &'a Pace,
    pub mismatches: &'a Mismatches,
    pub leaving: Leaving,
    pub refused_config: Option<(ConfigStamp, Why)>,
    pub config: ConfigInfo,
    pub emulated: bool,
    /// See `OpenLoginFile::is_inherited`.
    pub has_inherited_open_login: bool,
    pub root_disk_is_in_trouble: bool,
    pub gaps: Gaps,
    pub guards: &'a Guards,
    pub started_ms: u64,
    pub started_cpu_ms: u64,
}

/// The part of a snapshot that the `Operator` itself knows.
#[derive(Clone, Copy)]
pub struct Notes {
    pub installed: Option<Version>,
    pub lasting: Subjects,
    pub hooks: HooksInfo,
    pub request_pending: bool,
}

impl Source<'_> {
    /// Makes a snapshot, which is too large to return.
    pub fn with_snapshot(&self, notes: Notes, use_snapshot: &mut dyn FnMut(&Snapshot<'_>)) {
        let Source { now_ms, node, machine, event_log, gossip, .. } = *self;
        let overview = node.service_overview();
        let agent = AgentInfo {
            cluster: self.cluster,
            version: VERSION,
            installed: notes.installed,
            lasting: notes.lasting,
            now_ms,
            clock: WallClock::read(),
            uptime_ms: now_ms.saturating_sub(self.started_ms),
            cpu_ms: process::cpu_ms().saturating_sub(self.started_cpu_ms),
            memory: memory_info(),
            pace: self.pace,
            drops: &counters(&machine.peers),
            preempts: event_log.preempts(),
            heuristics: self.heuristics,
            mounts: machine.workload.mounts(),
            fstab: machine.workload.watcher().listed(),
            gfs2_mounts: machine.workload.watcher().gfs2_mounts(),
            without_panic: machine.workload.watcher().without_panic(),
            lacks_boot_marker: machine.unmarked.is_some(),
            lockspaces: &lockspace_info::gather(node, machine.lockspaces.as_ref()),
            plocks: self.plocks,
            services: ServiceInfo {
                overview,
                pending: node.pending_service_request(),
                may_request: &|request| node.may_request(request),
                busy_resource: &|service| node.busy_resource(service),
                names: event_log.service_names(),
            },
            leaving: snapshot::Leaving::of(self.leaving),
            request_pending: notes.request_pending,
            departures: node.departures(),
            on_one_network: machine.peers.on_one_network(),
            off_first_network: machine.peers.off_first_network(),
            large_frames_lost: machine.peers.large_frames.lost_from(),
            failures: gossip.failures(),
            versions: gossip.versions(),
            old_key: node.settings().nodes.iter().filter(|peer| machine.peers.keys().is_behind(*peer)).collect(),
            mismatches: self.mismatches,
            disks: machine.disks.infos(),
            refused_config: self.refused_config.as_ref().map(|(config, why)| (*config, why.as_str())),
            config: self.config,
            hooks: notes.hooks,
            emulated: self.emulated,
            is_init: process::is_init(),
            root_disk_is_in_trouble: self.root_disk_is_in_trouble,
            gaps: Gaps { guards: self.guards.flaws(overview.map_or(&[], |it| it.specs)), ..self.gaps },
            in_kernel_domain: process::is_in_kernel_domain(),
            has_watchdog: reset::has_watchdog(),
        };
        let mut status = node.status(now_ms);
        status.alarms.has_open_login |= self.has_inherited_open_login;
        // To an operator the change is pending from the moment in which the agent has accepted it.
        if let Some(held) = self.config.held
            && let Some(own) = status.nodes.iter_mut().find(|it| it.id == node.id())
        {
            own.staged = held;
        }
        use_snapshot(&Snapshot { status: &status, agent: &agent, traces: event_log.ring() });
    }
}

/// Refused frames by reason.
fn counters(peers: &Peers) -> heapless::Vec<Counter, { Refusal::ALL.len() }> {
    peers.drops().iter().map(|(refusal, value)| Counter { name: refusal.name(), value }).collect()
}

fn memory_info() -> Memory {
    let usage = memory::usage();
    Memory {
        arena: usage.bytes_total as u64,
        used: usage.bytes_used as u64,
        high_water: usage.bytes_used_max as u64,
        resident: process::resident_bytes(),
    }
}

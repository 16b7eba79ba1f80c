//! Answers consoles and clients, and notifies hooks.

use std::cell::Cell;

use super::{Agent, GATE_LINE_MS, HEALTH_MS, VERSION};
use crate::agent::config::refusal::because;
use crate::agent::dlm::lockspace_info;
use crate::agent::host::memory;
use crate::agent::host::system::Host;
use crate::agent::machine::Machine;
use crate::agent::net::peers::Peers;
use crate::agent::operator::logger;
use crate::api::State;
use crate::base::{Account, NodeFailure, NodeSet, Text, Version};
use crate::cluster::leaving::Leaving;
use crate::cluster::requests::{DEPARTURES_MAX, Departure, DepartureReason};
use crate::drv::os::{process, reset};
use crate::heuristics::Tracker;
use crate::ui::date::WallClock;
use crate::ui::level::Level;
use crate::ui::messages::{WithNames, gate_line};
use crate::ui::query::{Query, SocketQuery};
use crate::ui::refusal::refusal;
use crate::ui::render::sentence;
use crate::ui::request::Request;
use crate::ui::services::requests;
use crate::ui::{AgentEvent, AgentInfo, Counter, Memory, ServiceInfo, Snapshot, answer, reply};
use crate::wire::Refusal;

impl Agent {
    /// Serves consoles, clients and hooks. The snapshot is only created when needed.
    pub(super) fn serve(&mut self, now_ms: u64) {
        let gate_line_due = now_ms >= self.gate_line_ms;
        if gate_line_due {
            self.gate_line_ms = now_ms + GATE_LINE_MS;
        }
        let health_due = now_ms >= self.health_ms;
        if health_due {
            self.health_ms = now_ms + HEALTH_MS;
        }
        let events_due = self.event_log.ring().next_number() != self.events_reported;
        if events_due {
            self.event_log.learn_service_names(&self.cluster);
        }
        let Agent {
            node,
            machine,
            probes,
            event_log,
            hooks,
            gossip,
            onsets,
            cluster,
            configs,
            consoles,
            server,
            plock_report,
            leaving,
            pace,
            mismatches,
            host,
            ..
        } = self;
        let tracker: &Tracker = probes.tracker();
        let (emulated, started_ms, events_reported) = (self.emulated, self.started_ms, self.events_reported);
        let (started_cpu_ms, request_pending) = (self.started_cpu_ms, self.request_pending);
        let refused = configs.refused(now_ms).map(|(config, why)| (config, because(why)));
        let (lasting, installed) = (Cell::new(onsets.lasting()), Cell::new(self.installed));
        let (troubles, failed_hook) = (onsets.lasting().troubles(), hooks.failed());
        // A node that leaves no longer sees the faults, which is not their end.
        let tells_health = !matches!(leaving, Leaving::Asking { .. } | Leaving::Gone);
        // The request accepted in this turn, with the node that it names.
        let accepted = Cell::new(None);
        let with_snapshot = |use_snapshot: &mut dyn FnMut(&Snapshot<'_>)| {
            let status = node.status(now_ms);
            let drops = counters(&machine.peers);
            let agent = AgentInfo {
                cluster,
                version: VERSION,
                installed: installed.get(),
                lasting: lasting.get(),
                now_ms,
                clock: WallClock::read(),
                uptime_ms: now_ms.saturating_sub(started_ms),
                cpu_ms: process::cpu_ms().saturating_sub(started_cpu_ms),
                memory: memory_info(),
                pace,
                drops: &drops,
                preempts: event_log.preempts(),
                heuristics: tracker,
                mounts: machine.workload.mounts(),
                fstab: machine.workload.watcher().listed(),
                without_panic: machine.workload.watcher().without_panic(),
                lacks_boot_marker: machine.unmarked.is_some(),
                lockspaces: &lockspace_info::gather(node, machine.lockspaces.as_ref()),
                plocks: plock_report,
                services: ServiceInfo {
                    overview: node.service_overview(),
                    pending: node.pending_service_request(),
                    may_request: &|request| node.may_request(request),
                    busy_resource: &|service| node.busy_resource(service),
                    names: event_log.service_names(),
                },
                leaving: crate::ui::snapshot::Leaving::of(*leaving),
                request_pending: request_pending || accepted.get().is_some(),
                departures: node.departures(),
                on_one_network: machine.peers.on_one_network(),
                failures: gossip.failures(),
                versions: gossip.versions(),
                old_key: node.settings().nodes.iter().filter(|peer| machine.peers.keys().is_behind(*peer)).collect(),
                mismatches,
                disks: machine.disks.infos(),
                refused_config: refused.as_ref().map(|(config, why)| (*config, why.as_str())),
                failed_hook,
                emulated,
                is_init: process::is_init(),
                in_kernel_domain: process::is_in_kernel_domain(),
                has_watchdog: reset::has_watchdog(),
            };
            use_snapshot(&Snapshot { status: &status, agent: &agent, traces: event_log.ring() });
        };
        let mut news = None;
        if events_due || gate_line_due || health_due {
            with_snapshot(&mut |snapshot| {
                if health_due {
                    onsets.update(&crate::ui::health::facts(snapshot), now_ms);
                    lasting.set(onsets.lasting());
                    news = Some(News::of(snapshot));
                }
                if health_due && tells_health {
                    let agent = AgentInfo { lasting: lasting.get(), ..*snapshot.agent };
                    hooks.on_health(&Snapshot { agent: &agent, ..*snapshot });
                }
                for entry in snapshot.traces.since(events_reported) {
                    logger::event(Level::of(&entry.what), sentence(snapshot, entry));
                    hooks.on_event(snapshot, entry);
                }
                if gate_line_due && let Some(line) = gate_line(snapshot) {
                    log::info!("{line}");
                }
            });
        }
        // The programs of hooks are on the real root.
        if !hooks.are_idle() && !host.is_in_initramfs() {
            hooks.turn();
        }
        let mut applied = None;
        let accept = |query: &Query, snapshot: &Snapshot<'_>| {
            if let Query::Do(request) = *query
                && refusal(request, snapshot).is_none()
            {
                let node = match request {
                    Request::Fence(name)
                    | Request::ConfirmOff(name)
                    | Request::ReplaceSlot(name)
                    | Request::Admit(name) => snapshot.find(&name),
                    Request::Service(command) => requests::resolve(&command, snapshot).and_then(|request| request.node),
                    Request::Leave
                    | Request::GiveUp(_)
                    | Request::LeaveNow
                    | Request::Dismiss
                    | Request::ExpectPause(_)
                    | Request::Apply(_)
                    | Request::Reboot
                    | Request::Poweroff
                    | Request::Reset => None,
                };
                accepted.set(Some((request, node)));
            }
        };
        consoles.serve(now_ms, &mut |console, query| {
            with_snapshot(&mut |snapshot| {
                accept(&query, snapshot);
                console.answer(&query, snapshot);
            });
        });
        if let Some(server) = server {
            server.serve(now_ms, &mut |line, out| {
                let done = match SocketQuery::parse(line) {
                    SocketQuery::ConfigPut(offset, hex) => configs.put(now_ms, offset, hex),
                    SocketQuery::ConfigApply(is_off) => {
                        let settings = match leaving {
                            Leaving::Gone => Err(because("this node has left the cluster")),
                            _ => configs.apply(node, cluster, is_off),
                        };
                        settings.map(|settings| applied = Some(settings))
                    }
                    SocketQuery::Installed(version) => {
                        installed.set(Some(Version::written(version)));
                        let due = format_args!(
                            "the agent runs version {VERSION} until it is restarted; see `quorate rolling --help`"
                        );
                        let state = if version == VERSION { State::Done } else { State::Waiting };
                        return reply::plain(out, |text| reply::outcome(state, due, text));
                    }
                    SocketQuery::SystemUp => {
                        *host = Host::Up;
                        Ok(())
                    }
                    SocketQuery::SystemDown => {
                        let (stopped, stop_ms) = (node.services_are_stopped(), node.services_stop_ms());
                        return reply::plain(out, |text| host.down(now_ms, stopped, stop_ms, text));
                    }
                    query => {
                        let mut written = Ok(());
                        with_snapshot(&mut |snapshot| {
                            if let SocketQuery::Typed(query) = &query {
                                accept(query, snapshot);
                            }
                            written = answer::answer(line, snapshot, out);
                        });
                        return written;
                    }
                };
                reply::plain(out, |text| match done {
                    Ok(()) => Ok(State::Done),
                    Err(why) => reply::outcome(State::Failed, why, text),
                })
            });
        }
        consoles.put_lines();
        self.console_pending = consoles.flush();
        self.events_reported = self.event_log.ring().next_number();
        self.installed = installed.get();
        if tells_health && lasting.get().troubles() != troubles {
            self.event_log.record(now_ms, AgentEvent::Health(lasting.get().troubles()));
        }
        if let Some(news) = news {
            self.spread(now_ms, &news);
        }
        if let Some(settings) = applied {
            self.apply(&settings);
        }
        if let Some((request, node)) = accepted.get() {
            self.carry_out(now_ms, request, node);
        }
    }

    fn spread(&mut self, now_ms: u64, news: &News) {
        news.accounts.iter().for_each(|account| self.gossip.learn(*account));
        let Machine { peers, incarnation, .. } = &mut *self.machine;
        if self.leaving != Leaving::Gone {
            self.gossip.turn(now_ms, news.peers, &mut |to, message| peers.send(to, *incarnation, message));
        }
    }
}

/// The input of the gossip, taken from a snapshot.
struct News {
    /// The peers that are heard.
    peers: NodeSet,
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
        // A cold start evicts the last members of the cluster, however they have ended.
        let is_witnessed = |gone: &Departure| status.gate_open.is_some_and(|opened| gone.view > opened);
        let is_news = |gone: &&Departure| gone.reason != DepartureReason::Left && is_witnessed(gone) && !is_known(gone);
        let evicted = agent.departures.iter().filter(is_news);
        let account = |gone: &Departure| NodeFailure {
            node: gone.node,
            incarnation: gone.incarnation,
            last_words: None,
            eviction: Some(Account {
                time_s: agent.clock.unix_ms(gone.since_ms).map_or(0, |unix_ms| (unix_ms / 1000) as u32),
                cause: Text::written(WithNames(snapshot, gone.reason)),
            }),
        };
        let peers = status.nodes.iter().filter(|node| node.alive && node.id != status.node);
        News { peers: peers.map(|node| node.id).collect(), accounts: evicted.map(account).collect() }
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

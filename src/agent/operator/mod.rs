//! Everything that people and their programs see of the agent: consoles, the socket, the logs, and hooks. It only reads
//! the core, and hands each accepted request to the main loop as a `Command`. The requests of the socket that hand over
//! a configuration or report the state of the system are the exception: they change `Configs` and `Host` at once.

pub(crate) mod command;
pub(crate) mod consoles;
pub mod event_log;
pub mod hooks;
pub(crate) mod logger;
pub(crate) mod login;
pub(crate) mod open_page;
mod pager;
pub(crate) mod server;
pub(crate) mod source;
mod system_shell;

use std::fmt::{self, Write};
use std::os::fd::BorrowedFd;
use std::task::Context;

use rustix::event::PollFd;

use self::command::{Command, resolve};
use self::consoles::Consoles;
use self::hooks::Hooks;
use self::server::Server;
use self::source::{Notes, Source, VERSION};
use super::config::config_file::attached;
use super::config::reconfigure::{Configs, Proposal};
use super::config::refusal::{Refusal, because};
use super::host::system::Host;
use crate::api::State;
use crate::base::{Key, Version};
use crate::cluster::Settings;
use crate::cluster::leaving::Leaving;
use crate::cluster::services::Setback;
use crate::config::Format;
use crate::drv::os::process;
use crate::health::{Onsets, Severity, Subjects, Troubles};
use crate::trial::call;
use crate::ui::input::query::{Query, SocketQuery, Terms};
use crate::ui::input::request::Request;
use crate::ui::level::Level;
use crate::ui::messages::{WithNames, gate_line};
use crate::ui::render::sentence;
use crate::ui::snapshot::TakeBackCause;
use crate::ui::text::json::Json;
use crate::ui::{AgentInfo, Snapshot, answer, health, reply};

/// Delay before output is retried on a console that did not accept all of it.
const CONSOLE_RETRY_MS: u64 = 20;
/// Interval between log lines that say why the gate is closed.
const GATE_LINE_MS: u64 = 5_000;
/// The least time between two checks that the socket is still there.
const SOCKET_CHECK_MS: u64 = 500;

/// The consoles, the socket and the hooks of an agent.
pub(crate) struct Operator {
    pub consoles: Consoles,
    /// A console has not accepted all of its output.
    console_pending: bool,
    server: Server,
    /// When to next check that the socket is still there.
    socket_check_ms: u64,
    pub hooks: Hooks,
    onsets: Box<Onsets>,
    /// The kinds of reasons that counted at the last look.
    troubles: Troubles,
    notes: Notes,
    /// Number of the first entry in the event log that has not been reported yet.
    events_reported: u64,
    /// When to next log why the gate is closed.
    gate_line_ms: u64,
}

/// The work that operators have for the main loop after one turn. Their answers are sent already.
#[derive(Default)]
pub(crate) struct Orders {
    /// A request as it was typed, and as it is carried out.
    pub command: Option<(Request, Command)>,
    /// A configuration that has passed all checks.
    pub config: Option<Settings>,
    /// A client waits for the copy of the active configuration on the quorum disk.
    pub stores_config: bool,
}

impl Operator {
    pub fn new(consoles: Consoles, server: Server, hooks: Hooks, now_ms: u64) -> Operator {
        Operator {
            consoles,
            console_pending: false,
            server,
            socket_check_ms: now_ms,
            notes: Notes { installed: None, lasting: Subjects::NONE, hooks: hooks.info(), request_pending: false },
            hooks,
            onsets: Box::new(Onsets::NONE),
            troubles: Troubles::NONE,
            events_reported: 0,
            gate_line_ms: now_ms + GATE_LINE_MS,
        }
    }

    /// Has the event log entries that `report` has not seen? `next_number`: that of its next entry.
    pub fn is_behind(&self, next_number: u64) -> bool {
        self.events_reported != next_number
    }

    /// Takes a look at the health, and lets the caller see the snapshot too. Returns the kinds of reasons that count,
    /// if they have changed.
    pub fn look(&mut self, source: &Source<'_>, host: Host, also: &mut dyn FnMut(&Snapshot<'_>)) -> Option<Troubles> {
        let mut news = None;
        source.with_snapshot(self.notes, &mut |snapshot| {
            also(snapshot);
            let facts = health::facts(snapshot);
            self.onsets.update(&facts, source.now_ms);
            let lasting = self.onsets.lasting();
            self.notes.lasting = lasting;
            let agent = &AgentInfo { lasting, ..*snapshot.agent };
            let snapshot = &Snapshot { agent, ..*snapshot };
            // The log must not say "ok" during an outage that is still pending.
            let is_premature = lasting == Subjects::NONE && health::state(snapshot) != Severity::Notice;
            let troubles = if is_premature { self.troubles } else { lasting.troubles() };
            // A node that leaves no longer sees the faults, which is not their end.
            if !matches!(source.leaving, Leaving::Asking { .. } | Leaving::Gone) {
                self.hooks.on_health(snapshot, host == Host::Up);
                news = (troubles != self.troubles).then_some(troubles);
            }
            self.troubles = troubles;
            if source.now_ms >= self.gate_line_ms {
                self.gate_line_ms = source.now_ms + GATE_LINE_MS;
                gate_line(snapshot).into_iter().for_each(|line| log::info!("{line}"));
            }
        });
        news
    }

    /// Passes new events to the logs and the hooks, and writes to the consoles.
    pub fn report(&mut self, source: &Source<'_>, host: Host) {
        if self.is_behind(source.event_log.ring().next_number()) {
            source.with_snapshot(self.notes, &mut |snapshot| {
                for entry in snapshot.traces.since(self.events_reported) {
                    logger::event(Level::of(&entry.what), sentence(snapshot, entry));
                    self.hooks.on_event(snapshot, entry);
                }
                self.events_reported = snapshot.traces.next_number();
            });
        }
        // The programs of hooks are on the real root.
        if !self.hooks.are_idle() && !host.is_in_initramfs() {
            self.hooks.turn();
        }
        self.notes.hooks = self.hooks.info();
        self.consoles.put_lines();
        self.console_pending = self.consoles.flush();
    }

    /// Queues a test alarm. From now on a client sees that it is under way.
    pub fn test_alarm(&mut self, source: &Source<'_>) {
        source.with_snapshot(self.notes, &mut |snapshot| self.hooks.test(snapshot));
        self.notes.hooks = self.hooks.info();
    }

    /// Puts a setback into words, with the names of the active configuration.
    pub fn describe(&self, source: &Source<'_>, setback: Setback) -> TakeBackCause {
        let mut cause = TakeBackCause::of(b"");
        source.with_snapshot(self.notes, &mut |snapshot| cause = TakeBackCause::written(WithNames(snapshot, setback)));
        cause
    }

    /// Answers consoles and clients.
    pub fn serve(&mut self, source: &Source<'_>, configs: &mut Configs, host: &mut Host) -> Orders {
        // A new configuration may have become active since the last look.
        self.onsets.follow(&source.node.settings().services);
        self.notes.lasting = self.onsets.lasting();
        let mut desk = Desk { source, configs, host, notes: &mut self.notes, orders: Orders::default() };
        self.consoles.serve(source.now_ms, &mut |console, query| {
            desk.answer(Some(&query), &mut |snapshot| console.answer(&query, snapshot));
        });
        if source.now_ms >= self.socket_check_ms {
            self.socket_check_ms = source.now_ms + SOCKET_CHECK_MS;
            self.server.restore();
        }
        self.server.serve(source.now_ms, &mut |line, file, out| desk.answer_client(line, file, out));
        desk.orders
    }

    /// When a console or a client needs the next turn.
    pub fn deadline_ms(&self, now_ms: u64) -> u64 {
        let retry_ms = self.console_pending.then_some(now_ms + CONSOLE_RETRY_MS);
        [retry_ms, self.consoles.deadline_ms(), self.server.deadline_ms()]
            .into_iter()
            .flatten()
            .fold(u64::MAX, u64::min)
    }

    /// The conditions of poll(2) under which `serve` has work.
    pub fn descriptors(&self) -> impl Iterator<Item = PollFd<'_>> {
        self.consoles.descriptors().chain(self.server.descriptors())
    }

    /// Has a thread of a hook or of a console a result? If not, it wakes the task when it has.
    pub fn poll(&self, cx: &mut Context<'_>) -> bool {
        self.hooks.poll(cx) | self.consoles.poll(cx)
    }
}

/// The answers of one turn.
struct Desk<'a> {
    source: &'a Source<'a>,
    configs: &'a mut Configs,
    host: &'a mut Host,
    notes: &'a mut Notes,
    orders: Orders,
}

impl Desk<'_> {
    /// Lets `write` answer from a snapshot, and takes the query's request if that snapshot accepts it.
    fn answer(&mut self, query: Option<&Query>, write: &mut dyn FnMut(&Snapshot<'_>)) {
        let notes = Notes { request_pending: self.orders.command.is_some(), ..*self.notes };
        self.source.with_snapshot(notes, &mut |snapshot| {
            if let Some(&Query::Do(request)) = query
                && let Some(command) = resolve(request, snapshot)
            {
                self.orders.command = Some((request, command));
            }
            write(snapshot);
        });
    }

    fn answer_client(&mut self, line: &str, file: Option<BorrowedFd<'_>>, out: &mut dyn Write) -> fmt::Result {
        let Source { now_ms, node, leaving, .. } = *self.source;
        let done = match SocketQuery::parse(line) {
            SocketQuery::ConfigEquals(fingerprint) if fingerprint == self.configs.running_fingerprint() => Ok(()),
            SocketQuery::ConfigEquals(_) => Err(because("another configuration is active")),
            SocketQuery::ConfigExamine => self.examine(file),
            SocketQuery::ConfigLoss => return self.preview(file, out),
            SocketQuery::ConfigPropose(_) if leaving == Leaving::Gone => Err(because("this node has left the cluster")),
            SocketQuery::ConfigPropose(terms) => self.propose(terms, file),
            SocketQuery::ConfigFate(change) => {
                return self.configs.fates.answer(change, self.configs.next_stamp(), out);
            }
            SocketQuery::Installed(version) => {
                self.notes.installed = Some(Version::written(version));
                self.configs.local.has_old_package = !Format::Three.is_read_by(version);
                let due = format_args!(
                    "the agent runs version {VERSION} until it is restarted; see `quorate cluster --help`"
                );
                let state = if version == VERSION { State::Done } else { State::Waiting };
                return reply::plain(out, |text| reply::outcome(state, due, text));
            }
            SocketQuery::TestFacts => return test_facts(self.source, out),
            SocketQuery::SystemUp => {
                *self.host = Host::Up;
                Ok(())
            }
            SocketQuery::SystemDown => {
                // systemd ends a container only after this answer, so a stop must not wait for one.
                let stop_ms = if node.services_are_kept_busy() { 0 } else { node.services_stop_ms() };
                let stopped = node.services_are_stopped() && self.source.guards.have_dropped_claims();
                let is_refused = node.has_refused_a_stop();
                return reply::plain(out, |text| self.host.down(now_ms, stopped, is_refused, stop_ms, text));
            }
            query => {
                self.orders.stores_config |= query == SocketQuery::ConfigStore;
                let typed = if let SocketQuery::Console(query) = &query { Some(query) } else { None };
                let mut written = Ok(());
                self.answer(typed, &mut |snapshot| written = answer::answer(line, snapshot, out));
                return written;
            }
        };
        reply::plain(out, |text| match done {
            Ok(()) => Ok(State::Done),
            Err(why) => reply::outcome(State::Failed, why, text),
        })
    }

    // A configuration is large, so these three have their own stack frames, which other queries do not touch.
    #[inline(never)]
    fn examine(&self, file: Option<BorrowedFd<'_>>) -> Result<(), Refusal> {
        self.configs.examine(&attached(file)?, self.source.node, self.source.cluster).map(drop)
    }

    #[inline(never)]
    fn preview(&self, file: Option<BorrowedFd<'_>>, out: &mut dyn Write) -> fmt::Result {
        let Source { now_ms, node, cluster, .. } = *self.source;
        let next = attached(file);
        let checked = next.as_ref().map_err(Refusal::clone).and_then(|next| {
            Configs::check_services(next, node, cluster)?;
            Ok(Configs::warning(now_ms, next, node, cluster).unwrap_or_default())
        });
        reply::plain(out, |text| match checked {
            Ok(warning) => reply::outcome(State::Done, warning, text),
            Err(why) => reply::outcome(State::Failed, why, text),
        })
    }

    #[inline(never)]
    fn propose(&mut self, terms: Terms<'_>, file: Option<BorrowedFd<'_>>) -> Result<(), Refusal> {
        let Source { now_ms, node, cluster: running, .. } = *self.source;
        let Terms { base, replaces, force, is_off } = terms;
        let proposal = Proposal { cluster: &attached(file)?, base, replaces, is_off, force };
        if let Some(settings) = self.configs.propose(now_ms, &proposal, node, running)? {
            self.orders.config = Some(settings);
        }
        Ok(())
    }
}

fn test_facts(source: &Source<'_>, out: &mut dyn Write) -> fmt::Result {
    let key = call::key_from(&Key::new(&source.cluster.key));
    let facts = |json: &mut Json<'_>| {
        json.list("key", |list| key.iter().try_for_each(|byte| list.number("", *byte)))?;
        json.flag("is_image", process::is_init())?;
        json.number("lost_reservations", source.event_log.lost_reservations)
    };
    reply::with_value(out, |_| Ok(State::Done), |json| json.object("value", facts))
}

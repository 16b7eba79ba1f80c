//! Runs hooks: programs that are notified of events. Each hook has its own thread and queue, so one that hangs delays
//! neither the main loop nor other hooks. Each is notified of events in order.
//!
//! Most events come directly from the event log. Nodes that joined, left or were fenced are found by comparing each
//! view with the previous one.

use std::fmt::{self, Write};
use std::io;
use std::path::Path;
use std::task::Context;
use std::time::Duration;

use heapless::{Deque, String};

use super::logger::Truncated;
use super::open_page::OpenPage;
use super::pager::{Page, Pager};
use crate::agent::worker::Worker;
use crate::base::directives::Amendment;
use crate::base::limits::{COMMAND_BYTES_MAX, HOOK_QUEUE_MAX, HOOK_TEXT_BYTES_MAX, NAME_BYTES_MAX, NODES_MAX};
use crate::base::service::State;
use crate::base::trace::Entry;
use crate::base::{Incarnation, NodeId, NodeSet, ServiceId, View, ViewId};
use crate::cluster::requests::{Departure, DepartureReason};
use crate::cluster::trace::{ServiceEvent, Trace};
use crate::config::hook::{Kind, Kinds};
use crate::config::{Cluster, Hook};
use crate::drv::os::{clock, program};
use crate::health::{Severity, Subjects, Troubles, assess};
use crate::heuristics::{Outcome, Output};
use crate::ui::health::{Verdict, counted, facts};
use crate::ui::level::kind_of;
use crate::ui::messages::WithNames;
use crate::ui::render::sentence;
use crate::ui::snapshot::HooksInfo;
use crate::ui::{AgentEvent, Snapshot};

/// Text passed to a hook program: the event description, or two digits and a space for each member.
type Text = String<HOOK_TEXT_BYTES_MAX>;
const _: () = assert!(HOOK_TEXT_BYTES_MAX >= 3 * NODES_MAX);

/// Room for the ids of all kinds of reasons.
const REASONS_BYTES_MAX: usize = 640;

/// A notification for a hook.
struct Notification {
    kind: Kind,
    /// The node that the event is about.
    node: NodeId,
    name: String<NAME_BYTES_MAX>,
    /// The service that the event is about; empty if none.
    service: String<NAME_BYTES_MAX>,
    /// The current view and its members.
    view: ViewId,
    members: NodeSet,
    /// Time of the event, seconds since 1970.
    clock_s: u64,
    /// The health at that time.
    health: Severity,
    /// The kinds of its reasons.
    reasons: Troubles,
    /// Description of the event.
    text: Text,
    /// The program runs only if an earlier agent has left a page open.
    is_only_for_open_page: bool,
    /// True for the alarm of `test-alarm`.
    is_test: bool,
}

impl Notification {
    fn new(
        snapshot: &Snapshot<'_>,
        kind: Kind,
        node: NodeId,
        service: Option<ServiceId>,
        text: fmt::Arguments<'_>,
    ) -> Notification {
        let view = snapshot.status.view.as_ref().map_or(ViewId::ZERO, |(view, _)| view.id);
        let mut notification = Notification {
            kind,
            node,
            // Fits, because names in the configuration have the same limit.
            name: String::try_from(snapshot.name(node)).unwrap_or_default(),
            service: String::new(),
            view,
            members: snapshot.members(),
            clock_s: snapshot.agent.clock.unix_ms(snapshot.agent.now_ms).unwrap_or(0) / 1000,
            health: counted(snapshot).troubles().severity(),
            reasons: counted(snapshot).troubles(),
            text: Text::new(),
            is_only_for_open_page: false,
            is_test: false,
        };
        if let Some(service) = service {
            let _ = write!(notification.service, "{}", WithNames(snapshot, service));
        }
        // An error means that the text was truncated.
        let _ = Truncated(&mut notification.text).write_fmt(text);
        notification
    }
}

/// The result of a program run.
struct Done {
    kind: Kind,
    is_test: bool,
    outcome: Outcome,
    took_ms: u64,
    output: Output,
}

/// A hook's pending notifications.
struct Queue<T> {
    waiting: Deque<T, HOOK_QUEUE_MAX>,
    dropped: u32,
}

impl<T> Queue<T> {
    const fn new() -> Queue<T> {
        Queue { waiting: Deque::new(), dropped: 0 }
    }

    /// Adds a notification. Returns the oldest one if it had to be dropped.
    fn push(&mut self, newest: T) -> Option<T> {
        let oldest = if self.waiting.is_full() { self.waiting.pop_front() } else { None };
        self.dropped += u32::from(oldest.is_some());
        // Cannot fail, because there is room now.
        let _ = self.waiting.push_back(newest);
        oldest
    }
}

struct Runner {
    /// Number of the hook in the configuration, from 1.
    number: usize,
    on: Kinds,
    /// Path and arguments, separated by NULs.
    command: String<COMMAND_BYTES_MAX>,
    timeout_ms: u32,
    queue: Queue<Notification>,
    /// Has no result if the program need not run.
    thread: Worker<Notification, Option<Done>>,
    busy: bool,
    pager: Pager,
    /// Its last run has failed.
    has_failed: bool,
    /// The test alarms that are queued or running.
    tests_due: usize,
    /// The last test alarm has failed, or was dropped.
    has_failed_test: bool,
}

/// The hook's name in log lines.
impl fmt::Display for Runner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "hook[{}] ({})", self.number, self.command.split('\0').next().unwrap_or_default())
    }
}

/// All hooks of this node.
pub struct Hooks {
    hooks: Vec<Runner>,
    me: NodeId,
    /// The last committed and the last activated view that hooks were notified of.
    committed: Option<View>,
    active: Option<View>,
}

impl Hooks {
    /// Starts the threads. `directory` keeps the open pages over a reboot.
    pub fn start(cluster: &Cluster, me: NodeId, directory: &Path) -> io::Result<Hooks> {
        let mut hooks = Vec::with_capacity(cluster.hooks.len());
        for (index, hook) in cluster.hooks.iter().enumerate() {
            hooks.push(Runner {
                number: index + 1,
                on: hook.on,
                command: hook.command.0.clone(),
                timeout_ms: hook.timeout_ms,
                queue: Queue::new(),
                thread: start(index, hook, cluster, me, OpenPage::new(directory, me, index))?,
                busy: false,
                pager: Pager::new(index),
                has_failed: false,
                tests_due: 0,
                has_failed_test: false,
            });
        }
        Ok(Hooks { hooks, me, committed: None, active: None })
    }

    /// Notifies hooks of an entry in the event log. Call this once for each entry, in order.
    pub fn on_event(&mut self, snapshot: &Snapshot<'_>, entry: &Entry<AgentEvent>) {
        if self.hooks.is_empty() {
            return;
        }
        let (service, of_service) = match entry.what {
            AgentEvent::Core(Trace::Service(event)) => (service_of(event), service_kind(event)),
            _ => (None, None),
        };
        for (kind, node) in of_service.into_iter().chain(kind_of(&entry.what)) {
            self.notify(
                snapshot,
                kind,
                node.unwrap_or(self.me),
                service,
                format_args!("{}", sentence(snapshot, entry)),
            );
        }
        // Skip superseded views. Their changes show up when the next view is compared.
        let in_use = snapshot.status.view.as_ref().map(|(view, _)| view);
        match entry.what {
            AgentEvent::Core(Trace::Committed(id, _)) => {
                if let Some(view) = in_use.filter(|view| view.id == id) {
                    let before = self.committed.replace(*view);
                    self.notify_of_fences(snapshot, before.as_ref(), view, false);
                }
            }
            AgentEvent::Core(Trace::Activated(id, _)) => {
                if let Some(view) = in_use.filter(|view| view.id == id) {
                    let before = self.active.replace(*view);
                    self.notify_of_fences(snapshot, before.as_ref(), view, true);
                    for (node, incarnation) in came(before.as_ref(), view, self.me) {
                        let text = format_args!("{} joined as incarnation {incarnation}.", WithNames(snapshot, node));
                        self.notify(snapshot, Kind::NodeJoined, node, None, text);
                    }
                }
            }
            _ => {}
        }
    }

    /// Notifies hooks of incarnations that are in the earlier view but not in the later one. `over`: their fencing is
    /// complete.
    fn notify_of_fences(&mut self, snapshot: &Snapshot<'_>, before: Option<&View>, view: &View, over: bool) {
        let Some(before) = before else { return };
        for (node, incarnation) in gone(before, view) {
            let who = WithNames(snapshot, node);
            let of = |departure: &&Departure| (departure.node, departure.incarnation) == (node, incarnation);
            match snapshot
                .agent
                .departures
                .iter()
                .rev()
                .find(of)
                .map_or(DepartureReason::Lost, |departure| departure.reason)
            {
                DepartureReason::Left if over => {
                    self.notify(
                        snapshot,
                        Kind::NodeLeft,
                        node,
                        None,
                        format_args!("{who}, incarnation {incarnation}, left."),
                    );
                }
                DepartureReason::Left => {}
                why => {
                    let why = WithNames(snapshot, why);
                    let (kind, what) = match over {
                        true => (Kind::NodeFenced, "is fenced"),
                        false => (Kind::Fencing, "was evicted and will be fenced"),
                    };
                    self.notify(
                        snapshot,
                        kind,
                        node,
                        None,
                        format_args!("{who}, incarnation {incarnation}, {what}: {why}."),
                    );
                }
            }
        }
    }

    /// Sends the health to each idle hook if it has changed since that hook's last page. A page is never queued behind
    /// another, so a slow hook gets the present state. `is_system_up`: the local file systems are mounted.
    pub fn on_health(&mut self, snapshot: &Snapshot<'_>, is_system_up: bool) {
        let (now_ms, lasting) = (snapshot.agent.now_ms, &snapshot.agent.lasting);
        for hook in self.hooks.iter_mut().filter(|hook| hook.on.has(Kind::Health) && hook.is_idle()) {
            let Some(page) = hook.pager.due(now_ms, lasting, gravest(snapshot), is_system_up) else { continue };
            let Page { subjects, is_only_for_open_page } = page;
            let verdict = Verdict::of_lasting(snapshot, subjects);
            // Pending reasons would make a recovery read like a fault.
            let text: &dyn fmt::Display =
                if subjects == Subjects::NONE { &Severity::Notice.verdict() } else { &verdict };
            let notification = Notification::new(snapshot, Kind::Health, self.me, None, format_args!("{text}"));
            let reasons = subjects.troubles();
            hook.push(Notification { health: reasons.severity(), reasons, is_only_for_open_page, ..notification });
        }
    }

    /// Queues a notification for all hooks that subscribe to this kind.
    fn notify(
        &mut self,
        snapshot: &Snapshot<'_>,
        kind: Kind,
        node: NodeId,
        service: Option<ServiceId>,
        text: fmt::Arguments<'_>,
    ) {
        for hook in self.hooks.iter_mut().filter(|hook| hook.on.has(kind)) {
            hook.push(Notification::new(snapshot, kind, node, service, text));
        }
    }

    /// Reports finished programs and starts the next ones.
    pub fn turn(&mut self) {
        for hook in &mut self.hooks {
            if let Some(done) = hook.thread.collect() {
                hook.busy = false;
                done.iter().for_each(|done| hook.report(done));
            }
            if !hook.busy
                && let Some(notification) = hook.queue.waiting.pop_front()
            {
                hook.busy = true;
                // Cannot fail, because the last result has been collected.
                let _ = hook.thread.submit(notification);
            }
        }
    }

    /// The state for a snapshot.
    pub fn info(&self) -> HooksInfo {
        HooksInfo {
            failed: self.hooks.iter().rev().fold(0, |bits, hook| bits << 1 | u64::from(hook.has_failed)),
            is_testing: self.hooks.iter().any(|hook| hook.tests_due > 0),
            failed_test: self.hooks.iter().find(|hook| hook.has_failed_test).map(|hook| hook.number),
            can_page: self.hooks.iter().any(|hook| hook.paging_kind().is_some()),
        }
    }

    /// Forgets that the last runs have failed.
    pub fn dismiss_failures(&mut self) {
        self.hooks.iter_mut().for_each(|hook| hook.has_failed = false);
    }

    /// Sends a test alarm. A hook for the health is told the true health next, which is its all-clear.
    pub fn test(&mut self, snapshot: &Snapshot<'_>) {
        for hook in &mut self.hooks {
            let Some(kind) = hook.paging_kind() else { continue };
            let text = format_args!("degraded: this is a test alarm");
            hook.tests_due += 1;
            hook.push(Notification {
                health: Severity::Degraded,
                is_test: true,
                ..Notification::new(snapshot, kind, self.me, None, text)
            });
            hook.pager.repeat();
        }
    }

    /// True if all notifications have been delivered.
    pub fn are_idle(&self) -> bool {
        self.hooks.iter().all(Runner::is_idle)
    }

    /// Wakes the task when a program has ended.
    pub fn poll(&self, cx: &mut Context<'_>) -> bool {
        self.hooks.iter().fold(false, |any, hook| hook.thread.poll_done(cx).is_ready() | any)
    }
}

impl Runner {
    /// The event by which it would page somebody. Other events may make a hook act, so no test feigns them.
    fn paging_kind(&self) -> Option<Kind> {
        [Kind::Health, Kind::Alarm].into_iter().find(|kind| self.on.has(*kind))
    }

    fn is_idle(&self) -> bool {
        !self.busy && self.queue.waiting.is_empty()
    }

    fn push(&mut self, notification: Notification) {
        let Some(oldest) = self.queue.push(notification) else { return };
        if oldest.kind == Kind::Health {
            self.pager.repeat();
        }
        if oldest.is_test {
            self.end_test(true);
        }
        if self.queue.dropped == 1 {
            let word = oldest.kind.as_str();
            log::warn!("{self}: too slow; {HOOK_QUEUE_MAX} events are waiting, dropping the oldest ({word})");
        }
    }

    fn end_test(&mut self, has_failed: bool) {
        self.tests_due -= 1;
        self.has_failed_test = has_failed;
    }

    fn report(&mut self, done: &Done) {
        self.has_failed = done.outcome != Outcome::Good;
        if done.is_test {
            self.end_test(self.has_failed);
        }
        if done.kind == Kind::Health && self.has_failed {
            self.pager.failed(clock::boottime_ms());
        }
        let (word, took_ms, timeout_ms) = (done.kind.as_str(), done.took_ms, self.timeout_ms);
        match done.outcome {
            Outcome::Good => log::info!("{self}: {word} done in {took_ms} ms"),
            Outcome::Late => log::warn!("{self}: {word} killed after the timeout of {timeout_ms} ms"),
            Outcome::Exit(code) => log::warn!("{self}: {word} failed with exit code {code} after {took_ms} ms"),
            Outcome::Signal(signal) => {
                log::warn!("{self}: {word} killed by signal {signal} after {took_ms} ms");
            }
            Outcome::Os(errno) => {
                let why = io::Error::from_raw_os_error(errno);
                log::error!("{self}: cannot run the program for {word}: {why}; check that it exists and is executable");
            }
            // Not possible for programs.
            Outcome::NoCarrier | Outcome::LinkDown | Outcome::Short | Outcome::NotADisk => {}
        }
        for line in &done.output {
            log::info!("hook[{}]: {}", self.number, line.as_str());
        }
        let dropped = core::mem::take(&mut self.queue.dropped);
        if dropped > 1 {
            log::warn!("{self}: {dropped} events were dropped");
        }
    }
}

/// The severity of the gravest reason, even a pending one.
fn gravest(snapshot: &Snapshot<'_>) -> Severity {
    let mut gravest = Severity::Notice;
    assess(&facts(snapshot), &mut |reason| gravest = gravest.max(reason.trouble.severity()));
    gravest
}

/// The hook event for a change of a service, which may be an alarm as well.
fn service_kind(event: ServiceEvent) -> Option<(Kind, Option<NodeId>)> {
    let (kind, node) = match event {
        ServiceEvent::State(_, node, State::Running) => (Kind::ServiceStarted, node),
        ServiceEvent::State(_, node, state) if !state.holds() => (Kind::ServiceStopped, node),
        ServiceEvent::Failed(_, node, failure) if failure.is_fault() => (Kind::ServiceFailed, node),
        _ => return None,
    };
    Some((kind, Some(node)))
}

fn service_of(event: ServiceEvent) -> Option<ServiceId> {
    match event {
        ServiceEvent::State(id, ..)
        | ServiceEvent::Failed(id, ..)
        | ServiceEvent::Found(id, ..)
        | ServiceEvent::Overdue(id, _)
        | ServiceEvent::GaveUp(id, _) => Some(id),
        ServiceEvent::Amended(Amendment { request, .. }) => Some(request.service),
        _ => None,
    }
}

/// Incarnations that are in the later view but not in the earlier one. If there is no earlier view, yields only this
/// node, because the others may have joined long ago.
fn came<'a>(before: Option<&'a View>, view: &'a View, me: NodeId) -> impl Iterator<Item = (NodeId, Incarnation)> + 'a {
    let incarnations = view.members.iter().map(|node| (node, view.incarnations.of(node)));
    incarnations
        .filter(move |(node, incarnation)| before.map_or(*node == me, |before| !before.has_member(*node, *incarnation)))
}

/// Incarnations that are in the earlier view but not in the later one.
fn gone<'a>(before: &'a View, view: &'a View) -> impl Iterator<Item = (NodeId, Incarnation)> + 'a {
    let incarnations = before.members.iter().map(|node| (node, before.incarnations.of(node)));
    incarnations.filter(|(node, incarnation)| !view.has_member(*node, *incarnation))
}

/// Starts the thread of one hook, with normal priority.
fn start(
    index: usize,
    hook: &Hook,
    cluster: &Cluster,
    me: NodeId,
    page: OpenPage,
) -> io::Result<Worker<Notification, Option<Done>>> {
    let Hook { command, timeout_ms, .. } = hook.clone();
    let timeout = Duration::from_millis(timeout_ms.into());
    let cluster_name = cluster.name.clone();
    let own_name = cluster.node(me).map(|node| node.name.clone()).unwrap_or_default();
    let mut name = String::<16>::new();
    let _ = write!(name, "hook{index}");
    Worker::start_ordinary(&name, move |notification: Notification| {
        if notification.is_only_for_open_page && !page.is_open() {
            return None;
        }
        let is_health = notification.kind == Kind::Health;
        let is_all_clear = is_health && notification.health == Severity::Notice;
        let started_ms = clock::boottime_ms();
        // All of these fit.
        let [mut members, mut view, mut id, mut clock_s] = [const { Text::new() }; 4];
        for node in notification.members.iter() {
            let _ = write!(members, "{}{node}", if members.is_empty() { "" } else { " " });
        }
        if notification.view != ViewId::ZERO {
            let _ = write!(view, "{}", notification.view);
        }
        let _ = write!(id, "{}", notification.node);
        let _ = write!(clock_s, "{}", notification.clock_s);
        let mut reasons = heapless::String::<REASONS_BYTES_MAX>::new();
        for trouble in notification.reasons.iter() {
            let _ = write!(reasons, "{}{}", if reasons.is_empty() { "" } else { " " }, trouble.as_str());
        }
        let environment = [
            ("QUORATE_EVENT", notification.kind.as_str()),
            ("QUORATE_TEXT", &notification.text),
            ("QUORATE_HEALTH", notification.health.verdict()),
            ("QUORATE_REASONS", &reasons),
            ("QUORATE_NODE", &notification.name),
            ("QUORATE_NODE_ID", &id),
            ("QUORATE_SERVICE", &notification.service),
            ("QUORATE_VIEW", &view),
            ("QUORATE_MEMBERS", &members),
            ("QUORATE_TIME", &clock_s),
            ("QUORATE_CLUSTER", &cluster_name),
            ("QUORATE_SELF", &own_name),
        ];
        let (outcome, output) = program::run_hook(index, &command, &environment, timeout);
        let took_ms = clock::boottime_ms().saturating_sub(started_ms);
        // Only after the program: the disk of this file may be the fault that it has to tell.
        if is_all_clear && outcome == Outcome::Good {
            page.close();
        } else if is_health {
            page.open();
        }
        Some(Done { kind: notification.kind, is_test: notification.is_test, outcome, took_ms, output })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(members: &[(u8, u32)]) -> View {
        let mut view = View::of_test();
        for &(id, incarnation) in members {
            let node = NodeId::new(id).unwrap();
            view.members.insert(node);
            view.incarnations.raise(node, Incarnation(incarnation));
        }
        view
    }

    fn ids(incarnations: impl Iterator<Item = (NodeId, Incarnation)>) -> Vec<(u8, u32)> {
        incarnations.map(|(node, incarnation)| (node.get(), incarnation.0)).collect()
    }

    #[test]
    fn a_full_queue_drops_the_oldest_and_counts_it() {
        let mut queue = Queue::new();
        (0..HOOK_QUEUE_MAX).for_each(|number| assert_eq!(queue.push(number), None));
        assert_eq!((queue.push(100), queue.push(101), queue.dropped), (Some(0), Some(1), 2));
        assert_eq!((queue.waiting.front(), queue.waiting.back()), (Some(&2), Some(&101)));
    }

    #[test]
    fn joins_and_losses_follow_from_two_views() {
        let me = NodeId::new(1).unwrap();
        let first = view(&[(1, 7), (2, 7), (3, 7)]);
        assert_eq!(ids(came(None, &first, me)), [(1, 7)], "the others may have joined before");
        // Node 2 has rebooted, node 3 is gone, and node 4 is new.
        let second = view(&[(1, 7), (2, 8), (4, 1)]);
        assert_eq!(ids(came(Some(&first), &second, me)), [(2, 8), (4, 1)]);
        assert_eq!(ids(gone(&first, &second)), [(2, 7), (3, 7)]);
        assert_eq!(ids(came(Some(&second), &second, me)), []);
    }
}

//! Lockspaces of the kernel's DLM. One thread executes the core's commands, and another one listens to the kernel. Both
//! can block: stopping a lockspace waits until all lock requests have left the kernel's code, and mounting and
//! unmounting wait there too.

use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use self::coverage::{Coverage, DataDisks, Devices};
use self::table::{ENTRIES_MAX, Entry, Happened, Stage, Table};
use crate::agent::worker::{WORKER_STACK_BYTES, Worker};
use crate::base::limits::{LOCKSPACES_MAX, NODES_MAX};
use crate::base::{DiskSet, Incarnations, LockspaceCommand, LockspaceError, LockspaceName, NodeId, NodeSet};
use crate::cluster::Event;
use crate::config::Cluster;
use crate::drv::dlm::files::{Files, System};
use crate::drv::dlm::uevent::{Uevent, Uevents};
use crate::drv::dlm::{self, Dlm, OpenError, SEEN_MAX, Seen, Setup, Withdrawals};
use crate::drv::os::{clock, process, root};
use crate::ui::AgentEvent;

mod coverage;
pub(crate) mod table;

/// Interval between periodic scans, which run regardless of uevents.
const SCAN_MS: u64 = 1_000;
/// Sleep after a spurious wakeup, so that a permanently readable descriptor cannot cause a busy loop.
const REST: Duration = Duration::from_millis(10);
/// Maximum joining lockspaces recorded between scans. The next scan finds any others.
const ENTERING_MAX: usize = ENTRIES_MAX;

/// A job for the command thread.
struct Job {
    op: u64,
    asked: Asked,
}

enum Asked {
    Lockspace(LockspaceName, LockspaceCommand),
    Disconnect(NodeSet, Incarnations),
}

/// A result from the command thread.
struct Done {
    op: u64,
    result: Result<(), LockspaceError>,
}

/// A submitted command.
struct UnderWay {
    name: LockspaceName,
    /// State of the lockspace before the command.
    before: Option<Stage>,
    starts: bool,
}

/// State shared by the main loop and the listener.
struct Shared {
    state: Mutex<KernelState>,
    closed: AtomicBool,
    /// The nodes' addresses in the active configuration.
    addresses: Mutex<Addresses>,
    /// The active data disks, from a change until the listener takes them.
    data_disks: Mutex<Option<DataDisks>>,
}

#[derive(Default)]
struct KernelState {
    table: Table,
    mounted_disks: DiskSet,
    under_way: Option<LockspaceName>,
    /// Entries for the event log. Those that do not fit are dropped.
    news: heapless::Deque<AgentEvent, ENTRIES_MAX>,
    waker: Option<Waker>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, KernelState> {
        // Panics abort the process, so the lock is never poisoned.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The main loop's interface to the threads.
pub struct Lockspaces {
    commands: Worker<Job, Done>,
    shared: Arc<Shared>,
    under_way: Option<UnderWay>,
}

impl Lockspaces {
    /// Initializes the kernel's DLM and starts the threads. After that, file systems can be mounted.
    pub fn start(cluster: &Cluster, node: NodeId) -> Result<Lockspaces, CannotStart> {
        // Open this first, so that no uevent is missed after the DLM is initialized.
        let uevents = Uevents::open().map_err(CannotStart::Listen)?;
        // Boxed, because a closure is copied several times on its thread's small stack.
        let mut dlm = Box::new(Dlm::open(&setup(cluster, node)).map_err(CannotStart::Open)?);
        let addresses = Mutex::new(addresses(cluster));
        let shared = Arc::new(Shared {
            state: Mutex::default(),
            closed: AtomicBool::new(false),
            addresses,
            data_disks: Mutex::default(),
        });
        let theirs = Arc::clone(&shared);
        let commands = Worker::start("lockspaces", move |Job { op, asked }| {
            dlm.know(*theirs.addresses.lock().unwrap_or_else(PoisonError::into_inner));
            let result = match asked {
                Asked::Lockspace(name, command) if dlm.would_skip_a_journal(name, &command) => {
                    return Done { op, result: Err(LockspaceError::SkipsJournal) };
                }
                Asked::Lockspace(name, command) => {
                    dlm.command(name, &command).inspect_err(|error| log::error!("lockspace {name}: {error}"))
                }
                Asked::Disconnect(cluster, incarnations) => {
                    dlm.disconnect(cluster, &incarnations).inspect_err(|error| log::error!("lockspaces: {error}"))
                }
            };
            Done { op, result: result.map_err(|error| error.lockspace_error()) }
        });
        let commands = commands.map_err(CannotStart::Listen)?;
        let mut listener = Box::new(Listener {
            shared: Arc::clone(&shared),
            files: System::new(),
            uevents,
            withdrawals: Withdrawals::new(),
            coverage: Box::new(Coverage::new(cluster)),
        });
        std::thread::Builder::new()
            .name("uevents".into())
            .stack_size(LISTENER_STACK_BYTES)
            .spawn(move || listener.run())
            .map_err(CannotStart::Listen)?;
        Ok(Lockspaces { commands, shared, under_way: None })
    }

    /// Switches to the addresses of another configuration.
    pub fn follow(&self, cluster: &Cluster) {
        *self.shared.addresses.lock().unwrap_or_else(PoisonError::into_inner) = addresses(cluster);
    }

    /// From now on, file systems are admitted on these data disks.
    pub fn cover<'a>(&self, disks: impl Iterator<Item = (usize, &'a str)>) {
        *self.shared.data_disks.lock().unwrap_or_else(PoisonError::into_inner) = Some(DataDisks::of(disks));
    }

    /// The data disks below this node's cluster file systems.
    pub fn mounted_disks(&self) -> DiskSet {
        self.shared.state().mounted_disks
    }

    /// Submits a command. EBUSY while another one is in progress.
    pub fn submit(&mut self, op: u64, name: LockspaceName, command: LockspaceCommand) -> Result<(), LockspaceError> {
        if self.under_way.is_some() {
            return Err(LockspaceError::Errno(Errno::BUSY.raw_os_error()));
        }
        let mut state = self.shared.state();
        let before = state.table.stage(name);
        if matches!(command, LockspaceCommand::Leave | LockspaceCommand::Refuse) {
            state.table.begin_release(name);
        }
        state.under_way = Some(name);
        self.under_way = Some(UnderWay { name, before, starts: matches!(command, LockspaceCommand::Start { .. }) });
        // Cannot fail, because no command is in progress.
        let _ = self.commands.submit(Job { op, asked: Asked::Lockspace(name, command) });
        Ok(())
    }

    /// Submits a command to disconnect from all nodes except these incarnations. EBUSY while another command is in
    /// progress.
    pub fn disconnect(&mut self, op: u64, cluster: NodeSet, incarnations: Incarnations) -> Result<(), LockspaceError> {
        let submitted = self.commands.submit(Job { op, asked: Asked::Disconnect(cluster, incarnations) });
        submitted.map_err(|_| LockspaceError::Errno(Errno::BUSY.raw_os_error()))
    }

    /// The next event or result. Call this until it returns `None`.
    pub fn collect(&mut self) -> Option<Event<'static>> {
        let done = self.commands.collect();
        let mut state = self.shared.state();
        if let Some(Done { op, result }) = done {
            state.under_way = None;
            if let Some(UnderWay { name, before, starts }) = self.under_way.take() {
                state.table.done(name, before, starts, result);
            }
            return Some(Event::LockspaceDone { op, result });
        }
        let under_way = state.under_way;
        state.table.next_event(under_way).map(Happened::event)
    }

    /// Ready when there is something to collect. Otherwise wakes the task later.
    pub fn poll_done(&self, cx: &mut Context<'_>) -> Poll<()> {
        let done = self.commands.poll_done(cx);
        let mut state = self.shared.state();
        if done.is_ready() || !state.news.is_empty() || state.table.has_event(state.under_way) {
            return Poll::Ready(());
        }
        match &mut state.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    /// The next entry for the event log.
    pub fn take_news(&self) -> Option<AgentEvent> {
        self.shared.state().news.pop_front()
    }

    /// The lockspaces of this node, for the status.
    pub fn states(&self) -> heapless::Vec<Entry, ENTRIES_MAX> {
        self.shared.state().table.entries().iter().copied().collect()
    }
}

impl Drop for Lockspaces {
    fn drop(&mut self) {
        self.shared.closed.store(true, Ordering::SeqCst);
    }
}

/// Why lockspaces are not available.
#[derive(Debug)]
pub enum CannotStart {
    /// The kernel's DLM is not usable.
    Open(OpenError),
    /// Creating a socket or thread failed.
    Listen(io::Error),
}

impl std::fmt::Display for CannotStart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            CannotStart::Open(why) => why.fmt(f),
            CannotStart::Listen(why) => write!(f, "cannot listen for uevents: {why}"),
        }
    }
}

fn setup(cluster: &Cluster, node: NodeId) -> Setup<'_> {
    Setup { cluster: &cluster.name, node, addresses: addresses(cluster) }
}

type Addresses = [Option<IpAddr>; NODES_MAX];

fn addresses(cluster: &Cluster) -> Addresses {
    let mut addresses = [None; NODES_MAX];
    for node in &cluster.nodes {
        addresses[node.id.index()] = node.addresses.first().map(|address| address.ip);
    }
    addresses
}

/// Its scan keeps several lists of all lockspaces on the stack. Only the pages that are used cost memory.
const LISTENER_STACK_BYTES: usize = 4 * WORKER_STACK_BYTES;

/// The thread that listens to the kernel.
struct Listener {
    shared: Arc<Shared>,
    files: System,
    uevents: Uevents,
    withdrawals: Withdrawals,
    coverage: Box<Coverage>,
}

impl Listener {
    fn run(&mut self) {
        // Use the main loop's priority, because the loop may have to wait while this thread holds the lock. If this
        // fails, the main thread has already logged the same error.
        let _ = process::raise_priority();
        let mut scan_ms = 0;
        while !self.shared.closed.load(Ordering::SeqCst) {
            let now_ms = clock::boottime_ms();
            let events = take_events(&self.shared, &mut || self.uevents.next());
            if events.any || now_ms >= scan_ms {
                scan_ms = now_ms + SCAN_MS;
                let disks = self.shared.data_disks.lock().unwrap_or_else(PoisonError::into_inner).take();
                disks.into_iter().for_each(|disks| self.coverage.cover(disks));
                scan(&self.shared, &mut self.files, &mut self.coverage, now_ms, &events.entering);
                self.withdrawals.answer(&mut self.files, &mut |table, answered| match answered {
                    Ok(()) => log::error!(
                        "GFS2 {table} has withdrawn after an error (see dmesg). Reset this machine to mount it \
                         again"
                    ),
                    Err(error) => log::error!("GFS2 {table} is withdrawing, and acknowledging that failed: {error}"),
                });
            } else {
                std::thread::sleep(REST);
            }
            self.wait(scan_ms.saturating_sub(clock::boottime_ms()));
        }
    }

    fn wait(&self, wait_ms: u64) {
        let time = Timespec { tv_sec: (wait_ms / 1_000) as i64, tv_nsec: (wait_ms % 1_000 * 1_000_000) as i64 };
        let uevents = PollFd::new(&self.uevents, PollFlags::IN);
        // Ignore the result: the caller checks the files anyway.
        let _ = poll(&mut [uevents], Some(&time));
    }
}

/// Drains the uevent socket. A leaving lockspace is already in the table. A joining one may not be, and is returned for
/// the next scan.
fn take_events(shared: &Shared, next: &mut dyn FnMut() -> Option<Uevent>) -> Events {
    let mut events = Events { any: false, entering: heapless::Vec::new() };
    while let Some(event) = next() {
        events.any = true;
        match event {
            Uevent::Online(name) => _ = events.entering.push(name),
            Uevent::Offline { name, failed } => shared.state().table.leaves(name, failed),
            Uevent::Recovered(name, journal) => {
                _ = shared.state().news.push_back(AgentEvent::JournalRecovered(name, journal))
            }
            Uevent::Withdraws | Uevent::DiskRemoved => {}
            Uevent::Lost => {
                log::warn!("uevents were lost; scanning for changes")
            }
        }
    }
    events
}

/// Scans the directories and the kernel log, and updates the table. `entering`: lockspaces announced by uevents.
fn scan(
    shared: &Shared,
    files: &mut impl Files,
    coverage: &mut Coverage<impl Devices>,
    now_ms: u64,
    entering: &[LockspaceName],
) {
    let mut seen = heapless::Vec::<Seen, SEEN_MAX>::new();
    if let Err(error) = dlm::scan(files, &mut |lockspace| _ = seen.push(lockspace)) {
        // The initramfs moves /sys to the real root, and the agent follows it a moment later.
        if !root::is_being_left() {
            log::error!("{error}");
        }
        return;
    }
    // A refused lockspace never gets into the table, so the core does not hear of it.
    coverage.check(files, &mut seen, &mut |news| _ = shared.state().news.push_back(news));
    // Such a file system can never write its journal back. One that still waits to join has not touched it.
    for name in coverage.removed() {
        let table = &mut shared.state().table;
        if matches!(table.stage(name), Some(Stage::In | Stage::Leaves { .. })) {
            table.leaves(name, true);
        }
    }
    let known: heapless::Vec<LockspaceName, ENTRIES_MAX> =
        shared.state().table.entries().iter().map(|entry| entry.name).collect();
    // The log is read after listing the directories and before adding new lockspaces to the table. A lockspace logs
    // that it is leaving before another one with the same name can be created, so no line is attributed to a successor.
    let mut leaving = heapless::Vec::<LockspaceName, ENTRIES_MAX>::new();
    files.kernel_log(&mut |line| {
        if let Some(name) = known.iter().find(|&&name| dlm::is_leaving(name, line)) {
            let _ = leaving.push(*name);
        } else if let Some(name) = dlm::replay_skipped(line) {
            shared.state().table.leaves(name, true);
        }
    });
    // Check for a withdrawn GFS2 after reading the log: the log does not say why a lockspace is leaving, and the
    // withdrawal precedes the log line. Do not wait for the lockspace to leave: the kernel may hang while holding locks
    // that all other nodes need.
    dlm::journals_left(files, &mut |name| shared.state().table.leaves(name, true));
    let mut no_room = heapless::Vec::<LockspaceName, SEEN_MAX>::new();
    let mut state = shared.state();
    leaving.iter().for_each(|&name| state.table.leaves(name, false));
    state.table.found(&seen, now_ms, &mut |name| _ = no_room.push(name));
    entering.iter().for_each(|&name| state.table.enters(name));
    state.table.mark_unfenced(coverage.unfenced());
    state.mounted_disks = coverage.mounted_disks();
    if (state.table.has_event(state.under_way) || !state.news.is_empty())
        && let Some(waker) = state.waker.take()
    {
        waker.wake();
    }
    drop(state);
    for name in no_room {
        log::error!("lockspace {name}: refused, because at most {LOCKSPACES_MAX} can be in use");
        if let Err(error) = dlm::refuse(files, name, Errno::NOSPC) {
            log::error!("lockspace {name}: {error}");
        }
    }
}

/// The uevents received since the last check.
struct Events {
    any: bool,
    entering: heapless::Vec<LockspaceName, ENTERING_MAX>,
}

#[cfg(test)]
mod tests;

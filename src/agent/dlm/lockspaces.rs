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

use self::coverage::{Coverage, Devices};
use self::table::{ENTRIES_MAX, Entry, Happened, Stage, Table};
use crate::agent::worker::{WORKER_STACK_BYTES, Worker};
use crate::base::limits::{LOCKSPACES_MAX, NODES_MAX};
use crate::base::{
    Incarnations, LockspaceCommand, LockspaceError, LockspaceName, NodeId, NodeSet, Plock, PlockRequest, PlockResult,
};
use crate::cluster::Event;
use crate::config::Cluster;
use crate::drv::dlm::files::{Files, System};
use crate::drv::dlm::plock::{Info, Plocks};
use crate::drv::dlm::uevent::{Uevent, Uevents};
use crate::drv::dlm::{self, Dlm, OpenError, SEEN_MAX, Seen, Setup, Withdrawals};
use crate::drv::os::{clock, process};
use crate::ui::AgentEvent;

mod coverage;
pub(crate) mod table;

/// Interval between periodic scans, which run regardless of uevents.
const SCAN_MS: u64 = 1_000;
/// Sleep after a spurious wakeup, so that a permanently readable descriptor cannot cause a busy loop.
const REST: Duration = Duration::from_millis(10);
/// Maximum joining lockspaces recorded between scans. The next scan finds any others.
const ENTERING_MAX: usize = ENTRIES_MAX;

/// Capacity of the POSIX lock request queue from the listener to the main loop. Further requests stay queued in the
/// kernel.
const REQUESTS_MAX: usize = 32;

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
}

#[derive(Default)]
struct KernelState {
    table: Table,
    under_way: Option<LockspaceName>,
    /// POSIX lock requests in the kernel's order.
    requests: heapless::Deque<(PlockRequest, Plock), REQUESTS_MAX>,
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
    plocks: Option<Arc<Plocks>>,
}

impl Lockspaces {
    /// Initializes the kernel's DLM and starts the threads. After that, file systems can be mounted.
    pub fn start(cluster: &Cluster, node: NodeId) -> Result<Lockspaces, CannotStart> {
        // Open this first, so that no uevent is missed after the DLM is initialized.
        let uevents = Uevents::open().map_err(CannotStart::Listen)?;
        // Boxed, because a closure is copied several times on its thread's small stack.
        let mut dlm = Box::new(Dlm::open(&setup(cluster, node)).map_err(CannotStart::Open)?);
        let plocks =
            Plocks::open().inspect_err(|error| log::warn!("{error}; POSIX locks (fcntl) on GFS2 will hang")).ok();
        let plocks = plocks.map(Arc::new);
        let addresses = Mutex::new(addresses(cluster));
        let shared = Arc::new(Shared { state: Mutex::default(), closed: AtomicBool::new(false), addresses });
        let theirs = Arc::clone(&shared);
        let commands = Worker::start("lockspaces", move |Job { op, asked }| {
            dlm.know(*theirs.addresses.lock().unwrap_or_else(PoisonError::into_inner));
            let result = match asked {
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
        let mut listener = Listener {
            shared: Arc::clone(&shared),
            files: System::new(),
            uevents,
            plocks: plocks.clone(),
            withdrawals: Withdrawals::new(),
            coverage: Coverage::new(cluster).map(Box::new),
        };
        std::thread::Builder::new()
            .name("uevents".into())
            .stack_size(WORKER_STACK_BYTES)
            .spawn(move || listener.run())
            .map_err(CannotStart::Listen)?;
        Ok(Lockspaces { commands, shared, under_way: None, plocks })
    }

    /// Switches to the addresses of another configuration.
    pub fn follow(&self, cluster: &Cluster) {
        *self.shared.addresses.lock().unwrap_or_else(PoisonError::into_inner) = addresses(cluster);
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

    /// Ready when there is something to collect. Otherwise wakes the task later. POSIX lock requests count only if the
    /// caller `takes_requests` now: any user can queue them, and the loop would spin at real-time priority.
    pub fn poll_done(&self, cx: &mut Context<'_>, takes_requests: bool) -> Poll<()> {
        let done = self.commands.poll_done(cx);
        let mut state = self.shared.state();
        let has_request = takes_requests && !state.requests.is_empty();
        if done.is_ready() || has_request || !state.news.is_empty() || state.table.has_event(state.under_way) {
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

    /// The next POSIX lock request.
    pub fn take_request(&mut self) -> Option<(PlockRequest, Plock)> {
        self.shared.state().requests.pop_front()
    }

    /// Sends the result of a POSIX lock request to the kernel.
    pub fn answer(&self, request: PlockRequest, lock: &Plock, result: PlockResult) {
        let Some(plocks) = &self.plocks else { return };
        if let Err(error) = plocks.answer(&Info::answer_to(request, lock, result)) {
            log::error!("cannot answer a POSIX lock request of process {}: {error}", lock.pid);
        }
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

/// The thread that listens to the kernel.
struct Listener {
    shared: Arc<Shared>,
    files: System,
    uevents: Uevents,
    plocks: Option<Arc<Plocks>>,
    withdrawals: Withdrawals,
    coverage: Option<Box<Coverage>>,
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
                scan(&self.shared, &mut self.files, self.coverage.as_deref_mut(), now_ms, &events.entering);
                self.withdrawals.answer(&mut self.files, &mut |table, answered| match answered {
                    Ok(()) => log::error!(
                        "GFS2 {table} has withdrawn after an error (see dmesg). Reset this machine to mount it \
                         again"
                    ),
                    Err(error) => log::error!("GFS2 {table} is withdrawing, and acknowledging that failed: {error}"),
                });
            } else if !self.take_requests() {
                std::thread::sleep(REST);
            }
            self.wait(scan_ms.saturating_sub(clock::boottime_ms()));
        }
    }

    /// Reads POSIX lock requests from the kernel while there is room. True if there were any.
    fn take_requests(&mut self) -> bool {
        let Some(plocks) = &self.plocks else { return false };
        let mut any = false;
        let taken = loop {
            let mut state = self.shared.state();
            if state.requests.is_full() {
                break Ok(());
            }
            match plocks.take() {
                Ok(None) => break Ok(()),
                Ok(Some(info)) => {
                    any = true;
                    // Cannot fail, because there is room.
                    let _ = state.requests.push_back(info.request());
                    if let Some(waker) = state.waker.take() {
                        waker.wake();
                    }
                }
                Err(error) => break Err(error),
            }
        };
        if let Err(error) = taken {
            log::error!(
                "can no longer read POSIX lock requests; processes that use fcntl locks on GFS2 will hang: {error}"
            );
            self.plocks = None;
        }
        any
    }

    fn wait(&self, wait_ms: u64) {
        let time = Timespec { tv_sec: (wait_ms / 1_000) as i64, tv_nsec: (wait_ms % 1_000 * 1_000_000) as i64 };
        let uevents = PollFd::new(&self.uevents, PollFlags::IN);
        // Ignore the result: the caller checks the files anyway.
        let _ = match &self.plocks {
            Some(plocks) => poll(&mut [uevents, PollFd::new(&**plocks, PollFlags::IN)], Some(&time)),
            None => poll(&mut [uevents], Some(&time)),
        };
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
            Uevent::Withdraws => {}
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
    mut coverage: Option<&mut Coverage<impl Devices>>,
    now_ms: u64,
    entering: &[LockspaceName],
) {
    let mut seen = heapless::Vec::<Seen, SEEN_MAX>::new();
    if let Err(error) = dlm::scan(files, &mut |lockspace| _ = seen.push(lockspace)) {
        log::error!("{error}");
        return;
    }
    // A refused lockspace never gets into the table, so the core does not hear of it.
    if let Some(coverage) = &mut coverage {
        coverage.check(files, &mut seen, &mut |news| _ = shared.state().news.push_back(news));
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
    state.table.mark_unfenced(coverage.iter().flat_map(|coverage| coverage.unfenced()));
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
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::drv::dlm::uevent;
    use crate::drv::file_error::FileError;
    use crate::ui::snapshot::DeviceNode;

    /// A kernel with lockspaces and a log.
    #[derive(Default)]
    struct FakeKernel {
        dirs: Vec<(String, u64)>,
        log: Vec<String>,
        written: Vec<(String, Vec<u8>)>,
        /// The GFS2 of the lockspace has withdrawn.
        withdrawn: bool,
        /// The kernel leaves the journal to the control daemon.
        newer: bool,
        /// Further files.
        files: Vec<(String, Result<&'static str, Errno>)>,
    }

    impl Files for FakeKernel {
        fn mkdir(&mut self, _: &str) -> Result<(), Errno> {
            Err(Errno::PERM)
        }
        fn rmdir(&mut self, _: &str) -> Result<(), Errno> {
            Err(Errno::PERM)
        }
        fn write(&mut self, path: &str, bytes: &[u8]) -> Result<(), Errno> {
            self.written.push((path.into(), bytes.into()));
            Ok(())
        }
        fn read(&mut self, path: &str, buffer: &mut [u8]) -> Result<usize, Errno> {
            let text = match path.strip_prefix("/sys/fs/gfs2/vault:storage/") {
                Some("withdraw") if self.withdrawn => "1\n",
                Some("withdraw") => "0\n",
                Some("lock_module/proto_name") => "lock_dlm\n",
                Some("tune/withdraw_helper_timeout") if self.newer => "5\n",
                _ => self.files.iter().find(|(known, _)| known == path).map_or(Err(Errno::NOENT), |(_, text)| *text)?,
            };
            buffer[..text.len()].copy_from_slice(text.as_bytes());
            Ok(text.len())
        }
        fn dirs(&mut self, path: &str, each: &mut dyn FnMut(&[u8], u64)) -> Result<(), Errno> {
            if path == "/sys/fs/gfs2" {
                each(b"vault:storage", 7);
                return Ok(());
            }
            self.dirs.iter().for_each(|(name, inode)| each(name.as_bytes(), *inode));
            Ok(())
        }
        fn hold(&mut self, _: &str) -> Result<(), FileError> {
            Ok(())
        }
        fn mount_configfs(&mut self, _: &str) -> Result<(), Errno> {
            Err(Errno::PERM)
        }
        fn kernel_log(&mut self, each: &mut dyn FnMut(&str)) {
            std::mem::take(&mut self.log).iter().for_each(|line| each(line));
        }
        fn pause(&mut self, _: Duration) {}
    }

    /// For tests of the main loop: fake lockspaces, without a kernel or a listener.
    impl Lockspaces {
        pub(in crate::agent) fn fake() -> Lockspaces {
            let commands = Worker::start_ordinary("fake", |Job { op, .. }| Done { op, result: Ok(()) }).unwrap();
            Lockspaces { commands, shared: Arc::new(shared()), under_way: None, plocks: None }
        }

        /// Lets the kernel have the lockspace of a mounted file system, or none.
        pub(in crate::agent) fn fake_mount(&self, mounted: bool) {
            let seen = Seen { name: name(), inode: 1, progress: Default::default() };
            self.shared.state().table.found(mounted.then_some(seen).as_slice(), 0, &mut |_| {});
        }

        /// Queues a request for one byte. False if the queue is full.
        pub(in crate::agent) fn fake_request(&self, byte: u64) -> bool {
            let lock = Plock { lockspace: 1, inode: 1, owner: byte, pid: 1, exclusive: true, start: byte, end: byte };
            self.shared.state().requests.push_back((PlockRequest::Lock { waits: false }, lock)).is_ok()
        }
    }

    fn name() -> LockspaceName {
        LockspaceName::new("storage").unwrap()
    }

    fn shared() -> Shared {
        let addresses = Mutex::new([None; NODES_MAX]);
        Shared { state: Mutex::default(), closed: AtomicBool::new(false), addresses }
    }

    fn scan(shared: &Shared, kernel: &mut FakeKernel, now_ms: u64, entering: &[LockspaceName]) {
        super::scan(shared, kernel, None::<&mut Coverage>, now_ms, entering);
    }

    const LEAVES: &str = "dlm: storage: leaving the lockspace group...";

    #[test]
    fn a_lost_offline_event_is_found_in_the_log() {
        let (shared, mut kernel) = (shared(), FakeKernel::default());
        let emit = || shared.state().table.next_event(None);
        kernel.dirs.push(("storage".into(), 1));
        kernel.log.push(LEAVES.into());
        scan(&shared, &mut kernel, 0, &[name()]);
        assert_eq!(emit(), Some(Happened::Online(name())), "the log line is older than the lockspace");
        assert_eq!(emit(), None);
        kernel.log.push(LEAVES.into());
        scan(&shared, &mut kernel, 1_000, &[]);
        assert_eq!(emit(), Some(Happened::Offline { name: name(), failed: false }));
        shared.state().table.begin_release(name());
        // The lockspace has left and another one with the same name is joining before the log is read.
        kernel.dirs[0].1 = 2;
        kernel.log.push(LEAVES.into());
        scan(&shared, &mut kernel, 2_000, &[name()]);
        assert_eq!(emit(), Some(Happened::Online(name())));
        assert_eq!(emit(), None);
    }

    /// The uevent of Linux 7.3 when a GFS2 has withdrawn.
    const JOURNAL_LEFT: &[u8] = b"offline@/kernel/dlm/storage\0ACTION=offline\0DEVPATH=/kernel/dlm/storage\0\
        SUBSYSTEM=dlm\0RELEASE_RECOVER=1\0LOCKSPACE=storage\0SEQNUM=1424\0";

    /// A lockspace that was joined and reported to the core.
    fn entered() -> (Shared, FakeKernel) {
        let (shared, mut kernel) = (shared(), FakeKernel::default());
        kernel.dirs.push(("storage".into(), 1));
        scan(&shared, &mut kernel, 0, &[name()]);
        assert_eq!(shared.state().table.next_event(None), Some(Happened::Online(name())));
        (shared, kernel)
    }

    /// `Some` if the next event reports the lockspace as leaving; true if it leaves a dirty journal behind.
    fn leaves(shared: &Shared) -> Option<bool> {
        match shared.state().table.next_event(None)?.event() {
            Event::LockspaceOffline { failed, .. } => Some(failed),
            _ => None,
        }
    }

    #[test]
    fn the_core_learns_of_an_abandoned_journal() {
        let (shared, _) = entered();
        let mut events = vec![uevent::parse(JOURNAL_LEFT).unwrap()];
        take_events(&shared, &mut || events.pop());
        assert_eq!(leaves(&shared), Some(true));
    }

    #[test]
    fn a_gfs2_that_withdraws_on_a_newer_kernel_leaves_its_journal() {
        for (withdrawn, newer, logged, reported) in [
            (true, true, false, Some(true)),
            (true, true, true, Some(true)),
            (true, false, false, None),
            (true, false, true, Some(false)),
            (false, true, false, None),
            (false, true, true, Some(false)),
        ] {
            let (shared, mut kernel) = entered();
            (kernel.withdrawn, kernel.newer) = (withdrawn, newer);
            kernel.log.extend(logged.then(|| LEAVES.into()));
            scan(&shared, &mut kernel, 1_000, &[]);
            assert_eq!(leaves(&shared), reported, "withdrawn {withdrawn}, newer {newer}, logged {logged}");
        }
    }

    #[test]
    fn an_older_kernel_leaves_its_journal_if_nobody_replays_it() {
        for (line, reported) in [
            ("gfs2: fsid=vault:storage.2: Journal recovery skipped for jid 2 until next mount.", Some(true)),
            ("gfs2: fsid=vault:storage.2: Journal recovery complete for jid 2.", None),
            ("gfs2: fsid=vault:storage.s: Journal recovery skipped for jid 0 until next mount.", None),
        ] {
            // The kernel's request to leave may reach the core before the log is read.
            let (shared, mut kernel) = entered();
            shared.state().table.leaves(name(), false);
            assert_eq!(leaves(&shared), Some(false));
            kernel.log.push(line.into());
            scan(&shared, &mut kernel, 1_000, &[]);
            assert_eq!((leaves(&shared), leaves(&shared)), (reported, None), "{line}");
        }
    }

    #[test]
    fn a_mount_beyond_the_limit_fails_at_once() {
        let (shared, mut kernel) = (shared(), FakeKernel::default());
        kernel.dirs = (0..=ENTRIES_MAX).map(|number| (format!("space{number}"), number as u64)).collect();
        scan(&shared, &mut kernel, 0, &[]);
        let path = format!("/sys/kernel/dlm/space{ENTRIES_MAX}/event_done");
        assert_eq!(kernel.written, [(path, b"-28".to_vec())]);
    }

    #[test]
    fn an_event_wakes_the_task() {
        struct Bell(AtomicBool);
        impl std::task::Wake for Bell {
            fn wake(self: Arc<Self>) {
                self.0.store(true, Ordering::SeqCst);
            }
        }
        let bell = Arc::new(Bell(AtomicBool::new(false)));
        let (shared, mut kernel) = (shared(), FakeKernel::default());
        shared.state().waker = Some(Waker::from(Arc::clone(&bell)));
        scan(&shared, &mut kernel, 0, &[]);
        assert!(!bell.0.load(Ordering::SeqCst));
        kernel.dirs.push(("storage".into(), 1));
        scan(&shared, &mut kernel, 0, &[name()]);
        assert!(bell.0.load(Ordering::SeqCst));
    }

    /// A machine with one volume, 254:0. Its layout is even if it lies on data disks.
    #[derive(Default)]
    struct FakeVolume {
        layout: Cell<u32>,
        lacks_a_data_disk: Cell<bool>,
        /// The layout changes with every look at it.
        is_changing: Cell<bool>,
    }

    fn volume() -> DeviceNode {
        DeviceNode::of("/dev/dm-0").unwrap()
    }

    impl Devices for &FakeVolume {
        fn find(&self, number: &str) -> Option<DeviceNode> {
            (number == "254:0").then(volume)
        }
        fn layout(&self, _: DeviceNode) -> u32 {
            self.layout.replace(self.layout.get() + 2 * u32::from(self.is_changing.get()))
        }
        fn is_on_data_disks(&self, _: DeviceNode) -> bool {
            self.layout.get().is_multiple_of(2) && self.sees_all_data_disks()
        }
        fn sees_all_data_disks(&self) -> bool {
            !self.lacks_a_data_disk.get()
        }
    }

    const GFS2_ID: &str = "/sys/fs/gfs2/vault:storage/id";

    fn news(shared: &Shared) -> Vec<AgentEvent> {
        std::iter::from_fn(|| shared.state().news.pop_front()).collect()
    }

    #[test]
    fn a_file_system_gets_a_lockspace_only_if_it_is_known_to_be_on_data_disks() {
        let uuid = "0123456789ABCDEF0123456789ABCDEF";
        let note = format!("/run/quorate/ocfs2/{uuid}");
        for (lockspace, file, text, layout, refusal) in [
            ("storage", GFS2_ID, Ok("254:0\n"), 0, None),
            ("storage", GFS2_ID, Ok("254:0\n"), 1, Some(Some(volume()))),
            ("storage", GFS2_ID, Ok("8:0\n"), 0, Some(None)),
            ("storage", GFS2_ID, Err(Errno::NOMEM), 0, Some(None)),
            (uuid, &note, Ok("254:0\n"), 0, None),
            (uuid, &note, Ok("254:0\n"), 1, Some(Some(volume()))),
            (uuid, &note, Ok(""), 0, Some(None)),
            (uuid, GFS2_ID, Ok("254:0\n"), 0, Some(None)),
            ("lvm_global", GFS2_ID, Ok("254:0\n"), 1, None),
        ] {
            let (shared, name) = (shared(), LockspaceName::new(lockspace).unwrap());
            let (dirs, files) = (vec![(lockspace.into(), 1)], vec![(file.into(), text)]);
            let mut kernel = FakeKernel { dirs, files, ..FakeKernel::default() };
            let devices = FakeVolume { layout: layout.into(), ..FakeVolume::default() };
            let mut coverage = Coverage::with("vault", &devices);
            // The directory of a refused lockspace stays for a moment.
            for now_ms in [0, 5_000] {
                super::scan(&shared, &mut kernel, Some(&mut coverage), now_ms, &[name]);
            }
            let failed = refusal.map(|_| (format!("/sys/kernel/dlm/{lockspace}/event_done"), b"-13".to_vec()));
            assert_eq!(kernel.written, Vec::from_iter(failed), "{lockspace} {text:?} {layout}");
            assert_eq!(shared.state().table.next_event(None), refusal.is_none().then_some(Happened::Online(name)));
            assert_eq!(news(&shared), Vec::from_iter(refusal.map(|device| AgentEvent::MountRefused(name, device))));
        }
    }

    #[test]
    fn a_volume_that_grows_beyond_the_data_disks_raises_one_alarm() {
        let (shared, devices) = (shared(), FakeVolume::default());
        let (dirs, files) = (vec![("storage".into(), 1)], vec![(GFS2_ID.into(), Ok("254:0\n"))]);
        let mut kernel = FakeKernel { dirs, files, ..FakeKernel::default() };
        let mut coverage = Coverage::with("vault", &devices);
        for (step, (layout, lacks_a_data_disk, is_changing, is_new, is_shown)) in [
            (0, false, false, false, false),
            (2, false, false, false, false),
            (4, true, false, false, false),
            (5, false, true, false, false),
            (5, true, false, false, false),
            (5, false, false, true, true),
            (7, false, false, false, true),
            (8, true, false, false, true),
            (8, false, false, false, false),
        ]
        .into_iter()
        .enumerate()
        {
            devices.layout.set(layout);
            devices.lacks_a_data_disk.set(lacks_a_data_disk);
            devices.is_changing.set(is_changing);
            super::scan(&shared, &mut kernel, Some(&mut coverage), 0, &[name()]);
            assert_eq!(news(&shared), Vec::from_iter(is_new.then(|| AgentEvent::Unfenced(name(), volume()))), "{step}");
            assert_eq!(shared.state().table.entries()[0].unfenced, is_shown.then(volume), "{step}");
        }
        // The next mount with this name is checked anew, even if no scan has seen the last one end.
        devices.layout.set(9);
        kernel.dirs[0].1 = 2;
        super::scan(&shared, &mut kernel, Some(&mut coverage), 0, &[name()]);
        assert_eq!(news(&shared), [AgentEvent::MountRefused(name(), Some(volume()))]);
    }
}

//! The events of the kernel and the scans of its lockspaces, with a fake kernel.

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
        Lockspaces { commands, shared: Arc::new(shared()), under_way: None }
    }

    /// Lets the kernel have the lockspace of a mounted file system, or none.
    pub(in crate::agent) fn fake_mount(&self, mounted: bool) {
        let seen = Seen { name: name(), inode: 1, progress: Default::default() };
        self.shared.state().table.found(mounted.then_some(seen).as_slice(), 0, &mut |_| {});
    }
}

fn name() -> LockspaceName {
    LockspaceName::new("storage").unwrap()
}

fn shared() -> Shared {
    let addresses = Mutex::new([None; NODES_MAX]);
    Shared { state: Mutex::default(), closed: AtomicBool::new(false), addresses, data_disks: Mutex::default() }
}

fn scan(shared: &Shared, kernel: &mut FakeKernel, now_ms: u64, entering: &[LockspaceName]) {
    super::scan(shared, kernel, &mut Coverage::with("other", &FakeVolume::default()), now_ms, entering);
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
    is_removed: Cell<bool>,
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
    fn data_disks_below(&self, _: DeviceNode) -> DiskSet {
        DiskSet::of(0)
    }
    fn is_removed(&self, _: DeviceNode) -> bool {
        self.is_removed.get()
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
            super::scan(&shared, &mut kernel, &mut coverage, now_ms, &[name]);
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
    let mut events = Vec::new();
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
        super::scan(&shared, &mut kernel, &mut coverage, 0, &[name()]);
        assert_eq!(news(&shared), Vec::from_iter(is_new.then(|| AgentEvent::Unfenced(name(), volume()))), "{step}");
        assert_eq!(shared.state().table.entries()[0].unfenced, is_shown.then(volume), "{step}");
        events.extend(shared.state().table.next_event(None).map(|event| (step, event)));
    }
    let unfenced = |is_unfenced| Happened::Unfenced(name(), is_unfenced);
    assert_eq!(events, [(0, Happened::Online(name())), (5, unfenced(true)), (8, unfenced(false))]);
    // The next mount with this name is checked anew, even if no scan has seen the last one end.
    devices.layout.set(9);
    kernel.dirs[0].1 = 2;
    super::scan(&shared, &mut kernel, &mut coverage, 0, &[name()]);
    assert_eq!(news(&shared), [AgentEvent::MountRefused(name(), Some(volume()))]);
}

#[test]
fn a_file_system_whose_disk_is_removed_leaves_its_journal() {
    let (shared, devices) = (shared(), FakeVolume::default());
    let (dirs, files) = (vec![("storage".into(), 1)], vec![(GFS2_ID.into(), Ok("254:0\n"))]);
    let mut kernel = FakeKernel { dirs, files, ..FakeKernel::default() };
    let mut coverage = Coverage::with("vault", &devices);
    let mut after_scan = |is_removed| {
        devices.is_removed.set(is_removed);
        super::scan(&shared, &mut kernel, &mut coverage, 0, &[name()]);
        shared.state().table.next_event(None)
    };
    assert_eq!([false, true].map(&mut after_scan), [Some(Happened::Online(name())), None], "it waits to join");
    shared.state().table.done(name(), Some(Stage::Enters), true, Ok(()));
    assert_eq!([false, true].map(after_scan), [None, Some(Happened::Offline { name: name(), failed: true })]);
}

#[test]
fn an_older_gfs2_that_withdraws_after_a_failed_write_leaves_its_journal() {
    for (status, leaves) in [("sd_log_error:   0\n", false), ("sd_log_error:   -5\n", true), ("sd_log_error: 10", true)]
    {
        let (shared, mut kernel) = entered();
        (kernel.withdrawn, kernel.files) = (true, vec![("/sys/fs/gfs2/vault:storage/status".into(), Ok(status))]);
        scan(&shared, &mut kernel, 1_000, &[]);
        let want = leaves.then_some(Happened::Offline { name: name(), failed: true });
        assert_eq!(shared.state().table.next_event(None), want, "{status}");
    }
}

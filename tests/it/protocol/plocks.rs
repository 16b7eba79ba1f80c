//! POSIX locks against the kernel's own: the same random requests go to two nodes and to a local file, on which each
//! owner has an open file description (F_OFD_SETLK). Results and ranges must agree after every request.

use std::fs::{self, File};
use std::os::fd::AsRawFd;

use quorate::base::{Plock, PlockRequest, PlockResult};
use quorate::cluster::plocks::report::RowState;
use quorate::config::LOCKS;
use quorate::drv::sys::Mappings;

use crate::support::dir::TestDir;
use crate::support::plocks::{Answer, Nodes, TRIES, WAITS, byte};
use crate::support::samples::Noise;

const OWNERS: usize = 6;
const BYTES: usize = 40;
const INODE: u64 = 7;
const TO_THE_END: u64 = i64::MAX as u64;
const STEPS: usize = 6_000;
/// In every other period of this many steps the owners of one node have closed the file and rest, so it is delegated.
const PERIOD: usize = 500;

/// A lock of this owner. Half of the owners are on each node.
fn lock_of(owner: usize) -> Plock {
    byte(1 + owner as u8 % 2, owner as u64, INODE, 0)
}

/// The local file.
struct Kernel {
    dir: TestDir,
    files: Vec<File>,
}

impl Kernel {
    fn open(&self) -> File {
        File::options().read(true).write(true).create(true).truncate(false).open(self.dir.0.join("file")).unwrap()
    }

    fn range(lock: &Plock, kind: i32) -> libc::flock {
        let l_len = if lock.end == TO_THE_END { 0 } else { (lock.end - lock.start + 1) as i64 };
        libc::flock {
            l_type: kind as i16,
            l_whence: libc::SEEK_SET as i16,
            l_start: lock.start as i64,
            l_len,
            l_pid: 0,
        }
    }

    fn wanted(lock: &Plock) -> libc::flock {
        Kernel::range(lock, if lock.exclusive { libc::F_WRLCK } else { libc::F_RDLCK })
    }

    /// False if the call has failed.
    #[allow(unsafe_code)]
    fn fcntl(&self, owner: u64, command: i32, range: &mut libc::flock) -> bool {
        // JUSTIFICATION: rustix locks whole files only.
        // SAFETY: both commands take a pointer to one `flock`, which they use during the call only.
        unsafe { libc::fcntl(self.files[owner as usize].as_raw_fd(), command, range as *mut libc::flock) == 0 }
    }

    fn set(&self, owner: u64, range: &libc::flock) -> bool {
        self.fcntl(owner, libc::F_OFD_SETLK, &mut { *range })
    }

    fn is_free(&self, lock: &Plock) -> bool {
        let mut range = Kernel::wanted(lock);
        assert!(self.fcntl(lock.owner, libc::F_OFD_GETLK, &mut range));
        range.l_type == libc::F_UNLCK as i16
    }

    /// All locks by owner and offset, from lines like `lock: 1: OFDLCK ADVISORY WRITE -1 fd:00:12 5 EOF`.
    fn locks(&self) -> Vec<Plock> {
        let mut locks = Vec::new();
        for (owner, file) in self.files.iter().enumerate() {
            let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).unwrap();
            for line in info.lines().filter(|line| line.starts_with("lock:")) {
                let [.., kind, _, _, start, end] = line.split_whitespace().collect::<Vec<_>>()[..] else { panic!() };
                let (start, end) = (start.parse().unwrap(), end.parse().unwrap_or(TO_THE_END));
                locks.push(Plock { exclusive: kind == "WRITE", start, end, ..lock_of(owner) });
            }
        }
        locks.sort_by_key(|lock| (lock.owner, lock.start));
        locks
    }
}

struct Trial {
    kernel: Kernel,
    nodes: Nodes<Mappings>,
    waiting: Vec<Plock>,
    woken: usize,
}

impl Trial {
    fn request(&mut self, request: PlockRequest, lock: &Plock) {
        let is_free = self.kernel.is_free(lock);
        let mut answers = self.nodes.ask(request, lock);
        let own = answers.iter().position(|(asked, of, _)| (*asked, of) == (request, lock));
        let result = own.map(|place| answers.remove(place).2);
        let expected = match request {
            PlockRequest::Lock { .. } if self.kernel.set(lock.owner, &Kernel::wanted(lock)) => Some(PlockResult::Done),
            TRIES => Some(PlockResult::Busy),
            WAITS => {
                self.waiting.push(*lock);
                None
            }
            PlockRequest::Get if is_free => Some(PlockResult::Free),
            PlockRequest::Get => Some(self.lowest_conflict(lock, result)),
            PlockRequest::Unlock => {
                assert!(self.kernel.set(lock.owner, &Kernel::range(lock, libc::F_UNLCK)));
                Some(PlockResult::Done)
            }
            PlockRequest::Cancel => {
                self.waiting.retain(|waiter| waiter != lock);
                Some(PlockResult::Done)
            }
            _ => {
                // Closing the descriptor would not do: a child of another test may have inherited it for a moment.
                assert!(
                    self.kernel
                        .set(lock.owner, &Kernel::range(&Plock { start: 0, end: TO_THE_END, ..*lock }, libc::F_UNLCK))
                );
                None
            }
        };
        assert_eq!(result, expected, "{request:?} {lock:?}");
        self.compare(answers);
    }

    /// The kernel names the first conflict of the owner that came first. POSIX allows any, and ours is the lowest.
    fn lowest_conflict(&self, lock: &Plock, result: Option<PlockResult>) -> PlockResult {
        let mut all = self.kernel.locks();
        all.retain(|it| it.owner != lock.owner && (it.exclusive || lock.exclusive));
        all.retain(|it| it.start <= lock.end && lock.start <= it.end);
        let lowest = all.into_iter().min_by_key(|it| (it.start, Some(PlockResult::Conflict(*it)) != result));
        PlockResult::Conflict(lowest.unwrap())
    }

    /// The kernel must grant the waiters that we have granted, and none of the others.
    fn compare(&mut self, granted: Vec<Answer>) {
        for (request, lock, result) in granted {
            assert_eq!((request, result), (WAITS, PlockResult::Done));
            self.waiting.remove(self.waiting.iter().position(|waiter| *waiter == lock).unwrap());
            assert!(self.kernel.set(lock.owner, &Kernel::wanted(&lock)), "granted in a conflict: {lock:?}");
            self.woken += 1;
        }
        self.waiting.iter().for_each(|lock| assert!(!self.kernel.is_free(lock), "waits for nothing: {lock:?}"));
        let own = |node: u8| self.nodes.report(node).rows.into_iter().filter(move |(lock, _)| lock.node.get() == node);
        let held = own(1).chain(own(2)).filter(|(_, state)| *state == RowState::Held);
        let mut ours: Vec<Plock> = held.map(|(lock, _)| lock).collect();
        ours.sort_by_key(|lock| (lock.owner, lock.start));
        assert_eq!(ours, self.kernel.locks());
    }

    /// Interrupts the wait of an owner. False if it does not wait.
    fn interrupt(&mut self, owner: usize) -> bool {
        let waiter = self.waiting.iter().copied().find(|waiter| waiter.owner == owner as u64);
        waiter.inspect(|lock| self.request(PlockRequest::Cancel, lock)).is_some()
    }
}

#[test]
fn random_requests_have_the_results_of_a_local_file() {
    let mut kernel = Kernel { dir: TestDir::new("fcntl"), files: Vec::new() };
    kernel.files = (0..OWNERS).map(|_| kernel.open()).collect();
    let mut trial = Trial { kernel, nodes: Nodes::new(2, LOCKS), waiting: Vec::new(), woken: 0 };
    let (mut random, mut delegated) = (Noise(0x9e37_79b9_7f4a_7c15), 0);
    for step in 0..STEPS {
        let rests = |owner: usize| step / PERIOD % 2 == 1 && owner % 2 == step / PERIOD / 2 % 2;
        if step % PERIOD == 0 {
            for owner in (0..OWNERS).filter(|owner| rests(*owner)) {
                trial.interrupt(owner);
                trial.request(PlockRequest::Close, &lock_of(owner));
            }
            let answers = trial.nodes.pass(6_000);
            trial.compare(answers);
            delegated += trial.nodes.report(2).delegated;
        }
        let (owner, start) = (random.below(OWNERS), random.below(BYTES) as u64);
        let end = if random.below(20) == 0 { TO_THE_END } else { start + random.below(8) as u64 };
        let lock = Plock { exclusive: random.below(3) == 0, start, end, ..lock_of(owner) };
        let requests = [TRIES, TRIES, TRIES, WAITS, PlockRequest::Unlock, PlockRequest::Unlock, PlockRequest::Get];
        let request = if random.below(12) == 0 { PlockRequest::Close } else { requests[random.below(requests.len())] };
        let waits = trial.waiting.iter().any(|waiter| waiter.owner == owner as u64);
        if waits && random.below(8) == 0 {
            trial.interrupt(owner);
        } else if !waits && !rests(owner) {
            trial.request(request, &lock);
        }
    }
    assert!(trial.woken > 20 && delegated > 0, "{} woken, {delegated} times delegated", trial.woken);
}

/// A new search after each such grant would take a time that grows with the square of the number of waiters.
#[test]
fn waiters_that_give_up_write_locks_share_one_further_search() {
    let mut nodes = Nodes::<Mappings>::new(1, LOCKS);
    let reads = |owner: u64, start: u64, end: u64| Plock { exclusive: false, end, ..byte(1, owner, 1, start) };
    // Owner 1 has byte 1, and its neighbours 2 and 3 have the bytes 0 and 2.
    for (owner, offset) in [(1, 1), (2, 0), (3, 2)] {
        nodes.ask(TRIES, &byte(1, owner, 1, offset));
    }
    for lock in [reads(4, 0, 0), reads(2, 0, 1), reads(3, 1, 2)] {
        assert_eq!(nodes.ask(WAITS, &lock), []);
    }
    let answers = nodes.ask(PlockRequest::Unlock, &byte(1, 1, 1, 1));
    let granted: Vec<u64> = answers.iter().filter(|it| it.0 == WAITS).map(|(_, lock, _)| lock.owner).collect();
    assert_eq!(granted, [2, 3, 4]);
}

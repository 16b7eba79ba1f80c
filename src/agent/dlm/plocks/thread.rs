//! The thread that serves POSIX locks: it connects `cluster::plocks` to the kernel's device and to the network.
//!
//! It neither logs nor allocates, since the main loop would then wait for its hold on those mutexes.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};

use super::answers::Answers;
use super::link::Link;
use super::users::{Caller, Users};
use crate::agent::net::peers::Contacts;
use crate::agent::worker::WORKER_STACK_BYTES;
use crate::base::limits::{LOCKSPACES_MAX, NETWORKS_MAX};
use crate::base::{NodeId, Plock, PlockRequest, PlockResult};
use crate::cluster::plocks::report::{Fault, Report};
use crate::cluster::plocks::{Membership, Plocks};
use crate::config::Locks;
use crate::drv::dlm::plock::Device;
use crate::drv::file_error::FileError;
use crate::drv::net::udp::DATAGRAMS_PER_TURN;
use crate::drv::os::{clock, process};
use crate::drv::sys::Mappings;

/// The least time between two reports.
const REPORT_MS: u64 = 100;
/// The time between two attempts to bind a port that is taken.
const BIND_MS: u64 = 1_000;
/// The lockspaces that can be left while the thread does not run.
const LEFT_MAX: usize = 2 * LOCKSPACES_MAX;

/// Each answer wakes all sleepers. From this many on, the thread pauses for as long as more requests come, so that it
/// can answer them together. A pause takes about as long as waking the sleepers does.
const CROWD: usize = 32;
const PAUSE_PER_SLEEPER: Duration = Duration::from_micros(4);
const PAUSE_MAX: Duration = Duration::from_millis(2);
const PAUSES_MAX: u32 = 16;

/// The state of the main loop that the thread follows.
#[derive(Clone, PartialEq)]
pub struct Orders {
    pub membership: Membership,
    pub contacts: Contacts,
}

impl Orders {
    pub const NONE: Orders = Orders { membership: Membership::NONE, contacts: Contacts::NONE };
}

/// All that the thread shares with the main loop. No function that the main loop calls can block.
pub struct Mailbox {
    /// An eventfd that wakes the thread.
    bell: OwnedFd,
    pub closed: AtomicBool,
    pub orders: Mutex<Orders>,
    pub report: Mutex<Report>,
    pub has_report: AtomicBool,
    /// A ring of the ids of lockspaces that were left, and how many have been posted and taken. It has no mutex,
    /// because a post must not be put off: the thread would then drop the locks of the next mount.
    left: [AtomicU32; LEFT_MAX],
    posted: AtomicUsize,
    taken: AtomicUsize,
}

impl Mailbox {
    pub fn new(locks: Locks) -> io::Result<Mailbox> {
        Ok(Mailbox {
            bell: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            closed: AtomicBool::new(false),
            orders: Mutex::new(Orders::NONE),
            report: Mutex::new(Report::new(locks)),
            has_report: AtomicBool::new(false),
            left: [const { AtomicU32::new(0) }; LEFT_MAX],
            posted: AtomicUsize::new(0),
            taken: AtomicUsize::new(0),
        })
    }

    pub fn ring(&self) {
        // Fails only if the counter is full, and then the thread wakes anyway.
        let _ = rustix::io::write(&self.bell, &1u64.to_ne_bytes());
    }

    /// False if the thread is reading the last orders.
    pub fn try_post(&self, orders: &Orders) -> bool {
        self.orders.try_lock().map(|mut posted| posted.clone_from(orders)).map(|()| self.ring()).is_ok()
    }

    /// If the ring is full, the locks of this lockspace stay, which is safe.
    pub fn post_left(&self, lockspace: u32) {
        let posted = self.posted.load(Ordering::SeqCst);
        if posted - self.taken.load(Ordering::SeqCst) < LEFT_MAX {
            self.left[posted % LEFT_MAX].store(lockspace, Ordering::SeqCst);
            self.posted.store(posted + 1, Ordering::SeqCst);
            self.ring();
        }
    }

    fn take_left(&self) -> Option<u32> {
        let taken = self.taken.load(Ordering::SeqCst);
        (taken != self.posted.load(Ordering::SeqCst)).then(|| {
            let lockspace = self.left[taken % LEFT_MAX].load(Ordering::SeqCst);
            self.taken.store(taken + 1, Ordering::SeqCst);
            lockspace
        })
    }

    /// Copies a new report, unless the thread is writing it.
    pub fn try_collect(&self, report: &mut Report) {
        if self.has_report.load(Ordering::SeqCst)
            && let Ok(latest) = self.report.try_lock()
        {
            self.has_report.store(false, Ordering::SeqCst);
            report.clone_from(&latest);
        }
    }
}

/// The descriptors that are readable.
#[derive(Default)]
pub struct Readable {
    bell: bool,
    pub device: bool,
    networks: [bool; NETWORKS_MAX],
}

pub struct Thread {
    plocks: Box<Plocks<Mappings>>,
    link: Box<Link>,
    device: Option<Device>,
    /// The kernel has a DLM, and its device has failed.
    has_failed: bool,
    answers: Box<Answers>,
    users: Box<Users>,
    mailbox: Arc<Mailbox>,
}

impl Thread {
    /// `device` is `None` if the kernel has no DLM.
    pub fn new(
        plocks: Box<Plocks<Mappings>>,
        link: Box<Link>,
        device: Option<Result<Device, FileError>>,
        mailbox: Arc<Mailbox>,
    ) -> Thread {
        let (has_failed, device) = (matches!(device, Some(Err(_))), device.and_then(Result::ok));
        Thread { plocks, link, device, has_failed, answers: Box::default(), users: Users::new(), mailbox }
    }

    pub fn spawn(mut self) -> io::Result<()> {
        let builder = std::thread::Builder::new().name("plocks".into()).stack_size(2 * WORKER_STACK_BYTES);
        builder.spawn(move || self.run()).map(drop)
    }

    fn run(&mut self) {
        process::touch_stack::<{ WORKER_STACK_BYTES / 2 }>();
        process::favour_thread();
        let (mut report_ms, mut timeout_ms) = (0, Some(0));
        while !self.mailbox.closed.load(Ordering::SeqCst) {
            let readable = self.wait(timeout_ms);
            let now_ms = clock::boottime_ms();
            self.turn(now_ms, &readable);
            let is_reported = now_ms >= report_ms;
            let due_ms = match is_reported {
                true => {
                    report_ms = now_ms + REPORT_MS;
                    let is_bound = self.link.bind();
                    self.report(is_bound);
                    (!is_bound).then_some(now_ms + BIND_MS)
                }
                false => Some(report_ms),
            };
            let deadline_ms = [self.plocks.deadline_ms(), due_ms].into_iter().flatten();
            timeout_ms = deadline_ms.min().map(|deadline_ms| deadline_ms.saturating_sub(now_ms).max(1));
        }
    }

    fn report(&self, is_bound: bool) {
        // Panics abort the process, so the lock is never poisoned.
        let mut report = self.mailbox.report.lock().unwrap_or_else(PoisonError::into_inner);
        self.plocks.report(&mut report);
        report.fault = self.has_failed.then_some(Fault::Device).or((!is_bound).then_some(Fault::Port));
        self.mailbox.has_report.store(true, Ordering::SeqCst);
    }

    /// The device is watched only while there is room for a request, or the thread would never sleep.
    pub fn wait(&self, timeout_ms: Option<u64>) -> Readable {
        let mut readable = Readable::default();
        let device = self.device.as_ref().filter(|_| self.plocks.has_room()).map(AsFd::as_fd);
        let sockets = self.link.sockets().map(|socket| socket.map(AsFd::as_fd));
        let all = [Some(self.mailbox.bell.as_fd()), device].into_iter().chain(sockets);
        let mut watched: heapless::Vec<PollFd<'_>, { 2 + NETWORKS_MAX }> =
            all.clone().flatten().map(|it| PollFd::from_borrowed_fd(it, PollFlags::IN)).collect();
        let time = timeout_ms.map(|ms| Timespec { tv_sec: (ms / 1_000) as _, tv_nsec: (ms % 1_000 * 1_000_000) as _ });
        // After an error nothing is readable.
        let _ = poll(&mut watched, time.as_ref());
        let flags = [&mut readable.bell, &mut readable.device].into_iter().chain(&mut readable.networks);
        for ((flag, _), polled) in flags.zip(all).filter(|(_, it)| it.is_some()).zip(&watched) {
            *flag = !polled.revents().is_empty();
        }
        readable
    }

    pub fn turn(&mut self, now_ms: u64, readable: &Readable) {
        let Thread { plocks, link, device, has_failed, answers, users, mailbox } = self;
        if readable.bell {
            let _ = rustix::io::read(&mailbox.bell, &mut [0; 8]);
            let orders = mailbox.orders.lock().unwrap_or_else(PoisonError::into_inner);
            let membership = orders.membership;
            link.follow(membership.incarnation, &orders.contacts);
            drop(orders);
            plocks.follow(&membership);
        }
        let mut kernel =
            KernelSide { me: link.me, now_ms, device: device.as_ref(), users, answers, mailbox, is_unreadable: false };
        if readable.device {
            kernel.collect(plocks);
        }
        kernel.leave_lockspaces(plocks);
        for network in (0..NETWORKS_MAX).filter(|network| readable.networks[*network]) {
            let take = &mut |from, frame: &_| {
                // A close voids the grants to its owner, so one that has been made by now must come first.
                kernel.drain(plocks);
                plocks.receive(now_ms, from, frame, &mut kernel.answerer());
            };
            (0..DATAGRAMS_PER_TURN).all(|_| link.receive(network, take));
        }
        plocks.turn(now_ms, &mut |to, frame| link.send(to, frame), &mut kernel.answerer());
        let is_unreadable = kernel.is_unreadable;
        answers.flush(device.as_ref());
        *has_failed |= answers.has_failed;
        if is_unreadable {
            // It would stay readable, and the thread would never sleep.
            (*device, *has_failed) = (None, true);
        }
    }
}

/// Takes the kernel's requests during one turn, and queues their answers.
struct KernelSide<'a> {
    me: NodeId,
    now_ms: u64,
    device: Option<&'a Device>,
    users: &'a mut Users,
    answers: &'a mut Answers,
    mailbox: &'a Mailbox,
    is_unreadable: bool,
}

impl KernelSide<'_> {
    fn answerer(&mut self) -> impl FnMut(PlockRequest, &Plock, PlockResult) {
        |request, lock, result| self.answers.push(self.device, request, lock, result)
    }

    /// Like `drain`, but waits for the rest of a crowd.
    fn collect(&mut self, plocks: &mut Plocks<Mappings>) {
        let mut pauses = 0;
        while self.drain(plocks) && plocks.has_room() && plocks.unanswered() >= CROWD && pauses < PAUSES_MAX {
            pauses += 1;
            std::thread::sleep(PAUSE_MAX.min(PAUSE_PER_SLEEPER * plocks.unanswered() as u32));
        }
    }

    /// Takes requests until there is none, or no room. Returns whether there was one.
    fn drain(&mut self, plocks: &mut Plocks<Mappings>) -> bool {
        let mut has_read = false;
        while let Some(device) = self.device.filter(|_| plocks.has_room())
            && let Ok(Some(info)) = device.take().inspect_err(|_| self.is_unreadable = true)
        {
            // This follows the read, because the request may be the first of a new mount.
            self.leave_lockspaces(plocks);
            let (mut request, lock) = info.request(self.me);
            if request == PlockRequest::Close {
                // An interrupted wait may be repeated next, and must not get the answer that was meant for the first.
                self.answers.flush(self.device);
            }
            let may_add = matches!(request, PlockRequest::Lock { .. } | PlockRequest::Unlock);
            let caller = if may_add { self.users.of(self.now_ms, lock.pid) } else { Caller::Unknown };
            if caller == Caller::NfsServer && request == (PlockRequest::Lock { waits: true }) {
                request = self.answers.without_wait(&lock);
            }
            plocks.request(self.now_ms, request, &lock, caller.user());
            has_read = true;
        }
        has_read
    }

    fn leave_lockspaces(&mut self, plocks: &mut Plocks<Mappings>) {
        while let Some(lockspace) = self.mailbox.take_left() {
            plocks.leave_lockspace(self.now_ms, lockspace, &mut self.answerer());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use zerocopy::{FromZeros, IntoBytes};

    use super::*;
    use crate::config::LOCKS;
    use crate::drv::dlm::plock::{FL_CLOSE, Info, OP_UNLOCK};

    #[test]
    fn no_answer_stays_unwritten_behind_a_close() {
        let ((ours, theirs), me) = (UnixDatagram::pair().unwrap(), NodeId::new(1).unwrap());
        [&ours, &theirs].iter().for_each(|end| end.set_nonblocking(true).unwrap());
        let (device, mailbox) = (Device::from(OwnedFd::from(theirs)), &Mailbox::new(LOCKS).unwrap());
        let (users, answers) = (&mut Users::new(), &mut Answers::default());
        let mut kernel =
            KernelSide { me, now_ms: 0, device: Some(&device), users, answers, mailbox, is_unreadable: false };
        let close = Info { version: [1, 2, 0], optype: OP_UNLOCK, flags: FL_CLOSE, ..Info::new_zeroed() };
        kernel.answerer()(PlockRequest::Lock { waits: true }, &close.request(me).1, PlockResult::Done);
        ours.send(close.as_bytes()).unwrap();
        assert!(kernel.drain(&mut Plocks::new(me, LOCKS, true).unwrap()));
        ours.recv(Info::new_zeroed().as_mut_bytes()).expect("the answer");
    }
}

//! The thread with real sockets. A socket pair stands in for the kernel's device.

use std::net::Ipv4Addr;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use zerocopy::{FromZeros, IntoBytes};

use super::*;
use crate::agent::net::peers::Peers;
use crate::base::{Incarnation, Incarnations, NodeSet, Term, View, ViewId};
use crate::cluster::plocks::WINDOW;
use crate::cluster::plocks::report::Fault;
use crate::config::build::Loopback;
use crate::drv::dlm::plock::{FL_CLOSE, Info, OP_LOCK, OP_UNLOCK};

const INCARNATION: Incarnation = Incarnation(1);
const EINTR: i32 = -4;
const EAGAIN: i32 = -11;

/// Two nodes at loopback addresses that no other test has.
fn cluster(test: u8) -> Box<Cluster> {
    let plan = Loopback { name: "a", id: 1, nodes: 2, first_port: 9000, key: [7; 32], data: "d", qdisk: None };
    let mut cluster = Box::new(plan.cluster().unwrap());
    let [.., high, low] = std::process::id().to_be_bytes();
    for node in &mut cluster.nodes {
        node.addresses[0].ip = Ipv4Addr::new(127, high, low, 10 * test + node.id.get()).into();
    }
    cluster
}

/// The kernel's end of the device.
struct Kernel(UnixDatagram);

impl Kernel {
    fn new() -> (Kernel, Device) {
        let (ours, theirs) = UnixDatagram::pair().unwrap();
        ours.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        theirs.set_nonblocking(true).unwrap();
        (Kernel(ours), Device::from(std::os::fd::OwnedFd::from(theirs)))
    }

    /// Requests the first byte of a file in lockspace 1.
    fn send(&self, optype: u8, wait: u8, owner: u64) {
        self.write(Info { optype, wait, owner, ..Info::new_zeroed() });
    }

    fn close(&self, owner: u64) {
        self.write(Info { optype: OP_UNLOCK, flags: FL_CLOSE, owner, ..Info::new_zeroed() });
    }

    fn write(&self, info: Info) {
        self.0.send(Info { version: [1, 2, 0], ex: 1, fsid: 1, number: 66, ..info }.as_bytes()).unwrap();
    }

    fn receive(&self) -> Info {
        let mut info = Info::new_zeroed();
        // On a socket with a time limit, any signal to the process interrupts the call.
        let receive = || rustix::io::read(&self.0, info.as_mut_bytes());
        rustix::io::retry_on_intr(receive).expect("an answer");
        info
    }

    fn ask(&self, optype: u8, owner: u64) -> i32 {
        self.send(optype, 0, owner);
        self.receive().rv
    }
}

fn nonce(node: NodeId) -> Nonce {
    Nonce(node.get().into())
}

/// Lets both nodes hear each other. Returns each with the orders of a view that the first one coordinates.
fn meet(cluster: &Cluster) -> [(NodeId, Orders); 2] {
    let (ids, members) = ([0, 1].map(|index| cluster.nodes[index].id), NodeSet(0b11));
    let peers = Peers::pair(cluster, INCARNATION, nonce);
    let id = ViewId { term: Term { counter: 1, node: Some(ids[0]), incarnation: INCARNATION }, sequence: 1 };
    let view = View { id, members, incarnations: Incarnations([INCARNATION; _]), ..View::of_test() };
    let membership = Membership { incarnation: INCARNATION, view: Some(view), active: true, nodes: 2 };
    peers.map(|peers| (peers.me(), Orders { membership, contacts: peers.contacts(cluster, members) }))
}

fn start_node(cluster: &Cluster, (me, orders): (NodeId, Orders)) -> (Kernel, PlockThread) {
    let (kernel, device) = Kernel::new();
    let mut thread = PlockThread::start(cluster, me, nonce(me), Some(Ok(device))).unwrap();
    thread.follow(0, &orders.membership, || orders.contacts);
    assert!(!thread.is_pending());
    (kernel, thread)
}

fn start(cluster: &Cluster) -> [(Kernel, PlockThread); 2] {
    meet(cluster).map(|node| start_node(cluster, node))
}

/// A thread that is not started, so that the test makes its turns.
fn by_hand(cluster: &Cluster, (me, orders): (NodeId, Orders)) -> (Kernel, Thread) {
    let ((kernel, device), mailbox) = (Kernel::new(), Arc::new(Mailbox::new(cluster.locks).unwrap()));
    let mut link = Link::new(cluster, me, nonce(me));
    assert!(link.bind() && mailbox.try_post(&orders));
    let plocks = Box::new(Plocks::new(me, cluster.locks, false).unwrap());
    (kernel, Thread::new(plocks, link, Some(Ok(device)), mailbox))
}

#[test]
fn a_grant_does_not_overtake_a_close_that_came_after_the_poll() {
    let cluster = cluster(7);
    let [coordinator, member] = meet(&cluster);
    let ((first, _first), (second, mut thread)) = (start_node(&cluster, coordinator), by_hand(&cluster, member));
    let mut answer = |kernel: &Kernel, polls_device: bool| {
        let begun = std::time::Instant::now();
        while rustix::io::ioctl_fionread(&kernel.0).unwrap() == 0 {
            assert!(begun.elapsed() < Duration::from_secs(60), "no answer");
            let mut readable = thread.wait(Some(10));
            readable.device &= polls_device;
            thread.turn(begun.elapsed().as_millis() as u64, &readable);
        }
        kernel.receive().rv
    };
    first.send(OP_LOCK, 0, 0);
    assert_eq!(answer(&first, true), 0);
    second.send(OP_LOCK, 1, 1);
    // The answer to a later request shows that the first one waits.
    second.send(OP_LOCK, 0, 2);
    assert_eq!(answer(&second, true), EAGAIN);
    second.close(1);
    assert_eq!(first.ask(OP_UNLOCK, 0), 0);
    assert_eq!(answer(&second, false), EINTR);
}

#[test]
fn a_crowd_waits_for_the_lock_of_another_node() {
    const CROWD: u64 = 8 * WINDOW as u64;
    let [(first, _first), (second, _second)] = start(&cluster(1));
    assert_eq!((first.ask(OP_LOCK, 0), second.ask(OP_LOCK, 0)), (0, EAGAIN));
    (1..=CROWD).for_each(|owner| second.send(OP_LOCK, 1, owner));
    assert_eq!((second.ask(OP_LOCK, 0), first.ask(OP_UNLOCK, 0)), (EAGAIN, 0));
    for owner in 1..=CROWD {
        // A grant may overtake the answer to the unlock that has caused it.
        let granted = std::iter::repeat_with(|| second.receive()).find(|answer| answer.optype == OP_LOCK).unwrap();
        assert_eq!((granted.owner, granted.rv, first.ask(OP_LOCK, 0)), (owner, 0, EAGAIN));
        second.send(OP_UNLOCK, 0, owner);
    }
    first.send(OP_LOCK, 1, 0);
    assert_eq!(first.receive().rv, 0);
}

#[test]
fn an_unmount_drops_the_locks_of_that_mount_only() {
    let [(first, _first), (second, mut thread)] = start(&cluster(2));
    for owner in 1..50 {
        thread.follow_lockspaces([1].into());
        assert_eq!((second.ask(OP_LOCK, owner), first.ask(OP_LOCK, 0)), (0, EAGAIN));
        thread.follow_lockspaces(heapless::Vec::new());
    }
    first.send(OP_LOCK, 1, 0);
    assert_eq!(first.receive().rv, 0);
}

#[test]
fn the_main_loop_never_waits_for_the_thread() {
    let cluster = cluster(3);
    let mut thread = PlockThread::start(&cluster, cluster.nodes[0].id, Nonce(1), None).unwrap();
    let (mailbox, membership) = (Arc::clone(&thread.mailbox), Membership { nodes: 2, ..Membership::NONE });
    let held = (mailbox.orders.lock().unwrap(), mailbox.report.lock().unwrap());
    mailbox.has_report.store(true, Ordering::SeqCst);
    thread.follow(0, &membership, || Contacts::NONE);
    thread.collect(0, &mut Report::new(cluster.locks), &mut |_| {});
    assert!(thread.is_pending());
    drop(held);
    thread.follow(1, &membership, || Contacts::NONE);
    assert!(!thread.is_pending() && mailbox.orders.lock().unwrap().membership == membership);
}

#[test]
fn requests_wake_the_thread_only_while_it_can_take_them() {
    let cluster = cluster(4);
    let (kernel, mut thread) = by_hand(&cluster, (cluster.nodes[0].id, Orders::NONE));
    // Without a view no request is answered.
    for owner in 0..=WINDOW {
        kernel.send(OP_LOCK, 0, owner as u64);
        let readable = thread.wait(Some(0));
        assert_eq!(readable.device, owner < WINDOW);
        thread.turn(0, &readable);
    }
}

#[test]
fn notices_of_a_kind_are_logged_ever_more_rarely() {
    let cluster = cluster(5);
    let mut thread = PlockThread::start(&cluster, cluster.nodes[0].id, Nonce(1), None).unwrap();
    let (mut report, mut logged) = (Report::new(cluster.locks), Vec::new());
    // The thread's own report must not replace this one.
    let mailbox = Arc::clone(&thread.mailbox);
    let _held = mailbox.report.lock().unwrap();
    for second in 0..200_000 {
        if second < 200 || (150_000..150_100).contains(&second) {
            report.notices.add(Notice::Deadlock { pid: second, inode: 1 });
        }
        thread.collect(1_000 * u64::from(second), &mut report, &mut |notice| logged.push(notice));
    }
    assert_eq!(logged, [0, 60, 180, 199, 150_000, 150_060, 150_099].map(|pid| Notice::Deadlock { pid, inode: 1 }));
}

#[test]
fn a_port_that_is_taken_is_reported_and_bound_later() {
    let cluster = cluster(6);
    let address = cluster.nodes[0].addresses[0];
    let squatter = std::net::UdpSocket::bind((address.ip, address.lock_port())).unwrap();
    let mut thread = PlockThread::start(&cluster, cluster.nodes[0].id, Nonce(1), None).unwrap();
    let (mut report, begun) = (Report::new(cluster.locks), std::time::Instant::now());
    let mut wait_for = |fault| {
        while report.fault != fault {
            assert!(begun.elapsed() < Duration::from_secs(60), "the fault is not {fault:?}");
            std::thread::yield_now();
            thread.collect(0, &mut report, &mut |_| {});
        }
    };
    wait_for(Some(Fault::Port));
    drop(squatter);
    wait_for(None);
}

//! The promises of POSIX locks beyond safety: their cost in frames, waits, deadlocks and unmounts.

use quorate::base::PlockRequest::{Close, Unlock};
use quorate::base::PlockResult::{Busy, Deadlock, Done};
use quorate::config::{LOCKS, Locks};

use super::plock_bench::{Bench, TRIES, write};
use crate::plocks::{Ticket, WAITS};

/// A cluster in which no process uses a lock sends nothing, whatever its views do.
pub(super) fn fcntl_unused_cost_no_frame() {
    let mut bench = Bench::new();
    bench.new_term(2);
    bench.mend();
    bench.run(60_000);
    assert_eq!(bench.frames(), 0);
}

/// The frames for 20 calls of a member that follow each other. Its usage has just been sent, and is not due meanwhile.
fn frames_for_20_calls(bench: &mut Bench, inode: u64) -> u64 {
    bench.gets(TRIES, write((2, 2), 9, 2 * inode..=2 * inode));
    let before = bench.frames();
    for request in [TRIES, Unlock].repeat(10) {
        let ticket = bench.call(request, write((2, 1), inode, 0..=0));
        bench.run(3);
        bench.expect(ticket, Some(Done));
    }
    bench.frames() - before
}

/// A request takes two frames on a shared file, and none on a delegated one, even after a day without use.
pub(super) fn fcntl_cost_two_frames_or_none() {
    let mut bench = Bench::sharing();
    [TRIES, Unlock].into_iter().for_each(|request| bench.gets(request, write((2, 1), 2, 0..=0)));
    bench.run(86_400_000);
    assert_eq!(frames_for_20_calls(&mut bench, 2), 0);
    bench.run(2_000);
    assert_eq!(frames_for_20_calls(&mut bench, 1), 40);
    bench.finish();
}

/// Requests that come faster than their answers share frames.
pub(super) fn fcntl_fill_frames_under_load() {
    let mut bench = Bench::sharing();
    bench.run(2_000);
    let before = bench.frames();
    for pid in 0..60 {
        bench.call(TRIES, write((2, pid), 1, pid.into()..=pid.into()));
        bench.run(0);
    }
    bench.run(10);
    let frames = bench.frames() - before;
    assert!(bench.result(62) == Some(Done) && frames <= 16, "60 requests have taken {frames} frames");
    bench.finish();
}

/// Far more processes wait than the window holds, through a new term. Each gets the lock, in the order of arrival.
pub(super) fn fcntl_500_waiters_get_no_error() {
    let mut bench = Bench::sharing();
    let lock = |pid: u32| write((2, 100 + pid), 1, 0..=0);
    let tickets: Vec<Ticket> = (0..=500).map(|pid| bench.call(WAITS, lock(pid))).collect();
    bench.settle();
    bench.gets(TRIES, write((2, 1), 1, 5..=5));
    bench.new_term(2);
    bench.mend();
    for (pid, ticket) in (0..).zip(tickets) {
        bench.expect(ticket, Some(Done));
        bench.call(Unlock, lock(pid));
        bench.run(5);
    }
    bench.finish();
}

/// Three processes on two nodes wait for each other, in a delegated and in a shared file. Returns their calls.
fn deadlock(edeadlk: bool, are_old: bool) -> (Bench, [Ticket; 3]) {
    let mut bench = Bench::of([Locks { edeadlk, ..LOCKS }; 3], are_old);
    for lock in [write((2, 1), 2, 0..=0), write((2, 2), 1, 0..=0), write((3, 3), 1, 5..=5)] {
        bench.gets(TRIES, lock);
    }
    let waits = [write((2, 2), 2, 0..=0), write((3, 3), 1, 0..=0), write((2, 1), 1, 5..=5)];
    let tickets = waits.map(|lock| bench.asks(WAITS, lock));
    (bench, tickets)
}

/// Only the request that has completed a deadlock is told of it, and it fails only if that is configured.
pub(super) fn fcntl_deadlock_is_found_by_its_last_request() {
    for edeadlk in [false, true] {
        let (mut bench, tickets) = deadlock(edeadlk, false);
        bench.run(5_000);
        assert_eq!(tickets.map(|ticket| bench.result(ticket)), [None, None, edeadlk.then_some(Deadlock)]);
        assert_eq!([2, 3].map(|id| bench.report(id).notices.0[2].0), [1, 0]);
        bench.finish();
    }
}

/// An old kernel interrupts a wait and restarts it while EDEADLK is on its way. That answer is not for the new call.
pub(super) fn fcntl_restarted_wait_gets_no_earlier_answer() {
    let (mut bench, [.., last]) = deadlock(true, true);
    for _ in 0..1_000 {
        if bench.report(2).notices.0[2].0 == 0 {
            bench.run(1);
        }
    }
    bench.cut(1, 2);
    bench.signal(2, last);
    let again = bench.asks(WAITS, write((2, 1), 1, 5..=5));
    bench.mend();
    bench.gets(Unlock, write((3, 3), 1, 5..=5));
    bench.expect(again, Some(Done));
    bench.finish();
}

/// A file system that has withdrawn leaves its locks behind. They end with its lockspace. No wait is answered twice.
pub(super) fn fcntl_end_with_their_lockspace() {
    let mut bench = Bench::sharing();
    for lock in [write((2, 1), 1, 0..=0), write((2, 2), 1, 1..=1), write((2, 2), 2, 0..=0), write((3, 1), 1, 5..=5)] {
        bench.gets(TRIES, lock);
    }
    let waiter = bench.asks(WAITS, write((2, 1), 1, 5..=5));
    bench.cut(1, 2);
    bench.asks(Close, write((2, 1), 1, 0..=0));
    bench.unmount(2);
    bench.expect(waiter, Some(Busy));
    bench.mend();
    [1, 2].into_iter().for_each(|inode| bench.gets(TRIES, write((3, 1), inode, 0..=1)));
    bench.finish();
}

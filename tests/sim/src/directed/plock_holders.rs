//! P1: two owners never hold conflicting POSIX locks.

use quorate::base::PlockRequest::{Close, Unlock};
use quorate::base::PlockResult::{Busy, Done};
use quorate::config::LOCKS;

use super::node;
use super::plock_bench::{Bench, TRIES, read, write};
use crate::plocks::{WAITS, dense};

/// The locks of an evicted node are given to others after its fence, and not before.
pub(super) fn p1_locks_of_a_former_member_last_until_its_fence() {
    let mut bench = Bench::sharing();
    [1, 2].into_iter().for_each(|inode| bench.gets(TRIES, write((2, 1), inode, 0..=0)));
    let waiter = bench.asks(WAITS, write((3, 1), 1, 0..=0));
    bench.cluster.evict(node(2));
    bench.cluster.tell_members();
    let newcomer = bench.asks(TRIES, write((3, 2), 2, 0..=0));
    [waiter, newcomer].into_iter().for_each(|ticket| bench.expect(ticket, None));
    bench.activate();
    [waiter, newcomer].into_iter().for_each(|ticket| bench.expect(ticket, Some(Done)));
}

/// A new coordinator learns of all locks, waiters and delegations before it serves.
pub(super) fn p1_nothing_is_served_before_all_have_reported() {
    let mut bench = Bench::sharing();
    [1, 2].into_iter().for_each(|inode| bench.gets(TRIES, write((2, 1), inode, 0..=0)));
    let waiter = bench.asks(WAITS, write((3, 2), 1, 0..=0));
    bench.new_term(2);
    let rivals = [1, 2].map(|inode| bench.asks(TRIES, write((3, 1), inode, 0..=0)));
    bench.mend();
    rivals.into_iter().for_each(|ticket| bench.expect(ticket, Some(Busy)));
    bench.gets(Unlock, write((2, 1), 1, 0..=0));
    bench.expect(waiter, Some(Done));
    bench.finish();
}

/// A recall that is not answered never times out, and the file comes back with its locks.
pub(super) fn p1_file_is_shared_only_after_its_recall() {
    let mut bench = Bench::new();
    bench.gets(TRIES, write((2, 1), 1, 0..=0));
    bench.cut(1, 2);
    let rival = bench.asks(TRIES, write((3, 1), 1, 0..=0));
    bench.run(60_000);
    bench.expect(rival, None);
    bench.mend();
    bench.expect(rival, Some(Busy));
    bench.finish();
}

/// A request that crosses the news of a delegation is carried out by its own node, and by nobody else.
pub(super) fn p1_request_that_crosses_a_delegation_counts_once() {
    let mut bench = Bench::new();
    bench.gets(TRIES, write((2, 1), 1, 0..=0));
    bench.is_refused(write((3, 1), 1, 0..=0));
    bench.cut(1, 2);
    bench.run(6_000);
    let crossing = bench.asks(TRIES, write((2, 2), 1, 5..=5));
    bench.mend();
    bench.expect(crossing, Some(Done));
    assert_eq!(bench.report(2).delegated, 1, "the last node has not got the file");
    bench.gets(Unlock, write((2, 2), 1, 5..=5));
    bench.gets(Unlock, write((2, 1), 1, 0..=0));
    bench.gets(TRIES, write((3, 1), 1, 0..=5));
    bench.finish();
}

/// A delegation that was given back before its news arrived is not taken for the answer to the next opening.
pub(super) fn p1_news_of_an_earlier_opening_is_void() {
    let mut bench = Bench::sharing();
    bench.cut(1, 2);
    bench.asks(TRIES, write((2, 1), 2, 0..=0));
    bench.unmount(2);
    bench.gets(TRIES, write((3, 1), 2, 0..=0));
    bench.cluster.hosts.cut[0].remove(node(2));
    bench.cut(2, 1);
    let again = bench.asks(TRIES, write((2, 1), 2, 0..=0));
    bench.mend();
    bench.expect(again, Some(Busy));
    bench.finish();
}

/// A close takes away the locks that other threads get while it is under way, so none of them is reported as granted.
pub(super) fn p1_lock_that_a_close_overtakes_is_refused() {
    let mut bench = Bench::sharing();
    bench.gets(TRIES, write((3, 1), 1, 0..=0));
    bench.gets(TRIES, write((2, 1), 1, 9..=9));
    let granted = bench.asks(WAITS, write((2, 1), 1, 0..=0));
    bench.cut(1, 2);
    bench.gets(Unlock, write((3, 1), 1, 0..=0));
    let (tried, waited) = (bench.asks(TRIES, write((2, 1), 1, 2..=2)), bench.asks(WAITS, write((2, 1), 1, 4..=4)));
    bench.asks(Close, write((2, 1), 1, 0..=0));
    bench.mend();
    [granted, tried, waited].into_iter().for_each(|ticket| bench.expect(ticket, Some(Busy)));
    bench.gets(TRIES, write((3, 1), 1, 0..=9));
    bench.finish();
}

/// The kernel would give the answer for a delegated file to an earlier request that waits for the coordinator.
pub(super) fn p1_answers_keep_the_order_of_their_requests() {
    let mut bench = Bench::sharing();
    bench.gets(TRIES, write((2, 2), 2, 9..=9));
    bench.cut(1, 2);
    let tickets = [1, 2].map(|inode| bench.asks(TRIES, write((2, 1), inode, 0..=0)));
    tickets.into_iter().for_each(|ticket| bench.expect(ticket, None));
    bench.mend();
    tickets.into_iter().for_each(|ticket| bench.expect(ticket, Some(Done)));
    bench.finish();
}

/// A close has returned before it is carried out, so the next process must find its bytes free.
pub(super) fn p1_requests_for_a_file_start_in_order() {
    let mut bench = Bench::sharing();
    bench.gets(TRIES, write((2, 1), 1, 0..=0));
    bench.call(TRIES, write((2, 1), 1, 2..=2));
    bench.call(Close, write((2, 1), 1, 0..=0));
    bench.gets(TRIES, write((2, 2), 1, 0..=0));
    bench.finish();
}

/// The answer to a downgrade is lost, and a reader comes in. In the next term a writer asks first for other bytes of
/// that downgrade.
pub(super) fn p1_downgrade_in_doubt_comes_first() {
    let mut bench = Bench::sharing();
    bench.gets(TRIES, write((2, 1), 1, 0..=4));
    bench.cut(1, 2);
    let downgrade = bench.asks(TRIES, read((2, 1), 1, 0..=9));
    bench.gets(TRIES, read((1, 1), 1, 0..=0));
    bench.new_term(3);
    let writer = bench.asks(TRIES, write((3, 1), 1, 9..=9));
    bench.mend();
    bench.expect(downgrade, Some(Done));
    bench.expect(writer, Some(Busy));
    bench.finish();
}

/// The grant of a downgrade that has waited is lost, and a writer's wait for some of its bytes is reported first.
pub(super) fn p1_waiting_downgrade_in_doubt_comes_first() {
    let mut bench = Bench::sharing();
    bench.gets(TRIES, write((2, 1), 1, 0..=4));
    bench.gets(TRIES, write((3, 1), 1, 9..=9));
    let downgrade = bench.asks(WAITS, read((2, 1), 1, 0..=9));
    bench.cut(1, 2);
    bench.gets(Unlock, write((3, 1), 1, 9..=9));
    bench.gets(TRIES, read((1, 1), 1, 0..=0));
    bench.asks(WAITS, write((3, 1), 1, 9..=9));
    bench.new_term(2);
    bench.signal(2, downgrade);
    bench.mend();
    bench.expect(downgrade, Some(Done));
    bench.finish();
}

/// Another thread unlocks a part of a downgrade whose grant is lost, and a writer gets that part.
pub(super) fn p1_downgrade_in_doubt_outlasts_an_unlock_in_doubt() {
    let mut bench = Bench::sharing();
    bench.gets(TRIES, write((2, 1), 1, 0..=5));
    bench.gets(TRIES, write((3, 1), 1, 9..=9));
    let downgrade = bench.asks(WAITS, read((2, 1), 1, 0..=9));
    bench.cut(1, 2);
    bench.gets(Unlock, write((3, 1), 1, 9..=9));
    bench.asks(Unlock, write((2, 1), 1, 5..=9));
    bench.gets(TRIES, read((1, 1), 1, 0..=0));
    bench.gets(TRIES, write((3, 1), 1, 9..=9));
    bench.new_term(2);
    bench.signal(2, downgrade);
    bench.mend();
    bench.expect(downgrade, Some(Done));
    bench.finish();
}

/// A downgrade that no coordinator can have granted leaves the write lock as it is.
pub(super) fn p1_downgrade_with_a_conflict_is_not_repeated() {
    let mut bench = Bench::sharing();
    bench.gets(TRIES, write((2, 1), 1, 0..=4));
    bench.gets(TRIES, write((3, 1), 1, 9..=9));
    bench.cut(2, 1);
    let downgrade = bench.asks(TRIES, read((2, 1), 1, 0..=9));
    bench.new_term(2);
    bench.mend();
    bench.expect(downgrade, Some(Busy));
    bench.is_refused(read((1, 1), 1, 0..=0));
    bench.finish();
}

/// An unlock or a close lets a downgrade of another node in, and both answers are lost.
pub(super) fn p1_release_in_doubt_is_left_out_of_the_report() {
    for release in [Unlock, Close] {
        let mut bench = Bench::sharing();
        bench.gets(TRIES, write((2, 1), 1, 9..=9));
        bench.gets(TRIES, write((3, 1), 1, 0..=4));
        [2, 3].into_iter().for_each(|id| bench.cut(1, id));
        bench.asks(release, write((2, 1), 1, 9..=9));
        let downgrade = bench.asks(TRIES, read((3, 1), 1, 0..=9));
        bench.gets(TRIES, read((1, 1), 1, 0..=0));
        bench.new_term(3);
        bench.mend();
        bench.expect(downgrade, Some(Done));
        bench.finish();
    }
}

/// All frames that once delegated a file to a node arrive again, in a later term or after a reboot of that node. It is
/// opening the file once more, and has not heard from its coordinator.
pub(super) fn p1_frames_of_an_earlier_term_or_incarnation_are_void() {
    for reboots in [false, true] {
        let mut bench = Bench::new();
        bench.cluster.hosts.recording = Some(Vec::new());
        bench.gets(TRIES, write((2, 1), 1, 0..=0));
        let late = bench.cluster.hosts.recording.take().unwrap_or_default();
        bench.unmount(2);
        bench.gets(TRIES, write((3, 1), 1, 0..=0));
        match reboots {
            true => bench.cluster.join(node(2), LOCKS, false),
            false => bench.cluster.new_term(node(1)),
        }
        bench.cut(1, 2);
        bench.cut(2, 1);
        bench.activate();
        let ticket = bench.asks(TRIES, write((2, 1), 1, 0..=0));
        for datagram in late {
            bench.cluster.hosts.deliver(datagram);
            bench.run(1);
        }
        bench.mend();
        bench.expect(ticket, Some(Busy));
        bench.finish();
    }
}

/// Random worlds, for the rules about lost, repeated and late frames.
pub(super) fn p1_dense_worlds_have_one_holder() {
    for seed in 1..=16 {
        if let (Some(violation), _) = dense::run(seed, false) {
            panic!("{} at {} us of seed {seed}: {}", violation.checker, violation.at, violation.text);
        }
    }
}

/// Both ends of a split read lock keep writers out, of the same node too, and so does either end alone.
pub(super) fn p1_ranges_of_other_owners_conflict() {
    let mut bench = Bench::sharing();
    bench.gets(TRIES, read((2, 1), 1, 0..=9));
    bench.gets(Unlock, read((2, 1), 1, 4..=5));
    bench.is_refused(write((2, 2), 1, 0..=0));
    bench.is_refused(write((3, 1), 1, 9..=9));
    let waiter = bench.asks(WAITS, write((3, 1), 1, 0..=9));
    bench.gets(Unlock, read((2, 1), 1, 0..=3));
    bench.expect(waiter, None);
    bench.gets(Unlock, read((2, 1), 1, 6..=9));
    bench.expect(waiter, Some(Done));
    bench.finish();
}

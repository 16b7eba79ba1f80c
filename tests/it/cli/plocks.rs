//! The output of `plocks`, the events and the health about POSIX locks.

use std::fmt::Write;

use quorate::base::lockspace::LockspaceName;
use quorate::base::trace::Ring;
use quorate::base::{KERNEL_USER, Plock, PlockRequest, PlockResult};
use quorate::cluster::plocks::report::{Fault, Limit, Notice, ROWS_MAX, Report};
use quorate::config::{LOCKS, Locks};
use quorate::drv::sys::Mappings;
use quorate::heuristics::Outcome;
use quorate::ui::health;
use quorate::ui::render::render;
use quorate::ui::{AgentEvent, Form, LockspaceInfo, LockspaceState, Snapshot, Topic, answer};

use crate::support::plocks::{Nodes, TRIES, WAITS, byte};
use crate::support::scene::{self, active, cluster, set};
use crate::support::text::{fits, golden, sorted_json};

const SMALL: Locks = Locks { max: 1024, max_per_user: 600, max_per_owner: 100, edeadlk: false };

fn storage() -> LockspaceName {
    LockspaceName::new("storage").unwrap()
}

fn with_snapshot<T>(report: &Report, events: &Ring<AgentEvent>, run: impl FnOnce(&Snapshot<'_>) -> T) -> T {
    let (cluster, status) = (cluster(), active());
    let lockspace = LockspaceInfo {
        name: storage(),
        id: storage().id(),
        members: set(&[1, 2, 3]),
        change: (12, 3),
        state: LockspaceState::Running,
        waits: None,
        since_ms: 90_000,
        error: None,
        unfenced: None,
    };
    let tracker = scene::tried(&cluster, 1, |_| Outcome::Good);
    scene::with_plocks(&status, &cluster, (&tracker, events), (&[], &[lockspace], report), run)
}

fn shown(topic: Topic, form: Form, snapshot: &Snapshot<'_>) -> String {
    let mut text = String::new();
    render(topic, form, snapshot, &mut text).unwrap();
    text
}

/// The reasons for bad health that are about POSIX locks.
fn reasons(report: &Report) -> String {
    let mut text = String::new();
    let emit: health::Emit<'_> = &mut |reason, clause| match reason.trouble.as_str() {
        name if name.starts_with("locks") => write!(text, "{name}: {clause}"),
        _ => Ok(()),
    };
    with_snapshot(report, &Ring::new(), |snapshot| health::reasons(snapshot, emit).unwrap());
    text
}

/// Locks every other byte of a file for this owner on node 2. Returns the number of those that were granted.
fn fill(nodes: &mut Nodes<Mappings>, owner: u64, count: u64) -> usize {
    (0..count).filter(|at| nodes.ask(TRIES, &byte(2, owner, owner, 2 * at))[0].2 == PlockResult::Done).count()
}

#[test]
fn locks_and_their_holders_are_shown() {
    let (mut text, mut objects) = (String::new(), String::new());
    let mut show = |what: &str, report: &Report| {
        with_snapshot(report, &Ring::new(), |snapshot| {
            let plocks = shown(Topic::Plocks, Form::Text, snapshot);
            fits(&plocks);
            write!(text, "# {what}\n{plocks}").unwrap();
            answer::answer("dlm_tool plocks storage", snapshot, &mut text).unwrap();
            let json = serde_json::from_str(&shown(Topic::Plocks, Form::Json, snapshot)).unwrap();
            writeln!(objects, "{}", sorted_json(&json)).unwrap();
        });
    };
    show("no locks", &Report::new(LOCKS));
    let mut nodes = Nodes::<Mappings>::new(3, LOCKS);
    let lock = |node, owner, inode| Plock { lockspace: storage().id(), end: 99, ..byte(node, owner, inode, 0) };
    nodes.ask(TRIES, &Plock { exclusive: false, start: 5, end: i64::MAX as u64, ..byte(1, 7, 1 << 60, 0) });
    nodes.ask(TRIES, &lock(3, 8, 65));
    for (request, inodes) in [(TRIES, [66, 67]), (WAITS, [67, 66])] {
        nodes.ask(request, &lock(2, 4711, inodes[0]));
        nodes.pass(100);
        nodes.ask(request, &lock(1, 12, inodes[1]));
    }
    nodes.pass(3_000);
    show("the coordinator, whose process is in a deadlock", &nodes.report(1));
    show("a report is missing", &Report { missing_reports: set(&[3]), ..Report::new(LOCKS) });
    show("the coordinator does not answer", &Report { oldest_request_ms: Some(0), ..Report::new(LOCKS) });
    show("the pool is too small", &Report { has_overflowed: true, ..Report::new(LOCKS) });
    show("the port is taken", &Report { fault: Some(Fault::Port), ..Report::new(LOCKS) });
    show("the device has failed", &Report { fault: Some(Fault::Device), ..Report::new(LOCKS) });
    golden("plocks.txt", &text);
    golden("plocks.json", &objects);
}

#[test]
fn each_lockspace_gets_its_part_of_a_list_that_is_cut_short() {
    let mut nodes = Nodes::<Mappings>::new(2, LOCKS);
    assert_eq!(fill(&mut nodes, 1, 2 * ROWS_MAX as u64), 2 * ROWS_MAX);
    nodes.ask(TRIES, &Plock { lockspace: storage().id(), ..byte(2, 2, 66, 0) });
    with_snapshot(&nodes.report(2), &Ring::new(), |snapshot| {
        let text = shown(Topic::Plocks, Form::Text, snapshot);
        assert!(text.contains("inode 66 in storage") && text.contains("\nand more; "), "{text}");
    });
}

/// All of this is seen on a node other than that of the holders.
#[test]
fn the_health_warns_before_a_limit_is_reached() {
    let mut nodes = Nodes::<Mappings>::new(3, SMALL);
    let verdict = |nodes: &mut Nodes<Mappings>| {
        nodes.pass(1_000);
        reasons(&nodes.report(3))
    };
    assert_eq!((fill(&mut nodes, 1, 69), verdict(&mut nodes).as_str()), (69, ""));
    assert_eq!(fill(&mut nodes, 1, 200), 100);
    assert_eq!(verdict(&mut nodes), "locks: process 1 on my-vm2 (node 2) has 100 of 100 POSIX locks");
    assert_eq!((2..9).map(|owner| fill(&mut nodes, owner, 100)).sum::<usize>(), 500);
    assert_eq!(verdict(&mut nodes), "locks: user 1000 on my-vm2 (node 2) has 600 of 600 POSIX locks");
    (0..120).for_each(|owner| _ = nodes.ask(TRIES, &byte(1, owner, 99, owner)));
    assert_eq!(verdict(&mut nodes), "locks: POSIX locks use 720 of 1024 entries");
    assert_eq!(nodes.report(2).notices.refused(), 300);
    (1..9).for_each(|owner| _ = nodes.ask(PlockRequest::Close, &byte(2, owner, owner, 0)));
    assert_eq!(verdict(&mut nodes), "");
    let stalled = Report { oldest_request_ms: Some(0), ..Report::new(SMALL) };
    assert_eq!(reasons(&stalled), "locks-stalled: requests for POSIX locks are not answered");
}

#[test]
fn events_name_the_process_and_the_limit() {
    let mut events = Ring::new();
    for notice in [
        Notice::Refused { pid: 4711, user: 65534, limit: Limit::User },
        Notice::Refused { pid: 4711, user: KERNEL_USER, limit: Limit::Pool },
        Notice::NotSplit { pid: 4711, user: 0, limit: Limit::Owner },
        Notice::Deadlock { pid: 4711, inode: 66 },
    ] {
        events.record(95_000, AgentEvent::Plock(notice));
    }
    let text = with_snapshot(&Report::new(LOCKS), &events, |snapshot| shown(Topic::Events, Form::Text, snapshot));
    fits(&text);
    golden("plock-events.txt", &text);
}

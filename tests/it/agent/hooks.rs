//! Hooks: programs that the agent runs on events. Real agents with emulated disks, and programs that fail and hang.

use std::fs;
use std::process::Command;
use std::sync::Mutex;

use quorate::agent::operator::hooks::Hooks;
use quorate::api::Client;
use quorate::api::report::Status;
use quorate::base::limits::HOOK_QUEUE_MAX;
use quorate::base::trace::Entry;
use quorate::cluster::trace::Trace;
use quorate::config::Hook;
use quorate::config::hook::{Kind, Kinds};
use quorate::ui::AgentEvent;

use crate::support::lab::Lab;
use crate::support::process::{wait_for, wait_until};
use crate::support::scene;

/// Appends the event to the node's file in the directory `$0`.
const NOTES: &str = "echo \"$QUORATE_EVENT $QUORATE_NODE $QUORATE_NODE_ID of $QUORATE_MEMBERS\" >> $0/$QUORATE_SELF";

/// A cluster without a quorum disk. `hooks` receives the path of its directory.
fn lab(name: &str, nodes: u8, hooks: impl FnOnce(&str) -> Vec<Hook>) -> Lab {
    let mut lab = Lab::new(name, nodes, |cluster| cluster.qdisk = None);
    lab.cluster.hooks.extend(hooks(lab.dir.to_str().unwrap()));
    lab.write_config("config", &lab.cluster);
    lab
}

/// The events that this node's hooks received, in order.
fn events(lab: &Lab, node: u8) -> Vec<String> {
    let text = fs::read_to_string(lab.dir.join(format!("my-vm{node}"))).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// Waits for an event after the first `after` ones. Returns the number of events up to it.
fn wait_event(lab: &Lab, node: u8, after: usize, line: &str) -> usize {
    let place = wait_for(&format!("`{line}` after {after} events on node {node}"), || {
        let events = events(lab, node);
        let place = events.iter().skip(after).position(|event| event == line);
        place.ok_or(events)
    });
    after + place + 1
}

fn hook(on: Kinds, args: &[&str], timeout_ms: u32) -> Hook {
    Hook { on, command: args.join("\0").as_str().try_into().unwrap(), timeout_ms }
}

#[test]
fn hooks_are_informed_of_joins_leaves_and_fences() {
    let lab = lab("hooks-nodes", 3, |dir| vec![hook(Kinds::ALL, &["/bin/sh", "-c", NOTES, dir], 10_000)]);
    let (_first, _second) = (lab.start(1), lab.start(2));
    let open = wait_event(&lab, 1, 0, "gate-open my-vm1 1 of 1 2");
    let start = &events(&lab, 1)[..open];
    let of = |kind: &str| start.iter().position(|line| line.starts_with(kind)).unwrap_or_else(|| panic!("{start:?}"));
    assert!(of("quorate ") < of("active ") && of("active ") < of("node-joined my-vm1 1 "), "{start:?}");

    let mut third = lab.start(3);
    let joined = wait_event(&lab, 1, open, "node-joined my-vm3 3 of 1 2 3");
    wait_event(&lab, 2, 0, "node-joined my-vm3 3 of 1 2 3");
    wait_event(&lab, 3, 0, "gate-open my-vm3 3 of 1 2 3");
    assert!(!events(&lab, 3).iter().any(|line| line.starts_with("node-joined my-vm1")), "it had joined before");

    // The request is refused until node 3 hears both others, because either one alone has no quorum.
    wait_until("node 3 is allowed to leave", || lab.quorate(3, &["leave", "--yes"]).0 == Some(0));
    let left = wait_event(&lab, 1, joined, "node-left my-vm3 3 of 1 2");
    assert_eq!(third.wait_end(), Some(0));
    wait_event(&lab, 3, 0, "node-left my-vm3 3 of 1 2 3");
    assert!(!events(&lab, 1).iter().any(|line| line.contains("fenc")), "{:?}", events(&lab, 1));

    let mut third = lab.start(3);
    let again = wait_event(&lab, 1, left, "node-joined my-vm3 3 of 1 2 3");
    third.child.kill().unwrap();
    let fencing = wait_event(&lab, 1, again, "fencing my-vm3 3 of 1 2");
    let fenced = wait_event(&lab, 1, fencing, "node-fenced my-vm3 3 of 1 2");
    wait_event(&lab, 2, 0, "node-fenced my-vm3 3 of 1 2");
    let between = &events(&lab, 1)[fencing..fenced];
    assert!(between.iter().any(|line| line.starts_with("active ")), "the activation completes a fence: {between:?}");
    assert!(!lab.quorate(1, &["status", "-v"]).1.contains("hook["));
}

/// A hook that notes the health.
fn pager(dir: &str) -> Vec<Hook> {
    let script = "echo \"$QUORATE_HEALTH\" >> $0/$QUORATE_SELF";
    vec![hook(Kinds::NONE.with(Kind::Health), &["/bin/sh", "-c", script, dir], 10_000)]
}

#[test]
fn a_page_gets_its_all_clear_after_all_nodes_have_crashed() {
    let lab = lab("hooks-all-clear", 3, pager);
    let mut agents = [1, 2, 3].map(|node| lab.start(node));
    wait_until("node 3 has joined", || lab.quorate(3, &["gate"]).0 == Some(0));
    agents[2].child.kill().unwrap();
    let paged = wait_event(&lab, 1, 0, "degraded");
    agents[0].wait_line("health done in");
    drop(agents);
    let _agents = [1, 2, 3].map(|node| lab.start(node));
    wait_event(&lab, 1, paged, "ok");
    assert_eq!((paged, events(&lab, 3)), (1, Vec::new()), "a boot without an open page runs no hook");
}

#[test]
fn a_restarted_agent_sends_no_all_clear_while_the_node_is_still_missing() {
    let lab = lab("hooks-early-all-clear", 3, pager);
    let mut agents = [1, 2, 3].map(|node| lab.start(node));
    wait_until("node 3 has joined", || lab.quorate(3, &["gate"]).0 == Some(0));
    agents[2].child.kill().unwrap();
    let paged = wait_event(&lab, 1, 0, "degraded");
    agents[0].wait_line("health done in");
    drop(agents);
    let _agents = [1, 2].map(|node| lab.start(node));
    wait_until("node 1 has joined", || lab.quorate(1, &["gate"]).0 == Some(0));
    // The agent looks at its health once a second.
    let uptime_ms = || Client::new(Some(&lab.socket(1))).report::<Status>().unwrap().uptime_ms;
    let joined_ms = uptime_ms();
    wait_until("the agent has looked three times", || uptime_ms() > joined_ms + 3_000);
    assert!(events(&lab, 1).iter().all(|event| event != "ok"), "{:?}", events(&lab, 1));
    let _third = lab.start(3);
    wait_event(&lab, 1, paged, "ok");
}

#[test]
fn a_test_alarm_pages_and_tells_whether_the_hook_has_failed() {
    let script = "echo \"$QUORATE_HEALTH\" >> $0/$QUORATE_SELF; [ ! -e $0/broken ]";
    let lab =
        lab("hooks-test", 1, |dir| vec![hook(Kinds::NONE.with(Kind::Health), &["/bin/sh", "-c", script, dir], 10_000)]);
    let _agent = lab.start(1);
    wait_until("the node has joined", || lab.quorate(1, &["gate"]).0 == Some(0));
    assert_eq!(lab.quorate(1, &["test-alarm"]).0, Some(0));
    assert_eq!(events(&lab, 1)[0], "degraded");
    wait_event(&lab, 1, 1, "ok");
    fs::write(lab.dir.join("broken"), "").unwrap();
    assert_eq!(lab.quorate(1, &["test-alarm"]).0, Some(1));
    assert_eq!(lab.quorate(1, &["check"]).0, Some(1));
}

#[test]
fn a_test_alarm_does_not_fail_for_another_hook() {
    let broken = hook(Kinds::NONE.with(Kind::GateOpen), &["/bin/false"], 10_000);
    let lab = lab("hooks-test-other", 1, |dir| [vec![broken], pager(dir)].concat());
    let _agent = lab.start(1);
    wait_until("the other hook has failed", || lab.quorate(1, &["status", "-v"]).1.contains("hook[1] has failed"));
    assert_eq!(lab.quorate(1, &["test-alarm"]).0, Some(0));
}

/// Otherwise the first hook, which is not told of its own failure, would get an all-clear.
#[test]
fn each_hook_that_has_failed_is_a_reason() {
    let lab = lab("hooks-both", 1, |_| vec![hook(Kinds::ALL, &["/bin/false"], 10_000); 2]);
    let _agent = lab.start(1);
    wait_until("both are named", || {
        let status = lab.quorate(1, &["status", "-v"]).1;
        status.contains("ALARM: hook[1] has failed") && status.contains("ALARM: hook[2] has failed")
    });
}

#[test]
fn a_hook_that_fails_at_its_all_clear_still_gets_one_and_does_not_page_about_itself() {
    let script = "echo \"$QUORATE_HEALTH\" >> $0/$QUORATE_SELF; [ $QUORATE_HEALTH != ok ] || [ -e $0/mended ]";
    let on = Kinds::NONE.with(Kind::Health);
    let lab = lab("hooks-no-all-clear", 1, |dir| vec![hook(on, &["/bin/sh", "-c", script, dir], 10_000)]);
    let mut agent = lab.start(1);
    wait_until("the node has joined", || lab.quorate(1, &["gate"]).0 == Some(0));
    // The second test ends the wait before the next attempt, so a page about the first failure would show.
    for _ in 0..2 {
        assert_eq!(lab.quorate(1, &["test-alarm"]).0, Some(0));
        agent.wait_line("health failed with exit code 1");
        wait_until("the health tells", || lab.quorate(1, &["check"]).1.contains("has failed"));
    }
    drop(agent);
    assert_eq!(events(&lab, 1), ["degraded", "ok", "degraded", "ok"]);
    fs::write(lab.dir.join("mended"), "").unwrap();
    lab.start(1).wait_line("health done in");
    assert_eq!(events(&lab, 1)[4..], ["ok"]);
}

#[test]
fn a_hanging_hook_is_killed_and_delays_no_other() {
    let lab = lab("hooks-hang", 1, |dir| {
        let gate = Kinds::NONE.with(Kind::Quorate).with(Kind::GateOpen);
        vec![
            // The timeout is long enough for the output on a busy machine.
            hook(gate, &["/bin/sh", "-c", "echo $$; trap '' TERM; sleep 1000 & echo $!; wait"], 3_000),
            hook(Kinds::ALL, &["/bin/sh", "-c", NOTES, dir], 10_000),
            hook(gate, &["/bin/sh", "-c", "echo no $0; echo \"$QUORATE_TEXT\"; exit 3", "mail"], 10_000),
            hook(gate, &["/nonexistent/program"], 10_000),
            hook(gate, &["/bin/sh", "-c", "kill -SEGV $$"], 10_000),
            // Shows that a hook does not inherit the agent's environment.
            hook(Kinds::NONE.with(Kind::GateOpen), &["/bin/sh", "-c", "echo \"$CARGO_PKG_NAME,$PATH\""], 10_000),
        ]
    });
    let mut agent = lab.start(1);
    wait_event(&lab, 1, 0, "gate-open my-vm1 1 of 1");
    assert_eq!(lab.quorate(1, &["status", "-v"]).0, Some(0));
    // The first hook receives the second event only after it was killed for the first one.
    let mut lines = Vec::new();
    let mut pids = Vec::new();
    while pids.len() < 4 {
        let line = agent.wait_line("hook[");
        if let Some(pid) = line.split("hook[1]: ").nth(1) {
            pids.push(pid.to_owned());
        }
        lines.push(line);
    }
    let at = |part: &str| {
        let found = lines.iter().position(|line| line.contains(part));
        found.unwrap_or_else(|| panic!("no `{part}` in {lines:#?}"))
    };
    let late = |kind| format!("hook[1] (/bin/sh): {kind} killed after the timeout of 3000 ms");
    assert!(at(&late("quorate")) < at(&late("gate-open")));
    for pid in &pids {
        wait_for("the killed process has exited", || {
            let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            let state = stat.rsplit(") ").next().and_then(|rest| rest.chars().next());
            matches!(state, None | Some('Z' | 'X')).ok_or(stat)
        });
    }
    at("hook[2] (/bin/sh): gate-open done in ");
    at("hook[3] (/bin/sh): quorate failed with exit code 3 after ");
    assert!(at("hook[3]: no mail") < at("hook[3]: Quorum reached."));
    at("hook[4] (/nonexistent/program): cannot run the program for quorate: No such file or directory (os error 2); \
         check");
    at("hook[5] (/bin/sh): quorate killed by signal 11 after ");
    at("hook[6]: ,/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    assert!(lab.quorate(1, &["status", "-v"]).1.contains("ALARM: hook[1] has failed"));
}

/// A logger that keeps the lines.
struct Lines(Mutex<Vec<String>>);

impl log::Log for Lines {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }
    fn log(&self, record: &log::Record<'_>) {
        self.0.lock().unwrap().push(record.args().to_string());
    }
    fn flush(&self) {}
}

/// The hook is blocked in its first event while three more arrive than the queue holds.
#[test]
fn a_full_queue_drops_its_oldest_events_and_logs_that() {
    static LINES: Lines = Lines(Mutex::new(Vec::new()));
    log::set_logger(&LINES).unwrap();
    log::set_max_level(log::LevelFilter::Info);
    let dir = std::env::temp_dir().join(format!("quorate-hooks-slow-{}", std::process::id()));
    fs::create_dir_all(&dir).unwrap();
    assert!(Command::new("mkfifo").arg(dir.join("bell")).status().unwrap().success());
    let mut cluster = scene::cluster();
    let script = "[ -e $0/rung ] || read ring < $0/bell; echo \"$QUORATE_TEXT\" >> $0/told";
    let args = ["/bin/sh", "-c", script, dir.to_str().unwrap()];
    let on = Kinds::NONE.with(Kind::Inquorate);
    cluster.hooks.push(hook(on, &args, 60_000)).unwrap();
    let mut hooks = Hooks::start(&cluster, scene::node(1), &dir).unwrap();
    let events = HOOK_QUEUE_MAX as u32 + 4;
    scene::with(&scene::active(), &cluster, |snapshot| {
        for have in 1..=events {
            let what = AgentEvent::Core(Trace::Inquorate { have, need: 100 });
            hooks.on_event(snapshot, &Entry { number: have.into(), at_ms: 0, times: 1, what });
            hooks.turn();
        }
        // The hook is not registered for this event.
        let what = AgentEvent::Core(Trace::Quorate);
        hooks.on_event(snapshot, &Entry { number: u64::from(events) + 1, at_ms: 0, times: 1, what });
    });
    assert!(!hooks.are_idle());
    // Blocks until the first program reads from the FIFO. The next one starts only in `turn`, so it sees the file
    // `rung`.
    fs::write(dir.join("bell"), "ring\n").unwrap();
    fs::write(dir.join("rung"), "").unwrap();
    wait_until("all events are processed", || {
        hooks.turn();
        hooks.are_idle()
    });
    let want = [1].into_iter().chain(5..=events);
    let want: String =
        want.map(|have| format!("Lost quorum: {have} votes present, 100 needed; activity is blocked.\n")).collect();
    assert_eq!(fs::read_to_string(dir.join("told")).unwrap(), want.replace(" 1 votes", " 1 vote"));
    let lines = LINES.0.lock().unwrap();
    let of = |part: &str| lines.iter().filter(|line| line.contains(part)).count();
    let dropped = "hook[1] (/bin/sh): too slow; 16 events are waiting, dropping the oldest (inquorate)";
    assert_eq!((of(dropped), of("hook[1] (/bin/sh): 3 events were dropped")), (1, 1), "{lines:#?}");
    assert_eq!(of(": inquorate done in "), HOOK_QUEUE_MAX + 1, "{lines:#?}");
    fs::remove_dir_all(&dir).unwrap();
}

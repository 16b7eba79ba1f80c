//! The console: arbitrary keys in arbitrary pieces, and the resulting output.

use std::assert_matches;

use quorate::api::socket;
use quorate::base::Nonce;
use quorate::base::limits::NODES_MAX;
use quorate::base::trace::Ring;
use quorate::cluster::plocks::report::Report;
use quorate::cluster::trace::Trace;
use quorate::cluster::{Boot, Node, Settings};
use quorate::config::Cluster;
use quorate::config::build::Loopback;
use quorate::heuristics::Tracker;
use quorate::ui::console::{Console, OUTPUT_BYTES};
use quorate::ui::input::query::{Query, SocketQuery};
use quorate::ui::input::usage;
use quorate::ui::password::Secret;
use quorate::ui::{AgentEvent, AgentInfo, Form, Memory, Pace, ServiceInfo, Snapshot, Topic, answer};

use crate::input::Input;
use crate::values::node_id;

/// A small cluster with a quorum disk.
pub fn cluster(nodes: u8) -> Cluster {
    let qdisk = (nodes > 1).then_some("/dev/sda");
    let loopback =
        Loopback { name: "alpha", id: 0x63d2, nodes, first_port: 5405, key: [0x42; 32], data: "/dev/sdb", qdisk };
    loopback.cluster().expect("the configuration is valid")
}

/// Passes a node to `use_snapshot`.
pub fn with_snapshot<T>(
    node: &Node,
    log: &Ring<Trace>,
    cluster: &Cluster,
    now_ms: u64,
    use_snapshot: impl FnOnce(&Snapshot<'_>) -> T,
) -> T {
    let memory = Memory { arena: 1 << 20, used: 1 << 19, high_water: 1 << 19, resident: None };
    let (version, uptime_ms, cpu_ms) = ("0.1.0", now_ms, now_ms);
    let heuristics = &Tracker::new(cluster.qdisk.as_ref(), 0);
    let (drops, preempts, mounts, lockspaces, emulated) = (&[], 0, &[], &[], false);
    let plocks = &Report::new(cluster.locks);
    let agent = AgentInfo {
        cluster,
        version,
        installed: None,
        lasting: quorate::health::Subjects::ALL,
        now_ms,
        clock: Default::default(),
        uptime_ms,
        cpu_ms,
        memory,
        pace: &Pace::default(),
        drops,
        preempts,
        heuristics,
        mounts,
        lockspaces,
        plocks,
        services: ServiceInfo {
            overview: node.service_overview(),
            pending: node.pending_service_request(),
            may_request: &|request| node.may_request(request),
            ..ServiceInfo::NONE
        },
        leaving: None,
        departures: node.departures(),
        on_one_network: quorate::base::NodeSet::EMPTY,
        off_first_network: quorate::base::NodeSet::EMPTY,
        large_frames_lost: quorate::base::NodeSet::EMPTY,
        failures: &[],
        versions: &[],
        request_pending: false,
        disks: &[],
        old_key: quorate::base::NodeSet::EMPTY,
        mismatches: &[],
        is_init: true,
        in_kernel_domain: false,
        root_disk_is_in_trouble: false,
        gaps: Default::default(),
        hooks: Default::default(),
        has_watchdog: true,
        fstab: &[],
        gfs2_mounts: &[],
        without_panic: None,
        lacks_boot_marker: false,
        refused_config: None,
        config: Default::default(),
        emulated,
    };
    let mut traces = Ring::new();
    log.iter().for_each(|entry| traces.record(entry.at_ms, AgentEvent::Core(entry.what)));
    let status = node.status(now_ms);
    use_snapshot(&Snapshot { status: &status, agent: &agent, traces: &traces })
}

/// Runs a script of keys, notes and readers. One console receives the keys in pieces, another one key by key.
pub fn console(bytes: &[u8]) {
    let cluster = cluster(3);
    let boot = Boot { node: node_id(1), nonce: Nonce(1), boot_id: 1, clock_s: 7, random: 1 };
    let node = Node::new(Settings::from_cluster(&cluster), boot, 0);
    with_snapshot(&node, &Ring::new(), &cluster, 1000, |snapshot| play(bytes, snapshot));
}

fn play(bytes: &[u8], snapshot: &Snapshot<'_>) {
    let mut input = Input::new(bytes);
    let (mut chunks, mut keys) = (Console::new("alpha-1"), Console::new("alpha-1"));
    let mut locked = Console::new("alpha-1");
    locked.lock(1000);
    for now_ms in 0..64 {
        if input.is_empty() {
            break;
        }
        match input.u8() {
            // The value is the number of keys.
            count @ 0..0xe0 => {
                let mut typed = input.bytes(count.into());
                check_locked_console(&mut locked, typed, now_ms * 1000);
                let mut wanted = Vec::new();
                while !typed.is_empty() {
                    let (used, request) = chunks.feed(typed);
                    assert!((1..=typed.len()).contains(&used), "feed() made no progress");
                    for (index, &key) in typed[..used].iter().enumerate() {
                        let (one, asked) = keys.feed(&[key]);
                        assert_eq!((one, &asked), (1, &request.clone().filter(|_| index + 1 == used)));
                        if let Some(request) = asked {
                            keys.answer(&request, snapshot);
                        }
                    }
                    if let Some(request) = request {
                        chunks.answer(&request, snapshot);
                        wanted.push(request);
                    }
                    typed = &typed[used..];
                }
            }
            0xe0..0xf0 => {
                let count = input.u8();
                read(&mut chunks, &mut keys, count.into());
            }
            0xf0..0xf8 => {
                [&mut chunks, &mut keys].map(|console| console.note(format_args!("a note"))).into_iter().collect()
            }
            _ => [&mut chunks, &mut keys].map(|console| console.greet("0.1.0")).into_iter().collect(),
        }
        assert!(chunks.pending().len() <= OUTPUT_BYTES);
    }
    read(&mut chunks, &mut keys, usize::MAX);
    // Whatever was typed, ^C starts a new line, even after an incomplete escape sequence.
    assert_eq!(chunks.feed(b"\x1b[A\x03"), (4, None));
    assert_eq!(chunks.feed(b"status\r"), (7, Some(Query::Show(Topic::Status, Form::Text))));
}

/// Without the password no key may be executed as a command, and none may unlock the console.
fn check_locked_console(locked: &mut Console, keys: &[u8], now_ms: u64) {
    assert_eq!(locked.tick(now_ms), None);
    assert_eq!(locked.feed(keys), (keys.len(), None));
    locked.take_password(&mut Secret::new());
    locked.judge(false);
    assert!(locked.is_locked() && !locked.has_ended());
}

/// Reads from both consoles. Their output must be equal and must not contain terminal control sequences.
fn read(chunks: &mut Console, keys: &mut Console, mut most: usize) {
    while most > 0 && !chunks.pending().is_empty() {
        let count = chunks.pending().len().min(most);
        assert_eq!(chunks.pending()[..count], keys.pending()[..count]);
        let harmless = |byte: &u8| matches!(byte, b' '..=b'~' | b'\r' | b'\n' | 0x08 | 0x07 | 0x1b);
        assert!(chunks.pending()[..count].iter().all(harmless));
        let escapes = chunks.pending()[..count].iter().filter(|byte| **byte == 0x1b).count();
        assert!(escapes <= OUTPUT_BYTES / 6, "only a redrawn prompt may contain escape sequences");
        chunks.sent(count);
        keys.sent(count);
        most -= count;
    }
    assert!(most > 0 || chunks.pending().len() == keys.pending().len());
}

/// Checks a client's request line, as read by console and socket.
pub fn request(line: &str) {
    let cluster = cluster(3);
    let boot = Boot { node: node_id(1), nonce: Nonce(1), boot_id: 1, clock_s: 7, random: 1 };
    let node = Node::new(Settings::from_cluster(&cluster), boot, 0);
    with_snapshot(&node, &Ring::new(), &cluster, 1000, |snapshot| {
        let mut out = heapless::String::<{ socket::ANSWER_BYTES_MAX }>::new();
        assert!(answer::answer(line, snapshot, &mut out).is_ok());
        let (head, body) = out.split_once('\n').expect("a first line");
        let code = head.strip_prefix("quorate 2 ").and_then(|code| code.parse::<u8>().ok());
        // Machine-readable queries have replies of their own.
        let SocketQuery::Console(query) = SocketQuery::parse(line) else { return assert!(code.is_some()) };
        match query {
            Query::Show(_, form) => {
                assert_matches!(code, Some(0 | 1), "{head}");
                assert!(form == Form::Text || serde_json::from_str::<serde_json::Value>(body).is_ok());
            }
            Query::Help | Query::HelpOn(_) | Query::Explain(_) => assert_eq!(code, Some(0)),
            Query::Declined(_) => return assert_eq!(code, Some(1)),
            Query::Metrics | Query::Config | Query::ConfigStatus(_) | Query::Rhcs(_) | Query::Do(_) => {
                assert_matches!(code, Some(0 | 1), "{line:?}")
            }
            // Only commands send it, so `help` does not list its first word.
            Query::May(_) => return assert_matches!(code, Some(0 | 1), "{line:?}"),
            Query::Names | Query::Empty | Query::Misused(_) | Query::Unknown => assert_eq!(code, Some(2)),
        }
        let first = line.split_ascii_whitespace().next();
        let printed = first.is_none_or(|word| matches!(word, "?" | "expected") || usage::of(word).is_some());
        assert!(printed || code == Some(2), "an unknown command was executed");
    });
    const { assert!(NODES_MAX == 64) };
}

//! Replies to commands from the socket or the console, including refusals.

use std::fmt::Write as _;

use quorate::api::{Exit, State, reply};
use quorate::cluster::requests::RequestRefused;
use quorate::cluster::status::Status;
use quorate::config::Mount;
use quorate::ui::console::Console;
use quorate::ui::input::query::Query;
use quorate::ui::input::usage;
use quorate::ui::render::render;
use quorate::ui::snapshot::Leaving;
use quorate::ui::{AgentInfo, Form, Snapshot, Topic, answer};

use crate::support::scene::{self, active, blocked, cluster, set, view_id, with};
use crate::support::text::{fits, golden};

/// The requests of `quorate mount`.
#[test]
fn may_mount_answers_with_the_reason_of_a_closed_gate() {
    let mut cluster = cluster();
    let kind = "gfs2".try_into().unwrap();
    let (device, directory) = ("lun:0".try_into().unwrap(), "/storage".try_into().unwrap());
    cluster.mounts.push(Mount { device, directory, kind, options: "noatime".try_into().unwrap() }).unwrap();
    let ask = |status: &Status, query: &str| with(status, &cluster, |snapshot| scene::reply(query, snapshot));
    assert_eq!(ask(&active(), "may mount").state, State::Done);
    let later = Status { gate_open: Some(view_id()), ..blocked() };
    for (status, query, state, text) in [
        (blocked(), "may mount", State::Waiting, "Storage is not available; waiting for votes: 2 present, 5 needed."),
        (later, "may mount", State::Waiting, "New mounts are waiting for votes"),
        (active(), "mount /other", State::Failed, "the configuration has no mount for /other; name the device"),
    ] {
        let reply = ask(&status, query);
        assert!(reply.state == state && reply.text.starts_with(text), "{reply:?}");
    }
    let mount = reply::Mount { device: "lun:0".into(), kind: "gfs2".into(), options: "noatime".into() };
    assert_eq!(ask(&active(), "mount /storage").into_value(), Ok(mount));
}

#[test]
fn the_gate_counts_as_closed_without_its_boot_marker() {
    with(&active(), &cluster(), |snapshot| {
        let snapshot = &Snapshot { agent: &AgentInfo { lacks_boot_marker: true, ..*snapshot.agent }, ..*snapshot };
        for query in ["may mount", "wait active", "wait mounted"] {
            let reply = scene::reply::<()>(query, snapshot);
            assert!(reply.state == State::Waiting && reply.text.contains("/run/quorate"), "{reply:?}");
        }
        let mut status = String::new();
        render(Topic::Details, Form::Text, snapshot, &mut status).unwrap();
        assert!(status.starts_with("Health: critical") && status.contains("Storage: must not"), "{status}");
    });
}

#[test]
fn console_and_socket_give_the_same_answer() {
    let cluster = cluster();
    with(&active(), &cluster, |snapshot| {
        let mut console = Console::new("my-vm1");
        console.greet("0.1.0");
        // No user is there to page through the output.
        assert_eq!(console.feed(b"terminal length 0\r").1, None);
        for (command, request) in [("help", Query::Help), ("nodes", Query::Show(Topic::Nodes, Form::Text))] {
            let (_, got) = console.feed(format!("{command}\r").as_bytes());
            assert_eq!(got.as_ref(), Some(&request));
            console.answer(&request, snapshot);
        }
        golden("console.txt", &String::from_utf8(console.pending().to_vec()).unwrap().replace('\r', ""));
        let (mut rendered, mut answered) = (String::new(), String::new());
        render(Topic::Nodes, Form::Text, snapshot, &mut rendered).unwrap();
        answer::answer("nodes", snapshot, &mut answered).unwrap();
        assert_eq!(answered, format!("quorate 2 0\n{rendered}"));
        for shell in [false, true] {
            let mut list = String::new();
            usage::help(shell, &mut list).unwrap();
            fits(&list);
        }
    });
}

#[test]
fn the_answer_carries_the_exit_code() {
    let cluster = cluster();
    let code = |status: &Status, request: &str| {
        let mut text = String::new();
        scene::in_image(status, &cluster, |snapshot| answer::answer(request, snapshot, &mut text)).unwrap();
        text.lines().next().unwrap().strip_prefix("quorate 2 ").unwrap().parse::<u8>().unwrap()
    };
    assert_eq!(code(&active(), "status json"), Exit::Ok.code());
    assert_eq!(code(&blocked(), "status"), Exit::No.code());
    assert_eq!(code(&blocked(), "nodes"), Exit::Ok.code());
    assert_eq!(code(&active(), "poweroff now"), Exit::Usage.code());
    assert_eq!(code(&active(), "reboot"), Exit::Ok.code());
    assert_eq!(code(&active(), "events since x"), Exit::Usage.code());
    assert_eq!(code(&active(), "events since 0"), Exit::Ok.code());
}

/// `quorate console` asks for the events from the number that it received with the previous ones.
#[test]
fn events_since_returns_only_newer_events() {
    let cluster = cluster();
    with(&active(), &cluster, |snapshot| {
        let ask = |from: u64| {
            let events = scene::reply::<reply::Events>(&format!("events since {from}"), snapshot);
            (events.value.unwrap().next, events.text.lines().map(str::to_owned).collect::<Vec<_>>())
        };
        let (next, all) = ask(0);
        assert_eq!(all.len(), snapshot.traces.iter().count() + 1, "the first answer ends with the time and its zone");
        assert_eq!(ask(next), (next, vec![]));
        assert_eq!(ask(next - 1), (next, vec![all[all.len() - 2].clone()]));
    });
}

/// A request is accepted, or refused with the reason and a remedy.
#[test]
fn invalid_requests_are_refused() {
    let mut text = String::new();
    let votes = RequestRefused::Votes { have: 2, need: 3 };
    let pending = RequestRefused::Pending(quorate::base::NodeId::new(4).unwrap());
    let cases: [(&str, Option<RequestRefused>); 23] = [
        ("may fence my-vm3", None),
        ("may fence 5", Some(votes)),
        ("may admit my-vm3", None),
        ("may leave now", None),
        ("fence my-vm3", None),
        ("fence 3", None),
        ("fence 64", None),
        ("fence nobody", None),
        ("fence my-vn3", None),
        ("fence my-vm5", Some(votes)),
        ("fence my-vm3", Some(RequestRefused::NotMember)),
        ("fence my-vm3", Some(RequestRefused::NotActive)),
        ("fence my-vm3", Some(RequestRefused::Runs)),
        ("fence my-vm3", Some(votes)),
        ("fence my-vm3", Some(pending)),
        ("leave", Some(pending)),
        ("leave now", Some(pending)),
        ("leave now", Some(votes)),
        ("leave", None),
        ("leave", Some(votes)),
        ("leave", Some(RequestRefused::NotActive)),
        ("confirm-off my-vm3", None),
        ("confirm-off nobody", None),
    ];
    for (line, fence_refused) in cases {
        let (cluster, mut status) = (cluster(), active());
        status.nodes.iter_mut().for_each(|node| node.fence_refused = fence_refused);
        scene::with(&status, &cluster, |snapshot| {
            let mut answer = String::new();
            answer::answer(line, snapshot, &mut answer).unwrap();
            fits(&answer);
            writeln!(text, "# {line}: {fence_refused:?}\n{}", answer.trim_end()).unwrap();
        });
    }
    golden("orders.txt", &text);
}

/// With no other nodes, the message does not mention any.
#[test]
fn the_last_member_is_told_that_the_cluster_ends_with_it() {
    let (cluster, mut status) = (cluster(), active());
    status.view.as_mut().unwrap().0.members = set(&[1]);
    status.nodes[0].fence_refused = Some(RequestRefused::Votes { have: 0, need: 1 });
    scene::in_image(&status, &cluster, |snapshot| {
        let answer = |line: &str| {
            let mut answer = String::new();
            answer::answer(line, snapshot, &mut answer).unwrap();
            answer.replace('\n', " ")
        };
        let refused = answer("may leave");
        assert!(refused.contains("no other node is a member, so the cluster stops when this node leaves"), "{refused}");
        for (line, expected) in
            [("may leave now", "leaves the cluster, which ends with it"), ("may reboot now", "is unmounted.")]
        {
            let consequences = answer(line);
            assert!(consequences.contains(expected) && !consequences.contains("others"), "{consequences}");
        }
    });
}

/// The snapshot does not reflect a pending request yet, so another one cannot be checked. A leaving node evicts no
/// other.
#[test]
fn a_pending_request_or_departure_refuses_others() {
    scene::in_image(&active(), &cluster(), |snapshot| {
        let answer = |line: &str, request_pending, leaving| {
            let agent = AgentInfo { request_pending, leaving, ..*snapshot.agent };
            let mut answer = String::new();
            answer::answer(line, &Snapshot { agent: &agent, ..*snapshot }, &mut answer).unwrap();
            answer
        };
        assert!(answer("fence my-vm3", false, None).starts_with("quorate 2 0\n"));
        for line in
            ["fence my-vm3", "confirm-off my-vm3", "leave", "leave now", "reboot", "config apply /run/new.config"]
        {
            let printed = answer(line, true, None);
            assert!(
                printed.starts_with("quorate 2 1\nNothing was done: another request was just accepted"),
                "{line}: {printed}"
            );
        }
        let printed = answer("fence my-vm3", false, Some(Leaving::Closing));
        assert!(printed.starts_with("quorate 2 1\nNothing was done: this node is already leaving"), "{printed}");
    });
}

/// Otherwise `leave` would report that the node stays, just before it leaves.
#[test]
fn a_pending_request_has_no_outcome_yet() {
    with(&active(), &cluster(), |snapshot| {
        let state = |line: &str, request_pending| {
            let agent = AgentInfo { request_pending, ..*snapshot.agent };
            scene::reply::<serde_json::Value>(line, &Snapshot { agent: &agent, ..*snapshot }).state
        };
        for (line, outcome) in [("leaving", State::Failed), ("answered 99999", State::Done)] {
            assert_eq!((state(line, true), state(line, false)), (State::Waiting, outcome), "{line}");
        }
    });
}

/// A file system that is mounted while the node leaves would still be mounted afterwards.
#[test]
fn a_leaving_node_permits_no_mount() {
    with(&active(), &cluster(), |snapshot| {
        let gate = |leaving| {
            let agent = AgentInfo { leaving, ..*snapshot.agent };
            scene::reply::<()>("may mount", &Snapshot { agent: &agent, ..*snapshot })
        };
        assert_eq!(gate(None).state, State::Done);
        for leaving in [Leaving::Closing, Leaving::Asking, Leaving::Gone] {
            let reply = gate(Some(leaving));
            assert!(reply.state == State::Waiting && reply.text.starts_with("This node is leaving"), "{reply:?}");
        }
    });
}

/// A copy of the configuration on a full disk must not look like a backup.
#[test]
fn output_that_cannot_be_written_is_a_failure() {
    let lab = crate::support::lab::Lab::new("full", 1, |_| {});
    let _agents = lab.start_all();
    for args in [&["version"][..], &["status", "--socket", &lab.socket(1)]] {
        let full = std::fs::File::create("/dev/full").unwrap();
        let output = lab.command().args(args).stdout(full).output().unwrap();
        let why = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && why.contains("No space left"), "{args:?}: {output:?}");
    }
}

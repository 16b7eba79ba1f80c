//! Commands at a console: output, paging, `watch`, confirmations and refusals. The golden files show the screen after
//! each step.

use quorate::api::State;
use quorate::api::reply::Activation;
use quorate::base::{ConfigStamp, DiskSet, NodeSet};
use quorate::config::Cluster;
use quorate::scsi::paths::PathCount;
use quorate::ui::console::{PAGER_MS_MAX, WATCH_MS};
use quorate::ui::input::query::Query;
use quorate::ui::input::request::{ApplyCommand, FilePath, NodeName, Request, Word};
use quorate::ui::snapshot::DiskInfo;
use quorate::ui::{AgentInfo, Form, Snapshot, Topic, answer};

use crate::support::scene::{active, cluster, with};
use crate::support::session::{Session, in_session};

/// The console shows the same lines as `quorate config status`, which asks through the socket.
#[test]
fn config_status_equals_the_answer_of_the_socket() {
    let next = ConfigStamp { version: 2, digest: 0x1234_5678 };
    let (mut reported, mut codes) = (String::new(), Vec::new());
    for (what, staged) in [("none waits", 0), ("one waits", 3), ("all have it", 5)] {
        let mut status = active();
        status.nodes.iter_mut().take(staged).for_each(|row| row.staged = next);
        with(&status, &cluster(), |snapshot| {
            let mut session = Session::new(snapshot);
            session.step(&format!("{what}; config, Tab, st, Tab, Enter"), b"config\tst\t\r");
            assert_eq!(session.asked, [const { Query::ConfigStatus(Form::Text) }]);
            let mut answer = String::new();
            answer::answer("config status", snapshot, &mut answer).unwrap();
            let (head, text) = answer.split_once('\n').unwrap();
            text.lines()
                .for_each(|line| assert!(session.reported.contains(line), "{line} is not in {}", session.reported));
            codes.push(head.to_string());
            reported.push_str(&session.reported);
        });
    }
    assert_eq!(codes, ["quorate 2 0", "quorate 2 1", "quorate 2 1"]);
    let rotated = Cluster { previous_key: Some([9; 32]), ..cluster() };
    with(&active(), &rotated, |snapshot| {
        for old_key in [NodeSet::EMPTY, NodeSet(1 << 2)] {
            let agent = AgentInfo { old_key, ..*snapshot.agent };
            let snapshot = Snapshot { agent: &agent, ..*snapshot };
            let mut session = Session::new(&snapshot);
            session.step("the key was changed; config status", b"config status\r");
            reported.push_str(&session.reported);
        }
    });
    in_session(|session| {
        session.reported = reported;
        session.golden("console-config-status.txt");
    });
}

#[test]
fn config_status_names_a_coordinator_that_lacks_a_disk() {
    for (impaired, is_named) in [(0, true), (1, false)] {
        let mut status = active();
        status.nodes.iter_mut().for_each(|row| row.staged = ConfigStamp { version: 2, digest: 0 });
        status.nodes[impaired].disks.unreachable = DiskSet::of(0);
        with(&status, &cluster(), |snapshot| {
            let mut answer = String::new();
            answer::answer("config status", snapshot, &mut answer).unwrap();
            assert_eq!(answer.contains("The change waits: a data disk does not work on my-vm1"), is_named, "{answer}");
        });
    }
}

/// Like `quorate config show --running`: with all defaults and without secrets.
#[test]
fn config_show_hides_secrets() {
    let cluster = Cluster { previous_key: Some([9; 32]), ..cluster() };
    with(&active(), &cluster, |snapshot| {
        let mut session = Session::new(snapshot);
        session.step("config, Enter", b"config\r");
        session.step("q", b"q");
        assert!(session.reported.contains("key = \"(set)\""), "{}", session.reported);
        session.type_in(b"terminal length 0\r");
        session.screen.new_output();
        session.reported.clear();
        session.step("config show", b"config show\r");
        let mut answer = String::new();
        answer::answer("config", snapshot, &mut answer).unwrap();
        answer
            .lines()
            .skip(1)
            .for_each(|line| assert!(session.reported.contains(line), "{line} is not in {}", session.reported));
        let secret = |key: &[u8; 32]| key.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert!(!session.reported.contains(&secret(&cluster.key)) && !session.reported.contains(&secret(&[9; 32])));
        assert_eq!(session.asked, [const { Query::Config }; 2]);
    });
}

/// `quorate config apply` asks for the status of its own configuration, and must fail if another one has replaced it.
#[test]
fn config_status_fails_for_another_configuration() {
    with(&active(), &cluster(), |snapshot| {
        for (asked, state, replaced) in [
            ("1 5a5a0001", State::Done, false),
            ("2 12345678", State::Waiting, false),
            ("1 5a5a0002", State::Failed, true),
            ("0 5a5a0001", State::Failed, true),
        ] {
            let reply = crate::support::scene::reply::<Activation>(&format!("config status {asked}"), snapshot);
            assert_eq!((reply.state, reply.value.unwrap().replaced), (state, replaced), "{asked}");
        }
    });
}

#[test]
fn a_change_is_done_only_with_its_copy_on_the_quorum_disk() {
    use quorate::ui::snapshot::{ConfigInfo, DiskCopy};
    for (copy, is_usable, boots_with_another, want) in [
        (DiskCopy::Unknown, true, true, State::Waiting),
        (DiskCopy::Unknown, false, true, State::Failed),
        (DiskCopy::Failed, true, true, State::Failed),
        (DiskCopy::Failed, false, false, State::Done),
        (DiskCopy::NoRoom, true, true, State::Done),
        (DiskCopy::Stored(0), true, true, State::Done),
    ] {
        let mut status = active();
        status.qdisk.as_mut().unwrap().usable = is_usable;
        with(&status, &cluster(), |snapshot| {
            let config = ConfigInfo { copy, boots_with_another, ..ConfigInfo::default() };
            let agent = &quorate::ui::AgentInfo { config, ..*snapshot.agent };
            let reply =
                crate::support::scene::reply::<()>("config store", &quorate::ui::Snapshot { agent, ..*snapshot });
            assert_eq!(reply.state, want, "{config:?}");
            assert_eq!(reply.text.contains("would not survive"), copy == DiskCopy::NoRoom, "{}", reply.text);
        });
    }
}

#[test]
fn a_rival_configuration_is_not_taken_for_a_refusal() {
    let staged = quorate::base::ConfigStamp { version: 2, digest: 7 };
    for (theirs, is_rival) in [(quorate::base::ConfigStamp { digest: 8, ..staged }, true), (Default::default(), false)]
    {
        let mut status = active();
        status.nodes.iter_mut().for_each(|node| node.staged = staged);
        let peer = status.nodes.iter_mut().find(|node| node.member && node.id != status.node).unwrap();
        peer.staged = theirs;
        with(&status, &cluster(), |snapshot| {
            let reply = crate::support::scene::reply::<Activation>("config status 2 00000007", snapshot);
            assert_eq!(reply.text.contains("Another configuration of version 2"), is_rival, "{}", reply.text);
            assert_eq!(reply.value.unwrap().lacking_ms_ago.is_none(), is_rival);
            let verdict = quorate::ui::health::Verdict::of(snapshot).to_string();
            assert_eq!(verdict.contains("applied at once"), is_rival, "{verdict}");
        });
    }
}

#[test]
fn long_output_is_paged() {
    in_session(|session| {
        session.type_in(b"terminal length 5\r");
        session.screen.new_output();
        session.step("status, Enter", b"status\r");
        session.step("Enter: a line", b"\r");
        session.console.note(format_args!("Something happened."));
        session.read();
        session.step("a log line waits for the end of the output", b"");
        session.step("an unused key", b"x");
        session.step("Space: a page", b" ");
        session.step("q: quit", b"q");
        session.step("status again", b"status\r");
        assert_eq!(session.console.deadline_ms(), Some(PAGER_MS_MAX));
        session.wait("59 s", PAGER_MS_MAX - 1);
        session.wait("60 s: the pager ends", 1);
        session.step("terminal length 0, status", b"terminal length 0\rstatus\r");
        session.golden("console-paging.txt");
        assert_eq!(session.asked, [const { Query::Show(Topic::Status, Form::Text) }; 3]);
    });
}

#[test]
fn watch_repeats_a_command_until_a_key_is_pressed() {
    in_session(|session| {
        session.step("watch votes, Enter", b"watch votes\r");
        session.wait("1.999 s", WATCH_MS - 1);
        session.wait("2 s", 1);
        session.console.note(format_args!("Something happened."));
        session.step("the agent logs a line, which is not shown", b"");
        session.step("a key", b"x");
        session.step("on a dumb terminal", b"terminal dumb\rwatch votes\r");
        session.step("Enter; stat, Left", b"\rstat\x1b[D");
        session.step("Ctrl-C, events follow, Enter (earlier events are omitted here)", b"\x03");
        session.type_in(b"events follow\r");
        session.screen.shown_from = session.screen.rows.len() - 2;
        session.console.note(format_args!("Something happened."));
        session.read();
        session.step("the agent logs a line", b"");
        session.step("a key", b" ");
        session.golden("console-watch.txt");
        assert_eq!(session.asked.len(), 4);
    });
}

/// `watch` accepts every command that only shows something.
#[test]
fn commands_of_rhcs_can_be_watched() {
    in_session(|session| {
        for line in ["clustat", "cman_tool nodes -a", "config status"] {
            session.step(line, format!("watch {line}\r").as_bytes());
            assert_eq!(session.asked.last(), Some(&Query::parse(line)));
            let shown = session.asked.len();
            session.wait("2 s", WATCH_MS);
            assert_eq!((session.asked.len(), session.asked.last()), (shown + 1, Some(&Query::parse(line))));
            session.step("a key", b"x");
        }
        session.step("clustat -i 5", b"clustat -i 5\r");
        assert_eq!(session.console.deadline_ms(), Some(session.now_ms + 5_000));
        session.golden("console-watch-old.txt");
    });
}

#[test]
fn changes_need_a_confirmation() {
    in_session(|session| {
        session.step("reboot, Enter", b"reboot\r");
        session.console.note(format_args!("Something happened."));
        session.read();
        session.step("the agent logs a line", b"");
        session.step("y, Enter", b"y\r");
        session.step("reboot; YES", b"reboot\rYES\r");
        session.step("reboot; Ctrl-C", b"reboot\r\x03");
        session.step("reboot; Ctrl-D", b"reboot\r\x04");
        session.step("reboot; nothing", b"reboot\r\r");
        assert_eq!(session.asked, []);
        session.step("reboot; yes", b"reboot\ryes\r");
        assert_eq!(session.asked, [Query::Do(Request::Reboot)]);
        session.step("fence my-vm3; yes", b"fence my-vm3\ryes\r");
        session.step("leave; yes", b"leave\ryes\r");
        let fence = Request::Fence(NodeName::of("my-vm3").unwrap());
        session.step("config apply and a file; yes", b"config apply /run/new.config\ryes\r");
        let apply = Request::Apply(ApplyCommand {
            file: FilePath::of("/run/new.config").unwrap(),
            is_off: Word::of("").unwrap(),
        });
        assert_eq!(session.asked[1..], [fence, Request::Leave, apply].map(Query::Do));
        session.step("cman_tool kill -n my-vm3; yes", b"cman_tool kill -n my-vm3\ryes\r");
        session.step("cman_tool leave; no", b"cman_tool leave\rno\r");
        assert_eq!(session.asked[4..], [Query::Do(fence)]);
        session.step("fence nobody", b"fence nobody\r");
        session.step("quorate fence my-vm3; no", b"quorate fence my-vm3\rno\r");
        session.step("fence", b"fence\r");
        session.step("Up: answers are not in the history", b"\x1b[A");
        session.golden("console-confirmation.txt");
    });
}

/// A line that was copied from a shell works as well.
#[test]
fn a_command_may_begin_with_quorate() {
    in_session(|session| {
        for line in ["quorate votes\r", " quorate  view\r", "quorate qdisk status\r"] {
            session.type_in(line.as_bytes());
        }
        assert_eq!(
            session.asked,
            [Topic::Votes, Topic::View, Topic::Qdisk].map(|topic| Query::Show(topic, Form::Text))
        );
    });
}

/// A known command with invalid arguments.
#[test]
fn invalid_arguments_are_answered_with_the_usage() {
    in_session(|session| {
        for line in WRONG_LINES {
            session.step(line, format!("{line}\r").as_bytes());
        }
        assert!(session.asked.iter().all(|request| matches!(request, Query::Misused(_))), "{:?}", session.asked);
        session.golden("console-usage.txt");
    });
}

const WRONG_LINES: [&str; 16] = [
    "fence",
    "fence my-vm3 now",
    "status xml",
    "status jsno",
    "votes of mine",
    "watch",
    "watch zz",
    "watch fence my-vm3",
    "terminal length -1",
    "terminal dum",
    "poweroff now",
    "exit now",
    "clustat -z",
    "cman_tool ndoes",
    "config staus",
    "config chekc",
];

/// Commands of RHCS that have no equivalent are refused with the reason and a remedy, not as unknown.
#[test]
fn unsupported_commands_are_refused_with_a_remedy() {
    in_session(|session| {
        for line in [
            "votes 3",
            "expected 3",
            "gate open",
            "cman_tool votes -v 3",
            "cman_tool join",
            "cman_tool wait",
            "clusvcadm -l",
        ] {
            session.step(line, format!("{line}\r").as_bytes());
            let mut answer = String::new();
            answer::answer(line, session.snapshot, &mut answer).unwrap();
            assert!(answer.starts_with("quorate 2 1\n"), "{answer}");
        }
        session.step("expected", b"expected\r");
        assert_eq!(session.asked.last(), Some(&Query::Show(Topic::Votes, Form::Text)));
        session.golden("console-declined.txt");
    });
}

#[test]
fn a_path_that_is_not_in_use_is_an_alarm() {
    with(&active(), &cluster(), |snapshot| {
        for (in_use, alarm) in [(4, false), (3, true)] {
            let disks = [DiskInfo { paths: PathCount { in_use, known: 4 }, ..DiskInfo::default() }];
            let agent = AgentInfo { disks: &disks, ..*snapshot.agent };
            let snapshot = Snapshot { agent: &agent, ..*snapshot };
            let mut session = Session::new(&snapshot);
            session.step("status", b"status\r");
            assert_eq!(session.reported.contains("has paths"), alarm, "{}", session.reported);
        }
    });
}

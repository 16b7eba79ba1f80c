//! Keys at a console: editing, history and completion. The golden files show the screen after each step.

use quorate::base::NodeId;
use quorate::config::Cluster;
use quorate::ui::console::Console;
use quorate::ui::input::query::Query;
use quorate::ui::input::request::{NodeName, Request};
use quorate::ui::{Form, Topic};

use crate::support::scene::{active, cluster, with};
use crate::support::session::in_session;

#[test]
fn line_editing() {
    in_session(|session| {
        session.step("statux, Left, Delete, s", b"statux\x1b[D\x1b[3~s");
        session.step("Ctrl-A, foo and a blank", b"\x01foo ");
        session.step("End, Ctrl-W", b"\x1b[F\x17");
        session.step("Ctrl-U, view and a blank, json, Left twice, Ctrl-K", b"\x15view json\x02\x02\x0b");
        session.step("Ctrl-W, votes, Enter", b"\x17\x17votes\r");
        assert_eq!(session.asked, [Query::Show(Topic::Votes, Form::Text)]);
        session.step("nonsense, Enter", b"nonsense\r");
        session.step("Up", b"\x1b[A");
        session.step("Up", b"\x10");
        session.step("Up: no older line", b"\x1b[A");
        session.step("Down, Down: the unfinished line", b"\x1b[B\x0e");
        session.step("80 letters: the line scrolls sideways", &[b'x'; 80]);
        session.step("Home", b"\x1b[1~");
        session.step("End, Backspace ten times: it fits again", b"\x05\x08\x08\x08\x08\x08\x08\x08\x08\x08\x08");
        session.console.note(format_args!("Something happened."));
        session.read();
        session.step("the agent logs a line", b"");
        session.step("Ctrl-C", b"\x03");
        session.step("Ctrl-D", b"\x04");
        session.golden("console-editing.txt");
    });
}

#[test]
fn history_keeps_sixteen_lines_without_repetitions() {
    in_session(|session| {
        for number in 0..20 {
            session.type_in(format!("a{number}\ra{number}\r  \r").as_bytes());
        }
        session.screen.new_output();
        let mut seen = Vec::new();
        for _ in 0..17 {
            session.type_in(b"\x1b[A");
            seen.push(session.screen.new_output().trim().replace(['|', '\u{2407}'], "").replace("my-vm1> ", ""));
        }
        let want: Vec<String> = (4..20).rev().chain([4]).map(|number| format!("a{number}")).collect();
        assert_eq!(seen, want);
    });
}

#[test]
fn tab_completes_words_and_node_names() {
    in_session(|session| {
        session.step("statu, Tab", b"statu\t");
        session.step("j, Tab, Ctrl-U", b"j\t");
        session.step("Ctrl-U, ex, Tab", b"\x15ex\t");
        session.step("p, Tab", b"p\t");
        session.step("Ctrl-U, watch and a blank, Tab", b"\x15watch \t");
        session.step("zz, Tab", b"zz\t");
        session.step("Ctrl-U, Tab", b"\x15\t");
        session.step("fence and a blank, Tab", b"fence \t");
        session.step("Tab again: the names", b"\t");
        session.step("4, Tab", b"4\t");
        session.step("Ctrl-U, clustat -m and a blank, Tab, 2, Tab", b"\x15clustat -m \t2\t");
        session.step("Enter", b"\r");
        session.step("admit nobody, Tab", b"admit nobody\t");
        session.step("Ctrl-U, cluster v, Tab", b"\x15cluster v\t\t");
        session.golden("console-completion.txt");
    });
}

/// Names are completed from the running configuration, which may have new nodes.
#[test]
fn tab_completes_the_name_of_a_new_node() {
    let mut grown = cluster();
    let mut node = grown.nodes[0].clone();
    (node.id, node.name) = (NodeId::new(6).unwrap(), "late".try_into().unwrap());
    grown.nodes.push(node).unwrap();
    let mut console = Console::new("my-vm1");
    let mut typed = |cluster: &Cluster, keys: &[u8]| {
        with(&active(), cluster, |snapshot| {
            let (used, request) = console.feed(keys);
            assert_eq!((used, &request), (keys.len(), &Some(Query::Names)));
            console.answer(&request.unwrap(), snapshot);
        });
        let shown = String::from_utf8_lossy(console.pending()).into_owned();
        console.sent(console.pending().len());
        shown
    };
    assert!(typed(&cluster(), b"fence l\t").ends_with("> fence l"));
    assert!(typed(&grown, b"\t").ends_with("> fence late "));
    let late = Request::Fence(NodeName::of("late").unwrap());
    assert_eq!(console.feed(b"\r").1, Some(Query::May(late)), "the request itself follows the confirmation");
}

/// `quorate console` receives the names from the agent as text.
#[test]
fn tab_completes_names_that_arrive_as_text() {
    let mut console = Console::of_terminal("my-vm1", 24);
    assert_eq!(console.feed(b"admit \t").1, Some(Query::Names));
    console.reply(&Query::Names, "");
    assert!(console.pending().ends_with(b"> admit "));
    assert_eq!(console.feed(b"n\t").1, Some(Query::Names));
    console.reply(&Query::Names, "n1\n");
    assert!(console.pending().ends_with(b"> admit n1 "));
}

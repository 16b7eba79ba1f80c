//! A configuration that is pasted into a console, and the bytes of a system shell.

use std::io::Write;
use std::process::{Command, Stdio};

use quorate::base::limits::BLOB_BYTES_MAX;
use quorate::config::blob;
use quorate::ui::console::Console;
use quorate::ui::input::query::Query;
use quorate::ui::input::request::Request;

use crate::support::scene::{active, cluster, with};
use crate::support::text::unwrapped;

/// Types the keys, and returns what the console has shown, and the requests that it has passed on.
fn type_in(console: &mut Console, keys: &str) -> (String, Vec<Query>) {
    let (mut rest, mut shown, mut asked) = (keys.as_bytes(), Vec::new(), Vec::new());
    while !rest.is_empty() {
        let (used, query) = console.feed(rest);
        rest = &rest[used..];
        if let Some(query) = query {
            with(&active(), &cluster(), |snapshot| console.answer(&query, snapshot));
            asked.push(query);
        }
        while !console.pending().is_empty() {
            shown.extend_from_slice(console.pending());
            console.sent(console.pending().len());
        }
    }
    asked.retain(|query| matches!(query, Query::Do(_)));
    (unwrapped(&String::from_utf8(shown).unwrap()), asked)
}

/// A compiled configuration, and the output of base64(1) for it.
fn compiled() -> (Vec<u8>, String) {
    let bytes = blob::encode(&cluster(), &mut vec![0; BLOB_BYTES_MAX]).unwrap().to_vec();
    let mut base64 = Command::new("base64").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    base64.stdin.take().unwrap().write_all(&bytes).unwrap();
    (bytes, String::from_utf8(base64.wait_with_output().unwrap().stdout).unwrap())
}

fn serial_console() -> Console {
    let mut console = Console::new("my-vm1");
    console.accept_pastes();
    console
}

fn pasted(console: &mut Console) -> Option<Vec<u8>> {
    let mut taken = None;
    console.take_paste(|bytes| taken = Some(bytes.to_vec()));
    taken
}

#[test]
fn a_paste_arrives_whole_however_a_terminal_sends_it_and_is_never_shown() {
    let (bytes, text) = compiled();
    for keys in [
        format!("{text}.\r"),
        format!("{}.\r\n", text.replace('\n', "\r\n")),
        format!("\r{} . \r", text.replace('\n', " \r\r\n\t")),
        format!("\x1b[200~{}\x1b[201~.\r", text.replace('\n', "")),
        format!("\u{feff}{text}\x04"),
    ] {
        let mut console = serial_console();
        let (shown, _) = type_in(&mut console, &format!("config apply --is-off my-vm5\r{keys}"));
        assert!(shown.contains("its checksum is correct") && !shown.contains(&text[..16]), "{shown}");
        assert_eq!(pasted(&mut console), None, "nobody has confirmed it");
        let (_, asked) = type_in(&mut console, "yes\r");
        assert!(matches!(&asked[..], [Query::Do(Request::Apply(command))] if command.is_off.as_str() == "my-vm5"));
        assert_eq!((pasted(&mut console), pasted(&mut console)), (Some(bytes.clone()), None));
        assert!(!type_in(&mut console, "\x1b[A\x1b[A\x1b[A").0.contains(&text[..16]), "it is in the history");
    }
}

#[test]
fn a_paste_that_is_damaged_or_given_up_applies_nothing() {
    let text = compiled().1;
    let flipped = format!("{}{}{}", &text[..40], if &text[40..41] == "A" { "B" } else { "A" }, &text[41..]);
    for (keys, want) in [
        (format!("{flipped}.\r"), "wrong checksum"),
        (format!("{}.\r", &text[..100]), "wrong checksum"),
        (format!("{}.\r", &text[1..]), "not a compiled configuration|wrong checksum"),
        (format!("{}.\r", "QUJD".repeat(20_000)), "not a compiled configuration|wrong checksum"),
        (".\r".into(), "wrong checksum"),
        ("[cluster]\rname = \"a\"\r.\r".into(), "not Base64"),
        (format!("{text}\x03"), "^C"),
        (format!("{text}.\rno\r"), "Nothing was done"),
    ] {
        let mut console = serial_console();
        let (shown, asked) = type_in(&mut console, &format!("config apply\r{keys}yes\r"));
        assert!(want.split('|').any(|one| shown.contains(one)), "{shown}");
        assert_eq!((asked, pasted(&mut console)), (vec![], None), "{shown}");
    }
    let (shown, asked) = type_in(&mut Console::of_terminal("my-vm1", 24), "config apply\r");
    assert!(shown.contains("name its file") && asked.is_empty(), "{shown}");
}

#[test]
fn no_secret_is_shown_after_a_paste_has_failed() {
    let (bytes, text) = compiled();
    let mut console = serial_console();
    let (shown, _) = type_in(&mut console, "config apply\r# Two nodes.\r[cluster]\rkey = \"5ec2e7\"\r.\r");
    assert!(shown.matches("not Base64").count() == 1 && !shown.contains("5ec2e7"), "{shown}");
    let (shown, _) = type_in(&mut console, &format!("{}\x04{}.\r{text}.\ryes\r", &text[..8], &text[8..]));
    assert!(!shown.contains(&text[8..24]), "{shown}");
    assert_eq!(pasted(&mut console), Some(bytes));
}

#[test]
fn an_image_without_a_shell_runs_the_test_and_nothing_else() {
    let mut console = Console::new("my-vm1");
    assert!(type_in(&mut console, "cluster test\r").0.contains("in a shell") && !console.is_in_shell());
    console.offer_test();
    assert!(type_in(&mut console, "shell\r").0.contains("has no shell") && !console.is_in_shell());
    type_in(&mut console, "quorate cluster test --only pause\r");
    assert!(console.is_in_shell());
    assert_eq!(console.handed_to(), "cluster test --only pause");
    console.end_shell();
    console.lock(60_000);
    type_in(&mut console, "password\r");
    assert!(console.take_password(&mut Default::default()));
    console.judge(true);
    type_in(&mut console, "cluster test\r");
    console.tick(70_000);
    assert!(console.is_in_shell() && console.deadline_ms().is_none(), "the logout has hidden the test");
    type_in(&mut console, "\x03");
    console.end_shell();
    console.tick(70_001);
    assert!(console.is_locked(), "a passer-by has got the console");
}

#[test]
fn the_shell_needs_an_offer_and_a_login_and_outlasts_a_logout() {
    let mut console = Console::new("my-vm1");
    assert!(type_in(&mut console, "shell\r").0.contains("has no shell") && !console.is_in_shell());
    console.offer_shell();
    console.lock(60_000);
    type_in(&mut console, "shell\r");
    assert!(!console.is_in_shell());
    assert!(console.take_password(&mut Default::default()));
    console.judge(true);
    let (_, asked) = type_in(&mut console, "shell\rreboot\ryes\r\x03");
    assert_eq!((asked, &console.take_shell_input()[..]), (vec![], &b"reboot\ryes\r\x03"[..]));
    console.tick(50_000);
    type_in(&mut console, "x");
    console.tick(100_000);
    assert!(console.is_in_shell(), "a key in the shell does not count");
    console.tick(110_000);
    assert!(console.is_locked() && !console.is_in_shell() && console.take_shell_input().is_empty());
    assert!(console.has_shell(), "the logout has cut an fsck off");
    type_in(&mut console, "password\r");
    assert!(console.take_password(&mut Default::default()));
    console.judge(true);
    assert!(type_in(&mut console, "shell\r").0.contains("still running") && console.is_in_shell());
    console.end_shell();
    assert!(!console.has_shell());
}

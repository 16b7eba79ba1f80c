//! Random input at a console must not change anything.

use std::fmt::Write as _;

use quorate::ui::console::{Console, LINE_BYTES_MAX, OUTPUT_BYTES};
use quorate::ui::input::query::Query;
use quorate::ui::password::Secret;
use quorate::ui::{Form, Topic};

use crate::support::samples::Noise;
use crate::support::scene::{active, blocked, cluster, in_image};

/// Valid words in random order. Every change needs a confirmation, which only a line with `yes` alone gives.
#[test]
fn random_commands_change_nothing_and_are_answered() {
    let words = [
        "status",
        "nodes",
        "votes",
        "gate",
        "open",
        "expected",
        "3",
        "reboot",
        "fence",
        "confirm-off",
        "leave",
        "now",
        "my-vm3",
        "config",
        "apply",
        "/x",
        "clustat",
        "-m",
        "cman_tool",
        "kill",
        "-n",
        "watch",
        "terminal",
        "length",
        "events",
        "follow",
        "yes",
        "no",
        "json",
        "help",
        "rm",
        "-rf",
        "\t",
        "\x1b[A",
        "q",
    ];
    let mut noise = Noise(7);
    in_image(&blocked(), &cluster(), |snapshot| {
        let mut console = Console::new("my-vm1");
        console.feed(b"terminal length 0\r");
        let mut questions = 0;
        for _ in 0..10_000 {
            let mut line = String::new();
            for _ in 0..noise.below(5) {
                write!(line, "{} ", words[noise.below(words.len())]).unwrap();
            }
            // A line with `yes` alone would confirm a change, so it is skipped.
            line.push_str(if noise.below(2) == 0 { "x\r" } else { "\r" });
            if line.replace("\x1b[A", "").trim() == "yes" {
                continue;
            }
            let mut rest = line.as_bytes();
            while !rest.is_empty() {
                let (used, request) = console.feed(rest);
                rest = &rest[used..];
                assert!(!matches!(request, Some(Query::Do(_))), "{line:?}");
                if let Some(request) = request {
                    console.answer(&request, snapshot);
                }
            }
            let mut printed = Vec::new();
            while !console.pending().is_empty() {
                printed.extend_from_slice(console.pending());
                console.sent(console.pending().len());
            }
            let printed = String::from_utf8_lossy(&printed);
            let asks = printed.ends_with("Type yes to confirm: ");
            let answered = asks || printed.ends_with("my-vm1> ") || printed.contains("Any key stops it.");
            assert!(answered && printed.contains('\n'), "{line:?} produced {printed:?}");
            questions += u32::from(asks);
        }
        assert!(questions > 50, "{questions}");
    });
}

#[test]
fn a_locked_console_executes_no_command() {
    let mut noise = Noise(13);
    let lines = [&b"status\r"[..], b"reboot\ryes\r", b"watch nodes\r", b"exit\r", b"\x04", b"\x03", b"\x1b[A\r"];
    let mut console = Console::new("my-vm1");
    console.lock(600_000);
    let mut typed = Secret::new();
    for now_ms in 0..50_000 {
        let byte = [noise.below(256) as u8];
        let keys = if noise.below(3) == 0 { lines[noise.below(lines.len())] } else { &byte };
        assert_eq!(console.feed(keys), (keys.len(), None));
        assert_eq!(console.tick(now_ms * 100), None);
        if noise.below(2) == 0 && console.take_password(&mut typed) {
            console.judge(false);
        }
        console.sent(noise.below(100));
        assert!(console.is_locked() && !console.has_ended());
    }
}

#[test]
fn random_bytes_change_nothing() {
    let mut noise = Noise(11);
    in_image(&active(), &cluster(), |snapshot| {
        let mut console = Console::new("my-vm1");
        for now_ms in 0..100_000 {
            let byte = noise.below(256) as u8;
            if let (_, Some(request)) = console.feed(&[byte]) {
                assert!(!matches!(request, Query::Do(_)));
                console.answer(&request, snapshot);
            }
            if noise.below(4) == 0 {
                console.sent(noise.below(100));
            }
            if let Some(request) = console.tick(now_ms * 10) {
                console.answer(&request, snapshot);
            }
            assert!(console.pending().len() <= OUTPUT_BYTES);
        }
        assert!(size_of_val(&console) <= OUTPUT_BYTES + 24 * LINE_BYTES_MAX, "{}", size_of_val(&console));
        while !console.pending().is_empty() {
            console.sent(console.pending().len());
        }
        console.feed(b"\x03\x03q\x03");
        assert_eq!(console.feed(b"status\r").1, Some(Query::Show(Topic::Status, Form::Text)));
    });
}

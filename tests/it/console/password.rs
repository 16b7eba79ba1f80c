//! Consoles with a password: login, delays after a wrong one, and logout.

use quorate::ui::console::{PAGER_MS_MAX, WATCH_MS, WRONG_MS_MAX};
use quorate::ui::input::query::Query;
use quorate::ui::password::{PASSWORD_BYTES_MAX, Secret};
use quorate::ui::{Form, Topic};

use crate::support::session::{Session, in_session};

/// Checks the typed password, like the agent's thread. Returns whether it was right.
fn judge(session: &mut Session<'_>, password: &[u8]) -> bool {
    let mut typed = Secret::new();
    let right = session.console.take_password(&mut typed) && typed.bytes() == Some(password);
    session.console.judge(right);
    session.read();
    right
}

/// Types a password and checks it.
fn log_in(session: &mut Session<'_>, what: &str, keys: &[u8]) {
    session.type_in(keys);
    judge(session, b"swordfish");
    session.step(what, b"");
}

const IDLE_MS: u64 = 600_000;

fn in_locked_session(run: impl FnOnce(&mut Session<'_>)) {
    in_session(|session| {
        session.console.lock(IDLE_MS);
        session.read();
        session.screen.new_output();
        run(session);
    });
}

#[test]
fn a_locked_console_accepts_only_the_password() {
    in_locked_session(|session| {
        session.step("status: not shown, and no command", b"status");
        session.console.note(format_args!("Something happened."));
        session.read();
        session.step("the agent logs a line", b"");
        session.step("Ctrl-C", b"\x03");
        session.step("Enter alone, Up, Tab, Ctrl-D", b"\r\x1b[A\t\x04");
        session.step("swordfish, Enter: the check begins", b"swordfish\r");
        session.step("keys during the check are ignored", b"reboot\ryes\r");
        session.console.note(format_args!("Something happened."));
        session.read();
        session.step("the agent logs a line", b"");
        assert!(judge(session, b"swordfish"));
        session.step("the password was right", b"");
        assert_eq!((session.asked.len(), session.console.is_locked()), (0, false));
        session.step("Up: passwords are not in the history", b"\x1b[A");
        session.step("votes, Enter", b"votes\r");
        session.step("logout, Enter", b"logout\r");
        session.step("votes, Enter", b"votes\r");
        assert!(!judge(session, b"swordfish") && session.console.is_locked());
        session.wait("1 s: wrong", 1_000);
        log_in(session, "a corrected typing error; the right password", b"svo\x08\x7fwordfisch\x15swordfish\r");
        session.step("Up: the previous user's lines are gone", b"\x1b[A");
        session.step("exit, Enter", b"exit\r");
        log_in(session, "login again", b"swordfish\r");
        session.step("Ctrl-D", b"\x04");
        assert!(session.console.is_locked() && !session.console.has_ended());
        assert_eq!(session.asked, [Query::Show(Topic::Votes, Form::Text)], "only one command was executed");
        session.golden("console-password.txt");
    });
}

#[test]
fn each_wrong_password_doubles_the_delay() {
    in_locked_session(|session| {
        for wait_ms in [1_000, 2_000, 4_000, 8_000, 16_000, WRONG_MS_MAX, WRONG_MS_MAX] {
            log_in(session, "a wrong password", b"sharkfish\r");
            assert_eq!(session.console.deadline_ms(), Some(session.now_ms + wait_ms));
            // During the delay even the right password is ignored.
            session.now_ms += wait_ms - 1;
            assert_eq!(session.console.tick(session.now_ms), None);
            session.type_in(b"swordfish\r");
            assert!(!session.console.take_password(&mut Secret::new()));
            session.now_ms += 1;
            assert_eq!(session.console.tick(session.now_ms), None);
            session.read();
        }
        session.step("the next prompt", b"");
        log_in(session, "the right password", b"swordfish\r");
        assert!(!session.console.is_locked());
        session.type_in(b"\x04");
        log_in(session, "a wrong password after a login: the delay is short again", b"sharkfish\r");
        assert_eq!(session.console.deadline_ms(), Some(session.now_ms + 1_000));
        session.golden("console-wrong-password.txt");
    });
}

/// An input longer than the buffer is always wrong, even if its beginning is the password.
#[test]
fn an_overlong_password_is_wrong() {
    in_locked_session(|session| {
        session.type_in(&[b'x'; PASSWORD_BYTES_MAX + 1]);
        session.type_in(b"\x08\r");
        let mut typed = Secret::new();
        assert!(session.console.take_password(&mut typed));
        assert_eq!(typed.bytes(), None);
        session.console.judge(false);
        session.wait("1 s", 1_000);
        session.type_in(&[b'x'; PASSWORD_BYTES_MAX]);
        session.type_in(b"\r");
        assert!(judge(session, &[b'x'; PASSWORD_BYTES_MAX]));
        // A result without a pending check is ignored.
        session.type_in(b"\x04");
        session.console.judge(true);
        assert!(session.console.is_locked());
    });
}

#[test]
fn an_idle_console_is_logged_out() {
    in_locked_session(|session| {
        log_in(session, "swordfish", b"swordfish\r");
        session.wait("599.999 s", IDLE_MS - 1);
        session.step("vo: a key", b"vo");
        session.wait("599.999 s", IDLE_MS - 1);
        assert_eq!(session.console.deadline_ms(), Some(session.now_ms + 1));
        session.wait("600 s", 1);
        log_in(session, "swordfish", b"swordfish\r");
        session.step("watch votes", b"watch votes\r");
        for _ in 0..IDLE_MS / WATCH_MS - 1 {
            session.now_ms += WATCH_MS;
            let request = session.console.tick(session.now_ms);
            assert_eq!(request, Some(Query::Show(Topic::Votes, Form::Text)));
            session.answer(request);
            session.read();
        }
        session.screen.new_output();
        session.wait("the logout ends `watch`", WATCH_MS);
        session.wait("no further output", WATCH_MS);
        log_in(session, "swordfish", b"swordfish\r");
        session.type_in(b"events follow\r");
        session.screen.shown_from = session.screen.rows.len() - 2;
        session.step("events follow (earlier events are omitted here)", b"");
        session.wait("the logout ends `events follow`", IDLE_MS);
        assert!(!session.console.follows());
        log_in(session, "swordfish", b"swordfish\r");
        session.step("reboot", b"reboot\r");
        session.wait("the logout cancels the request", IDLE_MS);
        session.step("yes, Enter: taken for a password", b"yes\r");
        assert!(!judge(session, b"swordfish"));
        session.wait("1 s", 1_000);
        log_in(session, "swordfish", b"swordfish\r");
        session.step("yes, Enter: not taken for a confirmation", b"yes\r");
        assert!(!session.asked.iter().any(|request| matches!(request, Query::Do(_))));
        session.golden("console-idle.txt");
    });
}

#[test]
fn a_logout_ends_the_pager() {
    in_session(|session| {
        // Shorter than the timeout of the pager.
        session.console.lock(PAGER_MS_MAX / 2);
        log_in(session, "swordfish", b"swordfish\r");
        session.type_in(b"terminal length 8\rstatus\r");
        session.screen.new_output();
        session.wait("30 s", PAGER_MS_MAX / 2);
        let seen = session.reported.split("30 s\n").last().unwrap();
        assert!(seen.contains("[rest not shown: timeout]") && seen.contains("Logged out: idle for 30 s."), "{seen}");
        assert!(seen.ends_with("    Password: |\n"), "{seen}");
        log_in(session, "the next keys are a password", b"swordfish\r");
        assert!(!session.console.is_locked());
        // Output in progress is completed, and the pager consumes no keys.
        session.console.feed(b"status\r");
        session.console.answer(&Query::Show(Topic::Status, Form::Text), session.snapshot);
        session.wait("30 s", PAGER_MS_MAX / 2);
        assert!(session.console.is_locked());
        log_in(session, "login again", b"swordfish\r");
        assert!(!session.console.is_locked());
    });
}

#[test]
fn without_a_timeout_a_console_stays_logged_in() {
    in_session(|session| {
        session.console.lock(0);
        log_in(session, "swordfish", b"swordfish\r");
        assert_eq!(session.console.deadline_ms(), None);
        session.wait("a year", 365 * 86_400_000);
        assert!(!session.console.is_locked());
    });
}

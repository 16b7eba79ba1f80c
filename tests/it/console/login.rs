//! Consoles with a password: real agents on ptys, and `quorate config password`.

use std::io::Write;
use std::process::{Command, Output, Stdio};

use quorate::config::Login;
use quorate::config::console::Password;
use quorate::ui::password::hash;

use crate::support::lab::Lab;
use crate::support::process::Agent;
use crate::support::process::line::Line;

/// Starts an agent of one node with these consoles.
fn start(name: &str, lines: &[&Line], idle_s: u32) -> (Lab, Agent) {
    let lab = Lab::new(name, 1, |cluster| {
        cluster.console.login = Some(Login { password: hash(b"swordfish", [3; 16], 10_000), idle_s });
    });
    let mut command = lab.agent(1);
    lines.iter().for_each(|line| _ = command.args(["--console", &line.path]));
    let agent = Agent::start(command.arg("--emulate").arg(&lab.dir));
    (lab, agent)
}

#[test]
fn a_console_takes_commands_only_after_the_password() {
    let mut line = Line::new();
    let (lab, _agent) = start("login-line", &[&line], 2);
    line.wait("Password: ");
    // A locked console shows events of the cluster too.
    line.wait("Quorum reached.");
    line.type_in("status\r");
    line.wait("Wrong password. Try again in 1 s.");
    line.wait(&format!("{}: wrong password", line.path.clone()));
    assert!(!line.shown.contains("Member Status"), "a command got through:\n{}", line.shown);
    line.wait("Password: ");
    line.type_in("swordfish\r");
    line.wait("Logged in; `logout` logs out.");
    line.type_in("terminal length 0\rview\r");
    line.wait("Members:");
    assert!(!line.shown.contains("swordfish"), "the password was shown:\n{}", line.shown);
    // The user goes away without logging out.
    line.wait("Logged out: idle for 2 s.");
    line.type_in("view\r");
    line.wait("Wrong password.");
    // Root needs no password at the socket.
    assert_eq!(lab.quorate(1, &["view"]).0, Some(0));
}

/// One thread checks the passwords of all consoles, one after the other.
#[test]
fn each_console_gets_the_result_of_its_own_password() {
    let (mut one, mut other) = (Line::new(), Line::new());
    let (_lab, _agent) = start("login-lines", &[&one, &other], 0);
    one.wait("Password: ");
    other.wait("Password: ");
    one.type_in("sharkfish\r");
    other.type_in("swordfish\r");
    one.wait("Wrong password.");
    other.wait("Logged in");
    other.type_in("logout\r");
    other.wait("Password: ");
    one.wait("Password: ");
    one.type_in("swordfish\r");
    other.type_in("sharkfish\r");
    one.wait("Logged in");
    other.wait("Wrong password.");
}

/// The hash that `quorate config password` printed.
fn printed_hash(output: &Output) -> Password {
    assert!(output.status.success(), "{output:?}");
    let line = String::from_utf8(output.stdout.clone()).unwrap();
    let written = line.strip_prefix("password = \"").and_then(|rest| rest.strip_suffix("\"\n"));
    written.and_then(Password::parse).unwrap_or_else(|| panic!("{line}"))
}

#[test]
fn config_password_reads_a_pipe() {
    let run = |input: &[u8]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        let command = command.args(["config", "password"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input).unwrap();
        child.wait_with_output().unwrap()
    };
    let made = printed_hash(&run(b"swordfish\nmore\n"));
    assert_eq!(hash(b"swordfish", made.salt, made.iterations), made);
    let again = printed_hash(&run(b"swordfish"));
    assert!(again.salt != made.salt && again.iterations >= 100_000, "each hash has its own salt");
    for (input, why) in [
        (&b"short\n"[..], "a password needs 8 to 128 characters"),
        (b"", "a password needs 8 to 128 characters"),
        (&[b'x'; 129], "a password needs 8 to 128 characters"),
        ("schwertfisch\u{fc}\n".as_bytes(), "a password must be printable ASCII"),
    ] {
        let Output { status, stdout, stderr } = run(input);
        let reported = String::from_utf8(stderr).unwrap();
        assert!(status.code() == Some(1) && stdout.is_empty() && reported.contains(why), "{reported}");
    }
}

#[test]
fn config_password_asks_twice_and_does_not_echo() {
    let run = |typed: [&str; 2]| {
        let mut line = Line::new();
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        let command =
            command.args(["config", "password"]).stdin(line.theirs()).stderr(line.theirs()).stdout(Stdio::piped());
        let child = command.spawn().unwrap();
        for (question, keys) in ["Password for the consoles: ", "Repeat it: "].into_iter().zip(typed) {
            line.wait(question);
            line.type_in(keys);
            if keys.contains('\x03') {
                break;
            }
        }
        let output = child.wait_with_output().unwrap();
        assert!(!line.shown.contains("fish"), "{}", line.shown);
        output
    };
    let made = printed_hash(&run(["swordfisch\x08\x08\x08sh\r", "swordfish\r"]));
    assert_eq!(hash(b"swordfish", made.salt, made.iterations), made);
    for typed in [["swordfish\r", "sharkfish\r"], ["swordfish\x03", ""]] {
        let output = run(typed);
        assert!(output.status.code() == Some(1) && output.stdout.is_empty(), "{output:?}");
    }
}

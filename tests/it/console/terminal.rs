//! `quorate console`: a shell on the user's terminal, which sends requests to a real agent.

use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};

use quorate::api::Exit;
use rustix::termios::tcgetattr;

use crate::support::lab::Lab;
use crate::support::process::TIMEOUT;
use crate::support::process::line::Line;

/// Starts a console. The channel receives its exit status.
fn shell(lab: &Lab, line: &Line) -> Receiver<ExitStatus> {
    let mut command = lab.command();
    command.args(["console", "--socket", &lab.socket(1)]);
    let mut child = command.stdin(line.theirs()).stdout(line.theirs()).stderr(line.theirs()).spawn().unwrap();
    let (sender, ends) = channel();
    std::thread::spawn(move || sender.send(child.wait().unwrap()));
    ends
}

const UP: &str = "\x1b[A";
const CTRL_D: &str = "\x04";
const CTRL_U: &str = "\x15";

#[test]
fn the_console_shows_events_and_restores_the_terminal() {
    let lab = Lab::new("shell", 1, |_| ());
    let _agents = lab.start_all();
    let mut line = Line::new();
    let theirs = line.theirs();
    let before = tcgetattr(&theirs).unwrap();
    let shell = shell(&lab, &line);
    line.wait("on my-vm1. `help` lists the commands.\r\nmy-vm1> ");
    assert!(tcgetattr(&theirs).unwrap().local_modes != before.local_modes, "the terminal is raw");
    line.type_in("view\r");
    line.wait("Members:");
    line.wait("my-vm1> ");
    line.type_in("nonsense\r");
    line.wait("my-vm1> ");
    line.type_in(&format!("{UP}{UP}\r"));
    line.wait("Members:");
    line.wait("my-vm1> ");
    // Node names are completed by the agent.
    line.type_in("fence my\t");
    line.wait("fence my-vm1");
    line.type_in(CTRL_U);

    line.type_in("events follow\r");
    line.wait("Opened the gate");
    let none = lab.dir.join("none").display().to_string();
    let order = format!("config apply {none}");
    assert_eq!(quorate::api::Client::new(Some(&lab.socket(1))).command(&order).unwrap().0, Exit::Ok);
    line.wait("An operator requested `config apply");
    line.type_in("q");
    line.wait("my-vm1> ");
    line.type_in("gate\r");
    line.wait("my-vm1> ");
    // Each event is shown once, and none after the key was pressed.
    assert_eq!(line.shown.matches("Opened the gate").count(), 1, "{}", line.shown);

    line.type_in(CTRL_D);
    assert!(shell.recv_timeout(TIMEOUT).expect("the shell is still running").success());
    let after = tcgetattr(&theirs).unwrap();
    assert_eq!((after.input_modes, after.local_modes), (before.input_modes, before.local_modes));
}

#[test]
fn the_console_confirms_requests_and_survives_its_agent() {
    let lab = Lab::new("outlived", 1, |_| ());
    let mut agents = lab.start_all();
    let mut line = Line::new();
    let shell = shell(&lab, &line);
    line.wait("my-vm1> ");
    line.type_in("leave now\rno\r");
    line.wait("Nothing was done.");
    line.wait("my-vm1> ");
    line.type_in("leave now\ryes\r");
    line.wait("This node is leaving");
    assert!(agents[0].child.wait().unwrap().success());
    assert_eq!(agents[0].wait_line("An operator requested").matches("leave now").count(), 1);
    line.wait("my-vm1> ");
    line.type_in("status\r");
    line.wait("Not done: ");
    line.wait("my-vm1> ");
    line.type_in("exit\r");
    assert!(shell.recv_timeout(TIMEOUT).expect("the shell is still running").success());
}

/// Scripts have other commands.
#[test]
fn the_console_needs_a_terminal() {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate")).arg("console").stdin(Stdio::null()).output().unwrap();
    assert_eq!(output.status.code(), Some(Exit::Usage.code().into()), "{output:?}");
    assert!(String::from_utf8(output.stderr).unwrap().contains("needs a terminal"));
}

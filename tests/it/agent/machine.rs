//! The agent and its machine: one agent in each boot, and the watchdog. A machine is a set of namespaces, or emulated.

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::support::lab::Lab;
use crate::support::namespace::inside;
use crate::support::process::{Agent, wait_until};

/// Hides the lockspaces and the markers of the real machine.
const MACHINE: &str = "for place in /run /sys/kernel /sys/fs; do mount -t tmpfs -o mode=755 none $place; done";

/// An agent that is not emulated. Exit code 85 stands for the reset of the machine.
fn agent(lab: &Lab, args: &[&str]) -> Command {
    let mut command = lab.command();
    command.args(["agent", "--die-with-parent", "--node", "1", "--self-fence", "exit", "--config"]);
    command.arg(lab.dir.join("config")).args(args);
    command
}

fn run(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn marker() -> String {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    format!("/run/quorate/gate-{}", boot.trim().replace('-', ""))
}

/// Starts an agent and writes the marker of the open gate for it, since this machine has no disk.
fn start_with_open_gate(lab: &Lab, args: &[&str]) -> Agent {
    let agent = Agent::start(&mut agent(lab, args));
    wait_until("the agent answers", || run(lab.command().arg("stats")).0 == Some(0));
    fs::write(marker(), "").unwrap();
    agent
}

fn leave(lab: &Lab, mut agent: Agent, last_line: &str) {
    assert_eq!(run(lab.command().args(["leave", "--now", "--yes"])).0, Some(0));
    agent.wait_line(last_line);
    assert_eq!(agent.wait_end(), Some(0));
}

#[test]
fn a_second_agent_resets_the_machine_only_if_the_first_has_died() {
    if !inside(MACHINE) {
        return;
    }
    let lab = Lab::new("second", 1, |_| {});
    let answers = || run(lab.command().arg("stats")).0 == Some(0);
    let first = start_with_open_gate(&lab, &[]);

    for (args, code) in [
        (&[][..], 8),
        (&["--socket", "other", "--pid-file", "/run/pid"], 8),
        (&["--early"], 0),
        (&["--early", "--socket", "other"], 8),
    ] {
        let (exit, printed) = run(&mut agent(&lab, args));
        assert!(
            exit == Some(code) && printed.contains("quorate agent: already running"),
            "{args:?}: {exit:?} {printed}"
        );
    }
    assert!(answers() && !fs::exists("/run/pid").unwrap());

    drop(first);
    // A user who could take one of the locks would keep every agent from starting.
    for file in ["machine-lock", "quorate.lock", "other.starting"].map(|name| format!("/run/quorate/{name}")) {
        let nobody = ["--reuid=65534", "--regid=65534", "--clear-groups", "flock", "--nonblock", &file, "true"];
        let (_, printed) = run(Command::new("setpriv").args(nobody).env("LC_ALL", "C"));
        assert!(fs::exists(&file).unwrap() && printed.contains("Permission denied"), "{file}: {printed}");
    }
    let (exit, printed) = run(&mut agent(&lab, &[]));
    assert!(exit == Some(85) && printed.contains("the gate was already opened in this boot"), "{exit:?} {printed}");
}

#[test]
fn an_agent_that_has_left_disarms_the_watchdog_and_has_a_successor_only_if_it_was_clean() {
    if !inside(MACHINE) {
        return;
    }
    let lab = Lab::new("left", 1, |_| {});
    // A file is a fake watchdog that keeps what it was fed.
    fs::write("/run/watchdog", "").unwrap();
    let first = start_with_open_gate(&lab, &["--watchdog", "/run/watchdog"]);
    wait_until("the loop feeds the watchdog", || fs::read("/run/watchdog").unwrap().len() > 1);
    leave(&lab, first, "the next agent can join again");
    assert_eq!(fs::read("/run/watchdog").unwrap().pop(), Some(b'V'));
    let second = start_with_open_gate(&lab, &[]);
    // The second agent cannot save the counters of writes in place of a directory.
    fs::remove_file("/run/quorate/diskstats").unwrap();
    fs::create_dir("/run/quorate/diskstats").unwrap();
    leave(&lab, second, "it can join again only after a reboot");
    let mut third = Agent::start(&mut agent(&lab, &[]));
    third.wait_line("this node has left the cluster in this boot, and the kernel's counters were not saved");
    assert_eq!(third.wait_end(), Some(85));
}

#[test]
fn the_kernels_request_to_power_off_is_repeated_until_the_agent_takes_it() {
    if !inside(MACHINE) {
        return;
    }
    let lab = Lab::new("poweroff", 1, |_| {});
    let mut tool = Agent::start(lab.command().arg0("/sbin/poweroff"));
    tool.wait_line("quorate: ");
    let mut emulated = Agent::start(&mut agent(&lab, &["--emulate", lab.dir.to_str().unwrap()]));
    assert_eq!((tool.wait_end(), emulated.wait_end()), (Some(0), Some(0)));
}

#[test]
fn an_emulated_agent_writes_no_marker() {
    if !inside(MACHINE) {
        return;
    }
    let lab = Lab::new("emulated", 1, |_| {});
    let emulated = start_with_open_gate(&lab, &["--emulate", lab.dir.to_str().unwrap()]);
    leave(&lab, emulated, "the next agent can join again");
    assert_eq!(fs::read_to_string(marker()).unwrap(), "");
    // Each emulated start has a boot id of its own, so its markers would pile up.
    let files = fs::read_dir("/run/quorate").unwrap().map(|file| file.unwrap().path().display().to_string());
    assert_eq!(files.filter(|file| file.contains("/gate-")).collect::<Vec<_>>(), [marker()]);
}

//! `quorate agent` on a machine that has an agent, or has had one. The machine is a set of namespaces.

use std::fs;
use std::process::Command;

use crate::lab::Lab;
use crate::namespace::inside;
use crate::process::{Agent, wait_until};

/// Hides the lockspaces and the markers of the real machine.
const MACHINE: &str = "for place in /run /sys/kernel /sys/fs; do mount -t tmpfs -o mode=755 none $place; done";

/// An agent that is not emulated. Exit code 85 stands for the reset of the machine.
fn agent(lab: &Lab, words: &[&str]) -> Command {
    let mut command = lab.command();
    command.args(["agent", "--die-with-parent", "--node", "1", "--self-fence", "exit", "--config"]);
    command.arg(lab.folder.join("config")).args(words);
    command
}

fn run(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn a_second_agent_resets_the_machine_only_if_the_first_has_died() {
    if !inside("second_agent::a_second_agent_resets_the_machine_only_if_the_first_has_died", MACHINE) {
        return;
    }
    let lab = Lab::new("second", 1, |_| {});
    let answers = || run(lab.command().arg("stats")).0 == Some(0);
    let first = Agent::start(&mut agent(&lab, &[]));
    wait_until("the first agent answers", answers);
    // This machine has no disk, so the test writes the marker of the open gate.
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap().trim().replace('-', "");
    fs::write(format!("/run/quorate/gate-{boot}"), "").unwrap();

    for (words, code) in [
        (&[][..], 8),
        (&["--socket", "other", "--pid-file", "/run/pid"], 8),
        (&["--early"], 0),
        (&["--early", "--socket", "other"], 8),
    ] {
        let (exit, said) = run(&mut agent(&lab, words));
        assert!(exit == Some(code) && said.contains("quorate agent: already running"), "{words:?}: {exit:?} {said}");
    }
    assert!(answers() && !fs::exists("/run/pid").unwrap());

    drop(first);
    // A user who could take one of the locks would keep every agent from starting.
    for file in ["machine-lock", "quorate.lock", "other.starting"].map(|name| format!("/run/quorate/{name}")) {
        let nobody = ["--reuid=65534", "--regid=65534", "--clear-groups", "flock", "--nonblock", &file, "true"];
        let (_, said) = run(Command::new("setpriv").args(nobody).env("LC_ALL", "C"));
        assert!(fs::exists(&file).unwrap() && said.contains("Permission denied"), "{file}: {said}");
    }
    let (exit, said) = run(&mut agent(&lab, &[]));
    assert!(exit == Some(85) && said.contains("the gate was already opened in this boot"), "{exit:?} {said}");
}

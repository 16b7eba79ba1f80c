//! Runs a test in network and mount namespaces of its own.

use std::process::Command;

/// This variable is set in the process inside the namespaces.
const INSIDE: &str = "QUORATE_TEST_INSIDE";

/// Runs the calling test again in a process with its own network and mount namespaces, after the shell
/// commands `setup`. Returns true in that process.
pub fn inside(setup: &str) -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    if !super::root::has_root() {
        return false;
    }
    let thread = std::thread::current();
    let test = thread.name().expect("the harness names each thread after its test");
    let script =
        format!("set -e; mount -t sysfs none /sys; ip link set lo up; {setup}; exec \"$0\" --exact {test} --nocapture");
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "sh", "-c", &script]).arg(std::env::current_exe().unwrap()).env(INSIDE, "1");
    let output = command.output().expect("unshare of util-linux can be run: apt-get install util-linux iproute2");
    let text = String::from_utf8_lossy(&output.stdout);
    let printed = format!("{text}\n{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && text.contains("1 passed"), "{printed}");
    false
}

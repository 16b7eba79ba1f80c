//! The log of an agent without a serial console goes to standard error. The agent writes to any kind of file and never
//! blocks.

use std::io::{BufRead, BufReader};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Stdio};

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::Errno;

use crate::support::lab::Lab;
use crate::support::process::{TIMEOUT, wait_for};

/// Starts the only node of a lab with this standard error.
fn start(lab: &Lab, standard_error: OwnedFd) -> Agent {
    let mut command = lab.agent(1);
    command.arg("--emulate").arg(&lab.dir);
    Agent(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(standard_error).spawn().unwrap())
}

/// Runs a command on the lab's disk.
fn disk(lab: &Lab, args: &[&str]) -> String {
    let output = lab.command().args(args).current_dir(&lab.dir).output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

struct Agent(Child);

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A service manager may connect it to a socket, which cannot be opened by its path.
#[test]
fn the_log_can_go_to_a_socket() {
    let lab = Lab::new("stderr-socket", 1, |_| ());
    let (ours, theirs) = UnixStream::pair().unwrap();
    ours.set_read_timeout(Some(TIMEOUT)).unwrap();
    let _agent = start(&lab, theirs.into());
    let mut lines = BufReader::new(ours).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("Opened the gate")), "the log was closed or went silent");
}

/// After `script > log 2>&1` the agent shares the file and its offset with other programs.
#[test]
fn other_writers_of_the_log_file_overwrite_nothing() {
    let lab = Lab::new("stderr-file", 1, |_| ());
    let path = lab.dir.join("log");
    let file = std::fs::File::create(&path).unwrap();
    let _agent = start(&lab, file.try_clone().unwrap().into());
    let read = || std::fs::read_to_string(&path).unwrap();
    let before = wait_for("the agent logs", || Some(read()).filter(|log| log.contains("Started as")).ok_or("not yet"));
    rustix::io::write(&file, b"the script\n").unwrap();
    assert!(read().starts_with(&before) && read().contains("the script\n"), "{}", read());
}

/// An agent that must reset exits, even if nobody reads its log.
#[test]
fn a_full_pipe_does_not_block_a_reset() {
    let lab = Lab::new("stderr-pipe", 1, |_| ());
    let (_unread, full) = std::io::pipe().unwrap();
    fcntl_setfl(&full, OFlags::NONBLOCK).unwrap();
    let filled = std::iter::repeat_with(|| rustix::io::write(&full, &[b'.'; 4096])).find_map(Result::err);
    assert_eq!(filled, Some(Errno::AGAIN));
    fcntl_setfl(&full, OFlags::empty()).unwrap();
    let mut agent = start(&lab, full.into());
    assert_eq!(lab.quorate(1, &["wait", "--active", "--timeout", "60"]).0, Some(0));
    // Another initiator preempts the key of the node, which has to reset.
    let keys = disk(&lab, &["pr", "keys", "data.img"]);
    let key = keys.split_ascii_whitespace().find(|word| word.starts_with("0x") && word.len() > 4).expect(&keys);
    let stranger = ["data.img", "--force", "--key", "0x1"];
    disk(&lab, &[&["pr", "register"], &stranger[..]].concat());
    disk(&lab, &[&["pr", "preempt", "--victim", key], &stranger[..]].concat());
    let ended = wait_for("the agent exits", || agent.0.try_wait().unwrap().ok_or("it runs"));
    assert_eq!(ended.code(), Some(86));
}

//! Carries out single operations in the place of an agent.

use std::fs;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command};

use quorate::base::service::{Operation, Outcome};
use quorate::config::service::Kind;
use quorate::drv::clock::boottime_ms;
use quorate::resource::task::{self, Report, TEXT_BYTES_MAX, Task, ToLessee};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, socketpair};

use crate::namespace;
use crate::process::wait_for;

/// Longer than any test.
pub const LONG_MS: u32 = 600_000;

/// Runs the calling test in namespaces with an empty /run. /usr/local/sbin, which comes first in PATH, is empty too.
pub fn isolated(test: fn()) {
    let setup = "mount -t tmpfs none /run; mount -t tmpfs none /usr/local/sbin";
    if namespace::inside(std::thread::current().name().unwrap(), setup) {
        test();
    }
}

/// Runs shell commands that must succeed, and returns their output.
pub fn sh(commands: &str) -> String {
    let output = Command::new("sh").args(["-ec", commands]).output().unwrap();
    assert!(output.status.success(), "{commands}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

pub fn script(path: &str, body: &str) {
    fs::create_dir_all(path.rsplit_once('/').unwrap().0).unwrap();
    fs::write(path, format!("#!/bin/sh\n{body}\n")).unwrap();
    fs::set_permissions(path, PermissionsExt::from_mode(0o755)).unwrap();
}

/// The contents of a file; empty if there is none.
pub fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

pub fn exists(path: &str) -> bool {
    fs::exists(path).unwrap()
}

pub fn text<const N: usize>(text: &str) -> heapless::String<N> {
    text.try_into().unwrap()
}

/// A process that is killed when this is dropped.
pub struct Background(pub Child);

impl Background {
    /// Runs shell commands that end by executing sleep(1), and waits for that.
    pub fn sleep(commands: &str) -> Background {
        let child = Background(Command::new("sh").args(["-ec", commands]).spawn().unwrap());
        crate::process::wait_until(commands, || read(&format!("/proc/{}/comm", child.0.id())) == "sleep");
        child
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// A resource.
pub struct Rig {
    pub task: Task,
    /// The time that an operation is told it has. Nothing enforces it.
    pub limit_ms: u64,
}

/// The process of an operation.
pub struct Running {
    pub process: Background,
    pub socket: OwnedFd,
    lines: OwnedFd,
}

impl Rig {
    pub fn new(kind: Kind) -> Rig {
        let task = Task {
            op: 1,
            operation: Operation::Probe,
            kind,
            service: text("web"),
            resource: 0,
            dependent: false,
            mounts: Default::default(),
            active: false,
            outside: false,
            check_ms: 5_000,
            deadline_ms: 0,
            lease_ms: boottime_ms() + u64::from(LONG_MS),
            node: text("my-vm1"),
            data: Default::default(),
            emulated: false,
            shutting_down: false,
        };
        Rig { task, limit_ms: LONG_MS.into() }
    }

    pub fn begin(&self, operation: Operation) -> Running {
        let (socket, theirs) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None).unwrap();
        let task = Task { operation, deadline_ms: boottime_ms() + self.limit_ms, ..self.task.clone() };
        task::send(socket.as_fd(), &task).unwrap();
        let lines = memfd_create("lines", MemfdFlags::CLOEXEC).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["child", "resource"]).env("OCF_ROOT", "/run/ocf");
        let process = Background(command.stdin(theirs).stdout(lines.try_clone().unwrap()).spawn().unwrap());
        Running { process, socket, lines }
    }

    /// Carries out an operation that must have this outcome. Returns its lines for the event log.
    #[track_caller]
    pub fn expect(&self, operation: Operation, want: Outcome) -> String {
        self.begin(operation).expect(want)
    }
}

impl Running {
    #[track_caller]
    pub fn expect(&self, want: Outcome) -> String {
        let receive = || task::receive::<Report>(self.socket.as_fd(), RecvFlags::DONTWAIT).unwrap().ok_or(());
        let outcome = wait_for("a report", receive).outcome;
        let mut lines = [b'\n'; TEXT_BYTES_MAX];
        rustix::io::pread(&self.lines, &mut lines, 0).unwrap();
        let lines = String::from_utf8_lossy(lines.trim_ascii()).into_owned();
        assert_eq!(outcome, want, "{lines}");
        lines
    }

    pub fn lease(&self, for_ms: u32) {
        task::send(self.socket.as_fd(), &ToLessee::Lease(boottime_ms() + u64::from(for_ms))).unwrap();
    }

    /// Asks a lessee. It has carried out all earlier messages when this returns.
    #[track_caller]
    pub fn check(&self, want: Outcome) {
        task::send(self.socket.as_fd(), &ToLessee::Check(2)).unwrap();
        self.expect(want);
    }
}

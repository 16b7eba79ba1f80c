//! The workload: everything that runs while the gate is open, first the mounts, then the program. All of it consists of
//! separate processes. The main loop starts them, reads their output without blocking, and reaps them.

pub(crate) mod gate;
pub(crate) mod mounts;
mod recovery;
pub(crate) mod watcher;

use std::io::{self, PipeReader, Read};

use rustix::process::{Pid, Signal};

use super::storage::devices::emulated_path;
use super::workload::mounts::Mounts;
use super::workload::watcher::Watcher;
use crate::base::limits::COMMAND_BYTES_MAX;
use crate::config::{self, Cluster};
use crate::drv::mount::fstab;
use crate::drv::os::{process, program};
use crate::ui::MountInfo;

/// Delay before the program is restarted after it has ended.
const RETRY_MS: u64 = 1_000;
/// How long the program may take to exit before it is killed.
const KILL_MS: u64 = 20_000;
/// Maximum output line length in bytes; longer lines are split.
const LINE_BYTES_MAX: usize = 200;
/// Maximum output reads per turn of the main loop, so that the program cannot block it.
const CHUNKS_MAX: usize = 4;
/// Maximum output reads after the program has exited.
const LAST_CHUNKS_MAX: usize = 16;
/// Bytes per read.
const CHUNK_BYTES: usize = 512;

/// Mounts and program of this node.
pub struct Workload {
    mounts: Mounts,
    watcher: Watcher,
    /// `None` if no program is configured.
    program: Option<Program>,
    /// False if another system mounts and starts things.
    wanted: bool,
    /// The gate has opened. Until then nothing may be mounted or started.
    gate_open: bool,
    /// The node is leaving the cluster.
    closing: bool,
}

struct Program {
    /// Path and arguments, separated by NULs.
    argv: heapless::String<COMMAND_BYTES_MAX>,
    child: Option<Pid>,
    /// When to start it; `None` if it is running or must not be started.
    start_ms: Option<u64>,
    /// Its output, while it runs.
    output: Option<Output>,
    /// When to kill it; set when it was asked to exit.
    kill_ms: Option<u64>,
}

impl Workload {
    /// The workload as configured. With `wanted` = false nothing is mounted or started, because another system does
    /// that.
    pub fn new(cluster: &Cluster, emulate: Option<String>, wanted: bool, now_ms: u64) -> io::Result<Workload> {
        let mounts = Mounts::new(cluster, emulate.as_deref(), !wanted, now_ms)?;
        let watcher = Watcher::start(emulated_path(emulate.as_deref().unwrap_or("/"), fstab::SHARED))?;
        let program = match &cluster.workload {
            config::Workload::Program(argv) if wanted => {
                Some(Program { argv: argv.clone(), child: None, start_ms: None, output: None, kill_ms: None })
            }
            config::Workload::Program(_) | config::Workload::Nothing => None,
        };
        Ok(Workload { mounts, watcher, program, wanted, gate_open: false, closing: false })
    }

    /// State of the mounts, for the status.
    pub fn mounts(&self) -> &[MountInfo] {
        self.mounts.info()
    }

    /// The mounts that others make.
    pub fn watcher(&self) -> &Watcher {
        &self.watcher
    }

    /// Starts the workload after the gate has opened, unless the node is leaving.
    pub fn open(&mut self, now_ms: u64) {
        self.gate_open = true;
        if !self.closing {
            self.begin(now_ms);
        }
    }

    fn begin(&mut self, now_ms: u64) {
        self.mounts.open(now_ms);
        if let Some(program) = self.program.as_mut().filter(|program| program.child.is_none()) {
            program.start_ms = Some(now_ms);
        }
    }

    /// Stops the workload: first the program, then the mounts in reverse order.
    pub fn close(&mut self, now_ms: u64) {
        self.closing = true;
        match &mut self.program {
            Some(program) => program.close(now_ms),
            None => self.mounts.close(now_ms),
        }
    }

    /// Cancels a leave: restarts the workload if the gate is open.
    pub fn reopen(&mut self, now_ms: u64) {
        self.closing = false;
        self.mounts.reopen(now_ms);
        if let Some(program) = &mut self.program {
            program.kill_ms = None;
        }
        if self.gate_open {
            self.begin(now_ms);
        }
    }

    /// True if the agent has mounted all that it is to mount.
    pub fn is_mounted(&self) -> bool {
        !self.wanted || self.mounts.are_there()
    }

    /// True between `close` and `reopen`.
    pub fn is_closing(&self) -> bool {
        self.closing
    }

    /// True if everything has been stopped.
    pub fn is_closed(&self) -> bool {
        self.program.as_ref().is_none_or(|program| program.child.is_none()) && self.mounts.are_gone()
    }

    /// Makes all progress that is possible without blocking.
    pub fn turn(&mut self, now_ms: u64) {
        self.mounts.turn(now_ms);
        self.watcher.turn(self.gate_open, now_ms);
        let Some(program) = &mut self.program else { return };
        if program.kill_ms.is_some_and(|kill_ms| now_ms >= kill_ms) {
            program.kill();
        }
        if program.is_closing() && program.child.is_none() {
            self.mounts.close(now_ms);
        }
        if let Some(output) = &mut program.output {
            output.take(CHUNKS_MAX);
        }
        if program.start_ms.is_some_and(|start_ms| now_ms >= start_ms) && self.mounts.are_there() {
            program.start(now_ms);
        }
    }

    /// True if this child belongs to the workload.
    pub fn has_child(&self, pid: Pid) -> bool {
        self.mounts.has_child(pid) || self.program.as_ref().is_some_and(|program| program.child == Some(pid))
    }

    /// Checks needed only once per second: whether the program has ended, and whether mounts have changed.
    pub fn poll_children(&mut self, now_ms: u64) {
        self.mounts.poll_table(now_ms);
        self.watcher.poll();
        if let Some(program) = &mut self.program {
            program.reap(now_ms);
        }
    }
}

impl Program {
    fn start(&mut self, now_ms: u64) {
        match gate::start_program(self.argv.split('\0')) {
            Ok((child, pipe)) => {
                self.start_ms = None;
                self.child = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
                self.output = Some(Output::new(pipe));
                log::info!("starting workload");
            }
            Err(error) => {
                self.start_ms = Some(now_ms + RETRY_MS);
                log::error!("cannot start workload: {error}; retrying in {RETRY_MS} ms");
            }
        }
    }

    /// Asks the program to exit, and prevents a restart.
    fn close(&mut self, now_ms: u64) {
        self.start_ms = None;
        self.kill_ms = Some(now_ms + KILL_MS);
        if let Some(pid) = self.child {
            log::info!("sending SIGTERM to workload");
            // A program leads its own process group; signal the whole group.
            let _ = rustix::process::kill_process_group(pid, Signal::TERM);
        }
    }

    fn is_closing(&self) -> bool {
        self.kill_ms.is_some()
    }

    fn kill(&mut self) {
        self.kill_ms = Some(u64::MAX);
        if let Some(pid) = self.child {
            log::warn!("workload did not exit within {} s; killing it", KILL_MS / 1_000);
            let _ = rustix::process::kill_process_group(pid, Signal::KILL);
        }
    }

    /// Reaps the program if it has ended.
    fn reap(&mut self, now_ms: u64) {
        let Some(pid) = self.child.filter(|pid| process::has_ended(*pid)) else { return };
        // Must happen before the child is reaped. Until then the ids of the process and its group cannot be reused.
        program::kill_group_of(pid);
        if let Some(mut output) = self.output.take() {
            output.take(LAST_CHUNKS_MAX);
            output.end_line();
        }
        let code = process::reap(pid).flatten();
        self.child = None;
        if self.is_closing() {
            return log::info!("workload exited");
        }
        match code {
            Some(code) => log::error!("workload exited with code {code}; restarting in {RETRY_MS} ms"),
            None => log::error!("workload was killed by a signal; restarting in {RETRY_MS} ms"),
        }
        self.start_ms = Some(now_ms + RETRY_MS);
    }
}

/// Logs the output of a program line by line.
struct Output {
    pipe: PipeReader,
    line: heapless::String<LINE_BYTES_MAX>,
}

impl Output {
    fn new(pipe: PipeReader) -> Output {
        Output { pipe, line: heapless::String::new() }
    }

    /// Reads up to `chunks` chunks of output.
    fn take(&mut self, chunks: usize) {
        let mut chunk = [0; CHUNK_BYTES];
        for _ in 0..chunks {
            // No output is pending, or all writers have closed the pipe.
            let Some(count) = self.pipe.read(&mut chunk).ok().filter(|count| *count > 0) else { return };
            chunk[..count].iter().for_each(|byte| self.push(*byte));
        }
    }

    fn push(&mut self, byte: u8) {
        if byte == b'\n' {
            return self.end_line();
        }
        if self.line.len() == LINE_BYTES_MAX {
            self.end_line();
        }
        // Consoles get printable text only. Cannot fail, because there is room.
        let _ = self.line.push(if matches!(byte, b' '..=b'~') { byte.into() } else { '?' });
    }

    fn end_line(&mut self) {
        if !self.line.trim_end().is_empty() {
            log::info!("workload: {}", self.line.trim_end());
        }
        self.line.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::build::Loopback;

    impl Workload {
        /// Takes this process for the running program, or none.
        pub(in crate::agent) fn fake_workload(&mut self, child: Option<Pid>) {
            let argv = Default::default();
            self.program = Some(Program { argv, child, start_ms: None, output: None, kill_ms: None });
        }
    }

    fn starts(workload: &Workload) -> Option<u64> {
        workload.program.as_ref().unwrap().start_ms
    }

    #[test]
    fn a_gate_that_opens_while_the_node_leaves_starts_nothing() {
        let plan = Loopback { name: "a", id: 1, nodes: 1, first_port: 1, key: [7; 32], data: "d", qdisk: None };
        let workload = config::Workload::Program("/bin/true".try_into().unwrap());
        let mut workload = Workload::new(&Cluster { workload, ..plan.cluster().unwrap() }, None, true, 0).unwrap();
        workload.close(10);
        // The leave is cancelled, but the gate is still closed.
        workload.reopen(15);
        assert_eq!(starts(&workload), None);
        workload.close(16);
        workload.open(20);
        assert_eq!((starts(&workload), workload.is_closed()), (None, true));
        workload.reopen(30);
        assert_eq!(starts(&workload), Some(30));
    }
}

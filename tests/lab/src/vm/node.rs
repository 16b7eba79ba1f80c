//! A guest of the lab, and the ways to control it.

use std::ops::Deref;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use xtask::board::Board;

use super::agent;
use super::line::Line;
use super::qemu::Vm;
use super::target;
use super::toolbox;

/// A message of the agent on its console. From then on it accepts commands.
const AGENT_AWAKE: &str = "quorate: this is node ";

/// The software in a node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Guest {
    /// The agent, as PID 1.
    Agent,
    /// Busybox and sg_persist.
    Toolbox,
    /// A distribution with the agent as a daemon, and a shell like the toolbox's.
    System,
}

/// A node of the cluster: its VM, running or not, and the connections to the guest.
pub struct Node {
    vm: Vm,
    guest: Guest,
    /// The line to the guest tool, if the image contains it.
    line: Option<Line>,
    marks: AtomicU32,
}

/// A node can be used like its VM.
impl Deref for Node {
    type Target = Vm;

    fn deref(&self) -> &Vm {
        &self.vm
    }
}

impl Node {
    /// A node whose VM has not been booted yet.
    pub fn new(vm: Vm, guest: Guest) -> Self {
        Self { vm, guest, line: None, marks: AtomicU32::new(0) }
    }

    /// Adds a line to the guest tool.
    pub fn with_line(mut self, line: Line) -> Self {
        self.vm.add_line(line.socket());
        self.line = Some(line);
        self
    }

    /// The line to the guest tool.
    pub fn line(&self) -> Result<&Line> {
        self.line.as_ref().context("this image does not contain the guest tool")
    }

    /// Waits until the node accepts commands.
    pub fn wait_ready(&self, deadline: Duration) -> Result<()> {
        match self.guest {
            Guest::Agent => {
                self.vm.wait_console(AGENT_AWAKE, deadline)?;
                self.report("status", deadline).map(drop)
            }
            Guest::Toolbox | Guest::System => self.vm.wait_console(toolbox::READY, deadline).map(drop),
        }
    }

    /// Runs a command on the console and returns its reply: that of the agent up to its prompt, or that of the shell,
    /// whose command must succeed.
    pub fn command(&self, line: &str, deadline: Duration) -> Result<String> {
        match self.guest {
            Guest::Agent => {
                // The agent can print events between prompts, so a prompt does not end a reply. An unknown command
                // does: the agent refuses it by name, after the reply to the previous line.
                let mark = format!("end-of-answer-{}", self.marks.fetch_add(1, Ordering::Relaxed));
                let end = format!("There is no command `{mark}`");
                // Disables the pager.
                let said = self.vm.ask(&format!("terminal length 0\n{line}\n{mark}"), &end, deadline)?;
                Ok(agent::answer(&said, line, &mark))
            }
            Guest::Toolbox | Guest::System => {
                let (status, answer) = self.shell(line, deadline)?;
                if status != 0 {
                    bail!("`{line}` failed with {status} in the guest:\n{answer}");
                }
                Ok(answer)
            }
        }
    }

    /// Queries one of the agent's reports (docs/reference/status-json.md).
    pub fn report(&self, noun: &str, deadline: Duration) -> Result<Value> {
        let until = Instant::now() + deadline;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let said = match self.guest {
                // The exit status only indicates whether the node has quorum.
                Guest::System => self.shell(&format!("quorate {noun} --json"), left)?.1,
                Guest::Agent | Guest::Toolbox => self.command(&format!("{noun} json"), left)?,
            };
            if let Some(report) = agent::report(&said, noun) {
                return Ok(report);
            }
            // The kernel or the workload may have written to the console in the middle of the line, so the query is
            // repeated.
            if Instant::now() >= until {
                bail!("no report `{noun}` in:\n{said}");
            }
        }
    }

    /// Runs a command in a toolbox. Returns its exit status and output.
    pub fn shell(&self, line: &str, deadline: Duration) -> Result<(u8, String)> {
        if self.guest == Guest::Agent {
            bail!("`{line}` needs a shell, which the agent's image does not have");
        }
        // Each command has its own mark, so that a late reply to an earlier one is not taken for its reply.
        let mark = format!("@{}@", self.marks.fetch_add(1, Ordering::Relaxed));
        let end = format!("{mark}\r\n");
        let answer = self.vm.ask(&format!("{{ {line}; }} 2>&1; echo \"$?{mark}\""), &end, deadline)?;
        let answer = answer.strip_suffix(&format!("{mark}\n")).unwrap_or(&answer);
        let digits = answer.len() - answer.trim_end_matches(|c: char| c.is_ascii_digit()).len();
        let (answer, status) = answer.split_at(answer.len() - digits);
        let status = status.parse().with_context(|| format!("no exit status after `{line}`:\n{answer}"))?;
        Ok((status, answer.trim_end().to_owned()))
    }
}

/// A disk as seen by a VM's initiator.
#[derive(Clone, Debug)]
pub struct Disk {
    /// `data` or `qdisk`.
    pub name: String,
    /// The address and port of the target.
    pub portal: String,
    pub iqn: String,
    /// The LUN on the target.
    pub lun: u8,
    /// The initiator name. Each name is a separate I_T nexus with its own registrations.
    pub initiator: String,
    /// The SCSI id and LUN in the guest.
    pub place: (u8, u8),
}

impl Disk {
    /// The target's disk with this number, through this portal, with the same number as its LUN in the guest.
    pub fn of(target: &target::Target, number: u8, portal: &str, vm: &str) -> Self {
        let lun = &target.luns[usize::from(number)];
        Self {
            name: lun.name.into(),
            portal: portal.into(),
            iqn: target.iqn.clone(),
            lun: lun.number,
            initiator: format!("iqn.2016-01.test.quorate:{vm}"),
            place: (0, number),
        }
    }

    /// The same disk through another adapter.
    pub fn second_path(&self, portal: &str) -> Self {
        let (name, initiator) = (format!("{}-b", self.name), format!("{}-b", self.initiator));
        Self { name, initiator, portal: portal.into(), place: (1, self.place.1), ..self.clone() }
    }

    fn attach(&self, vm: &mut Vm) {
        let Self { name, portal, iqn, lun, initiator, place: (id, guest_lun) } = self;
        let drive = format!(
            "if=none,id={name},format=raw,file.driver=iscsi,file.transport=tcp,file.portal={portal},file.target={iqn},\
             file.lun={lun},file.initiator-name={initiator},file.header-digest=none"
        );
        vm.add(&["-drive", &drive]);
        // scsi-block passes the guest's commands to the target unchanged, which scsi-hd does not. share-rw: QEMU would
        // otherwise lock a disk that others write. report: QEMU would mistake an out-of-range block for a full disk and
        // stop the machine.
        let disk = format!(
            "scsi-block,id=disk-{name},drive={name},bus=shared.0,scsi-id={id},lun={guest_lun},\
             share-rw=on,rerror=report,werror=report"
        );
        vm.add(&["-device", &disk]);
    }

    /// Detaches the disk from a running VM.
    pub fn unplug(&self, vm: &Vm) -> Result<()> {
        vm.qmp("device_del", json!({ "id": format!("disk-{}", self.name) })).map(drop)
    }

    /// Attaches the disk again, with a new session and thus a new I_T nexus. `times` makes the name of its back end
    /// unique.
    pub fn plug(&self, vm: &Vm, times: u32) -> Result<()> {
        let Self { name, portal, iqn, lun, initiator, place: (id, guest_lun) } = self;
        let back_end = format!("{name}-{times}");
        let file = json!({
            "driver": "iscsi", "transport": "tcp", "portal": portal, "target": iqn, "lun": lun,
            "initiator-name": initiator, "header-digest": "none"
        });
        vm.qmp("blockdev-add", json!({ "driver": "raw", "node-name": back_end, "file": file }))?;
        vm.qmp(
            "device_add",
            json!({
                "driver": "scsi-block", "id": format!("disk-{name}"), "bus": "shared.0", "scsi-id": id,
                "lun": guest_lun, "drive": back_end, "share-rw": true, "rerror": "report", "werror": "report"
            }),
        )
        .map(drop)
    }
}

/// Adds shared disks to a VM.
///
/// A reset keeps the I_T nexus of a disk. A cold boot creates a new one, because QEMU's initiator chooses a new session
/// id.
pub fn attach_disks(vm: &mut Vm, board: &Board, disks: &[Disk]) {
    board.storage.controller.iter().for_each(|controller| vm.add(&["-device", &format!("{controller},id=shared")]));
    disks.iter().for_each(|disk| disk.attach(vm));
}

/// Adds the data disk this many times, with SCSI ids from 0, each time through an I_T nexus of its own.
pub fn attach_nexuses(vm: &mut Vm, board: &Board, target: &target::Target, nexuses: u8) {
    let disk = |nexus| {
        let name = format!("nexus{nexus}");
        Disk { place: (nexus, 0), name: name.clone(), ..Disk::of(target, 0, &target.portal, &name) }
    };
    attach_disks(vm, board, &(0..nexuses).map(disk).collect::<Vec<_>>());
}

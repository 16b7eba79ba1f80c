//! The faults that hit the owner of a service, and the checks that follow each of them.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_lab::story::Story;
use quorate_lab::vm::console::KERNEL_BANNER;
use quorate_lab::vm::lab::Which;
use quorate_lab::vm::relay::Path;
use quorate_lab::wait;
use quorate_lab::watch::Marks;
use serde_json::{Value, json};

use super::stage::Stage;
use super::{ADDRESS, DONE_WITHIN, NODES, other};

/// Messages of the kernel.
const MOUNTS: &str = "(dm-0): mounted filesystem";
const UNMOUNTS: &str = "(dm-0): unmounting filesystem";
/// The name of the process that keeps the mount in use.
const HOLDER: &str = "backup-job";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    Move,
    Daemon,
    Pause,
    Kill,
    Network,
    Disk,
    Holder,
    Container,
    Drain,
    Reboot,
    Agent,
    Blackout,
}

/// The effects of a fault.
pub struct Outcome {
    /// The longest time without an answer to the client.
    pub gap: Duration,
    /// The owner before and after.
    owners: (u8, u8),
    /// The nodes that wrote to the disk, in their order.
    writers: Vec<u8>,
    booted: Vec<u8>,
    /// From the activation of the view without the old owner to the start of the first resource.
    start_after_ms: Option<u64>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { gap, owners: (old, new), writers, booted, start_after_ms } = self;
        write!(out, "gap {:4.1} s, owner {old} -> {new}, writers {writers:?}, booted {booted:?}", gap.as_secs_f32())?;
        start_after_ms.map_or(Ok(()), |ms| write!(out, ", start {ms} ms after the activation"))
    }
}

impl Fault {
    pub fn description(self) -> &'static str {
        match self {
            Self::Move => "the service is moved by hand",
            Self::Daemon => "the server's processes are killed",
            Self::Pause => "the owner is paused",
            Self::Kill => "the owner is switched off",
            Self::Network => "the owner's network is cut",
            Self::Disk => "the owner loses the data disk",
            Self::Holder => "a process holds the mount",
            Self::Container => "another mount namespace holds it",
            Self::Drain => "the owner is drained and rebooted",
            Self::Reboot => "the owner is rebooted",
            Self::Agent => "the owner's agent is killed",
            Self::Blackout => "both nodes are switched off and on",
        }
    }

    /// Injects the fault, waits for the service, repairs the fault, and waits for both nodes.
    pub fn run(self, story: &mut Story, stage: &Stage<'_>) -> Result<Outcome> {
        let (old, watch) = (stage.owner()?, &stage.watch);
        let (marks, since) = (watch.marks(), Instant::now());
        // The old owner is the first writer, and has more to write when the fault hits it.
        stage.output(old, &format!("cd {} && date > written && sync -f . && date > unwritten", stage.directory))?;
        self.inject(story, stage, old)?;
        let taker = self.wait_mount(stage, old, &marks)?;
        stage.client.wait_answer()?;
        story.saw(format_args!("node {taker} answers the client"));
        let evicts = matches!(self, Self::Pause | Self::Kill | Self::Network | Self::Agent);
        let start_after_ms = evicts.then(|| start_after_ms(&stage.report(taker, "events")?)).transpose()?;
        if self == Self::Kill {
            stage.run(story, taker, "quorate events | tail -n 14")?;
        }
        self.repair(story, stage, old, &marks)?;
        stage.wait_ready()?;

        let owners = (old, stage.owner()?);
        let mut booted = Vec::new();
        for id in NODES {
            booted.extend(watch.printed(id, &marks)?.matches(KERNEL_BANNER).map(|_| id));
        }
        let (gap, writers) = (stage.client.longest_gap(since), watch.lab.writers(since)?);
        let outcome = Outcome { gap, owners, writers, booted, start_after_ms };
        story.saw(&outcome);
        story.figure(&outcome);
        self.check(&outcome)?;
        Ok(outcome)
    }

    fn inject(self, story: &Story, stage: &Stage<'_>, id: u8) -> Result<()> {
        let (lab, node) = (stage.watch.lab, stage.watch.lab.node(id)?);
        let relocate = format!("quorate service move {} node{} --yes", stage.service, other(id));
        match self {
            Self::Move => stage.run(story, id, &relocate)?,
            Self::Daemon => stage.run(story, id, &format!("pkill -KILL -x {}", stage.daemon))?,
            Self::Pause => node.pause()?,
            Self::Kill => node.kill(),
            Self::Network => node.set_link(false)?,
            Self::Disk => lab.set_path(&[id], Which::Data, Path::Gone)?,
            Self::Holder => {
                hold(story, stage, id, &format!("env --chdir {}", stage.directory))?;
                stage.run(story, id, &relocate)?;
            }
            Self::Container => {
                hold(story, stage, id, "unshare --mount")?;
                stage.run(story, other(id), &format!("{relocate} --force"))?;
            }
            Self::Drain => stage.run(story, id, "quorate drain --yes")?,
            Self::Reboot => node.console().type_line("reboot")?,
            Self::Agent => {
                // Without its watchdog the machine keeps running, and only the kernel can remove the address.
                node.qmp("watchdog-set-action", json!({ "action": "none" }))?;
                stage.run(story, id, "pkill -KILL -f ^@quorate")?;
                stage.output(id, &format!("while ip -brief address | grep -qF {ADDRESS}; do sleep 0.3; done"))?;
                story.saw(format_args!("the address is gone from node {id}"));
            }
            Self::Blackout => {
                lab.nodes().for_each(|(_, node)| node.kill());
                lab.boot_nodes()?;
            }
        }
        Ok(())
    }

    /// Waits until a kernel mounts the file system, or the service runs again in place. Returns that node.
    fn wait_mount(self, stage: &Stage<'_>, old: u8, marks: &Marks) -> Result<u8> {
        if self == Self::Daemon {
            // systemd may restart the unit before the agent's next check.
            return Ok(old);
        }
        let in_place = format!("Service {} is running on node{old}.", stage.service);
        wait::until("the service to start again", DONE_WITHIN, || {
            let (by_new, by_old) = (stage.watch.printed(other(old), marks)?, stage.watch.printed(old, marks)?);
            if !by_new.contains(MOUNTS) {
                return Ok(by_old.contains(&in_place).then_some(old));
            }
            // A fenced kernel keeps its mount until it is reset. The list of writers shows that it does no harm.
            let orderly = matches!(self, Self::Move | Self::Holder | Self::Drain | Self::Reboot);
            ensure!(!orderly || by_old.contains(UNMOUNTS), "TWO MOUNTS: node {old} has not unmounted");
            Ok(Some(other(old)))
        })
    }

    fn repair(self, story: &Story, stage: &Stage<'_>, id: u8, marks: &Marks) -> Result<()> {
        let (watch, node) = (&stage.watch, stage.watch.lab.node(id)?);
        match self {
            Self::Move | Self::Daemon | Self::Blackout => {}
            Self::Pause => node.resume()?,
            Self::Kill => node.boot()?,
            Self::Network => node.set_link(true)?,
            Self::Disk => {
                watch.lab.set_path(&[id], Which::Data, Path::Good)?;
                // A kernel that has booted without LUN 0 has missed the quorum disk too, and does not look again.
                stage.wait_for(id, "echo 0 0 - > /sys/class/scsi_host/host0/scan")?;
            }
            Self::Holder | Self::Container => story.saw(watch.wait_for_line(id, HOLDER, marks, Duration::ZERO)?),
            Self::Drain => {
                node.console().type_line("reboot")?;
                watch.wait_for_line(id, KERNEL_BANNER, marks, DONE_WITHIN)?;
                stage.wait_ready()?;
                stage.run(story, id, "quorate undrain --yes")?;
            }
            Self::Reboot => drop(watch.wait_for_line(id, KERNEL_BANNER, marks, DONE_WITHIN)?),
            Self::Agent => {
                node.reset()?;
                node.qmp("watchdog-set-action", json!({ "action": "reset" }))?;
            }
        }
        if matches!(self, Self::Disk | Self::Container) {
            // By rule V3, a hung stop resets no other node until an operator has typed this.
            stage.run(story, other(id), &format!("quorate service start {}", stage.service))?;
        }
        Ok(())
    }

    fn check(self, outcome: &Outcome) -> Result<()> {
        let Outcome { owners: (old, new), writers, booted, .. } = outcome;
        let mut in_turn = vec![*old, *new];
        in_turn.dedup();
        ensure!(*writers == in_turn, "the disk accepted writes of nodes {writers:?}, expected {in_turn:?}");
        ensure!(old != new || matches!(self, Self::Daemon | Self::Blackout), "the service is still on node {old}");
        let needed = match self {
            Self::Move | Self::Daemon | Self::Holder => booted.is_empty(),
            Self::Blackout => *booted == NODES,
            _ => booted.is_empty() || *booted == [*old],
        };
        ensure!(needed, "NEEDLESS RESET among the boots of nodes {booted:?}");
        Ok(())
    }
}

/// Starts a process through `wrapper`, which makes it keep the mount in use.
fn hold(story: &Story, stage: &Stage<'_>, id: u8, wrapper: &str) -> Result<()> {
    stage.run(story, id, &format!("ln -sf /bin/sleep /tmp/{HOLDER} && systemd-run -q {wrapper} /tmp/{HOLDER} 1d"))?;
    stage.wait_for(id, &format!("pgrep -x {HOLDER}"))
}

/// The time between the last start of a service and the activation before it, by the agent's clock.
pub fn start_after_ms(report: &Value) -> Result<u64> {
    let mut events = report["events"].as_array().into_iter().flatten().rev();
    let mut ms_ago = |message: &str| {
        let event = events.find(|event| event["text"].as_str().is_some_and(|text| text.contains(message)));
        event.and_then(|event| event["ms_ago"].as_u64()).with_context(|| format!("no event `{message}` in {report}"))
    };
    let started = ms_ago("is starting on")?;
    Ok(ms_ago("is active: ")?.saturating_sub(started))
}

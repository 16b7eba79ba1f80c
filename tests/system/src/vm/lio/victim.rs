//! A node that has writes queued in the target when it fails.

use std::time::{Duration, Instant};

use anyhow::Result;
use quorate::config::Workload;
use quorate_guest::line::Command;
use quorate_lab::config::Config;
use quorate_lab::machines::{BOOT_WITHIN, Machines};
use quorate_lab::story::Story;
use quorate_lab::vm::lab::Lab;
use quorate_lab::wait;
use quorate_lab::watch::{Marks, Watch};
use xtask::image::extras::{Extras, busybox};

/// The timeout for the activation. It is longer than LIO waits for a silent initiator, 45 s, and a reboot after that.
pub const ACTIVE_WITHIN: Duration = Duration::from_secs(180);
/// The timeout for the queue to fill or to empty, on a busy host.
pub const QUEUE_WITHIN: Duration = Duration::from_secs(90);
/// For less than a page, the buffer of busybox's dd is not aligned, and it goes through the cache of a multipath map.
const BLOCK_BYTES: usize = 4096;
/// The number of blocks that each writer may fill.
const BLOCKS: usize = 32;
/// Starts `$1` writers. Each has one write in flight, and fills its own `$2` blocks with zeros, one after the other.
const WRITERS: &str = r#"#!/bin/busybox sh
# The names of the disks depend on the order in which they were found. A multipath map holds its paths.
for unit in /sys/block/nvme0n1 /sys/class/scsi_disk/*:0:0:0/device/block/*; do
    for device in $unit $unit/holders/*; do [ -d $device ] && disk=/dev/${device##*/}; done
done
for writer in $(/bin/busybox seq 0 $(($1 - 1))); do
    /bin/busybox dd if=/dev/zero of=$disk bs=4096 count=$2 seek=$((writer * $2)) oflag=direct conv=notrunc &
done
wait
"#;

/// The victim's part in the reservation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Role {
    Holder,
    Member,
}

impl Role {
    /// Waits for all nodes, and returns one with this part. A member is not the coordinator either.
    pub fn choose(self, story: &Story, watch: &Watch<'_>) -> Result<u8> {
        watch.together(&watch.ids())?;
        let (holder, coordinator) = (watch.holder()?, watch.coordinator(1)?);
        story.saw(format_args!("node {holder} holds the reservation; node {coordinator} is the coordinator"));
        Ok(if self == Role::Holder { holder } else { watch.but(&[holder, coordinator])[0] })
    }
}

/// Gives the nodes what `fill_queue` needs. They write nothing else.
pub fn equip(config: Config) -> Result<(Config, Extras)> {
    let config = config.with_workload(Workload::Program("/bin/guest\0/dev/ttyS1".try_into()?));
    Ok((config, Extras::default().with_program("bin/busybox", &busybox()?).with_script("writers", WRITERS)))
}

/// Slows the backing disk down, and starts the victim's writers. Returns the number of writes that are queued then.
pub fn fill_queue(lab: &Lab, victim: u8, writes: u8, slow_down: impl FnOnce() -> Result<()>) -> Result<usize> {
    let (disk, line) = (lab.backing()?, lab.node(victim)?.line()?);
    // The guest tool starts a moment after the gate has opened, and misses what is sent before.
    wait::until("the guest tool", BOOT_WITHIN, || Ok(line.ask(&Command::Hello, Duration::from_secs(2)).ok()))?;
    disk.widen_queue()?;
    slow_down()?;
    line.send(&Command::Run { program: "/writers".into(), arguments: vec![writes.to_string(), BLOCKS.to_string()] })?;
    wait::until(&format!("{writes} writes in the target's queue"), QUEUE_WITHIN, || {
        Ok(Some(disk.queued_writes()?).filter(|queued| *queued >= writes.into()))
    })
}

/// Whether a node has reported an active view without the victim.
pub fn is_active(watch: &Watch<'_>, victim: u8, marks: &Marks) -> Result<bool> {
    let victim = watch.names(&[victim]);
    Ok(watch.activations(marks)?.iter().any(|(_, names)| names.split(", ").all(|name| name != victim)))
}

/// Watches the victim's writes land in the file behind the data disk.
pub struct Landings<'a> {
    lab: &'a Lab,
    region: Vec<u8>,
    /// When each write was first seen there.
    times: Vec<Instant>,
}

impl<'a> Landings<'a> {
    /// Fills the blocks of this many writers with ones.
    pub fn prepare(lab: &'a Lab, writers: u8) -> Result<Self> {
        let region = vec![0xff; usize::from(writers) * BLOCKS * BLOCK_BYTES];
        lab.data_file().write(&region)?;
        Ok(Self { lab, region, times: Vec::new() })
    }

    pub fn poll(&mut self) -> Result<()> {
        self.lab.data_file().read_at(&mut self.region, 0)?;
        let written = self.region.iter().step_by(BLOCK_BYTES).filter(|byte| **byte == 0).count();
        self.times.resize(written, Instant::now());
        Ok(())
    }

    pub fn last(&self) -> Option<Instant> {
        self.times.last().copied()
    }

    pub fn after(&self, time: Instant) -> usize {
        self.times.iter().filter(|landed| **landed >= time).count()
    }
}

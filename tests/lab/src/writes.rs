//! The writes of the workload, read from the file behind the data disk with the writer's own decoder.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use quorate::base::NodeId;
use quorate_guest::stamp::{REGION_BYTES, Stamp, hurry_offset, region_offset};
use quorate_guest::writer::WRITES_PER_LOOK;

use crate::disk_file::DiskFile;
use crate::machines::ANSWER_WITHIN;
use crate::wait;

/// Stamps start at multiples of the smallest sector size.
const SECTOR: usize = 512;

/// The highest counter of each incarnation in a node's region.
pub fn highest(file: &DiskFile, node: u8) -> Result<BTreeMap<u32, u64>> {
    let node = NodeId::new(node).expect("lab node ids are in range");
    let mut region = vec![0; REGION_BYTES as usize];
    file.read_at(&mut region, region_offset(node))?;
    let mut found = BTreeMap::new();
    for stamp in region.chunks(SECTOR).filter_map(Stamp::decode) {
        ensure!(stamp.node == node, "node {} has written into the region of node {node}", stamp.node);
        let highest = found.entry(stamp.incarnation.0).or_insert(0);
        *highest = stamp.counter.max(*highest);
    }
    Ok(found)
}

/// Lets this incarnation write as fast as it can from now on, so that a fault meets a write in flight.
pub fn hurry(file: &DiskFile, node: u8, incarnation: u32) -> Result<()> {
    file.write_at(&incarnation.to_le_bytes(), hurry_offset(NodeId::new(node).expect("lab node ids are in range")))?;
    let counter = || anyhow::Ok(highest(file, node)?.get(&incarnation).copied().unwrap_or(0));
    let has_looked = counter()? + WRITES_PER_LOOK + 1;
    wait::until(&format!("the workload on node {node} to hurry"), ANSWER_WITHIN, || {
        Ok((counter()? > has_looked).then_some(()))
    })
}

/// The last write of an incarnation that has ended. There must be no later one.
pub struct LastWrite {
    file: DiskFile,
    node: u8,
    incarnation: u32,
    counter: u64,
}

impl LastWrite {
    /// Reads the current state.
    pub fn of(file: &DiskFile, node: u8, incarnation: u32) -> Result<Self> {
        let counter = highest(file, node)?.get(&incarnation).copied().unwrap_or(0);
        ensure!(counter > 0, "node {node}, incarnation {incarnation}, has never written");
        Ok(Self { file: file.clone(), node, incarnation, counter })
    }

    /// The number of the write.
    pub fn counter(&self) -> u64 {
        self.counter
    }

    /// Fails if a later write of that incarnation is on the disk.
    pub fn check(&self) -> Result<()> {
        let now = highest(&self.file, self.node)?.get(&self.incarnation).copied().unwrap_or(0);
        ensure!(
            now <= self.counter,
            "LATE WRITE: node {} incarnation {} had written {} when the view that evicted it was activated, and now \
             {now} is on the disk",
            self.node,
            self.incarnation,
            self.counter
        );
        Ok(())
    }
}

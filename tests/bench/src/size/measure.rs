//! Measurements on a running cluster.

use std::time::Duration;

use anyhow::{Context, Result};
use quorate_lab::local::Cluster;

/// A node evicts nobody for this long after it has joined, and it may be the next coordinator.
const GRACE: Duration = Duration::from_secs(3);

/// The resources used by five idle agents.
pub struct Idle {
    /// The resident memory of the largest agent.
    pub resident: u64,
    /// The largest growth of resident memory.
    pub resident_growth: u64,
    /// The size of each agent's arena.
    pub arena: u64,
    /// The highest use of an arena.
    pub high_water: u64,
    /// The largest growth of the used part of an arena.
    pub used_growth: u64,
    /// The CPU load of the busiest agent.
    pub cpu_percent: f64,
}

/// Starts all nodes, and measures them before and after an idle period.
pub fn idle(cluster: &mut Cluster, time: Duration) -> Result<Idle> {
    let ids = cluster.ids();
    for &id in &ids {
        cluster.agent(id).start()?;
    }
    cluster.wait_active(&ids)?;
    // The first reply of each agent uses memory that later replies reuse.
    for &id in &ids {
        cluster.status(id)?;
    }
    let used = ids.iter().map(|&id| cluster.memory_used(id)).collect::<Result<Vec<_>>>()?;
    let before = ids.iter().map(|&id| cluster.status(id)).collect::<Result<Vec<_>>>()?;
    std::thread::sleep(time);
    let after = ids.iter().map(|&id| cluster.status(id)).collect::<Result<Vec<_>>>()?;
    let mut seen = Idle { resident: 0, resident_growth: 0, arena: 0, high_water: 0, used_growth: 0, cpu_percent: 0.0 };
    for (before, after) in before.iter().zip(&after) {
        let resident = after.memory.resident.context("an agent cannot read its resident memory")?;
        let grown = resident.saturating_sub(before.memory.resident.unwrap_or(resident));
        seen.resident = seen.resident.max(resident);
        seen.resident_growth = seen.resident_growth.max(grown);
        seen.arena = after.memory.arena;
        seen.high_water = seen.high_water.max(after.memory.high_water);
        let (used_ms, idled_ms) = (after.cpu_ms - before.cpu_ms, after.uptime_ms - before.uptime_ms);
        seen.cpu_percent = seen.cpu_percent.max(used_ms as f64 * 100.0 / idled_ms as f64);
    }
    for (&id, (_, most)) in ids.iter().zip(used) {
        let (least, _) = cluster.memory_used(id)?;
        seen.used_growth = seen.used_growth.max(least.saturating_sub(most));
    }
    Ok(seen)
}

/// The times in milliseconds from a pause of the reservation holder to the active view of the others without its key.
/// Between the measurements the evicted node is resumed, resets, and boots.
pub fn activations(cluster: &mut Cluster, times: u32) -> Result<Vec<u128>> {
    let ids = cluster.ids();
    for &id in &ids {
        cluster.agent(id).start()?;
    }
    cluster.wait_active(&ids)?;
    let mut all = Vec::new();
    for _ in 0..times {
        std::thread::sleep(GRACE);
        let holder = cluster.data[0].registrations()?.holder().context("no node holds the reservation")?;
        let survivors: Vec<u8> = ids.iter().copied().filter(|id| *id != holder).collect();
        let paused = cluster.pause(holder)?;
        cluster.wait_active(&survivors)?;
        all.push(paused.elapsed().as_millis());
        cluster.agent(holder).resume_workload()?;
        cluster.agent(holder).resume()?;
        cluster.self_fenced(holder)?;
        cluster.agent(holder).start()?;
        cluster.wait_active(&ids)?;
    }
    Ok(all)
}

//! The parts of the benchmark, and the steps that they share. All clusters of a part advance in lockstep, so that
//! restarts in one do not take the CPU from a fail-over in another.

pub mod failover;
pub mod flaps;
pub mod pause;
pub mod scale;
pub mod start;
mod usage;

use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_lab::wait;

use super::cluster::Cluster;
use super::contestant::Contestant;
use super::log::{now_ms, sleep_until};
use super::report::Report;
use super::timing::{Timing, random};

/// The size of a cluster in all parts but `scale`.
const NODES: u8 = 5;
/// The timings at which fail-over is measured, and whose tolerated pause is verified.
const COMPARED: [Timing; 2] = [Timing::Plain(1100), Timing::Tuned(1000)];
/// A cluster that takes longer to settle has failed.
const TIMEOUT_MS: i64 = 40_000;
/// The interval at which nodes that have not joined are restarted or admitted.
const RETRY_MS: i64 = 500;

/// Creates a cluster for each timing and contestant.
fn create(contestants: &[Contestant], size: u8, timings: &[Timing], report: &mut Report) -> Result<Vec<Cluster>> {
    let pairs = timings.iter().flat_map(|timing| contestants.iter().map(move |contestant| (contestant, *timing)));
    pairs.map(|(contestant, timing)| Cluster::create(contestant, size, timing, |line| report.note(line))).collect()
}

/// Waits until all clusters are settled; false after a timeout, which is a result and not an error.
fn settle(clusters: &mut [Cluster], timeout_ms: i64) -> Result<bool> {
    let deadline_ms = now_ms() + timeout_ms;
    wait::until("views", Duration::MAX, || {
        clusters.iter_mut().try_for_each(Cluster::poll)?;
        let settled = clusters.iter().all(Cluster::is_settled);
        Ok((settled || now_ms() >= deadline_ms).then_some(settled))
    })
}

/// Starts missing nodes until all clusters are complete. Then waits a random time, so that the next fault has a random
/// phase against heartbeats and tokens.
fn complete(clusters: &mut [Cluster]) -> Result<()> {
    let deadline_ms = now_ms() + TIMEOUT_MS;
    loop {
        clusters.iter_mut().try_for_each(Cluster::start)?;
        if settle(clusters, RETRY_MS)? {
            sleep_until(now_ms() + 200 + i64::from(u16::from_le_bytes(random()?) % 500));
            if settle(clusters, 0)? {
                return Ok(());
            }
        }
        for cluster in clusters.iter().filter(|cluster| !cluster.is_settled()) {
            ensure!(now_ms() < deadline_ms, "not all nodes of {} joined; see their logs", cluster.label);
            cluster.admit()?;
        }
    }
}

//! `cargo bench --bench pool`: the cost of a POSIX lock by the number of those that are held, and the memory of each.
//!
//! This measures the state machines alone, without kernel, network or signatures. It is a program of its own so that it
//! is compiled like the agent.

#[path = "../it/support/plocks.rs"]
#[allow(dead_code)]
mod plocks;

use std::time::Instant;

use plocks::{Nodes, TRIES, byte};
use quorate::base::{PlockRequest, PlockResult};
use quorate::config::Locks;
use quorate::drv::sys::Mappings;

const SIZES: [u64; 3] = [1_000, 65_536, 1_000_000];
const LOCKS_PER_FILE: u64 = 100;
const PAIRS: u64 = 20_000;
const ROUNDS: usize = 7;
const LIMITS: Locks = Locks { max: 2 << 20, max_per_user: 2 << 20, max_per_owner: 2 << 20, edeadlk: false };

/// Two nodes, of which the member holds locks.
struct Pool {
    nodes: Nodes<Mappings>,
    files: u64,
    bytes_per_lock: u64,
}

impl Pool {
    /// Each file has an owner of its own. If the files are `shared`, the coordinator has one of the locks in each.
    fn new(held: u64, shared: bool) -> Pool {
        let (mut nodes, files) = (Nodes::new(2, LIMITS), held / LOCKS_PER_FILE);
        let before = resident_bytes();
        for (file, at) in (1..=files).flat_map(|file| (0..LOCKS_PER_FILE).map(move |at| (file, at))) {
            let node = if shared && at == 0 { 1 } else { 2 };
            assert_eq!(nodes.ask(TRIES, &byte(node, file, file, 4 * at))[0].2, PlockResult::Done);
        }
        Pool { nodes, files, bytes_per_lock: (resident_bytes() - before) / held }
    }

    /// The µs for a lock and an unlock between the held ones of a random file among the first `files`.
    fn pair_us(&mut self, files: u64) -> f64 {
        let (begun, mut random) = (Instant::now(), 1u64);
        for _ in 0..PAIRS {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let file = 1 + (random >> 40) % files.min(self.files);
            let lock = byte(2, file, file, 4 * ((random >> 20) % LOCKS_PER_FILE) + 2);
            for request in [TRIES, PlockRequest::Unlock] {
                assert_eq!(self.nodes.ask(request, &lock)[0].2, PlockResult::Done);
            }
        }
        begun.elapsed().as_secs_f64() * 1e6 / PAIRS as f64
    }
}

fn resident_bytes() -> u64 {
    quorate::drv::os::process::resident_bytes().expect("/proc is mounted")
}

fn main() {
    println!("µs for a lock and an unlock on a member, median of {ROUNDS} rounds\n");
    println!("| files | held | in 10 files | in any file | bytes for a lock |\n|---|--:|--:|--:|--:|");
    for (name, shared) in [("delegated", false), ("shared", true)] {
        let mut pools = SIZES.map(|held| Pool::new(held, shared));
        // The sizes take turns, so that the noise of the machine meets all alike.
        let round = |_| pools.each_mut().map(|pool| [pool.pair_us(10), pool.pair_us(u64::MAX)]);
        let mut rounds: Vec<_> = (0..ROUNDS).map(round).collect();
        for (size, (held, pool)) in SIZES.iter().zip(&pools).enumerate() {
            let [few, any] = [0, 1].map(|column| {
                rounds.sort_by(|a, b| a[size][column].total_cmp(&b[size][column]));
                rounds[ROUNDS / 2][size][column]
            });
            println!("| {name} | {held} | {few:.1} | {any:.1} | {} |", pool.bytes_per_lock);
        }
    }
}

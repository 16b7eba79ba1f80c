//! Random processes. They use hot files that all nodes share, private files, and files that change hands.

use quorate::base::{NodeId, Plock, PlockRequest};
use quorate::config::Locks;

use super::hosts::Hosts;
use super::kernel::{GREEDY, Kernel, WAITS};
use super::ledger::Ledger;
use crate::rng::Rng;

/// The ids of the lockspaces are below this.
pub const LOCKSPACES: u32 = 2;
/// A wandering file is used for this long, and then rests for longer than it takes to close a shared file.
const SEASON_MS: u64 = 2_000;
const SEASONS: u64 = 4;

/// The limits of a world: from a pool that is always full to the default one.
pub fn draw_limits(rng: &mut Rng) -> Locks {
    let max = rng.pick(&[48, 200, 1024, 2048, 65_536, 65_536]);
    let (max_per_user, max_per_owner) = (max / rng.pick(&[1, 1, 2, 8]), max / rng.pick(&[1, 2, 4, 16]));
    Locks { max, max_per_user, max_per_owner, edeadlk: rng.coin() }
}

/// A lock of this process. Owners are addresses in the kernel, so they take the most room in a frame.
pub fn lock_of(node: NodeId, pid: u32, (lockspace, inode): (u32, u64), exclusive: bool, start: u64, end: u64) -> Plock {
    let end = if end >= 63 { i64::MAX as u64 } else { end };
    Plock { lockspace, inode, node, owner: 0xffff_8880_0000_0000 + u64::from(pid), pid, exclusive, start, end }
}

/// The habits of the processes of a world.
#[derive(Debug, Clone, Copy)]
pub struct Users {
    owners: u64,
    threads: usize,
    hot_files: u64,
    /// Most ranges are within this many bytes.
    span: u64,
    /// Rates per million turns.
    readers: u32,
    crowds: u32,
    greed: u32,
    scans: u32,
}

impl Users {
    /// Draws the habits. `are_many`: there may be crowds and greedy users, which take time.
    pub fn draw(rng: &mut Rng, are_many: bool) -> Users {
        let mut rare = |rate: u32| if are_many && rng.below(4) == 0 { rate } else { 0 };
        let (crowds, greed, scans) = (rare(3_000), rare(25_000), rare(5_000));
        let (owners, threads, hot_files) = (rng.between(1, 4), rng.pick(&[1, 1, 2, 3]), rng.between(0, 2));
        let (span, readers) = (rng.pick(&[2, 4, 8]), rng.pick(&[200_000, 500_000, 700_000]));
        Users { owners, threads, hot_files, span, readers, crowds, greed, scans }
    }

    /// A process on this host does something, in one of the lockspaces that `mounted` names.
    pub fn act(&self, hosts: &mut Hosts, index: usize, mounted: &[u32]) {
        let Hosts { ledger, all, rng, .. } = hosts;
        let Some(host) = all[index].as_mut().filter(|_| !mounted.is_empty()) else { return };
        let (node, kernel, own) = (host.id, &mut host.kernel, 1_000 * u64::from(host.id.get()));
        let inode = match rng.below(8) {
            0..4 if self.hot_files > 0 => rng.below(self.hot_files),
            4 => own,
            // Most of the time one node uses it, and now and then another.
            _ => match ledger.now_ms / SEASON_MS {
                season if (season as usize + index).is_multiple_of(2) || rng.below(16) == 0 => 10 + season % SEASONS,
                _ => own,
            },
        };
        let file = (mounted[inode as usize % mounted.len()], inode);
        let is_calm = kernel.calls().count() < 100;
        if rng.chance(self.crowds) && is_calm {
            // More processes than the window holds.
            for pid in 100..100 + rng.between(65, 90) as u32 {
                let byte = rng.below(self.span);
                call(kernel, ledger, WAITS, lock_of(node, pid, file, rng.below(4) == 0, byte, byte), 3);
            }
        } else if rng.chance(self.greed) && is_calm {
            // Long locks, which unlocks split, and many short ones.
            let (file, pid) = ((file.0, own + 1 + rng.below(32)), 50 + rng.below(3) as u32);
            let splits = rng.below(3) == 0;
            let request = if splits { PlockRequest::Unlock } else { PlockRequest::Lock { waits: rng.coin() } };
            call(kernel, ledger, PlockRequest::Lock { waits: false }, lock_of(node, pid, file, false, 0, 9), GREEDY);
            for byte in (1..63).step_by(2) {
                call(kernel, ledger, request, lock_of(node, pid, file, true, byte, byte), GREEDY);
            }
        } else if rng.chance(self.scans) && is_calm {
            // More idle files than a node with a small share keeps.
            for inode in 10..40 {
                call(kernel, ledger, PlockRequest::Get, lock_of(node, 60, (file.0, inode), true, 0, 63), 3);
            }
        } else {
            self.usual(kernel, ledger, rng, node, file);
        }
    }

    fn usual(&self, kernel: &mut Kernel, ledger: &mut Ledger, rng: &mut Rng, node: NodeId, file: (u32, u64)) {
        let pid = 1 + rng.below(self.owners) as u32;
        let start = rng.below(self.span);
        let end = if rng.below(400) == 0 { 63 } else { rng.between(start, self.span - 1) };
        let mut lock = lock_of(node, pid, file, !rng.chance(self.readers), start, end);
        let mut user = pid % 2;
        let request = match rng.below(20) {
            0..5 => PlockRequest::Lock { waits: false },
            5..10 => WAITS,
            10 => PlockRequest::Get,
            11 => {
                let waits: Vec<_> = kernel.calls().filter(|op| op.request == WAITS).copied().collect();
                let Some(op) = waits.get(rng.below(waits.len() as u64) as usize) else { return };
                kernel.signal(ledger, op.ticket);
                // The call is often restarted.
                if rng.coin() {
                    call(kernel, ledger, WAITS, op.lock, op.user);
                }
                return;
            }
            dice => {
                let held = kernel.record.values().filter(|(.., user)| *user != GREEDY || dice == 19);
                let Some((_, held, holder)) = held.clone().nth(rng.below(held.count() as u64) as usize) else { return };
                (lock, user) = (Plock { start: lock.start, end: lock.end, ..*held }, *holder);
                if dice < 16 { PlockRequest::Unlock } else { PlockRequest::Close }
            }
        };
        if kernel.calls().filter(|op| op.lock.owner == lock.owner).count() < self.threads {
            call(kernel, ledger, request, lock, user);
        }
    }
}

/// The kernel cannot tell equal waits apart when it cancels one, so no process makes them.
fn call(kernel: &mut Kernel, ledger: &mut Ledger, request: PlockRequest, lock: Plock, user: u32) {
    if request != WAITS || !kernel.calls().any(|op| op.lock == lock) {
        kernel.call(ledger, request, lock, user);
    }
}

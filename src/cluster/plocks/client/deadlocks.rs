//! Finds deadlocks. A request that has waited for a second sends a probe to the owner that blocks it, and on to the
//! owner that blocks that one, until the chain ends or closes.
//!
//! As in the kernel (`posix_locks_deadlock` in fs/locks.c), only the first blocker is followed, and threads count as
//! one owner. So a deadlock may be missed, and a program whose threads would resolve it may be told of one.

use super::Client;
use super::files::Mode;
use crate::base::slab::Memory;
use crate::base::{KERNEL_USER, Plock, PlockRequest};
use crate::cluster::plocks::report::Notice;
use crate::cluster::plocks::waiters::Check;
use crate::wire::plocks::{Probe, ToServer};

/// Most waits are shorter, and cost no probe.
const CHECK_AFTER_MS: u64 = 1_000;
/// The most owners in a deadlock that is found.
const HOPS_MAX: u8 = 32;

impl<M: Memory> Client<M> {
    /// When the next waiter has to be checked. Probes wait while the coordinator lags.
    pub(super) fn check_ms(&self) -> Option<u64> {
        let (_, since_ms) = self.table.waiters.unchecked()?;
        self.streams.keeps_up(self.session?.node?).then_some(since_ms + CHECK_AFTER_MS)
    }

    pub(super) fn check_waiters(&mut self, now_ms: u64) {
        while self.check_ms().is_some_and(|check_ms| now_ms >= check_ms)
            && let Some((waiter, _)) = self.table.waiters.unchecked()
        {
            self.table.waiters.mark(&waiter, Check::Probed);
            let (lock, ticket) = (waiter.lock, waiter.ticket);
            let probe = Probe { node: self.me, owner: lock.owner, ticket, hops: HOPS_MAX, lock };
            if let Some(lock) = self.blocker(probe) {
                self.pass_on(now_ms, Probe { lock, ..probe });
            }
        }
    }

    /// The lock of this node that blocks the probe's request. If there is none, the probe goes to the coordinator.
    fn blocker(&mut self, probe: Probe) -> Option<Plock> {
        let blocker = self.table.conflict(&probe.lock);
        let is_shared = self.files.get(probe.lock.file()).is_some_and(|file| file.mode == Mode::Shared);
        if blocker.is_none() && is_shared && self.streams.keeps_up(self.session?.node?) {
            self.send(ToServer::Probe(probe));
        }
        blocker
    }

    /// Follows a probe from a lock of this node for as long as it stays on this node.
    pub(super) fn pass_on(&mut self, now_ms: u64, mut probe: Probe) {
        while (probe.lock.node, probe.lock.owner) != (probe.node, probe.owner) {
            // A younger waiter will send a probe of its own. So the request that has completed the cycle finds it.
            let mut waiters = self.table.waiters.of_owner(self.me, probe.lock.owner);
            let older = waiters.find(|waiter| !matches!(waiter.check, Check::Pending(_)));
            drop(waiters);
            let (Some(waiter), Some(hops)) = (older, probe.hops.checked_sub(1)) else { return };
            let Some(lock) = self.blocker(Probe { lock: waiter.lock, hops, ..probe }) else { return };
            probe = Probe { lock, hops, ..probe };
        }
        let origin = self.table.waiters.of_owner(self.me, probe.owner).find(|waiter| waiter.ticket == probe.ticket);
        let Some(waiter) = origin.filter(|waiter| waiter.check != Check::Deadlock) else { return };
        if self.quota.limits.edeadlk {
            match self.window.push(now_ms, PlockRequest::Cancel, &waiter.lock, KERNEL_USER) {
                Some(op) => op.breaks_deadlock = true,
                None => return self.table.waiters.mark(&waiter, Check::Pending(now_ms)),
            }
        }
        self.table.waiters.mark(&waiter, Check::Deadlock);
        self.notices.add(Notice::Deadlock { pid: waiter.lock.pid, inode: waiter.lock.inode });
    }
}

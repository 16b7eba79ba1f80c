//! Decides whether a request fits into the pool. Only the request's own node does: the coordinator gives each node an
//! *allowance* of entries, and the node keeps its users and lock owners within that and within their caps.

use crate::base::slab::Memory;
use crate::base::tree::{Item, Tree};
use crate::base::{Plock, PlockHolder};
use crate::cluster::plocks::report::Limit;
use crate::config::Locks;

/// Unlocks that split a lock may exceed a cap by one in this many of its entries.
const SPLITS: u32 = 8;

/// The entries of a user or of a lock owner.
#[derive(Clone, Copy)]
struct Account {
    id: u64,
    holder: PlockHolder,
}

impl Item for Account {
    type Key = u64;

    fn key(&self) -> u64 {
        self.id
    }

    fn weight(&self) -> u64 {
        self.holder.entries.into()
    }
}

/// The verdict on a request that needs more entries.
pub enum Admission {
    Fits,
    /// It waits for the coordinator's answer, and that must be asked for this allowance unless it has been.
    Waits(Option<u32>),
    Refused(Limit),
}

/// This node's use of the pool.
pub struct Quota<M: Memory> {
    pub limits: Locks,
    users: Tree<Account, M>,
    owners: Tree<Account, M>,
    used: u32,
    /// It outlasts the coordinator, so that delegated files are served throughout a fail-over.
    allowance: u32,
    /// The allowance that the coordinator keeps for this node, whatever the others use.
    share: u32,
    /// The allowance that the coordinator has been asked for and has not answered yet.
    wanted: Option<u32>,
    /// The last answer has given less than was asked for, and the requests that waited for it have not seen that yet.
    pub is_exhausted: bool,
}

impl<M: Memory> Quota<M> {
    pub fn new(limits: Locks, capacity: usize) -> Option<Self> {
        let (users, owners) = (Tree::new(capacity)?, Tree::new(capacity)?);
        Some(Quota { limits, users, owners, used: 0, allowance: 0, share: 0, wanted: None, is_exhausted: false })
    }

    pub fn used(&self) -> u32 {
        self.used
    }

    pub fn share(&self) -> u32 {
        self.share
    }

    /// The user and the lock owner with the most entries.
    pub fn largest(&self) -> [PlockHolder; 2] {
        [&self.users, &self.owners].map(|tree| tree.heaviest().map(|account| account.holder).unwrap_or_default())
    }

    /// The part of the allowance that large users must leave to small ones.
    fn reserve(&self) -> u32 {
        self.share / 2
    }

    /// The allowance changes by at least this much.
    fn step(&self) -> u32 {
        self.share / 8 + 2
    }

    /// May this owner take `growth` more entries? `splits`: they are for an unlock.
    pub fn admit(&mut self, lock: &Plock, user: u32, growth: u32, splits: bool) -> Admission {
        let owner = self.owner(lock, user).holder;
        // The kernel gives the number of an owner that has ended to the next one, and entries may be left under it.
        // They stay with the old user, whose cap must not bind the new one.
        let user = if owner.pid == lock.pid { owner.user } else { user };
        let of_user = self.users.get(user.into()).map_or(0, |account| account.holder.entries);
        let exceeds = |entries: u32, cap: u32| entries + growth > if splits { cap + cap / SPLITS } else { cap };
        // Each user leaves as many entries as it has taken, up to the reserve. So there is always room for a newcomer.
        // An unlock may take half of that, so that it can split a lock when others have filled the pool.
        let needed = self.used + growth + of_user.min(self.reserve()) / if splits { 2 } else { 1 };
        if exceeds(owner.entries, self.limits.max_per_owner) {
            Admission::Refused(Limit::Owner)
        } else if exceeds(of_user, self.limits.max_per_user) {
            Admission::Refused(Limit::User)
        } else if needed <= self.allowance {
            Admission::Fits
        } else if self.is_exhausted {
            Admission::Refused(Limit::Pool)
        } else {
            let (is_new, wanted) = (self.wanted.is_none(), needed + self.step());
            self.wanted.get_or_insert(wanted);
            Admission::Waits(is_new.then_some(wanted))
        }
    }

    /// Changes the entries of an owner and of its user from `before` to `after`. `user` counts only for a new owner.
    pub fn charge(&mut self, lock: &Plock, user: u32, before: usize, after: usize) {
        if before == after {
            return;
        }
        let changed = |entries: u32| (entries as usize + after - before) as u32;
        let owner = self.owner(lock, user);
        let id = owner.holder.user.into();
        let user = self.users.get(id).unwrap_or(Account { id, holder: PlockHolder { entries: 0, ..owner.holder } });
        self.used = changed(self.used);
        for (tree, Account { id, holder }) in [(&mut self.owners, owner), (&mut self.users, user)] {
            match changed(holder.entries) {
                0 => _ = tree.remove(id),
                entries => tree.put(Account { id, holder: PlockHolder { entries, ..holder } }),
            }
        }
    }

    fn owner(&self, lock: &Plock, user: u32) -> Account {
        let new = Account { id: lock.owner, holder: PlockHolder { user, pid: lock.pid, entries: 0 } };
        self.owners.get(lock.owner).unwrap_or(new)
    }

    /// Takes the coordinator's answer.
    pub fn allow(&mut self, allowance: u32, share: u32) {
        self.is_exhausted = self.wanted.take().is_some_and(|wanted| allowance < wanted);
        (self.allowance, self.share) = (allowance, share);
    }

    /// Lowers an allowance that is much larger than needed. The coordinator must be told the result.
    pub fn give_back(&mut self) -> Option<u32> {
        let enough = self.share.max(self.used + self.reserve() + self.step());
        if self.wanted.is_some() || self.allowance <= enough + self.step() {
            return None;
        }
        (self.allowance, self.wanted) = (enough, Some(enough));
        self.wanted
    }

    /// The allowance to report to a new coordinator, which knows of no open question.
    pub fn report(&mut self) -> u32 {
        self.wanted = None;
        self.allowance
    }
}

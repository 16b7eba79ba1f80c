//! The iSCSI sessions of fenced nodes on LIO, and how far the logins have come that end them (rules E2 to E4 and E6 of
//! docs/internals/protocol/evidence.md).
//!
//! A login with the name and ISID of a session ends that session (RFC 7143, 6.3.5), and LIO answers it only when the
//! old session's commands have ended (`iscsi_check_for_session_reinstatement`). `listing` fills the table while keys
//! are removed. There is no I/O here: the caller takes each [`Login`], carries it out, and records the result.

mod listing;

pub use listing::{LioPath, execute, listed_in};

use heapless::{String, Vec};

use crate::base::limits::NODES_MAX;
use crate::base::{DiskSet, PrKey};

/// The longest iSCSI name (RFC 7143, 4.2.7.1).
pub const NAME_BYTES_MAX: usize = 223;
/// The sessions that the table holds. One that leads to several disks counts once.
const SESSIONS_MAX: usize = 64;

/// An initiator's session with one portal group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    /// The relative target port, by which a logical unit names the portal group.
    pub port: u16,
    /// The initiator's number for the session.
    pub isid: [u8; 6],
    /// The initiator's name.
    pub name: String<NAME_BYTES_MAX>,
}

impl Session {
    /// Does a path with this relative target port lead to the session's portal group? Any other group would accept the
    /// login at once, and end nothing.
    pub fn is_behind(&self, port: u16) -> bool {
        self.port == port
    }
}

/// Why some session of a fenced node may have been left alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Gap {
    /// The target has given no complete list.
    NotListed,
    /// The disk has more keys than a list can hold, or the nodes have more sessions than the table.
    TooManyKeys,
    /// The listing has taken longer than a command may wait.
    TooSlow,
    /// The list may be outdated: a registration has changed, or the PREEMPT has failed.
    KeysChanged,
    /// Its ISID is not one of open-iscsi, so the initiator may have gone on under another.
    OtherInitiator,
    /// This node has no session of its own with that portal group.
    NoPortal,
    /// The portal has accepted no connection.
    Unreachable,
    /// The target has refused the login with this status; 0 if the two sides could not agree.
    Refused(u16),
}

/// A login that is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// The question that it belongs to.
    pub question: u64,
    /// The session to end.
    pub session: Session,
    /// The fenced key that the session had.
    pub key: PrKey,
    /// The disks that list it. The login uses the portal of the first.
    pub disks: DiskSet,
}

/// How an attempt at a [`Login`] has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attempt {
    /// It was not begun, because its deadline had passed.
    Late,
    /// This node has no path to the portal group.
    NoPortal,
    /// No connection was made.
    NoConnection,
    /// The connection has ended without a verdict.
    Broken,
    /// The target has answered with this status, or with 0 and an offer that this node cannot take.
    Failed(u16),
    /// The target has accepted the login. These are the login's disks that this node reaches by the same session.
    Completed(DiskSet),
}

/// How far the logins of a question have come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Progress {
    /// The next login is due.
    More,
    /// The target has ended a login without a verdict, as it does while it waits for writes.
    Open,
    /// No login is open.
    Over {
        /// The disks on which all sessions of the writers have ended.
        disks: DiskSet,
        /// Why there are other disks.
        gap: Option<Gap>,
    },
}

#[derive(Debug, Clone)]
struct Entry {
    key: PrKey,
    session: Session,
    /// The disks that have listed it.
    disks: DiskSet,
    /// Those for which the present question has yet to end it.
    due: DiskSet,
    /// A login for it has reached the target, which may still be working on that.
    is_open: bool,
}

/// The listings of one key.
#[derive(Debug, Clone, Copy)]
struct Record {
    key: PrKey,
    /// The disks that have given a complete list.
    complete: DiskSet,
    /// The disks on which the key may have had further sessions. That outweighs a complete list.
    doubted: DiskSet,
    /// The reason for the last doubt.
    gap: Gap,
}

/// The sessions of the keys that this node has removed since the last activation.
#[derive(Debug, Clone)]
pub struct Sessions {
    /// `fencing.evidence` is set in the active or in the staged configuration.
    is_on: bool,
    /// This node may have registered on LIO under a name with capitals.
    has_capitals: bool,
    records: Vec<Record, NODES_MAX>,
    entries: Vec<Entry, SESSIONS_MAX>,
    question: u64,
    /// The question's disks on which no session was missed so far, and why the others are missing.
    covered: (DiskSet, Option<Gap>),
}

impl Sessions {
    /// An empty table. `is_on`: the value of `fencing.evidence`.
    pub const fn new(is_on: bool) -> Sessions {
        let covered = (DiskSet::EMPTY, None);
        Sessions { is_on, has_capitals: false, records: Vec::new(), entries: Vec::new(), question: 0, covered }
    }

    /// Has this node registered under a name that would defeat a login? Then it must not agree to `fencing.evidence`.
    pub fn has_capitals(&self) -> bool {
        self.has_capitals
    }

    /// Follows `fencing.evidence`. False if this node must not have it.
    pub fn turn(&mut self, is_on: bool) -> bool {
        if is_on && self.has_capitals {
            return false;
        }
        self.is_on = is_on;
        true
    }

    /// Drops all lists.
    pub fn forget(&mut self) {
        self.records.clear();
        self.entries.clear();
        self.question = 0;
    }

    /// Begins to end the sessions that these keys had with these disks, unless that question has begun already. Returns
    /// the next login, or else the answer.
    pub fn ask(&mut self, question: u64, disks: DiskSet, keys: impl Iterator<Item = PrKey>) -> Result<Login, Progress> {
        if core::mem::replace(&mut self.question, question) != question {
            self.begin(disks, keys);
        }
        let Some(entry) = self.entries.iter().find(|entry| !entry.due.is_empty()) else { return Err(self.progress()) };
        Ok(Login { question, session: entry.session.clone(), key: entry.key, disks: entry.due })
    }

    fn begin(&mut self, disks: DiskSet, keys: impl Iterator<Item = PrKey>) {
        self.covered = (disks, None);
        self.entries.iter_mut().for_each(|entry| entry.due = DiskSet::EMPTY);
        for key in keys {
            let record = self.records.iter().find(|record| record.key == key).copied();
            let (listed, gap) = record.map_or((DiskSet::EMPTY, Gap::NotListed), |it| (it.listed(), it.gap));
            self.give_up(disks.without(listed), gap);
            // A login that proves nothing still shows whether the target holds writes.
            for entry in self.entries.iter_mut().filter(|entry| entry.key == key) {
                entry.due = entry.disks.intersection(disks);
            }
        }
    }

    /// Takes the result of a login. `None` if its question has been replaced. Rule E4.
    pub fn record(&mut self, login: &Login, attempt: Attempt) -> Option<Progress> {
        if login.question != self.question {
            return None;
        }
        let entry = self.entries.iter_mut().find(|entry| entry.key == login.key && entry.session == login.session)?;
        let gap = match attempt {
            Attempt::Late => return Some(Progress::More),
            Attempt::Completed(disks) => {
                (entry.due, entry.is_open) = (entry.due.without(disks), false);
                return Some(self.progress());
            }
            Attempt::NoPortal if !entry.is_open => Gap::NoPortal,
            Attempt::NoConnection if !entry.is_open => Gap::Unreachable,
            // The classes of redirections and of the initiator's errors. LIO gives 0301h behind a login that waits.
            Attempt::Failed(status @ ..0x0300) if !entry.is_open => Gap::Refused(status),
            Attempt::NoPortal | Attempt::NoConnection | Attempt::Broken | Attempt::Failed(_) => {
                entry.is_open = true;
                return Some(Progress::Open);
            }
        };
        // Only the first disk is given up, since the others may belong to other targets.
        let disk: DiskSet = login.disks.iter().take(1).collect();
        (entry.due, entry.is_open) = (entry.due.without(disk), false);
        self.give_up(disk, gap);
        Some(self.progress())
    }

    fn give_up(&mut self, disks: DiskSet, gap: Gap) {
        if !disks.is_empty() {
            self.covered = (self.covered.0.without(disks), self.covered.1.or(Some(gap)));
        }
    }

    fn progress(&self) -> Progress {
        if self.entries.iter().any(|entry| !entry.due.is_empty()) {
            return Progress::More;
        }
        Progress::Over { disks: self.covered.0, gap: self.covered.1 }
    }

    /// The record of a key; `None` if there is no room for it.
    fn record_of(&mut self, key: PrKey) -> Option<&mut Record> {
        if !self.records.iter().any(|record| record.key == key) {
            let record = Record { key, complete: DiskSet::EMPTY, doubted: DiskSet::EMPTY, gap: Gap::KeysChanged };
            self.records.push(record).ok()?;
        }
        self.records.iter_mut().find(|record| record.key == key)
    }

    /// Adds a session to those that the key is known to have had. The PREEMPT erases them at the target.
    fn add(&mut self, disk: usize, key: PrKey, session: Session) -> Result<(), Gap> {
        if let Some(entry) = self.entries.iter_mut().find(|entry| entry.key == key && entry.session == session) {
            entry.disks.set(disk, true);
            return Ok(());
        }
        let entry = Entry { key, session, disks: DiskSet::of(disk), due: DiskSet::EMPTY, is_open: false };
        self.entries.push(entry).map_err(|_| Gap::TooManyKeys)
    }
}

impl Record {
    fn listed(self) -> DiskSet {
        self.complete.without(self.doubted)
    }
}

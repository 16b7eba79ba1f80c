//! The lockspaces of the kernel, their states, and what has been reported to the core.
//!
//! There is no event queue. Pending events are the difference between the actual state and the reported one, so none
//! can be lost or reported twice. A lockspace is identified by its name and the inode number of its directory, because
//! one that leaves can be followed immediately by another one with the same name.

use crate::base::limits::LOCKSPACES_MAX;
use crate::base::{LockspaceError, LockspaceName};
use crate::cluster::Event;
use crate::drv::dlm::{Progress, Seen};
use crate::ui::snapshot::DeviceNode;

/// Room for all active lockspaces, plus some that are being refused or torn down.
pub const ENTRIES_MAX: usize = LOCKSPACES_MAX + 8;
/// A new lockspace's uevent is considered lost after this time.
const EVENT_LOST_MS: u64 = 1_000;

/// State of a lockspace in the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Its directory was found. Its uevent will arrive or has been lost.
    Found {
        /// When the directory was found.
        since_ms: u64,
    },
    /// The kernel is waiting to join.
    Enters,
    /// It was started at least once.
    In,
    /// The kernel is waiting to leave.
    Leaves {
        /// Treat it as a node failure: see `drv::dlm::uevent::Uevent::Offline`.
        failed: bool,
    },
    /// The leave was completed or the join refused. The directory disappears when everything has been released.
    Releasing,
    /// The directory disappeared without a request to leave.
    Vanished,
}

/// A change that the kernel has made or waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Happened {
    /// The kernel is waiting to join the lockspace.
    Online(LockspaceName),
    /// The kernel is waiting to leave the lockspace.
    Offline {
        /// The lockspace.
        name: LockspaceName,
        /// The other nodes must treat it as if this node had failed: see `drv::dlm::uevent::Uevent::Offline`.
        failed: bool,
    },
    /// The lockspace disappeared without a request to leave.
    Gone(LockspaceName),
    /// Its file system has grown beyond the data disks, or with false lies on them again.
    Unfenced(LockspaceName, bool),
}

impl Happened {
    /// The event for the core.
    pub fn event(self) -> Event<'static> {
        match self {
            Happened::Online(name) => Event::LockspaceOnline(name),
            Happened::Offline { name, failed } => Event::LockspaceOffline { name, failed },
            Happened::Gone(name) => Event::LockspaceGone(name),
            Happened::Unfenced(name, is_unfenced) => Event::LockspaceUnfenced { name, is_unfenced },
        }
    }
}

/// The state that was last reported to the core.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reported {
    Nothing,
    Online,
    Offline { failed: bool },
}

/// One lockspace.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    /// Its name.
    pub name: LockspaceName,
    /// State in the kernel.
    pub stage: Stage,
    /// Progress of its last recovery.
    pub progress: Progress,
    /// Error of the last command, if it failed.
    pub error: Option<LockspaceError>,
    /// The device of its file system, if that has grown beyond the data disks.
    pub unfenced: Option<DeviceNode>,
    inode: u64,
    reported: Reported,
    was_reported_unfenced: bool,
}

impl Entry {
    /// The next event for the core.
    fn owed(&self) -> Option<Happened> {
        let name = self.name;
        match (self.stage, self.reported) {
            (Stage::Enters, Reported::Nothing) => Some(Happened::Online(name)),
            (Stage::Leaves { failed }, reported) if reported != (Reported::Offline { failed }) => {
                Some(Happened::Offline { name, failed })
            }
            (Stage::Vanished, Reported::Online | Reported::Offline { .. }) => Some(Happened::Gone(name)),
            (_, Reported::Online | Reported::Offline { .. })
                if self.unfenced.is_some() != self.was_reported_unfenced =>
            {
                Some(Happened::Unfenced(name, self.unfenced.is_some()))
            }
            _ => None,
        }
    }
}

/// All lockspaces, in the order in which they were found.
#[derive(Default)]
pub struct Table {
    entries: heapless::Vec<Entry, ENTRIES_MAX>,
}

impl Table {
    /// The entries, for the status.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The current lockspace with this name.
    fn present(&mut self, name: LockspaceName) -> Option<&mut Entry> {
        self.entries.iter_mut().find(|entry| entry.name == name && entry.stage != Stage::Vanished)
    }

    /// Updates the table from a scan. Calls `no_room` for lockspaces that do not fit.
    pub fn found(&mut self, seen: &[Seen], now_ms: u64, no_room: &mut dyn FnMut(LockspaceName)) {
        for entry in &mut self.entries {
            match seen.iter().find(|seen| seen.name == entry.name && seen.inode == entry.inode) {
                Some(seen) => entry.progress = seen.progress,
                None => {
                    let expected = entry.stage == Stage::Releasing || entry.reported == Reported::Nothing;
                    entry.reported = if expected { Reported::Nothing } else { entry.reported };
                    entry.stage = Stage::Vanished;
                }
            }
        }
        self.entries.retain(|entry| entry.stage != Stage::Vanished || entry.reported != Reported::Nothing);
        for seen in seen {
            match self.present(seen.name) {
                Some(Entry { stage: stage @ Stage::Found { .. }, .. }) => {
                    if let Stage::Found { since_ms } = *stage
                        && now_ms.saturating_sub(since_ms) >= EVENT_LOST_MS
                    {
                        *stage = Stage::Enters;
                    }
                }
                Some(_) => {}
                None => {
                    let entry = Entry {
                        name: seen.name,
                        stage: Stage::Found { since_ms: now_ms },
                        progress: seen.progress,
                        error: None,
                        unfenced: None,
                        inode: seen.inode,
                        reported: Reported::Nothing,
                        was_reported_unfenced: false,
                    };
                    if self.entries.push(entry).is_err() {
                        no_room(seen.name);
                    }
                }
            }
        }
    }

    /// Sets `Entry::unfenced` of these lockspaces, and clears that of all others.
    pub fn mark_unfenced(&mut self, unfenced: impl Iterator<Item = (LockspaceName, DeviceNode)>) {
        self.entries.iter_mut().for_each(|entry| entry.unfenced = None);
        for (name, device) in unfenced {
            self.present(name).into_iter().for_each(|entry| entry.unfenced = Some(device));
        }
    }

    /// The kernel is waiting to join. Applies only to a lockspace whose directory has been found.
    pub fn enters(&mut self, name: LockspaceName) {
        if let Some(entry) = self.present(name).filter(|entry| matches!(entry.stage, Stage::Found { .. })) {
            entry.stage = Stage::Enters;
        }
    }

    /// The kernel is waiting to leave.
    pub fn leaves(&mut self, name: LockspaceName, failed: bool) {
        if let Some(entry) = self.present(name).filter(|entry| entry.stage != Stage::Releasing) {
            let failed = failed || entry.stage == Stage::Leaves { failed: true };
            entry.stage = Stage::Leaves { failed };
        }
    }

    /// True if there is an event for a lockspace other than `but`.
    pub fn has_event(&self, but: Option<LockspaceName>) -> bool {
        self.entries.iter().any(|entry| Some(entry.name) != but && entry.owed().is_some())
    }

    /// The next event for a lockspace other than `but`. Events of a lockspace are held back while a command for it is
    /// in progress.
    pub fn next_event(&mut self, but: Option<LockspaceName>) -> Option<Happened> {
        let index = self.entries.iter().position(|entry| Some(entry.name) != but && entry.owed().is_some())?;
        let entry = &mut self.entries[index];
        let owed = entry.owed();
        match owed {
            Some(Happened::Online(_)) => entry.reported = Reported::Online,
            Some(Happened::Offline { failed, .. }) => entry.reported = Reported::Offline { failed },
            Some(Happened::Unfenced(_, is_unfenced)) => entry.was_reported_unfenced = is_unfenced,
            _ => _ = self.entries.remove(index),
        }
        owed
    }

    /// Call this before completing a leave or refusing a join, because the directory may disappear immediately after
    /// that.
    pub fn begin_release(&mut self, name: LockspaceName) {
        if let Some(entry) = self.present(name) {
            entry.stage = Stage::Releasing;
        }
    }

    /// Processes the result of a command. `before` is the state of the lockspace before it.
    pub fn done(
        &mut self,
        name: LockspaceName,
        before: Option<Stage>,
        started: bool,
        result: Result<(), LockspaceError>,
    ) {
        let Some(entry) = self.present(name) else { return };
        entry.error = result.err();
        match (result, entry.stage, before) {
            (Ok(()), Stage::Enters, _) if started && entry.reported == Reported::Online => entry.stage = Stage::In,
            // The command failed, so the lockspace is neither leaving nor refused.
            (Err(LockspaceError::Errno(_) | LockspaceError::Ignored), Stage::Releasing, Some(before)) => {
                entry.stage = before
            }
            _ => {}
        }
    }

    /// State of the lockspace with this name.
    pub fn stage(&mut self, name: LockspaceName) -> Option<Stage> {
        self.present(name).map(|entry| entry.stage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(name: &str) -> LockspaceName {
        LockspaceName::new(name).unwrap()
    }

    fn seen(all: &[(&str, u64)]) -> Vec<Seen> {
        all.iter().map(|&(text, inode)| Seen { name: name(text), inode, progress: Progress::default() }).collect()
    }

    fn found(table: &mut Table, all: &[(&str, u64)], now_ms: u64) {
        table.found(&seen(all), now_ms, &mut |name| panic!("no room for {name}"));
    }

    /// All pending events.
    fn reported(table: &mut Table) -> Vec<Happened> {
        std::iter::from_fn(|| table.next_event(None)).collect()
    }

    /// Joined and reported to the core.
    fn entered() -> Table {
        let mut table = Table::default();
        found(&mut table, &[("a", 1)], 0);
        table.enters(name("a"));
        assert_eq!(reported(&mut table), [Happened::Online(name("a"))]);
        table.done(name("a"), None, true, Ok(()));
        assert_eq!(table.stage(name("a")), Some(Stage::In));
        table
    }

    fn offline(failed: bool) -> Happened {
        Happened::Offline { name: name("a"), failed }
    }

    #[test]
    fn an_event_is_reported_once() {
        let mut table = entered();
        table.enters(name("a"));
        found(&mut table, &[("a", 1)], 5_000);
        assert_eq!(reported(&mut table), []);
        table.leaves(name("a"), false);
        table.leaves(name("a"), false);
        assert_eq!(reported(&mut table), [offline(false)]);
        table.leaves(name("a"), false);
        assert_eq!(reported(&mut table), []);
    }

    #[test]
    fn a_dir_without_an_event_is_reported_after_a_second() {
        let mut table = Table::default();
        found(&mut table, &[("a", 1)], 100);
        found(&mut table, &[("a", 1)], 1_099);
        assert_eq!(reported(&mut table), []);
        found(&mut table, &[("a", 1)], 1_100);
        assert_eq!(reported(&mut table), [Happened::Online(name("a"))]);
        table.enters(name("a"));
        assert_eq!(reported(&mut table), [], "the event comes late");
    }

    #[test]
    fn an_event_without_its_dir_is_outdated() {
        let mut table = Table::default();
        table.enters(name("a"));
        table.leaves(name("a"), true);
        assert_eq!(reported(&mut table), []);
        assert!(table.entries().is_empty());
    }

    #[test]
    fn a_disappearing_dir_is_neither_new_nor_gone() {
        let mut table = entered();
        table.leaves(name("a"), false);
        assert_eq!(reported(&mut table), [offline(false)]);
        table.begin_release(name("a"));
        table.done(name("a"), Some(Stage::Leaves { failed: false }), false, Ok(()));
        found(&mut table, &[("a", 1)], 9_000);
        table.leaves(name("a"), false);
        assert_eq!(reported(&mut table), []);
        found(&mut table, &[], 10_000);
        assert_eq!(reported(&mut table), []);
        assert!(table.entries().is_empty());
    }

    #[test]
    fn a_successor_of_a_disappearing_dir_is_another_lockspace() {
        let mut table = entered();
        table.leaves(name("a"), false);
        reported(&mut table);
        table.begin_release(name("a"));
        found(&mut table, &[("a", 2)], 9_000);
        table.enters(name("a"));
        assert_eq!(reported(&mut table), [Happened::Online(name("a"))]);
    }

    #[test]
    fn an_unexpected_removal_is_reported_before_the_successor() {
        let mut table = entered();
        found(&mut table, &[("a", 2)], 9_000);
        table.enters(name("a"));
        assert_eq!(reported(&mut table), [Happened::Gone(name("a")), Happened::Online(name("a"))]);
        // Lockspaces that were never reported are not reported as gone.
        found(&mut table, &[("a", 2), ("b", 3)], 9_000);
        found(&mut table, &[("a", 2)], 9_100);
        assert_eq!(reported(&mut table), []);
    }

    #[test]
    fn a_lockspace_with_a_pending_command_is_not_reported() {
        let mut table = entered();
        found(&mut table, &[("a", 1), ("b", 2)], 0);
        table.enters(name("b"));
        table.leaves(name("a"), true);
        assert!(table.has_event(Some(name("a"))));
        assert_eq!(table.next_event(Some(name("a"))), Some(Happened::Online(name("b"))));
        assert!(!table.has_event(Some(name("a"))));
        assert_eq!(table.next_event(Some(name("a"))), None);
        assert_eq!(table.next_event(None), Some(offline(true)));
    }

    #[test]
    fn after_a_failed_command_the_kernel_still_waits() {
        let mut table = entered();
        table.leaves(name("a"), false);
        reported(&mut table);
        let before = table.stage(name("a"));
        table.begin_release(name("a"));
        table.done(name("a"), before, false, Err(LockspaceError::Errno(12)));
        assert_eq!(table.stage(name("a")), before);
        assert_eq!(table.entries()[0].error, Some(LockspaceError::Errno(12)));
        assert_eq!(reported(&mut table), [], "the core repeats the command by itself");
    }

    #[test]
    fn a_full_table_names_the_lockspaces_without_room() {
        let names: Vec<String> = (0..=ENTRIES_MAX).map(|number| format!("space{number}")).collect();
        let all: Vec<(&str, u64)> = names.iter().zip(1..).map(|(name, inode)| (name.as_str(), inode)).collect();
        let (mut table, mut refused) = (Table::default(), Vec::new());
        table.found(&seen(&all), 0, &mut |name| refused.push(name));
        assert_eq!(refused, [name(names.last().unwrap())]);
    }
}

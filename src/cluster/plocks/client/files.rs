//! The files that this node uses, and who decides on their locks.

use core::ops::Bound;

use crate::base::FileId;
use crate::base::slab::Memory;
use crate::base::tree::{Item, Tree};
use crate::wire::plocks::Opening;

/// A shared file is closed when it has had no lock and no request for this long, so that the last node that uses it
/// gets it delegated. It cannot move more often than that.
const QUIET_MS: u64 = 5_000;

/// The node that decides on the locks of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The coordinator has not said yet.
    Opening,
    /// The coordinator, because other nodes use the file too.
    Shared,
    /// This node.
    Delegated,
}

/// A file that this node has opened at the coordinator.
#[derive(Debug, Clone, Copy)]
pub struct File {
    pub opening: Opening,
    pub mode: Mode,
    /// Since when it has had no lock and no waiter.
    pub idle_ms: Option<u64>,
}

impl Item for File {
    type Key = FileId;

    fn key(&self) -> FileId {
        self.opening.file
    }

    /// The heaviest file is the next to be closed: shared files before delegations, and the longest idle first.
    fn weight(&self) -> u64 {
        let rank: u64 = if self.mode == Mode::Shared { 1 << 63 } else { 1 << 62 };
        self.idle_ms.map_or(0, |idle_ms| rank - idle_ms)
    }
}

/// The open files.
pub struct Files<M: Memory> {
    tree: Tree<File, M>,
    number: u32,
    idle: usize,
    delegated: usize,
}

impl<M: Memory> Files<M> {
    pub fn new(capacity: usize) -> Option<Self> {
        Some(Files { tree: Tree::new(capacity)?, number: 0, idle: 0, delegated: 0 })
    }

    pub fn has_overflowed(&self) -> bool {
        self.tree.has_overflowed()
    }

    /// The number of open files, and of those that are delegated.
    pub fn counts(&self) -> (usize, usize) {
        (self.tree.count(), self.delegated)
    }

    pub fn get(&self, file: FileId) -> Option<File> {
        self.tree.get(file)
    }

    /// The file of this opening, unless it has been closed since.
    pub fn of(&self, opening: Opening) -> Option<File> {
        self.get(opening.file).filter(|file| file.opening == opening)
    }

    /// The first file from this bound on.
    pub fn seek(&self, from: Bound<FileId>) -> Option<File> {
        self.tree.seek(from, 0)
    }

    /// Adds a file. The coordinator must be told the result.
    pub fn open(&mut self, file: FileId) -> Opening {
        self.number = self.number.wrapping_add(1);
        let opening = Opening { file, number: self.number };
        self.tree.put(File { opening, mode: Mode::Opening, idle_ms: None });
        opening
    }

    /// Changes the mode of an open file, or whether it is idle.
    pub fn change(&mut self, old: &File, new: File) {
        self.idle = self.idle + usize::from(new.idle_ms.is_some()) - usize::from(old.idle_ms.is_some());
        let is_delegated = |file: &File| usize::from(file.mode == Mode::Delegated);
        self.delegated = self.delegated + is_delegated(&new) - is_delegated(old);
        self.tree.put(new);
    }

    /// Removes an open file. The coordinator must be told.
    pub fn close(&mut self, file: &File) {
        self.change(file, File { mode: Mode::Opening, idle_ms: None, ..*file });
        self.tree.remove(file.key());
    }

    /// The next file to be closed, and when. A delegation is given back only if more than `idle_max` files are idle.
    pub fn next_to_close(&self, idle_max: usize) -> Option<(File, u64)> {
        if self.idle <= idle_max && self.delegated == self.tree.count() {
            return None;
        }
        let file = self.tree.heaviest()?;
        match file.idle_ms? {
            _ if self.idle > idle_max => Some((file, 0)),
            idle_ms => (file.mode == Mode::Shared).then_some((file, idle_ms + QUIET_MS)),
        }
    }
}

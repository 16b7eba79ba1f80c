//! The requests that are taken from the kernel and neither answered nor queued.
//!
//! No request in the window waits for a lock, so it always drains, and the agent may stop reading the kernel's device
//! while it is full. The kernel matches the answers to non-blocking requests by their order alone (`dev_write` in
//! fs/dlm/plock.c), so a result is held back until all earlier ones are there.

use heapless::Vec;

use crate::base::{FileId, Plock, PlockRequest, PlockResult};
use crate::cluster::plocks::limits::WINDOW;

/// A request.
#[derive(Debug, Clone, Copy)]
pub struct Op {
    pub number: u32,
    pub request: PlockRequest,
    pub lock: Plock,
    /// The user of its process.
    pub user: u32,
    pub since_ms: u64,
    pub stage: Stage,
    /// The entries that it has been charged in advance. Once admitted it is never refused, since a coordinator may have
    /// carried it out.
    pub admitted: Option<usize>,
    /// Another thread has closed the file since, which takes the lock away again.
    pub is_void: bool,
    /// The agent has made this `Cancel` itself, to end a deadlock.
    pub breaks_deadlock: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Stage {
    New,
    /// It is with the coordinator.
    Sent,
    /// With the result for the kernel, if that is still to be told.
    Finished(Option<PlockResult>),
}

impl Op {
    pub fn is_finished(&self) -> bool {
        matches!(self.stage, Stage::Finished(_))
    }
}

/// The requests in the kernel's order.
#[derive(Default)]
pub struct Window {
    pub ops: Vec<Op, WINDOW>,
    number: u32,
}

impl Window {
    /// Appends a request, and returns it. `None` if the window is full.
    pub fn push(&mut self, now_ms: u64, request: PlockRequest, lock: &Plock, user: u32) -> Option<&mut Op> {
        if request == PlockRequest::Close {
            self.ops.iter_mut().filter(|op| op.lock.is_sibling(lock)).for_each(|op| op.is_void = true);
        }
        self.number = self.number.wrapping_add(1);
        let op = Op {
            number: self.number,
            request,
            lock: *lock,
            user,
            since_ms: now_ms,
            stage: Stage::New,
            admitted: None,
            is_void: false,
            breaks_deadlock: false,
        };
        self.ops.push(op).ok()?;
        self.ops.last_mut()
    }

    /// May the request at this index be started? The requests for a file start in order, because a close returns before
    /// it is carried out. Those of one owner also wait for each other's results, on which their growth depends.
    pub fn may_start(&self, index: usize) -> bool {
        let Op { lock, stage, .. } = &self.ops[index];
        let comes_first = |earlier: &Op| match earlier.stage {
            Stage::New => earlier.lock.file() == lock.file(),
            Stage::Sent => earlier.lock.is_sibling(lock),
            Stage::Finished(_) => false,
        };
        matches!(stage, Stage::New) && !self.ops[..index].iter().any(comes_first)
    }

    /// Is a request for this file unfinished?
    pub fn uses(&self, file: FileId) -> bool {
        self.ops.iter().any(|op| op.lock.file() == file && !op.is_finished())
    }

    /// Is a close under way that would take this lock away?
    pub fn closes(&self, lock: &Plock) -> bool {
        self.ops.iter().any(|op| op.lock.is_sibling(lock) && op.request == PlockRequest::Close && !op.is_finished())
    }

    /// Removes the finished requests at the front, and calls `answer` with those whose result is still to be told.
    pub fn drain(&mut self, answer: &mut dyn FnMut(PlockRequest, &Plock, PlockResult)) {
        let count = self.ops.iter().take_while(|op| op.is_finished()).count();
        for op in self.ops.drain(..count) {
            let Stage::Finished(Some(result)) = op.stage else { continue };
            let is_lost = op.is_void && matches!((op.request, result), (PlockRequest::Lock { .. }, PlockResult::Done));
            answer(op.request, &op.lock, if is_lost { PlockResult::Busy } else { result });
        }
    }
}

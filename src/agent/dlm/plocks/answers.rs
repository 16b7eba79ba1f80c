//! Writes the answers of one turn to the kernel together.
//!
//! Each answer wakes every process that waits for one (`recv_wq` in fs/dlm/plock.c). If those ran before the next
//! answer were written, a crowd would spend its time on going back to sleep.

use crate::base::{Plock, PlockRequest, PlockResult};
use crate::cluster::plocks::WINDOW;
use crate::drv::dlm::plock::{Device, Info};
use crate::drv::os::process;

/// From this many answers on, no ordinary process runs between them.
const BURST_MIN: usize = 4;

#[derive(Default)]
pub struct Answers {
    queued: heapless::Vec<Info, { 2 * WINDOW }>,
    /// The unanswered requests of `without_wait`. Each has a place in the window.
    unwaited: heapless::Vec<Plock, WINDOW>,
    /// The kernel has refused one.
    pub has_failed: bool,
}

impl Answers {
    /// Turns a blocking request of the NFS server into one that fails with EAGAIN, after which its client asks again.
    ///
    /// From Linux 6.7 on `nfsd4_lock` passes a client's wait on to GFS2, and expects to be called back.
    /// `dlm_posix_lock` puts the server's thread to sleep instead, and with it the other locks of that client's user.
    pub fn without_wait(&mut self, lock: &Plock) -> PlockRequest {
        PlockRequest::Lock { waits: self.unwaited.push(*lock).is_err() }
    }

    pub fn push(&mut self, device: Option<&Device>, request: PlockRequest, lock: &Plock, result: PlockResult) {
        if self.queued.is_full() {
            self.flush(device);
        }
        let mut answer = Info::answer_to(request, lock, result);
        // A lock names the server's thread, which makes one request at a time.
        if request == (PlockRequest::Lock { waits: false })
            && let Some(index) = self.unwaited.iter().position(|unwaited| unwaited == lock)
        {
            self.unwaited.swap_remove(index);
            answer.wait = 1;
        }
        // Cannot fail, because there is room.
        let _ = self.queued.push(answer);
    }

    pub fn flush(&mut self, device: Option<&Device>) {
        let is_burst = self.queued.len() >= BURST_MIN;
        let mut write = || {
            for info in &self.queued {
                self.has_failed |= device.is_some_and(|device| device.answer(info).is_err());
            }
        };
        if is_burst {
            process::ahead_of_ordinary_processes(write)
        } else {
            write()
        }
        self.queued.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::NodeId;

    #[test]
    fn a_wait_that_was_not_queued_is_answered_as_a_wait() {
        let node = NodeId::new(1).unwrap();
        let lock = Plock { lockspace: 1, inode: 2, node, owner: 3, pid: 4, exclusive: true, start: 0, end: 0 };
        let mut answers = Answers::default();
        let request = answers.without_wait(&lock);
        assert_eq!(request, PlockRequest::Lock { waits: false });
        for lock in [Plock { pid: 5, ..lock }, lock, lock] {
            answers.push(None, request, &lock, PlockResult::Busy);
        }
        assert!(answers.queued.iter().map(|answer| (answer.wait, answer.rv)).eq([(0, -11), (1, -11), (0, -11)]));
    }
}

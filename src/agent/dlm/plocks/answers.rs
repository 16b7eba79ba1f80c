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
    /// The kernel has refused one.
    pub has_failed: bool,
}

impl Answers {
    pub fn push(&mut self, device: Option<&Device>, request: PlockRequest, lock: &Plock, result: PlockResult) {
        if self.queued.is_full() {
            self.flush(device);
        }
        // Cannot fail, because there is room.
        let _ = self.queued.push(Info::answer_to(request, lock, result));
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

//! The time limit of an operation. Pauses of the machine and progress on a disk move it (rule S4). They move nothing on
//! which another node counts.

use crate::base::service::STANDSTILL_MS;
use crate::drv::disk::scan;
use crate::resource::task::{DiskWork, Memory};

/// Interval between reads of a device's counters.
const SAMPLE_MS: u64 = 500;
/// ext4's `mmp` reads and writes one block every few seconds, whatever the operation does.
const IDLE_SECTORS_MAX: u64 = 16;

/// When an operation is killed.
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    limit_ms: u64,
    /// The time for which the machine has run since the operation was asked for.
    used_ms: u64,
    /// The value of `used_ms` at the last progress.
    progress_ms: u64,
    seen_ms: u64,
    /// When the device's counters were last read, and the sectors that they showed.
    sample: Option<(u64, Option<u64>)>,
}

impl Deadline {
    pub fn new(now_ms: u64, limit_ms: u32) -> Deadline {
        Deadline { limit_ms: limit_ms.into(), used_ms: 0, progress_ms: 0, seen_ms: now_ms, sample: None }
    }

    pub fn at_ms(&self) -> u64 {
        self.seen_ms + self.left_ms()
    }

    pub fn left_ms(&self) -> u64 {
        (self.progress_ms + self.limit_ms).saturating_sub(self.used_ms)
    }

    pub fn used_ms(&self) -> u64 {
        self.used_ms
    }

    /// Counts the time since the last call. The loop calls this several times a second, so a long gap is a standstill.
    pub fn advance(&mut self, now_ms: u64) {
        self.used_ms += now_ms.saturating_sub(self.seen_ms).min(STANDSTILL_MS);
        self.seen_ms = now_ms;
    }

    /// Begins the time anew if the device of the operation has made progress. `is_starting`: a mount is still wanted.
    pub fn watch(&mut self, memory: &Memory, is_starting: bool) {
        match (memory.disk_work, memory.device) {
            (Some(DiskWork::Replay), _) if !is_starting => self.progress_ms = 0,
            (Some(work), Some(device)) => self.sample(|| {
                let (read, written) = scan::sectors_moved(device.number)?;
                Some(if work == DiskWork::Replay { read + written } else { written })
            }),
            _ => {}
        }
    }

    fn sample(&mut self, read: impl FnOnce() -> Option<u64>) {
        if self.sample.is_none_or(|(at_ms, _)| self.seen_ms >= self.at_ms().min(at_ms + SAMPLE_MS)) {
            let sectors = read();
            let before = self.sample.replace((self.seen_ms, sectors)).and_then(|(_, before)| before);
            if sectors.zip(before).is_some_and(|(now, before)| now > before + IDLE_SECTORS_MAX) {
                self.progress_ms = self.used_ms;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standstill_is_not_counted() {
        let mut deadline = Deadline::new(0, 2_000);
        [100, 200, 30_200].into_iter().for_each(|now_ms| deadline.advance(now_ms));
        assert_eq!(deadline.at_ms(), 32_000 - STANDSTILL_MS);
    }

    #[test]
    fn work_on_a_disk_ends_one_limit_after_its_last_progress() {
        let (mut deadline, mut now_ms) = (Deadline::new(0, 2_000), 0);
        while now_ms < deadline.at_ms() {
            deadline.sample(|| Some(now_ms.min(9_000) + now_ms / 1_000 * 8));
            now_ms += 100;
            deadline.advance(now_ms);
        }
        assert_eq!(now_ms, 11_000);
    }

    #[test]
    fn a_mount_that_is_no_longer_wanted_loses_its_extension() {
        let mut deadline = Deadline { used_ms: 9_000, progress_ms: 9_000, ..Deadline::new(9_000, 2_000) };
        deadline.watch(&Memory { disk_work: Some(DiskWork::Replay), ..Memory::default() }, false);
        assert_eq!(deadline.at_ms(), 9_000);
    }
}

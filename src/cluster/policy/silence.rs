//! The longest silence of a peer in a sliding window of time, which is divided into six buckets.

/// Buckets in the window, including the current one.
const PARTS: usize = 6;

/// Covers the last 50 to 60 minutes.
pub type LastHour = Silences<600_000>;
/// Covers the last 40 to 48 hours, and so a nightly backup whenever it runs.
pub type LastTwoDays = Silences<{ 8 * 3_600_000 }>;

/// The longest silences of one peer, in buckets of `PART_MS`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Silences<const PART_MS: u64> {
    /// Longest silence per bucket. Bucket n, counted from time 0, is at index n modulo `PARTS`.
    longest_ms: [u32; PARTS],
    /// The bucket of the most recent silence.
    part: u64,
}

impl<const PART_MS: u64> Silences<PART_MS> {
    /// No silence yet.
    pub const NONE: Self = Silences { longest_ms: [0; PARTS], part: 0 };

    /// Records a silence that has ended. Returns whether to log it: true for the first in its bucket to exceed
    /// `alarm_ms`.
    pub(super) fn record(&mut self, now_ms: u64, silence_ms: u64, alarm_ms: u64) -> bool {
        let part = now_ms / PART_MS;
        for over in (self.part + 1..=part).take(PARTS) {
            self.longest_ms[over as usize % PARTS] = 0;
        }
        self.part = part;
        let longest_ms = &mut self.longest_ms[part as usize % PARTS];
        let first = u64::from(*longest_ms) <= alarm_ms;
        *longest_ms = (*longest_ms).max(u32::try_from(silence_ms).unwrap_or(u32::MAX));
        first && silence_ms > alarm_ms
    }

    /// The longest silence in the window.
    pub(super) fn longest_ms(&self, now_ms: u64) -> u64 {
        let over = (now_ms / PART_MS).saturating_sub(self.part);
        let kept =
            (over..PARTS as u64).map(|back| self.longest_ms[(self.part + over + PARTS as u64 - back) as usize % PARTS]);
        kept.max().unwrap_or(0).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_hour_is_remembered() {
        let mut silences = LastHour::NONE;
        let minute = |minute: u64| 1_000_000_000 * 600_000 + minute * 60_000;
        silences.record(minute(5), 900, 2_000);
        silences.record(minute(15), 300, 2_000);
        assert_eq!(silences.longest_ms(minute(15)), 900);
        assert_eq!(silences.longest_ms(minute(59)), 900);
        assert_eq!(silences.longest_ms(minute(60)), 300, "the part with the longest one is over");
        silences.record(minute(65), 200, 2_000);
        assert_eq!(silences.longest_ms(minute(65)), 300);
        assert_eq!(silences.longest_ms(minute(70)), 200);
        assert_eq!(silences.longest_ms(minute(1000)), 0);
        silences.record(minute(1000), 100, 2_000);
        assert_eq!(silences.longest_ms(minute(1000)), 100);
    }

    #[test]
    fn at_most_one_alarm_in_ten_minutes() {
        let mut silences = LastHour::NONE;
        let reports = [(0, 2_000), (1, 2_001), (2, 3_000), (9, 4_000), (10, 500), (11, 2_500), (12, 2_600)];
        let reports = reports.map(|(minute, silence_ms)| silences.record(minute * 60_000, silence_ms, 2_000));
        assert_eq!(reports, [false, true, false, false, false, true, false]);
    }
}

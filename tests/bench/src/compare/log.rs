//! Events in the daemons' logs. Their times are the daemons' own timestamps, so reading late does not change them.

use std::time::{Duration, SystemTime};

/// Timestamps are read modulo a quarter of an hour, which makes date and time zone irrelevant.
const PERIOD_MS: i64 = 15 * 60 * 1000;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Event {
    /// The node noticed the loss of a peer.
    Lost,
    /// The node noticed its own pause.
    Stalled,
    Committed,
    /// The node works in a view with this many members.
    Active(usize),
    /// The agent has become a member.
    GateOpened,
    /// The daemon exited by itself, which stands for a reset of its machine.
    Exited,
}

/// Milliseconds since 1970.
pub fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

pub fn sleep_until(at_ms: i64) {
    let at = SystemTime::UNIX_EPOCH + Duration::from_millis(at_ms as u64);
    std::thread::sleep(at.duration_since(SystemTime::now()).unwrap_or_default());
}

/// The time and event of a line that quorate or corosync wrote in the last few minutes.
pub fn parse(line: &str, now_ms: i64) -> Option<(i64, Event)> {
    let event = if let Some((_, members)) = line.split_once(" is active: ") {
        Event::Active(members.split(',').count())
    } else if let Some((_, members)) = line.split_once("[QUORUM] Members[") {
        Event::Active(members.split_once(']')?.0.parse().ok()?)
    } else if line.contains(" is committed: ") || line.contains("A new membership") {
        Event::Committed
    } else if line.contains("Opened the gate") {
        Event::GateOpened
    } else if line.contains("Lost contact with") || line.contains("A processor failed") {
        Event::Lost
    } else if line.contains("This machine was paused") || line.contains("was not scheduled") {
        Event::Stalled
    } else {
        return None;
    };
    let mut fields = line.split_once(':')?.1.split([':', '.', ' ']);
    let mut field = || fields.next()?.parse::<i64>().ok();
    let stamp_ms = field()? * 60_000 + field()? * 1000 + field()?;
    let age_ms = (now_ms - stamp_ms + PERIOD_MS / 2).rem_euclid(PERIOD_MS) - PERIOD_MS / 2;
    Some((now_ms - age_ms, event))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_are_read_across_midnight_and_time_zones() {
        let midnight = 86_400_000;
        let read = |line| parse(line, midnight).map(|(at_ms, event)| (at_ms - midnight, event));
        assert_eq!(read("[23:59:59.990 UTC] quorate: View 3 is active: a1, a2."), Some((-10, Event::Active(2))));
        assert_eq!(read("Jan 02 05:30:00.001 notice  [QUORUM] Members[3]: 1 2 4"), Some((1, Event::Active(3))));
        assert_eq!(read("Jan 02 05:30:00.001 notice  [QUORUM] Sync members[3]: 1 2 4"), None);
    }
}

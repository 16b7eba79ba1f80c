//! Dates and times of day.

use core::fmt::{self, Display, Formatter};

use crate::drv::os::{clock, zone};

const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/// The first of January 1970 was a Thursday.
const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];

/// A timestamp, written as `2026-11-22 15:04:05`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Date {
    year: u64,
    /// 1..=12.
    month: u64,
    day: u64,
    weekday: &'static str,
    hour: u64,
    minute: u64,
    second: u64,
}

impl Date {
    /// Converts a Unix timestamp to a date.
    pub fn of(seconds: u64) -> Date {
        // Days to civil date: H. Hinnant, "chrono-compatible low-level date algorithms". Years begin on the first of
        // March.
        let since_1970 = (seconds / 86_400).min(u64::from(u32::MAX));
        let days = since_1970 + 719_468;
        let (era, day_of_era) = (days / 146_097, days % 146_097);
        let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
        let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let shifted_month = (5 * day_of_year + 2) / 153;
        let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
        let month = if shifted_month < 10 { shifted_month + 3 } else { shifted_month - 9 };
        let year = era * 400 + year_of_era + u64::from(month <= 2);
        let weekday = WEEKDAYS[(since_1970 % 7) as usize];
        Date { year, month, day, weekday, hour: seconds / 3600 % 24, minute: seconds / 60 % 60, second: seconds % 60 }
    }

    /// Whether both are on one calendar day.
    pub fn is_same_day(self, other: Date) -> bool {
        (self.year, self.month, self.day) == (other.year, other.month, other.day)
    }

    /// `15:04:05`.
    pub fn time(self) -> impl Display {
        fmt::from_fn(move |f| write!(f, "{:02}:{:02}:{:02}", self.hour, self.minute, self.second))
    }
}

impl Display for Date {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}-{:02} {}", self.year, self.month, self.day, self.time())
    }
}

/// A date in the format of ctime(3): `Sun Nov 22 15:04:05 2026`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ctime(pub Date);

impl Display for Ctime {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Date { year, month, day, weekday, hour, minute, second } = self.0;
        let month = MONTHS[(month as usize - 1).min(11)];
        write!(f, "{weekday} {month} {day:2} {hour:02}:{minute:02}:{second:02} {year}")
    }
}

/// Converts times of the event log, which count from the boot, to the time of day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WallClock {
    /// The Unix time of the boot; `None` if the machine's clock is not set.
    pub boot_unix_ms: Option<u64>,
    /// The present offset of local time, east of UTC. All times are shown with it, so they never jump in a list.
    pub offset_s: i32,
}

impl WallClock {
    /// The clock of this machine.
    pub fn read() -> WallClock {
        WallClock { boot_unix_ms: clock::boot_unix_ms(), offset_s: zone::offset_s() }
    }

    /// The Unix time of a moment.
    pub fn unix_ms(self, at_ms: u64) -> Option<u64> {
        Some(self.boot_unix_ms?.saturating_add(at_ms))
    }

    /// The local date and time of a moment.
    pub fn date(self, at_ms: u64) -> Option<Date> {
        Some(Date::of((self.unix_ms(at_ms)? / 1000).saturating_add_signed(self.offset_s.into())))
    }

    /// `UTC` or `UTC+01:00`.
    pub fn zone(self) -> impl Display {
        let (sign, minutes) = (if self.offset_s < 0 { '-' } else { '+' }, self.offset_s.unsigned_abs() / 60);
        fmt::from_fn(move |f| match minutes {
            0 => f.write_str("UTC"),
            _ => write!(f, "UTC{sign}{:02}:{:02}", minutes / 60, minutes % 60),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates() {
        for (seconds, date, ctime) in [
            (0, "1970-01-01 00:00:00", "Thu Jan  1 00:00:00 1970"),
            (951_782_400, "2000-02-29 00:00:00", "Tue Feb 29 00:00:00 2000"),
            (1_795_361_445, "2026-11-22 15:30:45", "Sun Nov 22 15:30:45 2026"),
            (4_107_542_399, "2100-02-28 23:59:59", "Sun Feb 28 23:59:59 2100"),
            (4_107_542_400, "2100-03-01 00:00:00", "Mon Mar  1 00:00:00 2100"),
        ] {
            assert_eq!(
                (Date::of(seconds).to_string(), Ctime(Date::of(seconds)).to_string()),
                (date.into(), ctime.into())
            );
        }
        let _ = Ctime(Date::of(u64::MAX)).to_string();
    }
}

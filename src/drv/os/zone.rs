//! The machine's time zone. The C library would read it on the caller's thread and allocate what the file asks for.

use std::fs::File;
use std::io::{self, Read};
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use super::clock;

/// The largest file of tzdata has less than half of this.
const FILE_BYTES_MAX: usize = 8192;
/// Interval between reads. The file appears with the real root, and the offset changes with summer time.
const READ_EVERY: Duration = Duration::from_secs(10);
const STACK_BYTES: usize = super::process::stack_bytes(64);
const HEADER_BYTES: usize = 44;
const DAY_S: i64 = 86_400;

static OFFSET_S: AtomicI32 = AtomicI32::new(0);

/// The present offset of local time, east of UTC; 0 if the machine has no zone. Never blocks.
pub fn offset_s() -> i32 {
    OFFSET_S.load(Ordering::Relaxed)
}

/// Starts the thread that keeps [`offset_s`] up to date. The file may be on a disk that hangs.
pub fn follow() -> io::Result<()> {
    let run = || {
        loop {
            OFFSET_S.store(read().unwrap_or(0), Ordering::Relaxed);
            std::thread::sleep(READ_EVERY);
        }
    };
    std::thread::Builder::new().name("zone".into()).stack_size(STACK_BYTES).spawn(run).map(drop)
}

fn read() -> Option<i32> {
    let mut file = [0; FILE_BYTES_MAX];
    let length = File::open("/etc/localtime").ok()?.read(&mut file).ok()?;
    let offset_s = offset_in(&file[..length], clock::wall_clock_s().into())?;
    (offset_s.abs() < DAY_S).then_some(offset_s as i32)
}

/// The offset at a Unix time, from a TZif file of version 2 or later (RFC 8536).
fn offset_in(file: &[u8], now_s: i64) -> Option<i64> {
    let (_, _, second) = block(file, 4)?;
    let (count, data, footer) = block(second, 8)?;
    let (times, rest) = data.split_at_checked(count * 8)?;
    let passed = times.as_chunks().0.iter().take_while(|time| i64::from_be_bytes(**time) <= now_s).count();
    let rule = str::from_utf8(footer).ok()?.trim_ascii();
    if passed == count && !rule.is_empty() {
        return offset_by_rule(rule, now_s);
    }
    let kind = if passed == 0 { 0 } else { usize::from(*rest.get(passed - 1)?) };
    Some(i32::from_be_bytes(*rest.get(count + kind * 6..)?.first_chunk()?).into())
}

/// Splits off a header and its data. Returns the number of transitions, the data, and the rest of the file.
fn block(file: &[u8], time_bytes: usize) -> Option<(usize, &[u8], &[u8])> {
    let (header, rest) = file.split_at_checked(HEADER_BYTES).filter(|_| file.starts_with(b"TZif"))?;
    let count = |index: usize| (u32::from_be_bytes(header[20..].as_chunks().0[index]) as usize).min(FILE_BYTES_MAX);
    // Bytes for each UT indicator, standard indicator, leap second, transition, type and letter of a name.
    let sizes = [1, 1, time_bytes + 4, time_bytes + 1, 6, 1];
    let (data, rest) =
        rest.split_at_checked(sizes.iter().enumerate().map(|(index, size)| count(index) * size).sum())?;
    Some((count(3), data, rest))
}

/// The offset by a rule like `CET-1CEST,M3.5.0,M10.5.0/3`, whose own offsets count west of UTC.
fn offset_by_rule(rule: &str, now_s: i64) -> Option<i64> {
    let mut parts = rule.split(',');
    let (standard, rest) = split_zone(parts.next()?)?;
    let standard_s = -seconds(standard)?;
    let (Some(start), Some(end)) = (parts.next(), parts.next()) else { return Some(standard_s) };
    let summer_s = seconds(split_zone(rest)?.0).map_or(standard_s + 3600, |west_s| -west_s);
    // This may be the adjacent year around New Year, which gives the same result: no zone changes its offset then.
    let year = 1970 + now_s / 31_556_952;
    let (start_s, end_s) = (change_s(start, year)? - standard_s, change_s(end, year)? - summer_s);
    let is_summer =
        if start_s < end_s { (start_s..end_s).contains(&now_s) } else { !(end_s..start_s).contains(&now_s) };
    Some(if is_summer { summer_s } else { standard_s })
}

/// Skips a name like `CET` or `<+01>`. Returns the offset behind it, and the rest.
fn split_zone(text: &str) -> Option<(&str, &str)> {
    let in_name = |c: char| c.is_ascii_alphabetic() || c == '<';
    let rest = if text.starts_with('<') { text.split_once('>')?.1 } else { text.trim_start_matches(in_name) };
    rest.split_at_checked(rest.find(in_name).unwrap_or(rest.len()))
}

/// Parses `[-]h[:mm[:ss]]`.
fn seconds(text: &str) -> Option<i64> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
    text.split(':').zip([3600, 60, 1]).map(|(part, unit)| Some(sign * unit * i64::from(part.parse::<u8>().ok()?))).sum()
}

/// The local time of `Mmonth.week.weekday[/time]` in a year, in seconds since 1970. Week 5 is the last of the month.
fn change_s(text: &str, year: i64) -> Option<i64> {
    let (date, time) = text.split_once('/').unwrap_or((text, "2"));
    let mut numbers = date.strip_prefix('M')?.split('.').map_while(|part| part.parse::<u8>().ok()).map(i64::from);
    let (month, week, weekday) = (numbers.next()?, numbers.next()?, numbers.next()?);
    let first = first_day(year, month);
    // Day 0 was a Thursday.
    let day = first + (weekday - first - 4).rem_euclid(7) + 7 * (week - 1);
    let day = if day < first_day(year, month + 1) { day } else { day - 7 };
    Some(day * DAY_S + seconds(time)?)
}

/// The first day of a month, in days since 1970. Counting years from March puts the leap day last.
fn first_day(year: i64, month: i64) -> i64 {
    let (year, month) = if month < 3 { (year - 1, month + 9) } else { (year, month - 3) };
    year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 - 719_468
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_changes_the_offset_at_the_right_second() {
        for (rule, change_s, before_min, after_min) in [
            ("CET-1CEST,M3.5.0,M10.5.0/3", 1_774_746_000, 60, 120),
            ("CET-1CEST,M3.5.0,M10.5.0/3", 1_792_890_000, 120, 60),
            ("EST5EDT,M3.2.0,M11.1.0", 1_772_953_200, -300, -240),
            ("<+1030>-10:30<+11>-11,M10.1.0,M4.1.0", 1_775_314_800, 660, 630),
            ("<-02>2<-01>,M3.5.0/-1,M10.5.0/0", 1_774_746_000, -120, -60),
            ("IST-5:30", 1_774_746_000, 330, 330),
        ] {
            let found = [change_s - 1, change_s].map(|now_s| offset_by_rule(rule, now_s));
            assert_eq!(found, [Some(before_min * 60), Some(after_min * 60)], "{rule}");
        }
    }

    #[test]
    fn a_file_has_a_table_and_then_a_rule_and_may_be_damaged() {
        let header =
            |count: u32| [&b"TZif2"[..], &[0; 27], &count.to_be_bytes(), &count.to_be_bytes(), &[0; 4]].concat();
        let times = [100, 200].map(i64::to_be_bytes).concat();
        let kinds = [1, 0, 0, 0, 0, 60, 0, 0, 0, 0, 0, 120, 0, 0];
        let file = [&header(0)[..], &header(2), &times, &kinds, b"\nCET-1\n"].concat();
        assert_eq!([99, 100, 200].map(|now_s| offset_in(&file, now_s)), [Some(60), Some(120), Some(3600)]);
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] = 0xff;
            let _ = (offset_in(&file[..at], 200), offset_in(&damaged, 100));
        }
    }
}

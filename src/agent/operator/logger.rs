//! The logger. The `log` macros may be used on any thread. The lines wait in a fixed buffer until the main loop sends
//! them to the consoles.

use std::fmt::{Display, Write};
use std::sync::{Mutex, PoisonError};

use log::{Level, LevelFilter, Log, Metadata, Record};

use crate::drv::os::clock;
use crate::ui::level;
use crate::ui::text::date::WallClock;

/// Size of the buffer in bytes.
const WAITING_BYTES_MAX: usize = 8 * 1024;
/// Maximum line length in bytes; longer lines are truncated.
const LINE_BYTES_MAX: usize = 352;

struct Waiting {
    /// For each line: its level as one byte, its text, and a newline.
    text: heapless::Vec<u8, WAITING_BYTES_MAX>,
    lost: u32,
}

static WAITING: Mutex<Waiting> = Mutex::new(Waiting { text: heapless::Vec::new(), lost: 0 });

struct Lines;

impl Log for Lines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        // Skip messages from other crates.
        metadata.target().starts_with("quorate")
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            let word = match record.level() {
                Level::Error => "error: ",
                Level::Warn => "warning: ",
                _ => "",
            };
            put(record.level(), format_args!("{word}{}", record.args()));
        }
    }

    fn flush(&self) {}
}

/// Installs the logger.
pub fn install() {
    static LINES: Lines = Lines;
    if log::set_logger(&LINES).is_ok() {
        log::set_max_level(LevelFilter::Info);
    }
}

/// Logs an entry of the event log.
pub fn event(level: level::Level, sentence: impl Display) {
    match level {
        level::Level::Info => log::info!("{sentence}"),
        level::Level::Warning => log::warn!("{sentence}"),
        // The sentence begins with a word of its own.
        level::Level::Alarm => put(Level::Error, format_args!("{sentence}")),
    }
}

fn put(level: Level, what: std::fmt::Arguments<'_>) {
    let mut line = heapless::String::<LINE_BYTES_MAX>::new();
    let now_ms = clock::boottime_ms();
    let wall = WallClock::read();
    let _ = match wall.date(now_ms).zip(wall.unix_ms(now_ms)) {
        Some((date, unix_ms)) => write!(line, "[{}.{:03} {}] quorate: ", date.time(), unix_ms % 1000, wall.zone()),
        None => write!(line, "[{:5}.{:03}] quorate: ", now_ms / 1000, now_ms % 1000),
    };
    let _ = Truncated(&mut line).write_fmt(what);
    let mut waiting = WAITING.lock().unwrap_or_else(PoisonError::into_inner);
    let fits = waiting.text.len() + 1 + line.len() < waiting.text.capacity();
    if !fits {
        waiting.lost += 1;
        return;
    }
    let _ = waiting.text.push(level as u8);
    let _ = waiting.text.extend_from_slice(line.as_bytes());
    let _ = waiting.text.push(b'\n');
}

/// Writes one line to a string, and drops what does not fit. Control characters are replaced, since a name from a disk
/// could otherwise forge a line or command a terminal.
pub(super) struct Truncated<'a, const N: usize>(pub &'a mut heapless::String<N>);

impl<const N: usize> Write for Truncated<'_, N> {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        text.chars().try_for_each(|c| self.0.push(if c.is_control() { '?' } else { c }).map_err(|_| std::fmt::Error))
    }
}

/// Passes the queued lines to `give`, each with its newline, and forgets them.
pub fn take(give: &mut dyn FnMut(Level, &str)) {
    let mut waiting = WAITING.lock().unwrap_or_else(PoisonError::into_inner);
    for record in waiting.text.split_inclusive(|byte| *byte == b'\n') {
        let level = Level::iter().find(|level| *level as u8 == record[0]).unwrap_or(Level::Info);
        give(level, str::from_utf8(&record[1..]).unwrap_or("?\n"));
    }
    if waiting.lost > 0 {
        let mut note = heapless::String::<48>::new();
        let _ = writeln!(note, "({} lines lost)", waiting.lost);
        give(Level::Warn, &note);
    }
    waiting.text.clear();
    waiting.lost = 0;
}

/// Writes the queued lines to standard error. Used before the main loop runs, or if it cannot start.
pub fn to_standard_error() {
    take(&mut |_, line| {
        let _ = rustix::io::write(rustix::stdio::stderr(), line.as_bytes());
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_forge_a_line() {
        let mut line = heapless::String::<12>::new();
        assert!(Truncated(&mut line).write_str("a\x1b[2J\nquorate: forged").is_err());
        assert_eq!(line, "a?[2J?quorat");
    }
}

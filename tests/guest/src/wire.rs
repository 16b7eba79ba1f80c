//! The serial line to the harness.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::sync::Mutex;

use quorate_guest::line::fold;
use rustix::termios::{OptionalActions, tcgetattr, tcsetattr};

/// The serial line. Output of several threads is not mixed within a line.
pub struct Wire {
    input: File,
    output: Mutex<File>,
}

impl Wire {
    /// Opens a tty in raw mode: no echo, no line editing, no signals.
    pub fn open(device: &str) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).open(device)?;
        let mut settings = tcgetattr(&file)?;
        settings.make_raw();
        tcsetattr(&file, OptionalActions::Now, &settings)?;
        Ok(Self { input: file.try_clone()?, output: Mutex::new(file) })
    }

    /// Passes on each received line. Returns only on an error, because a serial line has no end.
    pub fn lines(&self, mut each: impl FnMut(&str)) -> io::Result<()> {
        for text in BufReader::new(&self.input).lines() {
            each(text?.trim_end());
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    /// Replies to a request.
    pub fn answer(&self, number: &str, answer: Result<String, String>) {
        match answer {
            Ok(text) => self.print(&format!("{number} ok {}\n", fold(&text))),
            Err(text) => self.print(&format!("{number} error {}\n", fold(&text))),
        }
    }

    /// Sends an unsolicited line.
    pub fn star(&self, word: &str, text: &str) {
        self.print(&format!("* {word} {}\n", fold(text)));
    }

    /// Ends a line that was begun by an earlier process.
    pub fn end_line(&self) {
        self.print("\n");
    }

    fn print(&self, line: &str) {
        let mut output = self.output.lock().expect("the lock is not poisoned");
        // A failure of the line itself cannot be reported.
        let _ = output.write_all(line.as_bytes());
    }
}

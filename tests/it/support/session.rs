//! A user at a console, without an agent: the keys that are typed, and the resulting screen.

use std::fmt::Write as _;

use quorate::ui::Snapshot;
use quorate::ui::console::Console;
use quorate::ui::input::query::Query;

use crate::support::scene::{active, cluster, in_image};
use crate::support::text::golden;

/// A terminal that keeps all rows and supports the control sequences of the console.
#[derive(Default)]
pub struct Screen {
    pub rows: Vec<Vec<char>>,
    column: usize,
    escape: String,
    pub shown_from: usize,
}

impl Screen {
    fn take(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            let c = char::from(byte);
            if self.rows.is_empty() {
                self.rows.push(Vec::new());
            }
            if !self.escape.is_empty() || c == '\x1b' {
                self.escape.push(c);
                match self.escape.as_str() {
                    "\x1b[K" => self.rows.last_mut().unwrap().truncate(self.column),
                    "\x1b[H" => self.column = 0,
                    "\x1b[2J" => {
                        self.rows = vec!["(the screen is cleared)".chars().collect(), Vec::new()];
                        self.shown_from = 0;
                    }
                    part if part.len() < 4 => continue,
                    other => panic!("the terminal does not support {other:?}"),
                }
                self.escape.clear();
                continue;
            }
            let row = self.rows.last_mut().unwrap();
            match c {
                '\r' => self.column = 0,
                '\n' => self.rows.push(Vec::new()),
                '\x08' => self.column = self.column.checked_sub(1).expect("left of the first column"),
                '\x07' => row.push('\u{2407}'),
                ' '..='~' => {
                    row.resize(row.len().max(self.column + 1), ' ');
                    row[self.column] = c;
                    self.column += 1;
                    assert!(self.column <= 80 || row.contains(&'/'), "the line is full");
                }
                _ => panic!("the terminal does not support {c:?}"),
            }
        }
    }

    /// The output since the previous call, beginning with the row in which that ended. `|` is the cursor.
    pub fn new_output(&mut self) -> String {
        let mut text = String::new();
        let last = self.rows.len() - 1;
        for (index, row) in self.rows.iter().enumerate().skip(self.shown_from) {
            let mut row: String = row.iter().collect();
            if index == last {
                row.insert(row.char_indices().nth(self.column).map_or(row.len(), |(at, _)| at), '|');
            }
            writeln!(text, "    {}", row.trim_end()).unwrap();
        }
        self.rows.last_mut().unwrap().retain(|c| *c != '\u{2407}');
        self.shown_from = last;
        text
    }
}

/// A console, its terminal, and a user.
pub struct Session<'a> {
    pub console: Console,
    pub screen: Screen,
    pub snapshot: &'a Snapshot<'a>,
    pub now_ms: u64,
    /// The requests that the console has passed to the agent.
    pub asked: Vec<Query>,
    /// The text for the golden file.
    pub reported: String,
}

impl<'a> Session<'a> {
    pub fn new(snapshot: &'a Snapshot<'a>) -> Session<'a> {
        let mut console = Console::new("my-vm1");
        console.greet("0.1.0");
        let mut session =
            Session { console, screen: Screen::default(), snapshot, now_ms: 0, asked: vec![], reported: String::new() };
        session.read();
        session.screen.new_output();
        session
    }

    /// Passes the output of the console to the screen, in small pieces.
    pub fn read(&mut self) {
        while !self.console.pending().is_empty() {
            let count = self.console.pending().len().min(11);
            self.screen.take(&self.console.pending()[..count]);
            self.console.sent(count);
        }
    }

    pub fn answer(&mut self, request: Option<Query>) {
        if let Some(request) = request {
            self.console.answer(&request, self.snapshot);
            // Before each confirmation the console asks whether the request would be accepted.
            if !matches!(request, Query::May(_)) {
                self.asked.push(request);
            }
        }
    }

    pub fn type_in(&mut self, keys: &[u8]) {
        let mut rest = keys;
        while !rest.is_empty() {
            let (used, request) = self.console.feed(rest);
            rest = &rest[used..];
            self.answer(request);
            self.read();
        }
    }

    /// Types keys, and adds the changed rows under the heading `what` to the text for the golden file.
    pub fn step(&mut self, what: &str, keys: &[u8]) {
        self.type_in(keys);
        let seen = self.screen.new_output();
        write!(self.reported, "{what}\n{seen}").unwrap();
    }

    /// Lets time pass.
    pub fn wait(&mut self, what: &str, ms: u64) {
        self.now_ms += ms;
        let request = self.console.tick(self.now_ms);
        self.answer(request);
        self.read();
        self.step(what, b"");
    }

    pub fn golden(&self, name: &str) {
        golden(name, &self.reported);
    }
}

pub fn in_session(run: impl FnOnce(&mut Session<'_>)) {
    in_image(&active(), &cluster(), |snapshot| run(&mut Session::new(snapshot)));
}

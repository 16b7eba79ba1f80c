//! The terminal: paragraphs within 80 columns, errors, the confirmation of a change, and the progress of a wait.

use std::fmt::{self, Display, Write as _};
use std::io::{self, IsTerminal, Write as _};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;

use crate::api::{Client, Exit, Failure, Reply, State};
use crate::ui::printable::Printable;
use crate::ui::wrap::Wrap;

/// The question before every change.
pub const CONFIRMATION: &str = "Type `yes` to continue: ";
/// Interval between polls of the progress.
const POLL: Duration = Duration::from_millis(200);
/// Interval between progress lines.
const REPORT: Duration = Duration::from_secs(5);

/// The first error of standard output.
static LOST: OnceLock<io::Error> = OnceLock::new();

/// Writes to standard output as it is. A closed pipe ends the output, and is not an error.
pub(super) fn put_raw(text: impl Display) {
    let mut out = io::stdout();
    if let Err(error) = write!(out, "{text}").and_then(|()| out.flush())
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        _ = LOST.set(error);
    }
}

/// Writes to standard output, without control characters.
pub(super) fn put(text: fmt::Arguments<'_>) {
    put_raw(Printable(text));
}

/// Writes to standard error, without control characters.
pub(super) fn put_error(text: fmt::Arguments<'_>) {
    _ = write!(io::stderr(), "{}", Printable(text));
}

/// Why some of the output did not arrive, on a full disk for example.
pub(super) fn lost_output() -> Option<&'static io::Error> {
    LOST.get()
}

/// Word-wraps the text and appends a newline.
pub fn wrapped(text: impl Display) -> String {
    let mut lines = String::new();
    // Writing to a String cannot fail.
    let _ = writeln!(Wrap::new(&mut lines, 4), "{text}");
    lines
}

/// Writes a paragraph to standard output.
pub fn print_text(text: impl Display) {
    print!("{}", wrapped(text));
}

/// Writes a paragraph to standard error.
pub fn print_error(text: impl Display) {
    eprint!("{}", wrapped(text));
}

/// The exit code of a command. A failure is reported after the name of the `tool`.
pub fn finish(tool: &str, result: Result<Exit, Failure>) -> Exit {
    result.unwrap_or_else(|(exit, why)| {
        // Lines that are wrapped already have no room for the name.
        let gap = if why.contains('\n') { '\n' } else { ' ' };
        print_error(format_args!("{tool}:{gap}{why}"));
        exit
    })
}

/// Asks whether to do what was just described. Fails with exit code 2 without a terminal, and with 1 for any answer
/// but `yes`.
pub fn confirm() -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return Err((Exit::Usage, "no terminal to confirm on; use --yes".into()));
    }
    match prompt(CONFIRMATION).as_str() {
        "yes" => Ok(()),
        "y" | "Y" if prompt("Type the whole word: ") == "yes" => Ok(()),
        _ => Err((Exit::No, "nothing was done".into())),
    }
}

/// Prints the question, and returns the trimmed answer. It is empty after an error.
pub fn prompt(question: &str) -> String {
    print!("{question}");
    let mut line = String::new();
    let read = io::stdout().flush().and_then(|()| io::stdin().read_line(&mut line));
    read.map(|_| line.trim().into()).unwrap_or_default()
}

/// A bounded wait that reports every few seconds what it waits for.
#[derive(Clone)]
pub struct Wait<'a> {
    tool: &'a str,
    until: Option<Instant>,
    reported: Instant,
}

impl Wait<'_> {
    pub fn new(tool: &str, timeout_s: u64) -> Wait<'_> {
        let now = Instant::now();
        Wait { tool, until: now.checked_add(Duration::from_secs(timeout_s)), reported: now }
    }

    /// Repeats a query until it is `Done`. Fails with exit code 1 if it has `Failed`, and with 7 at the timeout.
    pub fn until_done<T: DeserializeOwned, Q: Display>(
        &mut self,
        agent: Client<'_>,
        query: impl Fn() -> Q,
    ) -> Result<Reply<T>, Failure> {
        loop {
            let reply = agent.poll(query())?;
            match reply.state {
                State::Done => return Ok(reply),
                State::Waiting => self.pause(reply.text.trim_end())?,
                State::Failed => return Err((Exit::No, format!("Not done: {}", reply.text.trim_end()))),
            }
        }
    }

    /// Sleeps until the next poll. Fails with exit code 7 at the timeout.
    pub fn pause(&mut self, reason: &str) -> Result<(), Failure> {
        if self.until.is_some_and(|until| Instant::now() >= until) {
            return Err((Exit::Timeout, format!("timed out: {reason}")));
        }
        if self.reported.elapsed() >= REPORT {
            self.reported = Instant::now();
            print_error(format_args!("{}: {reason}", self.tool));
        }
        std::thread::sleep(POLL);
        Ok(())
    }
}

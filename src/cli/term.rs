//! The terminal: paragraphs within 80 columns, errors, questions, and the confirmation of a change.

use std::fmt::{self, Display};
use std::io::{self, IsTerminal, Write as _};
use std::sync::OnceLock;

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::admin::voice::{Voice, wrapped};
use crate::api::{Exit, Failure};
use crate::ui::text::printable::Printable;

/// The question before every change.
pub const CONFIRMATION: &str = "Type `yes` to continue: ";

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

/// The standard streams, for the operations of `admin`.
pub(super) struct Terminal;

impl Voice for Terminal {
    fn put(&self, text: &str) {
        print!("{text}");
    }

    fn put_error(&self, text: &str) {
        eprint!("{text}");
    }

    fn can_ask(&self) -> bool {
        io::stdin().is_terminal()
    }

    fn ask(&self, question: &str) -> String {
        prompt(question)
    }

    fn ask_password(&self, question: &str) -> Option<String> {
        let input = io::stdin();
        let saved = tcgetattr(&input).ok()?;
        let mut hidden = saved.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        tcsetattr(&input, OptionalActions::Flush, &hidden).ok()?;
        eprint!("{question}");
        let mut line = String::new();
        let read = input.read_line(&mut line);
        let _ = tcsetattr(&input, OptionalActions::Now, &saved);
        eprint!("\n");
        read.ok().map(|_| line.trim_end_matches('\n').into())
    }

    fn confirm(&self) -> Result<(), Failure> {
        confirm()
    }
}

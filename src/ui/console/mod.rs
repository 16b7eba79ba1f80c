//! The shell of a serial console, or of the terminal of `quorate console`. It does no I/O: bytes and the time go in,
//! and bytes go out into a fixed ring. It never blocks: output that does not fit because nobody reads it is dropped,
//! and a marker reports how much.
//!
//! ```text
//! port -> feed() -> keys -> editor -> Query -> answer() -> ring, pager -> pending()/sent() -> port
//! ```
//!
//! A disruptive request is first passed to the caller as a dry run ([`Query::May`]); the request itself follows only
//! after the user types `yes`. Until login, a password-protected console passes on nothing but the password.

mod builtin;
mod editor;
mod handover;
mod history;
mod keys;
mod line;
mod login;
mod output;
mod paste;

use core::fmt::{self, Write};

use heapless::{String, Vec};

use self::builtin::{Builtin, Input, without_name};
use self::editor::Editor;
use self::handover::{Handover, INPUT_BYTES};
use self::keys::{Key, Keys};
use self::login::{Entered, Login, State};
use self::output::Output;
use self::paste::Paste;
use super::answer;
use super::input::query::Query;
use super::input::request::{ApplyCommand, Request};
use super::input::topic::{Form, Topic};
use super::input::usage::{self, Misuse};
use super::refusal::refusal;
use super::snapshot::Snapshot;
use super::text::wrap::Wrap;
use crate::base::limits::{NAME_BYTES_MAX, SERVICES_MAX};
use crate::base::nearest::Meant;

pub use history::{HISTORY_LINES, LINE_BYTES_MAX};
pub use login::{Hidden, Typed, WRONG_MS_MAX};
pub use output::OUTPUT_BYTES;

/// Default terminal height in lines.
const TERMINAL_LINES: u16 = 24;
/// The pager discards an answer after this time without a keypress, so that new events appear again.
pub const PAGER_MS_MAX: u64 = 60_000;
/// Interval of `watch`. `clustat -i` has its own.
pub const WATCH_MS: u64 = 2_000;

/// The shell of one console.
pub struct Console {
    name: String<NAME_BYTES_MAX>,
    keys: Keys,
    editor: Editor,
    output: Output,
    mode: Mode,
    paste: Paste,
    /// `None` if no program is offered.
    handover: Option<Box<Handover>>,
    has_shell: bool,
    terminal_lines: u16,
    ansi: bool,
    /// `None`: no password is needed.
    login: Option<Login>,
    /// Whether `exit` and Ctrl-D end the shell.
    may_end: bool,
    ended: bool,
    now_ms: u64,
    /// Time of the last keypress or command output.
    touched_ms: u64,
}

/// The current input mode.
#[derive(Debug, PartialEq, Eq)]
enum Mode {
    /// Editing a command.
    Command,
    /// Editing the reply to a confirmation prompt.
    Confirm(Request),
    /// Taking the configuration for this command.
    Paste(ApplyCommand),
    /// Running `watch`. Any key stops it.
    Watch {
        query: Query,
        every_ms: u64,
        next_ms: u64,
        /// Number of log lines that were not shown, to keep the screen intact.
        missed: u32,
    },
    /// Following new events. Any key stops it.
    Follow,
    /// A system shell gets the keys.
    Shell,
}

impl Console {
    /// A shell with the node's name as its prompt. It shows nothing yet.
    pub fn new(name: &str) -> Console {
        let mut short = String::new();
        // A longer name is truncated.
        let _ = name.chars().try_for_each(|c| short.push(c));
        Console {
            name: short,
            keys: Keys::new(),
            editor: Editor::new(),
            output: Output::new(),
            mode: Mode::Command,
            paste: Paste::default(),
            handover: None,
            has_shell: false,
            terminal_lines: TERMINAL_LINES,
            ansi: true,
            login: None,
            may_end: false,
            ended: false,
            now_ms: 0,
            touched_ms: 0,
        }
    }

    /// A shell that the user can exit, for a terminal with this many lines.
    pub fn of_terminal(name: &str, lines: u16) -> Console {
        Console { may_end: true, terminal_lines: lines, ..Console::new(name) }
    }

    /// Whether the user has left the shell.
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// Whether it shows new events as they happen.
    pub fn follows(&self) -> bool {
        self.mode == Mode::Follow
    }

    /// Whether [`Query::Names`] asks for the names of services, and not for those of nodes.
    pub fn wants_service(&self) -> bool {
        builtin::wants_service(self.editor.before_cursor())
    }

    /// Writes the greeting and the prompt.
    pub fn greet(&mut self, version: &str) {
        let _ = write!(self.output, "\nquorate {version} on {}. `help` lists the commands.\n", self.name);
        self.prompt();
    }

    /// Sets the time. Returns the query of `watch` when it is due.
    pub fn tick(&mut self, now_ms: u64) -> Option<Query> {
        self.now_ms = now_ms;
        if self.output.waits_for_key() && now_ms >= self.touched_ms + PAGER_MS_MAX {
            self.output.give_up(false);
        }
        if !self.defers_logout()
            && let Some(login) = &mut self.login
            && login.deadline_ms().is_some_and(|deadline_ms| now_ms >= deadline_ms)
        {
            let idle_s = login.idle_ms / 1000;
            if login.state == State::LoggedIn {
                self.log_out(format_args!("Logged out: idle for {idle_s} s.\n"));
            } else {
                login.state = State::Prompt;
                self.prompt();
            }
        }
        match &mut self.mode {
            Mode::Watch { query, every_ms, next_ms, .. } if now_ms >= *next_ms => {
                *next_ms = now_ms + *every_ms;
                // A slow serial line must finish sending one screen before the next is drawn.
                self.output.is_empty().then(|| query.clone())
            }
            _ => None,
        }
    }

    /// The time of the next `tick`, if one is needed.
    pub fn deadline_ms(&self) -> Option<u64> {
        let shell_ms = match self.mode {
            Mode::Watch { next_ms, .. } => Some(next_ms),
            _ => self.output.waits_for_key().then_some(self.touched_ms + PAGER_MS_MAX),
        };
        shell_ms
            .into_iter()
            .chain(self.login.as_ref().filter(|_| !self.defers_logout()).and_then(Login::deadline_ms))
            .min()
    }

    /// Processes typed bytes up to the end of a line. Returns the number of bytes consumed and the query parsed from
    /// the line. The rest must be fed after the answer.
    pub fn feed(&mut self, bytes: &[u8]) -> (usize, Option<Query>) {
        for (position, &byte) in bytes.iter().enumerate() {
            if self.mode == Mode::Shell {
                self.type_into_shell(byte);
            } else if let Some(request) = self.keys.take(byte).and_then(|key| self.key(key)) {
                return (position + 1, Some(request));
            }
        }
        (bytes.len(), None)
    }

    fn key(&mut self, key: Key) -> Option<Query> {
        self.touched_ms = self.now_ms;
        if let Some(login) = &mut self.login {
            login.touched_ms = self.now_ms;
            if login.state != State::LoggedIn {
                match login.key(key) {
                    Entered::Nothing => {}
                    Entered::Password => _ = self.output.write_str("\n"),
                    Entered::Again => {
                        let _ = self.output.write_str("\n");
                        self.prompt();
                    }
                }
                return None;
            }
        }
        if self.output.is_paging() {
            self.turn_page(key);
            return None;
        }
        match self.mode {
            Mode::Watch { missed, .. } => {
                self.mode = Mode::Command;
                let _ = match missed {
                    0 => self.output.write_str("\n"),
                    _ => writeln!(self.output, "\nLog lines not shown meanwhile: {missed}; see `events`."),
                };
                self.prompt();
                None
            }
            Mode::Follow => {
                self.mode = Mode::Command;
                self.prompt();
                None
            }
            Mode::Shell => None,
            Mode::Paste(command) => self.paste_key(command, key),
            Mode::Command | Mode::Confirm(_) => self.edit(key),
        }
    }

    /// Keys are ignored while the page is still being sent.
    fn turn_page(&mut self, key: Key) {
        if !self.output.waits_for_key() {
            return;
        }
        match key {
            Key::Char(b' ') => self.output.more(self.page_lines()),
            Key::Enter | Key::Down => self.output.more(1),
            Key::Char(b'q' | b'Q') | Key::Cancel | Key::Close => self.output.give_up(true),
            _ => {}
        }
    }

    /// Lines of a page, without the prompt below it.
    fn page_lines(&self) -> usize {
        usize::from(self.terminal_lines).saturating_sub(1).max(1)
    }

    fn enter(&mut self) -> Option<Query> {
        let _ = self.output.write_str("\n");
        if let Mode::Confirm(request) = self.mode {
            self.mode = Mode::Command;
            let yes = self.editor.text().trim() == "yes" && !self.editor.is_overlong();
            self.editor.clear();
            if yes {
                self.paste.is_confirmed = matches!(request, Request::Apply(command) if command.is_pasted());
                return Some(Query::Do(request));
            }
            self.paste.wipe();
            let _ = self.output.write_str("Nothing was done.\n");
            self.prompt();
            return None;
        }
        self.editor.remember();
        let line = without_name(self.editor.text());
        let overlong = self.editor.is_overlong();
        let input = if overlong { Input::Query(Query::Unknown) } else { builtin::parse(line) };
        let mut text = Wrap::new(&mut self.output, 0);
        // Writing to the ring cannot fail: it drops what does not fit.
        let _ = match &input {
            Input::Query(Query::Unknown) if overlong => {
                writeln!(text, "The line is longer than {LINE_BYTES_MAX} characters; nothing was done.")
            }
            Input::Query(Query::Unknown) => match usage::meant(line, true) {
                Some(word) => writeln!(text, "There is no command `{}`{}", line.trim(), Meant(Some(word))),
                None => writeln!(text, "There is no command `{}`; `help` lists them.", line.trim()),
            },
            Input::Query(Query::Declined(why)) => writeln!(text, "{why}"),
            Input::Query(Query::Misused(usage)) => writeln!(text, "{}", Misuse(usage, line)),
            _ => Ok(()),
        };
        self.editor.clear();
        match input {
            Input::Builtin(builtin) => self.run(builtin),
            Input::Query(query @ Query::Do(Request::Service(command))) if !command.interrupts() => Some(query),
            Input::Query(Query::Do(Request::Apply(command))) if command.is_pasted() => {
                self.begin_paste(command);
                None
            }
            Input::Query(Query::Do(request)) => Some(Query::May(request)),
            Input::Query(query) => Some(query),
        }
    }

    fn run(&mut self, builtin: Builtin) -> Option<Query> {
        match builtin {
            Builtin::Watch(query, every_ms) => {
                self.mode = Mode::Watch { query: query.clone(), every_ms, next_ms: self.now_ms + every_ms, missed: 0 };
                return Some(query);
            }
            Builtin::Follow => {
                self.mode = Mode::Follow;
                return Some(Query::Show(Topic::Events, Form::Text));
            }
            Builtin::Length(lines) => self.terminal_lines = lines,
            Builtin::Ansi(ansi) => self.ansi = ansi,
            Builtin::Program(line) => {
                self.hand_over(line);
                return None;
            }
            Builtin::Leave => {
                self.leave();
                return None;
            }
        }
        self.prompt();
        None
    }

    fn leave(&mut self) {
        if self.may_end {
            self.ended = true;
            let _ = self.output.write_str("\n");
        } else if self.login.is_some() {
            self.log_out(format_args!("Logged out.\n"));
        } else {
            let _ = self.output.write_str("\nYou cannot exit this console: it belongs to the machine.\n");
            self.prompt();
        }
    }

    /// Writes the answer to a query, and the next prompt.
    pub fn answer(&mut self, query: &Query, snapshot: &Snapshot<'_>) {
        if *query == Query::Names && self.wants_service() {
            let names: Vec<_, SERVICES_MAX> =
                snapshot.agent.cluster.services.iter().map(|service| service.name).collect();
            return self.complete_name(names.iter().map(String::as_str));
        }
        if *query == Query::Names {
            return self.complete_name(snapshot.agent.cluster.nodes.iter().map(|node| node.name.as_str()));
        }
        if let Query::May(request) = *query
            && refusal(request, snapshot).is_none()
        {
            self.mode = Mode::Confirm(request);
        }
        self.show(query, &mut |out| answer::text(query, snapshot, out));
    }

    /// Writes the consequences of a request that would be accepted, and has the user confirm it.
    pub fn confirm(&mut self, request: Request, consequences: &str) {
        self.mode = Mode::Confirm(request);
        self.show(&Query::May(request), &mut |out| out.write_str(consequences));
    }

    /// Writes an already rendered answer, then the next prompt.
    pub fn reply(&mut self, query: &Query, text: &str) {
        if *query == Query::Names {
            return self.complete_name(text.lines());
        }
        self.show(query, &mut |out| out.write_str(text));
    }

    fn show(&mut self, query: &Query, render: &mut dyn FnMut(&mut dyn Write) -> fmt::Result) {
        let start = self.output.length();
        let page = self.mode == Mode::Command && self.terminal_lines > 0;
        if let Mode::Watch { query, every_ms, .. } = &self.mode {
            self.output.raw(if self.ansi { b"\x1b[H\x1b[2J" } else { b"----\r\n" });
            let _ = writeln!(self.output, "Every {} s: {query}. Any key stops it.\n", every_ms / 1000);
        }
        // Writing to the ring cannot fail: it drops what does not fit.
        let _ = match query {
            Query::Help => usage::help(true, &mut self.output),
            Query::HelpOn(usage) => usage.explain(&mut self.output),
            _ => render(&mut self.output),
        };
        match self.mode {
            Mode::Watch { .. } | Mode::Paste(_) | Mode::Shell => {}
            Mode::Follow => {
                let _ = self.output.write_str("Showing new events. Any key stops it.\n");
            }
            Mode::Command | Mode::Confirm(_) => {
                if page {
                    self.touched_ms = self.now_ms;
                    self.output.page(start, self.page_lines());
                }
                self.prompt();
            }
        }
    }

    /// Writes a log line above the line that is being typed.
    pub fn note(&mut self, text: fmt::Arguments<'_>) {
        if let Mode::Watch { missed, .. } = &mut self.mode {
            *missed = missed.saturating_add(1);
            return;
        }
        if self.mode == Mode::Shell {
            // Only the shell knows what its line has, so that line stays.
            let _ = Wrap::new(&mut self.output, 4).write_fmt(format_args!("\n{text}\n"));
            return;
        }
        // The prompt and the typed line are drawn again below it.
        self.wipe();
        let _ = Wrap::new(&mut self.output, 4).write_fmt(format_args!("{text}\n"));
        if self.mode != Mode::Follow {
            self.show_line();
        }
    }

    /// Bytes to send, oldest first; none while the pager waits for a key.
    pub fn pending(&self) -> &[u8] {
        self.output.pending()
    }

    /// Removes pending bytes that were sent.
    pub fn sent(&mut self, count: usize) {
        self.output.sent(count);
    }

    /// Moves bytes in both directions as far as the port is ready. `answer` is called with every query, and answers it
    /// with [`Console::answer`].
    pub fn pump<P>(
        &mut self,
        now_ms: u64,
        port: &mut P,
        mut answer: impl FnMut(&mut Console, Query),
    ) -> Result<(), P::Error>
    where
        P: embedded_io::Read + embedded_io::ReadReady + embedded_io::Write + embedded_io::WriteReady,
    {
        if let Some(request) = self.tick(now_ms) {
            answer(self, request);
        }
        let mut bytes = [0; INPUT_BYTES];
        // Read only once per call, so that continuous input cannot stall the caller.
        if port.read_ready()? {
            let count = port.read(&mut bytes)?;
            let mut rest = &bytes[..count];
            while !rest.is_empty() {
                let (used, request) = self.feed(rest);
                rest = &rest[used..];
                if let Some(request) = request {
                    answer(self, request);
                }
            }
            // The bytes may have been a password.
            bytes.fill(0);
            core::hint::black_box(&mut bytes);
        }
        while !self.pending().is_empty() && port.write_ready()? {
            match port.write(self.pending())? {
                0 => break,
                count => self.sent(count),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ui::input::topic::{Form, Topic};

    fn drain(console: &mut Console) -> std::string::String {
        let mut all = std::vec::Vec::new();
        while !console.pending().is_empty() {
            let count = console.pending().len().min(7);
            all.extend_from_slice(&console.pending()[..count]);
            console.sent(count);
        }
        std::string::String::from_utf8(all).unwrap()
    }

    fn typed(keys: &[u8]) -> (Option<Query>, std::string::String) {
        let mut console = Console::new("my-vm1");
        let (used, request) = console.feed(keys);
        assert_eq!(used, keys.len());
        (request, drain(&mut console))
    }

    const STATUS: Option<Query> = Some(Query::Show(Topic::Status, Form::Text));

    #[test]
    fn lines_end_with_cr_lf_or_both() {
        assert_eq!(typed(b"status\r").0, STATUS);
        assert_eq!(typed(b"status\n").0, STATUS);
        let mut console = Console::new("my-vm1");
        assert_eq!(console.feed(b"status\r\nview\n"), (7, STATUS));
        // The LF after a CR does not end another line.
        assert_eq!(console.feed(b"\nview\n"), (6, Some(Query::Show(Topic::View, Form::Text))));
    }

    #[test]
    fn typed_text_can_be_erased() {
        assert_eq!(typed(b"statux\x7fs\r").0, STATUS);
        assert_eq!(typed(b"\x08\x08reboot\x15status\r").0, STATUS);
        assert_eq!(typed(b"reboot\x03status\r").0, STATUS);
        assert_eq!(typed(b"ab\x08").1, "ab\x08 \x08");
    }

    #[test]
    fn noise_is_harmless() {
        assert_eq!(typed(b"\x00\x01\x1b[A\x1b[1;5Cst\xff\xc3\xbcatus\x1bOP\r").0, STATUS);
        let (request, shown) = typed(b"rm -rf /\r");
        assert_eq!(request, Some(Query::Unknown));
        assert_eq!(shown, "rm -rf /\r\nThere is no command `rm -rf /`; `help` lists them.\r\n");
        let long = [b"status".as_slice(), &[b' '; 200], b"\r"].concat();
        let (request, shown) = typed(&long);
        assert_eq!(request, Some(Query::Unknown));
        assert!(shown.contains("longer than 128"), "{shown}");
        // After every possible byte, typed twice, the next line still works.
        let mut console = Console::new("my-vm1");
        for byte in (0..=255).chain(0..=255) {
            console.feed(&[byte]);
        }
        console.feed(b"\x1b[A\r");
        assert_eq!(console.feed(b"status\r").1, STATUS);
    }

    #[test]
    fn a_note_leaves_the_typed_line_as_it_was() {
        let mut console = Console::new("my-vm1");
        console.feed(b"sta");
        drain(&mut console);
        console.note(format_args!("The gate is closed."));
        assert_eq!(drain(&mut console), "\r\x1b[KThe gate is closed.\r\nmy-vm1> sta");
        assert_eq!(console.feed(b"tus\r").1, STATUS);
    }

    #[test]
    fn unread_output_is_dropped_and_marked() {
        let mut console = Console::new("my-vm1");
        for number in 0..10_000 {
            console.note(format_args!("note {number}"));
        }
        let first = drain(&mut console);
        assert!(first.len() <= OUTPUT_BYTES && first.contains("note 0\r"));
        console.note(format_args!("somebody reads again"));
        let second = drain(&mut console);
        assert!(second.starts_with("\r\n[") && second.contains("bytes not shown: nobody was reading]"), "{second}");
        assert!(second.contains("somebody reads again"));
        console.note(format_args!("and on"));
        assert!(!drain(&mut console).contains("not shown"));
    }

    /// A port that accepts three bytes at a time and is then busy.
    struct Slow(std::vec::Vec<u8>, std::vec::Vec<u8>);
    impl embedded_io::ErrorType for Slow {
        type Error = core::convert::Infallible;
    }
    impl embedded_io::Read for Slow {
        fn read(&mut self, buffer: &mut [u8]) -> Result<usize, Self::Error> {
            let count = buffer.len().min(self.0.len());
            buffer[..count].copy_from_slice(&self.0[..count]);
            self.0.drain(..count);
            Ok(count)
        }
    }
    impl embedded_io::ReadReady for Slow {
        fn read_ready(&mut self) -> Result<bool, Self::Error> {
            Ok(!self.0.is_empty())
        }
    }
    impl embedded_io::Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> Result<usize, Self::Error> {
            let count = bytes.len().min(2);
            self.1.extend_from_slice(&bytes[..count]);
            Ok(count)
        }
        fn flush(&mut self) -> Result<(), Self::Error> {
            Ok(())
        }
    }
    impl embedded_io::WriteReady for Slow {
        fn write_ready(&mut self) -> Result<bool, Self::Error> {
            Ok(self.1.len() < 4)
        }
    }

    #[test]
    fn output_waits_for_a_busy_port() {
        let mut console = Console::new("my-vm1");
        let mut port = Slow(b"status\rkeys\r".to_vec(), std::vec::Vec::new());
        let mut asked = std::vec::Vec::new();
        console.pump(0, &mut port, |_, request| asked.push(request)).unwrap();
        assert_eq!(asked.len(), 2);
        assert_eq!(port.1, b"stat");
        assert!(!console.pending().is_empty());
    }
}

//! `shell` and `cluster test`: the console passes its bytes to and from a program, which its owner runs. The password,
//! the time limit for an idle login and the log lines stay the console's.

use core::fmt::Write;

use super::builtin::Line;
use super::{Console, Mode};
use crate::ui::text::wrap::Wrap;

/// The bytes of one read from the port.
pub(super) const INPUT_BYTES: usize = 64;

/// What a console needs to be handed to a program.
#[derive(Default)]
pub(super) struct Handover {
    /// The keys that the program has not got yet.
    keys: heapless::Vec<u8, INPUT_BYTES>,
    /// The line that has asked for it.
    line: Line,
    may_open_shell: bool,
}

impl Console {
    /// From now on `cluster test` asks for that command.
    pub fn offer_test(&mut self) {
        self.handover.get_or_insert_default();
    }

    /// From now on `shell` asks for a system shell, too.
    pub fn offer_shell(&mut self) {
        self.handover.get_or_insert_default().may_open_shell = true;
    }

    /// `shell`, or `cluster test` with its options.
    pub fn handed_to(&self) -> &str {
        self.handover.as_ref().map_or("", |handover| &handover.line)
    }

    /// True from `shell` until [`Console::end_shell`] or a logout.
    pub fn is_in_shell(&self) -> bool {
        self.mode == Mode::Shell
    }

    /// True from `shell` until [`Console::end_shell`]. A logout must not cut off a program such as fsck.
    pub fn has_shell(&self) -> bool {
        self.has_shell
    }

    /// Takes the bytes that were typed for the shell.
    pub fn take_shell_input(&mut self) -> heapless::Vec<u8, INPUT_BYTES> {
        self.handover.as_mut().map(|handover| core::mem::take(&mut handover.keys)).unwrap_or_default()
    }

    /// Shows bytes that the shell has written.
    pub fn show_shell_output(&mut self, bytes: &[u8]) {
        self.output.raw(bytes);
    }

    /// Returns to the console's own commands.
    pub fn end_shell(&mut self) {
        self.mode = Mode::Command;
        self.has_shell = false;
        self.take_shell_input();
        self.prompt();
    }

    /// A logout would hide the test's requests, and leave a node paused.
    pub(super) fn defers_logout(&self) -> bool {
        self.is_in_shell() && self.handed_to() != "shell"
    }

    pub(super) fn hand_over(&mut self, line: Line) {
        let is_shell = line == "shell";
        let mut text = Wrap::new(&mut self.output, 0);
        let Some(handover) = self.handover.as_mut().filter(|it| it.may_open_shell || !is_shell) else {
            let _ = if is_shell {
                writeln!(text, "This console has no shell. An image has one if it is built with `--shell`.")
            } else {
                writeln!(text, "Run `quorate cluster test` in a shell.")
            };
            return self.prompt();
        };
        let _ = match (self.has_shell, is_shell) {
            (true, _) if handover.line != "shell" => writeln!(text, "The test is still running."),
            (true, _) => writeln!(text, "The last root shell is still running. `exit` returns to the console."),
            (false, true) => writeln!(text, "This is a root shell. `exit` returns to the console."),
            (false, false) => Ok(()),
        };
        if !self.has_shell {
            handover.line = line;
        }
        self.has_shell = true;
        self.mode = Mode::Shell;
    }

    pub(super) fn type_into_shell(&mut self, byte: u8) {
        // A test outlasts the time limit, but whoever then ends it must not find the console open.
        if let Some(login) = &mut self.login
            && login.deadline_ms().is_none_or(|deadline_ms| self.now_ms < deadline_ms)
        {
            login.touched_ms = self.now_ms;
        }
        if let Some(handover) = &mut self.handover {
            // Like a terminal, this drops what nobody reads.
            let _ = handover.keys.push(byte);
        }
    }
}

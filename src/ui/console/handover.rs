//! `shell`: the console passes its bytes to and from a system shell, which its owner runs. The password, the time limit
//! for an idle login and the log lines stay the console's.

use core::fmt::Write;

use super::{Console, Mode};
use crate::ui::wrap::Wrap;

/// The bytes of one read from the port.
pub(super) const INPUT_BYTES: usize = 64;

impl Console {
    /// From now on `shell` asks for a system shell.
    pub fn offer_shell(&mut self) {
        self.for_shell = Some(Box::default());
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
        self.for_shell.as_deref_mut().map(core::mem::take).unwrap_or_default()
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

    pub(super) fn begin_shell(&mut self) {
        let mut text = Wrap::new(&mut self.output, 0);
        if self.for_shell.is_some() {
            let state = if self.has_shell { "The last root shell is still running" } else { "This is a root shell" };
            let _ = writeln!(text, "{state}. `exit` returns to the console.");
            self.has_shell = true;
            self.mode = Mode::Shell;
            return;
        }
        let _ = writeln!(text, "This console has no shell. An image has one if it is built with `--shell`.");
        self.prompt();
    }

    pub(super) fn type_into_shell(&mut self, byte: u8) {
        if let Some(login) = &mut self.login {
            login.touched_ms = self.now_ms;
        }
        if let Some(keys) = &mut self.for_shell {
            // Like a terminal, this drops what nobody reads.
            let _ = keys.push(byte);
        }
    }
}

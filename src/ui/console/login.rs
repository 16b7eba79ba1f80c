//! The login of a console with a password: the hidden input, and the delay after a wrong password.

use core::fmt::{self, Write};

use super::editor::Editor;
use super::keys::{Key, Keys};
use super::{Console, Mode};
use crate::ui::password::Secret;

/// Longest delay after a wrong password.
pub const WRONG_MS_MAX: u64 = 30_000;

/// The progress of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The shell is open.
    LoggedIn,
    /// A password is being typed.
    Prompt,
    /// A password was entered, and the agent has not taken it yet.
    Entered,
    /// The agent is checking it. Keys are ignored.
    Checking,
    /// The password was wrong. Input is ignored until `until_ms`.
    Delayed { until_ms: u64 },
}

pub(super) struct Login {
    pub(super) state: State,
    pub(super) idle_ms: u64,
    pub(super) typed: Secret,
    /// Time of the last keypress.
    pub(super) touched_ms: u64,
    /// Number of wrong passwords since the last right one.
    wrong: u32,
}

impl Login {
    pub(super) fn new(idle_ms: u64) -> Login {
        Login { state: State::Prompt, idle_ms, typed: Secret::new(), touched_ms: 0, wrong: 0 }
    }

    pub(super) fn key(&mut self, key: Key) -> Entered {
        if self.state != State::Prompt {
            return Entered::Nothing;
        }
        match type_hidden(&mut self.typed, key) {
            Typed::More => Entered::Nothing,
            Typed::Entered if !self.typed.is_empty() => {
                self.state = State::Entered;
                Entered::Password
            }
            Typed::Entered | Typed::Cancelled => {
                self.typed.wipe();
                Entered::Again
            }
        }
    }

    pub(super) fn enter(&mut self, now_ms: u64) {
        (self.state, self.wrong, self.touched_ms) = (State::LoggedIn, 0, now_ms);
    }

    /// Starts the delay, which doubles with each wrong password, and returns it in milliseconds.
    pub(super) fn refuse(&mut self, now_ms: u64) -> u64 {
        let wait_ms = WRONG_MS_MAX.min(1000 << self.wrong.min(5));
        self.wrong = self.wrong.saturating_add(1);
        self.state = State::Delayed { until_ms: now_ms + wait_ms };
        wait_ms
    }

    pub(super) fn reset(&mut self) {
        self.state = State::Prompt;
        self.typed.wipe();
    }

    pub(super) fn deadline_ms(&self) -> Option<u64> {
        match self.state {
            State::Delayed { until_ms } => Some(until_ms),
            State::LoggedIn => (self.idle_ms > 0).then_some(self.touched_ms + self.idle_ms),
            State::Prompt | State::Entered | State::Checking => None,
        }
    }
}

/// The effect of a key on the login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entered {
    Nothing,
    /// The line was empty or cancelled: prompt again.
    Again,
    Password,
}

/// The effect of a key on hidden input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Typed {
    /// The line is not complete.
    More,
    /// The line is complete.
    Entered,
    /// Ctrl-C, or Ctrl-D on an empty line.
    Cancelled,
}

fn type_hidden(secret: &mut Secret, key: Key) -> Typed {
    match key {
        Key::Char(byte) => secret.push(byte),
        Key::Backspace => secret.pop(),
        Key::KillLine => secret.wipe(),
        Key::Enter => return Typed::Entered,
        Key::Cancel => return Typed::Cancelled,
        Key::Close if secret.is_empty() => return Typed::Cancelled,
        _ => {}
    }
    Typed::More
}

/// Hidden input on a terminal.
pub struct Hidden(Keys);

impl Hidden {
    /// An empty line.
    pub const fn new() -> Hidden {
        Hidden(Keys::new())
    }

    /// Applies a byte to the line.
    pub fn take(&mut self, byte: u8, line: &mut Secret) -> Typed {
        self.0.take(byte).map_or(Typed::More, |key| type_hidden(line, key))
    }
}

impl Default for Hidden {
    fn default() -> Hidden {
        Hidden::new()
    }
}

impl Console {
    /// Requires a password from now on. A user is logged out after `idle_ms` of inactivity; 0: never.
    pub fn lock(&mut self, idle_ms: u64) {
        self.login = Some(Login::new(idle_ms));
        self.log_out(format_args!(""));
    }

    /// Whether nobody is logged in at a console with a password.
    pub fn is_locked(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.state != State::LoggedIn)
    }

    /// Moves an entered password to `place`, to be checked. Returns whether there was one.
    pub fn take_password(&mut self, place: &mut Secret) -> bool {
        let Some(login) = self.login.as_mut().filter(|login| login.state == State::Entered) else { return false };
        login.state = State::Checking;
        place.copy(&login.typed);
        login.typed.wipe();
        true
    }

    /// Handles the result of a password check.
    pub fn judge(&mut self, right: bool) {
        let Some(login) = self.login.as_mut().filter(|login| login.state == State::Checking) else { return };
        match right {
            true => {
                login.enter(self.now_ms);
                let _ = self.output.write_str("Logged in; `logout` logs out.\n");
                self.prompt();
            }
            false => {
                let wait_s = login.refuse(self.now_ms) / 1000;
                let _ = writeln!(self.output, "Wrong password. Try again in {wait_s} s.");
            }
        }
    }

    /// Clears the previous user's state: any `watch`, paste or question, the input line, the history and the pager.
    pub(super) fn log_out(&mut self, why: fmt::Arguments<'_>) {
        if let Some(login) = &mut self.login {
            login.reset();
        }
        self.mode = Mode::Command;
        self.editor = Editor::new();
        self.paste.wipe();
        self.take_shell_input();
        self.output.end_page();
        self.wipe();
        let _ = self.output.write_fmt(why);
        self.prompt();
    }
}

//! The line that is being typed: prompt, editing, completion and drawing.

use core::fmt::Write;

use super::builtin::{self, Choices};
use super::editor::Effect;
use super::keys::Key;
use super::login::State;
use super::{Console, Mode};
use crate::ui::input::query::Query;
use crate::ui::text::wrap::{COLUMNS, Wrap};

impl Console {
    pub(super) fn edit(&mut self, key: Key) -> Option<Query> {
        match self.editor.key(key) {
            Effect::Nothing => {}
            Effect::Appended(byte) if self.editor.fits(self.columns()) => self.output.raw(&[byte]),
            Effect::Erased if self.editor.fits(self.columns()) => self.output.raw(b"\x08 \x08"),
            Effect::Appended(_) | Effect::Erased | Effect::Changed => self.redraw(),
            Effect::Bell => self.output.raw(b"\x07"),
            Effect::Entered => return self.enter(),
            Effect::Cancelled => {
                let _ = self.output.write_str("^C\n");
                self.editor.clear();
                self.paste.wipe();
                self.mode = Mode::Command;
                self.prompt();
            }
            Effect::Closed if self.mode != Mode::Command => {
                self.paste.wipe();
                self.mode = Mode::Command;
                let _ = self.output.write_str("\nNothing was done.\n");
                self.prompt();
            }
            Effect::Closed => self.leave(),
            Effect::Complete if self.mode == Mode::Command => {
                let text = self.editor.before_cursor();
                if builtin::wants_node(text) || builtin::wants_service(text) {
                    return Some(Query::Names);
                }
                let choices = Choices::after(text);
                self.complete(&choices);
            }
            Effect::Complete => self.output.raw(b"\x07"),
            Effect::Cleared => {
                self.output.raw(if self.ansi { b"\x1b[H\x1b[2J" } else { b"\r\n" });
                self.redraw();
            }
        }
        None
    }

    fn complete(&mut self, choices: &Choices<'_>) {
        let more = &choices.common()[choices.typed.min(choices.common().len())..];
        let whole = choices.words.len() == 1;
        let fits = self.editor.insert(more) && (!whole || self.editor.insert(" "));
        if choices.words.is_empty() || !fits {
            self.output.raw(b"\x07");
        } else if more.is_empty() && !whole {
            let _ = self.output.write_str("\n");
            let mut list = Wrap::new(&mut self.output, 0);
            for (position, word) in choices.words.iter().enumerate() {
                let _ = write!(list, "{}{word}", if position > 0 { "  " } else { "" });
            }
            let _ = list.write_str("\n");
        }
        self.redraw();
    }

    /// Columns for the line, right of the prompt. A node's name has at most 32 bytes, so there is room.
    fn columns(&self) -> usize {
        COLUMNS - prompt_of(&self.mode, &self.name).iter().map(|part| part.len()).sum::<usize>()
    }

    pub(super) fn prompt(&mut self) {
        match self.login.as_ref().map_or(State::LoggedIn, |login| login.state) {
            State::LoggedIn => {
                prompt_of(&self.mode, &self.name).iter().for_each(|part| self.output.raw(part.as_bytes()))
            }
            State::Prompt => self.output.raw(b"Password: "),
            State::Entered | State::Checking | State::Delayed { .. } => {}
        }
    }

    /// Clears the line.
    pub(super) fn wipe(&mut self) {
        if self.ansi {
            self.output.raw(b"\r\x1b[K");
        } else {
            self.output.raw(b"\r");
            self.output.raw(&[b' '; COLUMNS - 1]);
            self.output.raw(b"\r");
        }
    }

    /// Draws the prompt and the line again.
    pub(super) fn redraw(&mut self) {
        self.wipe();
        self.show_line();
    }

    pub(super) fn show_line(&mut self) {
        self.prompt();
        let columns = self.columns();
        let (shown, cursor) = self.editor.window(columns);
        self.output.raw(shown);
        for _ in cursor..shown.len() {
            self.output.raw(b"\x08");
        }
    }

    pub(super) fn complete_name<'a>(&mut self, names: impl Iterator<Item = &'a str>) {
        let choices = Choices::among(self.editor.before_cursor(), names);
        self.complete(&choices);
    }

    /// The command that is being typed, for a caller with commands of its own. `None` if keys have another meaning now.
    pub fn command_line(&self) -> Option<&str> {
        (self.mode == Mode::Command && !self.output.is_paging()).then(|| self.editor.text())
    }

    /// Ends that line and adds it to the history without running it.
    pub fn take_command_line(&mut self) {
        let _ = self.output.write_str("\n");
        self.editor.remember();
        self.editor.clear();
    }

    /// Changes the node in the prompt, and withdraws a question that concerned the previous one.
    pub fn rename(&mut self, name: &str) {
        self.name = name.try_into().unwrap_or_default();
        if matches!(self.mode, Mode::Confirm(_)) {
            self.mode = Mode::Command;
        }
    }
}

fn prompt_of<'a>(mode: &Mode, name: &'a str) -> [&'a str; 2] {
    match mode {
        Mode::Confirm(_) => ["Type yes to confirm: ", ""],
        Mode::Paste(_) => ["Paste now: ", ""],
        _ => [name, "> "],
    }
}

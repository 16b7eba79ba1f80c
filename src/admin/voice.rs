//! How an operation talks to whoever has started it. A process has one voice, as it has one logger.

use std::fmt::{Display, Write as _};
use std::sync::{Mutex, PoisonError};

use crate::api::{Exit, Failure};
use crate::ui::text::wrap::Wrap;

/// The operator's end of a command.
pub trait Voice: Sync {
    /// Shows a result.
    fn put(&self, text: &str);
    /// Shows a text that is no part of the result.
    fn put_error(&self, text: &str);
    /// Whether somebody is there to answer.
    fn can_ask(&self) -> bool {
        false
    }
    /// The trimmed answer. It is empty after an error.
    fn ask(&self, _question: &str) -> String {
        String::new()
    }
    /// An answer that nobody may see. `None` if nobody is there.
    fn ask_password(&self, _question: &str) -> Option<String> {
        None
    }
    /// Fails unless the operator agrees to what was just described.
    fn confirm(&self) -> Result<(), Failure> {
        Err((Exit::Usage, "no terminal to confirm on; use --yes".into()))
    }
}

static VOICE: Mutex<&dyn Voice> = Mutex::new(&Mute);

/// The voice of a program that uses the operations as a library.
struct Mute;

impl Voice for Mute {
    fn put(&self, _: &str) {}

    fn put_error(&self, _: &str) {}
}

/// Chooses the voice of this process.
pub fn set(voice: &'static dyn Voice) {
    *VOICE.lock().unwrap_or_else(PoisonError::into_inner) = voice;
}

/// The voice of this process.
pub fn get() -> &'static dyn Voice {
    *VOICE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Shows a paragraph of the result.
pub fn say(text: impl Display) {
    get().put(&wrapped(text));
}

/// Shows a paragraph that is no part of the result.
pub fn remark(text: impl Display) {
    get().put_error(&wrapped(text));
}

/// Word-wraps the text and appends a newline.
pub fn wrapped(text: impl Display) -> String {
    let mut lines = String::new();
    // Writing to a String cannot fail.
    let _ = writeln!(Wrap::new(&mut lines, 4), "{text}");
    lines
}

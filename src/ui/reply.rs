//! Writes an `api::Reply`, without a heap.

use core::fmt::{self, Display, Write};

use super::text::json::Json;
use crate::api::socket::head;
use crate::api::{Exit, State};

/// The state of a reply whose text has been written.
pub type Outcome = Result<State, fmt::Error>;

/// Writes a reply without a value. `decide` writes its text.
pub fn plain(out: &mut dyn Write, decide: impl FnOnce(&mut dyn Write) -> Outcome) -> fmt::Result {
    with_value(out, decide, |_| Ok(()))
}

/// Writes a reply. `value` adds the member of that name.
pub fn with_value(
    out: &mut dyn Write,
    decide: impl FnOnce(&mut dyn Write) -> Outcome,
    value: impl FnOnce(&mut Json<'_>) -> fmt::Result,
) -> fmt::Result {
    head(Exit::Ok, out)?;
    Json::document(out, |json| {
        let state = json.text_from("text", decide)?;
        json.text("state", state.as_str())?;
        value(json)
    })
}

/// Writes the text, and returns the state.
pub fn outcome(state: State, text: impl Display, out: &mut dyn Write) -> Outcome {
    write!(out, "{text}").map(|()| state)
}

/// The answer to `system down` while a service runs on, because it could not release its storage.
pub const STOP_REFUSED: &str = "a service's storage is kept in use; see `quorate events`";

//! The answers of an initiator, each as one line of JSON.

use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};

use crate::scsi::PrError;

/// An answer, without the parts that may differ between sound targets: generation, order and port names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The first line: the disk is claimed and unused.
    Ready,
    /// The first line otherwise: an exit code, and the reason.
    Refused(u8, String),
    /// The command has succeeded.
    Good,
    /// RESERVATION CONFLICT.
    Conflict,
    /// INVALID FIELD IN CDB, and its description.
    InvalidField(String),
    /// The path has failed.
    PathFailed,
    /// Any other error.
    Failed(String),
    /// The sorted names of the keys. Those that are not of this check are numbers, and `has_foreign` is set.
    Keys { names: Vec<String>, has_foreign: bool },
    /// The holder's name, and the type.
    Reservation(Option<(String, u8)>),
    /// Whether the registrants have different ports.
    DistinctPorts(bool),
    /// Whether the target supports APTPL, and whether it is on.
    Persistence { is_capable: bool, is_active: bool },
    /// A description, or the name of the mark in the test block.
    Text(String),
}

impl From<PrError> for Answer {
    fn from(error: PrError) -> Answer {
        match error {
            PrError::ReservationConflict => Answer::Conflict,
            PrError::IllegalRequest { asc: 0x24, .. } => Answer::InvalidField(error.to_string()),
            PrError::Transport => Answer::PathFailed,
            _ => Answer::Failed(error.to_string()),
        }
    }
}

/// The notation of the steps in `trials::TRIALS`.
impl Display for Answer {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Answer::Good => f.write_str("good"),
            Answer::Conflict => f.write_str("reservation conflict"),
            Answer::PathFailed => PrError::Transport.fmt(f),
            Answer::Keys { names, .. } if !names.is_empty() => f.write_str(&names.join(" ")),
            Answer::Reservation(Some((holder, kind))) => write!(f, "{holder} type {kind}"),
            Answer::Keys { .. } | Answer::Reservation(None) => f.write_str("none"),
            Answer::Refused(_, text) | Answer::InvalidField(text) | Answer::Failed(text) | Answer::Text(text) => {
                f.write_str(text)
            }
            Answer::Ready | Answer::DistinctPorts(_) | Answer::Persistence { .. } => f.write_str("another answer"),
        }
    }
}

/// The longest wait for a line, in either direction.
pub const SILENCE_S: u64 = 120;

/// The commands that remove all keys and the reservation.
pub fn how_to_clear(name: &str) -> String {
    format!(
        "If no machine uses the disk, remove them with `quorate pr register {name} --key 1 --force` and `quorate pr \
         clear {name} --key 1 --force`"
    )
}

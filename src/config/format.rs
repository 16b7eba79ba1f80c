//! The formats of the compiled configuration; see docs/internals/formats.md.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::base::Text;

/// A format that this release reads and writes. It is no part of a stamp, since it changes no decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Format {
    /// That of quorate 0.2.
    Two,
    /// It has more settings, and is encrypted whenever it leaves a node.
    Three,
}

impl Format {
    /// The format with this number.
    pub fn numbered(number: u16) -> Option<Format> {
        [Format::Two, Format::Three].into_iter().find(|format| format.number() == number)
    }

    /// Can an agent of this version read it? None before 0.2 can be in a cluster with this release.
    pub fn is_read_by(self, version: impl fmt::Display) -> bool {
        self == Format::Two || Text::<4>::written(version) != Text::written("0.2.")
    }

    /// Its number, in a blob and in the text.
    pub const fn number(self) -> u16 {
        match self {
            Format::Two => 2,
            Format::Three => 3,
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}

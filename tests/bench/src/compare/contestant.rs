//! The programs that are compared.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::corosync::Corosync;

/// A program with a column in the table.
#[derive(Clone, Serialize, Deserialize)]
pub struct Contestant {
    pub name: String,
    pub program: Program,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Program {
    Quorate(PathBuf),
    Corosync(Corosync),
}

impl Contestant {
    pub fn is_quorate(&self) -> bool {
        matches!(self.program, Program::Quorate(_))
    }
}

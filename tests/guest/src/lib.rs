//! The tool that runs in the lab's guests: the format of its records, their check, and its line protocol. The harness
//! uses the same code.

pub mod check;
pub mod line;
pub mod record;
pub mod stamp;
pub mod writer;

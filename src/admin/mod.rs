//! L5: an administrator's operations. They know no command line, and speak only through a [`voice::Voice`].
//!
//! Each part uses only those before it: `voice`, `wait`, `text`, `machines`, `prepare`, `change`, `run`, `operations`.

pub mod change;
pub mod machines;
pub mod operations;
pub mod prepare;
pub mod run;
pub mod text;
pub mod voice;
pub(crate) mod wait;

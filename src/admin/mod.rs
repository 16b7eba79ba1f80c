//! L5: the logic of an administrator's operations. It knows no command line, and speaks only through a [`voice::Voice`].

pub mod voice;
pub(crate) mod wait;

//! L3: everything that a program may rely on.

mod exit;
pub mod socket;

pub use exit::Exit;

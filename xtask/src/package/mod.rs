//! The Debian packages, and the manual pages in them.

pub mod deb;
pub mod manual;
pub mod rpm;

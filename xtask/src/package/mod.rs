//! The Debian packages, and the manual pages in them.

mod changelog;
pub mod deb;
pub mod manual;
pub mod rpm;

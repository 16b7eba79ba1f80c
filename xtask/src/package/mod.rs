//! The Debian packages, and the manual pages in them.

mod changelog;
pub mod deb;
pub mod manual;
pub mod rpm;

/// A version of cargo's as dpkg and rpm write it. They sort `~` before the release, and `-` after it.
fn version_of(cargo: &str) -> String {
    cargo.replace('-', "~")
}

/// The version of the packages.
fn version() -> String {
    version_of(env!("CARGO_PKG_VERSION"))
}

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

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_development_version_lies_between_two_releases() {
        for (earlier, later) in [("0.2.0", "0.3.0-dev"), ("0.3.0-dev", "0.3.0")] {
            let mut dpkg = Command::new("dpkg");
            dpkg.args(["--compare-versions", &version_of(earlier), "lt", &version_of(later)]);
            assert!(dpkg.status().unwrap().success(), "{earlier} {later}");
        }
    }
}

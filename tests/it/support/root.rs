//! Tests that need root. The library's unit tests include this file too.

use std::io::Write;

/// True if the calling test can run. Otherwise it has been counted as skipped, and must return.
///
/// libtest would show such a test as passed. So it is skipped only under `cargo xtask test`, which names a file for the
/// reasons, and corrects the count (xtask/src/test/skips.rs).
#[must_use]
pub fn has_root() -> bool {
    if rustix::process::geteuid().is_root() {
        return true;
    }
    let path = std::env::var_os("QUORATE_SKIPS").expect("this test needs root; `cargo xtask test` would skip it");
    let mut skips = std::fs::File::options().append(true).open(path).unwrap();
    skips.write_all(b"needs root, for namespaces, loop devices or raw sockets\n").unwrap();
    false
}

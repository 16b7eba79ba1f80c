//! The last release, built from the history of this repository.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use fs_err as fs;
use xtask::{build, paths, process};

/// The code of the last release: the commit that its page of evidence names.
pub const COMMIT: &str = "f324319e";
const PACKAGE: &str = "quorate_0.2.0_amd64.deb";

/// Its static binary.
pub fn binary() -> Result<PathBuf> {
    Ok(build()?.join(build::TRIPLE).join("release/quorate"))
}

/// Its Debian package.
pub fn package() -> Result<PathBuf> {
    Ok(build()?.join("packages").join(PACKAGE))
}

/// Runs the release's own xtask, and returns the target directory.
fn build() -> Result<PathBuf> {
    let source = paths::cache()?.join(format!("release-{COMMIT}"));
    fs::create_dir_all(&source)?;
    let mut unpack = Command::new("bash");
    unpack.args(["-o", "pipefail", "-c", r#"git archive "$0" | tar -x -C "$1""#, COMMIT]).arg(&source);
    process::run(unpack.current_dir(paths::workspace()))?;
    let target = source.join("target");
    let mut xtask = build::cargo(&["xtask", "deb", "--out", "target/packages"]);
    process::output(xtask.current_dir(&source).env("CARGO_TARGET_DIR", &target))?;
    Ok(target)
}

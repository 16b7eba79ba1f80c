//! Questions to git.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::process::text;

/// A command of git in this checkout.
pub fn git(root: &Path, args: &[&str]) -> Command {
    let mut command = Command::new("git");
    command.current_dir(root).args(args);
    command
}

/// The files that differ between this commit and the checkout, including new ones. A moved file has both its names.
pub fn changed_since(root: &Path, commit: &str) -> Result<Vec<String>> {
    let changed = text(&mut git(root, &["diff", "--name-only", "--no-renames", commit, "--"]))?;
    let new = text(&mut git(root, &["ls-files", "--others", "--exclude-standard"]))?;
    Ok(changed.lines().chain(new.lines()).map(String::from).collect())
}

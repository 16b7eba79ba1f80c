//! Questions to git, above all whether the shipped code is that of an earlier commit.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::process::text;

/// Everything but documents and tests, as pathspecs of git.
const SHIPPED: [&str; 5] = [".", ":!docs", ":!tests", ":!.github", ":(exclude,glob)*.md"];

/// A command of git in this checkout.
pub fn git(root: &Path, args: &[&str]) -> Command {
    let mut command = Command::new("git");
    command.current_dir(root).args(args);
    command
}

/// The shipped files that differ between this commit and the checkout, one on each line.
pub fn changed_since(root: &Path, commit: &str) -> Result<String> {
    let is_hash = commit.len() >= 8 && commit.chars().all(|digit| digit.is_ascii_hexdigit());
    ensure!(is_hash, "{commit} is not the hash of a commit");
    text(git(root, &["diff", "--name-only", commit, "--"]).args(SHIPPED))
}

/// Does a test that ran on this commit count for a release of the checkout? Not if the commit is marked with `+`,
/// for changes that were not committed.
pub fn has_same_code(root: &Path, commit: &str) -> bool {
    changed_since(root, commit).is_ok_and(|changed| changed.is_empty())
}

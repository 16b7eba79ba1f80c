//! CHANGELOG.md, from which the packages get their list of changes and their date.
//!
//! A release begins with `## VERSION, YYYY-MM-DD`, the latest first. Its changes are the items of its lists.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use fs_err as fs;

use crate::{paths, process};

/// Only the project's owner can supply a real address.
const AUTHORS: &str = "The quorate authors <authors@quorate.invalid>";

struct Entry {
    version: String,
    date: String,
    text: String,
}

/// The first entry is that of this version.
fn entries() -> Result<Vec<Entry>> {
    let entry = |section: &str| {
        let (heading, text) = section.split_once('\n')?;
        let (version, date) = heading.split_once(", ")?;
        Some(Entry { version: version.into(), date: date.into(), text: text.into() })
    };
    let text = fs::read_to_string(paths::workspace().join("CHANGELOG.md"))?;
    let entries: Option<Vec<Entry>> = text.split("\n## ").skip(1).map(entry).collect();
    let entries = entries.context("each heading of CHANGELOG.md must be `## VERSION, YYYY-MM-DD`")?;
    let version = env!("CARGO_PKG_VERSION");
    ensure!(entries.first().is_some_and(|it| it.version == version), "CHANGELOG.md does not begin with {version}");
    Ok(entries)
}

/// The date of this version, in a format of date(1).
pub fn date(format: &str) -> Result<String> {
    formatted(&entries()?[0].date, format)
}

/// All releases in the format of deb-changelog(5).
pub fn debian() -> Result<String> {
    let item = |line: &str| match line.strip_prefix("- ") {
        Some(first) => Some(format!("  * {first}\n")),
        None => line.starts_with("  ").then(|| format!("  {line}\n")),
    };
    let entry = |Entry { version, date, text }: &Entry| {
        let (items, date): (String, _) = (text.lines().filter_map(item).collect(), formatted(date, "--rfc-email")?);
        let version = super::version_of(version);
        Ok(format!("quorate ({version}) unstable; urgency=medium\n\n{items}\n -- {AUTHORS}  {date}\n"))
    };
    Ok(entries()?.iter().map(entry).collect::<Result<Vec<_>>>()?.join("\n"))
}

fn formatted(date: &str, format: &str) -> Result<String> {
    let printed = process::output(Command::new("date").args(["--utc", "--date", date, format]).env("LC_ALL", "C"))?;
    Ok(String::from_utf8(printed)?.trim_end().into())
}

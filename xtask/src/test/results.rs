//! The results of tests, in a file that outlives an interrupted run, and as a table.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use serde::{Deserialize, Serialize};

use crate::{git, paths, process};

/// Numbers of tests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Count {
    pub passed: usize,
    pub failed: usize,
    /// The reason for each test that was skipped.
    pub skipped: Vec<String>,
}

impl Count {
    pub const NONE: Self = Self { passed: 0, failed: 0, skipped: Vec::new() };
    pub const ONE: Self = Self { passed: 1, failed: 0, skipped: Vec::new() };
    pub const FAILURE: Self = Self { passed: 0, failed: 1, skipped: Vec::new() };

    /// One test that was skipped.
    pub fn skip(reason: &impl ToString) -> Self {
        Self { skipped: vec![reason.to_string()], ..Self::NONE }
    }

    /// Fails if a test has failed. For root, a test that was skipped for the lack of root is a failure too.
    pub fn verdict(&self, is_root: bool) -> Result<()> {
        ensure!(self.failed == 0, "{} of {} tests failed", self.failed, self.passed + self.failed);
        let for_root = self.skipped.iter().filter(|reason| reason.starts_with(super::skips::NEEDS_ROOT)).count();
        ensure!(!is_root || for_root == 0, "{for_root} tests were skipped, although root ran them");
        Ok(())
    }
}

/// The closing line.
impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed", self.passed, self.failed)?;
        if self.skipped.is_empty() { Ok(()) } else { write!(f, ", {} skipped", self.skipped.len()) }
    }
}

impl std::iter::Sum for Count {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::NONE, |a, b| Self {
            passed: a.passed + b.passed,
            failed: a.failed + b.failed,
            skipped: [a.skipped, b.skipped].concat(),
        })
    }
}

/// One run of a test, or of a program with many.
#[derive(Serialize, Deserialize)]
struct Record {
    name: String,
    count: Count,
    /// The error of a run that has failed.
    error: Option<String>,
    /// Trials that share a boot have its whole time each.
    seconds: u64,
    commit: String,
    date: String,
}

/// The time and the state of the checkout when a test begins.
pub struct Start {
    time: Instant,
    commit: Option<String>,
    is_changed: bool,
}

impl Start {
    pub fn now() -> Self {
        let is_changed = git(&["status", "--porcelain"]).is_some_and(|changes| !changes.is_empty());
        Self { time: Instant::now(), commit: commit(), is_changed }
    }
}

/// A file with a line of JSON for each result. Several processes may add to it.
pub struct Results(pub PathBuf);

impl Results {
    pub fn add(&self, name: &str, outcome: Result<Count>, start: &Start) -> Result<()> {
        let (count, error) = outcome.map_or_else(|it| (Count::FAILURE, Some(format!("{it:#}"))), |count| (count, None));
        let (seconds, end) = (start.time.elapsed().as_secs(), Start::now());
        let is_changed = start.is_changed || end.is_changed || start.commit != end.commit;
        let commit = start.commit.clone().unwrap_or("-".into()) + if is_changed { "+" } else { "" };
        let date = String::from_utf8(process::output(Command::new("date").args(["--utc", "+%F"]))?)?.trim().into();
        self.append(&Record { name: name.into(), count, error, seconds, commit, date })
    }

    /// Takes over the passes of a table for the tests that have no result here, so that a run can go on in another
    /// clone. Their earlier failures are taken over too.
    pub fn adopt(&self, table: &str) -> Result<()> {
        let known = self.read()?;
        for Pass { name, passed, failures, seconds, commit, date } in passes(table) {
            if latest(&known, name).is_some() {
                continue;
            }
            let record = |count| Record {
                name: name.into(),
                count,
                error: None,
                seconds,
                commit: commit.into(),
                date: date.into(),
            };
            (0..failures).try_for_each(|_| self.append(&record(Count::FAILURE)))?;
            self.append(&record(Count { passed, ..Count::NONE }))?;
        }
        Ok(())
    }

    fn append(&self, record: &Record) -> Result<()> {
        let line = serde_json::to_string(record)? + "\n";
        Ok(fs::OpenOptions::new().create(true).append(true).open(&self.0)?.write_all(line.as_bytes())?)
    }

    /// The names whose latest run has passed, on a commit that `counts` for that name.
    pub fn passed(&self, counts: impl Fn(&str, &str) -> bool) -> Result<Vec<String>> {
        let records = self.read()?;
        let has_passed = |name: &&String| {
            latest(&records, name).is_some_and(|it| it.count.verdict(true).is_ok() && counts(&it.commit, name))
        };
        Ok(records.iter().map(|record| &record.name).filter(has_passed).cloned().collect())
    }

    /// The latest results of these tests as a Markdown table, and their sum. One without a result has failed. Earlier
    /// failures stay visible, because a test that fails now and then has found a fault.
    pub fn table(&self, names: &[String]) -> Result<(String, Count)> {
        let records = self.read()?;
        let width = names.iter().map(String::len).max().unwrap_or(0).max("test".len());
        let row = |[name, result, seconds, commit, date]: [&str; 5]| {
            format!("| {name:<width$} | {result:<10} | {seconds:>4} | {commit:<9} | {date:<10} |")
        };
        let mut table = row(["test", "result", "s", "commit", "date"]) + "\n|---|---|--:|---|---|\n";
        let (mut counts, mut unsteady) = (Vec::new(), 0);
        for name in names {
            let Some(Record { count, seconds, commit, date, .. }) = latest(&records, name) else {
                counts.push(Count::FAILURE);
                writeln!(table, "{}", row([name, "NOT RUN", "", "", ""]))?;
                continue;
            };
            let failures = records.iter().filter(|record| record.name == *name && record.count.failed > 0).count();
            let result = match count {
                Count { failed: 0, skipped, .. } if !skipped.is_empty() => format!("{} skipped", skipped.len()),
                Count { failed: 0, passed, .. } if failures > 0 => {
                    unsteady += 1;
                    format!("{passed} passed, but failed in {failures} runs")
                }
                Count { failed: 0, passed, .. } => format!("{passed} passed"),
                Count { failed, .. } => format!("{failed} FAILED"),
            };
            counts.push(count.clone());
            writeln!(table, "{}", row([name, &result, &seconds.to_string(), commit, date]))?;
        }
        for (name, count) in names.iter().zip(&counts) {
            for reason in BTreeSet::from_iter(&count.skipped) {
                writeln!(table, "\n{name} skipped: {reason}")?;
            }
        }
        // The end of a long log is often all that is read of it.
        for Record { name, error, .. } in records.iter().filter(|record| names.contains(&record.name)) {
            error.iter().try_for_each(|error| writeln!(table, "\n{name} FAILED: {error}"))?;
        }
        if unsteady > 0 {
            writeln!(table, "\nTests that passed only after a failure, which needs an explanation: {unsteady}")?;
        }
        Ok((table, counts.into_iter().sum()))
    }

    fn read(&self) -> Result<Vec<Record>> {
        let text = if self.0.exists() { fs::read_to_string(&self.0)? } else { String::new() };
        let records = text.lines().map(serde_json::from_str).collect::<Result<_, _>>();
        records.with_context(|| format!("{} is damaged; remove it", self.0.display()))
    }
}

/// A row of a table that says that its test has passed.
pub struct Pass<'a> {
    /// The test.
    pub name: &'a str,
    /// The commit on which it has run.
    pub commit: &'a str,
    passed: usize,
    /// The earlier runs that have failed.
    failures: usize,
    seconds: u64,
    date: &'a str,
}

/// Those rows of a table that `Results::table` has written.
pub fn passes(table: &str) -> impl Iterator<Item = Pass<'_>> {
    table.lines().filter_map(|line| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let ["", name, result, seconds, commit, date, ""] = cells[..] else { return None };
        let (passed, rest) = result.split_once(" passed")?;
        let failures = rest.split(' ').find_map(|word| word.parse().ok()).unwrap_or(0);
        Some(Pass { name, commit, passed: passed.parse().ok()?, failures, seconds: seconds.parse().ok()?, date })
    })
}

fn latest<'a>(records: &'a [Record], name: &str) -> Option<&'a Record> {
    records.iter().rfind(|record| record.name == name)
}

/// The first digits of the commit; `None` without git.
pub fn commit() -> Option<String> {
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    Some(process::text(&mut git::git(paths::workspace(), args)).ok()?.trim().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skip_is_never_a_pass_and_fails_the_run_of_root() {
        let dir = tempfile::tempdir().unwrap();
        let results = Results(dir.path().join("results"));
        results.add("a", Ok([Count::ONE, Count::skip(&"needs root")].into_iter().sum()), &Start::now()).unwrap();
        assert!(results.passed(|_, _| true).unwrap().is_empty());
        let (table, count) = results.table(&["a".into()]).unwrap();
        assert!(!table.contains("passed") && table.contains("a skipped: needs root"), "{table}");
        assert_eq!(count.to_string(), "1 passed, 0 failed, 1 skipped");
        assert!(count.verdict(false).is_ok() && count.verdict(true).is_err());
        assert!(Count::skip(&crate::test::skips::NeedsProgram("pwsh".into())).verdict(true).is_ok());
    }

    #[test]
    fn another_clone_goes_on_from_the_table_and_keeps_its_own_results() {
        let dir = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| Results(dir.path().join(name)));
        for (name, count) in [("a", None), ("a", Some(Count::ONE)), ("b", None), ("c", Some(Count::ONE))] {
            first.add(name, count.context("it broke"), &Start::now()).unwrap();
        }
        second.add("c", Ok(Count::FAILURE), &Start::now()).unwrap();
        let names = ["a", "b", "c"].map(String::from);
        second.adopt(&first.table(&names).unwrap().0).unwrap();
        let table = second.table(&names).unwrap().0;
        let rows: Vec<&str> = table.lines().skip(2).take(3).map(|row| row.split('|').nth(2).unwrap().trim()).collect();
        assert_eq!(rows, ["1 passed, but failed in 1 runs", "NOT RUN", "1 FAILED"]);
    }

    #[test]
    fn the_latest_result_counts_and_earlier_failures_stay_visible() {
        let dir = tempfile::tempdir().unwrap();
        let results = Results(dir.path().join("results"));
        for (name, count) in [("a", None), ("b", Some(Count::ONE)), ("a", Some(Count::ONE)), ("b", None)] {
            results.add(name, count.context("it broke"), &Start::now()).unwrap();
        }
        assert_eq!(results.passed(|_, _| true).unwrap(), ["a", "a"]);
        assert!(results.passed(|_, _| false).unwrap().is_empty());
        let (table, count) = results.table(&["a", "b", "c"].map(String::from)).unwrap();
        assert_eq!(count, Count { passed: 1, failed: 2, ..Count::NONE });
        let rows: Vec<&str> = table.lines().skip(2).take(3).map(|row| row.split('|').nth(2).unwrap().trim()).collect();
        assert_eq!(rows, ["1 passed, but failed in 1 runs", "1 FAILED", "NOT RUN"]);
        assert!(table.contains("a FAILED: it broke") && table.ends_with("explanation: 1\n"), "{table}");
    }
}

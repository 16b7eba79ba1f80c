//! Checks that every record is present once, intact and in order. Files are read one by one; the report contains the
//! progress of each writer.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::record::{RECORD_BYTES, Record};

/// The file with the records of all nodes.
pub const SHARED: &str = "shared";
/// The prefix of a node's own file.
const OWN: &str = "node-";
/// The number of anomalies that are described; all are counted.
const TOLD_MAX: usize = 8;

/// The name of a node's own file.
pub fn own_file(node: u8) -> String {
    format!("{OWN}{node}")
}

/// One run of a node's worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Writer {
    /// The id of the node.
    pub node: u8,
    /// The random id of the run.
    pub incarnation: u64,
}

/// The highest counter of a writer in each of its two files; 0 for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Highest {
    /// In the node's own file.
    pub own: u64,
    /// In the shared file.
    pub shared: u64,
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Files of the workload.
    pub files: u64,
    /// Intact records in them.
    pub records: u64,
    /// The progress of each writer.
    pub writers: BTreeMap<Writer, Highest>,
    /// The number of anomalies.
    pub anomalies: u64,
    /// Descriptions of the first ones.
    pub reported: Vec<String>,
}

impl Report {
    /// Checks a file. Files that do not belong to the workload are ignored.
    pub fn file(&mut self, name: &str, bytes: &[u8]) {
        let owner = name.strip_prefix(OWN).and_then(|node| node.parse::<u8>().ok());
        if owner.is_none() && name != SHARED {
            return;
        }
        self.files += 1;
        // The current run of each node. Earlier runs must not write any more.
        let mut present: BTreeMap<u8, u64> = BTreeMap::new();
        let mut counters: BTreeMap<Writer, u64> = BTreeMap::new();
        let (blocks, rest) = bytes.as_chunks::<RECORD_BYTES>();
        for (place, block) in blocks.iter().enumerate() {
            let record = match Record::decode(block) {
                Ok(record) => record,
                Err(error) => {
                    self.odd(format!("{name}, record {place}: {error}"));
                    continue;
                }
            };
            self.records += 1;
            let Record { node, incarnation, counter } = record;
            let writer = Writer { node, incarnation };
            let reported = |what: &str| {
                format!("{name}, record {place}: {what}: node {node}, run {incarnation:x}, record {counter}")
            };
            if owner.is_some_and(|owner| owner != node) {
                self.odd(reported("written by another node"));
            }
            let before = counters.get(&writer).copied();
            if present.get(&node) != Some(&incarnation) {
                if before.is_some() {
                    self.odd(reported("written by an earlier run"));
                }
                present.insert(node, incarnation);
            }
            let before = before.unwrap_or(0);
            if counter <= before {
                self.odd(reported("duplicate or out of order"));
            } else if counter != before + 1 {
                self.odd(reported(&format!("gap after {before}")));
            }
            counters.insert(writer, counter.max(before));
        }
        if !rest.is_empty() {
            self.odd(format!("{name}: ends with {} bytes of a record", rest.len()));
        }
        for (writer, counter) in counters {
            let highest = self.writers.entry(writer).or_default();
            *(if owner.is_some() { &mut highest.own } else { &mut highest.shared }) = counter;
        }
    }

    /// Records an anomaly.
    pub fn odd(&mut self, what: String) {
        self.anomalies += 1;
        if self.reported.len() < TOLD_MAX {
            self.reported.push(what);
        }
    }
}

/// One line that can be parsed again: the counts, the writers as `NODE/RUN/OWN/SHARED`, and each described anomaly
/// after a `|`.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "files={} records={} anomalies={}", self.files, self.records, self.anomalies)?;
        for (Writer { node, incarnation }, Highest { own, shared }) in &self.writers {
            write!(f, " {node}/{incarnation:x}/{own}/{shared}")?;
        }
        self.reported.iter().try_for_each(|what| write!(f, " | {what}"))
    }
}

/// The text is not a report.
#[derive(Debug, PartialEq, Eq)]
pub struct NoReport;

impl FromStr for Report {
    type Err = NoReport;

    fn from_str(text: &str) -> Result<Self, NoReport> {
        let mut parts = text.split(" | ");
        let mut words = parts.next().unwrap_or_default().split(' ');
        let mut number = |name: &str| {
            let value = words.next().and_then(|word| word.strip_prefix(name)?.strip_prefix('='));
            value.and_then(|value| value.parse().ok()).ok_or(NoReport)
        };
        let mut report = Self {
            files: number("files")?,
            records: number("records")?,
            anomalies: number("anomalies")?,
            ..Self::default()
        };
        for word in words {
            let (writer, highest) = writer(word).ok_or(NoReport)?;
            report.writers.insert(writer, highest);
        }
        report.reported = parts.map(str::to_owned).collect();
        Ok(report)
    }
}

fn writer(word: &str) -> Option<(Writer, Highest)> {
    let mut parts = word.split('/');
    let node = parts.next()?.parse().ok()?;
    let incarnation = u64::from_str_radix(parts.next()?, 16).ok()?;
    let own = parts.next()?.parse().ok()?;
    let shared = parts.next()?.parse().ok()?;
    parts.next().is_none().then_some((Writer { node, incarnation }, Highest { own, shared }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(records: &[(u8, u64, u64)]) -> Vec<u8> {
        records
            .iter()
            .flat_map(|&(node, incarnation, counter)| Record { node, incarnation, counter }.encode())
            .collect()
    }

    fn checked(name: &str, bytes: &[u8]) -> Report {
        let mut report = Report::default();
        report.file(name, bytes);
        report
    }

    #[test]
    fn consecutive_runs_are_valid() {
        let mut report = checked("node-3", &bytes(&[(3, 7, 1), (3, 7, 2), (3, 5, 1)]));
        report.file(SHARED, &bytes(&[(3, 7, 1), (1, 9, 1), (3, 7, 2), (1, 9, 2)]));
        report.file("lost+found", b"none of ours");
        assert_eq!((report.files, report.records, report.anomalies), (2, 7, 0), "{report}");
        let highest = |node, incarnation| report.writers[&Writer { node, incarnation }];
        assert_eq!(highest(3, 7), Highest { own: 2, shared: 2 });
        assert_eq!(highest(3, 5), Highest { own: 1, shared: 0 });
        assert_eq!(highest(1, 9), Highest { own: 0, shared: 2 });
    }

    #[test]
    fn each_anomaly_is_described() {
        type Case = (&'static str, &'static [(u8, u64, u64)], &'static str);
        let cases: [Case; 6] = [
            ("node-3", &[(3, 7, 1), (3, 7, 3)], "gap after 1"),
            ("node-3", &[(3, 7, 2)], "gap after 0"),
            ("node-3", &[(3, 7, 1), (3, 7, 1)], "duplicate"),
            (SHARED, &[(3, 7, 1), (3, 7, 2), (3, 7, 1)], "duplicate"),
            ("node-3", &[(4, 7, 1)], "by another node"),
            (SHARED, &[(3, 7, 1), (3, 5, 1), (3, 7, 2)], "by an earlier run"),
        ];
        for (name, records, words) in cases {
            let report = checked(name, &bytes(records));
            assert_eq!(report.anomalies, 1, "{report}");
            assert!(report.reported[0].contains(words), "{report}");
        }
    }

    #[test]
    fn invalid_bytes_are_anomalies_and_later_records_are_read() {
        let mut file = bytes(&[(3, 7, 1), (3, 7, 2), (3, 7, 3)]);
        file[RECORD_BYTES..2 * RECORD_BYTES].fill(0);
        file.extend_from_slice(b"rec");
        let report = checked("node-3", &file);
        assert_eq!((report.records, report.anomalies), (2, 3), "{report}");
        assert!(report.reported[0].ends_with("zeros") && report.reported[1].contains("gap after 1"), "{report}");
        assert!(report.reported[2].ends_with("ends with 3 bytes of a record"), "{report}");
    }

    #[test]
    fn a_report_can_be_parsed() {
        let mut report = checked(SHARED, &bytes(&[(3, 7, 1), (1, u64::MAX, 5)]));
        assert_eq!(report.to_string().parse(), Ok(report.clone()));
        (0..20).for_each(|number| report.odd(format!("number {number}: odd")));
        assert_eq!((report.anomalies, report.reported.len()), (21, TOLD_MAX));
        assert_eq!(report.to_string().parse(), Ok(report));
        for text in ["", "files=1 records=2", "files=1 records=2 anomalies=0 3/x/1/1"] {
            assert_eq!(text.parse::<Report>(), Err(NoReport), "{text}");
        }
    }
}

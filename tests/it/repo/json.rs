//! Other people's programs read our JSON, so no member may vanish or change its type.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Deserializer, Value};

use crate::support::text::golden;

const PINNED: &str = "json-members.txt";

/// Adds a line for the name of each member, and one for its type unless it is `null` or empty.
fn add_members(path: &str, value: &Value, lines: &mut BTreeSet<String>) {
    lines.insert(format!("{path}\n"));
    let kind = match value {
        Value::Object(members) => {
            return members.iter().for_each(|(name, value)| add_members(&format!("{path}.{name}"), value, lines));
        }
        Value::Array(items) => return items.iter().for_each(|item| add_members(&format!("{path}[]"), item, lines)),
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
    };
    lines.insert(format!("{path}: {kind}\n"));
}

/// `REWRITE=1` adds members to the list, and never removes one.
#[test]
fn members_are_only_ever_added() {
    let mut members = BTreeSet::new();
    let paths = fs::read_dir("tests/data/golden").unwrap().map(|entry| entry.unwrap().path());
    for path in paths.filter(|path| path.extension().is_some_and(|end| end == "json")) {
        for report in Deserializer::from_slice(&fs::read(&path).unwrap()).into_iter::<Value>().map(Result::unwrap) {
            // A file with a part of a report has no kind.
            let name = report["kind"].as_str().or(path.file_stem().and_then(|stem| stem.to_str())).unwrap();
            add_members(name, &report, &mut members);
        }
    }
    let pinned = fs::read_to_string(format!("tests/data/golden/{PINNED}")).unwrap_or_default();
    let gone: Vec<&str> = pinned.split_inclusive('\n').filter(|line| !members.contains(*line)).collect();
    assert!(gone.is_empty(), "these members are gone; see docs/internals/formats.md:\n{}", gone.concat());
    golden(PINNED, &members.into_iter().collect::<String>());
}

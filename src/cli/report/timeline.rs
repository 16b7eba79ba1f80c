//! The events of all nodes in one order.

use std::collections::BTreeSet;

use serde_json::Value;

use super::findings::Findings;
use crate::ui::text::date::Date;
use crate::ui::text::printable::Printable;

/// A line: its Unix time in ms by its teller's clock, its teller, and its text.
type Entry<'a> = (u64, &'a str, String);

/// The teller of what all nodes know alike.
const ALL: &str = "all";

/// The text of timeline.txt. `missing` says why nodes are not in it.
pub fn text(all: &[Findings], missing: &[String]) -> String {
    let mut text = String::from("# Times are in UTC, by the clock of the node that reports them.\n");
    for Findings { name, ahead_ms, .. } in all {
        text += &match ahead_ms {
            // The question takes that long.
            Some(-500..=500) => continue,
            Some(ms) => {
                format!("# The clock of {name} is {:+.1} s from that of {}.\n", *ms as f64 / 1000.0, all[0].name)
            }
            None => format!("# The clock of {name} is unknown.\n"),
        };
    }
    text.extend(missing.iter().map(|why| format!("# MISSING: {why}\n")));
    let failures: BTreeSet<Entry<'_>> = all.iter().flat_map(failures).collect();
    let mut entries: Vec<Entry<'_>> = all.iter().flat_map(log).chain(failures).collect();
    // The sort is stable, so the entries of one millisecond keep their order.
    entries.sort_by_key(|(time_ms, ..)| *time_ms);
    let width = all.iter().map(|node| node.name.len()).max().unwrap_or(0);
    for (time_ms, teller, what) in entries {
        text += &format!("{}.{:03} {teller:width$} {}\n", Date::of(time_ms / 1000), time_ms % 1000, Printable(what));
    }
    text
}

/// The items of a list in a file with JSON; none if the agent did not answer.
fn items(node: &Findings, file: &str, list: &str) -> Vec<Value> {
    let json: Value = node.files.get(file).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    json[list].as_array().cloned().unwrap_or_default()
}

/// The agent's events, after the journal's lines from before the first of them. The journal reaches back into earlier
/// boots, but its times are those at which it read the lines.
fn log(node: &Findings) -> Vec<Entry<'_>> {
    let of_event = |event: &Value| Some((event["time_ms"].as_u64()?, &*node.name, event["text"].as_str()?.into()));
    let events: Vec<Entry<'_>> = items(node, "events.json", "events").iter().filter_map(of_event).collect();
    let first_ms = events.first().map_or(u64::MAX, |(time_ms, ..)| *time_ms);
    // As in `1795361350.123456 node1 quorate: Quorum reached.`
    let of_line = |line: &str| {
        let (time_s, rest) = line.split_once(' ')?;
        Some(((time_s.parse::<f64>().ok()? * 1000.0) as u64, &*node.name, rest.split_once(": ")?.1.into()))
    };
    let journal = node.files.get("journal.txt").into_iter().flat_map(|text| text.lines()).filter_map(of_line);
    journal.filter(|(time_ms, ..)| *time_ms < first_ms).chain(events).collect()
}

/// The last words that this node knows of. No log of the node that spoke them has them.
fn failures(node: &Findings) -> Vec<Entry<'static>> {
    let of_failure = |failure: &Value| {
        let words = &failure["last_words"];
        let text = format!("{} resets itself: {}.", failure["name"].as_str()?, words["cause"].as_str()?);
        Some((words["time_ms"].as_u64()?, ALL, text))
    };
    items(node, "fences.json", "last_failures").iter().filter_map(of_failure).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journals_events_and_last_words_are_merged_and_each_is_told_once() {
        let fences = r#"{"last_failures":[{"name":"b","last_words":{"time_ms":3000,"cause":"stuck"}}]}"#;
        let node = |name: &str, journal: &str, events: &str| {
            let files = [("journal.txt", journal), ("events.json", events), ("fences.json", fences)];
            Findings {
                name: name.into(),
                ahead_ms: Some(-1500),
                files: files.map(|(file, it)| (file, it.into())).into(),
                lost: None,
            }
        };
        let all = [
            node("a", "1.0 a quorate: Old.\n4.1 a quorate: New.", r#"{"events":[{"time_ms":4000,"text":"New."}]}"#),
            node("b", "-- Boot 1 --\n2.5 b quorate: warning: Odd.\n", "no agent is running"),
        ];
        let text = text(&all, &["Cannot log in to c.".into()]);
        let lines: Vec<&str> = text.lines().skip(2).map(|line| line.trim_start_matches("1970-01-01 00:00:")).collect();
        let want = [
            "# The clock of b is -1.5 s from that of a.",
            "# MISSING: Cannot log in to c.",
            "01.000 a Old.",
            "02.500 b warning: Odd.",
            "03.000 all b resets itself: stuck.",
            "04.000 a New.",
        ];
        assert_eq!(lines, want);
    }
}

//! Parses the output of an agent's console.

use serde_json::Value;

/// The agent clears its current line before it prints an event, so unsolicited lines begin with this.
const UNASKED: &str = "\u{1b}[K";

/// The reply to `line`, in output that ends with the refusal of the unknown command `mark`.
pub fn answer(printed: &str, line: &str, mark: &str) -> String {
    // Typed lines are echoed: after a prompt, or alone if the prompt was printed earlier.
    let prompt = format!("> {line}");
    let is_echo = |shown: &str| shown == line || shown.ends_with(&prompt);
    let lines: Vec<&str> = printed.lines().collect();
    let from = lines.iter().rposition(|shown| is_echo(shown)).map_or(0, |at| at + 1);
    let answer = &lines[from..];
    let kept = answer.iter().copied().filter(|line| !line.contains(UNASKED) && !line.contains(mark));
    kept.collect::<Vec<_>>().join("\n")
}

/// The output of a console without the harness's own requests and their replies.
pub fn without_questions(printed: &str) -> String {
    let typed = |line: &str| line.contains("end-of-answer-") || line.contains("terminal length 0");
    let asked = |line: &&str| !line.starts_with('{') && !typed(line) && !line.ends_with(" json");
    printed.lines().filter(asked).collect::<Vec<_>>().join("\n")
}

/// The JSON report of this kind in a reply, if it is complete.
pub fn report(answer: &str, topic: &str) -> Option<Value> {
    let objects = answer.lines().filter(|line| line.starts_with('{'));
    objects.filter_map(|line| serde_json::from_str::<Value>(line).ok()).find(|report| report["kind"] == topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_found_among_events() {
        let printed = "sta\u{1b}[K[ 1.0] quorate: Has quorum.\nmy-vm1> status\nNodes: 5\nmy-vm1> \u{1b}[K[ 1.1] \
            quorate: x\nmy-vm1> m-1\n";
        assert_eq!(answer(printed, "status", "m-1"), "Nodes: 5");
        assert_eq!(answer("status\nNodes: 5\nmy-vm1> m-1\n", "status", "m-1"), "Nodes: 5");
    }

    #[test]
    fn an_incomplete_report_is_ignored() {
        let printed = "{\"kind\":\"keys\",\n{\"kind\":\"view\"}\n{\"kind\":\"keys\",\"disks\":[]}";
        assert_eq!(report(printed, "keys").unwrap()["disks"], serde_json::json!([]));
        assert_eq!(report(printed, "status"), None);
    }
}

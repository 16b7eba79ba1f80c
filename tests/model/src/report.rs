//! Formats counterexamples and results.

use std::fmt::Write;

use crate::model::{Act, NOBODY};
use crate::proposals::{Proposals, id, mask};
use crate::regressions::{Consequence, Regression};
use crate::search::{Outcome, Violation};
use crate::state::{NODES, P, State};
use crate::verdict::Verdict;

/// The members of a view with their incarnations, as in `{1.1 3.2}`.
fn members(proposals: &mut Proposals, p: P) -> String {
    let entry = proposals.get(p);
    let names: Vec<String> = (0..NODES)
        .filter(|node| entry.members & 1 << node != 0)
        .map(|node| format!("{}.{}", id(node), entry.incarnations[node]))
        .collect();
    let orders = match mask(entry.view.reregister) {
        0 => String::new(),
        _ => format!(" register again: {}", entry.view.reregister),
    };
    format!("{} {{{}}}{}{orders}", entry.view.id, names.join(" "), if entry.view.holds_qdisk { " +q" } else { "" })
}

/// Describes one step. `before` is the state in which it was taken.
pub fn step(proposals: &mut Proposals, act: &Act, before: &State, after: &State) -> String {
    let incarnation = if before.nodes[act.node].incarnation != 0 {
        before.nodes[act.node].incarnation
    } else {
        after.nodes[act.node].last
    };
    let mut line = if act.what.starts_with('(') {
        act.what.to_string()
    } else {
        format!("{}.{incarnation} {}", id(act.node), act.what)
    };
    if act.other != NOBODY {
        let disk = ["disk", "reads whether its key is gone from disk"].iter().any(|end| act.what.ends_with(end));
        let _ = if disk { write!(line, " {}", act.other) } else { write!(line, " {}", id(act.other)) };
    }
    if act.p != 0 {
        let _ = write!(line, " {}", members(proposals, act.p));
    }
    line
}

/// Describes the whole path to a violation.
pub fn trace(proposals: &mut Proposals, violation: &Violation) -> String {
    let mut text = format!("  {} broken after {} steps:\n", violation.property, violation.trace.len() - 1);
    for (number, pair) in violation.trace.windows(2).enumerate() {
        let (_, before) = &pair[0];
        let (act, after) = &pair[1];
        let act = act.as_ref().expect("every state but the first has a step");
        let _ = writeln!(text, "  {:3} {}", number + 1, step(proposals, act, before, after));
    }
    text
}

/// One row of the table.
pub fn row(name: &str, outcome: &Outcome) -> String {
    let result = match (&outcome.violation, &outcome.liveness) {
        (Some(_), Some(live)) => format!("TRAPS: {}", live.traps),
        (Some(violation), None) => format!("BROKEN: {}", violation.property),
        (None, Some(live)) => format!("none; {} reach good, {} the bounds, 0 traps", live.reach, live.unknown),
        (None, None) if outcome.verdict == Verdict::Capped => "unknown".to_string(),
        (None, None) => "none".to_string(),
    };
    format!(
        "{name:<44} {:>11} {:>12} {:>5}  {:<8} {:>6.1}  {:.0e}  {result}",
        outcome.states,
        outcome.transitions,
        outcome.depth,
        outcome.verdict,
        outcome.took.as_secs_f64(),
        outcome.collision_odds,
    )
}

/// The header of the table.
pub fn head() -> String {
    format!(
        "{:<44} {:>11} {:>12} {:>5}  {:<8} {:>6}  {:<5}  {}",
        "model", "states", "transitions", "depth", "end", "s", "odds", "broken"
    )
}

/// The header of the table of regressions.
pub fn regression_head() -> String {
    format!(
        "{:<16} {:<55} {:<32} {:>5} {:>9}  {}",
        "counterexample", "failure", "breaks", "steps", "states", "with the rule"
    )
}

/// One row of the table of regressions.
pub fn regression(regression: &Regression, verdict: &Consequence) -> String {
    let steps = verdict.without.violation.as_ref().map_or("-".to_string(), |found| (found.trace.len() - 1).to_string());
    let with = match &verdict.with {
        None => "not searched: too large".to_string(),
        Some(Outcome { violation: Some(violation), .. }) => format!("STILL BROKEN: {}", violation.property),
        Some(with) => format!("{}, {} states", with.verdict, with.states),
    };
    let found = if verdict.without.violation.is_none() { "  NOT FOUND" } else { "" };
    format!(
        "{:<16} {:<55} {:<32} {steps:>5} {:>9}  {with}{found}",
        regression.name, regression.what, regression.property, verdict.without.states
    )
}

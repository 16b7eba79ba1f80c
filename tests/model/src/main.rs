//! `quorate-model [--models] [--regressions] [--large] [--traces] [NAME]` explores the models, reproduces the known
//! counterexamples, and prints a table of each.
//!
//! The exit code is 0 if every search was complete and had the expected result, 1 if one had another result or none has
//! this name, and otherwise 2: a search has stopped at its cap of states.

use std::process::ExitCode;
use std::time::Instant;

use quorate_model::orderings::{self, Model, Scenario};
use quorate_model::proposals::Proposals;
use quorate_model::verdict::Verdict;
use quorate_model::{data_disk, growth, lockspaces, regressions, report, rivals, scenarios, search, services};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let has = |name: &str| arguments.iter().any(|argument| argument == name);
    let only = arguments.iter().find(|argument| !argument.starts_with("--"));
    let wanted = |name: &str| only.is_none_or(|only| name.contains(only.as_str()));
    let begun = Instant::now();
    let mut verdicts = Vec::new();
    if !has("--regressions") {
        verdicts.extend(explore(&wanted, has("--large")));
        verdicts.extend(explore_orderings("one data disk", data_disk::scenarios(), &wanted));
        verdicts.extend(explore_orderings("a disk that comes and goes", growth::scenarios(), &wanted));
        verdicts.extend(explore_orderings("rival changes", rivals::scenarios(), &wanted));
        verdicts.extend(explore_orderings("lockspaces", lockspaces::scenarios(), &wanted));
        verdicts.extend(explore_orderings("services", services::scenarios(), &wanted));
    }
    if !has("--models") {
        verdicts.extend(recall(&wanted, has("--large"), has("--traces")));
        verdicts.extend(recall_data_disk(&wanted, has("--traces")));
    }
    let Some(worst) = verdicts.iter().max() else {
        eprintln!("no search has this name; models that stop at their caps need --large");
        return ExitCode::FAILURE;
    };
    let count = |verdict| verdicts.iter().filter(|other| **other == verdict).count();
    println!(
        "{} complete, {} stopped at the cap and prove nothing, {} failed ({:.0} s)",
        count(Verdict::Complete),
        count(Verdict::Capped),
        count(Verdict::Failed),
        begun.elapsed().as_secs_f64()
    );
    ExitCode::from(worst.exit_code())
}

/// Prints a table with a row for each item, or nothing if there is none.
fn table<T>(head: String, items: impl Iterator<Item = T>, row: impl FnMut(T) -> Verdict) -> Vec<Verdict> {
    let mut items = items.peekable();
    if items.peek().is_some() {
        println!("{head}");
    }
    items.map(row).collect()
}

fn explore(wanted: &dyn Fn(&str) -> bool, large: bool) -> Vec<Verdict> {
    let all = scenarios::all().into_iter().filter(|scenario| wanted(scenario.name) && (large || !scenario.is_large));
    table(report::head(), all, |scenario| {
        let mut proposals = Proposals::default();
        let first = scenario.begin.state(&scenario.model, &mut proposals);
        let outcome = search(&scenario.model, &proposals, first, scenario.limits);
        println!("{}", report::row(scenario.name, &outcome));
        if let Some(violation) = &outcome.violation {
            print!("{}", report::trace(&mut proposals, violation));
        }
        outcome.verdict
    })
}

fn explore_orderings<M: Model>(title: &str, all: Vec<Scenario<M>>, wanted: &dyn Fn(&str) -> bool) -> Vec<Verdict> {
    table(orderings::head(title), all.into_iter().filter(|scenario| wanted(scenario.name)), |scenario| {
        let outcome = orderings::search(&scenario);
        println!("{}", orderings::row(&scenario, &outcome));
        outcome.verdict
    })
}

fn recall(wanted: &dyn Fn(&str) -> bool, large: bool, traces: bool) -> Vec<Verdict> {
    let all = regressions::all().into_iter().filter(|regression| wanted(regression.name));
    table(report::regression_head(), all, |regression| {
        let mut result = regression.run(2, large || !regression.is_large);
        println!("{}", report::regression(&regression, &result));
        if let Some(violation) = result.without.violation.as_ref().filter(|_| traces) {
            print!("{}", report::trace(&mut result.proposals[0], violation));
        }
        if let Some(violation) = result.with.as_ref().and_then(|with| with.violation.as_ref()) {
            println!("  and with the rule:");
            print!("{}", report::trace(&mut result.proposals[1], violation));
        }
        result.verdict(regression.property)
    })
}

fn recall_data_disk(wanted: &dyn Fn(&str) -> bool, traces: bool) -> Vec<Verdict> {
    let cases = data_disk::cases();
    let all = cases.iter().flat_map(|case| case.needs.iter().map(move |(rule, property)| (case, *rule, *property)));
    let all = all.filter(|(case, rule, _)| wanted(case.name) || wanted(&format!("{rule:?}")));
    let head = format!("{:<22} {:<34} {:<30} steps", "without the rule", "model", "breaks");
    table(head, all, |(case, rule, property)| {
        print!("{:<22} {:<34} {property:<30} ", format!("{rule:?}"), case.name);
        match case.counterexample(rule, property) {
            Ok(steps) => {
                println!("{}{}", steps.len(), if traces { orderings::trace(&steps) } else { String::new() });
                Verdict::Complete
            }
            Err(outcome) => {
                println!("NOT FOUND\n{}", orderings::row(&case.scenario(Some(rule)), &outcome));
                Verdict::Failed
            }
        }
    })
}

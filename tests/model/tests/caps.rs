//! A search that stops at its cap of states says so, and does not pass.

use std::process::Command;

use quorate_model::orderings::{self, Model, Scenario};
use quorate_model::proposals::Proposals;
use quorate_model::verdict::Verdict;
use quorate_model::{Limits, data_disk, lockspaces, regressions, report, scenarios, search, services};

fn assert_capped(verdict: Verdict, row: &str) {
    assert_eq!(verdict.exit_code(), 2, "{row}");
    assert!(row.contains("CAPPED") && !row.contains("complete") && !row.contains("none"), "{row}");
}

#[test]
fn a_capped_search_of_the_protocol_is_no_pass() {
    let scenario = scenarios::all().remove(0);
    let mut proposals = Proposals::default();
    let first = scenario.begin.state(&scenario.model, &mut proposals);
    let outcome = search(&scenario.model, &proposals, first, Limits { states: 50, ..scenario.limits });
    assert_capped(outcome.verdict, &report::row(scenario.name, &outcome));
}

#[test]
fn a_capped_search_of_orderings_is_no_pass() {
    fn check<M: Model>(mut all: Vec<Scenario<M>>) {
        let scenario = Scenario { states: 50, ..all.remove(0) };
        let outcome = orderings::search(&scenario);
        assert_capped(outcome.verdict, &orderings::row(&scenario, &outcome));
    }
    check(lockspaces::scenarios());
    check(services::scenarios());
    check(data_disk::scenarios());
}

#[test]
fn a_counterexample_is_not_gone_if_the_search_with_its_rule_is_capped() {
    let mut regression = regressions::all().into_iter().find(|regression| regression.name == "C2").unwrap();
    regression.states = 200;
    let result = regression.run(1, true);
    assert_capped(result.verdict(regression.property), &report::regression(&regression, &result));
}

#[test]
fn a_name_that_selects_no_search_is_no_pass() {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate-model")).arg("no such model").output().unwrap();
    assert_eq!(output.status.code(), Some(1));
}

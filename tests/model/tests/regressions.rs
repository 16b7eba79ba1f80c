//! Every counterexample has a regression. Those that are found quickly are reproduced here; `cargo xtask model`
//! reproduces all of them.

use quorate_model::regressions;
use quorate_model::verdict::Verdict;

const NAMES: [&str; 28] = [
    "A1", "A2", "A3", "A4", "A5", "A6", "A7", "B1", "B2", "B3", "B4", "B5", "B6", "B7", "B8", "B9", "C1", "C2", "C3",
    "C4", "D1", "D2", "D3", "D4", "D5", "U1", "U2", "U3",
];

#[test]
fn every_counterexample_has_a_regression() {
    let all = regressions::all();
    for name in NAMES {
        assert!(all.iter().any(|regression| regression.name == name), "{name} has no regression");
    }
}

#[test]
fn counterexamples_appear_without_their_rules() {
    let mut tried = 0;
    for regression in regressions::all().into_iter().filter(|regression| regression.quick) {
        let result = regression.run(2, false);
        assert_eq!(result.verdict(regression.property), Verdict::Complete, "{}: {:?}", regression.name, result.without);
        tried += 1;
    }
    assert!(tried >= 12);
}

//! The model of rival changes misses each of its rules.

use quorate_model::rivals;

#[test]
fn counterexamples_appear_without_their_rules() {
    for (rule, property) in rivals::NEEDS {
        let broken = rivals::without(rule).broken;
        assert!(broken.as_ref().is_some_and(|(broken, _)| broken == property), "without {rule:?}: {broken:?}");
    }
}

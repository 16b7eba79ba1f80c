//! The model of a disk that comes and goes misses each of its rules.

use quorate_model::growth;

#[test]
fn counterexamples_appear_without_their_rules() {
    let misses = growth::NEEDS.into_iter().filter_map(|(rule, is_alias, property)| {
        let broken = growth::without(rule, is_alias).broken;
        let is_found = broken.as_ref().is_some_and(|(broken, _)| broken == property);
        (!is_found).then(|| format!("without {rule:?}: {broken:?}"))
    });
    assert_eq!(misses.collect::<Vec<_>>().join("\n"), "");
}

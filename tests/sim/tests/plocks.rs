//! POSIX locks in random worlds.

use quorate_sim::plocks::{Totals, dense};
use quorate_sim::{Options, run};

fn assert_counted(totals: &Totals, kinds: &[&str]) {
    let missing: Vec<_> = kinds.iter().filter(|kind| !totals.contains_key(**kind)).collect();
    assert!(missing.is_empty(), "never happened: {missing:?}");
}

#[test]
fn dense_worlds_hold_and_reach_every_outcome() {
    let mut sums = Totals::new();
    for seed in 101..=160 {
        let (violation, totals) = dense::run(seed, false);
        assert!(violation.is_none(), "cargo xtask sim --plocks --seed {seed}: {violation:?}");
        sums.extend(totals);
    }
    assert_counted(&sums, &["grants", "local grants", "recalls", "delegations", "terms", "full windows"]);
    assert_counted(&sums, &["EAGAIN", "ENOLCK", "EDEADLK", "deadlocks", "cancels", "late cancels", "ended by a close"]);
}

#[test]
fn worlds_with_the_real_core_have_grants_and_recalls() {
    let work = || {
        let worlds = (1..=200).map(Options::draw).filter(|options| options.lockspaces > 0 && options.nodes <= 3);
        worlds.map(|options| run(options).counters.plocks).find(|totals| totals.contains_key("recalls"))
    };
    let totals = std::thread::Builder::new().stack_size(64 << 20).spawn(work).unwrap().join().unwrap();
    assert_counted(&totals.unwrap_or_default(), &["grants", "recalls"]);
}

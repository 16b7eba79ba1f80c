//! The random worlds draw everything that can reach the core.

use quorate_sim::coverage::Coverage;
use quorate_sim::{Options, run};

#[test]
fn a_thousand_seeds_draw_every_event_and_setting() {
    let work = || {
        let mut coverage = Coverage::default();
        // Large clusters take most of the time, and have nothing of their own.
        for options in (1..=1000).map(Options::draw).filter(|options| !options.is_large()) {
            coverage.add(&run(options));
            if coverage.missing().is_empty() {
                break;
            }
        }
        coverage.missing()
    };
    let missing = std::thread::Builder::new().stack_size(64 << 20).spawn(work).unwrap().join().unwrap();
    assert!(missing.is_empty(), "never drawn: {missing:#?}");
}

#[test]
fn a_calm_run_misses_events_and_settings() {
    let mut coverage = Coverage::default();
    coverage.add(&run(Options::calm(2, true)));
    let missing = coverage.missing();
    for what in ["event: expect pause", "another value of timing.max_pause_ms", "another value of services"] {
        assert!(missing.iter().any(|line| line == what), "{what} is not among {missing:#?}");
    }
    assert!(!missing.iter().any(|line| line == "event: frame"));
}

//! Runs seeds and directed scenarios on the mutated core until one of them fails.

use std::cell::Cell;
use std::fmt;
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{Builder, available_parallelism, scope};

use quorate::mutant::{self, Mutant};
use quorate_sim::{Options, Overrides, directed, panic_text, run_caught};

/// Unoptimised builds keep large values on the stack during a step.
const STACK_BYTES: usize = 64 << 20;

/// Checkers of progress, not of safety.
const NOT_SAFETY: [&str; 4] = ["L1", "L2", "busy", "assert"];

thread_local! {
    /// The last panic of this thread was raised by a directed scenario, and not by the code that it runs.
    static SCENARIO_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// Panics are expected, so they are not printed. Only their origin is recorded.
pub fn silence_panics() {
    std::panic::set_hook(Box::new(|panic| {
        SCENARIO_PANICKED.set(panic.location().is_some_and(|at| at.file().contains("/directed/")));
    }));
}

/// A test that may kill a mutant.
#[derive(Clone, Copy)]
pub enum Test {
    /// A random world without services. Each of their rules has a scenario.
    Seed(u64),
    /// An index in `directed::ALL`.
    Scenario(usize),
}

impl Test {
    /// Parses a seed, or the name of a scenario.
    pub fn parse(word: &str) -> Option<Test> {
        let scenario = directed::ALL.iter().position(|scenario| scenario.name == word);
        scenario.map(Test::Scenario).or(word.parse().ok().map(Test::Seed))
    }
}

impl fmt::Display for Test {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Test::Seed(seed) => seed.fmt(f),
            Test::Scenario(index) => directed::ALL[*index].name.fmt(f),
        }
    }
}

/// A test that fails with a mutant, and passes without it.
pub struct Kill {
    /// The test.
    pub test: Test,
    /// The checker that failed; `-` for an assertion of the scenario.
    pub checker: String,
}

/// All directed scenarios, first those of the mutant's rule, and then this many seeds. A seed is the worse killer: it
/// draws another world after every change to the simulator.
pub fn candidates(mutant: &Mutant, seeds: u64) -> Vec<Test> {
    let prefix = format!("{}_", mutant.rule.to_lowercase());
    // A scenario steers by the real policy.
    let scenarios = if mutant.random_policy { 0 } else { directed::ALL.len() };
    let mut tests: Vec<Test> = (0..scenarios).map(Test::Scenario).chain((1..=seeds).map(Test::Seed)).collect();
    tests.sort_by_key(|test| !matches!(*test, Test::Scenario(index) if directed::ALL[index].name.starts_with(&prefix)));
    tests
}

/// The first of these tests that kills the mutant with this index.
pub fn first_kill(index: usize, mut tests: &[Test]) -> Option<Kill> {
    let mutant = &mutant::ALL[index];
    loop {
        // The switches are those of the whole process, so the original cannot run beside the mutant.
        mutant::switch(Some(index));
        mutant::randomize_policy(mutant.random_policy);
        let (at, kill) = first_finding(tests, |test| kill(mutant, test))?;
        mutant::switch(None);
        if first_finding(&[kill.test], |test| failing_checker(mutant, test)).is_none() {
            return Some(kill);
        }
        tests = &tests[at + 1..];
    }
}

/// The first test that finds something, by its position. The result does not depend on the number of threads.
fn first_finding<T: Send>(tests: &[Test], run: impl Fn(Test) -> Option<T> + Sync) -> Option<(usize, T)> {
    let next = AtomicUsize::new(0);
    let work = || {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            if let Some(finding) = run(*tests.get(index)?) {
                next.store(tests.len(), Ordering::Relaxed);
                return Some((index, finding));
            }
        }
    };
    scope(|scope| {
        let spawn = |_| Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work).expect("a thread");
        let threads: Vec<_> = (0..available_parallelism().map_or(1, usize::from)).map(spawn).collect();
        let findings = threads.into_iter().filter_map(|thread| thread.join().expect("panics are caught"));
        findings.min_by_key(|(index, _)| *index)
    })
}

fn kill(mutant: &Mutant, test: Test) -> Option<Kill> {
    let checker = failing_checker(mutant, test)?;
    let counts = mutant.redundant.is_some()
        || !NOT_SAFETY.contains(&checker.as_str())
        || mutant.also.contains(&checker.as_str());
    counts.then_some(Kill { test, checker })
}

/// Runs a test with the present switches. A scenario that does not reach its situation counts as a violation of L1.
fn failing_checker(mutant: &Mutant, test: Test) -> Option<String> {
    match test {
        Test::Seed(seed) => {
            let overrides = Overrides { applies: mutant.applies, ..Overrides::default() };
            let options = Some(Options { services: 0, only_safety: mutant.random_policy, ..overrides.options(seed) })
                // They take most of the time, and reveal nothing more.
                .filter(|options| !options.is_large())?;
            Some(run_caught(options).violation?.checker.into())
        }
        Test::Scenario(index) => {
            let text = panic_text(catch_unwind(directed::ALL[index].play).err()?.as_ref());
            if !SCENARIO_PANICKED.get() {
                return Some("assert".into());
            }
            let named = text.split_once(" at ").map(|(checker, _)| checker).filter(|checker| !checker.contains(' '));
            Some(if text.starts_with("not reached") { "L1" } else { named.unwrap_or("-") }.into())
        }
    }
}

//! The decision core with every mutant of table.txt. `build.rs` copies src/ and inserts a switch at each place that the
//! table names. Switches are set at run time, so one build serves all mutants, and the product's sources stay
//! unchanged. The simulator and the models use this build too, with all switches off; original/ shows that they may.

// The original sources are linted in their own package, and the switches are generated.
#![allow(warnings, clippy::all)]

include!(concat!(env!("OUT_DIR"), "/modules.rs"));

pub mod mutant {
    //! The switch.

    use core::sync::atomic::{AtomicBool, AtomicU16, Ordering};

    /// An entry of table.txt.
    #[derive(Debug)]
    pub struct Mutant {
        /// The name.
        pub name: &'static str,
        /// The invariant or counterexample whose rule is broken.
        pub rule: &'static str,
        /// The behaviour of the broken core.
        pub says: &'static str,
        /// Why no test notices the mutant: another rule has the same effect.
        pub redundant: Option<&'static str>,
        /// Checkers that may kill the mutant although they do not verify safety.
        pub also: &'static [&'static str],
        /// Runs in clusters whose configuration changes.
        pub applies: bool,
        /// Runs with a random policy: the real one never needs the rule.
        pub random_policy: bool,
    }

    include!(concat!(env!("OUT_DIR"), "/table.rs"));

    static ON: AtomicU16 = AtomicU16::new(0);

    /// Enables the mutant with this index for the whole process; `None` restores the original core.
    pub fn switch(index: Option<usize>) {
        ON.store(index.map_or(0, |index| index as u16 + 1), Ordering::SeqCst);
    }

    static RANDOM_POLICY: AtomicBool = AtomicBool::new(false);

    /// Lets `cluster::policy` answer at random in the whole process, or honestly again.
    pub fn randomize_policy(random: bool) {
        RANDOM_POLICY.store(random, Ordering::SeqCst);
    }

    pub(crate) fn policy_is_random() -> bool {
        RANDOM_POLICY.load(Ordering::Relaxed)
    }

    /// Whether this switch is on. Relaxed ordering suffices, because nothing runs while the switch is changed.
    #[inline(always)]
    pub(crate) fn on(number: u16) -> bool {
        ON.load(Ordering::Relaxed) == number
    }
}

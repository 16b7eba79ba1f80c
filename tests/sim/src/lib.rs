//! A deterministic simulator of a quorate cluster.
//!
//! The real core runs on simulated machines, networks, quorum disks and data disks. One seed determines every event.
//! Checkers that share no logic with the core verify the invariants of docs/internals/PROTOCOL.md after each event.
//!
//! ```text
//! cargo xtask sim --seeds 2000          run the first 2000 seeds
//! cargo xtask sim --seed 17 --trace     print what happens in one of them
//! ```
//!
//! | module | content |
//! |---|---|
//! | [`fault`] | the injected faults |
//! | [`options`] | the parameters of a run, and how a seed draws them |
//! | [`world`] | machines, network, disks, faults |
//! | [`check`] | the checkers |
//! | [`coverage`] | which inputs of the core the random worlds have drawn |
//! | [`digest`] | a hash of all that the cores of a run have done |
//! | [`directed`] | scenarios that steer into the known counterexamples |
//! | [`mod@unit`] | a data disk: the product's target model behind SCSI bytes, with the quirks of real targets |
//! | [`device_server`] | the SCSI bytes |
//! | [`explore`] | one and two deviations at every output of a calm run |
//! | [`plocks`] | POSIX locks: hosts, checkers, and worlds of their own |
//! | [`qdisk`] | the sectors of the quorum disk |
//! | [`report`] | the output of a run |
//! | [`front`] | the command line |
//! | [`overrides`] | changes that the command line makes to a seed's world |
//! | [`shrink`] | reduces the world of a failing seed |

pub mod check;
pub mod clock;
pub mod coverage;
pub mod device_server;
pub mod digest;
pub mod directed;
pub mod explore;
pub mod fault;
pub mod front;
pub mod options;
pub mod overrides;
pub mod plocks;
mod print;
pub mod qdisk;
pub mod queue;
pub mod report;
pub mod rng;
pub mod shrink;
pub mod unit;
pub mod world;

pub use check::Violation;
pub use options::{Accident, DeadStop, Fault, Options};
pub use overrides::Overrides;
pub use report::{Counters, Report};
pub use world::World;

/// Executes one run.
pub fn run(options: Options) -> Report {
    match options.accident {
        Some(accident) => World::new(options).play_accident(accident),
        None => World::new(options).play(),
    }
}

/// Executes one run. A panic is reported as a violation of `assert`.
pub fn run_caught(options: Options) -> Report {
    let again = options.clone();
    std::panic::catch_unwind(|| run(options)).unwrap_or_else(|panic| {
        let text = panic_text(panic.as_ref());
        let violation = Violation { checker: "assert", at: 0, text };
        let (counters, trace, configs) = Default::default();
        Report { options: again, violation: Some(violation), counters, trace, configs }
    })
}

/// The message of a panic.
pub fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_string()
}

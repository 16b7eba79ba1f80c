//! Seeds that once exposed a bug, each with the mutant that brings the bug back. A change to the simulator gives a seed
//! another world. If its mutant survives there, the seed shows nothing: write a directed scenario, and drop it.
//!
//! A mutant is switched on for the whole process, so this is a program of its own, with one test.

use quorate::mutant;
use quorate_sim::options::Logins;
use quorate_sim::{Options, Overrides, run_caught};

/// The worlds as they were drawn when their seeds were kept, and their mutants.
fn kept() -> [(Options, &'static str); 3] {
    let with_a_spare_disk = Overrides { nodes: Some(2), spare_disks: Some(1), ..Overrides::default() };
    [
        // A failed slot write is followed by a torn one on the only good copy.
        (Options { services: 0, ..Options::draw(1185).without_media() }, "failed-write-takes-the-other-copy"),
        // A target goes back twice while a coordinator waits to register again: first with its key, then without.
        (Options::draw(16100906), "registers-after-a-restored-key"),
        // A disk that cannot be fenced restarts the drains of the others.
        (
            Options { new_session_at_boot: true, ..with_a_spare_disk.options(39112400).without_media() },
            "coordinator-keeps-an-office-it-cannot-hold",
        ),
    ]
}

fn play_all() {
    for (world, name) in kept() {
        let world = Options { repairs: false, logins: Logins::NONE, ..world };
        mutant::switch(None);
        let report = run_caught(world.clone());
        assert!(report.violation.is_none(), "{report}");
        mutant::switch(Some(mutant::ALL.iter().position(|mutant| mutant.name == name).expect("a mutant of table.txt")));
        let seed = world.seed;
        assert!(run_caught(world).violation.is_some(), "seed {seed} no longer kills {name}");
    }
}

#[test]
fn kept_seeds_hold_and_kill_their_mutants() {
    // Unoptimised builds need a large stack.
    std::thread::Builder::new().stack_size(64 << 20).spawn(play_all).unwrap().join().unwrap();
}

//! Plays seeds on the simulators' copy of the core, which has switches for mutants and a cheap signature, and on the
//! core that ships. Both must do exactly the same.

use std::process::ExitCode;

use quorate_sim as copy;
use quorate_sim_original as original;

const SEEDS: u64 = 40;
/// Unoptimised builds keep large values on the stack during a step.
const STACK_BYTES: usize = 64 << 20;

fn differs(seed: u64) -> bool {
    let original = original::run(original::Options { trace: true, ..original::Options::draw(seed) });
    let copy = copy::run(copy::Options { trace: true, ..copy::Options::draw(seed) });
    original.trace != copy.trace || format!("{:?}", original.counters) != format!("{:?}", copy.counters)
}

fn main() -> ExitCode {
    let search = || (1..=SEEDS).find(|seed| differs(*seed));
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(search).expect("a thread");
    if let Some(seed) = thread.join().expect("no core panics") {
        println!("seed {seed} differs from the original core: the copy is faulty");
        return ExitCode::FAILURE;
    }
    println!("{SEEDS} seeds play like the original core");
    ExitCode::SUCCESS
}

//! Runs every mutant of table.txt until a checker detects it.
//!
//! | argument | meaning |
//! |---|---|
//! | `--seeds N` | give up on a mutant after N seeds (default 400) |
//! | `--only NAME,...` | run only these mutants |
//! | `--mutant NAME ...` | like `cargo xtask sim ...`, with this mutant enabled |
//! | `--random-policy ...` | like `cargo xtask sim --only-safety ...`, with a policy that answers at random |
//!
//! killers.txt names the test that killed each mutant before, which is tried first. `REWRITE=1` updates that file.
//!
//! A mutant must be killed by a checker of safety. L1, `busy` and the core's own assertions count only if the entry in
//! the table says so: the loss of a safety rule must not show merely as a pause.
//!
//! A redundant mutant must pass every directed scenario and the first seeds, by all checkers. With `--only` it gets as
//! many seeds as any other.

mod play;
mod results;

use std::process::ExitCode;
use std::time::Instant;

use quorate::mutant;
use quorate_sim::front::{self, note, print_line};

/// Seeds that a redundant mutant must pass. No run of them ends early, so they are few.
const REDUNDANT_SEEDS: u64 = 100;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [first, name, rest @ ..] = &args[..]
        && first == "--mutant"
    {
        return with_one_on(name, rest);
    }
    if let [first, rest @ ..] = &args[..]
        && first == "--random-policy"
    {
        mutant::randomize_policy(true);
        let rest = rest.iter().map(String::as_str).filter(|arg| *arg != "--only-safety");
        return front::command("cargo xtask sim --random-policy", &rest.chain(["--only-safety"]).collect::<Vec<_>>());
    }
    let mut seeds = 400;
    let mut only = None;
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        match (arg.as_str(), args.next()) {
            ("--seeds", Some(value)) if value.parse::<u64>().is_ok() => seeds = value.parse().unwrap_or(seeds),
            ("--only", Some(value)) => only = Some(value),
            _ => {
                note(format_args!(
                    "mutants: unknown option, or option without a value: `{arg}`; see tests/mutants/run/src/main.rs"
                ));
                return ExitCode::from(2);
            }
        }
    }
    let only: Option<Vec<&str>> = only.as_ref().map(|names: &String| names.split(',').collect());
    let unknown = |name: &&str| mutant::ALL.iter().all(|mutant| mutant.name != *name);
    if let Some(name) = only.iter().flatten().copied().find(unknown) {
        note(format_args!("mutants: table.txt has no mutant `{name}`"));
        return ExitCode::from(2);
    }
    play::silence_panics();
    let begun = Instant::now();
    print_line(format_args!("{}", results::HEAD));
    let mut rows = Vec::new();
    let mut killers = results::read_killers();
    for (index, mutant) in mutant::ALL.iter().enumerate() {
        if only.as_ref().is_some_and(|names| !names.contains(&mutant.name)) {
            continue;
        }
        let seeds = if mutant.redundant.is_some() && only.is_none() { seeds.min(REDUNDANT_SEEDS) } else { seeds };
        let candidates = play::candidates(mutant, seeds);
        let known = killers.remove(mutant.name);
        let kill = play::first_kill(index, known.as_slice()).or_else(|| play::first_kill(index, &candidates));
        killers.extend(kill.as_ref().map(|kill| (mutant.name.to_string(), kill.test)));
        let row = results::Row { mutant, kill };
        print_line(format_args!("{row}"));
        rows.push(row);
    }
    if std::env::var_os("REWRITE").is_some()
        && let Err(error) = results::write_killers(&killers)
    {
        note(format_args!("mutants: cannot write {}: {error}", results::KILLERS));
        return ExitCode::FAILURE;
    }
    results::print_totals(&rows, begun.elapsed().as_secs_f64());
    if rows.iter().all(|row| row.kill.is_some() != row.mutant.redundant.is_some()) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Runs the simulator's own command line.
fn with_one_on(name: &str, args: &[String]) -> ExitCode {
    let Some(index) = mutant::ALL.iter().position(|mutant| mutant.name == name) else {
        note(format_args!("mutants: table.txt has no mutant `{name}`"));
        return ExitCode::from(2);
    };
    mutant::switch(Some(index));
    mutant::randomize_policy(mutant::ALL[index].random_policy);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    front::command(&format!("cargo xtask sim --mutant {name}"), &args)
}

//! Systematic exploration: small clusters on a fault-free schedule, with one or two deviations at every protocol output
//! of every run.
//!
//! ```text
//! cargo xtask explore                                             all worlds, as a table
//! cargo xtask explore 2q-evict                                    one world
//! cargo xtask explore 2q-evict --place 17:pause,45:lost --trace   one run, with its trace
//! ```
//!
//! A run is played up to an output and cloned there for each kind of deviation. Each clone is stopped at each of its
//! later outputs in turn and cloned again for the second deviation. All runs use the real core and all checkers. At the
//! end every fault is healed, and all nodes must become members again. Outputs are numbered in the order of their own
//! run, so two numbers reproduce a pair.
//!
//! | file | content |
//! |---|---|
//! | `kinds` | outputs and the deviations that apply to them |
//! | `worlds` | the worlds and their two beginnings |
//! | `run` | one run, from its beginning to its verdict |
//! | `search` | the search over all places and pairs |

use std::process::ExitCode;
use std::time::Instant;

pub mod kinds;
mod run;
mod search;
mod worlds;

use crate::front::{note, print_line};
use kinds::Place;
use run::Run;
use search::{Plan, Tally};
use worlds::{Explored, WORLDS};

/// The parsed command line.
#[derive(Debug, Default)]
struct Arguments {
    world: Option<&'static Explored>,
    places: Option<Vec<Place>>,
    trace: bool,
    singles: bool,
    every: Option<u64>,
    jobs: Option<usize>,
    seed: Option<u64>,
}

fn parse(args: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments::default();
    let mut args = args.peekable();
    if let Some(name) = args.next_if(|arg| !arg.starts_with("--")) {
        let names = || WORLDS.iter().map(|world| world.name).collect::<Vec<_>>().join(" ");
        let world = WORLDS.iter().find(|world| world.name == name);
        arguments.world = Some(world.ok_or_else(|| format!("`{name}` is not one of {}", names()))?);
    }
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or(format!("{arg} needs a value"));
        let number = |text: String| text.parse::<u64>().map_err(|_| format!("`{text}` is not a number"));
        match arg.as_str() {
            "--place" => {
                let places: Result<Vec<Place>, String> = value()?.split(',').map(str::parse).collect();
                arguments.places = Some(places?);
            }
            "--trace" => arguments.trace = true,
            "--singles" => arguments.singles = true,
            "--every" => arguments.every = Some(number(value()?)?.max(1)),
            "--jobs" => arguments.jobs = Some(number(value()?)?.max(1) as usize),
            "--seed" => arguments.seed = Some(number(value()?)?),
            other => return Err(format!("--explore has no option `{other}`; see tests/sim/src/explore/mod.rs")),
        }
    }
    Ok(arguments)
}

/// Runs `--explore` with the given arguments.
pub fn command(args: impl Iterator<Item = String>) -> ExitCode {
    let held = match parse(args) {
        Ok(arguments) => match (arguments.world, &arguments.places) {
            (Some(world), Some(places)) => one(world, places, &arguments),
            (None, Some(_)) => {
                note(format_args!("sim: --place needs the name of a world after --explore"));
                return ExitCode::from(2);
            }
            _ => all(&arguments),
        },
        Err(text) => {
            note(format_args!("sim: {text}"));
            return ExitCode::from(2);
        }
    };
    if held { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn one(world: &Explored, places: &[Place], arguments: &Arguments) -> bool {
    let mut run = Run::begin(world, arguments.seed, arguments.trace);
    run.place(places);
    let report = run.play_out();
    report.trace.iter().for_each(|line| print_line(format_args!("{line}")));
    match &report.violation {
        None => print_line(format_args!("all invariants held")),
        Some(violation) => print_line(format_args!(
            "{} at {:.3} ms: {}",
            violation.checker,
            violation.at as f64 / 1000.0,
            violation.text
        )),
    }
    print_line(format_args!("{}", report.counters));
    report.violation.is_none()
}

fn all(arguments: &Arguments) -> bool {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
    let begun = Instant::now();
    let mut total = Tally::default();
    print_line(format_args!("{}", Tally::HEAD));
    for world in WORLDS.iter().filter(|world| arguments.world.is_none_or(|only| only.name == world.name)) {
        let plan = Plan {
            world,
            seed: arguments.seed,
            jobs: arguments.jobs.unwrap_or(cores),
            pairs_every: if arguments.singles { None } else { arguments.every.or(world.pairs_every) },
        };
        let tally = search::search(&plan);
        print_line(format_args!("{}", tally.line(world.name, plan.pairs_every)));
        for failure in tally.failures.iter().take(FAILURES_TOLD) {
            print_line(format_args!("{}", failure.describe(world.name, arguments.seed)));
        }
        total.add(tally);
    }
    print_line(format_args!("{}", total.line("all", None)));
    print_line(format_args!(
        "{:.0} s, {:.1} M core steps, {:.0} runs per second",
        begun.elapsed().as_secs_f64(),
        total.steps as f64 / 1e6,
        total.runs() as f64 / begun.elapsed().as_secs_f64()
    ));
    total.failures.is_empty()
}

/// How many violations of one world are printed.
const FAILURES_TOLD: usize = 10;

//! The simulator's binary, started by `cargo xtask sim`. `--explore` selects `explore`, everything else `front`.

use std::process::ExitCode;

use quorate_sim::{explore, front};

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.first().map(String::as_str) {
        Some("--explore") => explore::command(args.into_iter().skip(1)),
        _ => front::command("cargo xtask sim", &args.iter().map(String::as_str).collect::<Vec<_>>()),
    }
}

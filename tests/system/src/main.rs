//! `cargo xtask vm run`: one scenario, with options that are chosen by hand.

use std::process::ExitCode;

use quorate_system::vm::Run;
use xtask::process;

fn main() -> ExitCode {
    process::exit_code(argh::from_env::<Run>().run())
}

//! `cargo xtask demo` and `cargo xtask vm`.

use std::process::ExitCode;

use argh::FromArgs;
use quorate_lab::demo::Demo;
use quorate_lab::vm::command::Vm;
use xtask::process;

/// Start clusters to watch and to play with.
#[derive(FromArgs)]
struct Lab {
    #[argh(subcommand)]
    command: Command,
}

#[derive(FromArgs)]
#[argh(subcommand)]
enum Command {
    Demo(Demo),
    Vm(Vm),
}

fn main() -> ExitCode {
    process::exit_code(match argh::from_env::<Lab>().command {
        Command::Demo(demo) => demo.run(),
        Command::Vm(vm) => vm.run(),
    })
}

//! `cargo xtask vm run`: one scenario, with options that are chosen by hand.

use std::process::ExitCode;

use anyhow::Result;
use quorate_lab::story::Story;
use quorate_system::vm::{Run, Scenario};
use xtask::{build, process};

fn main() -> ExitCode {
    process::exit_code(play(&argh::from_env()))
}

fn play(run: &Run) -> Result<()> {
    if run.quick {
        build::be_quick();
    }
    let mut story = Story::begin();
    let done = Scenario::of(run)?.play(run, &mut story);
    story.end(done)?;
    println!("{}: all checks passed", run.target);
    Ok(())
}

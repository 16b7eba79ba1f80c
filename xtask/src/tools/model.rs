//! Runs the exhaustive model checker in place of this process.

use std::os::unix::process::CommandExt;

use anyhow::{Context, Result};
use argh::FromArgs;

use crate::build;

/// Explore every state of small clusters, then reproduce each known counterexample by disabling its rule. The exit
/// code is 1 if a search has failed, and 2 if one has stopped at its cap of states.
#[derive(FromArgs)]
#[argh(subcommand, name = "model")]
pub struct Model {
    /// only models or counterexamples whose name contains this text
    #[argh(positional)]
    name: Option<String>,
    /// only the counterexamples
    #[argh(switch)]
    regressions: bool,
    /// only the models
    #[argh(switch)]
    models: bool,
    /// also the models that are known to stop at their caps
    #[argh(switch)]
    large: bool,
    /// print the steps to each counterexample
    #[argh(switch)]
    traces: bool,
}

impl Model {
    pub fn run(self) -> Result<()> {
        let mut command = build::simulator("quorate-model")?;
        let switches = [
            ("--regressions", self.regressions),
            ("--models", self.models),
            ("--large", self.large),
            ("--traces", self.traces),
        ];
        for (name, on) in switches {
            if on {
                command.arg(name);
            }
        }
        // The program has printed its verdict, and an error of this one would turn every exit code into 1.
        Err(command.args(self.name).exec()).context("cannot start quorate-model")
    }
}

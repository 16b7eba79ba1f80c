//! Runs the exhaustive model checker as its own process.

use anyhow::Result;
use argh::FromArgs;

use crate::{build, process};

/// Explore every state of small clusters, then reproduce each known counterexample by disabling its rule.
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
    /// print the steps to each counterexample
    #[argh(switch)]
    traces: bool,
}

impl Model {
    pub fn run(self) -> Result<()> {
        let mut command = build::simulator("quorate-model")?;
        for (name, on) in [("--regressions", self.regressions), ("--models", self.models), ("--traces", self.traces)] {
            if on {
                command.arg(name);
            }
        }
        command.args(self.name);
        process::run(&mut command)
    }
}

//! Runs the deterministic simulator as its own process.

use anyhow::Result;
use argh::{CommandInfo, EarlyExit, FromArgs, SubCommand};

use crate::{build, process};

/// The simulator's arguments, passed on unchanged, because it parses its own options.
pub struct Sim {
    args: Vec<String>,
}

impl FromArgs for Sim {
    fn from_args(_: &[&str], args: &[&str]) -> Result<Sim, EarlyExit> {
        Ok(Sim { args: args.iter().map(|arg| arg.to_string()).collect() })
    }
}

impl SubCommand for Sim {
    const COMMAND: &'static CommandInfo = &CommandInfo {
        name: "sim",
        short: &'\0',
        description: "Simulate clusters with injected faults and check every invariant.",
    };
}

impl Sim {
    pub fn run(self) -> Result<()> {
        let (package, args) = program(self.args);
        process::run(build::simulator(package)?.args(args))
    }
}

/// The package that contains the required program, and its arguments. Mutants of the core need a different one.
fn program(mut args: Vec<String>) -> (&'static str, Vec<String>) {
    if let Some(all) = args.iter().position(|arg| arg == "--mutants") {
        args.remove(all);
        return ("quorate-mutants", args);
    }
    if let Some(one) = args.iter().position(|arg| arg == "--mutant") {
        // The program expects `--mutant NAME` first.
        let end = args.len().min(one + 2);
        args[..end].rotate_right(end - one);
        return ("quorate-mutants", args);
    }
    if let Some(at) = args.iter().position(|arg| arg == "--random-policy") {
        args[..=at].rotate_right(1);
        return ("quorate-mutants", args);
    }
    ("quorate-sim", args)
}

#[cfg(test)]
mod tests {
    use super::program;

    fn split(line: &str) -> (&'static str, String) {
        let (package, args) = program(line.split_whitespace().map(str::to_string).collect());
        (package, args.join(" "))
    }

    #[test]
    fn mutants_select_another_package() {
        assert_eq!(split("--seed 17 --trace"), ("quorate-sim", "--seed 17 --trace".to_string()));
        assert_eq!(split("--seeds 9 --mutants --only x"), ("quorate-mutants", "--seeds 9 --only x".to_string()));
        assert_eq!(
            split("--seed 4 --mutant x --trace"),
            ("quorate-mutants", "--mutant x --seed 4 --trace".to_string())
        );
        assert_eq!(split("--seed 4 --random-policy"), ("quorate-mutants", "--random-policy --seed 4".to_string()));
        assert_eq!(split("--seed 4 --mutant"), ("quorate-mutants", "--mutant --seed 4".to_string()));
    }
}

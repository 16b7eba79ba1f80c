//! Runs the deterministic simulator as its own process.

use anyhow::Result;
use argh::{CommandInfo, EarlyExit, FromArgs, SubCommand};

use crate::{build, process};

/// The simulator's arguments, passed on unchanged, because it parses its own options.
pub struct Sim {
    words: Vec<String>,
}

impl FromArgs for Sim {
    fn from_args(_: &[&str], words: &[&str]) -> Result<Sim, EarlyExit> {
        Ok(Sim { words: words.iter().map(|word| word.to_string()).collect() })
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
        let (package, words) = program(self.words);
        process::run(build::simulator(package)?.args(words))
    }
}

/// The package that contains the required program, and its arguments. Mutants of the core need a different one.
fn program(mut words: Vec<String>) -> (&'static str, Vec<String>) {
    if let Some(all) = words.iter().position(|word| word == "--mutants") {
        words.remove(all);
        return ("quorate-mutants", words);
    }
    if let Some(one) = words.iter().position(|word| word == "--mutant") {
        // The program expects `--mutant NAME` first.
        let end = words.len().min(one + 2);
        words[..end].rotate_right(end - one);
        return ("quorate-mutants", words);
    }
    if let Some(at) = words.iter().position(|word| word == "--random-policy") {
        words[..=at].rotate_right(1);
        return ("quorate-mutants", words);
    }
    ("quorate-sim", words)
}

#[cfg(test)]
mod tests {
    use super::program;

    fn split(line: &str) -> (&'static str, String) {
        let (package, words) = program(line.split_whitespace().map(str::to_string).collect());
        (package, words.join(" "))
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

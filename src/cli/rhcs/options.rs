//! Options and exit codes of the RHCS tools.

use std::fmt::Display;
use std::process::ExitCode;

use crate::api::Exit;
use crate::ui::input::getopt::{Part, Parts};

/// Exit code when the `-t` timeout expires.
const TIMED_OUT: u8 = 2;

/// Parsed options with their values, and positional arguments.
#[derive(Debug, PartialEq, Eq)]
pub struct Options<'a> {
    pub given: Vec<(char, &'a str)>,
    pub args: Vec<&'a str>,
}

impl<'a> Options<'a> {
    pub fn of(known: &'static str, args: &[&'a str]) -> Result<Options<'a>, String> {
        let mut options = Options { given: Vec::new(), args: Vec::new() };
        for part in Parts::new(known, args.iter().copied()) {
            match part {
                Part::Option(letter, value) => options.given.push((letter, value)),
                Part::Word(word) => options.args.push(word),
                Part::Unknown(letter) => return Err(format!("unknown option -{letter}; -h lists the options")),
                Part::Lacks(letter) => return Err(format!("-{letter} needs a value")),
            }
        }
        Ok(options)
    }

    pub fn has(&self, letter: char) -> bool {
        self.value(letter).is_some()
    }

    /// The value of an option. If it is given several times, the last one counts.
    pub fn value(&self, letter: char) -> Option<&'a str> {
        self.given.iter().rev().find(|(given, _)| *given == letter).map(|(_, value)| *value)
    }

    /// A number of seconds. As in RHCS, 0 means no limit.
    pub fn seconds(&self, letter: char) -> Result<Option<u64>, String> {
        let Some(value) = self.value(letter) else { return Ok(None) };
        let seconds: u64 = value.parse().map_err(|_| format!("-{letter}: `{value}` is not a number of seconds"))?;
        Ok(Some(seconds).filter(|seconds| *seconds > 0))
    }
}

/// The exit code of the RHCS tools: 0, or 1 for any error.
pub fn code(exit: Exit) -> ExitCode {
    if exit == Exit::Ok { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The exit code after a wait.
pub fn waited(exit: Exit) -> ExitCode {
    if exit == Exit::Timeout { ExitCode::from(TIMED_OUT) } else { code(exit) }
}

pub fn refuse(tool: &str, why: impl Display) -> ExitCode {
    eprintln!("{tool}: {why}");
    ExitCode::FAILURE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_parsed_like_by_getopt() {
        let options = Options::of("xQi:m:", &["-xQ", "-i5", "a", "-m", "n1", "--", "-z"]).unwrap();
        assert_eq!(options.given, [('x', ""), ('Q', ""), ('i', "5"), ('m', "n1")]);
        assert_eq!(options.args, ["a", "-z"]);
        assert_eq!((options.seconds('i'), options.seconds('x').is_err()), (Ok(Some(5)), true));
        for wrong in [&["-z"][..], &["-m"], &["-:"], &["-xz"], &["-é"]] {
            assert!(Options::of("xQi:m:", wrong).is_err(), "{wrong:?}");
        }
        let options = Options::of("D::r::", &["-D", "-r", "7", "-Dnone"]).unwrap();
        assert_eq!(options.given, [('D', ""), ('r', ""), ('D', "none")]);
        assert_eq!(options.args, ["7"]);
    }
}

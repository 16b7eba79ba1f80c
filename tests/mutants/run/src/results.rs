//! The results: printed, and kept in killers.txt for the next run.

use std::collections::BTreeMap;
use std::{fmt, fs, io};

use quorate::mutant::{self, Mutant};
use quorate_sim::front::print_line;

use crate::play::{Kill, Test};

/// Relative to the workspace, in which `cargo xtask` starts this program.
pub const KILLERS: &str = "tests/mutants/killers.txt";
const KILLERS_HEAD: &str = "# The seed or directed scenario that killed each mutant. It is tried first, and others \
    only if it passes.\n\
                            # Written by `REWRITE=1 cargo xtask sim --mutants`.\n";

/// The header of the table.
pub const HEAD: &str = "rule  mutant                                     checker  seed or scenario";

/// The result of one mutant.
pub struct Row {
    /// The mutant.
    pub mutant: &'static Mutant,
    /// `None` if it survived.
    pub kill: Option<Kill>,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<5} {:<42} ", self.mutant.rule, self.mutant.name)?;
        match (&self.kill, self.mutant.redundant) {
            (Some(Kill { test, checker }), None) => write!(f, "{checker:<8} {test}"),
            (Some(Kill { test, checker }), Some(_)) => write!(f, "{checker:<8} {test} *** not redundant"),
            (None, Some(reason)) => write!(f, "redundant: {reason}"),
            (None, None) => write!(f, "*** survived: {}", self.mutant.says),
        }
    }
}

/// Prints the totals.
pub fn print_totals(rows: &[Row], took_s: f64) {
    let count = |killed: bool, redundant: bool| {
        rows.iter().filter(|row| (row.kill.is_some(), row.mutant.redundant.is_some()) == (killed, redundant)).count()
    };
    print_line(format_args!(
        "\n{} mutants in {took_s:.0} s: {} killed, {} redundant, {} survived, {} wrongly called redundant",
        rows.len(),
        count(true, false),
        count(false, true),
        count(false, false),
        count(true, true)
    ));
}

/// The test that killed each mutant before, by the mutant's name. Without the file every killer has to be searched for.
pub fn read_killers() -> BTreeMap<String, Test> {
    let text = fs::read_to_string(KILLERS).unwrap_or_default();
    let entries = text.lines().filter_map(|line| line.split_once(' '));
    entries.filter_map(|(name, test)| Some((name.to_string(), Test::parse(test.trim())?))).collect()
}

/// Writes the killers in the order of table.txt.
pub fn write_killers(killers: &BTreeMap<String, Test>) -> io::Result<()> {
    let line = |mutant: &Mutant| Some(format!("{:<46} {}\n", mutant.name, killers.get(mutant.name)?));
    fs::write(KILLERS, KILLERS_HEAD.to_string() + &mutant::ALL.iter().filter_map(line).collect::<String>())
}

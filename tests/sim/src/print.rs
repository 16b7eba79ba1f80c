//! Output that a closed pipe cannot break.

use std::fmt;
use std::io::Write;

/// Prints a line to stdout. A closed pipe is ignored, so that it cannot change the verdict.
pub fn print_line(line: fmt::Arguments) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Prints a line to stderr and ignores a closed pipe.
pub fn note(line: fmt::Arguments) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

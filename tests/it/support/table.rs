//! Text tables with one `input => answer` in each line. The test computes every answer again. `REWRITE=1` writes them
//! into the file; review the difference. Empty lines and `#` comments are kept.

use std::fmt::Write;
use std::{env, fs};

/// Runs the table in this file, whose path is relative to the package.
pub fn run(path: &str, mut answer: impl FnMut(&str) -> String) {
    let text = fs::read_to_string(path).expect("the table exists");
    let mut found = String::new();
    let mut wrong = String::new();
    let mut cases = 0;
    for (line, number) in text.lines().zip(1..) {
        let fresh = if line.trim().is_empty() || line.starts_with('#') {
            line.to_owned()
        } else {
            cases += 1;
            let input = line.split("=>").next().unwrap_or(line).trim();
            let output = answer(input);
            if output.is_empty() { input.to_owned() } else { format!("{input} => {output}") }
        };
        if fresh != line {
            let _ = writeln!(wrong, "line {number}\n  table {line}\n  found {fresh}");
        }
        found.push_str(&fresh);
        found.push('\n');
    }
    assert!(cases > 0, "an empty table proves nothing");
    if env::var_os("REWRITE").is_some() {
        fs::write(path, found).expect("the table can be written");
        return;
    }
    assert!(wrong.is_empty(), "{path} differs:\n{wrong}REWRITE=1 accepts the actual output");
}

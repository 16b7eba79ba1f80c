//! The saved inputs. Seeds and past failures have names, and are files in `corpus/TARGET/`. The many that only add
//! coverage are packed into `corpus/TARGET.hex`, one on each line.

use std::path::Path;
use std::{fs, io};

/// The inputs that are packed beside this directory; none if there is no such file.
pub fn unpack(directory: &Path) -> io::Result<Vec<Vec<u8>>> {
    let file = directory.with_extension("hex");
    let text = if file.exists() { fs::read_to_string(&file)? } else { String::new() };
    let byte = |line: &str, at| u8::from_str_radix(line.get(at..at + 2)?, 16).ok();
    let input = |line: &str| (0..line.len()).step_by(2).map(|at| byte(line, at)).collect::<Option<Vec<u8>>>();
    let inputs = text.lines().map(input).collect::<Option<_>>();
    inputs.ok_or_else(|| io::Error::other(format!("{} has a line that is not hexadecimal", file.display())))
}

/// Replaces them. They are sorted, so that a difference shows only what has changed.
pub fn pack(directory: &Path, mut inputs: Vec<Vec<u8>>) -> io::Result<()> {
    inputs.sort();
    fs::write(directory.with_extension("hex"), inputs.iter().map(|input| hex(input) + "\n").collect::<String>())
}

/// Two digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

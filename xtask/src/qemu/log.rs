//! What a VM has printed on its serial console.

use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use anyhow::Result;
use fs_err as fs;

/// The length of a log in bytes; 0 if it does not exist yet.
pub fn length(log: &Path) -> u64 {
    fs::metadata(log).map_or(0, |metadata| metadata.len())
}

/// The contents of a log from byte `start` on.
pub fn since(log: &Path, start: u64) -> Result<Vec<u8>> {
    let mut printed = Vec::new();
    if length(log) > start {
        let mut log = fs::File::open(log)?;
        log.seek(SeekFrom::Start(start))?;
        log.read_to_end(&mut printed)?;
    }
    Ok(printed)
}

/// Converts console output to text.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace('\r', "")
}

/// Removes the kernel's messages, which begin with a time such as `[   62.496244]`. One may interrupt any line.
pub fn without_kernel_messages(text: &str) -> String {
    let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
    let has_time = |rest: &str| {
        let time = rest.split_once("] ").and_then(|(time, _)| time.trim_start().split_once('.'));
        time.is_some_and(|(seconds, micros)| is_number(seconds) && is_number(micros) && micros.len() == 6)
    };
    let start = |line: &str| line.match_indices('[').map(|(at, _)| at).find(|at| has_time(&line[at + 1..]));
    text.split_inclusive('\n').map(|line| &line[..start(line).unwrap_or(line.len())]).collect()
}

/// The position after the first `pattern` in `bytes`.
pub fn find_end(bytes: &[u8], pattern: &str) -> Option<usize> {
    let pattern = pattern.as_bytes();
    let start = bytes.windows(pattern.len()).position(|window| window == pattern)?;
    Some(start + pattern.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_whole_without_the_kernels_messages() {
        let printed = "[   62.496244] quorate: [1]\nact[10063.000001] sd 0:0:0:1\nive\n[1.5] [  OK  ] 0";
        assert_eq!(without_kernel_messages(printed), "active\n[1.5] [  OK  ] 0");
    }
}

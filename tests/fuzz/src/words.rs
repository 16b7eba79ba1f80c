//! Command lines of the process and the kernel, and names and lines received by a socket.

use argh::FromArgs;
use quorate::api::socket;
use quorate::cli::command::{Arguments, Command};
use quorate::drv::os::boot::cmdline_value;

use crate::console::request;

/// Parses one argument per line.
pub fn words(bytes: &[u8]) {
    let Ok(text) = core::str::from_utf8(bytes) else { return };
    let words: Vec<&str> = text.split('\n').collect();
    match Arguments::from_args(&["quorate"], &words) {
        Ok(Arguments { command: Command::Agent(agent) }) => {
            let has = |word: &str| words.contains(&word);
            assert!(agent.node.is_none() || has("--node"));
            assert!(!agent.no_workload || has("--no-workload"));
            assert!(!agent.die_with_parent || has("--die-with-parent"));
        }
        Ok(_) => {}
        Err(early) => assert!(!early.output.is_empty()),
    }
    if let Some(value) = cmdline_value(text, "quorate.node") {
        assert!(text.contains(&format!("quorate.node={value}")));
        assert!(!value.contains(|c: char| c.is_ascii_whitespace()));
    }
    for word in words {
        request(word);
        let path = socket::path(word);
        assert!(word.contains('/') || path == std::path::Path::new(socket::DIRECTORY).join(word));
    }
}

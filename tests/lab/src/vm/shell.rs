//! The shell on the second serial line of a node with Debian, where the kernel does not interrupt the output.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::console;
use super::lab::Lab;
use crate::wait;

/// A shell that does not reply within this time may not be running yet, and has then lost the command.
const GLANCE_WITHIN: Duration = Duration::from_secs(2);

/// The socket of a node's shell.
pub fn socket(lab: &Lab, id: u8) -> PathBuf {
    lab.socket(&format!("node{id}.shell"))
}

/// Runs a command. Returns whether it succeeded, and the output.
pub fn run(socket: &Path, line: &str, within: Duration) -> Result<(bool, String)> {
    static COMMANDS: AtomicU32 = AtomicU32::new(0);
    let mark = format!("@{}@", COMMANDS.fetch_add(1, Ordering::Relaxed));
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(within))?;
    // A terminal would make programs use colours and pagers. The quotes keep an echo of the line from matching.
    let typed = format!("\necho {mark}'<'; {{ ({line}); echo {mark}'>'$?; }} 2>&1 | cat\n");
    stream.write_all(typed.as_bytes())?;
    let mut printed = String::new();
    for bytes in BufReader::new(stream).split(b'\n') {
        let text = console::text(&bytes.with_context(|| format!("`{line}` does not end on {socket:?}:\n{printed}"))?);
        if let Some((rest, status)) = text.split_once(&format!("{mark}>")) {
            return Ok((status == "0", (printed + rest).trim_end().to_owned()));
        }
        printed = if text.ends_with(&format!("{mark}<")) { String::new() } else { printed + &text + "\n" };
    }
    bail!("the node of {socket:?} was switched off during `{line}`")
}

/// Waits until a command succeeds on a node, which may still be booting or about to be reset.
pub fn wait_for(socket: &Path, line: &str, within: Duration) -> Result<()> {
    // The pause leaves the guest's processor to the work that is being waited for.
    let paced = format!("{line} || ! sleep 1");
    wait::until(&format!("`{line}` to succeed on {socket:?}"), within, || {
        let done = run(socket, "true", GLANCE_WITHIN).and_then(|_| run(socket, &paced, 10 * GLANCE_WITHIN));
        Ok(matches!(done, Ok((true, _))).then_some(()))
    })
}

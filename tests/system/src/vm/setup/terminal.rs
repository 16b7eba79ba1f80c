//! An interactive root shell on a node's second serial line, where the kernel does not interrupt the output.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_lab::vm::console;

/// The systemd unit of the shell. It has started when the console reports that the system is ready.
pub const UNIT: &str = "[Unit]\nDescription=Terminal of the lab\nBefore=lab-shell.service\nAfter=ssh.service\n\n\
    [Service]\nType=exec\nUser=root\nWorkingDirectory=/root\nEnvironment=TERM=dumb PAGER=cat PS1=@exit=$?@\n\
    ExecStart=/bin/bash --noediting --norc +H -i\nSendSIGHUP=yes\nIgnoreSIGPIPE=no\n\
    StandardInput=tty-force\nStandardOutput=tty\nStandardError=tty\nTTYPath=/dev/ttyS1\nTTYColumns=80\nTTYRows=24\n";
/// The longest silence of a command: several VMs that build an initramfs on two busy cores.
const SILENT_FOR: Duration = Duration::from_secs(600);

/// Types a command, and returns its exit status and output. `keys` sees the output so far whenever it grows, and may
/// return more to type.
pub fn run(socket: &Path, command: &str, mut keys: impl FnMut(&str) -> Option<String>) -> Result<(u8, String)> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(SILENT_FOR))?;
    // The mark separates the output from the echo of the line, and from the prompt of a shell that has just started.
    stream.write_all(format!("echo @out''put@; {command}\n").as_bytes())?;
    let (mut bytes, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let count = stream.read(&mut buffer).with_context(|| format!("no end of:\n{}", console::text(&bytes)))?;
        ensure!(count > 0, "the machine was switched off during `{command}`");
        // Half a line break adds nothing to the text, whose question would then be answered twice.
        if buffer[..count] == *b"\r" {
            continue;
        }
        bytes.extend(&buffer[..count]);
        let text = console::text(&bytes);
        let Some((_, output)) = text.split_once("@output@\n") else { continue };
        if let Some((output, (status, _))) =
            output.split_once("@exit=").and_then(|(output, rest)| Some((output, rest.split_once('@')?)))
        {
            keys(output);
            return Ok((status.parse()?, output.into()));
        }
        if let Some(keys) = keys(output) {
            stream.write_all(keys.as_bytes())?;
        }
    }
}

//! The serial line between the harness and the guest tool (tests/guest), in addition to the console.
//!
//! QEMU provides a socket. A thread of the harness reads it continuously, so that it never fills up, and appends
//! everything to a file.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use fs_err as fs;
use quorate_guest::line::{Command, unfold};

use super::console;
use crate::wait;

/// The timeout for a new QEMU to open its sockets.
const CONNECTED_WITHIN: Duration = Duration::from_secs(30);
/// The interval between attempts to connect to a QEMU that may be off.
const CONNECT_EVERY: Duration = Duration::from_millis(50);

/// The line of one VM. Its log continues over all boots.
pub struct Line {
    shared: Arc<Shared>,
    log: PathBuf,
    numbers: AtomicU32,
    reader: Option<JoinHandle<()>>,
}

struct Shared {
    socket: PathBuf,
    stream: Mutex<Option<UnixStream>>,
    closed: AtomicBool,
}

/// A request that was sent.
pub struct Asked {
    number: u32,
    text: String,
    /// The length of the log at that time.
    start: u64,
}

impl Line {
    /// The line of a VM that will open this socket.
    pub fn new(socket: PathBuf, log: PathBuf) -> Result<Self> {
        let file = fs::OpenOptions::new().create(true).append(true).open(&log)?;
        let shared = Arc::new(Shared { socket, stream: Mutex::default(), closed: AtomicBool::new(false) });
        let theirs = Arc::clone(&shared);
        let reader = std::thread::spawn(move || theirs.read(file));
        Ok(Self { shared, log, numbers: AtomicU32::new(1), reader: Some(reader) })
    }

    /// The socket that QEMU has to open.
    pub fn socket(&self) -> &Path {
        &self.shared.socket
    }

    /// The log file.
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// The length of the log in bytes.
    pub fn length(&self) -> u64 {
        console::length(&self.log)
    }

    /// The complete lines from byte `start` on.
    pub fn since(&self, start: u64) -> Result<Vec<String>> {
        let bytes = console::since(&self.log, start)?;
        let whole = bytes.iter().rposition(|&byte| byte == b'\n').map_or(0, |end| end + 1);
        Ok(console::text(&bytes[..whole]).lines().map(str::to_owned).collect())
    }

    /// Sends a command to the guest.
    pub fn send(&self, command: &Command) -> Result<Asked> {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let asked = Asked { number, text: command.to_string(), start: self.length() };
        wait::until("the guest's serial line", CONNECTED_WITHIN, || {
            let mut stream = self.shared.stream();
            let Some(stream) = stream.as_mut() else { return Ok(None) };
            stream.write_all(format!("{number} {command}\n").as_bytes())?;
            Ok(Some(()))
        })?;
        Ok(asked)
    }

    /// The reply, if it has arrived: the result, or the guest's error.
    pub fn answered(&self, asked: &Asked) -> Result<Option<Result<String>>> {
        let prefix = format!("{} ", asked.number);
        let lines = self.since(asked.start)?;
        let Some(text) = lines.iter().find_map(|line| line.strip_prefix(&prefix)) else { return Ok(None) };
        let text = match text.split_once(' ').unwrap_or((text, "")) {
            ("ok", text) => return Ok(Some(Ok(unfold(text)))),
            (_, text) => unfold(text),
        };
        Ok(Some(Err(anyhow::anyhow!("`{}` in the guest: {text}", asked.text))))
    }

    /// Waits for the reply. An error reply is an error.
    pub fn answer(&self, asked: &Asked, deadline: Duration) -> Result<String> {
        let what = format!("the guest's reply to `{}`", asked.text);
        wait::until(&what, deadline, || self.answered(asked))?
    }

    /// Sends a command and waits for the reply.
    pub fn ask(&self, command: &Command, deadline: Duration) -> Result<String> {
        let asked = self.send(command)?;
        self.answer(&asked, deadline)
    }

    /// Waits for an unsolicited line that contains `text` after `start`, and returns it without the star.
    pub fn wait_for_line(&self, text: &str, start: u64, deadline: Duration) -> Result<String> {
        let found = wait::until(&format!("`{text}` on the guest's line"), deadline, || {
            Ok(self.since(start)?.into_iter().find(|line| line.contains(text)))
        });
        let line = found.with_context(|| format!("{} ends:\n{}", self.log.display(), self.tail(15)))?;
        Ok(line.trim_start_matches("* ").to_owned())
    }

    /// The last lines, for diagnosis.
    pub fn tail(&self, count: usize) -> String {
        let lines = self.since(0).unwrap_or_default();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.shared.closed.store(true, Ordering::Relaxed);
        if let Some(stream) = self.shared.stream().take() {
            // Fails if QEMU has closed the socket already.
            let _ = stream.shutdown(std::net::Shutdown::Both);
        }
        if let Some(reader) = self.reader.take() {
            // If the thread panicked, the message is already on stderr.
            let _ = reader.join();
        }
    }
}

impl Shared {
    fn stream(&self) -> MutexGuard<'_, Option<UnixStream>> {
        self.stream.lock().expect("the lock is not poisoned")
    }

    /// Reads from every QEMU that opens the socket, until the line is closed.
    fn read(&self, mut file: fs::File) {
        while !self.closed.load(Ordering::Relaxed) {
            if let Err(error) = self.read_one(&mut file) {
                eprintln!("{}: {error:#}", self.socket.display());
            }
            std::thread::sleep(CONNECT_EVERY);
        }
    }

    fn read_one(&self, file: &mut fs::File) -> Result<()> {
        // If the VM is off, the socket is missing or has no listener.
        let Ok(mut stream) = UnixStream::connect(&self.socket) else { return Ok(()) };
        *self.stream() = Some(stream.try_clone()?);
        // Checked again, because the line may have been closed before there was a stream to shut down.
        if self.closed.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut bytes = vec![0; 0x1_0000];
        let ended = loop {
            match stream.read(&mut bytes) {
                Ok(0) => break Ok(()),
                Ok(count) => file.write_all(&bytes[..count])?,
                // A killed QEMU may reset the connection if it has unread data.
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        *self.stream() = None;
        // Ends the last line of the previous boot.
        file.write_all(b"\n")?;
        if let Err(error) = ended {
            bail!(error);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::os::unix::net::UnixListener;

    use super::*;

    const WITHIN: Duration = Duration::from_secs(10);

    #[test]
    fn replies_are_matched_in_any_order_and_across_boots() {
        let dir = tempfile::tempdir().unwrap();
        let (socket, log) = (dir.path().join("socket"), dir.path().join("log"));
        let line = Line::new(socket.clone(), log).unwrap();
        let listener = UnixListener::bind(&socket).unwrap();
        let (mut guest, _) = listener.accept().unwrap();
        let slow = line.send(&Command::Stop).unwrap();
        let quick = line.send(&Command::Hello).unwrap();
        let mut questions = BufReader::new(guest.try_clone().unwrap()).lines();
        assert_eq!(questions.next().unwrap().unwrap(), "1 stop");
        assert_eq!(questions.next().unwrap().unwrap(), "2 hello");
        guest.write_all(b"2 ok two\\nlines\n* ready 7\n1 error no").unwrap();
        assert_eq!(line.answer(&quick, WITHIN).unwrap(), "two\nlines");
        assert_eq!(line.wait_for_line("ready", 0, WITHIN).unwrap(), "ready 7");
        assert!(line.answered(&slow).unwrap().is_none(), "an incomplete line was taken for a reply");
        guest.write_all(b" worker\n* ack").unwrap();
        assert_eq!(line.answer(&slow, WITHIN).unwrap_err().to_string(), "`stop` in the guest: no worker");
        drop((guest, questions));
        let (mut guest, _) = listener.accept().unwrap();
        guest.write_all(b"* ready 8\n").unwrap();
        line.wait_for_line("ready 8", 0, WITHIN).unwrap();
        assert_eq!(line.since(0).unwrap()[3..], ["* ack", "* ready 8"]);
    }
}

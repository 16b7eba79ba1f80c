//! The agent's local socket and its client. The socket is a file below `/run`, which survives the switch from the
//! initramfs to the real root, in a directory owned by root: no other user can take its name, and no container sees it.
//! The mode of the file decides who may connect.
//!
//! | sender | sends |
//! |---|---|
//! | client | one line, like `status json\n`, and perhaps an `attachment` |
//! | agent | `quorate 2 <exit code>\n`, the answer, a NUL byte, end of stream |
//!
//! The answer to a console's command is its output; any other is a `Reply`. Without the NUL it is incomplete.
//!
//! The agent answers at once and never waits for a client. The client waits for an agent until its deadline.

use core::fmt::{self, Write};
use std::fs;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SocketAddrUnix, SocketFlags, SocketType, sockopt};

use super::exit::{Exit, Failure};
use super::{absence, attachment};
use crate::drv::sys::peer_uid;

/// Default name of the socket, and the first word of every answer.
pub const NAME: &str = "quorate";
/// Directory of the sockets that are given by name.
pub const DIRECTORY: &str = "/run/quorate";
/// Maximum request length in bytes, including the newline. The longest request names the nodes that are off.
pub const REQUEST_BYTES_MAX: usize = 320;
/// Bytes of the longest answer: 64 nodes with long names, 1024 keys, a full event log. A unix socket accepts more
/// than that at once (net.core.wmem_default, 208 KiB), so one write is enough.
pub const ANSWER_BYTES_MAX: usize = 160 * 1024;
/// A client waits this long for a complete answer, then reports that the agent is hung.
pub const DEADLINE: Duration = Duration::from_secs(2);
/// The agent hangs up on a client that stalls between connecting and sending. It has not seen the request then.
const SEND_ATTEMPTS: u8 = 3;

/// The time that an agent is given to finish its exit.
const EXIT_TIME: Duration = Duration::from_millis(200);
/// Interval between looks for a socket that was deleted.
const DELETED_POLL: Duration = Duration::from_millis(50);
/// The flags of a listening socket in /proc/net/unix (`__SO_ACCEPTCON`), and the type of a stream.
const LISTENING: &str = " 00010000 0001 ";
/// The last byte of a complete answer. No text contains it.
pub const TRAILER: u8 = 0;

/// Writes the first line of an answer.
pub fn head(exit: Exit, out: &mut dyn Write) -> fmt::Result {
    writeln!(out, "{NAME} 2 {}", exit.code())
}

/// Whether this user may control the agent: root and the agent's own user may.
pub const fn may_ask(client_uid: u32, own_uid: u32) -> bool {
    client_uid == 0 || client_uid == own_uid
}

/// The path for a `--socket` option. A word without a slash is a name in [`DIRECTORY`].
pub fn path(given: &str) -> PathBuf {
    if given.contains('/') { given.into() } else { Path::new(DIRECTORY).join(given) }
}

/// The names in [`DIRECTORY`] of all running agents.
pub fn names() -> Vec<String> {
    let Ok(entries) = fs::read_dir(DIRECTORY) else { return Vec::new() };
    let sockets = entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_socket()));
    // The socket of an agent that was killed is still there and refuses connections.
    let listening = sockets.filter(|entry| match try_connect(&entry.path(), SocketFlags::NONBLOCK) {
        Ok(_) | Err(Errno::AGAIN | Errno::ACCESS) => true,
        Err(_) => false,
    });
    let mut names: Vec<_> = listening.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort_unstable();
    names
}

/// Sends one line, and returns the exit code and the body of the answer.
pub(super) fn exchange(
    socket: Option<&str>,
    request: &str,
    file: Option<BorrowedFd<'_>>,
    deadline: Duration,
) -> Result<(Exit, String), Failure> {
    if request.len() >= REQUEST_BYTES_MAX {
        let most = REQUEST_BYTES_MAX - 1;
        return Err((Exit::Usage, format!("the request is too long: an agent takes at most {most} bytes")));
    }
    await_deleted(&path(socket.unwrap_or(NAME)), deadline)?;
    let path = match socket {
        Some(given) => path(given),
        None => {
            let mut names = names();
            if names.len() > 1 {
                return Err((
                    Exit::Usage,
                    format!("several agents are running; choose one: --socket {}", names.join("|")),
                ));
            }
            path(&names.pop().ok_or_else(|| (Exit::NoAgent, absence::reason(&path(NAME))))?)
        }
    };
    let failed = |error: Errno| match error {
        Errno::AGAIN => hung(&path, deadline),
        _ => lost(&path),
    };
    let mut attempts = 1..SEND_ATTEMPTS;
    let stream = loop {
        let stream = connect(&path)?;
        match attachment::send(&stream, format!("{request}\n").as_bytes(), file) {
            Err(Errno::PIPE) if attempts.next().is_some() => {}
            sent => break sent.map(|_| stream).map_err(failed)?,
        }
    };
    let until = Instant::now() + deadline;
    let (mut answer, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(failed(Errno::AGAIN));
        }
        sockopt::set_socket_timeout(&stream, sockopt::Timeout::Recv, Some(left)).map_err(failed)?;
        match rustix::net::recv(&stream, &mut buffer, RecvFlags::empty()) {
            Ok((_, 0)) => return decode(&answer, &path),
            Ok((_, count)) => answer.extend_from_slice(&buffer[..count]),
            Err(Errno::INTR) => {}
            Err(error) => return Err(failed(error)),
        }
    }
}

/// Waits until an agent has made its deleted socket again. Callers would otherwise conclude that no agent runs.
fn await_deleted(path: &Path, deadline: Duration) -> Result<(), Failure> {
    let until = Instant::now() + deadline;
    while is_deleted(path) {
        if Instant::now() >= until {
            let why = format!(
                "an agent runs, but its socket {} is missing. In a container, mount the host's {DIRECTORY}. \
                 Otherwise see `journalctl -t quorate`.",
                path.display()
            );
            return Err((Exit::Timeout, why));
        }
        std::thread::sleep(DELETED_POLL);
    }
    Ok(())
}

/// Whether a process listens on a socket that was made at this path, and is no longer there.
fn is_deleted(path: &Path) -> bool {
    if !path.is_absolute() || !matches!(path.try_exists(), Ok(false)) {
        return false;
    }
    let table = fs::read("/proc/net/unix").unwrap_or_default();
    let ending = format!(" {}", path.display());
    String::from_utf8_lossy(&table).lines().any(|row| row.ends_with(&ending) && row.contains(LISTENING))
}

fn decode(answer: &[u8], path: &Path) -> Result<(Exit, String), Failure> {
    if answer.is_empty() {
        return Err(lost(path));
    }
    let text = String::from_utf8_lossy(answer);
    let (exit, body) =
        text.split_once('\n').and_then(|(head, body)| Some((read_head(head)?, body))).ok_or_else(|| not_ours(path))?;
    body.strip_suffix(char::from(TRAILER)).map(|body| (exit, body.into())).ok_or_else(|| lost(path))
}

/// The failure if an answer is missing or cut off. Callers conclude from `NoAgent` that nothing uses the disks, so that
/// needs a socket which refuses connections: an agent that lives may drop a slow client too.
fn lost(path: &Path) -> Failure {
    // A process that exits closes its sockets one after the other.
    std::thread::sleep(EXIT_TIME);
    match try_connect(path, SocketFlags::NONBLOCK) {
        Err(Errno::CONNREFUSED | Errno::NOENT) => {
            (Exit::NoAgent, format!("the agent at {} has exited before it answered", path.display()))
        }
        _ => (Exit::Timeout, format!("the agent at {} did not finish its answer.", path.display())),
    }
}

fn try_connect(path: &Path, flags: SocketFlags) -> Result<OwnedFd, Errno> {
    let address = SocketAddrUnix::new(path)?;
    let stream = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC | flags, None)?;
    // The timeout also limits connect, which waits while the agent's queue is full.
    sockopt::set_socket_timeout(&stream, sockopt::Timeout::Send, Some(DEADLINE))?;
    rustix::net::connect(&stream, &address)?;
    Ok(stream)
}

fn connect(path: &Path) -> Result<OwnedFd, Failure> {
    let at = path.display();
    let failed = |error: Errno| match error {
        Errno::CONNREFUSED | Errno::NOENT => {
            (Exit::NoAgent, format!("no agent is listening at {at}; start it with `quorate agent`"))
        }
        Errno::ACCESS => (
            Exit::Permission,
            format!("only root, the agent's user and [console] read_group may ask the agent at {at}"),
        ),
        Errno::AGAIN => hung(path, DEADLINE),
        // An agent may be there all the same.
        error => (Exit::Timeout, format!("cannot reach the agent at {at}: {error}")),
    };
    let stream = try_connect(path, SocketFlags::empty()).map_err(failed)?;
    // In other directories anybody may have created the socket.
    let server = peer_uid(stream.as_fd())
        .map_err(|error| (Exit::Timeout, format!("cannot tell who listens at {at}: {error}")))?;
    if may_ask(server, rustix::process::geteuid().as_raw()) {
        return Ok(stream);
    }
    Err((Exit::Permission, format!("{at} belongs to user {server}, neither root nor you; not trusted")))
}

fn hung(path: &Path, deadline: Duration) -> Failure {
    let seconds = deadline.as_secs();
    (Exit::Timeout, format!("the agent at {} did not answer within {seconds} s; is it stopped?", path.display()))
}

fn not_ours(path: &Path) -> Failure {
    (Exit::Usage, format!("{} is not an agent of this version", path.display()))
}

/// `quorate 2 <exit code>`
fn read_head(head: &str) -> Option<Exit> {
    Exit::from_code(head.strip_prefix("quorate 2 ")?.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_without_a_slash_is_in_the_default_dir() {
        for (given, want) in
            [("quorate", "/run/quorate/quorate"), ("n3", "/run/quorate/n3"), ("./n3", "./n3"), ("/tmp/n3", "/tmp/n3")]
        {
            assert_eq!(path(given), Path::new(want));
        }
    }

    #[test]
    fn the_first_line_carries_the_exit_code() {
        let mut text = String::new();
        head(Exit::Permission, &mut text).unwrap();
        assert_eq!(read_head(text.lines().next().unwrap()), Some(Exit::Permission));
        assert_eq!(read_head("quorate 1 0"), None);
        assert_eq!(read_head("quorate 2 99"), None);
    }
}

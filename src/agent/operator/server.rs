//! The agent's local socket (`api::socket`). Each connection is one request line and a text answer.
//!
//! A client is answered as soon as its request arrives. Until then it sits in an idle list, which drops its oldest
//! entry when full, so idle clients delay nobody. Every client has a timeout. The socket's file mode admits root, the
//! agent's own user and one group. Clients are identified by peer credentials. Group members are read-only and never
//! displace privileged clients.

use core::fmt;
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, chown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::{Mode, OFlags};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use rustix::process::getuid;

use crate::api::{attachment, socket};
use crate::drv::os::lock_file;
use crate::drv::sys::peer_uid;
use crate::ui::answer;
use crate::ui::input::query::SocketQuery;

/// Per-client timeout. Shorter than the timeout of a client queued behind it (`socket::DEADLINE`).
pub const CLIENT_MS_MAX: u64 = 1_000;
const _: () = assert!(2 * CLIENT_MS_MAX <= socket::DEADLINE.as_millis() as u64);
/// Clients served per turn of the main loop, so that busy clients cannot delay heartbeats.
const CLIENTS_PER_TURN: usize = 8;
/// Clients that may be connected without having sent a request.
const IDLE_MAX: usize = 8;
/// The most that `Server::descriptors` returns.
pub const DESCRIPTORS_MAX: usize = 1 + IDLE_MAX;
/// Pause after a connection could not be accepted, for lack of descriptors or memory. It stays in the queue meanwhile.
const ACCEPT_PAUSE_MS: u64 = 100;
/// Length of the kernel's connection queue.
const BACKLOG: i32 = 128;

/// Writes the answer to a line and its attachment. It fails if the answer does not fit.
pub type Ask<'a> = dyn FnMut(&str, Option<BorrowedFd<'_>>, &mut dyn fmt::Write) -> fmt::Result + 'a;

/// Buffer for an answer.
type Answer = heapless::Vec<u8, { socket::ANSWER_BYTES_MAX }>;

/// The socket and its clients.
pub struct Server {
    listener: UnixListener,
    /// The socket's file. Unlike its path, this is not affected by the switch to the real root.
    file: File,
    path: PathBuf,
    read_group: Option<u32>,
    /// The listener is ignored until this time.
    paused_until_ms: Option<u64>,
    /// Held until this process ends.
    lock: File,
    lock_path: PathBuf,
    /// The socket is deleted, and the log says why it could not be made again.
    has_complained: bool,
    /// The client that has not received all of its answer yet. There is a single buffer for answers, so the others wait
    /// for it.
    receiving: Option<Client>,
    /// Clients that have not sent their request yet, oldest first.
    idle: heapless::Vec<Client, IDLE_MAX>,
    answer: Box<Answer>,
}

/// The permission of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    All,
    Read,
}

struct Client {
    stream: UnixStream,
    access: Access,
    until_ms: u64,
    request: heapless::Vec<u8, { socket::REQUEST_BYTES_MAX }>,
    attached: Option<OwnedFd>,
    /// Bytes of the answer sent so far; `None` until there is an answer.
    sent: Option<usize>,
}

impl Server {
    /// Listens at this path. Members of the group may read.
    pub fn bind(path: &Path, read_group: Option<u32>) -> io::Result<Server> {
        make_directory(path)?;
        // A killed agent leaves its socket behind but not its lock.
        let lock_path = path.with_added_extension("lock");
        let Some(lock) = lock_file::take(&lock_path)? else {
            let why = "another agent is using it; choose another path with --socket";
            return Err(io::Error::new(io::ErrorKind::AddrInUse, why));
        };
        let (listener, file) = listen(path, read_group).map_err(|error| match error.kind() {
            io::ErrorKind::AddrInUse => io::Error::new(error.kind(), "the path exists and is not a socket; remove it"),
            _ => error,
        })?;
        Ok(Server {
            listener,
            file,
            path: path.into(),
            read_group,
            paused_until_ms: None,
            lock,
            lock_path,
            has_complained: false,
            receiving: None,
            idle: heapless::Vec::new(),
            answer: Box::new(Answer::new()),
        })
    }

    /// Makes the socket again if somebody has deleted it. Without it, not even a shutdown could stop the services.
    pub fn restore(&mut self) {
        if !is_deleted(&self.file) {
            return;
        }
        let result = self.bind_again();
        let at = self.path.display();
        match &result {
            Ok(()) => log::warn!("the socket {at} was deleted, and has been recreated"),
            Err(_) if self.has_complained => {}
            Err(error) => log::error!("the socket {at} was deleted, and cannot be recreated: {}", error.kind()),
        }
        self.has_complained = result.is_err();
    }

    fn bind_again(&mut self) -> io::Result<()> {
        make_directory(&self.path)?;
        if is_deleted(&self.lock) {
            self.lock = lock_file::take(&self.lock_path)?.ok_or(io::ErrorKind::AddrInUse)?;
        }
        let (listener, file) = listen(&self.path, self.read_group)?;
        self.listener = listener;
        self.file = file;
        Ok(())
    }

    /// Serves the clients as far as possible without blocking. The number of new clients per call is limited.
    pub fn serve(&mut self, now_ms: u64, answer: &mut Ask<'_>) {
        if let Some(client) = &mut self.receiving {
            if !client.is_over(now_ms, &mut self.answer, answer) {
                return;
            }
            self.receiving = None;
        }
        let mut at = 0;
        while at < self.idle.len() && self.receiving.is_none() {
            if self.idle[at].is_over(now_ms, &mut self.answer, answer) {
                self.idle.remove(at);
            } else if self.idle[at].sent.is_some() {
                self.receiving = Some(self.idle.remove(at));
            } else {
                at += 1;
            }
        }
        for _ in 0..CLIENTS_PER_TURN {
            if self.receiving.is_some() {
                return;
            }
            let Some(mut client) = self.accept(now_ms) else { return };
            if client.is_over(now_ms, &mut self.answer, answer) {
                continue;
            }
            if client.sent.is_some() {
                self.receiving = Some(client);
            } else {
                self.set_aside(client);
            }
        }
    }

    /// Parks a client until it sends its request. If the list is full, drops the oldest read-only client, or failing
    /// that the oldest client. A read-only client never displaces a privileged one.
    fn set_aside(&mut self, client: Client) {
        if self.idle.is_full() {
            let oldest = self.idle.iter().position(|idle| idle.access == Access::Read);
            match oldest.or((client.access == Access::All).then_some(0)) {
                Some(oldest) => drop(self.idle.remove(oldest)),
                None => return,
            }
        }
        // Cannot fail, because there is room now.
        let _ = self.idle.push(client);
    }

    /// When `serve` has to run again. While a client receives its answer, nothing else is served or timed out.
    pub fn deadline_ms(&self) -> Option<u64> {
        match &self.receiving {
            Some(client) => Some(client.until_ms),
            None => self.idle.iter().map(|client| client.until_ms).chain(self.paused_until_ms).min(),
        }
    }

    /// The conditions of poll(2) under which `serve` has work.
    pub fn descriptors(&self) -> impl Iterator<Item = PollFd<'_>> {
        let listener = self.paused_until_ms.is_none().then(|| PollFd::new(&self.listener, PollFlags::IN));
        let requests = self.idle.iter().map(|client| PollFd::new(&client.stream, PollFlags::IN)).chain(listener);
        let answer = self.receiving.iter().map(|client| PollFd::new(&client.stream, PollFlags::OUT));
        answer.chain(requests.filter(|_| self.receiving.is_none()))
    }

    fn accept(&mut self, now_ms: u64) -> Option<Client> {
        self.paused_until_ms.take_if(|until_ms| *until_ms <= now_ms);
        if self.paused_until_ms.is_some() {
            return None;
        }
        let stream = match self.listener.accept() {
            Ok((stream, _)) => stream,
            Err(error) => {
                self.paused_until_ms = (error.kind() != io::ErrorKind::WouldBlock).then_some(now_ms + ACCEPT_PAUSE_MS);
                return None;
            }
        };
        stream.set_nonblocking(true).ok()?;
        let access = access(&stream);
        Some(Client {
            stream,
            access,
            until_ms: now_ms + CLIENT_MS_MAX,
            request: heapless::Vec::new(),
            attached: None,
            sent: None,
        })
    }
}

impl Client {
    /// Serves the client. True if it is finished, for whatever reason.
    fn is_over(&mut self, now_ms: u64, answer: &mut Answer, ask: &mut Ask<'_>) -> bool {
        let over = now_ms >= self.until_ms || self.advance(answer, ask);
        // The socket normally accepts the whole answer at once. If not, a read-only client is dropped instead of waited
        // for.
        over || (self.access == Access::Read && self.sent.is_some())
    }

    fn advance(&mut self, answer: &mut Answer, ask: &mut Ask<'_>) -> bool {
        if self.sent.is_none() {
            match self.read_line() {
                // A command that has given up waiting has told its user so. Its change must not take effect now.
                Line::Whole(_) if self.attached.is_some() && has_hung_up(&self.stream) => return true,
                Line::Whole(length) => {
                    answer.clear();
                    // A line that is not UTF-8 is refused like any other unknown request.
                    let line = core::str::from_utf8(&self.request[..length]).unwrap_or_default().trim();
                    let written = match self.access == Access::Read && SocketQuery::parse(line).changes() {
                        true => answer::refuse_change(&mut Out(answer)),
                        false => ask(line, self.attached.as_ref().map(AsFd::as_fd), &mut Out(answer)),
                    };
                    // Without the trailer the client knows that the answer is cut off.
                    if written.is_ok() {
                        let _ = answer.push(socket::TRAILER);
                    }
                    self.sent = Some(0);
                }
                Line::Waiting => return false,
                Line::Gone => return true,
            }
        }
        let Some(sent) = &mut self.sent else { return false };
        while *sent < answer.len() {
            match self.stream.write(&answer[*sent..]) {
                Ok(0) => return true,
                Ok(count) => *sent += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return true,
            }
        }
        true
    }

    fn read_line(&mut self) -> Line {
        loop {
            if let Some(end) = self.request.iter().position(|&byte| byte == b'\n') {
                return Line::Whole(end);
            }
            let mut bytes = [0u8; 64];
            let received = match self.access {
                Access::All => attachment::receive(&self.stream, &mut bytes, &mut self.attached),
                Access::Read => self.stream.read(&mut bytes),
            };
            match received {
                // End of input: the request is complete.
                Ok(0) if self.request.is_empty() => return Line::Gone,
                Ok(0) => return Line::Whole(self.request.len()),
                Ok(count) => {
                    if self.request.extend_from_slice(&bytes[..count]).is_err() {
                        return Line::Gone;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Line::Waiting,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return Line::Gone,
            }
        }
    }
}

/// The rights of a client. The file mode admits only root, the agent's user and members of `read_group`, who may only
/// read.
fn access(stream: &UnixStream) -> Access {
    let own = getuid().as_raw();
    match peer_uid(stream.as_fd()) {
        Ok(peer) if socket::may_ask(peer, own) => Access::All,
        _ => Access::Read,
    }
}

fn has_hung_up(stream: &UnixStream) -> bool {
    let mut polled = [PollFd::new(stream, PollFlags::empty())];
    rustix::event::poll(&mut polled, Some(&Timespec::default())).is_ok() && polled[0].revents().contains(PollFlags::HUP)
}

fn is_deleted(file: &File) -> bool {
    file.metadata().is_ok_and(|about| about.nlink() == 0)
}

/// Makes the default directory, if the socket is to be in it.
fn make_directory(path: &Path) -> io::Result<()> {
    if path.parent() != Some(Path::new(socket::DIRECTORY)) {
        return Ok(());
    }
    fs::create_dir_all(socket::DIRECTORY)?;
    // Members of the group need access to the directory, regardless of the umask.
    fs::set_permissions(socket::DIRECTORY, Permissions::from_mode(0o755))
}

/// Returns the socket, and its file.
fn listen(path: &Path, read_group: Option<u32>) -> io::Result<(UnixListener, File)> {
    if fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket()) {
        fs::remove_file(path)?;
    }
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::bind(&socket, &SocketAddrUnix::new(path)?)?;
    let file = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    // Nobody can connect before `listen`, so the initial file mode is irrelevant.
    if let Some(group) = read_group {
        chown(path, None, Some(group))?;
    }
    fs::set_permissions(path, Permissions::from_mode(if read_group.is_some() { 0o660 } else { 0o600 }))?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok((socket.into(), file.into()))
}

enum Line {
    Whole(usize),
    Waiting,
    Gone,
}

/// Collects an answer. Text that does not fit is an error for the renderer.
struct Out<'a>(&'a mut Answer);

impl fmt::Write for Out<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.extend_from_slice(text.as_bytes()).map_err(|_| fmt::Error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    /// A path unique to one test.
    fn path(name: &str) -> std::path::PathBuf {
        std::env::temp_dir().join(format!("quorate-server-{name}-{}", std::process::id()))
    }

    fn remove(path: &Path) {
        fs::remove_file(path).unwrap();
        fs::remove_file(path.with_added_extension("lock")).unwrap();
    }

    #[test]
    fn a_line_is_answered_at_once_and_silent_clients_make_room() {
        let path = path("line");
        let mut server = Server::bind(&path, None).unwrap();
        let mut answer =
            |request: &str, _: Option<BorrowedFd<'_>>, out: &mut dyn fmt::Write| writeln!(out, "you said {request}");
        let mut silent: Vec<_> = (0..2 * IDLE_MAX).map(|_| UnixStream::connect(&path).unwrap()).collect();
        let mut client = UnixStream::connect(&path).unwrap();
        client.write_all(b"status\n").unwrap();
        for _ in 0..=2 * IDLE_MAX / CLIENTS_PER_TURN {
            server.serve(0, &mut answer);
        }
        let read = |client: &mut UnixStream| {
            let mut text = String::new();
            client.read_to_string(&mut text).unwrap();
            text
        };
        assert_eq!(read(&mut client), "you said status\n\0");
        assert_eq!(read(&mut silent[0]), "", "the oldest was dropped");
        let mut last = silent.pop().unwrap();
        last.write_all(b"nodes\n").unwrap();
        server.serve(0, &mut answer);
        assert_eq!(read(&mut last), "you said nodes\n\0");
        assert_eq!(server.deadline_ms(), Some(CLIENT_MS_MAX));
        server.serve(CLIENT_MS_MAX, &mut answer);
        assert_eq!(server.deadline_ms(), None, "all others are cut off in time");
        remove(&path);
    }

    #[test]
    fn the_change_of_a_client_that_has_given_up_is_dropped() {
        let path = path("gone");
        let mut server = Server::bind(&path, None).unwrap();
        let file = attachment::seal(b"change").unwrap();
        let clients = ["gone\n", "waits\n"].map(|line| {
            let client = UnixStream::connect(&path).unwrap();
            attachment::send(&client, line.as_bytes(), Some(file.as_fd())).unwrap();
            client
        });
        // Unlike a close, this also ends the copy that a child of another test may have.
        clients[0].shutdown(std::net::Shutdown::Both).unwrap();
        let mut served = Vec::new();
        server.serve(0, &mut |line, file, _| {
            served.push((line.to_owned(), file.is_some()));
            Ok(())
        });
        assert_eq!(served, [("waits".to_owned(), true)]);
        remove(&path);
    }

    #[test]
    fn a_client_notices_an_answer_that_did_not_fit() {
        let path = path("long");
        let mut server = Server::bind(&path, None).unwrap();
        std::thread::scope(|scope| {
            let client = scope.spawn(|| crate::api::Client::new(path.to_str()).command("status"));
            while !client.is_finished() {
                server.serve(0, &mut |_, _, out| {
                    socket::head(crate::api::Exit::Ok, out)?;
                    out.write_str(&"x".repeat(socket::ANSWER_BYTES_MAX))
                });
            }
            assert!(client.join().unwrap().is_err_and(|(_, why)| why.contains("did not finish its answer")));
        });
        remove(&path);
    }

    #[test]
    fn only_the_socket_of_a_dead_agent_is_replaced() {
        let path = path("left");
        let first = Server::bind(&path, None).unwrap();
        assert_eq!(Server::bind(&path, None).map(drop).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        assert!(UnixStream::connect(&path).is_ok(), "the first one still listens");
        drop(first);
        // A child of another test has a copy of the socket until it executes its program.
        let until = Instant::now() + Duration::from_secs(20);
        while UnixStream::connect(&path).is_ok() {
            assert!(Instant::now() < until, "the socket still listens");
            std::thread::sleep(Duration::from_millis(10));
        }
        assert!(path.exists());
        let _second = Server::bind(&path, None).unwrap();
        assert!(UnixStream::connect(&path).is_ok());
        remove(&path);
        // Only sockets are replaced.
        fs::write(&path, "a file").unwrap();
        let refused = Server::bind(&path, None).map(drop).unwrap_err();
        assert!(refused.to_string().contains("not a socket; remove it") && path.exists(), "{refused}");
        remove(&path);
    }

    #[test]
    fn a_deleted_socket_is_not_taken_for_the_end_of_the_agent() {
        let path = path("deleted");
        let _server = Server::bind(&path, None).unwrap();
        remove(&path);
        let (exit, why) = crate::api::Client::new(path.to_str()).within(Duration::ZERO).command("status").unwrap_err();
        assert!(exit == crate::api::Exit::Timeout && why.starts_with("an agent runs"), "{exit:?} {why}");
    }

    #[test]
    fn many_clients_are_served_over_several_turns() {
        let path = path("crowd");
        let mut server = Server::bind(&path, None).unwrap();
        let crowd: Vec<UnixStream> = (0..CLIENTS_PER_TURN + 1).map(|_| UnixStream::connect(&path).unwrap()).collect();
        crowd.iter().for_each(|mut client| client.write_all(b"status\n").unwrap());
        let mut served = 0;
        let mut serve = || {
            server.serve(0, &mut |_, _, _| {
                served += 1;
                Ok(())
            });
            served
        };
        assert_eq!(serve(), CLIENTS_PER_TURN);
        assert_eq!(serve(), CLIENTS_PER_TURN + 1);
        remove(&path);
    }

    #[test]
    fn a_listener_that_cannot_accept_is_no_work_for_a_while() {
        let path = path("stuck");
        let mut server = Server::bind(&path, None).unwrap();
        // A connected socket with input stands in for a listener without free descriptors: both are readable, and
        // accept(2) fails.
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        theirs.write_all(b"x").unwrap();
        server.listener = std::os::fd::OwnedFd::from(ours).into();
        server.serve(0, &mut |_, _, _| Ok(()));
        assert_eq!((server.descriptors().count(), server.deadline_ms()), (0, Some(ACCEPT_PAUSE_MS)));
        server.serve(ACCEPT_PAUSE_MS, &mut |_, _, _| Ok(()));
        assert_eq!(server.deadline_ms(), Some(2 * ACCEPT_PAUSE_MS), "it was tried again");
        remove(&path);
    }
}

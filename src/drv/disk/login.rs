//! Logs in to LIO in the place of another machine's session, and out again. It sends no SCSI command there, so it can
//! cost that machine a reconnection, but cannot use its key.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use rustix::net::sockopt;

use super::iscsi::{self, IscsiPath, OwnSession};
use super::multipath;
use super::sg::{AGENT_TIMEOUT_MS, SgDisk};
use crate::base::DiskSet;
use crate::drv::os::boot;
use crate::scsi::login::{DATA_BYTES_MAX, Dialogue, HEADER_BYTES, Portal, Step, data_bytes};
use crate::scsi::sessions::{Attempt, Session};

/// The limit for a connection, for a write, and for the answer to a logout.
const BRIEF: Duration = Duration::from_secs(1);
/// How often a login that waits asks whether it is still wanted.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The silence after which TCP asks for a sign of life, and asks again. A target that has restarted sends nothing.
const KEEPALIVE: Duration = Duration::from_secs(3);

/// The iSCSI paths of the disk with this name in the configuration.
pub fn paths_named(name: &str) -> Vec<IscsiPath> {
    let _turn = multipath::lock_listing();
    boot::resolve_device(name).ok().flatten().map_or_default(|device| iscsi::paths_of(&device))
}

/// The path that leads to the session's portal group, according to the kernel.
pub fn path_to<'a>(session: &Session, paths: &'a [IscsiPath]) -> Option<&'a IscsiPath> {
    paths.iter().find(|path| path.target_port.is_some_and(|port| session.is_behind(port)))
}

/// One of these paths for each portal group but that of `path`. A path that is connected goes first.
pub fn to_other_groups<'a>(path: &IscsiPath, paths: &'a [IscsiPath]) -> Vec<&'a IscsiPath> {
    let group = |path: &IscsiPath| (path.session.text("targetname"), path.session.text("tpgt"));
    let mut others: Vec<_> = paths.iter().filter(|other| group(other) != group(path)).collect();
    others.sort_by_cached_key(|other| (group(other), other.session.portal().is_none()));
    others.dedup_by_key(|other| group(other));
    others
}

/// Asks the target too. Before Linux 6.4, LIO numbers the ports of a disk in the order of their creation, which may
/// differ after its restart.
pub fn leads_to(path: &IscsiPath, session: &Session) -> bool {
    let port = SgDisk::open(&path.node).ok().and_then(|disk| disk.target_port(AGENT_TIMEOUT_MS));
    port.is_some_and(|port| session.is_behind(port))
}

/// A connection to the portal of one of this machine's sessions.
pub struct Connection {
    stream: TcpStream,
    own: OwnSession,
}

impl Connection {
    /// `None` if the portal does not accept one at once.
    pub fn open(own: OwnSession) -> Option<Connection> {
        Some(Connection { stream: connect(own.portal()?).ok()?, own })
    }

    /// Ends the session. Waits for as long as the target does, while `is_wanted` holds. The result names no disks.
    pub fn end(self, session: &Session, is_wanted: &dyn Fn() -> bool) -> Attempt {
        let own = self.own;
        let group_tag = own.text("tpgt").and_then(|tag| tag.parse().ok());
        let (Some(target), Some(group_tag)) = (own.text("targetname"), group_tag) else { return Attempt::NoPortal };
        let (user, secret) = (own.text("username"), own.setting("password"));
        let portal = Portal { target: &target, group_tag, chap: user.as_deref().zip(secret.as_deref()) };
        converse(&self.stream, session, portal, is_wanted).unwrap_or(Attempt::Broken)
    }
}

fn connect(portal: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&portal, BRIEF)?;
    stream.set_nodelay(true)?;
    stream.set_write_timeout(Some(BRIEF))?;
    stream.set_read_timeout(Some(LOOK_EVERY))?;
    sockopt::set_socket_keepalive(&stream, true)?;
    sockopt::set_tcp_keepidle(&stream, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(&stream, KEEPALIVE)?;
    Ok(stream)
}

fn converse(
    mut stream: &TcpStream,
    session: &Session,
    portal: Portal<'_>,
    is_wanted: &dyn Fn() -> bool,
) -> io::Result<Attempt> {
    let (mut header, mut room) = ([0; HEADER_BYTES], [0; DATA_BYTES_MAX]);
    let (mut dialogue, mut step) = Dialogue::begin(session, portal);
    loop {
        match step {
            Step::Send(request) => stream.write_all(&request)?,
            Step::Completed(logout) => {
                // If this fails, the end of the connection ends the session.
                let _ = stream.write_all(&logout).and_then(|()| await_logout(stream));
                return Ok(Attempt::Completed(DiskSet::EMPTY));
            }
            Step::Failed(status) => return Ok(Attempt::Failed(status)),
            Step::OtherGroup => return Ok(Attempt::NoPortal),
            Step::Broken => return Ok(Attempt::Broken),
        }
        fill(stream, &mut header, is_wanted)?;
        let text = &mut room[..data_bytes(&header).ok_or(io::ErrorKind::InvalidData)?];
        fill(stream, text, is_wanted)?;
        step = dialogue.take(&header, text);
    }
}

fn await_logout(mut stream: &TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(BRIEF))?;
    // There is room for a digest, since a byte that is not read would make the close a reset.
    stream.read(&mut [0; 2 * HEADER_BYTES]).map(drop)
}

/// Like `read_exact`, but gives up once the answer is not wanted. So no request follows that either.
fn fill(mut stream: &TcpStream, mut buffer: &mut [u8], is_wanted: &dyn Fn() -> bool) -> io::Result<()> {
    while !buffer.is_empty() {
        match stream.read(buffer) {
            _ if !is_wanted() => return Err(io::ErrorKind::ConnectionAborted.into()),
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(bytes) => buffer = &mut buffer[bytes..],
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::net::TcpListener;

    use super::*;

    /// Tries a login on a portal of this process, which `serve` plays.
    fn attempt(serve: fn(TcpStream), is_wanted: &dyn Fn() -> bool) -> io::Result<Attempt> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = connect(listener.local_addr().unwrap()).unwrap();
        std::thread::spawn(move || serve(listener.accept().unwrap().0));
        let session = Session { port: 1, isid: [0, 2, 0x3d, 0, 0, 1], name: "iqn.v".try_into().unwrap() };
        converse(&stream, &session, Portal { target: "iqn.t", group_tag: 1, chap: None }, is_wanted)
    }

    /// Grants each request, one byte at a time.
    fn grant(mut stream: TcpStream) {
        let mut header = [0; HEADER_BYTES];
        while stream.read_exact(&mut header).is_ok() {
            stream.read_exact(&mut vec![0; data_bytes(&header).unwrap()]).unwrap();
            (header[0], header[15]) = (header[0] & 0x3f | 0x20, 1);
            header[4..8].fill(0);
            header.chunks(1).for_each(|byte| _ = stream.write_all(byte));
        }
    }

    #[test]
    fn a_login_ends_with_the_last_answer_or_with_its_connection_or_when_it_is_not_wanted() {
        assert_eq!(attempt(grant, &|| true).unwrap(), Attempt::Completed(DiskSet::EMPTY));
        assert!(attempt(drop, &|| true).is_err());
        let looks = Cell::new(0);
        let silent = |mut stream: TcpStream| _ = io::copy(&mut stream, &mut io::sink());
        let given_up = attempt(silent, &|| looks.replace(looks.get() + 1) < 3);
        assert_eq!((given_up.unwrap_err().kind(), looks.get()), (io::ErrorKind::ConnectionAborted, 4));
    }
}

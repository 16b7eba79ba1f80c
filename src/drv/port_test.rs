//! Asks another machine's kernel whether anything listens on a UDP port.
//!
//! Its refusal, an ICMP "port unreachable", is not signed. But Linux quotes the datagram in it (RFC 1812, 4.3.2.3), so
//! a refusal counts only with the 128 random bits that were sent. Nobody can forge one without seeing the traffic.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::AsFd;

use rustix::net::{RecvFlags, recv};

use super::{clock, sys};

/// One datagram, on a socket of its own so that errors cannot disturb other traffic.
pub struct PortTest {
    socket: UdpSocket,
    token: [u8; 16],
}

impl PortTest {
    /// Sends the datagram from an address of this machine. Never blocks.
    pub fn send(from: IpAddr, to: SocketAddr) -> io::Result<PortTest> {
        let socket = UdpSocket::bind((from, 0))?;
        socket.set_nonblocking(true)?;
        sys::queue_errors(socket.as_fd(), from.is_ipv4())?;
        socket.connect(to)?;
        let token = (u128::from(clock::random_u64()) << 64 | u128::from(clock::random_u64())).to_le_bytes();
        socket.send(&token)?;
        Ok(PortTest { socket, token })
    }

    /// Has the refusal arrived? True at most once.
    pub fn is_refused(&self) -> bool {
        let mut quoted = [0; 16];
        let mut next_error = || recv(&self.socket, &mut quoted[..], RecvFlags::ERRQUEUE).is_ok();
        // The error number is that of the latest message. With two, a forged refusal could borrow the quotation of a
        // genuine "host unreachable".
        let refused =
            matches!(self.socket.take_error(), Ok(Some(error)) if error.kind() == io::ErrorKind::ConnectionRefused);
        refused && next_error() && !next_error() && quoted == self.token
    }
}

#[cfg(test)]
mod tests {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    use super::*;

    #[test]
    fn only_a_refusal_that_quotes_the_datagram_counts() {
        let listener = UdpSocket::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let open = PortTest::send(to.ip(), to).unwrap();
        listener.recv(&mut [0]).unwrap();
        assert!(!open.is_refused());
        // The kernel refuses strangers on behalf of a connected socket.
        listener.connect(to).unwrap();
        for (flipped, counts) in [(0, true), (1, false)] {
            let mut test = PortTest::send(to.ip(), to).unwrap();
            test.token[15] ^= flipped;
            let answered =
                poll(&mut [PollFd::new(&test.socket, PollFlags::ERR)], Some(&Timespec { tv_sec: 60, tv_nsec: 0 }));
            assert_eq!((answered, test.is_refused()), (Ok(1), counts));
        }
    }
}

//! The end of the firewall test that runs on each machine: `quorate child ports ADDRESS UDP TCP EXPECTED`.
//!
//! It prints a line of JSON with the ports that are taken, reads a line with the addresses to probe, and prints a line
//! with the probes that have arrived. It sends until its input ends. With no probes expected it only sends. The UDP
//! port after the given one, which is that of POSIX locks, is tested too. Each TCP connection carries 64 KiB in both
//! directions, which fails where a switch drops large packets.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

use crate::admin::prepare::probe::{BULK, arrival, port_name};
use crate::api::Exit;

const ROUND: Timespec = Timespec { tv_sec: 0, tv_nsec: 200_000_000 };
/// Probes that take more rounds count as lost.
const ROUNDS_TO_REPORT: u32 = 40;
const ROUNDS_MAX: u32 = 600;
const BULK_BYTES: usize = 64 << 10;

/// Runs the task.
pub fn serve(arguments: &[&str]) -> Exit {
    let [own, udp, tcp, expected] = arguments else { return Exit::Usage };
    let (Ok(own), Ok(udp), Ok(tcp), Ok(expected)) = (own.parse(), udp.parse(), tcp.parse(), expected.parse()) else {
        return Exit::Usage;
    };
    exchange(own, udp, tcp, expected).inspect_err(|error| eprintln!("{error}")).map_or(Exit::No, |()| Exit::Ok)
}

fn exchange(own: IpAddr, udp_port: u16, tcp_port: u16, expected: usize) -> io::Result<()> {
    let udp_ports = [udp_port, udp_port.saturating_add(1)];
    let udp = udp_ports
        .map(|port| (port_name("UDP", port), (expected > 0).then(|| UdpSocket::bind((own, port)).ok()).flatten()));
    let tcp_name = port_name("TCP", tcp_port);
    let tcp = (expected > 0).then(|| TcpListener::bind(SocketAddr::new(own, tcp_port)).ok()).flatten();
    udp.iter().flat_map(|(_, socket)| socket).try_for_each(|socket| socket.set_nonblocking(true))?;
    tcp.iter().try_for_each(|socket| socket.set_nonblocking(true))?;
    let all = udp.iter().map(|(name, socket)| (name, socket.is_none())).chain([(&tcp_name, tcp.is_none())]);
    let taken = all.filter(|(_, is_taken)| *is_taken && expected > 0);
    println!("{}", serde_json::Value::from_iter(taken.map(|(name, _)| name.as_str())));

    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let peers: Vec<IpAddr> = line.split_whitespace().filter_map(|ip| ip.parse().ok()).collect();
    // From another port, so that a stateful firewall takes no probe for a reply.
    let sender = UdpSocket::bind((own, 0))?;
    let mut calls = peers.iter().map(|&peer| call(own, (peer, tcp_port).into())).collect::<io::Result<Vec<_>>>()?;
    let (mut accepted, mut arrived, mut reported) = (Vec::new(), Vec::new(), false);
    for round in 0..ROUNDS_MAX {
        for port in udp_ports {
            peers.iter().for_each(|&peer| _ = sender.send_to(b"probe", (peer, port)));
        }
        if poll(&mut [PollFd::new(&io::stdin(), PollFlags::IN)], Some(&ROUND))? > 0 {
            break;
        }
        let datagrams = udp.iter().flat_map(|(name, socket)| {
            std::iter::from_fn(move || Some(arrival(name, socket.as_ref()?.recv_from(&mut [0]).ok()?.1.ip())))
        });
        accepted.extend(std::iter::from_fn(|| accept(tcp.as_ref()?)));
        calls.iter_mut().chain(&mut accepted).for_each(Connection::turn);
        let connections = accepted.iter().map(|connection| arrival(&tcp_name, connection.peer));
        let bulk = accepted.iter().filter(|it| it.is_complete()).map(|connection| arrival(BULK, connection.peer));
        for probe in datagrams.chain(connections).chain(bulk) {
            if !arrived.contains(&probe) {
                arrived.push(probe);
            }
        }
        if !reported && (arrived.len() >= expected || round >= ROUNDS_TO_REPORT) {
            println!("{}", serde_json::Value::from_iter(arrived.iter().map(String::as_str)));
            reported = true;
        }
    }
    Ok(())
}

/// One end of a TCP connection. It sends `BULK_BYTES`, and one more byte when it has received as many.
struct Connection {
    stream: TcpStream,
    peer: IpAddr,
    sent_bytes: usize,
    received_bytes: usize,
}

impl Connection {
    fn new(stream: TcpStream, peer: IpAddr) -> Connection {
        Connection { stream, peer, sent_bytes: 0, received_bytes: 0 }
    }

    /// Does not block. An error only keeps the connection from becoming complete.
    fn turn(&mut self) {
        self.received_bytes += self.stream.read(&mut vec![0; BULK_BYTES + 1]).unwrap_or(0);
        let due_bytes = BULK_BYTES + usize::from(self.received_bytes >= BULK_BYTES) - self.sent_bytes;
        self.sent_bytes += self.stream.write(&vec![0; due_bytes]).unwrap_or(0);
    }

    /// Have the bytes arrived at both ends?
    fn is_complete(&self) -> bool {
        self.received_bytes > BULK_BYTES
    }
}

/// Begins a connection. Only the other end judges whether it came about.
fn call(own: IpAddr, to: SocketAddr) -> io::Result<Connection> {
    let family = if own.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = rustix::net::socket_with(family, SocketType::STREAM, SocketFlags::NONBLOCK, None)?;
    rustix::net::bind(&socket, &SocketAddr::new(own, 0))?;
    let _ = rustix::net::connect(&socket, &to);
    Ok(Connection::new(socket.into(), to.ip()))
}

fn accept(listener: &TcpListener) -> Option<Connection> {
    let (stream, from) = listener.accept().ok()?;
    // A reset leaves no connection behind on the port of the DLM.
    let _ = sockopt::set_socket_linger(&stream, Some(Duration::ZERO));
    stream.set_nonblocking(true).ok()?;
    Some(Connection::new(stream, from.ip()))
}

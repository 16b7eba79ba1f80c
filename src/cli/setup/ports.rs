//! The end of the firewall test that runs on each machine: `quorate child ports ADDRESS UDP TCP EXPECTED`.
//!
//! It prints a line of JSON with the ports that are taken, reads a line with the addresses to probe, and prints a line
//! with the probes that have arrived. It sends until its input ends. With no probes expected it only sends. The UDP
//! port after the given one, which is that of POSIX locks, is tested too.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

use crate::api::Exit;

const ROUND: Timespec = Timespec { tv_sec: 0, tv_nsec: 200_000_000 };
/// Probes that take more rounds count as lost.
const ROUNDS_TO_REPORT: u32 = 40;
const ROUNDS_MAX: u32 = 600;

/// The name of a port in the first line.
pub(super) fn port_name(protocol: &str, port: u16) -> String {
    format!("{protocol} port {port}")
}

/// The name of a probe in the last line.
pub(super) fn arrival(port_name: &str, from: IpAddr) -> String {
    format!("{port_name}/{from}")
}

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
    let _calls = peers.iter().map(|&peer| call(own, (peer, tcp_port).into())).collect::<io::Result<Vec<_>>>()?;
    let (mut arrived, mut reported) = (Vec::new(), false);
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
        for probe in datagrams.chain(std::iter::from_fn(|| Some(arrival(&tcp_name, accept(tcp.as_ref()?)?)))) {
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

/// Begins a connection. Only the other end judges whether it came about.
fn call(own: IpAddr, to: SocketAddr) -> io::Result<OwnedFd> {
    let family = if own.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = rustix::net::socket_with(family, SocketType::STREAM, SocketFlags::NONBLOCK, None)?;
    rustix::net::bind(&socket, &SocketAddr::new(own, 0))?;
    let _ = rustix::net::connect(&socket, &to);
    Ok(socket)
}

fn accept(listener: &TcpListener) -> Option<IpAddr> {
    let (stream, from) = listener.accept().ok()?;
    // A reset leaves no connection behind on the port of the DLM.
    let _ = sockopt::set_socket_linger(&stream, Some(Duration::ZERO));
    Some(from.ip())
}

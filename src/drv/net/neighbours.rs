//! Checks whether another machine uses an address before this one takes it: ARP probes for IPv4 (RFC 5227, 2.1.1), and
//! the solicitations of duplicate address detection for IPv6 (RFC 4862, 5.4.2). The kernel's own detection would delay
//! the address for one or two seconds, and does not retry.

use std::cell::Cell;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

use super::ping;
use super::rtnetlink::Interface;
use crate::drv::sys;

const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
const ICMPV6: u8 = 58;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
const EVERYBODY: [u8; 6] = [0xff; 6];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// Longer frames are truncated. All fields used here lie within this length.
const FRAME_BYTES_MAX: usize = 96;
/// Maximum frames read per call: more than a socket buffers, but bounded so that a flood cannot stall the thread.
const FRAMES_PER_POLL: usize = 1000;
/// Azure's virtual network answers with this MAC address for every IP address, because there is no Ethernet below it:
/// <https://www.untangled.eu/2017/07/networking-in-microsoft-azure-part-1/>. It is not documented whether that includes
/// the sender's own address. Windows probes too and boots there, but no node should depend on that.
const AZURE: [u8; 6] = [0x12, 0x34, 0x56, 0x78, 0x9a, 0xbc];

/// An IP address that an interface is about to get.
pub struct Claim {
    socket: OwnedFd,
    /// The interface.
    pub interface: Interface,
    /// The address.
    pub ip: IpAddr,
    /// Answers with the MAC address of this interface come from no copy. Either a switch doing proxy ARP/ND (RFC
    /// 9161) has an entry from before a reboot, or the probes come back through another card and are answered here.
    hears_itself: Cell<bool>,
}

impl AsFd for Claim {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Claim {
    /// Opens the socket. Sends nothing yet.
    pub fn new(interface: &Interface, ip: IpAddr) -> io::Result<Claim> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = rustix::net::socket_with(AddressFamily::PACKET, SocketType::RAW, flags, None)?;
        sys::bind_to_interface(socket.as_fd(), interface.index, if ip.is_ipv4() { ARP } else { IPV6 })?;
        Ok(Claim { socket, interface: interface.clone(), ip, hears_itself: Cell::new(false) })
    }

    /// Lets the kernel drop most frames that cannot be claims, for a socket that stays open on a busy machine.
    pub fn filtered(self) -> io::Result<Claim> {
        // The last byte of ARP's sender address, and IPv6's next header.
        let (offset, byte) = if let IpAddr::V4(ip) = self.ip { (31, ip.octets()[3]) } else { (20, ICMPV6) };
        sys::filter_by_byte(self.socket.as_fd(), offset, byte).map(|()| self)
    }

    /// Asks who has the address, without changing the neighbour table of any machine.
    pub fn ask(&self) {
        match self.ip {
            IpAddr::V4(ip) => {
                self.send(&arp(self.interface.mac, self.interface.mac, Ipv4Addr::UNSPECIFIED, ip));
                // A clone of the machine may have the same MAC address. No switch would forward the original's answer
                // to this port unless it is a broadcast, and Linux answers to the address named in the request.
                self.send(&arp(self.interface.mac, EVERYBODY, Ipv4Addr::UNSPECIFIED, ip));
            }
            IpAddr::V6(ip) => self.send(&solicitation(self.interface.mac, ip)),
        }
    }

    /// Asks a neighbour for its address. Some routers answer only a sender that has an address of its own.
    pub fn ask_from(&self, own: Option<IpAddr>) {
        match (own, self.ip) {
            (Some(IpAddr::V4(own)), IpAddr::V4(ip)) => self.send(&arp(self.interface.mac, self.interface.mac, own, ip)),
            _ => self.ask(),
        }
    }

    /// Announces the address to update stale neighbour caches (RFC 5227, 2.3; RFC 4861, 7.2.6).
    pub fn announce(&self) {
        self.send(&match self.ip {
            IpAddr::V4(ip) => arp(self.interface.mac, self.interface.mac, ip, ip),
            IpAddr::V6(ip) => advertisement(self.interface.mac, ip),
        });
    }

    /// The MAC address of another machine that claimed the address since the last call. `interfaces` are those of
    /// this machine.
    pub fn owner(&self, interfaces: &[Interface]) -> Option<[u8; 6]> {
        let mut frame = [0; FRAME_BYTES_MAX];
        let mut clone = None;
        for _ in 0..FRAMES_PER_POLL {
            let Ok((length, _)) = rustix::net::recv(&self.socket, &mut frame, RecvFlags::empty()) else { break };
            match owner_in(&frame[..length.min(FRAME_BYTES_MAX)], self.ip) {
                None if self.is_own_probe(&frame) => self.hears_itself.set(true),
                None | Some(AZURE) => {}
                Some(mac) if interfaces.iter().all(|interface| interface.mac != mac) => return Some(mac),
                // Another card of this machine answers for all its addresses.
                Some(mac) if mac != self.interface.mac => {}
                Some(mac) if frame.starts_with(&EVERYBODY) => clone = Some(mac),
                Some(_) => self.hears_itself.set(true),
            }
        }
        clone.filter(|_| !self.hears_itself.get())
    }

    fn is_own_probe(&self, frame: &[u8]) -> bool {
        let IpAddr::V4(ip) = self.ip else { return false };
        frame.starts_with(&arp(self.interface.mac, EVERYBODY, Ipv4Addr::UNSPECIFIED, ip))
    }

    /// Send errors are treated as frame loss.
    fn send(&self, frame: &[u8]) {
        let _ = rustix::net::send(&self.socket, frame, SendFlags::empty());
    }
}

/// The MAC address of the machine that claims the address in this frame. Probes are not claims: some switches send them
/// constantly to find active machines.
fn owner_in(frame: &[u8], ip: IpAddr) -> Option<[u8; 6]> {
    let has = |at: usize, bytes: &[u8]| frame.get(at..at + bytes.len()) == Some(bytes);
    let mac_at = match ip {
        // Requests and replies: Ethernet, IPv4 and the lengths of both addresses; then the sender's MAC and IP address.
        IpAddr::V4(ip) => (has(12, &[8, 6, 0, 1, 8, 0, 6, 4]) && has(28, &ip.octets())).then_some(22),
        // A hop limit of 255 shows that no router has forwarded it.
        IpAddr::V6(ip) => (has(12, &IPV6.to_be_bytes())
            && has(20, &[ICMPV6, 255])
            && ((has(54, &[ADVERTISEMENT, 0]) && has(62, &ip.octets()))
                || (has(54, &[SOLICITATION, 0]) && has(22, &ip.octets()))))
        .then_some(6),
    }?;
    frame.get(mac_at..mac_at + 6)?.try_into().ok()
}

/// A broadcast request (RFC 826), to be answered to `answer_to`.
fn arp(mac: [u8; 6], answer_to: [u8; 6], sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let head = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
    [&EVERYBODY[..], &mac, &head, &answer_to, &sender.octets(), &[0; 6], &target.octets()].concat()
}

fn solicitation(mac: [u8; 6], ip: Ipv6Addr) -> Vec<u8> {
    let [.., a, b, c] = ip.octets();
    let group = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | u16::from(a), u16::from_be_bytes([b, c]));
    icmpv6(mac, Ipv6Addr::UNSPECIFIED, group, &[&[SOLICITATION, 0, 0, 0, 0, 0, 0, 0][..], &ip.octets()].concat())
}

fn advertisement(mac: [u8; 6], ip: Ipv6Addr) -> Vec<u8> {
    // The override flag replaces existing entries; the option contains the MAC address.
    let message = [&[ADVERTISEMENT, 0, 0, 0, 0x20, 0, 0, 0][..], &ip.octets(), &[2, 1], &mac].concat();
    icmpv6(mac, ip, ALL_NODES, &message)
}

/// The multicast MAC address contains the last four bytes of the group's address (RFC 2464, 7).
fn icmpv6(mac: [u8; 6], from: Ipv6Addr, to: Ipv6Addr, message: &[u8]) -> Vec<u8> {
    let (from, to, length) = (from.octets(), to.octets(), (message.len() as u16).to_be_bytes());
    let sum = ping::checksum(&[&from[..], &to, &length, &[0, ICMPV6], message].concat());
    let head = [0x86, 0xdd, 0x60, 0, 0, 0, length[0], length[1], ICMPV6, 255];
    let mut frame = [&[0x33, 0x33][..], &to[12..], &mac, &head, &from, &to, message].concat();
    frame[56..58].copy_from_slice(&sum.to_be_bytes());
    frame
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 2];

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn frames_follow_the_rfcs() {
        let ip = Ipv4Addr::new(10, 0, 0, 2);
        let head = "ffffffffffff52540000000208060001080006040001525400000002";
        let tail = "0000000000000a000002";
        assert_eq!(hex(&arp(MAC, MAC, Ipv4Addr::UNSPECIFIED, ip)), format!("{head}00000000{tail}"));
        assert_eq!(hex(&arp(MAC, MAC, ip, ip)), format!("{head}0a000002{tail}"));
        let ip = "fd00::2".parse().unwrap();
        let (address, nobody) = ("fd000000000000000000000000000002", "0".repeat(32));
        let solicited = "ff0200000000000000000001ff000002";
        let head = "3333ff00000252540000000286dd6000000000183aff";
        let message = "87007da300000000";
        assert_eq!(hex(&solicitation(MAC, ip)), format!("{head}{nobody}{solicited}{message}{address}"));
        let head = "33330000000152540000000286dd6000000000203aff";
        let (all, message) = ("ff020000000000000000000000000001", "88000a4420000000");
        assert_eq!(hex(&advertisement(MAC, ip)), format!("{head}{address}{all}{message}{address}0201525400000002"));
    }

    #[test]
    fn only_the_holder_of_an_address_is_its_owner() {
        let (v4, v6) = (Ipv4Addr::new(10, 0, 0, 2), "fd00::2".parse().unwrap());
        for (good, probe, ip) in [
            (arp(MAC, MAC, v4, v4), arp(MAC, MAC, Ipv4Addr::UNSPECIFIED, v4), IpAddr::V4(v4)),
            (advertisement(MAC, v6), solicitation(MAC, v6), IpAddr::V6(v6)),
        ] {
            assert_eq!(owner_in(&good, ip), Some(MAC));
            assert_eq!(owner_in(&probe, ip), None, "asks as well");
            assert_eq!(owner_in(&good, "10.0.0.3".parse().unwrap()), None);
            assert_eq!(owner_in(&good, "fd00::3".parse().unwrap()), None);
            // All fields used are in the first 32 bytes of ARP frames and the first 78 bytes of IPv6 frames.
            for length in 0..if ip.is_ipv4() { 32 } else { 78 } {
                assert_eq!(owner_in(&good[..length], ip), None, "cut to {length}");
            }
        }
    }
}

//! A minimal rtnetlink client for interfaces, addresses and routes, for images without `ip`.

use std::io;
use std::net::IpAddr;
use std::ops::DerefMut;
use std::os::fd::OwnedFd;

use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType};

// linux/netlink.h, linux/rtnetlink.h, linux/if_addr.h, linux/if.h
const NLM_F_REQUEST: u16 = 1;
const NLM_F_ACK: u16 = 4;
const NLM_F_REPLACE: u16 = 0x100;
pub(super) const NLM_F_DUMP: u16 = 0x300;
const NLM_F_DUMP_INTR: u16 = 0x10;
const NLM_F_CREATE: u16 = 0x400;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const RTM_NEWLINK: u16 = 16;
const RTM_GETLINK: u16 = 18;
const RTM_NEWADDR: u16 = 20;
const RTM_DELADDR: u16 = 21;
const RTM_GETADDR: u16 = 22;
const RTM_NEWROUTE: u16 = 24;
const RTM_GETROUTE: u16 = 26;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_PREFSRC: u16 = 7;
const RT_TABLE_MAIN: u8 = 254;
const RTPROT_STATIC: u8 = 4;
const RTN_UNICAST: u8 = 1;
const RTNH_F_ONLINK: u32 = 4;
const IFLA_ADDRESS: u16 = 1;
const IFLA_IFNAME: u16 = 3;
const IFLA_MASTER: u16 = 10;
const IFLA_LINKINFO: u16 = 18;
const IFLA_INFO_SLAVE_KIND: u16 = 4;
const IFLA_PERM_ADDRESS: u16 = 54;
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_CACHEINFO: u16 = 6;
const IFA_FLAGS: u16 = 8;
const IFA_F_SECONDARY: u8 = 1;
const IFA_F_NODAD: u8 = 2;
const IFA_F_DEPRECATED: u8 = 0x20;
const IFA_F_PERMANENT: u8 = 0x80;
const IFA_F_NOPREFIXROUTE: u32 = 0x200;
const IFF_UP: u32 = 1;
const IFF_LOWER_UP: u32 = 0x1_0000;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const HEADER_BYTES: usize = 16;
const IFINFOMSG_BYTES: usize = 16;
const RTMSG_BYTES: usize = 12;
const IFADDRMSG_BYTES: usize = 8;

/// A request under construction.
pub(super) type Request = heapless::Vec<u8, 128>;

/// Brings up an interface.
pub fn link_up(index: u32) -> io::Result<()> {
    exchange(&link_up_request(index))
}

/// Adds an address to an interface. No error if it exists already.
pub fn add_address(index: u32, ip: IpAddr, prefix: u8) -> io::Result<()> {
    exchange(&address_request(index, ip, prefix))
}

/// Sets the default route. The router has to be in the network of an address.
pub fn set_gateway(router: IpAddr) -> io::Result<()> {
    let mut request = header(RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE);
    let family = if router.is_ipv4() { AF_INET } else { AF_INET6 };
    // The zeros stand for all destinations, all sources, any type of service, and the widest scope.
    put(&mut request, &[family, 0, 0, 0, RT_TABLE_MAIN, RTPROT_STATIC, 0, RTN_UNICAST, 0, 0, 0, 0]);
    ip_attribute(&mut request, RTA_GATEWAY, router);
    exchange(&finish(request))
}

/// Adds an address or renews it. The kernel removes it after `valid_s`. `routes`: add the route to its network too.
pub fn lease_address(index: u32, ip: IpAddr, prefix: u8, valid_s: u32, routes: bool) -> io::Result<()> {
    let mut request = address_request(index, ip, prefix);
    // A deprecated IPv6 address is not chosen as the source of new connections (RFC 6724, 5). With IPv4 it is only a
    // mark.
    attribute(&mut request, IFA_CACHEINFO, [0, valid_s, 0, 0].map(u32::to_ne_bytes).as_flattened());
    let flags = u32::from(IFA_F_NODAD) | if routes { 0 } else { IFA_F_NOPREFIXROUTE };
    attribute(&mut request, IFA_FLAGS, &flags.to_ne_bytes());
    exchange(&finish(request))
}

/// Removes an address. No error if it or its interface is gone.
pub fn remove_address(address: &Assigned) -> io::Result<()> {
    match exchange(&with_address(header(RTM_DELADDR, 0), address.index, address.ip, address.prefix)) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EADDRNOTAVAIL | libc::ENODEV | libc::ENXIO)) => Ok(()),
        result => result,
    }
}

/// A network interface of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// Name, such as eth0.
    pub name: String,
    /// Interface index.
    pub index: u32,
    /// MAC address.
    pub mac: [u8; 6],
}

/// An interface and its state.
pub struct Link {
    /// The interface. Its MAC address is zero if it has none.
    pub interface: Interface,
    /// The interface is up and has a carrier.
    pub carrier: bool,
    /// The MAC address that the card came with, which a bond replaces. Linux reports it from 5.6 on.
    pub permanent_mac: Option<[u8; 6]>,
    /// True for a port of a bond or a bridge, or the virtual function below a card of Hyper-V.
    pub has_master: bool,
    /// The same, but false for a member of a VRF, which keeps its own addresses.
    pub is_port: bool,
}

/// An address of an interface.
pub struct Assigned {
    /// Index of the interface.
    pub index: u32,
    /// The address.
    pub ip: IpAddr,
    /// Its prefix length.
    pub prefix: u8,
    /// It has a lifetime and is deprecated, as `lease_address` leaves it.
    pub leased: bool,
    /// The interface has an earlier IPv4 address in the same network.
    pub secondary: bool,
}

/// All interfaces of this network namespace.
pub fn links() -> io::Result<Vec<Link>> {
    links_where(usize::MAX, &|_| true)
}

/// The first `most` interfaces that pass the test. The agent has no room for all those of a large machine.
pub fn links_where(most: usize, test: &dyn Fn(&Link) -> bool) -> io::Result<Vec<Link>> {
    dump(RTM_GETLINK, IFINFOMSG_BYTES, most, test, |message| {
        let attributes = message.get(IFINFOMSG_BYTES..)?;
        let name = String::from_utf8_lossy(find(attributes, IFLA_IFNAME)?.strip_suffix(&[0])?).into_owned();
        let mac = |kind| find(attributes, kind).and_then(|mac| mac.try_into().ok());
        let has_master = find(attributes, IFLA_MASTER).is_some();
        let master_kind = find(attributes, IFLA_LINKINFO).and_then(|info| find(info, IFLA_INFO_SLAVE_KIND));
        Some(Link {
            interface: Interface { name, index: u32_at(message, 4)?, mac: mac(IFLA_ADDRESS).unwrap_or_default() },
            carrier: u32_at(message, 8)? & IFF_LOWER_UP != 0,
            permanent_mac: mac(IFLA_PERM_ADDRESS),
            has_master,
            is_port: has_master && master_kind != Some(b"vrf\0"),
        })
    })
}

/// All addresses of this network namespace.
pub fn addresses() -> io::Result<Vec<Assigned>> {
    addresses_where(usize::MAX, &|_| true)
}

/// The first `most` addresses that pass the test.
pub fn addresses_where(most: usize, test: &dyn Fn(&Assigned) -> bool) -> io::Result<Vec<Assigned>> {
    dump(RTM_GETADDR, IFADDRMSG_BYTES, most, test, |message| {
        let (&[_, prefix, flags, ..], attributes) = message.split_first_chunk::<IFADDRMSG_BYTES>()?;
        let ip = ip_of(find(attributes, IFA_LOCAL).or_else(|| find(attributes, IFA_ADDRESS))?)?;
        let leased = flags & (IFA_F_PERMANENT | IFA_F_DEPRECATED) == IFA_F_DEPRECATED;
        let secondary = ip.is_ipv4() && flags & IFA_F_SECONDARY != 0;
        Some(Assigned { index: u32_at(message, 4)?, ip, prefix, leased, secondary })
    })
}

/// A unicast route.
pub struct Route {
    /// True for a default route of the main table.
    pub is_default: bool,
    /// Index of its interface; `None` if it has several.
    pub index: Option<u32>,
    /// The next hop.
    pub gateway: Option<IpAddr>,
    /// The address from which the machine sends on it. The kernel deletes an IPv4 route together with that address.
    pub source: Option<IpAddr>,
    message: Vec<u8>,
}

impl Route {
    /// Adds the route with this source, in place of any other to the same network with the same metric.
    pub fn replace(&self, source: IpAddr) -> io::Result<()> {
        let (head, attributes) = self.message.split_at(RTMSG_BYTES);
        let mut start = header(RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE);
        put(&mut start, &head[..8]);
        // The other flags tell the state of the link, and are refused in a request.
        put(&mut start, &(u32_at(head, 8).unwrap_or(0) & RTNH_F_ONLINK).to_ne_bytes());
        let mut end = Request::new();
        // Of two attributes of one kind, the kernel takes the last.
        ip_attribute(&mut end, RTA_PREFSRC, source);
        exchange(&finish([&start, attributes, &end].concat()))
    }
}

/// The first `most` routes that pass the test. Of those to one network, the preferred one comes first.
pub fn routes_where(most: usize, test: &dyn Fn(&Route) -> bool) -> io::Result<Vec<Route>> {
    dump(RTM_GETROUTE, RTMSG_BYTES, most, test, |message| {
        let (&[_, prefix, _, _, table, _, _, kind, ..], attributes) = message.split_first_chunk::<RTMSG_BYTES>()?;
        (kind == RTN_UNICAST).then(|| Route {
            is_default: prefix == 0 && table == RT_TABLE_MAIN,
            index: find(attributes, RTA_OIF).and_then(|bytes| u32_at(bytes, 0)),
            gateway: find(attributes, RTA_GATEWAY).and_then(ip_of),
            source: find(attributes, RTA_PREFSRC).and_then(ip_of),
            message: message.into(),
        })
    })
}

fn ip_of(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Lists objects of a kind. A list that has changed meanwhile may lack entries, and is read again.
fn dump<T>(
    kind: u16,
    body_bytes: usize,
    most: usize,
    test: &dyn Fn(&T) -> bool,
    parse: fn(&[u8]) -> Option<T>,
) -> io::Result<Vec<T>> {
    let mut request = header(kind, NLM_F_DUMP);
    put(&mut request, &[0; IFINFOMSG_BYTES][..body_bytes]);
    let request = finish(request);
    loop {
        let mut found = Vec::new();
        if read_dump(&send(&request)?, &mut |message| {
            found.extend(parse(message).filter(|it| found.len() < most && test(it)))
        })? {
            return Ok(found);
        }
    }
}

/// Passes the body of each message to `show`. False if the dump is inconsistent.
pub(super) fn read_dump(socket: &OwnedFd, show: &mut dyn FnMut(&[u8])) -> io::Result<bool> {
    let mut answer = [0u8; 32 * 1024];
    loop {
        let (length, _) = rustix::net::recv(socket, &mut answer, RecvFlags::empty())?;
        let mut rest = &answer[..length];
        while let Some(body) = u32_at(rest, 0).and_then(|length| rest.get(HEADER_BYTES..length as usize)) {
            match (u16_at(rest, 4), u16_at(rest, 6)) {
                (_, Some(flags)) if flags & NLM_F_DUMP_INTR != 0 => return Ok(false),
                (Some(NLMSG_DONE), _) => return Ok(true),
                (Some(NLMSG_ERROR), _) => acknowledged(rest)?,
                _ => show(body),
            }
            rest = rest.get(HEADER_BYTES + body.len().next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

/// The value of an attribute.
fn find(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let value = attributes.get(4..u16_at(attributes, 0)?.into())?;
        if u16_at(attributes, 2)? == kind {
            return Some(value);
        }
        attributes = attributes.get(4 + value.len().next_multiple_of(4)..)?;
    }
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().copied().map(u16::from_ne_bytes)
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().copied().map(u32::from_ne_bytes)
}

fn link_up_request(index: u32) -> Request {
    let mut request = header(RTM_NEWLINK, 0);
    put(&mut request, &[0, 0, 0, 0]); // ifi_family, padding, ifi_type
    put(&mut request, &index.to_ne_bytes());
    put(&mut request, &IFF_UP.to_ne_bytes());
    put(&mut request, &IFF_UP.to_ne_bytes()); // ifi_change: this flag only
    finish(request)
}

fn address_request(index: u32, ip: IpAddr, prefix: u8) -> Request {
    with_address(header(RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE), index, ip, prefix)
}

fn with_address(mut request: Request, index: u32, ip: IpAddr, prefix: u8) -> Request {
    let family = if ip.is_ipv4() { AF_INET } else { AF_INET6 };
    // Disable duplicate address detection, which would keep an IPv6 address tentative while the cluster waits for it.
    put(&mut request, &[family, prefix, IFA_F_NODAD, 0]);
    put(&mut request, &index.to_ne_bytes());
    ip_attribute(&mut request, IFA_LOCAL, ip);
    ip_attribute(&mut request, IFA_ADDRESS, ip);
    finish(request)
}

fn ip_attribute(request: &mut Request, kind: u16, ip: IpAddr) {
    match ip {
        IpAddr::V4(v4) => attribute(request, kind, &v4.octets()),
        IpAddr::V6(v6) => attribute(request, kind, &v6.octets()),
    }
}

pub(super) fn header(kind: u16, flags: u16) -> Request {
    let mut request = Request::new();
    put(&mut request, &[0; 4]); // length, filled in by `finish`
    put(&mut request, &kind.to_ne_bytes());
    put(&mut request, &(NLM_F_REQUEST | NLM_F_ACK | flags).to_ne_bytes());
    put(&mut request, &1u32.to_ne_bytes()); // sequence
    put(&mut request, &0u32.to_ne_bytes()); // port: the kernel fills it in
    request
}

pub(super) fn attribute(request: &mut Request, kind: u16, value: &[u8]) {
    put(request, &(4 + value.len() as u16).to_ne_bytes());
    put(request, &kind.to_ne_bytes());
    put(request, value);
}

pub(super) fn put(request: &mut Request, bytes: &[u8]) {
    request.extend_from_slice(bytes).expect("four attributes of 16 bytes fit 128 bytes");
}

pub(super) fn finish<R: DerefMut<Target = [u8]>>(mut request: R) -> R {
    let length = request.len() as u32;
    request[..4].copy_from_slice(&length.to_ne_bytes());
    request
}

fn send(request: &[u8]) -> io::Result<OwnedFd> {
    send_by(None, request)
}

/// `None` is the protocol of rtnetlink.
pub(super) fn send_by(protocol: Option<Protocol>, request: &[u8]) -> io::Result<OwnedFd> {
    let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?;
    rustix::net::sendto(&socket, request, SendFlags::empty(), &SocketAddrNetlink::new(0, 0))?;
    Ok(socket)
}

fn exchange(request: &[u8]) -> io::Result<()> {
    let socket = send(request)?;
    let mut answer = [0u8; 512];
    let (length, _) = rustix::net::recv(&socket, &mut answer, RecvFlags::empty())?;
    acknowledged(&answer[..length])
}

/// An NLMSG_ERROR with code 0 is an acknowledgement.
fn acknowledged(answer: &[u8]) -> io::Result<()> {
    let malformed = || io::Error::new(io::ErrorKind::InvalidData, "unexpected rtnetlink reply");
    let field = |at: usize| answer.get(at..at + 4).and_then(|bytes| bytes.try_into().ok());
    let kind = u16::from_ne_bytes(answer.get(4..6).and_then(|bytes| bytes.try_into().ok()).ok_or_else(malformed)?);
    if kind != NLMSG_ERROR {
        return Err(malformed());
    }
    match i32::from_ne_bytes(field(HEADER_BYTES).ok_or_else(malformed)?) {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(-error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_encoded_for_the_kernel() {
        let link = link_up_request(2);
        assert_eq!((link.len(), &link[..4], &link[20..24]), (32, &32u32.to_ne_bytes()[..], &2u32.to_ne_bytes()[..]));
        let address = address_request(2, "10.0.0.5".parse().unwrap(), 24);
        assert_eq!(address.len(), HEADER_BYTES + 8 + 2 * 8);
        assert_eq!(&address[16..20], &[AF_INET, 24, IFA_F_NODAD, 0]);
        assert_eq!(&address[28..32], &[10, 0, 0, 5]);
        assert_eq!(address_request(2, "fd00::5".parse().unwrap(), 64).len(), HEADER_BYTES + 8 + 2 * 20);
    }

    #[test]
    fn a_refusal_of_the_kernel_is_an_error() {
        let mut answer = [0u8; 36];
        answer[4..6].copy_from_slice(&NLMSG_ERROR.to_ne_bytes());
        assert!(acknowledged(&answer).is_ok());
        answer[16..20].copy_from_slice(&(-19i32).to_ne_bytes());
        assert_eq!(acknowledged(&answer).unwrap_err().raw_os_error(), Some(19));
        assert!(acknowledged(&answer[..7]).is_err());
    }
}

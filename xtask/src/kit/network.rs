//! The one IPv4 network of a kit.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::str::FromStr;

use anyhow::{Context, Result, bail, ensure};

/// The smallest network has room for the host, the page and all nodes.
const PREFIXES: RangeInclusive<u8> = 8..=27;
/// The place of the page's floating IP in the network. The nodes follow.
const WEB_AT: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Network {
    base: Ipv4Addr,
    pub prefix: u8,
}

impl Network {
    pub const DEFAULT: Self = Self { base: Ipv4Addr::new(192, 168, 77, 0), prefix: 24 };

    /// The network that has this address.
    pub fn around(ip: IpAddr, prefix: u8) -> Result<Self> {
        let IpAddr::V4(ip) = ip else { bail!("{ip} is not an IPv4 address, which a kit needs") };
        let (shortest, longest) = PREFIXES.into_inner();
        ensure!(PREFIXES.contains(&prefix), "a kit needs a prefix length from {shortest} to {longest}, not {prefix}");
        let is_special = matches!(ip.octets()[0], 0 | 127 | 224..);
        ensure!(!is_special, "machines cannot have an address like {ip}; use a network such as {}", Self::DEFAULT);
        Ok(Self { base: Ipv4Addr::from_bits(ip.to_bits() & !(u32::MAX >> prefix)), prefix })
    }

    /// The address of the host.
    pub fn gateway(self) -> Ipv4Addr {
        self.at(1)
    }

    pub fn usual_web(self) -> Ipv4Addr {
        self.at(WEB_AT)
    }

    pub fn usual_node(self, id: u32) -> Ipv4Addr {
        self.at(WEB_AT + id)
    }

    /// Checks that a node or a service may have this address.
    pub fn free(self, ip: IpAddr, prefix: u8) -> Result<Ipv4Addr> {
        let (first, last) = (self.at(2), self.at((u32::MAX >> self.prefix) - 1));
        match ip {
            IpAddr::V4(ip) if (first..=last).contains(&ip) && prefix == self.prefix => Ok(ip),
            _ => bail!(
                "{ip}/{prefix} is no free address of the kit's network {self}; use one from {first} to {last}, \
                 with /{}",
                self.prefix
            ),
        }
    }

    fn at(self, offset: u32) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.base.to_bits() + offset)
    }
}

impl FromStr for Network {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let parts = text.split_once('/').and_then(|(ip, prefix)| Some((ip.parse().ok()?, prefix.parse().ok()?)));
        let (ip, prefix) = parts.with_context(|| format!("write a network such as {}", Self::DEFAULT))?;
        let network = Self::around(ip, prefix)?;
        ensure!(ip == network.base, "that is an address in a network; write {network}");
        Ok(network)
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.base, self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_and_both_ends_are_not_free() {
        let network: Network = "10.1.2.32/27".parse().unwrap();
        assert_eq!(network.gateway().to_string(), "10.1.2.33");
        let is_free = |last: u8, prefix| network.free([10, 1, 2, last].into(), prefix).is_ok();
        assert_eq!([32, 33, 34, 62, 63].map(|last| is_free(last, 27)), [false, false, true, true, false]);
        assert!(!is_free(40, 24));
        assert!(network.free(network.usual_node(16).into(), 27).is_ok());
    }

    #[test]
    fn other_networks_are_refused() {
        for (text, want) in [
            ("10.0.0.0", "such as 192.168.77.0/24"),
            ("10.0.0.5/24", "write 10.0.0.0/24"),
            ("10.0.0.0/40", "from 8 to 27"),
            ("127.0.0.0/24", "cannot have"),
            ("fd00::/16", "not an IPv4"),
        ] {
            let error = text.parse::<Network>().unwrap_err().to_string();
            assert!(error.contains(want), "{text}: {error}");
        }
    }
}

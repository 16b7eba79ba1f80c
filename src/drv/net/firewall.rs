//! The nftables table that keeps the users and containers of a node from the DLM, which trusts every connection from a
//! node's address. The kernel itself refuses those from other addresses (`addr_to_nodeid` in fs/dlm/lowcomms.c).

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use rustix::net::netlink;

use super::rtnetlink::{NLM_F_DUMP, attribute, finish, header, put, read_dump, send_by};
use crate::base::CRC32C;
use crate::drv::os::program;
use crate::heuristics::Outcome;

/// The TCP port of the kernel's DLM.
pub const DLM_PORT: u16 = 21064;
/// The table as `quorate setup` writes it for the boot.
pub const FILE: &str = "/etc/quorate/dlm.nft";
/// nft may have to load kernel modules.
const LOAD_WITHIN: Duration = Duration::from_secs(30);

// linux/netfilter.h, linux/netfilter/nfnetlink.h, linux/netfilter/nf_tables.h
const NFNL_SUBSYS_NFTABLES: u16 = 10;
const NFT_MSG_GETRULE: u16 = 7;
const NFTA_RULE_TABLE: u16 = 1;
const NFPROTO_INET: u8 = 1;
const NFGENMSG_BYTES: usize = 4;

/// The commands for nft that replace the table, in one transaction.
///
/// The DLM's own sockets have no file, so no test of the user matches them (net/netfilter/nft_meta.c). A table that
/// lacks a node therefore blocks nothing that is needed.
pub fn table(nodes: impl IntoIterator<Item = IpAddr>) -> String {
    let mut to_nodes = String::new();
    for ip in nodes {
        let family = if ip.is_ipv4() { "ip" } else { "ip6" };
        to_nodes += &format!("    {family} daddr {ip} reject with tcp reset\n");
    }
    format!(
        "\
table inet quorate
delete table inet quorate
table inet quorate {{
  chain nodes {{
{to_nodes}  }}
  chain dlm {{
    tcp dport {DLM_PORT} goto nodes
    tcp sport {DLM_PORT} goto nodes
  }}
  chain output {{
    type filter hook output priority filter
    tcp flags & syn == syn meta skuid != 0 goto dlm
  }}
  chain forward {{
    type filter hook forward priority filter
    tcp flags & syn == syn goto dlm
  }}
}}
"
    )
}

/// Replaces the table. Blocks while nft runs. Only one thread may call this.
pub fn load(nodes: &[IpAddr]) -> Result<(), String> {
    let (outcome, output) = program::run_nft(&table(nodes.iter().copied()), LOAD_WITHIN);
    Err(match (outcome, output.first()) {
        (Outcome::Good, _) => return Ok(()),
        (Outcome::Os(libc::ENOENT), _) => "nft is not installed".into(),
        (Outcome::Os(errno), _) => format!("nft does not start: {}", io::Error::from_raw_os_error(errno)),
        (Outcome::Late, _) => "nft hangs".into(),
        (_, Some(line)) => format!("nft says: {}", line.as_str()),
        (_, None) => "nft fails without a message".into(),
    })
}

/// A checksum of the rules that the kernel has in the table; `None` without any. This starts no process.
pub fn checksum() -> io::Result<Option<u32>> {
    let mut request = header(NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETRULE, NLM_F_DUMP);
    put(&mut request, &[NFPROTO_INET, 0, 0, 0]);
    attribute(&mut request, NFTA_RULE_TABLE, b"quorate\0");
    let request = finish(request);
    loop {
        let mut digest = None;
        // The head of a message has a counter of the changes to all tables.
        let is_consistent = read_dump(&send_by(Some(netlink::NETFILTER), &request)?, &mut |rule| {
            digest.get_or_insert(CRC32C.digest()).update(rule.get(NFGENMSG_BYTES..).unwrap_or_default());
        })?;
        if is_consistent {
            return Ok(digest.map(|digest| digest.finalize()));
        }
    }
}

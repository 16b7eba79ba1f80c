//! Writes the firewall table of the DLM, so that a boot has it before any user can log in. The agent keeps it loaded.

use super::system::put;
use crate::admin::machines::step::{Action, Plan};
use crate::admin::machines::survey::{Survey, digest, names};
use crate::config::Cluster;
use crate::drv::net::firewall::{self, FILE};

/// Adds the step that writes and loads the table.
pub(crate) fn plan(machines: &[Survey], cluster: &Cluster, plan: &mut Plan) {
    // Setup installs it only on other machines: a mirror that is down must not hold up a change on a member.
    let lacks_nftables = |machine: &Survey| machine.has("lacks nft") && machine.has("member");
    if let Some(names) = names(machines, &lacks_nftables) {
        plan.warn(format!("Any user of {names} can connect to the DLM. Install nftables there, and run setup again."));
    }
    let table = firewall::table(cluster.nodes.iter().flat_map(|node| &node.addresses).map(|address| address.ip));
    let text = format!("# Written by `quorate setup`. Keeps users and containers from the DLM.\n{table}");
    plan.on_each(machines, "Block access to the DLM by users and containers", Action::Run, &|machine| {
        let is_loaded = machine.one("dlm-table").starts_with(&digest(&text));
        (!is_loaded && !lacks_nftables(machine)).then(|| format!("{}nft -f {FILE}", put(FILE, &text)))
    });
}

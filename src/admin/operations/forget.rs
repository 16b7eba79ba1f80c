//! Stops a node, and makes it an ordinary machine again. The package stays installed.

use crate::admin::machines::remote::quote;
use crate::admin::machines::survey::{Survey, uses_of};
use crate::admin::prepare::volumes::USE_LVMLOCKD;
use crate::admin::text::source::SOURCE;
use crate::config::Cluster;

/// The command that stops the services of a node. Another node takes them over if it can.
pub(crate) const STOP_SERVICES: &str = "systemctl stop quorate-services.service";
/// The command that unmounts all shared file systems, also those that were mounted by hand.
pub(crate) const UNMOUNT: &str = "systemctl stop quorate-active.target\n\
    findmnt -rnt gfs2,ocfs2 -o TARGET,OPTIONS | grep -v lock_nolock | cut -d ' ' -f 1 | tac |\n  \
    while read -r at; do umount \"$(printf %b \"$at\")\" || exit; done";
/// The command that stops the agent, and fails if the agent stays.
pub(crate) const STOP_AGENT: &str = "systemctl stop quorate.service\n\
    quorate stats >/dev/null 2>&1 || [ $? != 3 ] || exit 0\n\
    echo 'The agent is still running. See journalctl -u quorate.'; false";

/// The command that fails while anything uses a data disk, as it may on a machine whose agent has died.
pub(crate) fn expect_unused(machine: &Survey, cluster: &Cluster) -> String {
    let paths: Vec<String> = cluster.data.iter().flat_map(|data| machine.paths_to(&data.device)).collect();
    format!(
        "uses=$(sh -c {})\n[ -z \"$uses\" ] || {{ echo \"A data disk is still in use: ${{uses#use }}\"; false; }}",
        quote(&uses_of(&paths.join(" ")))
    )
}

/// The command that undoes the work of setup, except for the file. The next boot starts no agent.
pub(crate) fn settings() -> String {
    let file = "/etc/lvm/lvmlocal.conf";
    format!("[ ! -e {file} ] || sed -i '\\|^{USE_LVMLOCKD}$|d' {file}\n{}", include_str!("forget.sh"))
}

/// The command that deletes the texts, which have the cluster's secret, and the drafts of interrupted writes.
pub(crate) fn source() -> String {
    format!("cd /etc/quorate; rm -rf texts dropped-secrets *.cred *.new draft-*.toml {SOURCE}~ {SOURCE}; sync")
}

//! The checks of a change that depend on what only this node knows.

use super::refusal::{Refusal, because};
use crate::base::limits::DATA_DISKS_MAX;
use crate::base::{CRC32C, NodeId, NodeSet, Version};
use crate::config::{Cluster, Format, NextSecrets};

/// Why a node with such a name refuses the setting.
pub const CAPITALS: &str = "fencing.evidence: this node's iSCSI initiator name has capitals; write it in small letters \
    in /etc/iscsi/initiatorname.iscsi, and reboot. The target's ACL stays the same";

/// The agent keeps these up to date.
pub struct Local {
    /// The secrets that this node was given for the next change.
    pub next_secrets: Option<NextSecrets>,
    /// See `Sessions::has_capitals`.
    pub has_capitals: bool,
    /// quorate 0.2 has been installed over this agent, and starts next.
    pub has_old_package: bool,
    /// The nodes whose agents were last heard to read format 3.
    new_nodes: NodeSet,
    /// For each data disk, a checksum of the WWID on which this agent has registered; 0 if that is not known.
    wwids: [u32; DATA_DISKS_MAX],
}

fn checksum(wwid: &str) -> u32 {
    CRC32C.checksum(wwid.as_bytes()).max(1)
}

impl Local {
    /// Nothing is known yet.
    pub const UNKNOWN: Local = Local {
        next_secrets: None,
        has_capitals: false,
        has_old_package: false,
        new_nodes: NodeSet::EMPTY,
        wwids: [0; _],
    };

    /// Takes the version of each node's agent.
    pub fn note_versions(&mut self, versions: &[(NodeId, Version)]) {
        let is_new = |(_, version): &&(NodeId, Version)| Format::Three.is_read_by(version);
        self.new_nodes = versions.iter().filter(is_new).map(|(node, _)| *node).collect();
    }

    /// Takes the WWID of each data disk, by its index.
    pub fn note_wwids<'a>(&mut self, wwid_of: impl Fn(usize) -> Option<&'a str>) {
        self.wwids = core::array::from_fn(|index| wwid_of(index).map_or(0, checksum));
    }

    /// Refuses to begin format 3 while a node may run quorate 0.2, which would be locked out, unless `is_off` names it.
    pub fn may_begin_format(&self, running: &Cluster, next: &Cluster, is_off: &str) -> Result<(), Refusal> {
        if next.format <= running.format {
            return Ok(());
        }
        let mut staying = running.nodes.iter().filter(|node| next.node(node.id).is_some());
        let Some(node) = staying.find(|node| !self.new_nodes.contains(node.id) && !node.is_in(is_off)) else {
            return Ok(());
        };
        let name = &node.name;
        Err(because(format_args!(
            "cluster.format: {name} may run quorate 0.2, which cannot read format 3; upgrade {name}, or if it is off, \
             add `--is-off {name}`"
        )))
    }

    /// Refuses to begin a format that this node's next agent could not read.
    pub fn keeps_format_readable(&self, running: &Cluster, next: &Cluster) -> Result<(), Refusal> {
        if self.has_old_package && next.format > running.format {
            return Err(because(
                "cluster.format: quorate 0.2 is installed on this node, and cannot read format 3; first finish the \
                 `quorate cluster upgrade` that has installed it, or upgrade again",
            ));
        }
        Ok(())
    }

    /// Refuses `fencing.evidence` if no login could end this node's sessions. Rule E6.
    pub fn may_give_evidence(&self, next: &Cluster) -> Result<(), Refusal> {
        if next.fencing.evidence && self.has_capitals { Err(because(CAPITALS)) } else { Ok(()) }
    }

    /// Refuses a change that would bind a data disk to another one than this node uses.
    pub fn keeps_disks(&self, running: &Cluster, next: &Cluster) -> Result<(), Refusal> {
        for (at, (index, disk)) in (1..).zip(next.disks()) {
            let is_known = self.wwids[index] != 0 && running.device(index) == Some(&disk.device);
            if let Some(wwid) = disk.recorded_wwid().filter(|wwid| is_known && checksum(wwid) != self.wwids[index]) {
                return Err(because(format_args!(
                    "data[{at}].wwid: on this node {} is not {wwid}, so the nodes may use different disks; attach the \
                     same disk to all. If one disk has several WWIDs, write wwid = \"any\"",
                    disk.device
                )));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::build::Loopback;

    #[test]
    fn format_3_begins_only_if_each_node_is_new_or_said_to_be_off() {
        let plan = Loopback { name: "a", id: 1, nodes: 3, first_port: 9000, key: [7; 32], data: "d", qdisk: None };
        let next = plan.cluster().unwrap();
        let (running, mut local) = (Cluster { format: Format::Two, ..next.clone() }, Local::UNKNOWN);
        let versions = [(1, "0.3.0"), (2, "0.2.0")];
        local.note_versions(&versions.map(|(id, version)| (NodeId::new(id).unwrap(), Version::written(version))));
        for (is_off, named) in [("", "my-vm2 may run"), ("2", "my-vm3 may run")] {
            assert!(local.may_begin_format(&running, &next, is_off).unwrap_err().contains(named));
        }
        assert_eq!(local.may_begin_format(&running, &next, "2,my-vm3"), Ok(()));
        assert_eq!(local.may_begin_format(&running, &running, ""), Ok(()));
        assert_eq!(local.may_begin_format(&next, &next, ""), Ok(()));
    }

    #[test]
    fn format_3_does_not_begin_beside_an_unfinished_downgrade() {
        let plan = Loopback { name: "a", id: 1, nodes: 3, first_port: 9000, key: [7; 32], data: "d", qdisk: None };
        let next = plan.cluster().unwrap();
        let running = Cluster { format: Format::Two, ..next.clone() };
        assert_eq!(Local::UNKNOWN.keeps_format_readable(&running, &next), Ok(()));
        let local = Local { has_old_package: true, ..Local::UNKNOWN };
        assert!(local.keeps_format_readable(&running, &next).unwrap_err().contains("0.2 is installed"));
        assert_eq!(local.keeps_format_readable(&running, &running), Ok(()));
    }
}

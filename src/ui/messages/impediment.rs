//! Why no new view could become active, and the way out.

use core::fmt::{self, Display, Formatter};

use super::services::some_nodes;
use super::{Disk, WithNames};
use crate::cluster::requests::Impediment;

/// Ends with a full stop.
impl Display for WithNames<'_, Impediment> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let WithNames(snapshot, impediment) = *self;
        match impediment {
            Impediment::NoQuorum => f.write_str("this node is not in a cluster with quorum; see `status`."),
            Impediment::Silent(nodes) => write!(
                f,
                "no answer comes from {}, and a change needs all members. Wait until the pause is over, or end the \
                 wait with `node fence {}`.",
                some_nodes(snapshot, nodes),
                nodes.first().map_or("", |node| snapshot.name(node))
            ),
            Impediment::NoDisk(disk) => write!(
                f,
                "{} does not answer, and a change needs a member that has all data disks. Bring the disk back. If \
                 the disk is lost for good, run `recover give-up {}`.",
                WithNames(snapshot, Disk(disk)),
                disk + 1
            ),
            Impediment::ForeignKey(disk) => write!(
                f,
                "{} has a reservation key of another cluster, which blocks every change while a node is missing. \
                 Remove that key first: see `explain fence-blocked`.",
                WithNames(snapshot, Disk(disk))
            ),
        }
    }
}

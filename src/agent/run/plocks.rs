//! Keeps the thread of POSIX locks up to date, and takes its reports.

use super::Agent;
use crate::agent::machine::Machine;
use crate::base::NodeSet;
use crate::cluster::leaving::Leaving;
use crate::cluster::plocks::Membership;
use crate::drv::os::clock;
use crate::ui::AgentEvent;

impl Agent {
    pub(super) fn take_plocks(&mut self) {
        let Agent { plocks: Some(thread), plock_report, node, machine, cluster, event_log, leaving, .. } = self else {
            return;
        };
        let Machine { lockspaces, peers, .. } = &**machine;
        let now_ms = clock::boottime_ms();
        let followed = node.followed().filter(|_| *leaving != Leaving::Gone);
        let membership = Membership {
            incarnation: node.incarnation(),
            view: followed.map(|(view, _)| *view),
            active: followed.is_some_and(|(_, active)| active),
            nodes: cluster.nodes.len() as u32,
        };
        let members = followed.map_or(NodeSet::EMPTY, |(view, _)| view.members);
        thread.follow(now_ms, &membership, || peers.contacts(cluster, members));
        if let Some(lockspaces) = lockspaces {
            thread.follow_lockspaces(lockspaces.states().iter().map(|entry| entry.name.id()).collect());
        }
        thread.collect(now_ms, plock_report, &mut |notice| event_log.record(now_ms, AgentEvent::Plock(notice)));
    }
}

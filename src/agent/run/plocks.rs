//! Passes POSIX lock requests and answers between the kernel, the peers and `cluster::plocks`.

use super::Agent;
use crate::agent::dlm::lockspaces::Lockspaces;
use crate::agent::dlm::lockspaces::table::ENTRIES_MAX;
use crate::agent::machine::Machine;
use crate::agent::operator::event_log::EventLog;
use crate::agent::workload::leaving::Leaving;
use crate::base::{Incarnation, NodeId, NodeSet, Plock, PlockRequest, PlockResult};
use crate::drv::os::clock;
use crate::wire::Message;

impl Agent {
    /// Would `take_plocks` take a request of the kernel?
    pub(super) fn takes_plock_requests(&self) -> bool {
        self.leaving != Leaving::Gone && self.plocks.client.has_room()
    }

    /// Processes the kernel's requests, and sends the pending messages.
    pub(super) fn take_plocks(&mut self) {
        if self.leaving == Leaving::Gone {
            return;
        }
        self.follow_plocks();
        let Agent { plocks, machine, joined, event_log, .. } = self;
        let Machine { lockspaces, peers, incarnation, .. } = &mut **machine;
        if let Some(lockspaces) = lockspaces {
            let now: heapless::Vec<u32, ENTRIES_MAX> =
                lockspaces.states().iter().map(|entry| entry.name.id()).collect();
            joined.iter().filter(|id| !now.contains(id)).for_each(|id| plocks.client.leave_lockspace(*id));
            *joined = now;
            while plocks.client.has_room()
                && let Some((request, lock)) = lockspaces.take_request()
            {
                plocks.client.request(request, &lock);
            }
        }
        plocks.turn(
            clock::boottime_ms(),
            &mut |to, message| peers.send(NodeSet::of(to), *incarnation, message),
            &mut answers(lockspaces.as_ref(), event_log),
        );
    }

    /// Processes a message about POSIX locks. It must be evaluated with the core's current view.
    pub(super) fn plock_frame(&mut self, from: (NodeId, Incarnation), message: &Message) {
        self.follow_plocks();
        let Agent { plocks, machine, event_log, .. } = self;
        let mut answer = answers(machine.lockspaces.as_ref(), event_log);
        plocks.frame(clock::boottime_ms(), from, message, &mut answer);
    }

    fn follow_plocks(&mut self) {
        let (view, active) = match self.node.followed() {
            Some((view, active)) => (Some(view), active),
            None => (None, false),
        };
        self.plocks.follow(clock::boottime_ms(), self.node.incarnation(), view, active);
    }
}

/// Passes answers to the kernel, and logs those with ENOLCK as events.
fn answers(lockspaces: Option<&Lockspaces>, event_log: &mut EventLog) -> impl FnMut(PlockRequest, &Plock, PlockResult) {
    move |request, lock, result| {
        if result == PlockResult::NoRoom {
            event_log.note_plock_refused(clock::boottime_ms(), matches!(request, PlockRequest::Unlock { .. }));
        }
        if let Some(lockspaces) = lockspaces {
            lockspaces.answer(request, lock, result);
        }
    }
}

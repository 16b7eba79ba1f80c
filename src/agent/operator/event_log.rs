//! The agent's event log: the core's events and those of the agent, in a single order.

use crate::base::limits::SERVICES_MAX;
use crate::base::trace::Ring;
use crate::base::{ConfigStamp, NodeId, ServiceId, Text};
use crate::cluster::requests::Departure;
use crate::cluster::trace::Trace;
use crate::config::Cluster;
use crate::heuristics::Note;
use crate::ui::input::request::{Request, ServiceName};
use crate::ui::level::Level;
use crate::ui::{AgentEvent, Mismatch};

/// An alarm that repeats within this time is still the same occurrence: a clone raises one with every frame.
const SAME_ALARM_MS: u64 = 2_000;

/// The event log as shown on consoles and to clients.
pub struct EventLog {
    ring: Ring<AgentEvent>,
    /// Number and repeat count of the last entry copied from the core's log.
    taken: Option<(u64, u32)>,
    /// Number of keys that this node has preempted.
    preempts: u64,
    /// How often a data disk was found without its keys or its reservation.
    pub lost_reservations: u64,
    /// When an alarm was last raised.
    alarm_ms: u64,
    /// The names of recently configured services, oldest first. Entries have only ids, and may outlive a service.
    service_names: heapless::Vec<ServiceName, { 2 * SERVICES_MAX }>,
}

impl EventLog {
    /// An empty log.
    pub const fn new() -> EventLog {
        EventLog {
            ring: Ring::new(),
            taken: None,
            preempts: 0,
            lost_reservations: 0,
            alarm_ms: 0,
            service_names: heapless::Vec::new(),
        }
    }

    /// Number of keys that this node has preempted.
    pub fn preempts(&self) -> u64 {
        self.preempts
    }

    /// The names of the services that entries may refer to.
    pub fn service_names(&self) -> &[ServiceName] {
        &self.service_names
    }

    /// Remembers the names of this configuration's services.
    pub fn learn_service_names(&mut self, cluster: &Cluster) {
        for name in cluster.services.iter().filter_map(|service| ServiceName::of(&service.name)) {
            self.service_names.retain(|known| *known != name);
            if self.service_names.is_full() {
                self.service_names.remove(0);
            }
            // Cannot fail, because there is room now.
            let _ = self.service_names.push(name);
        }
    }

    /// The entries.
    pub fn ring(&self) -> &Ring<AgentEvent> {
        &self.ring
    }

    /// Logs an event that may be an alarm. Each occurrence of an alarm gets its own entry, because only new entries
    /// reach the log and the hooks.
    pub fn record(&mut self, at_ms: u64, what: AgentEvent) {
        let is_alarm = Level::of(&what) == Level::Alarm;
        if is_alarm && at_ms > core::mem::replace(&mut self.alarm_ms, at_ms) + SAME_ALARM_MS {
            self.ring.push(at_ms, what);
        } else {
            self.ring.record(at_ms, what);
        }
    }

    /// Logs an event of the heuristics.
    pub fn note(&mut self, now_ms: u64, note: Note) {
        self.ring.record(now_ms, AgentEvent::Heuristics(note));
    }

    /// Logs an operator request.
    pub fn note_request(&mut self, now_ms: u64, request: Request) {
        self.ring.record(now_ms, AgentEvent::Requested(request));
    }

    /// Logs that an operator has applied a configuration.
    pub fn note_applied(&mut self, now_ms: u64, config: ConfigStamp) {
        self.ring.record(now_ms, AgentEvent::Applied(config));
    }

    /// Logs that the cluster uses the publicly known example key.
    pub fn note_example_key(&mut self, now_ms: u64) {
        self.ring.record(now_ms, AgentEvent::ExampleKey);
    }

    /// Logs that the frames of a node are refused.
    pub fn note_mismatch(&mut self, now_ms: u64, node: NodeId, why: Mismatch) {
        self.record(now_ms, AgentEvent::Mismatch(node, why));
    }

    /// Logs a line from an operation on a resource.
    pub fn note_output(&mut self, now_ms: u64, service: ServiceId, line: &[u8]) {
        self.ring.record(now_ms, AgentEvent::OutputLine(service, Text::of(line)));
    }

    /// Logs the departures that an activation at this time has completed.
    fn note_fenced(&mut self, at_ms: u64, departures: &[Departure]) {
        for departure in departures.iter().filter(|departure| departure.activated_ms == Some(at_ms)) {
            // Two views can be activated within one millisecond.
            if !self.ring.iter().any(|entry| entry.what == AgentEvent::Fenced(*departure)) {
                self.ring.push(at_ms, AgentEvent::Fenced(*departure));
            }
        }
    }

    /// Copies new entries of the core's log. Call this after every step, so that agent events caused by the step are
    /// logged after the core's.
    pub fn take_over(&mut self, traces: &Ring<Trace>, departures: &[Departure], now_ms: u64) {
        let (from, known) = self.taken.unwrap_or((0, 0));
        for entry in traces.since(from) {
            let before = if self.taken.is_some() && entry.number == from { known } else { 0 };
            if matches!(entry.what, Trace::Preempted { .. }) {
                self.preempts += u64::from(entry.times - before);
            }
            if matches!(entry.what, Trace::ReservationLost { .. }) {
                self.lost_reservations += u64::from(entry.times - before);
            }
            if before == 0 && matches!(entry.what, Trace::Activated(..)) {
                self.note_fenced(entry.at_ms, departures);
            }
            // Repeats of the core's newest entry are stamped with the current time.
            let at_ms = if before == 0 { entry.at_ms } else { now_ms };
            (before..entry.times).for_each(|_| self.record(at_ms, AgentEvent::Core(entry.what)));
            self.taken = Some((entry.number, entry.times));
        }
    }
}

impl Default for EventLog {
    fn default() -> EventLog {
        EventLog::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_that_returns_gets_a_new_entry() {
        let node = NodeId::new(2).unwrap();
        for (trace, want) in [
            (Trace::QdiskRepaired(None), &[3, 1][..]),
            (Trace::CloneNode(node), &[3, 1]),
            (Trace::ConfirmedOff(node, crate::base::Incarnation(1)), &[3, 1]),
            (Trace::QdiskHung, &[4]),
        ] {
            let (mut traces, mut event_log) = (Ring::new(), EventLog::new());
            for now_ms in [10_000, 11_500, 13_000, 16_000] {
                traces.record(now_ms, trace);
                event_log.take_over(&traces, &[], now_ms);
            }
            assert_eq!(event_log.ring().iter().map(|entry| entry.times).collect::<Vec<_>>(), want, "{trace:?}");
        }
    }

    #[test]
    fn both_event_logs_are_merged_in_order() {
        let (mut traces, mut event_log) = (Ring::new(), EventLog::new());
        let up = Note::Up { heuristic: 0 };
        traces.record(1, Trace::Quorate);
        traces.record(2, Trace::Quorate);
        event_log.take_over(&traces, &[], 2);
        event_log.note(3, up);
        event_log.take_over(&traces, &[], 3);
        traces.record(4, Trace::Quorate);
        traces.record(5, Trace::QdiskUp);
        event_log.take_over(&traces, &[], 5);
        let entries: Vec<_> = event_log.ring().iter().map(|entry| (entry.at_ms, entry.times, entry.what)).collect();
        let core = AgentEvent::Core;
        let want = [
            (1, 2, core(Trace::Quorate)),
            (3, 1, AgentEvent::Heuristics(up)),
            (5, 1, core(Trace::Quorate)),
            (5, 1, core(Trace::QdiskUp)),
        ];
        assert_eq!(entries, want);
    }
}

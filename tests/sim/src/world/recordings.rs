//! Recordings: all frames of some period, replayed later or to another cluster. An attacker needs no key for that.

use std::rc::Rc;

use super::datagram::{Datagram, Sealed};
use super::{Due, World};
use crate::queue::Micros;
use crate::rng::Rng;

/// Frames in the order in which they were sent.
#[derive(Debug, Clone, Default)]
pub struct Recording {
    begun: Micros,
    frames: Vec<(Micros, Rc<Sealed>)>,
    /// Recorded in another cluster with the same key and configuration.
    of_a_copy: bool,
    /// Replayed without forging the senders' addresses.
    foreign: bool,
}

/// The maximum number of frames in a recording.
const FRAMES_MAX: usize = 50_000;
/// The maximum number of frames that an attacker replays at once.
const PLAYED_AT_ONCE: u64 = 20;

impl World {
    /// A copy of this cluster, made before its first boot and booted this much later: the same key, other nonces,
    /// higher incarnations.
    pub fn copy_booted_later(&self, later_s: i64) -> World {
        assert_eq!(self.now, 0, "machines are copied before they boot");
        let mut copy = self.clone();
        copy.rng = Rng::new(self.options.seed ^ 0x5157_4f52_4d00_0061);
        copy.machines.iter_mut().for_each(|machine| machine.wall_off_s = later_s);
        copy
    }

    /// Runs for this time and records all frames.
    pub fn record_for(&mut self, time: Micros) -> Recording {
        self.begin_recording();
        self.run_to(self.now + time);
        self.net.recording.take().expect("recording was started")
    }

    pub(super) fn begin_recording(&mut self) {
        self.net.recording = Some(Recording { begun: self.now, ..Recording::default() });
    }

    pub(super) fn record(&mut self, sealed: Rc<Sealed>) {
        if let Some(recording) = self.net.recording.as_mut().filter(|recording| recording.frames.len() < FRAMES_MAX) {
            recording.frames.push((self.now, sealed.clone()));
        }
        self.net.recorded = Some(sealed);
    }

    /// Replays a recording at its original pace. Each frame goes to its original receiver.
    pub fn play_recording(&mut self, recording: &Recording) {
        self.play_recording_after(recording, 0);
    }

    /// Replays a recording at its original pace, starting after this time.
    pub fn play_recording_after(&mut self, recording: &Recording, after: Micros) {
        let begun = recording.begun;
        self.play_when(recording, |at| after + at - begun);
    }

    /// Replays all frames of a recording at one moment.
    pub fn play_at_once(&mut self, recording: &Recording, after: Micros) {
        self.play_when(recording, |_| after);
    }

    fn play_when(&mut self, recording: &Recording, when: impl Fn(Micros) -> Micros) {
        for (at, sealed) in &recording.frames {
            let to = sealed.emitted.to.index();
            // No node of this world sent the frames of a copy, so the checkers must not know them.
            let foreign = recording.foreign;
            let datagram = match recording.of_a_copy {
                true => Datagram { network: 0, sealed: None, altered: Some(sealed.bytes.clone()), foreign },
                false => Datagram { network: 0, sealed: Some(sealed.clone()), altered: None, foreign },
            };
            self.queue.push(self.now + when(*at), Due::Frame(datagram, to));
        }
    }

    /// The attacker replays a few consecutive frames of its recording. From time to time it begins a new one.
    pub(super) fn play_some(&mut self) {
        let begins = self.rng.below(100) == 0;
        match &self.net.recording {
            Some(recording) if !begins && !recording.frames.is_empty() => {
                let first = self.rng.below(recording.frames.len() as u64) as usize;
                let foreign = self.rng.coin();
                let some: Vec<Rc<Sealed>> = recording.frames[first..]
                    .iter()
                    .take(PLAYED_AT_ONCE as usize)
                    .map(|(_, sealed)| sealed.clone())
                    .collect();
                for sealed in some {
                    let to = sealed.emitted.to.index();
                    self.counters.frames_forged += 1;
                    self.frame_arrives(Datagram { network: 0, sealed: Some(sealed), altered: None, foreign }, to);
                }
            }
            _ => self.begin_recording(),
        }
    }
}

impl Recording {
    /// Marks the recording as one of another cluster.
    pub fn of_another_cluster(self) -> Recording {
        Recording { of_a_copy: true, ..self }
    }

    /// Makes the frames come from an address that belongs to no node.
    pub fn from_a_foreign_address(self) -> Recording {
        Recording { foreign: true, ..self }
    }

    /// Keeps only the frames of this node.
    pub fn sent_by(mut self, node: quorate::base::NodeId) -> Recording {
        self.frames.retain(|(_, sealed)| sealed.emitted.from == node);
        self
    }

    /// The frames that were sent to this node.
    pub(super) fn frames_for(&self, node: quorate::base::NodeId) -> impl Iterator<Item = &[u8]> {
        self.frames.iter().filter(move |(_, sealed)| sealed.emitted.to == node).map(|(_, sealed)| &*sealed.bytes)
    }

    /// The number of frames.
    #[allow(clippy::len_without_is_empty)] // only len() is needed
    pub fn len(&self) -> usize {
        self.frames.len()
    }
}

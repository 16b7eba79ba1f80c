//! The fresh check: the coordinator makes sure that its committed view is still the newest one.
//!
//! If the view holds the quorum disk, a cycle on the disk shows whether a higher term was promised. Otherwise a quorum
//! has to accept the view once more.

use super::node::Node;
use super::proposer_state::{Check, Leading};
use super::step::Step;
use super::votes::{Ballot, is_quorum};
use crate::base::{Proposal, View};
use crate::wire::Message;

impl Node {
    /// Advances the fresh check selected by `which`. Returns true once it has succeeded.
    pub(super) fn fresh_check(&mut self, which: impl Fn(&mut Leading) -> &mut Check, step: &mut Step<'_>) -> bool {
        let Some(view) = self.led_view() else { return false };
        let Some(check) = self.proposer.leading_mut().map(|leading| *which(leading)) else { return false };
        let next = match check {
            Check::Done => return true,
            Check::Idle if view.holds_qdisk => Check::Qdisk { version: step.slot_changed() },
            Check::Idle => self.ask_round(&view, step),
            Check::Qdisk { version } if self.qdisk_confirms(&view, version) => Check::Done,
            Check::Round { ballot, .. } if is_quorum(&self.settings, ballot, false) => Check::Done,
            Check::Qdisk { .. } | Check::Round { .. } => return false,
        };
        if let Some(leading) = self.proposer.leading_mut() {
            *which(leading) = next;
        }
        step.progressed = true;
        next == Check::Done
    }

    /// The committed view as a proposal. The base is unknown if the acceptor holds a later, withdrawn proposal.
    fn committed_proposal(&self, view: &View) -> Proposal {
        let held = self.acceptor.accepted().filter(|held| held.view.id == view.id);
        Proposal { view: *view, base: held.and_then(|held| held.base) }
    }

    /// Asks all live nodes to accept the committed view again.
    fn ask_round(&mut self, view: &View, step: &mut Step<'_>) -> Check {
        let Some(leading) = self.proposer.leading_mut() else { return Check::Idle };
        leading.round += 1;
        let round = leading.round;
        let mut ballot = Ballot::default();
        ballot.add(self.me(), true);
        step.send(self.peers.alive(), Message::Accept { round, proposal: self.committed_proposal(view) });
        Check::Round { round, id: view.id, ballot }
    }

    /// Retransmits unanswered fresh-check requests and unacknowledged commits. Called with every heartbeat.
    pub(super) fn repeat_checks(&self, step: &mut Step<'_>) {
        let (Some(view), Some(leading)) = (self.led_view(), self.proposer.leading()) else { return };
        let proposal = self.committed_proposal(&view);
        for check in [leading.release.before_fencing, leading.release.before_release, leading.joining.check] {
            if let Check::Round { round, ballot, .. } = check {
                let to = self.peers.alive().without(ballot.warm.union(ballot.cold));
                step.send(to, Message::Accept { round, proposal });
            }
        }
        let missing = self.unacknowledged(&view).intersection(self.peers.alive());
        if !missing.is_empty() {
            step.send(missing, Message::Commit { view, phase: self.committed_phase });
        }
    }
}

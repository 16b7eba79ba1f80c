//! The proposer: the promises for a new term, the proposal under vote, and the progress of the committed view towards
//! its activation.
//!
//! A *leadership check* proves that no quorum had promised a higher term when the check began. For that a quorum has to
//! confirm the view once more: the quorum disk by a cycle, and other nodes by a round of acceptances.

use crate::base::limits::DATA_DISKS_MAX;
use crate::base::{DiskSet, Incarnation, Incarnations, NodeId, NodeSet, Proposal, Term, View, ViewId};
use crate::cluster::event::Op;
use crate::cluster::votes::Votes;

/// This node as a proposer.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Proposer {
    role: Role,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Role {
    /// It follows a coordinator, or waits until it may propose.
    Idle,
    /// Phase 1: it has asked for promises of a new term.
    Preparing(Preparing),
    /// A quorum has promised its term. All further views of this term need phase 2 only.
    Leading(Leading),
}

/// One request to all acceptors, and the answers to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Tally {
    /// When it was first sent.
    pub since_ms: u64,
    /// The first version of this node's slot that contains the term or the proposal.
    pub version: u64,
    /// The nodes that agreed.
    pub votes: Votes,
}

/// Phase 1: the promises for one term.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Preparing {
    term: Term,
    tally: Tally,
    /// Only a READ KEYS issued after this operation counts for this term.
    keys_after: Op,
    /// The incarnation in which each node promised; 0 if it did not.
    incarnations: Incarnations,
    base: Option<View>,
    base_abandoned: bool,
}

impl Preparing {
    pub fn term(&self) -> Term {
        self.term
    }

    pub fn tally(&self) -> Tally {
        self.tally
    }

    /// Only a READ KEYS issued after this operation counts for this term.
    pub fn keys_after(&self) -> Op {
        self.keys_after
    }

    /// The highest view in the promises. The new view has to follow it.
    pub fn base(&self) -> Option<&View> {
        self.base.as_ref()
    }

    /// Was that view abandoned after a promise had shown it?
    pub fn has_lost_its_base(&self) -> bool {
        self.base_abandoned
    }
}

/// Phase 2: the views of a term that was won.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Leading {
    term: Term,
    /// As in `Preparing`.
    incarnations: Incarnations,
    base: Option<View>,
    /// Highest sequence number proposed in this term. That of an abandoned proposal is not used again.
    sequence: u64,
    /// Number of the last round of `Message::Accept`.
    round: u32,
    /// The proposal that is neither committed nor abandoned, with its round. Only acceptances of that round count.
    outstanding: Option<(Proposal, u32, Tally)>,
    /// Number of proposals abandoned since the last committed one.
    failures: u32,
    activation: Activation,
}

impl Leading {
    pub fn term(&self) -> Term {
        self.term
    }

    /// The view that the next one follows.
    pub fn base(&self) -> Option<&View> {
        self.base.as_ref()
    }

    /// The highest sequence number of the base and of all proposals in this term.
    pub fn last_sequence(&self) -> u64 {
        self.base().map_or(0, |base| base.id.sequence).max(self.sequence)
    }
}

/// Progress from the commit of a view to its activation, and the joins after that.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Activation {
    id: ViewId,
    since_ms: u64,
    /// When the proof last made progress, and the disks on which it has been complete.
    progress: (u64, DiskSet),
    /// Indexed by `CheckFor`.
    checks: [Check; 3],
    /// Per data disk: only a READ KEYS issued after this operation counts as proof. `None` until the check has passed.
    keys_after: Option<[Op; DATA_DISKS_MAX]>,
    was_proven: bool,
    /// The members whose reports are answered together, and the last operation before their round began.
    joiners: (NodeSet, Op),
}

impl Activation {
    fn new(id: ViewId, now_ms: u64) -> Activation {
        Activation {
            id,
            since_ms: now_ms,
            progress: (now_ms, DiskSet::EMPTY),
            checks: [Check::Idle; 3],
            keys_after: None,
            was_proven: false,
            joiners: (NodeSet::EMPTY, 0),
        }
    }

    /// The last view that this node has committed in its term; `ViewId::ZERO` before the first.
    pub fn id(&self) -> ViewId {
        self.id
    }

    /// When the view was committed, or the checks were last discarded.
    pub fn since_ms(&self) -> u64 {
        self.since_ms
    }

    /// When the proof last made progress.
    pub fn progress_ms(&self) -> u64 {
        self.progress.0
    }

    pub fn check(&self, which: CheckFor) -> Check {
        self.checks[which as usize]
    }

    pub fn checks(&self) -> [Check; 3] {
        self.checks
    }

    /// Only a READ KEYS issued after this operation counts as proof on this disk.
    pub fn keys_after(&self, index: usize) -> Op {
        self.keys_after.expect("B1: the proof follows a leadership check")[index]
    }

    /// Was the view proven on every disk at least once?
    pub fn was_proven(&self) -> bool {
        self.was_proven
    }

    /// While members wait for an answer: only a READ KEYS issued after this operation counts for them.
    pub fn joiners_keys_after(&self) -> Option<Op> {
        let (nodes, keys_after) = self.joiners;
        (!nodes.is_empty()).then_some(keys_after)
    }
}

/// The purpose of a leadership check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckFor {
    /// Between this node's last REGISTER and the first PREEMPT.
    Fencing,
    /// Between the proof and the activation.
    Activation,
    /// Between the reports of members and the answers that open their gates.
    Joining,
}

/// A leadership check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Check {
    /// Not begun.
    Idle,
    /// Waits for a quorum.
    Pending {
        /// If the view holds the quorum disk: a cycle has to write this version of this node's slot, or a later one.
        version: Option<u64>,
        /// If other nodes are asked: only their acceptances of this round count.
        round: Option<u32>,
        /// This node, and those that have accepted.
        votes: Votes,
    },
    /// Successful.
    Done,
}

impl Proposer {
    pub fn new() -> Proposer {
        Proposer { role: Role::Idle }
    }

    /// The term that this node asks for or leads.
    pub fn term(&self) -> Option<Term> {
        self.preparing().map(Preparing::term).or(self.leading().map(Leading::term))
    }

    pub fn is_idle(&self) -> bool {
        matches!(self.role, Role::Idle)
    }

    pub fn preparing(&self) -> Option<&Preparing> {
        if let Role::Preparing(preparing) = &self.role { Some(preparing) } else { None }
    }

    pub fn leading(&self) -> Option<&Leading> {
        if let Role::Leading(leading) = &self.role { Some(leading) } else { None }
    }

    fn leading_mut(&mut self) -> &mut Leading {
        let Role::Leading(leading) = &mut self.role else { panic!("only a node that has won a term leads") };
        leading
    }

    /// The incarnation in which a node has promised this node's term; 0 if it has not.
    pub fn promised_in(&self, node: NodeId) -> Incarnation {
        match &self.role {
            Role::Idle => Incarnation::NONE,
            Role::Preparing(Preparing { incarnations, .. }) | Role::Leading(Leading { incarnations, .. }) => {
                incarnations.of(node)
            }
        }
    }

    /// The proposal that is neither committed nor abandoned, its round, and the acceptances.
    pub fn outstanding(&self) -> Option<&(Proposal, u32, Tally)> {
        self.leading()?.outstanding.as_ref()
    }

    /// The progress of the last view that this node has committed.
    pub fn activation(&self) -> Option<&Activation> {
        Some(&self.leading()?.activation)
    }

    /// Gives up the term. Returns the proposal that has to be abandoned.
    pub fn resign(&mut self) -> Option<ViewId> {
        let outstanding = self.outstanding().map(|(proposal, ..)| proposal.view.id);
        self.role = Role::Idle;
        outstanding
    }

    // ---- phase 1 ----------------------------------------------------------------------------------------------------

    /// Begins a term. `version`: the first version of this node's slot that contains it.
    pub fn begin(&mut self, term: Term, version: u64, keys_after: Op, now_ms: u64) {
        assert!(self.term() < Some(term), "a node's terms grow");
        assert!(self.outstanding().is_none(), "a proposal is committed or abandoned before the next term");
        let (tally, incarnations) = (Tally { since_ms: now_ms, version, votes: Votes::default() }, Incarnations::NONE);
        let preparing = Preparing { term, tally, keys_after, incarnations, base: None, base_abandoned: false };
        self.role = Role::Preparing(preparing);
    }

    /// Counts a promise that shows the view `shown`. Returns when it was first asked for; `None` if this node does not
    /// ask for that term.
    pub fn count_promise(
        &mut self,
        term: Term,
        (from, incarnation): (NodeId, Incarnation),
        warm: bool,
        shown: Option<&View>,
    ) -> Option<u64> {
        let Role::Preparing(preparing) = &mut self.role else { return None };
        if preparing.term != term {
            return None;
        }
        preparing.tally.votes.add(from, warm);
        preparing.incarnations.0[from.index()] = incarnation;
        preparing.base = higher(preparing.base.as_ref(), shown).copied();
        Some(preparing.tally.since_ms)
    }

    /// A view was abandoned, and so is no base.
    pub fn abandoned(&mut self, id: ViewId) {
        if let Role::Preparing(preparing) = &mut self.role {
            preparing.base_abandoned |= preparing.base.is_some_and(|base| base.id == id);
        }
    }

    /// A quorum has promised the term. Its first view follows `base`.
    pub fn win(&mut self, base: Option<View>, now_ms: u64) {
        let Preparing { term, incarnations, .. } = *self.preparing().expect("a term is won by its promises");
        let activation = Activation::new(ViewId::ZERO, now_ms);
        let leading =
            Leading { term, incarnations, base, sequence: 0, round: 0, outstanding: None, failures: 0, activation };
        self.role = Role::Leading(leading);
    }

    // ---- phase 2 ----------------------------------------------------------------------------------------------------

    /// Puts a proposal to the vote, and returns its round. `version`: the first version of this node's slot that
    /// contains it.
    pub fn propose(&mut self, proposal: &Proposal, version: u64, now_ms: u64) -> u32 {
        let (leading, id) = (self.leading_mut(), proposal.view.id);
        assert!(leading.outstanding.is_none(), "one proposal at a time");
        assert!(id.term == leading.term && id.sequence > leading.last_sequence(), "I1: no two views have one name");
        leading.sequence = id.sequence;
        leading.round += 1;
        let tally = Tally { since_ms: now_ms, version, votes: Votes::default() };
        leading.outstanding = Some((*proposal, leading.round, tally));
        leading.round
    }

    /// Counts an acceptance of the proposal. Returns when it was first asked for; `None` if it is of another round.
    pub fn count_acceptance(&mut self, from: NodeId, warm: bool, round: u32, id: ViewId) -> Option<u64> {
        let outstanding = self.leading_mut().outstanding.as_mut();
        let (.., tally) = outstanding.filter(|(proposal, asked, _)| *asked == round && proposal.view.id == id)?;
        tally.votes.add(from, warm);
        Some(tally.since_ms)
    }

    /// The proposal is committed, and the base of the next one.
    pub fn commit(&mut self, now_ms: u64) {
        let leading = self.leading_mut();
        let (Proposal { view, .. }, ..) = leading.outstanding.take().expect("a proposal is committed once");
        (leading.failures, leading.base, leading.activation) = (0, Some(view), Activation::new(view.id, now_ms));
    }

    /// The proposal is abandoned. Returns how many were since the last committed one.
    pub fn fail(&mut self) -> u32 {
        let leading = self.leading_mut();
        leading.outstanding = None;
        leading.failures += 1;
        leading.failures
    }

    // ---- leadership checks ------------------------------------------------------------------------------------------

    /// Begins a check. `version`: see `Check::Pending`. Returns the number of its round if it `asks_nodes`.
    pub fn begin_check(&mut self, which: CheckFor, me: NodeId, version: Option<u64>, asks_nodes: bool) -> Option<u32> {
        let leading = self.leading_mut();
        leading.round += u32::from(asks_nodes);
        let (round, votes) = (asks_nodes.then_some(leading.round), Votes { warm: NodeSet::of(me), ..Votes::default() });
        leading.activation.checks[which as usize] = Check::Pending { version, round, votes };
        round
    }

    /// Counts an acceptance for a check. False if none has that round.
    pub fn count_check_acceptance(&mut self, from: NodeId, warm: bool, of_round: u32, id: ViewId) -> bool {
        let activation = &mut self.leading_mut().activation;
        let votes = activation.checks.iter_mut().find_map(|check| match check {
            Check::Pending { round, votes, .. } if *round == Some(of_round) && activation.id == id => Some(votes),
            _ => None,
        });
        votes.map(|votes| votes.add(from, warm)).is_some()
    }

    pub fn pass_check(&mut self, which: CheckFor) {
        self.leading_mut().activation.checks[which as usize] = Check::Done;
    }

    /// Restarts the proof and all checks. A long stall and an UNREGISTER of this node both invalidate earlier results.
    pub fn forget_checks(&mut self, now_ms: u64) {
        if let Role::Leading(leading) = &mut self.role {
            leading.activation = Activation::new(leading.activation.id, now_ms);
        }
    }

    // ---- from the commit to the activation --------------------------------------------------------------------------

    /// Begins the proof, unless it has begun. Keys that were read up to the operation `op` do not count. Rule R16.
    pub fn begin_proof(&mut self, op: Op) -> &Activation {
        let activation = &mut self.leading_mut().activation;
        activation.keys_after.get_or_insert([op; DATA_DISKS_MAX]);
        activation
    }

    /// The PREEMPT `op` has returned. Even if it failed, the keys have to be read again, and the proof starts again.
    pub fn record_preempt(&mut self, index: usize, op: Op) {
        let Role::Leading(Leading { activation, .. }) = &mut self.role else { return };
        if let Some(keys_after) = &mut activation.keys_after {
            keys_after[index] = keys_after[index].max(op);
        }
        activation.checks[CheckFor::Activation as usize] = Check::Idle;
    }

    /// The proof waits for something that no other coordinator would get sooner.
    pub fn excuse_delay(&mut self, now_ms: u64) {
        self.leading_mut().activation.progress.0 = now_ms;
    }

    /// The proof is complete on these disks. Each counts as progress once.
    pub fn record_fenced(&mut self, fenced: DiskSet, now_ms: u64) {
        let (at_ms, before) = &mut self.leading_mut().activation.progress;
        if !fenced.is_subset(*before) {
            (*at_ms, *before) = (now_ms, before.union(fenced));
        }
    }

    /// The proof is complete. True the first time.
    pub fn mark_proven(&mut self) -> bool {
        !core::mem::replace(&mut self.leading_mut().activation.was_proven, true)
    }

    // ---- joins ------------------------------------------------------------------------------------------------------

    /// Begins to answer the reports of these members, with a new check and with keys that are read after `keys_after`.
    pub fn begin_joins(&mut self, nodes: NodeSet, keys_after: Op) {
        let activation = &mut self.leading_mut().activation;
        (activation.joiners, activation.checks[CheckFor::Joining as usize]) = ((nodes, keys_after), Check::Idle);
    }

    /// Leaves a member to the next round.
    pub fn postpone_join(&mut self, node: NodeId) {
        if let Role::Leading(leading) = &mut self.role {
            leading.activation.joiners.0.remove(node);
        }
    }

    /// Ends the round, and returns its members.
    pub fn end_joins(&mut self) -> NodeSet {
        core::mem::take(&mut self.leading_mut().activation.joiners.0)
    }
}

/// The higher of two views. Rule R5.
pub fn higher<'a>(one: Option<&'a View>, other: Option<&'a View>) -> Option<&'a View> {
    match (one, other) {
        (Some(one), Some(other)) => Some(if other.id > one.id { other } else { one }),
        (one, other) => one.or(other),
    }
}

#[cfg(test)]
impl Proposer {
    /// The coordinator of this committed view.
    pub fn of_test(id: ViewId, now_ms: u64) -> Proposer {
        let mut proposer = Proposer::new();
        proposer.begin(id.term, 0, 0, now_ms);
        proposer.win(None, now_ms);
        proposer.leading_mut().activation.id = id;
        proposer
    }
}

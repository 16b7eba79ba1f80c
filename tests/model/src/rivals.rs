//! Every ordering of three changes of the configuration that are made at once, each on its own node.
//!
//! Views are given, as one history. The rules are written a second time, and each can be disabled.
//! docs/internals/model.md, "The model of rival changes", has the assumptions.

use crate::orderings::{self, Model, Outcome, Scenario};

const NODES: usize = 3;
const COORDINATOR: usize = 0;
const REBOOTS_MAX: u8 = 2;

/// A rule of the core or of the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rule {
    /// Of two staged changes with one version the lower digest wins (`configs::outranks`).
    Tie,
    /// A staged change stays while a view that changes to it may be committed (`configs::may_stage`).
    KeepAccepted,
    /// A change is refused unless its base is active (`Configs::propose`).
    Base,
    /// A change has lost only when another one is active in its place (`Fates::of`).
    LoseLate,
}

/// A change becomes active on top of one that its author has not seen.
pub const UNDONE: &str = "a change undoes another one";
/// A change becomes active although its author was told that it has lost.
pub const LOSER_WINS: &str = "a lost change takes effect";
/// A view is committed whose configuration its proposer has dropped.
pub const DROPPED: &str = "an agreed change is dropped";

/// Each rule, and the property that is violated without it.
pub const NEEDS: [(Rule, &str); 4] =
    [(Rule::Tie, orderings::TRAP), (Rule::KeepAccepted, DROPPED), (Rule::Base, UNDONE), (Rule::LoseLate, LOSER_WINS)];

/// Its author is a node, whose number serves as the digest. The version is its position in the history, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Change {
    version: usize,
    author: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Operator {
    #[default]
    Idle,
    /// Has read the configuration of this version.
    Edits(usize),
    Waits(Change),
    Lost,
    Done,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Node {
    active: usize,
    staged: Option<Change>,
    /// On its way from a peer.
    fetched: Option<Change>,
    has_accepted: bool,
    /// The staged change in the last heartbeat that the coordinator has of this node.
    announced: Option<Change>,
    operator: Operator,
    /// Its operator's change builds on an older configuration than its predecessor.
    is_stale: bool,
}

/// An event, with the node on which it happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The operator reads the active configuration.
    Read(usize),
    /// The operator proposes a change of it.
    Propose(usize),
    /// The node asks the second one for its staged change.
    Ask(usize, usize),
    /// That change arrives.
    Receive(usize),
    /// The coordinator gets a heartbeat.
    Announce(usize),
    /// The coordinator proposes a view with its staged change.
    Begin,
    /// The node accepts that view.
    Accept(usize),
    /// A majority has accepted it.
    Commit,
    /// The coordinator gives it up.
    Abandon,
    /// The node learns of the next committed view.
    Learn(usize),
    /// The node forgets all but the committed views.
    Reboot(usize),
}

/// The state of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct World {
    without: Option<Rule>,
    nodes: [Node; NODES],
    /// The change of the view that is being agreed on.
    proposed: Option<Change>,
    history: Vec<Change>,
    reboots: u8,
}

impl World {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn may_stage(&self, node: usize, change: Change) -> bool {
        let Node { active, staged, has_accepted, .. } = self.nodes[node];
        let outranks = |other: Change| {
            let wins_tie = self.has(Rule::Tie) && change.version == other.version && change.author < other.author;
            change.version > other.version || wins_tie
        };
        let is_bound = has_accepted && self.has(Rule::KeepAccepted);
        change.version > active && !is_bound && staged.is_none_or(outranks)
    }

    fn end_view(&mut self) {
        self.proposed = None;
        self.nodes.iter_mut().for_each(|node| node.has_accepted = false);
    }

    fn propose(&mut self, at: usize, base: usize) {
        let change = Change { version: self.nodes[at].active + 1, author: at };
        let is_stale = self.nodes[at].active != base;
        let is_refused = self.nodes[at].staged.is_some() || (is_stale && self.has(Rule::Base));
        let node = &mut self.nodes[at];
        if is_refused {
            node.operator = Operator::Done;
            return;
        }
        node.staged = Some(change);
        node.is_stale = is_stale;
        node.operator = Operator::Waits(change);
    }

    fn receive(&mut self, at: usize) {
        let Some(change) = self.nodes[at].fetched.take().filter(|change| self.may_stage(at, *change)) else { return };
        let loses_early = !self.has(Rule::LoseLate);
        let node = &mut self.nodes[at];
        let displaced = node.staged.replace(change);
        if loses_early && displaced.is_some_and(|own| node.operator == Operator::Waits(own)) {
            node.operator = Operator::Lost;
        }
    }

    fn commit(&mut self, change: Change) -> Result<(), String> {
        let author = self.nodes[change.author];
        if author.is_stale || change.version != self.history.len() + 1 {
            return Err(UNDONE.into());
        }
        if author.operator == Operator::Lost {
            return Err(LOSER_WINS.into());
        }
        if self.nodes[COORDINATOR].staged != Some(change) {
            return Err(DROPPED.into());
        }
        self.history.push(change);
        self.end_view();
        self.learn(COORDINATOR);
        Ok(())
    }

    fn learn(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let change = self.history[node.active];
        node.active += 1;
        node.staged = None;
        if let Operator::Waits(own) = node.operator {
            node.operator = if own == change { Operator::Done } else { Operator::Lost };
        }
    }

    fn reboot(&mut self, at: usize) {
        self.reboots += 1;
        if at == COORDINATOR {
            self.end_view();
        }
        let Node { operator, announced, is_stale, .. } = self.nodes[at];
        let operator = if matches!(operator, Operator::Waits(_)) { Operator::Done } else { operator };
        self.nodes[at] = Node { active: self.history.len(), operator, announced, is_stale, ..Node::default() };
    }
}

impl Model for World {
    type Bounds = ();
    type Step = Step;

    const IS_SMALL: bool = true;

    fn steps(&self, (): &()) -> Vec<Step> {
        let mut steps = Vec::new();
        for (at, node) in self.nodes.iter().enumerate() {
            let is_offered = |peer: &usize| self.nodes[*peer].staged.is_some_and(|it| self.may_stage(at, it));
            steps.extend((0..NODES).filter(is_offered).map(|peer| Step::Ask(at, peer)));
            let possible = [
                (node.operator == Operator::Idle, Step::Read(at)),
                (matches!(node.operator, Operator::Edits(_)), Step::Propose(at)),
                (node.fetched.is_some(), Step::Receive(at)),
                (at != COORDINATOR && node.announced != node.staged, Step::Announce(at)),
                (self.proposed.is_some() && node.staged == self.proposed, Step::Accept(at)),
                (node.active < self.history.len(), Step::Learn(at)),
                (self.reboots < REBOOTS_MAX, Step::Reboot(at)),
            ];
            steps.extend(possible.into_iter().filter_map(|(is_possible, step)| is_possible.then_some(step)));
        }
        let staged = self.nodes[COORDINATOR].staged;
        let all_have_it = staged.is_some() && self.nodes[1..].iter().all(|node| node.announced == staged);
        let votes = self.nodes.iter().filter(|node| node.has_accepted).count();
        steps.extend((self.proposed.is_none() && all_have_it).then_some(Step::Begin));
        steps.extend((votes > NODES / 2).then_some(Step::Commit));
        steps.extend(self.proposed.map(|_| Step::Abandon));
        steps
    }

    fn take(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::Read(at) => self.nodes[at].operator = Operator::Edits(self.nodes[at].active),
            Step::Propose(at) => {
                let Operator::Edits(base) = self.nodes[at].operator else { unreachable!("it has read one") };
                self.propose(at, base);
            }
            Step::Ask(at, peer) => self.nodes[at].fetched = self.nodes[peer].staged,
            Step::Receive(at) => self.receive(at),
            Step::Announce(at) => self.nodes[at].announced = self.nodes[at].staged,
            Step::Begin => {
                self.proposed = self.nodes[COORDINATOR].staged;
                self.nodes[COORDINATOR].has_accepted = true;
            }
            Step::Accept(at) => self.nodes[at].has_accepted = true,
            Step::Commit => self.commit(self.proposed.expect("it has votes"))?,
            Step::Abandon => self.end_view(),
            Step::Learn(at) => self.learn(at),
            Step::Reboot(at) => self.reboot(at),
        }
        Ok(())
    }

    fn is_fault(&self, step: Step) -> bool {
        matches!(step, Step::Reboot(_))
    }

    fn is_good(&self) -> bool {
        self.nodes.iter().all(|node| node.staged.is_none() && node.active == self.history.len())
    }
}

fn scenario(without: Option<Rule>) -> Scenario<World> {
    Scenario { name: "rivals: 3", first: World { without, ..World::default() }, bounds: (), states: 8_000_000 }
}

/// The search with all rules.
pub fn scenarios() -> Vec<Scenario<World>> {
    vec![scenario(None)]
}

/// Searches without this rule.
pub fn without(rule: Rule) -> Outcome<Step> {
    orderings::search(&scenario(Some(rule)))
}

//! The examiner's means: it waits for conditions, asks for actions, gives tasks, and meanwhile notes what happens.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use serde_json::json;

use super::clients::Clients;
use super::dialogue::{Action, Answer, Dialogue, Stopped};
use super::roll::Roll;
use super::site::{self, AGENT, Site};
use super::state::{self, State};
use crate::api::report::{Nodes, Status};
use crate::base::{NodeId, NodeSet};
use crate::drv::os::clock;
use crate::trial::Trial;
use crate::trial::call::{Outcome, Task, note};
use crate::trial::verdict::Observed;

const TURN: Duration = Duration::from_millis(100);
const LOOK_EVERY: Duration = Duration::from_millis(500);
const PROGRESS_EVERY: Duration = Duration::from_secs(15);

/// The cluster at the agent's last answer.
#[derive(Default)]
pub struct Sight {
    pub members: NodeSet,
    /// The view is active, so every node outside it is fenced.
    pub is_active: bool,
    pub incarnations: BTreeMap<NodeId, u32>,
    pub may_fail: u32,
    has_all_paths: bool,
    /// The agent's count at its last answer.
    lost_reservations: Option<u64>,
}

pub struct Examiner<'a> {
    pub site: &'a Site,
    pub dialogue: &'a mut Dialogue,
    pub roll: Roll,
    pub clients: Clients,
    pub state: State,
    pub sight: Sight,
    /// The time that the cluster has for each step.
    pub timeout: Duration,
    /// The answer to the last question.
    answer: Option<Answer>,
    looked: Instant,
    /// Takes what is observed between two trials.
    unused: Observed,
}

/// A moment, and how many records each node had confirmed by then.
pub struct Mark {
    at: Instant,
    records: BTreeMap<NodeId, u32>,
}

impl<'a> Examiner<'a> {
    pub fn start(site: &'a Site, dialogue: &'a mut Dialogue, state: State, timeout: Duration) -> io::Result<Self> {
        let roll = Roll::start(site, state.run, state.ledgers.clone())?;
        let clients = Clients::start(site.cluster.clone(), roll.clone())?;
        let (sight, looked, unused) = (Sight::default(), Instant::now(), Observed::default());
        Ok(Examiner { site, dialogue, roll, clients, state, sight, timeout, answer: None, looked, unused })
    }

    pub fn all(&self) -> NodeSet {
        self.site.cluster.nodes.iter().map(|node| node.id).collect()
    }

    /// The observations of the current trial.
    pub fn seen(&mut self) -> &mut Observed {
        self.state.current.as_mut().map_or(&mut self.unused, |current| &mut current.entry.seen)
    }

    pub fn names(&self, nodes: NodeSet) -> Vec<&'a str> {
        self.site.cluster.nodes.iter().filter(|node| nodes.contains(node.id)).map(|node| node.name.as_str()).collect()
    }

    /// Waits for a condition, and says so now and then. False after the timeout.
    pub fn until(&mut self, what: &str, timeout: Duration, holds: impl Fn(&Self) -> bool) -> Result<bool, Stopped> {
        let started = Instant::now();
        let mut said = started;
        while !holds(self) {
            if started.elapsed() >= timeout {
                return Ok(false);
            }
            if !what.is_empty() && said.elapsed() >= PROGRESS_EVERY {
                said = Instant::now();
                self.dialogue.say(&format!("  waiting for {what} ({} s)", started.elapsed().as_secs()));
            }
            if let Some(answer) = self.dialogue.listen(TURN)? {
                self.answer = Some(answer);
            }
            if self.looked.elapsed() >= LOOK_EVERY {
                self.look();
            }
        }
        Ok(true)
    }

    /// Asks for an action, and waits for the answer. An operator need not answer if it can be `noticed`. False if the
    /// action is skipped, and with it the rest of the trial.
    pub fn have(
        &mut self,
        action: Action,
        nodes: NodeSet,
        noticed: Option<&dyn Fn(&Self) -> bool>,
    ) -> Result<bool, Stopped> {
        self.ask(
            action,
            nodes,
            if noticed.is_some() { " (Enter: it is done, but not noticed.)" } else { " Then press Enter." },
        );
        let is_script = self.dialogue.is_script;
        let is_noticed = |examiner: &Self| !is_script && noticed.is_some_and(|noticed| noticed(examiner));
        // A backup may take hours, and so may an operator.
        self.until("", Duration::MAX, |examiner| examiner.answer.is_some() || is_noticed(examiner))?;
        match self.answer.take() {
            Some(Answer::Skip(why)) => {
                self.skip(if why.is_empty() { "skipped" } else { &why });
                return Ok(false);
            }
            Some(Answer::Done(words))
                if !words.is_empty()
                    && let Some(current) = &mut self.state.current =>
            {
                current.entry.note = note(&words);
            }
            _ => {}
        }
        Ok(true)
    }

    /// Asks for an action without waiting.
    pub fn ask(&mut self, action: Action, nodes: NodeSet, hint: &str) {
        let names = self.names(nodes);
        let (name, request) = action.words(&names.join(", "));
        let text = if self.dialogue.is_script { request } else { format!("> {request}{hint}") };
        self.answer = None;
        self.dialogue.ask(name, &text, json!({ "nodes": names }));
    }

    /// Gives up the current trial. The first reason counts.
    pub fn skip(&mut self, why: &str) {
        self.seen().skipped.get_or_insert(note(why));
    }

    /// Gives a task to a node, and waits for its end. `None` if no outcome arrives.
    pub fn task(
        &mut self,
        what: &str,
        node: NodeId,
        task: Task,
        timeout: Duration,
    ) -> Result<Option<Outcome>, Stopped> {
        self.roll.heard().give(node, task);
        self.until(what, timeout, |examiner| {
            let entry = &examiner.roll.heard().nodes[&node];
            entry.outcome.is_some() || entry.has_dropped_its_task()
        })?;
        Ok(self.roll.heard().nodes[&node].outcome.clone())
    }

    pub fn mark(&self) -> Mark {
        let records = self.roll.heard().nodes.iter().map(|(node, entry)| (*node, entry.records)).collect();
        Mark { at: Instant::now(), records }
    }

    /// The nodes that have begun and finished a record since then. The first one may have been under way.
    pub fn writers_since(&self, mark: &Mark) -> NodeSet {
        self.roll.heard().those(|node, entry| entry.records >= mark.records[&node] + 2)
    }

    /// True if these nodes are members, and have reported, written and served since then.
    pub fn work_since(&self, nodes: NodeSet, mark: &Mark) -> bool {
        let reporting = self.roll.heard().those(|_, entry| entry.report.is_some() && entry.reports.last > mark.at);
        let writers = self.writers_since(mark).intersection(nodes);
        let do_write = if self.site.place.service.is_some() { !writers.is_empty() } else { writers == nodes };
        let are_present = self.sight.is_active && nodes.is_subset(self.sight.members.intersection(reporting));
        are_present && do_write && self.clients.are_up_since(mark.at)
    }

    /// Keeps the state wherever it outlasts a reset.
    pub fn save(&mut self) -> io::Result<()> {
        self.state.ledgers = self.roll.heard().ledgers.clone();
        self.state.saved_s = clock::wall_clock_s();
        let text = self.state.encode(&self.site.key);
        self.dialogue.hand_over(&text);
        if self.site.is_image && self.dialogue.is_script { Ok(()) } else { state::store(self.site, &text) }
    }

    /// Asks the agent. A missing answer leaves everything as it was.
    pub fn look(&mut self) {
        self.looked = Instant::now();
        let (Ok(status), Ok(nodes), Ok(facts)) = (AGENT.report::<Status>(), AGENT.report::<Nodes>(), site::facts())
        else {
            return;
        };
        let has_reason = |kind: &str| status.health.reasons.iter().any(|reason| reason.kind == kind);
        let lost_before = self.sight.lost_reservations.replace(facts.lost_reservations);
        self.seen().forgot_keys |= lost_before.is_some_and(|count| facts.lost_reservations > count);
        self.seen().key_returned |= has_reason("returned-key");
        let had_all_paths = std::mem::replace(&mut self.sight.has_all_paths, !has_reason("paths"));
        self.seen().lost_a_path |= had_all_paths && has_reason("paths");
        let with_ids = || nodes.machines().filter_map(|node| Some((NodeId::new(node.id)?, node)));
        self.sight.members = with_ids().filter(|(_, node)| node.member).map(|(id, _)| id).collect();
        self.sight.is_active = status.phase.as_deref() == Some("active") && nodes.machines().all(|node| !node.victim);
        self.sight.may_fail = status.may_fail;
        let incarnations = with_ids().filter_map(|(id, node)| Some((id, node.incarnation.filter(|it| *it != 0)?)));
        self.sight.incarnations.extend(incarnations);
        // The faults of a test are no loose cable.
        if has_reason("kept-out") {
            for name in self.names(self.all().without(self.sight.members)) {
                let _ = AGENT.command(format_args!("admit {name}"));
            }
        }
        let Some(current) = &mut self.state.current else { return };
        for (node, before) in &current.incarnations {
            // A node that has no view knows no members.
            let is_out = self.sight.members.contains(self.site.me) && !self.sight.members.contains(*node);
            if is_out || self.sight.incarnations.get(node).is_some_and(|now| now != before) {
                current.entry.seen.dropped.insert(*node);
            }
        }
        // The newer the numbers are when the power fails, the more they prove.
        if current.entry.trial == Trial::PowerLoss && !current.entry.seen.dropped.contains(self.site.me) {
            let _ = self.save();
        }
    }
}

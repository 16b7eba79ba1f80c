//! POSIX locks in simulated clusters. Views change; messages are lost, duplicated and delayed; processes lock, wait,
//! cancel and close. No two processes ever hold conflicting locks. In the end every request is answered and no lock
//! remains.

use std::collections::{BTreeMap, VecDeque};

use quorate::base::limits::PLOCK_ENTRIES_MAX;
use quorate::base::{
    DiskChanges, DiskSet, Incarnation, Incarnations, NodeId, NodeSet, PLOCK_ITEMS, Plock, PlockItem, PlockRequest,
    PlockResult, Term, View, ViewId,
};
use quorate::cluster::plocks::Plocks;
use quorate::wire::Message;

const NODES: u8 = 4;
const OWNERS: u64 = 3;
const FILES: u64 = 2;
const BYTES: usize = 12;
const LOCKSPACE: u32 = 7;
/// In some worlds each node also has a process with many threads. Each thread locks one byte of a file, and together
/// they need more locks than the table holds.
const CROWD: u64 = 100;
const CROWD_BYTES: u64 = 10_000;
/// The duration of a world: first with faults, then without.
const WILD_MS: u64 = 12_000;
const CALM_MS: u64 = 4_000;

struct Rng(u64);

impl Rng {
    fn below(&mut self, below: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % below
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// The state of a process.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Process {
    Runs,
    Sleeps(PlockRequest, Plock),
    /// A signal interrupted the wait for this lock. The process sleeps until the kernel knows whether the wait was
    /// cancelled or the lock granted.
    Cancels(Plock, Option<PlockResult>),
}

impl Process {
    /// The lock that the process waits for.
    fn wants(self) -> Option<Plock> {
        match self {
            Process::Sleeps(PlockRequest::Lock { .. }, lock) | Process::Cancels(lock, _) => Some(lock),
            _ => None,
        }
    }
}

/// The agent of one node.
struct Agent {
    plocks: Box<Plocks>,
    agent: Incarnation,
    view: Option<View>,
    active: bool,
    /// Processes by lock owner.
    processes: BTreeMap<u64, Process>,
    /// The locked bytes on which processes rely: owner, file and byte, and whether the lock is exclusive.
    holds: BTreeMap<(u64, u64, usize), bool>,
    /// An active view excludes the node. It cannot write any more, whatever it assumes.
    fenced: bool,
    answered: u64,
    /// Requests that do not wait for a lock. The kernel matches their answers by order only.
    asked: VecDeque<(PlockRequest, Plock)>,
}

struct Frame {
    at_ms: u64,
    from: (NodeId, Incarnation),
    to: NodeId,
    message: Message,
}

struct World {
    rng: Rng,
    now_ms: u64,
    wild: bool,
    crowded: bool,
    agents: Vec<Option<Agent>>,
    frames: Vec<Frame>,
    view: View,
    /// The view is active: every member knows it.
    active: bool,
    granted: u64,
    refused: u64,
    /// Requests that failed because a table was full.
    no_room: u64,
    terms: u64,
    cancelled: u64,
}

fn node(index: usize) -> NodeId {
    NodeId::new(index as u8 + 1).unwrap()
}

impl World {
    fn new(seed: u64) -> World {
        let mut world = World {
            rng: Rng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1),
            now_ms: 0,
            wild: true,
            crowded: seed.is_multiple_of(10),
            agents: (0..NODES).map(|_| None).collect(),
            frames: Vec::new(),
            view: View {
                id: ViewId { term: Term::ZERO, sequence: 0 },
                members: NodeSet::EMPTY,
                victims: NodeSet::EMPTY,
                reregister: NodeSet::EMPTY,
                cleared_disks: DiskSet::EMPTY,
                disks: DiskChanges::NONE,
                forgotten: NodeSet::EMPTY,
                incarnations: Incarnations::NONE,
                holds_qdisk: false,
                qdisk_uuid: 0,
                config: quorate::base::ConfigStamp { version: 1, digest: 0 },
                config_before: quorate::base::ConfigStamp::NONE,
                directives: quorate::base::Directives::NONE,
            },
            active: false,
            granted: 0,
            refused: 0,
            no_room: 0,
            terms: 0,
            cancelled: 0,
        };
        (0..usize::from(NODES)).for_each(|index| world.boot(index));
        world.change_view();
        world
    }

    fn boot(&mut self, index: usize) {
        let agent = Incarnation(self.now_ms as u32 + 1);
        let mut plocks = Box::new(Plocks::new(node(index)));
        plocks.client.closes_interrupt = index.is_multiple_of(2);
        self.agents[index] = Some(Agent {
            plocks,
            agent,
            view: None,
            active: false,
            processes: (0..OWNERS).chain([CROWD]).map(|owner| (owner, Process::Runs)).collect(),
            holds: BTreeMap::new(),
            fenced: false,
            answered: 0,
            asked: VecDeque::new(),
        });
    }

    /// Makes the next view, with its members and coordinator. An evicted incarnation is never admitted again.
    fn change_view(&mut self) {
        let mut members = NodeSet::EMPTY;
        let before = self.view;
        let mut incarnations = before.incarnations;
        for index in 0..usize::from(NODES) {
            let Some(agent) = &self.agents[index] else { continue };
            let (id, number) = (node(index), agent.agent);
            if before.may_admit(id, number) && !agent.fenced && (!self.wild || self.rng.chance(80)) {
                members.insert(id);
                incarnations.raise(id, number);
            }
        }
        let Some(some) = members.iter().nth(self.rng.below(members.iter().count().max(1) as u64) as usize) else {
            return;
        };
        let same = before
            .coordinator()
            .filter(|node| before.has_member(*node, incarnations.of(*node)) && members.contains(*node));
        let term = match same {
            Some(_) if self.rng.chance(50) => before.id.term,
            _ => {
                self.terms += 1;
                Term { counter: before.id.term.counter + 1, node: Some(some), incarnation: incarnations.of(some) }
            }
        };
        let id = ViewId { term, sequence: before.id.sequence + 1 };
        self.view = View { id, members, incarnations, ..before };
        self.active = false;
    }

    /// The members learn of the view one by one. Then it is active, and they learn that too.
    fn spread(&mut self) {
        let view = self.view;
        let members: Vec<usize> = (0..usize::from(NODES)).filter(|index| view.members.contains(node(*index))).collect();
        if !self.active {
            let knows = |agent: &Option<Agent>| agent.as_ref().is_some_and(|agent| agent.view == Some(view));
            let silent: Vec<usize> = members.iter().copied().filter(|index| !knows(&self.agents[*index])).collect();
            for index in silent.iter().copied() {
                if self.rng.chance(10)
                    && let Some(agent) =
                        self.agents[index].as_mut().filter(|agent| view.has_member(node(index), agent.agent))
                {
                    (agent.view, agent.active) = (Some(view), false);
                }
            }
            if silent.is_empty() && self.rng.chance(10) {
                self.active = true;
                for (index, agent) in self.agents.iter_mut().enumerate() {
                    let Some(agent) = agent else { continue };
                    if view.evicts(node(index), agent.agent) {
                        agent.fenced = true;
                    }
                }
            }
            return;
        }
        for index in members {
            if self.rng.chance(20)
                && let Some(agent) = &mut self.agents[index]
            {
                // The node loses its quorum now and then.
                agent.active = agent.view == Some(view) && (!self.wild || self.rng.chance(97));
            }
        }
    }

    /// One process makes a request.
    fn act(&mut self, index: usize) {
        let owner = self.rng.below(OWNERS);
        let (start, inode) = (self.rng.below(BYTES as u64), self.rng.below(FILES));
        let end = start + self.rng.below(BYTES as u64 - start);
        let lock =
            Plock { lockspace: LOCKSPACE, inode, owner, pid: owner as u32, exclusive: self.rng.chance(50), start, end };
        let (draw, waits) = (self.rng.below(100), self.rng.chance(60));
        let request = match draw {
            0..55 => PlockRequest::Lock { waits },
            55..85 => PlockRequest::Unlock { closes: false },
            85..95 => PlockRequest::Get,
            _ => PlockRequest::Unlock { closes: true },
        };
        // Two processes that wait for each other wait forever, because deadlocks are not detected. Users interrupt
        // them.
        let breaks_off = self.rng.chance(if self.wild { 5 } else { 30 });
        let Some(agent) = &mut self.agents[index] else { return };
        match agent.processes[&owner] {
            Process::Runs if self.wild => self.request(index, request, lock),
            // In the end every process exits, which closes all files.
            Process::Runs => {
                for inode in 0..FILES {
                    self.request(index, PlockRequest::Unlock { closes: true }, Plock { inode, ..lock });
                }
            }
            // A signal. Older kernels forget the request and unlock the range, newer ones ask whether it was granted.
            Process::Sleeps(PlockRequest::Lock { waits: true }, wanted) if breaks_off && index.is_multiple_of(2) => {
                agent.processes.insert(owner, Process::Runs);
                self.request(index, PlockRequest::Unlock { closes: true }, wanted);
            }
            Process::Sleeps(PlockRequest::Lock { waits: true }, wanted) if breaks_off => {
                // Alternatively, another thread closes the file.
                let closes = PlockRequest::Unlock { closes: true };
                self.request(index, if waits { PlockRequest::Cancel } else { closes }, wanted);
            }
            Process::Sleeps(..) | Process::Cancels(..) => {}
        }
    }

    /// The threads of a process lock one byte each. Now and then the process releases everything.
    fn crowd(&mut self, index: usize) {
        let Some(agent) = &self.agents[index] else { return };
        let under_way = agent.plocks.client.ops().iter().filter(|op| op.lock.owner == CROWD).count();
        if agent.processes[&CROWD] != Process::Runs || under_way >= 16 {
            return;
        }
        let byte = 2 * self.rng.below(CROWD_BYTES);
        let lock =
            Plock { lockspace: LOCKSPACE, inode: CROWD, owner: CROWD, pid: 1, exclusive: true, start: byte, end: byte };
        let all = Plock { start: 0, end: i64::MAX as u64, ..lock };
        match under_way {
            0 if !self.wild => self.request(index, PlockRequest::Unlock { closes: true }, all),
            0 if self.rng.below(300) == 0 => self.request(index, PlockRequest::Unlock { closes: false }, all),
            _ if self.wild => self.request(index, PlockRequest::Lock { waits: false }, lock),
            _ => {}
        }
    }

    fn request(&mut self, index: usize, request: PlockRequest, mut lock: Plock) {
        let Some(agent) = &mut self.agents[index] else { return };
        if request == (PlockRequest::Unlock { closes: true }) {
            // The kernel sends the range of the whole file.
            (lock.start, lock.end) = (0, i64::MAX as u64);
        }
        if !agent.plocks.client.has_room() {
            return;
        }
        if matches!(request, PlockRequest::Unlock { .. }) {
            let range = |byte: usize| (lock.start..=lock.end).contains(&(byte as u64));
            agent.holds.retain(|(owner, inode, byte), _| (*owner, *inode) != (lock.owner, lock.inode) || !range(*byte));
        }
        agent.plocks.client.request(request, &lock);
        if !matches!(request, PlockRequest::Lock { waits: true } | PlockRequest::Unlock { closes: true }) {
            agent.asked.push_back((request, lock));
        }
        let threads = lock.owner == CROWD && matches!(request, PlockRequest::Lock { .. });
        let process = match request {
            PlockRequest::Cancel => Process::Cancels(lock, None),
            _ => Process::Sleeps(request, lock),
        };
        if request != (PlockRequest::Unlock { closes: true }) && !threads {
            agent.processes.insert(lock.owner, process);
        }
    }

    fn answered(&mut self, index: usize, answers: Vec<(PlockRequest, Plock, PlockResult)>) {
        for (request, lock, result) in answers {
            let agent = self.agents[index].as_mut().unwrap();
            let waits = request == PlockRequest::Lock { waits: true };
            assert!(
                waits || agent.asked.pop_front() == Some((request, lock)),
                "answered out of order: {request:?} {lock:?}"
            );
            let next = match agent.processes[&lock.owner] {
                Process::Cancels(wanted, None) if waits && wanted == lock => Process::Cancels(lock, Some(result)),
                Process::Cancels(wanted, had) if request == PlockRequest::Cancel && wanted == lock => {
                    assert!(had.is_none() || result == PlockResult::Free, "both granted and cancelled: {lock:?}");
                    let sleeps = had.is_none() && result == PlockResult::Free;
                    if sleeps { Process::Sleeps(PlockRequest::Lock { waits: true }, lock) } else { Process::Runs }
                }
                asked => {
                    assert!(
                        lock.owner == CROWD || asked == Process::Sleeps(request, lock),
                        "never requested: {lock:?}"
                    );
                    Process::Runs
                }
            };
            agent.processes.insert(lock.owner, next);
            agent.answered += 1;
            match (request, result) {
                (PlockRequest::Lock { .. }, PlockResult::Done) => {
                    self.granted += 1;
                    for byte in lock.start..=lock.end {
                        self.agents[index]
                            .as_mut()
                            .unwrap()
                            .holds
                            .insert((lock.owner, lock.inode, byte as usize), lock.exclusive);
                        self.check(index, lock.owner, lock.inode, byte as usize);
                    }
                }
                (PlockRequest::Lock { .. }, PlockResult::Busy) => self.refused += 1,
                (PlockRequest::Unlock { closes: false }, PlockResult::Done) => {}
                (PlockRequest::Lock { .. } | PlockRequest::Unlock { closes: false }, PlockResult::NoRoom)
                    if self.crowded =>
                {
                    self.no_room += 1;
                }
                (PlockRequest::Get, PlockResult::Free | PlockResult::Conflict { .. }) => {}
                (PlockRequest::Cancel, PlockResult::Done) => self.cancelled += 1,
                (PlockRequest::Cancel, PlockResult::Free) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    /// Checks invariant P1 for one byte.
    fn check(&self, index: usize, owner: u64, inode: u64, byte: usize) {
        let holder = self.agents[index].as_ref().unwrap();
        if holder.fenced {
            return;
        }
        let exclusive = holder.holds[&(owner, inode, byte)];
        for (other, agent) in self.agents.iter().enumerate() {
            let Some(agent) = agent.as_ref().filter(|agent| !agent.fenced) else { continue };
            for (&(others, file, at), &theirs) in &agent.holds {
                let same = (other, others) == (index, owner);
                // A process that waits for a shared lock in place of its exclusive one may have been granted that
                // without knowing it yet.
                let gives_up = agent.processes[&others].wants().is_some_and(|lock| {
                    !lock.exclusive && lock.inode == file && (lock.start..=lock.end).contains(&(at as u64))
                });
                let theirs = theirs && !gives_up;
                assert!(
                    same || (file, at) != (inode, byte) || !(exclusive || theirs),
                    "P1 at {} ms: byte {byte} of file {inode} is held by both {index}/{owner} and {other}/{others}",
                    self.now_ms
                );
            }
        }
    }

    fn turn(&mut self, index: usize) {
        let Some(agent) = &mut self.agents[index] else { return };
        let (mut sent, mut answers) = (Vec::new(), Vec::new());
        let active = agent.active;
        agent.plocks.follow(self.now_ms, agent.agent, agent.view.as_ref(), active);
        agent.plocks.turn(self.now_ms, &mut |to, message| sent.push((to, *message)), &mut |request, lock, result| {
            answers.push((request, *lock, result))
        });
        let from = (node(index), agent.agent);
        for (to, message) in sent {
            let copies = if self.wild { self.rng.below(100) } else { 50 };
            for _ in 0..match copies {
                0..10 => 0,
                10..90 => 1,
                _ => 2,
            } {
                let late = if self.wild && self.rng.chance(5) { 400 } else { 20 };
                let at_ms = self.now_ms + 1 + self.rng.below(late);
                self.frames.push(Frame { at_ms, from, to, message });
            }
        }
        self.answered(index, answers);
    }

    fn deliver(&mut self) {
        let now_ms = self.now_ms;
        let (due, later): (Vec<_>, Vec<_>) = self.frames.drain(..).partition(|frame| frame.at_ms <= now_ms);
        self.frames = later;
        for frame in due {
            let index = frame.to.index();
            // The frame goes to the node's current incarnation. A sender that knows the new one may have meant the old
            // one.
            let Some(agent) = &mut self.agents[index] else { continue };
            let mut answers = Vec::new();
            let mut answer = |request, lock: &Plock, result| answers.push((request, *lock, result));
            agent.plocks.frame(now_ms, frame.from, &frame.message, &mut answer);
            self.answered(index, answers);
        }
    }

    fn step(&mut self) {
        self.now_ms += 1;
        if self.wild && self.rng.below(400) == 0 {
            self.change_view();
        }
        self.spread();
        for index in 0..usize::from(NODES) {
            if self.wild && self.agents[index].as_ref().is_some_and(|agent| agent.fenced) && self.rng.below(300) == 0 {
                self.boot(index);
            }
            if self.rng.chance(5) {
                self.act(index);
            }
            if self.crowded {
                self.crowd(index);
            }
            self.turn(index);
        }
        self.deliver();
    }

    fn play(mut self) -> [u64; 5] {
        while self.now_ms < WILD_MS {
            self.step();
        }
        self.wild = false;
        for index in 0..usize::from(NODES) {
            if self.agents[index]
                .as_ref()
                .is_none_or(|agent| agent.fenced || self.view.evicts(node(index), agent.agent))
            {
                self.boot(index);
            }
        }
        self.change_view();
        while self.now_ms < WILD_MS + CALM_MS {
            self.step();
        }
        for (index, agent) in self.agents.iter().enumerate() {
            let agent = agent.as_ref().unwrap();
            let asleep: Vec<_> = agent.processes.values().filter(|process| **process != Process::Runs).collect();
            assert!(asleep.is_empty(), "node {index}: unanswered requests: {asleep:?}");
            assert!(agent.plocks.client.locks().is_empty(), "node {index} holds {:?}", agent.plocks.client.locks());
            assert!(agent.plocks.server.locks().is_empty(), "{index}'s table: {:?}", agent.plocks.server.locks());
            assert_eq!(agent.plocks.server.waiters().count(), 0, "{index}'s table");
        }
        [self.granted, self.refused, self.no_room, self.terms, self.cancelled]
    }
}

#[test]
fn no_two_processes_hold_conflicting_locks() {
    let seeds = std::env::var("PLOCK_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(150);
    let mut sums = [0; 5];
    for seed in 1..=seeds {
        let played = std::panic::catch_unwind(|| World::new(seed).play());
        let counts = played.unwrap_or_else(|_| panic!("seed {seed}"));
        sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
    }
    let [granted, refused, no_room, terms, cancelled] = sums;
    println!(
        "{seeds} worlds: {granted} locks granted, {refused} refused, {no_room} without room, {terms} terms, \
         {cancelled} cancelled"
    );
    assert!(granted > seeds * 50 && refused > seeds && terms > seeds * 3, "too little activity for a meaningful test");
    assert!(no_room > seeds, "no table was full");
    assert!(cancelled > seeds, "no wait was cancelled");
}

/// Nodes on a network without losses, for tests that need more locks than the worlds above have time for.
struct Lab {
    nodes: Vec<Box<Plocks>>,
    view: View,
    now_ms: u64,
    /// This node receives nothing.
    deaf: Option<usize>,
    answers: Vec<(usize, PlockRequest, Plock, PlockResult)>,
}

const INCARNATION: Incarnation = Incarnation(1);
const LOCK: PlockRequest = PlockRequest::Lock { waits: false };
const UNLOCK: PlockRequest = PlockRequest::Unlock { closes: false };

/// An exclusive lock on one byte of a file.
fn byte(inode: u64, byte: u64) -> Plock {
    Plock { lockspace: LOCKSPACE, inode, owner: inode, pid: 1, exclusive: true, start: byte, end: byte }
}

impl Lab {
    fn new(nodes: usize) -> Lab {
        let mut view = World::new(1).view;
        view.members = (0..nodes).map(node).fold(NodeSet::EMPTY, |mut all, node| {
            all.insert(node);
            all
        });
        (0..nodes).for_each(|index| view.incarnations.raise(node(index), INCARNATION));
        let nodes = (0..nodes).map(|index| Box::new(Plocks::new(node(index)))).collect();
        let mut lab = Lab { nodes, view, now_ms: 0, deaf: None, answers: Vec::new() };
        lab.coordinate(0);
        lab
    }

    /// This node becomes the coordinator in a new term. All nodes receive again.
    fn coordinate(&mut self, index: usize) {
        let counter = self.view.id.term.counter + 1;
        self.view.id.term = Term { counter, node: Some(node(index)), incarnation: INCARNATION };
        self.deaf = None;
        while !self.nodes[index].server.serves() {
            self.turn();
        }
    }

    fn turn(&mut self) {
        self.now_ms += 100;
        for index in 0..self.nodes.len() {
            let (mut sent, answers) = (Vec::new(), &mut self.answers);
            let plocks = &mut self.nodes[index];
            plocks.follow(self.now_ms, INCARNATION, Some(&self.view), true);
            plocks.turn(
                self.now_ms,
                &mut |to, message| sent.push((to.index(), *message)),
                &mut |request, lock, result| answers.push((index, request, *lock, result)),
            );
            for (to, message) in sent.into_iter().filter(|(to, _)| self.deaf != Some(*to)) {
                let from = (node(index), INCARNATION);
                self.nodes[to].follow(self.now_ms, INCARNATION, Some(&self.view), true);
                self.nodes[to].frame(self.now_ms, from, &message, &mut |request, lock, result| {
                    answers.push((to, request, *lock, result))
                });
            }
        }
    }

    /// The answer to a request, if it arrives within a few turns.
    fn ask(&mut self, index: usize, request: PlockRequest, lock: Plock) -> Option<PlockResult> {
        self.nodes[index].client.request(request, &lock);
        self.reported(index, request, lock)
    }

    fn reported(&mut self, index: usize, request: PlockRequest, lock: Plock) -> Option<PlockResult> {
        for _ in 0..8 {
            let place = self.answers.iter().position(|(to, asked, of, _)| (*to, *asked, *of) == (index, request, lock));
            if let Some(place) = place {
                return Some(self.answers.remove(place).3);
            }
            self.turn();
        }
        None
    }

    /// Locks every other byte of a file until `count` are locked or there is no room. Returns the number of locks.
    fn fill(&mut self, index: usize, inode: u64, count: u64) -> u64 {
        (0..count).find(|at| self.ask(index, LOCK, byte(inode, 2 * at)) != Some(PlockResult::Done)).unwrap_or(count)
    }

    /// Checks that another node gets none of these locks.
    fn are_held(&mut self, other: usize, inode: u64, count: u64) {
        for at in 0..count {
            let lock = Plock { owner: 0, ..byte(inode, 2 * at) };
            assert_eq!(
                self.ask(other, LOCK, lock),
                Some(PlockResult::Busy),
                "{at} of the {count} locks in file {inode}"
            );
        }
    }
}

/// The table reserves the entry of a released lock until its node knows of the release, because the next coordinator
/// needs it if the node reports the lock again.
#[test]
fn locks_of_a_full_table_survive_a_change_of_coordinator() {
    let mut lab = Lab::new(4);
    let held = [1, 2, 3].map(|index| lab.fill(index, index as u64, 500));
    assert!((900..=1024).contains(&held.iter().sum::<u64>()), "{held:?}");
    // Node 2 releases everything, and the coordinator dies before the answer arrives.
    lab.deaf = Some(1);
    let all = Plock { start: 0, end: u64::MAX, ..byte(1, 0) };
    assert_eq!(lab.ask(1, UNLOCK, all), None);
    let more = lab.fill(0, 4, 400);
    lab.coordinate(2);
    assert_eq!(lab.reported(1, UNLOCK, all), Some(PlockResult::Done));
    lab.are_held(0, 2, held[1]);
    lab.are_held(1, 3, held[2]);
    lab.are_held(1, 4, more);
    // Node 2 has received the answer, so there is room again.
    assert_eq!(lab.fill(0, 5, 100), 100);
}

/// A process that fills the table does not take locks from others, and what it released stays released.
#[test]
fn a_lock_with_many_holes_survives_a_change_of_coordinator() {
    let mut lab = Lab::new(3);
    let (whole, other) = (Plock { end: 3_999, ..byte(1, 0) }, byte(2, 0));
    assert_eq!(lab.ask(1, LOCK, whole), Some(PlockResult::Done));
    assert_eq!(lab.ask(2, LOCK, other), Some(PlockResult::Done));
    let waits = PlockRequest::Lock { waits: true };
    assert_eq!(lab.ask(1, waits, other), None);
    let unlock = |lab: &mut Lab, at: u64| lab.ask(1, UNLOCK, byte(1, 2 * at + 1)).unwrap();
    let mut results: Vec<_> = (0..900).map(|at| unlock(&mut lab, at)).collect();
    assert_eq!(lab.ask(2, UNLOCK, other), Some(PlockResult::Done));
    assert_eq!(lab.reported(1, waits, other), Some(PlockResult::Done));
    // Finally the table is full, and the next unlock fails.
    results.extend((900..1_500).map(|at| unlock(&mut lab, at)));
    assert_eq!(results.iter().position(|result| *result == PlockResult::NoRoom), Some(PLOCK_ENTRIES_MAX - 2));
    for coordinator in [2, 0] {
        lab.coordinate(coordinator);
        assert_eq!(lab.ask(2, LOCK, other), Some(PlockResult::Busy));
        for (at, unlocked) in results.iter().enumerate() {
            let mine = Plock { owner: 9, exclusive: false, ..byte(1, 2 * at as u64 + 1) };
            let found = lab.ask(2, PlockRequest::Get, mine).unwrap();
            assert_eq!(found == PlockResult::Free, *unlocked == PlockResult::Done, "byte {}: {found:?}", mine.start);
        }
    }
    // A process can release everything when it exits, however full the table is.
    lab.nodes[1].client.request(PlockRequest::Unlock { closes: true }, &Plock { end: u64::MAX, ..whole });
    assert_eq!(lab.ask(2, waits, whole), Some(PlockResult::Done));
}

/// When one thread closes a file, the process loses all locks on it, but requests of other threads must still be
/// answered.
#[test]
fn requests_are_answered_although_the_file_is_closed() {
    let mut lab = Lab::new(2);
    let lock = byte(1, 0);
    for request in [LOCK, PlockRequest::Get] {
        lab.nodes[1].client.request(request, &lock);
        let closes = PlockRequest::Unlock { closes: true };
        assert_eq!(lab.ask(1, closes, Plock { end: u64::MAX, ..lock }), None);
        assert!(lab.reported(1, request, lock).is_some(), "{request:?}");
        assert!(lab.nodes[1].client.locks().is_empty() && lab.nodes[0].server.locks().is_empty());
    }
}

/// The node records its locks in the order in which the table changed, so that both agree.
#[test]
fn locks_are_recorded_in_the_order_of_the_table() {
    let mut lab = Lab::new(3);
    let (lock, waits) = (byte(1, 0), PlockRequest::Lock { waits: true });
    assert_eq!(lab.ask(2, LOCK, Plock { owner: 9, ..lock }), Some(PlockResult::Done));
    assert_eq!(lab.ask(1, waits, lock), None);
    // While the answer is on its way to the node, another thread of the process unlocks the file.
    lab.deaf = Some(1);
    assert_eq!(lab.ask(1, LOCK, byte(2, 0)), None);
    assert_eq!(lab.ask(2, UNLOCK, Plock { owner: 9, ..lock }), Some(PlockResult::Done));
    assert_eq!(lab.ask(1, UNLOCK, lock), None);
    lab.deaf = None;
    assert_eq!(lab.reported(1, UNLOCK, lock), Some(PlockResult::Done));
    assert_eq!(lab.reported(1, waits, lock), Some(PlockResult::Done));
    assert_eq!(lab.nodes[1].client.locks(), lab.nodes[0].server.locks());
}

/// A file that is closed while the node reports its locks must not remove locks on other files from the report.
#[test]
fn a_close_during_the_report_removes_no_other_lock() {
    let mut lab = Lab::new(2);
    assert_eq!([1, 2].map(|inode| lab.fill(1, inode, 12)), [12; 2]);
    lab.view.id.term.counter += 1;
    while lab.nodes[0].server.locks().len() < 16 {
        lab.turn();
    }
    lab.nodes[1].client.request(PlockRequest::Unlock { closes: true }, &Plock { end: i64::MAX as u64, ..byte(1, 0) });
    lab.are_held(0, 2, 12);
}

/// A coordinator with a larger table may have granted more locks than this one can store. Then this one does not know
/// all locks, so it grants none. It still accepts unlocks.
#[test]
fn a_coordinator_that_does_not_know_all_locks_grants_none() {
    let mut lab = Lab::new(2);
    lab.view.id.term.counter += 1;
    let (term, peer) = (lab.view.id.term, (node(1), INCARNATION));
    let coordinator = &mut lab.nodes[0];
    coordinator.follow(0, INCARNATION, Some(&lab.view), true);
    let mut batch = 0;
    let mut print = |coordinator: &mut Plocks, item, received_batch| {
        batch += 1;
        let mut items = [None; PLOCK_ITEMS];
        items[0] = item;
        let ask = Message::PlockRequests { term, batch, items, received_batch };
        coordinator.frame(0, peer, &ask, &mut |_, _, _| {});
    };
    let last = 2 * PLOCK_ENTRIES_MAX as u64;
    for start in (0..=last).step_by(2) {
        print(coordinator, Some(PlockItem::Holds(byte(1, start))), 0);
    }
    print(coordinator, Some(PlockItem::Ready), 0);
    // Unlocks all but the last lock, which did not fit. The node receives the answer.
    let others = Plock { end: last - 1, ..byte(1, 0) };
    coordinator.turn(0, &mut |_, _| {}, &mut |_, _, _| {});
    print(coordinator, Some(PlockItem::Request { op: 1, request: UNLOCK, lock: others }), 0);
    print(coordinator, None, 1);
    assert!(coordinator.server.serves() && coordinator.server.locks().is_empty());
    let mut answers = Vec::new();
    coordinator.client.request(LOCK, &Plock { owner: 9, ..byte(1, last) });
    coordinator.turn(1_000, &mut |_, _| {}, &mut |_, _, result| answers.push(result));
    assert_eq!(answers, [PlockResult::NoRoom]);
}

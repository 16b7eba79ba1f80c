//! Tries every ordering of events in a world, unless it has more states than its cap.
//!
//! Where a world runs the core's own code, a state is as large as the real one. Then the search is depth first: only
//! the states on the current path are kept, and a 128-bit fingerprint of all others.

use std::collections::{HashMap, VecDeque};
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::time::{Duration, Instant};

use crate::verdict::Verdict;

/// The violation of a state from which no good one can be reached.
pub const TRAP: &str = "no good state can be reached";

/// A state of such a world.
pub trait Model: Clone + Hash {
    /// Upper limits for its events.
    type Bounds;
    /// An event.
    type Step: Copy + Debug;

    /// States are small enough for a search that is breadth first, and finds the shortest counterexample.
    const IS_SMALL: bool = false;

    /// The events that can happen now.
    fn steps(&self, bounds: &Self::Bounds) -> Vec<Self::Step>;

    /// Lets one happen. The error names the property that it violates.
    fn take(&mut self, step: Self::Step) -> Result<(), String>;

    /// Is this event a fault, which does not count as a way out of a trap?
    fn is_fault(&self, _: Self::Step) -> bool {
        false
    }

    /// Is all work done? Such a state must be reachable from every other one.
    fn is_good(&self) -> bool;
}

/// One search.
pub struct Scenario<M: Model> {
    /// The name.
    pub name: &'static str,
    /// The first state.
    pub first: M,
    /// The limits for events.
    pub bounds: M::Bounds,
    /// The maximum number of states.
    pub states: usize,
}

/// The result of a search.
#[derive(Debug)]
pub struct Outcome<Step> {
    /// Distinct states.
    pub states: usize,
    /// Steps taken.
    pub transitions: u64,
    /// The length of the longest path by which a state was first reached.
    pub depth: usize,
    /// How the search has ended.
    pub verdict: Verdict,
    /// States from which no good state can be reached; `None` if the search is incomplete.
    pub traps: Option<usize>,
    /// The duration of the search.
    pub took: Duration,
    /// The violated property, and the steps that lead to it. A trap counts as a violation.
    pub broken: Option<(String, Vec<Step>)>,
}

/// A fast hash: two lanes of folded multiplications. States are numerous, and each is tens of kilobytes, mostly zeros.
struct Lanes(u64, u64);

impl Lanes {
    fn word(&mut self, word: u64) {
        let fold = |one: u64, other: u64| {
            let product = u128::from(one) * u128::from(other);
            (product >> 64) as u64 ^ product as u64
        };
        self.0 = fold(self.0 ^ word, 0xa409_3822_299f_31d1).wrapping_add(self.1);
        self.1 = fold(self.1 ^ word.rotate_left(32), 0x4528_21e6_38d0_1377).wrapping_add(self.0.rotate_left(29));
    }
}

impl Hasher for Lanes {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.word(u64::from_le_bytes(word) ^ (chunk.len() as u64) << 56);
        }
    }

    fn write_u8(&mut self, number: u8) {
        self.word(number.into());
    }

    fn write_u16(&mut self, number: u16) {
        self.word(number.into());
    }

    fn write_u32(&mut self, number: u32) {
        self.word(number.into());
    }

    fn write_u64(&mut self, number: u64) {
        self.word(number);
    }

    fn write_usize(&mut self, number: usize) {
        self.word(number as u64);
    }
}

fn fingerprint(world: &impl Hash) -> u128 {
    let mut lanes = Lanes(0x243f_6a88_85a3_08d3, 0x1319_8a2e_0370_7344);
    world.hash(&mut lanes);
    lanes.word(0);
    u128::from(lanes.0) << 64 | u128::from(lanes.1)
}

struct Frame<M: Model> {
    world: Box<M>,
    number: u32,
    steps: Vec<M::Step>,
    depth: usize,
}

/// Follows every step of every state.
pub fn search<M: Model>(scenario: &Scenario<M>) -> Outcome<M::Step> {
    let begun = Instant::now();
    let mut seen: HashMap<u128, u32> = HashMap::new();
    let mut edges: Vec<(u32, u32)> = Vec::new();
    let mut good: Vec<bool> = Vec::new();
    // For each state but the first, the predecessor and the step by which it was first reached.
    let mut found: Vec<(u32, M::Step)> = Vec::new();
    let mut outcome = Outcome {
        states: 0,
        transitions: 0,
        depth: 0,
        verdict: Verdict::Complete,
        traps: None,
        took: Duration::ZERO,
        broken: None,
    };
    let mut is_capped = false;
    let first = Box::new(scenario.first.clone());
    seen.insert(fingerprint(&first), 0);
    good.push(first.is_good());
    let steps = first.steps(&scenario.bounds);
    let mut open = VecDeque::from([Frame { world: first, number: 0, steps, depth: 1 }]);
    while let Some(frame) = open.front_mut() {
        let Some(step) = frame.steps.pop() else {
            open.pop_front();
            continue;
        };
        let (mut world, from, depth) = (frame.world.clone(), frame.number, frame.depth + 1);
        let is_fault = world.is_fault(step);
        outcome.transitions += 1;
        if let Err(broken) = world.take(step) {
            outcome.broken = Some((broken, [path_to(from, &found), vec![step]].concat()));
            break;
        }
        let next = seen.len() as u32;
        let number = *seen.entry(fingerprint(&world)).or_insert(next);
        if number != from && !is_fault {
            edges.push((from, number));
        }
        if number != next {
            continue;
        }
        good.push(world.is_good());
        found.push((from, step));
        if seen.len() >= scenario.states {
            is_capped = true;
            break;
        }
        let steps = world.steps(&scenario.bounds);
        let frame = Frame { world, number, steps, depth };
        if M::IS_SMALL {
            open.push_back(frame);
        } else {
            open.push_front(frame);
        }
        outcome.depth = outcome.depth.max(depth);
    }
    outcome.states = seen.len();
    if !is_capped && outcome.broken.is_none() {
        let traps = traps(&edges, good);
        outcome.traps = Some(traps.len());
        outcome.broken = traps.first().map(|trap| (TRAP.to_string(), path_to(*trap, &found)));
    }
    outcome.verdict = Verdict::of(outcome.broken.is_some(), is_capped);
    outcome.took = begun.elapsed();
    outcome
}

/// States from which no good one can be reached, found by a search backwards from the good states.
fn traps(edges: &[(u32, u32)], mut reach: Vec<bool>) -> Vec<u32> {
    let mut sorted: Vec<(u32, u32)> = edges.iter().map(|(from, to)| (*to, *from)).collect();
    sorted.sort_unstable();
    let mut queue: Vec<u32> = (0..reach.len() as u32).filter(|state| reach[*state as usize]).collect();
    while let Some(state) = queue.pop() {
        let begin = sorted.partition_point(|(to, _)| *to < state);
        for (_, from) in sorted[begin..].iter().take_while(|(to, _)| *to == state) {
            if !std::mem::replace(&mut reach[*from as usize], true) {
                queue.push(*from);
            }
        }
    }
    (0..reach.len() as u32).filter(|state| !reach[*state as usize]).collect()
}

fn path_to<Step: Copy>(mut state: u32, found: &[(u32, Step)]) -> Vec<Step> {
    let mut steps = Vec::new();
    while state != 0 {
        let (from, step) = found[state as usize - 1];
        steps.push(step);
        state = from;
    }
    steps.reverse();
    steps
}

/// The header of the table.
pub fn head(title: &str) -> String {
    format!("{:<34} {:>9} {:>11} {:>6} {:<9} {}", title, "states", "steps", "depth", "end", "broken")
}

/// One row of the table, with the steps to a violation.
pub fn row<M: Model>(scenario: &Scenario<M>, outcome: &Outcome<M::Step>) -> String {
    let nothing = if outcome.verdict == Verdict::Capped { "unknown" } else { "none" };
    let traps = outcome.traps.map_or_default(|traps| format!(", {traps} traps"));
    let mut row = format!(
        "{:<34} {:>9} {:>11} {:>6} {:<9} {}{traps} ({:.1} s)",
        scenario.name,
        outcome.states,
        outcome.transitions,
        outcome.depth,
        outcome.verdict,
        outcome.broken.as_ref().map_or(nothing, |(what, _)| what),
        outcome.took.as_secs_f64()
    );
    if let Some((_, steps)) = &outcome.broken {
        row += &trace(steps);
    }
    row
}

/// The steps to a violation, each on a new line.
pub fn trace(steps: &[impl Debug]) -> String {
    steps.iter().map(|step| format!("\n    {step:?}")).collect()
}

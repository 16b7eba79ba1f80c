//! The output of the rounds: one line for each, and totals and times at the end, or everything as JSON.

use std::io::Write;
use std::time::{Duration, Instant};

use crate::budget::{Rows, median};
use anyhow::Result;
use serde_json::{Value, json};

use super::draw::Kind;
use crate::local::{Cluster, Outcome, SELF_FENCE};

/// The split of a round.
pub struct Drawn {
    pub kind: Kind,
    pub parts: Vec<Vec<u8>>,
    /// The losers boot while the network is still split.
    pub early: bool,
    /// The coordinator before the split.
    pub coordinator: u8,
}

/// The result of a successful round.
pub struct Seen {
    pub winners: Vec<u8>,
    /// The coordinator after the split.
    pub coordinator: u8,
    /// The time from the split to the active view of the winners.
    pub active: Duration,
    /// The time from the split to the reset of the last loser.
    pub reset: Duration,
    /// The time from then, or from the restoration of the network, to the active view of all nodes.
    pub rejoined: Duration,
}

/// The results of all rounds so far.
pub struct Report {
    seed: u64,
    rounds: u32,
    json: bool,
    begun: Instant,
    /// The split of the current round.
    open: Option<Drawn>,
    done: Vec<(Option<Drawn>, Result<Seen, String>)>,
}

impl Report {
    pub fn begin(seed: u64, rounds: u32, json: bool) -> Report {
        let report = Report { seed, rounds, json, begun: Instant::now(), open: None, done: Vec::new() };
        report.print(&format!("{rounds} splits of five agents, EMULATED reservations, default timing, seed {seed}\n"));
        report.print("round  kind         parts              survives   coordinator      ms\n");
        report
    }

    /// Prints text. Standard output is reserved for JSON if that is requested.
    fn print(&self, text: &str) {
        if self.json {
            eprint!("{text}");
        } else {
            print!("{text}");
            // A line is printed piece by piece. A closed pipe is detected by the next line.
            let _ = std::io::stdout().flush();
        }
    }

    /// Begins a round with this split.
    pub fn drawn(&mut self, drawn: Drawn) {
        let parts: Vec<String> = drawn.parts.iter().map(|part| spaced(part)).collect();
        self.print(&format!("{:>5}  {:<11}  {:<17}  ", self.done.len() + 1, drawn.kind, parts.join(" | ")));
        self.open = Some(drawn);
    }

    /// Reports the surviving side.
    pub fn record_activation(&self, outcome: &Outcome) -> Result<()> {
        let before = self.open.as_ref().map_or(0, |drawn| drawn.coordinator);
        let coordinator = format!("{before} -> {}", outcome.coordinator()?);
        let (winners, ms) = (spaced(&outcome.winners), outcome.took.as_millis());
        self.print(&format!("{winners:<9}  {coordinator:<11}  {ms:>6}  "));
        Ok(())
    }

    /// Ends a successful round.
    pub fn held(&mut self, seen: Seen) {
        self.print(&format!("{:.1} s\n", self.begun.elapsed().as_secs_f64()));
        self.done.push((self.open.take(), Ok(seen)));
    }

    /// Ends a failed round.
    pub fn missed(&mut self, error: &anyhow::Error, cluster: &Cluster) {
        self.print("FAILED\n");
        eprintln!("round {}: {error:#}\n{}", self.done.len() + 1, cluster.log_tails());
        self.done.push((self.open.take(), Err(format!("{error:#}"))));
    }

    pub fn misses(&self) -> usize {
        self.done.iter().filter(|(_, result)| result.is_err()).count()
    }

    /// Prints totals and times. Returns how many budgets are exceeded.
    pub fn close(&self, budget_ms: Option<u64>) -> Result<u32> {
        let all = self.times(|_| true);
        let (middle, slowest) = (median(&all), all.iter().max().copied().unwrap_or(0));
        if self.json {
            println!("{}", self.as_json(middle, slowest, budget_ms));
            let late = |budget| u32::from(middle > budget as f64) + u32::from(slowest > u128::from(budget));
            return Ok(budget_ms.map_or(0, late));
        }
        println!("\nkind         rounds    ok  split to active view, ms: median  maximum");
        for kind in Kind::ALL {
            let rounds = self.done.iter().filter(|(drawn, _)| is_of(drawn, kind)).count();
            if rounds > 0 {
                row(&kind.to_string(), rounds, &self.times(|drawn| is_of(drawn, kind)));
            }
        }
        row("all", self.done.len(), &all);
        println!(
            "{} of {} rounds succeeded: exactly one side survived intact. The other nodes were evicted,",
            all.len(),
            self.rounds
        );
        println!("fenced themselves (exit code {SELF_FENCE}), wrote nothing more, and rejoined with new incarnations.");
        let Some(budget) = budget_ms else { return Ok(0) };
        println!();
        let mut rows = Rows::default();
        rows.at_most(&format!("split to active view, median of {}, ms", all.len()), middle, budget as f64);
        rows.at_most("  maximum, ms", slowest as f64, budget as f64);
        Ok(rows.missed)
    }

    /// The times to the active view in successful rounds, in milliseconds.
    fn times(&self, of: impl Fn(&Option<Drawn>) -> bool) -> Vec<u128> {
        let held = self.done.iter().filter(|(drawn, _)| of(drawn)).filter_map(|(_, result)| result.as_ref().ok());
        held.map(|seen| seen.active.as_millis()).collect()
    }

    fn as_json(&self, middle: f64, slowest: u128, budget_ms: Option<u64>) -> Value {
        let rounds: Vec<Value> =
            (1..).zip(&self.done).map(|(number, (drawn, result))| one(number, drawn, result)).collect();
        let held = self.done.len() - self.misses();
        json!({
            "schema": 1, "kind": "split", "emulated": true, "seed": self.seed,
            "rounds": rounds, "held": held, "missed": self.misses(),
            "activated_ms": { "median": middle, "maximum": slowest as u64, "budget": budget_ms },
        })
    }
}

fn one(number: u32, drawn: &Option<Drawn>, result: &Result<Seen, String>) -> Value {
    let mut round = json!({ "round": number });
    if let Some(Drawn { kind, parts, early, coordinator }) = drawn {
        round["split"] = json!(kind.to_string());
        round["parts"] = json!(parts);
        round["booted_cut_off"] = json!(early);
        round["coordinator_before"] = json!(coordinator);
    }
    match result {
        Ok(seen) => {
            round["winners"] = json!(seen.winners);
            round["coordinator"] = json!(seen.coordinator);
            round["activated_ms"] = json!(seen.active.as_millis() as u64);
            round["reset_ms"] = json!(seen.reset.as_millis() as u64);
            round["rejoined_ms"] = json!(seen.rejoined.as_millis() as u64);
        }
        Err(error) => round["missed"] = json!(error),
    }
    round
}

fn row(name: &str, rounds: usize, times: &[u128]) {
    let slowest = times.iter().max().map_or("-".into(), u128::to_string);
    println!("{name:<11}  {rounds:>6}  {:>4}  {:>34.0}  {slowest:>7}", times.len(), median(times));
}

fn is_of(drawn: &Option<Drawn>, kind: Kind) -> bool {
    drawn.as_ref().is_some_and(|drawn| drawn.kind == kind)
}

fn spaced(ids: &[u8]) -> String {
    ids.iter().map(u8::to_string).collect::<Vec<_>>().join(" ")
}

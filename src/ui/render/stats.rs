//! `stats`: the agent's use of CPU time and memory, to find what is slow. `metrics` has the same for Prometheus.

use core::fmt::{self, Write};

use crate::base::Durations;
use crate::ui::messages::Age;
use crate::ui::snapshot::Snapshot;
use crate::ui::text::json::Json;
use crate::ui::text::wrap::Wrap;

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let agent = snapshot.agent;
    writeln!(out, "Uptime: {}", Age(agent.uptime_ms))?;
    memory(snapshot, out)?;
    cpu(snapshot, out)?;
    writeln!(out, "Loop turns: {}, {}", agent.pace.turns.count(), Spread(&agent.pace.turns))?;
    writeln!(out, "Loop lateness: {}", Spread(&agent.pace.lateness))?;
    writeln!(out, "Preempted keys: {}", agent.preempts)?;
    if let Some(qdisk) = &snapshot.status.qdisk {
        match qdisk.good_ms_ago {
            Some(_) => {
                writeln!(out, "Quorum disk: {} errors, the last cycle took {} ms", qdisk.errors, qdisk.cycle_ms)?
            }
            None => writeln!(out, "Quorum disk: {} errors, no cycle yet", qdisk.errors)?,
        }
    }
    dropped(snapshot, out)
}

fn memory(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let memory = snapshot.agent.memory;
    write!(out, "Memory: {} of {} KiB arena used at most", kib(memory.high_water), kib(memory.arena))?;
    match memory.resident {
        Some(resident) => writeln!(out, ", {} KiB resident", kib(resident)),
        None => writeln!(out),
    }
}

fn cpu(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    let (cpu_ms, uptime_ms) = (snapshot.agent.cpu_ms, snapshot.agent.uptime_ms);
    writeln!(out, "CPU: {} ({})", Age(cpu_ms), Share(cpu_ms, uptime_ms))
}

fn dropped(snapshot: &Snapshot<'_>, out: &mut Wrap<'_>) -> fmt::Result {
    out.write_str("Dropped:")?;
    let mut none = true;
    for counter in snapshot.agent.drops.iter().filter(|counter| counter.value > 0) {
        write!(out, "{} {} {}", if none { "" } else { "," }, counter.name, counter.value)?;
        none = false;
    }
    out.write_str(if none { " nothing\n" } else { "\n" })
}

pub(super) fn json(snapshot: &Snapshot<'_>, json: &mut Json<'_>) -> fmt::Result {
    let agent = snapshot.agent;
    json.number("uptime_ms", agent.uptime_ms)?;
    json.number("cpu_ms", agent.cpu_ms)?;
    json.object("turns", |json| durations(json, &agent.pace.turns))?;
    json.object("lateness", |json| durations(json, &agent.pace.lateness))?;
    json.object("memory", |json| {
        json.number("arena", agent.memory.arena)?;
        json.number("used", agent.memory.used)?;
        json.number("high_water", agent.memory.high_water)?;
        json.maybe_number("resident", agent.memory.resident)
    })?;
    json.number("preempts", agent.preempts)?;
    json.object("dropped", |json| agent.drops.iter().try_for_each(|counter| json.number(counter.name, counter.value)))
}

fn durations(json: &mut Json<'_>, durations: &Durations) -> fmt::Result {
    json.number("count", durations.count())?;
    json.number("sum_us", durations.sum_us())?;
    json.number("p99_us", durations.within_us(99))?;
    json.number("longest_us", durations.longest_us())?;
    json.list("buckets", |list| {
        durations.buckets().try_for_each(|(end_us, count)| {
            list.object("", |json| {
                json.maybe_number("end_us", end_us)?;
                json.number("count", count)
            })
        })
    })
}

/// The 99th percentile and the maximum.
struct Spread<'a>(&'a Durations);

impl fmt::Display for Spread<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "99 % within {} us, at most {} us", self.0.within_us(99), self.0.longest_us())
    }
}

fn kib(bytes: u64) -> u64 {
    bytes.div_ceil(1024)
}

/// A ratio (part, total), written as a percentage with two decimals.
struct Share(u64, u64);

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hundredths = self.0.saturating_mul(10_000).saturating_add(self.1 / 2) / self.1.max(1);
        write!(f, "{}.{:02} % of one core", hundredths / 100, hundredths % 100)
    }
}

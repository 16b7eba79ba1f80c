//! `metrics`: the snapshot as Prometheus reads it (text exposition format 0.0.4). Base units, counters end in `_total`.
//! docs/reference/metrics.md lists the families.

use core::fmt::{self, Display, Formatter, Write};

use super::super::health;
use super::super::messages::waiting_kind;
use super::super::services::row::{Condition, Row, rows};
use super::super::snapshot::Snapshot;
use crate::base::directives::Flags;
use crate::base::{Durations, Phase};
use crate::cluster::status::{DataStatus, NodeStatus, Waiting};
use crate::health::{Severity, Trouble};
use crate::heuristics::State;

/// A sample's value.
enum Value {
    Number(u64),
    /// Milliseconds, written in seconds.
    Ms(u64),
    /// Microseconds, written in seconds.
    Us(u64),
}

impl Display for Value {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Value::Number(number) => number.fmt(f),
            Value::Ms(ms) => write!(f, "{}.{:03}", ms / 1000, ms % 1000),
            Value::Us(us) => write!(f, "{}.{:06}", us / 1_000_000, us % 1_000_000),
        }
    }
}

fn flag(yes: bool) -> Option<Value> {
    Some(Value::Number(yes.into()))
}

fn number(number: impl Into<u64>) -> Option<Value> {
    Some(Value::Number(number.into()))
}

/// A label's value between quotes.
struct Label<T>(T);

impl<T: Display> Display for Label<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        struct Escape<'a, 'b>(&'a mut Formatter<'b>);
        impl Write for Escape<'_, '_> {
            fn write_str(&mut self, text: &str) -> fmt::Result {
                text.chars().try_for_each(|c| match c {
                    '\\' => self.0.write_str("\\\\"),
                    '"' => self.0.write_str("\\\""),
                    '\n' => self.0.write_str("\\n"),
                    c => self.0.write_char(c),
                })
            }
        }
        write!(Escape(f), "{}", self.0)
    }
}

/// Writes HELP and TYPE. A name that ends in `_total` is a counter's.
fn head(out: &mut dyn Write, name: &str, help: &str) -> fmt::Result {
    let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
    writeln!(out, "# HELP quorate_{name} {help}\n# TYPE quorate_{name} {kind}")
}

/// Writes a cumulative histogram: the number of durations up to each bucket's upper bound.
fn histogram(out: &mut dyn Write, name: &str, help: &str, durations: &Durations) -> fmt::Result {
    writeln!(out, "# HELP quorate_{name} {help}\n# TYPE quorate_{name} histogram")?;
    let mut count = 0;
    for (end_us, more) in durations.buckets() {
        count += more;
        match end_us {
            Some(end_us) => writeln!(out, "quorate_{name}_bucket{{le=\"{}\"}} {count}", Value::Us(end_us))?,
            None => writeln!(out, "quorate_{name}_bucket{{le=\"+Inf\"}} {count}")?,
        }
    }
    writeln!(out, "quorate_{name}_sum {}\nquorate_{name}_count {count}", Value::Us(durations.sum_us()))
}

/// Writes a family of one sample, if it has a value.
fn one(out: &mut dyn Write, name: &str, help: &str, value: Option<Value>) -> fmt::Result {
    let Some(value) = value else { return Ok(()) };
    head(out, name, help)?;
    writeln!(out, "quorate_{name} {value}")
}

/// A family with one sample for each node or disk: its name, its help, and the value if there is one.
type Family<T> = (&'static str, &'static str, fn(&T) -> Option<Value>);

const NODES: [Family<NodeStatus>; 9] = [
    ("node_member", "1 if the node is a member of the committed view.", |node| flag(node.member)),
    ("node_alive", "1 if heartbeats arrive in both directions; meaningless for the agent's own node.", |node| {
        flag(node.alive)
    }),
    ("node_victim", "1 while the node is evicted and not proven fenced.", |node| flag(node.victim)),
    ("node_votes", "Configured votes of the node.", |node| number(node.votes)),
    ("node_score", "Heuristics score that the node last reported.", |node| number(node.score)),
    ("node_incarnation", "Last known incarnation of the node.", |node| number(node.incarnation.0)),
    ("node_last_seen_age_seconds", "Time since the latest heartbeat that echoed ours.", |node| {
        node.seen_ms_ago.map(Value::Ms)
    }),
    ("node_slot_age_seconds", "Time since the last change of the node's slot on the quorum disk.", |node| {
        node.slot_ms_ago.map(Value::Ms)
    }),
    (
        "node_longest_silence_seconds",
        "The longest silence of the node in the last hour that did not evict it.",
        |node| Some(Value::Ms(node.longest_silence_ms)),
    ),
];

const DISKS: [Family<DataStatus>; 6] = [
    ("data_disk_usable", "1 if the data disk answers in time and was not refused.", |disk| flag(disk.usable)),
    ("data_disk_hung", "1 while a command to the data disk is overdue.", |disk| flag(disk.hung)),
    ("data_disk_registered", "1 if this node's reservation key is on the data disk.", |disk| flag(disk.registered)),
    ("data_disk_reserved", "1 if the data disk is reserved.", |disk| flag(disk.reservation.is_some())),
    ("data_disk_keys", "Registered reservation keys as last read.", |disk| number(disk.key_count as u64)),
    ("data_disk_read_age_seconds", "Time since the reservation keys were last read.", |disk| {
        disk.read_ms_ago.map(Value::Ms)
    }),
];

pub(super) fn text(snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let (status, agent) = (snapshot.status, snapshot.agent);
    head(out, "info", "Version, cluster and node of this agent; always 1.")?;
    write!(out, "quorate_info{{version=\"{}\",cluster=\"{}\"", Label(agent.version), Label(&agent.cluster.name))?;
    writeln!(out, ",node=\"{}\",node_id=\"{}\"}} 1", Label(snapshot.name(status.node)), status.node)?;
    health(snapshot, out)?;
    let view = status.view.as_ref();
    let active = view.is_some_and(|(_, phase)| *phase == Phase::Active);
    one(out, "quorate", "1 if the view is quorate.", flag(status.quorate))?;
    one(
        out,
        "may_fail",
        "Nodes that may still fail without loss of quorum.",
        number(super::summary::may_fail(snapshot)),
    )?;
    one(out, "view_sequence", "Number of the committed view.", view.and_then(|(view, _)| number(view.id.number())))?;
    one(out, "view_active", "1 if all victims of the view are proven fenced.", flag(active))?;
    one(out, "view_members", "Members of the committed view.", number(snapshot.members().count() as u64))?;
    one(out, "fencing_victims", "Evicted nodes that are not proven fenced.", {
        number(status.nodes.iter().filter(|node| node.victim).count() as u64)
    })?;
    one(out, "votes_expected", "Votes of all nodes and of the quorum disk.", number(status.expected_votes))?;
    one(out, "votes_quorum", "Votes needed for quorum.", number(status.quorum))?;
    one(out, "votes_present", "Votes that count now.", number(status.total_votes))?;
    one(out, "votes_qdisk", "Votes of the quorum disk that count now.", number(status.qdisk_votes.unwrap_or(0)))?;
    one(out, "gate_open", "1 if shared storage is available.", flag(snapshot.may_mount()))?;
    head(out, "waiting", "1 if the node waits; the reason label says for what.")?;
    let waits = u8::from(status.waiting_for != Waiting::Nothing);
    writeln!(out, "quorate_waiting{{reason=\"{}\"}} {waits}", waiting_kind(&status.waiting_for))?;
    let help = "A node that is silent for longer is evicted.";
    one(out, "silence_limit_seconds", help, Some(Value::Ms(agent.cluster.timing.silence_ms())))?;
    for (name, help, value) in NODES {
        head(out, name, help)?;
        for node in &status.nodes {
            let Some(value) = value(node) else { continue };
            let label = Label(snapshot.name(node.id));
            writeln!(out, "quorate_{name}{{node=\"{label}\",node_id=\"{}\"}} {value}", node.id)?;
        }
    }
    if let Some(qdisk) = &status.qdisk {
        one(out, "qdisk_usable", "1 if the quorum disk works and belongs to this cluster.", flag(qdisk.usable))?;
        one(out, "qdisk_hung", "1 while an operation on the quorum disk is overdue.", flag(qdisk.hung))?;
        let took = qdisk.good_ms_ago.map(|_| Value::Ms(qdisk.cycle_ms));
        one(out, "qdisk_cycle_seconds", "Duration of the last good cycle of reads and writes.", took)?;
        one(out, "qdisk_good_age_seconds", "Time since the last good cycle.", qdisk.good_ms_ago.map(Value::Ms))?;
        one(out, "qdisk_errors_total", "Cycles that failed since the agent started.", number(qdisk.errors))?;
    }
    for (name, help, value) in DISKS {
        head(out, name, help)?;
        for disk in snapshot.status.active_disks() {
            let Some(value) = value(disk) else { continue };
            writeln!(out, "quorate_{name}{{device=\"{}\"}} {value}", Label(snapshot.data_device(disk.index.into())))?;
        }
    }
    let help = "Reservation keys that this node preempted on data disks since the agent started.";
    one(out, "fencing_preempts_total", help, number(agent.preempts))?;
    let plocks = agent.plocks;
    one(out, "plock_entries", "Entries of the pool of POSIX locks that all nodes use.", number(plocks.entries()))?;
    one(out, "plock_entries_max", "Size of that pool.", number(plocks.limits.max))?;
    let help = "POSIX locks of this node that failed with ENOLCK since the agent started.";
    one(out, "plock_refused_total", help, number(plocks.notices.refused()))?;
    heuristics(snapshot, out)?;
    services(snapshot, out)?;
    head(out, "frames_dropped_total", "Frames and other input that was dropped, by reason.")?;
    for drop in agent.drops {
        writeln!(out, "quorate_frames_dropped_total{{reason=\"{}\"}} {}", drop.name, drop.value)?;
    }
    one(out, "uptime_seconds", "Time since the agent started.", Some(Value::Ms(agent.uptime_ms)))?;
    one(out, "cpu_seconds_total", "CPU time that the agent used.", Some(Value::Ms(agent.cpu_ms)))?;
    histogram(out, "loop_turn_seconds", "Durations of the run loop's turns.", &agent.pace.turns)?;
    let help = "Delays between the deadline that the run loop waits for and the turn after it.";
    histogram(out, "loop_lateness_seconds", help, &agent.pace.lateness)?;
    let memory = agent.memory;
    one(out, "memory_arena_bytes", "Size of the fixed arena.", number(memory.arena))?;
    one(out, "memory_used_bytes", "Bytes of the arena in use.", number(memory.used))?;
    one(out, "memory_high_water_bytes", "Peak arena usage in bytes.", number(memory.high_water))?;
    one(out, "memory_resident_bytes", "Resident set of the agent.", memory.resident.map(Value::Number))
}

fn health(snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let counted = health::counted(snapshot).troubles();
    one(out, "health", "0 if ok, 1 if degraded, 2 if critical.", number(health::state(snapshot) as u8))?;
    // Alerting rules page on these at once, so a pending outage is not among them.
    head(out, "health_reason", "1 while a reason of this kind counts for the health.")?;
    Trouble::ALL.iter().filter(|trouble| trouble.severity() != Severity::Notice).try_for_each(|trouble| {
        let (reason, health, value) =
            (trouble.as_str(), trouble.severity().verdict(), u8::from(counted.contains(*trouble)));
        writeln!(out, "quorate_health_reason{{reason=\"{reason}\",health=\"{health}\"}} {value}")
    })
}

fn services(snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    if snapshot.agent.cluster.services.is_empty() {
        return Ok(());
    }
    head(out, "service_state", "The labels say in which state the service is, and on which node; always 1.")?;
    for row in rows(snapshot) {
        let (service, state) = (Label(row.name()), row.condition().as_str());
        let owner = Label(row.owner().map_or("", |node| snapshot.name(node)));
        writeln!(out, "quorate_service_state{{service=\"{service}\",state=\"{state}\",owner=\"{owner}\"}} 1")?;
    }
    let families: [Family<Row<'_>>; 4] = [
        ("service_running", "1 if the service runs on some node.", |row| flag(row.condition() == Condition::Running)),
        ("service_enabled", "0 if an operator has stopped the service.", |row| flag(row.is_enabled())),
        ("service_frozen", "1 if an operator has frozen the service.", |row| flag(row.has(Flags::FROZEN))),
        ("service_standby", "1 if a node other than its owner could run the service.", |row| {
            flag(row.next().is_some())
        }),
    ];
    for (name, help, value) in families {
        head(out, name, help)?;
        for row in rows(snapshot).filter(|row| row.condition() != Condition::Unknown) {
            let Some(value) = value(&row) else { continue };
            writeln!(out, "quorate_{name}{{service=\"{}\"}} {value}", Label(row.name()))?;
        }
    }
    one(out, "drained", "1 if this node is drained.", flag(snapshot.drained().contains(snapshot.status.node)))
}

fn heuristics(snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let Some(qdisk) = &snapshot.agent.cluster.qdisk else { return Ok(()) };
    one(out, "heuristics_score", "Score of this node's heuristics.", number(snapshot.status.score))?;
    one(out, "heuristics_min_score", "Score needed to use the quorum disk's votes.", number(qdisk.min_score))?;
    if qdisk.heuristics.is_empty() {
        return Ok(());
    }
    head(out, "heuristic_up", "1 if the heuristic is up.")?;
    let rows = || qdisk.heuristics.iter().zip(snapshot.agent.heuristics.rows()).zip(1u32..);
    for ((heuristic, row), index) in rows() {
        let (kind, probe, up) = (heuristic.probe.kind(), Label(&heuristic.probe), u8::from(row.state == State::Up));
        writeln!(out, "quorate_heuristic_up{{number=\"{index}\",kind=\"{kind}\",target=\"{probe}\"}} {up}")?;
    }
    head(out, "heuristic_duration_seconds", "Duration of the heuristic's last run.")?;
    for ((_, row), index) in rows() {
        let Some(last) = row.last else { continue };
        writeln!(out, "quorate_heuristic_duration_seconds{{number=\"{index}\"}} {}", Value::Ms(last.took_ms))?;
    }
    Ok(())
}

//! The agent's answers, on consoles and to the clients of its socket.

use core::fmt::{self, Write};

use super::facts::{Leaving, Snapshot};
use super::query::{Goal, Query, SocketQuery};
use super::refusal::{Consequences, Refusal, only_releases_services, refusal, replaces_slot};
use super::render;
use super::request::{NodeName, Request};
use super::services::{progress, requests, rgmanager};
use super::usage::{self, Misuse};
use super::words::{Now, When, WithNames};
use super::wrap::Wrap;
use crate::api::Exit;
use crate::api::socket::head;
use crate::base::nearest::Meant;
use crate::base::{ConfigStamp, NodeSet};
use crate::cluster::status::NodeStatus;
use crate::disk::NodeFlags;

/// Writes the answer to a query, for both consoles and socket clients. Writes nothing for an invalid line: the caller reports the error.
pub fn text(query: &Query, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let (Query::Do(request) | Query::May(request)) = query else { return render::query(query, snapshot, out) };
    let mut out = Wrap::new(out, 0);
    match (refusal(*request, snapshot), request) {
        (Some(Refusal::Service(why)), Request::Service(command)) => {
            out.write_str("Nothing was done: ")?;
            requests::refusal(command, why, snapshot, &mut out)
        }
        (Some(refusal), _) => writeln!(out, "Nothing was done: {refusal}"),
        _ if matches!(query, Query::May(_)) => writeln!(out, "{}", Consequences(*request, snapshot)),
        _ if replaces_slot(request, snapshot) => writeln!(out, "Replacing the slot; `status` shows the result."),
        _ if only_releases_services(request, snapshot) => writeln!(out, "Accepted. `services` shows the result."),
        _ => writeln!(out, "{}", request.accepted()),
    }
}

/// Answers one line from a client.
pub fn answer(line: &str, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    match SocketQuery::parse(line) {
        SocketQuery::Typed(query) => typed(line, &query, snapshot, out),
        SocketQuery::MayMount => may_mount(snapshot, out),
        SocketQuery::Mount(directory) => mount(directory, snapshot, out),
        SocketQuery::DataDisks => {
            head(Exit::Ok, out)?;
            // Where disks are emulated, the configured names are not those of this machine's devices.
            let data = if snapshot.facts.emulated { &[] } else { &snapshot.facts.cluster.data[..] };
            data.iter().try_for_each(|disk| writeln!(out, "{}", disk.device))
        }
        SocketQuery::Forced(what) => {
            log::warn!("`quorate pr {what}` was forced although this agent uses the disk");
            head(Exit::Ok, out)
        }
        SocketQuery::Reached(goal) => reached(goal, snapshot, out),
        SocketQuery::Fenced(node, ms) => fenced(&node, ms, snapshot, out),
        SocketQuery::Answered(ms) => answered(ms, snapshot, out),
        SocketQuery::Progress(command) => progress::answer(&command, snapshot, out),
        SocketQuery::Settled(name) => progress::settled(name, snapshot, out),
        SocketQuery::Verdict(command) => {
            let (code, words) = rgmanager::verdict(&command, snapshot);
            head(Exit::Ok, out)?;
            writeln!(out, "{code} {words}")
        }
        SocketQuery::ServiceNames => {
            head(Exit::Ok, out)?;
            snapshot.facts.cluster.services.iter().try_for_each(|service| writeln!(out, "{}", service.name))
        }
        SocketQuery::Left => left(snapshot, out),
        SocketQuery::EventsSince(number) => events_since(number, snapshot, out),
        SocketQuery::IsActive(config) => active(config, snapshot, out),
        // The agent's loop carries these out and answers with `done`.
        SocketQuery::ConfigPut(..) | SocketQuery::ConfigApply | SocketQuery::SystemUp | SocketQuery::SystemDown => {
            head(Exit::Usage, out)
        }
    }
}

fn typed(line: &str, query: &Query, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    match query {
        Query::Help => {
            head(Exit::Ok, out)?;
            usage::help(false, out)
        }
        Query::HelpOn(usage) => {
            head(Exit::Ok, out)?;
            usage.explain(out)
        }
        Query::Declined(why) => {
            head(Exit::No, out)?;
            writeln!(Wrap::new(out, 0), "{why}")
        }
        Query::Misused(usage) => {
            head(Exit::Usage, out)?;
            writeln!(Wrap::new(out, 4), "{}", Misuse(usage, line))
        }
        Query::Names | Query::Empty | Query::Unknown => {
            head(Exit::Usage, out)?;
            match usage::meant(line, false) {
                Some(word) => writeln!(out, "the agent does not know this request{}", Meant(Some(word))),
                None => {
                    out.write_str("the agent does not know this request; are agent and command the same version?\n")
                }
            }
        }
        query => {
            let no = match query {
                Query::Do(request) | Query::May(request) => refusal(*request, snapshot).is_some(),
                query => render::says_no(query, snapshot),
            };
            head(if no { Exit::No } else { Exit::Ok }, out)?;
            text(query, snapshot, out)
        }
    }
}

/// Answers a query that the agent has carried out itself.
pub fn done(done: Result<(), &str>, out: &mut dyn Write) {
    // An answer that does not fit is truncated.
    let _ = match done {
        Ok(()) => head(Exit::Ok, out),
        Err(why) => head(Exit::Config, out).and_then(|()| writeln!(out, "{why}")),
    };
}

/// Rejects a modifying request from a read-only client.
pub fn refuse_change(out: &mut dyn Write) -> fmt::Result {
    head(Exit::Permission, out)?;
    out.write_str("only root and the agent's user may do that; [console] read_group may only read\n")
}

/// `Ok` if the configuration is active and this node's heuristics succeed. Otherwise `No` and what it is waiting for; `Config` if a
/// later configuration has replaced it; `Device` if its heuristics fail.
fn active(asked: ConfigStamp, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let active = snapshot.status.config;
    if active == asked {
        return heuristics(snapshot, out);
    }
    head(if active.version >= asked.version { Exit::Config } else { Exit::No }, out)?;
    render::config_status(snapshot, out)
}

/// Reports whether the heuristics of the active configuration succeed. A mistake in them costs every node the quorum disk's votes.
fn heuristics(snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let heuristics = snapshot.facts.heuristics;
    if !heuristics.is_settled() {
        head(Exit::No, out)?;
        return writeln!(out, "All members have it. Trying its heuristics.");
    }
    let min = snapshot.facts.cluster.qdisk.as_ref().map_or(0, |qdisk| qdisk.min_score);
    let enough = heuristics.score() >= min;
    head(if enough { Exit::Ok } else { Exit::Device }, out)?;
    render::heuristic_failures(snapshot, out)?;
    if enough {
        return render::config_status(snapshot, out);
    }
    let low = |row: &&NodeStatus| row.member && !row.flags.contains(NodeFlags::SCORE_OK);
    let low = snapshot.status.nodes.iter().filter(low).map(|row| row.id).chain([snapshot.status.node]);
    writeln!(
        out,
        "With configuration {}, the score of {} is too low to count the quorum disk. Nodes that may fail without its votes: {}. \
         Correct the heuristics and apply them with a higher version.",
        snapshot.status.config,
        WithNames(snapshot, low.collect::<NodeSet>()),
        render::may_fail_with(snapshot, 0)
    )
}

/// `Ok` if shared storage may be mounted, otherwise `No` and the reason.
fn may_mount(snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let Some(obstacle) = render::mount_obstacle(snapshot) else { return head(Exit::Ok, out) };
    head(Exit::No, out)?;
    writeln!(out, "{obstacle}")
}

/// `Ok` if this node has reached the state, otherwise `No` and the reason why it waits.
fn reached(goal: Goal, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let status = snapshot.status;
    let reached = match goal {
        Goal::Member => snapshot.members().contains(status.node),
        Goal::Quorate => status.quorate,
        Goal::Active => snapshot.may_mount(),
    };
    if reached {
        return head(Exit::Ok, out);
    }
    head(Exit::No, out)?;
    match snapshot.facts.leaving {
        Some(_) => writeln!(out, "this node is leaving the cluster"),
        None => writeln!(out, "waiting for {}", WithNames(snapshot, status.waiting_for)),
    }
}

/// `Ok` if the node was evicted within the last `ms` and is proven fenced, otherwise `No` and what the fence is waiting for.
fn answered(ms: u64, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let mut peers = snapshot.status.nodes.iter().filter(|node| node.member && node.id != snapshot.status.node);
    let Some(silent) = peers.find(|node| node.heard_ms_ago.is_none_or(|ago_ms| ago_ms > ms)) else {
        return head(Exit::Ok, out);
    };
    head(Exit::No, out)?;
    writeln!(out, "{} has not answered, so it might not tolerate the pause", WithNames(snapshot, silent.id))
}

fn fenced(node: &NodeName, ms: u64, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let Some(id) = snapshot.find(node) else {
        head(Exit::Usage, out)?;
        return writeln!(out, "the configuration has no node `{}`", node.as_str());
    };
    let since_ms = snapshot.facts.now_ms.saturating_sub(ms);
    let mut departures = snapshot.facts.departures.iter();
    let last = departures.rfind(|departure| departure.node == id && departure.since_ms >= since_ms);
    let node = WithNames(snapshot, id);
    match last.and_then(|last| Some(last.activated_ms?.saturating_sub(last.since_ms))) {
        Some(ms) => {
            head(Exit::Ok, out)?;
            writeln!(out, "{node} is fenced: after {ms} ms it was proven that it cannot write to the data disks.")
        }
        None => {
            head(Exit::No, out)?;
            writeln!(out, "{node} is not fenced yet; waiting for {}", WithNames(snapshot, snapshot.status.waiting_for))
        }
    }
}

/// `Ok` if this node has left, `No` and the progress while it is leaving, `Usage` if it is not.
fn left(snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    match snapshot.facts.leaving {
        Some(Leaving::Gone) if snapshot.facts.is_init => head(Exit::Ok, out),
        // Any text tells the client to wait for the exit.
        Some(Leaving::Gone) => head(Exit::Ok, out).and_then(|()| out.write_str("the agent is exiting\n")),
        Some(leaving) => {
            head(Exit::No, out)?;
            writeln!(out, "{leaving}")
        }
        None => {
            head(Exit::Usage, out)?;
            out.write_str("this node stays in the cluster: the workload did not stop in time; see `events`\n")
        }
    }
}

/// Writes the next event number, then one event per line.
fn events_since(number: u64, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    head(Exit::Ok, out)?;
    writeln!(out, "{}", snapshot.traces.next_number())?;
    for entry in snapshot.traces.since(number) {
        writeln!(out, "{} {}", When(snapshot, entry.at_ms), render::sentence(snapshot, entry))?;
    }
    if number == 0 && snapshot.traces.next_number() > 0 {
        writeln!(out, "Time now: {}", Now(snapshot))?;
    }
    Ok(())
}

/// Device, type and options, each on a line.
fn mount(directory: &str, snapshot: &Snapshot<'_>, out: &mut dyn Write) -> fmt::Result {
    let Some(mount) = snapshot.facts.cluster.mounts.iter().find(|mount| mount.directory == directory) else {
        head(Exit::No, out)?;
        return writeln!(out, "the configuration has no mount for {directory}; name the device: DEVICE:{directory}");
    };
    if snapshot.facts.emulated {
        head(Exit::No, out)?;
        return writeln!(out, "the configuration's devices are emulated; name a real one: DEVICE:{directory}");
    }
    head(Exit::Ok, out)?;
    writeln!(out, "{}\n{}\n{}", mount.device, mount.kind, mount.options)
}

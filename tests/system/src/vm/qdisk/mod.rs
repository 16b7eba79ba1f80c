//! The quorum disk with many kinds of faults: the winner of a split, the effects of a failing disk, and of failing
//! heuristics. All trials share one boot of the VMs. Each begins with all nodes in one view, and must end that way.

mod arbitration;
mod data;
mod disk;
mod score;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_lab::acceptance::last_man;
use quorate_lab::machines::BOOT_WITHIN;
use quorate_lab::machines::Machines;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::Which;
use quorate_lab::vm::relay::Path;
use quorate_lab::wait;
use quorate_lab::watch::{BOOTS, RESETS};
use quorate_lab::watch::{Marks, Members, Watch};
use quorate_lab::writes::LastWrite;

use super::Run;

/// The timeout from a fault to the active view of the surviving side.
const ACTIVE_WITHIN: Duration = Duration::from_secs(45);
/// The timeout from a fault to its report.
pub(super) const LOGGED_WITHIN: Duration = Duration::from_secs(45);
/// The duration of a fault that must not reset any node: several suspect times, fencing delays and I/O timeouts.
const HELD_FOR: Duration = Duration::from_secs(8);

/// A trial.
struct Trial {
    /// The name for `--only`.
    name: &'static str,
    /// A description of the fault and the expected result.
    what: &'static str,
    run: fn(&mut Story, &Watch<'_>) -> Result<()>,
}

const LAST_MAN: [Trial; 1] = [Trial {
    name: "last-man",
    what: "nodes fail until one is left, which continues; they return one by one",
    run: |story, watch| last_man::fall(story, watch).and_then(|()| last_man::rise(story, watch)),
}];

fn trials() -> impl Iterator<Item = &'static Trial> {
    let all: [&[Trial]; 5] = [&arbitration::TRIALS, &disk::TRIALS, &data::TRIALS, &score::TRIALS, &LAST_MAN];
    all.into_iter().flatten()
}

pub fn names() -> Vec<&'static str> {
    trials().map(|trial| trial.name).collect()
}

/// Runs the chosen trials. After a failed trial the next one follows, if the cluster recovers.
pub fn run(run: &Run, story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    story.step("the nodes boot and form a cluster", |_| watch.together(&watch.ids()).map(drop))?;
    for trial in trials().filter(|trial| run.wants(trial.name)) {
        let play = |story: &mut Story| {
            println!("   {}", trial.what);
            (trial.run)(story, watch)
        };
        if !story.trial(trial.name, |story| story.step(trial.name, play)) {
            calm(watch)?;
            watch
                .together(&watch.ids())
                .with_context(|| format!("the cluster did not recover after {}", trial.name))?;
        }
    }
    Ok(())
}

/// Clears all faults of network, paths and pings.
pub(super) fn calm(watch: &Watch<'_>) -> Result<()> {
    watch.lab.heal();
    watch.lab.drop_pings(&[]);
    for which in [Which::Data, Which::Qdisk] {
        watch.lab.set_path(&watch.ids(), which, Path::Good)?;
    }
    Ok(())
}

/// A fault that these nodes must survive, while all others are evicted. Then everything is restored.
fn must_survive(
    story: &mut Story,
    watch: &Watch<'_>,
    winners: &[u8],
    fault: impl FnOnce() -> Result<String>,
) -> Result<()> {
    one_side_survives(story, watch, &watch.together(&watch.ids())?, &[winners], fault).map(drop)
}

/// The same if the rules permit several surviving sets, or if there is a fault already. Returns the survivors, and the
/// time to their active view.
pub(super) fn one_side_survives(
    story: &mut Story,
    watch: &Watch<'_>,
    before: &Members,
    sets: &[&[u8]],
    fault: impl FnOnce() -> Result<String>,
) -> Result<(Vec<u8>, Duration)> {
    let ids = watch.ids();
    watch.writing(before)?;
    let (marks, since) = (watch.marks(), Instant::now());
    story.did(fault()?);
    let winners = wait::until(&format!("an active view of {sets:?}"), ACTIVE_WITHIN, || {
        let active = watch.activations(&marks)?;
        let has = |names: &str, id: &u8| names.split(", ").any(|name| name == watch.names(&[*id]));
        for (node, names) in &active {
            let fits = sets.iter().any(|set| set.iter().all(|id| has(names, id)));
            ensure!(fits, "an active view does not match any of {sets:?}: node {node} saw {names}");
        }
        Ok(sets.iter().find(|set| active.iter().any(|(_, names)| *names == watch.names(set))))
    })?;
    let took = since.elapsed();
    let winners: &[u8] = winners;
    let lost = watch.but(winners);
    // Read immediately, because any later write is a late one.
    let file = watch.lab.data_file();
    let last = lost.iter().map(|id| LastWrite::of(file, *id, before[id])).collect::<Result<Vec<_>>>()?;
    story.saw(format_args!("a view of {winners:?} is activated {} ms after the fault", took.as_millis()));
    story.figure(format_args!("{winners:?} survive, activated after {} ms", took.as_millis()));
    let members: Members =
        before.iter().filter(|(id, _)| winners.contains(id)).map(|(id, incarnation)| (*id, *incarnation)).collect();
    watch.keys_of(&members)?;
    let holder = watch.holder()?;
    ensure!(winners.contains(&holder), "the evicted node {holder} holds the reservation");
    let now = watch.together(winners)?;
    ensure!(now == members, "a survivor was reset: {members:?} before, {now:?} now");
    watch.writing(&members)?;
    story.saw(format_args!("{} keys, node {holder} holds the reservation; all workloads keep writing", members.len()));
    resets(watch, &lost, &marks)?;
    watch.one_side(winners, &marks)?;
    calm(watch)?;
    for &node in &lost {
        watch.wait_for_line(node, BOOTS, &marks, BOOT_WITHIN)?;
    }
    story.saw(format_args!("{lost:?} have fenced themselves; restored everything"));
    let after = watch.together(&ids)?;
    ensure!(winners.iter().all(|id| after[id] == before[id]), "a survivor was reset: {before:?}, {after:?}");
    ensure!(lost.iter().all(|id| after[id] > before[id]), "an evicted incarnation has rejoined: {before:?}, {after:?}");
    watch.check_no_reset_except(&lost, &marks)?;
    watch.one_side(winners, &marks)?;
    watch.keys_of(&after)?;
    last.iter().try_for_each(LastWrite::check)?;
    story.saw(
        "all nodes are in one active view; no view without the survivors was activated, and there is no late write",
    );
    Ok((winners.to_vec(), took))
}

/// Waits until these nodes have logged their own reset, which a hanging disk can delay.
fn resets(watch: &Watch<'_>, lost: &[u8], marks: &Marks) -> Result<()> {
    lost.iter().try_for_each(|&node| {
        wait::until(&format!("node {node} to self-fence"), BOOT_WITHIN, || {
            let printed = watch.printed(node, marks)?;
            Ok((printed.contains(RESETS) || printed.contains(BOOTS)).then_some(()))
        })
    })
}

/// The expected observations during a fault that resets no node.
pub(super) struct Seen<'a> {
    /// The nodes whose status reports the fault.
    pub by: &'a [u8],
    /// Commands, and the expected text in their output.
    pub expected: &'a [(&'a str, &'a str)],
    /// The total votes that every node must count at some moment.
    pub votes: Option<u32>,
}

/// A fault that must not reset or evict any node: it is reported, lasts for a while and ends, and all nodes keep their
/// incarnations.
pub(super) fn lasts(
    story: &mut Story,
    watch: &Watch<'_>,
    seen: &Seen<'_>,
    fault: impl FnOnce() -> Result<String>,
    meanwhile: impl FnOnce(&mut Story, &Members) -> Result<()>,
    heal: impl FnOnce() -> Result<String>,
) -> Result<()> {
    let ids = watch.ids();
    let before = watch.together(&ids)?;
    watch.writing(&before)?;
    let sessions = sessions(watch)?;
    let (marks, since) = (watch.marks(), Instant::now());
    story.did(fault()?);
    for &(command, expected) in seen.expected {
        for &node in seen.by {
            let line = watch.answers(node, command, expected, LOGGED_WITHIN)?;
            if node == seen.by[0] {
                story.saw(format_args!("node {node}, `{command}`, after {} ms: {line}", since.elapsed().as_millis()));
            }
        }
    }
    let reported = since.elapsed();
    for &node in ids.iter().filter(|_| seen.votes.is_some()) {
        let votes = seen.votes.unwrap_or(0);
        watch.answers(node, "status -v", &format!("Total votes: {votes}"), LOGGED_WITHIN)?;
    }
    if let Some(votes) = seen.votes {
        story.saw(format_args!("every node counts {votes} votes"));
    }
    meanwhile(story, &before)?;
    watch.lasts(&ids, HELD_FOR)?;
    watch.check_no_reset_except(&[], &marks)?;
    let healed = Instant::now();
    story.did(heal()?);
    check_recovery(story, watch, &before, &sessions, &marks)?;
    let back = healed.elapsed();
    story.figure(format_args!("reported after {} ms, recovered after {} ms", reported.as_millis(), back.as_millis()));
    Ok(())
}

/// The number of sessions that every node has had with the data disk.
fn sessions(watch: &Watch<'_>) -> Result<BTreeMap<u8, u32>> {
    watch.ids().into_iter().map(|id| Ok((id, watch.lab.sessions(id, Which::Data)?))).collect()
}

/// After a fault: all nodes are in one view, use their disks and write. A node whose initiator gave up its session with
/// the data disk has lost its registration and resets for that reason; no other node does.
fn check_recovery(
    story: &mut Story,
    watch: &Watch<'_>,
    before: &Members,
    sessions: &BTreeMap<u8, u32>,
    marks: &Marks,
) -> Result<()> {
    let ids = watch.ids();
    let mut renewed = Vec::new();
    for &id in &ids {
        if watch.lab.sessions(id, Which::Data)? > sessions[&id] {
            let why = watch.wait_for_line(id, RESETS, marks, BOOT_WITHIN)?;
            ensure!(
                why.contains("is registered to an earlier I_T nexus"),
                "node {id} was reset for another reason: {why}"
            );
            watch.wait_for_line(id, BOOTS, marks, BOOT_WITHIN)?;
            story.saw(format_args!("node {id} has a new session with the data disk and resets: {why}"));
            renewed.push(id);
        }
    }
    let after = watch.together(&ids)?;
    for &id in &ids {
        let boots = renewed.contains(&id);
        ensure!((after[&id] > before[&id]) == boots, "node {id}: {before:?} before, {after:?} now");
        watch.answers(id, "keys", ": in use", LOGGED_WITHIN)?;
    }
    watch.check_no_reset_except(&renewed, marks)?;
    watch.keys_of(&after)?;
    watch.writing(&after)?;
    let who = if renewed.is_empty() { "no node".into() } else { format!("only {renewed:?}") };
    story.saw(format_args!("{who} was reset; all nodes are in one view, use their disks and write"));
    Ok(())
}

/// The coordinator, and the other nodes in the order of their ids.
pub(super) fn coordinator(watch: &Watch<'_>) -> Result<(u8, Vec<u8>)> {
    let ids = watch.ids();
    watch.together(&ids)?;
    let coordinator = watch.coordinator(ids[0])?;
    Ok((coordinator, watch.but(&[coordinator])))
}

fn sorted(ids: &[u8]) -> Vec<u8> {
    let mut ids = ids.to_vec();
    ids.sort_unstable();
    ids
}

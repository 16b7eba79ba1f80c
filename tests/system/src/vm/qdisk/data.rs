//! The data disk of one node is slow, hangs, fails or is detached: the node cannot write, and the cluster is not
//! affected.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_lab::machines::BOOT_WITHIN;
use quorate_lab::machines::Machines;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::Which;
use quorate_lab::vm::relay::Path;
use quorate_lab::wait;
use quorate_lab::watch::{Members, Watch};
use quorate_lab::writes;

use super::{ACTIVE_WITHIN, LOGGED_WITHIN, Seen, Trial, coordinator, lasts};

pub(super) const TRIALS: [Trial; 8] = [
    Trial { name: "data-slow", what: "one node's data disk has seconds of latency", run: slow },
    Trial { name: "data-hang", what: "one node's data disk hangs", run: |s, w| path(s, w, Path::Hang) },
    Trial { name: "data-renewed", what: "it hangs until the initiator drops its session", run: renewed },
    Trial {
        name: "data-cut",
        what: "one node's connection to the data disk is closed",
        run: |s, w| path(s, w, Path::Cut),
    },
    Trial {
        name: "data-hang-first",
        what: "the coordinator's data disk hangs, then a node dies",
        run: then_a_node_dies,
    },
    Trial { name: "data-errors", what: "one node's writes to the data disk fail", run: errors },
    Trial { name: "data-unplug", what: "the hypervisor detaches one node's data disk", run: unplugged },
    Trial {
        name: "data-gone",
        what: "the target unmaps the data disk for one node",
        run: |s, w| path(s, w, Path::Gone),
    },
];

/// Longer than the agent's timeout for a command.
const SLOW: Path = Path::Slow(Duration::from_secs(6));

fn slow(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    path(story, watch, SLOW)
}

fn path(story: &mut Story, watch: &Watch<'_>, path: Path) -> Result<()> {
    let (_, others) = coordinator(watch)?;
    let ill = others[0];
    let sessions = watch.lab.sessions(ill, Which::Data)?;
    let expected = match path {
        Path::Gone => [("status -v", "Waiting for: data disk data1"), ("keys", "the target no longer maps this LUN")],
        _ => [
            ("status -v", "Waiting for: data disk data1, which does not answer"),
            ("keys", "Hung: a command is overdue"),
        ],
    };
    let seen = Seen { by: &[ill], expected: &expected, votes: Some(watch.votes(watch.ids().len())) };
    let fault = || {
        watch.lab.set_path(&[ill], Which::Data, path)?;
        Ok(format!("made the data disk's path {path} for node {ill}"))
    };
    lasts(
        story,
        watch,
        &seen,
        fault,
        |story, before| others_go_on(story, watch, before, ill),
        || {
            watch.lab.set_path(&[ill], Which::Data, Path::Good)?;
            // After a closed connection, QEMU's initiator retries with a new session.
            if path == Path::Cut {
                wait::until("QEMU's initiator to log in again", BOOT_WITHIN, || {
                    Ok((watch.lab.sessions(ill, Which::Data)? > sessions).then_some(()))
                })?;
            }
            Ok("restored the path".into())
        },
    )
}

/// Checks that all other nodes write, and that they see which one cannot.
fn others_go_on(story: &mut Story, watch: &Watch<'_>, before: &Members, ill: u8) -> Result<()> {
    let others: Members =
        before.iter().filter(|(id, _)| **id != ill).map(|(id, incarnation)| (*id, *incarnation)).collect();
    watch.writing(&others)?;
    let asked = watch.but(&[ill])[0];
    let line = watch.answers(asked, "nodes", "no data disk", LOGGED_WITHIN)?;
    story.saw(format_args!("node {asked}, `nodes`: {}; all others write", line.trim()));
    Ok(())
}

/// Reads and writes fail, but reservation commands work: the agent has no errors, and the workload reports them.
fn errors(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let (_, others) = coordinator(watch)?;
    let ill = others[0];
    let marks = watch.marks();
    let seen = Seen { by: &[], expected: &[], votes: Some(watch.votes(watch.ids().len())) };
    let fault = || {
        watch.lab.set_path(&[ill], Which::Data, Path::Errors)?;
        Ok(format!("made reads and writes of the data disk fail for node {ill}"))
    };
    let meanwhile = |story: &mut Story, before: &Members| {
        let line = watch.wait_for_line(ill, "workload: write refused", &marks, LOGGED_WITHIN)?;
        story.saw(format_args!("node {ill}: {line}"));
        let incarnation = before[&ill];
        let count = || Ok::<_, anyhow::Error>(writes::highest(watch.lab.data_file(), ill)?.get(&incarnation).copied());
        let stopped = count()?;
        let others: Members =
            before.iter().filter(|(id, _)| **id != ill).map(|(id, incarnation)| (*id, *incarnation)).collect();
        watch.writing(&others)?;
        ensure!(count()? == stopped, "node {ill} is still writing");
        story.saw("its writes fail, and all others write");
        Ok(())
    };
    lasts(story, watch, &seen, fault, meanwhile, || {
        watch.lab.set_path(&[ill], Which::Data, Path::Good)?;
        Ok("restored the path".into())
    })
}

/// An initiator that gives up waiting logs in again, with a new I_T nexus that is not registered.
fn renewed(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let (_, others) = coordinator(watch)?;
    let ill = others[0];
    let sessions = watch.lab.sessions(ill, Which::Data)?;
    let seen = Seen { by: &[], expected: &[], votes: None };
    let fault = || {
        watch.lab.set_path(&[ill], Which::Data, Path::Hang)?;
        Ok(format!("made the data disk's path hang for node {ill}"))
    };
    let meanwhile = |story: &mut Story, before: &Members| {
        wait::until("QEMU's initiator to log in again", BOOT_WITHIN, || {
            Ok((watch.lab.sessions(ill, Which::Data)? > sessions).then_some(()))
        })?;
        others_go_on(story, watch, before, ill)
    };
    lasts(story, watch, &seen, fault, meanwhile, || {
        watch.lab.set_path(&[ill], Which::Data, Path::Good)?;
        Ok("restored the path".into())
    })
}

/// Detaching and attaching a disk also creates a new session.
fn unplugged(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let (_, others) = coordinator(watch)?;
    let ill = others[0];
    let expected = [("status -v", "Waiting for: data disk data1"), ("keys", "the device is missing")];
    let seen = Seen { by: &[ill], expected: &expected, votes: Some(watch.votes(watch.ids().len())) };
    let fault = || {
        watch.lab.unplug_disk(ill, Which::Data)?;
        Ok(format!("detached the data disk from node {ill}"))
    };
    lasts(
        story,
        watch,
        &seen,
        fault,
        |story, before| others_go_on(story, watch, before, ill),
        || {
            watch.lab.plug_disk(ill, Which::Data)?;
            Ok("attached it again".into())
        },
    )
}

/// A coordinator that cannot fence lets another node do it.
fn then_a_node_dies(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let (first, others) = coordinator(watch)?;
    let ids = watch.ids();
    let before = watch.together(&ids)?;
    let marks = watch.marks();
    let sessions = watch.lab.sessions(first, Which::Data)?;
    watch.lab.set_path(&[first], Which::Data, Path::Hang)?;
    story.did(format_args!("made the data disk hang for node {first}, the coordinator"));
    let line =
        watch.answers(first, "status -v", "Waiting for: data disk data1, which does not answer", LOGGED_WITHIN)?;
    story.saw(format_args!("node {first}: {line}"));
    let dead = others[3];
    let left = watch.but(&[dead]);
    let since = Instant::now();
    watch.lab.node(dead)?.kill();
    story.did(format_args!("switched off node {dead}"));
    let (took, line) = watch.wait_active(&left, &marks, since, ACTIVE_WITHIN)?;
    story.saw(format_args!("activated after {} ms; {line}", took.as_millis()));
    story.figure(format_args!("activated after {} ms", took.as_millis()));
    story.saw(format_args!("node {} is the coordinator now", watch.coordinator(others[0])?));
    let members: Members = before.into_iter().filter(|(id, _)| *id != dead).collect();
    watch.keys_of(&members)?;
    ensure!(watch.together(&left)? == members, "another node was reset");
    watch.check_no_reset_except(&[dead], &marks)?;
    watch.lab.set_path(&[first], Which::Data, Path::Good)?;
    watch.lab.node(dead)?.boot()?;
    story.did("restored the path, and switched on the node");
    let after = watch.together(&ids)?;
    // The disk may have hung longer than QEMU's initiator waits, which then logs in again.
    let renewed = watch.lab.sessions(first, Which::Data)? > sessions;
    if renewed {
        story.saw(format_args!(
            "node {first}: {}",
            watch.wait_for_line(first, "an earlier I_T nexus", &marks, BOOT_WITHIN)?
        ));
    }
    let after = if renewed { watch.together(&ids)? } else { after };
    let same =
        members.iter().filter(|(id, _)| **id != first || !renewed).all(|(id, incarnation)| after[id] == *incarnation);
    ensure!(same, "another node was reset: {members:?}, {after:?}");
    let booted = [dead, first];
    watch.check_no_reset_except(&booted[..1 + usize::from(renewed)], &marks)
}

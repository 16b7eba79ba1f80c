//! The quorum disk is slow, hangs, fails, is detached, wiped or replaced: its votes are lost until it recovers, and no
//! node is reset.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fs_err as fs;
use quorate_lab::config::Config;
use quorate_lab::machines::BOOT_WITHIN;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::Which;
use quorate_lab::vm::relay::Path;
use quorate_lab::watch::BOOTS;
use quorate_lab::watch::{Members, Watch};

use super::{ACTIVE_WITHIN, LOGGED_WITHIN, Seen, Trial, coordinator, lasts};

pub(super) const TRIALS: [Trial; 11] = [
    Trial {
        name: "slow-one",
        what: "the qdisk has seconds of latency for one node",
        run: |s, w| path(s, w, Ill::Other, SLOW),
    },
    Trial {
        name: "slow-all",
        what: "the qdisk has seconds of latency for all nodes",
        run: |s, w| path(s, w, Ill::All, SLOW),
    },
    Trial { name: "hang-one", what: "the qdisk hangs for one node", run: |s, w| path(s, w, Ill::Other, Path::Hang) },
    Trial { name: "hang-all", what: "the qdisk hangs for all", run: |s, w| path(s, w, Ill::All, Path::Hang) },
    Trial { name: "hang-first", what: "it hangs for the coordinator, then a node dies", run: then_a_node_dies },
    Trial {
        name: "errors-one",
        what: "the qdisk fails for one node",
        run: |s, w| path(s, w, Ill::Other, Path::Errors),
    },
    Trial { name: "errors-all", what: "the qdisk fails for all", run: |s, w| path(s, w, Ill::All, Path::Errors) },
    Trial { name: "unplug-one", what: "the hypervisor detaches the qdisk of one node", run: unplugged },
    Trial { name: "gone-all", what: "the target unmaps the qdisk", run: |s, w| path(s, w, Ill::All, Path::Gone) },
    Trial { name: "wiped", what: "the qdisk is overwritten with zeros, then formatted", run: wiped },
    Trial { name: "replaced", what: "the qdisk is replaced by that of another cluster, then restored", run: replaced },
];

/// With this delay, a write/read cycle takes longer than its result stays valid.
const SLOW: Path = Path::Slow(Duration::from_secs(2));

/// The nodes whose path is affected.
#[derive(Clone, Copy, PartialEq)]
enum Ill {
    /// A member other than the coordinator.
    Other,
    All,
}

fn path(story: &mut Story, watch: &Watch<'_>, ill: Ill, path: Path) -> Result<()> {
    let (_, others) = coordinator(watch)?;
    let ids = watch.ids();
    let ill = if ill == Ill::All { ids.clone() } else { others[..1].to_vec() };
    let text = match path {
        Path::Slow(_) => "Quorum disk: NOT usable: too slow",
        Path::Hang => "Quorum disk: NOT usable: it does not answer",
        _ => "Quorum disk: NOT usable: input/output error",
    };
    // Only the coordinator counts the disk, so another node's loss of it does not change the total.
    let votes = if ill.len() == ids.len() { ids.len() } else { watch.votes(ids.len()) as usize };
    let seen = Seen { by: &ill, expected: &[("status -v", text)], votes: Some(votes as u32) };
    let fault = || {
        watch.lab.set_path(&ill, Which::Qdisk, path)?;
        Ok(format!("made the quorum disk's path {path} for {ill:?}"))
    };
    lasts(
        story,
        watch,
        &seen,
        fault,
        |story, before| others_see(story, watch, before, &ill),
        || {
            watch.lab.set_path(&ill, Which::Qdisk, Path::Good)?;
            Ok("restored the path".into())
        },
    )
}

/// The unaffected nodes show which ones have a problem, and all nodes write.
fn others_see(story: &mut Story, watch: &Watch<'_>, before: &Members, ill: &[u8]) -> Result<()> {
    if let Some(&well) = watch.but(ill).first() {
        let line = watch.answers(well, "nodes", "no qdisk", LOGGED_WITHIN)?;
        story.saw(format_args!("node {well}, `nodes`: {}", line.trim()));
    }
    watch.writing(before)
}

/// The coordinator has lost the quorum disk and thus cannot spare a node's vote. A node with the disk takes over,
/// without evicting the coordinator.
fn then_a_node_dies(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let (first, others) = coordinator(watch)?;
    let before = watch.together(&watch.ids())?;
    let marks = watch.marks();
    watch.lab.set_path(&[first], Which::Qdisk, Path::Hang)?;
    story.did(format_args!("made the quorum disk hang for node {first}, the coordinator"));
    let line = watch.answers(first, "status -v", "Quorum disk: NOT usable: it does not answer", LOGGED_WITHIN)?;
    story.saw(format_args!("node {first}: {line}"));
    story.saw(watch.votes_table(others[0])?);
    let dead = others[3];
    let left = watch.but(&[dead]);
    let since = Instant::now();
    watch.lab.node(dead)?.kill();
    story.did(format_args!("switched off node {dead}"));
    let (took, line) = watch.wait_active(&left, &marks, since, ACTIVE_WITHIN)?;
    story.saw(format_args!("activated after {} ms; {line}", took.as_millis()));
    story.figure(format_args!("activated after {} ms", took.as_millis()));
    let leads = watch.coordinator(others[0])?;
    story.saw(format_args!("node {leads} is the coordinator now"));
    let members: Members = before.into_iter().filter(|(id, _)| *id != dead).collect();
    ensure!(watch.together(&left)? == members, "another node was reset");
    watch.writing(&members)?;
    watch.lab.set_path(&[first], Which::Qdisk, Path::Good)?;
    watch.lab.node(dead)?.boot()?;
    watch.wait_for_line(dead, BOOTS, &marks, BOOT_WITHIN)?;
    story.did("restored the path, and switched on the node");
    let after = watch.together(&watch.ids())?;
    ensure!(members.iter().all(|(id, incarnation)| after[id] == *incarnation), "another node was reset");
    watch.check_no_reset_except(&[dead], &marks)
}

fn unplugged(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let (_, others) = coordinator(watch)?;
    let ill = others[0];
    let seen = Seen {
        by: &[ill],
        expected: &[("status -v", "Quorum disk: NOT usable: the device is missing")],
        votes: Some(watch.votes(watch.ids().len())),
    };
    let fault = || {
        watch.lab.unplug_disk(ill, Which::Qdisk)?;
        Ok(format!("detached the quorum disk from node {ill}"))
    };
    lasts(
        story,
        watch,
        &seen,
        fault,
        |story, before| others_see(story, watch, before, &[ill]),
        || {
            watch.lab.plug_disk(ill, Which::Qdisk)?;
            Ok("attached it again".into())
        },
    )?;
    used_by(story, watch, &[ill])
}

fn wiped(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let file = watch.lab.qdisk_file();
    let zeros = vec![0; usize::try_from(file.bytes)?];
    trial_of_contents(story, watch, "there is no quorum disk on it", zeros, "zeros", || {
        // With `--force`, because the disk counts as in use as soon as one node has written its slot.
        Config::load("five-node")?.format_qdisk(&file.path, &["--force"])
    })
}

fn replaced(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let file = watch.lab.qdisk_file();
    let ours = file.read()?;
    let strange = watch.lab.files().join("strange.disk");
    fs::File::create(&strange)?.set_len(ours.len() as u64)?;
    Config::load("five-node")?.with_cluster_id(4711).format_qdisk(&strange, &[])?;
    let theirs = fs::read(&strange)?;
    trial_of_contents(story, watch, "it belongs to the cluster with id 4711", theirs, "another cluster's disk", || {
        file.write(&ours)?;
        Ok("restored the original contents".into())
    })
}

/// The contents of the disk change while all nodes use it.
fn trial_of_contents(
    story: &mut Story,
    watch: &Watch<'_>,
    text: &str,
    contents: Vec<u8>,
    name: &str,
    back: impl FnOnce() -> Result<String>,
) -> Result<()> {
    let ids = watch.ids();
    let text = format!("Quorum disk: NOT usable: {text}");
    let seen = Seen { by: &ids, expected: &[("status -v", &text)], votes: Some(ids.len() as u32) };
    let file = watch.lab.qdisk_file();
    let fault = || {
        file.write(&contents)?;
        Ok(format!("wrote {name} over the quorum disk"))
    };
    lasts(story, watch, &seen, fault, |_, before| watch.writing(before), back)?;
    used_by(story, watch, &ids)
}

/// Checks that these nodes use the disk again.
fn used_by(story: &mut Story, watch: &Watch<'_>, ids: &[u8]) -> Result<()> {
    for &node in ids {
        watch.answers(node, "qdisk", "State: usable", LOGGED_WITHIN)?;
    }
    let text = watch.answer(ids[0], "qdisk")?;
    story.saw(
        text.lines()
            .filter(|line| line.starts_with("UUID") || line.starts_with("State"))
            .collect::<Vec<_>>()
            .join("\n"),
    );
    Ok(())
}

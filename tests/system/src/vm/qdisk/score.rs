//! The risk of a single ping target: a silent router must not reset any node, and decides a split only if it is silent
//! for some nodes but not for all.

use anyhow::{Result, ensure};
use quorate_lab::story::Story;
use quorate_lab::wait;
use quorate_lab::watch::Watch;

use super::{Seen, Trial, coordinator, lasts, one_side_survives, sorted};

pub(super) const TRIALS: [Trial; 4] = [
    Trial { name: "ping-trap", what: "the router is silent for all nodes: the qdisk is not counted", run: trap },
    Trial {
        name: "ping-trap-split",
        what: "the same with a split 2 | 3: all nodes wait, none is reset",
        run: trap_and_split,
    },
    Trial { name: "ping-side", what: "the router is silent for the three of 2 | 3: the two win", run: side },
    Trial {
        name: "ping-one",
        what: "the router is silent for one of the coordinator's pair: the other pair wins",
        run: one,
    },
];

const LOW: &str = "1 needed, too low: this node does not use";

fn trap(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let ids = watch.ids();
    let seen = Seen {
        by: &ids,
        expected: &[("status -v", LOW), ("heuristics", "no reply within")],
        votes: Some(ids.len() as u32),
    };
    let fault = || {
        watch.lab.drop_pings(&ids);
        Ok("made the router ignore all pings".into())
    };
    let meanwhile = |story: &mut Story, before: &_| {
        for &id in &ids {
            ensure!(watch.status(id)?.qdisk_votes.is_none(), "node {id} counts the quorum disk with a low score");
        }
        story.saw(watch.votes_table(ids[0])?);
        watch.writing(before)
    };
    lasts(story, watch, &seen, fault, meanwhile, || {
        watch.lab.drop_pings(&[]);
        Ok("made the router answer again".into())
    })
}

/// Waits until these nodes have a low score.
fn low(story: &mut Story, watch: &Watch<'_>, of: &[u8]) -> Result<()> {
    watch.lab.drop_pings(of);
    story.did(format_args!("made the router ignore the pings of {of:?}"));
    for &id in of {
        wait::until(&format!("the score of node {id} to drop"), super::LOGGED_WITHIN, || {
            Ok((watch.status(id)?.score == 0).then_some(()))
        })?;
        let line = watch.answers(id, "status -v", LOW, super::LOGGED_WITHIN)?;
        story.saw(format_args!("node {id}: {line}"));
    }
    Ok(())
}

fn trap_and_split(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let ids = watch.ids();
    let before = watch.together(&ids)?;
    let marks = watch.marks();
    low(story, watch, &ids)?;
    let (few, many) = ids.split_at(2);
    watch.lab.partition(&[few, many]);
    story.did(format_args!("split the network: {few:?} | {many:?}"));
    for &id in &ids {
        wait::until(&format!("node {id} to be blocked"), super::LOGGED_WITHIN, || {
            Ok((watch.status(id)?.stage == "blocked").then_some(()))
        })?;
    }
    watch.lasts(&ids, super::HELD_FOR)?;
    watch.check_no_reset_except(&[], &marks)?;
    watch.check_no_activation(&marks)?;
    story.saw(watch.votes_table(many[0])?);
    super::calm(watch)?;
    story.did("restored the network and the router");
    let after = watch.together(&ids)?;
    ensure!(before == after, "a node was reset: {before:?}, {after:?}");
    watch.writing(&after)?;
    watch.check_no_reset_except(&[], &marks)
}

fn side(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let (first, others) = coordinator(watch)?;
    let before = watch.together(&watch.ids())?;
    let losers = sorted(&[first, others[0], others[1]]);
    low(story, watch, &losers)?;
    one_side_survives(story, watch, &before, &[&others[2..]], || {
        watch.lab.partition(&[&losers, &others[2..]]);
        Ok(format!("split the network: {losers:?} | {:?}", &others[2..]))
    })
    .map(drop)
}

fn one(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let (first, others) = coordinator(watch)?;
    let before = watch.together(&watch.ids())?;
    low(story, watch, &others[..1])?;
    let pair = sorted(&[first, others[0]]);
    one_side_survives(story, watch, &before, &[&others[1..3]], || {
        watch.lab.partition(&[&pair, &others[1..3], &others[3..]]);
        Ok(format!("split the network: {pair:?} | {:?} | {:?}", &others[1..3], &others[3..]))
    })
    .map(drop)
}

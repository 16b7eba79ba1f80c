//! Vote counting. The table is the specification (tables/votes.txt). General properties are tested on all ballots of
//! small clusters.

use quorate::base::{NodeId, NodeSet};
use quorate::cluster::Settings;
use quorate::cluster::event::QdiskSettings;
use quorate::cluster::votes::{Votes, expected, is_quorum, quorum, votes_of};
use quorate::config::build::Loopback;

use crate::support::table;

fn node(id: usize) -> NodeId {
    NodeId::new(id as u8).unwrap()
}

/// A cluster whose nodes 1, 2, ... have these votes.
fn cluster(votes: &[u16], qdisk: Option<u16>, wait_for_all: bool) -> Settings {
    let plan = Loopback {
        name: "votes",
        id: 1,
        nodes: votes.len() as u8,
        first_port: 17001,
        key: [1; 32],
        data: "data.img",
        qdisk: None,
    };
    let mut settings = Settings::from_cluster(&plan.cluster().unwrap());
    settings.votes[..votes.len()].copy_from_slice(votes);
    settings.qdisk = qdisk.map(|votes| QdiskSettings { votes, min_score: 0, key_check: 0 });
    settings.wait_for_all = wait_for_all;
    settings
}

fn read_cluster(line: &str) -> Settings {
    let (mut votes, mut qdisk, mut wait_for_all) = (Vec::new(), None, false);
    let mut words = line.split_whitespace().skip(1);
    while let Some(word) = words.next() {
        match word {
            "qdisk" => qdisk = Some(words.next().unwrap().parse().unwrap()),
            "wait_for_all" => wait_for_all = true,
            number => votes.push(number.parse().unwrap()),
        }
    }
    cluster(&votes, qdisk, wait_for_all)
}

fn read_votes(line: &str) -> (Votes, bool) {
    let (mut votes, mut first, mut warm) = (Votes::default(), false, None);
    for word in line.split_whitespace() {
        match word {
            "warm" => warm = Some(true),
            "cold" => warm = Some(false),
            "qdisk" => votes.qdisk = true,
            "first" => first = true,
            id => votes.add(node(id.parse().unwrap()), warm.expect("`warm` or `cold` goes before the ids")),
        }
    }
    (votes, first)
}

#[test]
fn golden_table() {
    let mut settings = cluster(&[1], None, false);
    table::run("tests/data/tables/votes.txt", |line| {
        if line.starts_with("cluster") {
            settings = read_cluster(line);
            return format!("expected {}, quorum {}", expected(&settings), quorum(&settings));
        }
        let (votes, first) = read_votes(line);
        let disk = settings.qdisk.filter(|_| votes.qdisk).map_or(0, |qdisk| u32::from(qdisk.votes));
        let have = votes_of(&settings, votes.warm.union(votes.cold)) + disk;
        let verdict = if is_quorum(&settings, votes, first) { "quorum" } else { "no" };
        format!("{have} of {}: {verdict}", expected(&settings))
    });
}

/// cman uses the higher one of q1 = (expected + 2) / 2 and q2 = (total + 2) / 2. Here "total" never exceeds "expected",
/// so q1 is sufficient. It never decreases either.
#[test]
fn quorum_equals_that_of_cman() {
    for nodes in 1..=64 {
        for disk in [None, Some(1), Some(nodes as u16)] {
            let settings = cluster(&vec![1; nodes], disk, false);
            let total = nodes as u32 + disk.map_or(0, u32::from);
            assert_eq!((expected(&settings), quorum(&settings)), (total, (total + 2) / 2));
        }
    }
}

/// All ballots of a small cluster: each node is absent, warm or cold, and the disk agrees or not.
fn ballots(settings: &Settings) -> Vec<Votes> {
    let nodes = settings.nodes.count();
    let disk = if settings.qdisk.is_some() { 2 } else { 1 };
    let all = (0..3_u32.pow(nodes)).flat_map(|code| (0..disk).map(move |qdisk| (code, qdisk == 1)));
    all.map(|(code, qdisk)| {
        let mut votes = Votes { qdisk, ..Votes::default() };
        for index in 0..nodes {
            match code / 3_u32.pow(index) % 3 {
                0 => {}
                printed => votes.add(node(index as usize + 1), printed == 1),
            }
        }
        votes
    })
    .collect()
}

/// Any two possible quorums share a memory of earlier views: the disk, or a node that is warm in one of them, or one of
/// them includes all nodes. Without a quorum disk the keys on the data disks serve as that memory.
#[test]
fn two_quorums_share_a_memory() {
    for (votes, disk) in [
        (&[1, 1][..], Some(1)),
        (&[1, 1, 1], Some(2)),
        (&[1, 1, 1], None),
        (&[3, 1, 1], Some(4)),
        (&[1, 1, 0], Some(1)),
    ] {
        let settings = cluster(votes, disk, false);
        let voters: NodeSet = settings.nodes.iter().filter(|node| settings.votes[node.index()] > 0).collect();
        let quorums: Vec<Votes> =
            ballots(&settings).into_iter().filter(|votes| is_quorum(&settings, *votes, false)).collect();
        assert!(!quorums.is_empty());
        for one in &quorums {
            let all = one.warm.union(one.cold);
            for other in &quorums {
                let shared = all.intersection(other.warm.union(other.cold)).intersection(voters);
                assert!(one.qdisk && other.qdisk || !shared.is_empty(), "{votes:?} {disk:?}: {one:?} {other:?}");
            }
            let remembers = disk.is_none() || one.qdisk || voters.is_subset(all);
            assert!(remembers || votes_of(&settings, one.warm) >= quorum(&settings), "{one:?}");
        }
    }
}

/// An additional vote, or a vote of a warm node instead of a cold one, never removes a quorum.
#[test]
fn an_additional_vote_removes_no_quorum() {
    for disk in [None, Some(2)] {
        let settings = cluster(&[1, 1, 1], disk, false);
        for votes in ballots(&settings).into_iter().filter(|votes| is_quorum(&settings, *votes, false)) {
            for id in 1..=3 {
                let mut more = votes;
                more.add(node(id), true);
                assert!(is_quorum(&settings, more, false), "{votes:?} and {id}");
            }
        }
    }
}

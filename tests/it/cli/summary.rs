//! The first lines of `status -v`, times of day, and the phases of a fail-over.

use quorate::base::service::State;
use quorate::base::trace::Ring;
use quorate::base::{LockspaceName, ServiceId};
use quorate::cluster::event::SelfFence;
use quorate::cluster::status::{Stage, Status, Waiting};
use quorate::cluster::trace::{ServiceEvent, Trace};
use quorate::disk::NodeFlags;
use quorate::scsi::PrError;
use quorate::ui::text::date::WallClock;
use quorate::ui::{AgentEvent, AgentInfo, Snapshot, answer};
use serde_json::Value;

use crate::support::lab::Lab;
use crate::support::process::wait_for;
use crate::support::scene::{active, cluster, departures, node, set, view_id, with};

/// Whether the answer is positive, and its text.
fn ask(line: &str, snapshot: &Snapshot<'_>) -> (bool, String) {
    let mut printed = String::new();
    answer::answer(line, snapshot, &mut printed).unwrap();
    let (head, text) = printed.split_once('\n').unwrap();
    (head.ends_with(" 0"), text.into())
}

fn one_dead() -> Status {
    let mut status = Status { total_votes: 8, ..active() };
    (status.nodes[3].member, status.nodes[3].alive, status.nodes[3].slot_ms_ago) = (false, false, None);
    status
}

#[test]
fn status_begins_with_four_lines_and_fits_a_screen() {
    let text = with(&one_dead(), &cluster(), |snapshot| ask("status -v", snapshot).1);
    let want = "Health: degraded: my-vm4 is offline\n\
                Quorate: yes, 8 of 9 votes, 5 needed; can survive 3 node failures\n\
                Nodes: 4 of 5 online; offline: my-vm4 (fenced 15:29:20)\n\
                Storage: available\n";
    // This leaves room for the prompt, mounts, services and warnings.
    assert!(text.starts_with(want) && text.lines().count() <= 17, "{text}");
}

#[test]
fn a_full_table_of_keys_is_not_called_a_silent_disk() {
    let mut status = Status { waiting_for: Waiting::DataDisk { disk: 0 }, ..active() };
    (status.disks[0].usable, status.disks[0].error) = (false, Some(PrError::NO_ROOM_TO_REGISTER));
    let text = with(&status, &cluster(), |snapshot| ask("status -v", snapshot).1);
    assert!(text.contains("whose target has no room") && !text.contains("attached"), "{text}");
}

#[test]
fn a_node_that_has_just_left_is_not_joining() {
    for (incarnation, want) in [(6, "; offline: my-vm3 (left 15:29:40)\n"), (7, "; joining: my-vm3\n")] {
        let mut status = active();
        (status.nodes[2].member, status.nodes[2].incarnation.0) = (false, incarnation);
        let text = with(&status, &cluster(), |snapshot| ask("status -v", snapshot).1);
        assert!(text.contains(want), "{text}");
    }
}

#[test]
fn a_question_before_a_fence_names_the_victim_and_its_state() {
    let mut status = active();
    status.nodes[3].alive = false;
    with(&status, &cluster(), |snapshot| {
        assert!(ask("may fence 3", snapshot).1.starts_with("Fence my-vm3 (node 3)? It is online and will be reset"));
        assert!(ask("may fence 4", snapshot).1.starts_with("Fence my-vm4 (node 4)? It has been silent for 160 ms"));
        assert!(!ask("may fence 3", snapshot).1.contains("DANGER"));
    });
    for index in [0, 1, 4] {
        status.nodes[index].flags -= quorate::disk::NodeFlags::DATA_OK;
    }
    let question = with(&status, &cluster(), |snapshot| ask("may fence 3", snapshot).1);
    assert!(question.contains("DANGER"), "{question}");
}

/// In the sample, node 4 was fenced from 10,000 to 10,733 ms, and node 3 left at 30,000 ms.
#[test]
fn only_the_events_of_a_fail_over_have_a_phase() {
    let (core, view, members) = (AgentEvent::Core, view_id(), set(&[1, 2]));
    let service = core(Trace::Service(ServiceEvent::State(ServiceId::of("web"), node(2), State::Running)));
    let events = [
        (9_990, core(Trace::PeerUnreachable(node(4))), Some("silence")),
        (10_000, core(Trace::Committed(view, members)), Some("view")),
        (10_733, AgentEvent::Fenced(departures()[0]), Some("fence")),
        (10_733, core(Trace::Activated(view, members)), Some("activation")),
        (11_000, AgentEvent::JournalRecovered(LockspaceName::new("storage").unwrap(), 3), Some("journal")),
        (11_500, core(Trace::Committed(view, members)), None),
        (12_000, service, Some("service")),
        (30_000, core(Trace::Committed(view, set(&[1]))), None),
        (30_250, core(Trace::Activated(view, set(&[1]))), None),
        (31_000, service, None),
        (34_000, core(Trace::PeerUnreachable(node(3))), None),
    ];
    let mut traces = Ring::new();
    events.iter().for_each(|(at_ms, what, _)| traces.push(*at_ms, *what));
    let text = with(&active(), &cluster(), |snapshot| ask("events json", &Snapshot { traces: &traces, ..*snapshot }).1);
    let json: Value = serde_json::from_str(&text).unwrap();
    for (index, (_, what, phase)) in events.iter().enumerate() {
        assert_eq!(json["events"][index]["phase"].as_str(), *phase, "{what:?}");
    }
}

#[test]
fn may_fail_holds_for_every_choice_of_nodes() {
    let cluster = cluster();
    for votes in [[1, 1, 1, 1, 1], [1, 5, 1, 1, 1], [0, 0, 1, 1, 1], [3, 1, 3, 2, 0]] {
        for (qdisk, counts) in [(0, false), (1, true), (4, true), (4, false), (20, true)] {
            // Sets of nodes are bit masks.
            for claimants in 1..32u32 {
                let quorum = (votes.iter().sum::<u16>() + qdisk) / 2 + 1;
                let is_quorate = |alive: u32| {
                    let own: u16 = (0..5).filter(|node| alive >> node & 1 == 1).map(|node| votes[node]).sum();
                    own + if counts && alive & claimants != 0 { qdisk } else { 0 } >= quorum
                };
                let fatal =
                    (0..32).filter(|alive| !is_quorate(*alive)).map(|alive| 5 - alive.count_ones()).min().unwrap();
                let mut status = Status { quorum: quorum.into(), qdisk_votes: counts.then_some(qdisk), ..active() };
                for (index, node) in status.nodes.iter_mut().enumerate() {
                    node.votes = votes[index];
                    node.flags.set(NodeFlags::SCORE_OK, claimants >> index & 1 == 1);
                }
                let json = with(&status, &cluster, |snapshot| ask("status json", snapshot).1);
                let want = format!("\"may_fail\":{},", fatal.saturating_sub(1));
                assert!(json.contains(&want), "{votes:?} {qdisk} {claimants:05b}: {want} in {json}");
            }
        }
    }
}

/// The first nodes reach all others. Each of the rest reaches only those.
#[test]
fn may_fail_counts_the_fences_behind_broken_links() {
    for (linking, qdisk, may_fail) in [(5, 0, 2), (3, 0, 2), (2, 0, 1), (1, 0, 0), (5, 4, 4), (3, 4, 3), (1, 4, 1)] {
        let quorum = (5 + u32::from(qdisk)) / 2 + 1;
        let mut status = Status { quorum, qdisk_votes: Some(qdisk), ..active() };
        for row in &mut status.nodes[linking.into()..] {
            row.hears = (1u8..=linking).map(node).chain([row.id]).collect();
        }
        let json = with(&status, &cluster(), |snapshot| ask("status json", snapshot).1);
        assert!(json.contains(&format!("\"may_fail\":{may_fail},")), "{linking} {qdisk}: {json}");
    }
}

#[test]
fn status_gate_wait_and_mount_agree() {
    for (status, storage) in [
        (active(), "available"),
        (Status { stage: Stage::Committed, ..active() }, "in use, but new mounts wait"),
        (Status { stage: Stage::Blocked, quorate: false, ..active() }, "blocked"),
        (Status { gate_open: None, ..active() }, "must not be used"),
        (Status { stage: Stage::Fenced, self_fence: Some(SelfFence::Clone), ..active() }, "must not be used"),
    ] {
        with(&status, &cluster(), |snapshot| {
            assert!(ask("status -v", snapshot).1.contains(&format!("\nStorage: {storage}")), "{storage}");
            assert_eq!(ask("gate", snapshot).0, storage == "available", "{storage}");
            for query in ["wait active", "may mount"] {
                let is_done = crate::support::scene::reply::<()>(query, snapshot).state == quorate::api::State::Done;
                assert_eq!(is_done, storage == "available", "{query}: {storage}");
            }
        });
    }
}

#[test]
fn times_have_a_zone_and_a_date_unless_they_are_today() {
    let set = Some(1_795_361_350_000);
    for (boot_unix_ms, offset_s, fenced, now) in [
        (set, -18_000, "10:29:20", "2026-11-22 10:30:45 UTC-05:00"),
        (set, 30_600, "2026-11-22 23:59:20", "2026-11-23 00:00:45 UTC+08:30"),
        (None, 3_600, "1 min 24 s ago", "unknown, the clock is not set"),
    ] {
        with(&one_dead(), &cluster(), |snapshot| {
            let agent = AgentInfo { clock: WallClock { boot_unix_ms, offset_s }, ..*snapshot.agent };
            let text = ask("status -v", &Snapshot { agent: &agent, ..*snapshot }).1;
            assert!(text.contains(&format!("(fenced {fenced})")) && text.contains(now), "{text}");
        });
    }
}

/// Without a quorum disk, the sequence jumps whenever a node joins.
#[test]
fn all_members_tell_a_fail_over_and_count_views_alike() {
    let lab = Lab::new("timeline", 3, |cluster| cluster.qdisk = None);
    let mut agents = lab.start_all();
    let json = |node, topic| serde_json::from_str::<Value>(&lab.quorate(node, &[topic, "--json"]).1).unwrap();
    let number = |node| json(node, "view")["view"]["number"].as_u64().unwrap();
    drop(agents.pop());
    for node in [1, 2] {
        agents[usize::from(node) - 1].wait_line("Fenced my-vm3 (node 3)");
        let events = json(node, "events");
        let mut phases: Vec<_> =
            events["events"].as_array().unwrap().iter().filter_map(|event| event["phase"].as_str()).collect();
        // A member may learn of the view before it notices the silence.
        phases.retain(|phase| *phase != "silence");
        phases.dedup();
        assert!(phases.starts_with(&["view", "fence"]) && phases.contains(&"activation"), "{events}");
    }
    let before = number(1);
    let mut third = lab.start(3);
    third.wait_line("Opened the gate");
    let after = wait_for("one number", || Some(number(3)).filter(|own| *own == number(1)).ok_or("they differ"));
    assert!(before < after && after < 1000, "{before}, then {after}");
}

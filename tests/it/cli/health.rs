//! Which states count for the health, and after what time; and that all its outlets agree.

use std::fs;

use quorate::api::{Client, Reply, State as Progress};
use quorate::base::directives::Verb;
use quorate::base::guards::{Flaws, FstabLine};
use quorate::base::service::{Obstacle, OnStuck, State};
use quorate::base::{Account, Incarnation, NodeFailure, Text};
use quorate::cluster::requests::{Departure, DepartureReason, Impediment};
use quorate::cluster::status::{Stage, Status};
use quorate::config::hook::{Kind, Kinds};
use quorate::config::{Address, Hook};
use quorate::disk::NodeFlags;
use quorate::health::{Facts, HostState, Onsets, Severity, Subjects, Trouble, assess, state};
use quorate::ui::health::{Verdict, facts};
use quorate::ui::messages::remedies;
use quorate::ui::render::render;
use quorate::ui::snapshot::Leaving;
use quorate::ui::{AgentInfo, Form, Snapshot, Topic, answer};

use super::service_texts::{CRASHED, Edit, MISSING, REFUSED, TOO_SMALL, UNANSWERED, World};
use crate::support::lab::{Lab, tolerate_stalls};
use crate::support::process::{wait_for, wait_until};
use crate::support::scene::{active, add_foreign_key, cluster, departures, node, set, with};
use crate::support::text::{fits, golden, unwrapped};

/// Looks at the world at this time. Returns the verdict.
fn look(world: &World, onsets: &mut Onsets, now_ms: u64) -> String {
    world.with_snapshot(|snapshot| {
        let failures = &[NodeFailure::of_reset(node(4), Incarnation(7), 0, Text::of(b""))];
        let agent = AgentInfo { now_ms, failures, ..*snapshot.agent };
        onsets.update(&facts(&Snapshot { agent: &agent, ..*snapshot }), now_ms);
        let agent = AgentInfo { lasting: onsets.lasting(), ..agent };
        Verdict::of(&Snapshot { agent: &agent, ..*snapshot }).to_string()
    })
}

/// Only node 4 is known to have failed.
fn off(world: &mut World, id: usize) -> &mut World {
    world.and(|w| (w.status.nodes[id - 1].member, w.status.nodes[id - 1].alive) = (false, false))
}

fn lacks(world: &mut World, flag: NodeFlags) -> &mut World {
    world.and(|w| w.status.nodes[4].flags.remove(flag))
}

/// The disk below a file system has stalled for node 5.
fn blocked(world: &mut World) -> &mut World {
    world.status.flags.insert(NodeFlags::HAS_LOCKSPACES);
    world.and(|w| w.status.nodes[4].disks.is_blocking = true)
}

/// A state, the seconds for which it is pending, and the verdict after that.
const STATES: &[(Edit, u64, &str)] = &[
    (|w| w.and(|w| w.status.disks[0].usable = false), 5, "critical: data disk data1 does not work"),
    (|w| w.and(|w| w.status.gate_open = None), 120, "critical: this node has not joined the cluster"),
    (|w| w.and(|w| w.status.quorate = false), 0, "critical: there is no quorum"),
    (
        |w| w.and(|w| w.status.impediment = Some(Impediment::Silent(quorate::base::NodeSet(1)))),
        30,
        "critical: service web is not running (silent) and waits for my-vm1 \
         (`quorate node fence my-vm1` ends the wait)",
    ),
    (|w| w.and(|w| w.report(1).awaits_check = true), 600, "critical: service web is not running (starting)"),
    (|w| w.and(|w| w.status.stage = Stage::Committed), 15, "critical: a membership change is not complete"),
    (|w| w.is(1, State::Starting), 600, "critical: service web is not running (starting)"),
    (|w| w.is(1, State::Stopped), 120, "critical: service web is not running (waiting)"),
    (
        |w| w.unable(1, REFUSED).unable(2, REFUSED).unable(3, REFUSED),
        5,
        "critical: service web is not running (failed)",
    ),
    (|w| w.and(|w| w.report(1).warning = Some(UNANSWERED)), 120, "critical: service web does not work"),
    (|w| w.agreed(Verb::Stop, None).stuck(OnStuck::Ask), 5, "critical: service web is not running (stuck)"),
    (
        |w| w.and(|w| w.status.nodes[1].returned_keys = set(&[4])),
        5,
        "critical: a fenced node may have written to a data disk",
    ),
    (
        |w| blocked(w).and(|w| w.status.is_witness = true),
        5,
        "critical: stalled storage on my-vm5 blocks the file systems (`quorate node fence my-vm5` ends the wait)",
    ),
    (
        blocked,
        5,
        "critical: stalled storage on my-vm5 blocks the file systems \
         (check the storage before `quorate node fence my-vm5`)",
    ),
    (|w| blocked(w).and(|w| w.status.disks[0].usable = false), 5, "critical: data disk data1 does not work"),
    (
        |w| w.and(|w| add_foreign_key(&mut w.status)).and(|w| w.status.disks[0].foreign_key_blocks = true),
        5,
        "critical: another cluster's reservation key would block fencing",
    ),
    (|w| off(w, 4), 0, "degraded: my-vm4 is offline"),
    (|w| off(w, 3), 600, "degraded: my-vm3 is offline"),
    (|w| off(off(w, 3), 5), 600, "degraded: my-vm3, my-vm5 are offline"),
    (
        |w| w.and(|w| (w.status.nodes[2].alive, w.status.impediment) = (false, Some(Impediment::Silent(set(&[3]))))),
        5,
        "degraded: my-vm3 is offline",
    ),
    // The coordinator still hears it.
    (
        |w| w.and(|w| w.status.nodes[2].alive = false),
        5,
        "degraded: some members cannot reach each other: my-vm1, my-vm3",
    ),
    (|w| lacks(w, NodeFlags::GATE_OPEN | NodeFlags::QDISK_OK), 600, "degraded: my-vm5 is offline"),
    (|w| lacks(w, NodeFlags::DATA_OK), 5, "degraded: a data disk does not work on my-vm5"),
    (|w| lacks(w, NodeFlags::QDISK_OK), 15, "degraded: the quorum disk is not usable on my-vm5"),
    (|w| lacks(w, NodeFlags::SCORE_OK), 30, "degraded: the heuristics fail on my-vm5"),
    (|w| w.unable(2, MISSING), 5, "degraded: service web cannot fail over to my-vm2"),
    (
        |w| w.and(|w| w.report(2).obstacle = Some(Obstacle::Booting)),
        600,
        "degraded: service web cannot fail over to my-vm2",
    ),
    (|w| w.and(|w| w.report(2).warning = Some(TOO_SMALL)), 5, "degraded: service web may fail to start on my-vm2"),
    (|w| w.agreed(Verb::Drain, Some(2)), 600, "degraded: service web cannot fail over to my-vm2"),
    (
        |w| w.and(|w| w.report(1).error_mark = Some(0)),
        0,
        "degraded: a file system of service web is marked as having errors",
    ),
    (
        |w| w.optional().and(|w| w.report(1).warning = Some(CRASHED)),
        5,
        "degraded: an optional resource of service web has trouble on my-vm1",
    ),
    (|w| w.agreed(Verb::Freeze, None), 600, "degraded: service web is frozen"),
    (|w| w.and(|w| w.report(1).failure = Some(CRASHED)), 0, "degraded: service web has failed recently on my-vm1"),
    (|w| w.and(|w| add_foreign_key(&mut w.status)), 5, "degraded: a data disk has another cluster's reservation key"),
];

#[test]
fn a_reason_counts_when_it_has_outlasted_its_grace_time() {
    for (edit, grace_s, want) in STATES {
        let (mut world, mut onsets) = (World::new(), Onsets::NONE);
        assert_eq!(look(&world, &mut onsets, 0), "ok");
        edit(&mut world);
        let clause = want.split_once(": ").unwrap().1;
        let is_pending = |verdict: String| {
            verdict == format!("ok, unless this lasts: {clause}")
                || (want.starts_with("critical") && verdict == format!("degraded: {clause}"))
        };
        let seconds = (0..700).find(|s| !is_pending(look(&world, &mut onsets, 1000 * s)));
        assert_eq!((seconds, look(&world, &mut onsets, 700_000)), (Some(*grace_s), (*want).to_owned()));
    }
}

/// Checks every outlet of the health in the first moment of a fault, which has to be pending.
#[track_caller]
fn assert_at_first(snapshot: &Snapshot<'_>, is_outage: bool, kind: &str) {
    let agent = &AgentInfo { lasting: Subjects::NONE, ..*snapshot.agent };
    let show = |topic, form| {
        let mut text = String::new();
        render(topic, form, &Snapshot { agent, ..*snapshot }, &mut text).unwrap();
        text
    };
    let status: serde_json::Value = serde_json::from_str(&show(Topic::Status, Form::Json)).unwrap();
    let (health, state) = (&status["health"], if is_outage { "degraded" } else { "ok" });
    assert_eq!(health["state"], state, "{health}");
    let reasons = health["reasons"].as_array().unwrap();
    let reason = reasons.iter().find(|reason| reason["kind"] == kind).unwrap_or_else(|| panic!("{kind}: {health}"));
    assert!(reason["pending"] == true && reason["outage"] == is_outage, "{health}");

    let line = status["summary"][0].as_str().unwrap();
    assert!(line.starts_with(&format!("Health: {state}")) && line.contains(reason["text"].as_str().unwrap()), "{line}");
    let screen = show(Topic::Status, Form::Text);
    assert!(screen.lines().next().unwrap().contains(&format!(": {} ", state.to_uppercase())), "{screen}");

    let mut metrics = String::new();
    answer::answer("metrics", &Snapshot { agent, ..*snapshot }, &mut metrics).unwrap();
    assert!(metrics.contains(&format!("\nquorate_health {}\n", u8::from(is_outage))), "{kind}");
    let paging = metrics.lines().find(|line| line.starts_with("quorate_health_reason") && line.ends_with(" 1"));
    assert_eq!(paging, None, "the rules in alerts.yml would page");
}

fn with_gfs2(world: &mut World) -> &mut World {
    world.and(|w| w.status.flags.insert(NodeFlags::HAS_LOCKSPACES))
}

#[test]
fn an_outage_is_degraded_from_its_first_moment_and_pages_nobody() {
    let outages: [(Edit, &str); 14] = [
        (|w| w.and(|w| w.status.gate_open = None), "not-joined"),
        (|w| w.is(1, State::Stopped), "service-down"),
        (|w| w.is(1, State::Starting), "service-down"),
        (|w| w.is(1, State::Stopping), "service-down"),
        (|w| w.and(|w| w.report(1).awaits_check = true), "service-down"),
        (|w| w.and(|w| w.report(1).warning = Some(UNANSWERED)), "service-down"),
        (|w| w.unable(1, REFUSED).unable(2, REFUSED).unable(3, REFUSED), "service-down"),
        (|w| w.agreed(Verb::Freeze, None).is(1, State::Stopped), "service-down"),
        (|w| w.and(|w| w.status.impediment = Some(Impediment::Silent(set(&[1])))), "service-down"),
        (|w| w.is(1, State::Stopped).is(2, State::Running).and(|w| w.status.nodes[1].alive = false), "broken-link"),
        (|w| off(w, 2).is(1, State::Stopped).is(2, State::Running), "node-offline"),
        (blocked, "blocked"),
        (|w| with_gfs2(w).and(|w| w.status.disks[0].usable = false), "data-disk"),
        (|w| with_gfs2(w).and(|w| w.status.stage = Stage::Committed), "view-not-active"),
    ];
    for (edit, kind) in outages {
        edit(&mut World::new()).with_snapshot(|snapshot| assert_at_first(snapshot, true, kind));
    }
}

#[test]
fn a_file_system_that_is_missing_or_grants_no_locks_is_an_outage() {
    let faults: [fn(&mut HostState); 5] = [
        |host| host.missing_mounts = 1,
        |host| host.lacks_boot_marker = true,
        |host| host.lockspace_waits = true,
        |host| host.locks_are_stalled = true,
        |host| host.off_first_network = set(&[2]),
    ];
    let mut world = World::new();
    with_gfs2(&mut world).status.nodes[1].flags.insert(NodeFlags::HAS_LOCKSPACES);
    for fault in faults {
        world.with_snapshot(|snapshot| {
            let mut facts = facts(snapshot);
            assert_eq!(state(&facts, &Subjects::NONE), Severity::Notice);
            fault(&mut facts.host);
            assert_eq!(state(&facts, &Subjects::NONE), Severity::Degraded, "{:?}", facts.host);
        });
    }
}

#[test]
fn a_fault_beside_which_everything_runs_is_ok_for_its_grace_time() {
    let faults: [(Edit, &str); 6] = [
        (|w| off(w, 3), "node-offline"),
        (|w| w.agreed(Verb::Drain, Some(2)), "standby"),
        (|w| w.and(|w| w.status.nodes[2].alive = false), "broken-link"),
        (|w| w.and(|w| w.status.disks[0].usable = false), "data-disk"),
        (|w| w.and(|w| w.status.stage = Stage::Committed), "view-not-active"),
        (|w| w.agreed(Verb::Stop, None).is(1, State::Stuck), "service-down"),
    ];
    for (edit, kind) in faults {
        edit(&mut World::new()).with_snapshot(|snapshot| assert_at_first(snapshot, false, kind));
    }
}

/// `status` after the world has been in its state for long.
fn screen(world: &World) -> String {
    let mut onsets = Onsets::NONE;
    look(world, &mut onsets, 0);
    look(world, &mut onsets, 700_000);
    world.with_snapshot(|snapshot| {
        let (agent, mut text) = (AgentInfo { lasting: onsets.lasting(), ..*snapshot.agent }, String::new());
        render(Topic::Status, Form::Text, &Snapshot { agent: &agent, ..*snapshot }, &mut text).unwrap();
        text
    })
}

#[test]
fn status_of_five_nodes_fits_on_one_screen_and_names_each_reason() {
    let (mut screens, mut worst) = (screen(&World::new()), World::new());
    for (edit, ..) in STATES {
        let text = screen(edit(&mut World::new()));
        let id = text.split('[').nth(1).and_then(|rest| rest.split(']').next()).unwrap_or_default();
        assert!(remedies::find(id).is_ok(), "{text}");
        screens += &format!("=====\n{text}");
        let all_so_far = screen(edit(&mut worst));
        assert!(text.lines().count() <= 24 && all_so_far.lines().count() <= 24, "{text}{all_so_far}");
        fits(&all_so_far);
    }
    golden("overview.txt", &format!("{screens}=====\n{}", screen(&worst)));
}

#[test]
fn a_service_that_an_operator_has_stopped_is_no_reason() {
    let (mut world, mut onsets) = (World::new(), Onsets::NONE);
    world.agreed(Verb::Stop, None).is(1, State::Stopped);
    assert_eq!([0, 86_400_000].map(|now_ms| look(&world, &mut onsets, now_ms)), ["ok", "ok"]);
    world.in_repair(2);
    assert_eq!([86_400_001, 172_800_000].map(|now_ms| look(&world, &mut onsets, now_ms)), ["ok", "ok"]);
}

#[test]
fn a_flaw_of_the_guards_names_its_service_and_the_way_out() {
    let (well, line) = (Flaws::default(), |fails_boot| Some(FstabLine { number: 7, fails_boot }));
    let cases = [
        (Flaws { is_unguarded: true, ..well }, "unguarded", ["ok", "critical"]),
        (Flaws { fstab: line(true), ..well }, "fstab-fails-boot", ["degraded", "degraded"]),
        (Flaws { fstab: line(false), ..well }, "fstab-line", ["ok", "ok"]),
        (Flaws { hides_files: true, ..well }, "hidden-files", ["ok", "ok"]),
        (Flaws { has_open_mount_point: true, ..well }, "open-mount-point", ["ok", "ok"]),
    ];
    let mut screens = String::new();
    for (flaws, kind, want) in cases {
        World::new().with_snapshot(|snapshot| {
            let (mut agent, mut onsets) = (*snapshot.agent, Onsets::NONE);
            agent.gaps.guards[0] = flaws;
            let verdicts = [0, 5_000].map(|now_ms| {
                onsets.update(&facts(&Snapshot { agent: &agent, ..*snapshot }), now_ms);
                agent.lasting = onsets.lasting();
                state(&facts(&Snapshot { agent: &agent, ..*snapshot }), &agent.lasting).verdict()
            });
            assert_eq!(verdicts, want, "{kind}");
            for line in ["status", &format!("explain {kind}")] {
                let mut text = String::new();
                answer::answer(line, &Snapshot { agent: &agent, ..*snapshot }, &mut text).unwrap();
                screens += &format!("> {line}\n{}", text.split_once('\n').unwrap().1);
            }
        });
    }
    fits(&screens);
    golden("guards.txt", &screens);
}

#[test]
fn a_reason_counts_until_it_is_gone_and_then_has_its_grace_time_again() {
    let (mut world, mut onsets) = (World::new(), Onsets::NONE);
    let mut after = |edit: Edit, now_ms| look(edit(&mut world), &mut onsets, now_ms);
    after(|w| off(w, 4), 0);
    // A node that boots would be pending, if it had not failed before.
    let joins: Edit = |w| {
        let node = &mut w.status.nodes[3];
        (node.member, node.alive, node.incarnation, node.flags) = (true, true, Incarnation(8), NodeFlags::DATA_OK);
        w
    };
    assert_eq!(after(joins, 1000), "degraded: my-vm4 is offline");
    assert_eq!(after(|w| w.and(|w| w.status.nodes[3].flags = w.status.nodes[0].flags), 2000), "ok");
    assert_eq!(after(|w| off(w, 3), 700_000), "ok, unless this lasts: my-vm3 is offline");
}

#[test]
fn an_outage_that_was_out_of_sight_gets_no_second_grace_time() {
    let no_quorum: fn(&mut Facts<'_>, &mut Status) = |_, status| status.quorate = false;
    for (hide, outage) in [
        (no_quorum, Trouble::ServiceDown),
        (|facts, _| facts.services = None, Trouble::ServiceDown),
        (no_quorum, Trouble::Lockspace),
        (|_, status| status.stage = Stage::Committed, Trouble::Lockspace),
        (|_, status| status.stage = Stage::Committed, Trouble::LocksStalled),
    ] {
        let mut onsets = Onsets::NONE;
        let counts = [(0, false), (200, false), (201, true), (400, true), (401, false)].map(|(now_s, is_hidden)| {
            World::new().is(1, State::Stopped).with_snapshot(|snapshot| {
                let (mut facts, mut status) = (facts(snapshot), snapshot.status.clone());
                (facts.host.lockspace_waits, facts.host.locks_are_stalled) = (true, true);
                if is_hidden {
                    hide(&mut facts, &mut status);
                }
                onsets.update(&Facts { status: &status, ..facts }, now_s * 1000);
            });
            onsets.lasting().troubles().contains(outage)
        });
        assert_eq!(counts, [false, true, false, false, true], "{outage:?}");
    }
}

/// A clean leave of another node must not make a hung file system look healthy. Both the health before its next look at
/// the facts and that after it are judged.
#[test]
fn an_outage_of_the_locks_counts_on_during_a_change_of_the_view() {
    for (waits, are_stalled) in [(true, false), (false, true)] {
        let mut onsets = Onsets::NONE;
        let (active, committed) = (World::new().status.stage, Stage::Committed);
        let counts =
            [(0, active), (200, active), (201, committed), (202, committed), (203, active)].map(|(now_s, stage)| {
                World::new().with_snapshot(|snapshot| {
                    let status = Status { stage, ..snapshot.status.clone() };
                    let mut facts = Facts { status: &status, ..facts(snapshot) };
                    (facts.host.lockspace_waits, facts.host.locks_are_stalled) = (waits, are_stalled);
                    let before = onsets.lasting();
                    onsets.update(&facts, now_s * 1000);
                    [before, onsets.lasting()].map(|lasting| {
                        let mut counts = false;
                        assess(&facts, &mut |reason| counts |= reason.counts(&lasting));
                        counts
                    })
                })
            });
        assert_eq!(counts, [[false, false], [false, true], [true, true], [true, true], [true, true]]);
    }
}

/// The reasons about a member end with its eviction, and the agent records that only after its look at the health.
#[test]
fn a_node_that_is_being_fenced_is_a_reason_before_it_is_on_record() {
    for (reason, want) in [
        (DepartureReason::StorageLost, "degraded: my-vm3 is offline"),
        (DepartureReason::Left, "ok, unless this lasts: my-vm3 is offline"),
    ] {
        let mut world = World::new();
        world.status.nodes[2].member = false;
        let mut view = world.status.gate_open.unwrap();
        view.sequence += 1;
        let gone = Departure { node: node(3), incarnation: Incarnation(70), view, reason, ..departures()[0] };
        let verdict = world.with_snapshot(|snapshot| {
            let (agent, mut onsets) = (AgentInfo { departures: &[gone], ..*snapshot.agent }, Onsets::NONE);
            onsets.update(&facts(&Snapshot { agent: &agent, ..*snapshot }), 0);
            let agent = AgentInfo { lasting: onsets.lasting(), ..agent };
            Verdict::of(&Snapshot { agent: &agent, ..*snapshot }).to_string()
        });
        assert_eq!(verdict, want);
    }
}

#[test]
fn each_subject_has_a_grace_time_of_its_own() {
    let (mut world, mut onsets) = (World::new(), Onsets::NONE);
    look(off(&mut world, 2), &mut onsets, 0);
    look(off(&mut world, 3), &mut onsets, 400_000);
    world.status.nodes[1] = World::new().status.nodes[1].clone();
    assert_eq!(look(&world, &mut onsets, 800_000), "ok, unless this lasts: my-vm3 is offline");
    assert_eq!(look(off(&mut world, 4), &mut onsets, 801_000), "degraded: my-vm4 is offline");
}

#[test]
fn a_missing_mount_counts_on_when_it_moves_to_another_line() {
    let mut onsets = Onsets::NONE;
    let counts = [(0, 0b10), (200, 0b10), (201, 0b01), (202, 0), (203, 0b01)].map(|(now_s, missing_mounts)| {
        World::new().with_snapshot(|snapshot| {
            let mut facts = facts(snapshot);
            facts.host.missing_mounts = missing_mounts;
            onsets.update(&facts, now_s * 1000);
        });
        onsets.lasting().troubles().contains(Trouble::Mount)
    });
    assert_eq!(counts, [false, true, true, false, false]);
}

#[test]
fn the_line_begins_with_the_gravest_reasons_and_counts_the_rest() {
    let (mut world, mut onsets) = (World::new(), Onsets::NONE);
    lacks(off(&mut world, 4), NodeFlags::DATA_OK | NodeFlags::QDISK_OK)
        .and(|w| w.status.nodes[1].returned_keys = set(&[4]));
    look(&world, &mut onsets, 0);
    let want = "critical: a fenced node may have written to a data disk; my-vm4 is offline; a data disk does not work \
                on my-vm5; and 1 more";
    assert_eq!(look(&world, &mut onsets, 15_000), want);
}

#[test]
fn the_tests_of_the_alerts_use_series_that_the_agent_has() {
    let mut metrics = String::new();
    World::new().with_snapshot(|snapshot| answer::answer("metrics", snapshot, &mut metrics)).unwrap();
    let tests = fs::read_to_string("tests/data/tables/alerts.yml").unwrap();
    let ours: Vec<_> =
        tests.split("series: 'quorate_").skip(1).filter_map(|rest| rest.split_once(",instance")).collect();
    assert!(!ours.is_empty() && ours.iter().all(|(series, _)| metrics.contains(&format!("\nquorate_{series}}} "))));
}

#[test]
fn hook_gauge_and_check_tell_a_death_and_not_a_leave() {
    let mut lab = Lab::new("health", 3, tolerate_stalls);
    let told = lab.dir.join("told");
    let script = format!("/bin/sh\0-c\0[ $QUORATE_SELF != my-vm1 ] || echo $QUORATE_TEXT >>{}", told.display());
    let hook = Hook { on: Kinds::NONE.with(Kind::Health), command: script[..].try_into().unwrap(), timeout_ms: 60_000 };
    lab.cluster.hooks.push(hook).unwrap();
    lab.write_config("config", &lab.cluster);
    let check = |node| {
        let (code, line, _) = lab.quorate(node, &["check"]);
        (code, line)
    };
    let wait_check = |code, want: &str| {
        wait_for(want, || Some(check(1)).filter(|it| it.0 == Some(code) && it.1.starts_with(want)).ok_or(check(1)));
        assert!(lab.quorate(1, &["metrics"]).1.contains(&format!("\nquorate_health {code}\n")));
    };
    let mut agents = lab.start_all();
    wait_check(
        0,
        "QUORATE OK - all nodes are online, can survive 2 node failures | members=3 may_fail=2 votes=5;;;0;5\n",
    );

    wait_until("node 3 leaves", || lab.quorate(3, &["leave", "--yes"]).0 == Some(0));
    agents[2].wait_end();
    wait_check(0, "QUORATE OK - unless this lasts: my-vm3 is offline | members=2");
    assert_eq!(check(3), (Some(0), "QUORATE OK - this node left the cluster 0 min ago\n".into()));
    agents[2] = lab.start(3);
    wait_check(0, "QUORATE OK - all nodes");
    assert!(!told.exists());

    drop(agents.pop());
    assert_eq!(check(3).0, Some(2), "an agent that has died");
    wait_check(1, "QUORATE WARNING - my-vm3 is offline | ");
    let lines = || fs::read_to_string(&told).unwrap_or_default();
    wait_until("the hook is told", || !lines().is_empty());
    agents.push(lab.start(3));
    wait_for("the hook", || (lines() == "degraded: my-vm3 is offline\nok\n").then_some(()).ok_or(lines()));

    // A second death is news, although it is of the same kind.
    for want in ["ok\ndegraded: my-vm3 is offline\n", "degraded: my-vm2, my-vm3 are offline\n"] {
        drop(agents.pop());
        wait_for(want, || lines().ends_with(want).then_some(()).ok_or(lines()));
    }
    agents.extend([lab.start(2), lab.start(3)]);
    wait_check(0, "QUORATE OK - all nodes");

    assert_eq!(lab.quorate(1, &["system", "upgraded"]).0, Some(0));
    let reply: Reply = Client::new(Some(&lab.socket(1))).query("installed 9.9.9").unwrap();
    assert_eq!(reply.state, Progress::Waiting);
    wait_check(
        0,
        concat!(
            "QUORATE OK - unless this lasts: this node runs quorate ",
            env!("CARGO_PKG_VERSION"),
            " until it is restarted; 9.9.9 is installed"
        ),
    );
    assert_eq!(lab.quorate(1, &["check", "--mistake"]).0, Some(3));
}

#[test]
fn a_dead_second_network_is_told_until_the_hook_has_taken_it() {
    let mut lab = Lab::new("health-network", 2, |cluster| {
        tolerate_stalls(cluster);
        for node in &mut cluster.nodes {
            // No machine has an address of this network (RFC 5737).
            let second = Address { ip: [192, 0, 2, node.id.get()].into(), prefix: 24, ..node.addresses[0] };
            node.addresses.push(second).unwrap();
        }
    });
    let script = format!("/bin/sh\0-c\0echo $QUORATE_TEXT; ! mkdir {}/$QUORATE_SELF", lab.dir.display());
    let hook = Hook { on: Kinds::NONE.with(Kind::Health), command: script[..].try_into().unwrap(), timeout_ms: 60_000 };
    lab.cluster.hooks.push(hook).unwrap();
    lab.write_config("config", &lab.cluster);
    let mut agents = lab.start_all();
    for end in ["health failed with exit code 1", "health done"] {
        agents[0].wait_line(end);
        agents[0].wait_line("hook[1]: degraded: one of the two heartbeat networks is down on my-vm2");
    }
}

/// After its reboot an agent has seen no eviction, but has heard of one from its peers.
#[test]
fn fences_does_not_deny_an_eviction_that_it_lists() {
    let mut failure = NodeFailure::of_reset(node(4), Incarnation(7), 100, Text::of(b"its key is gone"));
    failure.eviction = Some(Account { time_s: 160, cause: Text::of(b"lost contact") });
    let mut text = String::new();
    with(&active(), &cluster(), |snapshot| {
        let agent = AgentInfo { failures: &[failure], departures: &[], ..*snapshot.agent };
        answer::answer("fences", &Snapshot { agent: &agent, ..*snapshot }, &mut text).unwrap();
    });
    let text = unwrapped(&text);
    assert!(text.contains("by its own clock: \"its key is gone\". It was evicted at"), "{text}");
    assert!(!text.contains("No evictions"), "{text}");
}

/// It may wait two minutes for a view, and its services are down meanwhile.
#[test]
fn a_node_that_has_only_asked_to_leave_still_tells_of_faults() {
    let mut world = World::new();
    world.is(1, State::Stopped);
    for (leaving, want) in [(Leaving::Asking, "service web is not running"), (Leaving::Gone, "this node has left")] {
        let verdict = world.with_snapshot(|snapshot| {
            let agent = &AgentInfo { leaving: Some(leaving), ..*snapshot.agent };
            Verdict::of(&Snapshot { agent, ..*snapshot }).to_string()
        });
        assert!(verdict.contains(want), "{verdict}");
    }
}

/// The last node of an orderly shutdown is in the last view, as one that has crashed would be.
#[test]
fn fences_gives_no_reason_for_a_node_that_was_gone_at_a_cold_start() {
    let (mut status, mut text) = (active(), String::new());
    status.gate_open = Some(crate::support::scene::view_id());
    with(&status, &cluster(), |snapshot| answer::answer("fences", snapshot, &mut text).unwrap());
    assert!(text.contains("gone before this node joined") && !text.contains("lost contact"), "{text}");
}

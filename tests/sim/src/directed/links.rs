//! Single faults of links and ports, all of them, under the judge BEST.

use quorate::base::directives::Verb;
use quorate::base::{LockspaceName, ServiceId};
use quorate::cluster::services::spec::ServiceSpec;

use super::*;
use crate::world::{Break, Defect, Way, service_spec};

/// Lets each fault happen to a copy of each cluster: 2 to 5 nodes, with a service on each of them in turn.
fn play_all(options: impl Fn(u8) -> Options, is_chosen: impl Fn(&Break) -> bool) {
    let (mut faults, mut resets, mut stopped, mut wrong) = (0, 0, 0, Vec::new());
    for (nodes, owner) in (2..=5).flat_map(|nodes| (1..=nodes).map(move |owner| (nodes, owner))) {
        let order: Vec<u8> = (owner..=nodes).chain(1..owner).collect();
        let mut healthy = booting(options(nodes), &[web(&order)]);
        healthy.settle();
        assert_eq!(healthy.answering(ADDRESS), set(&[owner]));
        for fault in healthy.possible_breaks().into_iter().filter(&is_chosen) {
            let mut world = healthy.clone();
            let cost = world.judge_break(fault);
            (faults, resets, stopped) = (faults + 1, resets + cost.0, stopped + cost.1);
            wrong.extend(world.checker.violation.map(|it| format!("{nodes} nodes, owner {owner}: {}", it.text)));
        }
    }
    println!("{faults} faults, {resets} resets, {stopped} services stopped, {} wrong", wrong.len());
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A cluster with the shipped timing and a router.
fn shipped(nodes: u8) -> Options {
    Options { timing: quorate::config::TIMING, heuristics: false, ..Options::calm(nodes, true) }
}

fn is_link(fault: &Break) -> bool {
    matches!(fault, Break::Link(..))
}

pub(super) fn s7_broken_link_resets_nobody_whom_a_third_node_hears() {
    play_all(shipped, is_link);
}

pub(super) fn s7_broken_link_between_lockspaces_costs_the_idle_end() {
    play_all(|nodes| Options { lockspaces: 1, ..shipped(nodes) }, is_link);
}

pub(super) fn s7_broken_port_costs_its_own_node() {
    play_all(shipped, |fault| !is_link(fault));
}

/// The coordinator has one service, and the other node has two.
pub(super) fn s7_side_with_more_services_wins_a_tie() {
    let third = ServiceSpec { nodes: web(&[2, 1]).nodes, ..service_spec(ServiceId(3), 16..20) };
    let mut world = booting(shipped(2), &[web(&[1, 2]), db(&[2, 1]), third]);
    world.settle();
    assert_eq!(led_by(&world, node(1)).and_then(|view| view.coordinator()), Some(node(1)));
    assert_eq!(world.judge_break(Break::Link(node(1), node(2), Way::Both)), (1, 1));
    holds(&world);
}

/// As in a cluster with 0.2.0, the node that hears both ends does not take over when it should.
pub(super) fn s7_wait_for_an_heir_ends() {
    let (mut world, leader, others) = all_in(shipped(3));
    let (lost, heir) = (others[0], others[1]);
    world.settle();
    let before = led_by(&world, heir).unwrap().id;
    world.lose_frames(heir, |message| matches!(message, Message::Prepare { .. }));
    world.unplug_qdisk(heir, true);
    world.cut(&[leader], &[lost], true);
    let evicts = move |action: &Action| {
        matches!(action, Action::Send { message: Message::Accept { proposal, .. }, .. }
            if !proposal.view.members.contains(lost))
    };
    pause_at(&mut world, leader, evicts);
    world.lose_no_frames();
    world.resume(leader);
    reach(&mut world, "another view is active", |world| {
        world.view_of(heir).is_some_and(|(view, phase)| view.id != before && phase == Phase::Active)
    });
    check_recovery(world);
}

/// The loser of a broken link waits outside. The election after the coordinator's leave must not let it in.
pub(super) fn s7_unlinked_node_stays_out_of_a_new_term() {
    let (mut world, leader, others) = all_in(Options { lockspaces: 1, ..shipped(4) });
    world.settle();
    assert_eq!(world.judge_break(Break::Link(others[1], others[2], Way::Both)), (1, 0));
    world.leave(leader);
    reach(&mut world, "two members are left", |world| world.all_in(others[..2].iter().copied().collect()));
    let resets = world.counters.self_fences.clone();
    wait(&mut world, 20 * S);
    assert_eq!(world.counters.self_fences, resets);
}

/// The takeover by the third node costs one end its quorum for a moment, so the lockspace has to start anew.
pub(super) fn s7_heir_starts_no_lockspace_across_the_broken_link() {
    let (mut world, leader, others) = all_in(Options { lockspaces: 1, ..shipped(3) });
    world.settle();
    assert_eq!(world.judge_break(Break::Link(leader, others[0], Way::Both)), (1, 0));
    holds(&world);
}

/// All nodes mount a file system after the link is missed, and before one of its ends is evicted.
pub(super) fn s7_mount_waits_for_the_eviction_of_one_end() {
    let (mut world, leader, others) = all_in(Options { lockspaces: 1, ..shipped(3) });
    world.settle();
    world.cut(&others[..1], &others[1..], true);
    let suspect = quorate::config::TIMING.suspect_ms() * MS;
    wait(&mut world, suspect + S);
    let extra = LockspaceName::new("extra").unwrap();
    [leader, others[0], others[1]].into_iter().for_each(|node| world.mount(node, extra));
    let rest: NodeSet = [leader, others[0]].into_iter().collect();
    reach(&mut world, "the rest have mounted it", |world| rest.iter().all(|it| world.runs_lockspace(it, extra, rest)));
    assert_eq!(world.counters.unlinked_starts, 0);
}

/// The coordinator cannot know of the break yet. In turn, each node is the one that mounts.
pub(super) fn s7_mount_just_after_a_break_starts_nothing_across_it() {
    let (mut healthy, leader, others) = all_in(Options { lockspaces: 1, ..shipped(4) });
    healthy.settle();
    let extra = LockspaceName::new("extra").unwrap();
    let all = [leader, others[0], others[1], others[2]];
    for (last, after_ms) in all.into_iter().flat_map(|last| [300, 1_500, 3_100].map(|ms| (last, ms))) {
        let mut world = healthy.clone();
        let first: NodeSet = all.into_iter().filter(|node| *node != last).collect();
        first.iter().for_each(|node| world.mount(node, extra));
        reach(&mut world, "three have mounted it", |world| {
            first.iter().all(|it| world.runs_lockspace(it, extra, first))
        });
        world.cut(&others[1..2], &others[2..], true);
        wait(&mut world, after_ms * MS);
        world.mount(last, extra);
        let rest: NodeSet = all[..3].iter().copied().collect();
        reach(&mut world, "the rest run it", |world| rest.iter().all(|it| world.runs_lockspace(it, extra, rest)));
        assert_eq!(world.counters.unlinked_starts, 0, "{last} has mounted after {after_ms} ms");
    }
}

/// The newcomer hears a member, which has just stopped hearing it.
pub(super) fn s7_mount_just_after_a_break_of_one_way_starts_nothing_across_it() {
    let (mut world, leader, others) = all_in(Options { lockspaces: 1, ..shipped(3) });
    world.settle();
    let (extra, rest): (_, NodeSet) = (LockspaceName::new("extra").unwrap(), [leader, others[0]].into_iter().collect());
    rest.iter().for_each(|node| world.mount(node, extra));
    reach(&mut world, "two have mounted it", |world| rest.iter().all(|it| world.runs_lockspace(it, extra, rest)));
    world.cut_one_way(others[1], others[0], true);
    wait(&mut world, 500 * MS);
    world.mount(others[1], extra);
    wait(&mut world, 20 * S);
    assert_eq!(world.counters.unlinked_starts, 0);
}

/// A member that is paused, and does not have the lockspace, delays a mount. It must stop nobody's lockspace.
pub(super) fn s7_paused_bystander_stops_no_lockspace() {
    let (mut world, leader, others) = all_in(shipped(4));
    let (extra, rest): (_, NodeSet) = (LockspaceName::new("extra").unwrap(), [leader, others[0]].into_iter().collect());
    let runs = |world: &World, members: NodeSet| members.iter().all(|it| world.runs_lockspace(it, extra, members));
    rest.iter().for_each(|node| world.mount(node, extra));
    reach(&mut world, "two have mounted it", |world| runs(world, rest));
    world.expect_pause(others[2], 60 * S);
    wait(&mut world, S);
    world.pause(others[2], true);
    wait(&mut world, S);
    world.mount(others[1], extra);
    assert!(!world.run_until(10 * S, |world| !runs(world, rest)));
    world.resume(others[2]);
    reach(&mut world, "the third has mounted it", |world| runs(world, rest.union(NodeSet::of(others[1]))));
}

/// A node that hears the others only on the second network must not stop their lockspace by its mount.
pub(super) fn s7_mount_waits_for_the_first_network() {
    let (mut world, leader, others) = all_in(shipped(3));
    let (extra, cut_off) = (LockspaceName::new("extra").unwrap(), others[1]);
    let (rest, all): (NodeSet, _) = ([leader, others[0]].into_iter().collect(), set(&[1, 2, 3]));
    rest.iter().for_each(|node| world.mount(node, extra));
    let runs = |world: &World, members: NodeSet| members.iter().all(|it| world.runs_lockspace(it, extra, members));
    reach(&mut world, "two have mounted it", |world| runs(world, rest));
    world.set_off_lock_network(cut_off, true);
    wait(&mut world, S);
    world.mount(cut_off, extra);
    wait(&mut world, 10 * S);
    assert!(runs(&world, rest));
    world.set_off_lock_network(cut_off, false);
    reach(&mut world, "all have mounted it", |world| runs(world, all));
}

/// `--is-off` is refused for such a node. Here no slot shows that it runs.
pub(super) fn s7_node_behind_a_broken_link_counts_as_running() {
    let (mut world, _, others) = all_in(Options { qdisk: false, ..shipped(3) });
    world.cut(&others[..1], &others[1..], true);
    let is_running = |world: &World| {
        world.status_of(others[0]).is_some_and(|status| status.nodes_with(|it| it.running).contains(others[1]))
    };
    wait(&mut world, 10 * S);
    assert!(is_running(&world));
    world.power_off(others[1]);
    reach(&mut world, "it counts as off", |world| !is_running(world));
}

/// The link works for a moment now and then. So each end may hear the other again while the heir asks for promises.
pub(super) fn s7_link_that_comes_and_goes_resets_nobody() {
    let (mut healthy, leader, others) = all_in(shipped(3));
    wait(&mut healthy, 10 * S);
    for down_ms in (3300..4500).step_by(100) {
        let mut world = healthy.clone();
        for round in 0..6 {
            world.cut(&[leader], &others[..1], true);
            wait(&mut world, down_ms * MS);
            world.cut_one_way(leader, others[0], false);
            world.cut_one_way(others[0], leader, round % 2 == 0);
            wait(&mut world, 300 * MS);
        }
        assert!(world.counters.self_fences.is_empty(), "after {down_ms} ms: {:?}", world.counters.self_fences);
    }
}

/// The owner hears nobody, but its service may not run on the standby.
pub(super) fn s7_deaf_owner_stays_without_a_successor() {
    let unlisted = running_in(shipped(2), &[web(&[2])]);
    let mut drained = running_in(shipped(2), &[web(&[2, 1])]);
    let mut unfit = drained.clone();
    command(&mut drained, Verb::Drain, 1);
    unfit.add_defect(Defect::NoLink, set(&[1]), ADDRESS, FOREVER);
    wait(&mut unfit, 40 * S);
    for mut world in [unlisted, drained, unfit] {
        world.cut_one_way(node(1), node(2), true);
        reach(&mut world, "the owner goes on alone", |world| world.all_in(set(&[2])));
    }
}

/// Without a router, a silence ends in one direction first, as when a firewall's rule is taken back node by node.
pub(super) fn s7_first_node_to_hear_again_waits_for_the_other() {
    let mut world = running_in(Options { router: false, ..shipped(2) }, &[web(&[2, 1])]);
    for (from, to, is_cut, length) in [(1, 2, true, 0), (2, 1, true, 20), (2, 1, false, 10), (1, 2, false, 10)] {
        world.cut_one_way(node(from), node(to), is_cut);
        wait(&mut world, length * S);
    }
    assert!(world.counters.self_fences.is_empty(), "{:?}", world.counters.self_fences);
}

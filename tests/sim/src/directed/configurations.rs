//! Changes of the configuration: old images, removed nodes, new votes and new keys.

use quorate::cluster::Settings;
use quorate::cluster::status::Waiting;

use super::*;

/// B8: all nodes change to a different configuration, and then boot from their old images. The qdisk names the newer
/// configuration, so the votes of the images must not form a cluster.
pub(super) fn b8_old_images_form_no_cluster() {
    let (mut world, leader, others) = all_in(Options::calm(3, true));
    let all: Vec<NodeId> = [leader].into_iter().chain(others).collect();
    let number = world.make_configuration(|_| ());
    all.iter().for_each(|node| world.give_configuration(*node, number));
    let version = |world: &World, node: NodeId| world.status_of(node).map(|status| status.config.version);
    let images = version(&world, leader).unwrap();
    reach(&mut world, "all nodes run the new configuration", |world| {
        all.iter().all(|node| version(world, *node) > Some(images))
    });
    all.iter().for_each(|node| world.power_off(*node));
    all.iter().for_each(|node| world.power_on(*node, 0));
    all.iter().for_each(|node| check_never(&world, *node, 10 * S, prepares));
    world.run_to(world.now() + 15 * S);
    for node in &all {
        assert_eq!(version(&world, *node), Some(images), "the node has received another configuration");
        assert!(!world.gate_open(*node), "{node} formed a cluster using the votes in its image");
    }
    all.iter().for_each(|node| world.give_configuration(*node, number));
    reach(&mut world, "all are members", |world| world.all_in(all.iter().copied().collect()));
    holds(&world);
}

/// F53: a node accepts a change of configuration, and then pauses until its coordinator has abandoned the change and
/// applied a later one. It must learn of the abandonment, or it could never accept another configuration.
pub(super) fn f53_paused_node_learns_of_abandoned_configuration() {
    let mut world = World::new(Options { trace: true, ..Options::calm(2, false) });
    let (leader, other) = (node(1), node(2));
    reach(&mut world, "led by 1", |world| world.all_in(set(&[1, 2])) && led_by(world, leader).is_some());
    let first = world.make_configuration(|_| ());
    world.pause_before(other, accepts);
    [leader, other].iter().for_each(|node| world.give_configuration(*node, first));
    reach(&mut world, "accepted", |world| world.is_paused(other));
    reach(&mut world, "abandoned", |world| world.story().iter().any(|line| line.contains("Abandoned")));
    let later = world.make_configuration(|_| ());
    world.give_configuration(leader, later);
    world.resume(other);
    reach(&mut world, "both are members again", |world| world.all_in(set(&[1, 2])));
    world.run_to(world.now() + 2 * S);
    world.give_configuration(other, later);
    let version = |world: &World, node| world.status_of(node).map(|status| status.config.version);
    let before = version(&world, leader);
    reach(&mut world, "both nodes run the new configuration", |world| {
        [leader, other].iter().all(|node| version(world, *node) > before)
    });
    check_recovery(world);
}

/// F54: two machines start from images of different age, and nothing else remembers a view. The one with the older
/// image must adopt the newer configuration, or they would wait for each other forever.
pub(super) fn f54_images_of_different_age_form_a_cluster() {
    let mut world = World::new(Options { trace: true, applies: true, ..Options::calm(2, false) });
    let later = world.make_configuration(|_| ());
    world.make_image(node(2), later);
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    check_recovery(world);
}

/// Changes to a configuration with only these nodes. The others are switched off.
fn keep_only(world: &mut World, left: &[u8]) {
    let left = set(left);
    for gone in world.status_of(left.first().unwrap()).unwrap().nodes {
        if !left.contains(gone.id) {
            world.power_off(gone.id);
            world.keep_off(gone.id);
        }
    }
    reach(world, "activated without them", |world| world.all_in(left));
    go_over(world, left, |settings| {
        settings.nodes.without(left).iter().for_each(|node| settings.votes[node.index()] = 0);
        settings.nodes = left;
    });
}

fn go_over(world: &mut World, members: NodeSet, change: impl FnOnce(&mut Settings)) {
    let number = world.make_configuration(change);
    members.iter().for_each(|node| world.give_configuration(node, number));
    let version = |world: &World, node| world.status_of(node).map(|status| status.config.version);
    let before = version(world, members.first().unwrap());
    reach(world, "all nodes run the new configuration", |world| {
        members.iter().all(|node| version(world, node) > before)
    });
}

/// Boots the removed nodes from their old images, some of them with a connection to a member. They must not form a
/// cluster, and the members must stay as they are.
fn removed_nodes_stay_out(world: &mut World, members: &[u8], removed: &[u8], notified: &[u8]) {
    let keys: Vec<_> = members.iter().map(|id| world.key_of(node(*id))).collect();
    removed.iter().for_each(|id| world.power_on(node(*id), 0));
    world.run_to(world.now() + 30 * S);
    holds(world);
    assert!(world.all_in(set(members)), "a member was fenced");
    assert_eq!(members.iter().map(|id| world.key_of(node(*id))).collect::<Vec<_>>(), keys, "a member was fenced");
    for id in removed {
        let status = world.status_of(node(*id)).unwrap();
        assert_eq!(
            matches!(status.waiting_for, Waiting::Removed(_)),
            notified.contains(id),
            "{:?}",
            status.waiting_for
        );
        assert!(!world.gate_open(node(*id)), "node {id}");
    }
}

/// B8: five nodes are reduced to three, then to two, without a quorum disk. The three removed machines boot from their
/// old images, according to which they are a quorum of five and would fence the two members. The members tell them that
/// they were removed, and a node that hears no member gets no promise from the others.
pub(super) fn b8_removed_nodes_stay_out() {
    let mut world = World::new(Options::calm(5, false));
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3, 4, 5])));
    keep_only(&mut world, &[1, 2, 3]);
    keep_only(&mut world, &[1, 2]);
    removed_nodes_stay_out(&mut world, &[1, 2], &[3, 4, 5], &[3, 4, 5]);
    [3, 4, 5].into_iter().for_each(|id| world.power_off(node(id)));
    world.cut(&[node(1), node(2)], &[node(3)], true);
    removed_nodes_stay_out(&mut world, &[1, 2], &[3, 4, 5], &[4, 5]);
}

/// B8: the same with a removed node that has a quorum of its own according to an image from before its votes were
/// changed.
pub(super) fn b8_removed_node_with_most_votes_stays_out() {
    let mut world = World::new(Options { votes: vec![1, 1, 3], ..Options::calm(3, false) });
    let all = set(&[1, 2, 3]);
    reach(&mut world, "all are members", |world| world.all_in(all));
    go_over(&mut world, all, |settings| settings.votes[2] = 1);
    keep_only(&mut world, &[1, 2]);
    removed_nodes_stay_out(&mut world, &[1, 2], &[3], &[3]);
}

/// B8: both nodes boot from old images. One of them finds the later configuration on the qdisk after it has promised,
/// and must refuse the other's proposal.
pub(super) fn b8_no_view_by_an_outdated_configuration() {
    let mut world = World::new(Options { timing: quorate::config::TIMING, ..Options::calm(2, true) });
    let all = set(&[1, 2]);
    reach(&mut world, "both are members", |world| world.all_in(all));
    world.power_off(node(2));
    reach(&mut world, "node 1 continues", |world| world.all_in(set(&[1])));
    go_over(&mut world, set(&[1]), |_| ());
    world.run_to(world.now() + 2 * S);
    world.power_off(node(1));
    all.iter().for_each(|id| world.unplug_qdisk(id, true));
    all.iter().for_each(|id| world.power_on(id, S));
    for id in all.iter() {
        world.pause_before(id, proposes);
    }
    reach(&mut world, "a node is about to propose", |world| all.iter().any(|id| world.is_paused(id)));
    let [proposer, other] = if world.is_paused(node(1)) { [1, 2] } else { [2, 1] }.map(node);
    world.unplug_qdisk(other, false);
    reach(&mut world, "the other node has read the view", |world| world.view_of(other).is_some());
    world.pause_before(other, accepts);
    world.resume(proposer);
    world.run_to(world.now() + S);
    holds(&world);
    assert!(!world.is_paused(other), "a view under the old configuration was accepted");
}

/// B8: a member has staged a later configuration by the time that the change to the first one is proposed to it.
pub(super) fn b8_view_of_an_unknown_configuration_is_not_accepted() {
    let (mut world, leader, others) = all_in(Options::calm(2, false));
    let [first, later] = [(); 2].map(|()| world.make_configuration(|_| ()));
    [leader, others[0]].iter().for_each(|node| world.give_configuration(*node, first));
    pause_at(&mut world, leader, proposes);
    world.give_configuration(others[0], later);
    world.run_to(world.now() + MS);
    world.resume(leader);
    check_never(&world, others[0], S, accepts);
}

/// B8: a node boots from its old image, and finds a change of the configuration in a promise and nowhere else.
pub(super) fn b8_promise_that_names_a_missing_configuration_ends_the_term() {
    let (mut world, leader, others) = all_in(Options::calm(3, false));
    let (witness, booted) = (others[0], others[1]);
    let number = world.make_configuration(|_| ());
    [leader, witness, booted].iter().for_each(|node| world.give_configuration(*node, number));
    stop(&mut world, leader, proposes);
    world.power_off(leader);
    // Without its data disk the witness does not propose.
    world.unplug_disk(witness, 0, true);
    world.run_to(world.now() + 5 * MS);
    world.power_off(booted);
    world.power_on(booted, 0);
    stop(&mut world, booted, prepares);
    check_never(&world, booted, 5 * S, proposes);
    world.give_configuration(booted, number);
    reach(&mut world, "both are members", |world| world.all_in([witness, booted].into_iter().collect()));
}

/// The key of a fenced node has come back, and its removal takes a while. Until then the node stays in the
/// configuration, where views can name it as a victim.
pub(super) fn b8_node_with_a_key_is_not_removed() {
    let (mut world, before, victim, members) = after_a_fence(Personality::Spc4);
    members.iter().for_each(|id| world.hold(id, fences));
    world.restore_target(0, before);
    reach(&mut world, "the members have seen the key", |world| members.iter().all(|id| world.holds_some(id)));
    let number = world.make_configuration(|settings| (settings.nodes, settings.votes[victim.index()]) = (members, 0));
    members.iter().for_each(|id| world.give_configuration(id, number));
    let config = |world: &World| led_by(world, members.first().unwrap()).unwrap().config;
    let old = config(&world);
    assert!(!world.run_until(2 * S, |world| config(world) != old), "the node was removed");
    members.iter().for_each(|id| world.release_held(id));
    reach(&mut world, "the node is removed after its key", |world| config(world) != old);
}

/// The members change to a different key while a node is off. It boots with the previous key, and has to hear them.
pub(super) fn keys_node_with_the_previous_key_joins() {
    let (mut world, ..) = all_in(Options { applies: true, ..Options::calm(3, true) });
    world.power_off(node(3));
    reach(&mut world, "two are members", |world| world.all_in(set(&[1, 2])));
    go_over(&mut world, set(&[1, 2]), |settings| settings.key_check += 1);
    world.power_on(node(3), 0);
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3])));
    assert!(world.counters.self_fences.is_empty(), "a node was reset");
}

/// The coordinator is cut off as it proposes a change of the votes. With the quorum disk it has a quorum by the old
/// ones or by the new ones, but needs both.
pub(super) fn config_change_needs_both_quorums() {
    for (old, new) in [(3, 1), (1, 3)] {
        let options = Options { votes: vec![old, 1, 1], qdisk_votes: Some(1), ..Options::calm(3, true) };
        let (mut world, leader, others) = all_in(options);
        assert!(leader == node(1), "not reached: node 1 leads");
        let (before, number) = (led_by(&world, leader), world.make_configuration(|settings| settings.votes[0] = new));
        (1..=3).for_each(|id| world.give_configuration(node(id), number));
        pause_at(&mut world, leader, proposes);
        world.cut(&[leader], &others, true);
        world.resume(leader);
        world.run_to(world.now() + 500 * MS);
        holds(&world);
        assert_eq!(led_by(&world, leader), before, "the change is committed");
    }
}

/// A member misses the moment at which the cluster changes its key. From then on its peers sign with the new one.
pub(super) fn keys_member_hears_the_key_that_it_has_staged() {
    let (mut world, leader, others) = all_in(Options { timing: quorate::config::TIMING, ..Options::calm(3, false) });
    let (late, number) = (others[1], world.make_configuration(|settings| settings.key_check += 1));
    (1..=3).for_each(|id| world.give_configuration(node(id), number));
    pause_at(&mut world, leader, proposes);
    for cut in [true, false] {
        [leader, others[0]].into_iter().for_each(|from| world.cut_one_way(from, late, cut));
        world.resume(leader);
        world.run_to(world.now() + S);
    }
    assert!(world.all_in(set(&[1, 2, 3])), "the member has not followed");
}

/// B8: the votes of the quorum disk do not change while the members cannot write to it. No slot would show the change
/// to a node that boots from an old image.
pub(super) fn b8_votes_of_the_qdisk_change_only_on_the_qdisk() {
    let (mut world, ..) = all_in(Options { votes: vec![2, 2, 1], qdisk_votes: Some(1), ..Options::calm(3, true) });
    let (members, version) = (set(&[1, 2, 3]), |world: &World| world.status_of(node(1)).unwrap().config.version);
    let before = version(&world);
    members.iter().for_each(|id| world.unplug_qdisk(id, true));
    world.run_to(world.now() + 10 * S);
    let number = world.make_configuration(|next| next.qdisk.as_mut().unwrap().votes = 2);
    members.iter().for_each(|id| world.give_configuration(id, number));
    assert!(!world.run_until(20 * S, |world| version(world) != before), "the votes have changed");
    assert!(world.status_of(node(1)).unwrap().change_needs_qdisk);
    members.iter().for_each(|id| world.unplug_qdisk(id, false));
    reach(&mut world, "the votes have changed", |world| version(world) != before);
}

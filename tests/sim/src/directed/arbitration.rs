//! The surviving side of a split network. It depends on the shape of the split, on access to the quorum disk and on the
//! scores, and it must activate its view within a bounded time. The tables are the specification; each row is one
//! simulated cluster.

use quorate::base::{NodeId, NodeSet, Phase};
use quorate::config::{TIMING, Timing};
use quorate::disk::NodeFlags;

use super::{check_recovery, holds, node, reach, set};
use crate::options::Options;
use crate::qdisk::Strange;
use crate::queue::{MS, Micros, S};
use crate::world::World;

/// The terms that bound the time to the active view, for the timing of the simulated configuration. Each row of a
/// table names the sum that applies:
///
/// | | | ms |
/// |---|---|---|
/// | N | detection: nothing arrives for `Timing::silence_ms`; and one heartbeat that tells the others | 1250 |
/// | E | a node that is still heard is lost only after the suspect time, which is longer by | 950 |
/// | P | promises of lost nodes, until they are detected: at most half a suspect time after the first | 1000 |
/// | R | an earlier candidate that cannot propose, or a coordinator without quorum: one suspect time | 2000 |
/// | H | the fencing delay in favour of the stronger side: four disk intervals | 2000 |
/// | F | an unchanged slot counts as alive for two and a half disk intervals, and is read one interval later | 1750 |
/// | I | a minority may itself be isolated, behind a dead switch: `HOLD_DOWN_MS`, and `RETURN_MS` | 18000 |
/// | O | after an outage of all, the other nodes may recover later: `HOLD_DOWN_MS` | 15000 |
/// | T | a coordinator that cannot prove its view yields: `fence_timeout_ms` | 10000 |
/// | D | commit, fence, proof and activation: some twenty disk commands of at most 4 ms in each direction | 300 |
fn bound(terms: &str) -> Micros {
    let ms = |term| match term {
        "N" => 1250,
        "E" => 950,
        "P" => 1000,
        "R" => 2000,
        "H" => 2000,
        "F" => 1750,
        "I" => 18_000,
        "O" => 15_000,
        "T" => 10_000,
        "D" => 300,
        other => panic!("no term `{other}`"),
    };
    terms.split('+').map(ms).sum::<u64>() * MS
}

/// How long to watch a cluster in which no side may survive: longer than every bound, and longer than a slot stays
/// fresh.
const WATCHED: Micros = 20 * S;
/// A fenced node detects the loss of its key when it next polls the disk, or learns of it from the qdisk.
const RESET_WITHIN: Micros = 2 * S;
/// The time before the split in which earlier events settle.
const SETTLED: Micros = 3 * S;

/// One row of a table.
struct Row {
    first: NodeId,
    sides: Vec<NodeSet>,
    one_way: bool,
    all: NodeSet,
    reaches: NodeSet,
    low: NodeSet,
    winners: NodeSet,
    within: Micros,
}

impl Row {
    fn parse(line: &str) -> Row {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let [first, split, reaches, low, winners, terms] = columns[..] else { panic!("six columns: {line}") };
        let nodes = |word: &str| -> NodeSet {
            word.chars().filter_map(|letter| letter.to_digit(10)).map(|id| node(id as u8)).collect()
        };
        let all = nodes(split);
        let some = |word: &str| if word == "all" { all } else { nodes(word) };
        Row {
            first: node(first.parse().expect("a node")),
            sides: split.split(['|', '>']).map(nodes).collect(),
            one_way: split.contains('>'),
            all,
            reaches: some(reaches),
            low: some(low),
            winners: some(winners),
            within: if terms == "-" { WATCHED } else { bound(terms) },
        }
    }
}

/// Runs each row: the cluster forms under the given first coordinator, disks and scores fail, and shortly afterwards
/// the network splits.
fn play(table: &str) {
    play_with(&[], table);
}

/// Like `play`, with these votes.
fn play_with(votes: &[u16], table: &str) {
    for line in table.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let row = Row::parse(line);
        let mut world = formed(row.all, row.first, votes);
        for id in row.all.without(row.reaches).iter() {
            world.unplug_qdisk(id, true);
        }
        row.low.iter().for_each(|id| world.fail_heuristics(id));
        world.run_to(world.now() + SETTLED);
        part(&mut world, &row.sides, row.one_way);
        judge(&mut world, &row, line);
        check_recovery(world);
    }
}

/// A cluster of these nodes with `first` as its coordinator.
fn formed(all: NodeSet, first: NodeId, votes: &[u16]) -> World {
    let trace = std::env::var_os("SIM_TRACE").is_some();
    let mut world = World::new(Options { trace, votes: votes.to_vec(), ..Options::calm(all.count() as u8, true) });
    all.iter().filter(|id| *id != first).for_each(|id| world.keep_off(id));
    reach(&mut world, "the first node is a member", |world| world.all_in(NodeSet::of(first)));
    all.iter().filter(|id| *id != first).for_each(|id| world.power_on(id, 0));
    reach(&mut world, "all are members", |world| world.all_in(all));
    // From now on a node that resets stays off, so that the reset is detectable.
    all.iter().for_each(|id| world.keep_off(id));
    world.run_to(world.now() + SETTLED);
    assert_eq!(world.view_of(first).and_then(|(view, _)| view.coordinator()), Some(first));
    world
}

/// Cuts all links between the sides. With `one_way`, only frames from a side to the ones on its right are lost.
fn part(world: &mut World, sides: &[NodeSet], one_way: bool) {
    part_or_join(world, sides, one_way, true);
}

fn part_or_join(world: &mut World, sides: &[NodeSet], one_way: bool, cut: bool) {
    for (left, one) in sides.iter().enumerate() {
        for (right, other) in sides.iter().enumerate().filter(|(right, _)| left != *right) {
            if left < right || !one_way {
                one.iter().for_each(|from| other.iter().for_each(|to| world.cut_one_way(from, to, cut)));
            }
        }
    }
}

/// Continues the run and checks the outcome: the surviving side is in an active view in time and all others have
/// reset; or no side survives and no node resets.
fn judge(world: &mut World, row: &Row, line: &str) {
    let since = world.now();
    let before = world.checker.active().count();
    let survived = world.run_until(row.within, |world| !row.winners.is_empty() && world.all_in(row.winners));
    holds(world);
    let took = (world.now() - since) / MS;
    let stays = row.winners == row.all || row.winners.is_empty();
    if std::env::var_os("SIM_TRACE").is_some() {
        println!("{line}: {took} ms");
    }
    if !survived && !row.winners.is_empty() {
        super::print_trace(world);
    }
    assert!(
        survived || row.winners.is_empty(),
        "{line}\nno active view within {} ms: {}",
        row.within / MS,
        describe(world, row.all)
    );
    world.run_to(world.now() + if stays { WATCHED } else { RESET_WITHIN });
    holds(world);
    let on: NodeSet = row.all.iter().filter(|id| world.is_on(*id)).collect();
    let spared = if stays { row.all } else { row.winners };
    assert_eq!(on, spared, "{line}\nnodes still running: {}", describe(world, row.all));
    let quorate: NodeSet = row.all.iter().filter(|id| is_quorate(world, *id)).collect();
    assert_eq!(quorate, row.winners, "{line}\nnodes with quorum: {}", describe(world, row.all));
    let others = world.checker.active().skip(before).filter(|known| !known.view.members.is_subset(row.winners));
    assert_eq!(others.count(), 0, "{line}\nanother side activated a view");
    if !row.winners.is_empty() {
        assert!(
            world.all_in(row.winners),
            "{line}\nthe survivors did not stay in one view: {}",
            describe(world, row.all)
        );
    }
}

fn is_quorate(world: &World, id: NodeId) -> bool {
    world.status_of(id).is_some_and(|status| status.flags.contains(NodeFlags::QUORATE))
}

fn describe(world: &World, all: NodeSet) -> String {
    let one = |id| match world.view_of(id) {
        Some((view, phase)) if world.is_on(id) => format!("{id}: {} {phase:?} {}", view.id, view.members),
        _ => format!("{id}: off"),
    };
    all.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// All nodes reach the qdisk and all scores are good. More votes win, then the side of the coordinator, then the lowest
/// node id.
///
/// F32: A partition silences many at one moment, and their echoes run out one after the other. The coordinator of the
/// weaker side must not evict those that it misses first, while it counts the rest as its own side.
pub(super) fn s1_stronger_side_survives() {
    play(
        "
        # first  split    qdisk  low  winners  within
          1      123|45   all    -    123      N+D
          3      12|345   all    -    345      N+D
          2      1|2345   all    -    2345     N+D
          5      1234|5   all    -    1234     N+P+D
          1      12|345   all    -    345      N+P+D
          4      123|45   all    -    123      N+P+D
          1      1|2345   all    -    2345     N+P+D
        # a tie: the side of the current coordinator wins
          1      12|34    all    -    12       N+D
          3      12|34    all    -    34       N+D
          1      1|2      all    -    1        N+D
          2      1|2      all    -    2        N+D
          1      12|34|5  all    -    12       N+D+I
          3      12|34|5  all    -    34       N+D+I
        # every node is isolated
          2      1|2|3    all    -    2        N+D+I
        # a tie without the coordinator: the lowest id wins
          5      12|34|5  all    -    12       N+P+D+I
          1      1|23|45  all    -    23       N+P+D+I
          3      12|3|45  all    -    12       N+P+D+I
          3      1|2|3    all    3    1        N+P+D+I
        ",
    );
    // The sum of the votes counts, not the number of nodes.
    play_with(
        &[5, 1, 1, 1],
        "
        # first  split    qdisk  low  winners  within
          2      1|234    all    -    1        N+P+D
          1      1|234    all    -    1        N+D
        ",
    );
}

/// Only a side with access to the qdisk can use its votes, however small the side is.
pub(super) fn s2_side_with_qdisk_survives() {
    play(
        "
        # first  split    qdisk  low  winners  within
          1      12|345   12     -    12       N+F+D
          3      12|345   12     -    12       N+F+P+D
          1      12|345   345    -    345      N+P+D
          1      1|2345   1      -    1        N+F+D
          2      1|2345   1      -    1        N+F+P+D
          5      1|2345   5      -    2345     N+R+D
          2      1|2345   5      -    2345     N+R+R+R+R+P+D
          5      12|34|5  34     -    34       N+F+P+D
          3      123|45   45     -    45       N+F+P+D
        ",
    );
}

/// No node reaches the qdisk. Without its votes all nodes are needed, so no side survives, and no node resets.
pub(super) fn s3_without_qdisk_no_side_survives() {
    play(
        "
        # first  split    qdisk  low  winners  within
          1      12|345   -      -    -        -
          3      1|2345   -      -    -        -
          5      12|34|5  -      -    -        -
          1      1|2|3|4  -      -    -        -
          2      1>2345   -      -    -        -
        # no split: all nodes together have a quorum
          1      12345    -      -    all      -
          4      12345    123    -    all      -
        ",
    );
}

/// A node with a low score does not add its votes to the strength of its side, and cannot claim the qdisk. It is never
/// reset for the score.
pub(super) fn s4_score_ranks_but_never_resets() {
    play(
        "
        # first  split    qdisk  low  winners  within
          1      12|345   all    345  12       N+D
          3      12|345   all    345  12       N+P+D
          3      12|345   all    34   12       N+P+D
          1      12|345   all    3    12       N+D
          2      1|2345   all    2345 1        N+P+D
          1      12|34    all    1    34       N+P+D
          3      12|34    all    3    12       N+P+D
        # the coordinator could claim the qdisk and is not outvoted, so only the fencing delay makes it wait
          1      12|34    all    2    34       N+P+D
        # the only side that reaches the qdisk has low scores
          1      12|345   12     12   -        -
        # all scores are low: no node may claim the qdisk
          1      12|345   all    all  -        -
          3      1|2345   all    all  -        -
        # all heuristics fail without a split: all nodes together have a quorum
          1      12345    all    all  all      -
          3      12345    all    3    all      -
          3      12345    all    1245 all      -
        ",
    );
}

/// A cut in one direction counts as a cut: no node stays with a side that does not hear it.
///
/// F34: The stronger side must not follow a coordinator that is heard and hears no other node. That coordinator would
/// give the side a fencing delay, and then evict it whole.
pub(super) fn s5_one_way_cuts_end_like_others() {
    play(
        "
        # first  split    qdisk  low  winners  within
          1      12>345   all    -    345      N+E+R+P+D
          3      345>12   all    -    345      N+E+D
          3      12>345   all    -    345      N+E+D
          1      1>2345   all    -    2345     N+E+R+P+D
          4      4>1235   all    -    1235     N+E+R+P+D
          1      345>12   all    -    345      N+E+P+D
          1      2345>1   all    -    2345     N+E+P+D
          4      1235>4   all    -    1235     N+E+P+D
          3      12>34>5  all    -    34       N+E+D+I
        # in a tie the node that hears nobody loses
          2      1>2      all    -    1        N+E+D
          2      2>1      all    -    2        N+E+D
        ",
    );
}

/// A split that no side could win is decided as soon as one can.
pub(super) fn s6_undecided_split_is_decided_later() {
    let (all, smaller) = (set(&[1, 2, 3, 4, 5]), set(&[1, 2]));
    let row = |line| Row::parse(line);
    // Only the smaller side regains the qdisk.
    let none = "3 12|345 - - - -";
    let mut world = undecided(&row(none), none);
    smaller.iter().for_each(|id| world.unplug_qdisk(id, false));
    let line = "3 12|345 12 - 12 F+O+P+D";
    judge(&mut world, &row(line), line);
    check_recovery(world);
    // The scores of the smaller side recover.
    let low = "3 12|345 all all - -";
    let mut world = undecided(&row(low), low);
    smaller.iter().for_each(|id| world.restore_heuristics(id));
    let line = "3 12|345 all 345 12 O+P+D";
    judge(&mut world, &row(line), line);
    check_recovery(world);
    // The network recovers: no node was reset, and all keep their incarnations.
    let mut world = undecided(&row(none), none);
    part_or_join(&mut world, &row(none).sides, false, false);
    let line = "3 12345 - - all N+N";
    judge(&mut world, &row(line), line);
    check_recovery(world);
    // An isolation of the coordinator that is shorter than the suspect time has no effect.
    let mut world = formed(all, node(1), &[]);
    let sides = [set(&[1]), set(&[2, 3, 4, 5])];
    part(&mut world, &sides, false);
    world.run_to(world.now() + 600 * MS);
    part_or_join(&mut world, &sides, false, false);
    let line = "1 12345 all - all N";
    judge(&mut world, &row(line), line);
    check_recovery(world);
}

/// Splits a cluster and checks that no side survives.
fn undecided(row: &Row, line: &str) -> World {
    let mut world = formed(row.all, row.first, &[]);
    row.all.without(row.reaches).iter().for_each(|id| world.unplug_qdisk(id, true));
    row.low.iter().for_each(|id| world.fail_heuristics(id));
    world.run_to(world.now() + SETTLED);
    part(&mut world, &row.sides, row.one_way);
    judge(&mut world, row, line);
    world
}

/// A fault of a disk.
type AgentEvent = fn(&mut World);

/// A failing disk resets no node, and while all nodes are present the quorum disk is not needed.
pub(super) fn s7_failing_disks_reset_no_node() {
    let all = set(&[1, 2, 3, 4, 5]);
    let together = "1 12345 all - all N";
    let bad: [(&str, AgentEvent); 7] = [
        ("the qdisk has seconds of latency for all nodes", |world| world.crawl_qdisk(set(&[1, 2, 3, 4, 5]), true)),
        ("the qdisk has seconds of latency for some nodes", |world| world.crawl_qdisk(set(&[1, 4]), true)),
        ("the qdisk hangs", |world| (1..=5).for_each(|id| world.hang_qdisk(node(id), world.now() + 20 * S))),
        ("another cluster's disk is in its place", |world| {
            world.make_other_qdisk(Strange::OtherCluster, 3);
            (1..=5).for_each(|id| world.redirect_qdisk(node(id), true));
        }),
        ("the qdisk is wiped", World::lose_qdisk),
        ("the coordinator's data disk hangs", |world| world.hang_disk(node(1), 0, world.now() + 20 * S)),
        ("a member's data disk is unplugged", |world| world.unplug_disk(node(4), 0, true)),
    ];
    for (what, happens) in bad {
        let mut world = formed(all, node(1), &[]);
        happens(&mut world);
        world.run_to(world.now() + SETTLED);
        judge(&mut world, &Row::parse(together), &format!("{together}: {what}"));
        // Let the hanging commands return before all faults are healed.
        world.run_to(world.now() + 20 * S);
        check_recovery(world);
    }
    // A coordinator that cannot prove its view reports that, and another one takes over: the coordinator has lost its
    // data disk when node 5 dies.
    let mut world = formed(all, node(1), &[]);
    world.unplug_disk(node(1), 0, true);
    world.run_to(world.now() + SETTLED);
    world.power_off(node(5));
    let rest = set(&[1, 2, 3, 4]);
    let since = world.now();
    reach(&mut world, "the others without 5", |world| {
        world.view_of(node(2)).is_some_and(|(view, phase)| view.members.is_subset(rest) && phase == Phase::Active)
    });
    let took = world.now() - since;
    assert!(took <= bound("N+T+R+P+D+D"), "after {} ms", took / MS);
    assert!((1..=4).all(|id| world.is_on(node(id))), "a node was reset: {}", describe(&world, all));
    check_recovery(world);
}

/// With rare heartbeats, the first peers behind a cut must not be lost before the others are in doubt.
pub(super) fn l1_rare_heartbeats_leave_a_survivor() {
    let timing = Timing { max_pause_ms: 2000, heartbeat_ms: 500, join_wait_ms: 6000, ..TIMING };
    for seed in 1..=40 {
        let (mut world, leader, others) = super::all_in(Options { seed, timing, ..Options::calm(5, true) });
        world.run_to(world.now() + 20 * S + seed * 13 * MS);
        let (minority, majority) = ([leader, others[0]], &others[1..]);
        // The last heartbeats of two nodes are dropped.
        world.cut(&minority, &majority[1..], true);
        world.run_to(world.now() + 500 * MS);
        world.cut(&minority, majority, true);
        let has_won = world.run_until(WATCHED, |world| world.all_in(majority.iter().copied().collect()));
        assert!(has_won, "seed {seed}: the majority has not gone on");
    }
}

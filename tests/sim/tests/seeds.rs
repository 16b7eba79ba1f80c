//! Seeds that once exposed a bug. `cargo xtask test sim` also runs fresh seeds, different for each commit.

use quorate_sim::{Accident, Fault, Options, Overrides, Report, run};

/// Plays a world as it was drawn when its seed was kept, which was without repairs.
fn play_as_drawn(world: Options) -> Report {
    play_whole(Options { repairs: false, ..world })
}

/// Plays a world on a thread with a large stack, which unoptimised builds need.
fn play_whole(world: Options) -> Report {
    std::thread::Builder::new().stack_size(64 << 20).spawn(|| run(world)).unwrap().join().unwrap()
}

fn play(world: Options) -> Report {
    play_as_drawn(world.without_media())
}

fn holds(world: Options) {
    let report = play(world);
    assert!(report.violation.is_none(), "{report}");
}

/// Each of these seeds revealed a bug in the core.
#[test]
fn kept_seeds_hold() {
    const KEPT: [(u64, &str); 17] = [
        (8, "a later history restarted its terms at zero, so they superseded no earlier term"),
        (607, "a joiner that did not yet hear its coordinator's echo proposed, and evicted it"),
        (315, "members fought over a live view and evicted each other, round after round"),
        (641, "a node whose own slot was unreadable never got it back, and no view was ever active"),
        (1185, "a failed slot write was followed by a torn one on the only good copy: a promise was lost"),
        (1237, "a proposal that its proposer had abandoned still counted, because another node had accepted it"),
        (365, "a released reservation left the disk open (the stated exception; the reservation must come back)"),
        (98, "a deadline in the past kept a node spinning"),
        (484, "a node that had waited long for its slot did not wait for its peer, and evicted it"),
        (109, "a session renewed before the RESERVE made a node repeat its commands forever"),
        (164, "a session renewed before the RESERVE, with a gate that was still closed"),
        (1337, "the answers to 63 reports and 63 heartbeats needed more actions than a step may emit"),
        (481944608, "a signed disk with a damaged header and a damaged slot was never used again"),
        (4004869, "a probe of the abort succeeded at last, and the target stayed refused"),
        (50002619, "with rare heartbeats the first peers behind a cut were lost before the others were in doubt"),
        (70008690, "a tie ended for two nodes of a side at once; they refused each other, and waited anew"),
        (90006928, "a restored coordinator reused a view's name, and its slot then called the wrong view active"),
    ];
    // They were recorded without services.
    KEPT.iter().for_each(|(seed, _)| holds(Options { services: 0, ..Options::draw(*seed) }));
}

/// The header is forged in all. The first disk has slots of two disks; the second is new, and has one slot of three; on
/// the third no slot has the copies of two consecutive writes.
#[test]
fn a_disk_without_a_header_and_with_few_slots_is_formatted_again() {
    for seed in [50020305, 60008304, 90005739] {
        holds(Options::draw(seed));
    }
}

#[test]
fn seeds_that_misled_the_simulator_hold() {
    for seed in [
        // One of two nodes is paused in its shutdown until the faults end. It would then lend its vote for two minutes.
        10100500,
        // The view that thaws a service is committed. Its coordinator is restored, and proposes another of that name.
        10106851,
        // A stop is typed without quorum, while a thaw of another service is still pending on that node.
        10114975,
        // A snapshot is due while a flush is in flight, whose answer the restored machine would never get.
        11110637, // A machine is restored in the middle of a write to its slot, which hides the restore.
        11120682,
        // Five nodes with four paths each log in so often that their ended sessions would fill the target's table.
        15000393,
        // A paused node resumes, and finds the order for a stop that was typed on a node which has rebooted since.
        17110960,
        // A repair brings back the last slot of an earlier boot, which says that its owner has quorum.
        3405380328,
    ] {
        let report = play_as_drawn(Options::draw(seed));
        assert!(report.violation.is_none(), "{report}");
    }
}

/// One abandoned view is the base of another. A node that the first one excludes knows of both, and wins a term.
#[test]
fn an_abandoned_base_resets_no_node() {
    let report = play_as_drawn(Options::draw(10502070));
    assert!(report.violation.is_none(), "{report}");
}

/// A target goes back twice while a coordinator waits to register again: first to a state with its key, then without.
#[test]
fn a_restored_key_uses_the_order_up() {
    let report = play_as_drawn(Options::draw(16100906));
    assert!(report.violation.is_none(), "{report}");
}

/// Each of two restores overwrites one copy of the machine's slot, so nothing reveals the second.
#[test]
fn two_restores_in_a_row_may_go_unnoticed() {
    use Fault::*;
    let faults = vec![Snapshot, CoordinatorCut, SplitQdiskNobody, Crash, QdiskUnplugged, PartialPartition];
    let world = Overrides { nodes: Some(4), seconds: Some(60), faults: Some(faults), ..Overrides::default() };
    holds(world.options(92101339));
}

/// On a shared LUN a refused repair shows as well as a refused slot that the node has to register.
#[test]
fn a_node_registers_early_after_a_refused_repair() {
    holds(Options::draw(93018565));
}

/// The last node is drained while it fences the owner of a service. The preview has to name that service.
#[test]
fn a_drain_warns_of_a_service_that_waits_for_its_start() {
    let report = play_as_drawn(Options::draw_for_accident(84100012, Accident::Command));
    assert!(report.violation.is_none(), "{report}");
}

/// A change gives a device that a program has open to another service, while the node of that program leaves.
#[test]
fn a_writer_beside_a_change_of_its_service() {
    let report = play_as_drawn(Options::draw(21061009));
    assert!(report.violation.is_none(), "{report}");
}

/// A service moves to the last standby of a rival whose owner has lost its disk. The preview has to name that rival.
#[test]
fn a_move_warns_of_a_rival_that_loses_its_last_place() {
    let report = play_as_drawn(Options::draw_for_accident(345746858, Accident::Command));
    assert!(report.violation.is_none(), "{report}");
}

/// A broken link hides a service that is down, until the node behind the link leaves.
#[test]
fn a_node_counts_only_the_outage_that_it_has_seen() {
    let report = play_as_drawn(Options::draw_for_accident(3405378664, Accident::Command));
    assert!(report.violation.is_none(), "{report}");
}

/// A node boots behind a broken link, and never hears the only member that may run a service.
#[test]
fn a_member_that_was_never_heard_is_a_member() {
    let report = play_as_drawn(Options::draw_for_accident(22000798, Accident::Command));
    assert!(report.violation.is_none(), "{report}");
}

/// The run ends while a view records the next failed start of a service that crashes everywhere.
#[test]
fn a_change_of_the_view_is_no_harm() {
    let report = play_as_drawn(Options::draw_for_accident(19510113, Accident::Command));
    assert!(report.violation.is_none(), "{report}");
}

/// A service happens to do without the dead disk that it may use. Its owner is kept for its vote until a node boots.
#[test]
fn a_boot_allows_the_reset_of_an_owner_without_its_disk() {
    let report = play_as_drawn(Options::draw_for_accident(3171049362, Accident::Command));
    assert!(report.violation.is_none(), "{report}");
}

/// The owner of a stranded service is kept for a second service, until that service's rival is stopped.
#[test]
fn a_stop_allows_the_reset_of_an_owner_without_its_disk() {
    let report = play_as_drawn(Options::draw_for_accident(26700941, Accident::Command));
    assert!(report.violation.is_none(), "{report}");
}

/// A REGISTER takes 4.5 s of its 5, and a pause that is too short to be noticed takes the rest.
#[test]
fn a_register_is_overdue_while_its_answer_is_unread() {
    holds(Options::draw(93059127));
}

/// A node that has seen the target empty becomes the coordinator, just after a tool has replaced the key of a member.
/// Its view orders that member to register again. No node had fenced the member.
#[test]
fn a_key_that_a_tool_has_replaced_is_removed_from_outside() {
    holds(Options::draw(24110011));
}

/// Two nodes boot from old images, which give them a quorum of their own. One is also in a view of the third node.
#[test]
fn the_acknowledgement_of_a_later_view_counts_for_an_earlier_one() {
    holds(Options::draw(93067167));
}

/// One configuration removes a paused node and a disk. The operator has to detach that disk from it.
#[test]
fn a_removed_machine_loses_the_removed_disks() {
    holds(Options::draw(70006232));
}

/// Each of these seeds revealed a bug in the core, in a world of two nodes whose disks change.
#[test]
fn kept_seeds_with_a_spare_disk_hold() {
    const KEPT: [(u64, &str); 3] = [
        (39110318, "a disk on which the key was lost was added again before its removal was over"),
        (39111312, "the same on LIO"),
        (39112400, "a disk that could not be fenced restarted the others' drains, so its coordinator never yielded"),
    ];
    for (seed, _) in KEPT {
        holds(Overrides { nodes: Some(2), spare_disks: Some(1), ..Overrides::default() }.options(seed));
    }
}

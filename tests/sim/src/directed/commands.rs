//! Routine commands beside one fault: they stop nothing that would have run, and reset nobody.

use quorate::base::directives::{Flags, Verb};
use quorate::base::service::Operation::{Start, Stop};
use quorate::cluster::services::spec::ServiceSpec;
use quorate::config::TIMING;

use super::*;
use crate::world::Defect;

/// V3, S3: each wish that can stop a service meets a stop that hangs, and then ends. The service runs again in place.
pub(super) fn v3_planned_stop_stays_planned_when_its_wish_ends() {
    type Change = fn(&mut World);
    let wishes: [(Change, Change); 4] = [
        (|world| world.shut_down(node(2)), |world| world.call_off_shutdown(node(2))),
        (|world| command(world, Verb::Drain, 2), |world| command(world, Verb::Undrain, 2)),
        (|world| command(world, Verb::Stop, 0), |world| command(world, Verb::Start, 0)),
        (
            |world| reconfigure(world, |settings| settings.services[0] = web(&[3])),
            |world| reconfigure(world, |settings| settings.services[0] = web(&[2, 3])),
        ),
    ];
    for (begin, end) in wishes {
        for can_start in [true, false] {
            let mut world = running(&[web(&[2, 3])]);
            world.add_defect(Defect::Hangs(Stop), set(&[2]), MOUNT, FOREVER);
            if !can_start {
                world.add_defect(Defect::Fails(Start), set(&[2]), MOUNT, FOREVER);
            }
            begin(&mut world);
            expect_resets(&mut world, 0);
            end(&mut world);
            expect_resets(&mut world, 0);
            expect_resets(&mut world, 0);
            assert_eq!(world.answering(ADDRESS) == set(&[2]), can_start);
        }
    }
}

/// These nodes with the shipped timing. The first service runs on node 2.
fn shipped(nodes: u8, qdisk: bool, specs: &[ServiceSpec]) -> World {
    running_in(Options { timing: TIMING, ..Options::calm(nodes, qdisk) }, specs)
}

/// V5: the array stalls for the last node. Only a stall beyond `max_disk_stall_ms` restarts the daemon.
pub(super) fn v5_stall_of_the_array_restarts_no_daemon() {
    for (stall, starts) in [(25 * S, 1), (45 * S, 2)] {
        let mut world = shipped(2, true, &[web(&[2, 1])]);
        world.power_off(node(1));
        wait(&mut world, 30 * S);
        world.hang_qdisk(node(2), world.now() + stall);
        world.hang_disk(node(2), 0, world.now() + stall);
        wait(&mut world, stall + 10 * S);
        arrives(&mut world, 2);
        assert_eq!(times(&world, Start, DAEMON).len(), starts);
    }
}

/// V7: BUSY is a disk fault only if it lasts for `io_timeout_ms`.
pub(super) fn v7_busy_target_taints_only_after_the_timeout() {
    for (busy, is_tainted) in [(3 * S, false), (8 * S, true)] {
        let mut world = shipped(3, true, &[web(&[2, 3])]);
        world.keep_target_busy(0, world.now() + busy);
        wait(&mut world, busy + 2 * S);
        assert_eq!(world.report_of(node(2), 0).unwrap().tainted, is_tainted);
    }
}

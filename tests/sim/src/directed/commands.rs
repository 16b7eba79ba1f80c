//! Routine commands beside one fault: they stop nothing that would have run, and reset nobody.

use quorate::base::directives::{Flags, Verb};
use quorate::base::service::Operation::{Start, Stop};
use quorate::cluster::services::spec::ServiceSpec;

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

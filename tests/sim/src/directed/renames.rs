//! An operator's decision about a service that gets a new name.

use quorate::base::ServiceId;
use quorate::base::directives::{ServiceRequest, Verb};
use quorate::base::service::Operation::Start;

use super::*;

/// V6: the service starts under neither name, until an operator says so. One that is really new starts at once.
pub(super) fn v6_stop_outlives_a_rename() {
    let (mut world, renamed) = (running(&[web(&[2])]), ServiceId(9));
    command(&mut world, Verb::Stop, 0);
    wait(&mut world, 3 * S);
    reconfigure(&mut world, |settings| {
        settings.services[0].id = renamed;
        settings.services.extend([db(&[3])]);
    });
    reach(&mut world, "the new service runs", |world| world.answering(DB_ADDRESS) == set(&[3]));
    wait(&mut world, 20 * S);
    assert_eq!(times(&world, Start, GROUP).len(), 1);
    carry_out(&mut world, ServiceRequest { service: renamed, ..request(Verb::Start, 0) });
    arrives(&mut world, 2);
}

//! The commands that a data disk may be sent, and the context in which their answers are judged.

use super::{disk_changes, register, returned_keys};
use crate::cluster::cx::Cx;
use crate::cluster::state::State;
use crate::cluster::state::disks::{DataDisk, DiskContext, Permit, Registration};
use crate::cluster::status::DiskRole;
use crate::scsi::PrCommand;

/// The permit for the next command to a disk; `None` if it may get none. `early`: see `register::may_register`.
/// `proof`: the command that the proof of a view needs on this disk. Rule R10.
pub fn permit(cx: &Cx, state: &State, index: usize, early: bool, proof: Option<PrCommand>) -> Option<Permit> {
    let disk = &state.disks[index];
    // The others remove the key of a node that leaves, and a late REGISTER would bring it back.
    if state.member.is_leaving() || !disk.is_ready(cx) {
        return None;
    }
    if !disk.is_active() {
        return permit_aside(cx, state, disk);
    }
    let fence = || proof.or_else(|| returned_keys::removal(cx, state, index));
    Some(Permit {
        only_reads: false,
        register: disk.registration() == Registration::Absent && register::may_register(cx, state, index, early),
        unregister: register::must_register_again(cx, state, index),
        is_relied_on: state.member.gate_is_open(),
        ports: state.member.works_under_active_view(),
        // This node may have just unregistered from another disk, to register there again.
        fence: if register::is_registered(state) { fence() } else { None },
    })
}

/// The permit for a disk that comes or goes.
///
/// On a pending disk each member registers even beside an earlier key, and removes the keys of evicted incarnations
/// itself. So it needs no coordinator, and a disk that hangs holds up no view.
fn permit_aside(cx: &Cx, state: &State, disk: &DataDisk) -> Option<Permit> {
    let is_final = disk.has_final_registration();
    let reads = Permit {
        only_reads: true,
        register: false,
        unregister: false,
        is_relied_on: is_final,
        ports: false,
        fence: None,
    };
    let is_registered = disk.registration() == Registration::Verified;
    match disk.role() {
        DiskRole::Pending if disk_changes::may_try(cx, state, disk) => Some(Permit {
            only_reads: false,
            register: !disk.was_registered(),
            unregister: !is_final && disk.has_lost_access(cx.identity()),
            fence: if is_registered { returned_keys::removal(cx, state, disk.index().into()) } else { None },
            ..reads
        }),
        DiskRole::Pending => Some(reads),
        DiskRole::Removed => Some(Permit { unregister: disk_changes::may_unregister(cx, state, disk), ..reads }),
        DiskRole::Active | DiskRole::Dropped => None,
    }
}

/// The context in which the answer of this disk is judged.
pub fn disk_context(cx: &Cx, state: &State, index: usize) -> DiskContext {
    let disk = &state.disks[index];
    let view = if disk.is_active() { state.member.committed() } else { None };
    let members = view.into_iter().flat_map(|view| {
        view.members.iter().filter(|node| *node != cx.me() && state.peers.is_member_of(cx, view, *node))
    });
    DiskContext {
        own: cx.identity(),
        starting: cx.is_starting(),
        warm: state.member.is_warm(),
        is_relied_on: disk.is_relied_on(state.member.gate_is_open()),
        in_active_view: state.member.works_under_active_view(),
        ordered: state.member.is_ordered_to_register(cx, index),
        members_registered_op: members.filter_map(|node| state.peers.of(node).registered_op).min(),
        peer_key_expected_after: register::peer_key_expected_after(cx, state, index),
        held_by_earlier_key: state.disks.held_by_earlier_key(cx).is_some(),
        fencing: cx.settings.fencing,
        interval_ms: cx.disk_interval_ms(),
        pause_ms: cx.heartbeat_ms(),
        io_timeout_ms: cx.io_timeout_ms(),
    }
}

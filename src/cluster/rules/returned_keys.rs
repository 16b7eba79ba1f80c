//! The key of a fenced node that is on a data disk again.
//!
//! A target may restart with an older copy of its reservations, or a tool may register the key. The fence is undone
//! then, so every member that sees the key removes it and raises an alarm. That needs neither a view nor a leadership
//! check: an active view has evicted the key's owner, so no later view can have it as a member.

use super::register;
use crate::base::{Incarnation, NodeId, PrKey};
use crate::cluster::cx::Cx;
use crate::cluster::state::State;
use crate::scsi::PrCommand;

/// The keys that the last activated view evicts, and that a read since its activation has listed.
pub fn on_disk(cx: &Cx, state: &State, index: usize) -> impl Iterator<Item = (PrKey, NodeId, Incarnation)> {
    let disk = &state.disks[index];
    let active = state.member.last_activation().filter(|(_, op)| disk.was_read_after(*op));
    disk.keys().iter().filter_map(move |key| {
        let (node, incarnation) = key.owner(cx.settings.cluster)?;
        let is_member = state.member.committed().is_some_and(|view| view.has_member(node, incarnation));
        (!is_member && active?.0.evicts_key(node, incarnation)).then_some((*key, node, incarnation))
    })
}

/// The command that removes such a key. There is one for each audit, so a key that keeps coming back causes no busy
/// loop. Under a view that is not active yet, its coordinator's proof removes the key.
pub fn removal(cx: &Cx, state: &State, index: usize) -> Option<PrCommand> {
    let disk = &state.disks[index];
    if !state.member.works_under_active_view() || !disk.was_read_since_preempt() {
        return None;
    }
    let view = state.member.committed()?;
    // On a pending disk of LIO this node has to register again once its own earlier key is gone. It could not do that
    // as the holder, which it becomes by removing the holder's key.
    let mut keys = on_disk(cx, state, index).filter(|(_, node, _)| *node == cx.me()).chain(on_disk(cx, state, index));
    let (key, ..) = keys.find(|(_, node, _)| !register::members_beside_earlier_key(cx, state, view).contains(*node))?;
    Some(disk.preempt(cx.own_key(), key))
}

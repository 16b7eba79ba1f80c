//! When a node may use the shared storage (I6).
//!
//! The coordinator opens its gate when it activates its view. Any other member reports that it is registered. The
//! coordinator then makes a leadership check and reads the keys on all disks before it answers. Its earlier knowledge
//! may be outdated: another coordinator may have evicted the member since the activation.

use super::{disk_changes, quorum, register};
use crate::base::{NodeId, NodeSet, Nonce, View, ViewId};
use crate::cluster::cx::Cx;
use crate::cluster::state::State;
use crate::cluster::state::peers::Report;
use crate::cluster::state::proposer::Activation;

/// The permission to open the gate. Only this file can make one.
#[derive(Debug)]
pub struct GatePermit(ViewId);

impl GatePermit {
    /// The active view.
    pub fn view(&self) -> ViewId {
        self.0
    }
}

/// The permit of the coordinator. It has activated the view itself, after checks that followed its own REGISTER.
pub fn of_coordinator(cx: &Cx, state: &State) -> Option<GatePermit> {
    quorum::led_view(state).and_then(|_| permit(cx, state))
}

/// The permit of any other member, by this answer of the coordinator.
pub fn of_member(cx: &Cx, state: &State, id: ViewId, nonce: Nonce) -> Option<GatePermit> {
    if !answer_is_current(cx, state, id, nonce) {
        return None;
    }
    permit(cx, state)
}

/// Both permits require that the gate is closed, and this node is a registered member of an active view. Rule R25.
fn permit(cx: &Cx, state: &State) -> Option<GatePermit> {
    let view = state.member.joined(cx)?;
    if !state.member.is_active() || state.member.gate_is_open() {
        return None;
    }
    if !disk_changes::has_cut_off(cx, state) {
        return None;
    }
    register::can_write_everywhere(cx, state).then_some(GatePermit(view.id))
}

// ---- a member -------------------------------------------------------------------------------------------------------

/// The coordinator to which this node has to report that it is registered, and the view. It does so while its gate is
/// closed or the view orders it to register again.
pub fn report_is_due(cx: &Cx, state: &State) -> Option<(NodeId, ViewId)> {
    let view = state.member.joined(cx)?;
    let coordinator = view.coordinator().filter(|coordinator| *coordinator != cx.me())?;
    let due = !state.member.gate_is_open() || view.reregister.contains(cx.me());
    // A target may have lost the key since it was read back.
    (due && register::can_write_everywhere(cx, state) && state.disks.cleared().is_empty())
        .then_some((coordinator, view.id))
}

/// Does the coordinator's answer belong to this node's present view and registration? Then that view is active.
pub fn answer_is_current(cx: &Cx, state: &State, id: ViewId, nonce: Nonce) -> bool {
    let same_view = state.member.joined(cx).is_some_and(|view| view.id == id);
    let current = same_view && state.acceptor.promised() <= id.term && !state.member.is_excluded();
    current && state.member.has_reported(nonce) && register::can_write_everywhere(cx, state)
}

// ---- the coordinator ------------------------------------------------------------------------------------------------

/// The members whose reports under this view have not been handled.
pub fn waiting_members(cx: &Cx, state: &State, view: &View) -> NodeSet {
    let waits = |report: Report| report.id == view.id && !report.handled;
    view.members.iter().filter(|node| *node != cx.me() && state.peers.of(*node).report.is_some_and(waits)).collect()
}

/// Were the keys of all disks read since the present round of joins began?
pub fn keys_are_read(state: &State) -> bool {
    state
        .proposer
        .activation()
        .and_then(Activation::joiners_keys_after)
        .is_some_and(|op| state.disks.were_read_after(op))
}

/// May this report be answered, after the leadership check and the reads of its round? A member whose key is missing
/// gets no answer, and reports again.
pub fn may_answer(cx: &Cx, state: &State, view: &View, node: NodeId, report: &Report) -> bool {
    assert!(state.member.has_activated(view), "I6: only an active view opens gates");
    let on_all = state.disks.iter().all(|disk| disk.lists(cx.key_in(view, node)));
    on_all && report.id == view.id
}

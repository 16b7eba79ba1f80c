//! A policy that answers at random. `build.rs` makes this a module of `cluster::policy`, and passes the result of every
//! `pub fn` there through `answer`. A new kind of result does not compile until it can be wrong here.
//!
//! A policy that is always wrong forms no cluster, and so tests no fence. So each boot draws which functions lie, how
//! often, and for how long at a time. It all follows from the boot's seed and the time, so a run can be replayed.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::plan::Next;
use crate::base::{ConfigStamp, Incarnation, NodeId, NodeSet};
use crate::cluster::cx::Cx;
use crate::cluster::requests::RequestRefused;
use crate::cluster::rules::flags::Stance;
use crate::cluster::services::Context;
use crate::cluster::services::placement::Wish;
use crate::cluster::status::Tolerance;
use crate::wire::EvictionRequest;

/// These make a node send frames. If they lied, each frame would cause several more, without end. Frames that are
/// lost, late or repeated are the business of the simulated network.
const HONEST: [&str; 2] = ["heartbeats.rs pub fn is_due", "heartbeats.rs pub fn take_reminders"];

/// The answer of the function `site` about the node `about`.
pub fn answer<T: Lie>(cx: &Cx, site: &str, about: Option<NodeId>, honest: T) -> T {
    if !crate::mutant::policy_is_random() || HONEST.iter().any(|name| site.ends_with(name)) {
        return honest;
    }
    let share_of_liars = Dice::of(cx.boot.random).pick(&[1, 4, 16, 16, 32, 64]);
    let mut of_site = Dice::of((cx.boot.random, site));
    if of_site.below(share_of_liars) != 0 {
        return honest;
    }
    let (span_ms, share_of_lies) = (of_site.pick(&[1, 100, 1_000, 10_000]), of_site.pick(&[1, 2, 8, 64]));
    let mut dice = Dice::of((cx.boot.random, site, about, cx.now_ms / span_ms));
    if dice.below(share_of_lies) == 0 { honest.lie(cx, &mut dice) } else { honest }
}

/// The wish of the placement for a service. It lies under half of the views, so that services also start and move.
pub(in crate::cluster) fn wish(cx: &Context<'_>, service: usize, honest: Wish) -> Wish {
    if !crate::mutant::policy_is_random() {
        return honest;
    }
    let mut of_view = Dice::of((cx.view.id, cx.specs, service));
    let mut dice = Dice::of((cx.view.id, service, cx.now_ms / of_view.pick(&[10, 300, 5_000])));
    if of_view.coin() || dice.below(of_view.pick(&[2, 8])) != 0 {
        return honest;
    }
    let node = dice.pick(&cx.view.members.iter().collect::<Vec<_>>());
    dice.pick(&[Wish::Keep, Wish::Stop, Wish::Run(node), Wish::Run(node)])
}

pub struct Dice(DefaultHasher);

impl Dice {
    fn of(seed: impl Hash) -> Dice {
        let mut hasher = DefaultHasher::new();
        seed.hash(&mut hasher);
        Dice(hasher)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.0.write_u8(0);
        self.0.finish() % end
    }

    fn coin(&mut self) -> bool {
        self.below(2) == 0
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize]
    }

    fn node(&mut self, cx: &Cx) -> NodeId {
        self.pick(&cx.settings.nodes.iter().collect::<Vec<_>>())
    }

    /// Mostly for an incarnation near this node's own, which is where those of a simulated cluster are.
    fn request(&mut self, cx: &Cx) -> EvictionRequest {
        let incarnation = Incarnation((cx.incarnation.0 + self.pick(&[0, 1, 1, 2])).saturating_sub(1));
        EvictionRequest { node: self.node(cx), incarnation }
    }
}

/// A result that can be wrong.
pub trait Lie {
    fn lie(self, cx: &Cx, dice: &mut Dice) -> Self;
}

/// Not the opposite: the truth may follow from the last answer, and the two would alternate within a step.
impl Lie for bool {
    fn lie(self, _: &Cx, dice: &mut Dice) -> bool {
        dice.coin()
    }
}

/// A time or a duration.
impl Lie for u64 {
    fn lie(self, _: &Cx, dice: &mut Dice) -> u64 {
        if dice.below(16) == 0 { 0 } else { self + dice.below(10_000) }
    }
}

impl Lie for Option<u64> {
    fn lie(self, cx: &Cx, dice: &mut Dice) -> Option<u64> {
        dice.coin().then(|| dice.below(cx.now_ms + 1))
    }
}

impl Lie for NodeSet {
    fn lie(self, cx: &Cx, dice: &mut Dice) -> NodeSet {
        cx.settings.nodes.iter().filter(|_| dice.coin()).collect()
    }
}

impl Lie for Option<NodeId> {
    fn lie(self, cx: &Cx, dice: &mut Dice) -> Option<NodeId> {
        dice.coin().then(|| dice.node(cx))
    }
}

/// The rules take only a stamp that a peer runs, so a lie can only withhold it.
impl Lie for Option<ConfigStamp> {
    fn lie(self, cx: &Cx, dice: &mut Dice) -> Option<ConfigStamp> {
        dice.coin().then_some(cx.config)
    }
}

impl Lie for Option<EvictionRequest> {
    fn lie(self, cx: &Cx, dice: &mut Dice) -> Option<EvictionRequest> {
        dice.coin().then(|| dice.request(cx))
    }
}

impl Lie for Result<EvictionRequest, RequestRefused> {
    fn lie(self, cx: &Cx, dice: &mut Dice) -> Self {
        self.ok().lie(cx, dice).ok_or(RequestRefused::NotMember)
    }
}

impl Lie for Stance {
    fn lie(self, _: &Cx, dice: &mut Dice) -> Stance {
        Stance { yields: dice.coin(), delays: dice.coin() }
    }
}

impl Lie for Next {
    fn lie(self, cx: &Cx, dice: &mut Dice) -> Next {
        let members = NodeSet::EMPTY.lie(cx, dice).union(NodeSet::of(cx.me()));
        let (some, all) = (Next::Members { members, lost: cx.others() }, cx.settings.nodes);
        dice.pick(&[Next::Stay, Next::Reconfigure, some, Next::Members { members: all, lost: NodeSet::EMPTY }])
    }
}

/// Only `status` shows this.
impl Lie for (Option<u64>, u64, Tolerance) {
    fn lie(self, _: &Cx, _: &mut Dice) -> Self {
        self
    }
}

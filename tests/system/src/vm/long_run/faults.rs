//! The faults of the long run. Their times suit the `max_pause_ms` of 8 s in additions.toml.

use std::fmt;
use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use quorate_lab::machines::Machines;
use quorate_lab::splits::draw::Dice;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::{Lab, Which};
use quorate_lab::vm::relay::Path;

use super::NODES;
use crate::vm::transcript;

/// The second of two faults begins up to this long after the first: before, during or after its fence.
const DELAY_MS_MAX: usize = 20_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    ShortPause,
    LongPause,
    Death,
    OneCable,
    BothCables,
    Switch,
    ShortPath,
    LongPath,
    Clock,
    Upgrade,
    Disk,
    Target,
}

const KINDS: [Kind; 12] = {
    use Kind::*;
    [ShortPause, LongPause, Death, OneCable, BothCables, Switch, ShortPath, LongPath, Clock, Upgrade, Disk, Target]
};

impl Kind {
    fn is_chore(self) -> bool {
        matches!(self, Kind::Upgrade | Kind::Disk)
    }

    /// One administrator does one thing at a time. The disk that comes and goes is in the target's memory, and the
    /// restart of the target is played with all paths cut.
    fn goes_with(self, other: Kind) -> bool {
        let is_pair = |a, b| (self, other) == (a, b) || (self, other) == (b, a);
        let excluded = [(Kind::Disk, Kind::Upgrade), (Kind::Disk, Kind::Target), (Kind::ShortPath, Kind::Target)];
        self != other && !excluded.into_iter().any(|(a, b)| is_pair(a, b))
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Fault {
    kind: Kind,
    /// The node that it hits, or on which the administrator types.
    node: u8,
    delay: Duration,
    /// The direction of a step of the clock.
    is_forward: bool,
}

/// Draws without replacement, so that a short run has every kind of fault too.
pub struct Deck {
    dice: Dice,
    left: Vec<Kind>,
    /// The kinds that have hit the owner of the database, without a second fault.
    aimed: Vec<Kind>,
}

impl Deck {
    pub fn new(dice: Dice) -> Deck {
        Deck { dice, left: Vec::new(), aimed: Vec::new() }
    }

    /// One fault, or two on different nodes. When a kind first comes alone, it hits the `owner` of the database, since
    /// the longest gaps are those of a failover.
    pub fn draw(&mut self, owner: u8) -> Vec<Fault> {
        let Deck { dice, left, aimed } = self;
        if left.is_empty() {
            left.extend(KINDS);
        }
        let (kind, node) = (left.swap_remove(dice.below(left.len())), dice.below(NODES.len()));
        let first = Fault { kind, node: NODES[node], delay: Duration::ZERO, is_forward: dice.below(2) == 0 };
        let others: Vec<usize> = (0..left.len()).filter(|index| kind.goes_with(left[*index])).collect();
        if others.is_empty() || dice.below(2) == 0 {
            let node = if aimed.contains(&kind) { first.node } else { owner };
            aimed.push(kind);
            return vec![Fault { node, ..first }];
        }
        let kind = left.swap_remove(others[dice.below(others.len())]);
        let delay = Duration::from_millis(dice.below(DELAY_MS_MAX) as u64);
        vec![first, Fault { kind, node: NODES[(node + 1 + dice.below(2)) % NODES.len()], delay, ..first }]
    }
}

/// Injects these faults side by side, and repairs them. A chore is only begun.
pub fn play(lab: &Lab, faults: &[Fault]) -> Result<()> {
    // A VM dies with the thread that has booted it, so the target's fault is played by this one.
    let (own, others): (Vec<&Fault>, Vec<&Fault>) = faults.iter().partition(|fault| fault.kind == Kind::Target);
    std::thread::scope(|scope| {
        let threads: Vec<_> = others.iter().map(|fault| scope.spawn(|| fault.play(lab))).collect();
        own.iter().try_for_each(|fault| fault.play(lab))?;
        threads.into_iter().try_for_each(|thread| thread.join().expect("a fault does not panic"))
    })?;
    faults.iter().filter(|fault| fault.kind == Kind::Death).try_for_each(|fault| lab.node(fault.node)?.boot())?;
    // A chore that a fault has interrupted leaves the cluster as it is, so the wait for it comes first.
    let mut chores = faults.iter().filter(|fault| fault.kind.is_chore());
    chores.try_for_each(|fault| transcript::wait_on(lab, [fault.node].into_iter(), "chore has_ended"))
}

impl Fault {
    /// The node that may be reset for it. Any other reset is needless.
    pub fn victim(&self) -> Option<u8> {
        matches!(self.kind, Kind::LongPause | Kind::Death | Kind::BothCables | Kind::LongPath).then_some(self.node)
    }

    /// False for a chore, and for a fault of something that all nodes share.
    pub fn is_of_one_node(&self) -> bool {
        !self.kind.is_chore() && !matches!(self.kind, Kind::Switch | Kind::Target)
    }

    /// How long the health may stay "ok" while clients get no service (guide/alerts.md).
    pub fn grace(&self) -> Duration {
        Duration::from_secs(match self.kind {
            // A planned move has ten minutes, but none here needs more than a start does.
            Kind::Upgrade => 120,
            // io_timeout_ms, the grace time of a disk that does not answer, and the interval of the clients.
            _ => 15 + 5 + 10,
        })
    }

    /// Whether a service on that node has to run on through it.
    pub fn spares(&self, owner: u8) -> bool {
        match self.kind {
            Kind::ShortPause | Kind::OneCable | Kind::Clock | Kind::Disk => true,
            Kind::LongPause | Kind::Death | Kind::BothCables | Kind::ShortPath | Kind::LongPath => self.node != owner,
            Kind::Switch | Kind::Upgrade | Kind::Target => false,
        }
    }

    /// Whether commands to a disk can fail on that node, whose health then asks for a reboot.
    pub fn fails_disk_of(&self, id: u8) -> bool {
        self.kind == Kind::Target || (matches!(self.kind, Kind::ShortPath | Kind::LongPath) && self.node == id)
    }

    /// The sleeps are the durations of the faults.
    fn play(&self, lab: &Lab) -> Result<()> {
        let (node, ids) = (lab.node(self.node)?, [self.node]);
        let during = |seconds, set: &dyn Fn(bool) -> Result<()>| {
            set(true)?;
            sleep(Duration::from_secs(seconds));
            set(false)
        };
        let paused = |is: bool| if is { node.pause() } else { node.resume() };
        let path_cut = |is: bool| lab.set_path(&ids, Which::Data, if is { Path::Cut } else { Path::Good });
        let typed = |command: &str| transcript::run_on(lab, ids.into_iter(), command, |_| ()).map(drop);
        sleep(self.delay);
        match self.kind {
            Kind::ShortPause => during(4, &paused),
            Kind::LongPause => during(30, &paused),
            Kind::Death => {
                node.kill();
                during(30, &|_| Ok(()))
            }
            Kind::OneCable => during(30, &|is| node.set_link(!is)),
            Kind::BothCables => during(45, &|is| node.set_link(!is).and_then(|()| node.set_spare_link(!is))),
            Kind::Switch => during(12, &|is| {
                lab.drop_pings(if is { &NODES } else { &[] });
                lab.split(if is { &[] } else { &[&NODES] })
            }),
            Kind::ShortPath => during(5, &path_cut),
            // Longer than the 120 s after which open-iscsi would fail the commands, had setup not raised that time.
            Kind::LongPath => during(140, &path_cut),
            Kind::Clock => typed(&format!("date --set '{}3 days'", if self.is_forward { '+' } else { '-' })),
            Kind::Upgrade => typed("chore begin upgrade"),
            Kind::Disk => lab.lio()?.shell("add_lun 2 16").and_then(|()| typed("chore begin add_disk remove_disk")),
            Kind::Target => {
                // Otherwise the target forgets its keys, which `lio-restart` plays.
                lab.lio()?.sync()?;
                // The relays then refuse a login in a way after which open-iscsi tries again.
                lab.set_path(&NODES, Which::Data, Path::Cut)?;
                lab.lio()?.kill();
                lab.lio()?.boot()?;
                lab.set_path(&NODES, Which::Data, Path::Good)
            }
        }
    }

    /// The node that certainly boots.
    pub fn dead(&self) -> Option<u8> {
        (self.kind == Kind::Death).then_some(self.node)
    }

    /// Repeats a chore that another fault has stopped. Alone, or in a whole cluster, it must succeed.
    pub fn finish_chore(&self, story: &Story, lab: &Lab, is_alone: bool) -> Result<()> {
        let typed = |ids: &[u8], command| transcript::run_on(lab, ids.iter().copied(), command, |it| story.saw(it));
        if self.kind.is_chore() {
            typed(
                &[self.node],
                if is_alone { "journalctl -b -u chore -o cat | tail; chore is_done" } else { "chore finish" },
            )?;
        }
        if self.kind == Kind::Disk {
            typed(&NODES, "chore forget_disk")?;
            lab.lio()?.shell("remove_lun 2 && rmdir $target/core/rd_mcp_0/more2")?;
        }
        Ok(())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.kind {
            Kind::ShortPause => "N stutters",
            Kind::LongPause => "N is paused",
            Kind::Death => "N dies",
            Kind::OneCable => "N loses a cable",
            Kind::BothCables => "N loses both cables",
            Kind::Switch => "the switch restarts",
            Kind::ShortPath => "N's path flaps",
            Kind::LongPath => "N loses its path",
            Kind::Clock => "N's clock jumps",
            Kind::Upgrade => "N upgrades all",
            Kind::Disk => "N adds and removes a disk",
            Kind::Target => "the target restarts",
        };
        out.write_str(&what.replace('N', &format!("node{}", self.node)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_drawn_before_any_comes_again() {
        let mut deck = Deck::new(Dice::new(1));
        let rounds: Vec<Vec<Fault>> = (0..200).map(|_| deck.draw(2)).collect();
        for kinds in
            rounds.iter().flatten().map(|fault| fault.kind).collect::<Vec<_>>().as_chunks::<{ KINDS.len() }>().0
        {
            assert!(KINDS.iter().all(|kind| kinds.contains(kind)), "{kinds:?}");
        }
        for kind in KINDS {
            assert_eq!(rounds.iter().find(|faults| faults.len() == 1 && faults[0].kind == kind).unwrap()[0].node, 2);
        }
        let pairs: Vec<_> = rounds.iter().filter(|faults| faults.len() == 2).collect();
        assert!(pairs.len() > 50 && pairs.iter().all(|pair| pair[0].node != pair[1].node));
    }
}

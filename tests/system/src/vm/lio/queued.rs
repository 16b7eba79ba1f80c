//! A node dies while its writes are queued in LIO, whose backing disk takes one write a second. None of them may land
//! after the activation, and no other node may be harmed.
//!
//! The victim's initiator is really dead: its connections are neither read nor closed. That of a paused QEMU would go
//! on answering the target, which hides that LIO's PREEMPT AND ABORT waits for such answers.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_lab::machines::BOOT_WITHIN;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::vm::relay::Path;
use quorate_lab::wait;
use quorate_lab::watch::Watch;

use super::victim::{self, ACTIVE_WITHIN, Landings, QUEUE_WITHIN, Role, is_active};
use super::{DISKS, set_paths};
use crate::vm::qdisk::calm;
use crate::vm::run::Run;

/// The time at which the victim dies.
#[derive(Clone, Copy, PartialEq)]
pub enum Death {
    /// Network and disks go silent together. The queue shrinks until the others notice.
    AtOnce,
    /// The node loses its network, writes on, and dies when the PREEMPT is sent. The queue is full then.
    AtPreempt,
    /// As `AtOnce`, while the whole disk stands still for `STALL`.
    InStall,
    /// As `AtPreempt`, on a LIO that the agents do not recognize. They send it an abort, which ends nothing.
    Disguised,
}

/// The trials, by their names for `--only`.
pub const TRIALS: [(&str, (Death, Role)); 6] = [
    ("dead-holder", (Death::AtOnce, Role::Holder)),
    ("dead-member", (Death::AtOnce, Role::Member)),
    ("cut-holder", (Death::AtPreempt, Role::Holder)),
    ("cut-member", (Death::AtPreempt, Role::Member)),
    ("stall", (Death::InStall, Role::Member)),
    // The disguise stays, so this trial is the last.
    ("disguised", (Death::Disguised, Role::Member)),
];

/// Longer than it takes to notice a death and to wait for queued writes.
const STALL: Duration = Duration::from_secs(15);

/// Half of the commands that LIO accepts from a session, so that the victim's agent still reaches the disk.
const WRITES_MAX: u8 = 32;
/// The results of a round. Times count from the first fault.
struct Figures {
    /// The writes that LIO had passed to its backing disk just before the fault.
    queued: usize,
    preempt: Duration,
    /// How long the PREEMPT took; `None` if its answer never came.
    answer: Option<Duration>,
    /// The number of writes that landed after the PREEMPT had reached LIO, which removes the key first.
    after_key: usize,
    last_write: Option<Duration>,
    activation: Duration,
    late: usize,
    resets: usize,
    lost_sessions: u32,
}

impl Figures {
    const HEADER: [&str; 2] = [
        "            queued PREEMPT  answer   writes  last activation   late  other     lost",
        "trial       writes    at s after s after it  at s    at s writes resets sessions",
    ];

    fn row(&self, trial: &str) -> String {
        let seconds = |time: Option<Duration>| time.map_or("-".into(), |time| format!("{:.1}", time.as_secs_f64()));
        let [preempt, answer, last, activation] =
            [Some(self.preempt), self.answer, self.last_write, Some(self.activation)].map(seconds);
        let Self { queued, after_key, late, resets, lost_sessions, .. } = self;
        format!(
            "{trial:<12}{queued:>6}{preempt:>8}{answer:>8}{after_key:>9}{last:>6}{activation:>8}{late:>7}{resets:>7}\
             {lost_sessions:>9}"
        )
    }

    fn check(&self) -> Result<()> {
        ensure!(self.late == 0, "LATE WRITE: {} writes of the victim landed after the activation", self.late);
        ensure!(self.resets == 0, "NEEDLESS RESET of {} other nodes", self.resets);
        ensure!(self.lost_sessions == 0, "the other nodes lost {} iSCSI sessions", self.lost_sessions);
        ensure!(self.after_key > 0, "this proves nothing: no write was queued at the PREEMPT; raise --writes");
        Ok(())
    }
}

/// Runs the rounds of each chosen trial, and prints a table of them. It goes on after a round with bad figures.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    ensure!((1..=WRITES_MAX).contains(&run.writes), "--writes must be 1 to {WRITES_MAX}");
    let (config, extras) = victim::equip(super::config(run)?)?;
    let mut rounds = Vec::new();
    let done = run.watch(
        config,
        |options| LabOptions { extras, ..options },
        |watch| {
            for (name, trial) in TRIALS.into_iter().filter(|(name, _)| run.wants(name)) {
                story.trial(name, |story| {
                    if trial.0 == Death::Disguised {
                        watch.lab.nodes().for_each(|(_, node)| node.kill());
                        watch.lab.lio()?.disguise()?;
                        watch.lab.nodes().try_for_each(|(_, node)| node.boot())?;
                        watch.lab.nodes().try_for_each(|(_, node)| node.wait_ready(BOOT_WITHIN))?;
                    }
                    let mut bad = 0;
                    for number in 1..=run.rounds {
                        let title = format!("{name}, round {number} of {}", run.rounds);
                        let figures = story.step(&title, |story| round(story, watch, trial, run.writes))?;
                        println!("{}", figures.row(name));
                        bad += u32::from(figures.check().inspect_err(|error| println!("FAILED: {error:#}")).is_err());
                        rounds.push((name, figures));
                    }
                    ensure!(bad == 0, "{bad} of {} rounds failed", run.rounds);
                    Ok(())
                });
            }
            Ok(())
        },
    );
    println!("\n{}", Figures::HEADER.join("\n"));
    rounds.iter().for_each(|(name, figures)| println!("{}", figures.row(name)));
    done
}

fn round(story: &Story, watch: &Watch<'_>, (death, role): (Death, Role), writes: u8) -> Result<Figures> {
    let (lab, disk) = (watch.lab, watch.lab.backing()?);
    let victim = role.choose(story, watch)?;
    let others = watch.but(&[victim]);

    let mut landings = Landings::prepare(lab, writes)?;
    let queued = victim::fill_queue(lab, victim, writes, || {
        if death == Death::InStall { disk.stall() } else { disk.limit_writes(1) }
    })?;
    story.saw(format_args!("{queued} writes of node {victim} are queued in LIO"));
    let (marks, sessions_before) = (watch.marks(), sessions(lab, &others)?);
    landings.poll()?;
    let since = Instant::now();
    lab.partition(&[&others]);
    story.did(format_args!("cut the network of node {victim}"));
    if matches!(death, Death::AtPreempt | Death::Disguised) {
        wait::until("a PREEMPT", ACTIVE_WITHIN, || landings.poll().and_then(|()| lab.first_preempt(since)))?;
    }
    set_paths(lab, &[victim], Path::Hang)?;
    // Otherwise its initiator would try to log in again.
    lab.node(victim)?.freeze()?;
    story.did(format_args!("silenced its connections to both disks, and stopped its host process"));

    let mut stall_ends = (death == Death::InStall).then_some(since + STALL);
    let mut end_stall = || stall_ends.take_if(|end| Instant::now() > *end).map_or(Ok(()), |_| disk.limit_writes(0));
    let active = wait::until("an active view without the victim", ACTIVE_WITHIN, || {
        end_stall()?;
        // In this order, a write that is found together with the activation counts as late.
        let active = is_active(watch, victim, &marks)?.then(Instant::now);
        landings.poll()?;
        Ok(active)
    })?;
    wait::until("LIO's queue to empty", QUEUE_WITHIN, || {
        end_stall()?;
        let empty = disk.queued_writes()? == 0;
        landings.poll()?;
        Ok(empty.then_some(()))
    })?;
    disk.limit_writes(0)?;
    // The victim stays silent until the PREEMPT has ended. Closing its connection would help an abort that hangs.
    let (sender, preempt) = wait::until("the PREEMPT to end", ACTIVE_WITHIN, || {
        let (sender, preempt) = lab.first_preempt(since)?.context("the view was activated without a PREEMPT")?;
        let ended = preempt.answered.is_some() || sessions(lab, &others)? > sessions_before;
        Ok(ended.then_some((sender, preempt)))
    })?;
    let (kind, end) = (if preempt.abort { " AND ABORT" } else { "" }, preempt.answered.map_or("lost", |_| "answered"));
    story.saw(format_args!("the PREEMPT{kind} of node {sender} was {end}"));
    ensure!(preempt.abort == (death == Death::Disguised), "the agents have taken the target for another kind");
    ensure!(!watch.keys()?.contains_key(&victim), "the key of node {victim} is still on the disk");
    bring_back(story, watch, victim)?;
    landings.poll()?;
    Ok(Figures {
        queued,
        preempt: preempt.sent - since,
        answer: preempt.answered.map(|answered| answered - preempt.sent),
        after_key: landings.after(preempt.sent),
        last_write: landings.last().and_then(|last| last.checked_duration_since(since)),
        activation: active - since,
        late: landings.after(active),
        resets: others.iter().filter(|id| watch.check_no_reset_except(&watch.but(&[**id]), &marks).is_err()).count(),
        lost_sessions: sessions(lab, &others)? - sessions_before,
    })
}

/// Switches the victim off and on, and waits until all nodes are members.
fn bring_back(story: &Story, watch: &Watch<'_>, victim: u8) -> Result<()> {
    let lab = watch.lab;
    lab.node(victim)?.kill();
    set_paths(lab, &[victim], Path::Cut)?;
    calm(watch)?;
    lab.node(victim)?.boot()?;
    story.did(format_args!("switched node {victim} off and on"));
    watch.readmit(victim)?;
    watch.together(&watch.ids()).map(drop)
}

/// The number of sessions that these nodes have had with both disks.
fn sessions(lab: &Lab, nodes: &[u8]) -> Result<u32> {
    nodes.iter().flat_map(|node| DISKS.map(|disk| lab.sessions(*node, disk))).sum()
}

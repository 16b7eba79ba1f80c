//! Fences with `fencing.evidence`, on nodes with open-iscsi. The target's disk holds the victim's writes for longer
//! than the timer lasts, while it answers reads and flushes. Where evidence is missing, the fence must still end.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate::config::defaults::OPEN_LOGIN_MS;
use quorate_lab::machines::{ANSWER_WITHIN, BOOT_WITHIN};
use quorate_lab::story::Story;
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::vm::open_iscsi;
use quorate_lab::vm::relay::Path;
use quorate_lab::vm::target::Kind;
use quorate_lab::wait;
use quorate_lab::watch::{Marks, Watch};

use super::victim::Role::{self, Holder, Member};
use super::victim::{self, ACTIVE_WITHIN, Landings, QUEUE_WITHIN, is_active};
use super::{NODES, set_paths};
use crate::vm::run::Run;
use Fault::{Cut, Dead};

/// How the nodes reach their disks.
#[derive(Clone, Copy, PartialEq)]
pub enum Storage {
    OnePath,
    /// Each leads to a portal group of its own.
    TwoPaths,
    /// The same, on a LIO that numbers its groups when they are enabled.
    TwoPathsOnNewerLio,
    /// One path, and `fencing.evidence` is off.
    WithoutEvidence,
    OneSecret,
    OwnSecrets,
    /// The initiator's name of the last node has a capital.
    Capitals,
    /// The last node runs from a third LUN.
    Root,
    QemuInitiator,
    Nvme,
}

type Play = fn(&Story, &Watch<'_>, &Run) -> Result<()>;

/// The trials, by their names for `--only`. Each has a lab of its own.
pub const TRIALS: [(&str, (Storage, Play)); 12] = [
    ("one-path", (Storage::OnePath, |story, watch, run| rounds(story, watch, run, 0))),
    ("two-paths", (Storage::TwoPaths, |story, watch, run| rounds(story, watch, run, 3))),
    ("swapped-groups", (Storage::TwoPathsOnNewerLio, swapped_groups)),
    ("chap", (Storage::OneSecret, |story, watch, run| is_safe(story, watch, run, (12, Member, Cut)))),
    ("nvme", (Storage::Nvme, |story, watch, run| is_safe(story, watch, run, (12, Member, Dead)))),
    ("timer", (Storage::WithoutEvidence, timer)),
    ("open-login", (Storage::OnePath, open_login)),
    (
        "other-secret",
        (Storage::OwnSecrets, |story, watch, _| takes_the_timer(story, watch, "refused the login (0201h)")),
    ),
    ("dead-portal", (Storage::TwoPaths, dead_portal)),
    ("qemu", (Storage::QemuInitiator, |story, watch, _| takes_the_timer(story, watch, "does not use open-iscsi"))),
    ("capitals", (Storage::Capitals, capitals)),
    ("root", (Storage::Root, root)),
];

const SECRET: &str = "secret-of-the-lab";
const ROOT_LUN: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// Its host process stands still, so its connections are neither read nor closed.
    Dead,
    /// It loses the cluster's network. It still reaches the target, and logs in again when it loses its session.
    Cut,
}

/// For how many seconds after the eviction the writes are held, and who fails how.
type Round = (u64, Role, Fault);

/// Runs the chosen trials.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    for (name, (storage, play)) in TRIALS.into_iter().filter(|(name, _)| run.wants(name)) {
        story.trial(name, |story| story.step(name, |story| in_lab(run, storage, |watch| play(story, watch, run))));
    }
    Ok(())
}

fn in_lab(run: &Run, storage: Storage, play: impl FnOnce(&Watch<'_>) -> Result<()>) -> Result<()> {
    let target = if storage == Storage::Nvme { Kind::Nvmet } else { Kind::Lio };
    let (mut config, mut extras) = victim::equip(target.suit(super::config(run)?).0)?;
    config.cluster.fencing.evidence = storage != Storage::WithoutEvidence;
    let settings = match storage {
        Storage::OneSecret => "secret=secret-of-the-lab",
        Storage::OwnSecrets => "secret=secret-of-the-lab$node",
        Storage::Capitals => "[ $node != 3 ] || name=${name/node/Node}",
        Storage::Root => "[ $node != 3 ] || root_lun=2",
        _ => "",
    };
    let own_initiator = !matches!(storage, Storage::QemuInitiator | Storage::Nvme);
    if own_initiator {
        extras = open_iscsi::add_to(extras, settings)?;
    }
    let two_paths = matches!(storage, Storage::TwoPaths | Storage::TwoPathsOnNewerLio);
    match storage {
        _ if two_paths => extras = open_iscsi::add_multipath_to(extras)?,
        Storage::Root => extras = extras.with_module("ext4"),
        // Linux 7.3's target panics if the victim's keep-alive expires while an abort waits.
        Storage::Nvme => extras = extras.with_script("etc/connect", "more=,keep_alive_tmo=30"),
        _ => {}
    }
    let mut options = run.options(NODES, Some(config.clone()));
    if storage == Storage::TwoPathsOnNewerLio {
        options.target_kernel.get_or_insert("trixie".into());
    }
    let mut lab = Lab::prepare(&LabOptions { target, extras, own_initiator, two_paths, ..options })?;
    for id in 1..=NODES {
        match storage {
            Storage::OneSecret => lab.lio()?.demand_chap(&open_iscsi::name(id), SECRET)?,
            Storage::OwnSecrets => lab.lio()?.demand_chap(&open_iscsi::name(id), &format!("{SECRET}{id}"))?,
            Storage::Root if id == NODES => lab.lio()?.shell(&format!("add_lun {ROOT_LUN} 64"))?,
            _ => {}
        }
    }
    lab.format_qdisk(&config)?;
    lab.boot_nodes()?;
    let done = lab.run(|lab| play(&Watch::new(lab, config.cluster()?)));
    run.finish(&mut lab, done)
}

/// Twelve rounds have each combination, and any three in a row have each time, role and fault.
fn rounds(story: &Story, watch: &Watch<'_>, run: &Run, first: usize) -> Result<()> {
    let kinds = [(Holder, Dead), (Member, Cut), (Holder, Cut), (Member, Dead)];
    (first..).take(run.rounds as usize).try_for_each(|number| {
        let (role, fault) = kinds[number % 4];
        is_safe(story, watch, run, ([12, 30, 70][number % 3], role, fault))
    })
}

/// The victim keeps its registrations from before the swap, while the others boot and read the new numbers.
fn swapped_groups(story: &Story, watch: &Watch<'_>, run: &Run) -> Result<()> {
    watch.together(&watch.ids())?;
    watch.lab.lio()?.swap_portal_groups()?;
    for id in watch.but(&[NODES]) {
        let failure = Failure::strike(story, watch, id, Dead)?;
        watch.wait_active(&watch.but(&[id]), &failure.marks, Instant::now(), ACTIVE_WITHIN)?;
        failure.bring_back(story, watch)?;
    }
    require_evidence(hold(story, watch, run, NODES, (12, Dead))?)
}

fn is_safe(story: &Story, watch: &Watch<'_>, run: &Run, (held_s, role, fault): Round) -> Result<()> {
    require_evidence(hold(story, watch, run, role.choose(story, watch)?, (held_s, fault))?)
}

fn require_evidence((late, ended_on): (usize, String)) -> Result<()> {
    ensure!(late == 0, "LATE WRITE: {late} writes of the victim landed after the activation");
    ensure!(ended_on == "evidence", "the fence has ended on `{ended_on}`");
    Ok(())
}

/// The control: it shows that the other trials would notice a late write.
fn timer(story: &Story, watch: &Watch<'_>, run: &Run) -> Result<()> {
    let (late, ended_on) = hold(story, watch, run, Member.choose(story, watch)?, (12, Dead))?;
    ensure!(late > 0 && ended_on == "timer", "{late} writes were late, and the fence has ended on `{ended_on}`");
    Ok(())
}

/// Returns the number of late writes, and how the fence has ended.
fn hold(
    story: &Story,
    watch: &Watch<'_>,
    run: &Run,
    victim: u8,
    round @ (held_s, fault): (u64, Fault),
) -> Result<(usize, String)> {
    let (lab, disk) = (watch.lab, watch.lab.backing()?);
    let mut landings = Landings::prepare(lab, run.writes)?;
    victim::fill_queue(lab, victim, run.writes, || disk.hold_writes())?;
    landings.poll()?;
    let failure = Failure::strike(story, watch, victim, fault)?;
    let evicted = wait::until("the eviction", ACTIVE_WITHIN, || Ok(failure.is_evicted(watch)?.then(Instant::now)))?;
    let (mut active, mut released) = (None, None);
    let (active, released) = wait::until("the activation, and the end of the hold", ACTIVE_WITHIN, || {
        // In this order, a write that is found together with the activation counts as late.
        let is_active = active.is_none() && is_active(watch, victim, &failure.marks)?;
        active = active.or(is_active.then(Instant::now));
        landings.poll()?;
        if released.is_none() && evicted.elapsed().as_secs() >= held_s {
            released = Some(Instant::now());
            disk.limit_writes(0)?;
            // They land within milliseconds, and so does the activation. QEMU answers when it has sent them on.
            landings.poll()?;
        }
        Ok(active.zip(released))
    })?;
    wait::until("the target's queue to empty", QUEUE_WITHIN, || Ok((disk.queued_writes()? == 0).then_some(())))?;
    landings.poll()?;
    let held = landings.after(released);
    ensure!(held >= usize::from(run.writes) - 1, "this proves nothing: only {held} writes were held");
    let ended_on = watch.last_fence(victim)?["ended_on"].as_str().unwrap_or_default().to_owned();
    failure.end(story, watch)?;
    landings.poll()?;
    let (late, took_s) = (landings.after(active), (active - evicted).as_secs_f64());
    story.saw(format_args!("{round:?}: active {took_s:.1} s after the eviction on {ended_on}; {late} of {held} late"));
    Ok((late, ended_on))
}

fn open_login(story: &Story, watch: &Watch<'_>, _: &Run) -> Result<()> {
    let victim = Member.choose(story, watch)?;
    let others = watch.but(&[victim]);
    set_paths(watch.lab, &others, Path::SwallowsLogins)?;
    let failure = Failure::strike(story, watch, victim, Dead)?;
    failure.ends_on(story, watch, "open-login", Duration::from_millis(OPEN_LOGIN_MS.into()))?;
    let coordinator = watch.coordinator(others[0])?;
    story.saw(watch.answers(coordinator, "status", "[open-login]", ANSWER_WITHIN)?);
    set_paths(watch.lab, &others, Path::Good)?;
    failure.end(story, watch)?;
    ensure!(watch.answer(coordinator, "status")?.contains("[open-login]"), "the alarm has ended by itself");
    watch.answer(coordinator, "dismiss\nyes")?;
    ensure!(!watch.answer(coordinator, "status")?.contains("[open-login]"), "the alarm has outlasted `dismiss`");
    Ok(())
}

fn dead_portal(story: &Story, watch: &Watch<'_>, _: &Run) -> Result<()> {
    watch.together(&watch.ids())?;
    watch.lab.nodes().try_for_each(|(_, node)| open_iscsi::unplug_second_path(node))?;
    // Until open-iscsi gives a path up, commands on it hang, and that would be a second fault.
    for (_, node) in watch.lab.nodes() {
        node.line()?.wait_for_line("Failing path", 0, BOOT_WITHIN)?;
    }
    takes_the_timer(story, watch, "cannot reach the portal")
}

fn takes_the_timer(story: &Story, watch: &Watch<'_>, reason: &str) -> Result<()> {
    let failure = Failure::strike(story, watch, Member.choose(story, watch)?, Dead)?;
    let why = failure.ends_on(story, watch, "timer", watch.drain())?;
    ensure!(why.contains(reason), "the reason should be `{reason}`");
    failure.check_survivors(watch)
}

fn capitals(story: &Story, watch: &Watch<'_>, _: &Run) -> Result<()> {
    story.saw(watch.wait_for_line(NODES, "initiator name has capitals", &Marks::new(), BOOT_WITHIN)?);
    let others = watch.but(&[NODES]);
    others
        .iter()
        .try_for_each(|id| watch.wait_for_line(*id, "Opened the gate", &Marks::new(), BOOT_WITHIN).map(drop))?;
    ensure!(watch.status(NODES)?.gate_open.is_none(), "node {NODES} has opened its gate");
    ensure!(watch.keys()?.into_keys().eq(others), "node {NODES} has registered");
    Ok(())
}

/// The login takes the root file system and the quorum disk from a node that still runs.
fn root(story: &Story, watch: &Watch<'_>, _: &Run) -> Result<()> {
    watch.together(&watch.ids())?;
    let line = watch.lab.node(NODES)?.line()?;
    story.saw(line.wait_for_line("EXT4-fs (sd", 0, BOOT_WITHIN)?);
    let failure = Failure::strike(story, watch, NODES, Cut)?;
    failure.ends_on(story, watch, "evidence", Duration::ZERO)?;
    failure.end(story, watch)
}

/// A node that has failed, and the state before that.
struct Failure {
    victim: u8,
    fault: Fault,
    marks: Marks,
    logins: Vec<usize>,
}

impl Failure {
    fn strike(story: &Story, watch: &Watch<'_>, victim: u8, fault: Fault) -> Result<Failure> {
        let failure = Failure { victim, fault, marks: watch.marks(), logins: own_logins(watch, victim)? };
        match fault {
            Dead => watch.lab.node(victim)?.freeze()?,
            Cut => watch.lab.node(victim)?.set_link(false)?,
        }
        story.did(format_args!("node {victim} is {fault:?}"));
        Ok(failure)
    }

    fn is_evicted(&self, watch: &Watch<'_>) -> Result<bool> {
        let printed = watch.but(&[self.victim]).into_iter().map(|id| watch.printed(id, &self.marks));
        Ok(printed.collect::<Result<String>>()?.contains(" committed"))
    }

    /// Waits for the activation, which must come a little after `wait`. Returns the reason for a timer.
    fn ends_on(&self, story: &Story, watch: &Watch<'_>, end: &str, wait: Duration) -> Result<String> {
        watch.wait_active(&watch.but(&[self.victim]), &self.marks, Instant::now(), ACTIVE_WITHIN)?;
        let fence = watch.last_fence(self.victim)?;
        story.saw(&fence);
        let took = Duration::from_millis(fence["took_ms"].as_u64().unwrap_or_default());
        ensure!(fence["ended_on"] == end, "the fence should have ended on `{end}`");
        ensure!((wait..wait + watch.drain()).contains(&took), "the fence should have taken about {wait:?}");
        Ok(fence["why_timer"].as_str().unwrap_or_default().into())
    }

    fn check_survivors(&self, watch: &Watch<'_>) -> Result<()> {
        watch.check_no_reset_except(&[self.victim], &self.marks)?;
        let logins = own_logins(watch, self.victim)?;
        ensure!(logins == self.logins, "a survivor has lost a session: {:?} logins, and now {logins:?}", self.logins);
        Ok(())
    }

    fn end(&self, story: &Story, watch: &Watch<'_>) -> Result<()> {
        self.bring_back(story, watch)?;
        self.check_survivors(watch)
    }

    /// A victim that was cut must have reset itself.
    fn bring_back(&self, story: &Story, watch: &Watch<'_>) -> Result<()> {
        let node = watch.lab.node(self.victim)?;
        if self.fault == Cut {
            story.saw(format_args!("the victim has reset: {}", watch.rebooted(self.victim, &self.marks)?));
            node.set_link(true)?;
        } else {
            node.kill();
            node.boot()?;
        }
        watch.readmit(self.victim)?;
        watch.together(&watch.ids()).map(drop)
    }
}

/// How often each survivor has logged in under its own name.
fn own_logins(watch: &Watch<'_>, victim: u8) -> Result<Vec<usize>> {
    let count = |id| Ok(watch.lab.logins(id)?.iter().filter(|name| **name == open_iscsi::name(id)).count());
    watch.but(&[victim]).into_iter().map(count).collect()
}

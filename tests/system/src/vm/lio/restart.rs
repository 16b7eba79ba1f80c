//! LIO's machine loses its power under a running cluster, after a paused node was fenced. Whichever keys it remembers,
//! the members must get back to work, and from then on that node must be unable to write.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_lab::acceptance::steps::{self, ACTIVE_WITHIN, Paused};
use quorate_lab::machines::Machines;
use quorate_lab::machines::{ANSWER_WITHIN, BOOT_WITHIN};
use quorate_lab::story::Story;
use quorate_lab::vm::lab::Which;
use quorate_lab::vm::relay::Path;
use quorate_lab::wait;
use quorate_lab::watch::RESETS;
use quorate_lab::watch::{Marks, Watch};
use quorate_lab::writes::LastWrite;

use super::set_paths;
use crate::vm::qdisk::calm;
use crate::vm::run::Run;

/// The circumstances of a power cut. Unless a trial says otherwise, the APTPL file is on the disk, each initiator has
/// an ACL, and the nodes keep their ISIDs.
#[derive(Clone, Copy, PartialEq)]
pub enum Trial {
    /// LIO has everything back when it starts.
    KeysStay,
    /// The nodes return with the ISIDs that QEMU's initiator draws.
    NewIsids,
    /// The APTPL file is the one from before the fence. The harness puts it back, in place of a power cut before the
    /// file system has written the new one: such a cut may also leave the file empty.
    OldKeys,
    /// The APTPL file is empty. The harness does that, in place of a power cut between its truncation and its write.
    NoKeys,
    /// Without ACLs, LIO restores a key only when its initiator logs in.
    NoAcls,
}

/// The trials, by their names for `--only`.
pub const TRIALS: [(&str, Trial); 5] = [
    ("keys-stay", Trial::KeysStay),
    ("new-isids", Trial::NewIsids),
    ("old-keys", Trial::OldKeys),
    ("no-keys", Trial::NoKeys),
    ("no-acls", Trial::NoAcls),
];

/// The timeout from the members' logins to the removal of a key that has come back.
const KEY_GOES_WITHIN: Duration = Duration::from_secs(60);

/// The keys by node, and the holder of the reservation.
#[derive(Debug, Default, PartialEq)]
struct Registrations {
    keys: BTreeMap<u8, u64>,
    holder: Option<u8>,
}

impl Registrations {
    fn read(watch: &Watch<'_>) -> Result<Self> {
        let reserved = !watch.lab.listed_reservation()?.contains("NO reservation");
        Ok(Self { keys: watch.keys()?, holder: reserved.then(|| watch.holder()).transpose()? })
    }
}

/// Runs each chosen trial on a new cluster, and goes on after one that fails.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let config = super::config(run)?;
    for (name, trial) in TRIALS.into_iter().filter(|(name, _)| run.wants(name)) {
        story.trial(name, |story| {
            run.watch(config.clone(), |options| options, |watch| story.step(name, |story| play(story, watch, trial)))
        });
    }
    Ok(())
}

fn play(story: &mut Story, watch: &Watch<'_>, trial: Trial) -> Result<()> {
    let (lab, lio) = (watch.lab, watch.lab.lio()?);
    watch.writing(&watch.together(&watch.ids())?)?;
    let unfenced = Registrations::read(watch)?;
    if trial != Trial::NewIsids {
        lab.keep_isids()?;
    }
    if trial != Trial::NoAcls {
        lio.save_acls()?;
    }
    lio.copy_aptpl_files()?;
    lio.sync()?;
    let victim = fence_holder(story, watch)?;
    let others = watch.but(&[victim.node]);
    let fenced = Registrations::read(watch)?;
    ensure!(fenced.keys.keys().eq(&others), "after the fence the disk has {fenced:x?}");

    let marks = watch.marks();
    let found = restart(story, watch, trial)?;
    let expected = match trial {
        Trial::KeysStay | Trial::NewIsids => fenced,
        Trial::OldKeys => unfenced,
        Trial::NoKeys | Trial::NoAcls => Registrations::default(),
    };
    ensure!(found == expected, "LIO has started with {found:x?}, expected {expected:x?}");
    let since = let_in(story, watch, &others)?;
    if trial == Trial::OldKeys {
        key_goes(story, watch, victim.node)?;
    }
    let resets = recover(story, watch, &others, &marks)?;
    let took_ms = since.elapsed().as_millis();
    story.figure(format_args!("{} keys; {resets} resets; members write after {took_ms} ms", found.keys.len()));
    // A new ISID is a new I_T nexus without a key. Without ACLs, the first member finds the key of the second missing.
    ensure!(resets == 0 || matches!(trial, Trial::NewIsids | Trial::NoAcls), "NEEDLESS RESET of {resets} members");
    resume(story, watch, &victim)
}

/// Resumes the fenced node. Only the data disk can tell it that it was fenced, so that its writer gets a turn.
fn resume(story: &Story, watch: &Watch<'_>, victim: &Paused) -> Result<()> {
    let (lab, node, marks) = (watch.lab, victim.node, watch.marks());
    lab.partition(&[&watch.but(&[node])]);
    lab.set_path(&[node], Which::Qdisk, Path::Errors)?;
    lab.node(node)?.resume()?;
    story.did(format_args!("resumed node {node}, without its network and the quorum disk"));
    watch.wait_for_line(node, RESETS, &marks, BOOT_WITHIN)?;
    // The reset may come before the writer's message.
    let printed = watch.printed(node, &marks)?;
    let refused = printed.lines().find_map(|line| line.split_once("write refused: ")).map(|(_, why)| why);
    story.saw(format_args!("its writer reported: {}", refused.unwrap_or("nothing")));
    calm(watch)?;
    steps::comes_back(story, watch, node, victim.incarnation, &victim.last_write, &marks)
}

/// Pauses the holder, so that the fence changes the reservation as well as the keys.
fn fence_holder(story: &Story, watch: &Watch<'_>) -> Result<Paused> {
    let node = watch.holder()?;
    let incarnation = watch.together(&watch.ids())?[&node];
    let (marks, since) = (watch.marks(), Instant::now());
    watch.lab.node(node)?.pause()?;
    story.did(format_args!("paused node {node}, which holds the reservation"));
    story.saw(watch.wait_active(&watch.but(&[node]), &marks, since, ACTIVE_WITHIN)?.1);
    Ok(Paused { node, incarnation, last_write: LastWrite::of(watch.lab.data_file(), node, incarnation)? })
}

/// Cuts the power and boots the machine. Returns what it has restored, before any node can log in.
fn restart(story: &Story, watch: &Watch<'_>, trial: Trial) -> Result<Registrations> {
    let (lab, lio) = (watch.lab, watch.lab.lio()?);
    let cut_paths = || set_paths(lab, &watch.ids(), Path::Cut);
    match trial {
        Trial::KeysStay | Trial::NewIsids | Trial::NoAcls => lio.sync()?,
        // A member's next REGISTER would write the file again.
        Trial::OldKeys => cut_paths().and_then(|()| lio.restore_aptpl_files())?,
        Trial::NoKeys => cut_paths().and_then(|()| lio.empty_aptpl_files())?,
    }
    lio.kill();
    cut_paths()?;
    story.did("cut the power of LIO's machine");
    lio.boot()?;
    // The observer's commands wait for its new session, and the first one gets a unit attention.
    wait::until("the observer to reach LIO", BOOT_WITHIN, || Ok(lab.listed_keys().ok()))?;
    let found = Registrations::read(watch)?;
    story.saw(format_args!("it has booted, and another initiator lists {found:x?}"));
    Ok(found)
}

/// Lets all nodes log in. Returns when the last member has connected to the data disk.
fn let_in(story: &Story, watch: &Watch<'_>, members: &[u8]) -> Result<Instant> {
    let sessions = || members.iter().map(|id| watch.lab.sessions(*id, Which::Data)).collect::<Result<Vec<_>>>();
    let before = sessions()?;
    set_paths(watch.lab, &watch.ids(), Path::Good)?;
    wait::until("the members to connect", BOOT_WITHIN, || {
        Ok(sessions()?.iter().zip(&before).all(|(now, before)| now > before).then_some(()))
    })?;
    story.saw("the members have connected again");
    Ok(Instant::now())
}

/// The key of the fenced node has come back. It must go again, with an alarm, since that node may have written.
fn key_goes(story: &Story, watch: &Watch<'_>, victim: u8) -> Result<()> {
    wait::until(&format!("the key of node {victim} to go again"), KEY_GOES_WITHIN, || {
        // The PREEMPT may cause a unit attention.
        Ok(watch.keys().ok().filter(|keys| !keys.contains_key(&victim)))
    })?;
    story.saw(format_args!("the key of node {victim} is gone again"));
    let (asked, name) = (watch.coordinator(watch.but(&[victim])[0])?, watch.names(&[victim]));
    let alarm = wait::until(&format!("an alarm about {name} in the status of node {asked}"), ANSWER_WITHIN, || {
        let status = watch.answer(asked, "status -v")?;
        Ok(status.lines().find(|line| line.contains("ALARM") && line.contains(&name)).map(str::to_owned))
    })?;
    story.saw(format_args!("node {asked}, `status`: {alarm}"));
    Ok(())
}

/// Waits until the members write again under a reservation, with no other key. Returns how many of them were reset.
fn recover(story: &Story, watch: &Watch<'_>, others: &[u8], marks: &Marks) -> Result<usize> {
    let mut last = anyhow::anyhow!("no attempt");
    // A member can be in an active view, and even write, before it finds out that it has lost its key.
    let recovered = wait::until("the members to recover", BOOT_WITHIN, || {
        let attempt = watch.together(others).and_then(|members| {
            watch.keys_of(&members)?;
            watch.holder()?;
            watch.writing(&members)
        });
        Ok(attempt.map_err(|error| last = error).ok())
    });
    recovered.map_err(|timeout| last.context(timeout))?;
    story.saw(format_args!("nodes {others:?} write again:\n{}", watch.listing()?));
    let mut resets = 0;
    for &id in others {
        if let Some((_, why)) = watch.printed(id, marks)?.lines().find_map(|line| line.split_once(RESETS)) {
            story.saw(format_args!("node {id} was reset: {why}"));
            resets += 1;
        }
    }
    Ok(resets)
}

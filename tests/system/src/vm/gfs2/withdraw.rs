//! A GFS2 that withdraws. Up to Linux 6.18 its kernel makes the others replay its journal, and the node remains a
//! member. From 6.19 on the kernel leaves that to the agent, which resets the machine, so that the others replay the
//! journal as for any fenced node. It also does so for an older kernel among newer ones, which ignore its request.
//! With both kinds of kernel, one node of each withdraws.

use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use quorate_guest::line::Command;
use quorate_lab::machines::BOOT_WITHIN;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::Which;
use quorate_lab::vm::line::Asked;
use quorate_lab::vm::relay::Path;
use quorate_lab::watch::BOOTS;

use super::FILE_SYSTEM;
use super::faults::Fault;
use super::stage::{RECOVERED_WITHIN, Stage};

/// The agent's message about the withdrawal on the console.
const WITHDRAWS: &str = "has withdrawn after an error";

/// The agent's reason for the reset.
const JOURNAL_LEFT: &str = "the other nodes must replay its journal";

/// Withdraws at the administrator's request, which GFS2 treats like an error (`withdraw_store` in fs/gfs2/sys.c).
pub fn run(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let (mut newer, mut older) = (Vec::new(), Vec::new());
    for id in stage.ids() {
        let release = stage.ask(id, &Command::Read { file: "/proc/sys/kernel/osrelease".into() })?;
        story.saw(format_args!("node {id} runs Linux {}", release.trim()));
        if leaves_its_journal(&release)? { newer.push(id) } else { older.push(id) }
    }
    stage.works_on(&stage.ids())?;
    newer.last().map_or(Ok(()), |&node| resets(story, stage, node, withdraw))?;
    match older[..] {
        [] => Ok(()),
        [node] => resets(story, stage, node, withdraw),
        [.., node] => stays(story, stage, node),
    }
}

/// With a disk that fails, any kernel is reset, and before it gives up its locks.
pub fn after_failed_write(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let (node, lines) = (2, stage.marks()?);
    resets(story, stage, node, |story, stage, node| {
        stage.watch.lab.set_path(&[node], Which::Data, Path::Errors)?;
        story.did(format_args!("made the reads and writes of node {node} fail"));
        stage.line(node)?.send(&Command::Write { file: format!("{}/before", stage.directory()), text: "lost".into() })
    })?;
    let was_asked = stage.kernel(1, &lines)?.iter().any(|line| line.contains("Some node has withdrawn"));
    ensure!(!was_asked, "GFS2 has given up its locks first");
    Ok(())
}

/// Whether the GFS2 of this Linux release asks the control daemon to have its journal replayed (`gfs2_withdraw_func` in
/// fs/gfs2/util.c).
fn leaves_its_journal(release: &str) -> Result<bool> {
    let mut numbers = release.split(['.', '-', '+']).map(str::parse::<u32>);
    let (Some(Ok(major)), Some(Ok(minor))) = (numbers.next(), numbers.next()) else {
        bail!("`{release}` is not a Linux release");
    };
    Ok((major, minor) >= (6, 19))
}

/// Until its next mount, the node has the option that an administrator may choose in place of `errors=panic`.
fn allow_withdrawal(stage: &Stage<'_>, node: u8) -> Result<()> {
    let (directory, options) = (stage.directory().into(), "remount,noatime,errors=withdraw".into());
    stage.ask(node, &Command::Mount { device: "none".into(), directory, kind: "gfs2".into(), options }).map(drop)
}

/// Makes GFS2 withdraw. The reply may come late, or never.
fn withdraw(story: &Story, stage: &Stage<'_>, node: u8) -> Result<Asked> {
    let file = format!("/sys/fs/gfs2/{}:{FILE_SYSTEM}/withdraw", stage.watch.cluster.name);
    let asked = stage.line(node)?.send(&Command::Write { file, text: "1".into() })?;
    story.did(format_args!("asked GFS2 on node {node} to withdraw"));
    Ok(asked)
}

/// The agent resets the machine. The others replay the journal and continue before the node has returned.
fn resets(
    story: &mut Story,
    stage: &Stage<'_>,
    node: u8,
    fault: fn(&Story, &Stage<'_>, u8) -> Result<Asked>,
) -> Result<()> {
    let (watch, ids) = (stage.watch, stage.ids());
    let left = watch.but(&[node]);
    // Linux 7.3 fails with a BUG in `finish_xmote` (fs/gfs2/glock.c) if another node requests a lock at this moment.
    stage.rest(&ids)?;
    allow_withdrawal(stage, node)?;
    let (journal, console, lines) = (stage.journal(node)?, watch.marks(), stage.marks()?);
    let file = |name: &str| format!("{}/{name}", stage.directory());
    // Synced, but still only in the journal.
    stage.ask(node, &Command::Write { file: file("before"), text: "withdrawn".into() })?;
    let since = Instant::now();
    fault(story, stage, node)?;
    let why = watch.wait_for_line(node, JOURNAL_LEFT, &console, RECOVERED_WITHIN)?;
    watch.lab.set_path(&[node], Which::Data, Path::Good)?;
    story.saw(format_args!("node {node}: {why}"));
    // The node may have booted before the others detect its loss. Then a single view evicts the old incarnation and
    // admits the new one.
    let (took, printed) = stage.replayed(&left, journal, &lines, since)?;
    story.saw(format_args!("journal {journal} of node {node} is replayed after {} ms; {printed}", took.as_millis()));
    stage.ask(left[0], &Command::Read { file: file("before") }).context("the contents of the journal are lost")?;
    stage.ask(left[0], &Command::Write { file: file("since"), text: "replayed".into() })?;
    stage.work(&left)?;
    story.saw("the others see the contents of the journal, and keep working");
    watch.together(&ids)?;
    stage.mounted(&[node], &lines)?;
    for name in ["before", "since"] {
        stage
            .ask(node, &Command::Read { file: file(name) })
            .context("an old journal was replayed over newer blocks")?;
    }
    stage.work(&[node])?;
    watch.check_no_reset_except(&[node], &console)?;
    stage.verify(story, &ids)?;
    story.figure(format_args!("replayed after {} ms", took.as_millis()));
    stage.work(&ids)
}

fn stays(story: &mut Story, stage: &Stage<'_>, node: u8) -> Result<()> {
    let (watch, ids) = (stage.watch, stage.ids());
    let left = watch.but(&[node]);
    let before = watch.together(&ids)?;
    allow_withdrawal(stage, node)?;
    let (journal, console, lines) = (stage.journal(node)?, watch.marks(), stage.marks()?);
    let since = Instant::now();
    let asked = withdraw(story, stage, node)?;
    let (took, printed) = stage.replayed(&left, journal, &lines, since)?;
    story.saw(format_args!("journal {journal} of node {node} is replayed after {} ms; {printed}", took.as_millis()));
    stage.done(node, &asked)?;
    watch.wait_for_line(node, WITHDRAWS, &console, RECOVERED_WITHIN)?;
    stage.works_on(&left)?;
    let last = stage.last_records(&[node], left[0])?;
    // The node is not told to unmount, because on Linux 6.1 that hangs forever after a withdrawal. The cluster itself
    // has not failed, so no node may be evicted or reset.
    let now = watch.together(&ids)?;
    ensure!(now == before, "{before:?} before, {now:?} now");
    watch.check_no_reset_except(&[], &console)?;
    story.saw("the node is still a member, and the others keep working");
    Fault::Reset.inject(stage, node)?;
    story.did(Fault::Reset.reported(node));
    watch.wait_for_line(node, BOOTS, &console, BOOT_WITHIN)?;
    watch.together(&ids)?;
    stage.mounted(&[node], &lines)?;
    stage.work(&[node])?;
    watch.check_no_reset_except(&[node], &console)?;
    let report = stage.verify(story, &ids)?;
    last.iter().try_for_each(|last| last.check(&report))?;
    story.figure(format_args!("replayed after {} ms", took.as_millis()));
    stage.work(&ids)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_distinguished() {
        for (release, leaves) in [
            ("6.1.0-48-amd64\n", false),
            ("6.18.2", false),
            ("6.19.0", true),
            ("7.0-rc1", true),
            ("7.3.4+deb13-amd64\n", true),
        ] {
            assert_eq!(leaves_its_journal(release).unwrap(), leaves, "{release}");
        }
        assert!(leaves_its_journal("plan9").is_err());
    }
}

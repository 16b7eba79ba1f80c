//! Operator requests on serial consoles: one node leaves while its file system is mounted and in use, a healthy one is
//! fenced, and both return.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_guest::line::Command;
use quorate_lab::story::Story;
use quorate_lab::watch::Marks;

use super::console::{back, run_command};
use super::faults;
use super::stage::{RECOVERED_WITHIN, Stage};

/// Well above the grace time of a missing mount.
const JUDGED_WITHIN: Duration = Duration::from_secs(240);
/// The last message of an agent that has left.
const LEFT: &str = "this node left the cluster";

/// Runs `leave` and `fence` on the consoles.
pub fn run(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let ids = stage.ids();
    let others = faults::others(stage)?;
    let (operator, victim) =
        (*others.first().context("there are others")?, *others.last().context("there are others")?);
    for topic in ["status", "nodes", "view", "votes", "keys", "lockspaces", "clustat"] {
        run_command(story, stage, operator, topic)?;
    }
    unmounts(story, stage, operator)?;
    leaves(story, stage, stage.watch.coordinator(ids[0])?)?;
    is_fenced(story, stage, operator, victim)?;
    is_restarted_by_its_host(story, stage, operator)?;
    stage.verify(story, &ids)?;
    stage.work(&ids)
}

/// An unmount is critical until the operator mounts again.
fn unmounts(story: &mut Story, stage: &Stage<'_>, id: u8) -> Result<()> {
    let directory = stage.directory();
    // The wait reads the console. QEMU translates a program anew at each start, and after a thousand starts of `check`
    // the next kernel needs many minutes to clear that memory.
    let await_verdict = |console: &Marks, event: &str, text: &str| {
        stage.watch.wait_for_line(id, event, console, JUDGED_WITHIN)?;
        let verdict = stage.program(id, "/init check").unwrap_or_else(|error| format!("{error:#}"));
        ensure!(verdict.contains(text), "`check` on node {id} says: {verdict}");
        Ok(verdict)
    };
    let console = stage.watch.marks();
    stage.unmount(&[id])?;
    check_bare_directory(stage, id)?;
    story.saw(await_verdict(&console, "Health is critical", &format!("CRITICAL - {directory} is not mounted"))?);
    let console = stage.watch.marks();
    stage.program(id, &format!("/init mount {directory}"))?;
    story.saw(await_verdict(&console, "Health is ok", "OK - ")?);
    stage.work(&[id])
}

fn check_bare_directory(stage: &Stage<'_>, id: u8) -> Result<()> {
    let written = stage.ask(id, &Command::Write { file: format!("{}/lost", stage.directory()), text: "x".into() });
    let is_refused = written.as_ref().is_err_and(|why| format!("{why:#}").contains("not permitted"));
    ensure!(is_refused, "a write to the bare directory of node {id} gave {written:?}");
    Ok(())
}

/// Runs the program that the kernel runs at a request of Hyper-V. QEMU has no such request.
fn is_restarted_by_its_host(story: &mut Story, stage: &Stage<'_>, id: u8) -> Result<()> {
    let (console, lines) = (stage.watch.marks(), stage.marks()?);
    stage.watch.lab.node(id)?.line()?.send(&Command::Run { program: "/sbin/reboot".into(), arguments: Vec::new() })?;
    stage.watch.wait_for_line(id, LEFT, &console, RECOVERED_WITHIN)?;
    story.saw(format_args!("/sbin/reboot has made node {id} leave"));
    stage.forget_workers(&[id]);
    back(story, stage, id, &console, &lines)
}

/// The coordinator leaves, and another node has to replace it.
fn leaves(story: &mut Story, stage: &Stage<'_>, leaver: u8) -> Result<()> {
    let watch = stage.watch;
    let left = watch.but(&[leaver]);
    stage.works_on(&stage.ids())?;
    let (journal, console, lines) = (stage.journal(leaver)?, watch.marks(), stage.marks()?);
    let replays = format!("jid={journal}: Replaying");
    let since = Instant::now();
    run_command(story, stage, leaver, "leave\nyes")?;
    watch.wait_for_line(leaver, LEFT, &console, RECOVERED_WITHIN)?;
    let all = since.elapsed().as_millis();
    let (active, line) = watch.wait_active(&left, &console, since, RECOVERED_WITHIN)?;
    story.saw(format_args!("node {leaver} left after {all} ms; activated after {} ms; {line}", active.as_millis()));
    let printed = watch.printed(leaver, &console)?;
    for line in
        printed.lines().filter(|line| ["mount ", "workload", "leave", "left"].iter().any(|word| line.contains(word)))
    {
        story.saw(format_args!("node {leaver}: {}", quorate_lab::watch::plain(line)));
    }
    watch.keys_of(&watch.together(&left)?)?;
    stage.forget_workers(&[leaver]);
    stage.works_on(&left)?;
    // The node had unmounted, so there is no journal to replay, and no other node may be reset.
    for id in &left {
        let kernel = stage.kernel(*id, &lines)?;
        ensure!(
            !kernel.iter().any(|line| line.contains(&replays)),
            "node {id} replayed the journal of the node that left"
        );
    }
    watch.check_no_reset_except(&[], &console)?;
    story.saw("its key is removed, the others keep working, no journal was replayed, and no node was reset");
    for topic in ["status", "fences"] {
        run_command(story, stage, if topic == "status" { leaver } else { left[0] }, topic)?;
    }
    let (console, lines) = (watch.marks(), stage.marks()?);
    for line in ["reboot", "yes"] {
        watch.lab.node(leaver)?.console().type_line(line)?;
    }
    back(story, stage, leaver, &console, &lines)
}

/// A healthy node is evicted at the request of an operator on another node.
fn is_fenced(story: &mut Story, stage: &Stage<'_>, operator: u8, victim: u8) -> Result<()> {
    let watch = stage.watch;
    let left = watch.but(&[victim]);
    stage.works_on(&stage.ids())?;
    let (journal, console, lines) = (stage.journal(victim)?, watch.marks(), stage.marks()?);
    let since = Instant::now();
    let name = watch.names(&[victim]);
    run_command(story, stage, operator, &format!("fence {name}\nyes"))?;
    let (active, line) = watch.wait_active(&left, &console, since, RECOVERED_WITHIN)?;
    story.saw(format_args!("activated after {} ms; {line}", active.as_millis()));
    let (took, printed) = stage.replayed(&left, journal, &lines, since)?;
    story.saw(format_args!("journal {journal} of node {victim} is replayed after {} ms; {printed}", took.as_millis()));
    run_command(story, stage, operator, "fences")?;
    stage.forget_workers(&[victim]);
    back(story, stage, victim, &console, &lines)?;
    watch.check_no_reset_except(&[victim], &console)
}

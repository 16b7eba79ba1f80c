//! What an administrator is told of faults of disks and of quorum, and of the cause of a reset. Only the replies of the
//! agents and the output of a hook count here, never the last lines of a console.

use std::path::Path as File;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_lab::config::Config;
use quorate_lab::machines::{ANSWER_WITHIN, Machines};
use quorate_lab::story::Story;
use quorate_lab::vm::lab::{LabOptions, Which};
use quorate_lab::vm::relay::Path;
use quorate_lab::wait;
use quorate_lab::watch::{Marks, RESETS, Watch};
use xtask::image::extras::Extras;

use super::Run;

/// Longer than the grace time of each fault here, on a busy host.
const TOLD_WITHIN: Duration = Duration::from_secs(150);
/// The health adds up the times of a fault that returns within a minute. No report shows when it has forgotten one.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(62);
const NODES: [u8; 3] = [1, 2, 3];

/// A service that stays on node 2 or 3, and forgets a failed disk as soon as it may.
const MORE: &str = r#"
[[hook]]
on = ["health"]
program = "/bin/tell"
[[service]]
name = "web"
nodes = ["my-vm3", "my-vm2"]
restart_window_ms = 30000
[[service.resource]]
kind = "program"
program = "/bin/web"
"#;

/// An init script. A program may write to the disks, so a disk fault under it costs a reset.
const WEB: &str = "#!/bin/busybox sh
case $1 in start) : >/run/web ;; stop) /bin/busybox rm -f /run/web ;; *) [ -e /run/web ] || exit 3 ;; esac
";

/// Prints the hook's verdict, the exit code of the check, the gauge, and the kinds of reasons.
const HOOK: &str = r#"#!/bin/busybox sh
/init check >/dev/null
code=$?
echo told $QUORATE_HEALTH check=$code gauge=$(/init metrics |
	/bin/busybox sed -n 's/^quorate_health //p; s/^quorate_health_reason{reason="\([^"]*\).* 1$/\1/p')
"#;

type Trial = fn(&mut Story, &Watch<'_>) -> Result<()>;

/// Each begins and ends with a healthy cluster.
pub const TRIALS: [(&str, Trial); 11] = [
    ("clean-reboot", clean_reboot),
    ("qdisk-hangs", |story, watch| fault(story, watch, (&NODES, Which::Qdisk, Path::Hang), "degraded", "quorum-disk")),
    ("peer-disk-gone", standby_disk_gone),
    ("data-hangs", |story, watch| fault(story, watch, (&NODES, Which::Data, Path::Hang), "critical", "data-disk")),
    ("foreign-key", foreign_key),
    ("no-quorum", no_quorum),
    ("fenced", fenced),
    ("reset-by-hand", reset_by_hand),
    ("cut-off", cut_off),
    ("low-score", low_score),
    ("disk-fault", disk_fault),
];

/// Boots three machines with a pstore.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let mut config = Config::load_with_services("five-node", MORE)?.first_nodes(3);
    config.cluster.key = [7; 32];
    config.cluster.qdisk.iter_mut().for_each(|qdisk| qdisk.reboot_on_low_score = true);
    let extras = Extras::default().with_program("bin/busybox", File::new("/bin/busybox")).with_script("bin/tell", HOOK);
    let extras = extras.with_script("bin/web", WEB);
    let adapt = |options| LabOptions { extras, pstore: true, ..options };
    run.watch(run.target.suit(config).0, adapt, |watch| {
        story.step("the nodes boot", |_| healthy(watch))?;
        for (name, trial) in TRIALS.into_iter().filter(|(name, _)| run.wants(name)) {
            let played =
                |story: &mut Story| story.step(name, |story| trial(story, watch).and_then(|()| healthy(watch)));
            ensure!(story.trial(name, played), "the cluster may be broken");
        }
        Ok(())
    })
}

/// Waits until no node has a reason, not even a pending one.
fn healthy(watch: &Watch<'_>) -> Result<()> {
    watch.together(&NODES)?;
    NODES.into_iter().try_for_each(|id| {
        wait::until(&format!("node {id} to be healthy"), TOLD_WITHIN, || {
            Ok(watch.status(id)?.health.reasons.is_empty().then_some(()))
        })
    })
}

/// Waits until hook, exit code and gauge on node 1 agree on this verdict, with a reason of this kind.
fn told(story: &mut Story, watch: &Watch<'_>, marks: &Marks, health: &str, kind: &str) -> Result<()> {
    let code = if health == "critical" { 2 } else { 1 };
    let line = wait::until(&format!("the hook to be told {health} for {kind}"), TOLD_WITHIN, || {
        let printed = watch.printed(1, marks)?;
        let mut lines = printed.lines().filter_map(|line| Some(line.split_once("told ")?.1.trim().to_owned()));
        Ok(lines.find(|line| line.starts_with(&format!("{health} check={code} gauge={code} ")) && line.contains(kind)))
    })?;
    story.saw(watch.answer(1, "status -v")?.lines().next().unwrap_or_default());
    story.figure(line);
    Ok(())
}

fn never_told(watch: &Watch<'_>, marks: &Marks, health: &str) -> Result<()> {
    for id in NODES {
        let printed = watch.printed(id, marks)?;
        let line = printed.lines().find(|line| line.contains(&format!("told {health}")));
        ensure!(line.is_none(), "FALSE ALARM on node {id}: {line:?}");
    }
    Ok(())
}

fn clean_reboot(_: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let marks = watch.marks();
    watch.lab.node(3)?.console().type_line("reboot\nyes")?;
    watch.rebooted(3, &marks)?;
    healthy(watch)?;
    never_told(watch, &marks, "")
}

fn fault(story: &mut Story, watch: &Watch<'_>, path: (&[u8], Which, Path), health: &str, kind: &str) -> Result<()> {
    let ((nodes, disk, path), marks) = (path, watch.marks());
    watch.lab.set_path(nodes, disk, path)?;
    told(story, watch, &marks, health, kind)?;
    watch.lab.set_path(nodes, disk, Path::Good)?;
    watch.check_no_reset_except(&[], &marks)
}

/// The owner of the service and its standby.
fn roles(watch: &Watch<'_>) -> Result<(u8, u8)> {
    let services = watch.lab.report(1, "services", ANSWER_WITHIN)?;
    Ok(if services["services"][0]["owner"] == "my-vm2" { (2, 3) } else { (3, 2) })
}

fn standby_disk_gone(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    fault(story, watch, (&[roles(watch)?.1], Which::Data, Path::Gone), "degraded", "peer-disk")
}

fn foreign_key(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let marks = watch.marks();
    watch.lab.observe("sg_persist --no-inquiry --out --register --param-sark=0x1234 $data")?;
    told(story, watch, &marks, "degraded", "foreign-key")?;
    watch.lab.observe("sg_persist --no-inquiry --out --register --param-rk=0x1234 $data").map(drop)
}

fn no_quorum(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let marks = watch.marks();
    watch.lab.set_path(&NODES, Which::Qdisk, Path::Errors)?;
    watch.lab.kill(3)?;
    told(story, watch, &marks, "critical", "no-quorum")?;
    watch.lab.set_path(&NODES, Which::Qdisk, Path::Good)?;
    watch.together(&[1, 2])?;
    watch.lab.boot(3)?;
    same_story(story, watch, "my-vm3 left no message", "lost contact").map(drop)
}

/// Waits until `status` and `fences` on all nodes have the same line about the last failure, with these two parts.
fn same_story(story: &Story, watch: &Watch<'_>, beginning: &str, cause: &str) -> Result<String> {
    watch.together(&NODES)?;
    let mut lines = Vec::new();
    let agreed = wait::until("all nodes to tell the same", ANSWER_WITHIN, || {
        lines.clear();
        for (id, command) in NODES.into_iter().flat_map(|id| [(id, "status -v"), (id, "fences")]) {
            let answer = watch.answer(id, command)?;
            lines.push(
                answer.lines().find(|line| line.starts_with(&format!("Last failure: {beginning}"))).map(String::from),
            );
        }
        lines.dedup();
        Ok(lines[0].clone().filter(|line| lines.len() == 1 && line.contains(cause)))
    });
    agreed.map_err(|error| error.context(format!("they tell {lines:#?}"))).inspect(|line| story.saw(line))
}

/// Causes the reset of a node. For the others that is an ordinary fail-over.
fn reset(story: &mut Story, watch: &Watch<'_>, id: u8, cause: &str, act: &dyn Fn() -> Result<()>) -> Result<()> {
    let marks = watch.marks();
    act()?;
    watch.rebooted(id, &marks)?;
    watch.lab.heal();
    watch.lab.drop_pings(&[]);
    let line = same_story(story, watch, &format!("my-vm{id} reset itself at "), cause)?;
    story.figure(line);
    ensure!(!watch.printed(1, &marks)?.contains("told critical") || cause.contains("disk"), "FALSE ALARM on node 1");
    watch.check_no_reset_except(&[id], &marks)
}

fn fenced(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    reset(story, watch, 2, "requested on my-vm1", &|| watch.answer(1, "fence 2\nyes").map(drop))
}

fn reset_by_hand(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    reset(story, watch, 3, "requested by an operator", &|| watch.lab.node(3)?.console().type_line("reboot now\nyes"))
}

/// No datagram arrives, so only pstore has the words.
fn cut_off(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    // Four fences in a row block the storage for so long that this is rightly critical.
    std::thread::sleep(FORGOTTEN_AFTER);
    reset(story, watch, 2, "lost contact", &|| watch.lab.split(&[&[1, 3], &[2]]))
}

fn low_score(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    reset(story, watch, 3, "reboot_on_low_score is set", &|| {
        watch.lab.drop_pings(&[3]);
        Ok(())
    })
}

fn disk_fault(story: &mut Story, watch: &Watch<'_>) -> Result<()> {
    let (id, _) = roles(watch)?;
    reset(story, watch, id, "a disk has failed under service web", &|| {
        let marks = watch.marks();
        watch.lab.set_path(&[id], Which::Data, Path::Gone)?;
        // The kernel of the next boot has to find the disk.
        watch.wait_for_line(id, RESETS, &marks, TOLD_WITHIN)?;
        watch.lab.set_path(&[id], Which::Data, Path::Good)
    })
}

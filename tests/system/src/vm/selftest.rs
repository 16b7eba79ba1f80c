//! The lab's own test, without the agent: disks and network behave as every scenario requires.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_guest::check::Report;
use quorate_guest::line::Command;
use quorate_lab::machines::Machines;
use quorate_lab::machines::{ANSWER_WITHIN, BOOT_WITHIN};
use quorate_lab::story::Story;
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::vm::node::Node;
use quorate_lab::vm::target::Kind;
use quorate_lab::wait;
use xtask::image::extras::Extras;

use super::Run;

/// Keys as in the acceptance run: cluster id and node id.
const KEY_1: &str = "0x63d20001";
const KEY_2: &str = "0x63d20002";
/// Type 5: Write Exclusive, Registrants Only.
const TYPE: &str = "--prout-type=5";

/// Runs the complete test with one target.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let (target, extras) = (run.target, Extras::default().with_guest()?);
    let mut lab = Lab::start(&LabOptions { extras, ..run.options(2, None) })?;
    let done = lab.run(|lab| {
        story.step("both nodes boot and see both disks", |_| disks(lab))?;
        story.step("both register, node 2 reserves, both can write", |_| reserve(lab))?;
        story.step("node 1 preempts node 2, which can no longer write", |_| preempt(lab, target))?;
        story.step("writes of a frozen node, sent after its fence, are refused", |_| late_writes(lab, target))?;
        story.step("cuts and partitions of the network work, and can be undone", |_| network(lab))?;
        story.step("a paused node is silent, a resumed one continues", |_| pause(lab))?;
        story.step("an unplugged cable is detected", |_| link(lab))?;
        story.step("the guest tool executes commands, and its records are complete", |_| guest(lab))?;
        story.step("reset, power loss and watchdog each cause a reboot", |_| restarts(lab))
    });
    run.finish(&mut lab, done)
}

fn disks(lab: &Lab) -> Result<()> {
    let started = Instant::now();
    for (id, node) in lab.nodes() {
        node.wait_ready(BOOT_WITHIN)?;
        println!("    node {id} is up after {:.1?}", started.elapsed());
        let sizes = ask(node, "cat /sys/block/${data#/dev/}/size /sys/block/${qdisk#/dev/}/size")?;
        // 64 and 16 MiB in sectors of 512 bytes.
        ensure!(sizes == "131072\n32768", "sizes of the disks are {sizes:?}");
        let serial = ask(node, "tail -c +5 /sys/block/${data#/dev/}/device/vpd_pg80 | tr -d ' \\000'; echo")?;
        println!("    node {id}: data disk has serial number {serial}");
    }
    Ok(())
}

fn reserve(lab: &Lab) -> Result<()> {
    ask(lab.node(1)?, &format!("sg_persist -n -o --register-ignore --param-sark={KEY_1} $data"))?;
    ask(lab.node(2)?, &format!("sg_persist -n -o --register-ignore --param-sark={KEY_2} $data"))?;
    ask(lab.node(2)?, &format!("sg_persist -n -o --reserve --param-rk={KEY_2} {TYPE} $data"))?;
    for id in [1, 2] {
        write(lab, id, "before")?;
        ensure!(stamp(lab, id)? == format!("node{id} before"), "node {id}'s write is not in {}", lab.data_file());
    }
    expect(&lab.listed_keys()?, &[KEY_1, KEY_2], &[])?;
    expect(&lab.listed_reservation()?, &[KEY_2, "Write Exclusive, registrants only"], &[KEY_1])
}

fn preempt(lab: &Lab, target: Kind) -> Result<()> {
    let order = |how: &str| format!("sg_persist -n -o {how} --param-rk={KEY_1} --param-sark={KEY_2} {TYPE} $data");
    let (status, answer) = lab.node(1)?.shell(&order("--preempt-abort"), ANSWER_WITHIN)?;
    ensure!((status == 0) == target.can_abort(), "PREEMPT AND ABORT gave {status}: {answer}");
    if !target.can_abort() {
        println!("    PREEMPT AND ABORT is refused: {}", answer.lines().next().unwrap_or_default());
        ask(lab.node(1)?, &order("--preempt"))?;
    }
    let refused = write(lab, 2, "after").err().context("the preempted node could still write")?;
    let refused = format!("{refused:#}");
    // Linux reports a reservation conflict as EBADE, unlike any other failed write.
    ensure!(refused.contains("Invalid exchange"), "the write failed for another reason: {refused}");
    println!("    node 2: {}", refused.lines().find(|line| line.starts_with("dd:")).unwrap_or_default());
    ensure!(stamp(lab, 2)? == "node2 before", "the refused write reached the disk");
    ask(lab.node(2)?, "dd if=$data of=/dev/null bs=4096 count=1 iflag=direct")
        .context("the preempted node cannot even read")?;
    write(lab, 1, "after").context("the node that preempted cannot write")?;
    ensure!(stamp(lab, 1)? == "node1 after");
    expect(&lab.listed_keys()?, &[KEY_1], &[KEY_2])?;
    expect(&lab.listed_reservation()?, &[KEY_1, "Write Exclusive, registrants only"], &[KEY_2])
}

/// Node 2 writes as fast as it can, is frozen during its writes, preempted, and resumed. Nothing that it sends then may
/// reach the disk.
fn late_writes(lab: &Lab, target: Kind) -> Result<()> {
    let how = if target.can_abort() { "--preempt-abort" } else { "--preempt" };
    let node = lab.node(2)?;
    ask(node, &format!("sg_persist -n -o --register-ignore --param-sark={KEY_2} $data"))?;
    let once = "dd of=$data bs=4096 seek=2 count=1 conv=sync,notrunc oflag=direct 2>/tmp/writer";
    ask(node, &format!("{{ i=0; while echo \"count $i\" | {once}; do i=$((i+1)); done; echo writer ended; }} & true"))?;
    wait::until("the writer to write", ANSWER_WITHIN, || {
        let stamp = stamp(lab, 2)?;
        Ok((stamp.starts_with("count ") && stamp != "count 0").then_some(()))
    })?;
    node.freeze()?;
    ask(lab.node(1)?, &format!("sg_persist -n -o {how} --param-rk={KEY_1} --param-sark={KEY_2} {TYPE} $data"))?;
    let fenced = stamp(lab, 2)?;
    node.thaw()?;
    node.wait_console("writer ended", ANSWER_WITHIN)?;
    let why = ask(node, "cat /tmp/writer")?;
    ensure!(why.contains("Invalid exchange"), "the writer exited for another reason: {why}");
    let end = stamp(lab, 2)?;
    ensure!(end == fenced, "the disk contained `{fenced}` at the fence, and now contains `{end}`");
    println!("    the last write on the disk is still `{fenced}`, as at the fence");
    Ok(())
}

fn network(lab: &Lab) -> Result<()> {
    reaches(lab, 1, 2, true)?;
    lab.partition(&[&[1], &[2]]);
    reaches(lab, 1, 2, false)?;
    lab.heal();
    reaches(lab, 1, 2, true)?;
    // An echo returns only if both directions work.
    lab.cut(2, 1);
    reaches(lab, 1, 2, false)?;
    let before = received(lab.node(2)?)?;
    reaches(lab, 1, 2, false)?;
    ensure!(received(lab.node(2)?)? > before, "the opposite direction, which was not cut, does not work either");
    lab.heal();
    reaches(lab, 1, 2, true)
}

fn pause(lab: &Lab) -> Result<()> {
    let node = lab.node(2)?;
    node.pause()?;
    reaches(lab, 1, 2, false)?;
    node.resume()?;
    reaches(lab, 1, 2, true)?;
    ask(node, "true")?;
    Ok(())
}

fn link(lab: &Lab) -> Result<()> {
    let node = lab.node(2)?;
    let carrier = |wanted: &str| {
        wait::until("the guest to see the link state change", ANSWER_WITHIN, || {
            Ok((ask(node, "cat /sys/class/net/eth0/carrier")? == wanted).then_some(()))
        })
    };
    node.set_link(false)?;
    carrier("0")?;
    reaches(lab, 1, 2, false)?;
    node.set_link(true)?;
    carrier("1")?;
    reaches(lab, 1, 2, true)
}

/// Tests the guest tool on a file system in memory.
fn guest(lab: &Lab) -> Result<()> {
    let (node, line) = (lab.node(2)?, lab.node(2)?.line()?);
    let send = |text: &str| line.send(&Command::parse(text).map_err(anyhow::Error::msg)?);
    let guest = |text: &str| line.answer(&send(text)?, ANSWER_WITHIN);
    start_guest(node)?;
    guest("mount none /scratch tmpfs size=8m")?;
    guest("write /scratch/text one")?;
    guest("append /scratch/text two")?;
    let text = guest("read /scratch/text")?;
    ensure!(text == "one\ntwo\n", "the file contains {text:?}");
    ensure!(guest("read /scratch/nothing").is_err(), "a missing file was read");
    // Blocks in the kernel until something is written to the pipe.
    ask(node, "mkfifo /scratch/pipe")?;
    let waiting = send("read /scratch/pipe")?;
    guest("hello")?;
    ensure!(line.answered(&waiting)?.is_none(), "a pipe without a writer was read");
    ask(node, "echo three >/scratch/pipe; rm /scratch/pipe")?;
    ensure!(line.answer(&waiting, ANSWER_WITHIN)? == "three\n");
    let mut report = Report::default();
    for lock in ["flock", "posix"] {
        let start = line.length();
        let incarnation = guest(&format!("work /scratch 2 {lock} 0"))?;
        line.wait_for_line(&format!("acknowledged {incarnation} 100"), start, ANSWER_WITHIN)?;
        guest("stop")?;
        let before = report.records;
        report = guest("check /scratch")?.parse().map_err(|_| anyhow::anyhow!("the check returned no valid report"))?;
        ensure!(report.anomalies == 0 && report.records >= before + 200, "{report}");
    }
    ensure!(report.writers.len() == 2, "{report}");
    println!("    {report}");
    ask(node, "head -c 100 /scratch/shared >/scratch/torn && mv /scratch/torn /scratch/shared")?;
    let report = guest("check /scratch")?;
    ensure!(report.contains("ends with 36 bytes of a record"), "a torn record was not detected: {report}");
    Ok(())
}

fn start_guest(node: &Node) -> Result<String> {
    let line = node.line()?;
    let start = line.length();
    ask(node, "/bin/guest /dev/ttyS1 & true")?;
    line.wait_for_line("* ready ", start, ANSWER_WITHIN)
}

fn restarts(lab: &Lab) -> Result<()> {
    let node = lab.node(2)?;
    let up_again = |how: &str| -> Result<()> {
        let started = Instant::now();
        node.wait_ready(BOOT_WITHIN).with_context(|| format!("after {how}"))?;
        println!("    up {:.1?} after {how}", started.elapsed());
        Ok(())
    };
    let id = node.line()?.ask(&Command::Hello, ANSWER_WITHIN)?;
    node.reset()?;
    up_again("reset")?;
    let ready = start_guest(node)?;
    ensure!(!ready.contains(&id), "the guest tool reports the old boot id {ready} after a reboot");
    // Feeds the watchdog once with a timeout of two seconds, and not again for a minute.
    ask(node, "watchdog -T 2 -t 60 /dev/watchdog")?;
    up_again("the last watchdog keepalive")?;
    node.kill();
    ensure!(node.command("true", ANSWER_WITHIN).is_err(), "a killed node responds");
    node.boot()?;
    up_again("power on")?;
    start_guest(node).map(drop)
}

/// Writes a stamp to the node's own 4096 bytes of the data disk.
fn write(lab: &Lab, id: u8, word: &str) -> Result<()> {
    let line = format!("echo 'node{id} {word}' | dd of=$data bs=4096 seek={id} count=1 conv=sync,notrunc oflag=direct");
    ask(lab.node(id)?, &line).map(drop)
}

/// The stamp of a node, read from the file behind the data disk.
fn stamp(lab: &Lab, id: u8) -> Result<String> {
    let mut bytes = [0; 64];
    lab.data_file().read_at(&mut bytes, u64::from(id) * 4096)?;
    let line = bytes.split(|&byte| byte == b'\n').next().unwrap_or_default();
    Ok(String::from_utf8_lossy(line).into_owned())
}

/// Whether an echo returns as expected. A working network gets some time, because addresses have to be resolved again.
fn reaches(lab: &Lab, from: u8, to: u8, wanted: bool) -> Result<()> {
    let ping = format!("ping -c 1 -W 1 10.0.0.{to} >/dev/null");
    let echo = || Ok::<_, anyhow::Error>(lab.node(from)?.shell(&ping, ANSWER_WITHIN)?.0 == 0);
    if wanted {
        let what = format!("a reply from node {to} to node {from}");
        return wait::until(&what, Duration::from_secs(15), || Ok(echo()?.then_some(())));
    }
    ensure!(!echo()?, "node {from} can reach node {to}, but should not");
    Ok(())
}

fn received(node: &Node) -> Result<u64> {
    Ok(ask(node, "cat /sys/class/net/eth0/statistics/rx_packets")?.parse()?)
}

fn ask(node: &Node, line: &str) -> Result<String> {
    node.command(line, ANSWER_WITHIN)
}

fn expect(listing: &str, there: &[&str], gone: &[&str]) -> Result<()> {
    println!("    sg_persist: {}", listing.split_whitespace().collect::<Vec<_>>().join(" "));
    for word in there {
        ensure!(listing.contains(word), "sg_persist does not show {word}:\n{listing}");
    }
    for word in gone {
        ensure!(!listing.contains(word), "sg_persist still shows {word}:\n{listing}");
    }
    Ok(())
}

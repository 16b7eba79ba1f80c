//! Counts needless view changes while the machine is overloaded.

use std::process::Command;

use anyhow::Result;
use xtask::process::Process;

use super::{NODES, RETRY_MS, complete, create};
use crate::compare::cluster::Cluster;
use crate::compare::contestant::Contestant;
use crate::compare::log::{Event, now_ms, sleep_until};
use crate::compare::report::Report;
use crate::compare::timing::Timing;
use crate::compare::{Compare, logs};

const TIMINGS: [Timing; 3] = [Timing::Tuned(150), Timing::Tuned(300), Timing::Default];

pub fn run(bench: &Compare, contestants: &[Contestant], report: &mut Report) -> Result<()> {
    let mut clusters = create(contestants, NODES, &TIMINGS, report)?;
    complete(&mut clusters)?;
    clusters.iter_mut().try_for_each(Cluster::begin)?;
    let seconds = (bench.flap_minutes * 60.0).ceil() as i64;
    let mut command = Command::new("stress-ng");
    command.args(["--cpu", "64", "--timeout", "0", "--temp-path", "/run"]);
    let mut load = Process::start("stress-ng", &command, &logs().join("stress-ng.log"))?;
    let began_ms = now_ms();
    for second in (0..seconds).step_by(30) {
        eprintln!("flaps: {second} of {seconds} s under load");
        while now_ms() < began_ms + seconds.min(second + 30) * 1000 {
            sleep_until(now_ms() + RETRY_MS);
            load.check_alive()?;
            // A node that reset itself boots again, or a flapping cluster would soon have nothing left to count.
            for cluster in &mut clusters {
                cluster.poll()?;
                cluster.admit()?;
                cluster.start()?;
            }
        }
    }
    load.signal("TERM")?;
    for cluster in &clusters {
        let section = format!("Flaps in {seconds} s of stress-ng --cpu 64; {}", cluster.timing);
        let counts = |matches: fn(Event) -> bool| cluster.nodes.iter().map(move |node| node.count(matches) as i64);
        report.add(&section, "views", cluster, counts(|event| event == Event::Committed).max());
        // corosync also forms a new view with the same members, and never resets a node.
        let smaller = counts(|event| matches!(event, Event::Active(size) if size < NODES.into()));
        report.add(&section, "views that lack a node", cluster, smaller.max());
        if cluster.contestant.is_quorate() {
            report.add(&section, "resets", cluster, Some(counts(|event| event == Event::Exited).sum()));
        }
    }
    Ok(())
}

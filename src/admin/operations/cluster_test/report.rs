//! The verdicts in words, and the report that ends a test.

use std::path::Path;

use super::site::{AGENT, Site};
use super::state::Entry;
use crate::admin::run::disk_test::check::{machine_of, model_of};
use crate::admin::voice::wrapped;
use crate::api::report::{DataDisk, Keys};
use crate::base::NodeSet;
use crate::config::Cluster;
use crate::drv::disk::{scan, wwid};
use crate::drv::os::boot::resolve_device;
use crate::trial::Trial;
use crate::trial::verdict::{Failure, Verdict, judge};

/// The verdicts, counted.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub passed: u32,
    pub failed: u32,
    pub not_run: u32,
}

impl Tally {
    pub fn of(results: &[Entry]) -> Tally {
        let mut tally = Tally::default();
        for entry in results {
            match judge(entry.trial, &entry.seen) {
                Verdict::Pass => tally.passed += 1,
                Verdict::Fail(_) => tally.failed += 1,
                Verdict::NotRun(_) => tally.not_run += 1,
            }
        }
        tally
    }
}

fn names(cluster: &Cluster, nodes: NodeSet) -> String {
    let chosen = cluster.nodes.iter().filter(|node| nodes.contains(node.id));
    chosen.map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
}

fn seconds(ms: u32) -> String {
    format!("{}.{} s", ms / 1000, ms % 1000 / 100)
}

/// The verdict on one trial, and below it the details.
pub fn lines(cluster: &Cluster, Entry { trial, seen, note }: &Entry) -> String {
    let verdict = judge(*trial, seen);
    let word = match verdict {
        Verdict::Pass => "PASS",
        Verdict::Fail(_) => "FAIL",
        Verdict::NotRun(_) => "NOT RUN",
    };
    let mut waits = Vec::new();
    if !matches!(verdict, Verdict::NotRun(_)) {
        waits.extend(seen.write_wait_ms.map(|ms| format!("writes waited {}", seconds(ms))));
        waits.extend(seen.service_wait_ms.map(|ms| format!("services {}", seconds(ms))));
    }
    let mut detail = match verdict {
        Verdict::Pass => held(*trial, &names(cluster, seen.victims), seen.pause.longest_ms),
        Verdict::Fail(failure) => finding(cluster, failure),
        Verdict::NotRun(why) => why.into(),
    };
    if !note.is_empty() {
        detail += &format!(" ({note})");
    }
    let head = format!("{word:<8} {:<16} {}", trial.name(), waits.join(", "));
    format!("{}\n{}", head.trim_end(), wrapped(format_args!("    {detail}")))
}

fn held(trial: Trial, victims: &str, pause_ms: u32) -> String {
    match trial {
        Trial::Migration | Trial::Backup => format!("{victims} stood still for {}, and stayed", seconds(pause_ms)),
        Trial::Path => "all nodes stayed".into(),
        Trial::FencedWrite => format!("the disk refused the write of {victims} with a reservation conflict"),
        Trial::Pause | Trial::Network | Trial::StorageCut | Trial::LastNode => format!("fenced, and back: {victims}"),
        Trial::Shutdown => format!("{victims} left in good order, and came back"),
        Trial::StorageRestart => format!("the disk kept its keys, and {victims} stayed fenced"),
        Trial::PowerLoss => "the cluster started by itself, with all confirmed records; the nodes cannot see whether \
                             the storage had lost power too"
            .into(),
    }
}

fn finding(cluster: &Cluster, failure: Failure<'_>) -> String {
    match failure {
        Failure::AcceptsFencedWrites => "the disk accepted a write of a fenced node".into(),
        Failure::LosesWrites(count) => format!("{count} records are gone that the disk had confirmed"),
        Failure::Unreadable(why) => format!("the confirmed records cannot be read: {why}"),
        Failure::ForgetsKeys => "the disk forgot which nodes may write".into(),
        Failure::NeedlessReset(nodes) => format!("lost, although it should have stayed: {}", names(cluster, nodes)),
        Failure::NotFenced => "the node stopped, but was not fenced in time".into(),
        Failure::DidNotLeave => "the node did not leave by itself, and was fenced".into(),
        Failure::Outage => "the writes or the services did not go on in time".into(),
        Failure::NoRecovery => "the cluster did not return to full strength in time".into(),
    }
}

fn advice(failure: Failure<'_>) -> &'static str {
    match failure {
        Failure::AcceptsFencedWrites => {
            "Do not keep data on this storage: it does not enforce its reservations. Check that the hypervisor passes \
             them to the disk, and that each node has its own initiator name."
        }
        Failure::LosesWrites(_) | Failure::Unreadable(_) => {
            "Do not keep data on this storage: it confirms writes that it does not keep. Turn its volatile write cache \
             off. Check the file system before you use it again."
        }
        Failure::ForgetsKeys => {
            "Do not keep data on this storage until it keeps reservations over a power loss (APTPL). After each of its \
             restarts, a fenced node could write."
        }
        Failure::NeedlessReset(_) => {
            "`quorate cluster fences` says why the node was lost. After a long pause, raise `max_pause_ms`; after a \
             long stall of the storage, `max_disk_stall_ms`. If the node lost its key, avoid this operation while the \
             node is a member."
        }
        Failure::DidNotLeave => "Check that the host asks the guest to shut down, and waits long enough for it.",
        Failure::NotFenced | Failure::Outage | Failure::NoRecovery => {
            "`quorate status` says what the cluster waits for. If the nodes are only slow, repeat the test with a \
             longer --timeout. If a file system does not mount, the storage may have lost writes: check it."
        }
    }
}

/// The facts about the platform and its disks.
pub fn platform(site: &Site) -> String {
    let Site { cluster, place, .. } = site;
    let kind = if site.is_image { "images" } else { "installed systems" };
    let product = wwid::attribute(Path::new("/sys/class/dmi/id"), "product_name").unwrap_or_default();
    let mut text = wrapped(format_args!(
        "Test of cluster {} with quorate {}: {} nodes, {kind}, on {product}",
        cluster.name,
        env!("CARGO_PKG_VERSION"),
        cluster.nodes.len()
    ));
    let service = place.service.as_ref().map(|name| format!(", of the service {name}")).unwrap_or_default();
    text += &wrapped(format_args!("File system: {}{service}", place.mount_point.display()));
    text += &wrapped(format_args!(
        "Settings: max_pause_ms {}, max_disk_stall_ms {}",
        cluster.timing.max_pause_ms, cluster.timing.max_disk_stall_ms
    ));
    let disks = AGENT.report::<Keys>().map(|keys| keys.disks).unwrap_or_default();
    text + &disks.iter().filter(|disk| disk.role == "active").map(describe).collect::<String>()
}

fn describe(disk: &DataDisk) -> String {
    let path = &resolve_device(&disk.device).ok().flatten().unwrap_or_else(|| disk.device.clone().into());
    let directory = scan::units(path).pop();
    let answer = |has: Option<bool>| has.map_or("unknown", |has| if has { "yes" } else { "no" });
    let evidence = disk.evidence.as_ref().map_or_default(|by| format!("until evidence by {by}, or else "));
    wrapped(format_args!(
        "Data disk: {} ({}). PREEMPT AND ABORT: {}. Keeps keys over a power loss: {}. Wait for queued writes: \
         {evidence}{}.",
        model_of(directory.as_deref()).join(" "),
        machine_of(path, directory.as_deref()),
        answer(disk.abort),
        answer(disk.persist),
        seconds(disk.queued_writes_ms.unwrap_or(0))
    ))
}

/// The verdicts, their sum, and what to do.
pub fn conclusion(cluster: &Cluster, results: &[Entry]) -> String {
    let mut text: String = results.iter().map(|entry| lines(cluster, entry)).collect();
    let Tally { passed, failed, not_run } = Tally::of(results);
    text += &format!("\n{passed} passed, {failed} failed, {not_run} not run\n");
    let mut given = Vec::new();
    for entry in results {
        if let Verdict::Fail(failure) = judge(entry.trial, &entry.seen)
            && !given.contains(&advice(failure))
        {
            given.push(advice(failure));
            text += &wrapped(format_args!("\nAfter the FAIL of {}: {}", entry.trial.name(), advice(failure)));
        }
    }
    if not_run > 0 {
        text += "\nA trial that was not run proves nothing. Repeat it with --only TRIAL.\n";
    }
    text + "\nThis report holds no secret. Please send it to the project as a platform report.\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::build::Loopback;
    use crate::trial::call::{Outcome, note};
    use crate::trial::verdict::Observed;

    #[test]
    fn a_failure_comes_with_its_advice_and_all_fits_80_columns() {
        let plan = Loopback { name: "a", id: 1, nodes: 2, first_port: 1, key: [7; 32], data: "d", qdisk: None };
        let lost = Observed { check: Some(Outcome::Lost(4)), write_wait_ms: Some(12_345), ..Observed::default() };
        let skipped = Observed { skipped: Some(note("one host")), write_wait_ms: Some(1), ..Observed::default() };
        let results = [(Trial::PowerLoss, lost), (Trial::Migration, skipped)];
        let results = results.map(|(trial, seen)| Entry { trial, seen, note: note("") });
        let text = conclusion(&plan.cluster().unwrap(), &results);
        let want = "FAIL     power-loss       writes waited 12.3 s\n    4 records are gone that the disk had \
                    confirmed\nNOT RUN  migration\n    one host\n\n0 passed, 1 failed, 1 not run\n\n\
                    After the FAIL of power-loss: Do not keep data on this storage";
        assert!(text.starts_with(want), "{text}");
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }
}

//! Real-time priority: every thread on the path from a heartbeat's deadline, or a disk's answer, to the resulting
//! decision runs before all ordinary programs. No other thread of the agent does. The table in src/agent/mod.rs lists
//! them.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use crate::support::lab::Lab;

/// Scheduling policies as in /proc/PID/stat (proc(5), field 41): SCHED_OTHER and SCHED_RR.
const ORDINARY: u32 = 0;
const ROUND_ROBIN: u32 = 2;

/// Name and scheduling policy of each thread.
fn policies(pid: u32) -> BTreeMap<String, u32> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let policy = |task: fs::DirEntry| {
        let stat = fs::read_to_string(task.path().join("stat")).unwrap();
        // The name is in parentheses and can contain any character.
        let (head, fields) = stat.rsplit_once(") ").unwrap();
        let name = head.split_once(" (").unwrap().1.to_owned();
        (name, fields.split(' ').nth(41 - 3).unwrap().parse().unwrap())
    };
    tasks.map(|task| policy(task.unwrap())).collect()
}

#[test]
fn threads_for_heartbeats_and_disks_have_real_time_priority() {
    let lab = Lab::new("priority", 2, |_| ());
    let agents = lab.start_all();
    // If the kernel refuses, all threads are ordinary, and the agent has logged that.
    let refused = agents[0].log.contains("SCHED_RR: ");
    let urgent = if refused { ORDINARY } else { ROUND_ROBIN };
    let of = |name: &str, policy: u32| (name.to_owned(), policy);
    let wanted = BTreeMap::from([
        of("quorate", urgent),
        of("qdisk", urgent),
        of("disk0", urgent),
        of("reader", urgent),
        of("flusher", urgent),
        of("config", ORDINARY),
        of("config-file", ORDINARY),
        of("failed-starts", ORDINARY),
        of("installed", ORDINARY),
        of("last-run", ORDINARY),
        of("mounts", ORDINARY),
        of("open-login", ORDINARY),
        of("root-disk", ORDINARY),
        of("safeguards", ORDINARY),
        of("uplink", ORDINARY),
        of("zone", ORDINARY),
    ]);
    // A thread takes its name when it first runs.
    crate::support::process::wait_for("these threads", || {
        let found = policies(agents[0].child.id());
        if found == wanted { Ok(()) } else { Err(found) }
    });
}

/// src/agent/worker.rs has the reason.
#[test]
fn the_quorum_disk_gets_no_real_time_io() {
    let lab = Lab::new("io-priority", 2, |_| ());
    let agents = lab.start_all();
    let mut tasks = fs::read_dir(format!("/proc/{}/task", agents[0].child.id())).unwrap().flatten();
    let thread = tasks.find(|task| fs::read(task.path().join("comm")).unwrap() == b"qdisk\n").unwrap();
    let shown = Command::new("ionice").arg("-p").arg(thread.file_name()).env("LC_ALL", "C").output().unwrap();
    assert_eq!(String::from_utf8_lossy(&shown.stdout), "best-effort: prio 0\n");
}

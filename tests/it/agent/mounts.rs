//! The mount gate: real agents of one node with emulated disks, which mount tmpfs in their own mount namespace. These
//! tests need root for mounts and namespaces.

use std::process::{Command, Output};

use quorate::config::{Cluster, Mount, Workload};
use serde_json::Value;

use crate::support::lab::Lab;
use crate::support::process::{Agent, wait_for, wait_until};
use crate::support::root::has_root;

struct Gate {
    // Dropped first, because its mounts are in the directory of the lab.
    agent: Agent,
    lab: Lab,
}

impl Gate {
    /// Starts node 1 only. `edit` also receives the path of the directory.
    fn start(name: &str, nodes: u8, edit: impl FnOnce(&mut Cluster, &str)) -> Gate {
        let mut lab = Lab::new(name, nodes, |cluster| cluster.qdisk = None);
        lab.dir = lab.dir.canonicalize().unwrap();
        edit(&mut lab.cluster, lab.dir.to_str().unwrap());
        lab.write_config("config", &lab.cluster);
        let node = lab.agent(1);
        let mut command = Command::new("unshare");
        command.arg("--mount").arg(node.get_program()).args(node.get_args()).arg("--emulate").arg(&lab.dir);
        Gate { agent: Agent::start(&mut command), lab }
    }

    /// Runs a command in the mount namespace of the agent. Returns exit code, standard output and standard error.
    fn quorate(&self, args: &[&str]) -> (Option<i32>, String, String) {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--target", &self.agent.child.id().to_string(), env!("CARGO_BIN_EXE_quorate")]);
        let Output { status, stdout, stderr } = command.args(args).output().unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        // Joins wrapped lines.
        (status.code(), text(stdout), text(stderr).replace("\n    ", " "))
    }

    /// The same for a command that asks the agent.
    fn ask(&self, args: &[&str]) -> (Option<i32>, String, String) {
        self.quorate(&[args, &["--socket", &self.lab.socket(1)]].concat())
    }

    fn path(&self, name: &str) -> String {
        self.lab.dir.join(name).display().to_string()
    }

    /// Waits until the first mount has been retried this many times. Each attempt refreshes its state.
    fn wait_tries(&self, tries: u32) {
        let age = || self.wait_state("failed")["state_ms_ago"].as_u64().unwrap();
        let mut last = age();
        for _ in 0..tries {
            wait_until("the mount is retried", || {
                let before = std::mem::replace(&mut last, age());
                last < before
            });
        }
    }

    /// Waits until the first mount has this state. Returns its object in the status.
    fn wait_state(&self, state: &str) -> Value {
        wait_for(&format!("the mount is {state}"), || {
            let status: Value = serde_json::from_str(&self.ask(&["status", "--json"]).1).unwrap_or_default();
            let mount = status["mounts"][0].clone();
            if mount["state"] == state { Ok(mount) } else { Err(mount) }
        })
    }
}

fn mount(device: &str, directory: &str, kind: &str) -> Mount {
    Mount {
        device: device.try_into().unwrap(),
        directory: directory.try_into().unwrap(),
        kind: kind.try_into().unwrap(),
        options: "noatime,size=1m".try_into().unwrap(),
    }
}

#[test]
fn mounts_are_made_in_their_order_before_the_workload_starts() {
    if !has_root() {
        return;
    }
    let mut gate = Gate::start("mounts-order", 1, |cluster, dir| {
        cluster.mounts.push(mount("disk", "/storage", "tmpfs")).unwrap();
        cluster.mounts.push(mount("data.img", "/storage/logs", "tmpfs")).unwrap();
        // The workload keeps the mount busy.
        let inside = format!("{dir}/storage");
        let script = "cd $0 && mountpoint -q logs && echo ready && printf 'it is \\33there' && exec sleep 1000";
        let args = ["/bin/sh", "-c", script, &inside].join("\0");
        cluster.workload = Workload::Program(args.as_str().try_into().unwrap());
    });
    let first = gate.wait_state("waiting");
    assert_eq!((&first["device"], &first["directory"]), (&"disk".into(), &"/storage".into()));
    gate.agent.wait_line("mount /storage: device disk not found after");
    assert_eq!(gate.wait_state("waiting")["reason"], "waiting for its device");
    std::fs::write(gate.lab.dir.join("disk"), b"").unwrap();
    gate.agent.wait_line("mount /storage: mounting disk as tmpfs");
    gate.agent.wait_line("mount /storage: mounted in ");
    gate.agent.wait_line("mount /storage/logs: mounted in ");
    gate.agent.wait_line("starting workload");
    gate.agent.wait_line("workload: ready");
    assert!(gate.wait_state("mounted")["took_ms"].is_u64());

    let (code, status, _) = gate.ask(&["status", "-v"]);
    assert_eq!(code, Some(0), "{status}");
    assert!(status.contains("Mounts: /storage mounted ") && status.contains(" (disk, tmpfs)\n"), "{status}");

    // The refusal names the mount or the process that keeps the file system busy.
    let (storage, logs) = (gate.path("storage"), gate.path("storage/logs"));
    let (code, _, why) = gate.quorate(&["umount", &storage]);
    assert_eq!(code, Some(1), "{why}");
    assert!(why.contains(&format!("{storage} is in use by the mount on {logs}")), "{why}");
    assert_eq!(gate.quorate(&["umount", &logs]).0, Some(0));
    let (code, _, why) = gate.quorate(&["umount", &storage]);
    assert_eq!(code, Some(1), "{why}");
    let pid =
        why.split("sleep (process ").nth(1).and_then(|rest| rest.split(')').next()).unwrap_or_else(|| panic!("{why}"));
    assert!(why.contains(&format!("(process {pid}) for {storage}")), "{why}");

    // The last output of the workload is logged before its exit. The workload is not restarted without its mounts.
    gate.agent.wait_line("mount /storage/logs: unmounted by another process");
    assert!(Command::new("kill").arg(pid).status().unwrap().success());
    gate.agent.wait_line("workload: it is ?there");
    gate.agent.wait_line("workload was killed by a signal; restarting in 1000 ms");
    let (code, printed, why) = gate.quorate(&["umount", &storage]);
    assert_eq!(code, Some(0), "{why}");
    assert!(printed.starts_with(&format!("{storage} is unmounted; the kernel took ")), "{printed}");
    let unmounted = gate.wait_state("unmounted");
    assert_eq!(unmounted["reason"], "by hand; `quorate mount /storage` mounts it again");
    let (code, line, _) = gate.ask(&["check"]);
    assert!(code != Some(0) && line.contains("/storage is not mounted"), "{line}");

    // An admin mounts both again.
    let again = |gate: &Gate, directory: &str| {
        let disk = format!("{}:{directory}:size=1m", gate.path("disk"));
        gate.ask(&["mount", &disk, "--type", "tmpfs", "--timeout", "60"])
    };
    let (code, printed, why) = again(&gate, &storage);
    assert_eq!(code, Some(0), "{why}");
    assert!(printed.starts_with(&format!("{storage} is mounted; the kernel took ")), "{printed}");
    assert_eq!(again(&gate, &storage).1, format!("{storage} is already mounted\n"));
    assert_eq!(again(&gate, &logs).0, Some(0));
    gate.agent.wait_line("mount /storage/logs: mounted by another process");
    gate.agent.wait_line("starting workload");
}

#[test]
fn a_refused_mount_is_retried_and_logged_once() {
    if !has_root() {
        return;
    }
    let mut gate = Gate::start("mounts-refused", 1, |cluster, _| {
        let unknown = "no-such-option".try_into().unwrap();
        cluster.mounts.push(Mount { options: unknown, ..mount("data.img", "/storage", "tmpfs") }).unwrap();
        cluster.mounts.push(mount("data.img", "/logs", "tmpfs")).unwrap();
    });
    let line = gate.agent.wait_line("mount /storage: data.img: ");
    assert!(line.contains("an option that tmpfs does not know"), "{line}");
    let failed = gate.wait_state("failed");
    assert!(failed["reason"].as_str().unwrap().contains("an option that tmpfs does not know"), "{failed}");
    // Later attempts log nothing, and the second mount waits for the first.
    gate.wait_tries(2);
    let more: Vec<String> = gate.agent.output.try_iter().filter(|line| line.contains("mount ")).collect();
    assert!(more.is_empty(), "{more:?}");
    let (_, json, _) = gate.ask(&["status", "--json"]);
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["mounts"][1]["reason"], "waiting for the previous mount");

    let (data, here) = (gate.path("data.img"), gate.path("here"));
    let by_hand = |what: &str, kind: &str| gate.ask(&["mount", what, "--type", kind, "--timeout", "1"]);
    // For a file system that only one node may mount, the admin has to confirm with --alone that no other node uses it.
    let what = format!("{data}:{here}");
    for (what, kind) in [(&what, "no-such-fs"), (&what, "ext4"), (&format!("{what}:lockproto=lock_nolock"), "gfs2")] {
        let (code, _, why) = by_hand(what, kind);
        assert_eq!(code, Some(2), "{why}");
        assert!(why.contains("use --alone"), "{why}");
    }
    let (code, _, why) = gate.ask(&["mount", &what, "--type", "no-such-fs", "--alone", "--timeout", "1"]);
    assert_eq!(code, Some(1), "{why}");
    assert!(why.contains("the kernel does not support no-such-fs. Load its module"), "{why}");
    let (code, _, why) = by_hand(&format!("{data}:{data}/x"), "tmpfs");
    assert_eq!(code, Some(1), "{why}");
    assert!(why.contains("a path component is a file"), "{why}");
    let (code, _, why) = by_hand(&format!("{}:{here}", gate.path("absent")), "tmpfs");
    assert_eq!(code, Some(7), "{why}");
    assert!(why.contains("gave up waiting for the device"), "{why}");
    let (code, _, why) = by_hand("/storage", "tmpfs");
    assert_eq!(code, Some(1), "{why}");
    assert!(why.contains("devices are emulated; name a real one: DEVICE:/storage"), "{why}");
}

#[test]
fn nothing_is_mounted_before_the_gate_is_open() {
    if !has_root() {
        return;
    }
    let gate = Gate::start("mounts-closed", 3, |cluster, _| {
        cluster.mounts.push(mount("data.img", "/storage", "tmpfs")).unwrap()
    });
    assert_eq!(gate.wait_state("waiting")["reason"], "waiting for the cluster");
    let what = format!("{}:{}", gate.path("data.img"), gate.path("here"));
    let (code, printed, why) = gate.ask(&["mount", &what, "--type", "tmpfs", "--timeout", "2"]);
    assert_eq!((code, printed.as_str()), (Some(7), ""), "{why}");
    assert!(
        why.contains("quorate mount: gave up. Storage is not available; waiting for votes: 1 present, 2 needed."),
        "{why}"
    );
    assert!(!gate.lab.dir.join("here").exists());
}

#[test]
fn the_lines_of_fstab_are_watched_and_never_mounted() {
    if !has_root() {
        return;
    }
    let gate = Gate::start("mounts-fstab", 1, |_, _| ());
    let storage = gate.path("storage");
    let list = |text: &str| {
        std::fs::create_dir_all(gate.path("run/quorate")).unwrap();
        std::fs::write(gate.path("draft"), text).unwrap();
        std::fs::rename(gate.path("draft"), gate.path("run/quorate/fstab")).unwrap();
    };
    let is_missed = || {
        let status: Value = serde_json::from_str(&gate.ask(&["status", "--json"]).1).unwrap();
        status["health"]["reasons"].as_array().unwrap().iter().any(|reason| reason["kind"] == "mount")
    };
    let wait_for_mounts = || gate.ask(&["wait", "--mounted", "--timeout", "0"]).0;
    assert_eq!(gate.ask(&["wait", "--active", "--timeout", "60"]).0, Some(0));
    list(&format!("none {storage} tmpfs defaults\nnone /elsewhere tmpfs noauto\n"));
    gate.wait_state("waiting");
    assert_eq!((is_missed(), wait_for_mounts()), (true, Some(7)));

    assert_eq!(gate.ask(&["mount", &format!("/dev/null:{storage}"), "--type", "tmpfs"]).0, Some(0));
    gate.wait_state("mounted");
    assert_eq!((is_missed(), wait_for_mounts()), (false, Some(0)));

    assert_eq!(gate.quorate(&["umount", &storage]).0, Some(0));
    assert!(gate.wait_state("unmounted")["reason"].as_str().unwrap().starts_with("`systemctl start /"));
    assert_eq!((is_missed(), wait_for_mounts()), (true, Some(7)));

    list("");
    wait_until("the line is forgotten", || !is_missed());
}

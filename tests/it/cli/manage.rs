//! `quorate node`, `disk` and `cluster` with their real scripts and emulated agents, on the machines of setup.rs.
//! Each command is interrupted and repeated. File systems need a kernel: the scenario `life` has those.

use std::assert_matches;
use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use quorate::api::report::{CommittedView, Services};

use super::setup::{Machines, Running};
use crate::support::process::{Agent, wait_until};
use crate::support::text::unwrapped;

/// Stops and starts the agent, whose loop waits for /etc/start.
const SYSTEMCTL: &str = r#"runs() { quorate stats >/dev/null 2>&1; }
case "$*" in
'start quorate-services.service'*) quorate system up ;;
'stop quorate.service') ! runs || quorate leave --yes ;;
'start quorate.service' | 'restart quorate.service')
    [ $1 = start ] || ! runs || quorate leave --yes --to-restart
    runs || { touch /etc/start && quorate wait --active; } ;;
*is-active*) runs ;;
esac"#;

pub(super) fn running(test: &str) -> Option<Running> {
    let running = Running::new(test, "")?;
    running.machines.stand_in("systemctl", SYSTEMCTL);
    Some(running)
}

impl Machines {
    /// Kills the command on n1 as soon as a step or a line with this text has begun.
    pub(super) fn interrupt(&self, arguments: &str, text: &str) {
        let script = format!(
            "mkfifo /etc/pipe; quorate {arguments} --yes --json >/etc/pipe & exec 3</etc/pipe; rm /etc/pipe\n\
             grep -qE '\"type\":\"(step|progress)\",\"text\":\"{text}' <&3 && kill -9 $!"
        );
        self.run("n1", &script);
    }

    /// Interrupts a command, repeats it, and sees that a third run has no plan.
    fn interrupt_and_repeat(&self, arguments: &str, text: &str) {
        self.interrupt(arguments, text);
        self.expect(&format!("{arguments} --yes"), 0, &[]);
        let output = self.expect(&format!("{arguments} --yes"), 0, &[]);
        assert!(!output.contains(r#""type":"plan""#), "{output}");
    }

    fn await_health(&self, hosts: &[&str]) {
        for host in hosts {
            wait_until("the cluster is healthy", || self.run(host, "quorate check; :").contains("all nodes are"));
            self.run(host, "cd /etc/quorate; quorate config diff --running config");
        }
    }

    /// Attaches the empty disk sdd to all machines.
    pub(super) fn attach(&self) {
        self.run("n1", "truncate -s 32M sdd; ln -s $PWD/sdd /dev; ln -s sdd wwid:naa.sdd; mkdir -p block/sdd/device");
        for (file, text) in [("device/wwid", "naa.sdd\n"), ("device/model", "FILE\n"), ("size", "65536\n")] {
            fs::write(self.0.0.join("block/sdd").join(file), text).unwrap();
        }
    }
}

#[test]
fn a_missing_node_is_never_taken_for_one_that_is_off() {
    let Some(Running { machines, .. }) = &running("a_missing_node_is_never") else { return };
    let before = machines.file("n1");
    machines.stop_sshd("n2");
    let commands = "node add n3|node remove n2|disk add|disk remove data2|fs create /a --disk data1|fs grow /a|\
                    fs check /a|cluster stop|cluster start|cluster restart|cluster new-secret|\
                    cluster destroy my-cluster";
    for command in commands.split('|') {
        machines.expect(&format!("{command} --yes"), 1, &["n2 does not answer", "--is-off n2"]);
        machines.expect(&format!("{command} --yes --is-off n2"), 1, &["n2 is not off"]);
    }
    machines.expect("setup --dry-run --is-off n2", 1, &["n2 is not off"]);
    assert_eq!(machines.file("n1"), before);
}

#[test]
fn a_command_runs_alone() {
    let Some(Running { machines, .. }) = &running("a_command_runs_alone") else { return };
    let lock = fs::File::open(machines.0.0.join("n2-run/command.lock")).unwrap();
    lock.lock().unwrap();
    for command in ["cluster stop", "cluster restart", "setup"] {
        machines.expect(&format!("{command} --yes"), 1, &["Another quorate command is changing n2"]);
    }
    drop(lock);
    let lock = fs::File::open(machines.0.0.join("n1-run/command.lock")).unwrap();
    lock.lock().unwrap();
    machines.expect("cluster restart n2 --yes", 1, &["Another quorate command is changing"]);
}

#[test]
fn a_configuration_that_arrives_in_part_is_not_written() {
    let Some(machines) = Machines::new("a_configuration_that_arrives_in_part") else { return };
    let login = "case $1 in *store-config*) head -c 200 | sh -c \"$1\"; exit ;; esac";
    fs::write(machines.0.0.join("n2/login"), login).unwrap();
    machines.expect("setup n2 --no-file-system --start later --yes", 1, &["The input is not complete"]);
    assert_eq!(machines.file("n2"), None);
}

/// fsck.gfs2 and mkfs have signal handlers of their own, so it is not enough that the shell ignores a signal.
#[test]
fn a_step_that_must_finish_does_not_see_the_signals_of_the_terminal() {
    let Some(machines) = Machines::new("a_step_that_must_finish") else { return };
    let session = "cut -d ' ' -f 6 /proc/$$/stat";
    machines.stand_in("mkfs.ext4", &format!("{session} >/etc/session; false"));
    let setup = "quorate setup n2 --service web:/srv/web --no-lvm --start later --yes";
    let sessions = machines.run("n1", &format!("! {setup} >&2 && {session} && cat /etc/session"));
    assert_matches!(sessions.lines().collect::<Vec<_>>()[..], [own, step] if own != step, "{sessions}");
}

#[test]
fn a_disk_is_added_and_removed() {
    let Some(Running { machines, .. }) = &running("a_disk_is_added_and_removed") else { return };
    machines.attach();
    machines.expect("disk add /dev/sdx --yes", 1, &["is not a disk with a WWID"]);
    machines.expect("disk add wwid:naa.sdc --yes", 1, &["is the quorum disk"]);
    machines.expect("disk remove /dev/sdb --yes", 1, &["the only data disk"]);
    machines.expect("disk add wwid:naa.sdd --dry-run", 0, &["Test the reservations"]);
    assert!(!machines.file("n1").unwrap().contains("sdd"));
    machines.interrupt("disk add wwid:naa.sdd", "Let each member examine");
    machines.run("n2", "quorate disk add wwid:naa.sdd --yes");
    assert!(!machines.expect("disk add wwid:naa.sdd --yes", 0, &[]).contains(r#""type":"plan""#));
    assert!(machines.run("n2", "quorate disk list").contains("data2 (wwid:naa.sdd): in use"));
    machines.interrupt_and_repeat("disk remove data2", "Copy the configuration");
    assert!(!machines.file("n2").unwrap().contains("sdd"));
    machines.await_health(&["n1", "n2"]);
}

#[test]
fn a_disk_with_data_is_added_only_after_a_test() {
    let Some(Running { machines, .. }) = &running("a_disk_with_data_is_added") else { return };
    machines.attach();
    machines.run("n1", "mkfs.ext4 -q sdd; cp sdd before");
    machines.expect("disk add wwid:naa.sdd --yes", 1, &["only on your word"]);
    machines.run("n1", "cp /etc/quorate/cluster.toml /etc/saved; sed -i /^version/d /etc/template");
    machines.run("n1", r#"printf '[[data]]\ndevice = "wwid:naa.sdd"\n' >>/etc/template"#);
    machines.play(1, &["only on your word"]);
    machines.run("n1", "cp /etc/saved /etc/quorate/cluster.toml");

    // The machines have no terminals of their own.
    let typed = |answers: &str| {
        let script =
            format!("printf '{answers}' | script -qec './enter n1 \"quorate disk add wwid:naa.sdd\"' /dev/null");
        let output = Command::new("sh").args(["-c", &script]).current_dir(&machines.0.0).output().unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    };
    let (code, output) = typed(r"\n");
    assert!(code == Some(1) && output.contains("no machine uses the disk?"), "{output}");
    let (code, output) = typed(r"yes\nyes\n");
    assert!(code == Some(0) && output.contains("] Test the reservations"), "{output}");
    assert!(machines.run("n2", "cmp sdd before && quorate disk list").contains("data2 (wwid:naa.sdd): in use"));
}

#[test]
fn a_new_secret_replaces_the_old_one() {
    let Some(Running { machines, .. }) = &running("a_new_secret_replaces") else { return };
    let secrets = |files: &str| -> BTreeSet<String> {
        let lines = machines.run("n2", &format!("grep -hE '^(signing_|previous_)?key' /etc/quorate/{files}"));
        lines.lines().filter_map(|line| Some(line.split('"').nth(1)?.into())).collect()
    };
    let first = secrets("cluster.toml");
    machines.interrupt("cluster new-secret", "Build the initramfs");
    // The agents have switched, and n2 may still boot with the old secrets and the record of the new ones.
    let so_far = secrets("texts/*");
    assert!(so_far.len() >= 2 && !so_far.is_subset(&first));
    // The second secrets may be those that have leaked.
    let output = machines.run("n2", "quorate cluster new-secret --yes");
    let at = |text| output.rfind(text).unwrap_or_else(|| panic!("no step `{text}` in {output}"));
    assert!(at("Give each node the new secrets") < at("Apply version"), "{output}");
    let last = secrets("texts/*");
    assert!(
        last.len() == 2 && last.is_disjoint(&first) && last.is_disjoint(&so_far) && last == secrets("cluster.toml")
    );
    assert!(first.iter().chain(&so_far).chain(&last).all(|secret| !output.contains(secret)), "a secret is shown");
    machines.run("n1", "! grep -q QRTN /etc/quorate/config");
    machines.await_health(&["n1", "n2"]);
}

#[test]
fn the_slot_of_a_node_that_is_off_is_signed_again_before_the_old_key_is_forgotten() {
    let Some(Running { machines, .. }) = &running("the_slot_of_a_node_that_is_off") else { return };
    machines.run("n2", "quorate leave --yes");
    machines.stop_sshd("n2");
    machines.expect("cluster new-secret --yes --is-off n2", 0, &["is signed again"]);
    // The new agent remembers neither the old key nor that slot.
    machines.run("n1", "quorate leave --yes --shutdown && touch /etc/start && quorate wait --active --timeout 60");
}

#[test]
fn a_node_is_removed_and_the_last_one_runs_alone() {
    let Some(Running { machines, .. }) = &running("a_node_is_removed") else { return };
    machines.run("n2", "echo 'LABEL=a:b /a gfs2 noauto' >/etc/fstab");
    machines.interrupt_and_repeat("node remove n2", "Build the initramfs");
    machines.run("n2", "! ls /etc/quorate/c* && ! quorate stats && grep '^#.*gfs2' /etc/fstab");
    machines.await_health(&["n1"]);
    machines.expect("node remove n1 --yes", 1, &["the last node"]);
    machines.expect("node remove n1,n2 --yes", 0, &["n1,n2 is not a node of my-cluster. Its nodes are n1."]);
}

#[test]
fn a_node_removes_itself_and_another_one_finishes_that() {
    let Some(Running { machines, .. }) = &running("a_node_removes_itself") else { return };
    machines.expect("node remove n1 --dry-run", 0, &["repeat it on n2"]);
    machines.interrupt("node remove n1", "Copy the configuration");
    machines.run("n2", "quorate node remove n1 --yes && ! grep '\"n1\"' /etc/quorate/cluster.toml");
    machines.run("n1", "! ls /etc/quorate/c* && ! quorate stats");
    machines.await_health(&["n2"]);
}

#[test]
fn a_node_that_is_off_is_removed_on_the_word_of_the_operator() {
    let Some(Running { machines, .. }) = &running("a_node_that_is_off_is_removed") else { return };
    machines.run("n2", "quorate leave --yes");
    for failing in ["command.lock", "uname"] {
        fs::write(machines.0.0.join("n2/login"), format!("case $1 in *{failing}*) exit 1; esac")).unwrap();
        machines.expect("node remove n2 --yes --is-off n2", 1, &["has accepted a login"]);
    }
    machines.stop_sshd("n2");
    machines.expect("node remove n1 --yes --is-off n2", 1, &["n1 is the only node that runs"]);
    machines.expect("node remove n2 --yes --is-off n2", 0, &["must stay off"]);
    machines.expect("node remove n2 --yes --is-off n2", 0, &["n2 is not a node"]);
    machines.await_health(&["n1"]);
}

#[test]
fn a_node_stays_while_no_other_can_run_its_service() {
    let service = "[[service]]\nname = \"db\"\nresource = [{ kind = \"port\", port = 8001 }]\n";
    let Some(Running { machines, .. }) = &Running::new("a_node_stays_while", service) else { return };
    machines.run("n1", "quorate service move db n2 --yes && quorate node drain n1 --yes");
    machines.expect("node remove n2 --yes", 1, &["No other node can run service db"]);
}

#[test]
fn no_command_works_in_the_file_system_of_a_service() {
    let Some(Running { machines, .. }) = &running("no_command_works_in") else { return };
    let mount = "{ kind = 'mount', device = '/dev/sdb', directory = '/srv/db' }";
    let service = format!("[[service]]\nname = 'db'\nresource = [{mount}]");
    machines.run("n1", &format!("cd /etc/quorate; echo \"{service}\" >>cluster.toml; cp cluster.toml config"));
    for command in ["setup", "cluster stop", "cluster restart", "node drain"] {
        let script = format!("mount -t tmpfs none /srv; mkdir -p /srv/db/a; cd /srv/db/a; ! quorate {command} -y 2>&1");
        assert!(unwrapped(&machines.run("n1", &script)).contains("/srv/db/a belongs to service db"));
    }
    let like_sudo = "mount -t tmpfs none /srv; mkdir /srv/db; cd /srv/db; ! env -C / quorate cluster stop -y 2>&1; :";
    assert!(unwrapped(&machines.run("n1", like_sudo)).contains("A shell that has started this command"));
}

/// The interrupted command's restart of n2 goes on, and the agent of n2 does not answer until that has ended.
#[test]
fn a_repeated_restart_does_not_take_itself_for_another_command() {
    let Some(Running { machines, .. }) = &running("a_repeated_restart_does_not") else { return };
    let login = "case $1 in *command.lock*) touch /etc/waited ;; *quorate*) [ -e /etc/waited ] || exit 3 ;; esac";
    fs::write(machines.0.0.join("n2/login"), login).unwrap();
    for command in ["cluster restart", "cluster restart n2"] {
        machines.expect(&format!("{command} --yes"), 0, &[]);
        machines.run("n2", "rm /etc/waited");
    }
}

/// Builds next.deb, whose binary is bash, and whose installation notes the services. Gives the machines a dpkg database
/// and a /usr/sbin of their own, and installs the package there.
const PACKAGE: &str = r#"set -e; mount -t tmpfs none /var/lib/dpkg; mkdir /run/sbin /run/work
mount -t overlay none -o lowerdir=/usr/sbin,upperdir=/run/sbin,workdir=/run/work /usr/sbin
install -D /bin/bash next/usr/sbin/quorate; mkdir -m 755 next/DEBIAN
printf '%s\n' 'Package: quorate' 'Version: 9' 'Architecture: all' 'Maintainer: a' 'Description: a' >next/DEBIAN/control
printf '#!/bin/sh\n[ ! -e /etc/noting ] || quorate services --json >/etc/seen\n' >postinst; install postinst next/DEBIAN
dpkg-deb -Znone -b next; dpkg --log /dev/null -i next.deb
sed -i 's/^Version: 9/Version: 0.2.0/' next/DEBIAN/control; dpkg-deb -Znone -b next old.deb"#;

/// An interrupted run has upgraded n2, and has moved `web` there.
#[test]
fn a_repeated_upgrade_tries_the_services_on_the_nodes_that_are_done() {
    let service = |name: &str, keys: &str, port: u16| {
        let resource = format!(r#"resource = [{{ kind = "port", port = {port} }}]"#);
        format!("[[service]]\nname = \"{name}\"\nnodes = [\"n1\", \"n2\"]\n{keys}\n{resource}\n")
    };
    let services = service("db", "", 8001) + &service("web", "failback = true", 8002);
    let Some(Running { machines, .. }) = &Running::new("a_repeated_upgrade_tries", &services) else { return };
    machines.stand_in("systemctl", SYSTEMCTL);
    let built = Command::new("sh").args(["-c", PACKAGE]).current_dir(&machines.0.0).output().unwrap();
    assert!(built.status.success(), "{built:?}");
    // Only n2 runs the binary of the package under the agent's name.
    let login = r#"case $1 in *@quorate*)
        exec unshare -pf --mount-proc bash -c 'exec -a @quorate bash -c "$0; :"' "$1"; esac"#;
    fs::write(machines.0.0.join("n2/login"), login).unwrap();
    machines.run("n1", "touch /etc/noting; quorate service move db n1 --yes && quorate service move web n2 --yes");
    machines.run("n1", "head -c 500000 next.deb >half.deb");
    machines.expect("cluster upgrade half.deb --yes", 2, &["half.deb is no complete .deb"]);
    machines.expect("cluster upgrade old.deb --yes", 1, &["quorate 0.2.0 cannot read format 3"]);
    machines.expect("cluster upgrade next.deb --yes", 0, &["restarts the agent on n1, in this order"]);
    let owners = |json: String| {
        let services: Services = serde_json::from_str(&json).unwrap();
        ["db", "web"].map(|name| services.named(name).unwrap().owner.clone().unwrap())
    };
    assert_eq!(owners(machines.run("n1", "cat /etc/seen")), ["n2", "n2"]);
    assert_eq!(owners(machines.run("n1", "quorate services --json")), ["n2", "n1"]);

    machines.run("n1", "quorate service move web n2 --yes");
    machines.expect("cluster restart n1 --yes", 0, &["`quorate service move web n1` returns it"]);
}

#[test]
fn a_cluster_stops_starts_restarts_and_is_destroyed() {
    let Some(Running { machines, .. }) = &running("a_cluster_stops_starts") else { return };
    machines.interrupt_and_repeat("cluster stop", "Unmount");
    machines.run("n2", "! quorate stats");
    for host in ["n1", "n2"] {
        assert!(machines.run(host, "quorate check; [ $? = 2 ]").contains("CRITICAL - the cluster was stopped"));
    }
    machines.interrupt_and_repeat("cluster start", "Wait for the cluster");
    machines.await_health(&["n1", "n2"]);
    machines.interrupt("cluster restart", "n2: runs quorate");
    machines.await_health(&["n1", "n2"]);
    machines.expect("cluster restart --yes", 0, &[]);

    // The emulated reservations lie beside the name by which a disk is opened.
    machines.run("n1", "ln -sf $PWD/wwid:naa.sdb.pr /dev/sdb.pr && quorate pr keys /dev/sdb | grep 'of cluster'");
    machines.expect("cluster destroy --yes", 2, &["name the cluster"]);
    machines.expect("cluster destroy shop --yes", 1, &["is called my-cluster"]);
    machines.interrupt_and_repeat("cluster destroy my-cluster", "Make sure that no agent runs");
    assert!(machines.run("n1", "quorate pr keys /dev/sdb").contains("NO reg"));
    assert_eq!((machines.file("n1"), machines.file("n2")), (None, None));
}

/// Its start fails while /etc/unstartable exists, and its stop while /etc/unstoppable does.
fn with_a_fickle_service(test: &str) -> Option<Running> {
    const SCRIPT: &str = "#!/bin/sh\ncase $1 in start) [ ! -e /etc/unstartable ] && touch /etc/runs ;;\n\
                          stop) [ ! -e /etc/unstoppable ] && rm -f /etc/runs ;; *) [ -e /etc/runs ] || exit 3 ;; esac";
    let machines = Machines::new(test)?;
    for host in ["n1", "n2"] {
        machines.run(host, &format!("echo '{SCRIPT}' >/etc/db; chmod +x /etc/db"));
    }
    let resource = r#"resource = [{ kind = "program", program = "/etc/db", stop_ms = 3000 }]"#;
    let running = Running::on(machines, &format!("[[service]]\nname = \"db\"\nnodes = [\"n1\"]\n{resource}"));
    running.machines.stand_in("systemctl", SYSTEMCTL);
    running.machines.run("n1", "quorate wait --service db");
    Some(running)
}

#[test]
fn a_start_of_the_cluster_fails_as_long_as_a_service_does() {
    let Some(Running { machines, .. }) = &with_a_fickle_service("a_start_fails") else { return };
    machines.run("n1", "touch /etc/unstartable; ! quorate service restart db --yes");
    machines.expect("cluster start --yes", 1, &["Wait for service db"]);
}

#[test]
fn a_stop_of_the_cluster_ends_at_a_service_that_does_not_stop() {
    let Some(Running { machines, .. }) = &with_a_fickle_service("a_stop_ends") else { return };
    machines.run("n1", "touch /etc/unstoppable");
    machines.expect("cluster stop --yes", 1, &["a service has not stopped"]);
    machines.run("n2", "quorate wait --active --timeout 0");
}

#[test]
fn a_request_for_the_coordinator_is_taken_there() {
    let Some(Running { machines, .. }) = &running("a_request_for_the_coordinator") else { return };
    let view: CommittedView = serde_json::from_str(&machines.run("n1", "quorate cluster view --json")).unwrap();
    let (leader, member) = if view.view.unwrap().coordinator == Some(1) { ("n1", "n2") } else { ("n2", "n1") };
    let ask = |command: &str, code: u8| machines.run(member, &format!("quorate {command} 2>&1; [ $? = {code} ]"));
    let log_in = |script: &str| fs::write(machines.0.0.join(leader).join("login"), script).unwrap();
    for command in ["node admit", "recover confirm-off"] {
        // The member would name the coordinator.
        machines.start_sshd(leader);
        let said = ask(&format!("{command} {member} --yes"), 1);
        assert!(said.contains(&format!("Asking the coordinator, {leader}.")) && !said.contains("run it on"), "{said}");
        machines.stop_sshd(leader);
        assert!(unwrapped(&ask(&format!("{command} {member} --yes"), 1)).contains(&format!("run it on {leader}")));
    }
    machines.start_sshd(leader);
    // Without a terminal nobody confirms, so the coordinator may get only the question.
    log_in("case $1 in *confirm-off*) set -- \"$(printf %s \"$1\" | sed 's/; quorate confirm-off/; echo/')\" ;; esac");
    let said = ask(&format!("recover confirm-off {member}"), 2);
    assert!(said.contains("--here --dry-run") && !said.contains("--here --yes"), "{said}");
    assert!(ask(&format!("recover confirm-off {member} --yes"), 0).contains("--here --yes"));
}

#[test]
fn a_new_node_gets_no_mount_that_would_hide_its_files() {
    let Some(Running { machines, .. }) = &running("a_new_node_gets_no_mount") else { return };
    let line = "LABEL=my-cluster:a /etc/a gfs2 noauto 0 0";
    for host in ["n1", "n2"] {
        machines.run(host, &format!("echo '{line}' | tee /etc/fstab >/run/quorate/fstab"));
    }
    machines.run("n3", "mkdir /etc/a && touch /etc/a/letter");
    machines.expect("node add n3 --yes", 1, &["/etc/a is not empty on n3"]);
}

#[test]
fn a_restart_is_refused_beside_the_user_of_a_mount() {
    let Some(Running { machines, .. }) = &running("a_restart_is_refused") else { return };
    // No file system is shared here, so the script is told to examine another mount.
    machines.run("n2", "mkdir /run/used; echo 'none /run/used none' >/run/quorate/fstab");
    machines.run("n2", "echo mount -t tmpfs none /run/used >/etc/login");
    let _user = Agent::start(&mut machines.enter("n2", "cd /run/used; exec sleep 600"));
    wait_until("the user runs", || machines.run("n2", "readlink /proc/*/cwd; :").contains("/run/used"));
    for command in ["cluster restart", "cluster stop", "node remove n2"] {
        machines.expect(&format!("{command} --yes"), 1, &["On n2, process", "(sleep) uses /run/used"]);
    }
}

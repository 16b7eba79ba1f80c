//! `quorate setup` with its real scripts, on machines that are namespaces and disks that are files. Setup starts no
//! agent here: the VMs test that.

use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::process::{Command, Stdio};

use quorate::api::report::Services;
use quorate::drv::EmuDisk;
use quorate::scsi::target::Personality;
use serde_json::Value;

use crate::support::dir::TestDir;
use crate::support::namespace::inside;
use crate::support::process::{Agent, wait_until};

const SETUP: &str = "setup n1 n2 n3 --service web:/srv/web --no-lvm --start later";
pub(super) const TIMING: &str = "[timing]\nmax_pause_ms = 7000\njoin_wait_ms = 12000";

pub(super) struct Machines(pub TestDir);

impl Machines {
    pub(super) fn new(test: &str) -> Option<Machines> {
        inside("true").then(|| {
            let dir = TestDir::new(test);
            let arguments = ["-c", include_str!("machines.sh"), "sh", env!("CARGO_BIN_EXE_quorate"), "3"];
            assert!(Command::new("sh").args(arguments).current_dir(&dir.0).status().unwrap().success());
            Machines(dir)
        })
    }

    pub(super) fn enter(&self, host: &str, command: &str) -> Command {
        let mut enter = Command::new(self.0.0.join("enter"));
        enter.args([host, command]);
        enter
    }

    pub(super) fn stop_sshd(&self, host: &str) {
        fs::remove_file(self.0.0.join(host).join("ssh/runs")).unwrap();
    }

    pub(super) fn start_sshd(&self, host: &str) {
        fs::write(self.0.0.join(host).join("ssh/runs"), "").unwrap();
    }

    pub(super) fn run(&self, host: &str, command: &str) -> String {
        let output = self.enter(host, command).stderr(Stdio::inherit()).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{command}: {text}");
        text
    }

    /// Runs quorate on n1, and checks its exit code and that each text is part of a line. Returns all lines.
    pub(super) fn expect(&self, arguments: &str, code: u8, texts: &[&str]) -> String {
        let output = self.run("n1", &format!("quorate {arguments} --json; [ $? = {code} ]"));
        let lines: Vec<Value> = output.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(lines.last().unwrap()["ok"], code == 0, "{output}");
        texts.iter().for_each(|text| assert!(output.contains(text), "no `{text}` in {output}"));
        output
    }

    /// Copies /etc/template to its place and runs setup, as a playbook does.
    pub(super) fn play(&self, code: u8, texts: &[&str]) -> String {
        self.run("n1", "cp -p /etc/template /etc/quorate/cluster.toml");
        self.expect("setup --start later --yes", code, texts)
    }

    /// Puts a shell script in the place of a program, on all machines.
    pub(super) fn stand_in(&self, program: &str, script: &str) {
        let path = self.0.0.join("bin").join(program);
        // It may be a link to the real program.
        let _ = fs::remove_file(&path);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// An agent that has ended without an error starts again when its machine has /etc/start.
    pub(super) fn start_agent(&self, id: u8) -> Agent {
        let agent = format!("quorate agent --die-with-parent --config /etc/quorate/config --emulate . --node {id}");
        let script = format!("while {agent}; do until rm /etc/start 2>/dev/null; do sleep .1; done; done");
        Agent::start(&mut self.enter(&format!("n{id}"), &script))
    }

    pub(super) fn file(&self, host: &str) -> Option<String> {
        fs::read_to_string(self.0.0.join(host).join("quorate/cluster.toml")).ok()
    }
}

impl Drop for Machines {
    /// A command that was killed leaves its shared connections open.
    fn drop(&mut self) {
        let script = "for pid in $(for machine in n1 n2 n3; do ip netns pids $machine; done); do
            ! grep -qsx ssh /proc/$pid/comm || kill $pid; done";
        _ = Command::new("sh").args(["-c", script]).status();
    }
}

/// Two machines that setup has made a cluster, with emulated agents.
pub(super) struct Running {
    // The agents end before their files are removed.
    _agents: Vec<Agent>,
    pub machines: Machines,
}

impl Running {
    /// `more` is appended to the file that setup proposes. The result is also in /etc/template.
    pub(super) fn new(test: &str, more: &str) -> Option<Running> {
        Some(Running::on(Machines::new(test)?, more))
    }

    /// Like `new`, on machines that the test has prepared.
    pub(super) fn on(machines: Machines, more: &str) -> Running {
        machines.expect("config new n2 --no-file-system --yes -o /etc/template", 0, &[]);
        machines.run("n1", &format!("echo '{TIMING}\n{more}' >>/etc/template"));
        let running = Running::from_template(machines);
        for host in ["n1", "n2"] {
            let check = || running.machines.run(host, "quorate check; :");
            wait_until("the cluster is healthy", || check().contains("all nodes are"));
        }
        running
    }

    /// Installs /etc/template, and starts the agents of n1 and n2.
    pub(super) fn from_template(machines: Machines) -> Running {
        machines.play(0, &[]);
        let _agents = vec![machines.start_agent(1), machines.start_agent(2)];
        for host in ["n1", "n2"] {
            machines.run(host, "quorate wait --active --timeout 60");
        }
        Running { _agents, machines }
    }
}

#[test]
fn rolling_and_report_take_the_nodes_from_the_agent() {
    let Some(Running { machines, .. }) = &Running::new("the_nodes_from_the_agent", "") else { return };
    machines.run("n1", "cd /etc/quorate; sed s/n2/n3/ cluster.toml | quorate config compile /dev/stdin -o config");
    machines.run("n1", "quorate report -o r.tgz && tar tf r.tgz | grep /n2/");
    let plan = || crate::support::text::unwrapped(&machines.run("n1", "quorate cluster restart --dry-run 2>&1; :"));
    wait_until("rolling refuses", || plan().contains("n1 would not start with the active"));
    machines.run("n1", "cd /etc/quorate; quorate config compile cluster.toml -o config");
    wait_until("rolling has a plan", || plan().contains("Restarts the agent on n2, n1,"));
}

#[test]
fn rolling_goes_on_only_in_spite_of_the_alert_that_is_named() {
    let hook = "[[hook]]\nprogram = \"/usr/bin/test\"\narguments = [\"!\", \"-e\", \"/etc/broken\"]\n";
    let Some(Running { machines, .. }) = &Running::new("in_spite_of_an_alert", hook) else { return };
    machines.run("n1", "touch /etc/broken; quorate test-alarm; :");
    let plan = |options: &str| machines.run("n1", &format!("quorate cluster restart --dry-run {options} 2>&1; :"));
    wait_until("the hook has failed", || plan("").contains("cannot restart now"));
    assert!(plan("--ignore standby").contains("cannot restart now"));
    assert!(plan("--ignore hook-fails").contains("no alert has this id"));
    assert!(plan("--ignore hook-failed").contains("Restarts the agent"));
}

#[test]
fn setup_names_the_restart_that_a_new_hook_needs() {
    let Some(Running { machines, .. }) = &Running::new("the_restart_of_a_new_hook", "") else { return };
    machines.stand_in(
        "systemctl",
        "[ $1 != restart ] || { quorate leave --yes --to-restart && touch /etc/start && quorate wait --active; }",
    );
    machines.run("n1", r#"sed -i /^version/d /etc/template; echo '[[hook]]\nprogram = "/bin/true"' >>/etc/template"#);
    for _ in 0..2 {
        machines.play(0, &["not in effect on n1, n2 until you run `quorate cluster restart`"]);
    }
    machines.run("n2", "quorate check | grep 'OK - unless this lasts: .*new settings need a restart'");
    machines.run("n1", "quorate cluster restart --yes --timeout 60");
    machines.play(0, &["Nothing is left to do"]);
    machines.run("n2", "quorate check | grep 'all nodes are'");
}

#[test]
fn rolling_names_outages_and_moves_services_before_its_command() {
    let service = |name: &str, keys: &str, port: u16| {
        format!("[[service]]\nname = \"{name}\"\n{keys}\nresource = [{{ kind = \"port\", port = {port} }}]\n")
    };
    let services = service("db", r#"nodes = ["n1", "n2"]"#, 8001)
        + &service("web", "nodes = [\"n1\", \"n2\"]\nfailback = true", 8002)
        + &service("bound", r#"nodes = ["n1"]"#, 8003);
    let Some(Running { machines, .. }) = &Running::new("rolling_names_outages", &services) else { return };
    let restart = "quorate leave --yes --to-restart && touch /etc/start && quorate wait --active";
    machines.stand_in("systemctl", &format!("[ $1 != restart ] || {{ {restart}; }}"));
    let owners = |json: &str| {
        let services: Services = serde_json::from_str(json).unwrap();
        ["db", "web", "bound"].map(|name| services.named(name).unwrap().owner.clone().unwrap_or_default())
    };
    let now = || owners(&machines.run("n1", "quorate services --json"));
    machines.run("n1", "quorate service move db n1 --yes");
    wait_until("n1 has all services", || now() == ["n1", "n1", "n1"]);

    let before = "quorate services --json >/etc/seen";
    let output = machines.run("n1", &format!("quorate cluster restart --yes --timeout 60 --before '{before}'"));
    assert!(output.matches("STAYS DOWN").count() == 1 && output.contains("bound STAYS DOWN while n1"), "{output}");
    assert_eq!(owners(&machines.run("n1", "cat /etc/seen")), ["n2", "n2", "n1"]);
    assert_eq!(now(), ["n2", "n1", "n1"]);
}

#[test]
fn rolling_ignores_the_warning_of_a_standby_only_for_its_own_service() {
    let db = "[[service]]\nname = \"db\"\nnodes = [\"n1\", \"n2\"]\nresource = [{ kind = \"port\", port = 8001 }]\n";
    let Some(Running { machines, .. }) = &Running::new("rolling_ignores_the_warning", db) else { return };
    let restart = "quorate leave --yes --to-restart && touch /etc/start && quorate wait --active";
    machines.stand_in("systemctl", &format!("[ $1 != restart ] || {{ {restart}; }}"));
    // The agent Dummy validates that it can write its state, and n2 has no directory for that.
    machines.run("n1", "mkdir /etc/state; quorate service move db n1 --yes");
    machines.expect("service add web --agent 'heartbeat:Dummy state=/etc/state/web' --nodes n1,n2 --yes", 0, &[]);
    wait_until("n2 has warned", || machines.run("n1", "quorate status; :").contains("web may fail to start on n2"));

    // The command fails on n1, which ends the round before that node leaves.
    machines.run("n2", "touch /etc/upgradable");
    let round = "cluster restart --yes --timeout 60 --ignore standby --before 'test -e /etc/upgradable'";
    machines.expect(round, 1, &["web is not tried on n2 first", "Stopped at n1: running the command has failed"]);
    let services: Services = serde_json::from_str(&machines.run("n1", "quorate services --json")).unwrap();
    assert_eq!(["db", "web"].map(|name| services.named(name).unwrap().owner.as_deref()), [Some("n2"), Some("n1")]);
}

#[test]
fn the_playbook_of_the_guide_changes_nothing_in_its_second_run() {
    let Some(machines) = Machines::new("the_playbook_of_the_guide") else { return };
    let guide = fs::read_to_string("docs/guide/automation.md").unwrap();
    let playbook = guide.split("```yaml").nth(1).unwrap().split("```").next().unwrap();
    fs::write(machines.0.0.join("play.yml"), playbook).unwrap();
    fs::write(machines.0.0.join("inventory"), "[cluster]\nn1 ansible_connection=local\nn2\nn3\n").unwrap();
    machines.run("n1", "mkdir /dev/shm");
    let run = "HOME=/etc LC_ALL=C.UTF-8 ansible-playbook -i inventory play.yml --skip-tags install \
               -e ansible_python_interpreter=/usr/bin/python3 -e 'options=\"--no-file-system --start later\"' 2>&1";
    for changed in ["changed=1", "changed=0"] {
        let output = machines.run("n1", run);
        assert!(output.contains(changed), "{output}");
    }
    assert!(machines.file("n3").is_some());
}

#[test]
fn a_playbook_can_be_repeated() {
    let Some(Running { machines, .. }) = &Running::new("a_playbook_can_be_repeated", "") else { return };
    let change = |pause_ms: u32| machines.run("n1", &format!("sed -i '/^max_pause/s/=.*/= {pause_ms}/' /etc/template"));
    let is_kept = || machines.file("n1").unwrap() == machines.run("n1", "cat /etc/template");
    change(7100);
    machines.play(0, &["Apply version 2"]);
    assert!(machines.file("n1").unwrap().contains("\nversion = 2\n"));
    machines.play(0, &["Nothing is left to do"]);
    assert!(is_kept());
    change(7200);
    machines.play(1, &["the cluster has version 2", "delete its line `version`"]);

    machines.run("n1", "sed -i /^version/d /etc/template");
    for version in [3, 4] {
        change(7000 + 100 * version);
        machines.play(0, &[&format!("Apply version {version}")]);
        machines.play(0, &["Nothing is left to do"]);
        assert!(is_kept() && machines.file("n2").unwrap().contains(&format!("\nversion = {version}\n")));
        machines.run("n1", "cd /etc/quorate; quorate config diff --running config");
        machines.run("n1", "cd /etc/quorate; quorate config diff --running cluster.toml");
    }
}

#[test]
fn a_change_that_one_member_refuses_is_staged_nowhere() {
    let Some(Running { machines, .. }) = &Running::new("one_member_refuses", "") else { return };
    let service = r#"[[service]]\nname = "a"\nresource = [{ kind = "program", program = "/bin/true" }]"#;
    machines.run("n1", &format!("printf '{service}\\n' >>/etc/template"));
    machines.run("n2", "touch /etc/quorate/allowed; chmod 666 /etc/quorate/allowed");
    machines.play(1, &["examine the change", "failed on n2", "refused: /etc/quorate/allowed"]);
    for host in ["n1", "n2"] {
        machines.run(host, "quorate config status && quorate config diff --running /etc/quorate/config");
    }
}

#[test]
fn a_second_run_continues() {
    let Some(machines) = Machines::new("a_second_run_continues") else { return };
    let plan =
        machines.expect(&format!("{SETUP} --dry-run"), 0, &["mkfs.ext4 -q -O mmp /dev/sdb", r#""role":"qdisk""#]);
    assert!(plan.matches(r#""problem""#).count() == 1 && plan.contains("Without LVM"), "{plan}");
    assert!(machines.file("n1").is_none(), "{plan}");

    machines.run("n1", "echo No space left >/etc/quorate/full");
    let first = machines.expect(&format!("{SETUP} --yes"), 1, &["Test the reserv", "failed on n1", "No space left"]);
    let (file, identity) = (machines.file("n1").unwrap(), machines.run("n2", "blkid -p /dev/sdb; cksum /dev/sdc"));
    let key = file.lines().find_map(|line| line.strip_prefix("key = ")).unwrap();
    assert!(!first.contains(key.trim_matches('"')));

    machines.run("n1", "rm /etc/quorate/full");
    machines.run("n3", "rm -r /etc/quorate/*");
    machines.expect(&format!("{SETUP} --yes"), 0, &["is set up on n1, n2, n3"]);
    machines.expect("setup --start later --yes", 0, &["Nothing is left to do on n1, n2, n3"]);
    assert_eq!(machines.run("n2", "blkid -p /dev/sdb; cksum /dev/sdc"), identity);
    assert_eq!(machines.file("n3"), Some(file));
    assert_eq!(machines.run("n3", "cd /etc/quorate; stat -c %a c*; cat allowed"), "600\n600\nmount /srv/web\n");
}

#[test]
fn a_node_that_may_be_starting_is_not_disturbed() {
    let Some(machines) = Machines::new("a_node_that_may_be_starting") else { return };
    machines.expect(&format!("{SETUP} --yes"), 0, &[]);
    // It records its arguments, and plays an agent that has come up after the survey.
    let script = format!(
        "echo \"$*\" >>/etc/calls\ncase $1 in stats | wait) exit; esac\nexec {} \"$@\"",
        env!("CARGO_BIN_EXE_quorate")
    );
    machines.stand_in("quorate", &script);
    machines.stand_in("systemctl", r#"echo "$*" >>/etc/calls"#);
    machines.expect("setup --yes", 0, &["Start the agent"]);
    let calls = machines.run("n2", "cat /etc/calls");
    for disturbance in ["child ports", "child has-no-keys", "restart"] {
        assert!(!calls.contains(disturbance), "{calls}");
    }
}

#[test]
fn the_owners_of_a_services_files_have_the_same_ids_on_all_nodes() {
    let Some(machines) = Machines::new("the_owners_of_a_services_files") else { return };
    machines.expect(&format!("{SETUP} --yes"), 0, &[]);
    for (host, uid, group) in [("n1", 321, "www"), ("n2", 120, "www"), ("n3", 120, "other")] {
        machines.run(host, &format!("echo www:x:{uid}:130::/:/bin/sh >>/etc/passwd; echo {group}:x:130: >/etc/group"));
    }
    // Setup would take a tmpfs for files that the mount will hide, unless it is told to ignore the file system.
    let login = "mount -t tmpfs none /srv; mkdir /srv/web; mount -t tmpfs none /srv/web
        mkdir /srv/web/data /srv/web/nameless; chown 120:130 /srv/web/data; chown 777:777 /srv/web/nameless";
    fs::write(machines.0.0.join("n2/login"), login).unwrap();
    let warnings = ["the uid 120 on n2, but has the uid 321 on n1", "the gid 130 on n2, but does not exist on n3"];
    let output = machines.expect("setup --no-file-system --dry-run", 0, &warnings);
    assert_eq!(output.matches("owns files").count(), warnings.len(), "{output}");
}

#[test]
fn lvm_gets_the_name_of_its_node_as_its_system_id() {
    let Some(machines) = Machines::new("lvm_gets_the_name_of_its_node") else { return };
    for host in ["n1", "n2"] {
        machines.run(host, "mkdir /etc/lvm; touch /etc/lvm/lvm.conf");
    }
    let setup = "setup n2 --service web:/srv/web --dry-run";
    let plan = machines.expect(setup, 0, &["Give LVM its system id"]);
    let lines = plan.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let scripts: String = lines.filter_map(|line| Some(format!("{}\n", line["command"].as_str()?))).collect();
    let naming = |host| scripts.lines().find(|line| line.contains(&format!("system_id=\"{host}\""))).expect(&plan);
    for host in ["n1", "n2"] {
        machines.run(host, naming(host));
    }
    assert!(!machines.expect(setup, 0, &[]).contains("system id"));
    machines.run("n2", "cp n1/lvm/lvmlocal.conf /etc/lvm");
    machines.expect(setup, 1, &["LVM on n2 has the system id of another node"]);

    // An old LVM knows --setautoactivation no more than this one knows --set-nothing.
    machines.stand_in("lvm", r#"exec /sbin/lvm $(echo "$@" | sed s/setautoactivation/set-nothing/)"#);
    machines.expect(setup, 1, &["LVM on n1, n2 is older than"]);
}

#[test]
fn selinux_counts_only_with_a_policy() {
    let Some(machines) = Machines::new("selinux_counts_only_with_a_policy") else { return };
    let plan_with = |directory: &str| {
        let login = format!("mount -t tmpfs none /sys/fs; mkdir -p {directory}; touch /sys/fs/selinux/enforce");
        fs::write(machines.0.0.join("n2/login"), login).unwrap();
        machines.run("n1", &format!("quorate {SETUP} --dry-run 2>&1; :"))
    };
    assert!(!plan_with("/sys/fs/selinux/class").contains("SELinux"));
    assert!(plan_with("/sys/fs/selinux/class/process").contains("SELinux"));
}

#[test]
fn a_router_is_found_on_ipv6() {
    let Some(machines) = Machines::new("a_router_is_found_on_ipv6") else { return };
    for (id, router) in [(1, "fd00::fe"), (2, "fe80::1")] {
        let commands = format!(
            "ip -4 address flush dev eth0; ip address add fd00::{id}/64 dev eth0 nodad
            ip route add default via {router} dev eth0; ip neighbour add {router} lladdr 02:00:00:00:00:fe dev eth0"
        );
        machines.run(&format!("n{id}"), &commands);
    }
    let plan = machines.expect("setup n2 --service web:/srv/web --no-lvm --address fd00::50/64 --dry-run", 0, &[]);
    assert!(!plan.contains("No router"), "{plan}");
}

#[test]
fn a_purge_removes_the_rules_that_setup_has_added() {
    let Some(machines) = Machines::new("a_purge_removes_the_rules") else { return };
    let login = "echo firewalld >/etc/comm; mount --bind /etc/comm /proc/1/comm";
    fs::write(machines.0.0.join("n2/login"), login).unwrap();
    let firewall =
        r#"case $1 in --get-*) echo home ;; esac; case $* in *--permanent*) printf "%s\n" "$@" >>/etc/calls ;; esac"#;
    machines.stand_in("firewall-cmd", firewall);
    let rules =
        || machines.run("n2", "grep -o 'rule family.*' /etc/calls && grep -qx home /etc/calls && rm /etc/calls");
    machines.expect(&format!("{SETUP} --yes"), 0, &[]);
    let added = rules();
    let postrm = fs::canonicalize("dist/debian/DEBIAN/postrm").unwrap();
    // The package has enabled its unit like this. The helper would leave that to systemctl, which is a stand-in.
    let purge = format!(
        "set -e; export DPKG_MAINTSCRIPT_PACKAGE=quorate; mount -t tmpfs none /var/lib/systemd; unit=quorate.service
        mount --bind /dev/null /bin/systemctl; install -Dt /etc/systemd/system {units}/$unit
        deb-systemd-helper enable $unit; ls /etc/systemd/system/*.wants/$unit
        sh {postrm} purge; [ ! -e /etc/quorate ]; ! ls /etc/systemd/system/*.wants/$unit 2>&1",
        units = fs::canonicalize("dist/debian/root/usr/lib/systemd/system").unwrap().display(),
        postrm = postrm.display()
    );
    machines.run("n2", &purge);
    assert_eq!(rules(), added);
}

#[test]
fn one_run_names_all_mistakes() {
    let Some(machines) = Machines::new("one_run_names_all_mistakes") else { return };
    machines.run("n2", "ip rule add to 10.0.0.3 ipproto 17 dport 5405 blackhole");
    machines.run("n3", "ip rule add to 10.0.0.1 ipproto 6 dport 21064 blackhole");
    machines.run("n1", "echo x | dd of=/dev/sdb bs=1M seek=9 conv=notrunc status=none");
    let mistakes = [
        "Cannot log in to n4",
        "make sure that no machine is named twice",
        "\"n2 cannot reach UDP port 5405 of n3",
        "\"n3 cannot reach TCP port 21064 of n1",
        "/dev/sdb of n1 holds unknown",
    ];
    let output = machines.expect("setup n2 n2 n3 n4 --yes", 1, &mistakes);
    assert_eq!(output.matches(r#""problem""#).count(), mistakes.len(), "{output}");
    assert_eq!(machines.file("n1"), None);
}

#[test]
fn a_switch_port_that_drops_large_packets_is_found() {
    let Some(machines) = Machines::new("a_switch_port_that_drops_large_packets") else { return };
    // A packet that the card is left to split would pass any port.
    for host in ["n1", "n2", "n3"] {
        machines.run(host, "ip link set eth0 gso_max_segs 1");
    }
    assert!(Command::new("ip").args(["link", "set", "port3", "mtu", "1000"]).status().unwrap().success());
    let problems = ["of n1 and n3, but 64 KiB do not", "of n2 and n3, but", "of n3 and n1, n2, but"];
    machines.expect("setup n2 n3 --dry-run", 1, &problems);
}

#[test]
fn a_disk_that_is_taken_during_the_run_is_kept() {
    let Some(machines) = Machines::new("a_disk_that_is_taken_during_the_run_is_kept") else { return };
    // Saving the configuration calls sync, after the plan is made and before anything is formatted.
    let script = r"printf '#!/bin/sh\nmkswap -q /dev/sdb\n' >${PATH%%:*}/sync; chmod +x ${PATH%%:*}/sync";
    machines.run("n1", script);
    machines.expect(&format!("{SETUP} --yes"), 1, &["Make an ext4", "/dev/sdb of n1 holds swap"]);
    assert_eq!(machines.run("n1", "blkid -p -o value -s TYPE /dev/sdb"), "swap\n");
}

/// An ext4 is no problem for a new plan, which would keep it. The old plan would overwrite it.
#[test]
fn a_disk_that_gets_a_file_system_during_the_run_is_kept() {
    let Some(machines) = Machines::new("a_disk_that_gets_a_file_system_during_the_run_is_kept") else { return };
    let script = r"printf '#!/bin/sh\nmkfs.ext4 -qFL theirs /dev/sdb\n' >${PATH%%:*}/sync; chmod +x ${PATH%%:*}/sync";
    machines.run("n1", script);
    machines.expect(&format!("{SETUP} --yes"), 1, &["The disks are not as the plan expects"]);
    assert_eq!(machines.run("n1", "blkid -p -o value -s LABEL /dev/sdb"), "theirs\n");
}

#[test]
fn a_disk_that_is_a_blank_copy_is_noticed_once_the_original_is_formatted() {
    let Some(machines) = Machines::new("a_disk_that_is_a_blank_copy_is_noticed_once_the_original_is_formatted") else {
        return;
    };
    // Each machine has its own /etc. The data disk is formatted last, and n3 has a copy of it.
    for host in ["n1", "n2"] {
        machines.run(host, "cp --no-dereference /dev/sdb /etc");
    }
    machines.run("n3", "cp /dev/sdb /etc && ln -sf /etc/sdb /dev/sdb");
    machines.expect(&format!("{SETUP} --yes"), 1, &["Make an ext4", "on n3, so these are copies"]);
    assert_eq!(machines.file("n3"), None, "no further step has run");
}

#[test]
fn a_disk_that_cannot_abort_gets_its_setting() {
    let Some(machines) = Machines::new("a_disk_that_cannot_abort_gets_its_setting") else { return };
    let disk = EmuDisk::open(&machines.0.0.join("sdb"), 9).unwrap();
    disk.change(|target| *target = Personality::Tgt.target()).unwrap();
    machines.expect(&format!("{SETUP} --yes"), 0, &["It is now in the configuration"]);
    assert!(machines.file("n3").unwrap().contains("abort = \"preferred\""));
}

#[test]
fn a_disk_with_data_that_cannot_fence_is_not_adopted() {
    let Some(machines) = Machines::new("a_disk_with_data_that_cannot_fence") else { return };
    let disk = EmuDisk::open(&machines.0.0.join("sdb"), 9).unwrap();
    let setup = format!("{SETUP} --data wwid:naa.sdb --qdisk wwid:naa.sdc --yes");
    let test = "quorate disk test wwid:naa.sdb --with n2 --force";
    machines.run("n1", "mkfs.ext4 -q sdb; cp sdb before");
    machines.expect(&setup, 1, &["only on your word", "quorate disk test /dev/sdb --with n2 --force"]);

    machines.run("n1", test);
    // The target takes both machines for one initiator.
    machines.run("n2", r#"echo 'set -- "$(printf %s "$1" | sed "s/ 2 any/ 1 any/")"' >/etc/login"#);
    machines.run("n1", &format!("! {test}"));
    machines.expect(&setup, 1, &["only on your word"]);
    assert_eq!(machines.file("n1"), None);

    machines.run("n2", "rm /etc/login");
    disk.change(|target| *target = Personality::Tgt.target()).unwrap();
    machines.run("n1", test);
    machines.expect(&setup, 0, &[]);
    assert!(machines.file("n3").unwrap().contains("abort = \"preferred\""));
    machines.run("n1", "cmp sdb before");
}

#[test]
fn config_new_only_writes_the_file() {
    let Some(machines) = Machines::new("config_new_only_writes_the_file") else { return };
    machines.expect("config new anna@n2 n3 --yes", 0, &["Wrote /etc/quorate/cluster.toml"]);
    machines.run("n1", "quorate config check /etc/quorate/cluster.toml && cmp -n 4M /dev/sdc /dev/zero");
    assert!(machines.file("n1").unwrap().contains("# setup: ssh n2 = anna@n2\n# setup: ssh n1 = anna@n1\n"));
    assert_eq!(machines.file("n2"), None);
    machines.expect("config new n2 n3 --yes", 2, &["exists, and its cluster secret may be in use"]);
}

#[test]
fn a_mount_point_hides_no_files() {
    let Some(machines) = Machines::new("a_mount_point_hides_no_files") else { return };
    machines.expect("setup n2 n3 --gfs2 /usr/share --dry-run", 1, &["/usr/share is not empty on n1, n2, n3,"]);
}

#[test]
fn new_units_that_are_missing_or_in_use_are_named_before_any_change() {
    let Some(machines) = Machines::new("new_units_that_are_missing_or_in_use_are_named_before_any_change") else {
        return;
    };
    machines.expect(&format!("{SETUP} --yes"), 0, &[]);
    machines.run("n1", r"s=${PATH%%:*}/systemctl; rm $s; printf '#!/bin/sh\ncat /etc/unit\n' >$s; chmod +x $s");
    // Only the third has a unit that outlasts `systemctl disable`. The first has a link, and the second an alias.
    for (host, state) in [
        ("n1", "ActiveState=active Id=a.service FragmentPath=/etc/systemd/system/a.service"),
        ("n2", "LoadState=not-found Id=b.service FragmentPath=/lib/systemd/system/b.service"),
        ("n3", "Id=a.service FragmentPath=/usr/lib/systemd/system/a.service"),
    ] {
        machines.run(host, &format!(r"printf '%s\n' UnitFileState=enabled {state} >/etc/unit"));
    }
    let resource = "[[service.resource]]\nkind = \"unit\"\nunit = \"a.service\"";
    machines.run("n1", &format!("echo '{resource}' >>/etc/quorate/cluster.toml"));
    let disable = r#""machines":["n3"],"routine":true,"command":"systemctl disable -- a.service""#;
    let texts = ["There is no unit a.service on n2.", "a.service is running on n1.", "enabled on n1, n2,", disable];
    machines.expect("setup --start later --dry-run", 0, &texts);
    machines.run("n1", "echo AssertPathExists=/run/quorate/own/a.service >>/etc/unit");
    assert!(!machines.expect("setup --start later --yes", 0, &[]).contains("a.service is running"));
    // From now on it is the cluster that runs the unit, but one that is enabled again is disabled again.
    machines.run("n1", "echo ActiveState=active >/etc/unit");
    let plan = machines.expect("setup --start reboot --dry-run", 0, &[disable]);
    assert!(!plan.contains("a.service is running") && plan.find("Disable") < plan.find("Reboot"), "{plan}");
    for line in ["Alias=b.service", "Also=a.socket"] {
        machines.run("n3", &format!("sed -i /^Al/d /etc/unit; echo {line} >>/etc/unit"));
        assert!(!machines.expect("setup --start later --dry-run", 0, &["enabled on n2, n3,"]).contains("Disable a."));
    }
    machines.run("n3", r"printf '#!/bin/sh\ncase $* in *a.service) kill $PPID; esac\n' >${PATH%%:*}/systemctl");
    machines.expect("setup --start later --dry-run", 0, &["Cannot check a.service on"]);
}

#[test]
fn a_hook_that_cannot_run_is_named() {
    let Some(machines) = Machines::new("a_hook_that_cannot_run_is_named") else { return };
    machines.expect(&format!("{SETUP} --yes"), 0, &[]);
    machines.run("n1", r#"printf '[[hook]]\nprogram = "/etc/page"\n' >>/etc/quorate/cluster.toml"#);
    machines.run("n1", "touch /etc/page && chmod +x /etc/page");
    machines.run("n2", "touch /etc/page");
    machines.expect("setup --start later --dry-run", 0, &["The hook /etc/page cannot run on n2, n3."]);
}

#[test]
fn text_from_disks_and_machines_is_data() {
    let Some(machines) = Machines::new("text_from_disks_and_machines_is_data") else { return };
    // The superblock of a GFS2 (linux/gfs2_ondisk.h), as far as blkid reads it.
    let mut superblock = [0; 512];
    for (at, number) in [(0, 0x0116_1970), (4, 1), (24, 1801), (28, 1900), (36, 4096u32)] {
        superblock[at..at + 4].copy_from_slice(&number.to_be_bytes());
    }
    let label = br"my-cluster:s\t/x\n/dev/sdc\t/root/.ssh * PTTYPE=x";
    superblock[160..160 + label.len()].copy_from_slice(label);
    let disk = fs::File::options().write(true).open(machines.0.0.join("sdb")).unwrap();
    disk.write_all_at(&superblock, 65536).unwrap();
    fs::write(machines.0.0.join("block/sdb/device/model"), "* \\nbusy sdb /\nbusy sdb /").unwrap();
    fs::write(machines.0.0.join("n2/os-release"), "PRETTY_NAME='\x1b[2J\\nrival sbd\nrival sbd'").unwrap();

    let texts = [r#""model":"* \\nbusy sdb / busy sdb /""#, r#""system":"?[2J\\nrival sbd?rival sbd""#, "PTTYPE=x"];
    let output = machines.expect("setup n2 n3 --qdisk none --yes", 1, &texts);
    assert!(output.contains("is not valid in /etc/fstab") && output.matches(r#""problem""#).count() == 1, "{output}");
    machines.run("n3", "[ ! -e /etc/fstab ]");
    let printed = machines
        .run("n1", "quorate setup \"$(printf '\\033[2J')\" --dry-run 2>&1; quorate \"-$(printf '\\033')\" 2>&1; :");
    assert!(printed.contains("?[2J") && !printed.contains('\x1b'), "{printed:?}");
}

#[test]
fn a_failed_read_is_no_evidence_of_an_unused_disk() {
    let Some(machines) = Machines::new("a_failed_read_is_no_evidence_of_an_unused_disk") else { return };
    // Each program in turn fails on n3, if its arguments match.
    for (program, arguments, complaint) in [
        ("quorate", "*keys*", "`quorate pr keys /dev/sdb` fails there"),
        ("lsblk", "*", "`lsblk /dev/sdb` fails there"),
        ("dd", "*skip=166723584*", "/dev/sdb of n1 has different contents on n3"),
        ("dd", "*count=0*", "/dev/sdb of n1 has different contents on n3"),
        ("find", "*", "Cannot list /usr/share on n3"),
    ] {
        let real = machines.run("n1", &format!("readlink -f $(command -v {program})"));
        let script =
            format!("#!/bin/sh\ncase $(uname -n):$* in n3:{arguments}) exit 6;; esac\nexec {} \"$@\"\n", real.trim());
        let path = machines.0.0.join("bin").join(program);
        let _ = fs::remove_file(&path);
        fs::write(&path, script).unwrap();
        machines.run("n1", &format!("chmod +x {}", path.display()));
        machines.expect("setup n2 n3 --gfs2 /usr/share --dry-run", 1, &[complaint]);
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(real.trim(), &path).unwrap();
    }
    machines.run("n2", "mkdir /etc/fstab; quorate pr register /dev/sdb --key 1");
    machines.expect(&format!("{SETUP} --yes"), 1, &["Cannot read /etc/fstab on n2", "has reservation keys"]);
}

#[test]
fn what_a_login_prints_is_ignored() {
    let Some(machines) = Machines::new("what_a_login_prints_is_ignored") else { return };
    let login = r#"echo rival hello; printf 'hello %s' "$1" >&2; sh -c "$1" || code=$?; echo hello; exit $code"#;
    fs::write(machines.0.0.join("n2/login"), login).unwrap();
    fs::write(machines.0.0.join("n2/quorate/full"), "No space left").unwrap();
    let output = machines.expect(&format!("{SETUP} --yes"), 1, &[r#"failed on n2:\n"#, "No space left"]);
    assert!(!output.contains("hello"), "{output}");
    let all = machines.run("n1", "quorate report -o r.tgz >&2 && tar tf r.tgz && tar xOf r.tgz");
    assert!(all.contains("/n2/installed.toml\n") && !all.contains("hello"), "{all}");
}

#[test]
fn a_report_has_all_nodes_that_answer_and_no_secret() {
    let Some(machines) = Machines::new("a_report_has_all_nodes") else { return };
    machines.expect(&format!("{SETUP} --yes"), 0, &[]);
    let file = machines.file("n1").unwrap();
    let key = file.lines().find_map(|line| line.strip_prefix("key = \"")).unwrap();
    machines.run(
        "n2",
        r#"cd /etc/quorate; printf '[[hook]]\nprogram = "/bin/true"\narguments = ["s3cret-token"]\n' >>cluster.toml
        quorate config compile cluster.toml -o config; sed s/s3cret/f0rmer/ cluster.toml >cluster.toml~"#,
    );
    machines.stand_in("journalctl", "echo a program says f0rmer-token");
    machines.stop_sshd("n3");
    let listed = machines.run("n1", "quorate report -o r.tgz >&2 && stat -c %a r.tgz && tar tf r.tgz");
    for part in ["600\n", "/timeline.txt\n", "/n1/status.txt\n", "/n2/installed.toml\n"] {
        assert!(listed.contains(part), "{listed}");
    }
    let all = machines.run("n1", "! quorate report -o r.tgz && tar xOf r.tgz");
    assert!(all.contains("# MISSING: Cannot log in to n3") && all.contains("program = \"/bin/true\""), "{all}");
    assert!(!all.contains(&key[..64]) && !all.contains("s3cret"), "{all}");
    assert!(all.contains("a program says (hidden)") && !all.contains("f0rmer"), "{all}");
}

#[test]
fn a_disk_is_blank_only_if_zeros_were_read() {
    let dir = TestDir::new("has-only-zeros");
    let disk = dir.0.join("disk");
    let asked = |bytes| {
        let mut child = Command::new(env!("CARGO_BIN_EXE_quorate"));
        child.args(["child", "has-only-zeros"]).arg(&disk).arg(bytes).output().unwrap().status.success()
    };
    assert!(!asked("4096"), "there is no disk");
    fs::write(&disk, [0; 8192]).unwrap();
    assert!(asked("8192") && !asked("12288"));
    fs::File::options().write(true).open(&disk).unwrap().write_all_at(b"x", 8191).unwrap();
    assert!(asked("4096") && !asked("8192"));
}

#[test]
fn a_machine_with_a_new_mac_address_joins() {
    let Some(machines) = Machines::new("a_machine_with_a_new_mac") else { return };
    machines.expect("config new n2 --no-file-system --yes -o /etc/template", 0, &[]);
    machines.run("n1", &format!("echo '{TIMING}' >>/etc/template"));
    machines.play(0, &[]);
    machines.run("n2", "ip link set eth0 address 02:00:00:00:77:07");
    machines.run("n1", "ip neighbour flush dev eth0");
    let agent = "exec quorate agent --die-with-parent --config /etc/quorate/config --emulate .";
    let start = |host| Agent::start(&mut machines.enter(host, agent));
    let _agents = ["n1", "n2"].map(start);
    let status = |host| machines.run(host, "quorate status; quorate status -v; :");
    wait_until("both have joined", || ["n1", "n2"].iter().all(|host| status(host).contains("2 of 2 online")));
    assert!(status("n2").contains("new-mac") && !status("n1").contains("new-mac"), "{}", status("n2"));
}

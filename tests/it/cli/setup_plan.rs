//! The decisions of `quorate setup`, from made-up surveys. tests/data/tables/setup.txt explains the notation.

use std::cell::RefCell;

use argh::FromArgs;
use quorate::admin::change::base::Base;
use quorate::admin::change::draft::Draft;
use quorate::admin::machines::step::{Plan, Step};
use quorate::admin::machines::survey::Survey;
use quorate::admin::operations::plan::{Origin, decide};
use quorate::admin::prepare::goal::Goal;
use quorate::admin::prepare::wishes::Wishes;
use quorate::admin::run::report::script;
use quorate::cli::setup::SetupCommand;
use quorate::cluster::Settings;
use sha2::{Digest, Sha256};

use crate::support::table;
use crate::support::text::golden;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Machines with their facts, and the configuration file of the first.
struct World {
    machines: Vec<Vec<String>>,
    file: Option<String>,
    base: Option<Base>,
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn fresh(n: usize) -> Vec<String> {
    let output = format!(
        "name n{n}\nkernel 6.1\nquorate {VERSION}\npackaged\nwatchdog softdog\nmac 52:54:00:00:00:0{n}\n\
         address 10.0.0.{n}/24 eth0 52:54:00:00:00:0{n} static\ngateway 10.0.0.254\n\
         disk sda naa.{n}\nbusy sda /\nvolume sda 9000000000 partitions\ndisk sdb naa.b\nvolume sdb 8000000000 blank"
    );
    output.lines().map(String::from).collect()
}

impl World {
    fn new(changes: &str) -> World {
        let mut world = World { machines: (1..=3).map(fresh).collect(), file: None, base: None };
        world.change_all(changes);
        world
    }

    fn change_all(&mut self, changes: &str) {
        changes.split(';').map(str::trim).filter(|change| !change.is_empty()).for_each(|change| self.change(change));
    }

    fn change(&mut self, change: &str) {
        match change.split_once(' ').unwrap_or((change, "")) {
            ("saved", _) => {
                let text = self.decide("").0.source.0;
                self.change(&format!("1 +source {}", hex(&Sha256::digest(&text))));
                self.change("1 +tested wwid:naa.b");
                self.file = Some(text);
            }
            ("split", _) => self.change_all(
                "* +volume sdb 8000000000 partitions; * +volume sdb-part1 8388608 blank; \
                 * +volume sdb-part2 7000000000 blank; * +partition sdb-part2 quorate-data",
            ),
            ("formatted", _) => self.change_all(
                "split; * +volume sdb-part1 8388608 qdisk my-cluster; \
                 * +volume sdb-part2 7000000000 gfs2 my-cluster:storage",
            ),
            ("installed", _) => {
                self.change_all("saved; formatted; * +fstab /storage gfs2; * +setting by-setup");
                let (Goal { source, cluster, .. }, plan) = self.decide("");
                let guard = plan.steps.iter().find(|step| step.text.contains("DLM")).unwrap();
                let table = guard.commands[0].1.split('\'').nth(1).unwrap();
                self.change(&format!("* +dlm-table {}", hex(&Sha256::digest(table))));
                let base = Base::new(cluster.unwrap(), source.0).unwrap();
                let (config, digest) = (hex(&base.compiled), hex(&Sha256::digest(&base.text)));
                self.change_all(&format!("* +config {config}; * +source {digest}; * +text {} {digest}", base.revision));
                self.base = Some(base);
            }
            ("running", _) => {
                self.change("installed");
                let digest = Settings::from_cluster(&self.decide("").0.cluster.unwrap()).stamp().digest;
                // The answer has the form that the agent's renderer gives it.
                let answer = std::fs::read_to_string("tests/data/golden/config-status.json").unwrap();
                let mut answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
                *answer.pointer_mut("/active/digest").unwrap() = digest.into();
                let (cluster, active) = (&answer["cluster"], &answer["active"]);
                let answer = serde_json::json!({ "cluster": cluster, "active": active, "restart_due": false });
                self.change(&format!("* +agent {answer}"));
                self.change_all(
                    "* +gate {\"gate_open\":\"1/1.1\"}; * +gate-was-open; * +busy sdb /storage; * \
                    +mounted /storage gfs2",
                );
                self.change("* +journals /storage 3");
            }
            ("edit", edit) => {
                let (old, new) = edit.split_once(" -> ").unwrap();
                let file = self.file.as_mut().filter(|file| file.contains(old)).expect(old);
                *file = file.replacen(old, &new.replace("\\n", "\n"), 1);
            }
            ("no-file", _) => self.file = None,
            ("off", _) => drop(self.machines.pop()),
            ("fresh", _) => self.machines.push(fresh(self.machines.len() + 1)),
            (which, fact) => {
                for (n, lines) in ('1'..).zip(&mut self.machines) {
                    match fact.split_at(1) {
                        _ if !which.contains([n, '*']) => {}
                        ("+", fact) => lines.insert(0, fact.into()),
                        (_, start) => lines.retain(|fact| !fact.starts_with(start)),
                    }
                }
            }
        }
    }

    fn surveys(&self) -> Vec<Survey> {
        let hosts = ["", "n2", "n3", "n4", "n5", "n6", "n7", "n8"];
        self.machines.iter().zip(hosts).map(|(output, host)| Survey::parse(host, &output.join("\n"))).collect()
    }

    fn decide(&self, arguments: &str) -> (Goal, Plan) {
        let command = SetupCommand::from_args(&["setup"], &arguments.split_whitespace().collect::<Vec<_>>());
        let options = Wishes::from(command.unwrap());
        let name = "/etc/quorate/cluster.toml".into();
        let draft = self.file.clone().map(|text| Draft {
            name,
            text,
            file: self.file.clone(),
            is_fixed: false,
            base: self.base.clone(),
        });
        let origin = draft.map_or(Origin::Keys(["a1", "b2"].map(|byte| byte.repeat(32))), Origin::File);
        let mut plan = Plan::default();
        (decide(&options, &self.surveys(), &origin, &|_, proposal| proposal.into(), &mut plan), plan)
    }
}

fn title(step: &Step) -> String {
    let machines: String = step.commands.iter().map(|(at, _)| (at + 1).to_string()).collect();
    format!("{} ({machines})", step.text)
}

#[test]
fn problems_and_steps_are_as_in_the_table() {
    table::run("tests/data/tables/setup.txt", |line| {
        let (changes, arguments) = line.split_once('|').unwrap_or((line, ""));
        let (_, plan) = World::new(changes).decide(arguments);
        let label = |fatal| if fatal { "PROBLEM" } else { "WARNING" };
        let problems = plan.problems.iter().map(|problem| format!("{} {}", label(problem.fatal), problem.text));
        let all: Vec<_> = problems.chain(plan.steps.iter().filter(|_| !plan.is_refused()).map(title)).collect();
        if all.is_empty() { "nothing".into() } else { without_version(&all.join("; ")) }
    });
}

#[test]
fn a_question_is_repeated_after_a_wrong_answer() {
    let typed = "a b|shop|web|10.0.0.7/24|/dev/sdx|/dev/sdb|sdb|none|web:srv|web:/srv/web|10.0.0.50|10.0.0.50/99|\
                 10.9.0.50/24|10.0.0.50/24";
    let (answers, asked) = (RefCell::new(typed.split('|')), RefCell::new(String::new()));
    let ask = |question: &str, _: &str| {
        *asked.borrow_mut() += question;
        answers.borrow_mut().next().expect(question).into()
    };
    let (origin, mut plan) = (Origin::Keys(["a1", "b2"].map(|byte| byte.repeat(32))), Plan::default());
    let goal = decide(&Wishes::default(), &World::new("").surveys(), &origin, &ask, &mut plan);
    assert!(!plan.is_refused() && answers.borrow_mut().next().is_none(), "{:?}", plan.problems);
    assert_eq!(goal.cluster.unwrap().name, "shop");
    for reason in ["`a b` is not", "`web` is not a network", "/dev/sdx is not a disk", "`10.0.0.50` is not"] {
        assert!(asked.borrow().contains(reason), "{}", asked.borrow());
    }
}

#[test]
fn files_and_commands_are_as_recorded() {
    let mut text = String::new();
    for (changes, arguments) in [
        (
            "23 -quorate; * +lacks mkfs.gfs2; * +router 10.0.0.254; * +hypervisor microsoft; \
             1 +address 10.7.0.1/24 san 52:54:00:00:07:01 static; 2 +address 10.7.0.2/24 san 52:54:00:00:07:02 static; \
             3 +address 10.7.0.3/24 san 52:54:00:00:07:03 static; 2 +iscsi sdb session1 iqn.x:y 120 120; \
             3 +iscsi sda session1 iqn.x:z 120 120",
            "",
        ),
        (
            "off; * +azure; * +late SELinux; * +unlabelled; * +runs firewalld; * +runs corosync; 2 -quorate; \
             * +lacks lvm; * +lacks apt-get; 2 +lacks dnf; 1 +address 10.2.0.1/24 eth1 52:54:00:00:01:01 static; \
             2 +address 10.2.0.2/24 eth1 52:54:00:00:01:02 static",
            "--service web:/srv/web --xfs --address 10.0.0.50/24 --package q.rpm --second-network 10.0.0.0/24",
        ),
        (
            "running; off; fresh; fresh; formatted; edit id = 3 -> id = 6; 3 -mac; 3 +address 10.0.0.3/24 eth0 \
             52:54:00:00:00:99 static",
            "n4 --remount",
        ),
    ] {
        let world = World::new(changes);
        let (goal, plan) = world.decide(arguments);
        assert!(!plan.is_refused(), "{:?}", plan.problems);
        text += &format!("==== {changes} | {arguments}\n{}", goal.source.without_secrets());
        for step in &plan.steps {
            text += &format!("\n== {}\n{}\n", title(step), script(step, &world.surveys()));
        }
    }
    golden("setup.txt", &without_version(&text));
}

#[test]
fn only_a_large_gfs2_gets_spare_journals() {
    for (size_mib, journals) in [(100_u64, 3), (3199, 3), (3200, 4), (6400, 5), (1_000_000, 5)] {
        let world = World::new(&format!("* +volume sdb {} blank", size_mib << 20));
        let (_, plan) = world.decide("--qdisk none");
        let commands: String = plan.steps.iter().map(|step| script(step, &world.surveys())).collect();
        assert!(commands.contains(&format!("-j {journals} /dev/sdb")), "{size_mib} MiB: {commands}");
    }
}

#[test]
fn no_state_and_no_option_formats_a_disk_that_any_machine_objects_to() {
    let formats = |changes: &str, arguments: &str| {
        let plan = World::new(changes).decide(arguments).1;
        !plan.is_refused() && plan.steps.iter().any(Step::formats)
    };
    for (state, volume) in
        [("", "sdb 8"), ("saved", "sdb 8"), ("split", "sdb-part2 7"), ("saved; split", "sdb-part2 7")]
    {
        let contents = ["xfs", "unknown", "LVM2_member", "partitions", "gfs2 other:storage", "qdisk other"];
        let contents = contents.map(|kind| format!("+volume {volume}000000000 {kind}"));
        let others = [
            "+busy sdb /mnt",
            "+keys sdb",
            "+unread sdb lsblk",
            "+unreadable /etc/fstab",
            "+agent silent",
            "-disk sdb",
            "+disk sdc naa.b",
        ]
        .map(String::from);
        for arguments in ["--yes", "--yes --data /dev/sdb --qdisk /dev/sdb --gfs2 /storage"] {
            assert!(formats(state, arguments), "{state} | {arguments}");
            for objection in contents.iter().chain(&others) {
                for changes in ["1", "3", "*"].map(|machines| format!("{state}; {machines} {objection}")) {
                    assert!(!formats(&changes, arguments), "{changes} | {arguments}");
                }
            }
        }
    }
}

#[test]
fn a_new_disk_is_named_by_its_wwid() {
    for (given, want) in [
        ("lun:2", "wwid:naa.c"),
        ("lun:2-part1", "wwid:naa.c-part1"),
        ("/dev/sdc1", "wwid:naa.c-part1"),
        ("/dev/disk/by-path/x", "wwid:naa.c"),
        ("/dev/vdb", "/dev/vdb"),
    ] {
        let mut world = World::new("running; * +disk sdc naa.c; 1 +lun sdc 2; 1 +link /dev/disk/by-path/x /dev/sdc");
        world.change(&format!("edit [qdisk] -> [[data]]\ndevice = '{given}'\n[qdisk]"));
        assert_eq!(world.decide("").0.cluster.unwrap().data[1].device, want);
    }
}

/// The text with a word in place of the version, whose digits may also be part of an IP address.
fn without_version(text: &str) -> String {
    text.replace(&format!(" {VERSION}"), " VERSION")
}

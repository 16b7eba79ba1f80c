//! systemd units. A script stands in for systemctl, with real processes and cgroups; the VMs have the real one.

use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::process::Command;

use quorate::agent::services::{Guards, Resources};
use quorate::base::service::Fault::{
    Busy, Errno, Exit, Inactive, Misconfigured, NoProcess, NotInstalled, NotRunning, Shutdown, Upgrading,
};
use quorate::base::service::Operation::{Check, Probe, Start, Stop};
use quorate::base::service::Outcome::{Done, Failed, Found, Warning};
use quorate::cluster::services::Supervised;
use quorate::cluster::services::spec::ServiceSpec;
use quorate::config::Cluster;
use quorate::config::service::{CheckCommand, Kind, Required, Services};
use quorate::resource::unit::{Unit, guarded_by};

use super::agent::{configure, resource, service};
use super::rig::{Background, Rig, exists, isolated, own_cgroup, read, script, sh, text};
use super::upgrades;
use crate::support::lab::Lab;
use crate::support::process::wait_until;

/// The state of a unit is in /run/UNIT.state, and the one that a stop leaves in /run/UNIT.after. The lines of
/// /run/UNIT.more come before the other properties.
const SYSTEMCTL: &str = r#"
own=$(sed -n s/AssertPathExists=//p /run/systemd/system.control/$5.d/*.conf 2>/dev/null)
[ -e "$own" ] && may=may || may=barred
echo $2 $may $3 >>/run/calls
case $2 in
start) [ $may = may ] && echo active >/run/$5.state;;
stop) cat /run/$5.after >/run/$5.state || echo inactive >/run/$5.state;;
show) cat /run/$5.more; printf 'LoadState=loaded\nActiveState=%s\nInvocationID=abc\nMainPID=1\n' $(cat /run/$5.state);;
esac 2>/dev/null"#;

pub fn web() -> Rig {
    Unit("web.service").guard().unwrap();
    script("/usr/local/sbin/systemctl", SYSTEMCTL);
    sh("mkdir /run/systemd/system /run/systemd/units; echo inactive >/run/web.service.state");
    Rig::new(Kind::Unit(text("web.service")))
}

/// Starts a process that ignores these signals in a child of the unit's cgroup.
fn process_of(unit: &str, ignored: &str) -> Background {
    let path = format!("{}/{unit}", own_cgroup());
    Background::sleep(&format!(
        "echo 'ControlGroup={path}' >>'/run/{unit}.more'; mkdir -p '/sys/fs/cgroup{path}/inner'
         echo $$ >'/sys/fs/cgroup{path}/inner/cgroup.procs'; trap '' {ignored}; exec sleep 600"
    ))
}

/// Starts a process that has a listening socket, beside one of `process_of`.
fn server_of(unit: &str) -> Background {
    let socket = OwnedFd::from(TcpListener::bind("0.0.0.0:0").unwrap());
    let server = Background(Command::new("sleep").arg("600").stdin(socket).spawn().unwrap());
    sh(&format!("echo {} >/sys/fs/cgroup{}/{unit}/inner/cgroup.procs", server.0.id(), own_cgroup()));
    server
}

fn has_ended(process: &Background) -> bool {
    // It leaves its cgroup a moment before it becomes a zombie, but has lost its memory by then.
    read(&format!("/proc/{}/cmdline", process.0.id())).is_empty()
}

#[test]
fn a_probe_warns_of_a_missing_program_of_the_system() {
    isolated(|| {
        let rig = web();
        for (path, ignores, want) in [
            ("/usr/local/sbin/absent", "no", Warning(NotInstalled)),
            ("/usr/local/sbin/absent", "yes", Done),
            ("/usr/local/sbin/systemctl", "no", Done),
            ("/srv/absent", "no", Done),
        ] {
            let line = format!("ExecStart={{ path={path} ; argv[]={path} -k ; ignore_errors={ignores} ; pid=0 }}");
            sh(&format!("echo '{line}' >/run/web.service.more"));
            rig.expect(Probe, want);
        }
    });
}

#[test]
fn a_unit_may_start_only_between_its_start_and_its_stop() {
    isolated(|| {
        let mut rig = web();
        rig.expect(Probe, Done);
        rig.expect(Start, Done);
        rig.expect(Probe, Found);
        sh("ln -s abc /run/systemd/units/invocation:web.service; rm /run/calls");
        rig.expect(Check, Done);
        assert!(!exists("/run/calls"), "a check of a healthy unit runs no program");
        // No process has this id.
        sh("printf 'abc 99999999' >/run/quorate/own/web.service; echo failed >/run/web.service.state");
        rig.expect(Check, Failed(NotRunning));

        sh("rm /run/systemd/units/*; echo deactivating | tee /run/web.service.state /run/web.service.after");
        assert!(rig.expect(Check, Failed(NotRunning)).starts_with("web.service is deactivating"));
        sh("rm /run/calls");
        rig.expect(Stop, Failed(Busy));
        assert!(read("/run/calls").contains("stop barred --job-mode=replace"));
        sh("rm /run/web.service.after /run/calls");
        rig.task.shutting_down = true;
        rig.expect(Stop, Done);
        let calls = read("/run/calls");
        assert!(calls.contains("stop barred --job-mode=ignore-dependencies") && calls.contains("reset-failed"));

        for (state, fault) in [("not-found", NotInstalled), ("masked", Misconfigured)] {
            sh(&format!("echo LoadState={state} >/run/web.service.more"));
            rig.expect(Probe, Failed(fault));
        }
    });
}

/// systemd makes such units of init scripts.
#[test]
fn a_unit_that_remains_after_its_daemon_has_failed() {
    isolated(|| {
        let rig = web();
        let is = |state: &str| {
            let lines = format!("Type=forking\nMainPID=0\nSubState={state}\nSourcePath=/etc/init.d/web\n");
            std::fs::write("/run/web.service.more", lines).unwrap();
        };
        sh("ln -s abc /run/systemd/units/invocation:web.service; mount -t tmpfs none /etc/init.d");
        let (doubt, dead, status) = (Warning(NoProcess), Failed(NotRunning), "'status'|other) exit $(cat /run/status)");
        // Each step has the unit's state, the answer of the script, and the outcome of the start or of a check.
        for (actions, steps) in [
            (status, &[("running", 3, Done), ("exited", 3, dead)][..]),
            // The daemon has left the cgroup.
            (status, &[("running", 3, Done), ("exited", 0, Done), ("exited", 3, dead)]),
            (status, &[("exited", 3, Done), ("exited", 3, doubt), ("exited", 0, Done), ("exited", 3, dead)]),
            (status, &[("running", 0, Done), ("reload", 3, Done), ("exited", 0, Done)]),
            (status, &[("running", 0, Done), ("reload", 3, Done), ("exited", 3, dead)]),
            ("*) : $(lsnrctl status); exit 3", &[("running", 0, Done), ("exited", 0, doubt)]),
        ] {
            script("/etc/init.d/web", &format!("case $1 in\n{actions};; esac"));
            for (index, (state, answer, outcome)) in steps.iter().enumerate() {
                is(state);
                sh(&format!("echo {answer} >/run/status"));
                rig.expect(if index == 0 { Start } else { Check }, *outcome);
            }
            rig.expect(Stop, Done);
        }
    });
}

#[test]
fn a_unit_that_has_lost_its_processes_fails_only_if_systemd_knew_the_daemon() {
    isolated(|| {
        let mut rig = web();
        sh("ln -s abc /run/systemd/units/invocation:web.service");
        for (properties, has_process, check, later) in [
            ("Type=oneshot", false, None, Done),
            ("Type=oneshot\nRemainAfterExit=yes\nActiveEnterTimestampMonotonic=9999999999999999", true, None, Done),
            ("Type=oneshot", true, None, Warning(NoProcess)),
            ("Type=forking", true, None, Warning(NoProcess)),
            ("Type=forking", true, Some("/bin/true"), Done),
            ("Type=forking\nPIDFile=/run/web.pid", true, None, Failed(NotRunning)),
            ("Type=notify", true, None, Failed(NotRunning)),
            // A restart does not end the doubt about a daemon that dies at once.
            ("Type=oneshot", false, None, Warning(NoProcess)),
        ] {
            std::fs::write("/run/web.service.more", format!("{properties}\nMainPID=0\nSubState=exited\n")).unwrap();
            rig.task.check = check.map(|program| CheckCommand(text(program)));
            let process = has_process.then(|| process_of("web.service", "HUP"));
            rig.expect(Start, Done);
            // A daemon that systemd knows has ended even if a child remains.
            let _child = if later == Failed(NotRunning) { process } else { process.and(None) };
            rig.expect(Check, later);
            rig.expect(Check, later);
            rig.expect(Stop, Done);
        }
    });
}

#[test]
fn a_helper_that_outlives_its_server_is_not_the_daemon() {
    isolated(|| {
        let rig = web();
        sh("ln -s abc /run/systemd/units/invocation:web.service");
        for properties in ["Type=oneshot\nSubState=exited", "Type=forking\nSubState=running"] {
            std::fs::write("/run/web.service.more", format!("{properties}\nMainPID=0\n")).unwrap();
            let _helper = process_of("web.service", "HUP");
            rig.expect(Start, Done);
            // The second server is one that the unit has started again by itself.
            for _ in 0..2 {
                let server = server_of("web.service");
                rig.expect(Check, Done);
                drop(server);
                rig.expect(Check, Warning(NoProcess));
                rig.expect(Check, Warning(NoProcess));
            }
            rig.expect(Stop, Done);
        }
    });
}

#[test]
fn a_shutdown_counts_before_the_agent_has_heard_of_it() {
    isolated(|| {
        let rig = web();
        sh("echo ActiveState=inactive >/run/web.service.more");
        for (state, fault, mode) in [("running", NotRunning, "replace"), ("stopping", Shutdown, "ignore-dependencies")]
        {
            // The properties of systemd itself are those of a unit without a name.
            sh(&format!("echo SystemState={state} >/run/.more; : >/run/calls"));
            rig.expect(Start, Failed(fault));
            rig.expect(Stop, Done);
            assert!(read("/run/calls").contains(&format!("stop barred --job-mode={mode}")));
        }
    });
}

#[test]
fn a_crash_counts_although_systemd_has_restarted_the_unit() {
    isolated(|| {
        let rig = web();
        rig.expect(Start, Done);
        // An admin's restart resets the count, even if its stop has failed.
        for (journal, restarts, want) in [("Failed", 1, Failed(NotRunning)), ("", 1, Done), ("Failed", 0, Done)] {
            script("/usr/local/sbin/journalctl", &format!("echo {journal}"));
            sh("printf 'earlier 1' >/run/quorate/own/web.service");
            sh(&format!("echo NRestarts={restarts} >/run/web.service.more"));
            rig.expect(Check, want);
        }
    });
}

#[test]
fn a_unit_is_not_stopped_while_systemd_gives_no_answer() {
    isolated(|| {
        let rig = web();
        rig.expect(Start, Done);
        // As long as this exists, a start job could still succeed.
        sh("cd /run/quorate/own; rm web.service; mkdir web.service");
        rig.expect(Stop, Failed(Errno(libc::EISDIR as u8)));
        sh("rmdir /run/quorate/own/web.service");
        script("/usr/local/sbin/systemctl", "exit 1");
        rig.expect(Stop, Failed(Exit(1)));
        sh("rmdir /run/systemd/system");
        rig.expect(Stop, Failed(NotInstalled));
        rig.assume(false);
        rig.expect(Probe, Failed(NotInstalled));
        rig.expect(Stop, Done);
    });
}

/// Without its source, nothing could show that a container has kept the file system, or that fsck works on it.
#[test]
fn a_mount_unit_is_not_free_while_systemd_does_not_name_its_source() {
    isolated(|| {
        web();
        let mut rig = Rig::new(Kind::Unit(text("srv.mount")));
        rig.task.exclusive = true;
        sh("echo inactive >/run/srv.mount.state");
        rig.expect(Probe, Done);
        script("/usr/local/sbin/systemctl", &format!("[ $3 != --property=What ] || exit 1{SYSTEMCTL}"));
        rig.expect(Probe, Failed(Exit(1)));
        rig.expect(Stop, Failed(Exit(1)));
    });
}

#[test]
fn a_unit_is_stopped_only_if_its_cgroup_is_empty() {
    isolated(|| {
        let mut rig = web();
        for (state, ignored, limit_ms) in [("inactive", "HUP", rig.limit_ms), ("failed", "TERM", 3_000)] {
            let process = process_of("web.service", ignored);
            sh(&format!("echo {state} | tee /run/web.service.state /run/web.service.after"));
            rig.expect(Probe, Found);
            rig.limit_ms = limit_ms;
            sh("umount /sys/fs/cgroup");
            assert!(rig.expect(Stop, Failed(Busy)).ends_with("cgroup2 is not mounted"));
            sh("mount --bind /run/cgroups /sys/fs/cgroup");
            rig.expect(Stop, Done);
            assert!(has_ended(&process));
            rig.expect(Probe, Done);
        }
    });
}

#[test]
fn a_unit_is_stopped_with_its_parts() {
    isolated(|| {
        let rig = web();
        let process = process_of(r"part\x2d1.service", "HUP");
        // As systemctl quotes it.
        std::fs::write("/run/web.service.more", r#"ConsistsOf=other.service "part\\x2d1.service""#.to_owned() + "\n")
            .unwrap();
        sh("echo active >/run/other.service.after");
        assert!(rig.expect(Stop, Failed(Busy)).starts_with("other.service is active"));
        sh("rm /run/other.service.after");
        rig.expect(Stop, Done);
        assert!(has_ended(&process));
    });
}

#[test]
fn a_part_of_a_part_is_stopped_and_probed() {
    isolated(|| {
        let rig = web();
        sh("cd /run; echo ConsistsOf=group.service >web.service.more; echo active >inner.service.after
            echo ConsistsOf=web.service inner.service >group.service.more");
        // A part may run by itself on a node that has never had the unit.
        sh("echo active >/run/inner.service.state");
        rig.expect(Probe, Done);
        rig.expect(Start, Done);
        assert!(rig.expect(Stop, Failed(Busy)).starts_with("inner.service is active"));
        rig.expect(Probe, Found);
        sh("rm /run/inner.service.after");
        rig.expect(Stop, Done);
    });
}

#[test]
fn a_unit_whose_daemon_may_be_elsewhere_is_not_stopped_by_a_stop_command_that_fails() {
    isolated(|| {
        let rig = web();
        sh("echo ConsistsOf=part.service >/run/web.service.more");
        // A process in the cgroup need not be the daemon.
        let _helper = process_of("web.service", "HUP");
        for unit in ["web.service", "part.service"] {
            sh(&format!("echo failed >/run/{unit}.after"));
            rig.expect(Start, Done);
            rig.expect(Stop, Done);

            sh(&format!("echo RemainAfterExit=yes >>/run/{unit}.more"));
            rig.expect(Start, Done);
            rig.expect(Stop, Done);

            sh(&format!("echo ExecStop=stop >>/run/{unit}.more; rm /run/calls"));
            rig.expect(Start, Done);
            assert!(rig.expect(Stop, Failed(Busy)).contains(&format!("`systemctl reset-failed {unit}`")));
            assert!(!read("/run/calls").contains("reset-failed"));
            rig.expect(Probe, Failed(Busy));
            sh(&format!("rm /run/{unit}.after; echo inactive >/run/{unit}.state"));
            rig.expect(Probe, Done);
        }
    });
}

#[test]
fn such_a_unit_may_have_left_a_daemon_unless_its_start_has_failed() {
    isolated(|| {
        let mut rig = web();
        sh("printf 'RemainAfterExit=yes\\nExecStop=stop\\nActiveState=failed\\n' >/run/web.service.more");
        rig.expect(Start, Failed(NotRunning));
        rig.expect(Stop, Done);
        rig.assume(true);
        rig.expect(Stop, Failed(Busy));
        // With `service forget` the operator says that there is none.
        rig.task.is_forgotten = true;
        rig.expect(Stop, Done);
    });
}

#[test]
fn such_a_unit_has_left_no_daemon_if_systemd_has_seen_it_die() {
    isolated(|| {
        let rig = web();
        for (kind, end, want) in [
            ("forking", "ExecMainStatus=9", Done),
            ("forking", "ExecMainStatus=0", Failed(Busy)),
            ("oneshot", "ExecMainStatus=9\nResult=signal", Failed(Busy)),
            ("simple", "ExecMainStatus=9\nResult=signal", Done),
            ("simple", "ExecMainStatus=1\nResult=exit-code", Failed(Busy)),
        ] {
            let lines = format!("RemainAfterExit=yes\nExecStop=stop\nActiveState=failed\nType={kind}\n{end}\n");
            std::fs::write("/run/web.service.more", lines).unwrap();
            rig.assume(true);
            rig.expect(Stop, want);
        }
    });
}

#[test]
fn a_stop_that_systemd_does_not_end_is_followed_by_sigkill() {
    isolated(|| {
        let rig = web();
        rig.expect(Start, Done);
        let worker = process_of("web.service", "TERM");
        sh("echo deactivating >/run/web.service.after");
        rig.expect(Stop, Failed(Busy));
        assert!(!has_ended(&worker));
        sh("rm /run/web.service.after");
        assert!(rig.expect(Stop, Done).starts_with("sent SIGKILL"));
    });
}

#[test]
fn a_check_waits_for_the_restart_of_an_admin() {
    isolated(|| {
        let rig = web();
        rig.expect(Start, Done);
        sh("echo activating >/run/web.service.state; echo Job=7 >/run/web.service.more; rm /run/calls");
        let check = rig.begin(Check);
        wait_until("the check asks again", || read("/run/calls").lines().count() >= 3);
        sh("echo active >/run/next; mv /run/next /run/web.service.state");
        check.expect(Done);

        let required = Rig::new(Kind::Requires(Required::Unit(text("web.service"))));
        sh("echo activating >/run/web.service.state; rm /run/calls");
        let check = required.begin(Check);
        wait_until("the check of a required unit asks again", || read("/run/calls").lines().count() >= 3);
        sh("echo active >/run/next; mv /run/next /run/web.service.state");
        check.expect(Done);
    });
}

#[test]
fn only_a_unit_that_ran_and_was_stopped_cleanly_waits_for_an_upgrade() {
    isolated(|| {
        let rig = web();
        sh("mount -t tmpfs none /var/lib/dpkg");
        let _lock = upgrades::install("dpkg", "own");
        for (operation, result, fault) in
            [(Start, "success", NotRunning), (Check, "signal", NotRunning), (Check, "success", Upgrading)]
        {
            sh(&format!("printf 'ActiveState=inactive\\nResult={result}\\n' >/run/web.service.more"));
            rig.expect(operation, Failed(fault));
        }
    });
}

#[test]
fn the_units_of_the_configuration_have_a_drop_in() {
    isolated(|| {
        let is_guarded = |unit| {
            let drop_in = read(&format!("/run/systemd/system.control/{unit}.d/50-quorate.conf"));
            drop_in.lines().any(|line| line == format!("AssertPathExists=/run/quorate/own/{unit}"))
        };
        let with_units = |units: [&str; 2]| service(&units.map(|unit| resource(Kind::Unit(text(unit)))));
        let lab = Lab::new("resources", 1, |cluster| configure(cluster, &with_units(["a.service", "b.service"])));
        let (guarded, node) = (|| ["a.service", "b.service", "c.service"].map(is_guarded), lab.cluster.nodes[0].id);
        Resources::new(&lab.cluster, node, true, no_guards());
        assert_eq!(guarded(), [false; 3], "an emulated node leaves the machine alone");
        let mut resources = Resources::new(&lab.cluster, node, false, no_guards());
        assert_eq!(guarded(), [true, true, false]);
        resources.follow(std::iter::empty(), &lab.cluster);
        assert_eq!(guarded(), [true, true, false], "a node that is no member supervises nothing, but guards all");

        let mut next = lab.cluster.clone();
        next.version += 1;
        configure(&mut next, &with_units(["b.service", "c.service"]));
        let mut follow = |cluster: &Cluster| {
            let spec = &ServiceSpec::of(&cluster.services.iter().next().unwrap(), cluster);
            resources.follow(
                [Supervised {
                    spec,
                    is_starting: false,
                    is_forgotten: false,
                    is_released: false,
                    is_in_repair: false,
                    stopping_by_choice: Default::default(),
                }]
                .into_iter(),
                &next,
            );
        };
        follow(&lab.cluster);
        assert_eq!(guarded(), [true, true, false], "the old services have not stopped yet");
        follow(&next);
        assert_eq!(guarded(), [false, true, true]);
        next.services = Services::NONE;
        resources.follow(std::iter::empty(), &next);
        assert_eq!(guarded(), [false; 3], "the last service was removed");
    });
}

/// Rule S10.
#[test]
fn a_required_unit_must_be_active_and_is_only_looked_at() {
    isolated(|| {
        let mut rig = web();
        rig.task.kind = Kind::Requires(Required::Unit(text("web.service")));
        for (state, want) in [("inactive", Failed(Inactive)), ("activating", Failed(Inactive)), ("active", Done)] {
            sh(&format!("echo {state} >/run/web.service.state"));
            for operation in [Probe, Start, Check] {
                rig.expect(operation, want);
            }
            rig.expect(Stop, Done);
        }
        assert!(read("/run/calls").lines().all(|call| call.starts_with("show ")));
    });
}

#[test]
fn a_required_mount_is_ordered_before_the_services_only_after_the_boot() {
    isolated(|| {
        let required = Required::Mount { directory: text("/storage"), file_system: text("") };
        let lab =
            Lab::new("resources", 1, |cluster| configure(cluster, &service(&[resource(Kind::Requires(required))])));
        let drop_in = || read("/run/systemd/system.control/storage.mount.d/50-quorate.conf");
        let mut resources = Resources::new(&lab.cluster, lab.cluster.nodes[0].id, false, no_guards());
        assert_eq!(drop_in(), "");
        resources.system_is_up();
        assert!(drop_in().ends_with("[Unit]\nBefore=quorate-services.service"));
    });
}

#[test]
fn systemd_cannot_mount_the_file_system_of_a_service() {
    isolated(|| {
        let (device, directory, none) = (text("/dev/sdb"), text("/.srv/db-1.0"), text(""));
        let mount = Kind::Mount { device, directory, file_system: text(""), options: text(""), remove: none };
        let agent =
            Kind::Agent { agent: text("heartbeat:Filesystem"), name: text(""), parameters: text("directory=/w") };
        let mut cluster = Lab::new("resources", 1, |_| ()).cluster.clone();
        configure(&mut cluster, &service(&[mount, agent].map(resource)));
        Resources::new(&cluster, cluster.nodes[0].id, false, no_guards());
        // These names are those of `systemd-escape --path`.
        for unit in [r"\x2esrv-db\x2d1.0.mount", r"\x2esrv-db\x2d1.0.automount", "w.mount"] {
            assert!(
                read(&format!("/run/systemd/system.control/{unit}.d/50-quorate.conf")).contains("ConditionPathExists")
            );
        }
    });
}

/// Guards that are never given a turn, and so start no keeper.
fn no_guards() -> Guards {
    Guards::new("/nonexistent/socket".as_ref(), "/nonexistent/records".into(), true)
}

/// The timer dump.timer and its job, as resources of one service.
fn timer_and_job(job: &str) -> [Rig; 2] {
    web();
    sh(&format!("cd /run; echo inactive | tee dump.timer.state {job}.state; echo Triggers={job} >dump.timer.more"));
    sh(&format!("echo Type=oneshot >/run/{job}.more"));
    ["dump.timer", job].map(|name| {
        let mut rig = Rig::new(Kind::Unit(text(name)));
        rig.task.triggers.push(text("dump.timer")).unwrap();
        guarded_by(&rig.task.kind).iter().for_each(|unit| Unit(unit).guard().unwrap());
        rig
    })
}

/// Asks for a start, as the timer would.
fn starts(unit: &str) -> bool {
    sh(&format!("systemctl - start - -- {unit} && echo started || true")) == "started"
}

#[test]
fn the_job_of_a_timer_runs_only_with_it_and_need_not_be_active() {
    isolated(|| {
        let [timer, job] = timer_and_job("dump.service");
        assert!(!starts("dump.service"));
        timer.expect(Start, Done);
        job.expect(Start, Done);
        assert_eq!(read("/run/dump.service.state"), "inactive", "only the timer starts it");
        for state in ["inactive", "failed", "activating"] {
            sh(&format!("echo {state} >/run/dump.service.state"));
            job.expect(Check, Done);
        }

        // The job is taken off the list of resources.
        job.expect(Stop, Done);
        assert!(starts("dump.service"));
        let process = process_of("dump.service", "INT");
        timer.expect(Stop, Done);
        assert!(has_ended(&process));
        assert_eq!(read("/run/dump.service.state"), "inactive");
        assert!(!starts("dump.service"));
    });
}

#[test]
fn a_downgrade_to_0_2_lifts_only_the_guards_of_jobs() {
    isolated(|| {
        let units = ["dump.service", "inbox.service", "dump.timer", "inbox.path", "web.service"];
        units.into_iter().for_each(|unit| Unit(unit).guard().unwrap());
        let guarded = || units.map(|unit| exists(&format!("/run/systemd/system.control/{unit}.d/50-quorate.conf")));
        sh("sh dist/debian/DEBIAN/prerm upgrade 0.20.0");
        assert_eq!(guarded(), [true; 5]);
        sh("sh dist/debian/DEBIAN/prerm upgrade 0.2.0");
        assert_eq!(guarded(), [false, false, true, true, true]);
    });
}

#[test]
fn a_job_may_have_another_name_and_come_before_its_timer() {
    isolated(|| {
        let [timer, job] = timer_and_job("backup.service");
        job.expect(Start, Done);
        timer.expect(Start, Done);
        job.expect(Check, Done);
        assert!(starts("backup.service"));
        timer.expect(Stop, Done);
        job.expect(Stop, Done);
        assert!(!starts("backup.service"));
    });
}

#[test]
fn a_daemon_is_no_job_even_if_a_timer_starts_it() {
    isolated(|| {
        let [timer, daemon] = timer_and_job("dump.service");
        sh("echo Type=notify >/run/dump.service.more");
        timer.expect(Start, Done);
        daemon.expect(Start, Done);
        timer.expect(Stop, Done);
        assert_eq!(read("/run/dump.service.state"), "active");
        sh("echo failed >/run/dump.service.state");
        daemon.expect(Check, Failed(NotRunning));
        daemon.expect(Stop, Done);
        assert!(!starts("dump.service"));
    });
}

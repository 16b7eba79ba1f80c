//! The exit codes and the environment of programs and resource agents.

use quorate::base::service::Fault::{Busy, Exit, Misconfigured, NotInstalled, NotRunning};
use quorate::base::service::Operation::{Check, Probe, Start, Stop};
use quorate::base::service::Outcome::{Done, Failed, Found};
use quorate::config::service::Kind;

use super::rig::{Rig, isolated, read, script, sh, text};

#[test]
fn a_program_speaks_the_codes_of_an_init_script() {
    isolated(|| {
        let mut rig = Rig::new(Kind::Program(text("/run/init\0argument")));
        assert!(rig.expect(Probe, Failed(NotInstalled)).starts_with("cannot run /run/init"));
        rig.expect(Stop, Done);
        rig.task.dependent = true;
        assert_eq!(rig.expect(Probe, Done), "");
        (rig.task.dependent, rig.limit_ms) = (false, 100);
        for (operation, action, status, want) in [
            (Probe, 0, 0, Found),
            (Probe, 0, 3, Done),
            (Probe, 0, 4, Failed(Exit(4))),
            (Probe, 0, 1, Done),
            (Check, 0, 3, Failed(NotRunning)),
            (Check, 0, 1, Failed(Exit(1))),
            (Start, 6, 3, Failed(Misconfigured)),
            (Stop, 1, 3, Done),
            (Stop, 1, 2, Done),
            (Stop, 0, 4, Done),
            (Stop, 1, 4, Failed(Exit(1))),
            (Stop, 1, 0, Failed(Exit(1))),
            (Stop, 0, 0, Failed(Busy)),
        ] {
            script("/run/init", &format!("[ $2 = status ] && exit {status}; exit {action}"));
            rig.assume(false);
            rig.expect(operation, want);
        }
        script("/run/init", "seq 300000; printf last >&2; kill -9 $$");
        assert_eq!(rig.expect(Start, Failed(Exit(137))), "299998\n299999\n300000\nlast");
    });
}

#[test]
fn no_earlier_resource_will_provide_a_program_of_the_system() {
    isolated(|| {
        let mut rig = Rig::new(Kind::Program(text("/usr/local/sbin/init")));
        rig.task.dependent = true;
        rig.expect(Probe, Failed(NotInstalled));
        // Nor will one make it executable.
        sh("touch /usr/local/sbin/init");
        rig.expect(Probe, Failed(NotInstalled));
        sh("ln -sf /srv/shared/init /usr/local/sbin/init");
        rig.expect(Probe, Done);
    });
}

#[test]
fn a_resource_agent_gets_its_environment_and_speaks_its_codes() {
    isolated(|| {
        let mut rig =
            Rig::new(Kind::Agent { agent: text("lab:thing"), name: text(""), parameters: text("a=b=c d\0e=") });
        rig.task.dependent = true;
        rig.expect(Probe, Failed(NotInstalled));
        for (operation, code, want, called) in [
            (Probe, 7, Done, "monitor 0"),
            (Probe, 5, Done, "monitor 0"),
            (Probe, 0, Found, "monitor 0"),
            (Start, 2, Failed(Misconfigured), "start 0"),
            (Check, 190, Done, "monitor 5000"),
            (Check, 7, Failed(NotRunning), "monitor 5000"),
            (Stop, 1, Failed(Exit(1)), "monitor 0"),
        ] {
            let shows = "$1 $OCF_RESKEY_CRM_meta_interval $OCF_RESOURCE_INSTANCE $OCF_RESKEY_a";
            script("/run/ocf/resource.d/lab/thing", &format!("echo {shows} >$HA_RSCTMP/call; exit {code}"));
            rig.assume(false);
            rig.expect(operation, want);
            assert_eq!(read("/run/resource-agents/call"), format!("{called} web-1 b=c d"));
        }
    });
}

#[test]
fn a_resource_agent_cleans_up_after_a_crash_before_it_starts() {
    isolated(|| {
        let rig = Rig::new(Kind::Agent { agent: text("lab:thing"), name: text(""), parameters: text("") });
        script("/run/ocf/resource.d/lab/thing", "echo $1 >>/run/calls; [ $1 != monitor ]");
        rig.expect(Probe, Done);
        rig.expect(Start, Done);
        assert_eq!(read("/run/calls"), "monitor\nmonitor\nstop\nstart");
        rig.expect(Probe, Failed(Exit(1)));
        rig.expect(Stop, Done);
    });
}

#[test]
fn a_daemon_that_may_have_begun_before_its_mount_is_stopped_by_the_start() {
    isolated(|| {
        script("/run/init", "[ $1 = status ] || echo $1 >>/run/calls; . /run/$1");
        sh("echo 'touch /run/daemon' >/run/start; echo '[ -e /run/daemon ] || exit 3' >/run/status");
        for (mount, was_found, stop, outcome, calls) in [
            ("none", false, "rm /run/daemon", Done, "start"),
            ("own", true, "rm /run/daemon", Done, "start"),
            ("own", false, "rm /run/daemon", Done, "stop\nstart"),
            ("required", true, "rm /run/daemon", Done, "stop\nstart"),
            ("own", false, "exit 1", Failed(Exit(1)), "stop"),
            ("own", false, "exit 0", Failed(Busy), "stop\nstart"),
        ] {
            sh(&format!("touch /run/daemon; echo '{stop}' >/run/stop; : >/run/calls"));
            let mut rig = Rig::new(Kind::Program(text("/run/init")));
            rig.task.mounts.extend((mount == "own").then(|| [text("/run/disk"), text("/run/www")]));
            rig.task.requires_a_mount = mount == "required";
            if was_found {
                rig.expect(Probe, Found);
            }
            rig.expect(Start, outcome);
            assert_eq!(read("/run/calls"), calls, "{mount} mount, found: {was_found}");
            if outcome == Done {
                // A stop that is called off is followed by a start of what still runs.
                rig.expect(Start, Done);
                assert_eq!(read("/run/calls"), format!("{calls}\nstart"));
            }
        }
    });
}

#[test]
fn a_start_behind_a_mount_needs_no_good_stop_of_a_dead_daemon_or_a_trusted_script() {
    isolated(|| {
        for (trust_stop, status, calls) in [(false, 1, "start"), (true, 0, "stop\nstart")] {
            sh(": >/run/calls");
            script("/run/init", &format!("[ $1 != status ] || exit {status}; echo $1 >>/run/calls; [ $1 = start ]"));
            let mut rig = Rig::new(Kind::Program(text("/run/init")));
            (rig.task.requires_a_mount, rig.task.trust_stop) = (true, trust_stop);
            rig.expect(Start, Done);
            assert_eq!(read("/run/calls"), calls);
        }
    });
}

#[test]
fn a_stray_that_outlives_a_successful_stop_is_left_alone_unless_it_could_do_harm() {
    isolated(|| {
        for (stop_code, change, want) in [
            (0, (|_| ()) as fn(&mut Rig), Done),
            (1, |_| (), Failed(Exit(1))),
            (0, |rig| rig.task.exclusive = true, Failed(Busy)),
            (0, |rig| _ = rig.expect(Start, Done), Failed(Busy)),
        ] {
            script("/run/init", &format!("[ $1 != stop ] || exit {stop_code}"));
            let mut rig = Rig::new(Kind::Program(text("/run/init")));
            rig.expect(Probe, Found);
            change(&mut rig);
            rig.limit_ms = 300;
            rig.expect(Stop, want);
        }
    });
}

#[test]
fn a_check_asks_a_healthy_daemon_once() {
    isolated(|| {
        script("/run/init", "echo $1 >>/run/calls");
        Rig::new(Kind::Program(text("/run/init"))).expect(Check, Done);
        assert_eq!(read("/run/calls"), "status");
    });
}

#[test]
fn one_failed_status_of_a_daemon_that_may_be_alive_is_no_failed_check() {
    isolated(|| {
        script("/run/init", "[ -e /run/asked ] || { touch /run/asked; exit 3; }");
        Rig::new(Kind::Program(text("/run/init"))).expect(Check, Done);
    });
}

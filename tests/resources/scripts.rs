//! The kinds that run other programs. A script stands in for systemctl; the VMs have the real one.

use quorate::base::service::Fault::{Busy, Exit, Misconfigured, NotInstalled, NotRunning};
use quorate::base::service::Operation::{Check, Probe, Start, Stop};
use quorate::base::service::Outcome::{Done, Failed, Found};
use quorate::config::service::Kind;
use quorate::resource::unit::Unit;

use super::rig::{Rig, exists, isolated, read, script, sh, text};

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
            (Check, 0, 1, Failed(NotRunning)),
            (Start, 6, 3, Failed(Misconfigured)),
            (Stop, 1, 3, Done),
            (Stop, 1, 4, Failed(Exit(1))),
            (Stop, 1, 0, Failed(Exit(1))),
            (Stop, 0, 0, Failed(Busy)),
        ] {
            script("/run/init", &format!("[ $2 = status ] && exit {status}; exit {action}"));
            rig.expect(operation, want);
        }
        script("/run/init", "seq 300000; printf last >&2; kill -9 $$");
        assert_eq!(rig.expect(Start, Failed(Exit(137))), "299998\n299999\n300000\nlast");
    });
}

#[test]
fn a_resource_agent_gets_its_environment_and_speaks_its_codes() {
    isolated(|| {
        let mut rig = Rig::new(Kind::Agent { agent: text("lab:thing"), parameters: text("a=b=c d\0e=") });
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
            rig.expect(operation, want);
            assert_eq!(read("/run/resource-agents/call"), format!("{called} web-1 b=c d"));
        }
    });
}

#[test]
fn a_resource_agent_cleans_up_after_a_crash_before_it_starts() {
    isolated(|| {
        let mut rig = Rig::new(Kind::Agent { agent: text("lab:thing"), parameters: text("") });
        script("/run/ocf/resource.d/lab/thing", "echo $1 >>/run/calls; [ $1 != monitor ]");
        rig.expect(Probe, Done);
        rig.expect(Start, Done);
        assert_eq!(read("/run/calls"), "monitor\nmonitor\nstop\nstart");
        rig.task.active = true;
        rig.expect(Probe, Failed(Exit(1)));
    });
}

const SYSTEMCTL: &str = r#"
own=$(sed -n s/AssertPathExists=//p /run/systemd/system.control/$5.d/*.conf)
[ -e "$own" ] && may=may || may=barred
echo $2 $may $3 >>/run/calls
case $2 in
start) [ $may = may ] && echo active >/run/state;;
stop) [ -e /run/stubborn ] || echo inactive >/run/state;;
show) printf 'LoadState=loaded\nActiveState=%s\nInvocationID=abc\nMainPID=1\n' $(cat /run/state);;
esac"#;

#[test]
fn a_unit_may_start_only_between_its_start_and_its_stop() {
    isolated(|| {
        let mut rig = Rig::new(Kind::Unit(text("web.service")));
        Unit("web.service").guard().unwrap();
        rig.expect(Probe, Failed(NotInstalled));
        rig.expect(Stop, Done);
        script("/usr/local/sbin/systemctl", SYSTEMCTL);
        sh("mkdir /run/systemd/system /run/systemd/units; echo inactive >/run/state");
        rig.expect(Probe, Done);
        rig.expect(Start, Done);
        rig.expect(Probe, Found);
        sh("ln -s abc /run/systemd/units/invocation:web.service; rm /run/calls");
        rig.expect(Check, Done);
        assert!(!exists("/run/calls"), "a check of a healthy unit runs no program");

        sh("rm /run/systemd/units/*; echo deactivating >/run/state; touch /run/stubborn");
        assert!(rig.expect(Check, Failed(NotRunning)).starts_with("web.service is deactivating"));
        sh("rm /run/calls");
        rig.expect(Stop, Failed(Busy));
        assert!(read("/run/calls").starts_with("stop barred --job-mode=replace"));
        sh("rm /run/stubborn /run/calls");
        rig.task.shutting_down = true;
        rig.expect(Stop, Done);
        let calls = read("/run/calls");
        assert!(calls.starts_with("stop barred --job-mode=ignore-dependencies") && calls.contains("reset-failed"));
    });
}

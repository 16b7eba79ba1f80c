//! Services in the configuration: their encoding, their limits, warnings, and the preview of a change. The refusals are
//! in `tables/config.txt`.

use std::assert_matches;

use quorate::admin::change::preview::{missing_resources, preview, renames_that_start};
use quorate::admin::text::difference::differences;
use quorate::admin::text::services::warnings;
use quorate::api::report::Services;
use quorate::base::limits::{ALL_RESOURCES_MAX, BLOB_BYTES_MAX, NODES_MAX, SERVICES_MAX};
use quorate::config::schema::text;
use quorate::config::{Cluster, Format, blob, show};
use serde_json::json;

use crate::agent::apply::apply;
use crate::config::commands::{quorate, write};
use crate::support::dir::TestDir;
use crate::support::lab::{Lab, tolerate_stalls};
use crate::support::text::unwrapped;

const EVERY_KEY: &str = "[[service]]\nname = 'web'\nnodes = ['my-vm2', 'my-vm1']\nfailback = true\napart_from = \
    ['db']\n\
    restarts = 0\nrestart_window_ms = 5000\nresource = [{ kind = 'lvm', group = 'g' },\
    { kind = 'mount', device = '/dev/g/w', directory = '/w', type = 'xfs', options = 'ro', remove = ['a/b', 'c'] },\
    { kind = 'address', address = 'fd00::50/64', interface = 'eth1' }, { kind = 'unit', unit = 'a@b.service' },\
    { kind = 'agent', agent = 'p:t', parameters = ['a=\"b c\"', 'd='] }, { kind = 'port', port = 80, stop_ms = 700 }]\n\
    [[service]]\nname = 'db'\nresource = [{ kind = 'program', program = '/bin/db', arguments = ['-v'], trust_stop = \
    true }]\n";

fn file(nodes: usize, services: &str) -> String {
    let mut text = format!("[cluster]\nname = 'c'\nkey = '{}'\n", "ab".repeat(32));
    text += &format!("[qdisk]\ndevice = 'lun:1'\nlabel = 'q'\nsigning_key = '{}'\n", "cd".repeat(32));
    text += "[[data]]\ndevice = 'lun:0'\n";
    for id in 1..=nodes {
        text += &format!("[[node]]\nid = {id}\nname = 'my-vm{id}'\naddresses = ['10.0.0.{id}', 'fd01::{id}']\n");
    }
    text + services
}

fn cluster(services: &str) -> Cluster {
    text::cluster(&file(3, services)).unwrap()
}

/// Puts the keys of `file` back into the output of `show`.
fn with_keys(shown: &str) -> String {
    shown.replacen("(set)", &"ab".repeat(32), 1).replacen("(set)", &"cd".repeat(32), 1)
}

fn encoded(cluster: &Cluster) -> Vec<u8> {
    blob::encode(cluster, &mut [0; BLOB_BYTES_MAX]).unwrap().to_vec()
}

/// A service with one port.
fn service(name: &str, port: u16, keys: &str) -> String {
    format!("[[service]]\nname = '{name}'\n{keys}\nresource = [{{ kind = 'port', port = {port} }}]\n")
}

#[test]
fn every_key_survives_show() {
    let mut shown = String::new();
    show::toml(&cluster(EVERY_KEY), &mut shown).unwrap();
    assert_eq!(text::cluster(&with_keys(&shown)), Ok(cluster(EVERY_KEY)), "{shown}");
}

/// With a correct checksum, altered services are either refused or as valid as those from a file.
#[test]
fn every_byte_of_the_services_is_validated() {
    let good = encoded(&cluster(EVERY_KEY));
    let end = good.len() - 4;
    for at in encoded(&cluster("")).len() - 4..end {
        for byte in [0, 9, b'/', 0x80, 0xff] {
            let mut bad = good.clone();
            bad[at] = byte;
            let crc = crc::Crc::<u32>::new(&crc::CRC_32_ISCSI).checksum(&bad[..end]);
            bad[end..].copy_from_slice(&crc.to_le_bytes());
            let Ok(cluster) = blob::decode(&bad) else { continue };
            let mut shown = String::new();
            show::toml(&cluster, &mut shown).unwrap();
            let again = text::cluster(&with_keys(&shown)).unwrap();
            assert!(encoded(&again) == bad, "byte {at} = {byte}:\n{shown}");
        }
    }
}

/// All services with all resources, of the kind that has the most keys. Its devices do not exist.
fn most_services(nodes: usize, padding: usize, stop_ms: u32) -> String {
    let nodes: Vec<_> = (1..=nodes).map(|id| format!("my-vm{id}")).collect();
    let (mut text, padding) = (String::new(), "x".repeat(padding));
    for s in 0..SERVICES_MAX {
        let others: Vec<_> = (0..s).map(|other| format!("s{other}")).collect();
        text += &format!("[[service]]\nname = 's{s}'\nnodes = {nodes:?}\napart_from = {others:?}\n");
        for r in 0..ALL_RESOURCES_MAX / SERVICES_MAX {
            text += &format!(
                "[[service.resource]]\nkind = 'mount'\ndevice = '/proc/d{s}.{r}'\ndirectory = '/proc/m{s}.{r}'\n\
                 type = 'ext4'\noptions = 'noatime'\nremove = ['a', '{padding}']\nstop_ms = {stop_ms}\n"
            );
        }
    }
    text
}

/// The commands run in processes of their own, whose heap has a fixed size.
#[test]
fn the_most_services_pass_every_command() {
    let dir = TestDir::new("most-services");
    let toml = write(&dir, "most", &file(NODES_MAX, &most_services(16, 42, 5000)), 0o600);
    let (code, out, err) = quorate(&["check", &toml]);
    assert!(code == Some(0) && out.contains("Service s15: mount, mount, "), "{out}{err}");
    let blob = format!("{toml}.blob");
    assert_eq!(quorate(&["compile", &toml, "-o", &blob]).0, Some(0));
    let shown = quorate(&["show", &blob]).1;
    assert!(shown.len() < quorate::api::socket::ANSWER_BYTES_MAX);
    let shown = write(&dir, "shown", &with_keys(&shown), 0o600);
    assert_eq!(quorate(&["diff", &toml, &shown]), (Some(0), String::new(), String::new()));

    let probes = format!("[[qdisk.heuristic]]\nkind = 'program'\ntarget = '/{}'\n", "h".repeat(239)).repeat(16);
    let long = "k".repeat(56);
    for (text, why) in [
        (file(3, &most_services(3, 60, 5000)), "the services take more than 28960 bytes"),
        (file(NODES_MAX, &most_services(16, 51, 5000)) + &probes, "has more than 32768 bytes"),
        (format!("{long} = [{}]", "'abcde',".repeat(8100)), "more than 6144 values"),
        (format!("{}a = 1", "abcdefg.".repeat(8100)), "max recursion depth"),
        (format!("{long}.{long}.a = 1"), "such a long name"),
        ((0..2700).map(|n| format!("[[t{n:018}]]\n")).collect(), "unknown name"),
    ] {
        let (code, _, err) = quorate(&["diff", &blob, &write(&dir, "large", &text, 0o600)]);
        assert_matches!(code, Some(1 | 5), "{why}: {err}");
        let (code, _, err) = quorate(&["check", &write(&dir, "large", &text, 0o600)]);
        assert!(code == Some(5) && unwrapped(&err).contains(why), "{why}: {err}");
    }
}

#[test]
fn a_service_has_room_for_32_resources_and_an_agent_for_1_kib_of_parameters() {
    let read = |services: usize, resources: usize, bytes: usize| {
        let service = |s: usize| {
            let agent = format!("{{ kind = 'agent', agent = 'a:b{s}', parameters = ['c={}'] }}", "d".repeat(bytes - 2));
            let ports: String =
                (1..resources).map(|r| format!(", {{ kind = 'port', port = {} }}", s * 99 + r)).collect();
            format!("[[service]]\nname = 's{s}'\nresource = [{agent}{ports}]\n")
        };
        text::cluster(&file(3, &(0..services).map(service).collect::<String>())).err().map(|error| error.what)
    };
    assert_eq!(read(8, 32, 1024), None);
    assert!(read(9, 32, 1024).unwrap().contains("at most 256"));
    assert!(read(1, 33, 1024).unwrap().contains("at most 32"));
    assert!(read(1, 32, 1025).unwrap().contains("at most 1024"));
}

#[test]
fn the_most_services_are_changed_in_a_running_cluster() {
    let services = |stop_ms| cluster(&most_services(2, 34, stop_ms)).services;
    let lab = Lab::new("most-services", 2, |cluster| {
        cluster.services = services(5000);
        tolerate_stalls(cluster);
    });
    let _agents = lab.start_all();
    let (code, printed) = apply(&lab, &Cluster { version: 2, services: services(6000), ..lab.cluster.clone() }, "120");
    assert!(code == Some(0) && printed.contains("service[s15].resource[8].stop_ms: 5000 -> 6000"), "{printed}");

    let services =
        cluster("[[service]]\nname = 'new'\nresource = [{ kind = 'unit', unit = 'no-such.service' }]").services;
    let (code, printed) = apply(&lab, &Cluster { version: 3, services, ..lab.cluster.clone() }, "120");
    assert!(code == Some(5) && printed.contains("/etc/quorate/allowed: `unit no-such.service`"), "{printed}");
}

#[test]
fn apply_tells_what_has_become_of_the_services() {
    let lab = Lab::new("apply-services", 2, tolerate_stalls);
    // As an init script, this always says that its daemon is not running.
    let script = "[[service]]\nname = 'a'\nresource = [{ kind = 'program', program = '/bin/false' }]";
    let with =
        |version, services: &str| Cluster { version, services: cluster(services).services, ..lab.cluster.clone() };
    lab.write_config("config", &with(1, script));
    let _agents = lab.start_all();
    let (code, _, printed) = lab.quorate(1, &["config", "apply", &lab.write_config("same", &with(1, ""))]);
    assert!(code == Some(5) && unwrapped(&printed).contains("needs a higher version"), "before it asks: {printed}");
    let (code, printed) = apply(&lab, &with(2, &script.replace("'a'", "'b'")), "120");
    assert!(code == Some(1) && printed.contains("program /bin/false did not start (exit code 1)"), "{printed}");
}

#[test]
fn services_are_compared_by_name() {
    let before = cluster(&(service("a", 1, "") + &service("b", 2, "")));
    let after = cluster(&(service("b", 3, "") + &service("a", 1, "")));
    assert_eq!(
        differences(&before, &after),
        ["service[b].resource[1].port: 2 -> 3", "order of services: a, b -> b, a"]
    );
}

#[test]
fn an_optional_resource_has_little_time_to_start_unless_the_file_says_otherwise() {
    let slow = |_: &_| Some(text::Advice { timeouts_ms: [1_200_000; 3], ..text::Advice::default() });
    for (keys, start_ms) in
        [("", 1_200_000), ("optional = true", 15_000), ("optional = true\nstart_ms = 40000", 40_000)]
    {
        let port = "[[service]]\nname = 's'\n[[service.resource]]\nkind = 'port'\nport = 1";
        let services = format!("{port}\n[[service.resource]]\nkind = 'unit'\nunit = 'a.service'\n{keys}");
        let cluster = text::advised(&file(2, &services), slow).unwrap();
        assert_eq!(cluster.services.iter().next().unwrap().resources.iter().last().unwrap().start_ms, start_ms);
    }
}

#[test]
fn likely_mistakes_get_a_warning() {
    let reported = |services: &str| {
        let cluster = cluster(services);
        cluster.services.iter().flat_map(|service| warnings(&service, &cluster)).collect::<Vec<_>>()
    };
    assert!(reported(EVERY_KEY).is_empty());
    assert!(reported(&EVERY_KEY.replace("fd00::50/64', interface = 'eth1'", "fd01::50/64'")).is_empty());
    for (old, new, warning) in [
        ("'my-vm2', ", "", "cannot fail over"),
        ("group = 'g'", "group = 'g', check_timeout_ms = 5000", "raise check_timeout_ms"),
        ("group = 'g'", "group = 'other'", "group = \"g\" before the mount"),
        ("fd00::50/64', interface = 'eth1'", "fd00::50/64'", "check it for a typo"),
        ("a@b", "postgresql", "name the instance"),
        ("{ kind = 'lvm'", "{ kind = 'unit', unit = 'x.service' }, { kind = 'lvm'", "starts before a mount"),
        ("p:t", "systemd:nginx", "write kind = \"unit\""),
    ] {
        let reported = reported(&EVERY_KEY.replace(old, new));
        assert!(reported.len() == 1 && reported[0].contains(warning), "{new}: {reported:?}");
    }
}

#[test]
fn a_password_gets_a_warning_only_where_others_can_read_it() {
    let services = EVERY_KEY.replace("'d='", "'password=x'");
    for (format, console, want) in [
        (Format::Two, "", &["travels in clear"][..]),
        (Format::Three, "", &[]),
        (Format::Three, "[console]\nread_group = 4\n", &["`read_group` can read"]),
    ] {
        let cluster = Cluster { format, ..cluster(&format!("{console}{services}")) };
        let found: Vec<_> = cluster.services.iter().flat_map(|service| warnings(&service, &cluster)).collect();
        assert!(found.len() == want.len() && want.iter().all(|words| found[0].contains(words)), "{found:?}");
    }
}

/// A report of services, in which the members that `json` leaves out show nothing special.
fn completed(json: &str) -> Services {
    let mut report: serde_json::Value = serde_json::from_str(json).unwrap();
    for service in report["services"].as_array_mut().unwrap() {
        let mut whole =
            json!({"state": "", "failback": false, "strays": [], "tainted": [], "warned": [], "obstacles": []});
        whole.as_object_mut().unwrap().append(service.as_object_mut().unwrap());
        *service = whole;
    }
    serde_json::from_value(json!({"drained": [], "outdated": [], "services": report["services"]})).unwrap()
}

#[test]
fn the_preview_names_every_start_stop_and_move() {
    let json = r#"{"services":[{"name":"a","owner":"my-vm1","enabled":true,"frozen":false},
        {"name":"b","owner":"my-vm1","enabled":true,"frozen":false,"moved_to":null}]}"#;
    let reported = |second: &str, json: &str| {
        let with = |second: &str| cluster(&(service("a", 1, "") + second));
        preview(&with(&service("b", 2, "")), &with(second), &completed(json)).join(" ")
    };
    let frozen = json.replace("false", "true");
    let moved = json.replace("null", "\"my-vm1\"");
    let waiting = json.replace("\"my-vm1\"", "null");
    let stopped = waiting.replace("true", "false");
    let unknown = waiting.replace("\"owner\"", "\"state\":\"unknown\",\"owner\"");
    let failback = "nodes = ['my-vm2', 'my-vm1']\nfailback = true";
    assert_eq!(reported(&service("b", 2, ""), json), "");
    let warned = json.replace("null", "null,\"warned\":[2]");
    assert!(reported(&service("b", 2, "nodes = ['my-vm2']"), &warned).contains("b may fail to start on my-vm2."));
    assert!(!reported(&service("b", 2, "nodes = ['my-vm3']"), &warned).contains("Warning"));
    for (second, json, want) in [
        (service("c", 2, ""), json, "Service b will be stopped on my-vm1 and removed. Service c will be started."),
        (service("b", 3, ""), json, "Service b will be restarted, because its resources change"),
        (service("b", 3, ""), &frozen, "Service b is frozen; once thawed, it will be restarted"),
        (service("b", 3, ""), &waiting, "Service b will be started if"),
        (service("b", 3, ""), &unknown, "Service b may be restarted"),
        (service("b", 3, ""), &stopped, "No running service"),
        (service("b", 2, "nodes = ['my-vm2']"), json, "Service b will be stopped on my-vm1, which is no longer listed"),
        (service("b", 2, "nodes = ['my-vm2', 'my-vm1']"), json, "No running service"),
        (service("b", 2, failback), json, "Service b will be moved from my-vm1 if a preferred"),
        (service("b", 2, failback), &moved, "No running service"),
        (service("b", 2, "apart_from = ['a']"), json, "Service b will be moved from my-vm1, apart from a,"),
    ] {
        let reported = reported(&second, json);
        assert!(reported.starts_with(want), "{second}: {reported}");
    }
}

#[test]
fn the_preview_names_the_resources_that_a_change_restarts() {
    let with = |ports: &[u16]| {
        let resources: Vec<String> = ports.iter().map(|port| format!("{{ kind = 'port', port = {port} }}")).collect();
        cluster(&format!("[[service]]\nname = 'a'\nresource = [{}]", resources.join(", ")))
    };
    let whole = "restarted, because its resources change (it runs on my-vm1)";
    for (ports, version, want) in [
        (&[1, 2, 3][..], "0.3.0", "changed without a restart: my-vm1 starts port 3"),
        (&[1], "0.3.0", "changed without a restart: my-vm1 stops port 2"),
        (&[1, 3], "0.3.0", "restarted in part: my-vm1 stops port 2, starts port 3, and keeps the earlier resources"),
        (&[3, 2], "0.3.0", whole),
        (&[1, 2, 3], "0.2.0", whole),
    ] {
        let state = json!({"name": "a", "owner": "my-vm1", "owner_version": version, "enabled": true, "frozen": false});
        let present = completed(&json!({ "services": [state] }).to_string());
        assert_eq!(preview(&with(&[1, 2]), &with(ports), &present), [format!("Service a will be {want}.")]);
    }
}

#[test]
fn a_stopped_service_is_not_renamed_beside_an_agent_that_would_start_it() {
    let (running, next) = (cluster(&service("a", 1, "")), cluster(&service("b", 1, "")));
    for (version, is_enabled, refusals) in [("0.2.0", false, 1), ("0.2.0", true, 0), ("0.3.0", false, 0)] {
        let nodes = json!({ "nodes": [{ "id": 2, "name": "my-vm2", "state": "online", "version": version }] });
        let present = json!({ "services": [{ "name": "a", "enabled": is_enabled, "frozen": false }] });
        let (nodes, present) = (serde_json::from_value(nodes).unwrap(), completed(&present.to_string()));
        assert_eq!(renames_that_start(&running, &next, &present, &nodes).len(), refusals, "{version} {is_enabled}");
    }
}

#[test]
fn a_resource_that_this_machine_lacks_is_named() {
    namespace_with_systemctl(|| {
        let nodes = r#"{"nodes":[{"id":1,"name":"my-vm1","state":"online","member":true,"local":true}]}"#;
        let present = r#"{"services":[{"name":"a","owner":"my-vm1","enabled":true,"frozen":false}]}"#;
        for (keys, want) in [
            ("kind = 'program', program = '/bin/sh'", ""),
            ("kind = 'unit', unit = 'known.service'", ""),
            ("kind = 'requires', directory = '/proc'", ""),
            ("kind = 'program', program = '/bin/typo'", "my-vm1 has no /bin/typo."),
            ("kind = 'address', address = '192.0.2.9/24'", "my-vm1 has no IP address in the network of 192.0.2.9."),
            (
                "kind = 'address', address = '192.0.2.9/24', interface = 'typo0'",
                "my-vm1 has no network interface typo0.",
            ),
            ("kind = 'address', address = '192.0.2.9/24', interface = 'lo'", ""),
            ("kind = 'unit', unit = 'typo.service'", "my-vm1 has no typo.service."),
            ("kind = 'requires', directory = '/typo'", "my-vm1 has no file system on /typo."),
        ] {
            let next = format!("[[service]]\nname = 'a'\nresource = [{{ {keys} }}, {{ kind = 'port', port = 1 }}]");
            let (present, nodes) = (completed(present), serde_json::from_str(nodes).unwrap());
            let named = missing_resources(&cluster(&service("a", 1, "")), &cluster(&next), &present, &nodes).concat();
            assert_eq!(named.split_once("again: ").unwrap_or_default().1, want, "{keys}");
        }
    });
}

/// Runs the test with a stand-in for systemctl that knows one unit.
fn namespace_with_systemctl(test: impl FnOnce()) {
    let systemctl = "case $4 in known.service) echo LoadState=loaded;; *) echo LoadState=not-found;; esac";
    let setup = format!(
        "mount -t tmpfs none /usr/local/sbin; PATH=/usr/local/sbin:$PATH
         printf '%s\\n' '#!/bin/sh' '{systemctl}' | install /dev/stdin /usr/local/sbin/systemctl"
    );
    if crate::support::namespace::inside(&setup) {
        test();
    }
}

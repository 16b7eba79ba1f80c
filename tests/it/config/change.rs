//! Changes of the configuration that a running cluster may make. Agent and core check them independently.

use quorate::base::limits::BLOB_BYTES_MAX;
use quorate::base::{ConfigStamp, Key, NodeId};
use quorate::cluster::Settings;
use quorate::config::build::Loopback;
use quorate::config::console::Password;
use quorate::config::{Cluster, DataDisk, Demand, Format, Login, NextSecrets, blob, change, secrets};

fn node(id: u8) -> NodeId {
    NodeId::new(id).unwrap()
}

fn cluster(nodes: u8) -> Cluster {
    let plan = Loopback { name: "a", id: 1, nodes, first_port: 9000, key: [7; 32], data: "data", qdisk: Some("q") };
    let mut cluster = plan.cluster().unwrap();
    // The votes are stored on the disk, so adding a node does not change them.
    cluster.qdisk.as_mut().unwrap().votes = 2;
    cluster
}

/// The setting that the agent refuses, empty if it accepts the change; and whether the core accepts it.
fn judged(before: &Cluster, after: &Cluster) -> (String, bool) {
    let place = match change::allowed(before, after, node(1)) {
        Ok(()) => String::new(),
        Err(why) => why.to_string().split(':').next().unwrap().to_string(),
    };
    (place, Settings::from_cluster(before).may_become(&Settings::from_cluster(after), node(1)))
}

type Edit = fn(&mut Cluster);

#[test]
fn a_refused_change_is_named_by_its_place() {
    let before = cluster(3);
    // The last field says whether the core can detect the change. It knows no names, keys or devices.
    let cases: [(&str, Edit, bool); 11] = [
        ("cluster.version", |new| new.version -= 1, true),
        ("cluster", |new| new.name = "b".try_into().unwrap(), false),
        ("cluster.port", |new| new.port += 1, false),
        ("qdisk", |new| new.qdisk.as_mut().unwrap().device = "other".try_into().unwrap(), false),
        ("fencing", |new| new.fencing.abort = Demand::Preferred, true),
        ("cluster.wait_for_all", |new| new.wait_for_all = !new.wait_for_all, true),
        ("qdisk.signing_key", |new| new.qdisk.as_mut().unwrap().signing_key[0] ^= 1, false),
        ("qdisk", |new| new.qdisk = None, true),
        ("node", |new| new.nodes.retain(|one| one.id != node(1)), true),
        ("node 2", |new| new.nodes[1].name = "other".try_into().unwrap(), false),
        ("timing.max_pause_ms", |new| new.timing.heartbeat_ms *= 5, false),
    ];
    for (place, edit, core) in cases {
        let mut after = before.clone();
        after.version += 1;
        edit(&mut after);
        let (named, taken) = judged(&before, &after);
        assert_eq!(named, place);
        assert!(!(core && taken), "{place}: the core would accept it");
    }
}

#[test]
fn data_disks_keep_their_ids_and_one_of_them_stays() {
    let with = |disks: &str| {
        let disk = |word: &str| {
            let (device, id) = word.split_once('=').map_or((word, None), |(device, id)| (device, id.parse().ok()));
            DataDisk { id, wwid: None, device: device.try_into().unwrap() }
        };
        Cluster { data: disks.split(' ').map(disk).collect(), ..cluster(3) }
    };
    for (after, refusal) in [
        ("lun:1 lun:2 lun:3 lun:4", ""),
        ("lun:1 lun:3=3", ""),
        ("lun:2=2 lun:9=64", ""),
        ("lun:1 lun:3", "data[2].id: lun:3 has id 3 in the running cluster, and would get 2"),
        ("lun:1 lun:2 lun:4", "data[3].id: lun:4 would get the id of lun:3"),
        ("lun:1 lun:2 lun:3-part1=4", "data[3].device: lun:3-part1 is on the LUN of the data disk lun:3"),
        ("lun:4=4", "data: none of the present data disks would stay"),
    ] {
        let said = change::step(&with("lun:1 lun:2 lun:3"), &with(after)).err().map(|why| why.to_string());
        let said = said.unwrap_or_default();
        assert!(said.starts_with(refusal) && said.is_empty() == refusal.is_empty(), "{after}: {said}");
    }
}

#[test]
fn other_changes_are_accepted() {
    let before = cluster(3);
    let cases: [Edit; 9] = [
        |_| (),
        |new| new.fencing.queued_writes_ms = 20_000,
        |new| new.fencing.trust_abort = !new.fencing.trust_abort,
        |new| *new = Cluster { version: new.version, ..cluster(4) },
        |new| new.nodes.truncate(2),
        |new| new.nodes[2].votes = 3,
        |new| new.timing.max_pause_ms += 200,
        |new| new.workload = quorate::config::Workload::Nothing,
        |new| {
            let password = Password { iterations: 10_000, salt: [1; 16], hash: [2; 32] };
            new.console.login = Some(Login { password, idle_s: 60 });
        },
    ];
    for edit in cases {
        let mut after = before.clone();
        after.version += 1;
        edit(&mut after);
        assert_eq!(judged(&before, &after), (String::new(), true));
    }
}

#[test]
fn settings_for_the_next_boot_do_not_change_at_once() {
    let (mut running, mut next) = (cluster(3), cluster(4));
    next.version += 1;
    next.workload = quorate::config::Workload::Program("/bin/true".try_into().unwrap());
    let booted = running.workload.clone();
    assert_ne!(booted, next.workload);
    change::take_over(&mut running, &next);
    assert_eq!(running, Cluster { workload: booted, ..next });
}

#[test]
fn a_new_key_must_name_the_present_one_as_previous() {
    let before = cluster(3);
    let mut after = Cluster { version: before.version + 1, key: [8; 32], ..before.clone() };
    assert_eq!(judged(&before, &after).0, "cluster.previous_key");
    after.previous_key = Some([9; 32]);
    assert_eq!(judged(&before, &after).0, "cluster.previous_key", "another one");
    after.previous_key = Some(before.key);
    assert_eq!(judged(&before, &after), (String::new(), true));
    let without = Cluster { version: after.version + 1, previous_key: None, ..after.clone() };
    assert_eq!(judged(&after, &without), (String::new(), true), "the next change removes it");
}

#[test]
fn configurations_with_different_keys_have_different_stamps() {
    let before = cluster(3);
    let after = Cluster { key: [8; 32], ..before.clone() };
    assert_ne!(Settings::from_cluster(&before).stamp(), Settings::from_cluster(&after).stamp());
}

/// The bytes that a reader with the key `[9; 32]` gets.
fn covered(cluster: &Cluster) -> Vec<u8> {
    let (stamp, mut bytes) = (Settings::from_cluster(cluster).stamp(), vec![0; BLOB_BYTES_MAX]);
    let length = secrets::cover(&mut cluster.clone(), &Key::new(&[9; 32]), stamp, &mut bytes).unwrap();
    bytes[..length].to_vec()
}

#[test]
fn a_configuration_is_sent_without_readable_secrets() {
    for format in [Format::Two, Format::Three] {
        let mut open = Cluster { format, previous_key: Some([9; 32]), ..cluster(3) };
        let password = Password { iterations: 10_000, salt: [1; 16], hash: [5; 32] };
        open.console.login = Some(Login { password, idle_s: 600 });
        let (stamp, mut bytes) = (Settings::from_cluster(&open).stamp(), covered(&open));
        assert!(!bytes.windows(8).any(|window| [[7; 8], [9; 8], [5; 8]].iter().any(|secret| window == secret)));
        if format == Format::Two {
            // If both keys were encrypted with one pad, their difference would be visible.
            let hidden = blob::decode(&bytes).unwrap();
            assert!((0..32).any(|at| hidden.key[at] ^ hidden.previous_key.unwrap()[at] != 7 ^ 9));
        }
        assert_ne!(secrets::uncover(&mut bytes, &Key::new(&[7; 32]), stamp), Ok(Some(open.clone())));
        assert_eq!(secrets::uncover(&mut bytes, &Key::new(&[9; 32]), stamp), Ok(Some(open)));
    }
}

/// A stamp does not cover the console's settings.
#[test]
fn configurations_with_one_stamp_share_no_nonce() {
    let (one, mut other) = (cluster(3), cluster(3));
    other.console.read_group = Some(4);
    assert_eq!(Settings::from_cluster(&one).stamp(), Settings::from_cluster(&other).stamp());
    assert_ne!(covered(&one)[12..36], covered(&other)[12..36]);
    assert_eq!(covered(&one), covered(&one), "all nodes write the same copy");
}

#[test]
fn format_3_is_taken_only_whole_and_encrypted() {
    let (open, key) = (cluster(3), Key::new(&[9; 32]));
    let (stamp, good) = (Settings::from_cluster(&open).stamp(), covered(&open));
    let is_taken = |bytes: &[u8], stamp| matches!(secrets::uncover(&mut bytes.to_vec(), &key, stamp), Ok(Some(_)));
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1;
        assert!(!is_taken(&bad, stamp) && !is_taken(&good[..at], stamp), "byte {at}");
    }
    assert!(is_taken(&good, stamp) && !is_taken(&good, ConfigStamp { version: 9, ..stamp }));
    assert!(!is_taken(blob::encode(&open, &mut [0; BLOB_BYTES_MAX]).unwrap(), stamp));
}

#[test]
fn secrets_change_without_the_previous_one_only_on_a_node_that_was_given_them() {
    let (before, next) = (cluster(3), NextSecrets { key: [8; 32], signing_key: [9; 32] });
    let mut after = Cluster { version: 2, key: next.key, ..before.clone() };
    after.qdisk.as_mut().unwrap().signing_key = next.signing_key;
    let refusal = |after: &Cluster, next| {
        let refusal = change::allowed_with(&before, after, node(1), Some(&next));
        assert_eq!(change::may_catch_up(&before, after, node(1), Some(&next)), refusal);
        refusal.err().map(|why| why.path.to_string())
    };
    assert_eq!((refusal(&after, next), judged(&before, &after)), (None, ("cluster.previous_key".into(), true)));
    assert_eq!(refusal(&after, NextSecrets { key: [1; 32], ..next }).unwrap(), "cluster.previous_key");
    assert_eq!(refusal(&after, NextSecrets { signing_key: [1; 32], ..next }).unwrap(), "qdisk.signing_key");
    let [before, after] = [before.clone(), after].map(|cluster| Cluster { format: Format::Two, ..cluster });
    assert!(change::allowed_with(&before, &after, node(1), Some(&next)).is_err(), "format 2 would send them");
}

#[test]
fn a_dropped_secret_is_not_accepted_again() {
    let again = Cluster { version: 2, previous_key: Some([6; 32]), ..cluster(3) };
    assert_eq!(judged(&cluster(3), &again).0, "cluster.previous_key");
    assert_eq!(judged(&Cluster { version: 1, ..again.clone() }, &again).0, "");
}

#[test]
fn the_next_secrets_follow_a_blob_without_changing_it() {
    let next = NextSecrets { key: [8; 32], signing_key: [9; 32] };
    let plain = blob::encode(&cluster(3), &mut [0; BLOB_BYTES_MAX]).unwrap().to_vec();
    let file = [&plain[..], &next.record(), &[0; 99]].concat();
    assert_eq!((blob::decode(&file), blob::fingerprint(&file)), (Ok(cluster(3)), blob::fingerprint(&plain)));
    assert_eq!((NextSecrets::in_file(&file), NextSecrets::in_file(&plain)), (Some(next), None));
    for at in plain.len()..plain.len() + next.record().len() {
        let mut bad = file.clone();
        bad[at] ^= 1;
        assert_eq!((NextSecrets::in_file(&bad), NextSecrets::in_file(&file[..at])), (None, None), "byte {at}");
    }
}

#[test]
fn a_secret_travels_only_under_one_that_its_configuration_names() {
    let [old, new] = [[7; 32], [8; 32]].map(|key| Key::new(&key));
    let next = Cluster { key: [8; 32], ..cluster(3) };
    assert!(secrets::key_for_peer(&next, &old) == new);
    assert!(secrets::key_for_peer(&Cluster { previous_key: Some([7; 32]), ..next }, &old) == old);
}

#[test]
fn the_votes_of_the_quorum_disk_change_with_the_nodes() {
    let (before, mut after) = (cluster(3), cluster(2));
    after.version += 1;
    after.qdisk.as_mut().unwrap().votes = 1;
    assert_eq!(judged(&before, &after), (String::new(), true));
}

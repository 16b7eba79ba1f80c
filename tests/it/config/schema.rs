//! Configurations: which are accepted, their encoding, and the message of every refusal (`tables/config.txt`).

use quorate::base::limits::{BLOB_BYTES_MAX, COMMAND_BYTES_MAX, HEURISTICS_MAX, HOOKS_MAX, MOUNTS_MAX, PATH_BYTES_MAX};
use quorate::cluster::Settings;
use quorate::config::build::Loopback;
use quorate::config::console::Password;
use quorate::config::hook::{Kind, Kinds};
use quorate::config::schema::text::{self, TextError};
use quorate::config::{Cluster, Console, Demand, Heuristic, Hook, Login, Mount, Probe, Workload, blob, change, show};

fn five_node() -> String {
    // The messages in the table are about devices given by path as well as by LUN.
    let text = std::fs::read_to_string("configs/five-node.toml").unwrap();
    text.replace("\"lun:0\"", "\"/dev/sda\"").replace("\"lun:1\"", "\"/dev/sdb\"")
}

/// Parses a configuration. The error names the location, the reason and the remedy.
fn check(written: &str) -> Result<Cluster, String> {
    text::cluster(written).map_err(|TextError { what, .. }| what)
}

/// The votes of the acceptance run.
#[test]
fn the_five_node_cluster_has_the_documented_votes() {
    let cluster = check(&five_node()).unwrap();
    assert_eq!((cluster.expected_votes(), cluster.quorum(), cluster.node_votes()), (9, 5, 5));
    let qdisk = cluster.qdisk.as_ref().unwrap();
    assert_eq!((qdisk.votes, qdisk.min_score, qdisk.full_score()), (4, 1, 2));
    assert_eq!(cluster.id.0, 0x63d2);
    assert_eq!((cluster.fencing.abort, cluster.fencing.persist), (Demand::Required, Demand::Required));
    let third = cluster.node_by_mac([0x52, 0x54, 0, 0, 0, 3]).unwrap();
    assert_eq!((third.name.as_str(), third.addresses[0].port, third.addresses[0].prefix), ("my-vm3", 5405, 24));
}

#[test]
fn shipped_configurations_are_accepted_and_survive_encoding() {
    let mut seen = 0;
    for entry in std::fs::read_dir("configs").unwrap() {
        let path = entry.unwrap().path();
        let cluster = check(&std::fs::read_to_string(&path).unwrap()).unwrap_or_else(|e| panic!("{path:?}: {e}"));
        let mut buffer = [0; BLOB_BYTES_MAX];
        let bytes = blob::encode(&cluster, &mut buffer).unwrap();
        assert_eq!(blob::decode(bytes).unwrap(), cluster);
        seen += 1;
    }
    assert!(seen >= 8);
}

#[test]
fn a_compiled_configuration_has_golden_bytes() {
    let cluster = check(include_str!("../../data/samples/pinned.toml")).unwrap();
    crate::support::samples::golden("config-compiled", blob::encode(&cluster, &mut [0; BLOB_BYTES_MAX]).unwrap());
}

/// The comments in these files state the votes.
#[test]
fn shipped_configurations_have_the_votes_in_their_comments() {
    let votes = |name: &str| {
        let cluster = check(&std::fs::read_to_string(format!("configs/{name}.toml")).unwrap()).unwrap();
        let qdisk = cluster.qdisk.as_ref().map_or(0, |qdisk| qdisk.votes);
        (cluster.node_votes(), qdisk, cluster.expected_votes(), cluster.quorum())
    };
    assert_eq!(votes("two-node"), (2, 1, 3, 2));
    assert_eq!(votes("three-node-no-qdisk"), (3, 0, 3, 2));
    assert_eq!(votes("weighted"), (6, 5, 11, 6));
    assert_eq!(votes("embedded"), (5, 4, 9, 5));
    assert_eq!(votes("sixteen-node"), (16, 15, 31, 16));
    assert_eq!(votes("two-data-disks"), (3, 2, 5, 3));
}

#[test]
fn damaged_blobs_are_refused() {
    let mut buffer = [0; BLOB_BYTES_MAX];
    let good = blob::encode(&check(&five_node()).unwrap(), &mut buffer).unwrap().to_vec();
    for at in 0..good.len() {
        // The checksum also covers the two reserved bytes.
        let mut bad = good.clone();
        bad[at] ^= 1;
        assert!(blob::decode(&bad).is_err(), "corruption of byte {at} was not detected");
        assert!(blob::decode(&good[..at]).is_err(), "a blob truncated to {at} bytes was accepted");
    }
    let mut other = good.clone();
    other[4] = 1;
    assert_eq!(blob::decode(&other), Err(blob::BlobError::Version(1)));
    // These files are the source of a blob, not a blob.
    for file in ["configs/five-node.toml", "configs/two-node.toml"] {
        let text = std::fs::read(file).unwrap();
        assert_eq!(blob::decode(&text), Err(blob::BlobError::Text), "{file}");
    }
    assert_eq!(blob::decode(&[0; 512]), Err(blob::BlobError::Magic));
    let mut swapped = check(&five_node()).unwrap();
    swapped.nodes.swap(0, 1);
    assert_eq!(blob::encode(&swapped, &mut [0; BLOB_BYTES_MAX]), Err(blob::BlobError::Order));
    let mut padded = good.clone();
    padded.resize(good.len() + 100, 0);
    assert!(blob::decode(&padded).is_ok());
}

/// The buffer is large enough for the largest possible configuration.
#[test]
fn the_largest_configuration_can_be_encoded() {
    let mut text = String::from("[cluster]\nname = \"");
    text.push_str(&"c".repeat(32));
    text.push_str(&format!(
        "\"\nkey = \"{}\"\n[qdisk]\ndevice = \"/{}\"\nlabel = \"{}\"\nsigning_key = \"{}\"\n",
        "f".repeat(64),
        "q".repeat(95),
        "l".repeat(64),
        "e".repeat(64)
    ));
    for _ in 0..HEURISTICS_MAX {
        let line = "x".repeat(COMMAND_BYTES_MAX);
        text.push_str(&format!(
            "[[qdisk.heuristic]]\nkind = \"program\"\nshell = true\ntarget = \"{line}\"\nscore = 4000\ninterval_ms = \
             60000\ntko = 100\n"
        ));
    }
    for n in 1..=4 {
        text.push_str(&format!("[[data]]\ndevice = \"/{}{n}\"\n", "d".repeat(94)));
    }
    for n in 1..=64 {
        text.push_str(&format!(
            "[[node]]\nid = {n}\nname = \"{}{n:02}\"\nvotes = 500\naddresses = [\"[fd00::{n:x}]:65534\", \
             \"[fd01::{n:x}]:65534\"]\nmac = \"52:54:00:ff:ff:{n:02x}\"\n",
            "n".repeat(30)
        ));
    }
    for n in 1..=MOUNTS_MAX {
        text.push_str(&format!(
            "[[mount]]\ndevice = \"/{0}{n}\"\ndirectory = \"/{0}{n}\"\ntype = \"squashfs\"\noptions = \"{1}\"\n",
            "m".repeat(94),
            "o".repeat(PATH_BYTES_MAX)
        ));
    }
    text.push_str(&format!("[workload]\nprogram = \"/{}\"\n", "p".repeat(COMMAND_BYTES_MAX - 1)));
    let hook = format!("[[hook]]\nprogram = \"/{}\"\ntimeout_ms = 300000\n", "h".repeat(COMMAND_BYTES_MAX - 1));
    text.push_str(&hook.repeat(HOOKS_MAX));
    let hash = format!("pbkdf2-sha256$2000000${}${}", "f".repeat(32), "f".repeat(64));
    text.push_str(&format!("[console]\npassword = \"{hash}\"\nidle_s = 86400\nread_group = 4294967294\n"));
    let cluster = check(&text).unwrap();
    let mut buffer = [0; BLOB_BYTES_MAX];
    blob::encode(&cluster, &mut buffer).unwrap();
    assert_eq!(blob::encode(&cluster, &mut [0; 100]), Err(blob::BlobError::Full));
}

#[test]
fn nodes_are_sorted_by_id() {
    let swapped = five_node().replace("id = 1\n", "id = 64\n");
    let ids: Vec<u8> = check(&swapped).unwrap().nodes.iter().map(|node| node.id.get()).collect();
    assert_eq!(ids, [2, 3, 4, 5, 64]);
}

/// Every kind of probe with its defaults. The configured text is also the displayed one.
#[test]
fn heuristics_of_every_kind_survive_encoding() {
    for (table, want, shown) in [
        ("kind = \"ping\"\ntarget = \"fd00::fe\"", Probe::Ping("fd00::fe".parse().unwrap()), "fd00::fe"),
        ("kind = \"tcp\"\ntarget = \"[fd00::fe]:22\"", Probe::Tcp("[fd00::fe]:22".parse().unwrap()), "[fd00::fe]:22"),
        ("kind = \"link\"\ntarget = \"eth0\"", Probe::Link("eth0".try_into().unwrap()), "eth0"),
        ("kind = \"disk\"\ntarget = \"lun:2\"", Probe::Disk("lun:2".try_into().unwrap()), "lun:2"),
        (
            "kind = \"program\"\ntarget = \"/bin/check\"\narguments = [\"two words\", \"\"]",
            Probe::Program("/bin/check\0two words\0".try_into().unwrap()),
            "as configured",
        ),
        (
            "kind = \"program\"\ntarget = \"test -e /run/uplink\"\nshell = true",
            Probe::Shell("test -e /run/uplink".try_into().unwrap()),
            "as configured",
        ),
    ] {
        let cluster = check(&five_node().replace("kind = \"ping\"\ntarget = \"10.0.0.254\"", table)).unwrap();
        let qdisk = cluster.qdisk.as_ref().unwrap();
        let Heuristic { probe, score, interval_ms, timeout_ms, tko } = &qdisk.heuristics[0];
        assert_eq!((probe, probe.to_string().as_str()), (&want, shown));
        assert_eq!((score, interval_ms, timeout_ms, tko, qdisk.reboot_on_low_score), (&2, &2000, &2000, &3, false));
        let mut buffer = [0; BLOB_BYTES_MAX];
        assert_eq!(blob::decode(blob::encode(&cluster, &mut buffer).unwrap()).unwrap(), cluster);
    }
    let short = check(&five_node().replace("score = 2", "interval_ms = 500")).unwrap().qdisk.unwrap();
    assert_eq!((short.heuristics[0].timeout_ms, short.min_score), (500, 1), "the timeout follows the interval");
}

/// Mounts and workload concern only this node, so the core does not see them.
#[test]
fn mounts_and_workload_are_encoded_but_not_in_the_stamp() {
    let plain = check(&five_node()).unwrap();
    assert_eq!(
        (plain.mounts.len(), &plain.workload),
        (0, &Workload::Nothing),
        "by default nothing is written to a disk"
    );
    let mounts = "[[mount]]\ndevice = \"lun:0\"\ndirectory = \"/storage\"\noptions = \"noatime\"\n\
        [[mount]]\ndevice = \"/dev/vg/lv\"\ndirectory = \"/logs\"\ntype = \"squashfs\"\n[[node]]";
    let text = five_node().replacen("[[node]]", mounts, 1);
    let cluster = check(&text).unwrap();
    let mount = |device: &str, directory: &str, kind: &str, options: &str| Mount {
        device: device.try_into().unwrap(),
        directory: directory.try_into().unwrap(),
        kind: kind.try_into().unwrap(),
        options: options.try_into().unwrap(),
    };
    let want = [mount("lun:0", "/storage", "gfs2", "noatime"), mount("/dev/vg/lv", "/logs", "squashfs", "")];
    assert_eq!(cluster.mounts[..], want);
    let program = "[workload]\nprogram = \"/bin/guest\"\narguments = [\"two words\", \"\"]\n[[node]]";
    let whole = check(&text.replacen("[[node]]", program, 1)).unwrap();
    assert_eq!(whole.workload, Workload::Program("/bin/guest\0two words\0".try_into().unwrap()));
    let mut buffer = [0; BLOB_BYTES_MAX];
    for other in [&cluster, &whole] {
        assert_eq!(blob::decode(blob::encode(other, &mut buffer).unwrap()).unwrap(), *other);
        assert_eq!(Settings::from_cluster(other).stamp(), Settings::from_cluster(&plain).stamp());
    }
}

/// An image keeps its blob when a newer binary has stricter rules.
#[test]
fn a_blob_is_checked_by_the_rules_of_the_present_version() {
    let mount = "[[mount]]\ndevice = \"lun:0\"\ndirectory = \"/storage\"\ntype = \"squashfs\"\n[[node]]";
    let cluster = check(&five_node().replacen("[[node]]", mount, 1)).unwrap();
    let mut buffer = [0; BLOB_BYTES_MAX];
    let mut old = blob::encode(&cluster, &mut buffer).unwrap().to_vec();
    let at = old.windows(8).position(|bytes| bytes == b"squashfs").unwrap();
    old[at..at + 8].copy_from_slice(b"reiserfs");
    let end = old.len() - 4;
    let crc = crc::Crc::<u32>::new(&crc::CRC_32_ISCSI).checksum(&old[..end]);
    old[end..].copy_from_slice(&crc.to_le_bytes());
    let refused = blob::decode(&old).unwrap_err().to_string();
    assert!(refused.starts_with("mount[1].type: every node would mount it, and reiserfs is destroyed"), "{refused}");
}

/// Hooks concern only this node too.
#[test]
fn hooks_are_encoded_but_not_in_the_stamp() {
    let plain = check(&five_node()).unwrap();
    let hooks = "[[hook]]\nprogram = \"/bin/tell\"\n\
        [[hook]]\non = [\"alarm\", \"quorate\"]\nprogram = \"/bin/mail\"\narguments = [\"-s\", \"\"]\ntimeout_ms = \
        500\n[[node]]";
    let cluster = check(&five_node().replacen("[[node]]", hooks, 1)).unwrap();
    let hook = |on: Kinds, command: &str, timeout_ms| Hook { on, command: command.try_into().unwrap(), timeout_ms };
    let some = Kinds::NONE.with(Kind::Quorate).with(Kind::Alarm);
    let want = [hook(Kinds::ALL, "/bin/tell", 10_000), hook(some, "/bin/mail\0-s\0", 500)];
    assert_eq!(cluster.hooks[..], want);
    let mut buffer = [0; BLOB_BYTES_MAX];
    assert_eq!(blob::decode(blob::encode(&cluster, &mut buffer).unwrap()).unwrap(), cluster);
    assert_eq!(Settings::from_cluster(&cluster).stamp(), Settings::from_cluster(&plain).stamp());
}

/// The protection of the consoles concerns only this node too.
#[test]
fn password_and_read_group_are_encoded_but_not_in_the_stamp() {
    let plain = check(&five_node()).unwrap();
    assert_eq!(plain.console, Console::OPEN);
    let written = format!("pbkdf2-sha256$600000${}${}", "0f".repeat(16), "A5".repeat(32));
    let cluster = check(&five_node().replacen(
        "[[node]]",
        &format!("[console]\npassword = \"{written}\"\nread_group = 7\n[[node]]"),
        1,
    ));
    let cluster = cluster.unwrap();
    let password = Password { iterations: 600_000, salt: [0x0f; 16], hash: [0xa5; 32] };
    assert_eq!(cluster.console, Console { login: Some(Login { password, idle_s: 600 }), read_group: Some(7) });
    let mut buffer = [0; BLOB_BYTES_MAX];
    assert_eq!(blob::decode(blob::encode(&cluster, &mut buffer).unwrap()).unwrap(), cluster);
    assert_eq!(Settings::from_cluster(&cluster).stamp(), Settings::from_cluster(&plain).stamp());
    // A running cluster accepts such a configuration, but its nodes use this part of it only after their next boot.
    let mut next = Cluster { version: 2, ..cluster };
    assert_eq!(change::allowed(&plain, &next, next.nodes[0].id), Ok(()));
    let mut running = plain.clone();
    change::take_over(&mut running, &next);
    assert_eq!((running.version, running.console), (2, Console::OPEN));
    // A blob can contain values that a file cannot.
    next.console.login.as_mut().unwrap().password.iterations = 1;
    let refused = blob::encode(&next, &mut buffer).unwrap_err().to_string();
    assert!(refused.starts_with("console.password: the hash has 1 iterations"), "{refused}");
}

/// By default, `min_score` is more than half of the full score.
#[test]
fn min_score_defaults_to_more_than_half() {
    for (scores, needed) in [(&[1][..], 1), (&[1, 1], 2), (&[1, 1, 1], 2), (&[3, 2, 1], 4)] {
        let tables = scores
            .iter()
            .map(|score| format!("[[qdisk.heuristic]]\nkind = \"link\"\ntarget = \"eth0\"\nscore = {score}\n"));
        let text = five_node().replace("min_score = 1\n", "");
        let (before, after) = text.split_once("[[qdisk.heuristic]]").unwrap();
        let nodes = &after[after.find("[[node]]").unwrap()..];
        let text = format!("{before}{}{nodes}", tables.collect::<String>());
        assert_eq!(check(&text).unwrap().qdisk.unwrap().min_score, needed, "{scores:?}");
    }
}

#[test]
fn addresses_may_be_written_in_four_ways() {
    for (written, want) in [
        ("10.0.0.1", ("10.0.0.1", 5405, 24)),
        ("10.0.0.1:17001", ("10.0.0.1", 17001, 24)),
        ("10.0.0.1/16", ("10.0.0.1", 5405, 16)),
        ("10.0.0.1:17001/8", ("10.0.0.1", 17001, 8)),
    ] {
        let cluster = check(&five_node().replace("10.0.0.1/24", written)).unwrap();
        let address = cluster.nodes[0].addresses[0];
        assert_eq!((address.ip.to_string().as_str(), address.port, address.prefix), want, "{written}");
    }
}

#[test]
fn a_loopback_cluster_is_valid() {
    let plan = Loopback {
        name: "my-cluster",
        id: 25554,
        nodes: 5,
        first_port: 17001,
        key: [7; 32],
        data: "data.img",
        qdisk: Some("qdisk.img"),
    };
    let cluster = plan.cluster().unwrap();
    assert_eq!((cluster.expected_votes(), cluster.quorum()), (9, 5));
    assert_eq!(cluster.nodes[4].addresses[0].port, 17005);
    assert_eq!(Loopback { id: 0, ..plan }.cluster().unwrap().id.0, 40372);
    let refused = Loopback { nodes: 65, ..plan }.cluster().unwrap_err().to_string();
    assert_eq!(refused, "node: 65 is not a node id; use at most 64 nodes");
    assert_eq!(Loopback { qdisk: None, ..plan }.cluster().unwrap().quorum(), 3);
}

/// Each case changes the five-node file: it replaces the lines with `-` by those with `+`, and shows the whole message.
/// `REWRITE=1 cargo test` regenerates the messages; review the difference.
#[test]
fn every_refusal_names_place_reason_and_remedy() {
    let path = "tests/data/tables/config.txt";
    let table = std::fs::read_to_string(path).unwrap();
    let mut fresh = String::new();
    for case in table.split("\n\n").map(str::trim).filter(|case| !case.is_empty()) {
        let (change, _) = case.split_once("\n----").unwrap_or((case, ""));
        let part = |sign: &str| -> String {
            let lines: Vec<&str> = change.lines().filter_map(|line| line.strip_prefix(sign)).collect();
            lines.iter().map(|line| line.trim_prefix(' ')).collect::<Vec<_>>().join("\n")
        };
        let (old, new) = (part("-"), part("+"));
        let text = five_node();
        if !change.contains("# whole file") {
            assert!(text.contains(&old) && !old.is_empty(), "no such text in the file: {old}");
        }
        let text = if old.is_empty() { new } else { text.replacen(&old, &new, 1) };
        let outcome = match text::review(&text, |_| None, &|_, _| ()).cluster {
            Ok(_) => String::from("accepted"),
            Err(mistakes) => mistakes.iter().map(TextError::to_string).collect::<Vec<_>>().join("\n"),
        };
        fresh.push_str(&format!("{change}\n----\n{outcome}\n\n"));
    }
    let fresh = format!("{}\n", fresh.trim_end());
    if std::env::var_os("REWRITE").is_some() {
        return std::fs::write(path, &fresh).unwrap();
    }
    assert!(table.trim_end() == fresh.trim_end(), "{path} differs; actual output:\n{fresh}");
}

/// The tables of docs/reference/configuration.md are generated from the list of keys. `REWRITE=1 cargo test`
/// regenerates them.
#[test]
fn the_documentation_has_every_key() {
    let path = "docs/reference/configuration.md";
    let document = std::fs::read_to_string(path).unwrap();
    let keys = text::keys();
    let mut fresh = document.clone();
    for (table, _) in keys.iter().filter(|(_, key)| key.takes.table().is_some()) {
        let mut rows = String::from("| key | value | default | meaning |\n|---|---|---|---|\n");
        let of_table = |place: &str| place.rsplit_once('.').is_some_and(|(of, _)| of == table);
        for (_, key) in keys.iter().filter(|(place, key)| of_table(place) && key.takes.table().is_none()) {
            let meaning = key.meaning.trim().replace('|', "\\|");
            rows += &format!("| `{}` | {key} | {} | {meaning} |\n", key.name, key.default);
        }
        let heading = ["## [", "## [["].map(|bracket| fresh.find(&format!("\n{bracket}{table}]")));
        let section =
            heading.into_iter().flatten().next().unwrap_or_else(|| panic!("{path} has no section for [{table}]"));
        let start = section + fresh[section..].find("\n| key |").expect("a section has a table of keys") + 1;
        let length = fresh[start..].find("\n\n").unwrap() + 1;
        fresh.replace_range(start..start + length, &rows);
    }
    if std::env::var_os("REWRITE").is_some() {
        return std::fs::write(path, &fresh).unwrap();
    }
    assert!(document == fresh, "the tables of {path} differ from src/config/tables.rs; REWRITE=1 regenerates them");
}

/// The list of keys has each default as a value and, unless it is a plain number, also in words.
#[test]
fn documented_defaults_are_in_use() {
    let least = "[cluster]\nname = \"c\"\nkey = \"KEY\"\n[[data]]\ndevice = \"lun:0\"\n\
        [qdisk]\ndevice = \"lun:1\"\nlabel = \"q\"\nsigning_key = \"SIGNING\"\n[[qdisk.heuristic]]\nkind = \
        \"link\"\ntarget = \"eth0\"\n\
        [[mount]]\ndevice = \"lun:0\"\ndirectory = \"/s\"\n[[hook]]\nprogram = \"/bin/tell\"\n[console]\npassword = \
        \"PASSWORD\"\n\
        [[node]]\nid = 1\nname = \"a\"\naddresses = [\"10.0.0.1\"]\n[[node]]\nid = 2\nname = \"b\"\naddresses = \
        [\"10.0.0.2\"]\n";
    let password = format!("pbkdf2-sha256$10000${}${}", "0f".repeat(16), "a5".repeat(32));
    let cluster = check(
        &least.replace("KEY", &"5a".repeat(32)).replace("SIGNING", &"6b".repeat(32)).replace("PASSWORD", &password),
    )
    .unwrap();
    let keys = text::keys();
    let mut compared = 0;
    show::lines(&cluster, &mut |table, line| {
        let Some((name, value)) = line else { return Ok(()) };
        let place = format!("{}.{name}", table.name);
        let (_, key) = keys.iter().find(|(known, _)| *known == place).unwrap_or_else(|| panic!("{place}"));
        let default = key.default.trim_matches('`');
        if default.parse::<u32>().is_ok() || key.default == format!("`{default}`") {
            let value = value.to_string();
            let same = value.trim_matches('"') == default || default == "interval_ms";
            assert!(same, "{place}: the list says {default}, but the effective value is {value}");
            compared += 1;
        }
        Ok(())
    })
    .unwrap();
    assert!(compared > 15, "{compared}");
}

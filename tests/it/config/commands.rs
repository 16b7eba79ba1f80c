//! `quorate config`: the TOML reader, the output of `show` and `diff`, and the import of a cluster.conf.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use quorate::api::Exit;
use quorate::cli::config::{self, Given, Imported, differences};
use quorate::config::schema::text;
use quorate::config::{Cluster, show};

use crate::support::dir::TestDir;
use crate::support::samples::Noise;
use crate::support::text::{golden, unwrapped};

const LAB_KEY: &str = "6c61622d6b65792d6e6f742d666f722d70726f64756374696f6e2d7573652121";
const LAB_KEYS: [&str; 2] = [LAB_KEY, "6c61622d6469736b2d6b65792d6e6f742d666f722d70726f64756374696f6e21"];

/// The hash of `swordfish`.
const LAB_PASSWORD: &str = "pbkdf2-sha256$10000$000102030405060708090a0b0c0d0e0f$\
    d443894a08f399faa685ee18b52a789ea548f72096078f011499730d642b5c2f";

/// Puts the keys of the example files back into the output of `show`.
fn with_keys(shown: &str) -> String {
    LAB_KEYS.iter().fold(shown.to_owned(), |text, key| text.replacen("(set)", key, 1))
}

fn configs() -> Vec<(String, String)> {
    let mut all: Vec<_> = fs::read_dir("configs")
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .map(|path| (path.display().to_string(), fs::read_to_string(&path).unwrap()))
        .collect();
    all.sort();
    assert!(all.len() >= 8);
    all
}

fn five_node() -> String {
    fs::read_to_string("configs/five-node.toml").unwrap()
}

/// Reads a configuration twice: as it is, and after a round trip through the crate `toml`. Both results must be equal.
/// Returns whether it was accepted.
fn both_agree(written: &str) -> bool {
    let ours = text::cluster(written);
    match toml::from_str::<toml::Table>(written) {
        Ok(table) => {
            let theirs = text::cluster(&toml::to_string(&table).unwrap());
            assert_eq!(ours.is_ok(), theirs.is_ok(), "{ours:?} or {theirs:?}? {written}");
            assert!(ours.is_err() || ours == theirs, "two readings of\n{written}");
        }
        Err(error) => assert!(ours.is_err(), "accepted, but the `toml` crate reports {error}:\n{written}"),
    }
    ours.is_ok()
}

#[test]
fn shipped_configurations_are_read_like_by_crate_toml() {
    for (path, written) in configs() {
        assert!(both_agree(&written), "{path}");
    }
}

/// Valid TOML in a form that the shipped files do not use.
#[test]
fn unusual_toml_is_read_like_by_crate_toml() {
    let rest = format!("key = '{LAB_KEY}'\n");
    for written in [
        format!(
            "\u{feff}node = [{{ id = 1, name = \"a\", addresses = [\"10.0.0.1\"] }}]\r\ndata = [{{ device = \
             \"/dev/sda\" }}]\r\n[cluster]\r\nname = 'c'\r\n{rest}"
        ),
        format!(
            "cluster.name = \"c\"\ncluster.id = 0x63_d2\n\"cluster\".{rest}data = [\n  {{ device = \"lun:0\" }}, # \
             one\n]\nnode = [\n{{ id = 0b1, name = \"\\u0061\", \"addresses\" = [ '10.0.0.1', ] }} ]\n"
        ),
        format!(
            "[[node]]\nid = 1\nname = \"\"\"\na\"\"\"\naddresses = [\"10.0.0.1\"]\n[[data]]\ndevice = \
             \"lun:0\"\n[cluster]\nname = \"c\"\n{rest}"
        ),
    ] {
        assert!(both_agree(&written), "{written}");
    }
}

/// Syntax errors and wrong names. `=>` is followed by the message.
#[test]
fn mistakes_are_reported_with_line_and_remedy() {
    let mut found = String::new();
    for (old, new) in [
        ("min_score = 1", "min_scor = 1"),
        ("min_score = 1", "minscore = 1"),
        ("min_score = 1", "quorum = 1"),
        ("min_score = 1", "min_score = \"1\""),
        ("min_score = 1", "min_score = 1.0"),
        ("min_score = 1", "min_score = 99999999999999999999"),
        ("min_score = 1", "min_score = yes"),
        ("min_score = 1", "min_score ="),
        ("min_score = 1", "min_score"),
        ("min_score = 1", "min_score = 1\nmin_score = 2"),
        ("min_score = 1", "reboot_on_low_score = 1"),
        ("kind = \"ping\"", "kind = \"pong\""),
        ("kind = \"ping\"\n", ""),
        ("label = \"myqdisk\"", "label = \"myqdisk"),
        ("label = \"myqdisk\"\n", ""),
        ("[qdisk]", "[qdsk]"),
        ("[qdisk]", "[[qdisk]]"),
        ("[[data]]", "[data]"),
        ("[cluster]", "[clust]"),
        ("name = \"my-vm3\"\n", ""),
        ("addresses = [\"10.0.0.4/24\"]", "addresses = \"10.0.0.4/24\""),
        ("addresses = [\"10.0.0.4/24\"]", "addresses = [4]"),
        ("addresses = [\"10.0.0.4/24\"]", "addresses = [[[[[[[[]]]]]]]]"),
        ("addresses = [\"10.0.0.4/24\"]", "address = [\"10.0.0.4/24\"]"),
        ("addresses = [\"10.0.0.4/24\"]", "addresses = [\"10.0.0.4\" \"10.1.0.4\"]"),
        ("id = 4", "id = 3"),
        ("id = 4", "id = 3 # ä\u{7f}"),
        ("key = \"6c61", "key = \"6c61\\q"),
        ("version = 1", "version = 1979-05-27"),
        ("[[data]]", "[console]\npasword = \"swordfish\"\n[[data]]"),
        ("[[data]]", "[console]\npassword = 17\n[[data]]"),
        ("[[data]]", "[console]\npassword = \"swordfish\"\n[[data]]"),
        ("[[data]]", "[[console]]\n[[data]]"),
        ("[[data]]", "[console]\nread_group = \"wheel\"\n[[data]]"),
        ("version = 1", "version.x.y.z = 1"),
        ("# Five", "<?xml version=\"1.0\"?>\n<cluster name=\"my-cluster\"/>\n# Five"),
    ] {
        let whole = five_node();
        assert!(whole.contains(old), "{old}");
        let written = whole.replacen(old, new, 1);
        assert!(!both_agree(&written));
        let error = text::cluster(&written).unwrap_err().to_string();
        found.push_str(&format!(
            "{} => {}\n    {error}\n",
            old.trim(),
            new.replace('\n', "; ").replace('\u{7f}', "DEL")
        ));
    }
    golden("config-mistakes.txt", &found);
}

/// The output of `show` is a valid configuration. With the key put back, it is the same one.
#[test]
fn a_shown_configuration_can_be_read_again() {
    for (path, written) in configs() {
        let cluster = text::cluster(&written).unwrap();
        let mut shown = String::new();
        show::toml(&cluster, &mut shown).unwrap();
        assert!(!shown.contains(LAB_KEY) && shown.contains("key = \"(set)\""), "{path}: the key is not shown");
        let again = text::cluster(&with_keys(&shown)).unwrap_or_else(|error| panic!("{path}: {error}\n{shown}"));
        assert!(again == cluster && differences(&again, &cluster).is_empty(), "{path}:\n{shown}");
    }
    let extras = "[workload]\nprogram = \"/bin/guest\"\narguments = [\"two words\", \"\", \"a\\\"\\\\b\"]\n\
        [[mount]]\ndevice = \"lun:0\"\ndirectory = \"/storage\"\noptions = \"noatime\"\n\
        [[hook]]\non = [\"quorate\", \"node-fenced\"]\nprogram = \"/bin/tell\"\narguments = [\"me\"]\n\
        [[hook]]\nprogram = \"/bin/log\"\ntimeout_ms = 500\n\
        [console]\npassword = \"PASSWORD\"\nread_group = 4242\n\
        [[qdisk.heuristic]]\nkind = \"program\"\ntarget = \"test -e \\\"/run/up link\\\"\"\nshell = true\n\
        [[qdisk.heuristic]]\nkind = \"tcp\"\ntarget = \"[fd00::fe]:22\"\n\
        [[qdisk.heuristic]]\nkind = \"program\"\ntarget = \"/bin/check\"\narguments = [\"-v\"]\n";
    let extras = format!("{}\n{extras}", five_node().replace("10.0.0.2/24", "10.0.0.2:17000/16"));
    let cluster = text::cluster(&extras.replace("PASSWORD", LAB_PASSWORD)).unwrap();
    let mut shown = String::new();
    show::toml(&cluster, &mut shown).unwrap();
    for part in LAB_PASSWORD.rsplit('$').take(2) {
        assert!(!shown.contains(part), "the password is not shown");
    }
    let again = shown.replace("password = \"(set)\"", &format!("password = \"{LAB_PASSWORD}\""));
    assert_eq!(text::cluster(&with_keys(&again)), Ok(cluster));
    golden("config-shown.toml", &shown);
}

#[test]
fn differences_are_listed_by_key() {
    let old = text::cluster(&five_node()).unwrap();
    let new = five_node()
        .replace("version = 1\n", "version = 2\n")
        .replace("6c61622d", "6c61622e")
        .replace("id = 3\n", "id = 6\n")
        .replace("name = \"my-vm2\"", "name = \"vm2\"\nvotes = 2")
        .replace("mac = \"52:54:00:00:00:04\"\n", "")
        .replace("device = \"lun:1\"", "device = \"label:myqdisk\"")
        .replace(
            "score = 2",
            "score = 2\n[[qdisk.heuristic]]\nkind = \"link\"\ntarget = \"eth0\"\n[timing]\nmax_pause_ms = 2900",
        )
        .replace(
            "[[data]]",
            "[fencing]\nmethod = \"watchdog\"\n[[mount]]\ndevice = \"lun:0\"\ndirectory = \"/s\"\n[[hook]]\nprogram = \
             \"/bin/tell\"\n[[data]]",
        )
        .replace("[timing]", "[timing]\nfence_timeout_ms = 30000");
    let new = text::cluster(&new).unwrap();
    let lines = differences(&old, &new);
    golden("config-differences.txt", &(lines.join("\n") + "\n"));
    assert!(differences(&new, &new).is_empty());
    assert_eq!(differences(&new, &old).len(), lines.len(), "the reverse diff has as many entries");
}

/// Neither password nor hash is shown. The other keys are compared one by one.
#[test]
fn a_changed_password_is_listed_without_its_hash() {
    let of = |table: &str| text::cluster(&five_node().replacen("[[data]]", &format!("{table}[[data]]"), 1)).unwrap();
    let (none, one) = (of(""), of(&format!("[console]\npassword = \"{LAB_PASSWORD}\"\n")));
    let other = LAB_PASSWORD.replace("$10000$", "$10001$");
    let other = of(&format!("[console]\nread_group = 7\nidle_s = 60\npassword = \"{other}\"\n"));
    let added = "console: added: password = \"(set)\", idle_s = 600";
    assert_eq!(differences(&none, &one), [added]);
    assert_eq!(differences(&one, &none), [added.replace("added", "removed")]);
    assert_eq!(
        differences(&one, &other),
        ["console.password: (set) -> a new one", "console.idle_s: 600 -> 60", "console.read_group: left out -> 7"]
    );
    assert!(differences(&one, &one).is_empty());
}

fn sample(name: &str) -> String {
    fs::read_to_string(format!("tests/data/samples/cluster-conf/{name}.conf")).unwrap()
}

fn strings(args: &[&str]) -> Vec<String> {
    args.iter().map(|arg| arg.to_string()).collect()
}

fn import(text: impl AsRef<[u8]>, given: &Given<'_>) -> Result<Imported, (Exit, String)> {
    config::import(&mut text.as_ref(), given)
}

fn reported(imported: &Imported) -> String {
    let refused = imported.refused.as_deref().unwrap_or("nothing is missing");
    format!("{}\n{refused}\n", imported.notes.join("\n"))
}

#[test]
fn cluster_conf_samples_are_imported() {
    for name in ["walkthrough", "two-node", "gfs2", "sixteen", "services"] {
        let imported = import(sample(name), &Given::default()).unwrap();
        assert!(imported.refused.is_some(), "{name}: there is no key");
        for secret in ["secret", "admin"] {
            assert!(
                !imported.toml.contains(secret) && !reported(&imported).contains(secret),
                "{name} leaks a password"
            );
        }
        golden(&format!("import-{name}.toml"), &imported.toml);
        golden(&format!("import-{name}.txt"), &reported(&imported));
    }
}

#[test]
fn an_imported_address_gets_the_prefix_of_the_nodes_network() {
    let conf = r#"<cluster name="c"><clusternodes><clusternode name="a" nodeid="1"/></clusternodes>
        <rm><service name="s"><ip address="10.0.3.9"/><ip address="10.0.4.9"/></service></rm></cluster>"#;
    let given = Given { address: &["a=10.0.0.1:5405/22".into()], ..Given::default() };
    let toml = quorate::cli::config::import(&mut conf.as_bytes(), &given).unwrap().toml;
    assert!(toml.contains("10.0.3.9/22") && toml.contains("10.0.4.9/24"), "{toml}");
}

/// With the values that cluster.conf lacks, the walkthrough's cluster becomes that of configs/five-node.toml.
#[test]
fn the_walkthrough_becomes_the_five_node_cluster() {
    let address: Vec<String> = (1..=5).map(|n| format!("my-vm{n}=10.0.0.{n}/24")).collect();
    let data = strings(&["lun:0"]);
    let given = Given { address: &address, data: &data, qdisk: Some("lun:1"), keys: Some(LAB_KEYS) };
    let imported = import(sample("walkthrough"), &given).unwrap();
    assert_eq!(imported.refused, None);
    let (ours, theirs) = (text::cluster(&five_node()).unwrap(), text::cluster(&imported.toml).unwrap());
    let lines = differences(&ours, &theirs);
    let text = lines.join("\n");
    golden("import-walkthrough-differences.txt", &(text.clone() + "\n"));
    let expected = ["cluster.id", "cluster.version", ".mac", "heuristic[1]."];
    assert!(lines.iter().all(|line| expected.iter().any(|place| line.contains(place))), "{text}");
    assert_eq!((theirs.expected_votes(), theirs.quorum()), (9, 5));
}

/// Imports a cluster.conf with these elements in <cluster>. All values that cluster.conf lacks are given, except data
/// disks. Returns the configuration and the messages.
fn become_cluster(nodes: &[&str], inside: &str) -> (Cluster, String) {
    let address: Vec<String> = nodes.iter().zip(1..).map(|(name, n)| format!("{name}=10.0.0.{n}/24")).collect();
    let given = Given { address: &address, keys: Some(LAB_KEYS), ..Given::default() };
    let list: String = nodes.iter().map(|name| format!("<clusternode name=\"{name}\"/>")).collect();
    let list =
        if inside.contains("<clusternode ") { String::new() } else { format!("<clusternodes>{list}</clusternodes>") };
    let imported = import(format!("<cluster name=\"c\">{list}{inside}</cluster>"), &given).unwrap();
    assert_eq!(imported.refused, None, "{inside}: {}", reported(&imported));
    (text::cluster(&imported.toml).unwrap(), reported(&imported))
}

const DISK: &str = "<fencedevices><fencedevice agent=\"fence_scsi\" name=\"pr\" devices=\"/dev/sdb\"/></fencedevices>";

#[test]
fn imported_nodes_keep_their_names() {
    let names = ["db_west_1", "db-west-2", "db.west.3"];
    let (cluster, _) = become_cluster(&names, DISK);
    assert!(cluster.nodes.iter().map(|node| node.name.as_str()).eq(names));
}

/// The manual of qdiskd recommended as many votes as there are nodes. A quorum disk without votes only provided the
/// score.
#[test]
fn an_imported_quorum_disk_gets_valid_votes() {
    for (written, votes, is_told) in [
        ("votes=\"3\"", 2, true),
        ("votes=\"7\"", 2, true),
        ("votes=\"0\"", 2, true),
        ("votes=\"1\"", 1, false),
        ("", 2, false),
    ] {
        let disk = format!("<cman expected_votes=\"6\"/>{DISK}<quorumd label=\"q\" {written}/>");
        let (cluster, reported) = become_cluster(&["a", "b", "c"], &disk);
        assert_eq!(cluster.qdisk.as_ref().unwrap().votes, votes, "{written}");
        assert_eq!(
            reported.contains(&format!("it gets {votes}, with which the last node continues alone")),
            is_told,
            "{reported}"
        );
        let sum = cluster.expected_votes();
        assert!(reported.contains(&format!("it is always the sum of all votes, {sum}.")), "{reported}");
    }
    let two = format!("<cman expected_votes=\"1\" two_node=\"1\"/>{DISK}<quorumd label=\"q\"/>");
    let (cluster, reported) = become_cluster(&["a", "b"], &two);
    assert_eq!((cluster.expected_votes(), cluster.quorum()), (3, 2));
    assert!(reported.contains("Not converted: cman two_node=\"1\""), "{reported}");
}

/// `ccs --addfenceinst` writes the disks into each node. If the nodes have different ones, the shared disks are
/// unknown.
#[test]
fn fence_devices_may_be_configured_per_node() {
    let node = |name: &str, fence: &str, unfence: &str| {
        format!(
            "<clusternode name=\"{name}\"><fence><method name=\"m\"><device name=\"pr\" {fence}/><device \
             name=\"ipmi\" devices=\"x\"/></method>\
             </fence><unfence><device name=\"pr\" action=\"on\" {unfence}/></unfence></clusternode>"
        )
    };
    let devices = "<fencedevice agent=\"fence_scsi\" name=\"pr\"/><fencedevice agent=\"fence_ipmilan\" name=\"ipmi\"/>";
    let (both, one) = ("devices=\"/dev/sdc,/dev/sdb\"", "devices=\"/dev/sdb\"");
    let same = format!("{}{}{devices}", node("a", both, both), node("b", one, both));
    let (cluster, reported) = become_cluster(&["a", "b"], &same);
    assert!(cluster.data.iter().map(|disk| disk.device.as_str()).eq(["/dev/sdc", "/dev/sdb"]), "{:?}", cluster.data);
    assert!(!reported.contains("devices"), "{reported}");
    for (other, unfence) in [(one, one), ("", "")] {
        let differ =
            format!("<cluster name=\"c\">{}\n{}{devices}</cluster>", node("a", both, both), node("b", other, unfence));
        let imported = import(differ, &Given::default()).unwrap();
        let reported = self::reported(&imported);
        assert!(
            reported.contains("clusternode name=\"b\" (line 2), because fence_scsi has different disks there"),
            "{reported}"
        );
        assert!(!imported.toml.contains("/dev/sd") && reported.contains("[[data]] (--data DEVICE)"), "{reported}");
    }
}

/// A cluster.conf of 900 KiB with 2000 services, of which 16 are converted. A gfs2 among their resources becomes a
/// mount.
#[test]
fn surplus_services_are_reported_in_one_line() {
    let service = |n: usize| {
        let disks: String = (0..5)
            .map(|disk| {
                format!(
                    "<fs name=\"f{n}-{disk}\" device=\"/dev/vg{n}/lv{disk}\" mountpoint=\"/m/{n}/{disk}\" \
                fstype=\"ext4\"/>\n"
                )
            })
            .collect();
        format!(
            "<service name=\"s{n}\" autostart=\"1\" recovery=\"relocate\"><ip \
             address=\"fd00::{n}:1\">{disks}</ip></service>\n"
        )
    };
    let services: String = (0..2000).map(service).collect();
    let shared =
        "<service name=\"files\"><clusterfs device=\"lun:0\" mountpoint=\"/files\" fstype=\"gfs2\"/></service>";
    let all = format!("{DISK}\n<rm>\n<resources><ip address=\"10.1.0.1\"/></resources>{services}{shared}</rm>");
    assert!(all.len() > 800 << 10);
    let (cluster, reported) = become_cluster(&["a", "b", "c"], &all);
    assert_eq!((cluster.nodes.len(), cluster.data.len(), cluster.mounts.len()), (3, 1, 1));
    assert_eq!(cluster.services.iter().count(), 32);
    assert!(
        reported.contains("service name=\"s32\" (line 195, and 1968 more), because a cluster has at most 32"),
        "{reported}"
    );
    // This needs more memory than the agent has.
    let dir = TestDir::new("config-surplus");
    let shared = "<fs name='f' device='/dev/a/b' mountpoint='/m' fstype='ext4' fsid='1' self_fence='1'/>".repeat(999);
    let conf = format!("<cluster>{}</cluster>", all.replace("<resources>", &format!("<resources>{shared}")));
    let (code, _, err) = quorate(&["import", &write(&dir, "conf", &conf, 0o600)]);
    assert!(code == Some(0) && unwrapped(&err).contains("at most 32 services"), "{err}");
}

/// A service that lacks a resource, or that rgmanager did not start, must not start here.
#[test]
fn only_complete_services_are_imported_to_run() {
    let scripts: String = (0..33).map(|n| format!("<script file='/bin/s{n}'/>")).collect();
    let more = format!("<service name='many'>{scripts}</service><service name='lost'><fs ref='none'/></service></rm>");
    let given = Given { keys: Some(LAB_KEYS), ..Given::default() };
    let imported = import(sample("services").replace("</rm>", &more), &given).unwrap();
    let cluster = text::cluster(&imported.toml).unwrap();
    assert!(cluster.services.iter().map(|service| service.name).eq(["web", "db", "homes"]));
    assert_eq!(reported(&imported).matches("Written as a comment").count(), 4);
}

#[test]
fn other_encodings_are_refused_with_a_remedy() {
    for (declared, encoding) in
        [(" encoding=\"iso-8859-15\"", "iso-8859-15"), ("", "ISO-8859-1"), (" encoding='utf-8'", "ISO-8859-1")]
    {
        let mut text = format!("<?xml version=\"1.0\"{declared}?>\n<cluster name=\"c\">\n<!-- cl").into_bytes();
        text.extend(b"\xfaster --></cluster>");
        let (exit, why) = import(text, &Given::default()).unwrap_err();
        let hint =
            format!("line 3: not a cluster.conf: this is not UTF-8; convert it with `iconv -f {encoding} -t UTF-8 ");
        assert!(exit == Exit::Config && why.starts_with(&hint), "{why}");
    }
}

#[test]
fn only_a_cluster_conf_is_imported() {
    for (text, what) in [
        ("", "line 1: not a cluster.conf: it has no <cluster> element"),
        (
            "<?xml version=\"1.0\"?>\n\n<html/>",
            "line 3: not a cluster.conf: it begins with <html> instead of <cluster>",
        ),
        ("<cluster>\n <rm>\n</cluster>", "line 3: not a cluster.conf: "),
        ("<cluster>\n <rm/>\n", "line 1: not a cluster.conf: the element <cluster> that begins here is not closed"),
        ("<cluster/><cluster/>", "line 1: not a cluster.conf: there is a second root element"),
        ("<!DOCTYPE cluster [<!ENTITY a \"b\">]><cluster/>", "line 1: not a cluster.conf: it declares a document type"),
        ("<cluster name=\"&lol;\"/>", "line 1: not a cluster.conf: <cluster>: "),
        ("<cluster name=x/>", "line 1: not a cluster.conf: <cluster>: "),
        ("<cluster name=\"a\" name=\"b\"/>", "line 1: not a cluster.conf: <cluster>: "),
    ] {
        let (exit, why) = import(text, &Given::default()).unwrap_err();
        assert!(why.starts_with(what), "{text}: {why}");
        assert_eq!(exit, Exit::Config);
    }
    let address = strings(&["nobody=10.0.0.1"]);
    let given = Given { address: &address, ..Given::default() };
    assert_eq!(import(sample("walkthrough"), &given).unwrap_err().0, Exit::Usage);
    for (large, what) in [
        (format!("<cluster>{}", "<rm>".repeat(3000)), "elements are nested more than 16 deep"),
        (
            format!("<cluster>\n<!--{}", "without an end\n".repeat(200_000)),
            "line 2: not a cluster.conf: the file has more",
        ),
    ] {
        let (_, why) = import(&large, &Given::default()).unwrap_err();
        assert!(why.contains(what), "{why}");
    }
}

/// Up to five random changes: removed, duplicated, replaced, truncated or moved bytes.
fn damage(noise: &mut Noise, text: &str) -> String {
    let mut bytes = text.as_bytes().to_vec();
    for _ in 0..=noise.below(4) {
        let at = noise.below(bytes.len());
        let end = (at + 1 + noise.below(40)).min(bytes.len());
        match noise.below(5) {
            0 => drop(bytes.drain(at..end)),
            1 => {
                let chunk = bytes[at..end].to_vec();
                let to = noise.below(bytes.len().max(1));
                bytes.splice(to..to, chunk);
            }
            2 => bytes[at] = b"\"'<>&=[]{}.#,\n\0\\/-x1\xff"[noise.below(21)],
            3 => bytes.truncate(at),
            _ => {
                let chunk: Vec<u8> = bytes.drain(at..end).collect();
                let to = noise.below(bytes.len().max(1));
                bytes.splice(to..to, chunk);
            }
        }
        if bytes.is_empty() {
            bytes.push(b'x');
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
/// Checks that a message is one short line without the key.
fn is_clear(message: &str, input: &str) {
    assert!((10..=700).contains(&message.len()), "{message:?} of\n{input}");
    // Damage can move a piece of the key into another value, which a message quotes like any wrong value.
    let has_moved = |line: &str| line.contains(&LAB_KEY[8..40]) && !line.contains(LAB_KEY) && !line.contains("key");
    let is_secret = !input.lines().any(has_moved);
    assert!(!(is_secret && message.contains(&LAB_KEY[8..40])), "the message contains the key: {message}");
    assert!(!message.contains('\n'), "more than one line: {message:?}");
}

#[test]
fn damaged_toml_gets_a_clear_message() {
    let mut noise = Noise(0x5eed);
    let (mut refused, mut with_line) = (0, 0);
    let configs = configs();
    for turn in 0..1000 {
        let damaged = damage(&mut noise, &configs[turn % configs.len()].1);
        if both_agree(&damaged) {
            continue;
        }
        refused += 1;
        let error = text::cluster(&damaged).unwrap_err();
        with_line += usize::from(error.at.is_some());
        is_clear(&error.to_string(), &damaged);
    }
    assert!(refused > 600 && with_line > refused * 9 / 10, "{refused} refused, {with_line} with a line number");
}

#[test]
fn damaged_cluster_conf_gets_a_clear_message() {
    let mut noise = Noise(0xc0ffee);
    let names = ["walkthrough", "two-node", "gfs2", "sixteen", "services"];
    let mut refused = 0;
    for turn in 0..1000 {
        let damaged = damage(&mut noise, &sample(names[turn % names.len()]));
        match import(&damaged, &Given { keys: Some(LAB_KEYS), ..Given::default() }) {
            Ok(imported) => {
                // The damaged text may still be valid XML. Then the result is valid TOML, and the refusal names the
                // location.
                imported.notes.iter().for_each(|note| assert!(note.len() > 10));
                if let Some(why) = &imported.refused {
                    assert!(!why.contains("not TOML"), "{why} in\n{}", imported.toml);
                    is_clear(why, &damaged);
                }
            }
            Err((_, why)) => {
                refused += 1;
                assert!(!why.contains("secret"), "the message contains a password: {why}");
                is_clear(&why, &damaged);
            }
        }
    }
    assert!(refused > 500, "{refused} of 1000 were refused");
}

pub fn write(dir: &TestDir, name: &str, text: &str, mode: u32) -> String {
    let path = dir.0.join(name);
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    path.display().to_string()
}

pub fn quorate(args: &[&str]) -> (Option<i32>, String, String) {
    let Output { status, stdout, stderr } =
        Command::new(env!("CARGO_BIN_EXE_quorate")).arg("config").args(args).output().unwrap();
    (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

#[test]
fn check_compile_show_diff_and_import() {
    let dir = TestDir::new("config-files");
    // A file with the key of the examples can be shown, but neither checked nor compiled.
    let example = write(&dir, "example.toml", &five_node(), 0o600);
    let out = dir.0.join("of-example").display().to_string();
    for args in [&["check", &example][..], &["compile", &example, "-o", &out]] {
        let (code, _, err) = quorate(args);
        assert!(
            code == Some(5)
                && unwrapped(&err).contains("example.toml:10:1: cluster.key: this is the public key of the example"),
            "{err}"
        );
    }
    assert!(!Path::new(&out).exists());
    assert_eq!(quorate(&["show", &example]).0, Some(0));
    let five_node = || five_node().replace("6c61622d", "abababab");
    let good = write(&dir, "good.toml", &five_node(), 0o600);
    let (code, out, err) = quorate(&["check", &good]);
    assert_eq!((code, err.as_str()), (Some(0), ""));
    let out = unwrapped(&out);
    assert!(out.contains("cluster my-cluster (25554)") && out.contains("quorum 5"), "{out}");

    let open = write(&dir, "open.toml", &five_node(), 0o644);
    let written = write(&dir, "written.toml", &five_node(), 0o620);
    let out = dir.0.join("of-open").display().to_string();
    for (args, warnings) in [
        (&["check", &open][..], 1),
        (&["check", &written], 1),
        (&["check", &good, "--after", &open], 1),
        (&["compile", &open, "-o", &out], 1),
        (&["show", &open], 1),
        (&["diff", &open, &written], 2),
        (&["diff", &good, &good], 0),
    ] {
        let (code, _, err) = quorate(args);
        assert!(code == Some(0) && unwrapped(&err).matches("chmod 600 ").count() == warnings, "{args:?}: {err}");
    }

    let bad = write(&dir, "bad.toml", &five_node().replace("min_score", "min_scor"), 0o600);
    let (code, out, err) = quorate(&["check", &bad]);
    assert_eq!((code, out.as_str()), (Some(5), ""));
    assert!(unwrapped(&err).contains("bad.toml:19:1: qdisk.min_scor: unknown name"), "{err}");

    let blob = dir.0.join("blob").display().to_string();
    assert_eq!(quorate(&["compile", &good, "-o", &blob]).0, Some(0));
    assert_eq!(fs::metadata(&blob).unwrap().permissions().mode() & 0o777, 0o600, "the file contains the key");
    let (code, out, _) = quorate(&["diff", &good, &blob]);
    assert_eq!((code, out.as_str()), (Some(0), ""), "a blob and its text are the same");
    let (code, out, _) = quorate(&["show", &blob]);
    assert!(code == Some(0) && out.contains("key = \"(set)\"") && !out.contains("abab"), "{out}");

    let grown = write(&dir, "grown.toml", &five_node().replace("version = 1", "version = 2"), 0o600);
    let same = write(&dir, "same.toml", &five_node().replace("score = 2", "score = 3"), 0o600);
    assert_eq!(quorate(&["check", &grown, "--after", &blob]).0, Some(0));
    let (code, out, err) = quorate(&["check", &same, "--after", &blob]);
    assert!(
        code == Some(5) && out == "qdisk.heuristic[1].score: 2 -> 3\n" && unwrapped(&err).contains("use 2"),
        "{out}{err}"
    );
    let (code, out, err) = quorate(&["diff", &blob, &grown]);
    assert_eq!((code, out.as_str(), err.as_str()), (Some(1), "cluster.version: 1 -> 2\n", ""));
    let (code, _, err) = quorate(&["diff", &grown, &same]);
    assert!(code == Some(1) && err.contains("cluster.version"), "{err}");

    let old = write(&dir, "old.conf", &sample("sixteen"), 0o600);
    let (code, _, err) = quorate(&["check", &old]);
    assert!(
        code == Some(5) && unwrapped(&err).contains("this is XML") && unwrapped(&err).contains("quorate config import"),
        "{err}"
    );

    let (code, _, err) = quorate(&["check", "/no/such/file"]);
    assert!(code == Some(5) && err.contains("/no/such/file: "), "{err}");
    for args in [&["chekc", &good][..], &["check"], &["diff", &good], &["check", &good, "-o", "x"], &["compile", &good]]
    {
        assert_eq!(quorate(args).0, Some(2), "{args:?}");
    }
    assert_eq!(quorate(&["compile", &good, "-o", "/no/such/folder/blob"]).0, Some(6));
    assert_eq!(quorate(&["show", "--running", "--socket", "nobody-listens-here"]).0, Some(3));

    let conf = write(&dir, "cluster.conf", &sample("walkthrough"), 0o644);
    let made = dir.0.join("made.toml").display().to_string();
    let mut args = vec!["import", &conf, "-o", &made, "--new-key", "--data", "lun:0", "--qdisk", "lun:1"];
    let addresses: Vec<String> = (1..=5).map(|n| format!("my-vm{n}=10.0.0.{n}")).collect();
    addresses.iter().for_each(|address| args.extend(["--address", address]));
    let (code, out, err) = quorate(&args);
    assert_eq!((code, out.as_str()), (Some(0), ""), "{err}");
    assert!(err.lines().all(|line| line.chars().count() <= 80), "{err}");
    // A cluster.conf has no MAC addresses.
    let (code, _, err) = quorate(&["check", &made]);
    assert!(code == Some(0) && err.contains("node[1].mac") && !err.contains("chmod"), "{err}");
}

#[test]
fn check_warns_of_a_quorum_disk_without_heuristics() {
    let dir = TestDir::new("config-no-heuristic");
    for (network, warns) in [(10, true), (127, false)] {
        let mut text = format!("[cluster]\nname = 'c'\nkey = '{}'\n", "ab".repeat(32));
        text += &format!("[qdisk]\ndevice = 'lun:1'\nlabel = 'q'\nsigning_key = '{}'\n", "cd".repeat(32));
        text += "[[data]]\ndevice = 'lun:0'\n";
        for id in 1..=2 {
            text += &format!("[[node]]\nid = {id}\nname = 'n{id}'\naddresses = ['{network}.0.0.{id}']\n");
        }
        let (code, _, err) = quorate(&["check", &write(&dir, "c.toml", &text, 0o600)]);
        assert_eq!((code, err.contains("Without a heuristic")), (Some(0), warns), "{err}");
    }
}

/// Each row: the inside of <rm>, and what the file or the notes must then say.
#[test]
fn an_import_loses_nothing_in_silence() {
    let service = |name: &str, inside: &str| format!("<service name='{name}'>{inside}</service>");
    let (script, timed) =
        ("<script file='/bin/s'/>", "<action name='stop' timeout='20m'/><action name='status' interval='2m'/>");
    let rows: [(String, &[&str]); 9] = [
        (service("a", "<ip address='10.0.0.9' monitor_link='0'/>"), &["monitor_link = false"]),
        (service("a", "<fs device='/dev/vg/lv' mountpoint='/m' options='usrquota'/>"), &["logical volume", "quotaon"]),
        (
            service("a b", &format!("<script file='/bin/s'>{timed}</script>")),
            &["Renamed to a-b", "start_ms = 600000", "stop_ms = 1200000", "check_ms = 120000"],
        ),
        (service("a", "<script file='/bin/s'><action name='stop' timeout='2h'/></script>"), &["one hour"]),
        (service("a", "<mysql shutdown_wait='5'/>"), &["stop_ms = 120000"]),
        (service("a", script) + &service("b", script), &["enable such a daemon on each node"]),
        (service("a", script) + &service("b' autostart='0", script), &["\nname = \"a\""]),
        (service("a", &format!("<clusterfs device='/dev/sdb' mountpoint='/g/'/>{script}")), &["\nkind = \"requires\""]),
        (
            service("a", "<postgres-8 config_file='/etc/postgresql/15/main/postgresql.conf'/>"),
            &["pgdata=/var/lib/postgresql/15/main"],
        ),
    ];
    let nodes = "<clusternodes><clusternode name='10.0.0.1'/></clusternodes>";
    for ((rm, wanted), agent) in rows.into_iter().zip(["fence_scsi", "fence_mpath"].iter().cycle()) {
        let conf = format!("<cluster name='c'>{nodes}{}<rm>{rm}</rm></cluster>", DISK.replace("fence_scsi", agent));
        let imported = import(conf, &Given { keys: Some(LAB_KEYS), ..Given::default() }).unwrap();
        let all = reported(&imported) + &imported.toml;
        assert!(imported.refused.is_none() && wanted.iter().all(|text| all.contains(text)), "{rm}: {all}");
    }
}

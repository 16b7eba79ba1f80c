//! `quorate config`: the TOML reader, and the output of `show` and `diff`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use quorate::admin::text::difference::differences;
use quorate::config::schema::text;
use quorate::config::show;

use crate::support::dir::TestDir;
use crate::support::samples::Noise;
use crate::support::text::{golden, unwrapped};

const LAB_KEY: &str = "6c61622d6b65792d6e6f742d666f722d70726f64756374696f6e2d7573652121";
pub(super) const LAB_KEYS: [&str; 2] = [LAB_KEY, "6c61622d6469736b2d6b65792d6e6f742d666f722d70726f64756374696f6e21"];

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

pub(super) fn sample(name: &str) -> String {
    fs::read_to_string(format!("tests/data/samples/cluster-conf/{name}.conf")).unwrap()
}

pub(super) fn five_node() -> String {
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
            "[fencing]\nqueued_writes_ms = 9000\n[[mount]]\ndevice = \"lun:0\"\ndirectory = \"/s\"\n[[hook]]\n\
             program = \"/bin/tell\"\n[[data]]",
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

/// Up to five random changes: removed, duplicated, replaced, truncated or moved bytes.
pub(super) fn damage(noise: &mut Noise, text: &str) -> String {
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
    String::from_utf8_lossy_owned(bytes)
}
/// Checks that a message is one short line without the key.
pub(super) fn is_clear(message: &str, input: &str) {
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
                && unwrapped(&err).contains("example.toml:10:1: cluster.key: this is the public secret of the example"),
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

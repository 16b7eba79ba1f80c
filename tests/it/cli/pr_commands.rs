//! `quorate pr` on an emulated disk, and its refusals.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use quorate::base::PrKey;
use quorate::drv::EmuDisk;
use quorate::scsi::cdb::{Cdb, Data};
use quorate::scsi::target::Request;
use quorate::scsi::{Held, PrCommand, PrReply};

use crate::support::text::{golden, unwrapped};

/// A file as disk, which is removed when this is dropped.
struct Scratch(PathBuf);

impl Scratch {
    fn new(name: &str) -> Scratch {
        let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("pr-{name}-{}", std::process::id()));
        fs::write(&path, [0; 4096]).unwrap();
        fs::write(path.with_added_extension("pr"), quorate::scsi::target::Target::default().to_string()).unwrap();
        Scratch(path)
    }

    /// Runs a command that asks only this agent. Other agents may run on the machine.
    fn pr_beside(&self, agent: &str, args: &str) -> (Option<i32>, String, String) {
        let mut args = args.split(' ');
        let what = args.next().unwrap();
        let Output { status, stdout, stderr } = Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(["pr", what, self.0.to_str().unwrap()])
            .args(
                ["--socket", agent]
                    .into_iter()
                    .filter(|_| !["keys", "initiators", "reservation", "capabilities"].contains(&what)),
            )
            .args(args)
            .output()
            .unwrap();
        let errors = String::from_utf8(stderr).unwrap();
        let note = format!("{}: emulated reservations, which bind no real machine\n", self.0.display());
        assert!(errors.starts_with(&note) || !status.success(), "{errors}");
        (status.code(), String::from_utf8(stdout).unwrap(), errors.replace(&note, ""))
    }

    /// Runs a command while the agent owns no disk.
    fn pr(&self, args: &str) -> (Option<i32>, String, String) {
        let (name, _) = agent(self.0.file_name().unwrap().to_str().unwrap(), owns(&[]));
        self.pr_beside(&name, args)
    }
}

/// The answer of an agent with these data disks.
fn owns(disks: &[&str]) -> String {
    format!("quorate 2 0\n{}\0", serde_json::json!({ "state": "done", "text": "", "value": disks }))
}

/// Starts a server that gives every client the same answer. Returns its socket and the requests.
fn agent(what: &str, answer: String) -> (String, Arc<Mutex<Vec<String>>>) {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("pr-{what}-{}-{number}", std::process::id()));
    let listener = UnixListener::bind(&path).unwrap();
    let asked = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&asked);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let mut line = String::new();
            let _ = BufReader::new(&stream).read_line(&mut line);
            log.lock().unwrap().push(line);
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    (path.to_str().unwrap().to_owned(), asked)
}

/// A whole session with its output.
#[test]
fn golden_session() {
    let disk = Scratch::new("session");
    let other = EmuDisk::open(&disk.0, 7).unwrap();
    let victim = PrKey(0x63d2_0005);
    let mut reported = String::new();
    for args in [
        "keys",
        "reservation",
        "capabilities",
        "register --key 0x100000063d20001 --aptpl",
        "reserve --key 0x100000063d20001 --type 1",
        "keys",
        "reservation",
        "release --key 0x100000063d20001 --type 5",
        "release --key 0x100000063d20001 --type 1",
        "preempt --key 0x100000063d20001 --victim 0x63d20005 --abort",
        "keys",
        "reserve --key 0x2",
        "unregister --key 0x2",
        "unregister --key 0x100000063d20001",
        "register --key 4711",
        "reserve --key 4711 --type 7",
        "reservation",
        "clear --key 4711",
        "keys",
    ] {
        if args.starts_with("preempt") {
            // Sent twice, because the first command returns the unit attention about the released reservation.
            let register = PrCommand::Register { key: victim, aptpl: false };
            let _ = other.execute(register);
            assert_eq!(other.execute(register), Ok(PrReply::Good));
        }
        let (code, out, err) = disk.pr(args);
        // The wrapping depends on the length of the path.
        let err = if err.is_empty() { err } else { unwrapped(&err) + "\n" };
        let text = format!("{out}{err}").replace(disk.0.to_str().unwrap(), "DISK");
        reported.push_str(&format!("$ quorate pr {args}\n{text}({})\n\n", code.unwrap()));
    }
    golden("pr-session.txt", &reported);
    assert_eq!(other.change(|target| (target.held(), target.registrations().count())).unwrap(), (None, 0));
}

#[test]
fn a_disk_reserved_by_a_cluster_is_not_changed() {
    let disk = Scratch::new("cluster");
    let node = EmuDisk::open(&disk.0, 1).unwrap();
    let key = PrKey(0x7_63d2_0001);
    node.execute(PrCommand::Register { key, aptpl: true }).unwrap();
    node.execute(PrCommand::Reserve { key }).unwrap();
    for args in ["register --key 1", "clear --key 0x763d20001", "preempt --key 1 --victim 0x763d20001"] {
        let (code, out, err) = disk.pr(args);
        assert_eq!((code, out.as_str()), (Some(1), ""), "{args}");
        assert!(
            unwrapped(&err).contains("node 1 of cluster 25554 (incarnation 7)") && err.contains("--force"),
            "{err}"
        );
    }
    assert_eq!(disk.pr("keys").0, Some(0), "read-only commands are always allowed");
    assert_eq!(disk.pr("register --key 1 --force").0, Some(0));
    let held = node.change(|target| target.held()).unwrap();
    assert_eq!(held, Some(Held { key, kind: 5 }), "nothing else has changed");
    // Without a reservation of type 5 no cluster relies on the disk.
    let free = Scratch::new("free");
    EmuDisk::open(&free.0, 1).unwrap().execute(PrCommand::Register { key, aptpl: true }).unwrap();
    assert_eq!(free.pr("register --key 1").0, Some(0));
}

/// The command asks the agent for its disks.
#[test]
fn a_disk_of_the_local_agent_is_not_changed() {
    let disk = Scratch::new("owned");
    let other = Scratch::new("other");
    let (name, asked) = agent("owner", owns(&["/no/such/disk", disk.0.to_str().unwrap()]));
    let (code, out, err) = disk.pr_beside(&name, "register --key 1");
    assert_eq!((code, out.as_str()), (Some(1), ""), "{err}");
    assert!(unwrapped(&err).contains("the local agent owns this disk"), "{err}");
    assert_eq!(other.pr_beside(&name, "register --key 1").0, Some(0), "other disks are not restricted");
    assert_eq!(disk.pr_beside(&name, "keys").0, Some(0), "read-only commands are always allowed");
    assert_eq!(disk.pr_beside(&name, "register --key 1 --force").0, Some(0));
    let forced = format!("forced register {}\n", disk.0.display());
    assert_eq!(*asked.lock().unwrap(), ["data\n", "data\n", "data\n", &forced]);
    // If the agent does not understand the question, no disk may be changed.
    let (name, _) = agent("other-version", "quorate 2 2\nthe agent does not know this request\n\0".into());
    let (code, _, err) = disk.pr_beside(&name, "register --key 1");
    assert!(code == Some(2) && unwrapped(&err).contains("--force skips this check"), "{err}");
    // Nor if its list is cut off.
    let (name, _) = agent("cut-off", owns(&[]).replace('\0', ""));
    assert_eq!(disk.pr_beside(&name, "register --key 1").0, Some(7));
    assert_eq!(disk.pr_beside("nobody-listens-here", "register --key 1").0, Some(3));
}

#[test]
fn invalid_command_lines_are_refused() {
    let disk = Scratch::new("usage");
    for args in [
        "kays",
        "register",
        "register --key 0",
        "register --key key",
        "preempt --key 1",
        "reserve --key 1 --type 2",
        "keys --backend nvme",
    ] {
        let (code, out, err) = disk.pr(args);
        assert!(code == Some(2) && out.is_empty() && err.len() > 20, "{args}: {err}");
    }
    let run = |args: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_quorate")).arg("pr").args(args).output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    let (code, err) = run(&["keys", "/no/such/disk"]);
    assert!(code == Some(6) && err.contains("/no/such/disk"), "{err}");
    // A file that is not a block device supports neither backend.
    let (code, err) = run(&["keys", "/dev/null"]);
    assert!(code == Some(6) && unwrapped(&err).contains("does not support this request"), "{err}");
}

/// Requests that only operators make, as bytes (SPC-4 6.16).
#[test]
fn requests_are_encoded_as_in_spc_4() {
    let (own, victim) = (PrKey(0x0102_0304_0506_0708), PrKey(0x1112_1314_1516_1718));
    for (request, action, kind, second) in [
        (Request::Register { existing: own, new: victim, aptpl: false }, 0, 0, victim.0),
        (Request::Reserve { key: own, kind: 8 }, 1, 8, 0),
        (Request::Release { key: own, kind: 3 }, 2, 3, 0),
        (Request::Clear { key: own }, 3, 0, 0),
        (Request::Preempt { own, victim, kind: 6, abort: false }, 4, 6, victim.0),
        (Request::Preempt { own, victim, kind: 1, abort: true }, 5, 1, victim.0),
    ] {
        let cdb = Cdb::of(&request);
        assert_eq!(cdb.bytes(), [0x5f, action, kind, 0, 0, 0, 0, 0, 24, 0], "{request:?}");
        let Data::Out(list) = cdb.data else { panic!("no list for {request:?}") };
        assert_eq!((&list[..8], &list[8..16]), (&own.0.to_be_bytes()[..], &second.to_be_bytes()[..]), "{request:?}");
        assert_eq!(list[16..], [0; 8], "{request:?}");
    }
    assert_eq!(Cdb::of(&PrCommand::ReadKeys.into()), Cdb::new(&PrCommand::ReadKeys));
}

#[test]
fn an_ordinary_file_is_no_disk() {
    let notes = Scratch::new("notes");
    let state = notes.0.with_added_extension("pr");
    fs::remove_file(&state).unwrap();
    let (code, _, err) = notes.pr("register --key 1");
    assert!(code == Some(6) && unwrapped(&err).contains("name a block device") && !state.exists(), "{err}");
}

//! The commands that query an agent: the real binary against a socket with canned replies.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use quorate::cli::CONFIRMATION;
use quorate::config::schema::text;
use quorate::ui::answer;

use crate::support::process::line::Line;
use crate::support::scene::{active, with};
use crate::support::text::{example_with_signing_key, unwrapped};

fn quorate(args: &[&str]) -> (Option<i32>, String, String) {
    quorate_in(".", args)
}

/// Runs a command in this directory. Relative paths make the output, and where it is wrapped, the same on every
/// machine.
fn quorate_in(dir: impl AsRef<Path>, args: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let Output { status, stdout, stderr } = command.current_dir(dir).args(args).output().unwrap();
    (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

/// Binds a socket. Its path contains the process id and is unique.
fn listen(what: &str) -> (String, UnixListener) {
    let path = std::env::temp_dir().join(format!("quorate-client-{what}-{}", std::process::id()));
    (path.to_str().unwrap().to_owned(), UnixListener::bind(path).unwrap())
}

/// Replies as the agent of the first release writes them. Later commands must still understand these.
const DONE: &[u8] = b"quorate 2 0\n{\"text\":\"\",\"state\":\"done\"}\n";
const WAITING: &[u8] = b"quorate 2 0\n{\"text\":\"not yet\",\"state\":\"waiting\"}\n";
const LEFT: &[u8] = b"quorate 2 0\n{\"text\":\"\",\"state\":\"done\",\"value\":{\"exits\":false}}\n";

/// Runs `config apply` on a file, against an agent that has the configuration `toml`. `shown` replaces its answer to
/// `config running`.
fn apply_to(toml: &str, shown: Option<&str>, dir: &Path, file: &str) -> (Option<i32>, String, String) {
    let (name, listener) = listen("apply");
    let (mut status, cluster) = (active(), text::cluster(toml).unwrap());
    status.config.version = cluster.version;
    let command = || {
        let result = quorate_in(dir, &["config", "apply", file, "--socket", &name]);
        // An empty request ends the agent.
        std::os::unix::net::UnixStream::connect(&name).unwrap();
        result
    };
    std::thread::scope(|scope| {
        let command = scope.spawn(command);
        for mut stream in listener.incoming().map(Result::unwrap) {
            let Some(Ok(line)) = BufReader::new(&stream).lines().next() else { break };
            assert!(!line.contains("propose") && !line.contains("apply"), "nobody has confirmed: {line}");
            let mut answer = String::new();
            with(&status, &cluster, |snapshot| answer::answer(&line, snapshot, &mut answer)).unwrap();
            let answer = shown.filter(|_| line == "config running").unwrap_or(&answer);
            stream.write_all(&[answer.as_bytes(), b"\0"].concat()).unwrap();
        }
        std::fs::remove_file(&name).unwrap();
        command.join().unwrap()
    })
}

/// Answers one request. Returns the path of the socket, and the thread that returns the request.
fn serve(what: &str, answer: &'static [u8]) -> (String, std::thread::JoinHandle<String>) {
    serve_all(what, vec![answer])
}

/// Answers as many requests as there are answers.
fn serve_all(what: &str, answers: Vec<&'static [u8]>) -> (String, std::thread::JoinHandle<String>) {
    let (name, listener) = listen(what);
    let path = name.clone();
    let server = std::thread::spawn(move || {
        let mut asked = String::new();
        for answer in answers {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(stream.try_clone().unwrap()).read_line(&mut asked).unwrap();
            stream.write_all(&[answer, if answer.is_empty() { b"" } else { b"\0" }].concat()).unwrap();
        }
        std::fs::remove_file(path).unwrap();
        asked
    });
    (name, server)
}

#[test]
fn the_exit_code_comes_from_the_answer() {
    let (name, server) = serve("ok", b"quorate 2 0\nQuorum: 5\n");
    assert_eq!(quorate(&["status", "--json", "--socket", &name]), (Some(0), "Quorum: 5\n".into(), String::new()));
    assert_eq!(server.join().unwrap(), "status json\n");
    let (name, server) = serve("console", b"quorate 2 0\n");
    assert_eq!(quorate(&["nodes", "json", "--socket", &name]).0, Some(0));
    assert_eq!(server.join().unwrap(), "nodes json\n", "as on a console");
    let (name, server) = serve("no", b"quorate 2 1\nQuorum: 5 Activity blocked\n");
    assert_eq!(quorate(&["status", "-q", "--socket", &name]), (Some(1), String::new(), String::new()));
    server.join().unwrap();
    let (name, server) = serve("permission", b"quorate 2 4\nonly root\n");
    assert_eq!(quorate(&["qdisk", "status", "--socket", &name]), (Some(4), String::new(), "only root\n".into()));
    assert_eq!(server.join().unwrap(), "qdisk\n");
}

/// The cluster is active only when the time is over. A new timeout for the second wait would reach the last answer.
#[test]
fn the_timeout_of_wait_covers_the_cluster_and_the_service() {
    let (name, listener) = listen("late");
    std::thread::spawn(move || {
        for (delay_s, answer) in [(1, DONE), (0, WAITING), (0, DONE)] {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).read_line(&mut String::new()).unwrap();
            std::thread::sleep(std::time::Duration::from_secs(delay_s));
            stream.write_all(&[answer, b"\0"].concat()).unwrap();
        }
    });
    let (code, _, error) = quorate(&["wait", "--service", "web", "--timeout", "1", "--socket", &name]);
    std::fs::remove_file(name).unwrap();
    assert_eq!((code, error.trim_end()), (Some(7), "quorate wait: timed out: not yet"));
}

/// The differences, and when they take effect, are shown before the confirmation.
#[test]
fn config_apply_shows_differences_before_it_asks() {
    let old = std::fs::read_to_string("configs/five-node.toml").unwrap();
    let extras =
        "[[mount]]\ndevice = \"lun:0\"\ndirectory = \"/s\"\n[[hook]]\non = [\"alarm\"]\nprogram = \"/bin/tell\"\n";
    let new = old.replace("version = 1\n", "version = 2\n").replace("\"myqdisk\"", "\"other\"") + extras;
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("apply-{}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    let write = |name: &str, text: &str| {
        std::fs::write(dir.join(name), text).unwrap();
        std::fs::set_permissions(dir.join(name), PermissionsExt::from_mode(0o600)).unwrap();
    };
    write("next.toml", &new);
    let (code, out, err) = apply_to(&old, None, &dir, "next.toml");
    let reported = "next.toml: version 2, 5 nodes, 9 votes expected
Differs from the running configuration:
cluster.version: 1 -> 2
qdisk.label: \"myqdisk\" -> \"other\"
Takes effect when a node's agent starts with this configuration:
mount[1]: added: device = \"lun:0\", directory = \"/s\", type = \"gfs2\", options = \"\"
hook[1]: added: program = \"/bin/tell\", on = [\"alarm\"], timeout_ms = 10000
The running cluster switches to this configuration, and no node restarts.
";
    assert_eq!((code, out.as_str()), (Some(2), reported));
    assert_eq!(err, "quorate config: no terminal to confirm on; use --yes\n");
    // The agent does not show its key, but its id reveals that the file has a different one.
    let key = &old[old.find("key = \"").unwrap() + 7..][..64];
    let other = new.replace(key, &format!("{}\"\nprevious_key = \"{key}", "ab".repeat(32)));
    write("key.toml", &other);
    let (code, out, _) = apply_to(&old, None, &dir, "key.toml");
    assert_eq!(code, Some(2));
    assert!(out.contains("\ncluster.key: (set) -> a new one\n"), "{out}");
    assert!(out.contains("\ncluster.previous_key: left out -> \"(set)\"\n"), "{out}");
    // The key id reveals a different quorum disk key.
    let signing_key = &old[old.find("signing_key = \"").unwrap() + 15..][..64];
    let other_key = &*"c2".repeat(32);
    let only_key = new.replace(key, &"ab".repeat(32));
    for (text, key, signing_differs, key_differs) in [
        (&new, signing_key, false, false),
        (&new, other_key, true, false),
        (&other, signing_key, false, true),
        (&other, other_key, true, true),
        (&only_key, signing_key, false, true),
        (&only_key, other_key, true, true),
    ] {
        write("signed.toml", &text.replace(signing_key, key));
        let (_, out, _) = apply_to(&old, None, &dir, "signed.toml");
        assert_eq!(out.contains("\nqdisk.signing_key: (set) -> a new one\n"), signing_differs, "{out}");
        assert_eq!(out.contains("\ncluster.key: (set) -> a new one\n"), key_differs, "{out}");
    }
    // Dropping the previous key is announced before the question.
    for (text, warns) in [(&other, false), (&only_key, true)] {
        write("drop.toml", &text.replace("version = 2\n", "version = 3\n"));
        let (_, _, err) = apply_to(&other, None, &dir, "drop.toml");
        assert_eq!(err.starts_with("Dropping the previous cluster secret locks out"), warns, "{err}");
    }
    // The request is still sent to an agent of a different version whose output cannot be parsed.
    let odd = "quorate 2 0\n{\"state\":\"done\",\"text\":\"new = 1\",\"value\":{\"key\":1}}";
    let (code, _, err) = apply_to(&old, Some(odd), &dir, "next.toml");
    assert!(code == Some(2) && err.starts_with("Cannot show the differences: the agent's configuration: "), "{err}");
    let (code, out, _) = quorate_in(&dir, &["config", "apply", "next.toml", "--socket", "nobody-listens-here"]);
    assert_eq!((code, out.contains("Differs")), (Some(3), false));
    std::fs::remove_dir_all(dir).unwrap();
}

/// `qdisk format` runs as root with any file that `--config` names, and the file contains the cluster key. It must warn
/// of the same permissions as the commands of `config`.
#[test]
fn format_warns_if_other_users_can_read_the_configuration() {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("open-{}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    let path = dir.join("open.toml");
    std::fs::write(&path, example_with_signing_key()).unwrap();
    for (mode, warned) in [(0o644, true), (0o640, true), (0o600, false)] {
        std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).unwrap();
        let (code, _, err) =
            quorate_in(&dir, &["qdisk", "format", "--config", "open.toml", "--device", "/nonexistent/disk", "--yes"]);
        assert_eq!(code, Some(6), "{err}");
        let same = quorate_in(&dir, &["config", "show", "open.toml"]).2;
        assert!(err.starts_with(&same), "`config show` warns with {same}, this command with {err}");
        assert_eq!(unwrapped(&same).contains("chmod 600"), warned, "{mode:o}: {same}");
    }
    std::fs::remove_dir_all(dir).unwrap();
}

#[test]
fn a_missing_agent_is_reported() {
    let (code, out, err) = quorate(&["nodes", "--socket", "nobody-listens-here"]);
    assert_eq!((code, out.as_str()), (Some(3), ""));
    assert_eq!(
        unwrapped(&err),
        "quorate: no agent is listening at /run/quorate/nobody-listens-here; start it with `quorate agent`"
    );
    let (name, server) = serve("strange", b"HTTP/1.1 400 Bad Request\n");
    assert_eq!(quorate(&["keys", "--socket", &name]).0, Some(2));
    server.join().unwrap();
    let (name, server) = serve("short", b"");
    assert_eq!(quorate(&["keys", "--socket", &name]).0, Some(3));
    server.join().unwrap();
}

/// `system down` would succeed without an agent, and setup and `pr` would take its disks for unused.
#[test]
fn an_agent_that_drops_a_client_is_still_there() {
    let (name, listener) = listen("drops");
    std::thread::scope(|scope| {
        scope.spawn(|| BufReader::new(listener.accept().unwrap().0).read_line(&mut String::new()));
        assert_eq!(quorate(&["keys", "--socket", &name]).0, Some(7));
    });
    std::fs::remove_file(name).unwrap();
}

/// A stopped agent must not block the command, whether its connection is queued or the kernel's queue is full.
#[test]
fn a_stopped_agent_blocks_no_command() {
    let (name, listener) = listen("stopped");
    rustix::net::listen(&listener, 0).unwrap();
    let reported = format!("quorate: the agent at {name} did not answer within 2 s; is it stopped?");
    for queue in ["has a place", "is full"] {
        let (code, out, err) = quorate(&["status", "--socket", &name]);
        assert_eq!((code, out, unwrapped(&err)), (Some(7), String::new(), reported.clone()), "{queue}");
    }
    std::fs::remove_file(name).unwrap();
}

#[test]
fn invalid_command_lines_exit_with_usage() {
    assert_eq!(quorate(&["reboot"]).0, Some(2));
    assert_eq!(quorate(&[]).0, Some(2));
    assert_eq!(quorate(&["agent", "--node", "65"]).0, Some(2));
    let (code, out, _) = quorate(&["help", "--all"]);
    assert_eq!(code, Some(0));
    assert!(out.contains("Exit codes") && out.contains("\n  config ") && !out.contains("read-area"), "{out}");
}

#[test]
fn every_command_knows_the_usual_options_for_help_and_version() {
    let version = format!("quorate {}\n", env!("CARGO_PKG_VERSION"));
    for args in [&["version"][..], &["-V"], &["--version"], &["status", "-V"], &["config", "check", "--version"]] {
        assert_eq!(quorate(args), (Some(0), version.clone(), String::new()), "{args:?}");
    }
    assert_eq!(quorate(&["-h"]), quorate(&["--help"]));
    for command in [&["status"][..], &["qdisk", "format"], &["config"], &["clustat"], &["cman_tool"], &["mkqdisk"]] {
        let (short, long) = (quorate(&[command, &["-h"]].concat()), quorate(&[command, &["--help"]].concat()));
        assert_eq!(short, long, "{command:?}");
        assert!(short.0 == Some(0) && short.1.to_lowercase().starts_with("usage:"), "{command:?}: {short:?}");
    }
    for tool in ["clustat", "clusvcadm", "cman_tool", "dlm_tool", "mkqdisk"] {
        let (code, out, _) = quorate(&[tool, "--version"]);
        assert!(
            code == Some(0) && out.starts_with(tool) && out.trim_end().ends_with(env!("CARGO_PKG_VERSION")),
            "{out}"
        );
    }
}

/// The agent checks a request before the user is asked to confirm it.
#[test]
fn nobody_is_asked_about_a_request_that_would_be_refused() {
    for (args, asked) in [
        (&["fence", "my-vm9"][..], "may fence my-vm9\n"),
        (&["confirm-off", "my-vm9"], "may confirm-off my-vm9\n"),
        (&["leave", "--now"], "may leave now\n"),
    ] {
        let (name, server) = serve(&format!("may-{}", args[0]), b"quorate 2 1\nNothing was done: no such node\n");
        let (code, out, err) = quorate(&[args, &["--socket", &name]].concat());
        assert_eq!((code, out.as_str()), (Some(1), ""), "{args:?}");
        assert_eq!(err, format!("quorate {}: Nothing was done: no such node\n", args[0]));
        assert_eq!(server.join().unwrap(), asked);
    }
    let (name, server) = serve("may-be", b"quorate 2 0\nThe others evict it.\n");
    let (code, out, err) = quorate(&["fence", "my-vm3", "--socket", &name]);
    server.join().unwrap();
    assert_eq!((code, out.as_str()), (Some(2), "The others evict it.\n"));
    assert_eq!(err, "quorate fence: no terminal to confirm on; use --yes\n");
}

#[test]
fn only_the_whole_word_confirms() {
    for (at, (answers, is_confirmed)) in
        [(&["yes"][..], true), (&["y", "yes"], true), (&["y", "y"], false), (&["no"], false)].into_iter().enumerate()
    {
        let (name, server) = serve(&format!("confirm-{at}"), b"quorate 2 0\nThe others evict it.\n");
        let mut line = Line::new();
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["fence", "my-vm3", "--socket", &name]).stdin(line.theirs()).stdout(line.theirs());
        let child = command.stderr(Stdio::piped()).spawn().unwrap();
        server.join().unwrap();
        for (question, answer) in [CONFIRMATION, "Type the whole word: "].iter().zip(answers) {
            line.wait(question);
            line.type_in(&format!("{answer}\n"));
        }
        // The server has ended, so a confirmed request finds no agent.
        let expected = if is_confirmed { 3 } else { 1 };
        assert_eq!(child.wait_with_output().unwrap().status.code(), Some(expected), "{answers:?}");
    }
}

#[test]
fn an_agent_without_a_valid_configuration_does_not_start() {
    let (code, _, err) = quorate(&["agent", "--config", "/nowhere"]);
    assert_eq!(code, Some(5));
    assert!(err.starts_with("quorate agent: cannot read the configuration /nowhere: No such file"), "{err}");
    let (code, _, err) = quorate(&["agent", "--config", "configs/five-node.toml"]);
    assert_eq!(code, Some(5));
    assert!(err.contains("not a compiled configuration"), "{err}");
}

#[test]
fn every_command_exits_with_a_documented_code() {
    let absent = "/nonexistent/quorate";
    let me = std::process::id().to_string();
    for (args, code) in [
        (&["agent", "--emulate", absent, "--config", absent][..], 5),
        (&["qdisk", "format", "--config", absent], 5),
        (&["qdisk", "format", "--device", absent], 2),
        (&["qdisk", "format", "--config", absent, "--timeout", "many"], 2),
        (&["qdisk", "list", absent], 6),
        (&["child", "--agent", &me, "--", "run", absent], 1),
        (&["child", "--", "run"], 2),
        (&["child", "umount", absent], 1),
        (&["mount", "--socket", absent, "/storage"], 3),
        (&["mount", "--socket", absent, "lun:0:/storage"], 3),
        (&["mount", "--socket", absent, "storage"], 2),
        (&["mount"], 2),
        (&["umount", "storage"], 2),
        (&["umount", absent], 1),
        (&["lockspaces", "--socket", absent], 3),
        (&["status", "--socket", absent], 3),
        // Standard input is not a terminal.
        (&["console", "--socket", absent], 2),
        (&["version"], 0),
        (&["stauts"], 2),
        (&["metrics", "--socket", absent], 3),
        (&["wait", "--socket", absent], 2),
        (&["wait", "--socket", absent, "--quorate", "--timeout", "0"], 7),
        // The commands of RHCS keep their exit codes: 1 for every failure, 2 for a timeout.
        (&["clustat", "--socket", absent], 1),
        (&["clustat", "--socket", absent, "-Q"], 1),
        (&["clustat", "-s", "service:db"], 1),
        (&["clustat", "-z"], 1),
        (&["clustat", "-h"], 0),
        (&["cman_tool", "--socket", absent, "status"], 1),
        (&["cman_tool", "--socket", absent, "wait", "-qt1"], 2),
        (&["cman_tool", "expected", "-e", "3"], 1),
        (&["cman_tool", "votes", "-v", "3"], 1),
        (&["cman_tool", "version", "-r"], 1),
        (&["cman_tool", "version", "-D", "-r", "7"], 1),
        (&["cman_tool", "--socket", absent, "leave", "-t", "3"], 1),
        (&["cman_tool", "--socket", absent, "leave", "now"], 1),
        (&["cman_tool", "--socket", absent, "kill"], 1),
        (&["cman_tool", "join"], 1),
        (&["cman_tool"], 1),
        (&["mkqdisk"], 1),
        (&["mkqdisk", "-c", absent], 1),
    ] {
        let (found, _, stderr) = quorate(args);
        assert_eq!(found, Some(code), "{args:?}: {stderr}");
    }
}

/// Started under the name of an old tool, the binary acts as that tool and uses its name in messages.
#[test]
fn a_link_selects_the_tool_of_rhcs() {
    let dir = std::env::temp_dir().join(format!("quorate-link-{}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    let linked = |tool: &str, args: &[&str]| {
        let link = dir.join(tool);
        if !link.exists() {
            std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_quorate"), &link).unwrap();
        }
        let Output { status, stdout, stderr } = Command::new(&link).args(args).output().unwrap();
        (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
    };
    let (name, server) = serve("link-clustat", b"quorate 2 1\n my-vm3 Offline\n");
    let answer = linked("clustat", &["--socket", &name, "-mmy-vm3"]);
    assert_eq!(answer, (Some(1), " my-vm3 Offline\n".into(), String::new()));
    assert_eq!(server.join().unwrap(), "clustat -m my-vm3\n");
    let (name, server) = serve("link-cman", b"quorate 2 0\nNode votes: 1\n");
    let answer = linked("cman_tool", &["--socket", &name, "votes"]);
    assert_eq!(answer, (Some(0), "Node votes: 1\n".into(), String::new()));
    assert_eq!(server.join().unwrap(), "cman_tool votes\n");
    let nobody = "nobody-listens-here";
    let label = format!("nobody-made-{}", std::process::id());
    for (tool, args) in [
        ("clustat", &["--socket", nobody][..]),
        ("cman_tool", &["--socket", nobody, "status"]),
        ("cman_tool", &["--socket", nobody, "kill", "-n", "3"]),
        ("cman_tool", &["--socket", nobody, "kill", "-n", "3", "-n", "4"]),
        ("cman_tool", &["--socket", nobody, "leave", "-w"]),
        ("cman_tool", &["--socket", nobody, "wait", "-t1"]),
        ("mkqdisk", &["-f", &label]),
        ("mkqdisk", &["-d", "-f", &label]),
        ("mkqdisk", &["--config", "configs/five-node.toml", "-c", "/nonexistent/disk", "-l", "one"]),
    ] {
        let (code, out, err) = linked(tool, args);
        // Warnings about the configuration come from `quorate` itself.
        let line = err.lines().rfind(|line| !line.starts_with(' ')).unwrap_or_default();
        assert!(code != Some(0) && out.is_empty() && line.starts_with(&format!("{tool}: ")), "{tool} {args:?}: {err}");
    }
    let (code, out, _) = linked("mkqdisk", &["-h"]);
    assert!(code == Some(0) && out.starts_with("usage: mkqdisk "), "{out}");
    std::fs::remove_dir_all(&dir).unwrap();
}

/// Scripts rely on the exit code of `clustat -Q` and expect no output, whatever fails.
#[test]
fn clustat_q_prints_nothing() {
    let nothing = |code| (Some(code), String::new(), String::new());
    let (name, server) = serve("q-yes", DONE);
    assert_eq!(quorate(&["clustat", "--socket", &name, "-Q"]), nothing(0));
    assert_eq!(server.join().unwrap(), "wait quorate\n");
    let (name, server) = serve("q-no", WAITING);
    assert_eq!(quorate(&["clustat", "--socket", &name, "-Q"]), nothing(1));
    server.join().unwrap();
    assert_eq!(quorate(&["clustat", "--socket", "nobody-listens-here", "-Q"]), nothing(1));
}

/// `cman_tool expected 3` would have no effect, so it must fail. The agent is not asked.
#[test]
fn surplus_arguments_are_refused() {
    for command in ["status", "nodes", "version", "expected", "votes", "wait", "kill", "services"] {
        let (code, out, err) = quorate(&["cman_tool", "--socket", "nobody-listens-here", command, "3"]);
        assert_eq!((code, out.as_str()), (Some(1), ""), "{command}");
        assert!(err.starts_with("cman_tool: surplus argument `3`"), "{command}: {err}");
    }
    let (_, _, err) = quorate(&["cman_tool", "expected", "3"]);
    assert!(unwrapped(&err).contains("quorate config apply"), "{err}");
}

/// The agent carries out a kill and a leave, and its answer is printed.
#[test]
fn cman_tool_asks_the_agent_to_fence_and_to_leave() {
    let (name, server) = serve("kill", b"quorate 2 0\nfenced\n");
    let answer = quorate(&["cman_tool", "--socket", &name, "kill", "-n", "my-vm3"]);
    assert_eq!(answer, (Some(0), "fenced\n".into(), String::new()));
    assert_eq!(server.join().unwrap(), "fence my-vm3\n");
    for (args, remove, asked) in [
        (&["leave"][..], false, "leave\n"),
        (&["leave", "remove"], true, "leave\n"),
        (&["leave", "force"], false, "leave now\n"),
        (&["leave", "remove", "force"], true, "leave now\n"),
        (&["leave", "force", "remove"], true, "leave now\n"),
    ] {
        let (name, server) = serve(&format!("leave-{}", args.concat()), b"quorate 2 1\nnot yet\n");
        let (code, out, err) = quorate(&[&["cman_tool", "--socket", &name], args].concat());
        assert_eq!((code, out.as_str()), (Some(1), "not yet\n"), "{args:?}");
        assert_eq!(err.starts_with("cman_tool: `remove` lowers nothing here"), remove, "{args:?}: {err}");
        assert_eq!(server.join().unwrap(), asked, "{args:?}");
    }
}

#[test]
fn cman_tool_leave_w_waits() {
    let begun: &[u8] = b"quorate 2 0\nThis node is about to leave.\n";
    let (name, server) = serve_all("leave-w", vec![begun, WAITING, LEFT]);
    let (code, out, err) = quorate(&["cman_tool", "--socket", &name, "leave", "-w"]);
    assert_eq!((code, out.as_str()), (Some(0), "This node has left the cluster.\n"), "{err}");
    assert_eq!(server.join().unwrap(), "leave\nleaving\nleaving\n");
    // A refused request is not waited for.
    let (name, server) = serve("leave-w-refused", b"quorate 2 1\nNothing was done: votes\n");
    let (code, _, err) = quorate(&["cman_tool", "--socket", &name, "leave", "-w", "-t", "5"]);
    assert_eq!((code, err.as_str()), (Some(1), "cman_tool: Nothing was done: votes\n"));
    server.join().unwrap();
    let answers = std::iter::repeat_n(WAITING, 200);
    let (name, _) = serve_all("leave-w-late", std::iter::once(begun).chain(answers).collect());
    let (code, _, err) = quorate(&["cman_tool", "--socket", &name, "leave", "force", "-wt1"]);
    assert_eq!(code, Some(2), "{err}");
    assert!(err.ends_with("cman_tool: timed out: not yet\n"), "{err}");
}

/// An agent accepts one request at a time, so the second node is fenced only after the first fence is proven.
#[test]
fn cman_tool_kill_fences_nodes_one_by_one() {
    /// Node 1 is the local one, and the others are members unless they are `out`.
    fn nodes(out: &[u8]) -> &'static [u8] {
        let node = |id: u8| {
            let state = if out.contains(&id) { "offline" } else { "online" };
            serde_json::json!({
                "id": id, "name": format!("my-vm{id}"), "state": state, "local": id == 1, "member": !out.contains(&id),
            })
        };
        let disk = serde_json::json!({ "id": 0, "name": "/dev/sdb", "state": "online" });
        format!("quorate 2 0\n{}", serde_json::json!({ "nodes": [node(1), node(2), node(3), disk] })).leak().as_bytes()
    }
    let (all_in, two_out) = (nodes(&[]), nodes(&[2]));
    const BEGUN: &[u8] = b"quorate 2 0\nThe others put it out.\n";
    const FENCED: &[u8] = b"quorate 2 0\n{\"text\":\"my-vm2 is out.\",\"state\":\"done\"}";
    const REFUSED: &[u8] = b"quorate 2 1\nNothing was done: votes\n";
    const CHECKED: &str = "nodes json";
    let kill = |what: &str, nodes: &[&str], answers: &[&'static [u8]]| {
        let (name, server) = serve_all(&format!("kill-{what}"), answers.to_vec());
        let nodes = nodes.iter().flat_map(|node| ["-n", node]);
        let args: Vec<&str> = ["cman_tool", "--socket", &name, "kill"].into_iter().chain(nodes).collect();
        let answer = quorate(&args);
        // The time since the request differs in each run.
        let without_time = |line: &str| match line.strip_prefix("fenced ") {
            Some(rest) => format!("fenced {}", rest.split(' ').next().unwrap()),
            None => line.to_owned(),
        };
        let asked: Vec<String> = server.join().unwrap().lines().map(without_time).collect();
        (answer, asked.join("; "))
    };
    // Nodes are given by name or by number, and each is fenced once.
    let all = [all_in, all_in, BEGUN, WAITING, FENCED, two_out, BEGUN];
    let ((code, out, err), asked) = kill("two", &["my-vm2", "2", "3"], &all);
    assert_eq!(
        asked,
        format!("{CHECKED}; {CHECKED}; fence my-vm2; fenced my-vm2; fenced my-vm2; {CHECKED}; fence my-vm3")
    );
    assert_eq!((code, out.as_str()), (Some(0), "my-vm2 is out.\nThe others put it out.\n"), "{err}");
    assert_eq!(err, "cman_tool: fencing my-vm2\nThe others put it out.\ncman_tool: fencing my-vm3\n");
    // After a failure the remaining nodes are left alone, and the message names them.
    let ((code, _, err), asked) = kill("refused", &["my-vm2", "my-vm3"], &[all_in, all_in, REFUSED]);
    assert_eq!((code, asked), (Some(1), format!("{CHECKED}; {CHECKED}; fence my-vm2")), "{err}");
    assert!(err.ends_with("cman_tool: Nothing was done: votes\ncman_tool: nothing was done to my-vm3\n"), "{err}");
    // The same command again skips the nodes that are already fenced.
    let ((code, _, err), asked) = kill("again", &["my-vm2", "my-vm3"], &[two_out, two_out, two_out, BEGUN]);
    assert_eq!((code, asked), (Some(0), format!("{CHECKED}; {CHECKED}; {CHECKED}; fence my-vm3")), "{err}");
    assert!(err.starts_with("cman_tool: my-vm2 is already fenced\n"), "{err}");
    // If one of the names is wrong, no node is fenced.
    for (what, wrong, why) in [
        ("unknown", "my-vn3", "there is no node `my-vn3`; did you mean `my-vm3`?"),
        ("disk", "/dev/sdb", "there is no node `/dev/sdb`."),
        ("zero", "0", "there is no node `0`."),
        ("own", "my-vm1", "my-vm1 is this node, and a node does not fence itself; use `cman_tool leave`"),
    ] {
        let ((code, out, err), asked) = kill(what, &["my-vm2", wrong], &[all_in]);
        assert_eq!((code, asked.as_str(), out.as_str()), (Some(1), CHECKED, ""), "{what}");
        assert_eq!(err, format!("cman_tool: nothing was done: {why}\n"));
    }
}

/// Only the agent's confirmation counts. If the agent was killed, the other nodes still have to fence this one.
#[test]
fn a_node_whose_agent_vanished_has_not_left() {
    let (name, server) = serve("vanished", b"quorate 2 0\nThis node is about to leave.\n");
    let (code, out, err) = quorate(&["leave", "--yes", "--socket", &name]);
    server.join().unwrap();
    assert_eq!((code, out.as_str()), (Some(3), ""), "{err}");
    assert!(
        unwrapped(&err).contains("it exited before confirming that this node left; see `cluster fences` on another"),
        "{err}"
    );
    let answers: [&'static [u8]; 3] = [b"quorate 2 0\nThis node is about to leave.\n", WAITING, LEFT];
    let (name, server) = serve_all("leaves", answers.to_vec());
    let (code, out, err) = quorate(&["leave", "--yes", "--socket", &name]);
    assert_eq!(server.join().unwrap(), "leave\nleaving\nleaving\n");
    assert_eq!((code, out.as_str()), (Some(0), "This node has left the cluster.\n"), "{err}");
}

/// A later agent may have more members and states than this command knows.
#[test]
fn an_unknown_member_is_ignored_and_an_unknown_state_is_no_success() {
    for (state, code) in [("done", 0), ("postponed", 1)] {
        let reply = format!("quorate 2 0\n{{\"text\":\"\",\"state\":\"{state}\",\"new\":[1]}}");
        let (name, server) = serve_all(state, vec![b"quorate 2 0\nAccepted.\n", reply.leak().as_bytes()]);
        assert_eq!(quorate(&["fence", "2", "--yes", "--socket", &name]).0, Some(code), "{state}");
        server.join().unwrap();
    }
}

#[test]
fn help_has_a_line_for_each_command() {
    let (short, help) = (quorate(&["--help"]).1, quorate(&["help", "--all"]).1);
    assert!(short.lines().count() < 24);
    crate::support::text::golden("help.txt", &format!("{short}\n{help}"));
    for command in <quorate::cli::command::Command as argh::SubCommands>::COMMANDS {
        let is_listed = help.contains(&format!("\n  {} ", command.name));
        assert_eq!(is_listed, !quorate::cli::INTERNAL.contains(&command.name), "{}", command.name);
    }
}

#[test]
fn a_request_that_is_not_one_short_line_is_not_sent() {
    for name in [&"x".repeat(300), "", "n3\nn4"] {
        let (code, out, err) = quorate(&["fence", "--yes", "--socket", "nobody-listens-here", name]);
        assert!(code == Some(2) && out.is_empty() && err.contains("cannot be a node's name"), "{err}");
    }
    let long = "x".repeat(quorate::api::socket::REQUEST_BYTES_MAX);
    let (code, out, err) = quorate(&["cman_tool", "--socket", "nobody-listens-here", "kill", "-n", &long]);
    assert!(code == Some(1) && out.is_empty() && err.contains("the request is too long"), "{err}");
}

/// A command must not fail because its output is closed, or because the stack is small.
#[test]
fn a_command_needs_no_reader_and_little_stack() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let status = command.arg("version").stdout(writer.try_clone().unwrap()).stderr(writer).status().unwrap();
    assert_eq!(status.code(), Some(0));
    let small = format!("ulimit -s 400; exec {} version", env!("CARGO_BIN_EXE_quorate"));
    assert_eq!(
        Command::new("sh").args(["-c", &small]).stdout(std::process::Stdio::null()).status().unwrap().code(),
        Some(0)
    );
}

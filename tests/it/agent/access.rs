//! Access to the agent's socket, tested by processes of other users. Only root can start those.

use std::fs;
use std::io::{Read, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use quorate::api::{Client, socket};
use quorate::config::Cluster;
use rustix::process::{Gid, Uid};
use rustix::thread::{set_thread_gid, set_thread_uid};

use crate::support::lab::Lab;
use crate::support::process::{Agent, TIMEOUT};
use crate::support::root::has_root;

const USER: &str = "54321";
const GROUP: u32 = 54_242;

/// A cluster of one node whose socket is in the default directory, with a copy of the binary that every user can run.
struct Guarded {
    lab: Lab,
    binary: PathBuf,
}

impl Guarded {
    fn new(name: &str, read_group: Option<u32>) -> Guarded {
        let lab = Lab::new(name, 1, |cluster| cluster.console.read_group = read_group);
        let binary = lab.copy_binary();
        Guarded { lab, binary }
    }

    /// The name of the socket.
    fn socket(&self) -> &str {
        self.lab.dir.file_name().unwrap().to_str().unwrap()
    }

    fn socket_path(&self) -> PathBuf {
        socket::path(self.socket())
    }

    fn start(&self) -> Agent {
        self.start_at(self.socket().as_ref(), Command::new(&self.binary))
    }

    fn start_at(&self, socket: &Path, mut command: Command) -> Agent {
        command.args(["agent", "--die-with-parent", "--node", "1", "--socket"]).arg(socket);
        command.arg("--config").arg(self.lab.dir.join("config")).arg("--emulate").arg(&self.lab.dir);
        let mut agent = Agent::start(&mut command);
        agent.wait_line("Opened the gate");
        agent
    }

    /// Runs a command as the user that these options of setpriv(1) describe. Returns exit code, standard output and
    /// standard error.
    fn quorate(&self, user: &[&str], args: &[&str]) -> (Option<i32>, String, String) {
        let mut command = Command::new("setpriv");
        command.args(user).arg(&self.binary).args(args).args(["--socket", self.socket()]);
        let Output { status, stdout, stderr } = command.output().unwrap();
        (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
    }
}

impl Drop for Guarded {
    fn drop(&mut self) {
        let _ = fs::remove_file(self.socket_path());
        let _ = fs::remove_file(self.socket_path().with_added_extension("lock"));
    }
}

#[test]
fn the_read_group_may_read_and_change_nothing() {
    if !has_root() {
        return;
    }
    let lab = Guarded::new("access-group", Some(GROUP));
    let mut agent = lab.start();
    let number = GROUP.to_string();
    let (primary, other) = (format!("--regid={number}"), format!("--groups=1,2,{number},70000"));
    let user = format!("--reuid={USER}");
    let member = [&user, &primary, "--clear-groups"];
    let supplementary = [&user, "--regid=999", &other];
    for whom in [member, supplementary] {
        for args in
            [&["status"][..], &["nodes", "--json"], &["metrics"], &["clustat"], &["config", "show", "--running"]]
        {
            let (code, out, err) = lab.quorate(&whom, args);
            assert!(code == Some(0) && !out.is_empty(), "{whom:?} {args:?}: {code:?} {err}");
        }
        assert_eq!(lab.quorate(&whom, &["wait", "--quorate", "--timeout", "1"]).0, Some(0));
        // Without --socket the command looks for an agent in the directory, which also contains lock files.
        let found = Command::new("setpriv").args(whom).arg(&lab.binary).arg("status").output().unwrap();
        let err = String::from_utf8(found.stderr).unwrap();
        assert!(
            found.status.success() || (err.contains("several agents are running") && !err.contains(".lock")),
            "{err}"
        );
        for args in [
            &["fence", "1", "--yes"][..],
            &["confirm-off", "1", "--yes"],
            &["leave", "--yes"],
            &["leave", "--now", "--yes"],
        ] {
            let (code, out, err) = lab.quorate(&whom, args);
            assert!(code == Some(4) && out.is_empty(), "{whom:?} {args:?}: {code:?} {out}");
            assert!(
                crate::support::text::unwrapped(&err)
                    .contains("only root and the agent's user may do that; [console] read_group may only read"),
                "{err}"
            );
        }
        // Root could apply this configuration.
        let next = lab.lab.write_config("next", &Cluster { version: 2, ..lab.lab.cluster.clone() });
        fs::set_permissions(&next, fs::Permissions::from_mode(0o644)).unwrap();
        let (code, _, err) = lab.quorate(&whom, &["config", "apply", "--yes", &next]);
        assert!(code == Some(4) && err.contains("may only read"), "{code:?} {err}");
    }
    let root = ["--reuid=0", "--regid=0", "--clear-groups"];
    assert_eq!(lab.quorate(&root, &["leave", "--now", "--yes"]).0, Some(0));
    assert!(agent.child.wait().unwrap().success(), "root may");
}

#[test]
fn other_users_are_refused() {
    if !has_root() {
        return;
    }
    let (lab, closed) = (Guarded::new("access-others", Some(GROUP)), Guarded::new("access-closed", None));
    let (_agent, _other) = (lab.start(), closed.start());
    let user = format!("--reuid={USER}");
    let refused = |lab: &Guarded, whom: &[&str], args: &[&str]| {
        let (code, out, err) = lab.quorate(whom, args);
        assert!(code == Some(4) && out.is_empty(), "{whom:?} {args:?}: {code:?} {out} {err}");
        assert!(
            crate::support::text::unwrapped(&err)
                .contains("only root, the agent's user and [console] read_group may ask the agent at /run/"),
            "{err}"
        );
    };
    let stranger = [&user, "--regid=999", "--groups=1,2"];
    refused(&lab, &stranger, &["status"]);
    refused(&lab, &stranger, &["leave", "--yes"]);
    // Without `read_group` no group is accepted; with it, only that group is.
    let member = format!("--regid={GROUP}");
    refused(&closed, &[&user, &member, "--clear-groups"], &["status"]);
    for near in [GROUP - 1, GROUP + 1, GROUP & 0xff] {
        refused(&lab, &[&user, &format!("--regid={near}"), "--clear-groups"], &["status"]);
    }
}

/// Any process can take an abstract socket name, and a container may share the network namespace to which such names
/// belong. The agent uses a path instead: no other process can block its start or answer in its place, and root in a
/// container without the host's /run has no access.
#[test]
fn the_socket_is_a_path_that_only_root_controls() {
    if !has_root() {
        return;
    }
    let lab = Guarded::new("access-container", None);
    let squatters: Vec<UnixListener> = [format!("quorate/{}", lab.socket()), "quorate".into()]
        .into_iter()
        .filter_map(|name| UnixListener::bind_addr(&SocketAddr::from_abstract_name(name).unwrap()).ok())
        .collect();
    let _agent = lab.start();
    let root = ["--reuid=0", "--regid=0", "--clear-groups"];
    assert_eq!(lab.quorate(&root, &["wait", "--active", "--timeout", "1"]).0, Some(0));
    drop(squatters);
    let dir = fs::metadata(socket::DIRECTORY).unwrap();
    assert_eq!((dir.uid(), dir.mode() & 0o022), (0, 0), "only root may create, replace or remove entries there");
    assert_eq!(fs::metadata(lab.socket_path()).unwrap().mode() & 0o777, 0o600);
    // A container that shares the network of the host, but not /run.
    let mut container = Command::new("unshare");
    container.args(["--mount", "sh", "-c", "mount -t tmpfs none /run && exec \"$@\"", "sh"]);
    container.arg(&lab.binary).args(["leave", "--now", "--yes", "--socket", lab.socket()]);
    let Output { status, stderr, .. } = container.output().unwrap();
    assert_eq!(status.code(), Some(7), "{}", String::from_utf8_lossy(&stderr));
    assert_eq!(lab.quorate(&root, &["wait", "--active", "--timeout", "1"]).0, Some(0), "it did not leave");
}

/// Connects as a member of the read group and sends nothing. The kernel reports the user at the time of connect(2).
fn silent_members(path: PathBuf, count: usize) -> Vec<UnixStream> {
    std::thread::spawn(move || {
        set_thread_gid(Gid::from_raw(GROUP)).unwrap();
        set_thread_uid(Uid::from_raw(USER.parse().unwrap())).unwrap();
        (0..count).map(|_| UnixStream::connect(&path).unwrap()).collect()
    })
    .join()
    .unwrap()
}

/// An admin gets an answer however many connections members of the read group hold.
#[test]
fn silent_connections_of_the_read_group_delay_no_other() {
    if !has_root() {
        return;
    }
    let lab = Guarded::new("access-silent", Some(GROUP));
    let _agent = lab.start();
    let _silent = silent_members(lab.socket_path(), 12);
    // An agent that served them in turn would give each of them a second, and the command gives up after two.
    let root = ["--reuid=0", "--regid=0", "--clear-groups"];
    assert_eq!(lab.quorate(&root, &["wait", "--active", "--timeout", "1"]).0, Some(0));
    let (user, group) = (format!("--reuid={USER}"), format!("--regid={GROUP}"));
    let (code, out, err) = lab.quorate(&[&user, &group, "--clear-groups"], &["nodes", "--json"]);
    assert!(code == Some(0) && !out.is_empty(), "{err}");
    // One connection too many: the oldest is dropped and the newest is served.
    let mut silent = silent_members(lab.socket_path(), 9);
    let mut text = String::new();
    assert_eq!(silent[0].read_to_string(&mut text).unwrap(), 0);
    let last = &mut silent[8];
    last.write_all(b"status\n").unwrap();
    last.read_to_string(&mut text).unwrap();
    assert!(text.starts_with("quorate 2 0\n"), "{text}");
}

/// The agent's memory contains the cluster key, so neither ptrace(2) nor a core dump may reveal it.
#[test]
fn only_root_can_read_the_memory_of_an_agent_of_another_user() {
    if !has_root() {
        return;
    }
    let lab = Guarded::new("access-memory", None);
    let user: u32 = USER.parse().unwrap();
    let dir = &lab.lab.dir;
    for path in [dir, &dir.join("data.img"), &dir.join("config")] {
        std::os::unix::fs::chown(path, Some(user), Some(GROUP)).unwrap();
    }
    // Only root can create a socket in /run/quorate.
    let socket = dir.join("socket");
    let mut command = Command::new(&lab.binary);
    command.uid(user).gid(GROUP);
    let agent = lab.start_at(&socket, command);
    let owner = |pid: u32| fs::metadata(format!("/proc/{pid}/mem")).unwrap().uid();
    assert_eq!(owner(agent.child.id()), 0);
    // For comparison: a process that does not protect its memory.
    let mut other = Command::new("sleep").arg("60").uid(user).gid(GROUP).spawn().unwrap();
    let open = owner(other.id());
    other.kill().unwrap();
    other.wait().unwrap();
    assert_eq!(open, user);
}

/// The kernel hides the pid of a process outside a pid namespace from those inside.
#[test]
fn root_is_obeyed_across_pid_namespaces() {
    if !has_root() {
        return;
    }
    // The shell is the first process there.
    let in_namespace = |binary: &Path| {
        let mut command = Command::new("unshare");
        command.args(["--pid", "--kill-child", "sh", "-c", "\"$@\"; exit $?", "sh"]).arg(binary);
        command
    };
    let lab = Guarded::new("access-pids", None);
    let _agent = lab.start_at(lab.socket().as_ref(), in_namespace(&lab.binary));
    let output = in_namespace(&lab.binary).args(["dismiss", "--socket", lab.socket()]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_deleted_socket_is_made_again_with_its_lock() {
    let lab = Lab::new("access-deleted", 1, |_| ());
    let _agents = lab.start_all();
    let lock = format!("{}.lock", lab.socket(1));
    fs::remove_file(&lock).unwrap();
    fs::remove_file(lab.socket(1)).unwrap();
    let socket = lab.socket(1);
    let answer = Client::new(Some(&socket)).within(TIMEOUT).command("status");
    assert!(answer.is_ok(), "{answer:?}");
    assert!(fs::File::open(lock).unwrap().try_lock().is_err());
}

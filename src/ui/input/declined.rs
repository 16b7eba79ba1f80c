//! Commands of other cluster managers that do not exist here, each with the reason and the alternative.

/// Setting votes at run time.
pub const VOTES: &str = "Votes are part of the configuration, so that all nodes count the same. Change them there and \
    apply it with `config apply`: all nodes switch over, and none restarts.";

/// `cman_tool version -r`.
pub(super) const REREAD: &str =
    "A running cluster is reconfigured from a file, not by its version: `config apply FILE`.";
/// `cman_tool join`.
pub(super) const JOIN: &str =
    "A node joins by itself when its agent starts. A node that has left rejoins when its agent is restarted.";
/// `cman_tool wait`.
pub(super) const WAIT: &str = "A console does not wait: `watch status` shows the status until a key is pressed. \
    Scripts use `quorate wait --quorate`.";
/// `cman_tool debug`.
pub(super) const DEBUG: &str = "There are no debug masks here; `events` shows what happened.";
/// `clusvcadm -l`, `-u` and `-S`.
pub(super) const LOCK: &str = "There is no lock on all services: `service freeze NAME` holds one service where it is, \
    and `node drain NODE` keeps all services off a node.";
/// `clusvcadm -M` and `-c`.
pub(super) const MIGRATE: &str =
    "A service is stopped and started as a whole: `clusvcadm -r` moves it, and `-R` restarts it.";

const GATE: &str = "The gate opens by itself when a quorum has agreed on a view and every evicted node is proven \
    fenced. `status` shows what it is waiting for; `leave` closes it.";

const SHELL: &str = "That command needs a shell. If `shell` gives none, run it on another machine that has quorate \
                     and sees the same disks.";
const SETUP: &str = "That command does not work at this prompt. Run it in a shell, on a node with an installed system. \
                     For a cluster of images, see docs/guide/images.md.";
const LOCAL_SHELL: &str =
    "That command needs a shell on this machine. After `reboot` all configured file systems are mounted again.";
const UNIX: &str = "This prompt has only the commands of the cluster; `help` lists them. For those of Linux, type \
                    `shell`.";

/// Explains why a command rejects an argument that other cluster managers accept, as in `votes 3`. `None` for any other
/// line.
pub(super) fn sentence<'a>(first: &str, mut rest: impl Iterator<Item = &'a str>) -> Option<&'static str> {
    match (first, rest.next()) {
        ("votes", Some(number)) if number.parse::<u32>().is_ok() => Some(VOTES),
        ("expected", Some(_)) => Some(VOTES),
        ("gate", Some("open" | "close" | "shut")) => Some(GATE),
        ("pr" | "setup" | "report" | "check" | "check-disk", _) | ("qdisk", Some("format" | "list" | "show")) => {
            Some(SHELL)
        }
        ("node" | "disk", Some("add" | "remove"))
        | ("fs", Some("create" | "grow" | "check"))
        | ("cluster", Some("start" | "stop" | "restart" | "reboot" | "upgrade" | "new-secret" | "destroy")) => {
            Some(SETUP)
        }
        ("mount" | "umount", Some(_)) => Some(LOCAL_SHELL),
        ("ls" | "cat" | "cd" | "df" | "ps" | "ip" | "ping" | "dmesg" | "sh" | "bash", _) => Some(UNIX),
        _ => None,
    }
}

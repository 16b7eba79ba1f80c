//! The table of commands. `help`, Tab and the usage errors are all generated from it, so that they cannot disagree.

use core::fmt::{self, Display, Formatter, Write};

use super::topic::Topic;
use super::words;
use crate::base::nearest::nearest;
use crate::ui::text::wrap::Wrap;

/// The effect of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Displays state. Some have a subcommand that modifies it, like `config apply`.
    Show,
    /// It changes something.
    Change,
    /// Controls the console itself; not available through the socket.
    Console,
}

/// A command.
#[derive(Debug, PartialEq, Eq)]
pub struct Usage {
    /// The first word.
    pub word: &'static str,
    /// Its arguments.
    pub takes: &'static str,
    /// Its description in `help`.
    pub does: &'static str,
    /// The possible second words.
    pub next: &'static [&'static str],
    /// Its effect.
    pub kind: Kind,
}

impl Usage {
    /// Whether `help` and Tab offer its word. A former name is not offered.
    pub fn is_offered(&self) -> bool {
        words::of_old(self.word).is_none() && self.word != Topic::Details.as_str()
    }

    /// Its present name.
    fn name(&self) -> impl Display {
        fmt::from_fn(|f| match words::of_old(self.word) {
            Some(alias) => write!(f, "{} {}", alias.noun, alias.verb),
            None => f.write_str(self.word),
        })
    }

    /// Writes the answer to `help COMMAND`.
    pub fn explain(&self, out: &mut dyn Write) -> fmt::Result {
        let out = &mut Wrap::new(out, 4);
        writeln!(out, "Usage: {} {}", self.name(), self.takes)?;
        if self.takes != self.does {
            return writeln!(out, "  {}", self.does);
        }
        let verbs = self.next.iter().filter_map(|verb| Some((verb, of(words::of_new(self.word, verb)?.old)?)));
        verbs.into_iter().try_for_each(|(verb, usage)| writeln!(out, "  {verb:<12} {}", usage.does))
    }
}

const fn row(
    kind: Kind,
    word: &'static str,
    takes: &'static str,
    does: &'static str,
    next: &'static [&'static str],
) -> Usage {
    Usage { word, takes, does, next, kind }
}

const fn topic(topic: Topic) -> Usage {
    row(Kind::Show, topic.as_str(), "[json]", topic.summary(), &["json"])
}

const fn noun(word: &'static str, verbs: &'static str, next: &'static [&'static str]) -> Usage {
    row(Kind::Show, word, verbs, verbs, next)
}

const NODE: &str = "NODE, by its name or its number in `node list`";

/// All commands, in the order of `help`.
pub static WORDS: [Usage; 48] = [
    row(Kind::Show, Topic::Status.as_str(), "[-v | json]", Topic::Status.summary(), &["-v", "json"]),
    noun(
        "node",
        "list | drain | undrain | fence | admit | expect-pause | leave",
        &["list", "drain", "undrain", "fence", "admit", "expect-pause", "leave"],
    ),
    row(
        Kind::Change,
        "service",
        "list | start|repair NAME [NODE] | move NAME [NODE] [--force] | stop|restart NAME [--force] | \
         freeze|thaw|forget NAME",
        "list, start, stop, restart, move, freeze, thaw, repair, forget",
        &["list", "start", "stop", "restart", "move", "freeze", "thaw", "repair", "forget"],
    ),
    noun("fs", "list | locks | lockspaces", &["list", "locks", "lockspaces"]),
    noun("disk", "list | reservation", &["list", "reservation"]),
    noun("cluster", "fences | view | votes | heuristics | test", &["fences", "view", "votes", "heuristics", "test"]),
    noun("recover", "confirm-off | replace-slot | give-up", &["confirm-off", "replace-slot", "give-up"]),
    row(
        Kind::Show,
        "explain",
        "[ID], as `status` shows it in brackets",
        "an alert, and how to fix it; give its id",
        &[],
    ),
    topic(Topic::Details),
    topic(Topic::FileSystems),
    topic(Topic::Nodes),
    topic(Topic::Services),
    topic(Topic::View),
    topic(Topic::Votes),
    topic(Topic::Keys),
    topic(Topic::Reservation),
    topic(Topic::Qdisk),
    topic(Topic::Gate),
    topic(Topic::Heuristics),
    topic(Topic::Lockspaces),
    topic(Topic::Plocks),
    row(
        Kind::Show,
        Topic::Events.as_str(),
        "[json | follow]",
        "recent events; `events follow`: new ones as they happen",
        &["follow", "json"],
    ),
    topic(Topic::Fences),
    topic(Topic::Stats),
    row(
        Kind::Show,
        "clustat",
        "[-x | -I | -Q | -v | -m NODE | -s SERVICE] [-i SECONDS], not -i with -x; SECONDS are 1 to 65535",
        "members and services as in RHCS; -x, -m NODE, -s NAME, -i SECONDS",
        &["-x", "-I", "-m", "-s", "-Q", "-i"],
    ),
    row(
        Kind::Show,
        "cman_tool",
        "status | nodes [-af] [-n NODE] [-F id,name,type,addr,votes,exp,state] | version | expected | votes | \
         services | kill -n NODE | leave [force]",
        "status, nodes, version, votes, kill, leave and more, as in RHCS",
        &["status", "nodes", "version", "expected", "votes", "services", "kill", "leave"],
    ),
    row(Kind::Show, "metrics", "", "all counters and gauges, for Prometheus", &[]),
    row(
        Kind::Show,
        "config",
        "[show] | status [json] | apply [COMPILED-FILE] [--is-off NODE,NODE]; without a file, paste it as Base64; \
         for the rest use `quorate config` in a shell",
        "the configuration; `config status`, `config apply`",
        &["show", "status", "apply"],
    ),
    row(Kind::Change, "drain", "[NODE]", "move all services off this node, or NODE; asks first", &[]),
    row(Kind::Change, "undrain", "[NODE]", "let this node run services again, or NODE", &[]),
    row(
        Kind::Change,
        "clusvcadm",
        "-e|-r SERVICE [-m NODE] | -d|-s|-R|-Z|-U SERVICE",
        "`service` with the options of RHCS: -e, -d, -r, -R, -Z, -U",
        &["-e", "-d", "-r", "-R", "-Z", "-U"],
    ),
    row(Kind::Change, "fence", NODE, "evict and fence a member; asks first", &[]),
    row(Kind::Change, "confirm-off", NODE, "DANGER: state that a node which cannot be fenced is off", &[]),
    row(Kind::Change, "replace-slot", NODE, "DANGER: give up a node's damaged slot on the quorum disk", &[]),
    row(Kind::Change, "give-up", "DISK, by its device or id", "DANGER: continue without a data disk that is dead", &[]),
    row(Kind::Change, "admit", NODE, "admit a node that failed repeatedly", &[]),
    row(Kind::Change, "test-alarm", "", "run this node's hooks for 'health' and 'alarm' as a test", &[]),
    row(Kind::Change, "dismiss", "", "clear this node's alarms about past faults", &[]),
    row(
        Kind::Change,
        "expect-pause",
        "TIME, up to 10m",
        "do not evict this node for a pause of TIME, such as 30s",
        &[],
    ),
    row(Kind::Change, "leave", "[now]", "unmount and leave the cluster; with now: even if quorum ends", &["now"]),
    row(Kind::Change, "reboot", "[now]", "leave and restart; `reboot now`: reset, as by a power cut", &["now"]),
    row(Kind::Change, "poweroff", "", "leave the cluster and switch this machine off; asks first", &[]),
    row(Kind::Show, "help", "[COMMAND]", "this list; `help node`: one command", &[]),
    row(
        Kind::Console,
        "watch",
        "COMMAND, one that only shows something, like `watch status`",
        "`watch status`, `watch clustat`: every 2 s until a keypress",
        &[],
    ),
    row(
        Kind::Console,
        "terminal",
        "length LINES | dumb | ansi; LINES are 0 (no pause) to 65535",
        "`length 0`: never pause; `dumb`: no ANSI sequences (`ansi`: with)",
        &["length", "dumb", "ansi"],
    ),
    row(Kind::Console, "shell", "", "a root shell, in an image that was built with one", &[]),
    row(Kind::Console, "exit", "", "leave `quorate console`; with a password: log out", &[]),
    row(Kind::Console, "logout", "", "same as `exit`", &[]),
];

/// The command with this first word.
pub fn of(word: &str) -> Option<&'static Usage> {
    WORDS.iter().find(|usage| usage.word == word)
}

/// The command for a line that is not a typo, but uses the words of another cluster manager or omits one.
pub fn synonym(line: &str) -> Option<&'static str> {
    const ACTIONS: [(&str, &[&str]); 7] = [
        ("service start", &["start", "enable"]),
        ("service stop", &["stop", "disable"]),
        ("service restart", &["restart"]),
        ("service move", &["move", "relocate", "migrate"]),
        ("service freeze", &["freeze", "unmanage"]),
        ("service thaw", &["thaw", "unfreeze", "manage"]),
        ("service repair", &["repair", "fsck"]),
    ];
    let action = |word| ACTIONS.iter().find(|(_, words)| words.contains(&word)).map(|(command, _)| *command);
    let mut words = line.split_ascii_whitespace();
    match (words.next()?, words.next()) {
        ("service", Some("status" | "show")) => Some("service list"),
        ("service", Some(word)) => action(word).filter(|command| !command.ends_with(word)),
        ("services", Some(word)) if !word.starts_with('-') && nearest(word, ["json", "help"]).is_none() => {
            action(word).or(Some("service list"))
        }
        (word, _) => action(word),
    }
}

/// The closest match for a mistyped command. `shell`: the line was typed on a console.
pub fn meant(line: &str, shell: bool) -> Option<&'static str> {
    let first = line.split_ascii_whitespace().next()?;
    let words = WORDS.iter().filter(|usage| shell || usage.kind != Kind::Console).map(|usage| usage.word);
    synonym(line).or_else(|| nearest(first, words)).filter(|word| *word != first)
}

/// Writes the list of commands. `shell`: for a console.
pub fn help(shell: bool, out: &mut dyn Write) -> fmt::Result {
    out.write_str("Commands (add `json` for programs):\n")?;
    let words = WORDS.iter().filter(|usage| usage.is_offered() && (shell || usage.kind != Kind::Console));
    words.into_iter().try_for_each(|usage| writeln!(out, "  {:<12} {}", usage.word, usage.does))
}

/// The usage error for a known command with bad arguments. Holds the command and the input line.
pub struct Misuse<'a>(pub &'static Usage, pub &'a str);

impl Display for Misuse<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Misuse(usage @ Usage { takes, next, .. }, line) = self;
        let word = usage.name();
        match *takes {
            "" => write!(f, "Usage: {word}, without arguments")?,
            takes => write!(f, "Usage: {word} {takes}")?,
        }
        if let Some(command) = synonym(line) {
            return write!(f, "; did you mean `{command}`?");
        }
        // Single letters are too short to guess which option was meant.
        let words = next.iter().copied().filter(|next| !next.starts_with('-'));
        match line.split_ascii_whitespace().nth(1).and_then(|second| nearest(second, words).filter(|n| *n != second)) {
            Some(next) => write!(f, "; did you mean `{word} {next}`?"),
            None => f.write_str("."),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_topic_has_a_row_and_no_word_has_two() {
        assert!(Topic::ALL.iter().all(|topic| of(topic.as_str()).is_some()));
        for (at, usage) in WORDS.iter().enumerate() {
            assert!(WORDS[..at].iter().all(|other| other.word != usage.word), "{}", usage.word);
            assert!(usage.does.len() <= 65, "`help` has 80 columns: {}", usage.does);
        }
    }

    #[test]
    fn wrong_arguments_are_answered_with_the_usage() {
        for (line, want) in [
            ("fence", "Usage: node fence NODE, by its name or its number in `node list`."),
            ("status xml", "Usage: status [-v | json]."),
            ("status jsno", "Usage: status [-v | json]; did you mean `status json`?"),
            ("poweroff now", "Usage: poweroff, without arguments."),
            (
                "terminal dum",
                "Usage: terminal length LINES | dumb | ansi; LINES are 0 (no pause) to 65535; did you mean `terminal \
                 dumb`?",
            ),
        ] {
            let usage = of(line.split(' ').next().unwrap()).unwrap();
            assert_eq!(Misuse(usage, line).to_string(), want);
        }
    }

    #[test]
    fn the_most_similar_command_is_suggested() {
        assert_eq!(meant("stauts json", false), Some("status"));
        assert_eq!(meant("status xml", false), None);
        assert_eq!(meant(" ", true), None);
        assert_eq!((meant("wtach nodes", true), meant("terminl", false)), (Some("watch"), None));
    }
}

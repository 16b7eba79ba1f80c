//! The queries that clients send to the agent's socket.

use core::fmt::{self, Display, Formatter};

use super::rhcs::{RhcsQuery, TypedName};
use super::typed::Query;
use crate::base::ConfigStamp;
use crate::config::Revision;
use crate::ui::input::request::{DiskName, NodeName, ServiceCommand};

/// One line from a client. All but `Console` are answered with an `api::Reply`, whose value is named here, if any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SocketQuery<'a> {
    /// A query that can also be typed on a console.
    Console(Query),
    /// May shared storage be mounted now?
    MayMount,
    /// How does the configuration mount this directory? A `reply::Mount`.
    Mount(&'a str),
    /// The data disks: a list of their configured names.
    DataDisks,
    /// A report: `quorate pr` changed a data disk although the agent uses it.
    Forced(&'a str),
    /// Has this node reached this state?
    Reached(Goal),
    /// Was the named node evicted at most this many milliseconds ago, and is it proven fenced?
    Fenced(NodeName, u64),
    /// Has the cluster given up the named data disk?
    GivenUp(DiskName),
    /// Has every member answered a heartbeat that was sent at most this many milliseconds ago?
    Answered(u64),
    /// Has this node left the cluster? A `reply::Left`.
    Left,
    /// Have the hooks taken the test alarm, and has each succeeded?
    HooksDone,
    /// How far has this request about services come?
    Progress(ServiceCommand),
    /// Has the active configuration taken effect on this service?
    Settled(&'a str),
    /// As `Settled`, but a service that has failed is waited for as long as a node tries it again.
    Runs(&'a str),
    /// Would this request be accepted? A `reply::Rhcs`, as from `clusvcadm`.
    Verdict(ServiceCommand),
    /// The state of a service: a `reply::Rhcs`, as from `clustat -s`.
    ServiceState(TypedName),
    /// The active configuration: a `reply::KeyIds`.
    ConfigRunning,
    /// The events from this number on: a `reply::Events`.
    EventsSince(u64),
    /// Is this configuration active here, and do its heuristics succeed? A `reply::Activation`.
    IsActive(ConfigStamp),
    /// Store the active configuration on the quorum disk. `Done` if it is there, or need not or cannot ever be.
    /// The text then says what is left to do. `Failed` while the disk fails.
    ConfigStore,
    /// Has the active configuration this `blob::fingerprint`?
    ConfigEquals(u64),
    /// Would this node accept the attached configuration from a peer? Nothing changes.
    ConfigExamine,
    /// `Failed` if the attached configuration would leave a running service down. Otherwise the text may warn that the
    /// change could not be taken back. Nothing changes.
    ConfigLoss,
    /// Change to the attached configuration.
    ConfigPropose(Terms<'a>),
    /// How far has this change come? A `reply::Fate`, unless the agent does not remember.
    ConfigFate(Revision),
    /// This version is installed. `Waiting` if the agent is of another one.
    Installed(&'a str),
    /// The operating system can run services.
    SystemUp,
    /// The operating system is shutting down. Have the services stopped?
    SystemDown,
    /// What `quorate cluster test` needs: a `reply::TestFacts`.
    TestFacts,
}

/// The terms of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Terms<'a> {
    /// It is refused unless this configuration is active.
    pub base: Option<Revision>,
    /// It is refused if any other change than this one is pending.
    pub replaces: Option<ConfigStamp>,
    /// It may leave a running service down, and is not taken back.
    pub force: bool,
    /// These nodes are off, as `change::removes_only` takes them.
    pub is_off: &'a str,
}

impl<'a> Terms<'a> {
    fn parse(text: &'a str) -> Option<Terms<'a>> {
        let mut words = text.splitn(4, ' ');
        let base = match words.next()? {
            "-" => None,
            revision => Some(revision.parse().ok()?),
        };
        let replaces = match words.next()? {
            "-" => None,
            pending => Some(stamp(pending, '-')?),
        };
        Some(Terms { base, replaces, force: words.next()?.parse().ok()?, is_off: words.next().unwrap_or_default() })
    }
}

impl Display for Terms<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.base {
            Some(base) => write!(f, "{base} ")?,
            None => f.write_str("- ")?,
        }
        match self.replaces {
            Some(ConfigStamp { version, digest }) => write!(f, "{version}-{digest:08x} ")?,
            None => f.write_str("- ")?,
        }
        write!(f, "{} {}", self.force, self.is_off)
    }
}

fn stamp(text: &str, separator: char) -> Option<ConfigStamp> {
    let (version, digest) = text.split_once(separator)?;
    Some(ConfigStamp { version: version.parse().ok()?, digest: u32::from_str_radix(digest, 16).ok()? })
}

/// A state that `quorate wait` waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// This node is a member of the view.
    Member,
    /// The view is quorate.
    Quorate,
    /// The view is active and the gate open.
    Active,
    /// As `Active`, and all shared file systems are mounted that should be.
    Mounted,
}

impl Goal {
    const ALL: [Goal; 4] = [Goal::Member, Goal::Quorate, Goal::Active, Goal::Mounted];

    const fn as_str(self) -> &'static str {
        match self {
            Goal::Member => "member",
            Goal::Quorate => "quorate",
            Goal::Active => "active",
            Goal::Mounted => "mounted",
        }
    }
}

impl Display for Goal {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl<'a> SocketQuery<'a> {
    /// Parses a line. A malformed socket-only query is parsed as a console command instead, so that the answer shows
    /// the correct usage.
    pub fn parse(line: &'a str) -> SocketQuery<'a> {
        Self::of_command(line).unwrap_or_else(|| SocketQuery::Console(Query::parse(line)))
    }

    fn of_command(line: &'a str) -> Option<SocketQuery<'a>> {
        Some(match line {
            "may mount" => SocketQuery::MayMount,
            "data" => SocketQuery::DataDisks,
            "config running" => SocketQuery::ConfigRunning,
            "config store" => SocketQuery::ConfigStore,
            "config examine" => SocketQuery::ConfigExamine,
            "config loss" => SocketQuery::ConfigLoss,
            "leaving" => SocketQuery::Left,
            "hooks done" => SocketQuery::HooksDone,
            "test facts" => SocketQuery::TestFacts,
            "system up" => SocketQuery::SystemUp,
            "system down" => SocketQuery::SystemDown,
            _ => {
                if let Some(request) = line.strip_prefix("may ") {
                    match Query::parse(request) {
                        Query::Do(request) => SocketQuery::Console(Query::May(request)),
                        _ => return None,
                    }
                } else if let Some(terms) = line.strip_prefix("config propose ") {
                    SocketQuery::ConfigPropose(Terms::parse(terms)?)
                } else if let Some(revision) = line.strip_prefix("config fate ") {
                    SocketQuery::ConfigFate(revision.parse().ok()?)
                } else if let Some(command) = line.strip_prefix("progress ") {
                    SocketQuery::Progress(service_command(command)?)
                } else if let Some(arguments) = line.strip_prefix("dlm_tool ") {
                    SocketQuery::Console(Query::Rhcs(RhcsQuery::of_dlm_tool(arguments)?))
                } else if let Some(name) = line.strip_prefix("service-state ") {
                    SocketQuery::ServiceState(name.try_into().ok()?)
                } else if let Some(name) = line.strip_prefix("settled ") {
                    SocketQuery::Settled(name)
                } else if let Some(name) = line.strip_prefix("runs ") {
                    SocketQuery::Runs(name)
                } else if let Some(command) = line.strip_prefix("verdict ") {
                    SocketQuery::Verdict(service_command(command)?)
                } else if let Some(directory) = line.strip_prefix("mount ") {
                    SocketQuery::Mount(directory)
                } else if let Some(version) = line.strip_prefix("installed ") {
                    SocketQuery::Installed(version)
                } else if let Some(what) = line.strip_prefix("forced ") {
                    SocketQuery::Forced(what)
                } else if let Some(word) = line.strip_prefix("wait ") {
                    SocketQuery::Reached(Goal::ALL.into_iter().find(|goal| goal.as_str() == word)?)
                } else if let Some(asked) = line.strip_prefix("fenced ") {
                    let (node, ms) = asked.split_once(' ')?;
                    SocketQuery::Fenced(NodeName::of(node)?, ms.parse().ok()?)
                } else if let Some(disk) = line.strip_prefix("given-up ") {
                    SocketQuery::GivenUp(DiskName::of(disk)?)
                } else if let Some(ms) = line.strip_prefix("answered ") {
                    SocketQuery::Answered(ms.parse().ok()?)
                } else if let Some(number) = line.strip_prefix("events since ") {
                    SocketQuery::EventsSince(number.parse().ok()?)
                } else if let Some(fingerprint) = line.strip_prefix("config equals ") {
                    SocketQuery::ConfigEquals(fingerprint.parse().ok()?)
                } else {
                    SocketQuery::IsActive(stamp(line.strip_prefix("config status ")?, ' ')?)
                }
            }
        })
    }

    /// Whether the query modifies state and is therefore denied to read-only clients.
    pub fn changes(&self) -> bool {
        match self {
            SocketQuery::Console(Query::Do(_) | Query::May(_)) | SocketQuery::Verdict(_) => true,
            SocketQuery::Forced(_) | SocketQuery::ConfigPropose(_) => true,
            SocketQuery::ConfigStore | SocketQuery::ConfigExamine | SocketQuery::ConfigLoss => true,
            // These queries are steps of `config apply`, and the answers depend on the secret keys.
            SocketQuery::ConfigEquals(_) | SocketQuery::ConfigFate(_) => true,
            // The answer has a key.
            SocketQuery::TestFacts => true,
            SocketQuery::Installed(_) | SocketQuery::SystemUp | SocketQuery::SystemDown => true,
            SocketQuery::Console(_) | SocketQuery::MayMount | SocketQuery::Mount(_) | SocketQuery::DataDisks => false,
            SocketQuery::Reached(_) | SocketQuery::Fenced(..) | SocketQuery::Answered(_) | SocketQuery::Left => false,
            SocketQuery::EventsSince(_) | SocketQuery::IsActive(_) | SocketQuery::ConfigRunning => false,
            SocketQuery::Progress(_)
            | SocketQuery::Settled(_)
            | SocketQuery::Runs(_)
            | SocketQuery::ServiceState(_) => false,
            SocketQuery::HooksDone | SocketQuery::GivenUp(_) => false,
        }
    }
}

fn service_command(line: &str) -> Option<ServiceCommand> {
    let mut words = line.split(' ');
    ServiceCommand::parse(words.next()?, words)
}

/// The line to send.
impl Display for SocketQuery<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            SocketQuery::Console(query) => query.fmt(f),
            SocketQuery::MayMount => f.write_str("may mount"),
            SocketQuery::HooksDone => f.write_str("hooks done"),
            SocketQuery::Mount(directory) => write!(f, "mount {directory}"),
            SocketQuery::DataDisks => f.write_str("data"),
            SocketQuery::Forced(what) => write!(f, "forced {what}"),
            SocketQuery::Reached(goal) => write!(f, "wait {goal}"),
            SocketQuery::Fenced(node, ms) => write!(f, "fenced {} {ms}", node.as_str()),
            SocketQuery::GivenUp(disk) => write!(f, "given-up {}", disk.as_str()),
            SocketQuery::Answered(ms) => write!(f, "answered {ms}"),
            SocketQuery::Progress(command) => write!(f, "progress {command}"),
            SocketQuery::Settled(name) => write!(f, "settled {name}"),
            SocketQuery::Runs(name) => write!(f, "runs {name}"),
            SocketQuery::Verdict(command) => write!(f, "verdict {command}"),
            SocketQuery::ServiceState(name) => write!(f, "service-state {name}"),
            SocketQuery::ConfigRunning => f.write_str("config running"),
            SocketQuery::ConfigStore => f.write_str("config store"),
            SocketQuery::ConfigExamine => f.write_str("config examine"),
            SocketQuery::ConfigLoss => f.write_str("config loss"),
            SocketQuery::Left => f.write_str("leaving"),
            SocketQuery::EventsSince(number) => write!(f, "events since {number}"),
            SocketQuery::IsActive(config) => write!(f, "config status {} {:08x}", config.version, config.digest),
            SocketQuery::ConfigEquals(fingerprint) => write!(f, "config equals {fingerprint}"),
            SocketQuery::ConfigPropose(terms) => write!(f, "config propose {terms}"),
            SocketQuery::ConfigFate(revision) => write!(f, "config fate {revision}"),
            SocketQuery::Installed(version) => write!(f, "installed {version}"),
            SocketQuery::TestFacts => f.write_str("test facts"),
            SocketQuery::SystemUp => f.write_str("system up"),
            SocketQuery::SystemDown => f.write_str("system down"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ui::input::request::LINES;
    use crate::ui::input::topic::{Form, Topic};

    const READ: [&str; 28] = [
        "status",
        "nodes json",
        "metrics",
        "clustat -x",
        "cman_tool nodes",
        "help",
        "config show",
        "config status",
        "config status json",
        "config status 7 5a5a0001",
        "may mount",
        "mount /storage",
        "data",
        "wait active",
        "fenced 3 1000",
        "given-up 2",
        "answered 1000",
        "leaving",
        "events since 7",
        "progress service move web 2",
        "settled web",
        "service-state web",
        "config running",
        // A refused line changes nothing. Its answer has the reason.
        "",
        "fence",
        "gate open",
        "wait for-me",
        "logout",
    ];
    /// Modifying queries other than operator requests.
    const CHANGE: [&str; 13] = [
        "test facts",
        "installed 1.0.0",
        "system up",
        "system down",
        "config propose - - false ",
        "config propose 7-00000000000000ab 8-5a5a0001 true n3,n4",
        "config store",
        "config examine",
        "config loss",
        "config equals 7",
        "config fate 7-00000000000000ab",
        "forced register /dev/sda",
        "may leave",
    ];

    #[test]
    fn a_client_that_may_only_read_changes_nothing() {
        for line in READ.into_iter().chain(Topic::ALL.map(Topic::as_str)) {
            assert!(!SocketQuery::parse(line).changes(), "{line}");
        }
        for line in
            CHANGE.into_iter().chain(LINES).chain(["cman_tool kill -n my-vm3", "cman_tool leave", "verdict drain"])
        {
            assert!(SocketQuery::parse(line).changes(), "{line}");
        }
    }

    #[test]
    fn a_query_is_sent_as_the_line_that_it_is_parsed_from() {
        for line in READ[..23].iter().chain(&CHANGE).chain(&LINES).copied() {
            assert_eq!(SocketQuery::parse(line).to_string(), line);
        }
        for line in [
            "wait for-me",
            "events since x",
            "dlm_tool plocks",
            "dlm_tool ls -n",
            "config status 7",
            "config propose 7 - true",
            "fenced 3",
            "may mount it",
            "may status",
        ] {
            assert!(
                matches!(SocketQuery::parse(line), SocketQuery::Console(Query::Unknown | Query::Misused(_))),
                "{line}"
            );
        }
        let typed = SocketQuery::Console(Query::Show(Topic::Status, Form::Json));
        assert_eq!(SocketQuery::parse("status --json"), typed);
    }
}

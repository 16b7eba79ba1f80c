//! Parses typed lines: quorate's own commands, and those of RHCS.

use core::fmt::{self, Display, Formatter};

use heapless::Vec;

use super::rhcs::{FIELDS_MAX, Field, NodeOptions, RhcsQuery, TypedName};
use crate::health::Trouble;
use crate::ui::input::getopt::{Part, Parts};
use crate::ui::input::request::{NodeName, Request, ServiceCommand};
use crate::ui::input::topic::{Form, Topic};
use crate::ui::input::usage::{self, Kind, Usage};
use crate::ui::input::{declined, words};
use crate::ui::messages::remedies;

/// A typed line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Query {
    /// An empty line.
    Empty,
    /// The list of commands.
    Help,
    /// The usage of one command.
    HelpOn(&'static Usage),
    /// The remedy of a kind of reason, or the list of all kinds.
    Explain(Option<Trouble>),
    /// One topic.
    Show(Topic, Form),
    /// All counters and gauges, for Prometheus.
    Metrics,
    /// The active configuration, without its secrets.
    Config,
    /// The versions of the configuration: active, staged, refused.
    ConfigStatus(Form),
    /// A `clustat` or `cman_tool` query.
    Rhcs(RhcsQuery),
    /// A request that changes something.
    Do(Request),
    /// A dry run: whether the request would be accepted, and its consequences. Precedes the confirmation prompt.
    May(Request),
    /// The names of the nodes or the services, each on a line, to complete a word with Tab.
    Names,
    /// A command of other cluster managers that does not exist here: the reason and the alternative.
    Declined(&'static str),
    /// A known command with arguments that it does not take.
    Misused(&'static Usage),
    /// An unknown command.
    Unknown,
}

impl Query {
    /// Parses a line: a topic as `topic`, `topic json` or `topic --json`, a command of RHCS, or a request.
    pub fn parse(line: &str) -> Query {
        let (first, rest) = words::split_as_old(line);
        let words = rest.split_ascii_whitespace();
        if first.is_empty() {
            return Query::Empty;
        }
        let first = if first == "?" { "help" } else { first };
        if let Some(why) = declined::sentence(first, words.clone()) {
            return Query::Declined(why);
        }
        match usage::of(first).filter(|usage| usage.kind != Kind::Console) {
            // RHCS' word for the expected votes, which `votes` shows as well.
            None if first == "expected" => Query::Show(Topic::Votes, Form::Text),
            Some(usage) => command(first, words).unwrap_or(Query::Misused(usage)),
            None => Query::Unknown,
        }
    }

    /// Whether the query only shows something, so that it can be repeated by `watch`.
    pub fn shows(&self) -> bool {
        match self {
            Query::Show(..) | Query::Metrics | Query::Config | Query::ConfigStatus(_) | Query::Rhcs(_) => true,
            Query::Empty | Query::Help | Query::HelpOn(_) | Query::Do(_) | Query::May(_) | Query::Names => false,
            Query::Explain(_) | Query::Declined(_) | Query::Misused(_) | Query::Unknown => false,
        }
    }
}

/// Formats the query as a command line; empty for queries that are never sent to an agent.
impl Display for Query {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Query::Show(topic, Form::Text) => f.write_str(topic.as_str()),
            Query::Show(topic, Form::Json) => write!(f, "{} json", topic.as_str()),
            Query::Metrics => f.write_str("metrics"),
            Query::Config => f.write_str("config show"),
            Query::ConfigStatus(Form::Text) => f.write_str("config status"),
            Query::ConfigStatus(Form::Json) => f.write_str("config status json"),
            Query::Rhcs(query) => query.fmt(f),
            Query::Do(request) => request.fmt(f),
            Query::May(request) => write!(f, "may {request}"),
            Query::Explain(None) => f.write_str("explain"),
            Query::Explain(Some(trouble)) => write!(f, "explain {}", trouble.as_str()),
            Query::Help => f.write_str("help"),
            Query::HelpOn(usage) => write!(f, "help {}", usage.word),
            Query::Empty | Query::Names | Query::Declined(_) | Query::Misused(_) | Query::Unknown => Ok(()),
        }
    }
}

/// `None` if the command does not take these arguments.
fn command<'a>(first: &str, mut words: impl Iterator<Item = &'a str> + Clone) -> Option<Query> {
    if let Some(request) = Request::parse(first, words.clone()) {
        return Some(Query::Do(request));
    }
    match first {
        "help" if words.clone().count() == 1 => return usage::of(words.next()?).map(Query::HelpOn),
        "help" if words.clone().count() == 2 => {
            let (noun, verb) = (words.next()?, words.next()?);
            return usage::of(words::of_new(noun, verb).map_or(noun, |alias| alias.old)).map(Query::HelpOn);
        }
        "explain" if words.clone().count() <= 1 => {
            return words.next().map(remedies::find).transpose().ok().map(Query::Explain);
        }
        "status" if words.clone().eq(["-v"]) => return Some(Query::Show(Topic::Details, Form::Text)),
        "clustat" => return clustat(words),
        "clusvcadm" => return clusvcadm(words),
        "cman_tool" => return cman_tool(words),
        _ => {}
    }
    // `qdisk status` means the same as `qdisk`. The shell command `quorate qdisk` needs the second word, because it has
    // other subcommands.
    if first == "qdisk" && words.clone().next() == Some("status") {
        words.next();
    }
    let config = first == "config";
    let second = if config { words.next() } else { None };
    let form = match (words.next(), words.next()) {
        (None, _) => Form::Text,
        (Some("json" | "--json"), None) => Form::Json,
        _ => return None,
    };
    Some(match (first, form) {
        ("config", _) if second == Some("status") => Query::ConfigStatus(form),
        ("config", Form::Text) if matches!(second, None | Some("show")) => Query::Config,
        ("metrics", Form::Text) => Query::Metrics,
        ("help", Form::Text) => Query::Help,
        _ => Query::Show(Topic::from_name(first)?, form),
    })
}

/// The getopt(3) optstring of `clustat`.
pub const CLUSTAT: &str = "fIls:m:i:xvQh";
/// That of `cman_tool`. Each of its commands accepts the options of the others and ignores them, as in RHCS.
pub const CMAN_TOOL: &str = "m:n:v:e:2p:c:i:N:t:o:k:F:C:VAPwfqazhXD::Sd::r::";
/// That of `clusvcadm`.
pub const CLUSVCADM: &str = "e:d:s:r:R:Z:U:M:c:m:n:FlSuqvh";

/// RHCS wrote `service:web`, and also accepted `web`.
fn without_type(service: &str) -> &str {
    service.trim_prefix("service:")
}

fn clusvcadm<'a>(words: impl Iterator<Item = &'a str>) -> Option<Query> {
    let (mut operation, mut member) = (None, None);
    for part in Parts::new(CLUSVCADM, words) {
        match part {
            Part::Option('m' | 'n', name) => member = Some(name),
            Part::Option('F' | 'q', _) => {}
            Part::Option(letter, service) if operation.is_none() => operation = Some((letter, service)),
            _ => return None,
        }
    }
    let (letter, service) = operation?;
    let verb = match letter {
        'e' => "start",
        'd' | 's' => "stop",
        'r' => "move",
        'R' => "restart",
        'Z' => "freeze",
        'U' => "thaw",
        'l' | 'u' | 'S' => return Some(Query::Declined(declined::LOCK)),
        'M' | 'c' => return Some(Query::Declined(declined::MIGRATE)),
        _ => return None,
    };
    let command = ServiceCommand::parse("service", [verb, without_type(service)].into_iter().chain(member))?;
    (!command.force).then_some(Query::Do(Request::Service(command)))
}

fn clustat<'a>(words: impl Iterator<Item = &'a str>) -> Option<Query> {
    let (mut xml, mut id, mut quorate, mut version, mut repeated) = (false, false, false, false, false);
    let (mut member, mut service) = (None, None);
    for part in Parts::new(CLUSTAT, words) {
        match part {
            Part::Option('x', _) => xml = true,
            Part::Option('I', _) => id = true,
            Part::Option('Q', _) => quorate = true,
            Part::Option('v', _) => version = true,
            Part::Option('s', name) => service = Some(TypedName::try_from(without_type(name)).ok()?),
            Part::Option('m', name) => member = Some(TypedName::try_from(name).ok()?),
            // The caller repeats the query (`clustat_interval`).
            Part::Option('i', seconds) => {
                seconds.parse::<u16>().ok()?;
                repeated = true;
            }
            Part::Option('h', _) => return None,
            // `-f` and `-l` chose between a fast and a long answer. Here there is only one.
            Part::Option(..) => {}
            Part::Word(_) | Part::Unknown(_) | Part::Lacks(_) => return None,
        }
    }
    Some(Query::Rhcs(match (member, xml) {
        _ if version => RhcsQuery::ClustatVersion,
        _ if quorate => RhcsQuery::ClustatQuorate,
        _ if service.is_some() => RhcsQuery::ClustatService(service.filter(|_| !xml)?),
        _ if id => RhcsQuery::ClustatId,
        (Some(_), true) => return None,
        (Some(member), false) => RhcsQuery::ClustatMember(member),
        (None, true) if repeated => return None,
        (None, true) => RhcsQuery::ClustatXml,
        (None, false) => RhcsQuery::Clustat,
    }))
}

/// The seconds between two answers to `clustat -i SECONDS`. As in RHCS, 0 stands for 1.
pub fn clustat_interval<'a>(words: impl Iterator<Item = &'a str>) -> Option<u16> {
    let seconds = |part| match part {
        Part::Option('i', seconds) => seconds.parse::<u16>().ok(),
        _ => None,
    };
    Parts::new(CLUSTAT, words).filter_map(seconds).last().map(|seconds| seconds.max(1))
}

fn cman_tool<'a>(words: impl Iterator<Item = &'a str>) -> Option<Query> {
    let (mut command, mut argument) = (None, None);
    let mut nodes = NodeOptions::default();
    let (mut set_votes, mut reread) = (false, false);
    for part in Parts::new(CMAN_TOOL, words) {
        match part {
            Part::Word(word) if command.is_none() => command = Some(word),
            Part::Word(word) if argument.is_none() => argument = Some(word),
            Part::Option('a', _) => nodes.addresses = true,
            Part::Option('f', _) => nodes.fencing = true,
            // `cman_tool kill` took several nodes. A request names one, since each needs its own confirmation.
            Part::Option('n', _) if nodes.only.is_some() => return None,
            Part::Option('n', name) => nodes.only = Some(TypedName::try_from(name).ok()?),
            Part::Option('F', columns) => nodes.fields = Some(fields(columns)?),
            Part::Option('e' | 'v', _) => set_votes = true,
            Part::Option('r', _) => reread = true,
            Part::Option('h', _) => return None,
            // In RHCS, every subcommand accepted the options of all the others.
            Part::Option(..) => {}
            Part::Word(_) | Part::Unknown(_) | Part::Lacks(_) => return None,
        }
    }
    Some(match (command?, argument) {
        ("status", None) => Query::Rhcs(RhcsQuery::CmanStatus),
        ("nodes", None) => Query::Rhcs(RhcsQuery::CmanNodes(nodes)),
        ("version", None) if reread => Query::Declined(declined::REREAD),
        ("version", None) => Query::Rhcs(RhcsQuery::CmanVersion),
        ("expected" | "votes", None) if set_votes => Query::Declined(declined::VOTES),
        ("expected", None) => Query::Rhcs(RhcsQuery::CmanExpected),
        ("votes", None) => Query::Rhcs(RhcsQuery::CmanVotes),
        ("services", None) => Query::Show(Topic::Lockspaces, Form::Text),
        ("kill", None) => Query::Do(Request::Fence(NodeName::of(&nodes.only?)?)),
        ("leave", None | Some("remove")) => Query::Do(Request::Leave),
        ("leave", Some("force")) => Query::Do(Request::LeaveNow),
        ("join", _) => Query::Declined(declined::JOIN),
        ("wait", None) => Query::Declined(declined::WAIT),
        ("debug", _) => Query::Declined(declined::DEBUG),
        _ => return None,
    })
}

fn fields(columns: &str) -> Option<Vec<Field, FIELDS_MAX>> {
    let mut fields = Vec::new();
    for field in columns.split(',').filter(|field| !field.is_empty()) {
        fields.push(Field::of(field)?).ok()?;
    }
    (!fields.is_empty()).then_some(fields)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn only_whole_commands_are_understood() {
        assert_eq!(Query::parse("  "), Query::Empty);
        assert_eq!(Query::parse(" status  json "), Query::Show(Topic::Status, Form::Json));
        assert_eq!(Query::parse("keys --json"), Query::Show(Topic::Keys, Form::Json));
        assert_eq!(Query::parse("?"), Query::Help);
        assert_eq!(Query::parse("qdisk status json"), Query::Show(Topic::Qdisk, Form::Json));
        assert_eq!(Query::parse("config"), Query::Config);
        assert_eq!(Query::parse("reboot"), Query::Do(Request::Reboot));
        assert_eq!(Query::parse("expected"), Query::Show(Topic::Votes, Form::Text));
        for line in ["votes 3", "expected 3", "gate open"] {
            assert_matches!(Query::parse(line), Query::Declined(_), "{line}");
        }
        for line in ["Status", "rm -rf", "watch nodes", "exit"] {
            assert_eq!(Query::parse(line), Query::Unknown, "{line}");
        }
    }

    #[test]
    fn a_printed_query_is_parsed_as_the_same_query() {
        for line in [
            "status",
            "nodes json",
            "metrics",
            "help",
            "help fence",
            "config show",
            "config status",
            "config status json",
            "config apply /run/new.config",
            "config apply /run/new.config --is-off my-vm3,4",
            "leave now",
            "clustat",
            "clustat -x",
            "clustat -I",
            "clustat -Q",
            "clustat -v",
            "clustat -s web",
            "clustat -m my-vm1",
            "cman_tool status",
            "cman_tool nodes",
            "cman_tool nodes -a -f -n my-vm1 -F id,name,type,addr,votes,exp,state",
            "cman_tool version",
            "cman_tool expected",
            "cman_tool votes",
        ] {
            assert_eq!(std::string::ToString::to_string(&Query::parse(line)), line);
        }
    }

    #[test]
    fn options_of_rhcs_are_accepted() {
        let nodes = NodeOptions { addresses: true, fencing: true, ..NodeOptions::default() };
        for line in ["cman_tool nodes -af", "cman_tool -f nodes -a", "cman_tool -waf nodes"] {
            assert_eq!(Query::parse(line), Query::Rhcs(RhcsQuery::CmanNodes(nodes.clone())), "{line}");
        }
        assert_eq!(Query::parse("cman_tool status -a"), Query::Rhcs(RhcsQuery::CmanStatus));
        assert_eq!(Query::parse("clustat -flx"), Query::Rhcs(RhcsQuery::ClustatXml));
        assert_eq!(Query::parse("clustat -i 5 -mmy-vm1"), Query::parse("clustat -m my-vm1"));
        let interval = |line: &'static str| clustat_interval(line.split(' ').skip(1));
        for (line, want) in [("clustat -fi5", Some(5)), ("clustat -i 0", Some(1)), ("clustat -x", None)] {
            assert_eq!(interval(line), want, "{line}");
        }
    }

    #[test]
    fn changes_by_commands_of_rhcs_are_requests_or_declined() {
        let node = NodeName::of("my-vm3").unwrap();
        for (line, request) in [
            ("cman_tool kill -n my-vm3", Request::Fence(node)),
            ("cman_tool leave", Request::Leave),
            ("cman_tool leave remove", Request::Leave),
            ("cman_tool leave force", Request::LeaveNow),
        ] {
            assert_eq!(Query::parse(line), Query::Do(request), "{line}");
        }
        for line in [
            "cman_tool expected -e 3",
            "cman_tool votes -v 3",
            "cman_tool version -r",
            "cman_tool join",
            "cman_tool wait -q -t 5",
            "cman_tool debug 1",
            "clusvcadm -l",
            "clusvcadm -M web -m my-vm1",
        ] {
            assert_matches!(Query::parse(line), Query::Declined(_), "{line}");
        }
        assert_eq!(Query::parse("cman_tool services"), Query::Show(Topic::Lockspaces, Form::Text));
    }

    #[test]
    fn surplus_and_wrong_words_are_refused() {
        let long = format!("clustat -m {}", "x".repeat(65));
        for line in [
            "poweroff now",
            "reboot json",
            "fence",
            "fence my-vm3 now",
            "leave json",
            "status xml",
            "status json json",
            "help json",
            "metrics json",
            "config chekc",
            "config show this",
            "config show json",
            "config json",
            "config status 2",
            "config status json 2",
            "clustat json",
            "clustat -m",
            "clustat -x -m my-vm1",
            "clustat -i2 -x",
            "clustat -i soon",
            "clustat -z",
            "clustat -x -s web",
            "clusvcadm",
            "clusvcadm -e web -d db",
            "clusvcadm -d web -m my-vm1",
            "clusvcadm -r web my-vm1",
            "cman_tool",
            "cman_tool status nodes now",
            "cman_tool -z",
            "cman_tool nodes -n a -n b",
            "cman_tool leave now",
            "cman_tool kill",
            "cman_tool nodes -F",
            "cman_tool nodes -F id,weight",
            "cman_tool nodes -F id,id,id,id,id,id,id,id,id,id,id",
            &long,
        ] {
            let first = line.split(' ').next().unwrap();
            assert_eq!(Query::parse(line), Query::Misused(usage::of(first).unwrap()), "{line}");
        }
    }
}

//! Shell builtins, and tab completion for all commands.

use heapless::Vec;

use super::WATCH_MS;
use super::history::LINE_BYTES_MAX;
use crate::base::limits::NODES_MAX;
use crate::health::Trouble;
use crate::ui::input::query::{Query, clustat_interval};
use crate::ui::input::usage::{self, Kind};
use crate::ui::input::words;

/// A line as it was typed.
pub(super) type Line = heapless::String<LINE_BYTES_MAX>;

/// A command that the shell carries out itself; the agent answers all others.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Builtin {
    /// Repeats a query at an interval in milliseconds.
    Watch(Query, u64),
    /// Shows new events as they happen.
    Follow,
    /// Sets the number of lines of the terminal; 0 turns the pager off.
    Length(u16),
    /// Sets whether the terminal supports ANSI sequences.
    Ansi(bool),
    /// Hands the console to the program that this line names.
    Program(Line),
    Leave,
}

/// A typed line.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Input {
    /// A command of the shell.
    Builtin(Builtin),
    /// A query for the agent.
    Query(Query),
}

/// Maximum choices for the next word: the names of all nodes.
const CHOICES_MAX: usize = NODES_MAX;
const _: () = assert!(usage::WORDS.len() <= CHOICES_MAX && Trouble::ALL.len() <= CHOICES_MAX);

/// The line without the leading `quorate` used in a shell.
pub(super) fn without_name(line: &str) -> &str {
    let line = line.trim_start();
    match line.strip_prefix("quorate") {
        Some("") => "help",
        Some(rest) if rest.starts_with(' ') => rest.trim_start(),
        _ => line,
    }
}

pub(super) fn parse(line: &str) -> Input {
    let mut words = line.split_ascii_whitespace();
    let first = words.next().unwrap_or_default();
    let builtin = match (first, words.next(), words.next(), words.next()) {
        ("watch", Some(_), ..) => watch(&line.trim_start()[first.len()..], WATCH_MS),
        ("clustat", Some(_), ..) => clustat_interval(line.split_ascii_whitespace().skip(1))
            .and_then(|every_s| watch(line, u64::from(every_s) * 1000)),
        ("events", Some("follow" | "--follow" | "-f"), None, None) => Some(Builtin::Follow),
        ("terminal", Some("length"), Some(lines), None) => lines.parse().ok().map(Builtin::Length),
        ("terminal", Some("dumb"), None, None) => Some(Builtin::Ansi(false)),
        ("terminal", Some("ansi"), None, None) => Some(Builtin::Ansi(true)),
        ("shell", None, None, None) => Line::try_from(first).ok().map(Builtin::Program),
        ("cluster", Some("test"), ..) => Line::try_from(line).ok().map(Builtin::Program),
        ("exit" | "logout", None, None, None) => Some(Builtin::Leave),
        _ => None,
    };
    match (builtin, usage::of(first)) {
        (Some(builtin), _) => Input::Builtin(builtin),
        (None, Some(usage)) if usage.kind == Kind::Console => Input::Query(Query::Misused(usage)),
        (None, _) => Input::Query(Query::parse(line)),
    }
}

/// `None` unless the line is a read-only query.
fn watch(line: &str, every_ms: u64) -> Option<Builtin> {
    match Query::parse(line) {
        query if query.shows() => Some(Builtin::Watch(query, every_ms)),
        _ => None,
    }
}

/// The possible completions of a word.
pub(super) struct Choices<'a> {
    /// Number of bytes of the word typed so far.
    pub(super) typed: usize,
    /// The words that begin with it.
    pub(super) words: Vec<&'a str, CHOICES_MAX>,
}

/// Splits the text before its last word.
fn last_word(text: &str) -> (&str, &str) {
    text.rsplit_once(' ').unwrap_or(("", text))
}

/// Subcommands that `watch` does not accept.
const UNWATCHED: [&str; 10] =
    ["test", "follow", "apply", "kill", "leave", "drain", "undrain", "fence", "admit", "expect-pause"];

/// The command after `watch`, once its first word is complete.
fn watched(text: &str) -> Option<&str> {
    let line = without_name(text).strip_prefix("watch ")?.trim_start();
    line.contains(' ').then_some(line)
}

/// Whether the next word is the name of a node.
pub(super) fn wants_node(text: &str) -> bool {
    let (first, rest) = words::split_as_old(last_word(watched(text).unwrap_or(without_name(text))).0);
    let mut words = rest.split_ascii_whitespace();
    match (first, words.next(), words.next_back()) {
        ("fence" | "confirm-off" | "replace-slot" | "admit" | "drain" | "undrain", None, None) => true,
        ("service", Some("start" | "move" | "repair"), Some(_)) => words.next().is_none(),
        ("clusvcadm", Some(_), Some(last)) => last == "-m",
        ("clustat", Some("-m"), None) => true,
        ("cman_tool", Some("nodes" | "kill"), Some(last)) => last == "-n",
        _ => false,
    }
}

/// Whether the next word is the name of a service.
pub(super) fn wants_service(text: &str) -> bool {
    let (first, rest) = words::split_as_old(last_word(watched(text).unwrap_or(without_name(text))).0);
    let mut words = rest.split_ascii_whitespace();
    matches!(
        (first, words.next(), words.next()),
        ("service" | "clusvcadm", Some(_), None) | ("clustat", Some("-s"), None)
    )
}

impl<'a> Choices<'a> {
    /// Completes the last word of the text with one of these names.
    pub(super) fn among(text: &str, names: impl Iterator<Item = &'a str>) -> Choices<'a> {
        let begun = last_word(text).1;
        let words = names.filter(|name| name.starts_with(begun)).take(CHOICES_MAX).collect();
        Choices { typed: begun.len(), words }
    }

    /// Completes the last word from the command table.
    pub(super) fn after(text: &str) -> Choices<'static> {
        let text = if text.contains(' ') { without_name(text) } else { text };
        if let Some(line) = watched(text) {
            let mut choices = Choices::after(line);
            choices.words.retain(|word| !UNWATCHED.contains(word));
            return choices;
        }
        let (before, begun) = last_word(text);
        let offered = usage::WORDS.iter().filter(|usage| usage.is_offered());
        let shows =
            offered.clone().filter(|it| it.kind == Kind::Show && !["help", "explain", "recover"].contains(&it.word));
        let shows = shows.map(|usage| usage.word);
        let mut words = Vec::new();
        // There is room: the table's size is asserted above.
        let mut offer = |word: &'static str| {
            if word.starts_with(begun) {
                let _ = words.push(word);
            }
        };
        match before.trim() {
            "" | "help" => offered.map(|usage| usage.word).for_each(&mut offer),
            "explain" => Trouble::ALL.iter().map(|trouble| trouble.as_str()).for_each(&mut offer),
            "watch" => shows.for_each(&mut offer),
            line => {
                if let (word, "") = words::split_as_old(line) {
                    usage::of(word).into_iter().flat_map(|usage| usage.next).copied().for_each(&mut offer);
                }
            }
        }
        Choices { typed: begun.len(), words }
    }

    /// The longest common prefix of the words.
    pub(super) fn common(&self) -> &'a str {
        let first = self.words.first().copied().unwrap_or_default();
        let common = |word: &&str| first.bytes().zip(word.bytes()).take_while(|(one, other)| one == other).count();
        &first[..self.words.iter().map(common).min().unwrap_or_default()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tab_completes_the_next_word() {
        for (text, want, common) in [
            ("st", "status stats", "stat"),
            ("cluster v", "view votes", "v"),
            ("watch no", "node", "node"),
            ("watch  q", "qdisk", "qdisk"),
            ("watch f", "fs", "fs"),
            ("watch config ", "show status", "s"),
            ("watch events ", "json", "json"),
            ("events ", "follow json", ""),
            ("cman_tool n", "nodes", "nodes"),
            ("nodes j", "json", "json"),
            ("terminal ", "length dumb ansi", ""),
            ("reb", "reboot", "reboot"),
            ("config ", "show status apply", ""),
            ("cman_tool ", "status nodes version expected votes services kill leave", ""),
            ("watch cman_tool ", "status nodes version expected votes services", ""),
            ("x", "", ""),
            ("status json ", "", ""),
            ("quorate nod", "node", "node"),
            ("quorate nodes ", "json", "json"),
        ] {
            let choices = Choices::after(text);
            assert_eq!((choices.words.join(" ").as_str(), choices.common()), (want, common), "{text}");
        }
        assert_eq!(Choices::after("").words.len(), usage::WORDS.iter().filter(|it| it.is_offered()).count());
    }

    #[test]
    fn tab_completes_node_names_where_a_node_is_expected() {
        for text in [
            "fence ",
            "confirm-off my",
            "drain ",
            "service move web ",
            "clusvcadm -r web -m ",
            " fence  my-vm",
            "clustat -m ",
            "watch clustat -m ",
            "cman_tool nodes -n ",
            "cman_tool nodes -a -n m",
            "quorate fence m",
        ] {
            assert!(wants_node(text), "{text:?}");
        }
        for text in [
            "",
            "fence",
            "fence my-vm1 ",
            "leave ",
            "service move ",
            "service stop web ",
            "service move web my-vm1 ",
            "clustat ",
            "clustat -m my-vm1 ",
            "cman_tool nodes ",
            "cman_tool -n ",
        ] {
            assert!(!wants_node(text), "{text:?}");
        }
        let names = ["my-vm1", "my-vm2", "other"];
        let choices = Choices::among("fence my", names.into_iter());
        assert_eq!((choices.words.join(" ").as_str(), choices.common(), choices.typed), ("my-vm1 my-vm2", "my-vm", 2));
        let many = Choices::among("fence ", core::iter::repeat_n("same", 1000));
        assert_eq!(many.words.len(), CHOICES_MAX);
    }

    #[test]
    fn the_shell_accepts_only_complete_commands() {
        for line in ["nodes", "nodes json", "clustat", "cman_tool nodes -a", "config status", "metrics"] {
            let input = parse(&std::format!(" watch  {line} "));
            assert_eq!(input, Input::Builtin(Builtin::Watch(Query::parse(line), WATCH_MS)));
        }
        let members = Input::Builtin(Builtin::Watch(Query::parse("clustat -m my-vm1"), 5_000));
        assert_eq!(parse("clustat -i5 -m my-vm1"), members);
        assert_eq!(parse("clustat -s web -i 5"), Input::Builtin(Builtin::Watch(Query::parse("clustat -s web"), 5_000)));
        assert_eq!(parse("terminal length 0"), Input::Builtin(Builtin::Length(0)));
        for line in [
            "watch",
            "watch it",
            "watch reboot",
            "watch fence my-vm3",
            "watch config apply /x",
            "watch watch nodes",
            "watch help",
            "watch events follow",
            "terminal length",
            "terminal length -1",
            "terminal length 65536",
            "exit now",
        ] {
            let first = line.split(' ').next().unwrap();
            assert_eq!(parse(line), Input::Query(Query::Misused(usage::of(first).unwrap())), "{line}");
        }
        assert_eq!(parse(""), Input::Query(Query::Empty));
    }
}

//! Operator requests: all state-changing commands, from a console or the socket.

use core::fmt::{self, Display, Formatter};

use crate::base::directives::Verb;
use crate::base::limits::{NAME_BYTES_MAX, PATH_BYTES_MAX};
use crate::cluster::PAUSE_MS_MAX;

/// A request argument of at most N bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Word<const N: usize>([u8; N]);

/// A node as the operator named it: by its name or its id.
pub type NodeName = Word<NAME_BYTES_MAX>;
/// The name of a service.
pub type ServiceName = Word<NAME_BYTES_MAX>;
/// A data disk as the operator named it: by its device or its id.
pub type DiskName = Word<PATH_BYTES_MAX>;
/// The path of a file, limited by the console's line length.
pub type FilePath = Word<115>;

impl<const N: usize> Word<N> {
    /// Placeholder for a name that is not in the configuration.
    pub const UNKNOWN: Word<N> = Word([0; N]);

    /// `None` if the word is longer than N bytes.
    pub fn of(word: &str) -> Option<Word<N>> {
        let mut name = [0; N];
        name.get_mut(..word.len())?.copy_from_slice(word.as_bytes());
        Some(Word(name))
    }

    /// The word; `?` if it is unknown.
    pub fn as_str(&self) -> &str {
        let end = self.0.iter().position(|byte| *byte == 0).unwrap_or(self.0.len());
        core::str::from_utf8(&self.0[..end]).unwrap_or("?")
    }
}

/// The word that an operator types for a stop that gives the service's devices to a node.
pub const REPAIR: &str = "repair";

/// The word that an operator types for a verb.
pub const fn verb_name(verb: Verb) -> &'static str {
    match verb {
        Verb::Start => "start",
        Verb::Stop => "stop",
        Verb::Restart => "restart",
        Verb::Move => "move",
        Verb::Freeze => "freeze",
        Verb::Thaw => "thaw",
        Verb::Drain => "drain",
        Verb::Undrain => "undrain",
        Verb::Reset => "reset",
        Verb::Conflict => "conflict",
        Verb::ResetAfterFault => "reset-after-fault",
        Verb::Pin => "pin",
        Verb::Forget => "forget",
        Verb::DrainFailed => "drain-failed",
    }
}

/// A request about services, with the names that the operator typed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceCommand {
    /// The change.
    pub verb: Verb,
    /// The service; `None` for `drain` and `undrain`.
    pub service: Option<ServiceName>,
    /// The node, if one was named.
    pub node: Option<NodeName>,
    /// The owner is reset if it cannot stop the service.
    pub force: bool,
    /// The verb is `Stop`, and the node gets the service's devices for a repair.
    pub is_repair: bool,
}

impl ServiceCommand {
    /// `None` if the words are not exactly one such request.
    pub fn parse<'a>(first: &str, rest: impl Iterator<Item = &'a str>) -> Option<ServiceCommand> {
        let mut force = false;
        let mut words = rest.filter(|word| {
            force |= *word == "--force";
            *word != "--force"
        });
        // An empty word would vanish on its way to the agent, and a blank would split one.
        let name = |word: &str| Word::of(word).filter(|_| !word.is_empty() && !word.contains(char::is_whitespace));
        let (word, service) =
            if first == "service" { (words.next()?, Some(name(words.next()?)?)) } else { (first, None) };
        let is_repair = word == REPAIR;
        let verb = if is_repair { Verb::Stop } else { Verb::ALL.into_iter().find(|verb| verb_name(*verb) == word)? };
        let node = match (words.next(), words.next()) {
            (None, _) => None,
            (Some(node), None) => Some(name(node)?),
            _ => return None,
        };
        if is_repair {
            return (service.is_some() && !force).then_some(ServiceCommand { verb, service, node, force, is_repair });
        }
        let is_valid = matches!(
            (verb, service, node, force),
            (Verb::Move, Some(_), _, _)
                | (Verb::Start, Some(_), _, false)
                | (Verb::Stop | Verb::Restart, Some(_), None, _)
                | (Verb::Freeze | Verb::Thaw | Verb::Forget, Some(_), None, false)
                | (Verb::Drain | Verb::Undrain, None, _, false)
        );
        is_valid.then_some(ServiceCommand { verb, service, node, force, is_repair })
    }

    /// True if it may do harm, and therefore needs a confirmation. A start on a named node may be a move.
    pub const fn interrupts(&self) -> bool {
        !self.is_repair
            && matches!(
                (self.verb, self.node),
                (Verb::Stop | Verb::Restart | Verb::Move | Verb::Drain | Verb::Forget, _) | (Verb::Start, Some(_))
            )
    }
}

/// Formats the request as a command line.
impl Display for ServiceCommand {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let word = if self.is_repair { REPAIR } else { verb_name(self.verb) };
        write!(f, "{}{word}", if self.service.is_some() { "service " } else { "" })?;
        self.service.iter().chain(&self.node).try_for_each(|name| write!(f, " {}", name.as_str()))?;
        f.write_str(if self.force { " --force" } else { "" })
    }
}

/// `config apply [FILE] [--is-off NODE,NODE]`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApplyCommand {
    /// A compiled configuration. It is empty if the configuration is pasted into the console.
    pub file: FilePath,
    /// The removed nodes, which the operator knows to be off; see `change::removes_only`. It may be empty.
    pub is_off: Word<NAME_BYTES_MAX>,
}

impl ApplyCommand {
    /// `first`: the word after `apply`.
    fn parse<'a>(first: Option<&'a str>, mut rest: impl Iterator<Item = &'a str>) -> Option<ApplyCommand> {
        let (file, is_off) = match [first, rest.next(), rest.next(), rest.next()] {
            [None, ..] => ("", ""),
            [Some("--is-off"), nodes, None, _] => ("", nodes?),
            [Some(file), None, ..] => (file, ""),
            [Some(file), Some("--is-off"), Some(nodes), None] => (file, nodes),
            _ => return None,
        };
        Some(ApplyCommand { file: Word::of(file)?, is_off: Word::of(is_off)? })
    }

    /// True if it names no file.
    pub fn is_pasted(&self) -> bool {
        self.file.as_str().is_empty()
    }
}

impl Display for ApplyCommand {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "config apply{}{}", if self.is_pasted() { "" } else { " " }, self.file.as_str())?;
        match self.is_off.as_str() {
            "" => Ok(()),
            nodes => write!(f, " --is-off {nodes}"),
        }
    }
}

/// A request. It is logged, and most are confirmed first. It is refused if it would do harm (`refusal`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// Evict this member.
    Fence(NodeName),
    /// The operator confirms that this victim's machine is powered off.
    ConfirmOff(NodeName),
    /// Replace this node's damaged slot on the quorum disk by an empty one.
    ReplaceSlot(NodeName),
    /// Give up this data disk, which is dead.
    GiveUp(DiskName),
    /// Let this node join at once although it failed repeatedly.
    Admit(NodeName),
    /// End the alarms of this node that stay until an operator has seen them.
    Dismiss,
    /// Run the hooks of this node that would page somebody.
    TestAlarm,
    /// Tolerate any pause of this node within this many seconds.
    ExpectPause(u32),
    /// Leave the cluster if the other members can go on.
    Leave,
    /// Leave the cluster even if the other members lose quorum.
    LeaveNow,
    /// Leave the cluster in any case, but vote for up to two minutes if the other members need that.
    LeaveForShutdown,
    /// Switch the cluster to the configuration in this file.
    Apply(ApplyCommand),
    /// Leave the cluster, then restart this machine.
    Reboot,
    /// Leave the cluster, then switch this machine off.
    Poweroff,
    /// Reset this machine at once.
    Reset,
    /// Change where, or whether, services run.
    Service(ServiceCommand),
}

/// The seconds in `30`, `30s` or `2m`. `None` if that is more than can be announced.
pub fn pause_s(time: &str) -> Option<u32> {
    let (number, unit_s) = time.strip_suffix('m').map_or((time.trim_suffix('s'), 1), |rest| (rest, 60));
    number.parse::<u32>().ok()?.checked_mul(unit_s).filter(|seconds| *seconds <= PAUSE_MS_MAX / 1000)
}

impl Request {
    /// `None` if the words are not exactly one request.
    pub fn parse<'a>(first: &str, mut rest: impl Iterator<Item = &'a str>) -> Option<Request> {
        if matches!(first, "service" | "drain" | "undrain") {
            return ServiceCommand::parse(first, rest).map(Request::Service);
        }
        match (first, rest.next(), rest.next()) {
            ("fence", Some(node), None) => NodeName::of(node).map(Request::Fence),
            ("confirm-off", Some(node), None) => NodeName::of(node).map(Request::ConfirmOff),
            ("replace-slot", Some(node), None) => NodeName::of(node).map(Request::ReplaceSlot),
            ("give-up", Some(disk), None) => DiskName::of(disk).map(Request::GiveUp),
            ("admit", Some(node), None) => NodeName::of(node).map(Request::Admit),
            ("dismiss", None, None) => Some(Request::Dismiss),
            ("test-alarm", None, None) => Some(Request::TestAlarm),
            ("expect-pause", Some(time), None) => pause_s(time).map(Request::ExpectPause),
            ("config", Some("apply"), first) => ApplyCommand::parse(first, rest).map(Request::Apply),
            ("leave", None, None) => Some(Request::Leave),
            ("leave", Some("now" | "--now"), None) => Some(Request::LeaveNow),
            ("leave", Some("--shutdown"), None) => Some(Request::LeaveForShutdown),
            ("reboot", None, None) => Some(Request::Reboot),
            ("reboot", Some("now" | "--now"), None) => Some(Request::Reset),
            ("poweroff", None, None) => Some(Request::Poweroff),
            _ => None,
        }
    }

    /// The answer to a request that was accepted.
    pub const fn accepted(self) -> &'static str {
        match self {
            Request::Fence(_) => "The other members are evicting that node; `cluster fences` shows when it is fenced.",
            Request::ConfirmOff(_) => "Accepted. `cluster fences` shows when fencing is complete.",
            Request::ReplaceSlot(_) => "Replacing the slot; `status` shows the result.",
            Request::GiveUp(_) => "The nodes are cutting that disk off; `status` shows when it is given up.",
            Request::Admit(_) => "The coordinator admits that node; `node list` shows when it is a member.",
            Request::Dismiss => "Dismissed on this node. `status` shows the alarms that remain.",
            Request::TestAlarm => "Running the hooks of this node. `status` shows whether a hook fails.",
            Request::ExpectPause(0) => "The announcement has ended.",
            Request::ExpectPause(_) => "Announced to the other nodes; `status` shows the time that is left.",
            Request::Leave | Request::LeaveNow | Request::LeaveForShutdown => {
                "This node is leaving; `status` shows the progress."
            }
            Request::Apply(_) => {
                "Checking the configuration. The consoles show a refusal, and `config status` the progress."
            }
            Request::Service(_) => "Accepted. `service list` shows the result.",
            Request::Reboot | Request::Poweroff => "Shutting down; `status` shows the progress.",
            Request::Reset => "Resetting this machine.",
        }
    }
}

/// Formats the request as a command line.
impl Display for Request {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Request::Fence(name) => write!(f, "fence {}", name.as_str()),
            Request::ConfirmOff(name) => write!(f, "confirm-off {}", name.as_str()),
            Request::ReplaceSlot(name) => write!(f, "replace-slot {}", name.as_str()),
            Request::GiveUp(name) => write!(f, "give-up {}", name.as_str()),
            Request::Admit(name) => write!(f, "admit {}", name.as_str()),
            Request::Dismiss => f.write_str("dismiss"),
            Request::TestAlarm => f.write_str("test-alarm"),
            Request::ExpectPause(seconds) => write!(f, "expect-pause {seconds}s"),
            Request::Leave => f.write_str("leave"),
            Request::LeaveNow => f.write_str("leave now"),
            Request::LeaveForShutdown => f.write_str("leave --shutdown"),
            Request::Apply(command) => command.fmt(f),
            Request::Service(command) => command.fmt(f),
            Request::Reboot => f.write_str("reboot"),
            Request::Poweroff => f.write_str("poweroff"),
            Request::Reset => f.write_str("reboot now"),
        }
    }
}

/// A line for each request, for tests.
#[cfg(test)]
pub(super) const LINES: [&str; 22] = [
    "fence my-vm3",
    "confirm-off 3",
    "replace-slot 3",
    "give-up 2",
    "admit 3",
    "dismiss",
    "test-alarm",
    "leave --shutdown",
    "expect-pause 30s",
    "leave",
    "leave now",
    "reboot",
    "reboot now",
    "poweroff",
    "config apply /run/new.config",
    "service start web",
    "service move web my-vm2 --force",
    "service thaw web",
    "service repair web",
    "service repair web my-vm2",
    "drain",
    "undrain 2",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_whole_lines() {
        let parse = |line: &str| {
            let mut words = line.split_ascii_whitespace();
            Request::parse(words.next().unwrap_or_default(), words)
        };
        for line in LINES {
            assert_eq!(parse(line).map(|request| request.to_string()).as_deref(), Some(line));
        }
        assert!(matches!(parse("config apply"), Some(Request::Apply(command)) if command.is_pasted()));
        for line in [
            "fence",
            "fence 3 4",
            "config apply a b",
            "config apply a --is-off",
            "config status",
            "leave later",
            "leave now now",
            "reboot 3",
            "service stop",
            "service stop web my-vm2",
            "service start web --force",
            "service move web 2 3",
            "service reset web",
            "service repair",
            "service repair web --force",
            "service drain web",
            "drain --force",
            "",
            "fence 012345678901234567890123456789012",
        ] {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}

//! Nouns: the parts of an agent's state that can be queried.

/// A part of the state. Each has a human-readable and a JSON form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Noun {
    /// Votes, quorum, gate, and what the node is waiting for.
    Status,
    /// Every node.
    Nodes,
    /// The services that fail over.
    Services,
    /// The agreed view.
    View,
    /// How the votes add up.
    Votes,
    /// Registered keys.
    Keys,
    /// Reservations.
    Reservation,
    /// The quorum disk.
    Qdisk,
    /// Access to shared storage.
    Gate,
    /// The node's heuristics and their score.
    Heuristics,
    /// The lockspaces of the kernel's DLM.
    Lockspaces,
    /// POSIX locks.
    Plocks,
    /// The event log.
    Events,
    /// Recent evictions.
    Fences,
    /// The agent's use of CPU time and memory.
    Stats,
}

impl Noun {
    /// All nouns, in the order of `help`.
    pub const ALL: [Noun; 15] = [
        Noun::Status,
        Noun::Nodes,
        Noun::Services,
        Noun::View,
        Noun::Votes,
        Noun::Keys,
        Noun::Reservation,
        Noun::Qdisk,
        Noun::Gate,
        Noun::Heuristics,
        Noun::Lockspaces,
        Noun::Plocks,
        Noun::Events,
        Noun::Fences,
        Noun::Stats,
    ];

    /// The word to type.
    pub const fn word(self) -> &'static str {
        match self {
            Noun::Status => "status",
            Noun::Nodes => "nodes",
            Noun::Services => "services",
            Noun::View => "view",
            Noun::Votes => "votes",
            Noun::Keys => "keys",
            Noun::Reservation => "reservation",
            Noun::Qdisk => "qdisk",
            Noun::Gate => "gate",
            Noun::Heuristics => "heuristics",
            Noun::Lockspaces => "lockspaces",
            Noun::Plocks => "plocks",
            Noun::Events => "events",
            Noun::Fences => "fences",
            Noun::Stats => "stats",
        }
    }

    /// A description for `help`.
    pub const fn summary(self) -> &'static str {
        match self {
            Noun::Status => "votes, quorum, gate, and what the node waits for",
            Noun::Nodes => "every node: online or not, incarnation, last heard",
            Noun::Services => "where each service runs, or why it does not",
            Noun::View => "the view that the members agreed on",
            Noun::Votes => "whose votes count now",
            Noun::Keys => "keys registered on the data disks, as sg_persist -k",
            Noun::Reservation => "reservations on the data disks, as sg_persist -r",
            Noun::Qdisk => "the quorum disk as this node sees it",
            Noun::Gate => "whether shared storage may be mounted here, and the mounts",
            Noun::Heuristics => "this node's heuristics and their score",
            Noun::Lockspaces => "the kernel's lockspaces, as dlm_tool ls",
            Noun::Plocks => "POSIX locks on cluster file systems, as dlm_tool plocks",
            Noun::Events => "recent events, oldest first",
            Noun::Fences => "recent evictions: why, and how long fencing took",
            Noun::Stats => "CPU time, memory and dropped frames of the agent",
        }
    }

    /// Looks up a noun by its keyword.
    pub fn from_word(word: &str) -> Option<Noun> {
        Noun::ALL.into_iter().find(|noun| noun.word() == word)
    }
}

/// The form of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// For people: lines of at most 80 columns.
    Text,
    /// For programs: one object on one line.
    Json,
}

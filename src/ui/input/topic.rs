//! Topics: the parts of an agent's state that can be queried.

/// A part of the state. Each has a human-readable and a JSON form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topic {
    /// Does it work, what is broken, and what to type.
    Status,
    /// `status -v`: every alarm, the votes, and what the node is waiting for.
    Details,
    /// The shared file systems.
    FileSystems,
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

impl Topic {
    /// All topics, in the order of `help`.
    pub const ALL: [Topic; 17] = [
        Topic::Status,
        Topic::Details,
        Topic::FileSystems,
        Topic::Nodes,
        Topic::Services,
        Topic::View,
        Topic::Votes,
        Topic::Keys,
        Topic::Reservation,
        Topic::Qdisk,
        Topic::Gate,
        Topic::Heuristics,
        Topic::Lockspaces,
        Topic::Plocks,
        Topic::Events,
        Topic::Fences,
        Topic::Stats,
    ];

    /// The word to type.
    pub const fn as_str(self) -> &'static str {
        match self {
            Topic::Status => "status",
            Topic::Details => "details",
            Topic::FileSystems => "file-systems",
            Topic::Nodes => "nodes",
            Topic::Services => "services",
            Topic::View => "view",
            Topic::Votes => "votes",
            Topic::Keys => "keys",
            Topic::Reservation => "reservation",
            Topic::Qdisk => "qdisk",
            Topic::Gate => "gate",
            Topic::Heuristics => "heuristics",
            Topic::Lockspaces => "lockspaces",
            Topic::Plocks => "plocks",
            Topic::Events => "events",
            Topic::Fences => "fences",
            Topic::Stats => "stats",
        }
    }

    /// A description for `help`.
    pub const fn summary(self) -> &'static str {
        match self {
            Topic::Status => "health, nodes, file systems and services; -v: all details",
            Topic::Details => "same as `status -v`",
            Topic::FileSystems => "the shared file systems, and where they are mounted",
            Topic::Nodes => "every node: its state, and when it was last seen",
            Topic::Services => "where each service runs, or why it does not",
            Topic::View => "the agreed cluster membership (the view)",
            Topic::Votes => "whose votes count now",
            Topic::Keys => "reservation keys on the data disks, as sg_persist -k",
            Topic::Reservation => "reservations on the data disks, as sg_persist -r",
            Topic::Qdisk => "the quorum disk as this node sees it",
            Topic::Gate => "whether shared storage may be mounted here, and the mounts",
            Topic::Heuristics => "this node's heuristics and their score",
            Topic::Lockspaces => "the kernel's lockspaces, as dlm_tool ls",
            Topic::Plocks => "POSIX locks on cluster file systems, as dlm_tool plocks",
            Topic::Events => "recent events, oldest first",
            Topic::Fences => "recent evictions: why, and how long fencing took",
            Topic::Stats => "CPU time, memory and dropped packets of the agent",
        }
    }

    /// Looks up a topic by its keyword.
    pub fn from_name(word: &str) -> Option<Topic> {
        Topic::ALL.into_iter().find(|topic| topic.as_str() == word)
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

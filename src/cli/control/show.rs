//! The commands that show one topic.

use argh::{ArgsInfo, FromArgs};

use super::ask::ask;
use crate::api::Exit;
use crate::ui::input::topic::Topic;

/// Defines the command for a topic.
macro_rules! show {
    ($command:ident, $name:tt, $topic:ident, $help:tt) => {
        #[doc = $help]
        #[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
        #[argh(subcommand, name = $name)]
        pub struct $command {
            /// print one JSON object instead of text
            #[argh(switch)]
            pub json: bool,
            /// print nothing; only the exit code counts
            #[argh(switch, short = 'q')]
            pub quiet: bool,
            /// the agent's socket, if several agents are running
            #[argh(option)]
            pub socket: Option<String>,
        }

        impl $command {
            /// Asks the agent and prints its answer.
            pub fn run(&self) -> Exit {
                show(Topic::$topic, self.json, self.socket.as_deref(), self.quiet)
            }
        }
    };
}

/// Show cluster health, nodes, file systems and services. Exit code 1: not quorate.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "status")]
pub struct StatusCommand {
    /// show all alarms, the votes and more details
    #[argh(switch, short = 'v')]
    pub verbose: bool,
    /// print one JSON object instead of text
    #[argh(switch)]
    pub json: bool,
    /// print nothing; only the exit code counts
    #[argh(switch, short = 'q')]
    pub quiet: bool,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    pub socket: Option<String>,
}

impl StatusCommand {
    /// Asks the agent and prints its answer.
    pub fn run(&self) -> Exit {
        let topic = if self.verbose && !self.json { Topic::Details } else { Topic::Status };
        show(topic, self.json, self.socket.as_deref(), self.quiet)
    }
}

fn show(topic: Topic, is_json: bool, socket: Option<&str>, is_quiet: bool) -> Exit {
    ask(socket, &format!("{}{}", topic.as_str(), if is_json { " json" } else { "" }), is_quiet)
}

show!(NodesCommand, "list", Nodes, "Show every node: its state, and when it was last seen.");
show!(ServicesCommand, "list", Services, "Show where each service runs, or why it does not.");
show!(ViewCommand, "view", View, "Show the agreed cluster membership (the view).");
show!(VotesCommand, "votes", Votes, "Show whose votes count now.");
show!(KeysCommand, "list", Keys, "Show the data disks, with their names and their reservation keys.");
show!(ReservationCommand, "reservation", Reservation, "Show the reservations on the data disks.");
show!(
    GateCommand,
    "gate",
    Gate,
    "Show whether shared storage may be mounted here, and the mounts. Exit code 1: it must not."
);
show!(FileSystemsCommand, "list", FileSystems, "Show the shared file systems, and the nodes that have them mounted.");
show!(HeuristicsCommand, "heuristics", Heuristics, "Show this node's heuristics and their score.");
show!(LockspacesCommand, "lockspaces", Lockspaces, "Show the lockspaces of the kernel's DLM, as dlm_tool ls.");
show!(PlocksCommand, "locks", Plocks, "Show the POSIX locks on cluster file systems, as dlm_tool plocks.");
show!(FencesCommand, "fences", Fences, "Show recent evictions: why, and how long fencing took.");
show!(StatsCommand, "stats", Stats, "Show CPU time, memory and dropped packets of the agent.");
show!(QdiskStatusCommand, "status", Qdisk, "Show the quorum disk as this node's agent sees it.");

//! The commands that show one topic.

use argh::{ArgsInfo, FromArgs};

use super::ask::ask;
use crate::api::Exit;
use crate::ui::topic::Topic;

/// Defines the command for a topic.
macro_rules! show {
    ($command:ident, $name:tt, $topic:ident, $help:tt) => {
        #[doc = $help]
        #[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
        #[argh(subcommand, name = $name)]
        pub struct $command {
            /// one JSON object instead of text
            #[argh(switch)]
            pub json: bool,
            /// print nothing; only the exit code counts
            #[argh(switch, short = 'q')]
            pub quiet: bool,
            /// the agent's socket, if several run (default: the only one)
            #[argh(option)]
            pub socket: Option<String>,
        }

        impl $command {
            /// Asks the agent and prints its answer.
            pub fn run(&self) -> Exit {
                let json = if self.json { " json" } else { "" };
                let request = format!("{}{json}", Topic::$topic.as_str());
                ask(self.socket.as_deref(), &request, self.quiet)
            }
        }
    };
}

show!(
    StatusCommand,
    "status",
    Status,
    "Show health, quorum, nodes, storage, and what the node waits for. Exit code 1: not quorate."
);
show!(NodesCommand, "nodes", Nodes, "Show every node: online or not, incarnation, last seen.");
show!(ServicesCommand, "services", Services, "Show where each service runs, or why it does not.");
show!(ViewCommand, "view", View, "Show the view that the members agreed on.");
show!(VotesCommand, "votes", Votes, "Show whose votes count now.");
show!(KeysCommand, "keys", Keys, "Show the keys registered on the data disks.");
show!(ReservationCommand, "reservation", Reservation, "Show the reservations on the data disks.");
show!(
    GateCommand,
    "gate",
    Gate,
    "Show whether shared storage may be mounted here, and the mounts. Exit code 1: it must not."
);
show!(HeuristicsCommand, "heuristics", Heuristics, "Show this node's heuristics and their score.");
show!(LockspacesCommand, "lockspaces", Lockspaces, "Show the lockspaces of the kernel's DLM, as dlm_tool ls.");
show!(PlocksCommand, "plocks", Plocks, "Show the POSIX locks on cluster file systems, as dlm_tool plocks.");
show!(FencesCommand, "fences", Fences, "Show recent evictions: why, and how long fencing took.");
show!(StatsCommand, "stats", Stats, "Show CPU time, memory and dropped frames of the agent.");
show!(QdiskStatusCommand, "status", Qdisk, "Show the quorum disk as this node's agent sees it.");

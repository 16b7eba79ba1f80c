//! `quorate --help`, and the chapters that it shares with the manual page.

use std::fmt::Write as _;

use argh::ArgsInfo;

use super::command::{Arguments, Command};
use super::rhcs;
use crate::ui::text::wrap::Wrap;

/// Commands that belong together.
pub struct Chapter {
    /// Its heading.
    pub title: &'static str,
    /// Its first paragraph in the manual.
    pub introduction: &'static str,
    /// The first word of each command.
    pub commands: &'static [&'static str],
}

/// The text of `quorate --help`, which fits on one screen.
pub const TEXT: &str = "\
quorate: high-availability clustering for Linux servers with shared storage

Get started
  setup      Create a cluster, or apply changes to cluster.toml
  status     Show cluster health, nodes, file systems and services
Manage
  node       list, add, remove, drain, undrain, fence
  service    list, add, edit, remove, start, stop, restart, move, freeze, thaw
  fs         list, create, grow, check, locks
  disk       list, test, add, remove
  cluster    start, stop, restart, upgrade, test, new-secret, destroy
  config     show, check, diff, import
Diagnose
  events     Show what has happened recently
  explain    Explain an alert, and how to fix it
  check      Health check for Nagios and Icinga (see also: metrics)
  report     Collect logs from all nodes for a bug report
  recover    Override safety checks after a disaster

Example: quorate setup node2 node3
Each command has its own --help. clustat, clusvcadm and cman_tool work too.
All commands: quorate help --all
";

/// Each command that a user may type is in one chapter.
pub const CHAPTERS: [Chapter; 7] = [
    Chapter {
        title: "Get started",
        introduction: "With `--json`, commands print the objects that docs/reference/status-json.md describes.",
        commands: &["setup", "status"],
    },
    Chapter {
        title: "Manage",
        introduction: "These commands work on any node. Commands that change the cluster show what they will do, and \
                       ask for confirmation: type `yes` in full. In scripts, use `--yes`. A command that was \
                       interrupted can be repeated.",
        commands: &["node", "service", "fs", "disk", "cluster", "config"],
    },
    Chapter {
        title: "Diagnose",
        introduction: "Except for `explain` and `report`, these commands ask the agent of this node.",
        commands: &[
            "events",
            "explain",
            "check",
            "metrics",
            "report",
            "recover",
            "dismiss",
            "test-alarm",
            "watch",
            "console",
            "version",
        ],
    },
    Chapter {
        title: "For scripts",
        introduction: "The exit codes of these commands tell a script whether it may continue.",
        commands: &["wait", "gate", "stats"],
    },
    Chapter {
        title: "Disks by hand",
        introduction: "Except for `qdisk status`, these commands access the disks directly and need no agent.",
        commands: &["qdisk", "pr"],
    },
    Chapter {
        title: "The agent",
        introduction: "Each node runs one agent. In a quorate initramfs it runs as PID 1 and takes no options.",
        commands: &["agent", "system"],
    },
    Chapter {
        title: "RHCS compatibility",
        introduction: "The RHCS tools, with their original options, output and exit codes. Invoked through a link \
                       with one of these names, the binary acts as that tool. If several agents are running, \
                       `--socket NAME` must come first.",
        commands: &rhcs::TOOLS,
    },
];

/// Commands that the binary runs itself. No user types them.
pub const INTERNAL: [&str; 2] = ["child", "read-area"];

/// The second words of a command that a user may type.
pub(super) fn subcommands(group: &str) -> Vec<&'static str> {
    let found = Arguments::get_subcommands().into_iter().filter(|command| command.name == group);
    found
        .flat_map(|group| group.command.commands)
        .map(|command| command.name)
        .filter(|it| !INTERNAL.contains(it))
        .collect()
}

/// Width of the column of commands.
const NAME_COLUMNS: usize = 13;

/// The first sentence of a command's description, without its full stop.
pub fn summary(description: &str) -> &str {
    description.split(". ").next().unwrap_or_default().trim_end_matches('.')
}

/// The text of `quorate help --all`.
pub(super) fn all() -> String {
    let mut text = String::new();
    let out = &mut Wrap::new(&mut text, 2 + NAME_COLUMNS);
    // Writing to a String cannot fail.
    let _ = out.write_str("Usage: quorate COMMAND [ARGUMENT...]\n");
    for chapter in &CHAPTERS {
        let _ = writeln!(out, "\n{}:", chapter.title);
        for name in chapter.commands {
            let found = <Command as argh::SubCommands>::COMMANDS.iter().find(|command| command.name == *name);
            let _ = writeln!(out, "  {name:NAME_COLUMNS$}{}", found.map_or("", |command| summary(command.description)));
            let verbs = subcommands(name);
            if !verbs.is_empty() {
                let _ = writeln!(out, "  {:NAME_COLUMNS$}({})", "", verbs.join(", "));
            }
        }
    }
    text + "
A new cluster begins with `quorate setup`. Each command has its own --help.
Exit codes: 0 done (status: quorate), 1 not quorate or not done, 2 bad command
line, 3 no agent, 4 not allowed, 5 bad configuration, 6 device, 7 timeout.
"
}

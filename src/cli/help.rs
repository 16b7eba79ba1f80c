//! `quorate --help`, and the chapters that it shares with the manual page.

use std::fmt::Write as _;

use super::command::Command;
use super::rhcs;
use crate::ui::wrap::Wrap;

/// Commands that belong together.
pub struct Chapter {
    /// Its heading.
    pub title: &'static str,
    /// Its first paragraph in the manual.
    pub introduction: &'static str,
    /// The first word of each command.
    pub commands: &'static [&'static str],
}

/// Each command that a user may type is in one chapter.
pub const CHAPTERS: [Chapter; 7] = [
    Chapter {
        title: "Status",
        introduction: "These commands query the local agent. With `--json` they print one JSON object, described in \
                       docs/reference/status-json.md.",
        commands: &[
            "status",
            "check",
            "nodes",
            "services",
            "view",
            "votes",
            "gate",
            "keys",
            "reservation",
            "heuristics",
            "lockspaces",
            "plocks",
            "events",
            "fences",
            "watch",
            "stats",
            "metrics",
            "version",
        ],
    },
    Chapter {
        title: "Administration",
        introduction: "Commands that change the cluster ask for confirmation: type `yes` in full. In scripts, use \
                       `--yes`.",
        commands: &[
            "console",
            "fence",
            "confirm-off",
            "replace-slot",
            "give-up",
            "admit",
            "dismiss",
            "test-alarm",
            "expect-pause",
            "leave",
            "rolling",
            "mount",
            "umount",
            "wait",
            "report",
        ],
    },
    Chapter {
        title: "Services",
        introduction: "These commands work on any member, and return when the change is complete. Those that may \
                       interrupt clients ask for confirmation.",
        commands: &["service", "drain", "undrain"],
    },
    Chapter {
        title: "Configurations",
        introduction: "Set up a cluster; check, compile and apply configuration files. quorate.toml(5) describes the \
                       keys.",
        commands: &["setup", "config"],
    },
    Chapter {
        title: "Disks",
        introduction: "Except for `qdisk status`, these commands access the disks directly and need no agent.",
        commands: &["check-disk", "qdisk", "pr"],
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

/// Width of the column of commands.
const NAME_COLUMNS: usize = 13;

/// The first sentence of a command's description, without its full stop.
pub fn summary(description: &str) -> &str {
    description.split(". ").next().unwrap_or_default().trim_end_matches('.')
}

/// The text of `quorate --help`.
pub(super) fn text() -> String {
    let mut text = String::new();
    let out = &mut Wrap::new(&mut text, 2 + NAME_COLUMNS);
    // Writing to a String cannot fail.
    let _ = out.write_str("Usage: quorate COMMAND [ARGUMENT...]\n");
    for chapter in &CHAPTERS {
        let _ = writeln!(out, "\n{}:", chapter.title);
        for name in chapter.commands {
            let found = <Command as argh::SubCommands>::COMMANDS.iter().find(|command| command.name == *name);
            let _ = writeln!(out, "  {name:NAME_COLUMNS$}{}", found.map_or("", |command| summary(command.description)));
        }
    }
    text + "
A new cluster begins with `quorate setup`. Each command has its own --help.
Exit codes: 0 done (status: quorate), 1 not quorate or not done, 2 bad command
line, 3 no agent, 4 not allowed, 5 bad configuration, 6 device, 7 timeout.
"
}

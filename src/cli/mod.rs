//! L5: the commands. Most of them ask an agent through its socket.

/// std's macros panic on a broken pipe. These discard the output instead, and replace control characters.
macro_rules! print {
    ($($text:tt)*) => { $crate::cli::term::put(format_args!($($text)*)) };
}
macro_rules! println {
    ($($text:tt)*) => { print!("{}\n", format_args!($($text)*)) };
}
macro_rules! eprint {
    ($($text:tt)*) => { $crate::cli::term::put_error(format_args!($($text)*)) };
}
macro_rules! eprintln {
    ($($text:tt)*) => { eprint!("{}\n", format_args!($($text)*)) };
}

pub(crate) mod child;
mod cluster_test;
pub mod command;
pub mod config;
pub mod control;
pub mod disk;
mod fstab;
pub mod help;
pub(crate) mod mount;
mod nouns;
mod operations;
mod ports;
mod report;
pub mod rhcs;
pub mod setup;
pub(crate) mod system;
mod term;
mod witness;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use argh::FromArgs;

use self::command::{Arguments, Command};
use self::help::subcommands;
use crate::admin::text::file::STANDARD_INPUT;
use crate::admin::text::source::SOURCE;
use crate::admin::voice;
use crate::api::Exit;
use crate::base::nearest::nearest;
use crate::ui::Topic;
use crate::ui::input::{usage, words};
use crate::ui::options::AgentCommand;
pub use help::INTERNAL;
pub use term::CONFIRMATION;

/// An image has links of these names in /sbin. The kernel runs them when Hyper-V asks for a shutdown or a restart, and
/// without them it would switch off at once (`orderly_poweroff` and `orderly_reboot` in kernel/reboot.c).
pub const SHUTDOWN_TOOLS: [&str; 2] = ["poweroff", "reboot"];

/// True if process 1 with this command line is the init of a machine, and not a command in a container.
///
/// The kernel starts it by the name `init`, and passes it the words of its own command line that it does not know
/// (init/main.c unknown_bootoption). They are ignored, unless the first is a command.
pub fn is_boot(mut args: impl Iterator<Item = OsString>) -> bool {
    let is_init = args.next().is_some_and(|path| Path::new(&path).ends_with("init"));
    let mut known = commands().chain(words::ALIASES.iter().map(|alias| alias.old)).chain([
        "help",
        "--help",
        "-h",
        "--version",
        "-V",
    ]);
    is_init && args.next().is_none_or(|first| known.all(|word| first != word))
}

fn commands() -> impl Iterator<Item = &'static str> {
    <Command as argh::SubCommands>::COMMANDS.iter().map(|command| command.name)
}

/// Parses the command line and runs the command. `agent` runs the agent, which is a layer above this one.
pub fn main(agent: impl FnOnce(AgentCommand) -> ExitCode) -> ExitCode {
    voice::set(&term::Terminal);
    let code = run(agent);
    let Some(error) = term::lost_output() else { return code };
    eprintln!("quorate: cannot write to standard output: {error}");
    if code == ExitCode::SUCCESS { Exit::No.into() } else { code }
}

fn run(agent: impl FnOnce(AgentCommand) -> ExitCode) -> ExitCode {
    let args: Result<Vec<String>, _> = std::env::args_os().map(|word| word.into_string()).collect();
    let Ok(args) = args else {
        eprintln!("quorate: the command line is not UTF-8; write names in ASCII");
        return Exit::Usage.into();
    };
    let mut args: Vec<&str> = args.iter().map(String::as_str).collect();
    // The binary may be invoked through a link named after an RHCS tool.
    let called = args.first().and_then(|path| path.rsplit('/').next());
    if let Some(request) = called.filter(|name| SHUTDOWN_TOOLS.contains(name)) {
        return control::ask::shut_down(request).into();
    }
    match called.filter(|name| rhcs::TOOLS.contains(name)) {
        Some(tool) => args[0] = tool,
        None => drop(args.drain(..args.len().min(1))),
    }
    if let Some(code) = rhcs::run(&args) {
        return code;
    }
    if args.is_empty() {
        eprint!("{}", help::TEXT);
        return Exit::Usage.into();
    }
    if matches!(args[..], ["help" | "--help" | "-h"]) {
        print!("{}", help::TEXT);
        return Exit::Ok.into();
    }
    if matches!(args[..], ["help" | "--help" | "-h", "--all"]) {
        print!("{}", help::all());
        return Exit::Ok.into();
    }
    if let Some(unknown) = unknown_command(&args) {
        term::print_error(format_args!("quorate: {unknown}"));
        return Exit::Usage.into();
    }
    let args = with_present_names(&args);
    let command = match parse(&args) {
        Ok(command) => command,
        Err(early) if early.status.is_ok() => {
            print_help(&early.output);
            return Exit::Ok.into();
        }
        Err(early) => {
            eprintln!("{}", early.output.trim_end());
            match args[..] {
                [noun, verb, ..] if subcommands(noun).contains(&verb) => {
                    eprintln!("`quorate {noun} {verb} --help` shows the usage.");
                }
                [command, ..] if !command.starts_with('-') => eprintln!("`quorate {command} --help` shows the usage."),
                _ => eprintln!("`quorate --help` lists the commands."),
            }
            // To a monitoring system, the usual code would say that the cluster is critical.
            return if args[0] == "check" { control::check::UNKNOWN.into() } else { Exit::Usage.into() };
        }
    };
    match command {
        Command::Agent(command) => agent(command),
        Command::Child(command) => command.run().into(),
        Command::Config(command) => command.run().into(),
        Command::Setup(command) => command.run().into(),
        Command::Node(command) => command.run().into(),
        Command::Fs(command) => command.run().into(),
        Command::Disk(command) => command.run().into(),
        Command::Cluster(command) => command.run().into(),
        Command::Recover(command) => command.run().into(),
        Command::Report(command) => command.run().into(),
        Command::Console(command) => command.run().into(),
        Command::Status(command) => command.run().into(),
        Command::Explain(command) => command.run().into(),
        Command::Check(command) => command.run(),
        Command::Events(command) => command.run().into(),
        Command::Gate(command) => command.run().into(),
        Command::Stats(command) => command.run().into(),
        Command::Watch(command) => command.run().into(),
        Command::Service(command) => command.run().into(),
        Command::Dismiss(command) => command.run().into(),
        Command::TestAlarm(command) => command.run().into(),
        Command::Pr(command) => command.run().into(),
        Command::Metrics(command) => control::ask::ask(command.socket.as_deref(), "metrics", false).into(),
        Command::System(command) => command.run().into(),
        Command::Wait(command) => command.run().into(),
        Command::Clustat(_)
        | Command::Clusvcadm(_)
        | Command::CmanTool(_)
        | Command::DlmTool(_)
        | Command::Mkqdisk(_) => Exit::Usage.into(),
        Command::Qdisk(command) => command.run().into(),
        Command::Version(_) => {
            println!("quorate {}", env!("CARGO_PKG_VERSION"));
            Exit::Ok.into()
        }
    }
}

/// Replaces the former name of a command.
fn with_present_names<'a>(args: &[&'a str]) -> Vec<&'a str> {
    match *args {
        ["rolling"] | ["rolling", "restart" | "reboot" | "--help", ..] => [&["cluster"], &args[1..]].concat(),
        ["help", ref rest @ ..] if !rest.is_empty() => [with_present_names(rest), vec!["--help"]].concat(),
        [old, ref rest @ ..] if let Some(alias) = words::of_old(old) => [&[alias.noun, alias.verb], rest].concat(),
        _ => args.to_vec(),
    }
}

/// Parses the words after `quorate`. The syntax of the console is accepted too, because the agent's messages propose
/// it.
pub fn parse(args: &[&str]) -> Result<Command, argh::EarlyExit> {
    let mut args = with_present_names(args);
    // `config new` is the part of `setup` that writes the file.
    if let ["config", "new", rest @ ..] = &args[..] {
        let has_output = rest.iter().any(|word| ["-o", "--output"].contains(word));
        args = [if has_output { &["setup"][..] } else { &["setup", "-o", SOURCE] }, rest].concat();
    }
    let line = args.join(" ");
    let (first, _) = words::split_as_old(&line);
    // Arguments after `child` belong to another program.
    if first != "child" {
        if args.iter().any(|word| ["-V", "--version"].contains(word)) {
            args = vec!["version"];
        }
        if matches!(args[..], ["qdisk"] | ["qdisk", "json" | "--json" | "--socket", ..]) {
            args.insert(1, "status");
        }
        for word in &mut args {
            *word = match (first, *word) {
                (_, "-h") => "--help",
                (_, "json") if Topic::from_name(first).is_some() => "--json",
                ("leave", "now") => "--now",
                // argh takes it for an option.
                ("config", "-") => STANDARD_INPUT,
                ("events", "follow") => "--follow",
                (_, word) => word,
            };
        }
    }
    Arguments::from_args(&["quorate"], &args).map(|arguments| arguments.command)
}

/// Prints argh's help without the entries of internal commands.
fn print_help(help: &str) {
    let mut hidden = false;
    for line in help.lines() {
        // Lines with a deeper indentation continue an entry.
        if !line.starts_with("   ") {
            hidden = line
                .strip_prefix("  ")
                .and_then(|entry| entry.split(' ').next())
                .is_some_and(|name| INTERNAL.contains(&name));
        }
        if !hidden {
            println!("{line}");
        }
    }
}

/// Commands that users of pcs try, each with a suggestion. By spelling, "cluster setup" would suggest "cluster stop".
const GUESSES: [(&str, &str); 16] = [
    ("cluster setup, cluster sync", "did you mean `quorate setup`"),
    ("cluster status, quorum", "did you mean `quorate status`"),
    ("node status", "did you mean `quorate node list`"),
    ("disk status", "did you mean `quorate disk list`"),
    ("node delete, cluster node", "see `quorate node --help`"),
    ("node standby, node unstandby", "see `quorate node drain` and `quorate node undrain`"),
    ("node start, node stop", "run `systemctl start quorate` or `systemctl stop quorate` on that node"),
    ("start, stop", "see `quorate service --help` for one service, and `quorate cluster --help` for all nodes"),
    ("resource", "see `quorate service --help`"),
    ("service create", "did you mean `quorate service add`"),
    ("service update, service rename", "did you mean `quorate service edit`"),
    ("service delete", "did you mean `quorate service remove`"),
    ("stonith", "did you mean `quorate node fence`"),
    ("upgrade", "did you mean `quorate cluster upgrade`"),
    ("logs", "did you mean `quorate events`"),
    ("fs resize", "did you mean `quorate fs grow`"),
];

/// The message for an unknown command, which is shorter than argh's list of all commands.
pub fn unknown_command(args: &[&str]) -> Option<String> {
    let typed = args[..args.len().min(2)].join(" ");
    let args = &with_present_names(args)[..];
    let guess =
        GUESSES.iter().find(|(guesses, _)| guesses.split(", ").any(|it| it == typed || args.first() == Some(&it)));
    if let Some((_, advice)) = guess {
        return Some(format!(
            "There is no command `{typed}`; {advice}{}",
            if advice.starts_with("did") { "?" } else { "." }
        ));
    }
    if let Some(meant) = usage::synonym(&typed) {
        return Some(format!("There is no command `{typed}`; did you mean `{meant}`?"));
    }
    let unknown = |word: &str, of: &str, known: &[&str]| {
        let wrong = !word.starts_with('-') && word != "help" && !known.contains(&word) && !INTERNAL.contains(&word);
        wrong.then(|| match nearest(word, known.iter().copied()) {
            Some(meant) => format!("There is no command `{of}{word}`; did you mean `{of}{meant}`?"),
            None => format!("There is no command `{of}{word}`; `quorate {of}--help` lists all commands."),
        })
    };
    match args {
        [word @ ("reboot" | "poweroff"), ..] => {
            Some(format!("Use `systemctl {word}`: the node leaves the cluster first."))
        }
        ["qdisk", "json", ..] => None,
        [group, word, ..] if !subcommands(group).is_empty() => unknown(word, &format!("{group} "), &subcommands(group)),
        [word, ..] => {
            let by_old_name = nearest(word, words::ALIASES.iter().map(|alias| alias.old)).and_then(words::of_old);
            if nearest(word, commands()).is_none()
                && let Some(alias) = by_old_name
            {
                return Some(format!("There is no command `{word}`; did you mean `{} {}`?", alias.noun, alias.verb));
            }
            unknown(word, "", &commands().collect::<Vec<_>>())
        }
        [] => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{is_boot, parse, unknown_command};

    #[test]
    fn rolling_only_restarts_and_reboots() {
        for (verb, is_known) in [("restart", true), ("reboot", true), ("destroy", false), ("stop", false)] {
            assert_eq!(parse(&["rolling", verb]).is_ok(), is_known, "{verb}");
        }
    }

    #[test]
    fn an_unknown_command_gets_a_suggestion() {
        for (args, want) in [
            (&["stauts"][..], Some("There is no command `stauts`; did you mean `status`?")),
            (&["qdisk", "lits"], Some("There is no command `qdisk lits`; did you mean `qdisk list`?")),
            (&["config", "chekc"], Some("There is no command `config chekc`; did you mean `config check`?")),
            (
                &["config", "frobnicate"],
                Some("There is no command `config frobnicate`; `quorate config --help` lists all commands."),
            ),
            (&["config", "check", "chekc"], None),
            (&["pr", "kesy", "/dev/sda"], Some("There is no command `pr kesy`; did you mean `pr keys`?")),
            (&["defragment"], Some("There is no command `defragment`; `quorate --help` lists all commands.")),
            (
                &["service", "unfreeze", "web"],
                Some("There is no command `service unfreeze`; did you mean `service thaw`?"),
            ),
            (&["service", "list"], None),
            (&["cluster", "setup", "a"], Some("There is no command `cluster setup`; did you mean `quorate setup`?")),
            (&["services", "web"], Some("There is no command `services web`; did you mean `service list`?")),
            (&["move", "web", "n2"], Some("There is no command `move web`; did you mean `service move`?")),
            (&["service", "move", "web"], None),
            (&["services", "json"], None),
            (&["services", "help"], None),
            (&["status", "--jsn"], None),
            (&["--help"], None),
            (&["help"], None),
            (&["qdisk"], None),
            (&[], None),
        ] {
            assert_eq!(unknown_command(args).as_deref(), want, "{args:?}");
        }
    }

    #[test]
    fn only_init_without_a_command_boots_a_machine() {
        let boots = |line: &str| is_boot(line.split_whitespace().map(Into::into));
        for line in ["/init", "/sbin/init", "/init splash", "/init -s", "/init nomodeset status"] {
            assert!(boots(line), "{line}");
        }
        for line in
            ["/init status", "/init agent", "/init --help", "quorate", "/usr/sbin/quorate stauts", "clustat", ""]
        {
            assert!(!boots(line), "{line}");
        }
    }
}

//! Every command that a message proposes in backticks exists where the message is read.
//!
//! `quorate ...` is for a shell. The agent's messages are read in a shell and on a console, so a command without that
//! word has to exist in both.

use std::fs;
use std::path::Path;

use quorate::cli;
use quorate::ui::console::Console;
use quorate::ui::input::query::Query;
use quorate::ui::input::usage;

/// First words in the agent's messages that are keys of the configuration, arguments, or other programs.
const NO_COMMANDS: &str = "ansi apart_from base64 chattr dlm dlm_tool dmesg dumb echo fsck journalctl json length \
    lsblk multipath multipathd options port previous_key systemctl type vgchange";
/// Files whose messages are about the console only.
const CONSOLE_FILES: [&str; 2] = ["src/ui/input/usage.rs", "src/ui/console/"];

/// Calls `each` with the file and the text of everything in backticks, except in comments and unit tests.
fn quoted(path: &Path, each: &mut dyn FnMut(&str, &str)) {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().for_each(|entry| quoted(&entry.unwrap().path(), each));
    }
    let text = fs::read_to_string(path).unwrap().replace("\\\n", "");
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    for line in code.lines().map(|line| line.split("//").next().unwrap()) {
        line.split('`').skip(1).step_by(2).for_each(|text| each(path.to_str().unwrap(), text));
    }
}

/// A proposal may leave out arguments, but has no word that is refused.
fn shell_knows(args: &[&str]) -> bool {
    let is_incomplete = |why: &str| {
        ["Required ", "One of the following", "No value provided"].iter().any(|start| why.starts_with(start))
    };
    let parses = || cli::parse(args).err().is_none_or(|early| early.status.is_ok() || is_incomplete(&early.output));
    cli::rhcs::TOOLS.contains(&args[0]) || (cli::unknown_command(args).is_none() && parses())
}

fn console_knows(args: &[&str]) -> bool {
    ["", " 1", " start 1"].iter().any(|missing| {
        let (_, query) = Console::new("a").feed(format!("{}{missing}\r", args.join(" ")).as_bytes());
        !matches!(query, Some(Query::Unknown | Query::Misused(_) | Query::Declined(_)))
    })
}

fn exists(file: &str, text: &str) -> bool {
    let text = text.replace("service {} ", "service stop ");
    let args =
        text.split_whitespace().map(|word| if word.contains('{') { "1" } else { word.split('|').next().unwrap() });
    let args: Vec<&str> = args.collect();
    let of_agent = file.starts_with("src/ui/") || file.starts_with("src/agent/");
    match args[..] {
        // The message repeats what was typed.
        [] | ["1", ..] | ["quorate"] | ["quorate", "1", ..] | ["quorate", "pr", "1"] => true,
        // These are the values of an option.
        ["reset" | "exit"] if file == "src/ui/options.rs" => true,
        ["quorate", ..] => shell_knows(&args[1..]),
        // A shell has these from the operating system.
        ["reboot" | "poweroff" | "shell", ..] => console_knows(&args),
        [first, ..] if !of_agent => usage::of(first).is_none() || args.contains(&"=") || shell_knows(&args),
        [first, ..] if first.starts_with('-') || NO_COMMANDS.split(' ').any(|word| word == first) => true,
        _ => console_knows(&args) && (CONSOLE_FILES.iter().any(|start| file.starts_with(start)) || shell_knows(&args)),
    }
}

#[test]
fn proposed_commands_exist() {
    let (mut count, mut missing) = (0, Vec::new());
    quoted(Path::new("src"), &mut |file, text| {
        count += 1;
        if !exists(file, text) {
            missing.push(format!("{file}: `{text}`"));
        }
    });
    assert!(count > 200 && missing.is_empty(), "of {count}: {missing:#?}");
}

#[test]
fn wrong_proposals_are_found() {
    for text in
        ["leave later", "quorate leave --force", "quorate qdisk wipe", "terminal dumb", "wait --quorate", "unfence"]
    {
        assert!(!exists("src/ui/refusal.rs", text), "{text}");
    }
}

//! The commands `clustat`, `clusvcadm`, `cman_tool`, `dlm_tool` and `mkqdisk`, with the options, texts and exit codes of RHCS 3. A link with such a name runs them
//! too. The agent renders their answers (`render::rhcs`).

mod clusvcadm;
mod cman_tool;
pub mod mkqdisk;
mod options;

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use self::options::{Options, code, refuse};
use super::ask;
use crate::api::Exit;
use crate::api::socket;
use crate::ui::query::{Goal, RhcsQuery, SocketQuery};
use crate::ui::services::rgmanager::DOWN;

pub use cman_tool::WORDS as CMAN_WORDS;

/// The names of the RHCS tools.
pub const TOOLS: [&str; 5] = ["clustat", "clusvcadm", "cman_tool", "dlm_tool", "mkqdisk"];

/// Runs the tool that `words` begins with; `None` if it begins with none of them.
pub fn run(words: &[&str]) -> Option<ExitCode> {
    let (&tool, mut words) = words.split_first()?;
    let tool = TOOLS.into_iter().find(|known| *known == tool)?;
    // RHCS had no such option. It is needed where several agents run.
    let mut socket = None;
    if let ["--socket", name, rest @ ..] = words {
        (socket, words) = (Some(*name), rest);
    }
    if words.contains(&"--help") {
        print!("{}", usage(tool).unwrap_or_default());
        return Some(ExitCode::SUCCESS);
    }
    if words.contains(&"--version") || words == ["-V"] {
        println!("{tool} {}", env!("CARGO_PKG_VERSION"));
        return Some(ExitCode::SUCCESS);
    }
    Some(match tool {
        "clustat" => clustat(socket, words),
        "clusvcadm" => clusvcadm::run(socket, words),
        "cman_tool" => cman_tool::run(socket, words),
        "dlm_tool" => dlm_tool(socket, words),
        _ => mkqdisk::run(words),
    })
}

/// The help text of a tool; `None` if it is not one of [`TOOLS`].
pub fn usage(tool: &str) -> Option<&'static str> {
    match tool {
        "clustat" => Some(CLUSTAT_USAGE),
        "clusvcadm" => Some(clusvcadm::USAGE),
        "cman_tool" => Some(cman_tool::USAGE),
        "dlm_tool" => Some(DLM_TOOL_USAGE),
        "mkqdisk" => Some(mkqdisk::USAGE),
        _ => None,
    }
}

const DLM_TOOL_USAGE: &str = "\
usage: dlm_tool <command>
    ls [lockspace]     Display the lockspaces and their members
    status             Display quorum and the members of the cluster
    plocks <lockspace> Display POSIX locks: on the coordinator those of all
                       nodes, elsewhere this node's
";

fn dlm_tool(socket: Option<&str>, words: &[&str]) -> ExitCode {
    match RhcsQuery::of_dlm_tool(&words.join(" ")) {
        Some(query) => code(ask::ask_as("dlm_tool", socket, &query.to_string(), false)),
        None if words == ["-h"] => {
            print!("{DLM_TOOL_USAGE}");
            ExitCode::SUCCESS
        }
        None => refuse(
            "dlm_tool",
            "the commands are ls [NAME], status and plocks NAME, without options. See also `quorate lockspaces`, and `quorate ack` for fence_ack",
        ),
    }
}

const CLUSTAT_USAGE: &str = "\
usage: clustat <options>
    -i <interval>      Refresh every <interval> seconds.  May not be used
                       with -x.
    -I                 Display local node ID and exit
    -m <member>        Display status of <member> and exit
    -v                 Display version and exit
    -x                 Dump information as XML
    -Q                 Return 0 if quorate, 1 if not (no output)
    -f, -l             Accepted, and change nothing
    -s <service>       Display status of <service> and exit
";

/// `clustat -s` exits with the number of the state if the service is down.
fn service_status(socket: Option<&str>, request: &str) -> ExitCode {
    match socket::fetch(socket, request) {
        Ok((exit @ (Exit::Ok | Exit::No), table)) => {
            print!("{table}");
            let state = table.lines().last().and_then(|line| line.split_ascii_whitespace().nth(2));
            DOWN.into_iter().find(|(_, word)| state == Some(word)).map_or(code(exit), |(number, _)| number.into())
        }
        Ok((_, why)) | Err((_, why)) => refuse("clustat", why.trim_end()),
    }
}

fn clustat(socket: Option<&str>, words: &[&str]) -> ExitCode {
    let options = match Options::of("fIls:m:i:xvQh", words) {
        Ok(options) => options,
        Err(why) => return refuse("clustat", why),
    };
    let request = match (options.value('m'), options.has('x')) {
        _ if options.has('h') => {
            print!("{CLUSTAT_USAGE}");
            return ExitCode::SUCCESS;
        }
        _ if options.has('v') => {
            println!("clustat version {}", env!("CARGO_PKG_VERSION"));
            return ExitCode::SUCCESS;
        }
        _ if options.has('Q') => {
            return match socket::fetch(socket, SocketQuery::Reached(Goal::Quorate)) {
                Ok((exit, _)) => code(exit),
                // `-Q` must not print anything.
                Err(_) => ExitCode::FAILURE,
            };
        }
        (_, true) if options.has('s') => {
            return refuse("clustat", "-s and -x cannot be used together; -x shows every service");
        }
        _ if options.has('s') => format!("clustat -s {}", options.value('s').unwrap_or_default()),
        _ if options.has('I') => "clustat -I".to_string(),
        (Some(_), true) => return refuse("clustat", "-m and -x cannot be used together; -x shows every member"),
        (Some(member), false) => format!("clustat -m {member}"),
        (None, true) if options.has('i') => return refuse("clustat", "Options '-i' and '-x' are mutually exclusive"),
        (None, true) => "clustat -x".to_string(),
        (None, false) => "clustat".to_string(),
    };
    if options.has('s') && !options.has('i') {
        return service_status(socket, &request);
    }
    let every = match options.seconds('i') {
        Ok(every) => every,
        Err(why) => return refuse("clustat", why),
    };
    loop {
        if options.has('i') {
            // Clear the screen. A closed pipe ends the loop.
            let mut out = std::io::stdout();
            if out.write_all(b"\x1b[H\x1b[2J").and_then(|()| out.flush()).is_err() {
                return ExitCode::SUCCESS;
            }
        }
        let exit = ask::ask_as("clustat", socket, &request, false);
        if !options.has('i') || !matches!(exit, Exit::Ok | Exit::No) {
            return code(exit);
        }
        std::thread::sleep(Duration::from_secs(every.unwrap_or(1)));
    }
}

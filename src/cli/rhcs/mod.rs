//! The commands `clustat`, `clusvcadm`, `cman_tool`, `dlm_tool` and `mkqdisk`, with the options, texts and exit codes
//! of RHCS 3. A link with such a name runs them too. The agent renders their answers (`render::rhcs`).

mod clusvcadm;
mod cman_tool;
pub mod mkqdisk;
mod options;

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use self::options::{Options, code, refuse};
use super::control::ask;
use crate::api::{Client, Exit, Reply, State, reply};
use crate::ui::input::query::{CLUSTAT, Goal, Query, RhcsQuery, SocketQuery, clustat_interval};

pub use cman_tool::WORDS as CMAN_WORDS;

/// The names of the RHCS tools.
pub const TOOLS: [&str; 5] = ["clustat", "clusvcadm", "cman_tool", "dlm_tool", "mkqdisk"];

/// Runs the tool that `args` begins with; `None` if it begins with none of them.
pub fn run(args: &[&str]) -> Option<ExitCode> {
    let (&tool, mut args) = args.split_first()?;
    let tool = TOOLS.into_iter().find(|known| *known == tool)?;
    // RHCS had no such option. It is needed where several agents run.
    let mut socket = None;
    if let ["--socket", name, rest @ ..] = args {
        (socket, args) = (Some(*name), rest);
    }
    if args.contains(&"--help") {
        print!("{}", usage(tool).unwrap_or_default());
        return Some(ExitCode::SUCCESS);
    }
    if args.contains(&"--version") || args == ["-V"] {
        println!("{tool} {}", env!("CARGO_PKG_VERSION"));
        return Some(ExitCode::SUCCESS);
    }
    Some(match tool {
        "clustat" => clustat(socket, args),
        "clusvcadm" => clusvcadm::run(socket, args),
        "cman_tool" => cman_tool::run(socket, args),
        "dlm_tool" => dlm_tool(socket, args),
        _ => mkqdisk::run(args),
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
    plocks <lockspace> Display POSIX locks: this node's, and on the
                       coordinator all in files that several nodes use
";

fn dlm_tool(socket: Option<&str>, args: &[&str]) -> ExitCode {
    match RhcsQuery::of_dlm_tool(&args.join(" ")) {
        Some(query) => code(ask::ask_as("dlm_tool", socket, &query.to_string(), false)),
        None if args == ["-h"] => {
            print!("{DLM_TOOL_USAGE}");
            ExitCode::SUCCESS
        }
        None => refuse(
            "dlm_tool",
            "the commands are ls [NAME], status and plocks NAME, without options. See also `quorate fs lockspaces`, \
             and `quorate recover confirm-off` for fence_ack",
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

fn clustat(socket: Option<&str>, args: &[&str]) -> ExitCode {
    match Options::of(CLUSTAT, args) {
        Ok(options) if options.has('h') => {
            print!("{CLUSTAT_USAGE}");
            return ExitCode::SUCCESS;
        }
        Ok(_) => {}
        Err(why) => return refuse("clustat", why),
    }
    let Query::Rhcs(query) = Query::parse(&format!("clustat {}", args.join(" "))) else {
        return refuse("clustat", "-i takes seconds, and -x goes with none of -i, -m and -s; -h lists the options");
    };
    let agent = Client::new(socket);
    match (query, clustat_interval(args.iter().copied())) {
        (RhcsQuery::ClustatVersion, _) => {
            println!("clustat version {}", env!("CARGO_PKG_VERSION"));
            ExitCode::SUCCESS
        }
        // `-Q` must not print anything.
        (RhcsQuery::ClustatQuorate, _) => match agent.query(SocketQuery::Reached(Goal::Quorate)) {
            Ok::<Reply, _>(Reply { state: State::Done, .. }) => ExitCode::SUCCESS,
            _ => ExitCode::FAILURE,
        },
        // `-s` exits with the number of the state if the service is down.
        (RhcsQuery::ClustatService(name), None) => match agent.query::<reply::Rhcs>(SocketQuery::ServiceState(name)) {
            Ok(state) => {
                print!("{}", state.text);
                state.value.map_or(ExitCode::FAILURE, |state| state.code.into())
            }
            Err((_, why)) => refuse("clustat", why),
        },
        (query, None) => code(ask::ask_as("clustat", socket, &query.to_string(), false)),
        (query, Some(every_s)) => repeat(socket, &query.to_string(), Duration::from_secs(every_s.into())),
    }
}

fn repeat(socket: Option<&str>, request: &str, every: Duration) -> ExitCode {
    let mut out = std::io::stdout();
    // Clear the screen. A closed pipe ends the loop.
    while out.write_all(b"\x1b[H\x1b[2J").and_then(|()| out.flush()).is_ok() {
        if !matches!(ask::ask_as("clustat", socket, request, false), Exit::Ok | Exit::No) {
            return ExitCode::FAILURE;
        }
        std::thread::sleep(every);
    }
    ExitCode::SUCCESS
}

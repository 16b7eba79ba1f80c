//! `clusvcadm`: requests about services, with the words and exit codes of rgmanager. As in RHCS, it never asks first.

use std::io::Write;
use std::process::ExitCode;

use super::options::{Options, refuse};
use crate::api::report::Services;
use crate::api::{Client, Exit, Failure, reply};
use crate::base::directives::Verb;
use crate::cli::control::service::carry_out;
use crate::ui::input::query::{CLUSVCADM, Query, SocketQuery};
use crate::ui::input::request::{Request, ServiceCommand};
use crate::ui::services::rgmanager::{FAILURE, SUCCESS};

const TOOL: &str = "clusvcadm";

pub const USAGE: &str = "\
usage: clusvcadm <options>
    -e <service>       Enable: start it, and let it fail over
    -d <service>       Disable: stop it, and keep it stopped
    -s <service>       The same as -d
    -r <service>       Relocate it to another member
    -R <service>       Restart it in place
    -Z <service>       Freeze: no checks, starts, stops or failover
    -U <service>       Unfreeze it
    -m <member>        With -e and -r: the member that is to run it
    -F                 Accepted: -e always follows the preferred nodes
    -q                 Print nothing but errors
    -v                 Display version and exit
";

pub fn run(socket: Option<&str>, args: &[&str]) -> ExitCode {
    let options = match Options::of(CLUSVCADM, args) {
        Ok(options) => options,
        Err(why) => return refuse(TOOL, why),
    };
    if options.has('h') || options.has('v') {
        print!("{}", if options.has('h') { USAGE } else { concat!(env!("CARGO_PKG_VERSION"), "\n") });
        return ExitCode::SUCCESS;
    }
    let print = |text: String| {
        if !options.has('q') {
            print!("{text}");
            let _ = std::io::stdout().flush();
        }
    };
    match Query::parse(&format!("{TOOL} {}", args.join(" "))) {
        Query::Do(Request::Service(command)) => {
            request(Client::new(socket), command, &print).map_or_else(|(_, why)| refuse(TOOL, why), ExitCode::from)
        }
        Query::Declined(why) => refuse(TOOL, why),
        _ => refuse(TOOL, "name one operation and one service; -m goes with -e and -r; -h lists the options"),
    }
}

/// Carries the command out, and returns the exit code.
fn request(agent: Client<'_>, command: ServiceCommand, print: &dyn Fn(String)) -> Result<u8, Failure> {
    let verdict = agent.query::<reply::Rhcs>(SocketQuery::Verdict(command))?;
    let (args, code) = (format!("{}\n", verdict.text), verdict.into_value()?.code);
    let name = command.service.as_ref().map_or("", |name| name.as_str());
    let service = format!("service:{name}");
    print(announcement(&command, &service));
    if code != SUCCESS.0 {
        print(args);
        if let Ok((Exit::No, why)) = agent.command(Query::May(Request::Service(command))) {
            eprint!("{why}");
        }
        return Ok(code);
    }
    // RHCS waited without a limit.
    if let Err((_, why)) = carry_out(TOOL, command, agent, u64::MAX) {
        print(format!("{}\n", FAILURE.1));
        eprintln!("{TOOL}: {why}");
        return Ok(FAILURE.0);
    }
    print(format!("{}\n", SUCCESS.1));
    if matches!(command.verb, Verb::Start | Verb::Move)
        && let Ok(services) = agent.report::<Services>()
        && let Some(owner) = services.named(name).and_then(|service| service.owner.as_ref())
    {
        print(format!("{service} is now running on {owner}\n"));
    }
    Ok(SUCCESS.0)
}

/// The beginning of the line, which the result completes.
fn announcement(command: &ServiceCommand, service: &str) -> String {
    let doing = match command.verb {
        Verb::Stop => "disabling",
        Verb::Restart => "trying to restart",
        Verb::Freeze => "freezing",
        Verb::Thaw => "unfreezing",
        _ => "trying to enable",
    };
    match (command.verb, &command.node) {
        (Verb::Move, Some(node)) => format!("Trying to relocate {service} to {}...", node.as_str()),
        (Verb::Move, None) => format!("Trying to relocate {service}..."),
        (_, Some(node)) => format!("Member {} {doing} {service}...", node.as_str()),
        (_, None) => format!("Local machine {doing} {service}..."),
    }
}

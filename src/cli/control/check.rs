//! `quorate check`: the health as a plug-in of Nagios and Icinga reports it (Monitoring Plugins Development Guidelines,
//! "Plugin Output" and "Performance data").

use std::process::ExitCode;

use argh::{ArgsInfo, FromArgs};

use crate::api::report::{Health, Reason, Services, Status};
use crate::api::{Client, Exit, absence, socket};
use crate::base::sort_short;
use crate::health::PLANNED_MS;
use crate::ui::messages::Count;

/// The exit code of a plug-in that cannot tell.
pub const UNKNOWN: u8 = 3;
/// The word for each exit code.
const WORDS: [&str; 4] = ["OK", "WARNING", "CRITICAL", "UNKNOWN"];

/// Show the health in one line, for Nagios and Icinga. Exit code 0: ok, 1: degraded, 2: critical, 3: unknown.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "check")]
pub struct CheckCommand {
    /// the agent's socket, if several agents are running
    #[argh(option)]
    socket: Option<String>,
}

impl CheckCommand {
    /// Prints the line. Errors are part of it, because a monitoring system shows standard output only.
    pub fn run(&self) -> ExitCode {
        let (agent, path) =
            (Client::new(self.socket.as_deref()), socket::path(self.socket.as_deref().unwrap_or(socket::NAME)));
        let (health, text, figures) = match agent.report::<Status>() {
            Ok(status) => of_status(&status, &agent.report().unwrap_or_default()),
            // No other node would tell of that.
            Err((Exit::NoAgent, _)) if absence::all_have_left(&path) => (
                Some(Health::Critical),
                "the cluster was stopped; `quorate cluster start` starts it".into(),
                String::new(),
            ),
            Err((Exit::NoAgent, _)) if let Some(ago) = absence::left_ago(&path) => {
                let health = if ago.as_millis() < PLANNED_MS.into() { Health::Ok } else { Health::Degraded };
                (Some(health), format!("this node left the cluster {} min ago", ago.as_secs() / 60), String::new())
            }
            Err((Exit::NoAgent | Exit::Timeout, why)) => (Some(Health::Critical), why, String::new()),
            Err((_, why)) => (None, why, String::new()),
        };
        let code = health.map_or(UNKNOWN, |health| health as u8);
        // A bar would begin the figures.
        println!("QUORATE {} - {}{figures}", WORDS[usize::from(code)], text.replace(['|', '\n'], " "));
        code.into()
    }
}

/// The verdict, the text, and the performance data with their separator.
fn of_status(status: &Status, services: &Services) -> (Option<Health>, String, String) {
    let health = &status.health;
    let is_named = |reason: &&Reason| !reason.pending || reason.outage || health.state == Health::Ok;
    let mut reasons: Vec<_> = health.reasons.iter().filter(is_named).collect();
    sort_short(&mut reasons, |reason| std::cmp::Reverse(reason.health));
    let clauses = reasons.iter().map(|reason| reason.text.as_str()).collect::<Vec<_>>().join("; ");
    let mut text = match health.state {
        Health::Ok if reasons.is_empty() => {
            format!("all nodes are online, can survive {}", Count(status.may_fail as usize, "node failure"))
        }
        Health::Ok => format!("unless this lasts: {clauses}"),
        _ => clauses,
    };
    for service in services.services.iter().filter(|service| !service.enabled) {
        let what = if service.in_repair { "is in repair" } else { "was stopped by an operator" };
        text += &format!("; service {} {what}", service.name);
    }
    let Status { nodes, may_fail, total_votes, expected_votes, .. } = status;
    (
        Some(health.state),
        text,
        format!(" | members={nodes} may_fail={may_fail} votes={total_votes};;;0;{expected_votes}"),
    )
}

//! Debian's PostgreSQL under random faults: every commit that its client was told of must survive.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Result;
use quorate_lab::config::Config;
use quorate_lab::splits::draw::Dice;
use quorate_lab::story::Story;

use super::fault::Fault;
use super::stage::Stage;
use super::{CONFIG, on_debian};
use crate::vm::client::{ASK_EVERY, Client};
use crate::vm::history::Verdict;
use crate::vm::postgres::{self, AMCHECK, INSTALL};
use crate::vm::run::Run;

/// The unit is that of the instance, because postgresql.service is active whether a server runs or not.
const SERVICE: &str = r#"
[[service]]
name = "db"
[[service.resource]]
kind = "lvm"
group = "shared"
[[service.resource]]
kind = "mount"
device = "/dev/shared/data"
directory = "/var/lib/postgresql"
remove = ["15/main/postmaster.pid"]
[[service.resource]]
kind = "address"
address = "10.0.0.50/24"
[[service.resource]]
kind = "unit"
unit = "postgresql@15-main.service"
"#;

const FAULTS: [Fault; 12] = {
    use Fault::*;
    [Move, Daemon, Pause, Kill, Network, Disk, Holder, Container, Drain, Reboot, Agent, Blackout]
};
/// After this time the client gives up its connection.
const COMMIT_WITHIN: Duration = Duration::from_secs(2);

/// Injects faults for the given time, then checks the database.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    on_debian(
        run,
        story,
        Config::load_with_services(CONFIG, SERVICE)?,
        5432,
        |tree, config, board| tree.run(INSTALL).and_then(|()| tree.add_agent(config, board)),
        |story, watch, server| {
            let client = postgres::inserter(server, ASK_EVERY, COMMIT_WITHIN);
            let stage = Stage { watch, client, service: "db", directory: "/var/lib/postgresql", daemon: "postgres" };
            stage.set_up(story, "cp -a /var/lib/postgresql/. /mnt")?;
            faults(run, story, &stage)?;
            story.step("every acknowledged row exists once", |story| check_rows(story, &stage.client, server))?;
            story.step("pg_amcheck finds no errors", |story| stage.run(story, stage.owner()?, AMCHECK))?;
            story.step("the file system has no errors", |story| stage.check_file_system(story))
        },
    )
}

/// Draws without replacement, so that a short run has every kind of fault too.
fn faults(run: &Run, story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let end = Instant::now() + Duration::from_secs(60 * u64::from(run.minutes));
    let (mut dice, mut left) = (Dice::new(run.seed), Vec::new());
    while Instant::now() < end {
        if left.is_empty() {
            left.extend(FAULTS);
        }
        let fault = left.swap_remove(dice.below(left.len()));
        story.step(fault.description(), |story| fault.run(story, stage))?;
    }
    Ok(())
}

fn check_rows(story: &mut Story, client: &Client, server: SocketAddr) -> Result<()> {
    let verdict = Verdict::of(&client.answers(), &postgres::numbers(server)?);
    story.figure(&verdict);
    verdict.result()
}

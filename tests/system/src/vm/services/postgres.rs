//! Debian's PostgreSQL under random faults: every commit that its client was told of must survive.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use quorate_lab::config::Config;
use quorate_lab::splits::draw::Dice;
use quorate_lab::story::Story;

use super::client::Client;
use super::fault::Fault;
use super::stage::Stage;
use super::{CONFIG, DONE_WITHIN, on_debian};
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

/// The index is not unique, so that a row that exists twice is found by the check and not refused by the server.
const INSTALL: &str = r#"set -e
cd /etc/postgresql/15/main
echo "listen_addresses = '*'" > conf.d/lab.conf
echo 'host all postgres 10.0.0.0/24 trust' >> pg_hba.conf
systemctl -q enable postgresql
as_postgres="setpriv --reuid postgres --regid postgres --init-groups /usr/lib/postgresql/15/bin"
$as_postgres/pg_checksums --enable /var/lib/postgresql/15/main
echo 'CREATE TABLE numbers (n bigint); CREATE INDEX ON numbers (n)' |
    $as_postgres/postgres --single -D . -c dynamic_shared_memory_type=mmap postgres
"#;
const AMCHECK: &str = "runuser -u postgres -- /usr/lib/postgresql/15/bin/pg_amcheck \
                       --install-missing --heapallindexed --parent-check postgres";

const FAULTS: [Fault; 12] = {
    use Fault::*;
    [Move, Daemon, Pause, Kill, Network, Disk, Holder, Container, Drain, Reboot, Agent, Blackout]
};
/// After this time the client gives up its connection.
const COMMIT_WITHIN: Duration = Duration::from_secs(2);
/// Each attempt costs a recovering server a process.
const RECONNECT_AFTER: Duration = Duration::from_millis(500);

/// Injects faults for the given time, then checks the database.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    on_debian(
        run,
        story,
        Config::load_with_services(CONFIG, SERVICE)?,
        5432,
        |tree, config, board| tree.run(INSTALL).and_then(|()| tree.add_agent(config, board)),
        |story, watch, server| {
            let client = inserter(server);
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

/// A client that inserts the numbers of its requests through one connection. It never repeats a number.
fn inserter(server: SocketAddr) -> Client {
    let kept = Mutex::new(None);
    Client::start(move |number| {
        let Ok(mut kept) = kept.try_lock() else { return false };
        let connection = kept.take().or_else(|| Connection::open(server, COMMIT_WITHIN).ok());
        *kept =
            connection.filter(|connection| connection.query(&format!("INSERT INTO numbers VALUES ({number})")).is_ok());
        if kept.is_none() {
            std::thread::sleep(RECONNECT_AFTER);
        }
        kept.is_some()
    })
}

fn check_rows(story: &mut Story, client: &Client, server: SocketAddr) -> Result<()> {
    let acknowledged = client.answered();
    let mut found = BTreeSet::new();
    for row in Connection::open(server, DONE_WITHIN)?.query("SELECT n FROM numbers")? {
        ensure!(found.insert(row.parse::<u64>()?), "row {row} exists twice");
    }
    let lost: Vec<&u64> = acknowledged.iter().filter(|number| !found.contains(number)).collect();
    ensure!(lost.is_empty(), "LOST COMMITS: {lost:?}");
    story.figure(format_args!("{} commits acknowledged, {} rows", acknowledged.len(), found.len()));
    Ok(())
}

/// A connection that speaks the simple query flow of PostgreSQL's protocol 3.0, without authentication.
struct Connection(TcpStream);

impl Connection {
    fn open(server: SocketAddr, timeout: Duration) -> Result<Self> {
        let connection = Self(TcpStream::connect_timeout(&server, timeout)?);
        connection.0.set_read_timeout(Some(timeout))?;
        connection.exchange(b"", b"\0\x03\0\0user\0postgres\0\0")?;
        Ok(connection)
    }

    /// Runs a statement as a transaction. Returns its rows, which must have one column.
    fn query(&self, statement: &str) -> Result<Vec<String>> {
        self.exchange(b"Q", format!("{statement}\0").as_bytes())
    }

    /// Sends a message, and reads until the server is ready for the next.
    fn exchange(&self, kind: &[u8], body: &[u8]) -> Result<Vec<String>> {
        let (mut stream, mut rows) = (&self.0, Vec::new());
        stream.write_all(&[kind, &u32::try_from(body.len() + 4)?.to_be_bytes(), body].concat())?;
        loop {
            let mut head = [0; 5];
            stream.read_exact(&mut head)?;
            let [kind, length @ ..] = head;
            let mut body = vec![0; (u32::from_be_bytes(length) as usize).saturating_sub(4)];
            stream.read_exact(&mut body)?;
            match kind {
                // The value follows the number of columns and its own length.
                b'D' => rows.push(String::from_utf8_lossy(body.get(6..).unwrap_or_default()).into_owned()),
                b'E' => bail!("PostgreSQL: {}", String::from_utf8_lossy(&body).replace('\0', " ")),
                b'Z' => return Ok(rows),
                _ => {}
            }
        }
    }
}

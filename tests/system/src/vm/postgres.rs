//! Debian's PostgreSQL with one table of numbers, and a client that fills it.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Result, bail};

use super::client::Client;

/// Prepares the server in a system that is being installed. No index is unique, so that a row that exists twice is
/// found by the check and not refused by the server.
pub const INSTALL: &str = r#"set -e
version=$(ls /etc/postgresql)
cd /etc/postgresql/$version/main
printf '%s\n' "listen_addresses = '*'" 'shared_buffers = 16MB' 'max_wal_size = 80MB' > conf.d/lab.conf
echo 'host all postgres 10.0.0.0/24 trust' >> pg_hba.conf
systemctl -q enable postgresql
as_postgres="setpriv --reuid postgres --regid postgres --init-groups /usr/lib/postgresql/$version/bin"
$as_postgres/pg_checksums --enable /var/lib/postgresql/$version/main
echo 'CREATE TABLE numbers (n bigint, place bigserial); CREATE INDEX ON numbers (n)' |
    $as_postgres/postgres --single -D . -c dynamic_shared_memory_type=mmap postgres
"#;
/// Checks the table and its index on the node that runs the server.
pub const AMCHECK: &str = "runuser -u postgres -- /usr/lib/postgresql/*/bin/pg_amcheck \
                           --install-missing --heapallindexed --parent-check postgres";

/// Each attempt costs a recovering server a process.
const RECONNECT_AFTER: Duration = Duration::from_millis(500);
const TABLE_WITHIN: Duration = Duration::from_secs(240);

/// A client that inserts the numbers of its requests through one connection. It never repeats a number, and
/// gives a connection up if a commit takes longer than `within`.
pub fn inserter(server: SocketAddr, every: Duration, within: Duration) -> Client {
    let kept = Mutex::new(None);
    Client::start(every, move |number| {
        let Ok(mut kept) = kept.try_lock() else { return false };
        let connection = kept.take().or_else(|| Connection::open(server, within).ok());
        *kept =
            connection.filter(|connection| connection.query(&format!("INSERT INTO numbers VALUES ({number})")).is_ok());
        if kept.is_none() {
            std::thread::sleep(RECONNECT_AFTER);
        }
        kept.is_some()
    })
}

/// The numbers in the table, in the order of their insertion.
pub fn numbers(server: SocketAddr) -> Result<Vec<u64>> {
    let rows = Connection::open(server, TABLE_WITHIN)?.query("SELECT n FROM numbers ORDER BY place")?;
    rows.iter().map(|row| Ok(row.parse()?)).collect()
}

/// The time at which the server has started, in its own words.
pub fn start_time(server: SocketAddr) -> Result<String> {
    Ok(Connection::open(server, TABLE_WITHIN)?.query("SELECT pg_postmaster_start_time()")?.concat())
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

//! One file on GFS2 to which every node appends under a POSIX lock, and a client for each node. ledger.py serves it.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_lab::vm::distro::Tree;

use super::client::Client;
use super::history::Answer;

pub const PORT: u16 = 7000;
/// The server comes and goes with the file system.
const UNIT: &str = "[Unit]\nBindsTo=storage.mount\nAfter=storage.mount\n\
                        [Service]\nExecStart=ledger\nStandardError=journal+console\n\
                    Restart=always\nRestartSec=2\n[Install]\nWantedBy=storage.mount\n";
const FILE_WITHIN: Duration = Duration::from_secs(240);

/// Adds the server and its unit, which is not enabled.
pub fn install(tree: &Tree) -> Result<()> {
    tree.add_file("usr/local/bin/ledger", 0o755, include_str!("ledger.py"))?;
    tree.add_file("etc/systemd/system/ledger.service", 0o644, UNIT)
}

pub struct Ledger {
    servers: [SocketAddr; 3],
    pub clients: [Client; 3],
    /// The latest connection of each client.
    connections: [Arc<Mutex<Option<TcpStream>>>; 3],
}

impl Ledger {
    /// Each client has one request under way, and gives it up after `within`.
    pub fn start(servers: [SocketAddr; 3], every: Duration, within: Duration) -> Ledger {
        let connections: [Arc<Mutex<_>>; 3] = Default::default();
        let clients = std::array::from_fn(|index| {
            let (turn, latest) = (Mutex::new(()), Arc::clone(&connections[index]));
            Client::start(every, move |number| {
                let Ok(_turn) = turn.try_lock() else { return false };
                let Ok(stream) = TcpStream::connect_timeout(&servers[index], within) else { return false };
                *latest.lock().expect("the lock is not poisoned") = stream.try_clone().ok();
                converse(stream, &record(index, number).to_string(), within).is_ok_and(|answer| answer == "ok")
            })
        });
        Ledger { servers, clients, connections }
    }

    /// Gives up the requests under way. One to a machine that was off would wait for its whole time.
    pub fn abandon_requests(&self) {
        for latest in &self.connections {
            let stream = latest.lock().expect("the lock is not poisoned").take();
            // It may be closed already.
            let _ = stream.map(|stream| stream.shutdown(Shutdown::Both));
        }
    }

    /// The appends that have succeeded, on any node.
    pub fn answers(&self) -> Vec<Answer> {
        let of_client = |(index, client): (usize, &Client)| {
            client.answers().into_iter().map(move |answer| Answer { number: record(index, answer.number), ..answer })
        };
        self.clients.iter().enumerate().flat_map(of_client).collect()
    }

    /// The records in the file, as the first node has them that answers.
    pub fn numbers(&self) -> Result<Vec<u64>> {
        let read = |server: &SocketAddr| Some(ask(*server, "read", FILE_WITHIN).ok()?.strip_suffix("ok")?.to_owned());
        let text = self.servers.iter().find_map(read).context("no node can read the ledger")?;
        text.lines().map(|line| line.trim().parse().with_context(|| format!("DAMAGED RECORD: {line:?}"))).collect()
    }
}

/// The last digit is the node.
fn record(index: usize, number: u64) -> u64 {
    10 * number + index as u64 + 1
}

/// Sends a request, and reads the answer until the server closes the connection.
pub fn ask(server: SocketAddr, request: &str, within: Duration) -> io::Result<String> {
    converse(TcpStream::connect_timeout(&server, within)?, request, within)
}

fn converse(mut stream: TcpStream, request: &str, within: Duration) -> io::Result<String> {
    let mut answer = String::new();
    stream.set_read_timeout(Some(within))?;
    stream.write_all(request.as_bytes())?;
    stream.read_to_string(&mut answer).map(|_| answer)
}

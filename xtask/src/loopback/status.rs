//! Queries an agent through its status socket, which returns the same JSON as `quorate status --json`.

use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The timeout of a reply. Agents are never queried while they are stopped, but the machine may be busy.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The output of `quorate status --json`.
#[derive(Debug, Clone, Deserialize)]
pub struct Status {
    pub incarnation: u32,
    pub quorate: bool,
    pub nodes: u32,
    pub config_version: u32,
    pub expected_votes: u32,
    pub total_votes: u32,
    pub node_votes: u32,
    pub quorum: u32,
    pub qdisk_votes: Option<u32>,
    pub gate_open: Option<String>,
    pub uptime_ms: u64,
    pub cpu_ms: u64,
    pub memory: Memory,
}

/// Sizes in bytes.
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct Memory {
    pub arena: u64,
    pub used: u64,
    pub high_water: u64,
    pub resident: Option<u64>,
}

/// The output of `quorate view --json`.
#[derive(Debug, Clone, Deserialize)]
pub struct View {
    pub id: String,
    pub number: u64,
    pub phase: String,
    pub coordinator: Option<u8>,
    pub members: Vec<Member>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Member {
    pub id: u8,
}

impl View {
    /// The ids of the members in ascending order.
    pub fn ids(&self) -> Vec<u8> {
        self.members.iter().map(|member| member.id).collect()
    }

    pub fn is_active(&self) -> bool {
        self.phase == "active"
    }
}

/// One node in the output of `quorate nodes --json`.
#[derive(Debug, Clone, Deserialize)]
pub struct NodeLine {
    pub id: u8,
    pub status: String,
}

#[derive(Deserialize)]
struct ViewAnswer {
    view: Option<View>,
}

#[derive(Deserialize)]
struct NodesAnswer {
    nodes: Vec<NodeLine>,
}

/// The status socket of an agent.
#[derive(Debug, Clone)]
pub struct Socket(pub String);

impl Socket {
    /// The status; `None` if the agent is not running.
    pub fn status(&self) -> Result<Option<Status>> {
        self.ask("status")
    }

    /// The committed view; `None` if the agent is not running or has none yet.
    pub fn view(&self) -> Result<Option<View>> {
        Ok(self.ask::<ViewAnswer>("view")?.and_then(|answer| answer.view))
    }

    /// All nodes, and the quorum disk as id 0.
    pub fn nodes(&self) -> Result<Option<Vec<NodeLine>>> {
        Ok(self.ask::<NodesAnswer>("nodes")?.map(|answer| answer.nodes))
    }

    /// Any report, limited to the fields of `T`. `None` if the agent is not running.
    pub fn ask<T: DeserializeOwned>(&self, noun: &str) -> Result<Option<T>> {
        let Some(text) = self.say(&format!("{noun} json"))? else { return Ok(None) };
        let Some((_, json)) = text.split_once('\n') else { bail!("the agent at {} replied {text:?}", self.0) };
        serde_json::from_str(json).map(Some).with_context(|| format!("the agent at {} replied {text:?}", self.0))
    }

    /// The reply to any request, including its machine-readable first line. `None` if the agent is not running.
    pub fn say(&self, request: &str) -> Result<Option<String>> {
        let mut text = String::new();
        match self.exchange(request, &mut text) {
            Ok(()) => Ok(Some(text).filter(|text| !text.is_empty())),
            // The agent has not opened its socket yet, or has exited. Its process is checked elsewhere.
            Err(error) if matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound) => Ok(None),
            Err(error) if matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => Ok(None),
            Err(error) => Err(error).with_context(|| format!("no reply from the agent at {}", self.0)),
        }
    }

    /// A connection to the agent, with a timeout for its reply.
    pub fn connect(&self) -> std::io::Result<UnixStream> {
        let stream = UnixStream::connect(quorate::api::socket::path(&self.0))?;
        stream.set_read_timeout(Some(ANSWER_WITHIN))?;
        Ok(stream)
    }

    fn exchange(&self, request: &str, text: &mut String) -> std::io::Result<()> {
        let mut stream = self.connect()?;
        stream.write_all(format!("{request}\n").as_bytes())?;
        stream.read_to_string(text)?;
        Ok(())
    }
}

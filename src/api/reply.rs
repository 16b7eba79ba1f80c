//! The replies to the queries that only programs send. `ui::input::query::SocketQuery` names the value of each.

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::exit::{Exit, Failure};

/// One JSON object, such as `{"text":"waiting for votes","state":"waiting"}`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Reply<T = IgnoredAny> {
    /// The outcome.
    pub state: State,
    /// Sentences for a person, not wrapped. May be empty.
    pub text: String,
    /// The details that belong to the query, if it has any in this state.
    pub value: Option<T>,
}

impl<T> Reply<T> {
    /// The value of a reply that is `Done`. Any other fails with exit code 1 and its text.
    pub fn into_value(self) -> Result<T, Failure> {
        self.value.filter(|_| self.state == State::Done).ok_or((Exit::No, self.text))
    }
}

/// How far something has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The goal is reached.
    Done,
    /// Not yet; ask again.
    Waiting,
    /// Waiting would not help. A state that this version does not know counts as this one.
    #[serde(other)]
    Failed,
}

impl State {
    /// Its name in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            State::Done => "done",
            State::Waiting => "waiting",
            State::Failed => "failed",
        }
    }
}

/// A `[[mount]]` of the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Mount {
    /// The device as configured: a path, `wwid:ID` or `lun:N`.
    pub device: String,
    /// The type of the file system.
    pub kind: String,
    /// The options, with commas.
    pub options: String,
}

/// The node has left the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct Left {
    /// The agent is about to exit. As the init of its machine it stays.
    pub exits: bool,
}

/// New entries of the event log. The reply's text has a line for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct Events {
    /// The number to ask for next.
    pub next: u64,
}

/// The progress of a new configuration. It has `Failed` if it was replaced, or is active with too low a score.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Activation {
    /// A different configuration has become active in its place.
    pub replaced: bool,
    /// How recently a member has shown that it has neither this configuration nor another one of its version.
    pub lacking_ms_ago: Option<u64>,
}

/// The fate of a change. It is `Waiting` until its probation is over, and has `Failed` if it was overtaken or taken
/// back. The reply's text then says why.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Fate {
    /// The revision that has restored the old services.
    pub taken_back_by: Option<String>,
}

/// The secrets of the active configuration, by their ids (`base::Key::id`). The reply's text has the rest, as TOML.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct KeyIds {
    /// Of `cluster.key`.
    pub key: u32,
    /// Of `cluster.previous_key`, if there is one.
    pub previous_key: Option<u32>,
    /// Of `qdisk.signing_key`, if there is a quorum disk.
    pub signing_key: Option<u32>,
}

/// A result in the terms of RHCS. The reply's text has the words that its tool printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct Rhcs {
    /// The exit code of that tool.
    pub code: u8,
}

/// The facts that `quorate cluster test` asks the agent for.
#[derive(Clone, Copy, Deserialize)]
pub struct TestFacts {
    /// The key of its datagrams.
    pub key: [u8; 32],
    /// The agent is the init of its machine.
    pub is_image: bool,
    /// How often the agent has found a data disk without its keys or its reservation.
    pub lost_reservations: u64,
}

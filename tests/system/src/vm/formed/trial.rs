//! Transcripts with words that stand for nodes:
//!
//! - `@ALL`: all nodes;
//! - `@VICTIM`: the victims of this round, and `@LIST`: those nodes with commas between them;
//! - `@OTHERS`: the other nodes;
//! - `@SECTOR`: the place on the disk of the inode of /storage/log.

use anyhow::{Context, Result};
use quorate_lab::story::Story;
use quorate_lab::vm::lab::Lab;

use crate::vm::transcript;

/// The name of a trial, and its script.
pub type Trial = (&'static str, Script);

/// How a victim is chosen.
pub enum Role {
    Coordinator,
    /// The other members take turns.
    Member,
}

/// A transcript, and how often and on whom it is played.
pub struct Script {
    text: &'static str,
    is_repeated: bool,
    victims: &'static [Role],
}

/// A script that ignores `--rounds`.
pub const fn once(text: &'static str) -> Script {
    Script { text, is_repeated: false, victims: &[] }
}

/// A script that chooses its victims anew in each round.
pub const fn in_rounds(victims: &'static [Role], text: &'static str) -> Script {
    Script { text, is_repeated: true, victims }
}

/// Replaces the word `@ALL`.
pub fn with_all(nodes: u8, text: &str) -> String {
    text.replace("@ALL", &"12345"[..nodes.into()])
}

impl Script {
    pub fn play(&self, story: &mut Story, lab: &Lab, nodes: u8, rounds: u32) -> Result<()> {
        for round in 0..if self.is_repeated { rounds } else { 1 } {
            let text = self.with_victims(lab, nodes.into(), round.into())?;
            transcript::steps(story, lab, &with_all(nodes, &text))?;
        }
        Ok(())
    }

    fn with_victims(&self, lab: &Lab, nodes: u64, round: u64) -> Result<String> {
        if self.victims.is_empty() {
            return Ok(self.text.into());
        }
        let ask = |command| transcript::run_on(lab, 1..=1, command, |_| {}).map(|printed| printed.concat());
        let view: serde_json::Value = serde_json::from_str(&ask("quorate view --json")?)?;
        let coordinator = view["view"]["coordinator"].as_u64().context("there is no coordinator")?;
        let id_of = |role: &Role| match role {
            Role::Coordinator => coordinator,
            Role::Member => (coordinator + round % (nodes - 1)) % nodes + 1,
        };
        let victims: Vec<String> = self.victims.iter().map(|role| id_of(role).to_string()).collect();
        let others: String = (1..=nodes).map(|id| id.to_string()).filter(|id| !victims.contains(id)).collect();
        let sector = ask("echo $(($(stat -c %i /storage/log) * 8 + $(partx -go START -n2 /dev/sda)))")?;
        let text = self.text.replace("@VICTIM", &victims.concat()).replace("@LIST", &victims.join(","));
        Ok(text.replace("@OTHERS", &others).replace("@SECTOR", sector.trim()))
    }
}

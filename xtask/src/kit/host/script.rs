//! The host's side of `cluster test`: the nodes ask for faults and judge, and this script causes them.

use std::collections::HashMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use serde::Deserialize;

use super::console::{BOOTED, Console};
use super::serial::Closed;
use super::user;

/// A log line may bring a prompt with it. One that stays for so long means that the command has ended.
const PROMPT_STAYS: Duration = Duration::from_secs(5);
/// Longer than any wait of the command without a word.
const SILENCE_MAX: Duration = Duration::from_secs(1800);
/// More resets than a test can cause.
const STARTS_MAX: usize = 20;

/// What has become of a request for a fault.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// With a note for the report, which may be empty.
    Done(String),
    /// With the reason.
    Skipped(String),
}

/// A host that can cause faults.
pub trait Faults {
    /// Does what the protocol calls `action`, or skips it.
    fn cause(&self, action: &str, nodes: &[String]) -> Result<Outcome>;
}

/// One run of the test.
pub struct Script<'a> {
    pub faults: &'a dyn Faults,
    /// The console on which the command runs, and the name of its node.
    pub console: &'a Path,
    pub node: &'a str,
    /// The trials, with commas between them.
    pub only: Option<&'a str>,
    /// The cluster's name. Without it the user has to type it.
    pub confirmation: Option<&'a str>,
}

pub struct Report {
    pub text: String,
    /// The number of trials that have failed.
    pub failed: u32,
}

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Message {
    Text { text: String },
    State { state: String },
    Ask(Question),
}

#[derive(Deserialize)]
struct Question {
    number: u64,
    action: String,
    #[serde(default)]
    nodes: Vec<String>,
    #[serde(default)]
    text: String,
    failed: Option<u32>,
}

impl Script<'_> {
    /// Runs the command, and again whenever its node was reset.
    pub fn run(&self) -> Result<Report> {
        let mut command = String::from("cluster test --json");
        if let Some(only) = self.only {
            let is_plain = only.chars().all(|c| c.is_ascii_alphanumeric() || "-,".contains(c));
            ensure!(is_plain, "--only takes names of trials with commas between them, such as pause,network");
            command += &format!(" --only {only}");
        }
        let mut state = None;
        for _ in 0..STARTS_MAX {
            let mut console = Console::open(self.console, self.node)?;
            console.enter(&command)?;
            match self.follow(&mut console, &mut state) {
                Ok(Some(report)) => return Ok(report),
                Err(error) if !error.is::<Closed>() => {
                    // Ends the command, if the node is still there.
                    let _ = console.serial.send("\x03");
                    return Err(error);
                }
                Ok(None) | Err(_) => user::say(format_args!("Waiting for {} to boot.", self.node)),
            }
        }
        bail!("{} was reset {STARTS_MAX} times; see its console", self.node)
    }

    /// Serves one start of the command. `None` if the node has booted meanwhile.
    fn follow(&self, console: &mut Console, state: &mut Option<String>) -> Result<Option<Report>> {
        let (mut answers, mut heard) = (HashMap::new(), Instant::now());
        loop {
            let Some((_, line)) = console.serial.read_to(&["\n"], PROMPT_STAYS)? else {
                let has_ended = console.serial.ends_with(&console.prompt);
                ensure!(!has_ended, "the test has ended without a report:\n{}", console.serial.tail());
                ensure!(heard.elapsed() < SILENCE_MAX, "the test hangs:\n{}", console.serial.tail());
                continue;
            };
            let Some(message) = parse(&line) else {
                if line.contains(BOOTED) {
                    return Ok(None);
                }
                continue;
            };
            heard = Instant::now();
            let question = match message {
                Message::Text { text } => {
                    println!("{}", text.trim_end());
                    continue;
                }
                Message::State { state: new } => {
                    *state = Some(new);
                    continue;
                }
                Message::Ask(question) => question,
            };
            let number = question.number;
            if let ("report", Some(failed)) = (question.action.as_str(), question.failed) {
                console.serial.send(&format!("{number} done\r"))?;
                return Ok(Some(Report { text: question.text, failed }));
            }
            let outcome = match answers.remove(&number) {
                Some(outcome) => outcome,
                None => self.act(&question, state.as_deref())?,
            };
            let line = match &outcome {
                Outcome::Done(note) => format!("{number} done {note}"),
                Outcome::Skipped(why) => format!("{number} skip {why}"),
            };
            console.serial.send(&format!("{}\r", line.trim_end()))?;
            answers.insert(number, outcome);
        }
    }

    fn act(&self, question: &Question, state: Option<&str>) -> Result<Outcome> {
        match (question.action.as_str(), state, self.confirmation) {
            ("state", Some(state), _) => Ok(Outcome::Done(state.into())),
            ("state", None, _) => Ok(Outcome::Skipped(String::new())),
            ("confirm", _, Some(name)) => {
                user::say(question.text.trim_end());
                Ok(Outcome::Done(name.into()))
            }
            ("confirm", _, None) => {
                user::say(question.text.trim_end());
                Ok(Outcome::Done(user::ask("> ")?))
            }
            (action, ..) => self.faults.cause(action, &question.nodes),
        }
    }
}

/// The message in a line, which may begin with the echo of an answer.
fn parse(line: &str) -> Option<Message> {
    serde_json::from_str(&line[line.find('{')?..]).ok()
}

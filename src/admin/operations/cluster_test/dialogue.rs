//! The talk with whoever causes the faults: sentences for an operator, or lines of JSON for a script.
//!
//! A serial console mixes other lines into the output, so a script gets each question until it answers.

use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::stdio::stdin;
use serde_json::{Value, json};

use crate::admin::voice;
use crate::drv::sys;

const REPEAT_EVERY: Duration = Duration::from_secs(3);

/// Something that only the host or the operator can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Migrate,
    Backup,
    FailOver,
    Pause,
    Resume,
    Disconnect,
    Connect,
    DetachDisks,
    AttachDisks,
    ShutDown,
    PowerOff,
    PowerOn,
    RestartStorage,
    PowerLoss,
}

impl Action {
    /// Its name for scripts, and the request to an operator about these nodes.
    pub fn words(self, nodes: &str) -> (&'static str, String) {
        match self {
            Action::Migrate => ("migrate", format!("Live-migrate {nodes} to another host.")),
            Action::Backup => ("backup", format!("Run your usual backup of {nodes}.")),
            Action::FailOver => (
                "fail-over",
                format!(
                    "Cut one storage path of {nodes} for a minute, fail a storage controller over, or move the Cluster \
                     Shared Volume."
                ),
            ),
            Action::Pause => ("pause", format!("Pause {nodes}.")),
            Action::Resume => ("resume", format!("Resume {nodes}.")),
            Action::Disconnect => ("disconnect", format!("Disconnect {nodes} from all cluster networks.")),
            Action::Connect => ("connect", format!("Connect {nodes} again.")),
            Action::DetachDisks => ("detach-disks", format!("Cut all storage paths of {nodes}.")),
            Action::AttachDisks => ("attach-disks", format!("Restore the storage paths of {nodes}.")),
            Action::ShutDown => ("shut-down", format!("Shut {nodes} down in good order, from the host.")),
            Action::PowerOff => ("power-off", format!("Cut the power of {nodes}.")),
            Action::PowerOn => ("power-on", format!("Switch {nodes} on.")),
            Action::RestartStorage => {
                ("restart-storage", "Cut the power of the storage, and switch it on again.".into())
            }
            Action::PowerLoss => (
                "power-loss",
                "Cut the power of all nodes and of the storage, and switch them on again. Then run `quorate cluster \
                 test` here again."
                    .into(),
            ),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// With a note, or with what was asked for.
    Done(String),
    /// With the reason.
    Skip(String),
}

/// A signal has come, or the input has ended.
pub struct Stopped;

pub struct Dialogue {
    pub is_script: bool,
    signals: OwnedFd,
    typed: Vec<u8>,
    has_input: bool,
    stops_without_input: bool,
    number: u32,
    /// The last state. It is repeated with each question, because a log line may have cut it.
    state: Option<Value>,
    /// The question that a script has not answered yet, and when it is printed again.
    open: Option<(Value, Instant)>,
}

impl Dialogue {
    /// Call it before any thread starts, which would not block the signals.
    pub fn new(is_script: bool) -> io::Result<Dialogue> {
        let signals = sys::end_signals()?;
        Ok(Dialogue {
            is_script,
            signals,
            typed: Vec::new(),
            has_input: true,
            stops_without_input: true,
            number: 0,
            state: None,
            open: None,
        })
    }

    pub fn say(&self, text: &str) {
        if self.is_script {
            emit(&json!({ "type": "text", "text": text }));
        } else {
            voice::say(text);
        }
    }

    /// Withdraws the last question. From now on only a signal stops a wait, so the files go even after a hangup.
    pub fn wind_up(&mut self) {
        self.open = None;
        self.stops_without_input = false;
    }

    /// Gives a script the state to keep.
    pub fn hand_over(&mut self, state: &str) {
        if self.is_script {
            emit(self.state.insert(json!({ "type": "state", "state": state })));
        }
    }

    /// Asks for something. `more` has further fields for a script.
    pub fn ask(&mut self, action: &str, text: &str, more: Value) {
        // Earlier input does not answer this question.
        while self.read(Duration::ZERO) {}
        self.typed.clear();
        self.number += 1;
        if !self.is_script {
            return voice::say(text);
        }
        let mut question = json!({ "type": "ask", "number": self.number, "action": action, "nodes": [], "text": text });
        for (name, value) in more.as_object().into_iter().flatten() {
            question[name] = value.clone();
        }
        self.open = Some((question, Instant::now()));
    }

    /// Waits this long for the answer to the last question.
    pub fn listen(&mut self, time: Duration) -> Result<Option<Answer>, Stopped> {
        if let Some((question, due)) = &mut self.open
            && Instant::now() >= *due
        {
            self.state.iter().for_each(emit);
            emit(question);
            *due = Instant::now() + REPEAT_EVERY;
        }
        if !self.has_input {
            std::thread::sleep(time);
        } else if !self.typed.contains(&b'\n') {
            self.read(time);
        }
        if is_ready(&mut [PollFd::new(&self.signals, PollFlags::IN)], Duration::ZERO) {
            let _ = rustix::io::read(&self.signals, &mut [0; size_of::<libc::signalfd_siginfo>()]);
            return Err(Stopped);
        }
        let Some(end) = self.typed.iter().position(|byte| *byte == b'\n') else {
            return if !self.has_input && self.stops_without_input { Err(Stopped) } else { Ok(None) };
        };
        let line: Vec<u8> = self.typed.drain(..=end).collect();
        let answer = parse(&String::from_utf8_lossy(&line), self.is_script.then_some(self.number));
        if answer.is_some() {
            self.open = None;
        }
        Ok(answer)
    }

    /// Waits for the answer to the last question. `None` after the timeout.
    pub fn answer(&mut self, timeout: Duration) -> Result<Option<Answer>, Stopped> {
        let started = Instant::now();
        while started.elapsed() < timeout {
            if let Some(answer) = self.listen(REPEAT_EVERY / 4)? {
                return Ok(Some(answer));
            }
        }
        Ok(None)
    }

    /// True if input has come within the time.
    fn read(&mut self, time: Duration) -> bool {
        let input = stdin();
        if !self.has_input || !is_ready(&mut [PollFd::new(&input, PollFlags::IN)], time) {
            return false;
        }
        let mut chunk = [0; 1024];
        let count = rustix::io::read(input, &mut chunk).unwrap_or(0);
        self.typed.extend_from_slice(&chunk[..count]);
        self.has_input = count > 0;
        self.has_input
    }
}

fn is_ready(descriptors: &mut [PollFd<'_>], time: Duration) -> bool {
    poll(descriptors, Timespec::try_from(time).ok().as_ref()).is_ok_and(|ready| ready > 0)
}

/// The empty line ends whatever the console has begun.
fn emit(object: &Value) {
    voice::get().put(&format!("\n{object}\n"));
}

/// A script's answer begins with the `number` of the question. For an operator, any line but `skip` means done.
fn parse(line: &str, number: Option<u32>) -> Option<Answer> {
    let line = line.trim();
    let line = match number {
        Some(number) => line.strip_prefix(&format!("{number} "))?,
        None => line,
    };
    match line.split_once(' ').unwrap_or((line, "")) {
        ("skip", why) => Some(Answer::Skip(why.trim().into())),
        ("done", note) => Some(Answer::Done(note.trim().into())),
        _ => number.is_none().then(|| Answer::Done(line.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_answers_by_number_and_an_operator_by_any_line() {
        let (done, skip) = (|text: &str| Some(Answer::Done(text.into())), |text: &str| Some(Answer::Skip(text.into())));
        for (line, number, want) in [
            ("3 done\r\n", Some(3), done("")),
            ("3 skip one host\n", Some(3), skip("one host")),
            ("3 done\n", Some(4), None),
            ("31 done\n", Some(3), None),
            ("3 yes\n", Some(3), None),
            ("\n", Some(3), None),
            ("\n", None, done("")),
            (" my-cluster \n", None, done("my-cluster")),
            ("skip\n", None, skip("")),
        ] {
            assert_eq!(parse(line, number), want, "{line:?}");
        }
    }
}

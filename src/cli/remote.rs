//! Runs shell commands as root on this machine, or on another one through the system's ssh.
//!
//! All commands for a machine share one connection, so ssh asks for a password once. Every user of a machine can read
//! command lines: secrets belong on standard input.

use std::io::{ErrorKind, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::DirBuilderExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

/// Ends a command that prints without end. Of standard error only the end is kept.
const OUTPUT_BYTES_MAX: usize = 16 << 20;
const ERRORS_BYTES_MAX: usize = 2048;
/// Long enough to compare a host key and type a password.
const LOGIN_TIMEOUT_S: u64 = 300;

/// A machine on which commands run as root.
pub struct Machine {
    link: Option<Link>,
    sudo: Sudo,
}

/// A shared ssh connection, whose socket lies in a private directory.
struct Link {
    host: String,
    directory: String,
}

enum Sudo {
    NotNeeded,
    WithoutPassword,
    Password(String),
}

/// The result of a command that ended.
#[derive(Debug)]
pub struct Output {
    /// The exit code; 255 if the connection broke or a signal ended the command.
    pub code: i32,
    /// Standard output, less the lines that were received one by one.
    pub text: String,
    /// The end of standard error.
    pub errors: String,
}

impl Output {
    /// Standard output if the command succeeded, and otherwise its complaint.
    pub fn checked(self) -> Result<String, String> {
        match (self.code, self.errors.trim()) {
            (0, _) => Ok(self.text),
            (code, "") => Err(format!("exit code {code}")),
            (_, errors) => Err(errors.into()),
        }
    }
}

/// Quotes one word for sh, if it needs that.
pub fn quote(word: &str) -> String {
    let plain =
        !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-:,@+".contains(&byte));
    if plain { word.into() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

impl Machine {
    /// This machine, with the rights of this process.
    pub fn local() -> Machine {
        Machine { link: None, sudo: Sudo::NotNeeded }
    }

    /// Logs in to `[USER@]HOST`. Passwords are asked for only on a terminal. The error names the host and the way out.
    pub fn connect(host: &str) -> Result<Machine, String> {
        if host.is_empty() || host.starts_with('-') || quote(host) != host {
            return Err(format!("`{host}` is not a machine: write HOST or USER@HOST."));
        }
        let mut random = [0; 8];
        let _ = rustix::rand::getrandom(&mut random, rustix::rand::GetRandomFlags::empty());
        // Not in $TMPDIR: the path of a socket must be short. Creation fails if another user was there first.
        let directory = format!("/tmp/quorate-ssh-{:x}", u64::from_le_bytes(random));
        let created = std::fs::DirBuilder::new().mode(0o700).create(&directory);
        created.map_err(|error| format!("Cannot create {directory}: {error}."))?;
        let mut machine = Machine { link: Some(Link { host: host.into(), directory }), sudo: Sudo::NotNeeded };
        if !machine.log_in()? {
            machine.become_root()?;
        }
        Ok(machine)
    }

    /// The `[USER@]HOST` that was given, or "this machine".
    pub fn name(&self) -> &str {
        self.link.as_ref().map_or("this machine", |link| &link.host)
    }

    /// Opens the shared connection, also after a reboot. Returns whether the user is root.
    pub fn log_in(&self) -> Result<bool, String> {
        let Some(link) = &self.link else { return Ok(true) };
        let batch = if std::io::stdin().is_terminal() { "-oBatchMode=no" } else { "-oBatchMode=yes" };
        let user = Dialogue::spawn(link.ssh(&[batch, "-oControlMaster=auto", "-oControlPersist=900"]).arg("id -u"))
            .and_then(|dialogue| dialogue.finish(LOGIN_TIMEOUT_S)?.checked());
        user.map(|user| user.lines().last() == Some("0")).map_err(|why| login_failure(&link.host, &why))
    }

    fn become_root(&mut self) -> Result<(), String> {
        self.sudo = Sudo::WithoutPassword;
        let mut tried = self.run("true", 60);
        for _ in 0..3 {
            if tried.as_ref().is_err_and(|why| why.contains("password"))
                && let Some(password) = ask_password(self.name())
            {
                self.sudo = Sudo::Password(password);
                tried = self.run("true", 60);
            }
        }
        tried.map(drop).map_err(|why| {
            format!(
                "Cannot become root on {} ({}). Log in as root, or as a user who may use sudo. A password for sudo can \
                 only be typed on a terminal.",
                self.name(),
                last_line(&why)
            )
        })
    }

    /// Runs `script` with sh. Returns its standard output, or its complaint if it fails.
    pub fn run(&self, script: &str, timeout_s: u64) -> Result<String, String> {
        self.start(script)?.finish(timeout_s)?.checked()
    }

    /// Like `run`, with `input` on standard input.
    pub fn run_with(&self, script: &str, input: &mut dyn Read, timeout_s: u64) -> Result<String, String> {
        let mut dialogue = self.start(script)?;
        let mut chunk = [0; 4096];
        loop {
            let count = input.read(&mut chunk).map_err(|error| error.to_string())?;
            if count == 0 || !dialogue.write(&chunk[..count], timeout_s)? {
                return dialogue.finish(timeout_s)?.checked();
            }
        }
    }

    /// Starts `script` with sh, in the C locale.
    pub fn start(&self, script: &str) -> Result<Dialogue, String> {
        let script = format!("export LC_ALL=C PATH=\"$PATH:/usr/sbin:/sbin\"; {script}");
        let Some(link) = &self.link else { return Dialogue::spawn(Command::new("sh").args(["-c", &script])) };
        // With -k sudo ignores cached credentials, so it always consumes the password and the script never sees it.
        let sudo = match self.sudo {
            Sudo::NotNeeded => "",
            Sudo::WithoutPassword => "env LC_ALL=C sudo -k -n ",
            Sudo::Password(_) => "env LC_ALL=C sudo -k -S -p '' ",
        };
        let mut ssh = link.ssh(&["-oBatchMode=yes", "-oControlMaster=no"]);
        let mut dialogue = Dialogue::spawn(ssh.arg(format!("{sudo}sh -c {}", quote(&script))))?;
        if let Sudo::Password(password) = &self.sudo {
            dialogue.send(password, 60)?;
        }
        Ok(dialogue)
    }
}

impl Link {
    fn ssh(&self, options: &[&str]) -> Command {
        let mut ssh = Command::new("ssh");
        ssh.args(["-T", "-oConnectTimeout=30", "-oServerAliveInterval=15", "-oLogLevel=ERROR"]);
        ssh.arg(format!("-oControlPath={}/socket", self.directory)).args(options).args(["--", &self.host]);
        ssh
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        // If this fails, the connection closes when ControlPersist expires.
        let _ = Dialogue::spawn(&mut self.ssh(&["-Oexit"])).and_then(|dialogue| dialogue.finish(10));
        let _ = std::fs::remove_file(format!("{}/socket", self.directory));
        let _ = std::fs::remove_dir(&self.directory);
    }
}

fn last_line(text: &str) -> &str {
    text.lines().last().unwrap_or_default().trim().trim_end_matches('.')
}

fn login_failure(host: &str, why: &str) -> String {
    let is_root = !host.contains('@') || host.starts_with("root@");
    let way_out = if why.contains("Permission denied") && !is_root {
        format!("A password can only be typed on a terminal. To use a key, run `ssh-copy-id {host}` as root here.")
    } else if why.contains("Permission denied") {
        format!(
            "Debian refuses root's password over ssh. Name a user who may use sudo, as USER@HOST, or give root of this \
             machine a key that {host} accepts."
        )
    } else if why.contains("Host key verification failed") {
        format!("Its host key is unknown or has changed. Run `ssh {host}` as root once, and check the key.")
    } else if why.contains("Connection refused") {
        "Run `apt install openssh-server` there.".into()
    } else if why.starts_with("cannot start") {
        "Run `apt install openssh-client` here.".into()
    } else {
        "Check its name or address, and that it is running.".into()
    };
    format!("Cannot log in to {host} ({}). {way_out}", last_line(why))
}

/// Reads a password without echo. Returns `None` without a terminal.
fn ask_password(host: &str) -> Option<String> {
    let input = std::io::stdin();
    let saved = tcgetattr(&input).ok()?;
    let mut hidden = saved.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&input, OptionalActions::Flush, &hidden).ok()?;
    eprint!("Password for sudo on {host}: ");
    let mut line = String::new();
    let read = input.read_line(&mut line);
    let _ = tcsetattr(&input, OptionalActions::Now, &saved);
    eprint!("\n");
    read.ok().map(|_| line.trim_end_matches('\n').into())
}

/// A running command. Dropping it kills the local process; a remote command then sees the end of its input.
pub struct Dialogue {
    child: Child,
    text: Vec<u8>,
    errors: Vec<u8>,
}

impl Dialogue {
    fn spawn(command: &mut Command) -> Result<Dialogue, String> {
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let child = child.map_err(|error| format!("cannot start {}: {error}", command.get_program().display()))?;
        let dialogue = Dialogue { child, text: Vec::new(), errors: Vec::new() };
        for pipe in dialogue.pipes(true) {
            rustix::io::ioctl_fionbio(pipe, true).map_err(|error| error.to_string())?;
        }
        Ok(dialogue)
    }

    /// Sends one line. If the command has ended, the next `receive` or `finish` says why.
    pub fn send(&mut self, line: &str, timeout_s: u64) -> Result<(), String> {
        self.write(format!("{line}\n").as_bytes(), timeout_s).map(drop)
    }

    /// The next line of standard output. If the command ends first, the error is its complaint.
    pub fn receive(&mut self, timeout_s: u64) -> Result<String, String> {
        let start = Instant::now();
        loop {
            if let Some(end) = self.text.iter().position(|byte| *byte == b'\n') {
                let line = String::from_utf8_lossy(&self.text[..end]).into_owned();
                self.text.drain(..=end);
                return Ok(line);
            }
            if self.pipes(false).is_empty() {
                let errors = String::from_utf8_lossy(&self.errors);
                return Err(
                    if errors.is_empty() { "the command ended without an answer" } else { errors.trim() }.into()
                );
            }
            self.wait(false, start, timeout_s)?;
        }
    }

    /// Closes standard input and waits for the command to end.
    pub fn finish(mut self, timeout_s: u64) -> Result<Output, String> {
        self.child.stdin = None;
        let start = Instant::now();
        // A daemon that the command started may keep the pipes open, so their end is not the criterion.
        let status = loop {
            match self.child.try_wait().map_err(|error| error.to_string())? {
                Some(status) => break status,
                None => self.wait(false, start, timeout_s)?,
            }
        };
        while self.collect()? {}
        let [text, errors] = [&self.text, &self.errors].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        Ok(Output { code: status.code().unwrap_or(255), text, errors })
    }

    /// Returns false if the command no longer reads.
    fn write(&mut self, mut bytes: &[u8], timeout_s: u64) -> Result<bool, String> {
        let start = Instant::now();
        while !bytes.is_empty() {
            match self.child.stdin.as_mut().map(|pipe| pipe.write(bytes)) {
                Some(Ok(count)) => bytes = &bytes[count..],
                Some(Err(error)) if error.kind() == ErrorKind::WouldBlock => self.wait(true, start, timeout_s)?,
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    fn pipes(&self, with_input: bool) -> Vec<PollFd<'_>> {
        let pipes = [
            (self.child.stdin.as_ref().filter(|_| with_input).map(AsFd::as_fd), PollFlags::OUT),
            (self.child.stdout.as_ref().map(AsFd::as_fd), PollFlags::IN),
            (self.child.stderr.as_ref().map(AsFd::as_fd), PollFlags::IN),
        ];
        pipes.into_iter().filter_map(|(pipe, flags)| Some(PollFd::from_borrowed_fd(pipe?, flags))).collect()
    }

    /// Waits a moment for a pipe to become ready, and collects output.
    fn wait(&mut self, for_input: bool, start: Instant, timeout_s: u64) -> Result<(), String> {
        if start.elapsed() >= Duration::from_secs(timeout_s) {
            return Err(format!("no answer within {timeout_s} s"));
        }
        // An interrupted poll only shortens the wait.
        let _ = poll(&mut self.pipes(for_input), Some(&Timespec { tv_sec: 0, tv_nsec: 20_000_000 }));
        self.collect().map(drop)
    }

    /// Returns whether there was new output.
    fn collect(&mut self) -> Result<bool, String> {
        let count = read(&mut self.child.stdout, &mut self.text) + read(&mut self.child.stderr, &mut self.errors);
        self.errors.drain(..self.errors.len().saturating_sub(ERRORS_BYTES_MAX));
        if self.text.len() > OUTPUT_BYTES_MAX {
            return Err(format!("more than {OUTPUT_BYTES_MAX} bytes of output"));
        }
        Ok(count > 0)
    }
}

/// Appends one chunk from `pipe` and returns its size. Closes the pipe at its end.
fn read(pipe: &mut Option<impl Read>, into: &mut Vec<u8>) -> usize {
    let mut chunk = [0; 4096];
    match pipe.as_mut().map(|pipe| pipe.read(&mut chunk)) {
        Some(Ok(count @ 1..)) => {
            into.extend_from_slice(&chunk[..count]);
            return count;
        }
        Some(Err(error)) if error.kind() == ErrorKind::WouldBlock => {}
        _ => *pipe = None,
    }
    0
}

impl Drop for Dialogue {
    fn drop(&mut self) {
        // No blocking wait: a process that hangs on a dead disk outlives SIGKILL.
        let _ = self.child.kill().and_then(|()| self.child.try_wait());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_word_survives_quoting() {
        for word in ["", "a b", "it's", "$(id) `id` \\ \" * ~ ; #", "two\nlines"] {
            assert_eq!(Machine::local().run(&format!("printf %s {}", quote(word)), 60).unwrap(), word);
        }
        assert!(Machine::connect("-oProxyCommand").is_err_and(|why| why.contains("is not a machine")));
    }

    #[test]
    fn a_refused_login_has_the_way_out_for_its_user() {
        assert!(login_failure("n2", "Permission denied").contains("USER@HOST"));
        assert!(login_failure("anna@n2", "Permission denied").contains("ssh-copy-id anna@n2"));
    }

    #[test]
    fn a_dialogue_ends_with_the_complaint_of_the_command() {
        let mut dialogue = Machine::local().start("read word; echo $word$word; echo broken >&2").unwrap();
        dialogue.send("ab", 60).unwrap();
        assert_eq!([dialogue.receive(60), dialogue.receive(60)], [Ok("abab".into()), Err("broken".into())]);
    }

    #[test]
    fn input_is_streamed_and_output_and_time_are_bounded() {
        let machine = Machine::local();
        let mut input = std::io::repeat(b'x').take(3_000_000);
        assert_eq!(machine.run_with("head -c 200000 /dev/zero >&2; wc -c", &mut input, 60).unwrap(), "3000000\n");
        assert!(machine.run("exec yes", 60).unwrap_err().contains("bytes of output"));
        assert_eq!(machine.run("exec sleep 600", 0).unwrap_err(), "no answer within 0 s");
    }
}

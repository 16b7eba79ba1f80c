//! Drives the console of a node: its own prompt, and the root shell behind it.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorate::drv::os::clock::random_u64;

use super::serial::Serial;
use super::user;
use crate::process;
use crate::qemu::log;

/// Sixteen emulated VMs that boot at once on a few processors need minutes.
pub const BOOT_WITHIN: Duration = Duration::from_secs(600);
pub const ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// A console that is silent for so long has not got the keys.
const GLANCE_WITHIN: Duration = Duration::from_secs(1);
/// Logged once at each boot.
pub const BOOTED: &str = "this is node ";
/// The end of the first line of a console.
const GREETING: &str = "`help` lists the commands.";
const SHELL_PROMPT: &str = "# ";
const PASSWORD: &str = "Password: ";
const CONFIRM: &str = "Type yes to confirm: ";
/// The console shows only the end of a long line.
const ECHO_BYTES: usize = 12;

pub struct Console {
    pub serial: Serial,
    name: String,
    /// `NAME> `
    pub prompt: String,
}

/// The result of a command in a shell.
pub struct Ran {
    pub status: u8,
    /// With the node's log lines of that time.
    pub printed: String,
    what: String,
}

impl Ran {
    /// The output of a command that must have succeeded.
    pub fn output(self) -> Result<String> {
        ensure!(self.status == 0, "{} has failed:\n{}", self.what, self.printed.trim_end());
        Ok(self.printed)
    }
}

impl Console {
    /// Connects without typing anything.
    pub fn connect(socket: &Path, name: &str) -> Result<Self> {
        let serial = Serial::connect(socket).with_context(|| user::is_off(name))?;
        Ok(Self { serial, name: name.into(), prompt: format!("{name}> ") })
    }

    /// Connects to a node, which may be booting, and gets to its prompt.
    pub fn open(socket: &Path, name: &str) -> Result<Self> {
        let mut console = Self::connect(socket, name)?;
        console.reach_prompt()?;
        Ok(console)
    }

    /// Cancels whatever the console is doing, logs in, and leaves a shell.
    pub fn reach_prompt(&mut self) -> Result<()> {
        let (started, prompt) = (Instant::now(), self.prompt.clone());
        let mut refused = Vec::new();
        while started.elapsed() < BOOT_WITHIN {
            // QEMU serves one client, and lets the next one wait. A node that boots prints something sooner.
            let is_taken = started.elapsed() > ANSWER_WITHIN && self.serial.tail().is_empty();
            ensure!(!is_taken, "the console of {} is silent; leave it if you are attached to it", self.name);
            self.serial.send("\x03\r")?;
            match self.serial.read_to(&[&prompt, SHELL_PROMPT, PASSWORD], GLANCE_WITHIN)? {
                Some((0, _)) => {
                    self.serial.send("terminal length 0\r")?;
                    if self.serial.read_to(&[&format!("length 0\n{prompt}")], 5 * GLANCE_WITHIN)?.is_some() {
                        return Ok(());
                    }
                }
                Some((1, _)) => {
                    self.serial.send("exit\r")?;
                    self.serial.read_to(&[&prompt], 5 * GLANCE_WITHIN)?;
                }
                Some(_) => self.log_in(&mut refused)?,
                None => {}
            }
        }
        bail!("{} shows no prompt; its console ends with:\n{}", self.name, self.serial.tail())
    }

    /// Tries one password, and adds it to `refused` if it is wrong.
    fn log_in(&mut self, refused: &mut Vec<String>) -> Result<()> {
        let password = user::password(&self.name, refused)?;
        self.serial.send(&format!("{password}\r"))?;
        if self.expect(&["Wrong password", &self.prompt.clone()], ANSWER_WITHIN)?.0 == 0 {
            refused.push(password);
        }
        Ok(())
    }

    /// Waits until a shell without a prompt evaluates lines.
    pub fn reach_bare_shell(&mut self, within: Duration) -> Result<()> {
        let started = Instant::now();
        while started.elapsed() < within {
            // The quotes keep an echo of the line from matching.
            self.serial.send("\necho a''wake\n")?;
            match self.serial.read_to(&["awake\n", "Kernel panic"], GLANCE_WITHIN)? {
                Some((0, _)) => return Ok(()),
                Some(_) => break,
                None => {}
            }
        }
        bail!("{} has no shell; its console ends with:\n{}", self.name, self.serial.tail())
    }

    /// Like [`Serial::read_to`], but fails if the time is up.
    fn expect(&mut self, patterns: &[&str], within: Duration) -> Result<(usize, String)> {
        let found = self.serial.read_to(patterns, within).with_context(|| format!("the console of {}", self.name))?;
        found.with_context(|| format!("{} does not answer; its console ends with:\n{}", self.name, self.serial.tail()))
    }

    /// Types a line at the prompt, and reads past its echo.
    pub fn enter(&mut self, line: &str) -> Result<()> {
        self.serial.send(&format!("{line}\r"))?;
        let end = &line[line.floor_char_boundary(line.len().saturating_sub(ECHO_BYTES))..];
        // A message of the kernel may cut the echo apart. The answer then tells whether the line has arrived.
        self.serial.read_to(&[&format!("{end}\n")], 10 * GLANCE_WITHIN)?;
        Ok(())
    }

    /// Says yes to the question that follows a disruptive command. Fails with the console's words if it refuses.
    fn confirm(&mut self, refusals: &[&str]) -> Result<()> {
        let prompt = self.prompt.clone();
        let (answer, _) = self.expect(&[&[CONFIRM, &prompt], refusals].concat(), ANSWER_WITHIN)?;
        ensure!(answer == 0, "{} refuses:\n{}", self.name, self.serial.tail());
        Ok(self.serial.send("yes\r")?)
    }

    /// Lets the node leave the cluster and switch itself off.
    pub fn power_off(&mut self) -> Result<()> {
        self.enter("poweroff")?;
        self.confirm(&[])
    }

    /// Gives the cluster a compiled configuration in Base64. The nodes `off` are those that it removes.
    pub fn apply(&mut self, base64: &str, off: &[&str]) -> Result<()> {
        self.enter(&off.iter().fold("config apply".into(), |line, node| format!("{line} --is-off {node}")))?;
        let (answer, _) = self.expect(&["Paste now: ", &self.prompt.clone()], ANSWER_WITHIN)?;
        ensure!(answer == 0, "{} refuses:\n{}", self.name, self.serial.tail());
        self.serial.send(&format!("{base64}.\r"))?;
        self.confirm(&["Paste again"])?;
        // A new password may lock the console.
        self.expect(&[&self.prompt.clone(), PASSWORD], BOOT_WITHIN)?;
        if let Some((0, _)) = self.serial.read_to(&[" refused: ", "Now running configuration"], 5 * GLANCE_WITHIN)? {
            self.serial.read_to(&[&self.prompt], GLANCE_WITHIN)?;
            bail!("{} refuses:\n{}", self.name, self.serial.tail());
        }
        Ok(())
    }

    /// Runs a command in the root shell, passes each line of its output to `show`, and returns to the prompt.
    pub fn run_showing(&mut self, command: &str, within: Duration, show: &mut dyn FnMut(&str)) -> Result<Ran> {
        self.enter("shell")?;
        self.expect(&[SHELL_PROMPT], ANSWER_WITHIN)?;
        let ran = self.run_line(command, within, show)?;
        self.expect(&[SHELL_PROMPT], ANSWER_WITHIN)?;
        self.serial.send("exit\r")?;
        self.expect(&[&self.prompt.clone()], ANSWER_WITHIN)?;
        Ok(ran)
    }

    /// The same without showing anything.
    pub fn run(&mut self, command: &str, within: Duration) -> Result<Ran> {
        self.run_showing(command, within, &mut |_| {})
    }

    /// Runs a command in the shell that is open.
    pub fn run_line(&mut self, command: &str, within: Duration, show: &mut dyn FnMut(&str)) -> Result<Ran> {
        let (mark, started) = (format!("@{:08x}", random_u64() as u32), Instant::now());
        let quoted = process::quote(command);
        // A terminal would make programs use colours and pagers, and wait for keys.
        self.serial
            .send(&format!("echo {mark}'<'; {{ (eval {quoted}); echo {mark}'>'$?; }} </dev/null 2>&1 | cat\n"))?;
        self.expect(&[&format!("{mark}<")], ANSWER_WITHIN)?;
        self.expect(&["\n"], ANSWER_WITHIN)?;
        let (what, mut printed) = (format!("`{command}` on {}", self.name), String::new());
        loop {
            let (_, line) = self.expect(&["\n"], within.saturating_sub(started.elapsed()))?;
            let (text, status) = match line.split_once(&format!("{mark}>")) {
                Some((text, status)) => (text, Some(log::without_kernel_messages(status))),
                None => (line.as_str(), None),
            };
            ensure!(!text.ends_with(GREETING), "{what} was cut off by a reset:\n{}", self.serial.tail());
            if status.is_none() || !text.is_empty() {
                show(text);
                printed += &format!("{text}\n");
            }
            if let Some(status) = status {
                return Ok(Ran {
                    status: status.parse().with_context(|| format!("{what} has no status"))?,
                    printed,
                    what,
                });
            }
        }
    }
}

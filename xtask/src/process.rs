//! Child processes that end with the run.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, bail};
use fs_err as fs;

static QUIET: AtomicBool = AtomicBool::new(false);

/// Stops printing commands as they start. Errors still name them.
pub fn be_quiet() {
    QUIET.store(true, Ordering::Relaxed);
}

/// Whether this process has the rights of root.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

fn trace(command: &Command) {
    if !QUIET.load(Ordering::Relaxed) {
        eprintln!("+ {}", line(command));
    }
}

/// A background process. Dropping it kills it.
///
/// The kernel also kills it when the *thread* that started it ends, so that no VM remains even if the harness is killed
/// by SIGKILL. Start processes from a thread that lives as long as they should.
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Prints the complete command, and starts it with its output in `log`.
    pub fn start(name: &str, command: &Command, log: &Path) -> Result<Self> {
        fs::File::create(log)?;
        // Both streams append, or they would overwrite each other.
        let output = fs::OpenOptions::new().append(true).open(log)?.into_file();
        Self::start_with(name, command, log, Stdio::null(), output.into())
    }

    /// The same with separate standard input and output; only stderr goes to `log`.
    pub fn start_with(name: &str, command: &Command, log: &Path, input: Stdio, output: Stdio) -> Result<Self> {
        trace(command);
        let mut wrapped = Command::new("setpriv");
        wrapped.args(["--pdeathsig", "KILL", "--"]);
        wrapped.arg(command.get_program()).args(command.get_args());
        for (key, value) in command.get_envs() {
            wrapped.env(key, value.unwrap_or(OsStr::new("")));
        }
        let errors = fs::OpenOptions::new().create(true).append(true).open(log)?.into_file();
        let child = wrapped
            .stdin(input)
            .stdout(output)
            .stderr(errors)
            .spawn()
            .with_context(|| format!("cannot start {name} with setpriv (util-linux)"))?;
        Ok(Self { name: name.into(), child, log: log.into() })
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal by name.
    pub fn signal(&self, name: &str) -> Result<()> {
        run(Command::new("kill").args(["-s", name, &self.child.id().to_string()]))
    }

    /// Waits until it has ended, and meanwhile prints its log from the beginning.
    pub fn wait_and_show(&mut self) -> Result<()> {
        let mut log = fs::File::open(&self.log)?;
        loop {
            let status = self.child.try_wait()?;
            std::io::copy(&mut log, &mut std::io::stdout())?;
            match status {
                Some(status) if status.success() => return Ok(()),
                Some(status) => bail!("{} has failed with {status}", self.name),
                None => std::thread::sleep(std::time::Duration::from_secs(1)),
            }
        }
    }

    /// Fails with the tail of its log if the process has exited.
    pub fn check_alive(&mut self) -> Result<()> {
        let Some(status) = self.child.try_wait()? else {
            return Ok(());
        };
        bail!(
            "{} has exited ({status}); tail of {}:\n{}",
            self.name,
            self.log.display(),
            tail(&fs::read_to_string(&self.log).unwrap_or_default(), 20)
        )
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if the process has already exited, which is the goal anyway.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a command to completion and shows its output. An error names the command.
pub fn run(command: &mut Command) -> Result<()> {
    trace(command);
    let status = command.status().with_context(|| format!("cannot start: {}", line(command)))?;
    if !status.success() {
        bail!("failed with {status}: {}", line(command));
    }
    Ok(())
}

/// Runs a command to completion and returns its stdout.
pub fn output(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("cannot start: {}", line(command)))?;
    if !output.status.success() {
        bail!(
            "failed with {}: {}\n{}",
            output.status,
            line(command),
            String::from_utf8_lossy(&output.stderr).trim_end()
        );
    }
    Ok(output.stdout)
}

/// As [`output`], for a command that prints UTF-8.
pub fn text(command: &mut Command) -> Result<String> {
    Ok(String::from_utf8(output(command)?)?)
}

/// The exit code for the result of a program. An error is printed as a single message, without the backtrace that
/// RUST_BACKTRACE would add to one that `main` returns.
pub fn exit_code(done: Result<()>) -> ExitCode {
    let Err(error) = done else { return ExitCode::SUCCESS };
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}

/// A command in shell notation.
pub fn line(command: &Command) -> String {
    let mut line = String::new();
    for (key, value) in command.get_envs() {
        if let Some(value) = value {
            line += &format!("{}={} ", key.display(), quote(&value.to_string_lossy()));
        }
    }
    line += &quote(&command.get_program().to_string_lossy());
    for argument in command.get_args() {
        line += " ";
        line += &quote(&argument.to_string_lossy());
    }
    line
}

/// A word in shell notation.
pub fn quote(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_=+,.:/@%".contains(c);
    if !word.is_empty() && word.chars().all(plain) { word.into() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// The last `lines` lines of a text.
pub fn tail(text: &str, lines: usize) -> String {
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_command_is_valid_shell() {
        let mut command = Command::new("dd");
        command.args(["of=/dev/null", "two words", "it's", ""]);
        assert_eq!(line(&command), r"dd of=/dev/null 'two words' 'it'\''s' ''");
    }
}

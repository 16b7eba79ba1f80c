//! The person at the terminal: questions, and a console that they type into.

use std::io::{ErrorKind, IsTerminal, Read, Write, stdin, stdout};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{LazyLock, Mutex};

use anyhow::{Context, Result, ensure};
use quorate::drv::os::terminal::{self, Input, Terminal};
use quorate::ui::text::wrap::Wrap;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

/// Ctrl-], as in telnet and virsh.
const DETACH: u8 = 0x1d;
/// The interval at which an attached terminal gets new output.
const POLL_MS: u64 = 10;

/// Prints text within the width of a terminal.
pub fn say(text: impl std::fmt::Display) {
    let mut wrapped = String::new();
    // Writing to a String cannot fail.
    let _ = std::fmt::Write::write_fmt(&mut Wrap::new(&mut wrapped, 0), format_args!("{text}\n"));
    print!("{wrapped}");
}

/// Reads the answer to a question. It is empty at the end of the input.
pub fn ask(question: &str) -> Result<String> {
    eprint!("{question}");
    let mut line = String::new();
    stdin().read_line(&mut line)?;
    Ok(line.trim_end_matches(['\r', '\n']).into())
}

/// A password for the console of `name`, which has refused these. While an update changes it, the nodes have two.
pub fn password(name: &str, refused: &[String]) -> Result<String> {
    static KNOWN: LazyLock<Mutex<Vec<String>>> = LazyLock::new(|| {
        let lines = std::env::var("QUORATE_PASSWORD").unwrap_or_default();
        Mutex::new(lines.lines().filter(|line| !line.is_empty()).map(String::from).collect())
    });
    let problem = if refused.is_empty() { "asks for a password" } else { "has refused the password" };
    next_password(&mut KNOWN.lock().expect("the lock is not poisoned"), refused, || {
        ensure!(stdin().is_terminal(), "{name} {problem}; put the right one in QUORATE_PASSWORD");
        let typed = ask_hidden(&format!("{name} {problem}. Password: "))?;
        ensure!(!typed.is_empty(), "{name} {problem}");
        Ok(typed)
    })
}

/// Asks only if all known passwords were refused. The newest is tried first.
fn next_password(known: &mut Vec<String>, refused: &[String], ask: impl FnOnce() -> Result<String>) -> Result<String> {
    if let Some(untried) = known.iter().find(|password| !refused.contains(password)) {
        return Ok(untried.clone());
    }
    let typed = ask()?;
    known.insert(0, typed.clone());
    Ok(typed)
}

fn ask_hidden(question: &str) -> Result<String> {
    let saved = tcgetattr(stdin())?;
    let mut hidden = saved.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(stdin(), OptionalActions::Flush, &hidden)?;
    let answer = ask(question);
    tcsetattr(stdin(), OptionalActions::Now, &saved)?;
    eprintln!();
    answer
}

/// Connects this terminal to a console, key by key, until the user leaves or the VM is switched off.
pub fn attach(socket: &Path, name: &str) -> Result<()> {
    ensure!(terminal::is_there(), "this needs a terminal; in a script, add the command to run");
    let mut line = UnixStream::connect(socket).with_context(|| is_off(name))?;
    line.set_read_timeout(Some(std::time::Duration::from_millis(POLL_MS)))?;
    println!("Attached to {name}. Ctrl-] leaves.");
    let terminal = Terminal::open()?;
    line.write_all(b"\r")?;
    let mut bytes = [0; 4096];
    loop {
        match line.read(&mut bytes) {
            Ok(count @ 1..) => stdout().write_all(&bytes[..count]).and_then(|()| stdout().flush())?,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Ok(0) | Err(_) => return Ok(write!(stdout(), "\r\n{name} is off.\r\n")?),
        }
        match terminal.wait(0, &mut bytes)? {
            Input::Nothing => {}
            Input::Typed(count) if !bytes[..count].contains(&DETACH) => line.write_all(&bytes[..count])?,
            Input::Typed(_) | Input::End => return Ok(stdout().write_all(b"\r\n")?),
        }
    }
}

/// What to tell of a console without a VM.
pub fn is_off(name: &str) -> String {
    format!("{name} is off; `cargo xtask kit start` boots it")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_asks_again_and_both_passwords_are_kept() {
        let mut known = vec!["old".into()];
        assert_eq!(next_password(&mut known, &["old".into()], || Ok("new".into())).unwrap(), "new");
        assert_eq!(next_password(&mut known, &[], || unreachable!()).unwrap(), "new");
        assert_eq!(next_password(&mut known, &["new".into()], || unreachable!()).unwrap(), "old");
    }
}
